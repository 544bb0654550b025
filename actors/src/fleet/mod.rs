//! A node's membership in its fleet. The node sends heartbeats, holds a lease, and acts as the coordinator
//! while it is the Raft leader. The engine creates and runs it.
//!
//! - `heartbeat` defines the messages between a node and the coordinator, and sends the heartbeats.
//! - `coordinator` receives the heartbeats and submits placement plans.
//! - `liveness`, `load` and `reachability` track for the coordinator which nodes are alive, which of them keep up
//!   with their partitions, and which nodes can reach a link's clusters.
//! - `paths` finds the failed network paths on every node, and moves the Raft leadership around them.
//! - `ownership_changes` tracks on every node which partitions have moved recently.
//! - `source_leaders` reads the partition leaders by which the coordinator places partitions.
//! - `lags` records in the catalog since when partitions have been far behind.
//! - `release` reports the partitions that have stopped for a handover.
//!
//! Only the catalog decides which node may write. Nothing in this module starts or stops a mirror.

pub(crate) mod coordinator;
pub(crate) mod heartbeat;
pub(crate) mod lags;
pub(crate) mod liveness;
pub(crate) mod load;
pub(crate) mod ownership_changes;
mod paths;
pub(crate) mod reachability;
pub(crate) mod release;
mod source_leaders;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::{NodeId, codec};
use data_path::lease::NodeLease;
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::clock::Uptime;
use kafka::client::Dial;
use parking_lot::Mutex;
use peers::Call;

use coordinator::Coordinator;
use heartbeat::sender::HeartbeatSender;
use heartbeat::{CoordinatorRequest, CoordinatorResponse, NoLeaseReason};
use paths::PathMonitor;

/// How long a node waits to learn of live peers. Within three heartbeat intervals, the coordinator has
/// received the peers' heartbeats and has responded to this node.
const PEER_WAIT: Duration = Duration::from_millis(1_200);
const PEER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A handle to a node's membership in its fleet.
#[derive(Clone)]
pub struct FleetMember {
    port: Arc<dyn CatalogPort>,
    coordinator: Arc<Coordinator>,
    heartbeat_sender: Arc<HeartbeatSender>,
    paths: Arc<PathMonitor>,
    lease: Arc<NodeLease>,
    live_peers: Arc<Mutex<u32>>,
}

impl FleetMember {
    pub fn new(
        port: Arc<dyn CatalogPort>,
        clock: Uptime,
        peers: Arc<dyn Call>,
        dial: Arc<dyn Dial>,
        lease: Arc<NodeLease>,
        status_registry: Arc<StatusRegistry>,
    ) -> Self {
        let coordinator = Arc::new(Coordinator::new(port.clone(), clock.clone(), status_registry.clone()));
        let paths = Arc::new(PathMonitor::new(
            port.clone(),
            clock.clone(),
            peers.clone(),
            dial,
            status_registry.clone(),
        ));
        let live_peers = Arc::default();
        let heartbeat_sender = HeartbeatSender {
            port: port.clone(),
            clock,
            peers,
            coordinator: coordinator.clone(),
            lease: lease.clone(),
            status_registry,
            live_peers: Arc::clone(&live_peers),
            standing: Arc::default(),
        };
        update_lease(&*port, &lease);
        Self { port, coordinator, heartbeat_sender: Arc::new(heartbeat_sender), paths, lease, live_peers }
    }

    /// Runs until the future is dropped or consensus stops. The future must be polled promptly, because a
    /// node whose heartbeats are late counts as lost.
    pub async fn run(self) {
        tokio::select! {
            () = self.heartbeat_sender.run() => {}
            () = self.coordinator.run() => {}
            () = self.paths.run() => {}
            () = self.follow_applied() => {}
            () = self.heartbeat_sender.status_registry.fitness.coordinator.keep() => {}
        }
    }

    async fn follow_applied(&self) {
        let mut applied = self.port.watch();
        loop {
            applied.mark_unchanged();
            update_lease(&*self.port, &self.lease);
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Handles a request that another node sent to [`peers::Service::Fleet`].
    pub fn serve(&self, from: NodeId, request: &[u8]) -> Bytes {
        let response = match codec::decode(request) {
            Ok(CoordinatorRequest::Heartbeat(heartbeat)) => self.coordinator.on_heartbeat(from, heartbeat),
            Ok(CoordinatorRequest::Reachability(reachable)) => {
                self.coordinator.on_reachability(from, reachable)
            }
            Ok(CoordinatorRequest::Load(report, standing)) => {
                self.coordinator.on_load(from, report, standing)
            }
            Ok(CoordinatorRequest::Distances(distances)) => self.coordinator.on_distances(from, distances),
            Ok(CoordinatorRequest::Paths(wanted)) => self.paths.on_probe(&wanted),
            Err(error) => CoordinatorResponse::NoLease(NoLeaseReason::Malformed(error.to_string())),
        };
        response.encode().into()
    }

    /// Waits until another live node can accept partitions. Returns false if there is none after the time in
    /// which every live node sends a heartbeat. The wait is needed because a new coordinator does not know of
    /// any live node yet.
    pub async fn wait_for_live_peers(&self) -> bool {
        let deadline = tokio::time::Instant::now() + PEER_WAIT;
        while !self.has_live_peers() {
            if tokio::time::Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(PEER_POLL_INTERVAL).await;
        }
        true
    }

    /// Returns true if the last lease grant reported another live node that can accept partitions.
    pub fn has_live_peers(&self) -> bool {
        *self.live_peers.lock() > 0
    }
}

fn update_lease(port: &dyn CatalogPort, lease: &NodeLease) {
    let (index, alone) = {
        let watch = port.watch();
        let applied = watch.borrow();
        let nodes = &applied.catalog.nodes;
        (applied.index, nodes.len() == 1 && nodes.contains_key(&port.node()))
    };
    lease.on_applied(index, alone);
}
