//! DP-1: up to its log end, a mirror is an in-order copy of its source. Each offset holds the same record,
//! offsets without a record stay without one, and nothing that was copied is removed again.
//!
//! The reference is the `SourceHistory`. Every mirror record must have been visible at the same source
//! offset, which excludes aborted and uncommitted records. A mirror never ends above the source's last stable
//! offset, unless a failover has left the open transaction out of its cut.
//!
//! The source also determines the gaps: markers, aborted records, holes, and offsets below any log start that
//! it has had. In a gap, a mirror holds a marker (`gap.fill=control`) or a filler record (`gap.fill=record`,
//! which gives up the rule that such offsets have no record). With either setting, a prefix of compressed
//! fillers may lie below a source log start and before the first record. The check ignores what Lockstep
//! reports about prefixes and gaps, except for the start offset of a mirror that is configured to skip
//! records, and the ranges that a failover has recorded as left out of its cut.
//!
//! With `gap.fill=cleaner`, a gap holds filler records, which may share a batch with records.
//!
//! With any method, a gap may hold the substitute for a removed tombstone, if the source has deleted that key.
//!
//! A mirror that follows its source's log start deletes no more than the source did, and nothing that a
//! destination group has yet to read.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Invariant;
use super::log_scan::{LogCheck, NewBatches};
use crate::checks::checker::{BatchContent, MirrorLog, Observation};
use crate::model::batches::{StoredBatch, StoredRecord};
use crate::model::mirrors::FillMethod;
use crate::model::source_history::TopicPartition;

#[derive(Default)]
pub struct InOrderCopy {
    /// The scan has passed a record that the mirror must have, so no prefix may follow. Below its start, the mirror may
    /// hold the beginning of a batch.
    has_record: bool,
}

impl LogCheck for InOrderCopy {
    const ID: &'static str = "DP-1";

    fn check(&mut self, mirror_log: &MirrorLog<'_>, new: &NewBatches) -> Result<(), String> {
        let log = &mirror_log.partition.log;
        let mut next = new.from;
        for (place, stored) in new.batches.iter().enumerate() {
            // The preceding batches may have been deleted by now, and skipped history may end inside a batch.
            let may_be_first = place == 0 && stored.base_offset <= log.start().max(mirror_log.skipped_to);
            if stored.base_offset != next && !may_be_first {
                return Err(format!("a batch at offset {} where {next} should follow", stored.base_offset));
            }
            self.check_records(mirror_log, stored)?;
            next = stored.next_offset();
        }
        let stable_to = mirror_log.source.stable_to();
        let is_left_out = mirror_log.left_out.iter().any(|range| range.contains(&stable_to));
        if mirror_log.end > stable_to && !is_left_out {
            return Err(format!(
                "it ends at offset {}, its source was stable up to {stable_to}",
                mirror_log.end
            ));
        }
        // A log whose records were all deleted needs no batch.
        if next == mirror_log.end || log.start() >= mirror_log.end {
            Ok(())
        } else {
            Err(format!("the last batch ends at offset {next}, the mirror at {}", mirror_log.end))
        }
    }
}

