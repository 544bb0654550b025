//! Moves partitions to balance the nodes, first by partition count and then by demand.
//!
//! Each move either lowers the sum of squares of the counts, or keeps it and lowers the sum of squares of the
//! rates. The only exception is a move away from a node with a limit, to which no move by rate leads back. A
//! sequence of plans therefore terminates.

use std::collections::{BTreeMap, BTreeSet};

use super::affinity::MovableByBroker;
use super::distance;
use super::limits::{self, HAND_OVERS_MAX, RATE_HAND_OVERS_MAX};
use super::view::{FleetView, NodeLoad};
use super::{MOVES_MAX, MoveReason, NodeLiveness, PlacementPlan};
use crate::fleet::NodeState;
use crate::model::NodeId;

/// A node's movable partitions as (rate, index) pairs, ordered by rate and then by partition key.
type Movable = BTreeSet<(u64, usize)>;

/// Adds balancing moves to the plan. Returns true if the fleet would still be unbalanced after them.
pub(super) fn balance(view: &mut FleetView<'_>, plan: &mut PlacementPlan) -> bool {
    let mut is_unbalanced = false;
    for among in distance::balanced_sets(view) {
        // The sets overlap, and a plan must not move a partition twice.
        is_unbalanced |= !plan.is_empty() || balance_among(view, plan, among);
    }
    is_unbalanced
}

fn balance_among(view: &mut FleetView<'_>, plan: &mut PlacementPlan, among: Vec<NodeId>) -> bool {
    let nodes = among.len();
    // The balance cannot be judged until the liveness of every active node is known.
    let unknown =
        view.nodes.values().any(|s| s.state == NodeState::Active && s.liveness == NodeLiveness::Unknown);
    if nodes < 2 || unknown {
        return false;
    }
    // A rebalance in progress continues until the nodes are even. Starting a new one requires a larger
    // imbalance.
    let is_rebalancing = view.is_rebalancing;
    let has_hand_overs = view.in_flight > 0;
    let mut balancer = Balancer { view, plan, nodes: among, movable: BTreeMap::new() };
    let is_uneven = |scales: &Balancer<'_, '_>, goes_on| {
        let (least, most) = scales.min_and_max_count();
        let has_idle = most > 1 && scales.has_idle();
        has_idle || most - least > if goes_on { 1 } else { limits::count_spread(scales.total(), nodes) }
    };
    if is_uneven(&balancer, is_rebalancing) {
        balancer.collect_movable();
        balancer.even_counts();
    }
    if is_uneven(&balancer, false) {
        return true;
    }
    let mean = balancer.mean_rate();
    let start_threshold = limits::rate_start_threshold(mean);
    if balancer.busiest().1 > if has_hand_overs { limits::rate_stop_threshold(mean) } else { start_threshold }
    {
        balancer.collect_movable();
        balancer.even_rates(mean);
    }
    balancer.busiest().1 > start_threshold
}

struct Balancer<'p, 'a> {
    view: &'p mut FleetView<'a>,
    plan: &'p mut PlacementPlan,
    nodes: Vec<NodeId>,
    movable: BTreeMap<NodeId, Movable>,
}

impl Balancer<'_, '_> {
    fn loads(&self) -> impl Iterator<Item = (NodeId, &NodeLoad)> {
        self.nodes.iter().filter_map(|id| Some((*id, self.view.nodes.get(id)?)))
    }

    fn growable(&self) -> impl Iterator<Item = (NodeId, &NodeLoad)> {
        self.loads().filter(|(_, load)| load.may_grow())
    }

    fn total(&self) -> usize {
        self.loads().map(|(_, load)| load.count).sum()
    }

