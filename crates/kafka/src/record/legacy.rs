//! Converts messages of the formats 0 and 1, from before Kafka 0.11, to record batches. Compacted and unlimited topics keep
//! such messages through every upgrade. No maintained crate decodes them.
//!
//! A log entry is an offset, a length and a message. A message has a CRC32, the magic, attributes, in format 1 a timestamp,
//! and then a key and a value, each after its length. The value of a compressed message, a *wrapper*, holds further
//! entries. Each entry of the log becomes one batch, with the records that the Java client reads from it.

use bytes::{Buf as _, Bytes};

use crate::record::batch::{self, BatchHeader, HEADER_BYTES, RawBatch, TIMESTAMP_TYPE_BIT};
use crate::record::compression::{CODEC_MASK, LZ4, NONE, UNCOMPRESSED_BYTES_MAX, decompress_up_to};
use crate::record::expansion::Charge;
use crate::record::filler_timestamp::NO_TIMESTAMP;
use crate::record::records::{compress_batch, put_record, put_varint};

/// Kafka writes an LZ4 frame with a magic, two bytes of flags, and then their checksum.
const LZ4_FLAGS: std::ops::Range<usize> = 4..6;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconvertible {
    /// The message was damaged, perhaps only on its way.
    #[error("a message has a wrong CRC32")]
    Damaged,
    #[error("{0}")]
    Invalid(String),
}

impl From<bytes::TryGetError> for Unconvertible {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Invalid("a message ends too early".into())
    }
}

struct Message<'a> {
    offset: i64,
    magic: u8,
    attributes: i16,
    timestamp_ms: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// Takes one entry from `log`.
    fn take(log: &mut &'a [u8]) -> Result<Self, Unconvertible> {
        let offset = log.try_get_i64()?;
        let mut rest = take_sized(log)?.unwrap_or_default();
        let (expected, mut found) = (rest.try_get_u32()?, flate2::Crc::new());
        found.update(rest);
        if found.sum() != expected {
            return Err(Unconvertible::Damaged);
        }
        let (magic, attributes) = (rest.try_get_u8()?, i16::from(rest.try_get_u8()?));
        let timestamp_ms = match magic {
            0 => NO_TIMESTAMP,
            1 => rest.try_get_i64()?,
            _ => return Err(Unconvertible::Invalid(format!("a message has the unknown format {magic}"))),
        };
        let (key, value) = (take_sized(&mut rest)?, take_sized(&mut rest)?);
        Ok(Self { offset, magic, attributes, timestamp_ms, key, value })
    }

    fn codec(&self) -> i16 {
        self.attributes & CODEC_MASK
    }

    fn unwrap(&self, charge: &mut Charge) -> Result<Vec<u8>, Unconvertible> {
        let mut compressed = self.value.unwrap_or_default().to_vec();
        // Format 0 computes that checksum over the wrong bytes (KAFKA-3160).
        if self.magic == 0 && self.codec() == LZ4 && compressed.len() > LZ4_FLAGS.end {
            compressed[LZ4_FLAGS.end] = (twox_hash::XxHash32::oneshot(0, &compressed[LZ4_FLAGS]) >> 8) as u8;
        }
        decompress_up_to(UNCOMPRESSED_BYTES_MAX, self.codec(), &compressed, charge)
            .map_err(|error| Unconvertible::Invalid(error.to_string()))
    }

    /// Returns the messages in a wrapper's `entries`, with the offsets and timestamps that a consumer sees.
    fn inner<'b>(&self, mut entries: &'b [u8]) -> Result<Vec<Message<'b>>, Unconvertible> {
        let mut messages = Vec::new();
        while !entries.is_empty() {
            // The wrapper is intact, so a new fetch would not help.
            let message =
                Message::take(&mut entries).map_err(|why| Unconvertible::Invalid(why.to_string()))?;
            if message.codec() != NONE {
                return Err(Unconvertible::Invalid("a compressed message holds another".into()));
            }
            messages.push(message);
        }
        // In format 1, the inner offsets are relative, and the wrapper has the last one's offset in the log.
        let last = messages.last().map_or(0, |last| last.offset);
        let base = if self.magic == 0 { 0 } else { self.offset.wrapping_sub(last) };
        for message in &mut messages {
            message.offset = message.offset.wrapping_add(base);
            if self.magic == 1 && self.attributes & TIMESTAMP_TYPE_BIT != 0 {
                message.timestamp_ms = self.timestamp_ms;
            }
        }
        Ok(messages)
    }
}

fn take_sized<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Unconvertible> {
    let Ok(length) = usize::try_from(bytes.try_get_i32()?) else { return Ok(None) };
    let taken = bytes.split_off(..length);
    taken.map(Some).ok_or_else(|| Unconvertible::Invalid("a length exceeds its message".into()))
}

/// Returns the batch for one entry of the log.
pub(crate) fn convert(mut entry: &[u8]) -> Result<RawBatch, Unconvertible> {
    let outer = Message::take(&mut entry)?;
    if outer.codec() == NONE {
        return encode(&[outer], NONE);
    }
    let mut charge = Charge::new();
    let entries = outer.unwrap(&mut charge)?;
    encode(&outer.inner(&entries)?, outer.codec())
}

