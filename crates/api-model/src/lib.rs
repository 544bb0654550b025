//! The request and response bodies of the API, shared by the server and the CLI.
//!
//! Under `/kafka/v3`, names and structure follow Confluent's REST API v3. An unknown value is `null`, never a
//! placeholder number.
//!
//! A field that every response has is `required` in its schema, also if it can be null.

mod activity;
mod aspects;
mod clients;
mod doctor;
pub mod error;
mod events;
mod failback;
mod fleet;
mod forecasts;
mod gaps;
mod group_offsets;
mod kept_copies;
pub mod limits;
mod link_operations;
mod link_plan;
mod link_requests;
mod loss;
mod mirrors;
pub mod names;
mod omissions;
mod open_enum;
mod preparation;
mod problem;
mod protection;
mod recovery;
mod relays;
mod repair;
mod replay;
mod rescue;
mod schemas;
mod secret_keys;
mod selection;
pub mod states;
mod stop;
pub mod text;
mod topic_configs;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::states::{
    CapabilityState, ClusterState, ConfigSource, Health, LinkError, LinkState, MirrorStatus, TaskState,
};
pub use activity::{
    LagSum, LinkHistory, LinkLag, LinkLags, LinkSample, LinkTopics, NodeThrottle, TopicSummary,
    UnmirroredTopic, UnmirroredTopics,
};
pub use aspects::{Aspect, AspectState, Aspects};
pub use clients::{AclResource, ClientComparison, ClientDifference, ClientDifferenceKind};
pub use doctor::{AclGrant, DoctorReport, FailoverForecast, Finding, Readiness, Severity};
pub use events::{EventRow, TransitionErrorRow};
pub use failback::{
    DivergentPartition, DivergentRecords, RecordHeader, RecordRow, RestoreMirrors, TransactionOutcome,
    TruncatedPartition,
};
pub use fleet::{
    AssignmentRow, AuthorityRow, CreateJoinToken, FailedPaths, FailoverNodes, FleetBody, JoinTokenBody,
    LostMajority, NodeRow, Split,
};
pub use forecasts::{CopyProgress, FillForecast, TopicFill};
pub use gaps::{EstimatedGaps, FillersRow};
pub use group_offsets::{
    GroupOffsetRow, GroupOffsets, InStepOffsetRow, LateOffsetRow, LateOffsets, LateOutcome, ResetGroup,
    ResetResult, StoppedOffsetRow, SyncLateGroup,
};
pub use kept_copies::{ReplaceCopies, ReplacedCopies, ReplacedCopy};
pub use link_operations::{
    FailBackLink, LinkOperationRow, OperationKind, OperationState, OperationSummary, OutcomeGroup,
    PartitionEnd, PartitionHistory, PromoteLink, RevertLink, SharedWithWave, SkippedHistory, TopicDeletion,
    TopicEnds, TopicHistory, TopicOutcome, WrittenTopics,
};
pub use link_plan::{LinkPlan, PlannedMirror, TopicsWithReason};
pub use link_requests::{AlterConfigsRequest, CreateLinkRequest};
pub use loss::Loss;
pub use mirrors::{
    AlterMirrorRow, AlterMirrors, AlteredMirrors, CreateMirror, CreateMirrors, CreatedMirrorRow,
    CreatedMirrors, DeletedMirror, FilledOffsets, LagRow, MirrorPlanBody, MirrorRow, PlannedAdoption,
    PlannedPartition, TopicLayout,
};
pub use omissions::{DeletedEarlyRow, KeylessRecordsRow};
pub use preparation::{
    PreparationAction, PreparationRow, PreparationState, PreparationTopic, PrepareLink,
    UnpreparedPartitionRow,
};
pub use problem::{Problem, ProblemKind, Subject};
pub use protection::{Cut, Protection, ProtectionLevel, Risk, RiskSeverity};
pub use recovery::{RecoverLink, RecoveryPlan, RecoveryRecordRow, RecoveryRecords};
pub use relays::{CreateRelay, CreatedRelay, RelayProcess, RelayRow, RelayState};
pub use repair::{RepairPartitions, RepairedPartition, RepairedPartitions};
pub use replay::{
    DigestRecords, ExportedRecord, RecordDigest, RecordDigests, ReplayCounts, ReplayLimits, ReplayRecords,
    ReplayedRecords,
};
pub use rescue::{RescueLink, RescueRow, RescuedGroupRow, RescuedTopicRow};
pub use schemas::{SchemaConflictKind, SchemaConflictRow, SchemaSyncRow, SchemaSyncState};
pub use secret_keys::SecretKeyRow;
pub use selection::Selection;
pub use stop::{LeftOutRange, StopResult, UnfinishedStop};
pub use topic_configs::LeftOutConfig;

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErrorBody {
    /// The HTTP status, optionally followed by two digits that identify the error.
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
    /// The path and query of the next page. Null on the last page.
    #[schema(required = true)]
    pub next: Option<String>,
}

