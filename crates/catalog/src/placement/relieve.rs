//! Moves the partitions that exceed their owner's [`NodeLimit`].
//!
//! These moves ignore the cooldown, because the partitions fall further behind while they stay. The limit keeps them from
//! coming back.

use std::cmp::Reverse;

use super::limits::HAND_OVERS_MAX;
use super::view::{FleetView, NodeLoad};
use super::{MoveReason, NodeLimit, PlacementPlan};
use crate::model::NodeId;

/// Adds the moves to the plan. Returns true if there are any.
pub(super) fn relieve(view: &mut FleetView<'_>, plan: &mut PlacementPlan) -> bool {
    let before = plan.moves();
    let limited: Vec<_> = view.receivers().filter_map(|(id, load)| Some((id, load.limit?))).collect();
    for (node, limit) in limited {
        let leaving = excess(view, node, limit);
        let share = share(view, leaving.len());
        for index in leaving {
            if view.in_flight < HAND_OVERS_MAX
                && let Some(to) = receiver(view, index, limit, share)
            {
                plan.hand_over.push(view.hand_over(index, to, MoveReason::OwnerBehind));
            }
        }
    }
    plan.moves() > before
}

/// Returns the indexes of the partitions that must leave `node`.
fn excess(view: &FleetView<'_>, node: NodeId, limit: NodeLimit) -> Vec<usize> {
    let load = &view.nodes[&node];
    let surplus = load.count.saturating_sub(limit.partitions());
    let mut busiest_first: Vec<_> = (0..)
        .zip(&view.partitions)
        .filter(|(_, partition)| partition.owner() == Some(node) && view.is_movable(partition))
        .collect();
    busiest_first.sort_by_key(|(index, partition)| (partition.idle, Reverse(partition.rate), *index));
    match limit {
        NodeLimit::Returning { .. } => Vec::new(),
        // The busiest partition stays, because it may be too fast for any node.
        NodeLimit::Probing { .. } => {
            busiest_first.iter().skip(1).take(surplus).map(|(index, _)| *index).collect()
        }
        NodeLimit::Reduced { bytes_per_second, .. } => {
            let mut unused = bytes_per_second;
            let mut fitting = Vec::new();
            let mut leaving = Vec::new();
            for (index, partition) in busiest_first {
                if partition.rate <= unused {
                    unused -= partition.rate;
                    fitting.push(index);
                } else {
                    leaving.push(index);
                }
            }
            // Small rates are not reported, so only the count limits their sum.
            let missing = surplus.saturating_sub(leaving.len());
            leaving.extend(fitting.into_iter().rev().take(missing));
            leaving
        }
    }
}

/// Returns the number of partitions that each node without a limit has once `leaving` more are spread evenly.
fn share(view: &FleetView<'_>, leaving: usize) -> usize {
    let counts = || view.receivers().filter(|(_, load)| load.limit.is_none()).map(|(_, load)| load.count);
    (counts().sum::<usize>() + leaving).div_ceil(counts().count().max(1))
}

fn receiver(view: &FleetView<'_>, index: usize, limit: NodeLimit, share: usize) -> Option<NodeId> {
    let partition = &view.partitions[index];
    let suits = view.suits(partition);
    let is_able = |load: &NodeLoad| match limit {
        NodeLimit::Probing { .. } => load.keeps_up(),
        _ => load.may_grow(),
    };
    let eligible = view.receivers().filter(|(id, load)| suits(*id) && load.room > 0 && is_able(load));
    let best = eligible.min_by_key(|(id, load)| {
        // Uneven counts would cause further moves, but a probe must go where there is most room.
        let is_full = load.count >= share && !matches!(limit, NodeLimit::Probing { .. });
        let rate = if partition.rate > 0 { load.rate } else { 0 };
        (is_full, rate, load.count, *id)
    });
    best.map(|(id, _)| id)
}
