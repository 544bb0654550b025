//! What travels over the API: bodies of requests and answers, one definition for server and CLI.
//!
//! Names and shapes follow SPEC section 4. A value that isn't known is `null`, never a made-up
//! number. Nothing here decides anything.

mod events;
mod fail_back;
mod fleet;
mod group_offsets;
mod omissions;
mod stop;
mod topic_configs;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use events::{EventRow, TransitionErrorRow};
pub use fail_back::{DivergentPartition, DivergentRecords, RecordHeader, RecordRow, RestoreMirrors};
pub use fleet::{AssignmentRow, AuthorityRow, CreateJoinToken, FleetBody, JoinTokenBody, NodeRow};
pub use group_offsets::{GroupOffsetRow, GroupOffsets, ResetGroup};
pub use omissions::{DeletedEarlyRow, KeylessRecordsRow};
pub use stop::StopResult;
pub use topic_configs::LeftOutConfig;

/// Every answer that isn't a success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErrorBody {
    /// The HTTP status, or the status and two digits that say more.
    pub error_code: u32,
    pub message: String,
}

/// One page of a list.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    pub kind: String,
    pub metadata: PageMetadata,
    pub data: Vec<Resource<T>>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PageMetadata {
    #[serde(rename = "self")]
    pub path: String,
    /// Path and query of the next page.
    pub next: Option<String>,
}

