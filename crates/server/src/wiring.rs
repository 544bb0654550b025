//! Connects the components of a fleet member and shuts them down. The binary and the simulation both use this
//! module, each with its own network, clocks and disk.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::supervisor::engine::{self, Engine};
use catalog::command::NodeDescription;
use consensus::{Applied, Consensus};
use operations::secrets::{FleetKeys, SecretStore};
use operations::status::StatusCollector;
use peers::dial::Listen;
use peers::{DeferredTransport, HandshakeError, Transport, transport};
use runtime::critical::CriticalTasks;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::peering::join_handler::JoinHandler;
use crate::peering::services::Services;
use crate::watchdog;

/// These four limits add up to less than the 10 s within which a stopping node must exit.
const ENGINE_STOP_MAX: Duration = Duration::from_secs(6);
const YIELD_MAX: Duration = Duration::from_secs(1);
const CONSENSUS_STOP_MAX: Duration = Duration::from_millis(1_500);
const HTTP_STOP_MAX: Duration = Duration::from_millis(500);

/// How long a removed node waits to lose its vote. A removed voter is replaced within a second if another
/// node can vote.
const VOTE_MAX: Duration = Duration::from_secs(10);
const VOTE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Well below the time after which other nodes consider this node lost.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The interval at which a node that waits for an upgrade offers its Raft leadership. It is longer than an upgraded
/// node needs to record its start, so a fleet that starts together changes its leader rarely.
const UPGRADE_YIELD_INTERVAL: Duration = Duration::from_secs(2);

/// The components that exist before the data plane starts. Cheap to clone.
#[derive(Clone)]
pub struct Wiring {
    pub consensus: Consensus,
    pub peers: DeferredTransport,
    pub fleet: StatusCollector,
    /// The store that the API and the data plane use too. Set it before [`Wiring::connect`].
    pub secrets: SecretStore,
    /// The dialer for the connection checks that other nodes request. Set it before [`Wiring::connect`].
    pub dial: Option<Arc<dyn kafka::client::Dial>>,
    /// The node's own critical tasks, such as the API's listener. [`Wiring::stopped`] returns when one of them panics.
    pub critical: CriticalTasks,
    /// The start of this process, which tells it from a clone of its node.
    started_at_ms: i64,
    transport_tasks: Arc<OnceLock<CriticalTasks>>,
    engine: Arc<OnceLock<Engine>>,
}

impl Wiring {
    pub fn new(
        consensus: Consensus,
        peers: DeferredTransport,
        fleet: StatusCollector,
        started_at_ms: i64,
    ) -> Self {
        Self {
            consensus,
            peers,
            fleet,
            secrets: SecretStore::default(),
            dial: None,
            critical: CriticalTasks::default(),
            started_at_ms,
            transport_tasks: Arc::default(),
            engine: Arc::default(),
        }
    }

    /// Starts the peer transport. This node can then exchange requests with other members and admit new
    /// nodes.
    pub fn connect(
        &self,
        options: transport::Options,
        listener: Box<dyn Listen>,
        join_handler: JoinHandler,
    ) -> Transport {
        let transport = Transport::new(options);
        self.peers.set(transport.clone());
        let _ = self.transport_tasks.set(transport.critical_tasks());
        let Self { consensus, engine, fleet, dial, .. } = self.clone();
        let services = Services { consensus, engine, fleet, keys: self.fleet_keys(), dial };
        transport.listen(listener, Arc::new(services), Some(Arc::new(join_handler)));
        transport
    }

    /// Returns this node's keys for stored secrets, with its access to the other members.
    pub fn fleet_keys(&self) -> FleetKeys {
        let store = self.secrets.clone();
        let consensus = self.consensus.clone();
        FleetKeys { store, consensus, peers: Arc::new(self.peers.clone()) }
    }

