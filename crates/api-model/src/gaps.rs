//! The estimate of a new mirror's gaps, and the fillers of `gap.fill=cleaner`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The offsets of one partition at which any replica may hold fillers of `gap.fill=cleaner`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FillersRow {
    pub partition: u32,
    pub from_offset: i64,
    /// Exclusive. Null while more fillers may be written.
    #[schema(required = true)]
    pub to_offset: Option<i64>,
    /// What their removal waits for, with the next step if there is one.
    pub message: String,
}

/// The gaps that compaction and transactions have left in the offsets to mirror, extrapolated from a sample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EstimatedGaps {
    pub gaps: u64,
    /// The number of offsets in those gaps.
    pub offsets: u64,
    /// The time to fill them with markers.
    pub marker_seconds: u64,
    /// The time to fill and clean them with `gap.fill=cleaner`. Null if the topic is not compacted.
    #[schema(required = true)]
    pub cleaner_seconds: Option<u64>,
    /// Advice to use `gap.fill=cleaner`. Null unless the mirror uses markers and the cleaner would be faster.
    #[schema(required = true)]
    pub advice: Option<String>,
}
