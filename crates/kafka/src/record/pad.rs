//! Builds padded batches, in which fillers take the gap before each record. Cleaner fillers are tombstones of that
//! record's key.
//!
//! A record and its fillers always share a batch. A broker appends a batch as a whole, so no stop can leave a filler
//! that deletes a key. A gap that does not fit into its record's batch remains a gap.

use std::ops::Range;

use crate::record::batch::{BatchHeader, HEADER_BYTES, RawBatch};
use crate::record::cleaner_filler::{self, RECORD_OVERHEAD_BYTES};
use crate::record::compression::CODEC_MASK;
use crate::record::filler;
use crate::record::piece::{AppendPath, Gap, PaddedBatch, Piece};
use crate::record::records::{
    Record, Records, UnparsedRecord, compress_batch, decompress, is_tombstone_of, put_checked,
};
use crate::record::reencode::RecordFilter;

/// The limit for the uncompressed size of a padded batch. The governor cannot split such a batch, so it stays close
/// to the size of a governed request.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The room that is left for the batch header and for a codec's framing.
const FRAMING_BYTES: usize = 256;
/// The limit for the fillers of one record. A longer gap is cheaper as a compressed hole batch.
const FILLERS_BYTES_MAX: usize = 64 * 1024;
/// A batch without holes joins the open padded batch up to this size, because it would otherwise need a request.
const ABSORBED_BYTES_MAX: usize = 16 * 1024;
/// The limit for the uncompressed bytes from one fetched partition. It bounds the time for which a fetcher is busy.
const UNCOMPRESSED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// How short gaps are padded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Padding {
    pub fillers: PadFillers,
    pub batch_bytes_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PadFillers {
    /// The tombstones of `gap.fill=cleaner`.
    Cleaner,
    /// The empty records of `gap.fill=record`.
    Record { is_compacted: bool },
}

/// Turns the batches and gaps of one fetched partition into pieces.
pub(super) struct Padder {
    fillers: PadFillers,
    pieces: Vec<Piece>,
    open: Option<OpenBatch>,
    /// The offsets after the last record. The range is empty if no gap follows that record.
    gap: Gap,
    /// The oldest timestamp of the source batches that make up `gap`.
    gap_oldest_ms: i64,
    batch_bytes_max: usize,
    memory_bytes_left: usize,
    uncompressed_bytes_left: usize,
}

/// The records of the next padded batch. They are encoded last, because the base timestamp depends on all of them.
struct OpenBatch {
    base_offset: i64,
    codec: i16,
    leader_epoch: i32,
    records: Vec<StagedRecord>,
    /// The keys and bodies of the records.
    staged: Vec<u8>,
    /// An upper bound for the encoded size of the records and their fillers.
    bytes: usize,
    oldest_ms: i64,
}

struct StagedRecord {
    offset: i64,
    timestamp_ms: i64,
    attributes: u8,
    key: Range<usize>,
    body: Range<usize>,
}

impl Padder {
    /// Starts at `position`. The padder is full once its new batches take `memory_bytes_max`.
    pub fn new(
        position: i64,
        Padding { fillers, batch_bytes_max }: Padding,
        memory_bytes_max: usize,
    ) -> Self {
        Self {
            fillers,
            pieces: Vec::new(),
            open: None,
            gap: Gap::removed(position, position, -1),
            gap_oldest_ms: i64::MAX,
            batch_bytes_max: batch_bytes_max.min(BATCH_BYTES_MAX).saturating_sub(FRAMING_BYTES),
            memory_bytes_left: memory_bytes_max,
            uncompressed_bytes_left: UNCOMPRESSED_BYTES_MAX,
        }
    }

    /// Returns true if the rest of the fetched data must be left for the next fetch.
    pub fn is_full(&self) -> bool {
        self.memory_bytes_left == 0 || self.uncompressed_bytes_left == 0
    }

    /// Adds the offsets below `to` to the gap after the last record.
    pub fn extend_gap(&mut self, to: i64, timestamp_ms: i64) {
        if to > self.gap.to {
            self.gap = Gap::removed(self.gap.from, to, self.gap.timestamp_ms.max(timestamp_ms));
            self.gap_oldest_ms = self.gap_oldest_ms.min(timestamp_ms);
        }
    }

