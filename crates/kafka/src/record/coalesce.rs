//! Coalesces small adjacent batches into one batch. A broker spends as much time on appending a batch as on
//! many records.
//!
//! Only the offset delta, the timestamp delta and the length of each record are re-encoded. Keys, values and
//! headers are copied.

use crate::record::batch::{BatchHeader, HEADER_BYTES, RawBatch};
use crate::record::compression::{CODEC_MASK, NONE};
use crate::record::records::{Records, compress_batch, decompress_within, put_checked, varint_bytes};

/// Uncompressed batches above this size are not coalesced. Copying them costs more than the destination broker saves.
const PLAIN_BYTES_MAX: usize = 128 * 1024;

/// Compressed batches above this size are not coalesced. Recompressing their records costs Lockstep more than
/// the destination broker saves (ADR 14 names the benchmark).
const COMPRESSED_BYTES_MAX: usize = 2 * 1024;

/// The limits for the total size of coalesced compressed batches, before and after decompression. They bound
/// the CPU time for which coalescing delays a broker connection.
const TOTAL_COMPRESSED_BYTES_MAX: usize = 128 * 1024;
const TOTAL_UNCOMPRESSED_BYTES_MAX: usize = 1024 * 1024;

/// Consecutive batches without a gap between them, which can be appended as one batch.
#[derive(Debug)]
pub struct AdjacentBatches {
    first: RawBatch,
    others: Vec<RawBatch>,
    /// An upper bound for the size of the coalesced batch.
    bytes: usize,
    least_max_timestamp: i64,
}

impl AdjacentBatches {
    pub fn new(first: RawBatch) -> Self {
        Self {
            bytes: first.size_bytes(),
            least_max_timestamp: first.header.max_timestamp,
            first,
            others: Vec::new(),
        }
    }

    pub fn first(&self) -> &RawBatch {
        &self.first
    }

