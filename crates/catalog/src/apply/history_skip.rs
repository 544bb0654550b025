//! Applies a failback that skips history, and the repair of failed partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use crate::command::{Action, CommandError, Outcome};
use crate::failback::{Failback, FailbackMode};
use crate::fill::{Fill, FillIdentity};
use crate::history_skip::{EmptiedPartition, HistorySkip, PaddingStep};
use crate::model::{
    Catalog, Divergence, Failure, MirrorError, MirrorKey, MirrorStatus, MirrorTopic, Prefix, ProducerIdentity,
};

impl HistorySkip {
    /// `diverged` has the offset from which each partition to empty differs from its new source.
    ///
    /// Fails unless every other partition has only mirrored records.
    pub(super) fn new(
        stopped: &MirrorTopic,
        request: &Failback,
        diverged: &BTreeMap<u32, i64>,
    ) -> Result<Self, CommandError> {
        let stop = stopped.stopped()?;
        let mut emptied = BTreeMap::new();
        for (index, &end) in request.ends.iter().enumerate() {
            let mirrored_end = stop.ends.get(index).map_or(0, |ended| ended.records_end);
            let copied_end = stopped.left_out(index).first().map_or(mirrored_end, |range| range.start);
            match diverged.get(&(index as u32)) {
                Some(&diverged_at) => {
                    emptied.insert(index as u32, EmptiedPartition { diverged_at, end, records_end: end });
                }
                None if end <= copied_end => {}
                None => {
                    let why =
                        format!("lacks records of its source's partition {index}, which must be emptied");
                    return Err(stopped.illegal(&why));
                }
            }
        }
        if request.mode != FailbackMode::Reverse
            || request.ends.len() != request.mirror.partitions as usize
            || emptied.len() != diverged.len()
        {
            return Err(stopped.illegal("does not match the partitions of the request to skip its history"));
        }
        Ok(Self { emptied, ..Self::default() })
    }

    /// Returns the state after the step, or `None` if another attempt has reserved its identity or a later one.
    fn after(&self, step: PaddingStep) -> Option<Self> {
        let mut next = self.clone();
        match step {
            PaddingStep::Begin { fence, partitions } => {
                let first = FillIdentity { producer_epoch: fence.producer_epoch.checked_sub(1)?, ..fence };
                let reserved = Fill::reserve(self.markers.as_ref(), first)?;
                next.markers = Some(Fill::reserve(Some(&reserved), fence)?);
                next.unfenced.extend(partitions.into_iter().filter(|index| self.emptied.contains_key(index)));
            }
            PaddingStep::End { fence, records_ends } => {
                let latest = self.markers.as_ref().map(|markers| FillIdentity {
                    producer_id: markers.producer_id,
                    producer_epoch: markers.next_epoch.saturating_sub(1),
                });
                if !self.unfenced.is_empty() && fence != latest {
                    return None;
                }
                next.unfenced.clear();
                for (index, emptied) in &mut next.emptied {
                    emptied.records_end =
                        records_ends.get(index).map_or(emptied.end, |end| emptied.end.min(*end));
                }
            }
        }
        Some(next)
    }
}

