use super::*;
use crate::record::records::tests::{
    BatchSpec, CONTROL, DELETE_HORIZON, LOG_APPEND_TIME, TRANSACTIONAL, TestRecord, any_record,
    batch_with_payload, decode_independently, source_batch_of,
};
use crate::record::split;
use proptest::prelude::*;

const DEFAULT_SPEC: BatchSpec = BatchSpec {
    base_offset: 1000,
    last_offset: 1004,
    attributes: 0,
    base_timestamp: 5_000,
    max_timestamp: 5_009,
};

/// Returns five records whose timestamps are not in order.
fn sample_records() -> Vec<TestRecord> {
    (0..5)
        .map(|i| TestRecord {
            offset: 1000 + i,
            timestamp_ms: 5_000 + (i * 7) % 10 - 4,
            key: (i != 1).then(|| format!("key {i}").into_bytes()),
            value: (i != 2).then(|| vec![b'v'; (i * 60) as usize]),
            headers: vec![("null".into(), None), ("full".into(), Some(vec![i as u8]))],
        })
        .collect()
}

/// Decodes the pieces with an independent library, and checks that they cover exactly `from..=last`.
fn decode_pieces(pieces: &[Piece], from: i64, last: i64) -> Vec<TestRecord> {
    let mut next = from;
    let mut records = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Batch(batch, _) => {
                let header = batch.header;
                assert_eq!(header.base_offset, next);
                assert_eq!(i64::from(header.record_count), header.next_offset() - next, "without a hole");
                let batch_records = decode_independently(batch);
                let timestamps = || batch_records.iter().map(|r| r.timestamp_ms);
                assert_eq!(Some(header.base_timestamp), timestamps().next());
                assert_eq!(Some(header.max_timestamp), timestamps().max());
                records.extend(batch_records);
                next = header.next_offset();
            }
            Piece::Padded(_) => panic!("padding is off"),
            Piece::Gap(Gap { from, to, .. }) => {
                assert!(*from == next && to > from, "{from}..{to} at {next}");
                next = *to;
            }
        }
    }
    assert_eq!(next, last + 1);
    records
}

#[test]
fn a_batch_with_holes_at_any_position_is_split_into_runs_and_gaps() {
    for codec in 0..5 {
        let spec = BatchSpec { attributes: codec, ..DEFAULT_SPEC };
        for kept in 0..32 {
            let records: Vec<TestRecord> =
                sample_records().into_iter().filter(|r| kept & 1 << (r.offset - 1000) != 0).collect();
            let batch = source_batch_of(spec, &records);
            for from in 1000..=1004 {
                let pieces = reencode(&batch, from).expect("re-encoded");
                let expected: Vec<TestRecord> =
                    records.iter().filter(|r| r.offset >= from).cloned().collect();
                assert_eq!(
                    decode_pieces(&pieces, from, 1004),
                    expected,
                    "codec {codec}, {kept:05b}, from {from}"
                );
            }
        }
    }
}

#[test]
fn an_emptied_batch_is_a_gap() {
    for codec in 0..5 {
        let pieces = reencode(&source_batch_of(BatchSpec { attributes: codec, ..DEFAULT_SPEC }, &[]), 1002)
            .expect("re-encoded");
        assert!(matches!(pieces[..], [Piece::Gap(Gap { from: 1002, to: 1005, .. })]), "{pieces:?}");
        // The attributes name a codec, but the payload is empty.
        let pieces =
            reencode(&batch_with_payload(BatchSpec { attributes: codec, ..DEFAULT_SPEC }, 0, b""), 1000)
                .expect("re-encoded");
        assert!(matches!(pieces[..], [Piece::Gap(Gap { from: 1000, to: 1005, .. })]), "{pieces:?}");
    }
}

#[test]
fn log_append_time_becomes_the_timestamp_of_each_record() {
    for codec in 0..5 {
        let batch = source_batch_of(
            BatchSpec { attributes: codec | LOG_APPEND_TIME, ..DEFAULT_SPEC },
            &sample_records(),
        );
        let pieces = reencode(&batch, 1000).expect("re-encoded");
        let expected: Vec<TestRecord> =
            sample_records().into_iter().map(|r| TestRecord { timestamp_ms: 5_009, ..r }).collect();
        assert_eq!(decode_pieces(&pieces, 1000, 1004), expected);
        let [Piece::Batch(one, _)] = &pieces[..] else { panic!("one batch: {pieces:?}") };
        assert_eq!(one.header.attributes, codec);
    }
}

