//! Builds filler batches, whose records only occupy offsets. They use as few bytes and as little broker time
//! as possible.
//!
//! Every filler has the header [`GAP_KEY`]. Prefix fillers lie below a mirror's first record until they are
//! trimmed, and their header has a null value. Gap fillers stay in the log, and their header has an empty value.

use std::io::{Read, Write};
use std::sync::{LazyLock, OnceLock};

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

use crate::record::batch::{BatchHeader, RawBatch};
use crate::record::cleaner_filler::HOLE_KEY;
use crate::record::compression::{CODEC_MASK, GZIP, NONE};
use crate::record::filler_timestamp::EPOCH_MS;
use crate::record::records::{self, Record, Records, build_batch, put_record, put_varint};

/// The number of records in a full filler batch. The compressed batch takes well under 1 MB, so it is below the
/// smallest common `max.message.bytes` (1 MB). A broker validates it in a few dozen milliseconds.
pub const RECORDS_MAX: i32 = 200_000;

/// The number of records in a full batch of prefix fillers. A broker keeps an object for each record of the batch that
/// it validates, and fills a long prefix more slowly with larger batches (`cargo xtask bench fills`).
const PREFIX_RECORDS_MAX: i32 = 100_000;

/// An upper bound for the compressed size of a full batch.
const FULL_BYTES_MAX: usize = 900_000;

/// An upper bound for the uncompressed size of a prefix filler without a key. The next constant includes the
/// key.
const RECORD_BYTES_MAX: usize = 13 + GAP_KEY.len();
const KEYED_BYTES_MAX: usize = RECORD_BYTES_MAX + GAP_KEY.len();

/// The header key of every filler. In a compacted topic it is also the record key of every filler.
pub const GAP_KEY: &str = "__lockstep.filler";

/// An upper bound for the uncompressed size of a gap filler. Length, attributes and timestamp delta take 3
/// bytes, and the offset delta takes 5. The key and the header key take 18 each. The null value, the header
/// count and the empty header value take 3.
const GAP_RECORD_BYTES_MAX: usize = 47;

/// Gap filler batches up to this size are not compressed. Starting a codec on the client and on the broker
/// would cost more than it saves.
const UNCOMPRESSED_GAP_BYTES_MAX: usize = 1024;

/// Returns the number of prefix fillers that fit into a batch of `batch_bytes_max`, however well they
/// compress.
pub fn records_max(batch_bytes_max: usize, is_compacted: bool) -> i32 {
    records_that_fit(batch_bytes_max, if is_compacted { KEYED_BYTES_MAX } else { RECORD_BYTES_MAX })
        .min(PREFIX_RECORDS_MAX)
}

/// Works like [`records_max`], for gap fillers.
pub fn gap_records_max(batch_bytes_max: usize) -> i32 {
    records_that_fit(batch_bytes_max, GAP_RECORD_BYTES_MAX)
}

pub(super) fn records_that_fit(batch_bytes_max: usize, record_bytes_max: usize) -> i32 {
    if batch_bytes_max >= FULL_BYTES_MAX {
        return RECORDS_MAX;
    }
    // The batch header and the gzip overhead take up to 100 bytes.
    (batch_bytes_max.saturating_sub(100) / record_bytes_max).clamp(1, RECORDS_MAX as usize) as i32
}

/// Returns a batch of empty records without a header, as earlier versions wrote for a prefix. Nothing tells them from
/// a source's records, so tests use them as such.
pub fn filler_batch(base_offset: i64, count: i32, is_compacted: bool) -> RawBatch {
    build_batch(
        &header(base_offset, count, EPOCH_MS, GZIP),
        &gzip(&encode_fillers(count, 0, &body(is_compacted, 0))),
    )
}

/// Returns a batch of `count` prefix fillers at `base_offset`, in the same form as a fetched batch. In a
/// compacted topic the fillers have a key, because such a topic rejects records without one.
/// `prefix_timestamp` chooses the timestamp.
///
/// # Panics
/// Panics if `count` is not in 1..=[`RECORDS_MAX`].
pub fn prefix_filler_batch(base_offset: i64, count: i32, timestamp_ms: i64, is_compacted: bool) -> RawBatch {
    static FULL: [OnceLock<Vec<u8>>; 2] = [const { OnceLock::new() }; 2];
    let build = || gzip(&encode_fillers(count, 0, &prefix_body(is_compacted)));
    let header = header(base_offset, count, timestamp_ms, GZIP);
    match count {
        PREFIX_RECORDS_MAX => build_batch(&header, FULL[usize::from(is_compacted)].get_or_init(build)),
        _ => build_batch(&header, &build()),
    }
}

