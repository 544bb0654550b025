//! Connects a script to the rest of the simulation. The script reads the clusters and the newest catalog. It leaves
//! commands for the operator, and faults and excuses for the world.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use broker::{Cluster, Partition};
use catalog::capabilities::Capabilities;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, NodeId};
use consensus::Applied;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::env::clusters::{DESTINATION, SOURCE};
use crate::env::disk::Crash;
use crate::faults::plan::FaultKind;
use crate::model::batches::StoredBatch;
use crate::model::expected_failures::Excuse;
use crate::model::intent::MANUAL_MIRROR_INFIX;
use crate::model::journal::SharedJournal;
use crate::model::requests::ApiRequest;
use crate::scenarios::failback::link;
use crate::workload::consumers::Consumers;
use crate::workload::producer::Producers;

/// One step of the world. Lockstep needs several steps to react to anything, so a script misses no state.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time limit for a step that has no documented limit.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// The time for which a script watches that a request had no effect, or that an effect remains. It covers several sync
/// rounds and the check of idle partitions.
pub const WATCH_TIME: Duration = Duration::from_secs(6);

/// Something that the world does for the script before it next checks the invariants.
pub enum Effect {
    Fault(FaultKind),
    CutOffFromPeers {
        node: NodeId,
        lasts: Duration,
    },
    /// The manager of a running operation crashes. If none runs, the Raft leader does.
    CrashManager {
        crash: Crash,
        down_for: Duration,
    },
    /// The node's connections to brokers share this many bytes per second in each direction, or have no limit.
    Bandwidth(NodeId, Option<u32>),
    /// Each message between the two hosts takes this long.
    Delay([String; 2], Duration),
    /// The node on this host has lost a path to a peer, so it may lose its partitions (OW-1).
    Disturbed(String),
    /// The node is killed and starts again at once.
    Restart(NodeId),
    /// The Raft leader is killed and starts again at once, with a linearizable read. `read` fires after that read.
    RestartLeader {
        read: oneshot::Sender<()>,
    },
    /// The checker learns that the result of the link's stop promises ordered offsets.
    StoppedInOrder,
    Excuse(Excuse),
}

/// A request for one node, and the channel for the status and the body of its response.
pub struct DirectRequest {
    pub host: String,
    pub request: ApiRequest,
    pub response: oneshot::Sender<(u16, Value)>,
}

/// A script's view of the simulation. Clones share their state.
#[derive(Clone)]
pub struct Stage {
    pub source: Cluster,
    pub destination: Cluster,
    pub producers: Producers,
    pub consumers: Consumers,
    pub journal: SharedJournal,
    nodes: u64,
    state: Arc<Mutex<StageState>>,
}

#[derive(Default)]
struct StageState {
    applied: Option<Arc<Applied>>,
    /// The source topics that must have a mirror.
    to_mirror: Vec<&'static str>,
    /// The source topics whose mirrors must be failed over.
    to_fail_over: Vec<&'static str>,
    /// The message with which the API last refused a command.
    refusal: Option<String>,
    /// A request of the script's own, which the operator repeats until it has a response.
    request: Option<ApiRequest>,
    response: Option<(u16, Value)>,
    direct: Vec<DirectRequest>,
    effects: Vec<Effect>,
    outcome: Option<Result<(), String>>,
}

/// Returns the name of the script's mirror of `topic`. The operator numbers its own mirrors from 1.
pub fn mirror_name(topic: &str) -> String {
    format!("{topic}{MANUAL_MIRROR_INFIX}0")
}

