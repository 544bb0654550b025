//! Tests of the record parser, and helpers for other tests. The helpers encode and decode records
//! independently of the product's code.

use std::io::{Read, Write};

use kafka_protocol::records::{self, Compression, RecordBatchDecoder};
use proptest::prelude::*;

use super::*;

/// A record in a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TestRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

pub const LOG_APPEND_TIME: i16 = 0x08;
pub const TRANSACTIONAL: i16 = 0x10;
pub const CONTROL: i16 = 0x20;
pub const DELETE_HORIZON: i16 = 0x40;

/// The header fields of a test batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchSpec {
    pub base_offset: i64,
    pub last_offset: i64,
    pub attributes: i16,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
}

/// Builds a batch as a source would store it, using the test's own encoder.
pub fn source_batch_of(spec: BatchSpec, records: &[TestRecord]) -> RawBatch {
    let plain: Vec<u8> = records.iter().flat_map(|record| encoded(spec, record)).collect();
    batch_with_payload(spec, records.len() as i32, &compress_payload(spec.attributes & 7, plain))
}

/// Builds a batch with an arbitrary payload.
pub fn batch_with_payload(spec: BatchSpec, record_count: i32, payload: &[u8]) -> RawBatch {
    let header = BatchHeader {
        base_offset: spec.base_offset,
        attributes: spec.attributes,
        last_offset_delta: (spec.last_offset - spec.base_offset) as i32,
        base_timestamp: spec.base_timestamp,
        max_timestamp: spec.max_timestamp,
        producer_id: 77,
        producer_epoch: 3,
        base_sequence: 40,
        record_count,
        crc: 0,
        leader_epoch: 9,
    };
    build_batch(&header, payload)
}

fn encoded(spec: BatchSpec, record: &TestRecord) -> Vec<u8> {
    let mut body = vec![0];
    body.extend(encode_varint(record.timestamp_ms.wrapping_sub(spec.base_timestamp)));
    body.extend(encode_varint(record.offset - spec.base_offset));
    body.extend(length_prefixed(record.key.as_deref()));
    body.extend(length_prefixed(record.value.as_deref()));
    body.extend(encode_varint(record.headers.len() as i64));
    for (key, value) in &record.headers {
        body.extend(length_prefixed(Some(key.as_bytes())));
        body.extend(length_prefixed(value.as_deref()));
    }
    length_prefixed(Some(&body))
}

fn length_prefixed(bytes: Option<&[u8]>) -> Vec<u8> {
    let mut out = encode_varint(bytes.map_or(-1, |b| b.len() as i64));
    out.extend(bytes.unwrap_or_default());
    out
}

pub fn encode_varint(value: i64) -> Vec<u8> {
    let mut left = if value < 0 { !value as u64 * 2 + 1 } else { value as u64 * 2 };
    let mut out = Vec::new();
    loop {
        let low = (left % 128) as u8;
        left /= 128;
        if left == 0 {
            out.push(low);
            return out;
        }
        out.push(low + 128);
    }
}

/// Compresses like other producers do. Snappy is unframed as in librdkafka, and zstd comes from a different
/// implementation.
fn compress_payload(codec: i16, plain: Vec<u8>) -> Vec<u8> {
    match codec {
        1 => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(&plain).expect("gzip");
            encoder.finish().expect("gzip")
        }
        2 => snap::raw::Encoder::new().compress_vec(&plain).expect("snappy"),
        3 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(&plain).expect("lz4");
            encoder.finish().expect("lz4")
        }
        4 => ruzstd::encoding::compress_to_vec(&plain[..], ruzstd::encoding::CompressionLevel::Fastest),
        _ => plain,
    }
}

/// Decodes the batch with an independent library, in the form in which it would be produced. The records keep
/// the batch's offsets.
pub fn decode_independently(batch: &RawBatch) -> Vec<TestRecord> {
    let out = batch.rewrite_header(5, 1, 900);
    let mut wire = Bytes::from([out.head, out.payload].concat());
    let set = match batch.header.attributes & 7 {
        // The library's own LZ4 support would add a second C build.
        3 => RecordBatchDecoder::decode_with_custom_compression(&mut wire, Some(lz4)),
        _ => RecordBatchDecoder::decode(&mut wire),
    };
    let set = set.expect("readable");
    assert_eq!(set.compression as i16, batch.header.attributes & 7, "the codec");
    let records = set.records.into_iter().enumerate().map(|(i, record)| {
        let i = i as i64;
        assert_eq!((record.offset, record.sequence, record.producer_id), (i, 900 + i as i32, 5), "numbered");
        assert_eq!(record.timestamp_type, records::TimestampType::Creation);
        assert!(!record.transactional && !record.delete_horizon);
        let headers =
            record.headers.into_iter().map(|(key, value)| (key.to_string(), value.map(|v| v.to_vec())));
        TestRecord {
            offset: batch.header.base_offset + i,
            timestamp_ms: record.timestamp,
            key: record.key.map(|k| k.to_vec()),
            value: record.value.map(|v| v.to_vec()),
            headers: headers.collect(),
        }
    });
    records.collect()
}

