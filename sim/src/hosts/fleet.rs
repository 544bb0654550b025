//! Manages the simulated nodes from outside. Tracks which nodes run, when crashed nodes restart, what each
//! node reports, and which nodes no fault has affected.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use assessment::protection::{Assessment, Facts};
use assessment::snapshot::{FleetSnapshot, StatusRequest};
use catalog::NodeId;
use consensus::Applied;
use data_path::status::registry::PartitionView;
use operations::status::response::from_registry;
use turmoil::Sim;

use crate::checks::checker::{Checker, Observation};
use crate::checks::failback::FailbackModel;
use crate::env::clusters::DESTINATION;
use crate::env::disk::{Crash, Disk};
use crate::env::rng::{SeededRng, SharedRng};
use crate::env::time::{ClockRate, MachineClock, SimTime};
use crate::faults::epoch_exhaustion;
use crate::faults::fleet::{CutTarget, FleetFault};
use crate::faults::inject::FaultInjector;
use crate::faults::machine::MachineFault;
use crate::hosts::node::{NodeHost, SharedNodeConfig};
use crate::hosts::node_snapshot::NodeSnapshot;
use crate::model::catalog_events::CatalogEvents;
use crate::model::memory_limits::MemoryLimits;
use crate::trace::marks::CoverageMarks;
use crate::trace::{fillers, handovers, status_changes};

/// After a fault, a node's connections may hang until a call times out, and are then reopened.
const HEALTHY_AFTER: Duration = Duration::from_secs(20);
/// The longest time that a node takes to hand over its partitions and stop.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);
/// The delay before a service manager restarts a process that has exited.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// The number of voters that a fleet needs before one may be lost permanently. A live node may be removed from any
/// fleet, because Lockstep refuses the removal while it needs that vote.
const VOTERS_MIN: usize = 3;

pub struct SimFleet {
    pub slots: Vec<NodeSlot>,
    /// The newest catalog that any node has applied.
    pub applied: Option<Arc<Applied>>,
    /// The voters that the Raft leader saw last, and since when.
    voters: (Vec<NodeId>, Duration),
}

pub struct NodeSlot {
    pub node_host: Arc<NodeHost>,
    /// The time at which the node restarts, if it is down.
    restart_at: Option<Duration>,
    /// The downtime after a scheduled crash or an exit.
    down_for_after_crash: Duration,
    /// The time at which the full disk has space again.
    disk_freed_at: Option<Duration>,
    /// The time at which the slow disk recovers.
    disk_fast_at: Option<Duration>,
    /// The time at which the damaged disk is replaced.
    replaced_at: Option<Duration>,
    /// The time until which a fault affects the node.
    disturbed_until: Duration,
    /// The time until which the node is cut off from all its peers.
    isolated_until: Duration,
    index: u64,
    status_log: status_changes::StatusChangeLog,
    coverage_marks: CoverageMarks,
}

impl SimFleet {
    pub fn new(seed: u64, common: &SharedNodeConfig, time: &SimTime, rates: &[ClockRate]) -> Self {
        let slot = |(place, name): (usize, &&'static str)| {
            // The first node's stream label has no node name. Changing it would change every recorded seed.
            let disk = if place == 0 { "disk".to_owned() } else { format!("disk of {name}") };
            let disk = Disk::new(SeededRng::new(seed, &disk));
            let clock = MachineClock::new(time.clone(), rates.get(place).copied().unwrap_or_default());
            NodeSlot {
                node_host: NodeHost::new(place, disk, clock, SharedRng::new(seed, name), common.clone()),
                restart_at: None,
                down_for_after_crash: RESTART_DELAY,
                disk_freed_at: None,
                disk_fast_at: None,
                replaced_at: None,
                disturbed_until: Duration::ZERO,
                isolated_until: Duration::ZERO,
                index: 0,
                status_log: status_changes::StatusChangeLog::default(),
                coverage_marks: CoverageMarks::default(),
            }
        };
        let places = common.hosts.iter().enumerate().map(slot).collect();
        Self { slots: places, applied: None, voters: Default::default() }
    }

