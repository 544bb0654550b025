//! A *chunk* is a range of a source partition, as one fetch returned it. This module does no I/O.
//!
//! A chunk is stored as records of a fixed maximum size, the *fragments*. A source batch of any size thus fits, and the
//! offsets of a staging partition bound its bytes. A fragment's key has the format version (1 byte), the term (8), the
//! chunk's range (16), and the fragment's index and count (4 each). The values together have the purge flag (1), the number
//! of aborted transactions (4), their producer ids and first offsets (16 each), and the source's batches.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use catalog::cuts::Outcomes;
use kafka::record::batch::{BatchHeader, HEADER_BYTES, RawBatch};
use kafka::record::records::{Record, build_batch_in_place, put_record, put_varint};
use kafka::record::split::AbortedTxn;

const VERSION: u8 = 1;
const KEY_BYTES: usize = 33;
/// The most bytes that one offset of a staging partition takes, even in a batch of its own.
pub const FRAGMENT_BYTES: usize = 4096;
const VALUE_BYTES: usize = FRAGMENT_BYTES - 128;
const FRAGMENTS_PER_BATCH: usize = 240;
/// A batch stays below Kafka's default `max.message.bytes`.
pub const BATCH_BYTES_MAX: usize = FRAGMENTS_PER_BATCH * FRAGMENT_BYTES;
/// A fetch of this size gives a chunk that usually fits into one batch.
pub const FETCH_BYTES: usize = (FRAGMENTS_PER_BATCH - 1) * VALUE_BYTES;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// An offset in this range without a batch is a gap. The first batch can start below the range.
    pub offsets: Range<i64>,
    /// True if the range lies below the source's log start.
    pub is_purged: bool,
    pub aborted: Vec<AbortedTxn>,
    pub records: Bytes,
}

impl Chunk {
    /// Adds the transactions that were open when the chunk was staged, and have aborted since.
    pub fn add_aborts(&mut self, outcomes: &Outcomes) {
        for part in &outcomes.aborted {
            if part.offsets.start < self.offsets.end && self.offsets.start < part.offsets.end {
                self.aborted
                    .push(AbortedTxn { producer_id: part.producer_id, first_offset: part.offsets.start });
            }
        }
    }

    pub fn to_batches(&self, term: u64, now_ms: i64) -> Vec<RawBatch> {
        let mut head = vec![u8::from(self.is_purged)];
        head.put_u32(self.aborted.len() as u32);
        for AbortedTxn { producer_id, first_offset } in &self.aborted {
            head.put_i64(*producer_id);
            head.put_i64(*first_offset);
        }
        let mut content = head.as_slice().chain(&self.records[..]);
        let count = content.remaining().div_ceil(VALUE_BYTES);
        let mut body = Vec::new();
        let batch = |first: usize| {
            let indexes = first..count.min(first + FRAGMENTS_PER_BATCH);
            let mut bytes = Vec::with_capacity(indexes.len() * FRAGMENT_BYTES);
            bytes.resize(HEADER_BYTES, 0);
            for index in indexes.clone() {
                body.clear();
                put_varint(&mut body, KEY_BYTES as i64);
                Key { term, offsets: self.offsets.clone(), index: index as u32, count: count as u32 }
                    .put(&mut body);
                put_varint(&mut body, content.remaining().min(VALUE_BYTES) as i64);
                body.put((&mut content).take(VALUE_BYTES));
                let header_count = 0;
                put_varint(&mut body, header_count);
                put_record(&mut bytes, 0, 0, (index - first) as i32, &body);
            }
            build_batch_in_place(&BatchHeader::without_producer(indexes.len() as i32, now_ms), bytes)
        };
        (0..count).step_by(FRAGMENTS_PER_BATCH).map(batch).collect()
    }

    fn decode(offsets: Range<i64>, mut content: Bytes) -> Result<Self, TryGetError> {
        let is_purged = content.try_get_u8()? != 0;
        let mut aborted = Vec::new();
        for _ in 0..content.try_get_u32()? {
            aborted.push(AbortedTxn {
                producer_id: content.try_get_i64()?,
                first_offset: content.try_get_i64()?,
            });
        }
        Ok(Self { offsets, is_purged, aborted, records: content })
    }
}

#[derive(PartialEq, Eq)]
struct Key {
    term: u64,
    offsets: Range<i64>,
    index: u32,
    count: u32,
}

impl Key {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(VERSION);
        out.put_u64(self.term);
        out.put_i64(self.offsets.start);
        out.put_i64(self.offsets.end);
        out.put_u32(self.index);
        out.put_u32(self.count);
    }

    fn of(record: &Record<'_>) -> Option<Self> {
        let mut key = record.key.filter(|key| key.len() == KEY_BYTES)?.strip_prefix(&[VERSION])?;
        Some(Self {
            term: key.get_u64(),
            offsets: key.get_i64()..key.get_i64(),
            index: key.get_u32(),
            count: key.get_u32(),
        })
    }
}

