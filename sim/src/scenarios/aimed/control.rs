//! The cases about the fleet, the API, promotions and the syncs.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use broker::{Caller, Fault};
use kafka_protocol::messages::ProduceRequest;
use tokio::time::sleep;

use super::writes::{Source, silence_producers};
use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::faults::controller_loss::ControllerLoss;
use crate::faults::plan::{FaultKind, MachineFault};
use crate::model::requests::ApiRequest;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::{
    Effect, STEP_TIMEOUT, Stage, WATCH_TIME, mirror_name, wait_for, wait_until,
};
use crate::scenarios::scripted::steps::LIMIT;
use crate::scenarios::scripted::{NODES_MAX, TOPIC};
use crate::workload::acl_admin::{AclPlan, NEVER};
use crate::workload::consumers::scripted::ScriptedGroup;

/// Several nodes of such a fleet stay healthy through all elections.
const LARGE_FLEET: u64 = 5;
const ELECTIONS: usize = 3;
/// OW-1 counts a node as healthy once it has run without a fault for this long.
const HEALTHY_AFTER: Duration = Duration::from_secs(20);
/// A commit takes longer than consensus waits for a command.
const SLOW_COMMIT: Duration = Duration::from_secs(6);
/// This time covers a few request timeouts and a promotion's quiet time.
const STALE_TIME: Duration = Duration::from_secs(35);
const ACL_COUNT: u64 = 40;
const ACL_SYNC_MS: u64 = 1_000;
/// A broker lags for less than a sync interval, and no round meets two brokers that lag.
const BEHIND_TIME: Duration = Duration::from_millis(900);
const BEHIND_INTERVAL: Duration = Duration::from_millis(2_500);
const GROUP: &str = "app";
const SYNCED_OFFSET: i64 = 20;
const RESET_OFFSET: i64 = 10;
const OWN_OFFSET: i64 = 30;
const ALTERED_KEY: &str = "consumer.offset.sync.ms";
/// A node writes a snapshot after every entry, and keeps enough of its log that no peer needs one.
const SNAPSHOT_POLICY: (u64, u64) = (1, 1_000);
/// A handover waits for the owner's request in flight. This delay is below the request timeout.
const APPEND_DELAY: Duration = Duration::from_millis(4_500);
/// In this time, an owner sends a new batch, or every node writes its snapshot.
const PAUSE: Duration = Duration::from_millis(400);

pub fn configure_lost_coordinator(options: &mut SimOptions) {
    options.nodes = LARGE_FLEET;
    options.topics[0].partitions = LARGE_FLEET as i32;
}

/// New coordinators begin their terms while healthy nodes own partitions.
pub async fn lose_coordinators(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    sleep(HEALTHY_AFTER).await;
    for _ in 0..ELECTIONS {
        stage.cause(Effect::CrashManager { crash: Crash::Kill, down_for: WATCH_TIME / 2 });
        sleep(WATCH_TIME).await;
    }
    Ok(())
}

pub fn configure_snapshots(options: &mut SimOptions) {
    silence_producers(options);
    options.nodes = NODES_MAX;
    options.snapshot_policy = SNAPSHOT_POLICY;
}

/// A node restarts from a snapshot that holds a pending handover between the two other nodes.
pub async fn restart_during_handover(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    let link = stage.link().context("the link is gone")?;
    let owner = stage.owner(TOPIC).context("the partition has no owner")?;
    stage.destination.interceptors().add(|_: &Caller, _: &ProduceRequest| Fault::Delay(APPEND_DELAY));
    source.write_batch();
    sleep(PAUSE).await;
    stage.send(ApiRequest::drain(owner)).await?;
    let bystander = wait_for("a pending handover", STEP_TIMEOUT, || {
        let applied = stage.applied()?;
        let receiver = *applied.catalog.fleet.hand_overs.values().next()?;
        applied.catalog.nodes.keys().copied().find(|node| *node != owner && *node != receiver)
    })
    .await?;
    // A node that was still writing an earlier snapshot begins the next one only after another entry.
    stage.send(ApiRequest::alter_link(&link, ALTERED_KEY, "2000".to_owned(), true)).await?;
    sleep(PAUSE).await;
    stage.cause(Effect::Restart(bystander));
    Ok(())
}

