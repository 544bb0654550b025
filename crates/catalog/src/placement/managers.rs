//! Plans which node manages each link. A manager is replaced for the same reasons as a partition's owner.

use std::collections::{BTreeMap, BTreeSet};

use super::destination::Probed;
use super::{MOVE_COOLDOWN, MoveReason, NodeLiveness, PlacementInput};
use crate::fleet::NodeState;
use crate::model::{Catalog, Link, LinkId, MirrorStatus, NodeId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagerMove {
    pub link: LinkId,
    pub epoch: u64,
    pub node: NodeId,
    /// The former managers that cannot release the link.
    pub lost: BTreeSet<NodeId>,
    pub reason: MoveReason,
}

/// Plans the next moves from the liveness, the reachability and the slow nodes in `input`.
pub fn plan(catalog: &Catalog, input: &PlacementInput) -> Vec<ManagerMove> {
    let mut planner = Planner { catalog, input, links: BTreeMap::new() };
    for node in catalog.links.values().filter_map(|link| link.manager.named()) {
        *planner.links.entry(node).or_default() += 1;
    }
    let mut moves = Vec::new();
    for link in catalog.links.values() {
        let Some(planned) = planner.next_move(link) else { continue };
        if let Some(former) = link.manager.named() {
            *planner.links.entry(former).or_default() -= 1;
        }
        *planner.links.entry(planned.node).or_default() += 1;
        moves.push(planned);
    }
    moves
}

struct Planner<'a> {
    catalog: &'a Catalog,
    input: &'a PlacementInput,
    /// The number of links that each node manages.
    links: BTreeMap<NodeId, usize>,
}

impl Planner<'_> {
    fn next_move(&self, link: &Link) -> Option<ManagerMove> {
        let mut lost: BTreeSet<NodeId> = match (&link.manager.hand_over, link.manager.node()) {
            (Some(hand_over), _) => hand_over.awaited.clone(),
            (None, Some(node)) => [node].into(),
            (None, None) => self.catalog.nodes.keys().copied().collect(),
        };
        lost.retain(|node| self.is_gone(*node));
        let probed = Probed::of(link, self.input);
        let node = self.best_node(link, &probed)?;
        let reason = match link.manager.named() {
            None => MoveReason::New,
            Some(_) if !lost.is_empty() => MoveReason::OwnerLost,
            Some(named) if self.is_gone(named) => MoveReason::ReceiverGone,
            Some(named) if probed.cut_off.contains(&named) && self.may_reach(&probed, node) => {
                MoveReason::OwnerCutOff
            }
            Some(named) => self.reason_to_leave(link, named, node)?,
        };
        Some(ManagerMove { link: link.id.clone(), epoch: link.manager.epoch(), node, lost, reason })
    }

    /// A drained node is better than none, and better than one without the destination, because a stop still has steps
    /// to take there.
    fn best_node(&self, link: &Link, probed: &Probed) -> Option<NodeId> {
        let live = self.catalog.nodes.iter().filter(|(id, _)| self.input.is_live(**id));
        let best = live.min_by_key(|&(&id, node)| {
            (
                node.state == NodeState::Stopping,
                probed.cut_off.contains(&id),
                !self.may_reach(probed, id),
                node.state == NodeState::Draining,
                self.is_cut_off(link, id),
                self.input.slow.contains(&id),
                self.count(id),
            )
        });
        best.map(|(id, _)| *id)
    }

    /// A working node without a probe is assumed to reach the destination, because its first probe may be on its way.
    fn may_reach(&self, probed: &Probed, node: NodeId) -> bool {
        let is_doubtful = probed.undecided.contains(&node) || probed.cut_off.contains(&node);
        probed.reaching.contains(&node)
            || !is_doubtful && self.catalog.nodes[&node].state == NodeState::Active
    }

    fn reason_to_leave(&self, link: &Link, from: NodeId, to: NodeId) -> Option<MoveReason> {
        if !self.input.is_live(from) || self.catalog.nodes[&to].state != NodeState::Active {
            return None;
        }
        let must_leave =
            self.input.unreachable.get(&link.id).is_some_and(|cut| cut.must_hand_over.contains(&from));
        let is_settled = matches!(self.input.liveness(to), NodeLiveness::Live { since } if self.input.now >= since + MOVE_COOLDOWN);
        match self.catalog.nodes[&from].state {
            NodeState::Stopping => Some(MoveReason::OwnerStops),
            NodeState::Draining => Some(MoveReason::OwnerDrains),
            NodeState::Active if self.is_cut_off(link, to) => None,
            NodeState::Active if must_leave => Some(MoveReason::OwnerCutOff),
            NodeState::Active if self.input.slow.contains(&to) => None,
            NodeState::Active if self.input.slow.contains(&from) => Some(MoveReason::OwnerBehind),
            NodeState::Active => (is_settled && self.count(from) > self.count(to) + 1 && is_at_rest(link))
                .then_some(MoveReason::Count),
        }
    }

    fn count(&self, node: NodeId) -> usize {
        self.links.get(&node).copied().unwrap_or_default()
    }

    fn is_gone(&self, node: NodeId) -> bool {
        !self.catalog.nodes.contains_key(&node)
            || matches!(self.input.liveness(node), NodeLiveness::Lost { .. })
    }

    fn is_cut_off(&self, link: &Link, node: NodeId) -> bool {
        self.input.unreachable.get(&link.id).is_some_and(|cut| cut.nodes.contains(&node))
    }
}

/// A move starts set-ups and quiet times again, which balance does not justify.
fn is_at_rest(link: &Link) -> bool {
    let is_pending = |status| matches!(status, MirrorStatus::PendingMirror | MirrorStatus::PendingStopped);
    link.manager.hand_over.is_none()
        && link.running_operation().is_none()
        && !link.mirrors.values().any(|mirror| is_pending(mirror.status))
}
