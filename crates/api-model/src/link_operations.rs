//! The bodies for the failover, promotion and failback of a whole link.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::open_enum::open_enums;
use crate::{ClientComparison, DivergentPartition, FillForecast, Protection};

open_enums! {
    /// An operation on a whole link.
    OperationKind {
        Failover = "FAILOVER",
        Promotion = "PROMOTION",
        Failback = "FAILBACK",
        Revert = "REVERT",
    }

    /// A dry run is `PLANNED` or `REFUSED`. `FAILED` means that the operation has ended and left a topic undone.
    OperationState {
        Planned = "PLANNED",
        Refused = "REFUSED",
        Running = "RUNNING",
        Done = "DONE",
        Failed = "FAILED",
        Cancelled = "CANCELLED",
    }

    /// What an operation has done with a topic or, in a dry run, would do. `LOST` is a topic of which the destination
    /// has no record. `MIRRORED` is a new topic that a failback copies to the former source. `EMPTIED` is the
    /// outcome of `skip_history`.
    TopicOutcome {
        Stopped = "STOPPED",
        Reversed = "REVERSED",
        Resumed = "RESUMED",
        Restored = "RESTORED",
        Emptied = "EMPTIED",
        Mirrored = "MIRRORED",
        Unchanged = "UNCHANGED",
        Pending = "PENDING",
        Lost = "LOST",
        Conflict = "CONFLICT",
        Failed = "FAILED",
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PromoteLink {
    /// Promotes one wave: the mirrors whose source topics match these names, in which `*` and `?` are wildcards. The
    /// link goes on for the other topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub topics: Option<Vec<String>>,
    /// `true` denies all writes to the source topics first, and `false` never does. By default, the link's
    /// `promotion.block.writes` denies them once the topics are quiet. The DENY stays after the promotion, unless `reverse`
    /// is set. The reverse link then gets `mirror.read.only=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub block_writes: Option<bool>,
    /// With `block_writes`, cancels the promotion if no stop is final after this time, from 15 seconds to 24 hours.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block_timeout_ms: Option<u64>,
    /// Makes the source follow the destination afterwards.
    pub reverse: bool,
    /// With `reverse`, the name of the reverse link. It is created if it is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub back_link: Option<String>,
    /// Cancels the promotion, and removes its DENY from the topics that have not stopped.
    pub cancel: bool,
    /// Topics to leave out this once, by their names in the plan. Each has no mirror, or a stopped one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skip_topics: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FailBackLink {
    /// By default, the failback denies all writes to the topics that it deletes or empties, or else requires that they are
    /// quiet for ten seconds. `false` only does the latter. `true` denies writes to all of the former source's topics at
    /// once, and gives the reverse link `mirror.read.only=true`. A block waits up to 90 seconds for open transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub block_writes: Option<bool>,
    /// Returns the plan behind the write block instead of starting, so that an export is complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub block_only: bool,
    /// Only lifts the write block of a failback or restore that has not started.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancel: bool,
    /// Globs for the topics to create again although the former source has deleted them, by their names in the plan.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revive_topics: Vec<String>,
    /// The name of the reverse link. It is created if it is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub back_link: Option<String>,
    /// Lets topics with a long fill wait until their directories on the brokers are prepared.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prepare: bool,
    /// Empties the diverged partitions of the former source and mirrors them from their ends, instead of deleting their
    /// topics and copying them again. Their older records then exist only at the link's destination.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skip_history: bool,
    /// Allows the deletion of all records that only the former source holds.
    pub discard: bool,
    /// Topics to leave out this once, by their names in the plan. Each has no mirror, or a stopped one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skip_topics: Vec<String>,
    /// Allows the deletion of the records that a dry run has counted. It maps each mirror topic in `deletions` to the
    /// `[log_start_offset, mirrored_start_offset, mirrored_end_offset, log_end_offset]` of each partition. The request
    /// is refused if a log end has changed, or if only the former source now holds an offset that was not counted.
    #[schema(value_type = BTreeMap<String, Vec<Vec<i64>>>)]
    pub counted_offsets: BTreeMap<String, Vec<[i64; 4]>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RevertLink {
    /// Globs for the names at the source. By default, all stopped mirrors are reverted, except those that were promoted
    /// in a wave or before the failover.
    pub topics: Vec<String>,
    /// Stopped mirrors to leave out this once, by their names in the plan.
    pub skip_topics: Vec<String>,
    /// Lets topics with a long fill wait until their directories on the brokers are prepared.
    pub prepare: bool,
    /// Returns the plan behind the write block of the topics to delete instead of starting, so that an export is complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub block_only: bool,
    /// Only lifts the write block of a revert that has not started.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancel: bool,
    /// Allows the deletion of all records that only the destination holds.
    pub discard: bool,
    /// Allows the deletion of the records that a dry run has counted, as in `FailBackLink`.
    #[schema(value_type = BTreeMap<String, Vec<Vec<i64>>>)]
    pub counted_offsets: BTreeMap<String, Vec<[i64; 4]>>,
}

/// The mirror topics that have grown in each cluster since their stop. If the source did not respond to the stop, its
/// list also has the topics that lagged then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WrittenTopics {
    pub source: Vec<String>,
    pub destination: Vec<String>,
}

/// The records that a failback with `skip_history` leaves in the cluster to which the clients had moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SkippedHistory {
    pub topics: Vec<TopicHistory>,
    /// An estimate of the bytes that the failback copies for these topics. It is absent if their sizes are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_to_copy: Option<u64>,
    /// The bytes that a restore of these topics would copy instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_of_restore: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicHistory {
    /// The name in the cluster that keeps the records.
    pub topic: String,
    /// The number of offsets that only this cluster has.
    pub offsets: i64,
    /// In the plan of a failback, the time from which `retention.ms` keeps none of them, in RFC 3339 format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The emptied partitions.
    pub partitions: Vec<PartitionHistory>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionHistory {
    pub partition: u32,
    /// The first offset that stays behind. It equals `end_offset` if none does.
    pub start_offset: i64,
    /// The offset at which the mirror starts.
    pub end_offset: i64,
}

/// The plan, progress or result of an operation on a whole link.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct LinkOperationRow {
    pub operation: OperationSummary,
    /// The link's source, which the clients leave at a stop. A failback deletes topics only there.
    pub source_cluster: String,
    /// The link's destination. A revert deletes topics only there.
    pub destination_cluster: String,
    /// What the whole operation waits for.
    #[schema(required = true)]
    pub waiting_for: Option<String>,
    pub topics_total: u64,
    pub topics_pending: u64,
    /// While a failover or promotion runs, sentences that say which topics have stopped and whether they are writable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub stop_notice: Option<String>,
    /// True if every pending topic waits for the preparation of the reverse link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_preparation: bool,
    /// The topics, grouped by outcome. Those that need attention come last.
    pub outcomes: Vec<OutcomeGroup>,
    /// In the dry run of a failback or revert, the topics with records that only the overwritten cluster holds.
    pub deletions: Vec<TopicDeletion>,
    /// In the dry run of a failback or revert, the topics that get a write block in the overwritten cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_topics: Vec<String>,
    /// Present once a failover or promotion has ended. It lacks the topics that have not stopped, and deleted mirrors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ends: Option<Vec<TopicEnds>>,
    /// Present in the plan of a failback or revert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub written_since_stop: Option<WrittenTopics>,
    /// Present in a plan that fills offsets for a second or longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub fill: Option<FillForecast>,
    /// Present in the plan of a failback that empties partitions, and in the plan of their later promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub skipped_history: Option<SkippedHistory>,
    /// The loss and the risks of a failover or promotion.
    #[schema(value_type = Option<Protection>, required = true)]
    pub protection: Option<Protection>,
    /// In the plan of a failover or promotion, what clients would find different. `warnings` sums it up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub clients: Option<ClientComparison>,
    /// In the plan of a wave, what it shares with the link's other topics. `warnings` sums it up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub shared: Option<SharedWithWave>,
    pub warnings: Vec<String>,
    /// What the operator does next, as sentences.
    pub next_steps: Vec<String>,
    /// The messages of `outcomes`, `warnings` and `next_steps` that a good operation has too. A short view omits them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routine: Vec<String>,
    /// The total as a sentence.
    pub total: String,
}

impl LinkOperationRow {
    /// Returns the cluster on which the operation deletes topics.
    pub fn overwritten_cluster(&self) -> &str {
        if self.operation.kind == OperationKind::Revert {
            &self.destination_cluster
        } else {
            &self.source_cluster
        }
    }
}

/// The latest operation on a whole link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationSummary {
    /// Counts the operations of the link. It is 0 in a dry run.
    pub number: u64,
    pub kind: OperationKind,
    pub state: OperationState,
    /// The link on the source cluster over which the source follows the destination.
    #[schema(required = true)]
    pub back_link: Option<String>,
    /// In RFC 3339 format.
    #[schema(required = true)]
    pub started_at: Option<String>,
    #[schema(required = true)]
    pub ended_at: Option<String>,
    /// True from the time at which a running promotion orders the block of the producers at the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_writes: bool,
    /// True while an ordered write block is not in place, so that producers may still write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_block_pending: bool,
    /// The time at which the block timeout cancels the promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancels_at: Option<String>,
    /// True if the promotion is still running, but can no longer be cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stops_are_final: bool,
    /// True if the promotion takes only a part of the link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wave: bool,
}