/// A command is applied after the API has stopped waiting for it.
pub async fn delay_command(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    sleep(WATCH_TIME).await;
    let link = stage.link().context("the link is gone")?;
    let slow_disk = MachineFault::SlowDisk { which: 0, commit_takes: SLOW_COMMIT, lasts: SLOW_COMMIT / 2 };
    stage.cause(Effect::Fault(FaultKind::Machine(slow_disk)));
    let (status, body) =
        stage.send(ApiRequest::alter_link(&link, ALTERED_KEY, "2000".to_owned(), true)).await?;
    ensure!(status == 503, "the API returned {status} despite the slow disk: {body}");
    wait_until("the command applied", STEP_TIMEOUT, || stage.link_config(ALTERED_KEY).is_some()).await
}

pub fn configure_stale_leader(options: &mut SimOptions) {
    options.topics[0].replication = 3;
    options.busy = STALE_TIME + WATCH_TIME;
    // The groups of the unreachable brokers would hold the promotion back too.
    options.link_configs.insert("consumer.offset.sync.enable".into(), "false".into());
}

/// During a promotion, the node reaches only a former leader, whose log looks quiet while producers write elsewhere.
pub async fn promote_with_stale_leader(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    let link = stage.link().context("the link is gone")?;
    stage.call(ApiRequest::promote(&link, &[&mirror_name(TOPIC)])).await?;
    let leader = stage.source.with(|state| state.partition(TOPIC, 0)?.leader);
    stage.cause(Effect::Fault(FaultKind::CutOff(ControllerLoss {
        side: Side::Source,
        broker: leader.context("the source has no leader")?,
        leads: None,
        with_nodes: true,
        lasts: STALE_TIME,
    })));
    stage.wait_for_stop(TOPIC, LIMIT).await.map(drop)
}

pub fn configure_acls(options: &mut SimOptions) {
    let acls = AclPlan::synced(NEVER, ACL_COUNT, ACL_SYNC_MS, "owned");
    options.link_configs.extend(acls.configs.clone());
    options.acls = Some(acls);
}

/// Each source broker in turn lists only some of the synced ACLs.
pub async fn list_some_acls(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    let has_acls = || stage.destination.with(|state| state.acls.iter().any(|acls| !acls.is_empty()));
    wait_until("the ACLs synced", STEP_TIMEOUT, has_acls).await?;
    for broker in [1, 2, 3, 1, 2, 3] {
        sleep(BEHIND_INTERVAL).await;
        stage.cause(Effect::Fault(FaultKind::AclsBehind { side: Side::Source, broker, lasts: BEHIND_TIME }));
    }
    Ok(())
}

/// A group's last commit at the source lies below its synced offset.
pub async fn reset_offset(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    commit(stage, Side::Source, GROUP, SYNCED_OFFSET).await?;
    wait_until("the offset synced", STEP_TIMEOUT, || {
        stage.committed_offset(GROUP, TOPIC) == Some(SYNCED_OFFSET)
    })
    .await?;
    commit(stage, Side::Source, GROUP, RESET_OFFSET).await
}

/// Groups have committed at the destination when the sync finds their lower offsets at the source. There are several,
/// because a commit's random details can make it look like one of Lockstep's.
pub async fn commit_ahead(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    wait_until("enough records to consume", STEP_TIMEOUT, || {
        stage.read_partition(TOPIC, 0, |found| found.log.end()) >= Some(OWN_OFFSET)
    })
    .await?;
    for group in ["first", "second", "third"] {
        commit(stage, Side::Destination, group, OWN_OFFSET).await?;
        commit(stage, Side::Source, group, SYNCED_OFFSET).await?;
    }
    sleep(WATCH_TIME).await;
    Ok(())
}

async fn commit(stage: &Stage, side: Side, group: &str, offset: i64) -> Result<()> {
    let topic = if side == Side::Source { TOPIC.to_owned() } else { mirror_name(TOPIC) };
    let mut consumer = ScriptedGroup::join(&stage.consumers, side, group, &topic).await?;
    consumer.commit(offset).await?;
    consumer.leave().await;
    Ok(())
}
