//! The fleet coordinator, which is active while this node is the Raft leader. It receives heartbeats, grants
//! leases and submits placement and voter changes.
//!
//! [`catalog::placement`] decides where partitions run, and [`catalog::voters`] decides which nodes vote. The
//! catalog rejects a plan that is based on a stale catalog, and the coordinator then plans again. One task
//! places partitions and another changes voters. Each task waits for the outcome of its command, so no change
//! is in flight twice.

mod distances;
mod loads;
mod managers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::placement::{self, HAND_OVER_MAX, NodeLiveness, PlacementInput, PlacementPlan, PlannedMove};
use catalog::voters;
use catalog::{Catalog, CommandError, LinkId, NodeId, NodeState};
use consensus::{Applied, MemberError, Status, SubmitError};
use data_path::config::timeouts::QUORUM_ACK_AGE_MAX;
use data_path::status::registry::{ReachableLinks, StatusRegistry};
use data_path::support::catalog_port::CatalogPort;
use data_path::support::clock::Uptime;
use data_path::support::metric_table::REASSIGNMENTS;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::heartbeat::{CoordinatorResponse, Heartbeat, NoLeaseReason};
use super::liveness::{AppliedIndexHistory, LivenessTracker};
use super::load::reported::{RATE_COLLECTION_TIME, ReportedRates};
use super::load::tracker::LoadTracker;
use super::ownership_changes::OwnershipChanges;
use super::reachability::ReachabilityTracker;
use super::source_leaders::SourceLeaders;

/// The interval at which the coordinator checks its leadership and the liveness of the nodes.
const TICK: Duration = Duration::from_millis(200);

/// The longest pause that a coordinator tolerates. After a longer pause it must confirm its leadership again,
/// and missing heartbeats prove nothing about the other nodes.
const STALL_MAX: Duration = Duration::from_secs(1);

/// The longest interval between two placement plans. Partition rates change even when the catalog does not.
const PLAN_EVERY: Duration = Duration::from_secs(5);

/// The interval at which the voters are checked. Voter changes are not urgent, and some of their causes are
/// not in the catalog.
const VOTERS_EVERY: Duration = Duration::from_millis(500);

/// The minimum pause between two plans while the catalog changes constantly. The pause is also at least
/// `PLAN_PAUSE_FACTOR` times as long as the last plan took.
const PLAN_PAUSE: Duration = Duration::from_millis(20);
const PLAN_PAUSE_FACTOR: u32 = 4;

/// The delay after a command failed to commit.
const RETRY_WAIT: Duration = Duration::from_millis(500);

pub struct Coordinator {
    port: Arc<dyn CatalogPort>,
    clock: Uptime,
    registry: Arc<StatusRegistry>,
    /// The data plane's runtime, on which the coordinator is created. Requests to brokers run there.
    data_runtime: Handle,
    term: Mutex<Option<CoordinatorTerm>>,
    /// Updated also while another node leads, so that a change of Raft leader does not move a partition twice
    /// within a minute.
    changes: Mutex<OwnershipChanges>,
    /// Signals that the liveness of a node has changed.
    changed: watch::Sender<()>,
}

/// The coordinator's state for one Raft term in which this node leads.
struct CoordinatorTerm {
    number: u64,
    began: Duration,
    liveness: LivenessTracker,
    applied_history: AppliedIndexHistory,
    /// The liveness of each node at the last tick.
    last_liveness: BTreeMap<NodeId, NodeLiveness>,
    /// The time until which this node may assume that it is the leader.
    valid_until: Duration,
    reported_rates: ReportedRates,
    distances: BTreeMap<LinkId, BTreeMap<NodeId, Duration>>,
    loads: LoadTracker,
    reachability: ReachabilityTracker,
    /// The nodes that lose partitions through a command that may be in flight.
    losing: BTreeSet<NodeId>,
    /// The nodes that lose the management of links in the same way.
    losing_links: BTreeSet<NodeId>,
}

impl Coordinator {
    pub fn new(port: Arc<dyn CatalogPort>, clock: Uptime, registry: Arc<StatusRegistry>) -> Self {
        let (term, changes, changed) = (Mutex::default(), Mutex::default(), watch::Sender::default());
        Self { port, clock, registry, data_runtime: Handle::current(), term, changes, changed }
    }

