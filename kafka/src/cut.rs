//! Cuts what a fetch brought into pieces: batches to append, and gaps between them, which are offsets without
//! a record that a consumer would see.
//!
//! Records of aborted transactions are told from others as consumers do it (KIP-98): by the list that comes with a
//! fetch of committed records, and the markers in the log.

use std::ops::Range;

use bytes::Bytes;

use crate::batch::{self, BatchHeader, CRC_START, HEADER_BYTES, RawBatch};
use crate::keyless;
pub use crate::piece::{Gap, Path, Piece};
use crate::reencode::{PIECES_MAX, reencode_without_keyless};

/// Gaps in one share: each takes some answers of the destination, one after another, so that more of them would hold memory
/// for seconds.
const GAPS_MAX: usize = PIECES_MAX / 2;

/// What re-encoded pieces may hold however little came: as many gaps with small records between them.
const REENCODED_BYTES_MIN: usize = 512 * 1024;

/// Why the batches after those that were cut can't be taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Magic 0 or 1: written before Kafka 0.11 and never rewritten.
    OldFormat { offset: i64, magic: u8 },
    /// The bytes aren't what was written, or no batch.
    Corrupt { offset: i64, reason: String },
    /// The batch must be re-encoded, and its records can't be read.
    Unreadable { offset: i64, reason: String },
}

/// What one partition's share of a fetch response holds.
#[derive(Debug, Default)]
pub struct Cut {
    /// Each begins where the one before ends, the first at the wanted position.
    pub pieces: Vec<Piece>,
    pub obstacle: Option<Obstacle>,
    /// The first place from which records are gone.
    pub gone: Option<Gone>,
    /// Newest timestamp of the last batch, milliseconds since 1970; None without any.
    pub newest_ms: Option<i64>,
    /// Of so many bytes the pieces were made, where there were too many gaps for more.
    pub enough_bytes: Option<usize>,
    /// The markers and the batches of committed transactions, in the order of the log.
    pub transaction_batches: Vec<TransactionBatch>,
    room: Room,
}

/// A transaction marker, or a batch of a committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionBatch {
    pub producer_id: i64,
    pub offsets: Range<i64>,
    pub is_marker: bool,
}

/// How much more may be cut.
#[derive(Debug, Default)]
struct Room {
    gaps: usize,
    reencoded_bytes: usize,
}

impl Room {
    fn is_full(&self) -> bool {
        self.gaps == 0 || self.reencoded_bytes == 0
    }
}

/// Offsets of which the log holds nothing any more: compaction took their records, or retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gone {
    pub from: i64,
    /// Newest timestamp of the batch before them, milliseconds since 1970; None where they come first.
    pub after_ms: Option<i64>,
}

/// Of a producer's transaction that was aborted: its first offset in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// Cuts a fetched byte range from `position` on, each batch checked against its CRC. `aborted` is what the
/// broker lists with it.
///
/// A truncated batch at the end is normal in a fetch response and left for the next fetch;
/// batches that end before `position` are passed over (a fetch may begin inside a batch). So is what is left because
/// there are many gaps before it, or because re-encoded pieces take twice the memory of `records` already: one by one,
/// records that were compressed together take many times that.
pub fn cut(records: &Bytes, position: i64, aborted: Vec<Aborted>) -> Cut {
    cut_without_keyless(records, position, aborted, 0)
}

