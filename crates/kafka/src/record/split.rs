//! Splits fetched bytes into pieces. A piece is either a batch to append or a gap, which is a range of
//! offsets without a record that a consumer would see.

use std::ops::Range;

use bytes::Bytes;

use crate::record::batch::{self, BatchHeader, CRC_START, HEADER_BYTES, RawBatch};
use crate::record::legacy::{self, Unconvertible};
use crate::record::pad::Padder;
pub use crate::record::pad::{PadFillers, Padding};
pub use crate::record::piece::{AppendPath, Gap, PaddedBatch, Piece};
use crate::record::reencode::{PIECES_MAX, RecordFilter, reencode_without_keyless};
use crate::record::transactional::AbortTracker;
pub use crate::record::transactional::AbortedTxn;
use crate::record::{checksum, cleaner_filler, filler, keyless, max_timestamp};

/// The limit for the gaps in one fetched partition. Filling a gap takes several sequential round trips to the
/// destination, so more gaps would hold memory for seconds.
const GAPS_MAX: usize = PIECES_MAX / 2;

/// The minimum memory budget for re-encoded pieces, however small the fetch was. It is enough for
/// [`GAPS_MAX`] gaps with small records between them.
const REENCODED_BYTES_MIN: usize = 512 * 1024;

/// A batch that cannot be mirrored. Splitting stops at such a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnmirrorableBatch {
    /// The bytes are damaged or are not a valid batch.
    Corrupt { offset: i64, reason: String },
    /// The batch must be re-encoded, but its records cannot be read.
    Unreadable { offset: i64, reason: String },
    /// The log is itself a mirror, and the batch holds fillers of its prefix that have not been trimmed yet.
    PrefixFillers { offset: i64 },
}

/// The result of splitting the records of one partition in a fetch response.
#[derive(Debug, Default)]
pub struct SplitRecords {
    /// The pieces. The first one starts at the requested position, and each other one starts where the
    /// previous one ends.
    pub pieces: Vec<Piece>,
    pub unmirrorable: Option<UnmirrorableBatch>,
    /// The first range of offsets whose records were removed from the log.
    pub first_removed: Option<RemovedOffsets>,
    /// The max timestamp of the last batch in milliseconds since 1970, or `None` if there was no batch.
    pub newest_ms: Option<i64>,
    /// The number of bytes that were consumed, if splitting stopped at the gap limit.
    pub bytes_at_gap_limit: Option<usize>,
    /// The markers and the batches of committed transactions, in log order.
    pub transaction_batches: Vec<TransactionBatch>,
    budget: SplitBudget,
}

/// A transaction marker, or a batch of a committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionBatch {
    pub producer_id: i64,
    pub offsets: Range<i64>,
    pub is_marker: bool,
}

/// The number of gaps and re-encoded bytes that may still be added.
#[derive(Debug, Default)]
struct SplitBudget {
    gaps: usize,
    reencoded_bytes: usize,
}

impl SplitBudget {
    fn is_exhausted(&self) -> bool {
        self.gaps == 0 || self.reencoded_bytes == 0
    }
}

/// The start of a range of offsets from which compaction or retention has removed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedOffsets {
    pub from: i64,
    /// The max timestamp of the preceding batch in milliseconds since 1970, or `None` if no batch precedes
    /// the range.
    pub after_ms: Option<i64>,
}

/// Splits fetched bytes into pieces from `position` on, and verifies the CRC of each batch. `aborted` is the
/// list of aborted transactions from the same response.
///
/// Batches that end before `position` are skipped, and `position` may be inside a batch. A truncated last
/// batch is normal and is left for the next fetch.
///
/// The remaining batches are also left for the next fetch once the gap limit is reached, or once the
/// re-encoded pieces take twice the memory of `records`. Records that were compressed together can take many
/// times their size when they are separated.
pub fn split(records: &Bytes, position: i64, aborted: Vec<AbortedTxn>) -> SplitRecords {
    split_with(records, position, aborted, SplitOptions::default())
}

/// The choices that [`split_with`] offers.
#[derive(Clone, Copy, Debug, Default)]
pub struct SplitOptions {
    /// Records without a key become gaps if their offset is below this one. Batches that start at or above it are
    /// not decoded for this check.
    pub keyless_below: i64,
    /// If this is set, short gaps become fillers in padded batches.
    pub padding: Option<Padding>,
    /// A limit for the gaps that is lower than the default.
    pub gaps_max: Option<usize>,
    /// If this is set, splitting stops at the prefix fillers of an upstream mirror.
    pub stops_at_prefix_fillers: bool,
}

