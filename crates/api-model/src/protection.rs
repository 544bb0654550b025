//! The assessment of what a link or a mirror topic protects. The node derives it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Aspects, Loss, SchemaSyncRow};

/// What a failover would lose, and what else would go wrong. For a STOPPED mirror, what its stop has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Protection {
    pub level: ProtectionLevel,
    /// The loss as a sentence.
    pub summary: String,
    pub loss: Loss,
    /// Present for a link and for the plan of a stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub aspects: Option<Box<Aspects>>,
    /// The time since the source had the synced group offsets. A failover repeats the work of that time. Only a running
    /// link with `failover.consistency=ordered` has it, or one with `transactional` that is not consistent, and only while it
    /// is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets_age_ms: Option<i64>,
    /// Present with `failover.consistency=transactional`, except for a promotion and in the row of a running mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub cut: Option<Cut>,
    /// Present if the link syncs schemas or has done so, except in the row of a running mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub schemas: Option<SchemaSyncRow>,
    /// The most severe risk comes first.
    pub risks: Vec<Risk>,
    /// What a stop has reported that is routine and needs no action.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The opposite link, if it has taken over all topics in a failback or reversal. This link is then on standby, and
    /// its level UNPROTECTED is no alarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_for: Option<String>,
}

/// States whether a failover keeps each source transaction whole. For a running link, it is the forecast for a
/// failover of the whole link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cut {
    pub consistent: bool,
    /// A clause that can follow "not consistent, because". Null if `consistent` is true.
    #[schema(required = true)]
    pub reason: Option<String>,
    /// The time from `as_of` until now, or until the failover was requested.
    #[schema(required = true)]
    pub age_ms: Option<i64>,
    /// The cut has every transaction that was committed before this time, in RFC 3339 format. Null without a cut.
    #[schema(required = true)]
    pub as_of: Option<String>,
}

impl Cut {
    /// Returns `consistent as of TIME`, or for example `not consistent, because REASON`.
    pub fn verdict(&self) -> String {
        match self.consistent {
            true => match &self.as_of {
                Some(time) => format!("consistent as of {time}"),
                None => "consistent, because the mirrors have no transactions".to_owned(),
            },
            false => format!("not consistent, because {}", self.reason.as_deref().unwrap_or("it has no cut")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ProtectionLevel {
    /// Every aspect is checked or off, the loss is known, and every risk is a notice.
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
    /// The precise kind, for `lockstep explain`. Several codes can share one `kind`.
    pub code: String,
    /// The `code` of another risk in the list, from which this one follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<String>,
    /// True if a good failover has this risk too.
    pub routine: bool,
    /// The task that reports the risk as an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    pub severity: RiskSeverity,
    /// What is wrong, with the first names.
    pub message: String,
    pub fix: String,
    /// At most 100 of the `topic_count` topics.
    pub topics: Vec<String>,
    pub topic_count: u64,
    /// At most 100 of the `group_count` groups.
    pub groups: Vec<String>,
    pub group_count: u64,
    /// The time at which a task observed the risk, in RFC 3339 format. Null if it follows from the current state.
    #[schema(required = true)]
    pub observed_at: Option<String>,
}

impl Risk {
    /// Returns true if the risk may keep producers from a stopped topic.
    pub fn may_prevent_writes(&self) -> bool {
        use crate::ProblemKind::{
            self, AccessLost, AccessNotCopied, StopRemark, UnwritableConfig, WritesDenied,
        };
        let obstacles =
            [AccessLost, AccessNotCopied, StopRemark, UnwritableConfig, WritesDenied].map(ProblemKind::code);
        // A pattern that stays expanded names its topics, and each of them has a literal grant.
        let is_pattern = self.kind == AccessNotCopied.code() && self.topic_count > 0;
        obstacles.contains(&self.kind.as_str()) && !is_pattern
    }

    /// Returns true unless the risk is routine or follows from another.
    pub fn is_exception(&self) -> bool {
        !self.routine && self.caused_by.is_none()
    }
}