    /// Handles a node's heartbeat, and grants a lease if the node qualifies for one.
    pub fn on_heartbeat(&self, from: NodeId, heartbeat: Heartbeat) -> CoordinatorResponse {
        let applied = self.port.applied();
        let now = self.clock.now();
        let mut term = self.term.lock();
        let Some(term) = term.as_mut().filter(|term| now < term.valid_until) else {
            return CoordinatorResponse::NoLease(NoLeaseReason::NotCoordinator);
        };
        let Some(node) = applied.catalog.nodes.get(&from) else {
            return CoordinatorResponse::NoLease(NoLeaseReason::NotMember(from));
        };
        if node.starts != heartbeat.starts {
            return CoordinatorResponse::NoLease(NoLeaseReason::StartMismatch {
                reported: heartbeat.starts,
                last: node.starts,
            });
        }
        let needed = term.applied_history.required_index(now);
        if heartbeat.applied < needed {
            return CoordinatorResponse::NoLease(NoLeaseReason::Behind {
                applied: heartbeat.applied,
                needed,
            });
        }
        let was_live = matches!(term.liveness.liveness_of(now, from), NodeLiveness::Live { .. });
        term.liveness.record_heartbeat(now, from, heartbeat.starts);
        if !was_live {
            self.changed.send_replace(());
        }
        term.reported_rates.record(&applied.catalog, from, heartbeat.rates);
        if term.losing.contains(&from) || term.losing_links.contains(&from) {
            return CoordinatorResponse::NoLease(NoLeaseReason::BeingTakenOver);
        }
        let accepts_partitions = |id: &NodeId, node: &catalog::Node| {
            *id != from
                && node.state == NodeState::Active
                && matches!(term.liveness.liveness_of(now, *id), NodeLiveness::Live { .. })
        };
        let others = applied.catalog.nodes.iter().filter(|(id, node)| accepts_partitions(id, node)).count();
        CoordinatorResponse::Lease {
            applied: applied.index,
            live_peers: u32::try_from(others).unwrap_or(u32::MAX),
        }
    }

    /// Records which links have both clusters reachable from a node.
    pub fn on_reachability(&self, from: NodeId, reachable: ReachableLinks) -> CoordinatorResponse {
        let (now, applied) = (self.clock.now(), self.port.applied());
        let mut term = self.term.lock();
        match term.as_mut().filter(|term| now < term.valid_until) {
            None => CoordinatorResponse::NoLease(NoLeaseReason::NotCoordinator),
            Some(_) if !applied.catalog.nodes.contains_key(&from) => {
                CoordinatorResponse::NoLease(NoLeaseReason::NotMember(from))
            }
            Some(term) => {
                term.reachability.record(now, &applied.catalog, from, reachable);
                CoordinatorResponse::Recorded
            }
        }
    }

    /// Runs until the future is dropped or consensus stops.
    pub async fn run(&self) {
        tokio::select! {
            () = self.track_leadership() => {}
            () = self.name_managers() => {}
            () = self.place() => {}
            () = self.change_voters() => {}
        }
    }

    /// Keeps the [`CoordinatorTerm`] up to date, independently of slow commands in the other tasks.
    async fn track_leadership(&self) {
        let mut last = self.clock.now();
        loop {
            let status = self.port.status();
            let now = self.clock.now();
            self.changes.lock().update(now, &self.port.applied());
            if now.saturating_sub(last) > STALL_MAX {
                *self.term.lock() = None;
            }
            let since_ack = status.millis_since_quorum_ack.map(Duration::from_millis);
            match since_ack.filter(|age| status.is_leader && *age <= QUORUM_ACK_AGE_MAX) {
                Some(age) if self.term.lock().as_ref().is_some_and(|term| term.number == status.term) => {
                    self.tick(now, now + QUORUM_ACK_AGE_MAX.saturating_sub(age));
                }
                Some(_) => {
                    *self.term.lock() = None;
                    self.begin_term(&status).await;
                }
                None => *self.term.lock() = None,
            }
            self.judge_loads();
            // The time spent in `begin_term` is not a stall, because that call ends with a confirmation of
            // the leadership.
            last = self.clock.now();
            tokio::time::sleep(TICK).await;
        }
    }

    /// Starts a term. The coordinator grants and plans nothing until this node has applied every command that
    /// earlier leaders acknowledged.
    async fn begin_term(&self, status: &Status) {
        let began = self.clock.now();
        let Ok(applied) = self.port.read().await else { return };
        let after = self.port.status();
        if !after.is_leader || after.term != status.term {
            return;
        }
        let (now, node) = (self.clock.now(), status.node_id);
        let starts = applied.catalog.nodes.get(&node).map_or(0, |node| node.starts);
        tracing::info!(term = status.term, "this node is now the fleet coordinator");
        *self.term.lock() = Some(CoordinatorTerm {
            number: status.term,
            began,
            liveness: LivenessTracker::begin(now, node, starts),
            applied_history: AppliedIndexHistory::default(),
            last_liveness: BTreeMap::new(),
            // A quorum confirmed the read at some time after `began`.
            valid_until: began + QUORUM_ACK_AGE_MAX,
            reported_rates: ReportedRates::default(),
            distances: BTreeMap::new(),
            loads: LoadTracker::default(),
            reachability: ReachabilityTracker::default(),
            losing: BTreeSet::new(),
            losing_links: BTreeSet::new(),
        });
        self.tick(now, began + QUORUM_ACK_AGE_MAX);
    }