    /// Returns the slot of the node, if it is running.
    pub fn slot_of(&self, node: NodeId) -> Option<u64> {
        let mut places = (0..).zip(&self.slots);
        places.find(|(_, slot)| slot.node_host.view().is_some_and(|view| view.node == node)).map(|(at, _)| at)
    }

    pub fn leader_slot(&self) -> Option<u64> {
        let leads = |slot: &NodeSlot| slot.node_host.view().is_some_and(|view| view.raft_status().is_leader);
        self.slots.iter().position(leads).map(|at| at as u64)
    }

    /// Counts the node on `host` as disturbed for the rest of the busy period.
    pub fn mark_disturbed(&mut self, host: &str) {
        for slot in self.slots.iter_mut().filter(|slot| slot.node_host.name == host) {
            slot.mark_disturbed(Duration::MAX);
        }
    }

    pub fn is_any_down(&self) -> bool {
        self.slots.iter().any(|slot| slot.restart_at.is_some())
    }

    fn slot_mut(&mut self, which: u64) -> &mut NodeSlot {
        let count = self.slots.len() as u64;
        &mut self.slots[(which % count) as usize]
    }

    pub fn inject_node_crash(
        &mut self,
        sim: &mut Sim<'_>,
        (which, crash, changes, down_for): (u64, Crash, Option<u64>, Duration),
        now: Duration,
    ) {
        let slot = self.slot_mut(which);
        match changes {
            Some(changes) => {
                slot.down_for_after_crash = down_for;
                slot.node_host.disk.schedule_crash(crash, changes);
                // The time of the scheduled crash is unknown.
                slot.disturbed_until = Duration::MAX;
            }
            None => slot.crash(sim, crash, now, down_for),
        }
    }

    pub fn inject(
        &mut self,
        sim: &mut Sim<'_>,
        injector: &mut FaultInjector,
        fault: &FleetFault,
        now: Duration,
        last: Duration,
    ) {
        match *fault {
            FleetFault::Nodes { which, count, crash, down_for } => {
                for slot in 0..count.min(self.slots.len() as u64) {
                    self.slot_mut(which.wrapping_add(slot)).crash(sim, crash, now, down_for);
                }
            }
            FleetFault::Cut { which, from, direction: way, lasts } => {
                let until = (now + lasts).min(last);
                let which = match FleetFault::is_isolation(from, lasts) {
                    true => self.unguarded_owner(which).unwrap_or(which),
                    false => which,
                };
                let (index, count) = ((which % self.slots.len() as u64) as usize, self.slots.len());
                injector.cut(sim, self.slots[index].node_host.name, from, way, until);
                if !matches!(from, CutTarget::Cluster(_)) {
                    self.slots[index].mark_disturbed(until);
                }
                if matches!(from, CutTarget::Peers | CutTarget::Everyone) {
                    let place = &mut self.slots[index];
                    place.isolated_until = place.isolated_until.max(until);
                }
                if let CutTarget::Node(other) = from {
                    let others: Vec<usize> = (0..count).filter(|other| *other != index).collect();
                    self.slots[others[other as usize % others.len()]].mark_disturbed(until);
                }
            }
            FleetFault::Leave { which, down_for } => {
                let place = self.slot_mut(which);
                place.down_for_after_crash = down_for;
                place.mark_disturbed(now + STOP_TIME_MAX + down_for);
                place.node_host.request_stop();
            }
            FleetFault::DiskFull { which, lasts } => {
                let place = self.slot_mut(which);
                let until = (now + lasts).min(last);
                place.disk_freed_at = place.disk_freed_at.max(Some(until));
                place.mark_disturbed(until);
                place.node_host.disk.set_full(true);
            }
            FleetFault::DiskLost { which, down_for } => self.lose_disk(sim, which, now, down_for),
            FleetFault::Removed { which } => {
                if let Some(node) = self.removable_member(which, now, 1) {
                    let place = self.slot_mut(which);
                    place.disturbed_until = Duration::MAX;
                    place.node_host.operator.schedule_removal(node, false);
                }
            }
        }
    }

