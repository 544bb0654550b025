//! The nodes that may write to a mirror topic, and the decision whether its stop needs a fence.
//!
//! A fence puts a marker behind the last record, and some readers never finish loading a topic that ends in a marker.
//! A stop leaves the fence out when every node that ever owned a partition has acknowledged the stop with no request
//! in doubt. The catalog makes that decision once, so a node that has begun to fence is never overtaken by a node that
//! skips the fence.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::{MirrorKey, MirrorStatus, MirrorTopic, NodeId, ProducerIdentity};
use crate::stop::StoppedPartition;

/// The most mirror topics in one [`crate::Action::AcknowledgeStops`].
pub const ACKNOWLEDGEMENTS_MAX: usize = 1_024;

/// The writers of one mirror topic. The default describes a mirror that was created without
/// [`crate::Feature::Writers`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writers {
    /// Every node that has owned a partition. The map is emptied once the fence is decided.
    pub nodes: BTreeMap<NodeId, Writer>,
    /// The nodes that have acknowledged the stop.
    pub acknowledged: BTreeSet<NodeId>,
    pub fence: FenceDecision,
}

/// A node that owns a partition of the mirror topic, or once did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// A partition left this node while the node may have had requests in flight.
    pub was_replaced: bool,
}

/// Whether the stop of a mirror topic writes fence markers. Only `Undecided` ever changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceDecision {
    Undecided,
    /// No node can write to the topic any more.
    NotNeeded,
    Needed(FenceReason),
}

impl Default for FenceDecision {
    fn default() -> Self {
        Self::Needed(FenceReason::WritersUnknown)
    }
}

impl FenceDecision {
    /// Returns the sentence that reports a fence to the operator, or `None` if the stop added nothing to the topic.
    pub fn notice(&self, ends: &[StoppedPartition]) -> Option<String> {
        let Self::Needed(reason) = self else { return None };
        ends.iter().any(|end| end.log_end > end.records_end).then(|| {
            format!(
                "it ends in an empty offset that blocks late copies, because {reason}; a reader that waits for that \
                 offset needs one more record in each partition"
            )
        })
    }
}

/// The reason why a late write cannot be ruled out. Nodes are given by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceReason {
    WritersUnknown,
    NotAcknowledged { node: Arc<str> },
    RequestInDoubt { node: Arc<str> },
    Removed { node: Arc<str> },
    Recovered,
}

impl fmt::Display for FenceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WritersUnknown => f.write_str(
                "the mirror was rescued, has outlasted its source or is from an older version, so its former \
                 owners are not known",
            ),
            Self::Recovered => {
                f.write_str("the link was recovered, and its former fleet cannot acknowledge the stop")
            }
            Self::NotAcknowledged { node } => write!(f, "node '{node}' did not acknowledge the stop"),
            Self::RequestInDoubt { node } => {
                write!(f, "node '{node}' could not rule out that a request is still in flight")
            }
            Self::Removed { node } => {
                write!(f, "node '{node}' was removed from the fleet and cannot acknowledge the stop")
            }
        }
    }
}

/// A node's statement that it has applied the stop of a mirror topic and runs none of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopAcknowledgement {
    pub mirror: MirrorKey,
    /// Distinguishes the mirror from an earlier one of the same name.
    pub producer: ProducerIdentity,
    /// A request of this node, or of an owner that it replaced, may still reach the destination.
    pub in_doubt: bool,
}

impl Writers {
    /// Returns the writers of a new mirror topic, which has had no owner yet.
    pub fn tracked() -> Self {
        Self { fence: FenceDecision::Undecided, ..Self::default() }
    }

    pub fn is_undecided(&self) -> bool {
        self.fence == FenceDecision::Undecided
    }

    /// Makes the decision, unless one was made before.
    pub(crate) fn decide(&mut self, decision: FenceDecision) {
        if self.is_undecided() {
            self.fence = decision;
            self.nodes.clear();
        }
    }
}

impl MirrorTopic {
    /// Returns the nodes that still have to acknowledge the stop: the current owners and, while the fence is undecided,
    /// the former owners. The set is empty until the owners have to stop, and again once the mirror has stopped.
    pub fn unacknowledged(&self) -> BTreeSet<NodeId> {
        if self.status != MirrorStatus::PendingStopped || !self.is_fenced() {
            return BTreeSet::new();
        }
        let owners = self.partitions.iter().filter_map(|partition| Some(partition.assignment.as_ref()?.node));
        let all = owners.chain(self.writers.nodes.keys().copied());
        all.filter(|node| !self.writers.acknowledged.contains(node)).collect()
    }
}
