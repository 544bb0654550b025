//! The planner's view of the fleet: the load of each member, and the action that each partition needs.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::sync::Arc;
use std::time::Duration;

use super::affinity::SourceBroker;
use super::distance;
use super::limits::{self, HAND_OVER_MAX, MOVE_COOLDOWN};
use super::{CutOffNodes, MoveReason, NodeLimit, NodeLiveness, PlacementInput, PlannedMove};
use crate::command::Move;
use crate::fleet::{NodeState, PartitionKey};
use crate::model::{Assignment, Catalog, Link, LinkId, MirrorStatus, MirrorTopic, NodeId};

pub(super) struct FleetView<'a> {
    /// The partitions, ordered by key.
    pub partitions: Vec<Partition<'a>>,
    pub nodes: BTreeMap<NodeId, NodeLoad>,
    /// The number of handovers in progress.
    pub in_flight: usize,
    /// True if a handover is in progress or has just ended.
    pub is_rebalancing: bool,
    pub now: Duration,
    unreachable: &'a BTreeMap<LinkId, CutOffNodes>,
    limits: &'a BTreeMap<NodeId, NodeLimit>,
}

/// A member and the load that it will have once all handovers in progress are complete.
pub(super) struct NodeLoad {
    pub state: NodeState,
    pub liveness: NodeLiveness,
    pub count: usize,
    pub rate: u64,
    pub is_behind: bool,
    pub limit: Option<NodeLimit>,
    /// The number of further handovers to this node that may start.
    pub room: usize,
    /// The number of handovers to this node that are in progress.
    pub incoming: usize,
    count_by_broker: BTreeMap<SourceBroker, usize>,
}

pub(super) struct Partition<'a> {
    link: &'a Link,
    topic: &'a MirrorTopic,
    index: u32,
    broker: Option<SourceBroker>,
    pub assignment: Option<&'a Assignment>,
    /// The receiver of the handover in progress.
    pub receiver: Option<NodeId>,
    /// True if the owner has not released the partition in time.
    is_overdue: bool,
    pub rate: u64,
    /// True if the partition is failed, paused or fenced, so that moving it is not urgent.
    pub idle: bool,
    /// The time at which the partition got its owner, if that was recent.
    assigned_at: Option<Duration>,
    /// The time from which the partition may be moved for balance again. `None` if it may move now.
    pub cooldown_until: Option<Duration>,
    /// True if a promotion or the first record is waiting for the prefix trim to become durable. A new owner
    /// would restart that wait.
    pub awaits_trim: bool,
    /// The nodes that are far from the destination, if the partition has had gaps.
    pub avoided: Option<Arc<BTreeSet<NodeId>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Assign(MoveReason),
    HandOver(MoveReason),
    /// Cancel the handover, so that the current owner continues.
    Keep(MoveReason),
}

impl NodeLoad {
    /// Returns true if the node may be given partitions.
    pub fn accepts_partitions(&self) -> bool {
        self.state == NodeState::Active && self.is_live()
    }

    /// Returns true unless the node's limit forbids another partition.
    pub fn may_grow(&self) -> bool {
        match self.limit {
            None => true,
            Some(NodeLimit::Returning { partitions }) => self.count < partitions,
            Some(NodeLimit::Probing { .. } | NodeLimit::Reduced { .. }) => false,
        }
    }

    /// Returns true if nothing suggests that the node is at its capacity.
    pub fn keeps_up(&self) -> bool {
        !self.is_behind && self.limit.is_none()
    }

    pub fn is_live(&self) -> bool {
        matches!(self.liveness, NodeLiveness::Live { .. })
    }

    fn is_lost(&self) -> bool {
        matches!(self.liveness, NodeLiveness::Lost { .. })
    }

    pub fn age(&self, now: Duration) -> Duration {
        match self.liveness {
            NodeLiveness::Live { since } => now.saturating_sub(since),
            _ => Duration::ZERO,
        }
    }

    pub fn is_in_slow_start(&self, now: Duration) -> bool {
        self.age(now) < limits::SLOW_START
    }

    pub fn count_of(&self, broker: SourceBroker) -> usize {
        self.count_by_broker.get(&broker).copied().unwrap_or(0)
    }

