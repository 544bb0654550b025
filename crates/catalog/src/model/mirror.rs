//! A mirror topic, its status and its producer identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::persistent::Shared;
use super::{Assignment, Failure, MirrorPartition, NodeId, TopicId};
use crate::adoption::ExistingTopicState;
use crate::events::History;
use crate::failback::{FailbackMode, FormerSource};
use crate::fillers::Fillers;
use crate::replaced_configs::ReplacedConfigs;
use crate::stop::Stop;
use crate::writers::Writers;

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

/// Shown instead of ACTIVE while a prefix is being filled or its trim is not durable yet.
const PENDING_SYNCHRONIZE: &str = "PENDING_SYNCHRONIZE";
/// Shown instead of PENDING_MIRROR while a former source topic is being set up for a reversal.
const PENDING_SETUP_FOR_RESTORE: &str = "PENDING_SETUP_FOR_RESTORE";
/// Shown instead of PENDING_MIRROR while a former source topic is being deleted and recreated for a restore.
const PENDING_RESTORE: &str = "PENDING_RESTORE";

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
    pub configs: Shared<BTreeMap<String, String>>,
    pub status: MirrorStatus,
    pub status_since_ms: i64,
    pub producer: Option<ProducerIdentity>,
    /// Set while the mirror is stopping and after it has stopped.
    pub stop: Option<Stop>,
    /// The partitions, indexed by partition number.
    pub partitions: Shared<Vec<MirrorPartition>>,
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
    /// The configs that were changed so that the destination's log cleaner removes fillers.
    pub replaced_configs: ReplacedConfigs,
    /// The observed risks. They no longer change once the mirror has stopped.
    pub risks: crate::risks::Risks,
    /// What the last check of the topic and its source has found.
    pub facts: Arc<crate::topic_checks::TopicFacts>,
    /// Whether the link's group offsets wait for this mirror.
    pub ordering: crate::ordering::MirrorOrdering,
    pub cut: crate::cuts::MirrorCut,
    /// This belongs to `cut.sealed`, whose layout is frozen.
    pub cut_outcomes: crate::cuts::TopicOutcomes,
    pub manager: crate::manager::MirrorManager,
    /// Set once the source has confirmed the deletion of its topic.
    pub source_deletion: Option<crate::deleted_topics::SourceDeletion>,
    pub preparation: Option<Arc<crate::preparation::Preparation>>,
    /// True until the mirror that a revert has created is set up. The link's operation holds the stopped one meanwhile.
    pub is_reverting: bool,
    /// `None` until the stop has recorded the offsets, which it may fail to do.
    pub offsets_at_stop: Option<Arc<crate::stop_offsets::StopOffsets>>,
    /// The [`AclRecord::as_of_ms`](crate::acls::AclRecord::as_of_ms) of the record that a failover has used. It is zero
    /// if no round had confirmed the record.
    pub acls_as_of_ms: Option<i64>,
    /// The log start that each partition of an [existing topic](Self::existing_topic) had when it became a mirror.
    pub kept_starts: Shared<BTreeMap<u32, i64>>,
    pub whereabouts: crate::whereabouts::Whereabouts,
    /// Set if the failback that created this mirror has skipped the history of diverged partitions.
    pub history_skip: Option<Arc<crate::history_skip::HistorySkip>>,
    /// Set if the latest promotion blocks the source topic once it is quiet.
    pub late_block: Option<crate::write_blocks::LateBlock>,
    /// True if a new cluster has replaced the source since the stop, so that nobody has deleted the missing source topic.
    pub has_rebuilt_source: bool,
    /// Set from a failover until its source responds again.
    pub return_block: Option<crate::write_blocks::ReturnBlock>,
    pub hiding: Option<crate::hiding::Hiding>,
    /// The highest known leader epoch of each source partition, from which `return_block` starts.
    pub source_epochs: Arc<[i32]>,
    pub delayed: Arc<crate::delay::Delayed>,
    pub transactions: crate::transactions::Transactions,
}

impl MirrorTopic {
    /// Returns the assignment whose epoch the commands of the mirror's manager name. It stays valid during a handover.
    ///
    /// A mirror has a manager from its placement until it stops. That is the link's manager. Until the link has one,
    /// it is the owner of partition 0, as the logs of older releases require.
    pub fn manager_assignment(&self) -> Option<&Assignment> {
        let first_owner = self.partitions.first()?.assignment.as_ref()?;
        Some(self.manager.assignment.as_ref().unwrap_or(first_owner))
    }