/// Returns a batch of `count` gap fillers at offset `from`, in the same form as a fetched batch. Each filler
/// has a null key, a null value and a header that distinguishes it from real records. A compacted topic
/// rejects records without a key, so it gets tombstones for one reserved key instead.
///
/// # Panics
/// Panics if `count` is not in 1..=[`RECORDS_MAX`].
pub fn gap_filler_batch(from: i64, count: i32, timestamp_ms: i64, is_compacted: bool) -> RawBatch {
    repeat_record(&header(from, count, timestamp_ms, NONE), &gap_body(is_compacted))
}

/// Returns a batch whose records all have this body and the header's max timestamp. A large batch is compressed.
pub(super) fn repeat_record(header: &BatchHeader, body: &[u8]) -> RawBatch {
    let encoded = encode_fillers(header.record_count, header.max_timestamp - header.base_timestamp, body);
    if encoded.len() <= UNCOMPRESSED_GAP_BYTES_MAX {
        return build_batch(header, &encoded);
    }
    build_batch(&BatchHeader { attributes: header.attributes | GZIP, ..*header }, &gzip(&encoded))
}

/// Returns true if the batch consists of gap fillers.
pub fn is_gap_filler(batch: &RawBatch) -> bool {
    let Ok(encoded) = records::decompress(batch) else { return false };
    let Ok(mut records) = Records::new(&batch.header, &encoded) else { return false };
    batch.header.record_count > 0
        && records.all(|record| record.is_ok_and(|it| is_filler(&it) && it.key.is_none_or(is_reserved_key)))
}

/// Returns true if these are the key, the value and the headers of a filler of `gap.fill=record`.
pub fn is_gap_body(body: &[u8]) -> bool {
    static BODIES: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| [false, true].map(gap_body));
    BODIES.iter().any(|filler| filler == body)
}

/// Returns true if the batch consists of prefix fillers. The header rules out nearly every other batch, and only the
/// first record is decompressed.
#[inline]
pub(super) fn is_prefix_filler(header: &BatchHeader, payload: &[u8]) -> bool {
    header.max_timestamp <= EPOCH_MS
        && header.attributes & CODEC_MASK == GZIP
        && starts_with_prefix_filler(payload)
}

fn starts_with_prefix_filler(payload: &[u8]) -> bool {
    // The length of a filler is a zigzag varint of one byte.
    let (mut decoder, mut length) = (GzDecoder::new(payload), [0]);
    if decoder.read_exact(&mut length).is_err() || length[0] >= 0x80 {
        return false;
    }
    let mut record = vec![0; usize::from(length[0] / 2)];
    decoder.read_exact(&mut record).is_ok()
        && [false, true].into_iter().any(|is_compacted| record.ends_with(&prefix_body(is_compacted)))
}

pub(super) fn is_reserved_key(key: &[u8]) -> bool {
    key == GAP_KEY.as_bytes() || key == HOLE_KEY.as_bytes()
}

/// Returns true if the record is a gap filler of any kind.
pub(super) fn is_filler(record: &Record<'_>) -> bool {
    record.value.is_none() && Iterator::eq(record.headers, [(GAP_KEY.as_bytes(), Some([].as_slice()))])
}

/// Encodes the key, the value and the headers of a gap filler.
pub(super) fn gap_body(is_compacted: bool) -> Vec<u8> {
    let mut body = body(is_compacted, 1);
    put_text(&mut body, GAP_KEY);
    put_text(&mut body, "");
    body
}

/// Encodes the key, the value and the headers of a prefix filler.
fn prefix_body(is_compacted: bool) -> Vec<u8> {
    let mut body = body(is_compacted, 1);
    put_text(&mut body, GAP_KEY);
    put_varint(&mut body, -1);
    body
}

/// Encodes the key, the null value and the header count of a filler. The key is null unless the topic is
/// compacted.
fn body(is_compacted: bool, headers: i64) -> Vec<u8> {
    let mut body = Vec::with_capacity(GAP_RECORD_BYTES_MAX);
    if is_compacted {
        put_text(&mut body, GAP_KEY)
    } else {
        put_varint(&mut body, -1)
    }
    put_varint(&mut body, -1);
    put_varint(&mut body, headers);
    body
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as i64);
    out.extend_from_slice(text.as_bytes());
}

fn encode_fillers(count: i32, timestamp_delta: i64, body: &[u8]) -> Vec<u8> {
    assert!((1..=RECORDS_MAX).contains(&count), "{count} fillers in one batch");
    let mut encoded = Vec::with_capacity(count as usize * (body.len() + 8));
    for delta in 0..count {
        put_record(&mut encoded, 0, timestamp_delta, delta, body);
    }
    encoded
}

fn gzip(encoded: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(encoded).expect("writing to memory");
    encoder.finish().expect("writing to memory")
}