fn lz4(compressed: &mut Bytes, _: Compression) -> anyhow::Result<Bytes> {
    let mut plain = Vec::new();
    lz4_flex::frame::FrameDecoder::new(&compressed[..]).read_to_end(&mut plain)?;
    Ok(plain.into())
}

/// Generates an arbitrary record with offset 0. The header keys are distinct, because the independent library
/// keeps only one header per key.
pub fn any_record(timestamps: std::ops::Range<i64>) -> impl Strategy<Value = TestRecord> {
    let bytes = || prop::option::of(prop::collection::vec(any::<u8>(), 0..70));
    let headers = prop::collection::vec(bytes(), 0..4);
    (timestamps, bytes(), bytes(), headers).prop_map(|(timestamp_ms, key, value, headers)| {
        let headers = headers.into_iter().enumerate().map(|(i, value)| (format!("h{i}"), value));
        TestRecord { offset: 0, timestamp_ms, key, value, headers: headers.collect() }
    })
}

const DEFAULT_SPEC: BatchSpec = BatchSpec {
    base_offset: 100,
    last_offset: 104,
    attributes: 0,
    base_timestamp: 1_000,
    max_timestamp: 1_009,
};

fn read(spec: BatchSpec, record_count: i32, plain: &[u8]) -> Result<usize, String> {
    let batch = batch_with_payload(spec, record_count, plain);
    Records::new(&batch.header, plain)?.try_fold(0, |count, record| record.map(|_| count + 1))
}

/// Concatenates the parts into a record with a length prefix.
fn record(parts: &[&[u8]]) -> Vec<u8> {
    length_prefixed(Some(&parts.concat()))
}

#[test]
fn records_are_read_as_they_were_written() {
    let test_record = |offset, headers| TestRecord {
        offset,
        timestamp_ms: 1_000 + offset - 103,
        key: Some(b"k".to_vec()),
        value: None,
        headers,
    };
    let twice = vec![("h".into(), None), ("h".into(), Some(b"v".to_vec())), ("h".into(), Some(Vec::new()))];
    let batch = source_batch_of(DEFAULT_SPEC, &[test_record(101, Vec::new()), test_record(104, twice)]);
    let plain = decompress(&batch).expect("plain");
    let records: Vec<_> =
        Records::new(&batch.header, &plain).expect("a header").map(|r| r.expect("read")).collect();
    let [first, last] = &records[..] else { panic!("two records: {records:?}") };
    assert_eq!((first.offset, first.timestamp_ms, first.key, first.value), (101, 998, Some(&b"k"[..]), None));
    assert_eq!((last.offset, last.timestamp_ms, first.headers.count()), (104, 1_001, 0));
    let headers: Vec<_> = last.headers.collect();
    assert_eq!(headers, [(&b"h"[..], None), (b"h", Some(&b"v"[..])), (b"h", Some(b""))]);
}

#[test]
fn varints_round_trip_at_every_length() {
    let edges = (0..63).flat_map(|bit| [1i64 << bit, (1i64 << bit) - 1]).chain([i64::MAX]);
    for value in edges.flat_map(|edge| [edge, -edge, -edge - 1]) {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, value);
        assert_eq!((&bytes, bytes.len()), (&encode_varint(value), varint_bytes(value)), "{value}");
        assert_eq!(Reader(&bytes).varlong(), Ok(value));
        if let Ok(value) = i32::try_from(value) {
            assert_eq!(Reader(&bytes).varint(), Ok(value));
        }
    }
    assert_eq!(Reader(&[0xff, 0xff, 0xff, 0xff, 0x0f]).varint(), Ok(i32::MIN));
    assert_eq!(Reader(&[0x80, 0x80, 0x80, 0x80, 0x80, 0]).varint(), Err("a varint is too long"));
    assert_eq!(Reader(&[0x80; 11]).varlong(), Err("a varint is too long"));
    assert_eq!(Reader(&[0x80]).varlong(), Err(TRUNCATED));
}