    pub fn is_single(&self) -> bool {
        self.others.is_empty()
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the lowest max timestamp of the batches, in milliseconds since 1970.
    pub fn least_max_timestamp(&self) -> i64 {
        self.least_max_timestamp
    }

    /// Adds the next batch of the log if it can be coalesced and the result stays within `bytes_max`.
    /// Otherwise it returns the batch to the caller.
    #[inline]
    pub fn try_push(&mut self, next: RawBatch, bytes_max: usize) -> Option<RawBatch> {
        if !self.can_coalesce(&next) {
            return Some(next);
        }
        let bytes = self.bytes + self.added_bytes(&next);
        let is_compressed = next.header.attributes != NONE;
        if bytes > if is_compressed { bytes_max.min(TOTAL_COMPRESSED_BYTES_MAX) } else { bytes_max } {
            return Some(next);
        }
        self.push(next, bytes);
        None
    }

    /// Adds a batch with which the group has `bytes`.
    #[inline]
    fn push(&mut self, next: RawBatch, bytes: usize) {
        self.bytes = bytes;
        self.least_max_timestamp = self.least_max_timestamp.min(next.header.max_timestamp);
        self.others.push(next);
    }

    /// Keeps the leading batches that fit into `bytes_max`, and always the first one. Returns the remaining
    /// batches, if there are any.
    pub fn split_off(&mut self, bytes_max: usize) -> Option<Self> {
        if self.bytes <= bytes_max {
            return None;
        }
        let (mut bytes, mut kept) = (self.first.size_bytes(), 0);
        for next in &self.others {
            let more = bytes + self.added_bytes(next);
            if more > bytes_max {
                break;
            }
            (bytes, kept) = (more, kept + 1);
        }
        let mut others = self.others.split_off(kept).into_iter();
        let mut rest = Self::new(others.next()?);
        rest.others.reserve(others.len());
        self.bytes = bytes;
        let kept = self.others.iter().map(|batch| batch.header.max_timestamp);
        self.least_max_timestamp = kept.fold(self.first.header.max_timestamp, i64::min);
        for next in others {
            let bytes = rest.bytes + rest.added_bytes(&next);
            rest.push(next, bytes);
        }
        Some(rest)
    }

    /// Returns true if `next` can be coalesced with these batches. The attributes may contain only a codec,
    /// which excludes transactional batches, control batches and LogAppendTime.
    #[inline]
    fn can_coalesce(&self, next: &RawBatch) -> bool {
        let (first, last) = (&self.first.header, &self.others.last().unwrap_or(&self.first).header);
        let is_worth_it = |batch: &RawBatch| batch.size_bytes() <= input_bytes_max(batch.header.attributes);
        next.header.base_offset == last.next_offset()
            && next.header.leader_epoch == first.leader_epoch
            && next.header.attributes == first.attributes
            && next.header.attributes & !CODEC_MASK == 0
            && i32::try_from(next.header.next_offset().saturating_sub(first.base_offset)).is_ok()
            && is_worth_it(&self.first)
            && is_worth_it(next)
    }

    #[inline]
    fn added_bytes(&self, next: &RawBatch) -> usize {
        next.size_bytes() - HEADER_BYTES + self.growth_bytes(&next.header)
    }

    /// Returns an upper bound for the growth of the records of `next` in the coalesced batch. Shifting a
    /// delta adds at most the varint size of the shift, and the record's length field grows by at most one
    /// byte.
    #[inline]
    fn growth_bytes(&self, next: &BatchHeader) -> usize {
        let first = &self.first.header;
        let timestamp_shift = next.base_timestamp.wrapping_sub(first.base_timestamp);
        let timestamp_growth = if timestamp_shift == 0 { 0 } else { varint_bytes(timestamp_shift) };
        let growth_per_record = varint_bytes(next.base_offset - first.base_offset) + timestamp_growth + 1;
        usize::try_from(next.record_count).unwrap_or_default() * growth_per_record
    }

    /// Builds one batch with the records of all batches. Each record is read back and verified.
    ///
    /// # Errors
    /// Returns the reason why the batches must be sent separately.
    pub fn coalesce(&self) -> Result<RawBatch, String> {
        let first = &self.first.header;
        let next = self.others.last().unwrap_or(&self.first).header.next_offset();
        let record_count = (next - first.base_offset) as i32;
        let mut header = BatchHeader { last_offset_delta: record_count - 1, record_count, ..*first };
        let mut bytes = Vec::with_capacity(self.bytes);
        bytes.resize(HEADER_BYTES, 0);
        // An uncompressed batch needs no additional memory, so it does not count against this limit.
        let mut bytes_left = TOTAL_UNCOMPRESSED_BYTES_MAX;
        for batch in std::iter::once(&self.first).chain(&self.others) {
            header.max_timestamp = header.max_timestamp.max(batch.header.max_timestamp);
            if first.attributes == NONE {
                append(&mut bytes, &header, &batch.header, &batch.bytes[HEADER_BYTES..])?;
            } else {
                let records = decompress_within(bytes_left, batch)?;
                bytes_left -= records.len();
                append(&mut bytes, &header, &batch.header, &records)?;
            }
        }
        compress_batch(&header, bytes)
    }

    /// Returns the original batches in log order.
    pub fn into_batches(self) -> impl DoubleEndedIterator<Item = RawBatch> {
        std::iter::once(self.first).chain(self.others)
    }
}

/// Returns the size of the largest batch of this codec that is worth coalescing.
fn input_bytes_max(codec: i16) -> usize {
    match codec {
        NONE => PLAIN_BYTES_MAX,
        _ => COMPRESSED_BYTES_MAX,
    }
}

/// Appends the uncompressed `records` of the batch `source`. Their offsets must rise within its range, so a full count
/// proves that every offset has a record.
#[inline(always)]
fn append(
    out: &mut Vec<u8>,
    header: &BatchHeader,
    source: &BatchHeader,
    records: &[u8],
) -> Result<(), String> {
    if source.has_holes() {
        return Err(format!("the batch at offset {} lacks records", source.base_offset));
    }
    for record in Records::new(source, records)?.unparsed_records() {
        put_checked(out, header, &record?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
