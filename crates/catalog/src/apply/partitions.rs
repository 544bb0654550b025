//! Records the prefixes and fills of mirror partitions, and the records that they lack.

use std::ops::Range;

use super::{ApplyResult, replace, stale_partition};
use crate::command::{CommandError, Outcome};
use crate::fill::{Fill, FillIdentity};
use crate::model::{
    Catalog, Divergence, EarlyDeletion, KeylessRecords, LostOffsets, MirrorKey, MirrorPartition,
    MirrorStatus, MissedDeletions, Prefix, ProducerIdentity,
};

impl Catalog {
    pub(super) fn set_prefix(
        &mut self,
        key: &MirrorKey,
        index: u32,
        epoch: u64,
        log_start: i64,
    ) -> ApplyResult {
        let partition = self.owned_partition(key, index, epoch)?;
        // The log start only rises, because everything below the recorded value is already due to be trimmed.
        if partition.prefix.is_some_and(|p| log_start < p.log_start) {
            return Err(stale_partition(key, index));
        }
        if partition.prefix.is_some_and(|p| p.log_start == log_start) {
            return Ok(Outcome::Unchanged);
        }
        partition.prefix = Some(Prefix { log_start, settled: false });
        self.mirror_mut(key)?.ordering.on_skipped_offsets();
        Ok(Outcome::Done)
    }

    pub(super) fn settle_prefix(&mut self, key: &MirrorKey, index: u32, log_start: i64) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        let prefix = mirror.partitions.get_mut(index as usize).and_then(|p| p.prefix.as_mut());
        match prefix.filter(|p| p.log_start == log_start) {
            Some(prefix) => Ok(replace(&mut prefix.settled, true)),
            None => Err(stale_partition(key, index)),
        }
    }

    pub(super) fn begin_fill(
        &mut self,
        key: &MirrorKey,
        index: u32,
        assignment_epoch: u64,
        identity: FillIdentity,
    ) -> ApplyResult {
        // A stop in progress fences only the identities that existed when it began.
        let is_fenced = self.mirror(key).is_some_and(|mirror| mirror.is_fenced());
        if is_fenced {
            return Err(stale_partition(key, index));
        }
        let partition = self.owned_partition(key, index, assignment_epoch)?;
        let taken = Fill::reserve(partition.fill.as_ref(), identity);
        partition.fill = Some(taken.ok_or_else(|| stale_partition(key, index))?);
        Ok(Outcome::Done)
    }

    pub(super) fn record_missed_deletions(
        &mut self,
        mirror: &MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        missed: MissedDeletions,
    ) -> ApplyResult {
        let partition = self.owned_partition(mirror, partition, assignment_epoch)?;
        let first = partition.missed_deletions.unwrap_or(missed);
        Ok(replace(&mut partition.missed_deletions, Some(first)))
    }

    pub(super) fn record_lost_offsets(
        &mut self,
        mirror: &MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        offsets: Range<i64>,
        at_ms: i64,
    ) -> ApplyResult {
        let partition = self.owned_partition(mirror, partition, assignment_epoch)?;
        let outcome = count_lost(&mut partition.lost, &offsets, at_ms);
        if outcome == Outcome::Done {
            self.mirror_mut(mirror)?.ordering.on_skipped_offsets();
        }
        Ok(outcome)
    }

    pub(super) fn record_source_starts(
        &mut self,
        mirror: &MirrorKey,
        producer: ProducerIdentity,
        starts: Vec<(u32, i64)>,
    ) -> ApplyResult {
        let mirror = self.mirror_with_producer(mirror, producer)?;
        let mut outcome = Outcome::Unchanged;
        // A late command must not change the result of a stop.
        if mirror.status == MirrorStatus::Stopped {
            return Ok(outcome);
        }
        for (index, start) in starts {
            if let Some(partition) = mirror.partitions.get_mut(index as usize)
                && start > partition.source_start
            {
                partition.source_start = start;
                outcome = Outcome::Done;
            }
        }
        Ok(outcome)
    }

    pub(super) fn clear_divergence(
        &mut self,
        mirror: &MirrorKey,
        partition: u32,
        assignment_epoch: u64,
    ) -> ApplyResult {
        let partition = self.owned_partition(mirror, partition, assignment_epoch)?;
        // This command may arrive late, after the partition has failed with a new divergence.
        let is_resolved = partition.failure.as_ref().and_then(Divergence::from_failure).is_none();
        Ok(if is_resolved { replace(&mut partition.divergence, None) } else { Outcome::Unchanged })
    }

    pub(super) fn skip_keyless_records(
        &mut self,
        mirror: &MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        count: u64,
        offsets: Range<i64>,
    ) -> ApplyResult {
        let partition = self.owned_partition(mirror, partition, assignment_epoch)?;
        Ok(count_keyless(&mut partition.keyless, count, &offsets))
    }

    pub(super) fn record_early_deletions(
        &mut self,
        mirror: &MirrorKey,
        producer: ProducerIdentity,
        partitions: Vec<(u32, Option<EarlyDeletion>)>,
    ) -> ApplyResult {
        let mirror = self.mirror_with_producer(mirror, producer)?;
        let mut outcome = Outcome::Unchanged;
        for (index, deleted) in partitions {
            if let Some(partition) = mirror.partitions.get_mut(index as usize)
                && replace(&mut partition.deleted_early, deleted) == Outcome::Done
            {
                outcome = Outcome::Done;
            }
        }
        Ok(outcome)
    }

    /// Returns the partition if its assignment still has this epoch.
    pub(super) fn owned_partition(
        &mut self,
        key: &MirrorKey,
        index: u32,
        assignment_epoch: u64,
    ) -> Result<&mut MirrorPartition, CommandError> {
        let partition = self.mirror_mut(key)?.partitions.get_mut(index as usize);
        let has_epoch =
            |p: &&mut MirrorPartition| p.assignment.as_ref().is_some_and(|a| a.epoch == assignment_epoch);
        partition.filter(has_epoch).ok_or_else(|| stale_partition(key, index))
    }
}

/// Adds `offsets` to the count of lost offsets. Offsets that were already reported are not counted again.
fn count_lost(lost: &mut Option<LostOffsets>, offsets: &Range<i64>, at_ms: i64) -> Outcome {
    let from = lost.map_or(offsets.start, |known| offsets.start.max(known.last + 1));
    let Ok(more @ 1..) = u64::try_from(offsets.end.saturating_sub(from)) else { return Outcome::Unchanged };
    let count = lost.map_or(0, |known| known.count).saturating_add(more);
    *lost = Some(LostOffsets { count, last: offsets.end - 1, at_ms });
    Outcome::Done
}

fn count_keyless(keyless: &mut Option<KeylessRecords>, count: u64, offsets: &Range<i64>) -> Outcome {
    if offsets.is_empty() || keyless.is_some_and(|known| offsets.start <= known.last) {
        return Outcome::Unchanged;
    }
    let count = keyless.map_or(0, |known| known.count).saturating_add(count);
    *keyless = Some(KeylessRecords { count, last: offsets.end - 1 });
    Outcome::Done
}