/// Polls until `find` returns a value.
///
/// # Errors
/// Returns an error that names `what` if that takes longer than `limit`.
pub async fn wait_for<T>(what: &str, limit: Duration, mut find: impl FnMut() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = find() {
            tracing::info!("script: saw {what}");
            return Ok(found);
        }
        ensure!(Instant::now() < deadline, "did not see {what} within {limit:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Like [`wait_for`], for a condition.
pub async fn wait_until(what: &str, limit: Duration, mut holds: impl FnMut() -> bool) -> Result<()> {
    wait_for(what, limit, || holds().then_some(())).await
}

/// Checks that a condition holds throughout [`WATCH_TIME`].
pub async fn watch(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let end = Instant::now() + WATCH_TIME;
    while Instant::now() < end {
        ensure!(holds(), "expected that {what}");
        sleep(POLL_INTERVAL).await;
    }
    tracing::info!("script: checked that {what}");
    Ok(())
}

/// Returns the batches that a partition stores.
pub fn batches(partition: &Partition) -> Vec<StoredBatch> {
    partition.log.batches().filter_map(|batch| Some(StoredBatch::read(&batch.bytes)?.0)).collect()
}

/// The script's side.
impl Stage {
    /// Returns the newest catalog.
    pub fn applied(&self) -> Option<Arc<Applied>> {
        self.state.lock().applied.clone()
    }

    /// Returns the link from north to south from the newest catalog.
    pub fn link(&self) -> Option<Arc<Link>> {
        let applied = self.applied()?;
        applied.catalog.links.get(&link(&applied.catalog, &SOURCE, &DESTINATION)?.id).cloned()
    }

    /// Returns the mirror of `topic` from the newest catalog.
    pub fn mirror(&self, topic: &str) -> Option<Arc<MirrorTopic>> {
        self.link()?.mirror_or_copy(&mirror_name(topic)).cloned()
    }

    /// Returns the owner of the first partition of the mirror of `topic`.
    pub fn owner(&self, topic: &str) -> Option<NodeId> {
        Some(self.mirror(topic)?.partitions.first()?.assignment.as_ref()?.node)
    }

    pub fn link_config(&self, key: &str) -> Option<String> {
        self.link()?.configs.get(key).cloned()
    }

    /// Returns what the newest catalog knows about the destination.
    pub fn destination_capabilities(&self) -> Capabilities {
        let id = self.destination.with(|state| state.settings.cluster_id.clone());
        let applied = self.state.lock().applied.clone();
        applied.map(|applied| applied.catalog.capabilities_of(&id).clone()).unwrap_or_default()
    }

    /// Returns true if the destination has the ACL.
    pub fn has_acl(&self, acl: &broker::Acl) -> bool {
        self.destination.with(|state| state.acls.as_ref().is_some_and(|acls| acls.contains(acl)))
    }

    /// Returns a group's committed offset in the first partition of the mirror of `topic`.
    pub fn committed_offset(&self, group: &str, topic: &str) -> Option<i64> {
        self.destination
            .with(|state| Some(state.groups.get(group)?.offsets.get(&mirror_name(topic), 0)?.offset))
    }

    /// Reads one partition of the mirror of `topic` at the destination.
    pub fn read_partition<T>(
        &self,
        topic: &str,
        index: i32,
        read: impl FnOnce(&Partition) -> T,
    ) -> Option<T> {
        self.destination.with(|state| state.partition(&mirror_name(topic), index).map(read))
    }

    /// Asks the operator to mirror `topic`, with one replica per partition.
    pub fn request_mirror(&self, topic: &'static str) {
        let mut state = self.state.lock();
        state.refusal = None;
        state.to_mirror.push(topic);
    }

    /// Stops the operator from asking for a mirror of `topic` again.
    pub fn withdraw_mirror(&self, topic: &str) {
        self.state.lock().to_mirror.retain(|requested| *requested != topic);
    }

    pub fn take_refusal(&self) -> Option<String> {
        self.state.lock().refusal.take()
    }

    /// Has the operator send `request`, and returns the status and the body of the response.
    pub async fn send(&self, request: ApiRequest) -> Result<(u16, Value)> {
        let what = format!("a response to {} {}", request.method, request.target);
        self.state.lock().request = Some(request);
        wait_for(&what, STEP_TIMEOUT, || self.state.lock().response.take()).await
    }

    /// Sends `request` once to the node on `host`. Only a run with failed paths serves such requests.
    pub async fn send_to(&self, host: &str, request: ApiRequest) -> Result<(u16, Value)> {
        let (response, received) = oneshot::channel();
        self.state.lock().direct.push(DirectRequest { host: host.to_owned(), request, response });
        received.await.with_context(|| format!("{host} did not respond"))
    }

    /// Mirrors `topic` and waits until every partition has records.
    pub async fn start_mirror(&self, topic: &'static str) -> Result<()> {
        self.request_mirror(topic);
        let has_records =
            |index| self.read_partition(topic, index, |found| found.log.end() > 0) == Some(true);
        wait_until(&format!("the first records in the mirror of {topic}"), STEP_TIMEOUT, || {
            self.mirror(topic).is_some_and(|mirror| (0..mirror.partitions.len() as i32).all(has_records))
        })
        .await
    }

    pub fn request_failover(&self, topic: &'static str) {
        self.state.lock().to_fail_over.push(topic);
    }

    /// Fails the mirror of `topic` over and returns it once it is STOPPED.
    pub async fn fail_over(&self, topic: &'static str) -> Result<Arc<MirrorTopic>> {
        self.request_failover(topic);
        self.wait_for_stop(topic, STEP_TIMEOUT).await
    }

    pub async fn wait_for_stop(&self, topic: &str, limit: Duration) -> Result<Arc<MirrorTopic>> {
        let stopped = || self.mirror(topic).filter(|mirror| mirror.status == MirrorStatus::Stopped);
        wait_for(&format!("the mirror of {topic} stop"), limit, stopped).await
    }

    /// Checks that the catalog reports nothing new about a mirror since its stop.
    pub fn check_undetected(&self, stopped: &MirrorTopic) -> Result<()> {
        let now = self.mirror(&stopped.source_topic).context("the stopped mirror is gone")?;
        ensure!(
            (now.status, &now.stop) == (stopped.status, &stopped.stop) && now.first_failure().is_none(),
            "the stopped mirror changed from {stopped:?} to {now:?}"
        );
        Ok(())
    }

    pub fn cause(&self, effect: Effect) {
        self.state.lock().effects.push(effect);
    }

    pub fn cause_after(&self, delay: Duration, effect: Effect) {
        let stage = self.clone();
        tokio::task::spawn_local(async move {
            sleep(delay).await;
            stage.cause(effect);
        });
    }

    pub fn excuse(&self, excuse: Excuse) {
        self.cause(Effect::Excuse(excuse));
    }

    pub(super) fn finish(&self, outcome: Result<(), String>) {
        tracing::trace!(mark = "scripted-scene-ended", passed = outcome.is_ok());
        tracing::info!("script: {}", outcome.as_ref().err().map_or("the scene is complete", String::as_str));
        self.state.lock().outcome = Some(outcome);
    }
}

/// The side of the world and the operator.
impl Stage {
    pub fn new(producers: Producers, consumers: Consumers, nodes: u64) -> Self {
        let (source, destination) = (consumers.source.cluster.clone(), consumers.destination.cluster.clone());
        Self {
            source,
            destination,
            producers,
            consumers,
            journal: Arc::default(),
            nodes,
            state: Arc::default(),
        }
    }

    /// Shows the newest catalog to the script, and returns the effects that it has caused since the last call.
    ///
    /// # Errors
    /// Returns the script's error once it has failed.
    pub fn exchange(&self, applied: Option<Arc<Applied>>) -> Result<Vec<Effect>> {
        let mut state = self.state.lock();
        state.applied = applied;
        match &state.outcome {
            Some(Err(why)) => Err(anyhow!("{why}")),
            _ => Ok(std::mem::take(&mut state.effects)),
        }
    }

    pub fn take_direct_requests(&self) -> Vec<DirectRequest> {
        std::mem::take(&mut self.state.lock().direct)
    }

    pub fn record_refusal(&self, message: &str) {
        self.state.lock().refusal = Some(message.to_owned());
    }

    /// Passes a response to the script, if the request was the script's own.
    pub fn record_response(&self, request: &ApiRequest, status: u16, body: &Value) {
        let mut state = self.state.lock();
        if state.request.take_if(|own| own == request).is_some() {
            state.response = Some((status, body.clone()));
        }
    }

    pub fn is_complete(&self) -> bool {
        self.state.lock().outcome == Some(Ok(()))
    }

    /// Returns the operator's next command. It depends on the catalog alone, so a lost command is sent again.
    pub fn next_request(&self, catalog: &Catalog) -> Option<ApiRequest> {
        let is_fleet_complete = catalog.nodes.len() as u64 == self.nodes;
        let link = link(catalog, &SOURCE, &DESTINATION).filter(|_| is_fleet_complete)?;
        let mirror = |topic: &str| link.mirror_or_copy(&mirror_name(topic));
        let state = self.state.lock();
        if state.request.is_some() {
            return state.request.clone();
        }
        if let Some(topic) = state.to_mirror.iter().find(|topic| mirror(topic).is_none()) {
            return Some(ApiRequest::create_mirror(link, &mirror_name(topic), topic, Some(1)));
        }
        let running =
            state.to_fail_over.iter().filter_map(|topic| mirror(topic)).find(|m| m.stop.is_none())?;
        Some(ApiRequest::fail_over(link, &[&running.name]))
    }
}
