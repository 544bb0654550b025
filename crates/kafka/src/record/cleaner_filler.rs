//! Builds and recognises *cleaner fillers*: tombstones that occupy a gap's offsets until the destination's log
//! cleaner removes them (ADR 20).
//!
//! A filler normally has the key of the next record and shares its batch, so that record supersedes it. A *hole
//! batch* fills a gap that is too long for this, or that no record follows. Its tombstones have a reserved key.

use crate::record::batch::{BatchHeader, DELETE_HORIZON_BIT, OutgoingBatch, RawBatch};
use crate::record::filler::{self, GAP_KEY};
use crate::record::filler_timestamp::EPOCH_MS;
use crate::record::records::{Record, Records, decompress, put_varint};

/// The key of the fillers in a hole batch.
pub const HOLE_KEY: &str = "__lockstep.hole";

/// An upper bound for a record's length, attributes, timestamp delta and offset delta.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 21;

/// A producer epoch that Kafka always refuses, because it is below the -1 of a producer without state.
const REFUSED_EPOCH: i16 = -2;
/// A timestamp that is more than any practical `segment.ms` ahead of every record.
const FAR_FUTURE_MS: i64 = 1 << 62;
/// The largest `segment.ms` under which [`roll_batch`] is sure to roll a segment.
pub const ROLLED_SEGMENT_MS_MAX: i64 = FAR_FUTURE_MS / 2;

/// Returns an upper bound for the uncompressed size of a filler with this key.
pub(super) fn bytes_max(key: &[u8]) -> usize {
    // The key's length takes up to 5 bytes. The null value, the header count and the header's lengths take 4.
    RECORD_OVERHEAD_BYTES + 9 + key.len() + GAP_KEY.len()
}

/// Appends the key, the null value and the header of a filler.
pub(super) fn put_body(out: &mut Vec<u8>, key: &[u8]) {
    put_varint(out, key.len() as i64);
    out.extend_from_slice(key);
    put_varint(out, -1);
    put_varint(out, 1);
    filler::put_text(out, GAP_KEY);
    filler::put_text(out, "");
}

/// Returns true if the record is a cleaner filler. The fillers of `gap.fill=record` are not.
pub fn is_cleaner_filler(record: &Record<'_>) -> bool {
    filler::is_filler(record) && record.key.is_some_and(|key| key != GAP_KEY.as_bytes())
}

/// Returns the base timestamp of a batch that mixes fillers and records. A producer's base timestamp is never above
/// its max timestamp, so a reader can recognise such a batch without decompressing it.
pub(super) fn padded_base_timestamp(max_timestamp: i64) -> i64 {
    max_timestamp.wrapping_add(1)
}

/// Returns false if the header shows that the batch has no cleaner filler. A cleaner that has removed only some of
/// the fillers has replaced the base timestamp, and has left holes or a delete horizon.
pub(super) fn may_hold_fillers(header: &BatchHeader) -> bool {
    header.base_timestamp == padded_base_timestamp(header.max_timestamp)
        || header.has_delete_horizon()
        || header.has_holes()
}

/// Returns the offset of the batch's first cleaner filler.
///
/// # Errors
/// Returns the reason if the batch cannot be read.
pub fn first_in(batch: &RawBatch) -> Result<Option<i64>, String> {
    first_matching(batch, is_cleaner_filler)
}

/// Returns the offset of the batch's first real record from `offset` on. Returns `offset` if the batch has no fillers to
/// skip or cannot be read.
pub fn skip_fillers(batch: &RawBatch, offset: i64) -> i64 {
    let found = first_matching(batch, |record| record.offset >= offset && !filler::is_filler(record));
    found.ok().flatten().unwrap_or(offset)
}

/// Returns the offset of the first matching record, in a batch that may hold fillers.
fn first_matching(batch: &RawBatch, is_match: impl Fn(&Record<'_>) -> bool) -> Result<Option<i64>, String> {
    if !batch.header.has_data() || !may_hold_fillers(&batch.header) {
        return Ok(None);
    }
    let uncompressed = decompress(batch)?;
    for record in Records::new(&batch.header, &uncompressed)? {
        let record = record?;
        if is_match(&record) {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

/// Returns the number of fillers that fit into a hole batch of `batch_bytes_max`, however well they compress.
pub fn hole_records_max(batch_bytes_max: usize) -> i32 {
    filler::records_that_fit(batch_bytes_max, bytes_max(HOLE_KEY.as_bytes()))
}

/// Returns a hole batch of `count` fillers at offset `from`.
///
/// No record supersedes the last filler. The batch therefore has a delete horizon in 1970 (KIP-534), so that the
/// first cleaning removes that filler too, whatever `delete.retention.ms` is.
///
/// # Panics
/// Panics if `count` is not in 1..=[`filler::RECORDS_MAX`].
pub fn hole_batch(from: i64, count: i32, timestamp_ms: i64) -> RawBatch {
    let mut body = Vec::new();
    put_body(&mut body, HOLE_KEY.as_bytes());
    let header = filler::header(from, count, timestamp_ms, DELETE_HORIZON_BIT);
    filler::repeat_record(&BatchHeader { base_timestamp: EPOCH_MS, ..header }, &body)
}

/// Returns a batch that makes a partition leader roll its active segment, and that the leader then refuses with
/// `INVALID_PRODUCER_EPOCH`. Kafka rolls for a batch's timestamp before it checks the producer (`UnifiedLog.append`).
pub fn roll_batch(producer_id: i64) -> OutgoingBatch {
    hole_batch(0, 1, FAR_FUTURE_MS).rewrite_header(producer_id, REFUSED_EPOCH, 0)
}