    /// Selects a node that runs an unguarded partition, whose appends only its lease protects.
    fn unguarded_owner(&self, which: u64) -> Option<u64> {
        let catalog = &self.applied.as_ref()?.catalog;
        let mirrors =
            || catalog.links.values().flat_map(|link| link.mirrors.keys().map(|name| link.key(name)));
        let appends = |slot: &&NodeSlot| {
            let registry = slot.node_host.view().and_then(|view| view.registry);
            let is_unguarded = |row: &PartitionView| row.state == "RUNNING" && row.guarded == Some(false);
            registry.is_some_and(|seen| mirrors().any(|key| seen.partitions(&key).iter().any(is_unguarded)))
        };
        let owners: Vec<u64> =
            (0..).zip(&self.slots).filter(|(_, place)| appends(place)).map(|(at, _)| at).collect();
        owners.get(which as usize % owners.len().max(1)).copied()
    }

    pub fn inject_machine_fault(
        &mut self,
        sim: &mut Sim<'_>,
        fault: &MachineFault,
        now: Duration,
        last: Duration,
    ) {
        match *fault {
            // A wrong wall clock does not count as a disturbance.
            MachineFault::ClockSet { which, ahead_ms } => self.slot_mut(which).node_host.clock.set(ahead_ms),
            MachineFault::SlowDisk { which, commit_takes, lasts } => {
                let slot = self.slot_mut(which);
                let until = (now + lasts).min(last);
                slot.disk_fast_at = slot.disk_fast_at.max(Some(until));
                // The last slow commit may begin just before the fault ends.
                slot.mark_disturbed(until + commit_takes);
                slot.node_host.disk.set_slow(commit_takes);
            }
            MachineFault::DamagedDisk { which, damage, restarts, lasts } => {
                if self.removable_member(which, now, VOTERS_MIN).is_none() {
                    return;
                }
                let place = self.slot_mut(which);
                place.replaced_at = Some((now + lasts).min(last));
                place.node_host.disk.damage(damage);
                if restarts {
                    place.crash(sim, Crash::Kill, now, RESTART_DELAY);
                }
                place.disturbed_until = Duration::MAX;
            }
        }
    }

    /// Returns the id of the selected node, if the fleet can tolerate its loss.
    fn removable_member(&mut self, which: u64, now: Duration, voters_min: usize) -> Option<NodeId> {
        let (voters, since) = &self.voters;
        // A voter set that only the Raft leader knows may never be committed.
        let views = self.slots.iter().filter_map(|slot| slot.node_host.view());
        let agreed = views.filter(|view| view.raft_status().voters == *voters).count() >= voters_min;
        let is_complete = agreed && voters.len() >= voters_min && *since + Duration::from_secs(2) < now;
        let is_full = self.applied.as_ref()?.catalog.nodes.len() >= self.slots.len();
        let found = self.slot_mut(which).node_host.id();
        if !(is_complete && is_full) {
            tracing::info!("node: the fault is skipped, because the fleet is incomplete");
            return None;
        }
        found
    }

    fn lose_disk(&mut self, sim: &mut Sim<'_>, which: u64, now: Duration, down_for: Duration) {
        if self.removable_member(which, now, VOTERS_MIN).is_some() {
            self.slot_mut(which).lose_disk(sim, now, down_for);
        }
    }

    /// Performs the restarts and disk changes that are due before a step.
    pub fn before_step(&mut self, sim: &mut Sim<'_>, now: Duration, is_busy: bool) {
        for slot in &mut self.slots {
            if !is_busy {
                slot.node_host.disk.cancel_scheduled_crash();
                slot.disturbed_until = slot.disturbed_until.min(now + HEALTHY_AFTER + STOP_TIME_MAX);
            }
            if slot.disk_freed_at.take_if(|at| *at <= now).is_some() {
                slot.node_host.disk.set_full(false);
                slot.crash(sim, Crash::Kill, now, RESTART_DELAY);
            }
            if slot.disk_fast_at.take_if(|at| *at <= now).is_some() {
                slot.node_host.disk.set_slow(Duration::ZERO);
            }
            if slot.replaced_at.take_if(|at| *at <= now).is_some() {
                slot.lose_disk(sim, now, RESTART_DELAY);
            }
            if slot.restart_at.take_if(|at| *at <= now).is_some() {
                tracing::info!("node: {} starts again", slot.node_host.name);
                sim.bounce(slot.node_host.name);
            }
        }
    }