    pub fn add(&mut self, partition: &Partition<'_>) {
        self.count += 1;
        self.rate = self.rate.saturating_add(partition.rate);
        if let Some(broker) = partition.broker {
            *self.count_by_broker.entry(broker).or_default() += 1;
        }
    }

    /// Counts a partition that is being moved to this node.
    pub fn add_incoming(&mut self, partition: &Partition<'_>) {
        self.add(partition);
        self.room = self.room.saturating_sub(1);
        self.incoming += 1;
    }

    pub fn remove(&mut self, partition: &Partition<'_>) {
        self.count -= 1;
        self.rate = self.rate.saturating_sub(partition.rate);
        if let Some(count) = partition.broker.and_then(|broker| self.count_by_broker.get_mut(&broker)) {
            *count -= 1;
        }
    }
}

impl Partition<'_> {
    pub fn owner(&self) -> Option<NodeId> {
        self.assignment.map(|a| a.node)
    }

    pub fn avoids(&self, node: NodeId) -> bool {
        self.avoided.as_ref().is_some_and(|nodes| nodes.contains(&node))
    }

    /// Returns the source broker, unless the partition is busy enough to be placed by its rate.
    pub fn affinity(&self) -> Option<SourceBroker> {
        if self.rate < limits::BUSY_RATE_MIN { self.broker } else { None }
    }

    pub fn move_to(&self, node: NodeId) -> Move {
        Move {
            mirror: self.link.key(&self.topic.name),
            partition: self.index,
            node,
            expected_epoch: self.assignment.map(|a| a.epoch),
        }
    }
}

impl<'a> FleetView<'a> {
    pub fn of(catalog: &'a Catalog, input: &'a PlacementInput) -> Self {
        let now = input.now;
        let new_load = |(id, node): (&NodeId, &crate::Node)| {
            let liveness = input.liveness(*id);
            let mut load = NodeLoad {
                state: node.state,
                liveness,
                count: 0,
                rate: 0,
                is_behind: input.behind.contains(id),
                limit: input.limits.get(id).copied(),
                room: 0,
                incoming: 0,
                count_by_broker: BTreeMap::new(),
            };
            load.room = limits::receiver_max(load.age(now));
            (*id, load)
        };
        let nodes = catalog.nodes.iter().map(new_load).collect();
        let in_flight = catalog.fleet.hand_overs.len();
        let reachability = &input.unreachable;
        let is_recent = input.handed_over.is_some_and(|at| now < at + limits::REBALANCE_LINGER);
        let is_rebalancing = in_flight > 0 || is_recent;
        let mut view = Self {
            partitions: Vec::new(),
            nodes,
            in_flight,
            is_rebalancing,
            now,
            unreachable: reachability,
            limits: &input.limits,
        };
        view.read_partitions(catalog, input);
        view.count_load();
        view
    }

