//! The assessment of what a link or a mirror topic protects. The node derives it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Loss;

/// What a failover would lose, and what else would go wrong. For a STOPPED mirror, what its stop has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Protection {
    pub level: ProtectionLevel,
    /// The loss as a sentence.
    pub summary: String,
    pub loss: Loss,
    /// The time since the source had the synced group offsets. A failover repeats the work of that time. Only a running
    /// link with `failover.consistency=ordered` has it, and only while it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets_age_ms: Option<i64>,
    /// The most severe risk comes first.
    pub risks: Vec<Risk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ProtectionLevel {
    /// The loss is known, and every risk is a notice.
    Protected,
    /// A risk is a warning.
    Partial,
    /// A risk is an error.
    AtRisk,
    /// There is no mirror, or every mirror has stopped.
    Unprotected,
    /// The loss is unknown, or a check could not be made.
    #[serde(other)]
    Unknown,
}

impl ProtectionLevel {
    pub fn name(self) -> &'static str {
        match self {
            Self::Protected => "PROTECTED",
            Self::Partial => "PARTIAL",
            Self::AtRisk => "AT_RISK",
            Self::Unprotected => "UNPROTECTED",
            Self::Unknown => "UNKNOWN",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RiskSeverity {
    /// The risk follows from a setting or is harmless. It lowers nothing.
    Notice,
    /// The risk lowers the protection, but not the health.
    Warning,
    /// The risk needs a person, and lowers the health to DEGRADED.
    #[serde(other)]
    Error,
}

impl RiskSeverity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Notice => "NOTICE",
            Self::Warning => "WARNING",
            Self::Error => "ERROR",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Risk {
    /// A constant such as `TOPIC_NOT_MIRRORED`. Later versions add kinds.
    pub kind: String,
    pub severity: RiskSeverity,
    /// What is wrong, with the first names.
    pub message: String,
    pub fix: String,
    /// At most 100 of the `topic_count` topics.
    pub topics: Vec<String>,
    pub topic_count: u64,
    /// At most 100 groups.
    pub groups: Vec<String>,
    /// The time at which a task observed the risk, in RFC 3339 format. Null if it follows from the current state.
    #[schema(required = true)]
    pub observed_at: Option<String>,
}
