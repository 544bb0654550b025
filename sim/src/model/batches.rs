//! Decodes stored record batches (magic 2, KIP-98) for the models and checks. This decoder shares no code
//! with Lockstep or the broker, so it cannot hide a bug in either by repeating it.

use std::io::Read as _;

use bytes::Bytes;
use test_client::batch::{
    CODEC_MASK, CONTROL, CRC_START, HEADER_BYTES, LOG_APPEND_TIME, OVERHEAD_BYTES, TRANSACTIONAL,
};

use crate::env::disk::Fnv;

/// The header key that marks a filler record (`gap.fill`). On a compacted topic, it is the record key.
const FILLER: &[u8] = b"__lockstep.filler";

/// The header key of a tombstone that stands for one which the source has removed.
const SUBSTITUTE: &[u8] = b"__lockstep.deleted";

/// The key of a filler that precedes no record in its batch (`gap.fill=cleaner`).
pub const HOLE_KEY: &[u8] = b"__lockstep.hole";
const DELETE_HORIZON: i16 = 0x40;

/// A record batch as stored in a log.
#[derive(Clone, Debug)]
pub struct StoredBatch {
    pub base_offset: i64,
    pub last_offset: i64,
    /// The epoch of the partition leader that appended the batch.
    pub leader_epoch: i32,
    pub producer_id: i64,
    /// Attributes, last offset delta, base and max timestamp, record count: everything in a header that
    /// is neither identity, place nor checksum.
    pub header_fields: (i16, i32, i64, i64, i32),
    pub is_intact: bool,
    pub payload: Bytes,
}

impl StoredBatch {
    /// Returns the first batch in `bytes` and the remaining bytes, or `None` if the batch is incomplete.
    pub fn read(bytes: &Bytes) -> Option<(Self, Bytes)> {
        let rest_at = |at: usize| bytes.get(at..);
        let i64_at = |at: usize| Some(i64::from_be_bytes(rest_at(at)?.get(..8)?.try_into().ok()?));
        let i32_at = |at: usize| Some(i32::from_be_bytes(rest_at(at)?.get(..4)?.try_into().ok()?));
        let i16_at = |at: usize| Some(i16::from_be_bytes(rest_at(at)?.get(..2)?.try_into().ok()?));
        let total = usize::try_from(i32_at(8)?).ok()? + OVERHEAD_BYTES;
        if total < HEADER_BYTES || total > bytes.len() {
            return None;
        }
        let base_offset = i64_at(0)?;
        let crc = i32_at(17)?.cast_unsigned();
        let stored = Self {
            base_offset,
            last_offset: base_offset + i64::from(i32_at(23)?),
            leader_epoch: i32_at(12)?,
            producer_id: i64_at(43)?,
            header_fields: (i16_at(21)?, i32_at(23)?, i64_at(27)?, i64_at(35)?, i32_at(57)?),
            is_intact: crc32c::crc32c(&bytes[CRC_START..total]) == crc,
            payload: bytes.slice(HEADER_BYTES..total),
        };
        Some((stored, bytes.slice(total..)))
    }

    pub fn next_offset(&self) -> i64 {
        self.last_offset + 1
    }

    pub fn is_compressed(&self) -> bool {
        self.header_fields.0 & CODEC_MASK != 0
    }

    /// Returns true if the first cleaning removes the batch's tombstones.
    pub fn has_expired_tombstones(&self) -> bool {
        self.header_fields.0 & DELETE_HORIZON != 0 && self.header_fields.2 == 0
    }

    /// Returns true if the header has the signature of a batch in which fillers may precede records.
    pub fn is_padded(&self) -> bool {
        self.header_fields.2 == self.header_fields.3 + 1
    }

    /// Returns the batch without compression, or `None` if its codec is not gzip.
    pub fn decompressed(&self) -> Option<Self> {
        let mut plain = self.clone();
        if self.is_compressed() {
            let mut payload = Vec::new();
            flate2::read::MultiGzDecoder::new(&self.payload[..]).read_to_end(&mut payload).ok()?;
            plain.payload = payload.into();
            plain.header_fields.0 &= !CODEC_MASK;
        }
        Some(plain)
    }

    /// Returns true if the batch is a transaction marker.
    pub fn is_control(&self) -> bool {
        self.header_fields.0 & CONTROL != 0
    }

    /// Returns true if the batch belongs to a transaction. Markers do too.
    pub fn is_transactional(&self) -> bool {
        self.header_fields.0 & TRANSACTIONAL != 0
    }

    /// Returns true if the log append time overrides the timestamps of the records.
    pub fn has_append_time(&self) -> bool {
        self.header_fields.0 & LOG_APPEND_TIME != 0
    }

    /// Returns the batch as a broker stores it under `LogAppendTime`.
    pub fn appended_at(mut self, time_ms: i64) -> Self {
        (self.header_fields.0, self.header_fields.3) = (self.header_fields.0 | LOG_APPEND_TIME, time_ms);
        self
    }

