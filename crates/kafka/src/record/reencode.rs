//! Re-encodes batches that cannot be appended to a mirror unchanged.
//!
//! A batch with holes from compaction must be split, because a broker assigns consecutive offsets to the
//! records that it appends. A batch with LogAppendTime needs explicit record timestamps, because the
//! destination would otherwise not keep the source's timestamps.

use std::iter::Peekable;

use crate::record::batch::{BatchHeader, RawBatch};
use crate::record::cleaner_filler::{is_cleaner_filler, may_hold_fillers};
use crate::record::compression::{CODEC_MASK, Compressor, UNCOMPRESSED_BYTES_MAX};
use crate::record::filler::is_filler;
use crate::record::piece::{AppendPath, Gap, PIECE_OVERHEAD_BYTES, Piece};
use crate::record::records::{Record, Records, build_batch, decompress, put_record};

/// The attributes that are preserved: the codec, the transactional bit and the control bit. The timestamp
/// type and the delete horizon were set by the source broker and are dropped.
const KEPT_BITS: i16 = CODEC_MASK | 0x10 | 0x20;

/// The limit for the total memory of the pieces of one batch. Their records take less than
/// [`UNCOMPRESSED_BYTES_MAX`], and each piece adds a few hundred bytes.
const PIECES_BYTES_MAX: usize = 2 * UNCOMPRESSED_BYTES_MAX;

/// The number of pieces after which re-encoding stops. No caller takes more pieces at a time.
pub const PIECES_MAX: usize = 1_000;

/// Splits a batch into gaps and batches without holes. The pieces cover exactly the offsets from `from` to
/// the last offset of the batch, unless there are more than [`PIECES_MAX`] pieces. Records below `from` are
/// omitted.
///
/// Keys, values, headers and timestamps stay as a consumer of the source sees them. The codec, the producer
/// fields, the transactional bit and the control bit are preserved.
///
/// # Errors
/// Returns the reason if the batch cannot be read or is too large.
pub fn reencode(batch: &RawBatch, from: i64) -> Result<Vec<Piece>, String> {
    reencode_without_keyless(batch, from, 0)
}

/// Works like [`reencode`], and also turns records without a key into gaps if their offset is below
/// `keyless_below`.
///
/// # Errors
/// Returns the reason if the batch cannot be read or is too large.
pub fn reencode_without_keyless(
    batch: &RawBatch,
    from: i64,
    keyless_below: i64,
) -> Result<Vec<Piece>, String> {
    reencode_within(PIECES_BYTES_MAX, batch, RecordFilter { from, keyless_below })
}

/// Selects the records of a batch that go into the pieces. The cleaner fillers of an upstream mirror never do.
#[derive(Clone, Copy)]
pub(super) struct RecordFilter {
    pub from: i64,
    pub keyless_below: i64,
}

impl RecordFilter {
    fn all_from(from: i64) -> Self {
        Self { from, keyless_below: 0 }
    }

    pub fn includes(&self, record: &Record) -> bool {
        record.offset >= self.from
            && (record.key.is_some() || record.offset >= self.keyless_below)
            && !is_cleaner_filler(record)
    }
}

/// Splits a re-encoded batch until each part has at most `bytes_max` bytes or only one record. Re-encoding
/// can make a batch larger, because Lockstep's compressor differs from the producer's.
///
/// # Errors
/// Returns the reason if the batch cannot be read.
pub fn split_to_fit(batch: RawBatch, bytes_max: usize) -> Result<Vec<RawBatch>, String> {
    let BatchHeader { base_offset, record_count, .. } = batch.header;
    if batch.size_bytes() <= bytes_max || record_count < 2 {
        return Ok(vec![batch]);
    }
    let uncompressed = decompress(&batch)?;
    let mut builder = PieceBuilder::new(PIECES_BYTES_MAX, &batch.header, base_offset)?;
    for (number, record) in (0..).zip(Records::new(&batch.header, &uncompressed)?) {
        if number == record_count / 2 {
            builder.finish_run()?;
        }
        builder.add(&record?)?;
    }
    builder.finish_run()?;
    check(&builder.pieces, &batch.header, &uncompressed, (RecordFilter::all_from(base_offset), true))?;
    drop(uncompressed);
    let mut parts = Vec::new();
    for piece in builder.pieces {
        if let Piece::Batch(half, _) = piece {
            parts.extend(split_to_fit(half, bytes_max)?);
        }
    }
    Ok(parts)
}

