//! Sends this node's heartbeats to the coordinator, and records the lease grants in the responses.

use std::sync::Arc;
use std::time::Duration;

use catalog::{NodeId, codec};
use data_path::lease::{Grant, NodeLease};
use data_path::status::registry::{ReachableLinks, StatusRegistry};
use data_path::support::catalog_port::CatalogPort;
use data_path::support::clock::Uptime;
use parking_lot::Mutex;
use peers::{Call, Service};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::fleet::coordinator::Coordinator;
use crate::fleet::heartbeat::{CoordinatorRequest, CoordinatorResponse, Heartbeat, NoLeaseReason};
use crate::fleet::load::meter::{LoadMeter, SAMPLE_INTERVAL};
use crate::fleet::load::report::Standing;
use crate::fleet::load::throttles::Throttles;
use crate::fleet::reachability::REACHABILITY_REPORT_INTERVAL;

/// The heartbeat interval. At least five heartbeats fit into the time after which a node counts as lost.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);

/// The timeout of a heartbeat. A later response would barely extend the lease.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of requests in flight. It is above one so that a slow response does not delay the next
/// heartbeat.
const IN_FLIGHT_MAX: usize = 3;

pub struct HeartbeatSender {
    pub port: Arc<dyn CatalogPort>,
    pub clock: Uptime,
    pub peers: Arc<dyn Call>,
    pub coordinator: Arc<Coordinator>,
    pub lease: Arc<NodeLease>,
    pub status_registry: Arc<StatusRegistry>,
    /// The number of other live nodes that can accept partitions, from the last lease grant.
    pub live_peers: Arc<Mutex<u32>>,
    /// What a coordinator last decided about this node's load.
    pub standing: Arc<Mutex<Standing>>,
}

