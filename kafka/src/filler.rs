//! Filler batches: records that only take up offsets, in as few bytes and as little broker time
//! as possible. Those below a mirror's log start are cut off before any consumer reads; those in a
//! gap stay, and say by a header what they are.

use std::io::Write;
use std::sync::OnceLock;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::batch::{BatchHeader, RawBatch};
use crate::compression::{GZIP, NONE};
use crate::filler_age::EPOCH_MS;
use crate::records::{self, Record, Records, put_record, put_varint, seal};

/// Records in a full filler batch. Compressed it takes about 0.4 MB: below the smallest
/// `max.message.bytes` in common use (1 MB), and brokers check one in a few dozen milliseconds.
pub const RECORDS_MAX: i32 = 200_000;

/// No full batch is larger, compressed.
const FULL_BYTES_MAX: usize = 900_000;

/// Of one filler record before compression; with a key.
const RECORD_BYTES_MAX: usize = 11;
const KEYED_BYTES_MAX: usize = RECORD_BYTES_MAX + GAP_KEY.len();

/// The header's key in every filler of a gap, and in compacted topics every filler's key.
pub const GAP_KEY: &str = "__lockstep.filler";

/// Of one filler record in a gap before compression: length, attributes and timestamp delta 3, offset
/// delta 5, key and header key 18 each, no value, header count and empty header value 3.
const GAP_RECORD_BYTES_MAX: usize = 47;

/// The smallest gap fillers aren't worth a compressor's start, at either end.
const PLAIN_BYTES_MAX: usize = 1024;

/// How many fillers fit into a batch of `batch_bytes_max`, whatever compression makes of them.
pub fn records_max(batch_bytes_max: usize, is_compacted: bool) -> i32 {
    fitting(batch_bytes_max, if is_compacted { KEYED_BYTES_MAX } else { RECORD_BYTES_MAX })
}

/// As [`records_max`], of fillers in a gap.
pub fn gap_records_max(batch_bytes_max: usize) -> i32 {
    fitting(batch_bytes_max, GAP_RECORD_BYTES_MAX)
}

fn fitting(batch_bytes_max: usize, record_bytes_max: usize) -> i32 {
    if batch_bytes_max >= FULL_BYTES_MAX {
        return RECORDS_MAX;
    }
    // 100 bytes for the batch header and what gzip adds.
    (batch_bytes_max.saturating_sub(100) / record_bytes_max).clamp(1, RECORDS_MAX as usize) as i32
}

/// Returns [`prefix_filler_batch`] with the timestamp [`EPOCH_MS`].
pub fn filler_batch(base_offset: i64, count: i32, is_compacted: bool) -> RawBatch {
    prefix_filler_batch(base_offset, count, EPOCH_MS, is_compacted)
}

/// A batch of `count` fillers at `base_offset`, as a source would have sent it. A compacted topic takes no record
/// without a key. [`crate::filler_age::prefix_timestamp`] chooses the timestamp.
///
/// # Panics
/// When `count` isn't in 1..=[`RECORDS_MAX`].
pub fn prefix_filler_batch(base_offset: i64, count: i32, timestamp_ms: i64, is_compacted: bool) -> RawBatch {
    static FULL: [OnceLock<Vec<u8>>; 2] = [const { OnceLock::new() }; 2];
    let build = || compressed(&plain(count, &body(is_compacted, 0)));
    let header = header(base_offset, count, timestamp_ms, GZIP);
    match count {
        RECORDS_MAX => seal(&header, FULL[usize::from(is_compacted)].get_or_init(build)),
        _ => seal(&header, &build()),
    }
}

/// A batch of `count` fillers that stay, from offset `from` on, as a source would have sent it: null
/// key and value, and a header that tells them from records. A compacted topic takes no record without
/// a key, so it gets tombstones of one reserved key.
///
/// # Panics
/// When `count` isn't in 1..=[`RECORDS_MAX`].
pub fn gap_filler_batch(from: i64, count: i32, timestamp_ms: i64, is_compacted: bool) -> RawBatch {
    let plain = plain(count, &gap_body(is_compacted));
    if plain.len() <= PLAIN_BYTES_MAX {
        return seal(&header(from, count, timestamp_ms, NONE), &plain);
    }
    seal(&header(from, count, timestamp_ms, GZIP), &compressed(&plain))
}

/// Whether the batch holds such fillers, and nothing else: nobody mixes them with records.
pub fn is_gap_filler(batch: &RawBatch) -> bool {
    let Ok(plain) = records::plain(batch) else { return false };
    let Ok(mut records) = Records::new(&batch.header, &plain) else { return false };
    let is_filler = |record: &Record<'_>| {
        record.value.is_none() && Iterator::eq(record.headers, [(GAP_KEY.as_bytes(), Some([].as_slice()))])
    };
    records.next().is_some_and(|first| first.is_ok_and(|first| is_filler(&first)))
}