pub(super) fn header(base_offset: i64, count: i32, timestamp_ms: i64, codec: i16) -> BatchHeader {
    BatchHeader {
        base_offset,
        attributes: codec,
        last_offset_delta: count - 1,
        base_timestamp: timestamp_ms,
        max_timestamp: timestamp_ms,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: count,
        crc: 0,
        leader_epoch: -1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::records::tests::{TestRecord, decode_independently};

    #[test]
    fn a_full_filler_batch_fits_the_smallest_common_message_limit() {
        for is_compacted in [false, true] {
            let full = prefix_filler_batch(7_000_000_000, PREFIX_RECORDS_MAX, EPOCH_MS, is_compacted);
            assert!(full.size_bytes() < FULL_BYTES_MAX, "{} bytes", full.size_bytes());
            assert_eq!(full.header.base_offset, 7_000_000_000);
            assert_eq!(full.header.next_offset(), 7_000_000_000 + i64::from(PREFIX_RECORDS_MAX));
            assert_eq!(full.header.record_count, PREFIX_RECORDS_MAX);
        }
    }

    #[test]
    fn a_topic_with_a_small_message_limit_is_filled_in_batches_that_fit() {
        for is_compacted in [false, true] {
            for limit in [200, 1_000, 50_000, 899_999, 900_000, 1_048_588] {
                let batch =
                    prefix_filler_batch(1 << 40, records_max(limit, is_compacted), EPOCH_MS, is_compacted);
                assert!(batch.size_bytes() <= limit, "{} bytes of {limit}", batch.size_bytes());
            }
        }
        assert_eq!((records_max(0, false), records_max(1_048_588, false)), (1, PREFIX_RECORDS_MAX));
    }

    #[test]
    fn one_filler_is_a_batch_too() {
        let one = prefix_filler_batch(3, 1, EPOCH_MS, false);
        assert_eq!((one.header.base_offset, one.header.next_offset(), one.header.record_count), (3, 4, 1));
    }

    #[test]
    fn gap_fillers_have_the_filler_header() {
        for (is_compacted, count) in [(false, 1), (true, 1), (false, 3_000), (true, 3_000)] {
            let batch = gap_filler_batch(1 << 40, count, 1_700_000_000_000, is_compacted);
            assert_eq!(batch.header.attributes, if count == 1 { NONE } else { GZIP });
            let key = is_compacted.then(|| b"__lockstep.filler".to_vec());
            let headers = vec![("__lockstep.filler".to_owned(), Some(Vec::new()))];
            let expected = (0..i64::from(count)).map(|i| TestRecord {
                offset: (1 << 40) + i,
                timestamp_ms: 1_700_000_000_000,
                key: key.clone(),
                value: None,
                headers: headers.clone(),
            });
            assert_eq!(decode_independently(&batch), expected.collect::<Vec<_>>());
            let times = (batch.header.base_timestamp, batch.header.max_timestamp);
            assert_eq!(times, (1_700_000_000_000, 1_700_000_000_000));
        }
    }

    #[test]
    fn prefix_fillers_have_the_filler_header_and_differ_from_gap_fillers() {
        for is_compacted in [false, true] {
            let key = is_compacted.then(|| b"__lockstep.filler".to_vec());
            let filler = TestRecord {
                key,
                headers: vec![("__lockstep.filler".to_owned(), None)],
                ..TestRecord::default()
            };
            let expected: Vec<_> = (7..10).map(|offset| TestRecord { offset, ..filler.clone() }).collect();
            let prefix = prefix_filler_batch(7, 3, EPOCH_MS, is_compacted);
            assert_eq!(decode_independently(&prefix), expected);
            let batches =
                [prefix, gap_filler_batch(7, 3_000, -1, is_compacted), filler_batch(7, 3, is_compacted)];
            assert_eq!(
                batches.map(|batch| is_prefix_filler(&batch.header, &batch.payload())),
                [true, false, false]
            );
        }
    }

    #[test]
    fn gap_records_max_fillers_fit_the_limit() {
        for is_compacted in [false, true] {
            for limit in [200, 1_000, 1_200, 50_000, 899_999, 900_000, 1_048_588] {
                let batch = gap_filler_batch(1 << 40, gap_records_max(limit), i64::MAX, is_compacted);
                assert!(batch.size_bytes() <= limit, "{} bytes of {limit}", batch.size_bytes());
            }
        }
        assert_eq!((gap_records_max(0), gap_records_max(1_048_588)), (1, RECORDS_MAX));
        // The longest possible filler must fit its bound without compression.
        let mut longest = Vec::new();
        put_record(&mut longest, 0, 0, RECORDS_MAX - 1, &gap_body(true));
        assert!(longest.len() <= GAP_RECORD_BYTES_MAX, "{} bytes", longest.len());
    }
}
