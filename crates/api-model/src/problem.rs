//! One thing that is wrong. The crate `codes` rates and explains each kind.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! kinds {
    ($($kind:ident = $code:literal,)*) => {
        /// The kinds that tasks report are in the order of their severity, the worst first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $($kind,)*
        }

        impl ProblemKind {
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// Returns the name in the API, in metrics and in `lockstep explain`.
            pub fn code(self) -> &'static str {
                match self {
                    $(Self::$kind => $code,)*
                }
            }
        }
    };
}

kinds! {
    Stopped = "STOPPED",
    SourceUnavailable = "SOURCE_UNAVAILABLE",
    ClusterUnusable = "CLUSTER_UNUSABLE",
    LinkTaken = "LINK_TAKEN",
    TopicNotMirrored = "TOPIC_NOT_MIRRORED",
    ChainNotMirrored = "CHAIN_NOT_MIRRORED",
    UpstreamRisk = "UPSTREAM_RISK",
    ClientsMoved = "CLIENTS_MOVED",
    MirrorReturns = "MIRROR_RETURNS",
    OtherStandbyAhead = "OTHER_STANDBY_AHEAD",
    TopicSkipped = "TOPIC_SKIPPED",
    MirrorDeleted = "MIRROR_DELETED",
    MirrorNotReady = "MIRROR_NOT_READY",
    AwaitsPreparation = "AWAITS_PREPARATION",
    MirrorFailed = "MIRROR_FAILED",
    SourceTopicMissing = "SOURCE_TOPIC_MISSING",
    SourceTopicDeleted = "SOURCE_TOPIC_DELETED",
    SourceTopicRecreated = "SOURCE_TOPIC_RECREATED",
    DeletionDelayed = "DELETION_DELAYED",
    PossibleSuccessor = "POSSIBLE_SUCCESSOR",
    Paused = "PAUSED",
    AutoCreatePaused = "AUTO_CREATE_PAUSED",
    LogsDiverged = "LOGS_DIVERGED",
    RecordsMissing = "RECORDS_MISSING",
    RecordsSkipped = "RECORDS_SKIPPED",
    ForeignConfig = "FOREIGN_CONFIG",
    MissedDeletions = "MISSED_DELETIONS",
    ExtraPartitions = "EXTRA_PARTITIONS",
    MissingPartitions = "MISSING_PARTITIONS",
    FewerReplicas = "FEWER_REPLICAS",
    WritesDenied = "WRITES_DENIED",
    UnwritableConfig = "UNWRITABLE_CONFIG",
    NotAuthorized = "TASK_NOT_AUTHORIZED",
    Misconfigured = "TASK_MISCONFIGURED",
    TopicExists = "TOPIC_NAME_TAKEN",
    Failed = "SYNC_ERROR",
    AutoCreateFailed = "AUTO_CREATE_FAILED",
    GroupInUse = "GROUP_IN_USE",
    SyncWithoutFilters = "SYNC_WITHOUT_FILTERS",
    SyncOff = "SYNC_OFF",
    GroupActiveAtSource = "GROUP_ACTIVE_AT_SOURCE",
    GroupWithoutOffset = "GROUP_WITHOUT_OFFSET",
    GroupMovedForward = "GROUP_MOVED_FORWARD",
    GroupOffsetObsolete = "GROUP_OFFSET_OBSOLETE",
    GroupOffsetNotReverted = "GROUP_OFFSET_NOT_REVERTED",
    GroupNotSyncedBack = "GROUP_NOT_SYNCED_BACK",
    ShareGroupsNotSynced = "SHARE_GROUPS_NOT_SYNCED",
    ShareGroupRepeats = "SHARE_GROUP_REPEATS",
    StatefulApplication = "STATEFUL_APPLICATION",
    PossibleApplicationState = "POSSIBLE_APPLICATION_STATE",
    FillersReadable = "FILLERS_READABLE",
    HeldForReaders = "HELD_FOR_READERS",
    LateStart = "LATE_START",
    RepartitionPurged = "REPARTITION_PURGED",
    PurgesNotFollowed = "PURGES_NOT_FOLLOWED",
    RecoveryRecordNotWritten = "RECOVERY_RECORD_NOT_WRITTEN",
    NodeUnfit = "NODE_UNFIT",
    NotChecked = "NOT_CHECKED",
    LossNotChecked = "LOSS_NOT_CHECKED",
    TopicsHidden = "TOPICS_HIDDEN",
    GroupsHidden = "GROUPS_HIDDEN",
    Behind = "BEHIND",
    CrowdedOut = "CROWDED_OUT",
    RefusedConfig = "REFUSED_CONFIG",
    StepRefused = "STOP_STEP_REFUSED",
    StepPending = "STOP_STEP_PENDING",
    UncountedLoss = "UNCOUNTED_LOSS",
    StopRemark = "STOP_PROBLEM",
    ActiveAtSource = "ACTIVE_AT_SOURCE",
    OffsetsNotOrdered = "OFFSETS_NOT_ORDERED",
    StoppedWithoutOrder = "STOPPED_WITHOUT_ORDER",
    OffsetsOld = "OFFSETS_OLD",
    NotConsistent = "NOT_CONSISTENT",
    CutOld = "CUT_OLD",
    TransactionOpen = "TRANSACTION_OPEN",
    TransactionStuck = "TRANSACTION_STUCK",
    RecordsLeftOut = "RECORDS_LEFT_OUT",
    SchemaSyncFailed = "SCHEMA_SYNC_FAILED",
    SchemasNotSynced = "SCHEMAS_NOT_SYNCED",
    SchemaSyncAffectsStop = "SCHEMA_SYNC_AFFECTS_STOP",
    SchemaSyncOff = "SCHEMA_SYNC_OFF",
    NewestSchemasNotAwaited = "NEWEST_SCHEMAS_NOT_AWAITED",
    SchemaConflict = "SCHEMA_CONFLICT",
    SchemaDiffers = "SCHEMA_DIFFERS",
    SchemaMinorConflict = "SCHEMA_MINOR_CONFLICT",
    SchemaReleaseFailed = "SCHEMA_RELEASE_FAILED",
    SchemaRegistryNotWritable = "SCHEMA_REGISTRY_NOT_WRITABLE",
    OutdatedAcls = "OUTDATED_ACLS",
    AccessNotCopied = "ACCESS_NOT_COPIED",
    AccessLost = "ACCESS_LOST",
    MirrorWritable = "MIRROR_WRITABLE",
    StopNote = "STOP_NOTE",
    Remark = "TASK_REMARK",
}