#[test]
fn invalid_lengths_are_errors_that_name_the_offset() {
    let huge = encode_varint(i64::from(i32::MAX));
    let whole = record(&[&[0, 0, 0, 1, 1, 0]]);
    assert_eq!(read(DEFAULT_SPEC, 1, &whole), Ok(1));
    let assert_rejected = |record_count, bytes: &[u8], reason: &str| {
        let expected = format!("invalid record at or after offset 100: {reason}");
        assert_eq!(read(DEFAULT_SPEC, record_count, bytes), Err(expected));
    };
    assert_rejected(1, &[], TRUNCATED);
    assert_rejected(1, &[1], "a negative record length");
    assert_rejected(1, &huge, TRUNCATED);
    assert_rejected(1, &record(&[&[0, 0, 0], &huge]), TRUNCATED);
    assert_rejected(1, &record(&[&[0, 0, 0, 1], &huge]), TRUNCATED);
    assert_rejected(1, &record(&[&[0, 0, 0, 1, 1], &huge]), TRUNCATED);
    assert_rejected(1, &record(&[&[0, 0, 0, 1, 1, 1]]), "a negative header count");
    assert_rejected(1, &record(&[&[0, 0, 0, 1, 1, 2, 1, 1]]), "a header without a key");
    assert_rejected(1, &record(&[&[0, 0, 0, 1, 1, 2, 2, b'h'], &huge]), TRUNCATED);
    assert_rejected(1, &record(&[&[0, 0, 0, 1, 1, 0, 0]]), "trailing bytes after the last header");
    assert_rejected(0, &whole, "trailing bytes after the last record");
    let second = |offset_delta: u8| [whole.clone(), record(&[&[0, 0, offset_delta << 1, 1, 1, 0]])].concat();
    let order = |at| {
        Err(format!(
            "invalid record at or after offset {at}: the offset is out of order or beyond the last offset \
             of the batch"
        ))
    };
    assert_eq!(read(DEFAULT_SPEC, 2, &second(4)), Ok(2));
    assert_eq!(read(DEFAULT_SPEC, 2, &second(5)), order(101));
    assert_eq!(read(DEFAULT_SPEC, 2, &second(0)), order(101));
    assert_eq!(read(DEFAULT_SPEC, 1, &record(&[&[0, 0, 1, 1, 1, 0]])), order(100));
    // A repeated offset is also detected at the highest possible delta.
    let last = [&record(&[&[0, 0], &encode_varint(i64::from(i32::MAX)), &[1, 1, 0]])[..]; 2].concat();
    let spec = BatchSpec { last_offset: 100 + i64::from(i32::MAX), ..DEFAULT_SPEC };
    assert!(read(spec, 2, &last).is_err());
    let trailing =
        Err("invalid record at or after offset 101: trailing bytes after the last record".to_owned());
    assert_eq!(read(DEFAULT_SPEC, 1, &second(1)), trailing);
    assert_eq!(
        read(DEFAULT_SPEC, 2, &whole),
        Err(format!("invalid record at or after offset 101: {TRUNCATED}"))
    );
}

#[test]
fn an_error_ends_the_records() {
    let header = batch_with_payload(DEFAULT_SPEC, i32::MAX, &[]).header;
    let mut records = Records::new(&header, &[1, 1, 1]).expect("a header");
    assert!(records.next().is_some_and(|r| r.is_err()));
    assert!(records.next().is_none());
}

#[test]
fn an_inconsistent_header_is_an_error() {
    let header = batch_with_payload(DEFAULT_SPEC, 1, &[]).header;
    for header in [
        BatchHeader { base_offset: -1, ..header },
        BatchHeader { base_offset: i64::MAX - 4, ..header },
        BatchHeader { last_offset_delta: -1, ..header },
        BatchHeader { record_count: -1, ..header },
    ] {
        assert!(Records::new(&header, &[]).is_err(), "{header:?}");
    }
    assert!(Records::new(&BatchHeader { base_offset: i64::MAX - 5, ..header }, &[]).is_ok());
}

/// The Java client treats any negative length as null.
#[test]
fn a_length_below_minus_one_is_null_too() {
    let plain = record(&[&[0, 0, 0, 3, 5, 2, 2, b'h', 7]]);
    let header = batch_with_payload(DEFAULT_SPEC, 1, &plain).header;
    let record = Records::new(&header, &plain).expect("a header").next().expect("a record").expect("read");
    assert_eq!((record.key, record.value), (None, None));
    assert_eq!(record.headers.collect::<Vec<_>>(), [(&b"h"[..], None)]);
}
