//! The data that the fleet replicates. The rules for changing it are in [`crate::apply`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::AclRecord;
use crate::adoption::ExistingTopicState;
use crate::events::{Events, History};
use crate::fail_back::{FailbackMode, FormerSource};
use crate::fill::Fill;
use crate::fleet::{Fleet, Node};
use crate::stop::Stop;
use crate::writers::Writers;

/// The Raft id of a node, generated at random at its first start. The node's name is only a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A link's id: 22 characters of URL-safe base64, the format of Kafka's own ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LinkId(pub Arc<str>);

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Kafka's topic id (KIP-516). It is all zeros if the broker does not support topic ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    pub const NONE: TopicId = TopicId([0; 16]);

    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    /// Returns true unless both ids are known and differ. A missing id cannot prove that the topic was
    /// recreated.
    pub fn may_match(&self, reported: &[u8; 16]) -> bool {
        self.is_none() || Self(*reported).is_none() || self.0 == *reported
    }
}

/// Identifies a mirror topic by its link and its name at the destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MirrorKey {
    pub link: LinkId,
    pub topic: Arc<str>,
}

/// The replicated state. Large values are behind an `Arc`, so publishing the catalog after each log entry
/// copies only pointers. [`crate::codec`] defines the encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub nodes: BTreeMap<NodeId, Node>,
    /// The clusters, by registered name.
    pub clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub links: BTreeMap<LinkId, Arc<Link>>,
    pub fleet: Fleet,
    /// For each link, the source topics whose mirrors were deleted while it was configured for auto-creation.
    /// The link does not auto-create these mirrors again.
    pub deleted_mirrors: BTreeMap<LinkId, Arc<BTreeSet<Arc<str>>>>,
    /// The ACL sync state of each link that has any.
    pub acls: BTreeMap<LinkId, Arc<AclRecord>>,
    pub events: Arc<Events>,
    pub positions: Arc<crate::positions::SavedPositions>,
}

/// A registered Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub name: Arc<str>,
    /// The Kafka cluster id. A bootstrap server that later reports a different id is rejected.
    pub cluster_id: Arc<str>,
    /// The Kafka client configs, as the user gave them. References to secrets are not resolved here.
    pub configs: BTreeMap<String, String>,
}

impl Cluster {
    /// The config key that limits the number of links with this cluster as their destination.
    pub const LINKS_MAX_KEY: &str = "cluster.links.max";
    pub const LINKS_MAX_DEFAULT: usize = 10;

    /// Returns the limit on links to this cluster. The value was validated when it was set.
    pub fn links_max(&self) -> usize {
        let set = self.configs.get(Self::LINKS_MAX_KEY).and_then(|value| value.trim().parse().ok());
        set.unwrap_or(Self::LINKS_MAX_DEFAULT)
    }
}

/// A named connection from a source cluster to a destination cluster. Its name is unique per destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub id: LinkId,
    pub name: Arc<str>,
    /// The registered name of the destination cluster.
    pub destination: Arc<str>,
    /// The registered name of the source cluster. `None` if `configs` holds the source's client configs.
    pub source: Option<Arc<str>>,
    pub source_cluster_id: Arc<str>,
    pub destination_cluster_id: Arc<str>,
    pub configs: BTreeMap<String, String>,
    /// The mirror topics, by their name at the destination.
    pub mirrors: BTreeMap<Arc<str>, Arc<MirrorTopic>>,
}

impl Link {
    /// The config key that pauses a whole link.
    pub const PAUSED_KEY: &str = "cluster.link.paused";

    /// The config key that enables the automatic creation of mirrors.
    pub const AUTO_CREATE_KEY: &str = "auto.create.mirror.topics.enable";
    /// The config key that selects the topics to mirror automatically.
    pub const AUTO_CREATE_FILTERS_KEY: &str = "auto.create.mirror.topics.filters";
    /// The config key that enables the ACL sync.
    pub const ACL_SYNC_KEY: &str = "acl.sync.enable";
    /// The config key that marks a link as one half of a bidirectional pair.
    pub const MODE_KEY: &str = "link.mode";
    pub const MODES: [&str; 2] = ["DESTINATION", "BIDIRECTIONAL"];
    /// The config key for the prefix of the link's mirror topic names.
    pub const PREFIX_KEY: &str = "cluster.link.prefix";
    /// The config key that applies the same prefix to consumer group ids.
    pub const GROUP_PREFIX_KEY: &str = "consumer.group.prefix.enable";

    /// Returns the prefix that a link with these configs adds to group ids at the destination.
    pub fn group_prefix(configs: &BTreeMap<String, String>) -> &str {
        let prefix = configs.get(Self::PREFIX_KEY).filter(|_| is_enabled(configs, Self::GROUP_PREFIX_KEY));
        prefix.map_or("", |value| value.trim())
    }

