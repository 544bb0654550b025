//! Mirrors plain, old and transactional records, cuts the paths, fails over, and restores the paths.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use catalog::MirrorStatus;
use catalog::cuts::Verdict;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::plan::Plan;
use super::reports;
use super::stage::{FLEET, PlacedFleet};
use crate::env::rng::SeededRng;
use crate::model::mirrors::FOLLOW_PURGES;
use crate::model::requests::ApiRequest;
use crate::model::source_topic::{RecordAge, SourceTopic};
use crate::scenarios::options::{EVERY_TOPIC, SimOptions};
use crate::scenarios::scripted::stage::{STEP_TIMEOUT, Stage, wait_until};
use crate::scenarios::scripted::steps::{FORWARD, LIMIT, items};
use crate::workload::acl_admin::{AclPlan, NEVER};
use crate::workload::transaction_plan::{ProducerMix, TransactionalProducerPlan};

const TOPICS: [&str; 3] = ["plain", "old", "transactional"];
const PARTITIONS: i32 = 2;
/// The producers write until the script ends, and slowly enough for a distant node.
const BUSY: Duration = Duration::from_secs(400);
const PRODUCER_PAUSE: Duration = Duration::from_secs(3);

/// The time of a typical failover across these distances. Without a failed path, none may take twice as long.
const USUAL_FAILOVER: Duration = Duration::from_secs(5);
/// The time that failed paths may add.
const ADDED_MAX: Duration = Duration::from_secs(30);
/// A new owner or manager waits this long for the requests of the former one. Only a landing on a cut needs that.
const TAKEOVER_WAIT: Duration = Duration::from_millis(23_200);
/// An owner that has lost a cluster usually hands over after half a minute, and the takeover wait follows.
const USUAL_MOVE: Duration = Duration::from_secs(55);
/// Every sync and check has run in this time. It varies with the seed, so that the cut meets each phase of their rounds.
const WARM_UP_MS: RangeInclusive<u64> = 7_000..=12_000;
/// The leadership may move once within this time.
const LEADER_WATCH: Duration = Duration::from_secs(25);
/// The invariants watch the nodes that return for this long.
const AFTERMATH: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub fn configure(options: &mut SimOptions) {
    let plan = Plan::of(options.seed);
    options.nodes = plan.network.nodes.len() as u64;
    options.busy = BUSY;
    options.latency_max = Duration::from_millis(5);
    options.producer_check_ms = 1_000;
    // The default timeout is the hardest case.
    options.request_timeout_ms = 30_000;
    options.topics = TOPICS
        .map(|name| SourceTopic { partitions: PARTITIONS, ..SourceTopic::plain(name, PRODUCER_PAUSE) })
        .into();
    options.topics[1].age = RecordAge::Old;
    options.transactions.topics.insert(TOPICS[2].to_owned(), ProducerMix::Alone);
    options.transactions.producers = vec![TransactionalProducerPlan {
        topics: vec![TOPICS[2].to_owned()],
        timeout_ms: 2_000,
        pause: PRODUCER_PAUSE / 3,
    }];
    options.sync_groups(vec![TOPICS[0].to_owned()]);
    let acls = AclPlan::synced(NEVER, 10, 5_000, "owned");
    options.link_configs.extend(acls.configs.clone());
    options.acls = Some(acls);
    let mut configs = vec![
        ("auto.create.mirror.topics.enable", "true"),
        ("auto.create.mirror.topics.filters", EVERY_TOPIC),
    ];
    if plan.has_cuts {
        configs.push((FOLLOW_PURGES, "true"));
    } else {
        configs.push(("failover.consistency", "ordered"));
    }
    options.link_configs.extend(configs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
}

pub async fn run(stage: &Stage) -> Result<()> {
    let plan = Plan::of(stage.producers.options.seed);
    let mut fleet = PlacedFleet::place(stage, &plan).await?;
    wait_until_protected(stage, &plan).await?;
    let leader = &fleet.get(plan.leader, FLEET).await?["raft_leader"];
    ensure!(
        *leader == fleet.names[plan.leader],
        "OW-4 is violated: {leader} leads, although no path has failed"
    );
    for (number, (paths, lasts)) in plan.before.iter().enumerate() {
        fleet.fail(paths);
        // The nodes that are cut off miss this entry. It may also be refused.
        let link = stage.link().context("the link is gone")?;
        let change =
            ApiRequest::alter_link(&link, "failover.cut.timeout.ms", (90_001 + number).to_string(), true);
        let _ = tokio::join!(timeout(*lasts, fleet.call(plan.leader, change)), sleep(*lasts));
    }
    fleet.fail(&plan.network.failed);
    if plan.waits {
        watch_stable_network(&fleet).await?;
    }
    match plan.asked {
        Some(node) => fail_over(&fleet, &plan, node).await.context("LV-4 is violated")?,
        None => sleep(ADDED_MAX).await,
    }
    fleet.restore();
    if plan.asked.is_none() {
        // TCP in the simulation never repairs a connection that has lost a packet, so its request must time out first.
        sleep(ADDED_MAX).await;
        fail_over(&fleet, &plan, plan.leader).await.context("LV-4 is violated")?;
    }
    sleep(AFTERMATH).await;
    reports::check(&fleet).await.context("CT-13 is violated")
}

async fn wait_until_protected(stage: &Stage, plan: &Plan) -> Result<()> {
    let is_ready = || {
        let (applied, link) = (stage.applied()?, stage.link()?);
        let catalog = &applied.catalog;
        let works = |node| catalog.nodes[&node].state == catalog::NodeState::Active;
        let is_placed = catalog.nodes.keys().all(|node| works(*node) == (catalog.owned_by(*node) > 0));
        let ready = link.mirrors.values().filter(|mirror| {
            mirror.status == MirrorStatus::Active
                && mirror.cut.sealed.is_some() == (plan.has_cuts && *mirror.name == *TOPICS[2])
        });
        Some(is_placed && works(link.manager.node()?) && ready.count() == TOPICS.len())
    };
    wait_until("all work on the working nodes", LIMIT, || is_ready() == Some(true)).await?;
    sleep(Duration::from_millis(SeededRng::new(stage.producers.options.seed, "warm-up").between(WARM_UP_MS)))
        .await;
    wait_until_mirrored(stage, STEP_TIMEOUT).await
}

/// Waits until the destination has what the source has now.
async fn wait_until_mirrored(stage: &Stage, limit: Duration) -> Result<()> {
    let ends = |cluster: &broker::Cluster| {
        let keys = TOPICS.into_iter().flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index)));
        cluster.with(|state| {
            Vec::from_iter(
                keys.map(|(topic, index)| Some(state.partition(topic, index)?.last_stable_offset())),
            )
        })
    };
    let wanted = ends(&stage.source);
    wait_until("the records mirrored", limit, || {
        ends(&stage.destination).iter().zip(&wanted).all(|(end, wanted)| end >= wanted)
    })
    .await
    .with_context(|| format!("the mirrors end at {:?} instead of {wanted:?}", ends(&stage.destination)))
}

