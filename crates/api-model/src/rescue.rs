//! The rescue, which brings topics and the positions of groups back to a link's source.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{FillForecast, OperationState, TopicDeletion};

/// A request without `topics` and `groups` only lists what could be brought back.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RescueLink {
    /// Globs of source topics. They select the kept copies, and the mirrors that delay a deletion. A topic's exact name
    /// also selects a mirror that has older records than its source for another reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// Globs of groups, by their ids at the source. Without `at_ms`, they get the synced positions that they have lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Gives the groups their positions of this time, in milliseconds since 1970. No record is removed for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<i64>,
    /// Allows the deletion of all records that only the source holds.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard: bool,
    /// Allows the deletion of these records alone, as in a failback.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Vec<Vec<i64>>>)]
    pub counted_offsets: BTreeMap<String, Vec<[i64; 4]>>,
    /// Lets topics with a long fill wait for the preparation of the rescue link.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prepare: bool,
    /// Returns the plan behind the topics' write block instead of starting, so that an export is complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub block_only: bool,
    /// Lifts the write block of a rescue that has not started, and gives up what a running one has not done.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancel: bool,
}

/// The plan or the state of a rescue.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RescueRow {
    /// The number of the link's rescue. A plan has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    pub state: OperationState,
    pub source_cluster: String,
    pub topics: Vec<RescuedTopicRow>,
    /// The groups to which a plan gives positions.
    pub groups: Vec<RescuedGroupRow>,
    /// The time of the stored positions that a plan uses for `at_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positions_at_ms: Option<i64>,
    /// The records that only the source holds, and that the rescue deletes.
    pub deletions: Vec<TopicDeletion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fill: Option<FillForecast>,
    pub warnings: Vec<String>,
    /// Why a plan is refused, what a running rescue waits for, or what an ended one has left undone.
    pub obstacles: Vec<String>,
    /// True if only topics remain that wait for the preparation of the rescue link.
    pub awaits_preparation: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RescuedTopicRow {
    pub mirror_topic_name: String,
    pub source_topic_name: String,
    pub state: OperationState,
    /// What has happened at the source, what the topic waits for, or why it is not rescued.
    pub detail: String,
    /// The offsets that only the standby has. Records that compaction has removed are not counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regained_offsets: Option<i64>,
    /// The offsets to copy, during which the source's topic takes no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_offsets: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RescuedGroupRow {
    pub consumer_group_id: String,
    pub partitions: u64,
    /// The offsets by which the group moves back from where it stands at the source.
    pub rewound_offsets: i64,
    /// The offsets by which it moves forward.
    pub advanced_offsets: i64,
}

impl RescueRow {
    pub fn new(state: OperationState, source_cluster: String) -> Self {
        Self {
            number: None,
            state,
            source_cluster,
            topics: Vec::new(),
            groups: Vec::new(),
            positions_at_ms: None,
            deletions: Vec::new(),
            fill: None,
            warnings: Vec::new(),
            obstacles: Vec::new(),
            awaits_preparation: false,
        }
    }
}
