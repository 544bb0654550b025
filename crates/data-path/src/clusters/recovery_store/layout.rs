//! The Kafka records in a recovery topic. This module does no I/O, and skips records that it does not recognise.
//!
//! No record has a key, and each value starts with a byte for its kind. A claim continues with its generation and its time
//! (8 bytes each). A fragment of a recovery record continues with its [`Version`] (32), its index (4) and its content.
//! A stamp follows the fragments, and has the same fields as a claim. A record of zero bytes replaces a removed record in
//! a topic that cannot be trimmed.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use catalog::ownership::{Outdated, Takeover};
use kafka::record::crc32c;

const CLAIM: u8 = 1;
const FRAGMENT: u8 = 2;
const STAMP: u8 = 3;
/// The limit bounds a reader's memory.
pub const RECORD_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A fragment stays well below Kafka's default `max.message.bytes`.
const FRAGMENT_BYTES: usize = 512 * 1024;
/// A former manager's fragments can lie between those of the current one.
const PARTIAL_VERSIONS_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    pub bytes: Bytes,
    pub written_at_ms: i64,
    /// The generation of the fleet that wrote the record.
    pub generation: u64,
}

pub(super) fn encode_claim(claim: Takeover) -> Vec<u8> {
    let mut value = vec![CLAIM];
    value.put_u64(claim.generation);
    value.put_i64(claim.at_ms);
    value
}

pub(super) fn decode_claim(value: &[u8]) -> Option<Takeover> {
    let mut value = value.strip_prefix(&[CLAIM])?;
    Some(Takeover { generation: value.try_get_u64().ok()?, at_ms: value.try_get_i64().ok()? })
}

/// The last thing that has happened to a link's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastChange {
    /// Nothing was written yet, or only by a version without stamps.
    Unknown,
    Stamped {
        generation: u64,
        stamp_ms: i64,
    },
    Removed,
}

impl LastChange {
    /// Returns `None` for a value that says nothing about it.
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        if let Some(fragment) = Fragment::decode(value) {
            return (fragment.version.length_bytes == 0).then_some(Self::Removed);
        }
        let mut value = value.strip_prefix(&[STAMP])?;
        Some(Self::Stamped { generation: value.try_get_u64().ok()?, stamp_ms: value.try_get_i64().ok()? })
    }

    /// Returns what this could prove against a catalog of the generation. The claims deal with other generations.
    pub fn evidence(self, own_generation: u64) -> Option<Outdated> {
        match self {
            Self::Stamped { generation, stamp_ms } if generation == own_generation => {
                Some(Outdated::NewerRecord { stamp_ms })
            }
            Self::Removed => Some(Outdated::RemovedRecord),
            _ => None,
        }
    }
}

pub(super) fn encode_stamp(generation: u64, stamp_ms: i64) -> Vec<u8> {
    let mut value = vec![STAMP];
    value.put_u64(generation);
    value.put_i64(stamp_ms);
    value
}

/// Identifies one write of a recovery record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    generation: u64,
    /// The log end that the writer read beforehand. A request that arrives late has no higher one than its successors.
    after_offset: i64,
    written_at_ms: i64,
    length_bytes: u32,
    crc: u32,
}

impl Version {
    pub fn new(generation: u64, after_offset: i64, written_at_ms: i64, bytes: &[u8]) -> Self {
        Self { generation, after_offset, written_at_ms, length_bytes: bytes.len() as u32, crc: crc32c(bytes) }
    }

    fn replaces(&self, other: &Self) -> bool {
        (self.generation, self.after_offset) > (other.generation, other.after_offset)
    }

    /// Returns at least one fragment.
    pub fn fragments(self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let fragment = |index: usize| {
            let mut value = vec![FRAGMENT];
            value.put_u64(self.generation);
            value.put_i64(self.after_offset);
            value.put_i64(self.written_at_ms);
            value.put_u32(self.length_bytes);
            value.put_u32(self.crc);
            value.put_u32(index as u32);
            value.put_slice(&bytes[index * FRAGMENT_BYTES..bytes.len().min((index + 1) * FRAGMENT_BYTES)]);
            value
        };
        (0..bytes.len().div_ceil(FRAGMENT_BYTES).max(1)).map(fragment).collect()
    }
}

struct Fragment<'a> {
    version: Version,
    index: u32,
    content: &'a [u8],
}

impl<'a> Fragment<'a> {
    fn decode(value: &'a [u8]) -> Option<Self> {
        let mut value = value.strip_prefix(&[FRAGMENT])?;
        let version = Version {
            generation: value.try_get_u64().ok()?,
            after_offset: value.try_get_i64().ok()?,
            written_at_ms: value.try_get_i64().ok()?,
            length_bytes: value.try_get_u32().ok()?,
            crc: value.try_get_u32().ok()?,
        };
        let index = value.try_get_u32().ok()?;
        (version.length_bytes as usize <= RECORD_BYTES_MAX).then_some(Self { version, index, content: value })
    }
}

/// Finds the newest version whose write was completed.
#[derive(Default)]
pub(super) struct Assembler {
    partial: BTreeMap<Version, Vec<u8>>,
    newest: Option<(Version, Vec<u8>)>,
}