/// Works like [`split`], with options.
pub fn split_with(
    records: &Bytes,
    mut position: i64,
    aborted: Vec<AbortedTxn>,
    options: SplitOptions,
) -> SplitRecords {
    let budget = SplitBudget {
        gaps: options.gaps_max.map_or(GAPS_MAX, |gaps| gaps.clamp(1, GAPS_MAX)),
        reencoded_bytes: REENCODED_BYTES_MIN.max(2 * records.len()),
    };
    let mut padder = options.padding.map(|padding| Padder::new(position, padding, budget.reencoded_bytes));
    let mut split = SplitRecords { budget, ..SplitRecords::default() };
    let mut transactions = AbortTracker::new(aborted);
    let mut at = 0;
    let mut previous_end = 0;
    while !split.budget.is_exhausted()
        && !padder.as_ref().is_some_and(Padder::is_full)
        && let Some((total_bytes, magic)) = batch::size_and_magic_at(records, at)
    {
        let total_bytes = match total_bytes {
            Ok(total) if at + total <= records.len() => total,
            Ok(_) => break,
            Err(reason) => {
                split.unmirrorable = Some(UnmirrorableBatch::Corrupt { offset: position, reason });
                break;
            }
        };
        let entry = records.slice(at..at + total_bytes);
        at += total_bytes;
        let bytes =
            match if magic == 2 { Ok(entry) } else { legacy::convert(&entry).map(|batch| batch.bytes) } {
                Ok(bytes) => bytes,
                Err(why) => {
                    let (offset, reason) = (position, why.to_string());
                    split.unmirrorable = Some(match why {
                        Unconvertible::Damaged => UnmirrorableBatch::Corrupt { offset, reason },
                        Unconvertible::Invalid(_) => UnmirrorableBatch::Unreadable { offset, reason },
                    });
                    break;
                }
            };
        let header = batch::parse(&bytes);
        if let Err(reason) = check(&header, &bytes, previous_end) {
            split.unmirrorable = Some(UnmirrorableBatch::Corrupt { offset: position, reason });
            break;
        }
        let header = max_timestamp::complete(header, &bytes);
        previous_end = header.next_offset();
        let is_aborted = transactions.advance(&header, &bytes[HEADER_BYTES..]);
        let after_ms = split.newest_ms.replace(header.max_timestamp);
        if header.last_offset() < position {
            continue;
        }
        if options.stops_at_prefix_fillers && filler::is_prefix_filler(&header, &bytes[HEADER_BYTES..]) {
            split.unmirrorable = Some(UnmirrorableBatch::PrefixFillers { offset: position });
            break;
        }
        if header.is_transactional() && !is_aborted && header.record_count > 0 {
            let (producer_id, is_marker) = (header.producer_id, header.is_control());
            let offsets = header.base_offset..header.next_offset();
            split.transaction_batches.push(TransactionBatch { producer_id, offsets, is_marker });
        }
        if header.base_offset > position || header.has_holes() {
            split.first_removed.get_or_insert(RemovedOffsets { from: position, after_ms });
        }
        if header.base_offset > position {
            split.add_gap(&mut padder, Gap::removed(position, header.base_offset, first_timestamp(&header)));
            position = header.base_offset;
        }
        let filter = RecordFilter { from: position, keyless_below: options.keyless_below };
        if is_aborted || !header.has_data() {
            let gap = Gap::removed(position, header.next_offset(), header.max_timestamp);
            split.add_gap(&mut padder, Gap { is_transactional: is_aborted || header.is_control(), ..gap });
        } else if let Err(reason) = split.add_batch(&mut padder, RawBatch { header, bytes }, filter) {
            split.unmirrorable = Some(UnmirrorableBatch::Unreadable { offset: position, reason });
            break;
        }
        position = header.next_offset();
    }
    if let Some((pieces, finished)) = padder.map(Padder::finish) {
        split.pieces = pieces;
        let unreadable =
            finished.err().map(|reason| UnmirrorableBatch::Unreadable { offset: position, reason });
        split.unmirrorable = split.unmirrorable.or(unreadable);
    }
    split.bytes_at_gap_limit = (split.budget.gaps == 0).then_some(at);
    split
}

impl SplitRecords {
    /// Removes the pieces that end beyond `end`, the high watermark in the same response. Returns the offset
    /// at which the first removed piece starts, or `None` if nothing was removed.
    ///
    /// A broker reads its high watermark first and may then read records up to a later one
    /// (`Partition.readRecords`), so the next response should cover the removed pieces. `left_before` is the
    /// result of the previous call. If the same offset is removed twice, the batch is reported as corrupt.
    /// The CRC does not cover a batch's base offset, and a damaged base offset could create a gap of any
    /// size.
    pub fn truncate_to_end(&mut self, end: i64, left_before: Option<i64>) -> Option<i64> {
        let beyond = self.pieces.partition_point(|piece| piece.next_offset() <= end);
        let from = self.pieces.get(beyond)?.base_offset();
        self.pieces.truncate(beyond);
        self.unmirrorable = (left_before == Some(from)).then(|| {
            let reason = format!("the batch ends beyond the log end offset {end}");
            UnmirrorableBatch::Corrupt { offset: from, reason }
        });
        Some(from)
    }

