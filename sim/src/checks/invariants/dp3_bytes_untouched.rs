//! DP-3: the raw path leaves record bytes untouched and changes only the identity fields of the batch header.
//! Every mirror batch has a valid checksum and is one of the following:
//!
//! - A source batch, identical except for base offset, partition leader epoch, producer fields and checksum.
//! - Several whole, consecutive, non-transactional source batches of one leader epoch, coalesced with their
//!   records unchanged.
//! - The rest of a batch that contains a source log start, if the mirror already holds data. A mirror's first
//!   batch is copied whole and then trimmed.
//! - The part of a compacted batch between two holes.
//! - A gap filler, where DP-1 allows one.
//! - Tombstones at offsets that the source has emptied, whose keys DP-1 checks.
//! - With `gap.fill=cleaner` or `record`, unchanged records of one leader epoch with the fillers before them.
//!
//! A committed batch loses its transactional flag, because `read_committed` consumers of the mirror would
//! otherwise wait forever. If the source batch has a log append time, each mirrored record carries that time
//! as its timestamp.

use super::log_scan::{LogCheck, NewBatches};
use crate::checks::checker::{BatchContent, MirrorLog};
use crate::model::batches::{StoredBatch, StoredRecord};
use crate::model::mirrors::FillMethod;

#[derive(Default)]
pub struct BytesUntouched {
    /// The mirror has held only its prefix so far, starting at offset 0.
    has_only_prefix: bool,
}

impl LogCheck for BytesUntouched {
    const ID: &'static str = "DP-3";

    fn check(&mut self, mirror_log: &MirrorLog<'_>, new: &NewBatches) -> Result<(), String> {
        for stored in &new.batches {
            let is_prefix =
                BatchContent::classify(stored) != BatchContent::Records && mirror_log.may_be_prefix(stored);
            check_matches_source(mirror_log, stored, self.has_only_prefix)?;
            self.has_only_prefix = is_prefix && (self.has_only_prefix || stored.base_offset == 0);
        }
        Ok(())
    }
}

fn check_matches_source(
    mirror_log: &MirrorLog<'_>,
    stored: &StoredBatch,
    is_first: bool,
) -> Result<(), String> {
    let offset = stored.base_offset;
    if !stored.is_intact {
        return Err(format!("the checksum of the batch at offset {offset} is wrong"));
    }
    let holds = BatchContent::classify(stored);
    if holds != BatchContent::Records
        && (mirror_log.may_be_prefix(stored) || mirror_log.check_filler(stored, holds).is_ok())
    {
        return Ok(());
    }
    if mirror_log.fill_method != FillMethod::Control && is_padded_copy(mirror_log, stored) {
        return Ok(());
    }
    let are_tombstones =
        |records: Vec<StoredRecord>| records.iter().all(|record| record.is_tombstone && !record.is_filler);
    if holds == BatchContent::Records
        && mirror_log.are_gaps(offset..stored.next_offset())
        && stored.read_records().is_some_and(are_tombstones)
    {
        return Ok(());
    }
    let candidates = mirror_log.source.batches_at(offset);
    let is_it = |theirs: &StoredBatch| {
        // Lockstep writes a log append time into each record.
        let is_equal = if theirs.has_append_time() {
            theirs.records() == stored.records()
        } else {
            theirs.payload == stored.payload
        };
        theirs.mirrored_header_fields() == stored.header_fields && is_equal
    };
    if candidates.iter().any(is_it) {
        return Ok(());
    }
    // After an unclean election, a different batch may cover an earlier batch's base offset.
    let may_be_rest = !is_first || !candidates.is_empty();
    if is_made_of_source_batches(mirror_log, stored, may_be_rest) {
        return Ok(());
    }
    let shapes: Vec<_> = candidates.iter().map(StoredBatch::mirrored_header_fields).collect();
    Err(format!(
        "the batch at offset {offset} has the shape {:?}, which matches neither one nor \
         several of the source batches {shapes:?}",
        stored.header_fields
    ))
}

