//! Decides which partitions a failback empties if it skips history, and what that leaves behind (ADR 15). This module
//! does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use catalog::restored_offsets::RestoredOffsets;
use data_path::config::fill_rates::{FillWork, Placement};
use data_path::config::topic::{Values, is_compacted, retention};
use kafka::api::groups::GroupOffsets;
use kafka::api::offsets::LogEnds;
use offset_rules::restored::{ResumeRange, offsets_to_keep};

use super::Overlap;

/// The alternative to the restore of one topic.
#[derive(Clone, Debug, Default)]
pub struct SkipPlan {
    /// The former source's partitions, by index.
    pub partitions: Vec<PlannedPartition>,
    /// The new source's `retention.ms`, if it is limited.
    pub retention_ms: Option<i64>,
    /// The new source uses tiered storage, so its brokers report only a part of its size.
    pub is_tiered: bool,
    /// The time at which that retention has passed. Only a plan for an operator has it.
    pub expires_at_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedPartition {
    /// The former source's log end, from which the partition is mirrored.
    pub end: i64,
    /// The offset from which the two logs differ. It is `None` if the partition keeps its records.
    pub diverged_at: Option<i64>,
    /// The offsets of the new source's log.
    pub source: Range<i64>,
    /// The size of that log. Only a plan for an operator has it.
    pub source_bytes: Option<i64>,
}

impl PlannedPartition {
    /// Returns the new source's offsets that a restore would copy, and that this plan does not.
    pub fn spared(&self) -> Range<i64> {
        self.source.start..self.end.min(self.source.end).max(self.source.start)
    }

    fn markers(&self) -> i64 {
        self.diverged_at.map_or(0, |_| (self.end - self.source.end).max(0))
    }
}

/// Returns `retention.ms`, unless it is unlimited or only stands for that.
pub(super) fn retention_ms(configs: &Values) -> Option<i64> {
    retention::limit("retention.ms", configs).filter(|ms| *ms < i64::MAX)
}

/// Returns why a topic with these configs needs its history, if it does.
pub fn need_for_history(configs: &Values) -> Option<&'static str> {
    let has_size_limit = retention::limit("retention.bytes", configs).is_some_and(|limit| limit < i64::MAX);
    if is_compacted(configs) {
        Some("it is compacted")
    } else if retention_ms(configs).is_none() && !has_size_limit {
        Some("its retention is unlimited")
    } else {
        None
    }
}

impl SkipPlan {
    /// The slices are indexed by partition. With `distrusts_all`, no partition keeps a record.
    ///
    /// A partition keeps its records if the new source has the same ones up to its end, and every later offset.
    pub fn new(ends: &[i64], overlaps: &[Overlap], source_logs: &[LogEnds], distrusts_all: bool) -> Self {
        let mut partitions = Vec::new();
        for ((&end, overlap), log) in ends.iter().zip(overlaps).zip(source_logs) {
            let can_continue = overlap.mirrored.end >= end && log.start_offset <= end && !distrusts_all;
            partitions.push(PlannedPartition {
                end,
                diverged_at: (end > 0 && !can_continue).then_some(overlap.mirrored.end.min(end)),
                source: log.start_offset..log.high_watermark,
                source_bytes: None,
            });
        }
        Self { partitions, ..Self::default() }
    }

    /// Returns the offset at which each partition to empty has diverged.
    pub fn emptied(&self) -> BTreeMap<u32, i64> {
        let indexed = (0..).zip(&self.partitions);
        indexed.filter_map(|(index, partition)| Some((index, partition.diverged_at?))).collect()
    }

    /// Returns the number of markers that each partition of the new source needs now.
    pub fn markers(&self) -> impl Iterator<Item = i64> {
        self.partitions.iter().map(PlannedPartition::markers)
    }

    /// Returns the work of filling the offsets that the new source has deleted after a partition's end.
    pub(super) fn fill(&self, placement: Placement) -> FillWork {
        let offsets = self.partitions.iter().map(|partition| partition.source.start - partition.end);
        FillWork::of_fillers(offsets, placement)
    }

    /// Changes the overlaps of a restore, so that they count no record of a partition that keeps its records.
    pub fn narrow(&self, overlaps: &mut [Overlap]) {
        for (overlap, partition) in overlaps.iter_mut().zip(&self.partitions) {
            if partition.diverged_at.is_none() {
                overlap.mirrored = overlap.log_start..partition.end;
            }
        }
    }

