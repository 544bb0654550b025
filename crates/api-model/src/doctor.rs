//! The report of `lockstep doctor`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CapabilityRow, ClientComparison, Protection};

/// The results of checking a link or a cluster.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorReport {
    /// What was checked, as a phrase.
    pub subject: String,
    /// How well the link or the topic is protected. A cluster's report has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub protection: Option<Protection>,
    /// The findings, the most severe first.
    pub findings: Vec<Finding>,
    /// Null for a cluster, and if there is no mirror to fail over.
    #[schema(required = true)]
    pub failover: Option<FailoverForecast>,
    /// What the clients of the running mirrors would find different at the destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub clients: Option<ClientComparison>,
    /// The cluster's capabilities. Empty for a link.
    pub capabilities: Vec<CapabilityRow>,
    /// The `kafka-acls` commands that grant everything that the link needs in both directions, or that a cluster's trial needs.
    pub acl_commands: Vec<String>,
    /// The same commands, with their purposes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acl_grants: Vec<AclGrant>,
}

/// The commands that grant the same operations on resources of one type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AclGrant {
    /// True if only a write block, a reversal or a failback needs the grant.
    pub way_back: bool,
    /// What Lockstep needs each operation for, such as `ALTER to add partitions`.
    pub purposes: Vec<String>,
    pub commands: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Severity {
    Ok,
    NotChecked,
    Warning,
    Error,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    pub severity: Severity,
    /// `connection`, `permissions`, `capabilities`, `limits`, `network`, `filters`, `writers`, `partitions`,
    /// `mirrors`, `tasks`, `groups`, `acls`, `clients`, `schemas`, `protection` or `failover`.
    pub check: String,
    pub message: String,
    /// What to do, or what to know before running the commands.
    #[schema(required = true)]
    pub advice: Option<String>,
    /// The shell commands that fix the problem. If no command can, they are the next step in finding its cause.
    pub commands: Vec<String>,
    /// The code of the problem, if the link's protection lists it as a risk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The code of the risk from which this finding follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Readiness {
    Ready,
    Uncertain,
    Blocked,
}

/// Whether a failover would work now, and what it would lose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverForecast {
    pub readiness: Readiness,
    /// The reasons why `readiness` is not `READY`.
    pub obstacles: Vec<String>,
    pub mirror_topics: usize,
    /// The number of source offsets that the mirrors lack. Null if more than `lost_offsets_min` may be missing.
    #[schema(required = true)]
    pub lost_offsets: Option<i64>,
    /// The number that is known to be missing, from current or last known lags.
    pub lost_offsets_min: i64,
    pub partitions_with_unknown_loss: usize,
    /// What a failover would mean besides lost records, such as for consumer groups.
    pub remarks: Vec<String>,
}

impl Finding {
    pub fn with_commands(self, commands: impl IntoIterator<Item = String>) -> Self {
        Self { commands: commands.into_iter().collect(), ..self }
    }
}
