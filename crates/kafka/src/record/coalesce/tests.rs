use proptest::prelude::*;
use tokio::time::Instant;

use super::*;
use crate::record::records::tests::{
    BatchSpec, CONTROL, DELETE_HORIZON, LOG_APPEND_TIME, TRANSACTIONAL, TestRecord, any_record,
    batch_with_payload, decode_independently, source_batch_of,
};

const BYTES_MAX: usize = 512 * 1024;

fn batch_spec(base_offset: i64, records: usize, attributes: i16, time: i64) -> BatchSpec {
    let last_offset = base_offset + records as i64 - 1;
    BatchSpec { base_offset, last_offset, attributes, base_timestamp: time, max_timestamp: time + 9 }
}

/// Returns records at these offsets, with timestamps in the ten milliseconds from `time` on.
fn sample_records(offsets: std::ops::Range<i64>, time: i64) -> Vec<TestRecord> {
    let record = |offset| TestRecord {
        offset,
        timestamp_ms: time + (offset - 7) % 10,
        key: (offset % 3 > 0).then(|| format!("key {offset}").into_bytes()),
        value: (offset % 5 > 0).then(|| vec![b'v'; (offset * 31 % 200) as usize]),
        headers: vec![("null".into(), None), ("full".into(), Some(vec![offset as u8]))],
    };
    offsets.map(record).collect()
}

fn batch(offsets: std::ops::Range<i64>, attributes: i16, time: i64) -> RawBatch {
    let records = sample_records(offsets.clone(), time);
    source_batch_of(batch_spec(offsets.start, records.len(), attributes, time), &records)
}

fn adjacent(batches: Vec<RawBatch>, bytes_max: usize) -> AdjacentBatches {
    let mut batches = batches.into_iter();
    let mut batch_run = AdjacentBatches::new(batches.next().expect("one"));
    assert!(
        batches.all(|batch| batch_run.try_push(batch, bytes_max).is_none()),
        "the batches cannot be coalesced"
    );
    batch_run
}

#[test]
fn adjacent_batches_coalesce_into_one_with_the_same_records() {
    for codec in 0..5 {
        let parts = [(7..12, 5_000), (12..13, 4_000), (13..300, 9_000_000)];
        let parts = if codec == 0 { &parts[..] } else { &parts[..2] };
        let build = |(offsets, time): &(std::ops::Range<i64>, i64)| batch(offsets.clone(), codec, *time);
        let batch_run = adjacent(parts.iter().map(build).collect(), BYTES_MAX);
        let one = batch_run.coalesce().expect("joined");
        let expected: Vec<TestRecord> =
            parts.iter().flat_map(|(offsets, time)| sample_records(offsets.clone(), *time)).collect();
        assert_eq!(decode_independently(&one), expected, "codec {codec}");
        let (header, first) = (one.header, batch_run.first().header);
        assert_eq!((header.base_offset, header.next_offset()), (7, parts.last().expect("some").0.end));
        let newest = parts.iter().map(|part| build(part).header.max_timestamp).max();
        assert_eq!((header.base_timestamp, Some(header.max_timestamp)), (5_000, newest));
        assert_eq!(header.leader_epoch, first.leader_epoch);
        if codec == 0 {
            assert!(
                one.payload().starts_with(&batch_run.first().payload()),
                "the bytes of the first batch are unchanged"
            );
        }
    }
}

#[test]
fn incompatible_batches_are_not_coalesced() {
    let first = || AdjacentBatches::new(batch(7..12, 0, 5_000));
    let rejects =
        |batch_run: &mut AdjacentBatches, next: RawBatch| batch_run.try_push(next, BYTES_MAX).is_some();
    assert!(!rejects(&mut first(), batch(12..14, 0, 5_000)));
    assert!(rejects(&mut first(), batch(13..14, 0, 5_000)), "after a gap");
    assert!(rejects(&mut first(), batch(11..14, 0, 5_000)), "overlapping");
    let mut elected = batch(12..14, 0, 5_000);
    elected.header.leader_epoch += 1;
    assert!(rejects(&mut first(), elected), "another leader epoch");
    assert!(rejects(&mut first(), batch(12..14, 4, 5_000)), "another codec");
    for kind in [LOG_APPEND_TIME, TRANSACTIONAL, CONTROL, DELETE_HORIZON] {
        let mut neighbours = AdjacentBatches::new(batch(7..12, kind, 5_000));
        assert!(rejects(&mut neighbours, batch(12..14, kind, 5_000)), "attributes {kind}");
    }
    let mut far = batch(12..14, 0, 5_000);
    far.header.last_offset_delta = i32::MAX;
    assert!(rejects(&mut first(), far), "more offsets than a batch can have");
}