async fn watch_stable_network(fleet: &PlacedFleet<'_>) -> Result<()> {
    let stable_at = Instant::now();
    sleep(ADDED_MAX).await;
    let mirroring = async {
        if fleet.network.must_mirror() {
            wait_until_mirrored(fleet.stage, USUAL_MOVE).await.context("LV-4 is violated")?;
        }
        Ok(())
    };
    let leadership = async {
        let Some(node) = fleet.network.all().find(|node| fleet.network.can_have_leader(*node)) else {
            return Ok(());
        };
        let term = async || fleet.get(node, FLEET).await?["raft_term"].as_u64().context("no Raft term");
        let first = term().await?;
        sleep(LEADER_WATCH).await;
        let last = term().await?;
        ensure!(
            last <= first + 1,
            "OW-4 is violated: the Raft term rose from {first} to {last} on a stable network"
        );
        Ok(())
    };
    tokio::try_join!(mirroring, leadership)?;
    sleep_until(stable_at + ADDED_MAX + LEADER_WATCH).await;
    reports::check(fleet).await.context("CT-13 is violated")
}

/// Sends the failover once, and waits until the same node shows its end.
async fn fail_over(fleet: &PlacedFleet<'_>, plan: &Plan, node: usize) -> Result<()> {
    let link = fleet.stage.link().context("the link is gone")?;
    let operation = format!("/lockstep/v1/{FORWARD}/operation");
    let request = match plan.stops_whole_link {
        true => ApiRequest { body: None, ..ApiRequest::post(format!("{operation}:failover"), Value::Null) },
        false => ApiRequest::fail_over(&link, &TOPICS),
    };
    let is_done = async || -> Result<bool> {
        if plan.stops_whole_link {
            return Ok(fleet.get(node, &operation).await?["operation"]["state"] == "DONE");
        }
        let mirrors = fleet.get(node, &format!("/kafka/v3/{FORWARD}/mirrors")).await?;
        Ok(items(&mirrors["data"]).filter(|row| row["mirror_status"] == "STOPPED").count() == TOPICS.len())
    };
    let has_failures = !(plan.network.failed.is_empty() && plan.before.is_empty());
    let added = if has_failures { ADDED_MAX } else { USUAL_FAILOVER };
    let limit = USUAL_FAILOVER + added + TAKEOVER_WAIT * u32::from(plan.has_cuts);
    let (name, sent_at) = (&fleet.names[node], Instant::now());
    tracing::info!("script: sends the failover to {name}");
    let failover = async {
        fleet.call(node, request).await?;
        while !is_done().await? {
            sleep(POLL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    timeout(limit, failover)
        .await
        .with_context(|| format!("the failover on {name} did not end within {limit:?}"))??;
    tracing::info!("script: the failover took {} ms", sent_at.elapsed().as_millis());
    for mirror in fleet.stage.link().context("the link is gone")?.mirrors.values() {
        let verdict = &mirror.cut.verdict;
        ensure!(
            !matches!(verdict, Some(Verdict::Inconsistent(_))),
            "{} has stopped as {verdict:?}",
            mirror.name
        );
    }
    Ok(())
}