    /// Collects the movable partitions of each node. Later calls do nothing.
    fn collect_movable(&mut self) {
        if !self.movable.is_empty() {
            return;
        }
        // Building a set from a list is several times faster than inserting the elements one by one.
        let mut lists: BTreeMap<NodeId, Vec<(u64, usize)>> =
            self.loads().map(|(id, _)| (id, Vec::new())).collect();
        for (index, partition) in self.view.partitions.iter().enumerate() {
            let stays = partition.cooldown_until.is_some()
                || !self.view.is_movable(partition)
                || self.nodes.iter().any(|id| partition.avoids(*id));
            if let Some(owner_list) = partition.owner().and_then(|owner| lists.get_mut(&owner))
                && !stays
            {
                owner_list.push((partition.rate, index));
            }
        }
        self.movable = lists.into_iter().map(|(id, list)| (id, Movable::from_iter(list))).collect();
    }

    fn min_and_max_count(&self) -> (usize, usize) {
        let most = self.loads().map(|(_, load)| load.count).max().unwrap_or(0);
        let least = self.growable().map(|(_, load)| load.count).min().unwrap_or(most);
        (least, most)
    }

    fn has_idle(&self) -> bool {
        self.growable().any(|(_, load)| load.count == 0 && load.age(self.view.now) >= limits::IDLE_AFTER)
    }

    /// A node with a limit does not lower the mean, because the others cannot pass their surplus to it.
    fn mean_rate(&self) -> u64 {
        let all = || self.loads().map(|(_, load)| load);
        mean_rate_of(all()).max(mean_rate_of(all().filter(|load| load.limit.is_none())))
    }

    fn busiest(&self) -> (NodeId, u64) {
        let rates = self.loads().map(|(id, load)| (id, load.rate));
        rates.max_by_key(|(id, rate)| (*rate, *id)).unwrap_or((NodeId(0), 0))
    }

    /// Returns the number of handovers that may start, if at most `max` may be in progress.
    fn budget(&self, max: usize) -> usize {
        max.saturating_sub(self.view.in_flight).min(MOVES_MAX - self.plan.moves())
    }

    fn even_counts(&mut self) {
        let mean_rate = self.mean_rate();
        let mean_count = self.total() / self.movable.len().max(1);
        let share = self.total().div_ceil(self.movable.len().max(1));
        let mut by_broker = MovableByBroker::default();
        for (_, index) in self.movable.values().flatten() {
            by_broker.add(*index, &self.view.partitions[*index]);
        }
        while self.budget(HAND_OVERS_MAX) > 0 {
            let gives = |(id, _): &(NodeId, _)| !self.movable[id].is_empty();
            let sender = self.loads().filter(gives).max_by_key(|(id, load)| (load.count, *id));
            let with_room = self.growable().filter(|(_, seat)| seat.room > 0);
            let receiver = with_room.min_by_key(|(id, seat)| (seat.count, seat.rate, *id));
            let (Some((from, giver)), Some((to, taker))) = (sender, receiver) else { return };
            if giver.count < taker.count + 2 {
                return;
            }
            // Choose a partition whose rate leaves both nodes near the mean rate once their counts are even.
            let deficit =
                mean_rate.saturating_sub(taker.rate) / mean_count.saturating_sub(taker.count).max(1) as u64;
            let surplus =
                giver.rate.saturating_sub(mean_rate) / giver.count.saturating_sub(mean_count).max(1) as u64;
            let wanted = deficit / 2 + surplus / 2;
            let Some(index) = nearest(&self.movable[&from], wanted) else { return };
            let may_give = |node| {
                node == from
                    || self.view.nodes.get(&node).is_some_and(|load| load.count > share.max(taker.count + 1))
            };
            let related = match self.view.partitions[index].affinity() {
                Some(_) => by_broker.take(self.view, to, mean_count, may_give),
                None => None,
            };
            let (from, index) = related.unwrap_or((from, index));
            self.hand_over(index, from, to, MoveReason::Count);
        }
    }

    /// Moves partitions from the busiest node to the least busy nodes, where necessary in exchange for
    /// partitions with a lower rate.
    fn even_rates(&mut self, mean: u64) {
        while self.budget(RATE_HAND_OVERS_MAX) >= 2 {
            let (from, rate) = self.busiest();
            if rate <= limits::rate_stop_threshold(mean) {
                return;
            }
            let Some((to, shift)) = self.best_shift(from, mean) else { return };
            self.hand_over(shift.outgoing, from, to, MoveReason::Rate);
            if let Some(index) = shift.incoming {
                self.hand_over(index, to, from, MoveReason::Rate);
            }
        }
    }

