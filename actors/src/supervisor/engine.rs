//! Starts and stops the actors of one node. The actors run whatever the applied catalog assigns to the node.
//!
//! Call [`record_start`], then [`Engine::start`], then `run` on [`Engine::member`]. To shut down, call
//! [`Engine::leave`] or [`Engine::stop`]. Real and simulated nodes use the same sequence.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::command::NodeDescription;
use catalog::{Action, Catalog, Feature, NodeId, NodeState, placement};
use consensus::{Consensus, SubmitError};
use data_path::clusters::known_stamps::KnownStamps;
use data_path::lease::NodeLease;
use data_path::pipeline::credit::CreditLimits;
use data_path::pipeline::memory::NodeMemory;
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::clock::Clocks;
use data_path::support::metric_table::{MEMORY_MAX, MISSED_DELETIONS};
use data_path::support::supervision::Guardian;
use kafka::client::Dial;
use peers::Call;
use ractor::{Actor, ActorRef};
use runtime::critical::CriticalTasks;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::fleet::FleetMember;
use crate::supervisor::link::NodeContext;
use crate::supervisor::reconciler::{Reconciler, ReconcilerMessage};

/// The delay between two attempts to record a start.
const RETRY_WAIT: Duration = Duration::from_millis(500);

/// Records in the catalog that this process now runs the node, and retries until the command is committed.
///
/// The command raises the assignment epoch of every partition for which the previous process may still have
/// requests in flight. Nothing may be mirrored before it is committed. `started_at_ms` identifies the process.
///
/// # Errors
/// Returns an error if consensus has stopped or the catalog rejects the command. A retry fixes neither.
pub async fn record_start(
    consensus: &Consensus,
    description: &NodeDescription,
    started_at_ms: i64,
) -> Result<(), SubmitError> {
    let (node, mut has_logged) = (consensus.node_id(), false);
    loop {
        let (applied, description) = (consensus.watch().borrow().clone(), description.clone());
        let action = match applied.catalog.supports(Feature::SafeDefaults)
            && applied.catalog.nodes.contains_key(&node)
        {
            true => Action::RecordProcess { node, description, started_at_ms },
            false => Action::RecordStart { node, description },
        };
        drop(applied);
        match consensus.submit(action).await {
            Ok(_) => return Ok(()),
            Err(error @ (SubmitError::Stopped | SubmitError::Refused(_))) => return Err(error),
            Err(error) if !std::mem::replace(&mut has_logged, true) => {
                tracing::warn!(%error, "cannot record the start of this node yet; mirroring begins once it is recorded");
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_WAIT).await;
    }
}

/// The interval at which a leaving node hands over all its remaining partitions once its deadline is near.
const URGENT_HAND_OVER_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum time allowed for stopping, however long the handover took, so that in-flight requests can
/// complete.
const STOP_MIN: Duration = Duration::from_secs(1);

/// A handle to the actors of one node.
#[derive(Clone)]
pub struct Engine {
    port: Arc<dyn CatalogPort>,
    member: FleetMember,
    status_registry: Arc<StatusRegistry>,
    pub memory: NodeMemory,
    reconciler: ActorRef<ReconcilerMessage>,
    critical: CriticalTasks,
}

impl Engine {
    /// Starts the reconciler, which starts all other actors.
    ///
    /// Call this once per process, on the data plane's runtime, after the catalog is loaded and the start is
    /// recorded in it. `clocks`, `dial` and `peers` provide time and network access. `credit` limits the
    /// memory that the links may use. The caller must run [`Engine::member`].
    ///
    /// # Errors
    /// Returns an error if the root actor cannot be spawned.
    pub async fn start(
        consensus: Consensus,
        clocks: Clocks,
        dial: Arc<dyn Dial>,
        peers: Arc<dyn Call>,
        credit: CreditLimits,
    ) -> Result<Self, ractor::SpawnErr> {
        Self::start_on(Arc::new(consensus), clocks, dial, peers, credit).await
    }

    /// Works like [`start`](Self::start), but accepts any implementation of the catalog interface.
    ///
    /// # Errors
    /// Returns an error if the root actor cannot be spawned.
    pub async fn start_on(
        port: Arc<dyn CatalogPort>,
        clocks: Clocks,
        dial: Arc<dyn Dial>,
        peers: Arc<dyn Call>,
        credit: CreditLimits,
    ) -> Result<Self, ractor::SpawnErr> {
        let Clocks { wall, uptime } = clocks;
        let lease = NodeLease::new(uptime.clone());
        let status_registry = Arc::new(StatusRegistry::new(wall.clone(), lease.clone()));
        let member = FleetMember::new(
            port.clone(),
            uptime,
            peers,
            dial.clone(),
            lease.clone(),
            status_registry.clone(),
        );
        MEMORY_MAX.series([]).set(credit.node_bytes_max as f64);
        // Prometheus sees the first increase of a counter only if the counter was 0 before.
        MISSED_DELETIONS.series([]).increment(0);
        let memory = NodeMemory::new(credit);
        let node_context = NodeContext {
            node: port.node(),
            catalog: port.clone(),
            status_registry: status_registry.clone(),
            stamps: KnownStamps::for_process(port.clone(), wall.now_ms()),
            clock: wall,
            dial,
            lease,
            releases: Arc::default(),
            credit: memory.clone(),
            governors: Arc::default(),
            reports: Default::default(),
            started_at: Instant::now(),
        };
        let critical = CriticalTasks::default();
        let (guardian, _) = Actor::spawn(None, Guardian(critical.clone()), ()).await?;
        let (reconciler, _) =
            Actor::spawn_linked(None, Reconciler, node_context, guardian.get_cell()).await?;
        Ok(Self { port, member, status_registry, memory, reconciler, critical })
    }

    /// Returns the reason if the root actor has panicked. Nothing is mirrored from then on, and the node must exit.
    pub fn failure(&self) -> Option<String> {
        self.critical.failure()
    }

    /// Returns this node's fleet membership. Its `run` method must run on a runtime that the data plane
    /// cannot saturate.
    pub fn member(&self) -> &FleetMember {
        &self.member
    }

    /// Handles a request that another node sent to [`peers::Service::Fleet`].
    pub fn serve(&self, from: NodeId, request: Bytes) -> Bytes {
        self.member.serve(from, &request)
    }

    /// Returns the status of everything that runs on this node. The API, the metrics and tests read it.
    pub fn status_registry(&self) -> &Arc<StatusRegistry> {
        &self.status_registry
    }

    /// Hands this node's partitions and links over to other nodes, if any are available, and then stops the actors.
    ///
    /// Partitions that are not handed over within `within` stop on this node. Returns true if every partition
    /// was handed over and every actor stopped. The `run` method of [`Engine::member`] must keep running
    /// during this call.
    pub async fn leave(&self, within: Duration) -> bool {
        if self.failure().is_some() {
            // No actor is left that could release a partition. The fleet takes them over as after a crash.
            return false;
        }
        // The coordinator paces the handovers. After three quarters of the time, this node hands over all
        // remaining partitions at once.
        let (hurry_at, deadline) = (Instant::now() + within * 3 / 4, Instant::now() + within);
        let node = self.port.node();
        let owns_none = |catalog: &Catalog| {
            let has_successor =
                catalog.nodes.iter().any(|(id, other)| *id != node && other.state == NodeState::Active);
            let manages = catalog.links.values().any(|link| link.manager.involves(node));
            catalog.owned_by(node) == 0 && !(manages && has_successor)
        };
        let handed_over = async {
            if owns_none(&self.port.applied().catalog) {
                return true;
            }
            let has_peers =
                self.port.applied().catalog.nodes.len() > 1 && self.member.wait_for_live_peers().await;
            if !has_peers {
                return false;
            }
            tracing::info!("handing this node's mirror partitions over to other nodes before stopping");
            // A drained node already hands everything over. As a stopping node, it would be active after its restart.
            let state = self.port.applied().catalog.nodes.get(&node).map(|node| node.state);
            if state != Some(NodeState::Draining)
                && let Err(error) =
                    self.port.submit(Action::SetNodeState { node, state: NodeState::Stopping }).await
            {
                tracing::warn!(%error, "cannot start the handover; stopping without it");
                return false;
            }
            let mut applied = self.port.watch();
            let paced = timeout_at(hurry_at, applied.wait_for(|applied| owns_none(&applied.catalog)));
            if let Ok(gone) = paced.await {
                return gone.is_ok();
            }
            loop {
                for action in placement::hand_over_remaining(&self.port.applied().catalog, node) {
                    if let Err(error) = self.port.submit(action).await {
                        tracing::info!(%error, "cannot hand over the remaining partitions yet");
                    }
                }
                let gone = timeout(
                    URGENT_HAND_OVER_INTERVAL,
                    applied.wait_for(|applied| owns_none(&applied.catalog)),
                );
                if let Ok(gone) = gone.await {
                    return gone.is_ok();
                }
            }
        };
        let handed_over = timeout_at(deadline, handed_over).await.unwrap_or(false);
        self.stop(deadline.saturating_duration_since(Instant::now()).max(STOP_MIN)).await && handed_over
    }

    /// Stops every actor. The actors send no new requests, and this call waits up to `within` for in-flight
    /// requests. Returns true if everything stopped in time.
    pub async fn stop(&self, within: Duration) -> bool {
        let (reply, stopped) = oneshot::channel();
        if self.reconciler.cast(ReconcilerMessage::Stop(reply)).is_err() {
            return true;
        }
        matches!(tokio::time::timeout(within, stopped).await, Ok(Ok(())))
    }
}
