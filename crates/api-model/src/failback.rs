//! The bodies for restoring a former source topic and for reading its divergent records.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::open_enum::open_enums;

open_enums! {
    /// The end of a record's transaction. It is `UNDECIDED` while this or an earlier transaction of the partition is open.
    TransactionOutcome {
        Committed = "COMMITTED",
        Aborted = "ABORTED",
        Undecided = "UNDECIDED",
    }
}

/// Selects the mirror topics whose source topics are deleted and mirrored again. Names and patterns work as
/// in `AlterMirrors`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreMirrors {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_names: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_name_pattern: Option<String>,
    /// The expected log end offsets of the source partitions, by mirror topic, as a preview returned them. A
    /// topic is rejected if any of its log ends has changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub source_log_ends: BTreeMap<String, Vec<i64>>,
    /// Assumes that the logs are equal up to where mirroring ended. Use this if the logs cannot be read. The restore
    /// then also proceeds if the committed offsets cannot be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_comparison: bool,
    /// Allows the restore of a topic whose preview has `deletes_skipped_history`. Export its records first, or they are lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_skipped_history: bool,
    /// Allows the deletion of all records that only the source holds. Without it, such a topic needs its `source_log_ends`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard: bool,
    /// Returns the preview behind the topics' write block instead of restoring them, so that an export is complete. The
    /// failback of the link lifts that block with `cancel`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub block_only: bool,
}

/// The offset range of a source partition and the part of it that was mirrored. The mirror lacks the offsets
/// between the two start offsets and those between the two end offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DivergentPartition {
    pub partition: u32,
    pub log_start_offset: i64,
    pub mirrored_start_offset: i64,
    /// The offset at which mirroring ended or, if it is lower, the offset at which the two logs diverge.
    pub mirrored_end_offset: i64,
    pub log_end_offset: i64,
}

impl DivergentPartition {
    /// Returns the offset ranges that only the source has, before and after the mirrored range.
    pub fn ranges(&self) -> [Range<i64>; 2] {
        let Self { log_start_offset: start, log_end_offset: end, .. } = *self;
        let before = self.mirrored_start_offset.clamp(start, end.max(start));
        let after = self.mirrored_end_offset.max(before);
        [start..before, after..end.max(after)]
    }

    pub fn offsets(&self) -> i64 {
        self.ranges().iter().map(|range| (range.end - range.start).max(0)).sum()
    }

    /// Returns the partition's entry in `FailBackLink::counted_offsets`.
    pub fn bounds(&self) -> [i64; 4] {
        [self.log_start_offset, self.mirrored_start_offset, self.mirrored_end_offset, self.log_end_offset]
    }

    /// Narrows the partition to the offsets that both clusters had at an earlier count. Its ranges are then those that
    /// the count lacks. Returns `None` if the source's log has another end, or uncounted offsets before its former start.
    pub(crate) fn beyond(&self, counted: [i64; 4]) -> Option<Self> {
        let [log_start_offset, mirrored_start_offset, mirrored_end_offset, log_end_offset] = counted;
        let [head, tail] =
            Self { log_start_offset, mirrored_start_offset, mirrored_end_offset, log_end_offset, ..*self }
                .ranges();
        let within = |start: i64, end: i64| Self {
            log_start_offset: self.log_start_offset.max(start),
            log_end_offset: self.log_end_offset.min(end),
            ..*self
        };
        let is_same_log = self.log_end_offset == log_end_offset && within(0, head.start).offsets() == 0;
        is_same_log.then(|| within(head.end, tail.start))
    }
}

/// The part of a partition that a restore deletes for good, with the names of Confluent's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TruncatedPartition {
    pub partition_id: u32,
    /// The offset from which the former source's records are lost.
    pub offset_truncated_to: i64,
    /// The number of offsets that only the former source has, including those before the mirrored range.
    pub messages_truncated: i64,
}

impl From<&DivergentPartition> for TruncatedPartition {
    fn from(source: &DivergentPartition) -> Self {
        let [_, tail] = source.ranges();
        Self {
            partition_id: source.partition,
            offset_truncated_to: tail.start.min(source.log_end_offset),
            messages_truncated: source.offsets(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DivergentRecords {
    pub records: Vec<RecordRow>,
    /// The offset to use in the next request.
    pub next_offset: i64,
    /// For a read at the destination, the offset at which the partition's records end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_offset: Option<i64>,
    /// For a read at the destination, the number of partitions that the topic has there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub num_partitions: Option<u32>,
}

/// One record. Its key, value and header values are in base64, or null if absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordRow {
    pub partition: u32,
    pub offset: i64,
    pub timestamp_ms: i64,
    #[schema(required = true)]
    pub key: Option<String>,
    #[schema(required = true)]
    pub value: Option<String>,
    pub headers: Vec<RecordHeader>,
    /// True if the record was written in a transaction.
    pub transactional: bool,
    /// Present for a transactional record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub transaction: Option<TransactionOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordHeader {
    pub key: String,
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    pub value: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmirrored_offsets_lie_before_and_after_the_mirrored_range() {
        let source_only = |log: Range<i64>, mirrored: Range<i64>| {
            let partition = DivergentPartition {
                partition: 0,
                log_start_offset: log.start,
                mirrored_start_offset: mirrored.start,
                mirrored_end_offset: mirrored.end,
                log_end_offset: log.end,
            };
            (partition.ranges(), partition.offsets())
        };
        assert_eq!(source_only(10..100, 10..90), ([10..10, 90..100], 10));
        assert_eq!(
            source_only(10..100, 40..90),
            ([10..40, 90..100], 40),
            "the mirror has a later start offset"
        );
        assert_eq!(source_only(50..100, 10..100).1, 0, "the source has deleted more");
        assert_eq!(source_only(10..30, 40..90), ([10..30, 90..90], 20), "the source has lost its end");
    }
}