    /// Adds the offsets between `from` and the first piece as a gap.
    pub fn begin_at(&mut self, from: i64) {
        match self.pieces.first_mut().filter(|first| first.base_offset() > from) {
            Some(Piece::Gap(gap)) => *gap = Gap::removed(from, gap.to, gap.timestamp_ms),
            Some(Piece::Batch(batch, _)) => {
                let gap = Gap::removed(from, batch.header.base_offset, batch.header.base_timestamp);
                self.pieces.insert(0, Piece::Gap(gap));
            }
            Some(Piece::Padded(padded)) => {
                let gap = Gap::removed(from, padded.batch.header.base_offset, padded.oldest_ms);
                self.pieces.insert(0, Piece::Gap(gap));
            }
            None => {}
        }
    }

    fn add_gap(&mut self, padder: &mut Option<Padder>, gap: Gap) {
        match padder {
            Some(padder) => padder.extend_gap(gap.to, gap.timestamp_ms),
            None => self.push_gap(gap),
        }
    }

    #[inline]
    fn add_batch(
        &mut self,
        padder: &mut Option<Padder>,
        batch: RawBatch,
        filter: RecordFilter,
    ) -> Result<(), String> {
        let is_raw = can_forward_raw(&batch.header, filter.from)
            && (batch.header.base_offset >= filter.keyless_below
                || keyless::offsets(&batch).is_ok_and(|found| found.is_empty()));
        match padder {
            Some(padder) => padder.add_batch(batch, is_raw, filter),
            None if is_raw => {
                self.pieces.push(Piece::Batch(batch, AppendPath::Raw));
                Ok(())
            }
            None => self.reencode(&batch, filter.from, filter.keyless_below),
        }
    }

    fn reencode(&mut self, batch: &RawBatch, from: i64, keyless_below: i64) -> Result<(), String> {
        let pieces = reencode_without_keyless(batch, from, keyless_below)?;
        // Re-encoding stops early if the batch has too many pieces. The next fetch continues from there.
        let is_whole = pieces.last().is_none_or(|last| last.next_offset() == batch.header.next_offset());
        for piece in pieces {
            if self.budget.is_exhausted() {
                break;
            }
            match piece {
                Piece::Batch(..) | Piece::Padded(_) => {
                    self.budget.reencoded_bytes =
                        self.budget.reencoded_bytes.saturating_sub(piece.memory_bytes());
                    self.pieces.push(piece);
                }
                Piece::Gap(gap) => self.push_gap(gap),
            }
        }
        if !is_whole {
            self.budget.gaps = 0;
        }
        Ok(())
    }

    /// Appends a gap, or extends the last piece if that is already a gap.
    pub fn push_gap(&mut self, next: Gap) {
        match self.pieces.last_mut() {
            Some(Piece::Gap(gap)) => {
                gap.to = next.to;
                gap.timestamp_ms = gap.timestamp_ms.max(next.timestamp_ms);
                gap.is_transactional &= next.is_transactional;
            }
            _ => {
                self.budget.gaps = self.budget.gaps.saturating_sub(1);
                self.pieces.push(Piece::Gap(next));
            }
        }
    }
}

/// Returns a timestamp of the batch's records. The base timestamp is not a record's timestamp if it holds a
/// delete horizon, or if the batch uses LogAppendTime.
fn first_timestamp(header: &BatchHeader) -> i64 {
    let is_replaced = header.has_delete_horizon() || header.is_log_append_time();
    if is_replaced { header.max_timestamp } else { header.base_timestamp }
}

/// Returns true if the payload can be appended unchanged. The batch must start at `position`, have no holes
/// and use CreateTime. It must also have no delete horizon (KIP-534), which only concerns the source's log
/// cleaner, and no cleaner fillers of an upstream mirror.
fn can_forward_raw(header: &BatchHeader, position: i64) -> bool {
    header.base_offset == position
        && !header.has_holes()
        && !header.is_log_append_time()
        && !header.has_delete_horizon()
        && !cleaner_filler::may_hold_fillers(header)
}

/// Verifies the CRC, the offsets and the record count of a batch. The last argument is the offset after the
/// previous batch.
fn check(header: &BatchHeader, bytes: &[u8], previous_end: i64) -> Result<(), String> {
    let found = checksum::crc32c(&bytes[CRC_START..]);
    if found != header.crc {
        return Err(format!(
            "the computed CRC32C is {found:08x}, but the batch header has {:08x}",
            header.crc
        ));
    }
    let BatchHeader { base_offset, last_offset_delta, record_count, .. } = *header;
    let count_max = i64::from(last_offset_delta) + 1;
    if base_offset < previous_end {
        return Err(format!(
            "the batch starts at offset {base_offset}, but the previous batch ends at {previous_end}"
        ));
    }
    if last_offset_delta < 0 || !(0..=count_max).contains(&i64::from(record_count)) {
        return Err(format!(
            "inconsistent batch header: base offset {base_offset}, last offset delta {last_offset_delta}, \
             {record_count} records"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