/// An object together with its kind and its API path.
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
    #[schema(pattern = "^[a-zA-Z0-9._-]{1,200}$")]
    pub name: String,
    /// The Kafka client configs, including `bootstrap.servers`.
    #[serde(default)]
    pub configs: Vec<ConfigEntry>,
    /// The expected Kafka cluster id. The request is rejected if the brokers report another id. Required if
    /// `validate_cluster` is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterRow {
    pub name: String,
    pub cluster_id: String,
    /// `ACTIVE`, `UNAVAILABLE`, or `FAILED` if the bootstrap servers belong to another cluster. `UNKNOWN` if
    /// the brokers were not contacted.
    pub state: ClusterState,
    #[schema(required = true)]
    pub state_message: Option<String>,
    /// The cluster's configs. Secrets are hidden, but references to secrets are shown.
    pub configs: Vec<ConfigEntry>,
    /// What the cluster can do. Empty if its brokers have never been asked.
    pub capabilities: Vec<CapabilityRow>,
    /// False if the cluster gets a trial before its first mirror. Null if its brokers have never been asked.
    #[schema(required = true)]
    pub looks_like_apache_kafka: Option<bool>,
    /// The time of the last trial, in milliseconds since the Unix epoch.
    #[schema(required = true)]
    pub trial_time_ms: Option<i64>,
    /// One warning for each config in the request that was ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// One capability of a Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CapabilityRow {
    pub name: String,
    /// `OFFERED` if the brokers have the requests, `CONFIRMED` if a trial has shown the behaviour, or `MISSING`.
    pub state: CapabilityState,
    /// For a missing capability, the evidence and the consequence.
    #[schema(required = true)]
    pub detail: Option<String>,
}