/// The base timestamp field holds the delete horizon, and the timestamp deltas are relative to it.
#[test]
fn the_delete_horizon_is_dropped_and_timestamps_are_kept() {
    let spec =
        BatchSpec { attributes: DELETE_HORIZON | 4, base_timestamp: 1_700_000_000_000, ..DEFAULT_SPEC };
    let pieces = reencode(&source_batch_of(spec, &sample_records()[1..]), 1000).expect("re-encoded");
    assert_eq!(decode_pieces(&pieces, 1000, 1004), sample_records()[1..]);
    let Piece::Batch(run, _) = &pieces[1] else { panic!("a run: {pieces:?}") };
    assert_eq!((run.header.attributes, run.header.base_timestamp), (4, sample_records()[1].timestamp_ms));
}

#[test]
fn producer_fields_and_flags_are_preserved() {
    for kind in [0, TRANSACTIONAL, CONTROL, CONTROL | TRANSACTIONAL] {
        let batch = source_batch_of(
            BatchSpec { attributes: kind | DELETE_HORIZON | LOG_APPEND_TIME, ..DEFAULT_SPEC },
            &sample_records()[2..],
        );
        let pieces = reencode(&batch, 1002).expect("re-encoded");
        let [Piece::Batch(run, _)] = &pieces[..] else { panic!("one run: {pieces:?}") };
        let source = batch.header;
        let expected = BatchHeader {
            base_offset: 1002,
            attributes: kind,
            last_offset_delta: 2,
            base_timestamp: 5_009,
            crc: run.header.crc,
            ..source
        };
        assert_eq!(run.header, expected);
    }
}

/// Duplicate header keys, null values and record attributes are preserved byte for byte.
#[test]
fn record_bodies_and_attributes_keep_their_bytes() {
    let body = *b"\x02k\x01\x06\x02h\x01\x02h\x02v\x02h\x00";
    let record = |timestamp_delta, offset_delta: u8| {
        let mut bytes = vec![(3 + body.len() as u8) << 1, 0x5a, timestamp_delta, offset_delta];
        bytes.extend(body);
        bytes
    };
    let plain = [record(1, 2 << 1), record(5, 3 << 1)].concat();
    let pieces = reencode(&batch_with_payload(DEFAULT_SPEC, 2, &plain), 1002).expect("re-encoded");
    let [Piece::Batch(run, _), Piece::Gap(Gap { from: 1004, to: 1005, .. })] = &pieces[..] else {
        panic!("{pieces:?}")
    };
    // The timestamp deltas -1 and -3 become 0 and -2, relative to the first record.
    assert_eq!(run.payload(), [record(0, 0), record(3, 1 << 1)].concat());
    assert_eq!((run.header.base_timestamp, run.header.max_timestamp), (4_999, 4_999));
}

#[test]
fn lengths_at_the_edges_of_varints_are_kept() {
    for bytes in [62, 63, 64, 65, 8_191, 8_192, 1 << 20] {
        let long = TestRecord {
            offset: 1003,
            value: Some(vec![7; bytes]),
            timestamp_ms: i64::MAX / 4,
            ..TestRecord::default()
        };
        let pieces =
            reencode(&source_batch_of(DEFAULT_SPEC, std::slice::from_ref(&long)), 1000).expect("re-encoded");
        assert_eq!(decode_pieces(&pieces, 1000, 1004), [long]);
    }
}

#[test]
fn a_batch_that_ends_before_the_start_offset_has_no_pieces() {
    assert!(
        reencode(&source_batch_of(DEFAULT_SPEC, &sample_records()), 1005).expect("re-encoded").is_empty()
    );
}

