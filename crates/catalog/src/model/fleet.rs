//! The fleet: its members, the certificate authorities and join tokens that they trust, and the handovers in
//! progress.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Feature;
use crate::command::{Action, CommandError};
use crate::model::{Catalog, MirrorKey, NodeId};

/// The command level of this build. `apply` must have the same result on every member, so a command is
/// proposed only when all members have recorded the level that it needs. Each level adds:
///
/// - 1: single-node fleets
/// - 2: fleets of several nodes
/// - 3: promotion and failover
/// - 4: automatic creation of mirrors
/// - 5: ACL sync
/// - 6: the event history, with initiators
/// - 7: filling gaps with markers
/// - 8: failback
/// - 9: records of missed deletions
/// - 10: no new fill identities for a fenced mirror
/// - 11: link outage reports, bidirectional links, and records of offsets that retention deleted before they
///   were mirrored
/// - 12: trimming the prefix of a compact-only mirror
/// - 13: records of divergence, and tracking of deleted mirrors for as long as a link has auto-create filters
/// - 14: the source's values of the configs that a mirror overrides
/// - 15: lag history, and a failback that clears the record of a failover
/// - 16: group prefixes, adoption, and reversal of a running mirror
/// - 17: abandoning a stop, and auto-creation of a link's first mirrors by the Raft leader
/// - 18: stop acknowledgements, the last known end of a source, the count of skipped records without a key,
///   the group offsets that Lockstep committed, the audit trail, stored secrets, and the client configs of
///   OAUTHBEARER, hosted services and key stores, cleaner fillers, capabilities, and relays
/// - 19: recorded risks, operations on a whole link, batches of commands, ordered offsets, consistent cuts, schema
///   sync, and the other features to which `feature.rs` gives this level
/// - 20 and 21: the features to which `feature.rs` gives these levels
///
/// Version 0.2.0 has level 19, 0.3.0 has level 20, and 0.4.0 has level 21. The next new command needs level 22.
pub const LEVEL: u32 = 21;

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

    /// Checks that every member can apply the action. The Raft leader calls this before it proposes a
    /// command.
    ///
    /// # Errors
    /// Returns [`CommandError::Illegal`] with the name of a member that must be upgraded first.
    pub fn may_propose(&self, action: &Action) -> Result<(), CommandError> {
        let is_only_member = |node: &NodeId| self.nodes.keys().all(|member| member == node);
        match action {
            // A single-node fleet records its own upgrade with this command.
            Action::RecordStart { node, .. } if is_only_member(node) => return Ok(()),
            action if action.level() <= self.level() => return Ok(()),
            _ => {}
        }
        action.configs().into_iter().try_for_each(|configs| self.may_store(configs))?;
        let old = self.nodes.values().find(|node| node.level < action.level());
        let name = old.map_or("?", |node| &node.name);
        Err(CommandError::Illegal(format!(
            "node '{name}' runs a version of lockstep that does not support this operation: upgrade it first"
        )))
    }

    /// Wraps `action` as an operator request received by `via_node`. Returns it unwrapped while any member
    /// lacks support for the wrapper.
    pub fn operator_request(&self, via_node: NodeId, action: Action) -> Action {
        match self.supports(Feature::Events) {
            true => Action::OperatorRequest { via_node, action: Box::new(action) },
            false => action,
        }
    }

    /// Returns the member with this name or hexadecimal id.
    pub fn node_named(&self, name: &str) -> Option<(NodeId, &Node)> {
        let is_match = |(id, node): &(&NodeId, &Node)| &*node.name == name || id.to_string() == name;
        self.nodes.iter().find(is_match).map(|(id, node)| (*id, node))
    }
}