    /// Records this start in the catalog, so that other nodes can distinguish it from the previous start. The
    /// node mirrors nothing before that.
    ///
    /// # Errors
    /// Fails if the start cannot be recorded.
    pub async fn record_start(&self, description: &NodeDescription) -> anyhow::Result<()> {
        engine::record_start(&self.consensus, description, self.started_at_ms).await.map_err(|error| {
            let reason = self.consensus.status().stopped.unwrap_or_else(|| error.to_string());
            anyhow::anyhow!("cannot record this node's start in the catalog: {reason}")
        })
    }

    /// Like [`record_start`](Self::record_start), but for an existing member, which may learn instead that it
    /// was removed.
    ///
    /// # Errors
    /// Fails if the node was removed or its start cannot be recorded.
    pub async fn record_restart(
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

    /// Waits until the fleet has no [outdated member](catalog::upgrade). Call this after the start is recorded,
    /// because only then is the applied catalog known to be current. The catalog admits no such member afterwards.
    ///
    /// The node sends no heartbeats in the meantime, so an outdated coordinator moves its partitions to other nodes.
    ///
    /// # Errors
    /// Fails if the node was removed or must exit.
    pub async fn wait_for_upgrade(&self, transport: &Transport) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            () = wait_for_outdated_members(&self.consensus) => Ok(()),
            why = self.removed(transport) => anyhow::bail!(why),
            why = self.stopped() => anyhow::bail!(why),
        }
    }

    /// Makes the running data plane available to the API and to peer requests.
    pub fn attach_engine(&self, engine: &Engine) {
        // This is the only place that sets these two values.
        let _ = self.fleet.registry.set(engine.status_registry().clone());
        let _ = self.engine.set(engine.clone());
    }

    /// Returns a message when the local catalog or another node reports that this node was removed from the
    /// fleet.
    pub async fn removed(&self, transport: &Transport) -> String {
        let me = self.consensus.node_id();
        let mut applied = self.consensus.watch();
        let mut refusals = transport.handshake_errors();
        let in_catalog = applied.wait_for(|now| now.catalog.fleet.removed.contains_key(&me));
        let reported_by_peer = refusals
            .wait_for(|all| all.values().any(|refusal| matches!(refusal, HandshakeError::Removed(_))));
        let is_removed = tokio::select! {
            biased;
            found = in_catalog => found.is_ok(),
            found = reported_by_peer => found.is_ok(),
        };
        if !is_removed {
            // Consensus or the transport is stopping, which another task handles.
            std::future::pending::<()>().await;
        }
        let gone = self.consensus.watch().borrow().catalog.fleet.removed.contains_key(&me);
        if gone && tokio::time::timeout(VOTE_MAX, self.wait_until_not_voter()).await.is_err() {
            tracing::warn!("this node is still a Raft voter after {VOTE_MAX:?}; stopping anyway");
        }
        format!(
            "this node ({me}) was removed from its fleet and has stopped; to rejoin as a new node, start \
             it with an empty data directory: lockstep server --data-dir DIR --join ADDRESS --join-token \
             TOKEN"
        )
    }

    /// Waits until this node is no longer a voter. Until then, a majority may need its vote.
    async fn wait_until_not_voter(&self) {
        while self.consensus.status().voters.contains(&self.consensus.node_id()) {
            tokio::time::sleep(VOTE_POLL_INTERVAL).await;
        }
    }

    /// Spawns the task that reports to the fleet's coordinator and renews this node's lease.
    pub fn spawn_member(&self, engine: &Engine) -> JoinHandle<()> {
        self.critical.spawn("FleetMember", engine.member().clone().run())
    }

    /// Spawns the watchdog on the current runtime, and its pulse on the data plane's. Both end with their runtimes.
    pub fn spawn_watchdog(&self, engine: &Engine, data: &Handle) {
        let registry = engine.status_registry().clone();
        self.critical.spawn("Watchdog", watchdog::run(self.consensus.clone(), registry.clone()));
        data.spawn(async move { registry.fitness.data_plane.keep().await });
    }

    fn clone_failure(&self) -> Option<String> {
        let (me, applied) = (self.consensus.node_id(), self.consensus.watch().borrow().clone());
        let node = applied
            .catalog
            .nodes
            .get(&me)
            .filter(|_| applied.catalog.has_later_process(me, self.started_at_ms))?;
        Some(format!(
            "node '{}' runs twice: a later process at {} has started from a copy of its data directory. Keep only one of \
             them, and let the other machine join as a new node with an empty data directory",
            node.name,
            node.address.as_deref().unwrap_or("another address")
        ))
    }

    /// Returns the reason when the node must exit, because it runs twice, a critical task has panicked or consensus has
    /// stopped. Without consensus the node learns of no changes, and would keep appending to partitions that
    /// other nodes have taken over.
    pub async fn stopped(&self) -> String {
        until_some(|| {
            self.consensus.status().stopped.or_else(|| self.task_failure()).or_else(|| self.clone_failure())
        })
        .await
    }

    /// Returns the reason when a critical task outside consensus has panicked.
    pub async fn task_failed(&self) -> String {
        until_some(|| self.task_failure()).await
    }

    fn task_failure(&self) -> Option<String> {
        let transport_failure = || self.transport_tasks.get()?.failure();
        self.critical.failure().or_else(transport_failure).or_else(|| self.engine.get()?.failure())
    }

    /// Hands over this node's partitions and Raft leadership and shuts down, starting with the data plane.
    /// `stop` ends the HTTP servers.
    ///
    /// Each step has a time limit. Cutting a step short is safe, because the result is the same as after a
    /// crash.
    pub async fn shut_down(&self, stop: &watch::Sender<bool>, servers: Vec<JoinHandle<()>>) {
        // If a later process has replaced this one, the partitions are that process's, so this one hands none over.
        if let Some(engine) = self.engine.get()
            && !match self.clone_failure() {
                Some(_) => engine.stop(ENGINE_STOP_MAX).await,
                None => engine.leave(ENGINE_STOP_MAX).await,
            }
        {
            tracing::info!(
                "the data plane did not hand over and stop within {ENGINE_STOP_MAX:?}; continuing the \
                 shutdown"
            );
        }
        if let Ok(Some(to)) = tokio::time::timeout(YIELD_MAX, self.consensus.yield_leadership()).await {
            tracing::trace!(mark = "raft-leadership-transferred");
            tracing::info!(%to, "transferred the Raft leadership");
        }
        stop.send_replace(true);
        for server in servers {
            // An open connection must not delay the exit.
            let _ = tokio::time::timeout(HTTP_STOP_MAX, server).await;
        }
        if tokio::time::timeout(CONSENSUS_STOP_MAX, self.consensus.shutdown()).await.is_err() {
            tracing::warn!("consensus did not stop within {CONSENSUS_STOP_MAX:?}; continuing the shutdown");
        }
    }
}

async fn wait_for_outdated_members(consensus: &Consensus) {
    let mut applied = consensus.watch();
    loop {
        let Some(notice) = applied.borrow().catalog.upgrade_notice() else { return };
        tracing::warn!("{notice}");
        let yielding = async {
            loop {
                tokio::time::sleep(UPGRADE_YIELD_INTERVAL).await;
                // This node runs no coordinator yet, and the outdated members need one for their leases.
                if let Some(to) = consensus.yield_to_outdated_member().await {
                    tracing::info!(%to, "transferred the Raft leadership to a node that is not upgraded yet");
                }
            }
        };
        let has_changed = |now: &Arc<Applied>| now.catalog.upgrade_notice().as_ref() != Some(&notice);
        tokio::select! {
            biased;
            true = async { applied.wait_for(has_changed).await.is_ok() } => {}
            () = yielding => {}
        }
    }
}

async fn until_some(reason: impl Fn() -> Option<String>) -> String {
    loop {
        if let Some(why) = reason() {
            return format!("this node is stopping: {why}");
        }
        tokio::time::sleep(FAILURE_POLL_INTERVAL).await;
    }
}