    pub fn auto_creates_mirrors(&self) -> bool {
        is_enabled(&self.configs, Self::AUTO_CREATE_KEY)
    }

    /// Returns the default name for the mirror of a source topic.
    pub fn mirror_name(&self, source_topic: &str) -> String {
        format!("{}{source_topic}", self.prefix())
    }

    pub fn prefix(&self) -> &str {
        self.configs.get(Self::PREFIX_KEY).map_or("", |value| value.trim())
    }

    /// Returns true if the link is paused. A paused link mirrors and syncs nothing, whatever the status of
    /// its mirrors.
    pub fn is_paused(&self) -> bool {
        Self::is_paused_by(&self.configs)
    }

    pub(crate) fn is_paused_by(configs: &BTreeMap<String, String>) -> bool {
        is_enabled(configs, Self::PAUSED_KEY)
    }

    /// Returns true if the mirror's healthy partitions should be running now.
    pub fn is_mirroring(&self, mirror: &MirrorTopic) -> bool {
        !self.is_paused() && mirror.is_mirrored()
    }
}

pub(crate) fn is_enabled(configs: &BTreeMap<String, String>, key: &str) -> bool {
    configs.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The stored status of a mirror topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStatus {
    /// The mirror was accepted, but its destination topic or producer identity does not exist yet.
    #[default]
    PendingMirror,
    Active,
    Paused,
    /// At least one partition has failed. The other partitions keep running.
    Failed,
    /// The mirror is catching up for a promotion, or is being fenced. [`MirrorTopic::stop`] has the details.
    PendingStopped,
    /// Mirroring has ended. The topic is an ordinary topic, and Lockstep no longer writes to it.
    Stopped,
}

/// Shown instead of ACTIVE while a prefix is being filled or its trim is not durable yet.
const PENDING_SYNCHRONIZE: &str = "PENDING_SYNCHRONIZE";
/// Shown instead of PENDING_MIRROR while a former source topic is being set up for a reversal.
const PENDING_SETUP_FOR_RESTORE: &str = "PENDING_SETUP_FOR_RESTORE";
/// Shown instead of PENDING_MIRROR while a former source topic is being deleted and recreated for a restore.
const PENDING_RESTORE: &str = "PENDING_RESTORE";

impl MirrorStatus {
    pub fn name(self) -> &'static str {
        match self {
            Self::PendingMirror => "PENDING_MIRROR",
            Self::Active => "ACTIVE",
            Self::Paused => "PAUSED",
            Self::Failed => "FAILED",
            Self::PendingStopped => "PENDING_STOPPED",
            Self::Stopped => "STOPPED",
        }
    }
}

/// The reason why a mirror or one of its partitions failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MirrorError {
    SourceTopicMayBeDeleted,
    SourceTopicIdChanged,
    SourcePartitionsDecreased,
    UnexpectedTruncation,
    UnsupportedMessageFormat,
    RecordTooLarge,
    ForeignWrite,
    DestinationTopicChanged,
    DestinationLogDiverged,
    RetentionGap,
    GapFillRefused,
    AuthorizationError,
    IllegalState,
    Unknown,
}

