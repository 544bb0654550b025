//! Reads a log for Fetch and ListOffsets.

use bytes::{Bytes, BytesMut};

use super::{AbortedTransaction, Batch, Log, records};

/// The data that one fetch returns for a partition.
#[derive(Debug, Clone, Default)]
pub struct Chunk {
    /// The batches. The last one may be incomplete, because a broker cuts at the byte limit.
    pub records: Bytes,
    pub aborted: Vec<AbortedTransaction>,
    /// True if data is available but the first batch exceeds the byte limit.
    pub too_small: bool,
    /// True if the last batch is incomplete.
    pub is_cut: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampedOffset {
    pub timestamp: i64,
    pub offset: i64,
    /// The leader epoch in the batch header. The log's epoch list may no longer contain it.
    pub leader_epoch: i32,
}

impl Log {
    /// Reads up to `bytes_max` from one segment, starting with the batch that contains `offset` and ending below
    /// `limit`. An oversized first batch is returned whole if `at_least_one` is true. Otherwise the result is empty.
    pub fn read(&self, offset: i64, limit: i64, bytes_max: usize, at_least_one: bool) -> Chunk {
        let first = self.batches.partition_point(|batch| batch.header.last_offset() < offset);
        let Some(begin) = self.batches.get(first).filter(|_| offset < limit) else { return Chunk::default() };
        if begin.bytes.len() > bytes_max && !at_least_one && bytes_max > 0 {
            return Chunk { too_small: true, ..Chunk::default() };
        }
        let holder = self.segments.partition_point(|segment| segment.base <= begin.header.base_offset);
        let segment_end = self.segments.get(holder).map_or(self.end, |next| next.base);
        let (records, is_cut) = if begin.bytes.len() > bytes_max && !at_least_one {
            (Bytes::new(), false)
        } else {
            let limit = segment_end.min(limit);
            let within: Vec<&Batch> =
                self.batches.range(first..).take_while(|batch| batch.header.last_offset() < limit).collect();
            concatenate(&within, bytes_max.max(begin.bytes.len()))
        };
        // Kafka lists aborted transactions up to the next index entry, not up to the end of the returned bytes.
        let behind = begin.position + records.len() as u64;
        let indexed = holder.checked_sub(1).and_then(|holder| self.segments[holder].index.bound(behind));
        let aborted = self.aborted.within(offset, indexed.unwrap_or(segment_end));
        Chunk { records, aborted, too_small: false, is_cut }
    }

    /// Returns the first record with a timestamp at or after `timestamp`. Only the first segment that has held such a
    /// record is searched, so the result is `None` if that segment's matching records were deleted.
    pub fn at_timestamp(&self, timestamp: i64) -> Option<TimestampedOffset> {
        let segment = self.segments.iter().position(|segment| segment.max_timestamp >= timestamp)?;
        let base = self.segments[segment].base;
        let end = self.segments.get(segment + 1).map_or(self.end, |next| next.base);
        let candidates = self.batches.iter().filter(|batch| {
            (base..end).contains(&batch.header.base_offset) && batch.header.max_timestamp >= timestamp
        });
        candidates
            .flat_map(record_timestamps)
            .find(|found| found.timestamp >= timestamp && found.offset >= self.start)
    }

    /// Returns the first record with the maximum timestamp (KIP-734).
    pub fn youngest(&self) -> Option<TimestampedOffset> {
        let youngest = self.batches.iter().map(|batch| batch.header.max_timestamp).max()?;
        let holder = self.batches.iter().find(|batch| batch.header.max_timestamp == youngest)?;
        record_timestamps(holder).into_iter().find(|found| found.timestamp == youngest)
    }
}

/// Returns the batches joined up to `bytes_max`, and true if that limit cut the last batch.
fn concatenate(batches: &[&Batch], bytes_max: usize) -> (Bytes, bool) {
    if let [only] = batches {
        return (only.bytes.slice(..only.bytes.len().min(bytes_max)), only.bytes.len() > bytes_max);
    }
    let mut is_cut = false;
    let mut out = BytesMut::with_capacity(bytes_max.min(batches.iter().map(|batch| batch.bytes.len()).sum()));
    for batch in batches {
        let room = bytes_max - out.len();
        out.extend_from_slice(&batch.bytes[..batch.bytes.len().min(room)]);
        if out.len() == bytes_max {
            is_cut = batch.bytes.len() > room;
            break;
        }
    }
    (out.freeze(), is_cut)
}

/// Timestamp and offset of each record of a stored batch.
fn record_timestamps(batch: &Batch) -> Vec<TimestampedOffset> {
    let records = records::read(&batch.header, &batch.bytes).unwrap_or_default();
    let base = batch.header.base_offset;
    let stamp = |record: &records::Record| TimestampedOffset {
        timestamp: record.timestamp,
        offset: base + record.offset_delta,
        leader_epoch: batch.header.leader_epoch,
    };
    records.iter().map(stamp).collect()
}
