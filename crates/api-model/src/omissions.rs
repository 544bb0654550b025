//! Records that the source has and a mirror lacks, by partition.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Offsets that a mirror partition has deleted while its source still has them. The mirror topic's retention does not
/// explain the deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedEarlyRow {
    pub partition: u32,
    pub first_offset: i64,
    /// Inclusive.
    pub last_offset: i64,
}

/// Records without a key that are left out of a compacted mirror partition. Their offsets are gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeylessRecordsRow {
    pub partition: u32,
    pub count: u64,
    /// The offset of the last record that is left out.
    pub last_offset: i64,
}