    /// Returns the header fields expected in a mirror, where the batch is not transactional and a log append time
    /// becomes the timestamp of the records.
    pub fn mirrored_header_fields(&self) -> (i16, i32, i64, i64, i32) {
        let (attributes, last_delta, base_ms, max_ms, count) = self.header_fields;
        let base_ms = if self.has_append_time() { max_ms } else { base_ms };
        (attributes & !(TRANSACTIONAL | LOG_APPEND_TIME), last_delta, base_ms, max_ms, count)
    }

    /// Returns whether the marker commits its transaction, or `None` if the batch is not a marker.
    pub fn is_commit_marker(&self) -> Option<bool> {
        let read = self.read_records()?;
        let [marker] = &read[..] else { return None };
        // Version and type, 16 bits each.
        let kind = marker.key.as_ref().filter(|key| self.is_control() && key.len() == 4)?;
        Some(kind[3] == 1)
    }

    /// Returns each record's content hash, or `None` if the batch is compressed, is malformed or has holes.
    pub fn records(&self) -> Option<Vec<u64>> {
        let read = self.read_records()?;
        let is_whole = read.len() as i64 == self.next_offset() - self.base_offset;
        is_whole.then(|| read.iter().map(|record| record.content_hash).collect())
    }

    /// Decodes the records. Returns `None` if the batch is compressed or malformed, or its offsets do not rise.
    pub fn read_records(&self) -> Option<Vec<StoredRecord>> {
        let (_, last_delta, base_ms, max_ms, count) = self.header_fields;
        if self.is_compressed() {
            return None;
        }
        let mut rest: &[u8] = &self.payload;
        let mut records = Vec::new();
        let mut least = 0;
        for _ in 0..count {
            let length = usize::try_from(varint(&mut rest)?).ok()?;
            let mut record = rest.get(..length)?;
            rest = &rest[length..];
            record = record.get(1..)?;
            let own_ms = base_ms + varint(&mut record)?;
            let timestamp_ms = if self.has_append_time() { max_ms } else { own_ms };
            let delta = varint(&mut record)?;
            if !(least..=i64::from(last_delta)).contains(&delta) {
                return None;
            }
            least = delta + 1;
            let mut hash = Fnv::default();
            hash.add(&timestamp_ms.to_le_bytes());
            hash.add(record);
            let (key, [is_tombstone, has_filler_header, is_substitute]) = key_and_headers(record)?;
            let is_filler = has_filler_header || key.is_some_and(|key| key == FILLER);
            let key = key.map(<[u8]>::to_vec);
            records.push(StoredRecord {
                offset: self.base_offset + delta,
                content_hash: hash.0,
                key,
                is_tombstone,
                is_filler,
                is_substitute,
            });
        }
        rest.is_empty().then_some(records)
    }
}

/// A record of a stored batch.
#[derive(Clone, Debug)]
pub struct StoredRecord {
    pub offset: i64,
    /// Its timestamp, key, value and headers, as a hash.
    pub content_hash: u64,
    pub key: Option<Vec<u8>>,
    pub is_tombstone: bool,
    /// The record is marked as a filler, which only occupies an offset.
    pub is_filler: bool,
    /// The record is marked as the substitute for a removed tombstone.
    pub is_substitute: bool,
}

/// Parses a record after its offset delta. Returns the key, whether the value is null, and whether a header marks the
/// record as a filler or as a substitute.
fn key_and_headers(mut rest: &[u8]) -> Option<(Option<&[u8]>, [bool; 3])> {
    let key = nullable(&mut rest)?;
    let is_tombstone = nullable(&mut rest)?.is_none();
    let (mut is_filler, mut is_substitute) = (false, false);
    for _ in 0..varint(&mut rest)? {
        let name = nullable(&mut rest)?;
        is_filler |= name == Some(FILLER);
        is_substitute |= name == Some(SUBSTITUTE);
        nullable(&mut rest)?;
    }
    rest.is_empty().then_some((key, [is_tombstone, is_filler, is_substitute]))
}

/// Reads length-prefixed bytes. Returns `Some(None)` for null.
fn nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(varint(rest)?) else { return Some(None) };
    let found = rest.get(..length)?;
    *rest = &rest[length..];
    Some(Some(found))
}