fn encode(messages: &[Message<'_>], codec: i16) -> Result<RawBatch, Unconvertible> {
    let invalid =
        || Unconvertible::Invalid("a compressed message is empty, or its offsets are out of order".into());
    let first = messages.first().filter(|first| first.offset >= 0).ok_or_else(invalid)?;
    let mut header = BatchHeader {
        base_offset: first.offset,
        attributes: codec,
        last_offset_delta: -1,
        ..BatchHeader::without_producer(messages.len() as i32, first.timestamp_ms)
    };
    let (mut bytes, mut body) = (vec![0; HEADER_BYTES], Vec::new());
    for message in messages {
        let delta = message.offset.checked_sub(first.offset).and_then(|delta| i32::try_from(delta).ok());
        header.last_offset_delta =
            delta.filter(|delta| *delta > header.last_offset_delta).ok_or_else(invalid)?;
        header.max_timestamp = header.max_timestamp.max(message.timestamp_ms);
        body.clear();
        for field in [message.key, message.value] {
            put_varint(&mut body, field.map_or(-1, |field| field.len() as i64));
            body.extend_from_slice(field.unwrap_or_default());
        }
        // The record has no headers.
        put_varint(&mut body, 0);
        let timestamp_delta = message.timestamp_ms.wrapping_sub(first.timestamp_ms);
        put_record(&mut bytes, 0, timestamp_delta, header.last_offset_delta, &body);
    }
    compress_batch(&header, bytes).map_err(Unconvertible::Invalid)
}

/// Converts the old messages with which fetched records begin, so that every reader finds a batch at its offset. Whatever
/// follows them stays as it is, and so does a message that cannot be converted.
pub(crate) fn upgrade(records: Bytes) -> Bytes {
    let (mut converted, mut at) = (Vec::new(), 0);
    while let Some((Ok(total_bytes), 0 | 1)) = batch::size_and_magic_at(&records, at)
        && let Some(Ok(batch)) = records.get(at..at + total_bytes).map(convert)
    {
        converted.extend_from_slice(&batch.bytes);
        at += total_bytes;
    }
    if at == 0 {
        return records;
    }
    converted.extend_from_slice(&records[at..]);
    converted.into()
}

#[cfg(test)]
mod tests {
    use bytes::BufMut as _;

    use super::*;
    use crate::record::compression::{Compressor, GZIP};
    use crate::record::records::{Records, decompress};
    use crate::record::split::{UnmirrorableBatch, split};

    fn entry(offset: i64, magic: u8, attributes: i16, timestamp_ms: i64, value: Option<&[u8]>) -> Vec<u8> {
        let mut message = vec![magic, attributes as u8];
        if magic == 1 {
            message.put_i64(timestamp_ms);
        }
        for field in [Some(&b"key"[..]), value] {
            message.put_i32(field.map_or(-1, |field| field.len() as i32));
            message.put_slice(field.unwrap_or_default());
        }
        let mut crc = flate2::Crc::new();
        crc.update(&message);
        let length = message.len() as i32 + 4;
        [&offset.to_be_bytes()[..], &length.to_be_bytes(), &crc.sum().to_be_bytes(), &message].concat()
    }

    /// Returns a wrapper at offset 14, in which compaction has left these two offsets.
    fn wrapper(magic: u8, attributes: i16, offsets: [i64; 2]) -> Vec<u8> {
        let inner =
            [entry(offsets[0], magic, 0, 70, Some(b"one")), entry(offsets[1], magic, 0, 60, None)].concat();
        let compressed = Compressor::new(GZIP).and_then(|mut gzip| gzip.compress(inner)).expect("compressed");
        entry(14, magic, GZIP | attributes, 90, Some(&compressed))
    }

    fn read(log: Vec<u8>) -> Vec<(i64, i64, Option<Vec<u8>>)> {
        let mut found = Vec::new();
        for batch in batch::all(&upgrade(log.into())) {
            let plain = decompress(&batch).expect("plain");
            for record in Records::new(&batch.header, &plain).expect("records").map(Result::unwrap) {
                assert_eq!(record.key, Some(&b"key"[..]));
                found.push((record.offset, record.timestamp_ms, record.value.map(<[u8]>::to_vec)));
            }
        }
        found
    }

    #[test]
    fn a_message_keeps_its_offset_timestamp_key_and_value() {
        let one = || Some(b"one".to_vec());
        let plain = [entry(3, 0, 0, 0, Some(b"one")), entry(7, 1, 0, 50, None)].concat();
        assert_eq!(read(plain), [(3, -1, one()), (7, 50, None)]);
        assert_eq!(read(wrapper(0, 0, [11, 14])), [(11, -1, one()), (14, -1, None)]);
        assert_eq!(read(wrapper(1, 0, [1, 4])), [(11, 70, one()), (14, 60, None)]);
        assert_eq!(read(wrapper(1, TIMESTAMP_TYPE_BIT, [1, 4])), [(11, 90, one()), (14, 90, None)]);
    }

    #[test]
    fn a_damaged_message_is_fetched_again_and_an_invalid_one_is_named() {
        let mut damaged = entry(1, 1, 0, 50, Some(b"two"));
        damaged[batch::LENGTH_OVERHEAD + 8] ^= 1;
        let stop = |second: Vec<u8>| {
            let found = split(&upgrade([entry(0, 1, 0, 50, None), second].concat().into()), 0, Vec::new());
            assert_eq!(found.pieces.len(), 1);
            found.unmirrorable
        };
        assert!(matches!(stop(damaged), Some(UnmirrorableBatch::Corrupt { offset: 1, .. })));
        assert!(matches!(
            stop(wrapper(0, 0, [14, 11])),
            Some(UnmirrorableBatch::Unreadable { offset: 1, .. })
        ));
    }
}
