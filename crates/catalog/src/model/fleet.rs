//! The fleet: its members, the certificate authorities and join tokens that they trust, and the handovers in
//! progress.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::{Catalog, MirrorKey, NodeId};

/// The command level of this build. `apply` must have the same result on every member, so a command is proposed only
/// when all members have recorded the level that it needs ([`crate::Action::level`]).
///
/// The first release has level 17, and each release has raised it by one. Level 23 is not released yet.
/// [`crate::upgrade`] has the oldest level that may run beside this build, and [`crate::Feature`] has the earlier levels
/// that the replay of an old log depends on.
pub const LEVEL: u32 = 23;

/// A fleet's id: 22 characters of URL-safe base64, generated at random by its first node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FleetId(pub Arc<str>);

impl fmt::Display for FleetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fleet {
    /// `None` until the first node has recorded the id.
    pub id: Option<FleetId>,
    /// The authorities of the members' certificates. All are trusted, and the last one signs new
    /// certificates.
    pub authorities: Vec<Authority>,
    /// The join tokens, by token id.
    pub join_tokens: BTreeMap<Arc<str>, JoinToken>,
    /// The former members and their removal times, in milliseconds since 1970. Their ids can never be used
    /// again.
    pub removed: BTreeMap<NodeId, i64>,
    /// The partitions that are being handed over, each with its next owner.
    pub hand_overs: BTreeMap<PartitionKey, NodeId>,
    /// The highest assignment epoch of any deleted or stopped mirror. A new mirror starts above it, so a late
    /// command from an owner of an earlier mirror with the same name is rejected.
    pub deleted_epoch_max: u64,
}

/// Identifies one mirror partition in the fleet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionKey {
    pub mirror: MirrorKey,
    pub partition: u32,
}

/// A member of the fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// A label that is unique among the members.
    pub name: Arc<str>,
    /// The number of times the node has started. Each start takes over from the previous process.
    pub starts: u64,
    /// The `host:port` at which peers reach the node. `None` until the node has reported one.
    pub address: Option<Arc<str>>,
    pub state: NodeState,
    /// The [`LEVEL`] of the node's build.
    pub level: u32,
    /// The version of the node's build, for display.
    pub version: Arc<str>,
}

impl Node {
    /// Returns a node as level 1 recorded it, with only a name and a start count.
    pub fn of_level_1(name: Arc<str>, starts: u64) -> Self {
        Self { name, starts, address: None, state: NodeState::Active, level: 1, version: "".into() }
    }
}

/// Determines whether a member accepts partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    #[default]
    Active,
    /// An operator has drained the node. It hands over all partitions and accepts none until it is undrained.
    Draining,
    /// The node is shutting down and hands over all partitions. Its next start clears this state.
    Stopping,
}

impl NodeState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "MIRRORS",
            Self::Draining => "DRAINS",
            Self::Stopping => "STOPS",
        }
    }
}

/// A certificate authority of the fleet. Every member has the key, so any member can admit a node and the
/// fleet survives the loss of its first node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The X.509 certificate, DER-encoded.
    pub certificate: Arc<[u8]>,
    /// The PKCS #8 private key, DER-encoded.
    pub key: Arc<[u8]>,
}

/// A single-use token that admits one node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub secret: Arc<[u8]>,
    /// The expiry time, in milliseconds since 1970.
    pub expires_ms: i64,
    /// The node that joined with the token. Only that node may use it again, in case its response was lost.
    pub used_by: Option<NodeId>,
}

// These `Debug` implementations leave out the secrets.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("certificate_bytes", &self.certificate.len())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { expires_ms, used_by, .. } = self;
        f.debug_struct("JoinToken")
            .field("expires_ms", expires_ms)
            .field("used_by", used_by)
            .finish_non_exhaustive()
    }
}

impl Catalog {
    /// Returns the highest command level that every member supports.
    pub fn level(&self) -> u32 {
        self.nodes.values().map(|node| node.level).min().unwrap_or(LEVEL)
    }

    /// Returns the member with this name or hexadecimal id.
    pub fn node_named(&self, name: &str) -> Option<(NodeId, &Node)> {
        let is_match = |(id, node): &(&NodeId, &Node)| &*node.name == name || id.to_string() == name;
        self.nodes.iter().find(is_match).map(|(id, node)| (*id, node))
    }
}
