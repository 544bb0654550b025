//! The assessment of what a link or a mirror topic protects. [`crate::protection`] derives it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a failover would lose, and what else would go wrong. For a STOPPED mirror, what its stop has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Protection {
    pub level: ProtectionLevel,
    /// The loss as a sentence.
    pub summary: String,
    pub loss: Loss,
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

/// The offsets that the source has and the mirrors lack, as of the source's last response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Loss {
    /// The exact number. Null if more than `offsets_min` may be missing.
    #[schema(required = true)]
    pub offsets: Option<i64>,
    /// The number that is known to be missing, from current or last known lags.
    pub offsets_min: i64,
    /// The further offsets that the source deleted before they were mirrored. Neither cluster has them.
    pub offsets_expired: u64,
    /// The longest lag in milliseconds. Null if any lag is unknown.
    #[schema(required = true)]
    pub ms: Option<i64>,
    pub partitions: u64,
    /// The partitions whose loss is not exact.
    pub partitions_unknown: u64,
    /// Those of them that do not even have a last known lag.
    pub partitions_unmeasured: u64,
    /// The time of the oldest last known lag in `offsets_min`, in RFC 3339 format. Null if it has none.
    #[schema(required = true)]
    pub last_known_at: Option<String>,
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
