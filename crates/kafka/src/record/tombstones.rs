//! Writes tombstones into the gaps that a source's log cleaner has left by removing them (ADR 13).

use std::collections::BTreeMap;

use crate::record::batch::{HEADER_BYTES, RawBatch};
use crate::record::filler;
use crate::record::piece::{AppendPath, Gap, Piece};
use crate::record::records::{Record, Records, build_batch, decompress, put_record, put_varint};

/// The header of a tombstone that stands for one which the source removed before Lockstep could read it.
pub const SUBSTITUTE_HEADER: &str = "__lockstep.deleted";

/// The tombstones of one fetch take about this much memory at most. The next fetch continues in the same gap.
const CHUNK_BYTES_MAX: usize = 256 * 1024;
/// An upper bound for a record's length, attributes and deltas.
const FRAMING_BYTES: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    timestamp_ms: i64,
    /// The encoded key, null value and headers.
    body: Box<[u8]>,
}

/// Tombstones by the offsets at which they are written if the source has no record there.
pub type Tombstones = BTreeMap<i64, Tombstone>;

impl Tombstone {
    pub fn copy_of(record: &Record<'_>) -> Self {
        Self { timestamp_ms: record.timestamp_ms, body: record.body.into() }
    }

    pub fn substitute(key: &[u8], timestamp_ms: i64) -> Self {
        let mut body = Vec::new();
        put_varint(&mut body, key.len() as i64);
        body.extend_from_slice(key);
        put_varint(&mut body, -1);
        put_varint(&mut body, 1);
        filler::put_text(&mut body, SUBSTITUTE_HEADER);
        filler::put_text(&mut body, "");
        Self { timestamp_ms, body: body.into() }
    }

    pub fn body(&self) -> &[u8] {
        &self.body
    }
}

pub fn is_substitute(record: &Record<'_>) -> bool {
    record.value.is_none()
        && Iterator::eq(record.headers, [(SUBSTITUTE_HEADER.as_bytes(), Some([].as_slice()))])
}

/// Returns true if the batch has a tombstone at an offset where its source had a gap.
pub fn has_substitute(batch: &RawBatch) -> bool {
    let Ok(plain) = decompress(batch) else { return false };
    Records::new(&batch.header, &plain)
        .is_ok_and(|records| records.flatten().any(|record| is_substitute(&record)))
}

/// Returns the pieces with the tombstones whose offsets lie in their gaps, or `None` if there are none. The result ends
/// earlier than `pieces` if the tombstones are many.
pub fn fill(pieces: &[Piece], tombstones: &Tombstones, batch_bytes_max: usize) -> Option<Vec<Piece>> {
    let (mut filled, mut bytes) = (Vec::new(), 0);
    for piece in pieces {
        let Piece::Gap(mut gap) = *piece else {
            filled.push(piece.clone());
            continue;
        };
        while let Some((&offset, _)) = tombstones.range(gap.from..gap.to).next() {
            filled.extend((offset > gap.from).then_some(Piece::Gap(Gap { to: offset, ..gap })));
            let batch = batch_at(tombstones, offset..gap.to, batch_bytes_max.min(CHUNK_BYTES_MAX));
            let batch = Piece::Batch(batch, AppendPath::Tombstones);
            gap.from = batch.next_offset();
            bytes += batch.memory_bytes();
            filled.push(batch);
            if bytes >= CHUNK_BYTES_MAX {
                return Some(filled);
            }
        }
        filled.extend((gap.offsets() > 0).then_some(Piece::Gap(gap)));
    }
    (bytes > 0).then_some(filled)
}

/// Returns the tombstone at the start of `offsets`, and the adjacent ones with its timestamp as far as they fit.
fn batch_at(tombstones: &Tombstones, offsets: std::ops::Range<i64>, bytes_max: usize) -> RawBatch {
    let (first, mut encoded, mut count) = (offsets.start, Vec::new(), 0);
    let timestamp_ms = tombstones[&first].timestamp_ms;
    for (offset, tombstone) in tombstones.range(offsets) {
        let fits = HEADER_BYTES + encoded.len() + FRAMING_BYTES + tombstone.body.len() <= bytes_max;
        if count > 0
            && !(fits && *offset == first + i64::from(count) && tombstone.timestamp_ms == timestamp_ms)
        {
            break;
        }
        put_record(&mut encoded, 0, 0, count, &tombstone.body);
        count += 1;
    }
    build_batch(&filler::header(first, count, timestamp_ms, 0), &encoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::records::tests::decode_independently;

    fn shown(pieces: &[Piece]) -> Vec<(i64, i64, bool)> {
        pieces
            .iter()
            .map(|piece| (piece.base_offset(), piece.next_offset(), piece.batch().is_some()))
            .collect()
    }

    #[test]
    fn tombstones_take_only_offsets_of_gaps() {
        let records = Piece::Batch(filler::filler_batch(10, 5, true), AppendPath::Raw);
        let pieces = [Piece::Gap(Gap::removed(0, 10, 7)), records];
        let at = |offsets: &[i64]| offsets.iter().map(|at| (*at, Tombstone::substitute(b"k", 5))).collect();
        assert!(fill(&pieces, &at(&[10, 20]), 1_000).is_none());
        let filled = fill(&pieces, &at(&[0, 1, 5, 9, 10]), 1_000).expect("tombstones");
        let expected =
            [(0, 2, true), (2, 5, false), (5, 6, true), (6, 9, false), (9, 10, true), (10, 15, true)];
        assert_eq!(shown(&filled), expected);
        let written = decode_independently(filled[0].batch().expect("a batch"));
        assert!(
            written.iter().all(|r| (r.key.as_deref(), &r.value, r.timestamp_ms) == (Some(b"k"), &None, 5))
        );
        assert_eq!(shown(&fill(&pieces, &at(&[0, 1]), 100).expect("tombstones"))[0], (0, 1, true));
    }

    #[test]
    fn a_long_gap_gets_its_tombstones_in_chunks() {
        let tombstones = (0..1_000).map(|offset| (offset, Tombstone::substitute(&[0; 1_000], 5))).collect();
        let filled =
            fill(&[Piece::Gap(Gap::removed(0, 2_000, 7))], &tombstones, 100_000).expect("tombstones");
        assert!(filled.iter().all(|piece| piece.batch().is_some_and(|batch| batch.size_bytes() <= 100_000)));
        assert!((200..400).contains(&filled.last().expect("a batch").next_offset()));
    }
}