    fn read_partitions(&mut self, catalog: &'a Catalog, input: &'a PlacementInput) {
        let all =
            || {
                catalog.links.values().enumerate().flat_map(|(position, link)| {
                    link.mirrors.values().map(move |topic| (position, link, topic))
                })
            };
        let mirrors = || all().filter(|(_, _, topic)| topic.status != MirrorStatus::Stopped);
        self.partitions.reserve_exact(mirrors().map(|(_, _, topic)| topic.partitions.len()).sum());
        let mut receivers = SortedCursor::new(&catalog.fleet.hand_overs);
        let mut rates = SortedCursor::new(&input.rates);
        let mut handing_over = SortedCursor::new(&input.handing_over);
        let mut changed = SortedCursor::new(&input.changed);
        let distant = distance::distant_nodes(self, input);
        for (link_position, link, topic) in mirrors() {
            let leaders = input.leaders.get(&link.id).and_then(|topics| topics.get(&topic.source_topic));
            let is_paused = topic.status == MirrorStatus::Paused || link.is_paused();
            for (index, partition) in (0u32..).zip(&topic.partitions) {
                let assignment = partition.assignment.as_ref();
                let assigned_at = changed.at(&link.id, &topic.name, index).copied();
                // The first assignment is not a move, so it starts no cooldown.
                let moved = if assignment.is_some_and(|a| a.epoch > 1) { assigned_at } else { None };
                let cooldown_until =
                    moved.map(|at| at.saturating_add(MOVE_COOLDOWN)).filter(|end| *end > self.now);
                self.partitions.push(Partition {
                    link,
                    topic,
                    index,
                    broker: leaders
                        .and_then(|leaders| *leaders.get(index as usize)?)
                        .map(|id| SourceBroker { link_position, id }),
                    assignment,
                    receiver: receivers.at(&link.id, &topic.name, index).copied(),
                    is_overdue: handing_over
                        .at(&link.id, &topic.name, index)
                        .is_some_and(|since| self.now >= *since + HAND_OVER_MAX),
                    rate: rates.at(&link.id, &topic.name, index).copied().unwrap_or(0),
                    idle: partition.failure.is_some() || is_paused || topic.is_fenced(),
                    assigned_at,
                    cooldown_until,
                    awaits_trim: (topic.stop.is_some() || topic.is_compact_only())
                        && partition.prefix.is_some_and(|p| !p.settled),
                    avoided: partition.fill.as_ref().and_then(|_| distant.get(&link.id).cloned()),
                });
            }
        }
    }

    /// Adds up each node's load. A partition that still needs a new owner is not counted for any node.
    fn count_load(&mut self) {
        for partition in &self.partitions {
            let node = match self.needed_repair(partition) {
                Some(Repair::Assign(_) | Repair::HandOver(_)) => None,
                Some(Repair::Keep(_)) => partition.owner(),
                None => partition.receiver.or(partition.owner()),
            };
            let Some(load) = node.and_then(|home| self.nodes.get_mut(&home)) else { continue };
            let is_new = |at| self.now.saturating_sub(at) < limits::SLOW_START_STEP;
            if partition.receiver.is_some() {
                load.add_incoming(partition);
            } else {
                load.add(partition);
                load.room = load.room.saturating_sub(usize::from(partition.assigned_at.is_some_and(is_new)));
            }
        }
    }

    pub fn needed_repair(&self, partition: &Partition<'_>) -> Option<Repair> {
        let Some(owner) = partition.owner() else { return Some(Repair::Assign(MoveReason::New)) };
        let Some(owner) = self.nodes.get(&owner) else {
            return Some(Repair::Assign(MoveReason::OwnerRemoved));
        };
        if owner.is_lost() {
            return Some(Repair::Assign(MoveReason::OwnerLost));
        }
        let leaves = owner.is_live() && owner.state != NodeState::Active;
        let fits = |to: &NodeId| {
            self.nodes.get(to).is_some_and(|load| load.state == NodeState::Active && !load.is_lost())
        };
        match (partition.receiver, owner.state) {
            // Only the owner can stop the partition. Reassigning it would leave two nodes running it.
            (Some(_), _) if partition.is_overdue => Some(Repair::Keep(MoveReason::NotReleased)),
            (Some(to), _) if fits(&to) => None,
            (Some(_), _) if leaves => Some(Repair::HandOver(MoveReason::ReceiverGone)),
            (Some(_), _) => Some(Repair::Keep(MoveReason::ReceiverGone)),
            (None, NodeState::Stopping) if leaves => Some(Repair::HandOver(MoveReason::OwnerStops)),
            (None, NodeState::Draining) if leaves => Some(Repair::HandOver(MoveReason::OwnerDrains)),
            (None, _) if owner.accepts_partitions() && self.must_leave_owner(partition) => {
                Some(Repair::HandOver(MoveReason::OwnerCutOff))
            }
            (None, _) => None,
        }
    }

    fn must_leave_owner(&self, partition: &Partition<'_>) -> bool {
        let reachability = self.unreachable.get(&partition.link.id);
        reachability
            .zip(partition.owner())
            .is_some_and(|(unreached, owner)| unreached.must_hand_over.contains(&owner))
    }