impl Catalog {
    pub(super) fn advance_padding(&mut self, key: &MirrorKey, round: u64, step: PaddingStep) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        let is_current = mirror.existing_topic().is_some_and(|found| found.round == round);
        let next = mirror.pending_skip().filter(|_| is_current).and_then(|skip| skip.after(step));
        let next = next.ok_or_else(|| CommandError::Stale(format!("mirror topic '{}'", key.topic)))?;
        mirror.history_skip = Some(Arc::new(next));
        Ok(Outcome::Done)
    }

    /// Empties each partition of `ends` up to its offset there, and starts it again.
    pub(super) fn repair_partitions(
        &mut self,
        key: &MirrorKey,
        producer: ProducerIdentity,
        ends: &BTreeMap<u32, i64>,
        at_ms: i64,
    ) -> ApplyResult {
        self.check_is_not_rescued(key)?;
        self.mirror_with_producer(key, producer)?;
        let mirror = self.mirror_mut(key)?;
        let mut repair = HistorySkip::default();
        for (&index, &end) in ends {
            let failed = mirror.partitions.get(index as usize).filter(|partition| {
                mirror.status == MirrorStatus::Failed
                    && partition.failure.is_some()
                    && end >= mirror.start_offset(index as usize)
            });
            let diverged_at = failed.and_then(|partition| partition.first_difference());
            let stale = || CommandError::Stale(format!("mirror topic '{}'", key.topic));
            let diverged_at = diverged_at.ok_or_else(stale)?.min(end);
            repair.emptied.insert(index, EmptiedPartition { diverged_at, end, records_end: end });
        }
        Arc::make_mut(mirror.history_skip.get_or_insert_default()).emptied.extend(&repair.emptied);
        for &index in ends.keys() {
            let partition = &mut mirror.partitions[index as usize];
            partition.retry();
            partition.divergence = None;
        }
        if mirror.first_failure().is_none() {
            mirror.set_status(MirrorStatus::Active, at_ms);
        }
        self.empty_partitions(key, &repair, at_ms)
    }

    /// Orders the deletion in the partitions of a mirror that has just been set up or repaired.
    pub(super) fn empty_partitions(
        &mut self,
        key: &MirrorKey,
        skip: &HistorySkip,
        at_ms: i64,
    ) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        for (&index, emptied) in &skip.emptied {
            if let Some(partition) = mirror.partitions.get_mut(index as usize) {
                partition.prefix = Some(Prefix { log_start: emptied.end, settled: false });
                mirror.ordering.on_skipped_offsets();
            }
        }
        for other in self.other_mirrors(key) {
            for (&index, emptied) in &skip.emptied {
                self.fail_other_mirror(&other, index, emptied.diverged_at, at_ms)?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns the mirrors that may have copied the topic of the mirror `key`.
    fn other_mirrors(&self, key: &MirrorKey) -> Vec<MirrorKey> {
        let Some((link, mirror)) = self.links.get(&key.link).zip(self.mirror(key)) else { return Vec::new() };
        let mut copies = Vec::new();
        for other in
            self.links.values().filter(|other| other.source_cluster_id == link.destination_cluster_id)
        {
            // An operator may have given a mirror any name.
            let found = other.mirrors.values().filter(|copy| {
                copy.source_topic == key.topic
                    && copy.producer.is_some()
                    && copy.source_topic_id.may_match(&mirror.destination_topic_id.0)
            });
            copies.extend(found.map(|copy| other.key(&copy.name)));
        }
        copies
    }

    /// The topic keeps its id and its log end, so the other mirror would continue after the abandoned records. The stored
    /// divergence outlasts a resumption, and makes a revert count those records.
    fn fail_other_mirror(&mut self, key: &MirrorKey, index: u32, offset: i64, at_ms: i64) -> ApplyResult {
        let error = MirrorError::DestinationLogDiverged;
        let Some(partition) = self.mirror_mut(key)?.partitions.get_mut(index as usize) else {
            return Ok(Outcome::Unchanged);
        };
        let offset = partition.divergence.map_or(offset, |known| known.offset.min(offset));
        partition.divergence = Some(Divergence { error, offset });
        let Some(assignment_epoch) = partition.assignment.as_ref().map(|assignment| assignment.epoch) else {
            return Ok(Outcome::Done);
        };
        let message = format!(
            "a failback or a repair has emptied the source partition, and has given up its records from offset {offset}, which \
             this mirror may hold; fail the mirror over to keep its records, or recreate it"
        );
        let failure = Failure { error, offset, message, at_ms };
        let action =
            Action::FailPartition { mirror: key.clone(), partition: index, assignment_epoch, failure };
        self.apply_part(action, &Cause::of_link(at_ms))
    }
}
