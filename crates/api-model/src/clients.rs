//! What the clients of a link's source would find different at its destination.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::open_enum::open_enums;

open_enums! {
    /// `WRITE_LOST` is lost access that may be granted only after the stop. `ACCESS_RETURNS` is access that the clients'
    /// former cluster still grants, and their current one does not. `ACCESS_NOT_SYNCED` is lost access that comes from
    /// no ACL which the link selects. `ACCESS_GAINED` is any other new access.
    ClientDifferenceKind {
        LoginMissing = "LOGIN_MISSING",
        QuotaMissing = "QUOTA_MISSING",
        GroupConfigMissing = "GROUP_CONFIG_MISSING",
        TopicConfigMissing = "TOPIC_CONFIG_MISSING",
        AccessLost = "ACCESS_LOST",
        WriteLost = "WRITE_LOST",
        AccessReturns = "ACCESS_RETURNS",
        AccessNotSynced = "ACCESS_NOT_SYNCED",
        AccessGained = "ACCESS_GAINED",
    }
}

/// The comparison of the two clusters as their clients see them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientComparison {
    /// The subjects that were compared in full: `SCRAM users`, `quotas`, `topic configs`, `access` if the link syncs ACLs, and
    /// `group configs` if it selects groups of Kafka 4.
    pub compared: Vec<String>,
    /// What could not be compared and why, as sentences.
    pub not_checked: Vec<String>,
    pub differences: Vec<ClientDifference>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientDifference {
    pub kind: ClientDifferenceKind,
    /// `User:*` stands for any user. It is null for a config of a group or topic, and for a quota that names no user.
    #[schema(required = true)]
    pub principal: Option<String>,
    /// The address from which the access differs, or `*`.
    #[schema(required = true)]
    pub host: Option<String>,
    /// The operations that differ on each of the resources.
    pub operations: Vec<String>,
    pub resources: Vec<AclResource>,
    pub message: String,
    /// The shell commands that remove the difference at the destination, as far as they affect nothing else.
    pub commands: Vec<String>,
    /// True for a lost access or login of a principal that the link's `acl.sync.accepted.differences` names.
    pub accepted: bool,
}

/// A resource pattern, with its name at the destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AclResource {
    pub resource_type: String,
    pub pattern_type: String,
    pub name: String,
}
