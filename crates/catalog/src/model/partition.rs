//! A mirror partition: its owner, and the facts that its next owner needs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Divergence, Failure, MirrorError, NodeId};
use crate::fill::Fill;
use crate::fillers::{Fillers, FirstCopy};
use crate::stop::StoppedPartition;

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
    /// Set while a replica may hold fillers of `gap.fill=cleaner`. A stop keeps the last value.
    pub fillers: Option<Fillers>,
    /// The number of updates of `fillers`. It keeps a late update from replacing a newer one.
    pub fillers_revision: u64,
    /// Set until the first copy with `gap.fill=first-copy` has ended.
    pub first_copy: Option<FirstCopy>,
    /// The source's log start, if it was seen beyond the mirror's end while the partition did not run. It only serves
    /// to count the loss, because the next run reads the source again.
    pub source_start: i64,
}

impl MirrorPartition {
    /// Restarts a failed partition under a higher epoch, so that a late failure report from the previous run is rejected.
    pub(crate) fn retry(&mut self) {
        let Some(failure) = self.failure.take() else { return };
        // The failure of a set-up stores no divergence.
        self.divergence = self.divergence.or(Divergence::from_failure(&failure));
        if let Some(assignment) = &mut self.assignment {
            assignment.epoch += 1;
            assignment.unclean = true;
        }
    }

    /// Returns the offset from which a mirror that ends at `end` can lack records that it should get from its source.
    pub fn lacks_from(&self, end: i64) -> i64 {
        self.after_skipped(end).max(self.source_start)
    }

    /// Returns the offsets after `end` that the source has deleted, and that `lost` does not count yet. Offsets before the
    /// mirror's first record are no loss.
    pub fn newly_expired(&self, end: i64) -> u64 {
        let has_records = end > self.prefix.map_or(0, |prefix| prefix.log_start);
        if has_records { self.lacks_from(end).abs_diff(self.after_skipped(end)) } else { 0 }
    }

    fn after_skipped(&self, end: i64) -> i64 {
        let after_prefix = self.prefix.map_or(end, |prefix| prefix.log_start.max(end));
        self.lost.map_or(after_prefix, |lost| after_prefix.max(lost.last + 1))
    }

    /// Returns the offsets that the source had at a stop and the mirror lacks, or `None` if the source did not respond.
    pub fn lacking_at(&self, end: &StoppedPartition) -> Option<i64> {
        StoppedPartition { records_end: self.lacks_from(end.records_end), ..*end }.lost()
    }

    pub fn has_leader_fillers(&self) -> bool {
        self.fillers.as_ref().is_some_and(Fillers::is_on_leader)
    }

    /// Returns true if a consumer that starts now may read fillers of the first copy.
    pub fn may_show_first_copy_fillers(&self) -> bool {
        match self.first_copy {
            Some(FirstCopy::Undecided | FirstCopy::Fillers) => true,
            Some(FirstCopy::Markers(_) | FirstCopy::Cleaning) => self.has_leader_fillers(),
            None => false,
        }
    }

    /// Returns where the source's records end in a mirror log that ends at `log_end`. Records after a foreign write
    /// or an unrepaired divergence do not count, even if the mirror was resumed since.
    pub fn mirrored_end(&self, log_end: i64) -> i64 {
        use MirrorError::{SourcePartitionsDecreased, SourceTopicIdChanged, SourceTopicMayBeDeleted};
        // These errors concern the source topic as a whole, and say nothing about the partition's records.
        let about_the_topic = [SourceTopicMayBeDeleted, SourceTopicIdChanged, SourcePartitionsDecreased];
        let failure = self.failure.iter().filter(|failure| !about_the_topic.contains(&failure.error));
        let offsets = failure.map(|failure| failure.offset).chain(self.divergence.map(|found| found.offset));
        offsets.fold(log_end, i64::min)
    }
}

/// The owner of a mirror partition. Assignment epochs only rise (CT-2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub node: NodeId,
    pub epoch: u64,
    /// True if the previous owner may still have requests in flight, because it did not confirm a clean stop.
    pub unclean: bool,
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

/// The high watermark of a source partition at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatermarkSample {
    /// The high watermark.
    pub end: i64,
    /// The time of the sample, in milliseconds since 1970.
    pub at_ms: i64,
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

/// Records without a key that a compacted mirror topic could not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeylessRecords {
    pub count: u64,
    /// The last offset that the count covers.
    pub last: i64,
}

/// Offsets `from..to` that the mirror has deleted and the source still has, although no retention limit was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyDeletion {
    pub from: i64,
    pub to: i64,
}