impl HeartbeatSender {
    /// Runs until the future is dropped.
    pub async fn run(&self) {
        let mut measured = LoadMeter::default();
        let mut throttles = Throttles::default();
        // Load reports have their own set, so that they never take the place of a heartbeat.
        let mut load_reports = JoinSet::new();
        let mut distance_reports = JoinSet::new();
        let mut is_load_due = false;
        let mut in_flight = JoinSet::new();
        let mut last_leader: Option<(NodeId, u64)> = None;
        let mut last_reachability: Option<(Duration, ReachableLinks)> = None;
        let mut running = 0;
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut has_failed = false;
            while let Some(done) = in_flight.try_join_next() {
                has_failed |= !done.unwrap_or(false);
            }
            // The fleet takes over the partitions of a node that sends no heartbeats.
            if self.status_registry.fitness.data_plane.is_stuck() {
                continue;
            }
            let status = self.port.status();
            let leader = status.leader.map(|leader| (leader, status.term));
            if has_failed || leader != last_leader {
                measured.reset_reported();
                last_reachability = None;
                last_leader = leader;
            }
            let now = self.clock.now();
            if measured.is_due(now) {
                let registry = self.status_registry.clone();
                let sample = move || {
                    measured.sample(now, registry.load_readings(), &throttles.sample(now, &registry));
                    (measured, throttles, registry.running())
                };
                (measured, throttles, running) = consensus::offload(sample).await;
                is_load_due = true;
            }
            let Some((leader, _)) = leader.filter(|_| in_flight.len() < IN_FLIGHT_MAX) else { continue };
            let applied = self.port.applied();
            let node = self.port.node();
            let Some(starts) = applied.catalog.nodes.get(&node).map(|node| node.starts) else { continue };
            let heartbeat =
                Heartbeat { starts, applied: applied.index, running, rates: measured.take_changes() };
            let reachable = self.status_registry.reachable_links();
            let is_known = last_reachability
                .as_ref()
                .is_some_and(|(at, sent)| *sent == reachable && now < *at + REACHABILITY_REPORT_INTERVAL);
            // Send both reports before the heartbeat, because the coordinator may assign partitions as soon as the
            // node is live.
            if !is_known {
                self.report_distances(leader, now, &mut distance_reports);
                last_reachability = Some((now, reachable.clone()));
                if leader == node {
                    self.coordinator.on_reachability(node, reachable);
                } else {
                    in_flight.spawn(self.send(leader, &CoordinatorRequest::Reachability(reachable), now));
                }
            }
            while load_reports.try_join_next().is_some() {}
            // A new coordinator must know of a limit before the first heartbeat that it accepts.
            is_load_due |= self.standing.lock().limit.is_some();
            if load_reports.len() < IN_FLIGHT_MAX && std::mem::take(&mut is_load_due) {
                self.report_load(leader, &measured, &mut load_reports);
            }
            if leader == node {
                let response = self.coordinator.on_heartbeat(node, heartbeat);
                on_response(&self.lease, &self.live_peers, response, now);
            } else {
                in_flight.spawn(self.send(leader, &CoordinatorRequest::Heartbeat(heartbeat), now));
            }
        }
    }

    /// The next report replaces one that has failed.
    fn report_distances(&self, leader: NodeId, now: Duration, in_flight: &mut JoinSet<bool>) {
        while in_flight.try_join_next().is_some() {}
        let distances = self.status_registry.distances();
        if leader == self.port.node() {
            self.coordinator.on_distances(leader, distances);
        } else if !distances.is_empty() && in_flight.len() < IN_FLIGHT_MAX {
            in_flight.spawn(self.send(leader, &CoordinatorRequest::Distances(distances), now));
        }
    }

    fn report_load(&self, leader: NodeId, meter: &LoadMeter, in_flight: &mut JoinSet<()>) {
        let known = *self.standing.lock();
        if known.limit.is_none() && !meter.is_busy(self.clock.now()) {
            return;
        }
        let report = meter.report().clone();
        if leader == self.port.node() {
            on_load_response(&self.standing, &self.coordinator.on_load(leader, report, known));
            return;
        }
        let request = CoordinatorRequest::Load(report, known).encode();
        let call = self.peers.call(leader, Service::Fleet, request.into(), SAMPLE_INTERVAL);
        let standing = self.standing.clone();
        in_flight.spawn(async move {
            // The next report replaces one that has failed.
            if let Ok(bytes) = call.await
                && let Ok(response) = codec::decode::<CoordinatorResponse>(&bytes)
            {
                on_load_response(&standing, &response);
            }
        });
    }

    /// Sends a request to the coordinator. The future returns true if the coordinator accepted it.
    fn send(
        &self,
        leader: NodeId,
        request: &CoordinatorRequest,
        now: Duration,
    ) -> impl Future<Output = bool> + use<> {
        let call = self.peers.call(leader, Service::Fleet, request.encode().into(), RESPONSE_TIMEOUT);
        let (lease, live_peers) = (self.lease.clone(), self.live_peers.clone());
        async move {
            let response = match call.await {
                Ok(bytes) => codec::decode::<CoordinatorResponse>(&bytes).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            match response {
                Ok(reply) => on_response(&lease, &live_peers, reply, now),
                Err(error) => {
                    tracing::debug!(coordinator = %leader, error, "no valid response from the coordinator");
                    false
                }
            }
        }
    }
}

fn on_load_response(standing: &Mutex<Standing>, response: &CoordinatorResponse) {
    if let CoordinatorResponse::Standing(decided) = response {
        *standing.lock() = *decided;
    }
}

fn on_response(
    lease: &NodeLease,
    live_peers: &Mutex<u32>,
    response: CoordinatorResponse,
    requested_at: Duration,
) -> bool {
    match response {
        CoordinatorResponse::Lease { applied, live_peers: live } => {
            lease.on_grant(Grant { applied, requested_at });
            *live_peers.lock() = live;
            true
        }
        // `Malformed` comes from a version that does not know the request, so repeating the request would not
        // help.
        CoordinatorResponse::Recorded
        | CoordinatorResponse::Standing(_)
        | CoordinatorResponse::Paths(_)
        | CoordinatorResponse::NoLease(NoLeaseReason::Malformed(_)) => true,
        CoordinatorResponse::NoLease(reason) => {
            tracing::debug!(%reason, "the coordinator granted no lease");
            false
        }
    }
}