    fn best_shift(&self, from: NodeId, mean: u64) -> Option<(NodeId, Shift)> {
        let sender = self.view.nodes.get(&from)?;
        let mut receivers: Vec<_> =
            self.loads().filter(|(_, load)| load.rate < mean && load.room > 0 && load.keeps_up()).collect();
        receivers.sort_by_key(|(id, seat)| (seat.rate, *id));
        // A move is worthwhile only if it shifts at least half of the sender's average rate per partition.
        let worth = (sender.rate / sender.count.max(1) as u64 / 2).max(1);
        receivers.into_iter().find_map(|(to, receiver)| {
            let target = ShiftTarget {
                wanted: (sender.rate - mean).min(mean - receiver.rate),
                gap: sender.rate - receiver.rate,
                min_gain: worth,
                allows_one_way: sender.count > receiver.count || !sender.may_grow(),
                allows_swap: sender.room > 0 && sender.may_grow(),
            };
            Some((to, target.best(&self.movable[&from], &self.movable[&to])?))
        })
    }

    fn hand_over(&mut self, index: usize, from: NodeId, to: NodeId, reason: MoveReason) {
        if let Some(movable) = self.movable.get_mut(&from) {
            movable.remove(&(self.view.partitions[index].rate, index));
        }
        self.plan.hand_over.push(self.view.hand_over(index, to, reason));
    }
}

fn mean_rate_of<'a>(loads: impl Iterator<Item = &'a NodeLoad>) -> u64 {
    let (nodes, rates) =
        loads.fold((0u64, 0u64), |(nodes, rates), load| (nodes + 1, rates.saturating_add(load.rate)));
    rates / nodes.max(1)
}

/// Returns the movable partition whose rate is nearest to `wanted`.
fn nearest(movable: &Movable, wanted: u64) -> Option<usize> {
    let above = movable.range((wanted, 0)..).next();
    let below = movable.range(..(wanted, 0)).next_back();
    let both = above.into_iter().chain(below);
    both.min_by_key(|(rate, index)| (rate.abs_diff(wanted), *index)).map(|(_, index)| *index)
}

/// The move of one partition, optionally in exchange for another.
struct Shift {
    outgoing: usize,
    incoming: Option<usize>,
}

/// The requirements for shifting throughput from one node to another.
struct ShiftTarget {
    wanted: u64,
    gap: u64,
    /// The minimum amount by which the higher of the two nodes' rates must fall.
    min_gain: u64,
    /// True if the partition counts allow a move without a partition in exchange.
    allows_one_way: bool,
    allows_swap: bool,
}

impl ShiftTarget {
    /// Returns the worthwhile shift that is closest to `wanted`. It iterates over each set once, in order of
    /// rate.
    fn best(&self, sender: &Movable, receiver: &Movable) -> Option<Shift> {
        let mut best: Option<(u64, Shift)> = None;
        let mut consider = |shifts: u64, gives: usize, gets: Option<usize>| {
            let worth = shifts.min(self.gap.saturating_sub(shifts)) >= self.min_gain;
            let distance = shifts.abs_diff(self.wanted);
            if worth && best.as_ref().is_none_or(|(least, _)| distance < *least) {
                best = Some((distance, Shift { outgoing: gives, incoming: gets }));
            }
        };
        let mut below: Option<&(u64, usize)> = None;
        let mut above = receiver.iter().peekable();
        for (rate, gives) in sender {
            if self.allows_one_way {
                consider(*rate, *gives, None);
            }
            if !self.allows_swap {
                continue;
            }
            let back = rate.saturating_sub(self.wanted);
            while let Some(next) = above.next_if(|(rate, _)| *rate <= back) {
                below = Some(next);
            }
            for (incoming_rate, gets) in below.into_iter().chain(above.peek().copied()) {
                if let Some(shifts) = rate.checked_sub(*incoming_rate) {
                    consider(shifts, *gives, Some(*gets));
                }
            }
        }
        best.map(|(_, shift)| shift)
    }
}