/// The part of [`CreateLinkRequest`] that the CLI sends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateLink {
    /// The expected Kafka cluster id of the source. The request is rejected if the source reports another id.
    /// If omitted, the reported id is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_cluster_id: Option<String>,
    #[serde(default)]
    pub configs: Vec<ConfigEntry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Selection>,
    /// Lets topics with a long fill wait until their directories on the brokers are prepared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prepare: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LinkRow {
    pub link_name: String,
    pub cluster_link_id: String,
    /// The source's registered name. Null if the link's own configs define the source.
    #[schema(required = true)]
    pub source_cluster: Option<String>,
    pub source_cluster_id: String,
    /// The same as `source_cluster_id`.
    pub remote_cluster_id: String,
    /// The destination's registered name.
    pub destination_cluster: String,
    pub destination_cluster_id: String,
    pub topic_names: Vec<String>,
    pub link_state: LinkState,
    pub link_error: LinkError,
    #[schema(required = true)]
    pub link_error_message: Option<String>,
    /// How well the link protects its topics.
    pub protection: Protection,
    /// The most urgent health of the link and its mirror topics. The values are those of a mirror topic.
    pub health: Health,
    /// The cause of `health`. Null when it is `OK` or `OFF`.
    #[schema(required = true)]
    pub health_reason: Option<String>,
    /// The number of mirror topics with each health value, the most urgent first.
    pub health_counts: Vec<HealthCount>,
    pub tasks: Vec<TaskRow>,
    pub category_counts: Vec<CategoryCount>,
    /// The progress of the first copy.
    pub copy_progress: CopyProgress,
    /// The name of the node that sets up, syncs and stops the link's mirrors. It is absent while the link has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manager: Option<String>,
    /// The latest failover, promotion or failback of the whole link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationSummary>,
    /// The end of the last failover or promotion, such as a drill. It stays after a revert or the way home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub last_switch: Option<Box<EventRow>>,
    /// True if an operation on the whole link has ended auto-create, whatever the link's configs say.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto_create_ended: bool,
    /// How long the mirrors keep what the source deletes early. It is absent until every node knows the delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_delay_ms: Option<i64>,
    /// The state of the link's running or latest rescue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescue_state: Option<OperationState>,
    /// True if links with prefixes lead both ways between the link's clusters, directly or around a ring. Clients then
    /// write in both, an outage needs no failover, and the way back from a stop is a revert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub active_active: bool,
    /// The links that mirror some of the same topics from the same source to other clusters. Only one of them should be
    /// failed over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_standbys: Vec<String>,
    /// In the response to a creation, the configs that the request's `selection` has set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selected_configs: Vec<ConfigEntry>,
    /// In the response to a creation that has a `selection` or is a dry run, what auto-create does with each topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<LinkPlan>,
    /// Warnings about the request, such as ignored configs or the effects of a forced deletion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TaskRow {
    pub task_name: String,
    pub state: TaskState,
    pub errors: Vec<ErrorRow>,
    /// Notices that are not errors, such as consumer groups that are ahead of the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErrorRow {
    pub error_code: String,
    pub error_message: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct HealthCount {
    pub health: Health,
    pub count: u64,
}

/// The number of a link's mirror topics that have one status.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CategoryCount {
    pub state_category: MirrorStatus,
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
    /// True if the key was not set.
    pub is_default: bool,
    /// The same as `read_only`.
    pub is_read_only: bool,
    /// The same as `sensitive`.
    pub is_sensitive: bool,
    /// `DYNAMIC_CLUSTER_LINK_CONFIG` if the key was set, and `DEFAULT_CONFIG` otherwise.
    pub source: ConfigSource,
    pub synonyms: Vec<String>,
    /// Present if this reverse link has the value from its original, and no operator has set the key on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited: Option<InheritedConfig>,
}

/// The origin of a config that a reverse link has from its original.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct InheritedConfig {
    /// The name of the original link. It is absent if that link was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_name: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum ConfigOperation {
    #[default]
    Set,
    /// Resets the key to its default.
    Delete,
}

/// A change to one configuration key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigChange {
    pub name: String,
    /// The new value. It is required for SET and must be omitted for DELETE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The operation. The default is SET.
    #[serde(default, deserialize_with = "operation_or_default")]
    #[schema(value_type = Option<ConfigOperation>)]
    pub operation: ConfigOperation,
}

fn operation_or_default<'de, D: serde::Deserializer<'de>>(input: D) -> Result<ConfigOperation, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

impl ConfigChange {
    /// Returns the key's name and its new value. The value of a deletion is empty.
    pub fn name_and_value(&self) -> (&str, &str) {
        (&self.name, self.value.as_deref().unwrap_or_default())
    }
}

/// The part of [`AlterConfigsRequest`] that the CLI sends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AlterConfigs {
    pub data: Vec<ConfigChange>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Selection>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetConfig {
    pub value: String,
}

/// The altered configs with their new values.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlteredConfigs {
    pub kind: String,
    pub metadata: PageMetadata,
    pub data: Vec<Resource<LinkConfigRow>>,
    /// One warning for each ignored config. With `validate_only`, also a preview of the effect of changed ACL
    /// sync keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Changes to a registered cluster's configs, which are applied atomically.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateCluster {
    pub configs: Vec<ConfigChange>,
    /// Accepts the new Kafka cluster id of a rebuilt source, so that a failback can fill it. `configs` may then be empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebuilt: bool,
}