impl InOrderCopy {
    fn check_records(&mut self, mirror_log: &MirrorLog<'_>, stored: &StoredBatch) -> Result<(), String> {
        let holds = BatchContent::classify(stored);
        if holds != BatchContent::Records {
            let is_prefix = !self.has_record && mirror_log.may_be_prefix(stored);
            return if is_prefix { Ok(()) } else { mirror_log.check_filler(stored, holds) };
        }
        let records = stored
            .read_records()
            .filter(|read| read.len() as i64 == stored.next_offset() - stored.base_offset);
        let records = records.ok_or(format!("no plain batch at offset {}", stored.base_offset))?;
        self.has_record |= stored.next_offset() > mirror_log.empty_to();
        let copied = records.into_iter().filter(|record| record.offset >= mirror_log.skipped_to);
        for StoredRecord { offset, content_hash: record, is_filler, is_substitute, is_tombstone, key } in
            copied
        {
            if is_substitute {
                mirror_log.check_gap(offset..offset + 1, BatchContent::Records)?;
                if !is_tombstone || !key.is_some_and(|key| mirror_log.source.has_deleted(&key, offset)) {
                    return Err(format!("offset {offset} deletes a key that the source has not deleted"));
                }
                continue;
            }
            let is_padding = mirror_log.fill_method == FillMethod::Record && stored.is_padded();
            if is_filler && (is_padding || mirror_log.fill_method.uses_cleaner()) {
                mirror_log.check_gap(offset..offset + 1, BatchContent::Fillers)?;
                continue;
            }
            let found = mirror_log.source.records_at(offset);
            if !found.contains(&record) {
                return Err(format!(
                    "offset {offset} holds record {record:x}, but the source had {found:x?}"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a mirror is not trimmed once it holds a source record. Its log start must not be one that the
/// source reached only later, unless the mirror follows the source's log start.
#[derive(Default)]
pub struct NoRecordsTrimmed(BTreeMap<TopicPartition, FirstRecord>);

struct FirstRecord {
    offset: i64,
    /// The highest log start that the source had had when the record was first seen in the mirror.
    source_start: i64,
}

impl Invariant for NoRecordsTrimmed {
    fn id(&self) -> &'static str {
        "DP-1"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let (Observation::Logs(logs) | Observation::End(logs, _)) = observation else { return Ok(()) };
        for mirror_log in logs.checked_mirror_logs() {
            let log = &mirror_log.partition.log;
            // Unreplicated records are lost with their leader, which can leave the mirror without records again.
            if self.0.get(&mirror_log.key).is_some_and(|first| mirror_log.end <= first.offset) {
                self.0.remove(&mirror_log.key);
            }
            if !self.0.contains_key(&mirror_log.key) {
                let Some(offset) = first_record(&mirror_log) else { continue };
                let first = FirstRecord { offset, source_start: mirror_log.source.highest_start() };
                self.0.insert(mirror_log.key.clone(), first);
            }
            let allowed = match mirror_log.follows_log_start {
                true => mirror_log.source.highest_start(),
                false => self.0[&mirror_log.key].source_start,
            };
            let allowed = allowed.max(mirror_log.start_offset);
            // Leading offsets that compaction had emptied may be trimmed too.
            if !mirror_log.are_gaps(allowed..log.start()) {
                let ((topic, partition), start) = (&mirror_log.key, log.start());
                return Err(format!(
                    "{topic}[{partition}]: the log starts at offset {start}, but the source started at \
                     {allowed} when the first record was mirrored"
                ));
            }
        }
        Ok(())
    }
}

/// The time that a trim may be in flight. A group's offset may move back after the trim was decided.
const TRIM_DURATION_MAX: Duration = Duration::from_secs(40);

/// Checks that no log start passes a group whose committed offset has been below it for some time.
#[derive(Default)]
pub struct LogStartRespectsGroups {
    starts: BTreeMap<TopicPartition, i64>,
    /// The committed offset and the time at which it was first seen, by group and partition.
    committed_offsets: BTreeMap<(String, TopicPartition), (i64, Duration)>,
}

impl Invariant for LogStartRespectsGroups {
    fn id(&self) -> &'static str {
        "DP-1"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let Observation::Logs(logs) = observation else { return Ok(()) };
        for mirror_log in logs.checked_mirror_logs().filter(|image| image.follows_log_start) {
            let start = mirror_log.partition.log.start();
            let before = self.starts.insert(mirror_log.key.clone(), start).unwrap_or(start);
            let (topic, partition) = &mirror_log.key;
            // A prefix never held records, so it is trimmed regardless of committed offsets.
            let prefix = logs.mirrors.get(topic).map_or(0, |mirror| mirror.fill_to(*partition));
            let is_passed = |((_, key), (offset, since)): &(&(String, TopicPartition), &(i64, Duration))| {
                let is_old_enough = logs.at.saturating_sub(*since) > TRIM_DURATION_MAX;
                *key == mirror_log.key && (before.max(prefix)..start).contains(offset) && is_old_enough
            };
            if let Some(((group, _), (offset, _))) = self.committed_offsets.iter().find(is_passed) {
                return Err(format!(
                    "{topic}[{partition}]: the log is trimmed at offset {start}, but {group} has \
                     committed {offset}"
                ));
            }
        }
        let mut current = BTreeMap::new();
        for (group, found) in logs.destination.groups.iter() {
            for (key, committed) in found.offsets.iter() {
                let place = (group.to_owned(), key.clone());
                let known =
                    self.committed_offsets.get(&place).filter(|(offset, _)| *offset == committed.offset);
                current.insert(place, known.copied().unwrap_or((committed.offset, logs.at)));
            }
        }
        self.committed_offsets = current;
        Ok(())
    }
}

fn first_record(mirror_log: &MirrorLog<'_>) -> Option<i64> {
    let stored = mirror_log.written().filter_map(|batch| Some(StoredBatch::read(&batch.bytes)?.0));
    stored
        .filter(|stored| BatchContent::classify(stored) == BatchContent::Records)
        .map(|stored| stored.base_offset)
        .next()
}