#[test]
fn pieces_above_the_memory_limit_are_rejected() {
    let batch = source_batch_of(DEFAULT_SPEC, &sample_records());
    let records = batch.payload().len();
    assert!(
        reencode_within(records + 61 + PIECE_OVERHEAD_BYTES, &batch, RecordFilter::all_from(1000)).is_ok()
    );
    let refused = "the re-encoded batch takes more than 400 bytes";
    assert_eq!(reencode_within(400, &batch, RecordFilter::all_from(1000)).expect_err("too much"), refused);
    // Each run adds a batch header.
    let runs = [sample_records()[0].clone(), sample_records()[2].clone(), sample_records()[4].clone()];
    let compacted = source_batch_of(DEFAULT_SPEC, &runs);
    assert!(
        reencode_within(3 * (61 + PIECE_OVERHEAD_BYTES) + records, &compacted, RecordFilter::all_from(1000))
            .is_ok()
    );
    assert!(
        reencode_within(3 * (61 + PIECE_OVERHEAD_BYTES), &compacted, RecordFilter::all_from(1000)).is_err()
    );
}

#[test]
fn verification_detects_changed_records() {
    let batch = source_batch_of(DEFAULT_SPEC, &sample_records());
    let plain = decompress(&batch).expect("plain");
    let refused = |pieces: &[Piece]| {
        check(pieces, &batch.header, &plain, (RecordFilter::all_from(1000), true)).expect_err("differs")
    };
    assert_eq!(refused(&[]), "records are missing after re-encoding");
    let mut other = sample_records();
    other[3].value = None;
    for other in
        [source_batch_of(DEFAULT_SPEC, &other), source_batch_of(DEFAULT_SPEC, &sample_records()[1..])]
    {
        assert_eq!(
            refused(&[Piece::Batch(other, AppendPath::Reencoded)]),
            "the re-encoded batch at offset 1000 differs from its source"
        );
    }
    let twice = [batch.clone(), batch.clone()].map(|batch| Piece::Batch(batch, AppendPath::Reencoded));
    assert_eq!(refused(&twice), "the re-encoded batch at offset 1000 differs from its source");
}

#[test]
fn records_are_compared_only_at_shared_offsets() {
    let all = source_batch_of(DEFAULT_SPEC, &sample_records());
    let differs = |mirror: &[TestRecord], what: Option<(i64, &'static str)>| {
        let mirror = source_batch_of(BatchSpec { attributes: 4, ..DEFAULT_SPEC }, mirror);
        let expected = what.map_or(Ok(()), |(offset, what)| Err(RecordMismatch::Differs { offset, what }));
        assert_eq!(same_records(&mirror, &all), expected);
    };
    differs(&sample_records(), None);
    differs(&sample_records()[2..4], None);
    differs(&[], None);
    let with = |change: &dyn Fn(&mut TestRecord)| {
        let mut changed = sample_records();
        change(&mut changed[3]);
        changed
    };
    differs(&with(&|r| r.timestamp_ms += 1), Some((1003, "timestamp")));
    differs(&with(&|r| r.key = Some(b"other".to_vec())), Some((1003, "key")));
    differs(&with(&|r| r.key = None), Some((1003, "key")));
    differs(&with(&|r| r.value = Some(Vec::new())), Some((1003, "value")));
    differs(&with(&|r| r.headers.reverse()), Some((1003, "headers")));
    differs(&with(&|r| r.headers[0].1 = Some(Vec::new())), Some((1003, "headers")));
    differs(&with(&|r| r.headers.truncate(1)), Some((1003, "headers")));
    // Compaction may have removed more records at the source.
    let compacted = source_batch_of(DEFAULT_SPEC, &[sample_records()[3].clone()]);
    assert_eq!(same_records(&all, &compacted), Ok(()));
    let other = source_batch_of(DEFAULT_SPEC, &with(&|r| r.key = None));
    assert_eq!(same_records(&other, &compacted), Err(RecordMismatch::Differs { offset: 1003, what: "key" }));
    // Batches without a shared offset do not differ.
    let elsewhere = BatchSpec { base_offset: 1005, last_offset: 1005, ..DEFAULT_SPEC };
    let other =
        source_batch_of(elsewhere, &[TestRecord { offset: 1005, timestamp_ms: 0, ..TestRecord::default() }]);
    assert_eq!(same_records(&other, &all), Ok(()));
    assert_eq!(same_records(&all, &other), Ok(()));
}

