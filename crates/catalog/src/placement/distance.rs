//! Keeps the partitions with gaps on nodes near the destination. Each gap takes several round trips, during which its
//! partition copies nothing else (ADR 13).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::limits::{self, HAND_OVERS_MAX};
use super::view::FleetView;
use super::{MoveReason, PlacementInput, PlacementPlan};
use crate::model::{LinkId, NodeId};

/// Returns the distant nodes of each link that has any. A node of unknown distance is not among them.
pub(super) fn distant_nodes(
    view: &FleetView<'_>,
    input: &PlacementInput,
) -> BTreeMap<LinkId, Arc<BTreeSet<NodeId>>> {
    let of_link = |(link, distances): (&LinkId, &BTreeMap<NodeId, Duration>)| {
        let is_cut_off =
            |id: &NodeId| input.unreachable.get(link).is_some_and(|cut_off| cut_off.nodes.contains(id));
        // Only a node that could do the work makes another one distant.
        let able = view.receivers().filter(|(id, _)| !is_cut_off(id) && !input.slow.contains(id));
        let nearest = able.filter_map(|(id, _)| distances.get(&id)).min()?;
        let distant = distances.iter().filter(|(_, distance)| limits::is_distant(**distance, *nearest));
        let distant: BTreeSet<NodeId> = distant.map(|(id, _)| *id).collect();
        (!distant.is_empty()).then(|| (link.clone(), Arc::new(distant)))
    };
    input.distances.iter().filter_map(of_link).collect()
}

/// Adds the moves away from distant owners to the plan. Returns true if there are any.
pub(super) fn move_nearer(view: &mut FleetView<'_>, plan: &mut PlacementPlan) -> bool {
    let before = plan.moves();
    for index in 0..view.partitions.len() {
        if view.in_flight < HAND_OVERS_MAX
            && let Some(to) = nearer_node(view, index)
        {
            plan.hand_over.push(view.hand_over(index, to, MoveReason::OwnerDistant));
        }
    }
    plan.moves() > before
}

fn nearer_node(view: &FleetView<'_>, index: usize) -> Option<NodeId> {
    let partition = &view.partitions[index];
    let owner = partition.owner().filter(|owner| partition.avoids(*owner))?;
    let stays = partition.idle || partition.cooldown_until.is_some() || !view.is_movable(partition);
    if stays || !view.nodes.get(&owner)?.is_live() {
        return None;
    }
    let suits = view.suits(partition);
    let ready = view.receivers().filter(|(id, load)| {
        suits(*id) && load.room > 0 && load.may_grow() && load.age(view.now) >= limits::IDLE_AFTER
    });
    ready.min_by_key(|(id, load)| (load.count, load.rate, *id)).map(|(id, _)| id)
}

/// Returns the sets of nodes to balance. A partition moves only within a set of which it avoids no node.
pub(super) fn balanced_sets(view: &FleetView<'_>) -> Vec<Vec<NodeId>> {
    let all = view.balanced_nodes();
    let mut avoided = BTreeSet::new();
    let mut bound: BTreeMap<NodeId, usize> = BTreeMap::new();
    for partition in view.partitions.iter().filter(|partition| all.iter().any(|id| partition.avoids(*id))) {
        avoided.extend(partition.avoided.as_deref());
        if let Some(owner) = partition.receiver.or(partition.owner()) {
            *bound.entry(owner).or_default() += 1;
        }
    }
    let count = |id: &NodeId| view.nodes[id].count;
    let mean = all.iter().map(count).sum::<usize>() / all.len().max(1);
    // The surplus of such a node cannot move, and must not keep the other nodes from being balanced.
    let is_full = |id: &NodeId| count(id) > mean && bound.get(id) == Some(&count(id));
    let mut sets = vec![all.iter().copied().filter(|id| !is_full(id)).collect()];
    sets.extend(
        avoided.iter().map(|distant| all.iter().copied().filter(|id| !distant.contains(id)).collect()),
    );
    sets
}