#[test]
fn only_small_compressed_batches_are_coalesced() {
    let build = |offset: i64, bytes: usize| {
        let noise = (0..bytes as u64).map(|i| (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8).collect();
        let record = TestRecord { offset, value: Some(noise), ..TestRecord::default() };
        source_batch_of(batch_spec(offset, 1, 4, 0), &[record])
    };
    assert!(AdjacentBatches::new(build(7, 1_000)).try_push(build(8, 1_000), BYTES_MAX).is_none());
    assert!(AdjacentBatches::new(build(7, 1_000)).try_push(build(8, 9_000), BYTES_MAX).is_some());
    assert!(AdjacentBatches::new(build(7, 9_000)).try_push(build(8, 1_000), BYTES_MAX).is_some());
}

/// The destination would store a wrongly encoded record without noticing.
#[test]
fn verification_detects_changed_records() {
    let whole = || sample_records(11..12, 5_000);
    let encode = |records: &[TestRecord]| source_batch_of(batch_spec(7, 7, 0, 5_000), records);
    let original = encode(&whole());
    let mut records =
        Records::new(&original.header, &original.bytes[HEADER_BYTES..]).unwrap().unparsed_records();
    let record = records.next().unwrap().unwrap();
    let check = |records: &[TestRecord]| {
        crate::record::records::check_encoding(&encode(records).payload(), &original.header, &record)
    };
    assert_eq!(check(&whole()), Ok(()));
    for change in [
        (|record| record.timestamp_ms += 1) as fn(&mut TestRecord),
        |record| record.offset += 1,
        |record| record.key = None,
        |record| record.value = Some(Vec::new()),
        |record| record.headers.truncate(1),
    ] {
        let mut records = whole();
        change(&mut records[0]);
        assert_eq!(check(&records).unwrap_err(), "the record at offset 11 differs after encoding");
    }
    assert!(check(&[]).is_err() && check(&sample_records(11..13, 5_000)).is_err());
    assert!(
        append(&mut Vec::new(), &original.header, &original.header, &original.payload()).is_err(),
        "it has holes"
    );
}

/// A batch with wrong offset deltas is sent unchanged, and the broker decides whether to accept it.
#[test]
fn a_batch_with_wrong_offset_deltas_is_not_coalesced() {
    let wrong = batch_with_payload(
        batch_spec(12, 2, 0, 5_000),
        2,
        &[batch(12..13, 0, 5_000).payload(), batch(12..13, 0, 5_000).payload()].concat(),
    );
    let batch_run = adjacent(vec![batch(7..12, 0, 5_000), wrong], BYTES_MAX);
    assert!(batch_run.coalesce().is_err());
    let separate: Vec<i64> = batch_run.into_batches().map(|batch| batch.header.base_offset).collect();
    assert_eq!(separate, [7, 12]);
}

#[test]
fn a_batch_that_decompresses_beyond_the_limit_is_not_coalesced() {
    let bomb = |offset| {
        let record = TestRecord { offset, value: Some(vec![0; 1 << 20]), ..TestRecord::default() };
        source_batch_of(batch_spec(offset, 1, 4, 0), &[record])
    };
    let batch_run = adjacent(vec![bomb(7), bomb(8)], BYTES_MAX);
    assert!(batch_run.coalesce().expect_err("too large").contains("uncompressed"));
}

type Parts = Vec<(Vec<TestRecord>, i64)>;

fn any_parts() -> impl Strategy<Value = Parts> {
    let part = (prop::collection::vec(any_record(-1..1 << 45), 1..12), 0i64..1 << 45);
    prop::collection::vec(part, 2..8)
}

proptest! {
    #[test]
    fn coalescing_keeps_all_records_and_respects_the_size_bound(
        mut parts in any_parts(),
        base_offset in 0i64..1 << 60,
        codec in 0i16..5,
    ) {
        let mut next = base_offset;
        let mut batches = Vec::new();
        for (records, time) in &mut parts {
            let spec = batch_spec(next, records.len(), codec, *time);
            for record in records.iter_mut() {
                record.offset = next;
                next += 1;
            }
            batches.push(source_batch_of(spec, records));
        }
        let mut batches = batches.into_iter();
        let mut batch_run = AdjacentBatches::new(batches.next().expect("one"));
        let taken = 1 + batches.take_while(|batch| batch_run.try_push(batch.clone(), BYTES_MAX).is_none()).count();
        let one = batch_run.coalesce().expect("joined");
        let expected: Vec<TestRecord> = parts.into_iter().take(taken).flat_map(|(records, _)| records).collect();
        prop_assert_eq!(decode_independently(&one), expected);
        if codec == 0 {
            prop_assert!(one.size_bytes() <= batch_run.size_bytes());
        }
    }

    #[test]
    fn random_bytes_never_panic(
        payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 2..4),
        codec in 0i16..8,
        count in 1i32..5,
    ) {
        let batches = payloads.iter().zip(0i64..).map(|(payload, index)| {
            batch_with_payload(batch_spec(index * i64::from(count), count as usize, codec, 5), count, payload)
        });
        let _ = adjacent(batches.collect(), BYTES_MAX).coalesce();
    }
}