/// One thing with its own path.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Resource<T> {
    pub kind: String,
    pub metadata: ResourceMetadata,
    #[serde(flatten)]
    pub body: T,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ResourceMetadata {
    #[serde(rename = "self")]
    pub path: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigEntry {
    pub name: String,
    pub value: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateCluster {
    pub name: String,
    /// Kafka client keys, `bootstrap.servers` among them.
    #[serde(default)]
    pub configs: Vec<ConfigEntry>,
    /// A guard: refused when the brokers answer another id. Required when they aren't asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterRow {
    pub name: String,
    pub cluster_id: String,
    /// `ACTIVE`, `UNAVAILABLE`, or `FAILED` when another cluster answers at the bootstrap.
    pub state: String,
    pub state_message: Option<String>,
    /// Secrets are hidden, references to them are not.
    pub configs: Vec<ConfigEntry>,
    /// What was left out of a new cluster's configs, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateLink {
    /// A guard: refused when the source answers another id. Recorded when not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_cluster_id: Option<String>,
    #[serde(default)]
    pub configs: Vec<ConfigEntry>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LinkRow {
    pub link_name: String,
    pub cluster_link_id: String,
    /// Registered name; null when the link's own configs say where the source is.
    pub source_cluster: Option<String>,
    pub source_cluster_id: String,
    /// Registered name.
    pub destination_cluster: String,
    pub destination_cluster_id: String,
    pub topic_names: Vec<String>,
    pub link_state: String,
    pub link_error: String,
    pub link_error_message: Option<String>,
    /// The most urgent health of the link and its mirror topics. The values are those of a mirror topic.
    #[serde(default)]
    pub health: Option<String>,
    /// The cause of `health`. Null when it is `OK` or `OFF`.
    #[serde(default)]
    pub health_reason: Option<String>,
    /// The number of mirror topics with each health value, the most urgent first.
    #[serde(default)]
    pub health_counts: Vec<HealthCount>,
    pub tasks: Vec<TaskRow>,
    pub category_counts: Vec<CategoryCount>,
    /// What was left out of a new link's configs, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TaskRow {
    pub task_name: String,
    pub state: String,
    pub errors: Vec<ErrorRow>,
    /// What is to be known and isn't wrong, such as who is ahead of the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErrorRow {
    pub error_code: String,
    pub error_message: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct HealthCount {
    pub health: String,
    pub count: u64,
}

/// Mirror topics of a link by status.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CategoryCount {
    pub state_category: String,
    pub count: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LinkConfigRow {
    pub cluster_id: String,
    pub link_name: String,
    pub name: String,
    pub value: String,
    pub read_only: bool,
    pub sensitive: bool,
    /// `DYNAMIC_CLUSTER_LINK_CONFIG` where it was set, `DEFAULT_CONFIG` where it wasn't.
    pub source: String,
    pub synonyms: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum ConfigOperation {
    #[default]
    Set,
    /// Back to the default.
    Delete,
}

/// A change of one configuration key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigChange {
    pub name: String,
    /// Required with SET, left out with DELETE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// SET when left out.
    #[serde(default)]
    pub operation: ConfigOperation,
}

/// Changes that are made all together or not at all.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterConfigs {
    pub data: Vec<ConfigChange>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetConfig {
    pub value: String,
}

/// What was altered, as it is now.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlteredConfigs {
    pub kind: String,
    pub metadata: PageMetadata,
    pub data: Vec<Resource<LinkConfigRow>>,
    /// What was left out, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Changes of a registered cluster's client keys, made all together or not at all.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateCluster {
    pub configs: Vec<ConfigChange>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateMirror {
    pub source_topic_name: String,
    /// The source topic's name when not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_name: Option<String>,
    /// The destination's default when not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<i16>,
    /// Topic configs on top of the synced ones, and `mirror.start.offset.spec` in place of the link's. `retention.ms`,
    /// `retention.bytes`, `delete.retention.ms` and `min.compaction.lag.ms` replace the source's values for this mirror.
    #[serde(default)]
    pub configs: Vec<ConfigEntry>,
    /// Take a topic that is at the destination with records, once they are all found to be the source's. Until then the mirror is
    /// PENDING_MIRROR; if they aren't it is FAILED, and the topic as it was.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
}

/// What creating a mirror would do.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct MirrorPlanBody {
    pub link_name: String,
    pub destination_cluster: String,
    pub source_topic_name: String,
    pub mirror_topic_name: String,
    pub num_partitions: u32,
    pub replication_factor: Option<i16>,
    pub configs: Vec<ConfigEntry>,
    /// The synced and held configs that the destination refuses or ignores.
    #[serde(default)]
    pub configs_left_out: Vec<LeftOutConfig>,
    pub partitions: Vec<PlannedPartition>,
    /// Offsets before the first one that is mirrored, over all partitions: kept as offsets without records.
    pub offsets_to_fill: i64,
    /// About how long that takes.
    pub fill_seconds: u64,
    /// Of a compacted topic: how long it takes at most to keep the offsets that have no record any more.
    #[serde(default)]
    pub holes_seconds_max: u64,
    /// Offsets from there to the source's log end, over all partitions.
    pub offsets_to_mirror: i64,
    /// A destination topic is there already and would be used.
    pub adopts_existing: bool,
    /// Where that has records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adoption: Option<PlannedAdoption>,
}

/// Over all partitions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub struct PlannedAdoption {
    /// That both ends have.
    pub offsets_to_compare: i64,
    /// That the topic has and the source has deleted: nothing tells what they are, and the source's retention, which the
    /// topic gets, deletes them as well.
    pub offsets_unproven: i64,
    /// That the source has before the topic's log start: the mirror never gets them.
    pub offsets_missing: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PlannedPartition {
    pub partition: u32,
    pub source_start_offset: i64,
    pub source_end_offset: i64,
    /// The first one that is mirrored.
    pub first_offset: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct MirrorRow {
    pub link_name: String,
    /// Registered name.
    pub destination_cluster: String,
    pub mirror_topic_name: String,
    pub source_topic_name: String,
    pub num_partitions: u32,
    pub mirror_lags: Vec<LagRow>,
    pub mirror_status: String,
    /// `OK`, `OFF` or `WAITING` when nothing is wrong. Otherwise `DEGRADED`, `UNKNOWN`, `STALLED`, `PARKED`,
    /// `SOURCE_UNAVAILABLE`, `DESTINATION_UNAVAILABLE` or `FAILED`.
    #[serde(default)]
    pub health: Option<String>,
    /// The cause of `health`. Null when it is `OK` or `OFF`.
    #[serde(default)]
    pub health_reason: Option<String>,
    pub mirror_topic_error: String,
    pub mirror_topic_error_message: Option<String>,
    /// The error is its set-up's: nothing was mirrored, and there is nothing to fail over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub set_up_failed: bool,
    /// When it entered this status, milliseconds since 1970; of an ACTIVE one no earlier than the end of its link's last pause or outage.
    pub state_time_ms: i64,
    /// What couldn't be put right when it stopped; with `include_state_transition_errors` also each of its failures
    /// that is remembered. Newest first.
    pub mirror_state_transition_errors: Vec<TransitionErrorRow>,
    /// The result of the promotion or failover, once the mirror is STOPPED.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_result: Option<StopResult>,
    /// What a mirror that isn't ready yet, or is to stop, waits for; of a paused one, that its source has grown.
    pub waiting_for: Option<String>,
    /// While it is promoted to be reversed: the path of the mirror that its source becomes then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reversed_mirror: Option<String>,
    /// The synced and held configs that the mirror topic did not get, as of the last topic config sync. Null when that is
    /// not known, and once the mirror has stopped.
    #[serde(default)]
    pub configs_left_out: Option<Vec<LeftOutConfig>>,
    /// Retention limits that were set for this mirror and do not follow the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub config_overrides: Vec<ConfigEntry>,
    /// How offsets without a record are kept: `control`, `record`, `fail`. Those before the mirror's first record are
    /// filled and cut off, whatever it is.
    #[serde(default)]
    pub gap_fill: String,
    /// Of all partitions; null when one isn't known.
    #[serde(default)]
    pub gap_offsets_filled: Option<FilledOffsets>,
    /// Where look-ups of offsets by time differ from the source's, and why; null where they don't.
    #[serde(default)]
    pub timestamp_lookups: Option<String>,
    /// Which partitions may hold keys that are deleted at the source, and why; null where none does.
    #[serde(default)]
    pub missed_deletions: Option<String>,
    /// How many offsets of which partitions the source deleted before they were mirrored; null where none.
    #[serde(default)]
    pub lost_to_retention: Option<String>,
    /// Offsets that the mirror has deleted early while the source still has them.
    #[serde(default)]
    pub deleted_early: Vec<DeletedEarlyRow>,
    /// Records without a key that are left out because the topic is compacted.
    #[serde(default)]
    pub keyless_records_skipped: Vec<KeylessRecordsRow>,
    /// The source's brokers are older than topic ids (KIP-516): a topic that is made anew there is told by its log alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub source_without_topic_id: bool,
}

/// Offsets without a record that were filled since the nodes of their partitions started, by what fills them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilledOffsets {
    /// Filler records before the mirror's first record, which are cut off.
    pub prefix: u64,
    /// Control batches, which no consumer sees.
    pub control: u64,
    /// Empty records, which consumers see.
    pub record: u64,
}

/// A mirror that was forgotten, and what became of its topic.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedMirror {
    #[serde(flatten)]
    pub mirror: MirrorRow,
    pub topic_deleted: bool,
    /// Why the topic stays although its deletion was asked for, or may still be written to.
    pub error_code: Option<u32>,
    pub error_message: Option<String>,
}

/// One mirror partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LagRow {
    pub partition: u32,
    /// Null when not known, never 0.
    pub lag: Option<i64>,
    pub last_source_fetch_offset: Option<i64>,
    pub lag_ms: Option<i64>,
    /// As the source's end was when it answered last.
    #[serde(default)]
    pub last_known_lag: Option<i64>,
    /// When that was, RFC 3339.
    #[serde(default)]
    pub last_known_at: Option<String>,
    pub source_end_offset: Option<i64>,
    pub source_last_stable_offset: Option<i64>,
    pub mirror_end_offset: Option<i64>,
    /// Name of the node that runs it.
    pub node: Option<String>,
    pub state: String,
    /// The partition's health. The values are those of a mirror topic.
    #[serde(default)]
    pub health: Option<String>,
    /// The cause of `health`. Null when it is `OK` or `OFF`.
    #[serde(default)]
    pub health_reason: Option<String>,
    pub guarded: Option<bool>,
    /// Its node took it over without the one before having been seen to stop.
    #[serde(default)]
    pub unclean: bool,
    /// Up to which offset a missing prefix is being filled; null when none is.
    #[serde(default)]
    pub fills_to: Option<i64>,
    #[serde(default)]
    pub gap_offsets_filled: Option<FilledOffsets>,
    pub error: Option<String>,
    pub error_message: Option<String>,
    /// RFC 3339.
    pub since: Option<String>,
    /// RFC 3339.
    pub retry_at: Option<String>,
}

/// Which mirror topics to act on: names, or a pattern that must match the whole name.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterMirrors {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_names: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_name_pattern: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlterMirrorRow {
    pub mirror_topic_name: String,
    pub error_code: Option<u32>,
    pub error_message: Option<String>,
    /// Of a topic that is to be restored: where its partitions end, and ended as far as they were mirrored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_partitions: Option<Vec<DivergentPartition>>,
    /// Of a topic that is reversed or restored: the path of the mirror that its source becomes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reversed_mirror: Option<String>,
}