    /// Handles the nodes that exited or crashed during the step.
    pub fn after_step(&mut self, sim: &mut Sim<'_>, now: Duration) {
        for slot in &mut self.slots {
            let (has_left, has_crashed) =
                (slot.node_host.take_exited(), slot.node_host.disk.take_crash_fired());
            if !has_left && !has_crashed {
                continue;
            }
            let removed = self.applied.as_ref().map(|applied| &applied.catalog.fleet.removed);
            let is_removed =
                removed.zip(slot.node_host.id()).is_some_and(|(removed, id)| removed.contains_key(&id));
            let down_for = std::mem::replace(&mut slot.down_for_after_crash, RESTART_DELAY);
            slot.crash(sim, Crash::Kill, now, down_for);
            if has_left && is_removed {
                tracing::info!("node: {} starts as a new node", slot.node_host.name);
                slot.node_host.replace(true);
            }
        }
    }

    /// Passes the nodes' new catalogs to the checker and the models, and returns the events found in them.
    pub fn observe_catalogs(
        &mut self,
        checker: &Checker,
        injector: &mut FaultInjector,
        failback: &mut FailbackModel,
        now: Duration,
    ) -> CatalogEvents {
        let mut events = CatalogEvents::default();
        for index in 0..self.slots.len() {
            let Some(view) = self.slots[index].node_host.view() else { continue };
            let raft_status = view.raft_status();
            if raft_status.is_leader && raft_status.voters != self.voters.0 {
                self.voters = (raft_status.voters, now);
            }
            let applied = view.applied.borrow().clone();
            if applied.index == self.slots[index].index {
                continue;
            }
            self.slots[index].index = applied.index;
            tracing::info!("catalog: index {} at {}", applied.index, self.slots[index].node_host.name);
            checker.observe(Observation::Applied(&applied));
            if self.applied.as_ref().is_none_or(|highest| highest.index < applied.index) {
                checker.observe(Observation::Owners(&applied, &self.healthy_nodes(index, now)));
                events.has_prefix |= injector.mirrors.record_catalog(&applied, &DESTINATION);
                events.has_failback |= failback.record_catalog(&applied);
                events.has_handover |= handovers::detect(self.applied.as_deref(), &applied);
                events.fillers_changed.extend(fillers::detect(self.applied.as_deref(), &applied));
                epoch_exhaustion::trace_id_changes(self.applied.as_deref(), &applied);
                injector.stopped.record_catalog(&applied, &mut events);
                self.applied = Some(applied);
            }
        }
        events
    }

    /// Returns the nodes that no fault has affected recently. A change appears first at the coordinator `by` that made
    /// it. If that node was itself cut off, it cannot tell which others were, so none counts as healthy.
    fn healthy_nodes(&self, by: usize, now: Duration) -> BTreeSet<NodeId> {
        if self.slots[by].isolated_until.saturating_add(HEALTHY_AFTER) >= now {
            return BTreeSet::new();
        }
        let healthy =
            self.slots.iter().filter(|slot| slot.disturbed_until.saturating_add(HEALTHY_AFTER) < now);
        healthy.filter_map(|place| Some(place.node_host.view()?.node)).collect()
    }

