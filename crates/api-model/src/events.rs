//! The response bodies for events and status transition errors.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::states::{EventInitiator, EventKind, MirrorStatus};

/// One event in the fleet. Names are those at the time of the event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventRow {
    /// The sequence number. It increases by one with each event.
    pub number: u64,
    /// The time in milliseconds since the Unix epoch, by the clock of the node that was the Raft leader.
    pub time_ms: i64,
    pub kind: EventKind,
    /// The registered name of the link's destination, or of the cluster that the event concerns.
    #[schema(required = true)]
    pub cluster: Option<String>,
    #[schema(required = true)]
    pub link: Option<String>,
    /// The mirror topic.
    #[schema(required = true)]
    pub topic: Option<String>,
    /// The node that the event concerns.
    #[schema(required = true)]
    pub node: Option<String>,
    /// The mirror topic's status before the event.
    #[schema(required = true)]
    pub from: Option<MirrorStatus>,
    /// The mirror topic's status after the event.
    #[schema(required = true)]
    pub to: Option<MirrorStatus>,
    /// For a mirror topic, the request, milestone or error that caused the event. For a link, its error.
    #[schema(required = true)]
    pub cause: Option<String>,
    #[schema(required = true)]
    pub cause_message: Option<String>,
    /// The initiator: `OPERATOR`, `NODE` (an automatic action of a node), `COORDINATOR` (partition
    /// assignment) or `LINK` (auto-create).
    pub asked_by: EventInitiator,
    /// For `OPERATOR`, the node that received the API call. For `NODE`, the node that acted. Null if unknown.
    #[schema(required = true)]
    pub asked_at: Option<String>,
    /// For `OPERATOR`, the name of the caller's API key, or `oidc:NAME` for a token. Null if the request had neither.
    #[schema(required = true)]
    pub key: Option<String>,
    /// The names of the configs that the request set, changed or removed, at most 50. Events contain no values.
    pub changed_configs: Vec<String>,
    /// For `REQUEST_REFUSED`, the number of attempts that the event stands for.
    #[schema(required = true)]
    pub attempts: Option<u64>,
    /// For `LINK_OPERATION_ENDED`, the time from the request to the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
    /// For `LINK_OPERATION_ENDED`, the source's offsets that a failover or a promotion has not copied, or the most that a
    /// failback or a revert has deleted. It is absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_offsets: Option<i64>,
}

/// An error that occurred during a mirror topic's status transition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransitionErrorRow {
    pub error_code: String,
    pub error_message: String,
    /// The time in milliseconds since the Unix epoch.
    pub time_ms: i64,
}