#[test]
fn all_encodings_of_null_are_equal() {
    let [minus_one, minus_two] =
        [1, 3].map(|null| batch_with_payload(DEFAULT_SPEC, 1, &[12, 0, 0, 0, null, null, 0]));
    assert_eq!(same_records(&minus_one, &minus_two), Ok(()));
}

#[test]
fn a_mirror_must_have_the_log_append_time_of_the_source() {
    let source_batch =
        source_batch_of(BatchSpec { attributes: LOG_APPEND_TIME, ..DEFAULT_SPEC }, &sample_records());
    let with_times = |times: &dyn Fn(usize) -> i64| {
        let records =
            sample_records().into_iter().enumerate().map(|(i, r)| TestRecord { timestamp_ms: times(i), ..r });
        same_records(&source_batch_of(DEFAULT_SPEC, &records.collect::<Vec<_>>()), &source_batch)
    };
    assert_eq!(with_times(&|_| 5_009), Ok(()));
    assert_eq!(
        with_times(&|i| 5_005 + i as i64),
        Err(RecordMismatch::Differs { offset: 1000, what: "timestamp" })
    );
}

#[test]
fn an_unreadable_batch_is_a_mismatch() {
    let whole = source_batch_of(DEFAULT_SPEC, &sample_records());
    let missing = batch_with_payload(DEFAULT_SPEC, 6, &whole.payload());
    let reason = "invalid record at or after offset 1005: the record is truncated";
    let expected = |side| RecordMismatch::Unreadable { side, base_offset: 1000, reason: reason.to_owned() };
    assert_eq!(same_records(&whole, &missing), Err(expected("source")));
    assert_eq!(reencode(&missing, 1000).expect_err("unreadable"), reason);
    let first = batch_with_payload(DEFAULT_SPEC, 1, &[]);
    assert!(matches!(same_records(&first, &whole), Err(RecordMismatch::Unreadable { side: "mirror", .. })));
    let unknown = batch_with_payload(BatchSpec { attributes: 5, ..DEFAULT_SPEC }, 5, &whole.payload());
    let refused = same_records(&unknown, &whole).expect_err("unreadable").to_string();
    assert_eq!(refused, "the mirror batch at offset 1000 cannot be read: unknown compression codec 5");
}

/// A different compressor can make a batch larger than the size limit of its own topic.
#[test]
fn an_oversized_reencoded_batch_is_split_until_it_fits() {
    for codec in 0..5 {
        let pieces = reencode(
            &source_batch_of(BatchSpec { attributes: codec, ..DEFAULT_SPEC }, &sample_records()),
            1000,
        )
        .expect("whole");
        let [Piece::Batch(batch, _)] = &pieces[..] else { panic!("one: {pieces:?}") };
        for bytes_max in [0, 150, 200, 250, 10_000] {
            let parts = split_to_fit(batch.clone(), bytes_max).expect("split");
            for part in &parts {
                assert!(
                    part.size_bytes() <= bytes_max || part.header.record_count == 1,
                    "{bytes_max}: {part:?}"
                );
            }
            let pieces: Vec<Piece> =
                parts.into_iter().map(|part| Piece::Batch(part, AppendPath::Reencoded)).collect();
            assert_eq!(
                decode_pieces(&pieces, 1000, 1004),
                sample_records(),
                "codec {codec}, {bytes_max} bytes"
            );
        }
        assert_eq!(split_to_fit(batch.clone(), batch.size_bytes()).expect("whole").len(), 1);
    }
}

fn any_batch() -> impl Strategy<Value = (BatchSpec, Vec<TestRecord>)> {
    let records = prop::collection::vec(prop::option::of(any_record(-1..1 << 45)), 1..12);
    let bits = prop::sample::subsequence(vec![LOG_APPEND_TIME, TRANSACTIONAL, DELETE_HORIZON], 0..=3);
    (records, 0i16..5, bits, 0i64..1 << 60, 0i64..1 << 45).prop_map(
        |(slots, codec, bits, base_offset, time)| {
            let spec = BatchSpec {
                base_offset,
                last_offset: base_offset + slots.len() as i64 - 1,
                attributes: codec | bits.iter().sum::<i16>(),
                base_timestamp: time,
                max_timestamp: time + 3,
            };
            let numbered = slots.into_iter().enumerate();
            let records =
                numbered.filter_map(|(i, r)| r.map(|r| TestRecord { offset: base_offset + i as i64, ..r }));
            (spec, records.collect())
        },
    )
}

