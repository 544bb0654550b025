//! Batches that a mirror can't append as they are, re-encoded: one that compaction thinned, since
//! brokers number the records they append without holes, and one with the source broker's
//! timestamps, since the destination would set its own.

use std::iter::Peekable;

use crate::batch::{BatchHeader, RawBatch};
use crate::compression::{CODEC_MASK, Compressor, PLAIN_BYTES_MAX};
use crate::piece::{Gap, PIECE_BYTES, Path, Piece};
use crate::records::{Record, Records, plain, put_record, seal};

/// Codec, transactional and control bit. The timestamp type and the delete horizon are of the source
/// broker's making.
const KEPT_BITS: i16 = CODEC_MASK | 0x10 | 0x20;

/// What the pieces of one batch may take in all. Their records take less than
/// [`PLAIN_BYTES_MAX`], and a batch of its own around each some hundred bytes more.
const PIECES_BYTES_MAX: usize = 2 * PLAIN_BYTES_MAX;

/// Nobody takes more at a time.
pub const PIECES_MAX: usize = 1_000;

/// Cuts a batch into batches without holes, and the holes. The pieces take up exactly the offsets from
/// `from` to the batch's last, or the first [`PIECES_MAX`] of them; records below `from` are left out.
///
/// Keys, values, headers and timestamps stay as a consumer of the source sees them; codec, producer
/// and the transactional and control bits as they were.
///
/// # Errors
/// The batch can't be read, or is too large; the reason.
pub fn reencode(batch: &RawBatch, from: i64) -> Result<Vec<Piece>, String> {
    reencode_without_keyless(batch, from, 0)
}

/// Works like [`reencode`], and turns the records without a key below `keyless_below` into holes.
///
/// # Errors
/// The reason why the batch cannot be read, or is too large.
pub fn reencode_without_keyless(
    batch: &RawBatch,
    from: i64,
    keyless_below: i64,
) -> Result<Vec<Piece>, String> {
    reencode_within(PIECES_BYTES_MAX, batch, Wanted { from, keyless_below })
}

/// Selects the records of a batch that go into the pieces.
#[derive(Clone, Copy)]
struct Wanted {
    from: i64,
    keyless_below: i64,
}

impl Wanted {
    fn all_from(from: i64) -> Self {
        Self { from, keyless_below: 0 }
    }

    fn includes(&self, record: &Record) -> bool {
        record.offset >= self.from && (record.key.is_some() || record.offset >= self.keyless_below)
    }
}

/// The records of a re-encoded batch in as many as it takes for each to have `bytes_max` at most, or one record:
/// another encoder may make more bytes of them than their producer's did.
///
/// # Errors
/// The batch can't be read; the reason.
pub fn split(batch: RawBatch, bytes_max: usize) -> Result<Vec<RawBatch>, String> {
    let BatchHeader { base_offset, record_count, .. } = batch.header;
    if batch.size_bytes() <= bytes_max || record_count < 2 {
        return Ok(vec![batch]);
    }
    let plain = plain(&batch)?;
    let mut cutter = Cutter::new(PIECES_BYTES_MAX, &batch.header, base_offset)?;
    for (number, record) in (0..).zip(Records::new(&batch.header, &plain)?) {
        if number == record_count / 2 {
            cutter.close()?;
        }
        cutter.add(&record?)?;
    }
    cutter.close()?;
    check(&cutter.pieces, &batch.header, &plain, (Wanted::all_from(base_offset), true))?;
    let mut parts = Vec::new();
    for piece in cutter.pieces {
        if let Piece::Batch(half, _) = piece {
            parts.extend(split(half, bytes_max)?);
        }
    }
    Ok(parts)
}

fn reencode_within(bytes_max: usize, batch: &RawBatch, wanted: Wanted) -> Result<Vec<Piece>, String> {
    let plain = plain(batch)?;
    let mut cutter = Cutter::new(bytes_max, &batch.header, wanted.from)?;
    let mut records = Records::new(&batch.header, &plain)?;
    while cutter.pieces.len() < PIECES_MAX
        && let Some(record) = records.next().transpose()?
    {
        if wanted.includes(&record) {
            cutter.add(&record)?;
        }
    }
    let is_whole = cutter.pieces.len() < PIECES_MAX;
    if is_whole {
        cutter.close()?;
        cutter.gap_until(batch.header.next_offset());
    }
    check(&cutter.pieces, &batch.header, &plain, (wanted, is_whole))?;
    Ok(cutter.pieces)
}