    fn tick(&self, now: Duration, until: Duration) {
        let applied = self.port.applied();
        let nodes = &applied.catalog.nodes;
        let me = self.port.node();
        let mut term = self.term.lock();
        let Some(term) = term.as_mut() else { return };
        term.valid_until = term.valid_until.max(until);
        term.applied_history.record(now, applied.index);
        if let Some(node) = nodes.get(&me) {
            term.liveness.record_heartbeat(now, me, node.starts);
        }
        let seen = term.liveness.update_members(now, nodes.keys().copied());
        if seen != term.last_liveness {
            for (id, presence) in &seen {
                log_liveness_change(
                    nodes.get(id).map_or("", |node| &node.name),
                    term.last_liveness.get(id),
                    presence,
                );
            }
            term.last_liveness = seen;
            self.changed.send_replace(());
        }
    }

    /// Returns the input for the planners, or `None` if this node is not the leader.
    fn situation(&self, applied: &Arc<Applied>) -> Option<PlacementInput> {
        let now = self.clock.now();
        let mut term = self.term.lock();
        let term = term.as_mut().filter(|term| now < term.valid_until)?;
        let nodes = term.liveness.update_members(now, applied.catalog.nodes.keys().copied());
        // With only some of the rates, the nodes that reported first would appear to be the busiest.
        let has_all_rates = now >= term.began + RATE_COLLECTION_TIME;
        let is_live = |node| matches!(nodes.get(&node), Some(NodeLiveness::Live { .. }));
        let unreached = term.reachability.unreached(now, &applied.catalog, is_live);
        let mut changes = self.changes.lock();
        changes.update(now, applied);
        let (changed, handing_over) = (changes.recent().clone(), changes.handing_over());
        let handed_over = changes.handed_over();
        let rates = if has_all_rates {
            term.reported_rates.rates(&applied.catalog, &changed)
        } else {
            BTreeMap::new()
        };
        Some(PlacementInput {
            now,
            nodes,
            rates,
            distances: term.distances.clone(),
            behind: term.loads.behind(),
            limits: term.loads.limits(),
            slow: term.loads.slow().into_keys().collect(),
            changed,
            handing_over,
            handed_over,
            unreachable: unreached,
            destinations: self.registry.paths.map().destinations(),
            leaders: BTreeMap::new(),
        })
    }