    /// Returns the former source's commits in `topic` that must move to their partitions' ends, and the groups that
    /// exceed the size limit. A consumer with such a commit would reset its position, or skip the new source's records.
    pub fn moved_offsets(
        &self,
        groups: &BTreeMap<String, GroupOffsets>,
        topic: &str,
    ) -> (RestoredOffsets, Vec<String>) {
        let range = |partition: &PlannedPartition| ResumeRange {
            start: partition.diverged_at.map_or(0, |_| partition.end),
            divergence: partition.end,
        };
        let ranges: Vec<ResumeRange> = self.partitions.iter().map(range).collect();
        let mut moved = groups.clone();
        for offsets in moved.values_mut() {
            offsets.retain(|at, found| {
                let range = ranges.get(at.partition as usize);
                range.is_some_and(|range| !(range.start..=range.divergence).contains(&found.offset))
            });
        }
        offsets_to_keep(&moved, topic, &ranges)
    }
}

#[cfg(test)]
mod tests {
    use data_path::clusters::log::topic_partition;
    use kafka::api::groups::GroupOffset;

    use super::*;

    /// Returns the plan of one partition that ends at `end`, and whose records below `shared_end` were mirrored.
    fn plan(end: i64, shared_end: i64, source: Range<i64>) -> SkipPlan {
        let overlap = Overlap { log_start: 0, mirrored: source.start..shared_end };
        let log = LogEnds { start_offset: source.start, high_watermark: source.end, end_offset: source.end };
        SkipPlan::new(&[end], &[overlap], &[log], false)
    }

    #[test]
    fn a_partition_is_emptied_unless_its_new_source_continues_it() {
        for (end, shared_end, source, diverged_at, markers, spared, case) in [
            (10, 10, 2..30, None, 0, 2..10, "it ends where mirroring ended"),
            (8, 10, 2..30, None, 0, 2..8, "it has only lost its last records"),
            (0, 0, 20..30, None, 0, 20..20, "it has never had a record"),
            (13, 10, 2..30, Some(10), 0, 2..13, "it has records of its own"),
            (13, 10, 2..11, Some(10), 2, 2..11, "the new source ends earlier"),
            (8, 5, 2..30, Some(5), 0, 2..8, "it has replaced lost records"),
            (10, 10, 20..30, Some(10), 0, 20..20, "the new source has deleted the next offsets"),
        ] {
            let plan = plan(end, shared_end, source);
            let partition = &plan.partitions[0];
            let found = (partition.diverged_at, partition.markers(), partition.spared());
            assert_eq!(found, (diverged_at, markers, spared), "{case}");
        }
    }

    #[test]
    fn only_an_emptied_partition_loses_the_records_that_its_new_source_has_deleted() {
        for (end, mirrored) in [(10, 0..10), (13, 2..10)] {
            let mut overlaps = [Overlap { log_start: 0, mirrored: 2..10 }];
            plan(end, 10, 2..30).narrow(&mut overlaps);
            assert_eq!(overlaps[0].mirrored, mirrored);
        }
    }

    #[test]
    fn a_commit_moves_to_the_end_if_it_is_outside_the_remaining_log() {
        let moved = |end, offset| {
            let offsets = [(topic_partition(&"orders".into(), 0), GroupOffset::new(offset, "m"))].into();
            let (kept, _) =
                plan(end, 10, 0..30).moved_offsets(&[("app".to_owned(), offsets)].into(), "orders");
            kept.get("app").map(|saved| (saved[&0].offset, saved[&0].metadata.len()))
        };
        assert_eq!(
            [4, 12, 13, 15].map(|offset| moved(13, offset)),
            [Some((13, 0)), Some((13, 0)), None, Some((13, 0))]
        );
        assert_eq!([4, 10, 15].map(|offset| moved(10, offset)), [None, None, Some((10, 0))]);
    }

    #[test]
    fn a_compacted_or_unlimited_topic_needs_its_history() {
        let needs = |policy: &str, ms: &str, bytes: &str| {
            let configs = [("cleanup.policy", policy), ("retention.ms", ms), ("retention.bytes", bytes)];
            need_for_history(&configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()).is_some()
        };
        assert!(needs("compact,delete", "5", "5") && needs("delete", "-1", "-1"));
        assert!(!needs("delete", "5", "-1") && !needs("delete", "-1", "5"));
    }
}