    /// Returns the node that may set up, sync and stop the mirror now. No node may until its link has a manager.
    pub fn managing_node(&self) -> Option<NodeId> {
        let has_manager = self.manager.assignment.is_some() && !self.manager.is_changing;
        if has_manager { Some(self.manager_assignment()?.node) } else { None }
    }

    pub fn is_managed_by(&self, node: NodeId) -> bool {
        self.managing_node() == Some(node)
    }

    /// Returns true if the mirror was created with a compact-only cleanup policy, so none of its records may
    /// be deleted.
    pub fn is_compact_only(&self) -> bool {
        self.configs.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete"))
    }

    /// Returns true for a repartition topic of Kafka Streams. It has no retention limit, so records disappear only
    /// when the application purges what it has consumed.
    pub fn is_repartition_topic(&self) -> bool {
        let is_unlimited = |key: &str| self.configs.get(key).is_none_or(|limit| limit == "-1");
        (self.source_topic.ends_with("-repartition") || self.has_join_topic_name())
            && is_unlimited("retention.ms")
            && is_unlimited("retention.bytes")
    }

    /// Returns true if the source topic is named like the repartition topic of a foreign-key join in Kafka Streams.
    pub fn has_join_topic_name(&self) -> bool {
        let Some(name) = self.source_topic.strip_suffix("-topic") else { return false };
        // A join without a name gets a number.
        let unnumbered = name.trim_end_matches(|c: char| c.is_ascii_digit());
        name.ends_with("-subscription-registration")
            || name.ends_with("-subscription-response")
            || unnumbered.ends_with("-SUBSCRIPTION-REGISTRATION-")
            || unnumbered.ends_with("-SUBSCRIPTION-RESPONSE-")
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

    /// Returns the partitions in which a replica may hold fillers of `gap.fill=cleaner`.
    pub fn fillers(&self) -> impl Iterator<Item = (usize, &Fillers)> {
        self.partitions.iter().enumerate().filter_map(|(index, p)| Some((index, p.fillers.as_ref()?)))
    }

    /// Returns the partitions whose leader may hold fillers, which consumers would read.
    pub fn leader_fillers(&self) -> impl Iterator<Item = (usize, &Fillers)> {
        self.fillers().filter(|(_, fillers)| fillers.is_on_leader())
    }

    /// Returns true if a promotion would have to wait for a prefix to be trimmed or for fillers to be cleaned.
    pub fn waits_for_filler_removal(&self) -> bool {
        self.leader_fillers().next().is_some()
            || self.partitions.iter().any(|p| p.prefix.is_some_and(|prefix| !prefix.settled))
    }

    /// Returns true if `gap.fill=cleaner` may have written fillers at any time.
    pub fn has_had_fillers(&self) -> bool {
        self.partitions.iter().any(|partition| partition.fillers_revision > 0)
    }

    /// Returns the status that the API and the CLI show.
    pub fn display_status(&self) -> &'static str {
        match self.status {
            MirrorStatus::Active if self.may_show_fillers() || self.may_be_hidden() => PENDING_SYNCHRONIZE,
            MirrorStatus::PendingMirror => match self.former_source.as_ref().map(|former| former.mode) {
                Some(FailbackMode::Reverse) => PENDING_SETUP_FOR_RESTORE,
                Some(FailbackMode::Restore) => PENDING_RESTORE,
                None => self.status.name(),
            },
            status => status.name(),
        }
    }

    /// Returns true if the source topic has no id, and a partition has failed in a way that a recreated topic causes.
    pub fn may_have_recreated_source(&self) -> bool {
        use crate::MirrorError::*;
        let signs = [
            SourceTopicMayBeDeleted,
            SourcePartitionsDecreased,
            UnexpectedTruncation,
            DestinationLogDiverged,
            RetentionGap,
        ];
        let mut failures = self.partitions.iter().filter_map(|partition| partition.failure.as_ref());
        self.source_topic_id.is_none() && failures.any(|failure| signs.contains(&failure.error))
    }

    /// Returns the failure of the lowest failed partition, which is shown as the failure of the topic.
    pub fn first_failure(&self) -> Option<(usize, &Failure)> {
        self.partitions.iter().enumerate().find_map(|(index, p)| p.failure.as_ref().map(|f| (index, f)))
    }
}
