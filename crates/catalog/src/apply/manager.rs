//! Applies the changes of a link's manager. Its epochs only rise (CT-2).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ApplyResult;
use crate::command::{CommandError, Outcome};
use crate::manager::{ManagerHandOver, ManagerStep, MirrorManager};
use crate::model::{Assignment, Catalog, Link, LinkId, MirrorKey, MirrorStatus, MirrorTopic, NodeId};

impl Catalog {
    pub(super) fn advance_manager(&mut self, id: &LinkId, epoch: u64, step: ManagerStep) -> ApplyResult {
        let stale = || CommandError::Stale(format!("the manager of link '{id}'"));
        let link = self.links.get(id).filter(|link| link.manager.epoch() == epoch).ok_or_else(stale)?;
        let pending = link.manager.hand_over.clone();
        let hand_over = match step {
            ManagerStep::Name { node, .. } if !self.nodes.contains_key(&node) => return Err(stale()),
            ManagerStep::Name { node, lost } => {
                let begun =
                    || ManagerHandOver { to: node, awaited: self.managing_nodes(link), in_doubt: false };
                let ManagerHandOver { awaited, in_doubt, .. } = pending.unwrap_or_else(begun);
                ManagerHandOver {
                    to: node,
                    in_doubt: in_doubt || !awaited.is_disjoint(&lost),
                    awaited: &awaited - &lost,
                }
            }
            ManagerStep::Release { node, in_doubt } => {
                let mut hand_over = pending.ok_or_else(stale)?;
                if !hand_over.awaited.remove(&node) {
                    return Ok(Outcome::Unchanged);
                }
                hand_over.in_doubt |= in_doubt;
                hand_over
            }
        };
        let deleted_epoch_max = self.fleet.deleted_epoch_max;
        self.link_mut(id)?.set_hand_over(hand_over, deleted_epoch_max);
        Ok(Outcome::Done)
    }

    /// Returns the nodes that may have written as managers of the link.
    fn managing_nodes(&self, link: &Link) -> BTreeSet<NodeId> {
        let is_new =
            |mirror: &Arc<MirrorTopic>| mirror.producer.is_none() && mirror.manager_assignment().is_none();
        match link.manager.node() {
            Some(node) => [node].into(),
            None if link.mirrors.values().all(is_new) => BTreeSet::new(),
            None => self.nodes.keys().copied().collect(),
        }
    }

    /// Treats the node's previous process as a lost manager, because it may still have requests in flight.
    pub(super) fn replace_restarted_manager(&mut self, node: NodeId) {
        for link in self.links.values_mut() {
            if link.manager.node() == Some(node) || link.manager.awaits(node) {
                let to_itself = ManagerHandOver { to: node, awaited: BTreeSet::new(), in_doubt: true };
                let mut hand_over = link.manager.hand_over.clone().unwrap_or(to_itself);
                hand_over.awaited.remove(&node);
                hand_over.in_doubt = true;
                Arc::make_mut(link).set_hand_over(hand_over, self.fleet.deleted_epoch_max);
            }
        }
    }

    pub(super) fn manager_of_new_mirror(&self, link: &LinkId) -> MirrorManager {
        let Some(link) = self.links.get(link) else { return MirrorManager::default() };
        let first = |of_link: &Assignment| Assignment {
            node: of_link.node,
            epoch: self.fleet.deleted_epoch_max + 1,
            unclean: false,
        };
        MirrorManager {
            assignment: link.manager.assignment.as_ref().map(first),
            is_changing: link.manager.hand_over.is_some(),
        }
    }

    /// Returns the mirror if its manager still has this epoch.
    pub(super) fn managed_mirror(
        &mut self,
        key: &MirrorKey,
        epoch: u64,
    ) -> Result<&mut MirrorTopic, CommandError> {
        let mirror = self.mirror_mut(key)?;
        if mirror.manager_assignment().is_none_or(|assignment| assignment.epoch != epoch) {
            return Err(CommandError::Stale(format!("mirror topic '{}'", key.topic)));
        }
        Ok(mirror)
    }
}

impl Link {
    /// Stores the handover, or completes it if it awaits no node.
    fn set_hand_over(&mut self, hand_over: ManagerHandOver, deleted_epoch_max: u64) {
        let is_changing = !hand_over.awaited.is_empty();
        let after = |epoch: u64| {
            Some(Assignment { node: hand_over.to, epoch: epoch + 1, unclean: hand_over.in_doubt })
        };
        if !is_changing {
            self.manager.assignment = after(self.manager.epoch());
        }
        if !is_changing || self.manager.hand_over.is_none() {
            for mirror in self.mirrors.values_mut().filter(|mirror| mirror.status != MirrorStatus::Stopped) {
                let mirror = Arc::make_mut(mirror);
                mirror.manager.is_changing = is_changing;
                if !is_changing {
                    let former = mirror.manager.assignment.as_ref().or(mirror.manager_assignment());
                    mirror.manager.assignment =
                        after(former.map_or(deleted_epoch_max, |former| former.epoch));
                }
            }
        }
        self.manager.hand_over = is_changing.then_some(hand_over);
    }
}

#[cfg(test)]
mod tests;