proptest! {
    #[test]
    fn reencoding_preserves_the_records_of_any_batch(
        (spec, records) in any_batch(),
        from in any::<prop::sample::Index>(),
    ) {
        let batch = source_batch_of(spec, &records);
        let count = (spec.last_offset - spec.base_offset + 1) as usize;
        let from = spec.base_offset + from.index(count) as i64;
        let pieces = reencode(&batch, from).expect("re-encoded");
        let seen = records.into_iter().filter(|r| r.offset >= from).map(|r| TestRecord {
            timestamp_ms: if spec.attributes & LOG_APPEND_TIME == 0 { r.timestamp_ms } else { spec.max_timestamp },
            ..r
        });
        prop_assert_eq!(decode_pieces(&pieces, from, spec.last_offset), seen.collect::<Vec<_>>());
        for piece in &pieces {
            if let Piece::Batch(run, _) = piece {
                prop_assert_eq!(same_records(run, &batch), Ok(()));
                prop_assert_eq!(run.header.attributes, spec.attributes & (7 | TRANSACTIONAL));
                // A re-encoded batch is valid as a fetched batch and needs no second re-encoding.
                let out = run.rewrite_header(5, 1, 0);
                let cut = split::split(&[out.head, out.payload].concat().into(), 0, Vec::new());
                let is_plain = matches!(cut.pieces.as_slice(), [Piece::Batch(_, AppendPath::Raw)]);
                prop_assert!(is_plain && cut.unmirrorable.is_none(), "{cut:?}");
            }
        }
    }

    /// A timestamp delta that overflows at the source must still give the same timestamp after re-encoding.
    #[test]
    fn any_timestamp_is_kept(times in prop::collection::vec(any::<i64>(), 1..6), base_timestamp in any::<i64>()) {
        let records: Vec<_> = times.iter().enumerate().map(|(i, &timestamp_ms)| {
            TestRecord { offset: 1000 + i as i64, timestamp_ms, ..TestRecord::default() }
        }).collect();
        let batch = source_batch_of(BatchSpec { base_timestamp, ..DEFAULT_SPEC }, &records);
        let pieces = reencode(&batch, 1000).expect("re-encoded");
        let Piece::Batch(run, _) = &pieces[0] else { panic!("a run") };
        let plain = decompress(run).expect("plain");
        let kept: Vec<_> =
            Records::new(&run.header, &plain).expect("a header").map(|r| r.expect("read").timestamp_ms).collect();
        prop_assert_eq!(kept, times);
        prop_assert_eq!(same_records(run, &batch), Ok(()));
    }

    #[test]
    fn random_bytes_never_panic(
        payload in prop::collection::vec(any::<u8>(), 0..200),
        attributes in any::<i16>(),
        record_count in any::<i32>(),
        few in 0i32..20,
        (base_offset, last_delta) in (0i64..1 << 60, 0..i32::MAX),
    ) {
        let spec = BatchSpec { base_offset, last_offset: base_offset + i64::from(last_delta), attributes, ..DEFAULT_SPEC };
        for count in [few, record_count] {
            let batch = batch_with_payload(spec, count, &payload);
            let _ = reencode(&batch, base_offset);
            let _ = same_records(&batch, &source_batch_of(DEFAULT_SPEC, &sample_records()));
            let _ = same_records(&source_batch_of(DEFAULT_SPEC, &sample_records()), &batch);
        }
    }

    #[test]
    fn corrupted_input_never_panics(
        (spec, records) in any_batch(),
        damages in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let batch = source_batch_of(spec, &records);
        let mut payload = batch.payload().to_vec();
        for (at, byte) in damages {
            if !payload.is_empty() {
                let at = at.index(payload.len());
                payload[at] = byte;
            }
        }
        let damaged = batch_with_payload(spec, records.len() as i32, &payload);
        let _ = reencode(&damaged, spec.base_offset);
        let _ = same_records(&damaged, &batch);
    }
}