fn varint(rest: &mut &[u8]) -> Option<i64> {
    let mut value: u64 = 0;
    for shift in (0..64).step_by(7) {
        let (byte, behind) = rest.split_first()?;
        *rest = behind;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    None
}

#[cfg(test)]
pub mod tests {
    use bytes::{BufMut as _, BytesMut};
    use test_client::batch::{BatchIdentity, Record, write, write_with};

    use super::*;

    /// A batch of records with these values, at an offset.
    pub fn batch_at(offset: i64, values: &[&str], identity: BatchIdentity) -> StoredBatch {
        let record = |value: &&str| Record {
            timestamp_ms: 1_000,
            key: Some(b"key".to_vec()),
            value: Some(value.as_bytes().to_vec()),
            headers: vec![("name".to_owned(), vec![0; 300])],
        };
        let mut bytes = BytesMut::from(&write(&values.iter().map(record).collect::<Vec<_>>(), identity)[..]);
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        StoredBatch::read(&bytes.freeze()).expect("the input is complete").0
    }

    #[test]
    fn batches_round_trip_and_record_hashes_ignore_offsets() {
        let batch = batch_at(7, &["a", "b", "a"], BatchIdentity::NONE);
        assert!(batch.is_intact);
        assert_eq!((batch.base_offset, batch.last_offset, batch.header_fields.4), (7, 9, 3));
        let records = batch.records().expect("the batch is readable");
        assert_eq!(records[0], records[2]);
        assert_ne!(records[0], records[1]);
        let other = BatchIdentity { producer_id: 5, producer_epoch: 0, base_sequence: 9 };
        assert_eq!(batch_at(0, &["b"], other).records().expect("the batch is readable"), [records[1]]);
    }

    /// Builds a transaction marker.
    pub fn marker(producer_id: i64, commits: bool) -> Bytes {
        let kind = u8::from(commits);
        let record = Record {
            timestamp_ms: 1_000,
            key: Some(vec![0, 0, 0, kind]),
            value: Some(vec![0; 6]),
            headers: Vec::new(),
        };
        let identity = BatchIdentity { producer_id, producer_epoch: 0, base_sequence: -1 };
        write_with(TRANSACTIONAL | CONTROL, &[record], identity)
    }

    #[test]
    fn marker_shows_commit_or_abort() {
        let read = |bytes: &Bytes| StoredBatch::read(bytes).expect("the input is complete").0;
        assert_eq!(read(&marker(7, true)).is_commit_marker(), Some(true));
        assert_eq!(read(&marker(7, false)).is_commit_marker(), Some(false));
        let key = |key: &[u8]| Record {
            timestamp_ms: 0,
            key: Some(key.to_vec()),
            value: Some(vec![]),
            headers: vec![],
        };
        assert_eq!(
            read(&write(&[key(&[0, 0, 0, 1])], BatchIdentity::NONE)).is_commit_marker(),
            None,
            "a record"
        );
    }

    /// Builds a stored batch in which compaction has left only the records at the indexes in `kept`.
    fn compacted_batch(kept: &[usize], values: &[&str]) -> StoredBatch {
        let whole = batch_at(7, values, BatchIdentity::NONE);
        let mut rest: &[u8] = &whole.payload;
        let mut payload = BytesMut::new();
        for place in 0..values.len() {
            let before = rest;
            let length = varint(&mut rest).expect("a length") as usize;
            rest = &rest[length..];
            if kept.contains(&place) {
                payload.put_slice(&before[..before.len() - rest.len()]);
            }
        }
        let mut shape = whole.header_fields;
        shape.4 = kept.len() as i32;
        StoredBatch { header_fields: shape, payload: payload.freeze(), ..whole }
    }

    #[test]
    fn compacted_batch_keeps_remaining_offsets() {
        let whole =
            batch_at(7, &["a", "b", "c"], BatchIdentity::NONE).records().expect("the batch is readable");
        let batch = compacted_batch(&[0, 2], &["a", "b", "c"]);
        let read = batch.read_records().expect("the batch is readable");
        assert_eq!(
            read.iter().map(|r| (r.offset, r.content_hash)).collect::<Vec<_>>(),
            [(7, whole[0]), (9, whole[2])]
        );
        assert_eq!((batch.records(), batch.last_offset), (None, 9));
        assert!(compacted_batch(&[], &["a"]).read_records().expect("the batch is readable").is_empty());
    }

    #[test]
    fn fillers_are_recognized() {
        let record = |key: Option<&[u8]>, headers: &[&str]| Record {
            timestamp_ms: 1_000,
            key: key.map(<[u8]>::to_vec),
            value: Some(Vec::new()),
            headers: headers.iter().map(|name| ((*name).to_owned(), vec![1])).collect(),
        };
        let is_filler = |of: Record| {
            let stored =
                StoredBatch::read(&write(&[of], BatchIdentity::NONE)).expect("the input is complete").0;
            stored.read_records().expect("the batch is readable")[0].is_filler
        };
        assert!(is_filler(record(None, &["other", "__lockstep.filler"])));
        assert!(is_filler(record(Some(b"__lockstep.filler"), &[])));
        assert!(!is_filler(record(Some(b"__lockstep"), &["other"])));
    }

    #[test]
    fn truncated_batch_is_not_decoded() {
        let whole = write(&[], BatchIdentity::NONE);
        assert!(StoredBatch::read(&whole.slice(..whole.len() - 1)).is_none());
    }
}
