//! The repair of the partitions of a mirror that differ from their source.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RepairPartitions {
    /// The `log_end_offset` of each partition of the dry run, in its order. Only a dry run may omit it.
    pub log_end_offsets: Vec<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RepairedPartitions {
    pub partitions: Vec<RepairedPartition>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RepairedPartition {
    pub partition: u32,
    pub log_start_offset: i64,
    /// The source lacks the mirror's records from this offset on.
    pub diverged_offset: i64,
    /// The repair deletes every record below this offset, and mirrors from it.
    pub log_end_offset: i64,
    /// The source has deleted its own records below this offset.
    pub source_start_offset: i64,
    /// The partition stays as it is while the source ends before `log_end_offset`.
    pub source_end_offset: i64,
    /// True once the destination has been seen without the records. The deletion can also follow the response.
    pub is_emptied: bool,
}

impl RepairedPartition {
    pub fn is_ready(&self) -> bool {
        self.source_end_offset >= self.log_end_offset
    }
}