    async fn place(&self) {
        let mut changed = self.changed.subscribe();
        let mut leaders = SourceLeaders::default();
        loop {
            changed.mark_unchanged();
            let current = self.port.applied();
            let began = self.clock.now();
            let mut plan = self.plan(&current, &mut leaders).await;
            let took = self.clock.now().saturating_sub(began);
            // Only first assignments wait for the source's leaders, and only while no node needs attention.
            if plan.hand_over.is_empty()
                && plan.assign.iter().all(|planned| planned.step.expected_epoch.is_none())
            {
                let links = plan.assign.iter().map(|planned| planned.step.mirror.link.clone()).collect();
                let has_new_leaders = tokio::select! {
                    biased;
                    has_ended = leaders.wait(&links) => has_ended,
                    _ = changed.changed() => continue,
                    is_running = self.wait_for_change(&current, |old, new| old.nodes != new.nodes) => {
                        if is_running { continue } else { return }
                    }
                };
                if has_new_leaders {
                    plan = self.plan(&current, &mut leaders).await;
                }
            }
            let pause = plan.replan_after.map_or(PLAN_EVERY, |after| after.min(PLAN_EVERY));
            let losers = displaced_owners(&current.catalog, &plan);
            // After a plan that was not committed, any new entry is a reason to try again.
            let is_relevant =
                if plan.is_empty() { placement::is_affected } else { |_: &Catalog, _: &Catalog| true };
            if !plan.is_empty() && self.propose(plan, losers).await.is_break() {
                return;
            }
            tokio::time::sleep(PLAN_PAUSE.max(took * PLAN_PAUSE_FACTOR)).await;
            tokio::select! {
                is_running = self.wait_for_change(&current, is_relevant) => if !is_running { return },
                _ = changed.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Returns the next moves, which are none unless this node is the leader.
    async fn plan(&self, applied: &Arc<Applied>, leaders: &mut SourceLeaders) -> PlacementPlan {
        let Some(mut input) = self.situation(applied) else { return PlacementPlan::default() };
        leaders.update(&applied.catalog, &self.registry, &self.data_runtime);
        input.leaders = leaders.known();
        let applied = applied.clone();
        consensus::offload(move || placement::plan(&applied.catalog, &input.with_landings(&applied.catalog)))
            .await
    }

    /// Waits for a relevant change of the catalog. Returns false if consensus has stopped.
    async fn wait_for_change(
        &self,
        since: &Arc<Applied>,
        is_relevant: fn(&Catalog, &Catalog) -> bool,
    ) -> bool {
        let mut applied = self.port.watch();
        let mut seen = since.clone();
        loop {
            let newest = applied.borrow_and_update().clone();
            if newest.index != seen.index && is_relevant(&seen.catalog, &newest.catalog) {
                return true;
            }
            seen = newest;
            if applied.changed().await.is_err() {
                return false;
            }
        }
    }

    async fn change_voters(&self) {
        loop {
            let change = {
                let applied = self.port.applied();
                let (situation, members) = (self.situation(&applied), self.port.members());
                let known = situation.zip(members);
                known.and_then(|(situation, members)| voters::plan(&applied.catalog, &situation, &members))
            };
            if let Some(change) = change {
                tracing::info!("members: {change}");
                match self.port.change(change).await {
                    Ok(()) | Err(MemberError::InProgress) => {}
                    Err(MemberError::Stopped) => return,
                    Err(error) => tracing::warn!(%error, "cannot change the voters; retrying"),
                }
            }
            tokio::time::sleep(VOTERS_EVERY).await;
        }
    }

    /// Stops granting leases to the nodes. Returns false if the term has ended or one of them has returned during the
    /// planning.
    fn withhold_leases(&self, losers: BTreeSet<NodeId>) -> bool {
        let applied = self.port.applied();
        let now = self.clock.now();
        let mut term = self.term.lock();
        let Some(term) = term.as_mut() else { return false };
        let mut members = losers.iter().filter(|node| applied.catalog.nodes.contains_key(node));
        if members.any(|node| !matches!(term.liveness.liveness_of(now, *node), NodeLiveness::Lost { .. })) {
            return false;
        }
        term.losing = losers;
        true
    }

    /// Submits the commands of a plan. Returns `Break` if consensus has stopped.
    async fn propose(&self, plan: PlacementPlan, losers: BTreeSet<NodeId>) -> std::ops::ControlFlow<()> {
        if !self.withhold_leases(losers) {
            return std::ops::ControlFlow::Continue(());
        }
        tracing::info!("placement: {plan}");
        for PlannedMove { step, .. } in
            plan.hand_over.iter().filter(|p| p.reason == placement::MoveReason::NotReleased)
        {
            let (topic, partition, owner) = (&step.mirror.topic, step.partition, step.node);
            tracing::warn!(%topic, partition, %owner, "cancelling a handover: the owner did not release the partition within {HAND_OVER_MAX:?}");
        }
        let mut reasons: BTreeMap<&'static str, u64> = BTreeMap::new();
        for PlannedMove { reason, .. } in plan.assign.iter().chain(&plan.hand_over) {
            *reasons.entry(reason.name()).or_default() += 1;
        }
        for action in plan.into_actions() {
            match self.port.submit(action).await {
                Ok(_) => {}
                Err(SubmitError::Refused(CommandError::Stale(_))) => reasons.clear(),
                Err(SubmitError::Stopped) => return std::ops::ControlFlow::Break(()),
                Err(error) => {
                    tracing::warn!(%error, "placement: the plan was not committed; planning again");
                    reasons.clear();
                    tokio::time::sleep(RETRY_WAIT).await;
                    // After a linearizable read, the command is either in the catalog or will never be
                    // applied.
                    if self.port.read().await.is_err() {
                        *self.term.lock() = None;
                    }
                    break;
                }
            }
        }
        for (reason, count) in reasons {
            REASSIGNMENTS.series([reason]).increment(count);
        }
        if let Some(term) = self.term.lock().as_mut() {
            term.losing.clear();
        }
        std::ops::ControlFlow::Continue(())
    }
}

/// Returns the nodes whose partitions the plan reassigns without waiting for them to stop.
fn displaced_owners(catalog: &Catalog, plan: &PlacementPlan) -> BTreeSet<NodeId> {
    let owner = |planned: &PlannedMove| {
        let mirror = catalog.mirror(&planned.step.mirror)?;
        Some(mirror.partitions.get(planned.step.partition as usize)?.assignment.as_ref()?.node)
    };
    plan.assign.iter().filter_map(owner).collect()
}

fn log_liveness_change(name: &str, before: Option<&NodeLiveness>, now: &NodeLiveness) {
    match (before, now) {
        (_, NodeLiveness::Lost { .. }) if !matches!(before, Some(NodeLiveness::Lost { .. })) => {
            tracing::trace!(mark = "node-lost");
            tracing::warn!(node = name, "a node is lost: its heartbeats have timed out");
        }
        (Some(NodeLiveness::Lost { .. }), NodeLiveness::Live { .. }) => {
            tracing::info!(node = name, "a lost node is sending heartbeats again");
        }
        _ => {}
    }
}
