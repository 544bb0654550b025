//! Finds the failed paths of the fleet's network, and moves the Raft leadership to where it can work (ADR 35). Every
//! node does this, with or without a Raft leader.
//!
//! - `members` tracks the probes of the other nodes, whose responses carry their reports.
//! - `destinations` probes a destination while it is in doubt who reaches it.
//! - `leader` decides whether the Raft leader should yield, and to whom.

mod destinations;
mod leader;
mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::placement::destination::is_stopping;
use catalog::{Catalog, NodeId, codec};
use data_path::status::paths::{PathMap, PathReport};
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::clock::Uptime;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kafka::client::Dial;
use parking_lot::Mutex;
use peers::{Call, Service};
use tokio::runtime::Handle;
use tokio::time::{MissedTickBehavior, sleep};

use self::destinations::DestinationProbes;
use self::leader::TransferTimer;
use self::members::{MemberProbes, PROBE_TIMEOUT};
use super::heartbeat::{CoordinatorRequest, CoordinatorResponse};

/// The interval at which the node starts the probes that are due, and publishes what it knows.
const TICK: Duration = Duration::from_millis(500);

/// A node asks for a leader within its reach for this long after a failover, so that the operator can read the result.
const FAILOVER_ANNOUNCED_FOR: Duration = Duration::from_secs(20);

pub struct PathMonitor {
    port: Arc<dyn CatalogPort>,
    clock: Uptime,
    peers: Arc<dyn Call>,
    dial: Arc<dyn Dial>,
    registry: Arc<StatusRegistry>,
    /// The data plane's runtime, on which the monitor is created. Requests to brokers run there.
    data_runtime: Handle,
    members: Mutex<MemberProbes>,
}

impl PathMonitor {
    pub fn new(
        port: Arc<dyn CatalogPort>,
        clock: Uptime,
        peers: Arc<dyn Call>,
        dial: Arc<dyn Dial>,
        registry: Arc<StatusRegistry>,
    ) -> Self {
        let members = Mutex::new(MemberProbes::new(port.node()));
        Self { port, clock, peers, dial, registry, data_runtime: Handle::current(), members }
    }

    pub fn on_probe(&self, wanted: &BTreeSet<NodeId>) -> CoordinatorResponse {
        CoordinatorResponse::Paths(self.members.lock().share(self.clock.now(), wanted))
    }

    /// Runs until the future is dropped.
    pub async fn run(&self) {
        tokio::join!(self.probe_paths(), self.move_leadership());
    }

    async fn probe_paths(&self) {
        let mut destinations = DestinationProbes::new(self.dial.clone(), self.data_runtime.clone());
        let mut failovers = BTreeMap::new();
        let mut calls = FuturesUnordered::new();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(()) = calls.next() => continue,
                _ = ticks.tick() => {}
            }
            let (now, applied, before) = (self.clock.now(), self.port.applied(), self.registry.paths.map());
            let catalog = &applied.catalog;
            self.update_failovers(now, catalog, &mut failovers);
            let own = PathReport {
                destinations: destinations.update(now, catalog, &before),
                failovers: failovers.keys().cloned().collect(),
                ..self.link_outages(catalog)
            };
            let map = self.members.lock().update(now, catalog.nodes.keys().copied().collect(), own);
            log_changes(catalog, &before, &map);
            self.registry.paths.set_map(map);
            let due = self.members.lock().start_due(now);
            calls.extend(due.into_iter().map(|node| self.probe(node)));
        }
    }

    async fn probe(&self, node: NodeId) {
        let request = CoordinatorRequest::Paths(self.members.lock().wanted()).encode();
        let response = self.peers.call(node, Service::Fleet, request.into(), PROBE_TIMEOUT).await;
        let reports = response.ok().map(|bytes| match codec::decode(&bytes) {
            Ok(CoordinatorResponse::Paths(reports)) => reports,
            // The node is starting. Its response still proves the path.
            _ => Vec::new(),
        });
        self.members.lock().record(self.clock.now(), node, reports);
    }

    /// `failovers` has the time at which each destination was last announced or had a pending stop.
    fn update_failovers(
        &self,
        now: Duration,
        catalog: &Catalog,
        failovers: &mut BTreeMap<Arc<str>, Duration>,
    ) {
        failovers.extend(self.registry.paths.take_failovers().into_iter().map(|cluster| (cluster, now)));
        failovers.retain(|cluster, at| {
            if catalog.links.values().any(|link| link.destination == *cluster && is_stopping(link)) {
                *at = now;
            }
            now < *at + FAILOVER_ANNOUNCED_FOR
        });
    }

    fn link_outages(&self, catalog: &Catalog) -> PathReport {
        let mut report = PathReport::default();
        for id in catalog.links.keys() {
            let Some(view) = self.registry.link(id) else { continue };
            report.without_source.extend((!view.source_available).then(|| id.clone()));
            report.without_destination.extend(view.destination_error.map(|_| id.clone()));
        }
        report
    }

    /// This is no task of the coordinator, because a leader that has lost its majority runs none. Such a leader still
    /// keeps its last follower from starting an election.
    async fn move_leadership(&self) {
        let mut timer = TransferTimer::default();
        loop {
            sleep(TICK).await;
            let (status, applied, map) = (self.port.status(), self.port.applied(), self.registry.paths.map());
            let choose = || leader::choose(&applied.catalog, &map, &status.settled_voters, status.node_id);
            let wanted = status.is_leader.then(choose).flatten();
            let Some(successor) = timer.update(self.clock.now(), status.term, wanted) else { continue };
            let to = &applied.catalog.nodes[&successor].name;
            tracing::warn!(%to, "transferring the Raft leadership, because another voter reaches nodes that this one has lost");
            if !self.port.transfer_leadership(successor).await {
                tracing::warn!(%to, "the voter has not taken the Raft leadership over yet");
            }
        }
    }
}

fn log_changes(catalog: &Catalog, before: &PathMap, now: &PathMap) {
    let name = |id| catalog.nodes.get(id).map_or("", |node| &*node.name);
    let (earlier, failed) = (before.failed_between_running(), now.failed_between_running());
    for (one, other) in failed.difference(&earlier) {
        tracing::warn!("the path between the running nodes {} and {} has failed", name(one), name(other));
    }
    for (one, other) in earlier.iter().filter(|(one, other)| now.works(*one, *other)) {
        tracing::info!("the path between the nodes {} and {} works again", name(one), name(other));
    }
}
