//! Coalesces small adjacent batches into one batch. A broker spends as much time on appending a batch as on
//! many records.
//!
//! Only the offset delta, the timestamp delta and the length of each record are re-encoded. Keys, values and
//! headers are copied. The records of the first batch are not changed at all.

use std::borrow::Cow;

use crate::record::batch::{BatchHeader, HEADER_BYTES, RawBatch};
use crate::record::compression::{CODEC_MASK, Compressor, NONE};
use crate::record::records::{
    Records, build_batch, build_batch_in_place, decompress_within, put_record, varint_bytes,
};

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
}

impl AdjacentBatches {
    pub fn new(first: RawBatch) -> Self {
        Self { bytes: first.size_bytes(), first, others: Vec::new() }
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

    /// Returns the timestamp of the newest record, in milliseconds since 1970.
    fn max_timestamp(&self) -> i64 {
        let others = self.others.iter().map(|batch| batch.header.max_timestamp);
        others.fold(self.first.header.max_timestamp, i64::max)
    }

    /// Returns the lowest max timestamp of the batches, in milliseconds since 1970.
    pub fn least_max_timestamp(&self) -> i64 {
        let others = self.others.iter().map(|batch| batch.header.max_timestamp);
        others.fold(self.first.header.max_timestamp, i64::min)
    }

    /// Adds the next batch of the log if it can be coalesced and the result stays within `bytes_max`.
    /// Otherwise it returns the batch to the caller.
    pub fn try_push(&mut self, next: RawBatch, bytes_max: usize) -> Option<RawBatch> {
        if !self.can_coalesce(&next) {
            return Some(next);
        }
        let bytes = self.bytes + self.added_bytes(&next);
        let is_compressed = next.header.attributes != NONE;
        if bytes > if is_compressed { bytes_max.min(TOTAL_COMPRESSED_BYTES_MAX) } else { bytes_max } {
            return Some(next);
        }
        self.bytes = bytes;
        self.others.push(next);
        None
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
        self.bytes = bytes;
        for next in others {
            rest.bytes += rest.added_bytes(&next);
            rest.others.push(next);
        }
        Some(rest)
    }

    /// Returns true if `next` can be coalesced with these batches. The attributes may contain only a codec,
    /// which excludes transactional batches, control batches and LogAppendTime.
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

    fn added_bytes(&self, next: &RawBatch) -> usize {
        next.size_bytes() - HEADER_BYTES + self.growth_bytes(&next.header)
    }

    /// Returns an upper bound for the growth of the records of `next` in the coalesced batch. Shifting a
    /// delta adds at most the varint size of the shift, and the record's length field grows by at most one
    /// byte.
    fn growth_bytes(&self, next: &BatchHeader) -> usize {
        let first = &self.first.header;
        let timestamp_shift = next.base_timestamp.wrapping_sub(first.base_timestamp);
        let timestamp_growth = if timestamp_shift == 0 { 0 } else { varint_bytes(timestamp_shift) };
        let growth_per_record = varint_bytes(next.base_offset - first.base_offset) + timestamp_growth + 1;
        usize::try_from(next.record_count).unwrap_or_default() * growth_per_record
    }

    /// Builds one batch with the records of all batches. The result is read back and verified, because the
    /// destination would store wrong records without noticing.
    ///
    /// # Errors
    /// Returns the reason why the batches must be sent separately.
    pub fn coalesce(&self) -> Result<RawBatch, String> {
        let first = &self.first.header;
        let sources = self.sources()?;
        let grown = |source: &InputBatch<'_>| source.uncompressed.len() + self.growth_bytes(source.header);
        let mut bytes = Vec::with_capacity(HEADER_BYTES + sources.iter().map(grown).sum::<usize>());
        bytes.resize(HEADER_BYTES, 0);
        bytes.extend_from_slice(&sources[0].uncompressed);
        for source in &sources[1..] {
            for record in Records::new(source.header, &source.uncompressed)?.unparsed_records() {
                let record = record?;
                let timestamp_delta = record.timestamp_ms.wrapping_sub(first.base_timestamp);
                let offset_delta = (record.offset - first.base_offset) as i32;
                put_record(&mut bytes, record.attributes, timestamp_delta, offset_delta, record.body);
            }
        }
        let next = self.others.last().unwrap_or(&self.first).header.next_offset();
        let record_count = (next - first.base_offset) as i32;
        let header = BatchHeader {
            last_offset_delta: record_count - 1,
            max_timestamp: self.max_timestamp(),
            record_count,
            ..*first
        };
        let coalesced = match first.attributes & CODEC_MASK {
            NONE => build_batch_in_place(&header, bytes),
            codec => {
                let compressor = Compressor::new(codec);
                let compressed = compressor.and_then(|mut c| c.compress(bytes.split_off(HEADER_BYTES)));
                build_batch(&header, &compressed.map_err(|e| e.to_string())?)
            }
        };
        check(&coalesced, &sources)?;
        Ok(coalesced)
    }

    /// Returns the original batches in log order.
    pub fn into_batches(self) -> impl DoubleEndedIterator<Item = RawBatch> {
        std::iter::once(self.first).chain(self.others)
    }

    fn sources(&self) -> Result<Vec<InputBatch<'_>>, String> {
        let mut left = TOTAL_UNCOMPRESSED_BYTES_MAX;
        let mut sources = Vec::with_capacity(1 + self.others.len());
        for batch in std::iter::once(&self.first).chain(&self.others) {
            let mut uncompressed = Cow::Borrowed(&batch.bytes[HEADER_BYTES..]);
            // An uncompressed batch needs no additional memory, so it does not count against the limit.
            if batch.header.attributes != NONE {
                uncompressed = Cow::Owned(decompress_within(left, batch)?.into());
                left -= uncompressed.len();
            }
            sources.push(InputBatch { header: &batch.header, uncompressed });
        }
        Ok(sources)
    }
}

/// Returns the size of the largest batch of this codec that is worth coalescing.
fn input_bytes_max(codec: i16) -> usize {
    match codec {
        NONE => PLAIN_BYTES_MAX,
        _ => COMPRESSED_BYTES_MAX,
    }
}

struct InputBatch<'a> {
    header: &'a BatchHeader,
    uncompressed: Cow<'a, [u8]>,
}

/// Verifies that `coalesced` has every record of the inputs at the same offset, and no other records.
fn check(coalesced: &RawBatch, sources: &[InputBatch<'_>]) -> Result<(), String> {
    let uncompressed = decompress_within(2 * TOTAL_UNCOMPRESSED_BYTES_MAX, coalesced)?;
    let mut written = Records::new(&coalesced.header, &uncompressed)?.unparsed_records();
    let mut next = coalesced.header.base_offset;
    for source in sources {
        for record in Records::new(source.header, &source.uncompressed)?.unparsed_records() {
            let record = record?;
            if record.offset != next || written.next().transpose()? != Some(record) {
                return Err(format!("the record at offset {next} differs after coalescing"));
            }
            next += 1;
        }
    }
    if written.next().is_some() || next != coalesced.header.next_offset() {
        return Err(format!(
            "after coalescing, the records end at offset {next}, but the batch ends at {}",
            coalesced.header.next_offset()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