/// Works like [`cut`], and turns the records without a key below `keyless_below` into gaps. Batches that start at or
/// above that offset are not decoded for this.
pub fn cut_without_keyless(
    records: &Bytes,
    mut position: i64,
    aborted: Vec<Aborted>,
    keyless_below: i64,
) -> Cut {
    let room = Room { gaps: GAPS_MAX, reencoded_bytes: REENCODED_BYTES_MIN.max(2 * records.len()) };
    let mut cut = Cut { room, ..Cut::default() };
    let mut transactions = Transactions::new(aborted);
    let mut at = 0;
    let mut passed = 0;
    while !cut.room.is_full()
        && let Some((total_bytes, magic)) = batch::frame_at(records, at)
    {
        let total_bytes = match total_bytes {
            Ok(total) if at + total <= records.len() => total,
            Ok(_) => break,
            Err(reason) => {
                cut.obstacle = Some(Obstacle::Corrupt { offset: position, reason });
                break;
            }
        };
        let bytes = records.slice(at..at + total_bytes);
        at += total_bytes;
        if magic != 2 {
            cut.obstacle = Some(Obstacle::OldFormat { offset: position, magic });
            break;
        }
        let header = batch::parse(&bytes);
        if let Err(reason) = check(&header, &bytes, passed) {
            cut.obstacle = Some(Obstacle::Corrupt { offset: position, reason });
            break;
        }
        passed = header.next_offset();
        let is_aborted = transactions.pass(&header, &bytes[HEADER_BYTES..]);
        let after_ms = cut.newest_ms.replace(header.max_timestamp);
        if header.last_offset() < position {
            continue;
        }
        if header.is_transactional() && !is_aborted && header.record_count > 0 {
            let (producer_id, is_marker) = (header.producer_id, header.is_control());
            let offsets = header.base_offset..header.next_offset();
            cut.transaction_batches.push(TransactionBatch { producer_id, offsets, is_marker });
        }
        if header.base_offset > position || is_thinned(&header) {
            cut.gone.get_or_insert(Gone { from: position, after_ms });
        }
        if header.base_offset > position {
            cut.skip(position, header.base_offset, first_timestamp(&header));
            position = header.base_offset;
        }
        let batch = RawBatch { header, bytes };
        let needs_no_skip = || {
            header.base_offset >= keyless_below
                || keyless::offsets(&batch).is_ok_and(|found| found.is_empty())
        };
        if is_aborted || header.is_control() || header.record_count == 0 {
            cut.skip(position, header.next_offset(), header.max_timestamp);
        } else if is_plain(&header, position) && needs_no_skip() {
            cut.pieces.push(Piece::Batch(batch, Path::Raw));
        } else if let Err(reason) = cut.reencode(&batch, position, keyless_below) {
            cut.obstacle = Some(Obstacle::Unreadable { offset: position, reason });
            break;
        }
        position = header.next_offset();
    }
    cut.enough_bytes = (cut.room.gaps == 0).then_some(at);
    cut
}

impl Cut {
    /// Leaves what ends beyond `end`, the high watermark that came with it, for the next fetch, and returns where that
    /// begins. A broker reads its high watermark first, and then up to a later one (`Partition.readRecords`): the
    /// next one covers it. If that doesn't, `left_before`, it isn't what was written: a batch's base offset is the one
    /// field of it that no CRC covers, and a false one would make a gap of any size.
    pub fn bound(&mut self, end: i64, left_before: Option<i64>) -> Option<i64> {
        let beyond = self.pieces.iter().position(|piece| piece.next_offset() > end)?;
        let from = match &self.pieces[beyond] {
            Piece::Batch(batch, _) => batch.header.base_offset,
            Piece::Gap(gap) => gap.from,
        };
        self.pieces.truncate(beyond);
        self.obstacle = (left_before == Some(from)).then(|| {
            let reason = format!("it ends beyond the log's end {end}");
            Obstacle::Corrupt { offset: from, reason }
        });
        Some(from)
    }

    /// What lies between `from` and the first piece is a gap as well.
    pub fn begin_at(&mut self, from: i64) {
        match self.pieces.first_mut() {
            Some(Piece::Gap(gap)) => gap.from = gap.from.min(from),
            Some(Piece::Batch(batch, _)) if batch.header.base_offset > from => {
                let (to, timestamp_ms) = (batch.header.base_offset, batch.header.base_timestamp);
                self.pieces.insert(0, Piece::Gap(Gap { from, to, timestamp_ms }));
            }
            _ => {}
        }
    }

    fn reencode(&mut self, batch: &RawBatch, from: i64, keyless_below: i64) -> Result<(), String> {
        let pieces = reencode_without_keyless(batch, from, keyless_below)?;
        // The others are more than there is room for.
        let is_whole = pieces.last().is_none_or(|last| last.next_offset() == batch.header.next_offset());
        for piece in pieces {
            if self.room.is_full() {
                break;
            }
            match piece {
                Piece::Batch(..) => {
                    self.room.reencoded_bytes = self.room.reencoded_bytes.saturating_sub(piece.held_bytes());
                    self.pieces.push(piece);
                }
                Piece::Gap(Gap { from, to, timestamp_ms }) => self.skip(from, to, timestamp_ms),
            }
        }
        if !is_whole {
            self.room.gaps = 0;
        }
        Ok(())
    }