/// DP-1 compares the records of a padded batch, and DP-7 checks its fillers.
fn is_padded_copy(mirror_log: &MirrorLog<'_>, stored: &StoredBatch) -> bool {
    let Some(records) = stored.read_records().filter(|_| stored.header_fields.0 == 0) else {
        return false;
    };
    // A size limit can leave a part without fillers, which needs no signature.
    if records.iter().any(|record| record.is_filler) != stored.is_padded() {
        return false;
    }
    let epochs_at = |offset| mirror_log.source.batches_around(offset).map(|batch| batch.leader_epoch);
    epochs_at(stored.last_offset).any(|epoch| {
        records.iter().all(|record| record.is_filler || epochs_at(record.offset).any(|other| other == epoch))
    })
}

/// Returns true if the batch consists of source batches of one leader epoch. After an unclean election, the same
/// records may reappear under another epoch, so each epoch is tried.
fn is_made_of_source_batches(mirror_log: &MirrorLog<'_>, stored: &StoredBatch, may_be_rest: bool) -> bool {
    let Some(records) = stored.records() else { return false };
    let firsts = mirror_log.source.batches_around(stored.base_offset);
    let mut leader_epochs = firsts.map(|first| first.leader_epoch);
    let rest_from = if may_be_rest { stored.base_offset } else { -1 };
    leader_epochs.any(|leader_epoch| is_made_of(mirror_log, stored, &records, (leader_epoch, rest_from)))
}

/// Returns true if the batch consists of several source batches, of parts between compaction holes, of the rest of a
/// batch from a log start at `rest_from`, or of a mix of these.
fn is_made_of(
    mirror_log: &MirrorLog<'_>,
    stored: &StoredBatch,
    records: &[u64],
    (leader_epoch, rest_from): (i32, i64),
) -> bool {
    let (mut rest, mut newest_ms, mut parts) = (records, Some(i64::MIN), 0);
    while !rest.is_empty() {
        let next = stored.next_offset() - rest.len() as i64;
        let parts_there =
            mirror_log.source.batches_around(next).filter(|part| part.leader_epoch == leader_epoch);
        let Some((part, length)) = parts_there
            .filter(|part| part.mirrored_header_fields().0 == stored.header_fields.0)
            .find_map(|part| Some((part, part_length(mirror_log, part, (next, next == rest_from), rest)?)))
        else {
            return false;
        };
        let is_whole = next == part.base_offset && next + length as i64 == part.next_offset();
        // Transactional batches are never coalesced.
        if is_whole && part.is_transactional() {
            return false;
        }
        newest_ms = newest_ms.filter(|_| is_whole).map(|newest_ms| newest_ms.max(part.header_fields.3));
        rest = &rest[length..];
        parts += 1;
    }
    match newest_ms {
        Some(newest_ms) => parts > 1 && newest_ms == stored.header_fields.3,
        None => true,
    }
}

/// Returns how many of `records` match `part` from offset `from`. The match must end at the batch's end or a hole, and
/// begin at the batch's start, after a hole or at a log start.
fn part_length(
    mirror_log: &MirrorLog<'_>,
    part: &StoredBatch,
    (from, may_be_rest): (i64, bool),
    records: &[u64],
) -> Option<usize> {
    let is_compacted = |offset| mirror_log.source.compacted().contains(&offset);
    let began_there = || {
        let may_begin_inside = mirror_log.may_start_inside_batch || mirror_log.source.has_lost_before(from);
        (may_be_rest && mirror_log.source.had_log_start(from))
            || (may_begin_inside && from == mirror_log.start_offset)
    };
    // A re-encoded batch may be split if a broker rejects it as too large.
    let is_rebuilt = part.has_append_time();
    if from != part.base_offset && !is_compacted(from - 1) && !began_there() && !is_rebuilt {
        return None;
    }
    let theirs = part.records()?;
    let theirs = theirs.get((from - part.base_offset) as usize..)?;
    let length = theirs.iter().zip(records).take_while(|(theirs, ours)| theirs == ours).count();
    let end = from + length as i64;
    (length > 0 && (end == part.next_offset() || is_compacted(end) || is_rebuilt)).then_some(length)
}