    /// Passes the status that each node reports to the checker.
    pub fn observe_status(&mut self, checker: &Checker, injector: &FaultInjector, memory: MemoryLimits) {
        for slot in &mut self.slots {
            let Some(view) = slot.node_host.view() else { continue };
            let applied = view.applied.borrow().clone();
            slot.status_log.trace_changes(slot.node_host.name, &applied, view.registry.as_deref());
            let mut facts = NodeSnapshot::default();
            facts.add(slot.node_host.slot, &applied, &view);
            let shown = facts.as_reported_status(&applied, injector, memory);
            checker.observe(Observation::Status(&shown));
            slot.coverage_marks.observe_status(&shown);
            slot.coverage_marks.observe_stops(&applied, view.node);
        }
    }

    /// Assesses a link from the status responses of all nodes, as the API does.
    pub fn assess(&self, catalog: &catalog::Catalog, link: &catalog::Link) -> Assessment {
        let mirrors = link.mirrors.keys().map(|topic| link.key(topic)).collect();
        let request =
            StatusRequest { links: vec![link.id.clone()], mirrors, brief: true, ..Default::default() };
        let mut snapshot = FleetSnapshot::default();
        for view in self.slots.iter().filter_map(|slot| slot.node_host.view()) {
            let Some(registry) = &view.registry else { continue };
            snapshot.add(view.node, None, from_registry(registry, &request));
        }
        Facts { catalog, link, snapshot: &snapshot }.of_link()
    }

    /// Checks that there is one Raft leader, and that all nodes are running members at the same applied index.
    ///
    /// # Errors
    /// Describes the first condition that does not hold.
    pub fn check_converged(&self) -> Result<(Arc<Applied>, NodeSnapshot), String> {
        let applied = self.applied.clone().ok_or("no node shows a catalog")?;
        let (mut facts, mut leaders) = (NodeSnapshot::default(), 0);
        for slot in &self.slots {
            let name = slot.node_host.name;
            let view = slot.node_host.view().ok_or_else(|| format!("{name} is not running"))?;
            if view.registry.is_none() {
                return Err(format!("the data plane of {name} is not running"));
            }
            if !applied.catalog.nodes.contains_key(&view.node) {
                return Err(format!("{name} is not a member"));
            }
            let index = view.applied.borrow().index;
            if index != applied.index {
                return Err(format!("{name} is at index {index}, others at {}", applied.index));
            }
            leaders += u32::from(view.raft_status().is_leader);
            facts.add(slot.node_host.slot, &applied, &view);
        }
        if leaders != 1 {
            return Err(format!("there are {leaders} Raft leaders"));
        }
        let members = applied.catalog.nodes.len();
        if members != self.slots.len() {
            return Err(format!("the fleet has {members} members"));
        }
        Ok((applied, facts))
    }
}

impl NodeSlot {
    fn mark_disturbed(&mut self, until: Duration) {
        self.disturbed_until = self.disturbed_until.max(until);
    }

    /// Discards the node's disk, so that a new node joins in its slot.
    fn lose_disk(&mut self, sim: &mut Sim<'_>, now: Duration, down_for: Duration) {
        if let Some(node) = self.node_host.id() {
            self.node_host.operator.schedule_removal(node, true);
        }
        self.crash(sim, Crash::Kill, now, down_for);
        self.disturbed_until = Duration::MAX;
        self.node_host.replace(true);
        tracing::info!("node: {} has lost its disk", self.node_host.name);
    }

    fn crash(&mut self, sim: &mut Sim<'_>, crash: Crash, now: Duration, down_for: Duration) {
        // The disk crashes first, so that destructors cannot write.
        self.node_host.disk.crash(crash);
        tracing::info!("node: {} is down for {down_for:?}", self.node_host.name);
        self.coverage_marks.on_node_exit();
        let is_up = self.restart_at.is_none();
        self.restart_at = self.restart_at.max(Some(now + down_for));
        if self.disturbed_until == Duration::MAX {
            self.disturbed_until = Duration::ZERO;
        }
        self.mark_disturbed(now + down_for);
        self.node_host.end();
        if !self.node_host.is_founded() {
            // Lockstep tells the operator to replace a store whose creation did not finish with an empty one.
            self.node_host.replace(self.node_host.joins());
        }
        if is_up {
            sim.crash(self.node_host.name);
        }
    }
}