/// What spans a wave and the link's other topics, by the names at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedWithWave {
    /// The consumer groups, apart from those of `applications`.
    pub groups: Vec<String>,
    /// The share groups. It is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub share_groups: Vec<String>,
    /// The ids of Kafka Streams applications, which are recognised by their internal topics.
    pub applications: Vec<String>,
    /// The prefixed and wildcard ACLs that the link syncs.
    pub grants: Vec<String>,
    /// The reasons why a list may be incomplete.
    pub not_checked: Vec<String>,
}

/// The offsets at which a topic has stopped. Later writes do not change them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicEnds {
    pub mirror_topic_name: String,
    pub source_topic_name: String,
    pub partitions: Vec<PartitionEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionEnd {
    pub partition: u32,
    /// The offset after the last mirrored one. A consumer with a higher position would skip new records.
    pub end_offset: i64,
    /// The first offset below the end whose record a failover has left out of its cut.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_left_out_offset: Option<i64>,
}

/// Topics with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutcomeGroup {
    pub outcome: TopicOutcome,
    pub message: String,
    /// The names at the destination.
    pub topics: Vec<String>,
}

/// A topic that a failback deletes at the former source, or a revert at the destination, and the offsets that only
/// that cluster holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicDeletion {
    pub mirror_topic_name: String,
    pub source_topic_name: String,
    pub offsets: i64,
    pub partitions: Vec<DivergentPartition>,
}

impl TopicDeletion {
    /// Returns the topic's name in the cluster that loses the records.
    pub fn deleted_name(&self, is_revert: bool) -> &str {
        if is_revert { &self.mirror_topic_name } else { &self.source_topic_name }
    }

    /// Returns the part of the deletion that the destination has lost since an earlier count, usually through retention.
    /// Returns `None` if the source topic has changed in another way than by its own retention.
    pub fn beyond(&self, counted: &[[i64; 4]]) -> Option<Self> {
        if counted.len() != self.partitions.len() {
            return None;
        }
        let each = self.partitions.iter().zip(counted).map(|(now, counted)| now.beyond(*counted));
        let partitions = each.collect::<Option<Vec<_>>>()?;
        let offsets = partitions.iter().map(DivergentPartition::offsets).sum();
        Some(Self { offsets, partitions, ..self.clone() })
    }
}