    /// One gap where two would meet.
    pub fn skip(&mut self, from: i64, to: i64, timestamp_ms: i64) {
        match self.pieces.last_mut() {
            Some(Piece::Gap(gap)) => {
                *gap = Gap { to, timestamp_ms: gap.timestamp_ms.max(timestamp_ms), ..*gap }
            }
            _ => {
                self.room.gaps = self.room.gaps.saturating_sub(1);
                self.pieces.push(Piece::Gap(Gap { from, to, timestamp_ms }));
            }
        }
    }
}

/// Returns a timestamp of the batch's records. The base timestamp is none when it holds a delete horizon, or when the
/// broker's time replaces the producer's.
fn first_timestamp(header: &BatchHeader) -> i64 {
    let is_replaced = header.has_delete_horizon() || header.is_log_append_time();
    if is_replaced { header.max_timestamp } else { header.base_timestamp }
}

/// Compaction took records of it.
fn is_thinned(header: &BatchHeader) -> bool {
    i64::from(header.record_count) != i64::from(header.last_offset_delta) + 1
}

/// Whether its payload can be appended as it is: it begins at `position`, no record is missing, and its timestamps
/// are its producer's. One with a delete horizon (KIP-534) says when the source's cleaner may drop its tombstones,
/// which is no business of the mirror's.
fn is_plain(header: &BatchHeader, position: i64) -> bool {
    header.base_offset == position
        && !is_thinned(header)
        && !header.is_log_append_time()
        && !header.has_delete_horizon()
}

/// `passed`: where the batch before it ended.
fn check(header: &BatchHeader, bytes: &[u8], passed: i64) -> Result<(), String> {
    let found = crc32c::crc32c(&bytes[CRC_START..]);
    if found != header.crc {
        return Err(format!("CRC32C {found:08x}, the batch says {:08x}", header.crc));
    }
    let BatchHeader { base_offset, last_offset_delta, record_count, .. } = *header;
    let holds_max = i64::from(last_offset_delta) + 1;
    if base_offset < passed {
        return Err(format!("it begins at offset {base_offset}, and the one before it ends at {passed}"));
    }
    if last_offset_delta < 0 || !(0..=holds_max).contains(&i64::from(record_count)) {
        return Err(format!(
            "base offset {base_offset}, last offset delta {last_offset_delta}, {record_count} records"
        ));
    }
    Ok(())
}

/// Which transactions of the log so far end in an abort.
struct Transactions {
    /// By their first offset, the last first.
    to_come: Vec<Aborted>,
    /// Producers whose open transaction will be aborted.
    open: Vec<i64>,
}

impl Transactions {
    fn new(mut aborted: Vec<Aborted>) -> Self {
        aborted.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
        Self { to_come: aborted, open: Vec::new() }
    }

    /// The next batch of the log: whether its records were aborted.
    fn pass(&mut self, header: &BatchHeader, payload: &[u8]) -> bool {
        while let Some(begun) = self.to_come.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.open.push(begun.producer_id);
        }
        let open = self.open.iter().position(|id| *id == header.producer_id);
        match open {
            Some(place) if header.is_control() => {
                if is_abort(payload) {
                    self.open.swap_remove(place);
                }
                false
            }
            Some(_) => header.is_transactional(),
            None => false,
        }
    }
}

/// Length, attributes, timestamp delta, offset delta; then the key: its length, version and type (0: abort), two
/// bytes each (`ControlRecordType`). Control batches are never compressed.
fn is_abort(payload: &[u8]) -> bool {
    const ABORT: [u8; 2] = [0, 0];
    let mut rest = payload;
    let after_length = varint(&mut rest).and_then(|_| rest.split_first());
    let Some((_attributes, after)) = after_length else { return false };
    rest = after;
    let key = (0..3).try_for_each(|_| varint(&mut rest));
    key.is_some() && rest.get(2..4) == Some(&ABORT)
}

fn varint(bytes: &mut &[u8]) -> Option<()> {
    let end = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    *bytes = &bytes[end + 1..];
    Some(())
}

#[cfg(test)]
mod tests;
