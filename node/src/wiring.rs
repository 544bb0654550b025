//! How a node's parts are put together once it is a member of its fleet, and how it ends: of the binary and of a
//! simulated node alike, whatever network, clocks and disk they have.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::engine::{self, Engine};
use catalog::command::NodeDescription;
use consensus::Consensus;
use peers::critical::CriticalTasks;
use peers::dial::Listen;
use peers::{LatePeers, Refusal, Transport, transport};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::peering::door::Door;
use crate::peering::services::Services;
use crate::status::Fleet;

/// Together below the 10 s within which a stopping node exits.
const ENGINE_STOP_MAX: Duration = Duration::from_secs(6);
const YIELD_MAX: Duration = Duration::from_secs(1);
const CONSENSUS_STOP_MAX: Duration = Duration::from_millis(1_500);
const HTTP_STOP_MAX: Duration = Duration::from_millis(500);

/// A removed voter is replaced within a second, if another can vote.
const VOTE_MAX: Duration = Duration::from_secs(10);
const VOTE_LOOK_EVERY: Duration = Duration::from_millis(100);

/// Well below the time in which others count this node as lost.
const STOPPED_LOOK_EVERY: Duration = Duration::from_millis(500);

/// What there is before the data plane runs. Cheap to clone.
#[derive(Clone)]
pub struct Wiring {
    pub consensus: Consensus,
    pub peers: LatePeers,
    pub fleet: Fleet,
    /// The node's own critical tasks, such as the API's listener. [`Wiring::stopped`] returns when one of them panics.
    pub critical: CriticalTasks,
    transport_tasks: Arc<OnceLock<CriticalTasks>>,
    engine: Arc<OnceLock<Engine>>,
}

impl Wiring {
    pub fn new(consensus: Consensus, peers: LatePeers, fleet: Fleet) -> Self {
        Self {
            consensus,
            peers,
            fleet,
            critical: CriticalTasks::default(),
            transport_tasks: Arc::default(),
            engine: Arc::default(),
        }
    }

    /// From now on members reach this node, and it reaches them; others join at it.
    pub fn connect(&self, options: transport::Options, listener: Box<dyn Listen>, door: Door) -> Transport {
        let transport = Transport::new(options);
        self.peers.set(transport.clone());
        let _ = self.transport_tasks.set(transport.critical_tasks());
        let Self { consensus, engine, fleet, .. } = self.clone();
        let services = Services { consensus, engine, fleet };
        transport.listen(listener, Arc::new(services), Some(Arc::new(door)));
        transport
    }

    /// By its record others tell this start from the one before: nothing is mirrored before it.
    ///
    /// # Errors
    /// When it can't be recorded.
    pub async fn record_start(&self, description: &NodeDescription) -> anyhow::Result<()> {
        engine::record_start(&self.consensus, description).await.map_err(|error| {
            let reason = self.consensus.status().stopped.unwrap_or_else(|| error.to_string());
            anyhow::anyhow!("this start can't be recorded: {reason}")
        })
    }

    /// As [`record_start`](Self::record_start) of a member, which may hear instead that it isn't one any more.
    ///
    /// # Errors
    /// When it was removed, or its start can't be recorded.
    pub async fn record_return(
        &self,
        transport: &Transport,
        description: &NodeDescription,
    ) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            recorded = self.record_start(description) => recorded,
            why = self.removed(transport) => anyhow::bail!(why),
        }
    }

    /// The data plane runs, and is asked and shown from now on.
    pub fn runs(&self, engine: &Engine) {
        // Both are set once, here.
        let _ = self.fleet.observatory.set(engine.observatory().clone());
        let _ = self.engine.set(engine.clone());
    }

    /// Returns when this node is no longer a member: by its own catalog, or by another's word.
    pub async fn removed(&self, transport: &Transport) -> String {
        let me = self.consensus.node_id();
        let (mut applied, mut refusals) = (self.consensus.watch(), transport.refusals());
        let here = applied.wait_for(|now| now.catalog.fleet.removed.contains_key(&me));
        let said =
            refusals.wait_for(|all| all.values().any(|refusal| matches!(refusal, Refusal::Removed(_))));
        let is_removed = tokio::select! {
            biased;
            found = here => found.is_ok(),
            found = said => found.is_ok(),
        };
        if !is_removed {
            // Consensus or transport stops, which is noticed elsewhere.
            std::future::pending::<()>().await;
        }
        let gone = self.consensus.watch().borrow().catalog.fleet.removed.contains_key(&me);
        if gone && tokio::time::timeout(VOTE_MAX, self.no_longer_votes()).await.is_err() {
            tracing::warn!("this node's vote wasn't taken away within {VOTE_MAX:?}; going without it");
        }
        format!(
            "this node ({me}) was removed from its fleet and has stopped; to take part again it joins as a new node, \
             with an empty data directory: lockstep server --data-dir DIR --join ADDRESS --join-token TOKEN"
        )
    }

    /// Until then a majority may need it.
    async fn no_longer_votes(&self) {
        while self.consensus.status().voters.contains(&self.consensus.node_id()) {
            tokio::time::sleep(VOTE_LOOK_EVERY).await;
        }
    }

    /// Spawns the task that reports to the fleet's coordinator and renews this node's lease.
    pub fn spawn_member(&self, engine: &Engine) -> JoinHandle<()> {
        self.critical.spawn("FleetMember", engine.member().clone().run())
    }

    /// Returns the reason when the node must exit: a critical task has panicked, or consensus has stopped. Without
    /// consensus the node learns of no change, and other nodes take over the partitions that it would go on to append.
    pub async fn stopped(&self) -> String {
        until_some(|| self.consensus.status().stopped.or_else(|| self.task_failure())).await
    }

    /// Returns the reason when a critical task outside consensus has panicked.
    pub async fn task_failed(&self) -> String {
        until_some(|| self.task_failure()).await
    }

    fn task_failure(&self) -> Option<String> {
        let of_transport = || self.transport_tasks.get()?.failure();
        self.critical.failure().or_else(of_transport).or_else(|| self.engine.get()?.failure())
    }

    /// Hands everything over and stops, data plane first; each within its limit, because whatever is left
    /// undone is what a crash would leave undone. `stop` ends the servers.
    pub async fn finish(&self, stop: &watch::Sender<bool>, servers: Vec<JoinHandle<()>>) {
        if let Some(engine) = self.engine.get()
            && !engine.leave(ENGINE_STOP_MAX).await
        {
            tracing::info!(
                "not everything was handed over or stopped within {ENGINE_STOP_MAX:?}; going on without it"
            );
        }
        if let Ok(Some(to)) = tokio::time::timeout(YIELD_MAX, self.consensus.yield_leadership()).await {
            tracing::info!(%to, "the Raft leadership was handed over");
        }
        stop.send_replace(true);
        for server in servers {
            // An open connection doesn't keep the node.
            let _ = tokio::time::timeout(HTTP_STOP_MAX, server).await;
        }
        if tokio::time::timeout(CONSENSUS_STOP_MAX, self.consensus.shutdown()).await.is_err() {
            tracing::warn!("consensus did not stop within {CONSENSUS_STOP_MAX:?}; going on without it");
        }
    }
}

async fn until_some(reason: impl Fn() -> Option<String>) -> String {
    loop {
        if let Some(why) = reason() {
            return format!("this node stops: {why}");
        }
        tokio::time::sleep(STOPPED_LOOK_EVERY).await;
    }
}
