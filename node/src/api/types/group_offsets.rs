//! Where groups stand that a link syncs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupOffsets {
    /// That are synced, and have positions in what the link mirrors.
    pub consumer_groups: usize,
    /// Where one doesn't stand as it is to; the first 1000.
    pub out_of_step: Vec<GroupOffsetRow>,
    pub more_out_of_step: usize,
    /// What can't be told, and why.
    pub errors: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupOffsetRow {
    pub consumer_group_id: String,
    pub mirror_topic_name: String,
    pub partition: i32,
    /// Where it stands at the source.
    pub source_offset: i64,
    /// Null where it has no position yet.
    pub destination_offset: Option<i64>,
    /// `PENDING`: it is put there once the mirror has got so far and is synced. `AHEAD`: by a position of its own, which stays.
    /// If both offsets are equal, the commit metadata differs.
    pub state: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetGroup {
    pub consumer_group_id: String,
}