impl ProblemKind {
    /// Returns the code in the task list, or `None` if that list shows the problem as a remark.
    pub fn error_code(self) -> Option<&'static str> {
        match self {
            Self::NotAuthorized => Some("AUTHORIZATION_ERROR"),
            Self::Misconfigured => Some("MISCONFIGURATION_ERROR"),
            Self::TopicExists => Some("TOPIC_EXISTS_ERROR"),
            Self::GroupInUse => Some("CONSUMER_GROUP_IN_USE_ERROR"),
            Self::ShareGroupsNotSynced | Self::PurgesNotFollowed | Self::Remark => None,
            _ => Some("INTERNAL_ERROR"),
        }
    }
}

impl Serialize for ProblemKind {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(self.code())
    }
}

/// A kind that only a later version knows counts as an error.
impl<'de> Deserialize<'de> for ProblemKind {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let code = String::deserialize(input)?;
        Ok(Self::ALL.iter().copied().find(|kind| kind.code() == code).unwrap_or(Self::Failed))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Link,
    Topic(Arc<str>),
    Group(Arc<str>),
    Acl(Arc<str>),
    Schema(Arc<str>),
    /// The subjects beyond the limit of a list. `all` includes the topics and the groups.
    Unlisted {
        all: u64,
        topics: u64,
        groups: u64,
    },
}

impl Subject {
    pub fn name(&self) -> Option<&Arc<str>> {
        match self {
            Self::Link | Self::Unlisted { .. } => None,
            Self::Topic(name) | Self::Group(name) | Self::Acl(name) | Self::Schema(name) => Some(name),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Problem {
    pub kind: ProblemKind,
    pub subject: Subject,
    /// The sentence for the operator.
    pub detail: String,
}

impl Problem {
    pub fn new(kind: ProblemKind, subject: Subject, detail: impl Into<String>) -> Self {
        Self { kind, subject, detail: detail.into() }
    }

    pub fn of_link(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self::new(kind, Subject::Link, detail)
    }

    pub fn of_topic(kind: ProblemKind, topic: &Arc<str>, detail: impl Into<String>) -> Self {
        Self::new(kind, Subject::Topic(topic.clone()), detail)
    }

    pub fn of_group(kind: ProblemKind, group: &str, detail: impl Into<String>) -> Self {
        Self::new(kind, Subject::Group(group.into()), detail)
    }

    pub fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }

    /// Returns true if the task list shows the problem as an error.
    pub fn is_error(&self) -> bool {
        self.kind.error_code().is_some()
    }

    /// Returns the detail, preceded by the subject's name.
    pub fn message(&self) -> String {
        match self.subject.name() {
            Some(name) => format!("'{name}': {}", self.detail),
            None => self.detail.clone(),
        }
    }

    /// Keeps the problems of the whole link, the worst `listed_max` other errors and as many remarks. The rest are
    /// counted by kind.
    pub fn limit(mut problems: Vec<Self>, listed_max: usize) -> Vec<Self> {
        problems.sort();
        problems.dedup_by(|one, other| one == other && !matches!(one.subject, Subject::Unlisted { .. }));
        let mut kept = Vec::new();
        let mut errors_left = listed_max;
        let mut remarks_left = listed_max;
        for of_kind in problems.chunk_by(|one, other| one.kind == other.kind) {
            let left = if of_kind[0].is_error() { &mut errors_left } else { &mut remarks_left };
            let general = of_kind.partition_point(|problem| problem.subject == Subject::Link);
            let named = of_kind.iter().filter(|problem| problem.subject.name().is_some()).count().min(*left);
            *left -= named;
            let (listed, unlisted) = of_kind.split_at(general + named);
            kept.extend_from_slice(listed);
            kept.extend(Self::count(unlisted));
        }
        kept
    }

    fn count(of_kind: &[Self]) -> Option<Self> {
        let kind = of_kind.first()?.kind;
        let mut all = 0;
        let mut topics = 0;
        let mut groups = 0;
        for problem in of_kind {
            if let Subject::Unlisted { all: more, topics: more_topics, groups: more_groups } = problem.subject
            {
                all += more;
                topics += more_topics;
                groups += more_groups;
            } else {
                all += 1;
                topics += u64::from(matches!(problem.subject, Subject::Topic(_)));
                groups += u64::from(matches!(problem.subject, Subject::Group(_)));
            }
        }
        let detail = match kind.error_code() {
            Some(code) => format!("and {all} more errors of the kind {code}"),
            None => format!("and {all} more remarks"),
        };
        Some(Self::new(kind, Subject::Unlisted { all, topics, groups }, detail))
    }
}