impl MirrorError {
    pub const ALL: [Self; 14] = [
        Self::SourceTopicMayBeDeleted,
        Self::SourceTopicIdChanged,
        Self::SourcePartitionsDecreased,
        Self::UnexpectedTruncation,
        Self::UnsupportedMessageFormat,
        Self::RecordTooLarge,
        Self::ForeignWrite,
        Self::DestinationTopicChanged,
        Self::DestinationLogDiverged,
        Self::RetentionGap,
        Self::GapFillRefused,
        Self::AuthorizationError,
        Self::IllegalState,
        Self::Unknown,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::SourceTopicMayBeDeleted => "SOURCE_TOPIC_MAY_BE_DELETED",
            Self::SourceTopicIdChanged => "SOURCE_TOPIC_ID_CHANGED",
            Self::SourcePartitionsDecreased => "SOURCE_PARTITIONS_DECREASED",
            Self::UnexpectedTruncation => "UNEXPECTED_TRUNCATION",
            Self::UnsupportedMessageFormat => "UNSUPPORTED_MESSAGE_FORMAT",
            Self::RecordTooLarge => "RECORD_TOO_LARGE",
            Self::ForeignWrite => "FOREIGN_WRITE",
            Self::DestinationTopicChanged => "DESTINATION_TOPIC_CHANGED",
            Self::DestinationLogDiverged => "DESTINATION_LOG_DIVERGED",
            Self::RetentionGap => "RETENTION_GAP",
            Self::GapFillRefused => "GAP_FILL_REFUSED",
            Self::AuthorizationError => "AUTHORIZATION_ERROR",
            Self::IllegalState => "ILLEGAL_STATE",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// The error that stopped one mirror partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub error: MirrorError,
    /// The first offset that was not mirrored, or the offset of the first foreign write.
    pub offset: i64,
    pub message: String,
    pub at_ms: i64,
}

/// The producer id and epoch of every batch in a mirror topic, fixed for the life of the mirror. They come
/// from `InitProducerId` with a transactional id, so no later client can be given the same identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdentity {
    pub producer_id: i64,
    pub producer_epoch: i16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    pub name: Arc<str>,
    pub source_topic: Arc<str>,
    /// The source topic's id when the mirror was created. [`TopicId::NONE`] if the source has no topic ids.
    pub source_topic_id: TopicId,
    /// Set once the destination topic has been created or adopted.
    pub destination_topic_id: TopicId,
    pub replication_factor: Option<i16>,
    /// The configs that the user set at creation. They apply on top of the synced configs.
    pub configs: BTreeMap<String, String>,
    pub status: MirrorStatus,
    pub status_since_ms: i64,
    pub producer: Option<ProducerIdentity>,
    /// Set while the mirror is stopping and after it has stopped.
    pub stop: Option<Stop>,
    /// The partitions, indexed by partition number.
    pub partitions: Vec<MirrorPartition>,
    /// The recent status changes.
    pub history: History,
    /// Set if a failback created this mirror.
    pub former_source: Option<Arc<FormerSource>>,
    /// Set if the topic already held records, which must be verified against the source first.
    pub adopted: Option<Arc<ExistingTopicState>>,
    /// The source topic's last known values of the configs that Lockstep overrides while mirroring.
    pub overridden_source_configs: BTreeMap<String, String>,
    /// The nodes that may write to the topic.
    pub writers: Writers,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPartition {
    pub assignment: Option<Assignment>,
    pub failure: Option<Failure>,
    /// Set if the source's log started above offset zero when mirroring began.
    pub prefix: Option<Prefix>,
    /// Set before the first control batch is written into a gap.
    pub fill: Option<Fill>,
    /// Set once the partition may hold keys that were deleted at the source.
    pub missed_deletions: Option<MissedDeletions>,
    /// Set once the source has deleted records before they were mirrored.
    pub lost: Option<LostOffsets>,
    /// Where the mirror diverged from its source. Set when the partition fails with a truncation or
    /// divergence error, and cleared when a later check finds that the logs match.
    pub divergence: Option<Divergence>,
    /// Set once the partition has lagged for a long time, so that its next owner can compute the lag in time.
    pub lag_history: Option<Arc<[WatermarkSample]>>,
    /// Recorded when the source stops responding, and at a failover.
    pub last_seen: Option<SourceObservation>,
    /// Set once a record without a key was left out.
    pub keyless: Option<KeylessRecords>,
    /// Set while the source has records that the mirror deleted early.
    pub deleted_early: Option<EarlyDeletion>,
}

/// Offsets `from..to` that the mirror has deleted and the source still has, although no retention limit was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyDeletion {
    pub from: i64,
    pub to: i64,
}

/// The state of a source partition, as last observed by the owner of its mirror partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceObservation {
    pub high_watermark: i64,
    /// The time of the source's last response, in milliseconds since 1970.
    pub at_ms: i64,
    /// The mirror's log end when the observation was recorded.
    pub mirror_end: i64,
    /// True if `mirror_end` lies inside a committed source transaction. `None` if the owner did not know.
    pub in_transaction: Option<bool>,
}

impl SourceObservation {
    /// Returns whether this observation is newer than `other`. Offsets decide first, because the clocks of nodes differ.
    pub fn supersedes(&self, other: &Self) -> bool {
        let order = |seen: &Self| (seen.mirror_end, seen.high_watermark, seen.at_ms);
        order(self) > order(other)
    }
}

/// Records without a key that a compacted mirror topic could not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeylessRecords {
    pub count: u64,
    /// The last offset that the count covers.
    pub last: i64,
}

/// The high watermark of a source partition at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatermarkSample {
    /// The high watermark.
    pub end: i64,
    /// The time of the sample, in milliseconds since 1970.
    pub at_ms: i64,
}

/// The offset from which a mirror partition differs from its source. Nothing is appended while the logs
/// differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    pub error: MirrorError,
    pub offset: i64,
}

impl Divergence {
    /// Returns the divergence that a failure reports, or `None` for any other kind of failure.
    pub(crate) fn from_failure(failure: &Failure) -> Option<Self> {
        let Failure { error, offset, .. } = *failure;
        matches!(error, MirrorError::UnexpectedTruncation | MirrorError::DestinationLogDiverged)
            .then_some(Self { error, offset })
    }
}

/// The offsets that the source deleted before they were mirrored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostOffsets {
    /// The total number of lost offsets.
    pub count: u64,
    /// The highest lost offset.
    pub last: i64,
    /// The time at which the latest loss was detected.
    pub at_ms: i64,
}