fn reencode_within(bytes_max: usize, batch: &RawBatch, filter: RecordFilter) -> Result<Vec<Piece>, String> {
    let uncompressed = decompress(batch)?;
    let mut builder = PieceBuilder::new(bytes_max, &batch.header, filter.from)?;
    let mut records = Records::new(&batch.header, &uncompressed)?;
    while builder.pieces.len() < PIECES_MAX
        && let Some(record) = records.next().transpose()?
    {
        if filter.includes(&record) {
            builder.add(&record)?;
        }
    }
    let is_whole = builder.pieces.len() < PIECES_MAX;
    if is_whole {
        builder.finish_run()?;
        builder.gap_until(batch.header.next_offset());
    }
    check(&builder.pieces, &batch.header, &uncompressed, (filter, is_whole))?;
    Ok(builder.pieces)
}

struct PieceBuilder {
    source: BatchHeader,
    /// The offset after the last record or gap that was added.
    next: i64,
    run: Option<Run>,
    pieces: Vec<Piece>,
    bytes: usize,
    bytes_max: usize,
    compressor: Compressor,
}

/// Records with consecutive offsets.
struct Run {
    base_offset: i64,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
    encoded: Vec<u8>,
}

impl PieceBuilder {
    fn new(bytes_max: usize, source: &BatchHeader, from: i64) -> Result<Self, String> {
        let compressor = Compressor::new(source.attributes & CODEC_MASK).map_err(|e| e.to_string())?;
        Ok(Self {
            source: *source,
            next: from,
            run: None,
            pieces: Vec::new(),
            bytes: 0,
            bytes_max,
            compressor,
        })
    }

    fn add(&mut self, record: &Record) -> Result<(), String> {
        if record.offset != self.next {
            self.finish_run()?;
            self.gap_until(record.offset);
        }
        self.next = record.offset + 1;
        let run = self.run.get_or_insert_with(|| Run {
            base_offset: record.offset,
            base_timestamp: record.timestamp_ms,
            max_timestamp: record.timestamp_ms,
            count: 0,
            encoded: Vec::new(),
        });
        let timestamp_delta = record.timestamp_ms.wrapping_sub(run.base_timestamp);
        put_record(&mut run.encoded, record.attributes, timestamp_delta, run.count, record.body);
        run.count += 1;
        run.max_timestamp = run.max_timestamp.max(record.timestamp_ms);
        Ok(())
    }

    fn finish_run(&mut self) -> Result<(), String> {
        let Some(run) = self.run.take() else { return Ok(()) };
        let header = BatchHeader {
            base_offset: run.base_offset,
            attributes: self.source.attributes & KEPT_BITS,
            last_offset_delta: run.count - 1,
            base_timestamp: run.base_timestamp,
            max_timestamp: run.max_timestamp,
            record_count: run.count,
            ..self.source
        };
        let payload = self.compressor.compress(run.encoded).map_err(|e| e.to_string())?;
        let batch = build_batch(&header, &payload);
        self.bytes += batch.size_bytes() + PIECE_OVERHEAD_BYTES;
        self.pieces.push(Piece::Batch(batch, AppendPath::Reencoded));
        if self.bytes > self.bytes_max {
            return Err(format!("the re-encoded batch takes more than {} bytes", self.bytes_max));
        }
        Ok(())
    }

    fn gap_until(&mut self, to: i64) {
        if self.next < to {
            let timestamp_ms = self.source.max_timestamp;
            self.pieces.push(Piece::Gap(Gap::removed(self.next, to, timestamp_ms)));
            self.next = to;
        }
    }
}

