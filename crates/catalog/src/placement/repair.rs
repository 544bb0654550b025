//! Moves the partitions that cannot stay where they are: those without a live owner, and those whose owner is
//! draining, stopping or cut off.

use std::cmp::Reverse;

use super::affinity::preferred_node;
use super::limits::{HAND_OVERS_MAX, STOPPING_MAX};
use super::view::{FleetView, NodeLoad, Partition, Repair};
use super::{MOVES_MAX, MoveReason, PlacementPlan, PlannedMove};
use crate::model::NodeId;

/// Adds the required moves to the plan. Returns true if any partition needed repair.
pub(super) fn repair(view: &mut FleetView<'_>, plan: &mut PlacementPlan) -> bool {
    let mut needs: Vec<(usize, Repair)> = (0..)
        .zip(&view.partitions)
        .filter_map(|(index, partition)| Some((index, view.needed_repair(partition)?)))
        .collect();
    // Place the busiest partitions first. Their downtime costs the most, and the smaller ones can then even
    // out the load.
    needs.sort_by_key(|(index, _)| {
        let partition = &view.partitions[*index];
        let rate = if partition.affinity().is_some() { 0 } else { partition.rate };
        (partition.idle, Reverse(rate), partition.affinity(), *index)
    });
    let nodes = view.receivers().count();
    let unplaced = needs.iter().filter(|(_, need)| !matches!(need, Repair::Keep(_))).count();
    let counted: usize = view.receivers().map(|(_, load)| load.count).sum();
    let share = (counted + unplaced).div_ceil(nodes.max(1));
    let mut later = unplaced;
    for (index, need) in &needs {
        if plan.moves() == MOVES_MAX {
            break;
        }
        later -= usize::from(!matches!(need, Repair::Keep(_)));
        place(view, plan, *index, *need, share, later);
    }
    !needs.is_empty()
}

fn place(
    view: &mut FleetView<'_>,
    plan: &mut PlacementPlan,
    index: usize,
    need: Repair,
    share: usize,
    later: usize,
) {
    let partition = &view.partitions[index];
    let preferred = match need {
        _ if partition.receiver.is_some() => None,
        Repair::HandOver(_) if view.in_flight >= HAND_OVERS_MAX => None,
        _ => preferred_node(view, partition, later),
    };
    if let Repair::HandOver(reason) = need
        && let Some(load) = preferred.and_then(|node| view.nodes.get_mut(&node))
    {
        let is_full =
            if reason == MoveReason::OwnerStops { load.incoming >= STOPPING_MAX } else { load.room == 0 };
        if is_full {
            // A later plan moves the partition. Counting it now sends the next brokers to the other nodes.
            load.add(partition);
            return;
        }
    }
    let to = match need {
        _ if preferred.is_some() => preferred,
        Repair::Assign(_) => partition
            .receiver
            .filter(|to| accepts_partitions(view, *to))
            .or_else(|| urgent_receiver(view, partition, share, usize::MAX)),
        Repair::HandOver(MoveReason::OwnerDrains | MoveReason::OwnerCutOff) => {
            receiver_with_room(view, partition, share)
        }
        // The owner has already been instructed to stop these partitions.
        Repair::HandOver(MoveReason::ReceiverGone) => urgent_receiver(view, partition, share, usize::MAX),
        // A stopping owner has only seconds left. Its other partitions keep running in the meantime, so none
        // is paused for the whole transfer.
        Repair::HandOver(_) if view.in_flight >= HAND_OVERS_MAX => None,
        Repair::HandOver(_) => urgent_receiver(view, partition, share, STOPPING_MAX),
        Repair::Keep(_) => None,
    };
    let Some(node) = to else {
        if let Repair::Keep(reason) | Repair::HandOver(reason @ MoveReason::ReceiverGone) = need
            && let Some(owner) = partition.owner()
        {
            plan.hand_over.push(PlannedMove { step: partition.move_to(owner), reason });
        }
        return;
    };
    let step = partition.move_to(node);
    match need {
        Repair::Assign(reason) => plan.assign.push(PlannedMove { step, reason }),
        Repair::HandOver(reason) => {
            plan.hand_over.push(PlannedMove { step, reason });
            view.in_flight += 1;
        }
        Repair::Keep(_) => {}
    }
    if let Some(load) = view.nodes.get_mut(&node) {
        load.add_incoming(partition);
    }
}

fn accepts_partitions(view: &FleetView<'_>, node: NodeId) -> bool {
    view.nodes.get(&node).is_some_and(|load| load.accepts_partitions())
}

/// Returns the best receiver with fewer than `incoming_max` incoming handovers. A node in slow start gets no
/// more than its allowance, unless no other node is available.
fn urgent_receiver(
    view: &FleetView<'_>,
    partition: &Partition<'_>,
    share: usize,
    incoming_max: usize,
) -> Option<NodeId> {
    let suits = view.suits(partition);
    let is_warm = |load: &NodeLoad| !load.is_in_slow_start(view.now);
    let any_warm = view.receivers().any(|(id, seat)| suits(id) && is_warm(seat));
    best_receiver(view, share, |id, seat| {
        suits(id) && seat.incoming < incoming_max && (seat.room > 0 || is_warm(seat) || !any_warm)
    })
}

/// Returns the best receiver that has room for another handover. A draining node keeps running the partition
/// until there is one.
fn receiver_with_room(view: &FleetView<'_>, partition: &Partition<'_>, share: usize) -> Option<NodeId> {
    if view.in_flight >= HAND_OVERS_MAX {
        return None;
    }
    let suits = view.suits(partition);
    best_receiver(view, share, |id, load| suits(id) && load.room > 0)
}

/// Returns the eligible node with the lowest rate among those below their share of partitions. If none is
/// below its share, returns the node with the fewest partitions.
fn best_receiver(
    view: &FleetView<'_>,
    share: usize,
    is_eligible: impl Fn(NodeId, &NodeLoad) -> bool,
) -> Option<NodeId> {
    let eligible = view.receivers().filter(|(id, load)| is_eligible(*id, load));
    let order = |(id, seat): &(NodeId, &NodeLoad)| {
        let full = seat.count >= share;
        let count = seat.count as u64;
        let (first, second) = if full { (count, seat.rate) } else { (seat.rate, count) };
        (full, first, second, *id)
    };
    eligible.min_by_key(order).map(|(id, _)| id)
}
