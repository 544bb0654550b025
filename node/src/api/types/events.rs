//! The response bodies for events and status transition errors.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One event in the fleet. Names are those at the time of the event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventRow {
    /// The sequence number. It increases by one with each event.
    pub number: u64,
    /// The time in milliseconds since the Unix epoch, by the clock of the node that was the Raft leader.
    pub time_ms: i64,
    /// `LINK_CREATED`, `LINK_PAUSED`, `LINK_RESUMED`, `LINK_DELETED`, `LINK_AVAILABLE`, `LINK_UNAVAILABLE`, `LINK_FAILED`,
    /// `MIRROR_CREATED`, `MIRROR_CHANGED`, `MIRROR_DELETED`, `NODE_JOINED`, `NODE_STARTED`, `NODE_DRAINS`,
    /// `NODE_UNDRAINED`, `NODE_STOPS`, `NODE_LOST`, `NODE_REMOVED`, `CLUSTER_CREATED`, `CLUSTER_UPDATED`,
    /// `CLUSTER_DELETED`, `LINK_CONFIGS_CHANGED`, `GROUP_OFFSETS_RESET`, `TOPIC_DELETION_ASKED`,
    /// `JOIN_TOKEN_CREATED`, `AUTHORITY_ADDED`, `AUTHORITY_REMOVED`, `SECRET_KEY_ROTATED`, `RELAY_CREATED`,
    /// `RELAY_DELETED`, `TRIAL_REQUESTED`, `REQUEST_REFUSED`.
    pub kind: String,
    /// The registered name of the link's destination, or of the cluster that the event concerns.
    pub cluster: Option<String>,
    pub link: Option<String>,
    /// The mirror topic.
    pub topic: Option<String>,
    /// The node that the event concerns.
    pub node: Option<String>,
    /// The mirror topic's status before the event.
    pub from: Option<String>,
    /// The mirror topic's status after the event.
    pub to: Option<String>,
    /// For a mirror topic, the request, milestone or error that caused the event. For a link, its error.
    pub cause: Option<String>,
    pub cause_message: Option<String>,
    /// The initiator: `OPERATOR`, `NODE` (an automatic action of a node), `COORDINATOR` (partition
    /// assignment) or `LINK` (auto-create).
    pub asked_by: String,
    /// For `OPERATOR`, the node that received the API call. For `NODE`, the node that acted. Null if unknown.
    pub asked_at: Option<String>,
    /// For `OPERATOR`, the name of the caller's API key. Null if the request had no valid key.
    pub key: Option<String>,
    /// The names of the configs that the request set, changed or removed, at most 50. Events contain no values.
    #[serde(default)]
    pub changed_configs: Vec<String>,
    /// For `REQUEST_REFUSED`, the number of attempts that the event stands for.
    pub attempts: Option<u64>,
}

/// An error that occurred during a mirror topic's status transition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransitionErrorRow {
    pub error_code: String,
    pub error_message: String,
    /// The time in milliseconds since the Unix epoch.
    pub time_ms: i64,
}