    /// Returns a predicate for the nodes that can reach the clusters of the partition's link, as far as is
    /// known. If no node can, the predicate accepts all nodes.
    pub fn reaches(&self, partition: &Partition<'_>) -> impl Fn(NodeId) -> bool + use<'a> {
        let reachability =
            self.unreachable.get(&partition.link.id).filter(|unreached| self.is_reachable_by_any(unreached));
        move |node| !reachability.is_some_and(|unreached| unreached.nodes.contains(&node))
    }

    /// Narrows [`Self::reaches`] to the nodes that are near enough, and then to those without a limit, if there are
    /// any. A slow owner is better than none.
    pub fn suits(&self, partition: &Partition<'_>) -> impl Fn(NodeId) -> bool + use<'a> {
        let reaches = self.reaches(partition);
        let avoided = partition.avoided.clone();
        let reaches =
            move |node| reaches(node) && !avoided.as_ref().is_some_and(|nodes| nodes.contains(&node));
        let limits = self.limits;
        let has_choice = self.receivers().any(|(id, load)| reaches(id) && load.limit.is_none());
        move |node| reaches(node) && !(has_choice && limits.contains_key(&node))
    }

    /// Returns true if the partition may leave an owner that could also keep it.
    pub fn is_movable(&self, partition: &Partition<'_>) -> bool {
        partition.receiver.is_none() && !partition.awaits_trim && !self.is_unreachable(partition)
    }

    /// Counts the handover of the partition at `index`, and returns its move.
    pub fn hand_over(&mut self, index: usize, to: NodeId, reason: MoveReason) -> PlannedMove {
        let partition = &self.partitions[index];
        self.in_flight += 1;
        if let Some(load) = partition.owner().and_then(|owner| self.nodes.get_mut(&owner)) {
            load.remove(partition);
        }
        if let Some(load) = self.nodes.get_mut(&to) {
            load.add_incoming(partition);
        }
        PlannedMove { step: partition.move_to(to), reason }
    }

    fn is_reachable_by_any(&self, reachability: &CutOffNodes) -> bool {
        self.receivers().any(|(id, _)| !reachability.nodes.contains(&id))
    }

    /// Returns true if no node can reach the partition's clusters, so that moving it would not help.
    pub fn is_unreachable(&self, partition: &Partition<'_>) -> bool {
        self.unreachable
            .get(&partition.link.id)
            .is_some_and(|reachability| !self.is_reachable_by_any(reachability))
    }

    /// Returns the nodes that may be given partitions.
    pub fn receivers(&self) -> impl Iterator<Item = (NodeId, &NodeLoad)> {
        self.nodes.iter().filter(|(_, load)| load.accepts_partitions()).map(|(id, seat)| (*id, seat))
    }

    /// Returns the nodes that take part in balancing. A node is left out if it cannot reach a cluster that
    /// other nodes can reach.
    pub fn balanced_nodes(&self) -> Vec<NodeId> {
        let partly = self.unreachable.values().filter(|reachability| self.is_reachable_by_any(reachability));
        let partly: Vec<&CutOffNodes> = partly.collect();
        let ids = self.receivers().map(|(id, _)| id);
        ids.filter(|id| !partly.iter().any(|unreached| unreached.nodes.contains(id))).collect()
    }
}

/// Iterates over a map in step with the catalog, which has the same order. This avoids building or copying
/// keys for lookups.
struct SortedCursor<I: Iterator> {
    rest: Peekable<I>,
}

impl<'a, V: 'a, I: Iterator<Item = (&'a PartitionKey, &'a V)>> SortedCursor<I> {
    fn new(map: impl IntoIterator<IntoIter = I>) -> Self {
        Self { rest: map.into_iter().peekable() }
    }

    /// Returns the value for a partition. Partitions must be requested in ascending order.
    fn at(&mut self, link: &LinkId, topic: &Arc<str>, index: u32) -> Option<&'a V> {
        let partition = (link, topic, index);
        let before =
            |(key, _): &(&PartitionKey, &V)| (&key.mirror.link, &key.mirror.topic, key.partition) < partition;
        while self.rest.next_if(before).is_some() {}
        let (key, value) = self.rest.peek()?;
        let found = (&key.mirror.link, &key.mirror.topic, key.partition) == partition;
        found.then_some(*value)
    }
}