/// Key, value and headers.
fn gap_body(is_compacted: bool) -> Vec<u8> {
    let mut body = body(is_compacted, 1);
    put_text(&mut body, GAP_KEY);
    put_text(&mut body, "");
    body
}

/// The key where there must be one, no value, and how many headers follow.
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

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as i64);
    out.extend_from_slice(text.as_bytes());
}

fn plain(count: i32, body: &[u8]) -> Vec<u8> {
    assert!((1..=RECORDS_MAX).contains(&count), "{count} fillers in one batch");
    let mut plain = Vec::with_capacity(count as usize * (body.len() + 8));
    for delta in 0..count {
        put_record(&mut plain, 0, 0, delta, body);
    }
    plain
}

fn compressed(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).expect("writing to memory");
    encoder.finish().expect("writing to memory")
}

fn header(base_offset: i64, count: i32, timestamp_ms: i64, codec: i16) -> BatchHeader {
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
    use crate::records::tests::{Told, witnessed};

    #[test]
    fn a_full_filler_batch_fits_the_smallest_common_message_limit() {
        for is_compacted in [false, true] {
            let full = filler_batch(7_000_000_000, RECORDS_MAX, is_compacted);
            assert!(full.size_bytes() < FULL_BYTES_MAX, "{} bytes", full.size_bytes());
            assert_eq!(full.header.base_offset, 7_000_000_000);
            assert_eq!(full.header.next_offset(), 7_000_000_000 + i64::from(RECORDS_MAX));
            assert_eq!(full.header.record_count, RECORDS_MAX);
        }
    }

    #[test]
    fn a_topic_with_a_small_message_limit_is_filled_in_batches_that_fit() {
        for is_compacted in [false, true] {
            for limit in [200, 1_000, 50_000, 899_999, 900_000, 1_048_588] {
                let batch = filler_batch(1 << 40, records_max(limit, is_compacted), is_compacted);
                assert!(batch.size_bytes() <= limit, "{} bytes of {limit}", batch.size_bytes());
            }
        }
        assert_eq!((records_max(0, false), records_max(1_048_588, false)), (1, RECORDS_MAX));
    }

    #[test]
    fn one_filler_is_a_batch_too() {
        let one = filler_batch(3, 1, false);
        assert_eq!((one.header.base_offset, one.header.next_offset(), one.header.record_count), (3, 4, 1));
    }

    #[test]
    fn fillers_of_a_gap_say_what_they_are() {
        for (is_compacted, count) in [(false, 1), (true, 1), (false, 3_000), (true, 3_000)] {
            let batch = gap_filler_batch(1 << 40, count, 1_700_000_000_000, is_compacted);
            assert_eq!(batch.header.attributes, if count == 1 { NONE } else { GZIP });
            let key = is_compacted.then(|| b"__lockstep.filler".to_vec());
            let headers = vec![("__lockstep.filler".to_owned(), Some(Vec::new()))];
            let expected = (0..i64::from(count)).map(|i| Told {
                offset: (1 << 40) + i,
                timestamp_ms: 1_700_000_000_000,
                key: key.clone(),
                value: None,
                headers: headers.clone(),
            });
            assert_eq!(witnessed(&batch), expected.collect::<Vec<_>>());
            let times = (batch.header.base_timestamp, batch.header.max_timestamp);
            assert_eq!(times, (1_700_000_000_000, 1_700_000_000_000));
        }
    }

    #[test]
    fn fillers_below_the_log_start_are_empty_but_for_the_key_that_a_compacted_topic_asks_for() {
        for is_compacted in [false, true] {
            let key = is_compacted.then(|| b"__lockstep.filler".to_vec());
            let expected = (7..10).map(|offset| Told { offset, key: key.clone(), ..Told::default() });
            assert_eq!(witnessed(&filler_batch(7, 3, is_compacted)), expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn fillers_of_a_gap_fit_as_many_as_are_said_to() {
        for is_compacted in [false, true] {
            for limit in [200, 1_000, 1_200, 50_000, 899_999, 900_000, 1_048_588] {
                let batch = gap_filler_batch(1 << 40, gap_records_max(limit), i64::MAX, is_compacted);
                assert!(batch.size_bytes() <= limit, "{} bytes of {limit}", batch.size_bytes());
            }
        }
        assert_eq!((gap_records_max(0), gap_records_max(1_048_588)), (1, RECORDS_MAX));
        // Without compression, the longest filler.
        let mut longest = Vec::new();
        put_record(&mut longest, 0, 0, RECORDS_MAX - 1, &gap_body(true));
        assert!(longest.len() <= GAP_RECORD_BYTES_MAX, "{} bytes", longest.len());
    }
}
