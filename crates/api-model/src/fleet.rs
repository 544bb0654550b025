//! The bodies for the fleet, its nodes, assignments, certificate authorities and join tokens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::states::{NodeDuty, NodeState, RaftRole};

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct FleetBody {
    /// The id of the node that handled the request.
    pub node_id: String,
    pub node_name: String,
    pub version: String,
    pub is_raft_leader: bool,
    #[schema(required = true)]
    pub raft_leader: Option<String>,
    pub raft_term: u64,
    pub applied_index: u64,
    /// The time since a majority last confirmed this node as the Raft leader. Null if this node is not the
    /// leader.
    #[schema(required = true)]
    pub quorum_ack_age_ms: Option<u64>,
    /// The reason why consensus has stopped on this node. Null while it runs.
    #[schema(required = true)]
    pub stopped: Option<String>,
    /// Present if too few voters respond to this node, and to each voter that it reaches. `raft_leader` is then only the
    /// last known leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub lost_majority: Option<LostMajority>,
    /// Present while this node knows of a failed network path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub split: Option<Split>,
    pub nodes: Vec<NodeRow>,
    pub relays: Vec<super::RelayRow>,
    pub clusters: u64,
    pub links: u64,
    pub mirror_topics: u64,
    pub mirror_partitions: u64,
}

/// The failed network paths of a fleet. A node that has stopped looks like one whose paths have all failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Split {
    pub failed_paths: Vec<FailedPaths>,
    pub failovers: Vec<FailoverNodes>,
    /// `failed_paths` in words.
    pub messages: Vec<String>,
    /// Which node to ask for a failover, or how to recover.
    pub advice: Vec<String>,
}

/// What one node cannot reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedPaths {
    pub node: String,
    pub nodes: Vec<String>,
    /// The clusters that another node can use, and this one cannot. It is empty for a drained node.
    pub clusters: Vec<String>,
}

/// The nodes that reach both a destination and a voter with a majority, and so can fail over to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverNodes {
    pub cluster: String,
    pub nodes: Vec<String>,
}

/// The state of a node that reaches no majority of the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostMajority {
    pub voters: usize,
    pub responding: usize,
    pub message: String,
    /// The advice, which leads to `command`.
    pub fix: String,
    pub command: String,
}

impl LostMajority {
    pub const COMMAND: &str = "lockstep node recover --data-dir DIR";

    /// Returns `None` if a majority of the voters among these nodes responds.
    pub fn of(nodes: &[NodeRow]) -> Option<Self> {
        let voting = nodes.iter().filter(|node| matches!(node.raft_role, RaftRole::Leader | RaftRole::Voter));
        let voters = voting.clone().count();
        let silent = voting.filter(|node| node.state == NodeState::Silent);
        Self::among(voters, silent.map(|node| node.name.clone()).collect())
    }

    /// Works like [`Self::of`], given the number of voters and the names of the silent ones.
    pub fn among(voters: usize, mut silent: Vec<String>) -> Option<Self> {
        silent.sort_unstable();
        let responding = voters - silent.len();
        if silent.is_empty() || responding > voters / 2 {
            return None;
        }
        let verb = if responding == 1 { "responds" } else { "respond" };
        Some(Self {
            voters,
            responding,
            message: format!(
                "Only {responding} of {voters} voters {verb}, so this node accepts no change, not even a failover."
            ),
            fix: format!(
                "Start or reconnect the silent voters ({}). If they are lost for good, stop the surviving nodes, and \
                 run on one survivor:",
                silent.join(", ")
            ),
            command: Self::COMMAND.to_owned(),
        })
    }
}

impl std::fmt::Display for LostMajority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {}", self.message, self.fix, self.command)
    }
}

/// A node of the fleet.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeRow {
    pub node_id: String,
    pub name: String,
    /// The `host:port` at which other nodes reach this node. Null in a single-node fleet.
    #[schema(required = true)]
    pub address: Option<String>,
    pub version: String,
    /// `LIVE` if the node responds to the node that handled the request, `STARTING` if it responds but runs
    /// no mirrors yet, and `SILENT` if it does not respond.
    pub state: NodeState,
    /// The error that caused the state `SILENT`, or the upgrade for which a `STARTING` node waits.
    #[schema(required = true)]
    pub state_message: Option<String>,
    /// Present while the fleet limits the node's work, because it fell behind while other nodes did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub slow_message: Option<String>,
    /// `MIRRORS` (active), `DRAINS` (drained by an operator) or `STOPS` (shutting down).
    pub duty: NodeDuty,
    /// `LEADER`, `VOTER` or `LEARNER`.
    pub raft_role: RaftRole,
    /// The number of times that the node has started.
    pub starts: u64,
    /// The number of mirror partitions assigned to the node.
    pub assignments: u64,
    /// The number of assigned partitions that are being handed over to other nodes.
    pub leaving: u64,
    /// The number of partitions that the node will take over as soon as their current owners have stopped
    /// them.
    pub coming: u64,
}

/// The assignment of a mirror partition to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AssignmentRow {
    /// The registered name of the link's destination.
    pub cluster: String,
    pub link: String,
    /// The mirror topic.
    pub topic: String,
    pub partition: u32,
    /// The node that owns the partition. Null if the partition is not assigned yet.
    #[schema(required = true)]
    pub node: Option<String>,
    /// A number that increases with each change of owner.
    #[schema(required = true)]
    pub assignment_epoch: Option<u64>,
    /// The node that will take over the partition as soon as the current owner has stopped it.
    #[schema(required = true)]
    pub next_node: Option<String>,
}

/// A certificate authority of the fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorityRow {
    /// The SHA-256 fingerprint of the authority's certificate, in hexadecimal.
    pub authority_id: String,
    /// The start of the validity period, in RFC 3339 format.
    #[schema(required = true)]
    pub not_before: Option<String>,
    /// The end of the validity period, in RFC 3339 format.
    #[schema(required = true)]
    pub not_after: Option<String>,
    /// True if this authority signs new certificates. Other authorities stay trusted until they are removed.
    pub signs: bool,
    /// The nodes whose certificates this authority signed.
    pub held_by: Vec<String>,
    /// The nodes that did not report which authority signed their certificate, usually because they do not
    /// respond.
    pub not_known_of: Vec<String>,
}

/// The options for a new join token.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CreateJoinToken {
    /// The lifetime of the token in seconds. The default is 3600.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 604800)]
    pub expires_in_seconds: Option<u64>,
}

/// A single-use secret with which one node can join the fleet.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenBody {
    /// The value for `lockstep server --join-token`. It cannot be retrieved again.
    pub token: String,
    /// The expiry time, in RFC 3339 format.
    pub expires_at: String,
    /// The addresses to pass to `--join`.
    pub addresses: Vec<String>,
}
