//! The node that manages a link (ADR 28). It sets up, syncs and stops all the link's mirrors, and runs its operations.
//!
//! The coordinator names a successor, and the catalog waits until the former manager has released the link or is lost.
//! No node manages the link in between. A link has no manager at first, and had none before 0.3.0. A released node then lets
//! the owner of a mirror's partition 0 manage that mirror, so the first handover waits for every node.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::model::{Assignment, NodeId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkManager {
    /// During a handover, this is still the former manager.
    pub assignment: Option<Assignment>,
    pub hand_over: Option<ManagerHandOver>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerHandOver {
    pub to: NodeId,
    /// The nodes that have not released the link yet.
    pub awaited: BTreeSet<NodeId>,
    /// True if a request of a former manager may still arrive.
    pub in_doubt: bool,
}

/// A mirror's copy of its link's manager. Its epoch is its own, and is above the epochs of all former managers of this
/// mirror and of earlier mirrors with its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorManager {
    pub assignment: Option<Assignment>,
    pub is_changing: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManagerStep {
    /// Starts a handover, or changes its receiver. The handover does not wait for the `lost` nodes.
    Name { node: NodeId, lost: BTreeSet<NodeId> },
    /// Confirms that the node starts no more writes as a manager.
    Release { node: NodeId, in_doubt: bool },
}

impl LinkManager {
    /// Returns the epoch that a [`ManagerStep`] must name.
    pub fn epoch(&self) -> u64 {
        self.assignment.as_ref().map_or(0, |assignment| assignment.epoch)
    }

    /// Returns the node that manages the link now.
    pub fn node(&self) -> Option<NodeId> {
        if self.hand_over.is_some() {
            return None;
        }
        self.assignment.as_ref().map(|assignment| assignment.node)
    }

    /// Returns the node that manages the link once any handover has ended.
    pub fn named(&self) -> Option<NodeId> {
        self.hand_over.as_ref().map(|hand_over| hand_over.to).or(self.node())
    }

    pub fn awaits(&self, node: NodeId) -> bool {
        self.hand_over.as_ref().is_some_and(|hand_over| hand_over.awaited.contains(&node))
    }

    /// Returns true if the node manages the link, receives it, or has yet to release it.
    pub fn involves(&self, node: NodeId) -> bool {
        self.named() == Some(node) || self.awaits(node)
    }
}
