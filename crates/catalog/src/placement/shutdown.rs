//! The final handovers of a node that is about to exit. The node gives away all remaining partitions at once,
//! because a handover pauses a partition for less time than a takeover from a lost owner.

use std::collections::BTreeSet;

use super::MOVES_MAX;
use crate::command::{Action, Move};
use crate::fleet::{NodeState, PartitionKey};
use crate::model::{Catalog, MirrorStatus, NodeId};

/// Returns the actions that hand over all remaining partitions of `node`, spread evenly. The receivers are
/// the nodes that its other partitions are moving to, because those are known to be live. If no handover is
/// in progress, the receivers are all other active nodes.
pub fn hand_over_remaining(catalog: &Catalog, node: NodeId) -> Vec<Action> {
    let hand_overs = &catalog.fleet.hand_overs;
    let outgoing = hand_overs.iter().filter(|(key, _)| catalog.owner(key) == Some(node));
    let mut receivers: BTreeSet<NodeId> = outgoing.map(|(_, to)| *to).collect();
    if receivers.is_empty() {
        let others =
            catalog.nodes.iter().filter(|(id, other)| **id != node && other.state == NodeState::Active);
        receivers = others.map(|(id, _)| *id).collect();
    }
    let mirrors =
        catalog.links.values().flat_map(|link| link.mirrors.values().map(move |mirror| (link, mirror)));
    let remaining =
        mirrors.filter(|(_, mirror)| mirror.status != MirrorStatus::Stopped).flat_map(|(link, mirror)| {
            (0u32..).zip(&mirror.partitions).filter_map(move |(partition, state)| {
                let owner = state.assignment.as_ref().filter(|assignment| assignment.node == node)?;
                let key = PartitionKey { mirror: link.key(&mirror.name), partition };
                (!hand_overs.contains_key(&key)).then_some((key, owner.epoch))
            })
        });
    let moves =
        remaining.zip(receivers.iter().cycle()).map(|((PartitionKey { mirror, partition }, epoch), to)| {
            Move { mirror, partition, node: *to, expected_epoch: Some(epoch) }
        });
    let moves: Vec<Move> = moves.collect();
    moves.chunks(MOVES_MAX).map(|moves| Action::HandOver { moves: moves.to_vec() }).collect()
}
