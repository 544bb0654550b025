//! The bodies for relays.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRelay {
    #[schema(pattern = "^[a-zA-Z0-9._-]{1,200}$")]
    pub name: String,
}

/// A new relay.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CreatedRelay {
    pub name: String,
    /// The value for `lockstep relay run --token`. It cannot be retrieved again.
    pub token: String,
    /// The addresses to pass to `--connect`.
    pub addresses: Vec<String>,
    pub warnings: Vec<String>,
}

/// A relay, through which the nodes reach a source that accepts no inbound connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RelayRow {
    pub name: String,
    pub state: RelayState,
    /// The time of creation, in milliseconds since the Unix epoch. Null for a `DELETED` relay.
    #[schema(required = true)]
    pub created_ms: Option<i64>,
    /// The registered clusters that use the relay.
    pub clusters: Vec<String>,
    /// The links whose source is reached through the relay.
    pub links: Vec<String>,
    pub processes: Vec<RelayProcess>,
    /// The nodes that accept relays, and to which no process is connected.
    pub missing_on: Vec<String>,
    /// The nodes that run without `--relay-listen`.
    pub not_listening: Vec<String>,
    /// The nodes that do not respond.
    pub not_known_of: Vec<String>,
}

/// `CONNECTED` if every responding node has a process of the relay, `PARTIAL` if some have, and `DISCONNECTED`
/// if none has. `DELETED` means that a cluster or link names a relay that does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RelayState {
    Connected,
    Partial,
    #[default]
    Disconnected,
    Deleted,
}

impl RelayState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Connected => "CONNECTED",
            Self::Partial => "PARTIAL",
            Self::Disconnected => "DISCONNECTED",
            Self::Deleted => "DELETED",
        }
    }
}

/// A running `lockstep relay run`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RelayProcess {
    /// The host name that the process reports.
    pub host: String,
    pub version: String,
    /// The IP address from which the process connects.
    pub address: String,
    /// The nodes to which the process is connected.
    pub nodes: Vec<String>,
    /// The connections to brokers that the process carries.
    pub connections: u64,
}
