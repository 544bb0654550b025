//! A failback that skips history: a reversal whose diverged partitions are emptied, and continue from their ends (ADR 15).
//!
//! The set-up deletes nothing. Its last command makes each of those ends the partition's [`Prefix`](crate::Prefix), and
//! the partition's owner trims the log there. A topic therefore either has all its records, or is a mirror.
//!
//! A *repair* empties the failed partitions of a running mirror in the same way.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::fill::{Fill, FillIdentity};
use crate::model::{MirrorError, MirrorPartition, MirrorTopic};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySkip {
    pub emptied: BTreeMap<u32, EmptiedPartition>,
    /// The producer of the *padding*: the markers that bring the source's partitions up to the ends of the emptied ones.
    pub markers: Option<Fill>,
    /// The source partitions that a marker of that producer may still reach.
    pub unfenced: BTreeSet<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptiedPartition {
    /// The offset from which the partition had other records than its new source.
    pub diverged_at: i64,
    /// The partition's log end at the failback, which is the first offset to mirror.
    pub end: i64,
    /// From this offset up to `end`, the source has only markers.
    pub records_end: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PaddingStep {
    /// Reserves the identity of a fence, and the epoch before it for the other markers in these partitions.
    Begin { fence: FillIdentity, partitions: BTreeSet<u32> },
    /// Records that `fence` is in every unfenced partition, and each [`EmptiedPartition::records_end`].
    End { fence: Option<FillIdentity>, records_ends: BTreeMap<u32, i64> },
}

impl MirrorPartition {
    /// Returns the offset from which the partition was found to differ from its source while it was mirrored.
    pub fn first_difference(&self) -> Option<i64> {
        let foreign = self.failure.iter().filter(|failure| failure.error == MirrorError::ForeignWrite);
        foreign.map(|failure| failure.offset).chain(self.divergence.map(|divergence| divergence.offset)).min()
    }
}

impl MirrorTopic {
    /// Returns the offset at which a repair has emptied the partition. The mirror's producer has stayed the same, so its
    /// sequences may no longer follow from the offsets.
    pub fn repaired_end(&self, partition: u32) -> Option<i64> {
        let end = self.history_skip.as_ref()?.emptied.get(&partition)?.end;
        (end > self.existing_end(partition)).then_some(end)
    }

    /// Returns true while an emptied partition may still show its former records.
    pub fn has_unsettled_trim(&self) -> bool {
        let mut emptied =
            self.emptied_partitions().filter_map(|(index, _)| self.partitions.get(index as usize));
        emptied.any(|partition| partition.prefix.is_some_and(|prefix| !prefix.settled))
    }

    /// Returns the partitions to empty, until the mirror is set up. A revert only remembers those of the stopped mirror.
    pub fn pending_skip(&self) -> Option<&HistorySkip> {
        self.history_skip.as_deref().filter(|_| self.is_pending_failback() && !self.is_reverting)
    }

    pub fn emptied_partitions(&self) -> impl Iterator<Item = (u32, &EmptiedPartition)> {
        self.history_skip.iter().flat_map(|skip| &skip.emptied).map(|(index, emptied)| (*index, emptied))
    }

    /// Returns the offset after the source's last record below `start`, where the partition starts. A consumer between
    /// the two offsets misses nothing.
    pub fn skipped_records_end(&self, partition: u32, start: i64) -> i64 {
        let emptied = self.history_skip.as_ref().and_then(|skip| skip.emptied.get(&partition));
        emptied.filter(|emptied| emptied.end == start).map_or(start, |emptied| emptied.records_end)
    }
}