/// Reads the pieces back and compares them with the source, because the destination would store wrong records
/// without noticing.
fn check(
    pieces: &[Piece],
    source: &BatchHeader,
    source_records: &[u8],
    (filter, is_whole): (RecordFilter, bool),
) -> Result<(), String> {
    let mut expected =
        Records::new(source, source_records)?.filter(|r| r.as_ref().is_ok_and(|r| filter.includes(r)));
    for piece in pieces {
        let Piece::Batch(batch, _) = piece else { continue };
        let uncompressed = decompress(batch)?;
        for record in Records::new(&batch.header, &uncompressed)? {
            if expected.next().transpose()? != Some(record?) {
                return Err(format!(
                    "the re-encoded batch at offset {} differs from its source",
                    batch.header.base_offset
                ));
            }
        }
    }
    match expected.next() {
        Some(_) if is_whole => Err("records are missing after re-encoding".to_owned()),
        _ => Ok(()),
    }
}

/// The reason why the records of two batches do not match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordMismatch {
    #[error("the {what} at offset {offset} differs")]
    Differs { offset: i64, what: &'static str },
    #[error("the {side} batch at offset {base_offset} cannot be read: {reason}")]
    Unreadable { side: &'static str, base_offset: i64, reason: String },
}

/// Compares the key, value, headers and timestamp at each offset where both batches have a record. The mirror
/// must have what a consumer of the source sees. Compression, padding, and offsets that only one
/// batch has are ignored.
///
/// # Errors
/// Returns [`RecordMismatch`] for the first offset that differs, or if a batch cannot be read.
pub fn same_records(mirror: &RawBatch, source: &RawBatch) -> Result<(), RecordMismatch> {
    let unreadable = |side, batch: &RawBatch| {
        let base_offset = batch.header.base_offset;
        move |reason| RecordMismatch::Unreadable { side, base_offset, reason }
    };
    let (mirror_records, source_records) = (
        decompress(mirror).map_err(unreadable("mirror", mirror))?,
        decompress(source).map_err(unreadable("source", source))?,
    );
    let mut mirrored =
        Records::new(&mirror.header, &mirror_records).map_err(unreadable("mirror", mirror))?.peekable();
    let records = Records::new(&source.header, &source_records).map_err(unreadable("source", source))?;
    for record in records {
        let record = record.map_err(unreadable("source", source))?;
        let found = record_at(&mut mirrored, record.offset).map_err(unreadable("mirror", mirror))?;
        let is_padding = |found: &Record<'_>| may_hold_fillers(&mirror.header) && is_filler(found);
        let found = found.filter(|found| !is_in_gap(found) && !is_padding(found) && !is_in_gap(&record));
        if let Some(what) = found.and_then(|found| difference(&found, &record)) {
            return Err(RecordMismatch::Differs { offset: record.offset, what });
        }
    }
    Ok(())
}

/// Returns true if the record takes an offset at which another replica of the original may still have a record.
fn is_in_gap(record: &Record<'_>) -> bool {
    is_cleaner_filler(record) || super::tombstones::is_substitute(record)
}

/// Skips the records before `offset`, and returns the record at `offset` if there is one.
fn record_at<'a>(records: &mut Peekable<Records<'a>>, offset: i64) -> Result<Option<Record<'a>>, String> {
    while records.next_if(|r| r.as_ref().is_ok_and(|r| r.offset < offset)).is_some() {}
    records.next_if(|r| r.as_ref().map_or(true, |r| r.offset == offset)).transpose()
}

fn difference(mirror: &Record, source: &Record) -> Option<&'static str> {
    if mirror.timestamp_ms != source.timestamp_ms {
        Some("timestamp")
    } else if mirror.body == source.body {
        None
    } else if mirror.key != source.key {
        Some("key")
    } else if mirror.value != source.value {
        Some("value")
    } else {
        (!Iterator::eq(mirror.headers, source.headers)).then_some("headers")
    }
}

#[cfg(test)]
mod tests;
