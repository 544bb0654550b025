//! The result of a promotion or failover.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The contents of a STOPPED topic, compared with its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopResult {
    /// True only if the source responded and nothing is known to be missing, at the end of the log or before it.
    pub complete: bool,
    /// A human-readable summary of the result.
    pub summary: String,
    /// The summary without the last known lag, so that topics with the same result have the same text.
    pub outcome: String,
    /// The reason why the stop had to fence the topic. Null if no fence was needed, so the topic ends like
    /// its source.
    #[schema(required = true)]
    pub fence_reason: Option<String>,
    /// The partitions that hold only a part of a committed source transaction.
    pub partitions_inside_transaction: Vec<u32>,
    /// The partitions for which that is not known, because their owner was lost or had not read enough of the source.
    pub partitions_maybe_inside_transaction: Vec<u32>,
    /// The source records that a failover has turned into gaps, because their transactions are not in its cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOutRange>,
}

/// The ACLs, configs and group offsets that a stopped topic still lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnfinishedStop {
    /// The steps that Lockstep still retries.
    #[schema(required = true)]
    pub waiting_for: Option<String>,
    /// The steps that have failed. Repeating the promotion or failover retries them.
    pub refusals: Vec<String>,
    /// True if the topic has its ACLs and configs, so that only consumers must wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_only_offsets: bool,
}

/// Offsets below the end of a stopped topic whose records only the source has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftOutRange {
    pub partition: u32,
    pub first_offset: i64,
    /// Inclusive.
    pub last_offset: i64,
}
