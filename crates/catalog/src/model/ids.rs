//! The identifiers of nodes, links, topics and mirror topics.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The Raft id of a node, generated at random at its first start. The node's name is only a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A link's id: 22 characters of URL-safe base64, the format of Kafka's own ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LinkId(pub Arc<str>);

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Kafka's topic id (KIP-516). It is all zeros if the broker does not support topic ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    pub const NONE: TopicId = TopicId([0; 16]);

    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    /// Returns true unless both ids are known and differ. A missing id cannot prove that the topic was
    /// recreated.
    pub fn may_match(&self, reported: &[u8; 16]) -> bool {
        self.is_none() || Self(*reported).is_none() || self.0 == *reported
    }
}

/// Identifies a mirror topic by its link and its name at the destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MirrorKey {
    pub link: LinkId,
    pub topic: Arc<str>,
}