    /// Adds the records of a batch, until the padder is full. `is_raw` means that the batch could be sent unchanged.
    pub fn add_batch(&mut self, batch: RawBatch, is_raw: bool, filter: RecordFilter) -> Result<(), String> {
        let header = batch.header;
        let is_absorbed = batch.size_bytes() <= ABSORBED_BYTES_MAX
            && self.open.as_ref().is_some_and(|open| open.accepts(&header) && open.has_fillers());
        // Empty records need no record behind them, so their own batch is cheaper than encoding a large one again.
        let is_padded = self.gap.offsets() > 0
            && (self.fillers == PadFillers::Cleaner || batch.size_bytes() <= ABSORBED_BYTES_MAX);
        if is_raw && !is_padded && !is_absorbed {
            return self.add_raw(batch);
        }
        let uncompressed = decompress(&batch)?;
        if is_raw && self.fillers != PadFillers::Cleaner && uncompressed.len() > self.batch_bytes_max / 4 {
            return self.add_raw(batch);
        }
        for record in Records::new(&header, &uncompressed)? {
            let record = record?;
            if self.is_full() {
                return Ok(());
            }
            if filter.includes(&record) {
                self.add_record(&header, &record)?;
            }
        }
        self.extend_gap(header.next_offset(), header.max_timestamp);
        Ok(())
    }

    /// Returns the pieces, and the reason if the last batch could not be built.
    pub fn finish(mut self) -> (Vec<Piece>, Result<(), String>) {
        let closed = self.close_gap();
        (self.pieces, closed)
    }

    fn add_raw(&mut self, batch: RawBatch) -> Result<(), String> {
        self.close_gap()?;
        self.continue_at(batch.header.next_offset());
        self.pieces.push(Piece::Batch(batch, AppendPath::Raw));
        Ok(())
    }

    fn add_record(&mut self, source: &BatchHeader, record: &Record<'_>) -> Result<(), String> {
        self.extend_gap(record.offset, source.max_timestamp);
        let (key, can_pad) = match self.fillers {
            PadFillers::Cleaner => {
                (record.key.unwrap_or_default(), !record.key.is_none_or(filler::is_reserved_key))
            }
            PadFillers::Record { is_compacted } => {
                (if is_compacted { filler::GAP_KEY.as_bytes() } else { &[] }, true)
            }
        };
        let record_bytes = RECORD_OVERHEAD_BYTES + record.body.len();
        let fillers = usize::try_from(self.gap.offsets()).unwrap_or(usize::MAX);
        let mut fillers_bytes = fillers.saturating_mul(cleaner_filler::bytes_max(key));
        let room = FILLERS_BYTES_MAX.min(self.batch_bytes_max.saturating_sub(record_bytes));
        if fillers > 0 && (fillers_bytes > room || !can_pad) {
            self.close_gap()?;
            fillers_bytes = 0;
        }
        let bytes = fillers_bytes + record_bytes;
        if self
            .open
            .as_ref()
            .is_some_and(|open| !open.accepts(source) || open.bytes + bytes > self.batch_bytes_max)
        {
            self.close_batch()?;
        }
        let open = self.open.get_or_insert_with(|| OpenBatch::new(self.gap.from, source));
        let (key, body) = (open.stage(key), open.stage(record.body));
        let Record { offset, timestamp_ms, attributes, .. } = *record;
        open.records.push(StagedRecord { offset, timestamp_ms, attributes, key, body });
        open.bytes += bytes;
        open.oldest_ms = open.oldest_ms.min(self.gap_oldest_ms).min(timestamp_ms);
        self.continue_at(offset + 1);
        Ok(())
    }

    fn continue_at(&mut self, offset: i64) {
        (self.gap, self.gap_oldest_ms) = (Gap::removed(offset, offset, -1), i64::MAX);
    }