/// Joins the fragments of one term's chunks, and skips all other records.
pub struct Assembler {
    term: u64,
    /// The source offset after which the next chunk must end.
    next_offset: i64,
    /// The key of the next fragment, the staging offset of the first, and the values so far.
    partial: Option<(Key, i64, Vec<u8>)>,
}

impl Assembler {
    pub fn new(term: u64, next_offset: i64) -> Self {
        Self { term, next_offset, partial: None }
    }

    /// Returns the chunk that this record completes, with its offsets in the staging partition.
    pub fn push(&mut self, record: &Record<'_>) -> Option<(Chunk, Range<i64>)> {
        let key =
            Key::of(record).filter(|key| key.term == self.term && key.offsets.end > self.next_offset)?;
        let value = record.value?;
        let (start, mut content) = match self.partial.take_if(|(expected, ..)| *expected == key) {
            Some((_, start, content)) => (start, content),
            None if key.index == 0 => {
                (record.offset, Vec::with_capacity((key.count as usize * value.len()).min(BATCH_BYTES_MAX)))
            }
            None => return None,
        };
        content.extend_from_slice(value);
        if key.index + 1 < key.count {
            self.partial = Some((Key { index: key.index + 1, ..key }, start, content));
            return None;
        }
        let chunk = Chunk::decode(key.offsets, content.into()).ok()?;
        self.next_offset = chunk.offsets.end;
        Some((chunk, start..record.offset + 1))
    }
}

#[cfg(test)]
mod tests {
    use kafka::record::records::Records;

    use super::*;

    fn chunk(offsets: Range<i64>, bytes: usize) -> Chunk {
        let aborted = vec![AbortedTxn { producer_id: 7, first_offset: 3 }];
        Chunk {
            offsets,
            is_purged: bytes == 0,
            aborted,
            records: (0..bytes).map(|at| (at % 251) as u8).collect(),
        }
    }

    fn assemble(batches: &[RawBatch], term: u64, from: i64) -> Vec<Chunk> {
        let (mut assembler, mut chunks) = (Assembler::new(term, from), Vec::new());
        for batch in batches {
            assert!(
                batch.size_bytes()
                    <= BATCH_BYTES_MAX.min(batch.header.record_count as usize * FRAGMENT_BYTES)
            );
            for record in Records::new(&batch.header, &batch.payload()).unwrap() {
                chunks.extend(assembler.push(&record.unwrap()).map(|(chunk, _)| chunk));
            }
        }
        chunks
    }

    #[test]
    fn chunks_of_any_size_are_read_back_among_the_late_writes_of_another_term() {
        let chunks = [
            chunk(0..5, 10),
            chunk(5..9, 2 * BATCH_BYTES_MAX),
            chunk(9..20, 0),
            chunk(20..21, VALUE_BYTES - 21),
        ];
        let late = chunk(5..9, 0).to_batches(1, 0).remove(0);
        let own = chunks.iter().flat_map(|chunk| chunk.to_batches(2, 0));
        let log: Vec<_> = own.flat_map(|batch| [late.clone(), batch]).collect();
        assert!(assemble(&log, 2, 6) == chunks[1..]);
    }

    #[test]
    fn a_chunk_that_lacks_a_batch_is_not_read() {
        let mut log =
            [chunk(0..5, 2 * BATCH_BYTES_MAX).to_batches(1, 0), chunk(5..6, 1).to_batches(1, 0)].concat();
        log.remove(1);
        assert!(assemble(&log, 1, 0) == [chunk(5..6, 1)]);
    }

    /// A chunk after the marker can hold a committed transaction of the same producer.
    #[test]
    fn an_abort_is_added_only_to_the_chunks_with_its_offsets() {
        let part = catalog::cuts::AbortedPart { producer_id: 8, offsets: 5..9 };
        let outcomes = Outcomes { aborted: vec![part], ..Outcomes::default() };
        let listed = [0..5, 5..6, 8..12, 9..12].map(|offsets| {
            let mut chunk = Chunk { offsets, ..Chunk::default() };
            chunk.add_aborts(&outcomes);
            chunk.aborted.len()
        });
        assert_eq!(listed, [0, 1, 1, 0]);
    }

    /// A newer node lands the cut that an older one has staged, so these bytes must stay readable.
    #[test]
    fn a_fragment_has_the_bytes_of_format_1() {
        let hex = |bytes: &[u8]| Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat();
        let batches = chunk(5..9, 3).to_batches(2, 0);
        let payload = batches[0].payload();
        let record = Records::new(&batches[0].header, &payload).unwrap().next().unwrap().unwrap();
        let key = "01 0000000000000002 0000000000000005 0000000000000009 00000000 00000001";
        let value = "00 00000001 0000000000000007 0000000000000003 000102";
        assert_eq!(
            [record.key, record.value].map(|bytes| hex(bytes.unwrap())),
            [key, value].map(|text| text.replace(' ', ""))
        );
        assert_eq!(assemble(&batches, 2, 0), [chunk(5..9, 3)]);
    }
}