/// Measures the basis of `COMPRESSED_BYTES_MAX`. Run it with `cargo test --release -p kafka -- --ignored
/// --nocapture pays`.
#[test]
#[ignore = "a benchmark"]
fn measure_up_to_which_size_recompression_pays() {
    for codec in 0..5 {
        for records in [1, 4, 16, 64] {
            let text = |offset: i64| {
                format!(
                    "{{\"order\":{offset},\"customer\":\"c-{}\",\"price\":{}}}",
                    offset * 7919 % 10_007,
                    offset * 31 % 997
                )
            };
            let record_at = |offset| TestRecord {
                offset,
                value: Some(text(offset).repeat(4).into_bytes()),
                ..TestRecord::default()
            };
            let build = |number: i64| {
                let offsets = number * records..(number + 1) * records;
                source_batch_of(
                    batch_spec(offsets.start, records as usize, codec, 0),
                    &offsets.map(record_at).collect::<Vec<_>>(),
                )
            };
            let batch_run = AdjacentBatches {
                least_max_timestamp: 0,
                first: build(0),
                others: (1..20).map(build).collect(),
                bytes: 0,
            };
            let began = Instant::now();
            let turns = 50;
            let bytes = (0..turns).map(|_| batch_run.coalesce().expect("joined").size_bytes()).max();
            let each = began.elapsed() / turns / 20;
            eprintln!(
                "codec {codec}: batches of {} bytes: {each:?} each, from {} to {bytes:?}",
                batch_run.first().size_bytes(),
                batch_run.size_bytes()
            );
        }
    }
}

#[test]
fn adjacent_batches_are_split_at_the_size_limit() {
    let parts = [(7..12, 5_000), (12..13, 4_000), (13..40, 9_000_000), (40..50, 5_000)];
    let all = || {
        adjacent(parts.iter().map(|(offsets, time)| batch(offsets.clone(), 0, *time)).collect(), BYTES_MAX)
    };
    let ends = |build: &AdjacentBatches| {
        let header = build.coalesce().expect("joined").header;
        (header.base_offset, header.next_offset())
    };
    assert!(all().split_off(BYTES_MAX).is_none());
    for (bytes_max, at) in [(0, 12), (all().first().size_bytes(), 12), (all().size_bytes() - 1, 40)] {
        let mut first = all();
        let rest = first.split_off(bytes_max).expect("parted");
        assert_eq!((ends(&first), ends(&rest)), ((7, at), (at, 50)), "{bytes_max} bytes");
        assert!(rest.coalesce().expect("joined").size_bytes() <= rest.size_bytes());
        assert!(first.is_single() || first.size_bytes() <= bytes_max);
    }
}

#[test]
fn each_part_of_a_split_group_has_its_own_oldest_batch() {
    let batches = vec![batch(0..2, 0, 9_000_000), batch(2..4, 0, 5_000_000), batch(4..6, 0, 1_000_000)];
    let [newest, oldest] = [0, 2].map(|index| batches[index].header.max_timestamp);
    let mut group = adjacent(batches, BYTES_MAX);
    assert_eq!(group.least_max_timestamp(), oldest);
    let rest = group.split_off(1).unwrap();
    assert_eq!([group.least_max_timestamp(), rest.least_max_timestamp()], [newest, oldest]);
}