    /// Closes the open batch, and makes the gap after it a piece of its own.
    fn close_gap(&mut self) -> Result<(), String> {
        self.close_batch()?;
        if self.gap.offsets() > 0 {
            self.push(Piece::Gap(self.gap));
            self.continue_at(self.gap.to);
        }
        Ok(())
    }

    /// A batch that cannot be built stays open, so that no piece can follow it.
    fn close_batch(&mut self) -> Result<(), String> {
        let Some(open) = &self.open else { return Ok(()) };
        let padded = open.build(self.fillers)?;
        self.uncompressed_bytes_left = self.uncompressed_bytes_left.saturating_sub(open.bytes);
        self.open = None;
        self.push(Piece::Padded(padded));
        Ok(())
    }

    fn push(&mut self, piece: Piece) {
        self.memory_bytes_left = self.memory_bytes_left.saturating_sub(piece.memory_bytes());
        self.pieces.push(piece);
    }
}

impl OpenBatch {
    fn new(base_offset: i64, source: &BatchHeader) -> Self {
        let (codec, leader_epoch) = (source.attributes & CODEC_MASK, source.leader_epoch);
        Self {
            base_offset,
            codec,
            leader_epoch,
            records: Vec::new(),
            staged: Vec::new(),
            bytes: 0,
            oldest_ms: i64::MAX,
        }
    }

    fn accepts(&self, source: &BatchHeader) -> bool {
        (self.codec, self.leader_epoch) == (source.attributes & CODEC_MASK, source.leader_epoch)
    }

    fn offsets(&self) -> i64 {
        self.records.last().map_or(0, |last| last.offset + 1 - self.base_offset)
    }

    fn has_fillers(&self) -> bool {
        self.offsets() > self.records.len() as i64
    }

    fn stage(&mut self, bytes: &[u8]) -> Range<usize> {
        self.staged.extend_from_slice(bytes);
        self.staged.len() - bytes.len()..self.staged.len()
    }

    fn build(&self, fillers: PadFillers) -> Result<PaddedBatch, String> {
        let max_timestamp = self.records.iter().map(|record| record.timestamp_ms).max().unwrap_or(-1);
        let base_timestamp = match self.records.first().filter(|_| !self.has_fillers()) {
            Some(first) => first.timestamp_ms,
            None => cleaner_filler::padded_base_timestamp(max_timestamp),
        };
        let header = filler::header(self.base_offset, self.offsets() as i32, max_timestamp, self.codec);
        let header = BatchHeader { base_timestamp, leader_epoch: self.leader_epoch, ..header };
        let mut bytes = Vec::with_capacity(HEADER_BYTES + self.bytes);
        bytes.resize(HEADER_BYTES, 0);
        let mut filler_body = match fillers {
            PadFillers::Cleaner => Vec::new(),
            PadFillers::Record { is_compacted } => filler::gap_body(is_compacted),
        };
        let mut next = self.base_offset;
        for record in &self.records {
            let StagedRecord { offset, timestamp_ms, attributes, .. } = *record;
            let body = &self.staged[record.body.clone()];
            if next < offset && fillers == PadFillers::Cleaner {
                filler_body.clear();
                cleaner_filler::put_body(&mut filler_body, &self.staged[record.key.clone()]);
                // A filler with any other key would delete that key.
                if !is_tombstone_of(&filler_body, body) {
                    return Err(format!("the fillers before offset {offset} do not have that record's key"));
                }
            }
            for offset in next..offset {
                put_checked(
                    &mut bytes,
                    &header,
                    &UnparsedRecord { offset, timestamp_ms, attributes: 0, body: &filler_body },
                )?;
            }
            put_checked(&mut bytes, &header, &UnparsedRecord { offset, timestamp_ms, attributes, body })?;
            next = offset + 1;
        }
        // The credit for a batch covers only its length.
        bytes.shrink_to_fit();
        let fillers = self.offsets() - self.records.len() as i64;
        Ok(PaddedBatch { batch: compress_batch(&header, bytes)?, fillers, oldest_ms: self.oldest_ms })
    }
}

#[cfg(test)]
mod tests;