impl Assembler {
    pub fn push(&mut self, value: &[u8]) {
        let Some(Fragment { version, index, content }) = Fragment::decode(value) else { return };
        if self.newest.as_ref().is_some_and(|(newest, _)| !version.replaces(newest)) {
            return;
        }
        let bytes = self.partial.entry(version).or_default();
        if bytes.len() == index as usize * FRAGMENT_BYTES {
            bytes.extend_from_slice(content);
        }
        if bytes.len() >= version.length_bytes as usize {
            self.newest = self.partial.remove_entry(&version);
        }
        if self.partial.len() > PARTIAL_VERSIONS_MAX {
            self.partial.pop_first();
        }
    }

    /// Returns true if no fragment below `offset` can belong to a newer version than the one that was found.
    pub fn is_newest_from(&self, offset: i64) -> bool {
        self.newest.as_ref().is_some_and(|(version, _)| version.after_offset >= offset)
    }

    pub fn finish(self) -> Result<StoredRecord, &'static str> {
        let (version, bytes) = self.newest.ok_or("it holds no complete record")?;
        if crc32c(&bytes) != version.crc {
            return Err("the checksum of its record is wrong");
        }
        Ok(StoredRecord {
            bytes: bytes.into(),
            written_at_ms: version.written_at_ms,
            generation: version.generation,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(generation: u64, after_offset: i64, bytes: &[u8]) -> Vec<Vec<u8>> {
        Version::new(generation, after_offset, 7, bytes).fragments(bytes)
    }

    fn read(log: &[Vec<u8>]) -> Result<Vec<u8>, &'static str> {
        let mut assembler = Assembler::default();
        log.iter().for_each(|value| assembler.push(value));
        assembler.finish().map(|record| record.bytes.to_vec())
    }

    #[test]
    fn a_late_write_never_replaces_its_successor() {
        for late in [written(0, 9, b"old fleet"), written(1, 4, b"old manager"), written(1, 5, b"in doubt")] {
            assert_eq!(read(&[written(1, 5, b"new"), late].concat()), Ok(b"new".to_vec()));
        }
    }

    #[test]
    fn a_late_write_at_the_end_of_the_log_does_not_end_the_search() {
        let mut assembler = Assembler::default();
        assembler.push(&written(0, 4, b"late")[0]);
        assert!(!assembler.is_newest_from(5));
        assert!(assembler.is_newest_from(4));
    }

    #[test]
    fn a_version_counts_once_its_last_fragment_is_written() {
        let large = vec![3; 2 * FRAGMENT_BYTES + 1];
        let mut log = written(0, 1, &large);
        log.insert(1, written(0, 0, b"former").remove(0));
        log.insert(1, b"foreign".to_vec());
        assert!(read(&log) == Ok(large));
        log.pop();
        assert_eq!(read(&log), Ok(b"former".to_vec()));
        assert_eq!(read(&log[..2]), Err("it holds no complete record"));
    }

    #[test]
    fn a_damaged_version_is_not_replaced_by_an_older_one() {
        let mut log = [written(0, 0, b"former"), written(0, 1, b"new")].concat();
        *log[1].last_mut().expect("content") ^= 1;
        assert_eq!(read(&log), Err("the checksum of its record is wrong"));
    }

    /// A fleet of any version must recognise the claim of any other.
    #[test]
    fn the_encoding_of_a_claim_is_unchanged() {
        let claim = Takeover { generation: 2, at_ms: 3 };
        let encoded = [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3];
        assert_eq!(encode_claim(claim), encoded);
        assert_eq!(decode_claim(&encoded), Some(claim));
        assert_eq!(decode_claim(&encoded[..16]), None);
    }

    /// A newer fleet recovers the link from these bytes. Its reader also relies on the size of a full fragment.
    #[test]
    fn the_encoding_of_a_fragment_is_unchanged() {
        let fields: [&[u8]; 8] = [
            &[2],
            &[0, 0, 0, 0, 0, 0, 0, 3],
            &[0, 0, 0, 0, 0, 0, 0, 4],
            &[0, 0, 0, 0, 0, 0, 0, 7],
            &[0, 0, 0, 9],
            &[0xe3, 0x06, 0x92, 0x83],
            &[0, 0, 0, 0],
            b"123456789",
        ];
        let encoded: Vec<u8> = fields.concat();
        let mut assembler = Assembler::default();
        assembler.push(&encoded);
        let bytes = Bytes::from_static(b"123456789");
        assert_eq!(assembler.finish(), Ok(StoredRecord { bytes, written_at_ms: 7, generation: 3 }));
        assert_eq!(written(3, 4, b"123456789"), [encoded]);
        let large = vec![5; 524_289];
        assert_eq!(written(3, 4, &large)[1][33..], [0_u8, 0, 0, 1, 5]);
    }

    /// A fleet that skipped this fragment would recover a link whose record was removed.
    #[test]
    fn the_encoding_of_a_removed_record_is_unchanged() {
        let fields: [&[u8]; 5] =
            [&[2], &[0, 0, 0, 0, 0, 0, 0, 3], &[0, 0, 0, 0, 0, 0, 0, 4], &[0, 0, 0, 0, 0, 0, 0, 7], &[0; 12]];
        let encoded: Vec<Vec<u8>> = vec![fields.concat()];
        assert_eq!(written(3, 4, b""), encoded);
        assert_eq!(read(&[written(3, 3, b"former"), encoded].concat()), Ok(Vec::new()));
    }
}