/// A gap that may have held tombstones. The source's log cleaner keeps a tombstone for `delete.retention.ms`.
/// A mirror that lags by more than that finds a gap instead, and keeps the records that the tombstone should
/// have deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedDeletions {
    /// The first offset of the first such gap.
    pub offset: i64,
    /// The mirror's lag when it reached the gap.
    pub behind_ms: i64,
    /// The source topic's `delete.retention.ms` at that time.
    pub delete_retention_ms: i64,
    pub at_ms: i64,
}

/// The offsets below the source's log start. The mirror fills them with filler records and then trims them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prefix {
    /// The intended log start offset of the mirror. Everything below it is filler. The trim is repeated until
    /// the destination's brokers have made it durable.
    pub log_start: i64,
    /// True once the trim has lasted longer than the brokers' checkpoint interval.
    pub settled: bool,
}

/// The owner of a mirror partition. Assignment epochs only rise (CT-2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub node: NodeId,
    pub epoch: u64,
    /// True if the previous owner may still have requests in flight, because it did not confirm a clean stop.
    pub unclean: bool,
}

impl Link {
    pub fn key(&self, topic: &Arc<str>) -> MirrorKey {
        MirrorKey { link: self.id.clone(), topic: topic.clone() }
    }
}

impl MirrorTopic {
    /// Returns the assignment of partition 0, whose owner manages the topic.
    pub fn first_assignment(&self) -> Option<&Assignment> {
        self.partitions.first()?.assignment.as_ref()
    }

    pub fn is_managed_by(&self, node: NodeId) -> bool {
        self.first_assignment().is_some_and(|assignment| assignment.node == node)
    }

    /// Returns true if the mirror was created with a compact-only cleanup policy, so none of its records may
    /// be deleted.
    pub fn is_compact_only(&self) -> bool {
        self.configs.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete"))
    }

    /// Returns true once the stop is final, so that no more records may be appended.
    pub fn is_fenced(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.fenced_at_ms.is_some())
    }

    /// Returns true if the mirror's status allows its healthy partitions to run.
    pub fn is_mirrored(&self) -> bool {
        match self.status {
            MirrorStatus::Active | MirrorStatus::Failed => self.producer.is_some(),
            MirrorStatus::PendingStopped => !self.is_fenced(),
            MirrorStatus::PendingMirror | MirrorStatus::Paused | MirrorStatus::Stopped => false,
        }
    }

    /// Returns the offset at which mirroring of a partition started. The partition never held a source record
    /// below it.
    pub fn start_offset(&self, partition: usize) -> i64 {
        let prefix = self.partitions.get(partition).and_then(|partition| partition.prefix);
        prefix.map_or(0, |prefix| prefix.log_start)
    }

    /// Returns the status that the API and the CLI show.
    pub fn display_status(&self) -> &'static str {
        let unsettled = |p: &MirrorPartition| p.prefix.is_some_and(|prefix| !prefix.settled);
        match self.status {
            MirrorStatus::Active if self.partitions.iter().any(unsettled) => PENDING_SYNCHRONIZE,
            MirrorStatus::PendingMirror => match self.former_source.as_ref().map(|former| former.mode) {
                Some(FailbackMode::Reverse) => PENDING_SETUP_FOR_RESTORE,
                Some(FailbackMode::Restore) => PENDING_RESTORE,
                None => self.status.name(),
            },
            status => status.name(),
        }
    }

    /// Returns the failure of the lowest failed partition, which is shown as the failure of the topic.
    pub fn first_failure(&self) -> Option<(usize, &Failure)> {
        self.partitions.iter().enumerate().find_map(|(index, p)| p.failure.as_ref().map(|f| (index, f)))
    }
}

impl Catalog {
    /// Returns the links with this name. There can be one per destination.
    pub fn links_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Link>> {
        self.links.values().filter(move |link| &*link.name == name)
    }

    /// Returns the link with this name on a destination, which is given by registered name or Kafka cluster
    /// id.
    pub fn link_on(&self, destination: &str, name: &str) -> Option<&Arc<Link>> {
        self.links.values().find(|l| {
            &*l.name == name && (&*l.destination == destination || &*l.destination_cluster_id == destination)
        })
    }

    /// Returns the cluster with this registered name or Kafka cluster id.
    pub fn cluster(&self, name_or_id: &str) -> Option<&Arc<Cluster>> {
        self.clusters
            .get(name_or_id)
            .or_else(|| self.clusters.values().find(|cluster| &*cluster.cluster_id == name_or_id))
    }

    pub fn mirror(&self, key: &MirrorKey) -> Option<&Arc<MirrorTopic>> {
        self.links.get(&key.link)?.mirrors.get(&key.topic)
    }
}