struct Cutter {
    source: BatchHeader,
    /// Offset behind what was added.
    next: i64,
    run: Option<Run>,
    pieces: Vec<Piece>,
    bytes: usize,
    bytes_max: usize,
    compressor: Compressor,
}

/// Records without a hole between them.
struct Run {
    base_offset: i64,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
    plain: Vec<u8>,
}

impl Cutter {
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
            self.close()?;
            self.gap_until(record.offset);
        }
        self.next = record.offset + 1;
        let run = self.run.get_or_insert_with(|| Run {
            base_offset: record.offset,
            base_timestamp: record.timestamp_ms,
            max_timestamp: record.timestamp_ms,
            count: 0,
            plain: Vec::new(),
        });
        let timestamp_delta = record.timestamp_ms.wrapping_sub(run.base_timestamp);
        put_record(&mut run.plain, record.attributes, timestamp_delta, run.count, record.body);
        run.count += 1;
        run.max_timestamp = run.max_timestamp.max(record.timestamp_ms);
        Ok(())
    }

    fn close(&mut self) -> Result<(), String> {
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
        let payload = self.compressor.compress(run.plain).map_err(|e| e.to_string())?;
        let batch = seal(&header, &payload);
        self.bytes += batch.size_bytes() + PIECE_BYTES;
        self.pieces.push(Piece::Batch(batch, Path::Reencoded));
        if self.bytes > self.bytes_max {
            return Err(format!("re-encoded it takes more than {} bytes", self.bytes_max));
        }
        Ok(())
    }

    fn gap_until(&mut self, to: i64) {
        if self.next < to {
            let timestamp_ms = self.source.max_timestamp;
            self.pieces.push(Piece::Gap(Gap { from: self.next, to, timestamp_ms }));
            self.next = to;
        }
    }
}

/// What was written is read once more: a destination stores wrong records as they are.
fn check(
    pieces: &[Piece],
    source: &BatchHeader,
    plain_source: &[u8],
    (wanted, is_whole): (Wanted, bool),
) -> Result<(), String> {
    let mut expected =
        Records::new(source, plain_source)?.filter(|r| r.as_ref().is_ok_and(|r| wanted.includes(r)));
    for piece in pieces {
        let Piece::Batch(batch, _) = piece else { continue };
        let plain = plain(batch)?;
        for record in Records::new(&batch.header, &plain)? {
            if expected.next().transpose()? != Some(record?) {
                return Err(format!("re-encoded, the batch at {} differs", batch.header.base_offset));
            }
        }
    }
    match expected.next() {
        Some(_) if is_whole => Err("re-encoded, records are missing".to_owned()),
        _ => Ok(()),
    }
}

/// Why records aren't the same.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("the {what} at offset {offset} differs")]
    Differs { offset: i64, what: &'static str },
    #[error("the {side} batch at offset {base_offset} can't be read: {reason}")]
    Unreadable { side: &'static str, base_offset: i64, reason: String },
}

/// Whether at each offset where both batches hold a record, key, value, headers and timestamp are
/// what a consumer of the source sees. However they are compressed, and whatever else they hold.
///
/// # Errors
/// [`Mismatch`] with the first offset that differs.
pub fn same_records(mirror: &RawBatch, source: &RawBatch) -> Result<(), Mismatch> {
    let unreadable = |side, batch: &RawBatch| {
        let base_offset = batch.header.base_offset;
        move |reason| Mismatch::Unreadable { side, base_offset, reason }
    };
    let (plain_mirror, plain_source) = (
        plain(mirror).map_err(unreadable("mirror", mirror))?,
        plain(source).map_err(unreadable("source", source))?,
    );
    let mut mirrored =
        Records::new(&mirror.header, &plain_mirror).map_err(unreadable("mirror", mirror))?.peekable();
    let records = Records::new(&source.header, &plain_source).map_err(unreadable("source", source))?;
    for record in records {
        let record = record.map_err(unreadable("source", source))?;
        let found = at(&mut mirrored, record.offset).map_err(unreadable("mirror", mirror))?;
        if let Some(what) = found.and_then(|found| difference(&found, &record)) {
            return Err(Mismatch::Differs { offset: record.offset, what });
        }
    }
    Ok(())
}

/// The record at `offset`, if there is one; those before are passed over.
fn at<'a>(records: &mut Peekable<Records<'a>>, offset: i64) -> Result<Option<Record<'a>>, String> {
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
