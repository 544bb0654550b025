use super::*;
use crate::cut;
use crate::records::tests::{
    Around, CONTROL, DELETE_HORIZON, LOG_APPEND_TIME, TRANSACTIONAL, Told, any_told, sealed, source,
    witnessed,
};
use proptest::prelude::*;

const AROUND: Around = Around {
    base_offset: 1000,
    last_offset: 1004,
    attributes: 0,
    base_timestamp: 5_000,
    max_timestamp: 5_009,
};

/// Five records; timestamps go back and forth.
fn told() -> Vec<Told> {
    (0..5)
        .map(|i| Told {
            offset: 1000 + i,
            timestamp_ms: 5_000 + (i * 7) % 10 - 4,
            key: (i != 1).then(|| format!("key {i}").into_bytes()),
            value: (i != 2).then(|| vec![b'v'; (i * 60) as usize]),
            headers: vec![("null".into(), None), ("full".into(), Some(vec![i as u8]))],
        })
        .collect()
}

/// What another reader finds in the pieces, which take up exactly `from..=last`.
fn found(pieces: &[Piece], from: i64, last: i64) -> Vec<Told> {
    let mut next = from;
    let mut records = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Batch(batch, _) => {
                let header = batch.header;
                assert_eq!(header.base_offset, next);
                assert_eq!(i64::from(header.record_count), header.next_offset() - next, "without a hole");
                let of_batch = witnessed(batch);
                let timestamps = || of_batch.iter().map(|r| r.timestamp_ms);
                assert_eq!(Some(header.base_timestamp), timestamps().next());
                assert_eq!(Some(header.max_timestamp), timestamps().max());
                records.extend(of_batch);
                next = header.next_offset();
            }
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
fn a_batch_thinned_at_any_position_is_cut_into_runs_and_holes() {
    for codec in 0..5 {
        let around = Around { attributes: codec, ..AROUND };
        for kept in 0..32 {
            let records: Vec<Told> =
                told().into_iter().filter(|r| kept & 1 << (r.offset - 1000) != 0).collect();
            let batch = source(around, &records);
            for from in 1000..=1004 {
                let pieces = reencode(&batch, from).expect("re-encoded");
                let expected: Vec<Told> = records.iter().filter(|r| r.offset >= from).cloned().collect();
                assert_eq!(found(&pieces, from, 1004), expected, "codec {codec}, {kept:05b}, from {from}");
            }
        }
    }
}

#[test]
fn an_emptied_batch_is_a_gap() {
    for codec in 0..5 {
        let pieces =
            reencode(&source(Around { attributes: codec, ..AROUND }, &[]), 1002).expect("re-encoded");
        assert!(matches!(pieces[..], [Piece::Gap(Gap { from: 1002, to: 1005, .. })]), "{pieces:?}");
        // Nothing was compressed.
        let pieces =
            reencode(&sealed(Around { attributes: codec, ..AROUND }, 0, b""), 1000).expect("re-encoded");
        assert!(matches!(pieces[..], [Piece::Gap(Gap { from: 1000, to: 1005, .. })]), "{pieces:?}");
    }
}

#[test]
fn a_broker_s_timestamp_becomes_each_record_s_own() {
    for codec in 0..5 {
        let batch = source(Around { attributes: codec | LOG_APPEND_TIME, ..AROUND }, &told());
        let pieces = reencode(&batch, 1000).expect("re-encoded");
        let expected: Vec<Told> = told().into_iter().map(|r| Told { timestamp_ms: 5_009, ..r }).collect();
        assert_eq!(found(&pieces, 1000, 1004), expected);
        let [Piece::Batch(one, _)] = &pieces[..] else { panic!("one batch: {pieces:?}") };
        assert_eq!(one.header.attributes, codec);
    }
}

/// With a delete horizon the base timestamp field holds it, and deltas count from there.
#[test]
fn a_delete_horizon_goes_and_timestamps_stay() {
    let around = Around { attributes: DELETE_HORIZON | 4, base_timestamp: 1_700_000_000_000, ..AROUND };
    let pieces = reencode(&source(around, &told()[1..]), 1000).expect("re-encoded");
    assert_eq!(found(&pieces, 1000, 1004), told()[1..]);
    let Piece::Batch(run, _) = &pieces[1] else { panic!("a run: {pieces:?}") };
    assert_eq!((run.header.attributes, run.header.base_timestamp), (4, told()[1].timestamp_ms));
}

#[test]
fn producer_and_kind_stay_as_they_were() {
    for kind in [0, TRANSACTIONAL, CONTROL, CONTROL | TRANSACTIONAL] {
        let batch =
            source(Around { attributes: kind | DELETE_HORIZON | LOG_APPEND_TIME, ..AROUND }, &told()[2..]);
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

/// Duplicate header keys, null values, a record's attributes: to the byte.
#[test]
fn what_needs_no_change_keeps_its_bytes() {
    let body = *b"\x02k\x01\x06\x02h\x01\x02h\x02v\x02h\x00";
    let record = |timestamp_delta, offset_delta: u8| {
        let mut bytes = vec![(3 + body.len() as u8) << 1, 0x5a, timestamp_delta, offset_delta];
        bytes.extend(body);
        bytes
    };
    let plain = [record(1, 2 << 1), record(5, 3 << 1)].concat();
    let pieces = reencode(&sealed(AROUND, 2, &plain), 1002).expect("re-encoded");
    let [Piece::Batch(run, _), Piece::Gap(Gap { from: 1004, to: 1005, .. })] = &pieces[..] else {
        panic!("{pieces:?}")
    };
    // From -1 and -3 to 0 and -2 relative to the first.
    assert_eq!(run.payload(), [record(0, 0), record(3, 1 << 1)].concat());
    assert_eq!((run.header.base_timestamp, run.header.max_timestamp), (4_999, 4_999));
}

#[test]
fn lengths_at_the_edges_of_varints_are_kept() {
    for bytes in [62, 63, 64, 65, 8_191, 8_192, 1 << 20] {
        let long =
            Told { offset: 1003, value: Some(vec![7; bytes]), timestamp_ms: i64::MAX / 4, ..Told::default() };
        let pieces = reencode(&source(AROUND, std::slice::from_ref(&long)), 1000).expect("re-encoded");
        assert_eq!(found(&pieces, 1000, 1004), [long]);
    }
}

#[test]
fn nothing_is_left_of_a_batch_that_ends_before() {
    assert!(reencode(&source(AROUND, &told()), 1005).expect("re-encoded").is_empty());
}

#[test]
fn what_would_take_too_much_is_refused() {
    let batch = source(AROUND, &told());
    let records = batch.payload().len();
    assert!(reencode_within(records + 61 + PIECE_BYTES, &batch, Wanted::all_from(1000)).is_ok());
    let refused = "re-encoded it takes more than 400 bytes";
    assert_eq!(reencode_within(400, &batch, Wanted::all_from(1000)).expect_err("too much"), refused);
    // Each run brings a header.
    let runs = [told()[0].clone(), told()[2].clone(), told()[4].clone()];
    let thinned = source(AROUND, &runs);
    assert!(reencode_within(3 * (61 + PIECE_BYTES) + records, &thinned, Wanted::all_from(1000)).is_ok());
    assert!(reencode_within(3 * (61 + PIECE_BYTES), &thinned, Wanted::all_from(1000)).is_err());
}

#[test]
fn what_differs_from_the_source_does_not_leave() {
    let batch = source(AROUND, &told());
    let plain = plain(&batch).expect("plain");
    let refused = |pieces: &[Piece]| {
        check(pieces, &batch.header, &plain, (Wanted::all_from(1000), true)).expect_err("differs")
    };
    assert_eq!(refused(&[]), "re-encoded, records are missing");
    let mut other = told();
    other[3].value = None;
    for other in [source(AROUND, &other), source(AROUND, &told()[1..])] {
        assert_eq!(refused(&[Piece::Batch(other, Path::Reencoded)]), "re-encoded, the batch at 1000 differs");
    }
    let twice = [batch.clone(), batch.clone()].map(|batch| Piece::Batch(batch, Path::Reencoded));
    assert_eq!(refused(&twice), "re-encoded, the batch at 1000 differs");
}

#[test]
fn records_are_compared_where_both_hold_one() {
    let all = source(AROUND, &told());
    let differs = |mirror: &[Told], what: Option<(i64, &'static str)>| {
        let mirror = source(Around { attributes: 4, ..AROUND }, mirror);
        let expected = what.map_or(Ok(()), |(offset, what)| Err(Mismatch::Differs { offset, what }));
        assert_eq!(same_records(&mirror, &all), expected);
    };
    differs(&told(), None);
    differs(&told()[2..4], None);
    differs(&[], None);
    let with = |change: &dyn Fn(&mut Told)| {
        let mut changed = told();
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
    // Compaction may have gone further at the source.
    let thinned = source(AROUND, &[told()[3].clone()]);
    assert_eq!(same_records(&all, &thinned), Ok(()));
    let other = source(AROUND, &with(&|r| r.key = None));
    assert_eq!(same_records(&other, &thinned), Err(Mismatch::Differs { offset: 1003, what: "key" }));
    // A record of another range is no difference.
    let elsewhere = Around { base_offset: 1005, last_offset: 1005, ..AROUND };
    let other = source(elsewhere, &[Told { offset: 1005, timestamp_ms: 0, ..Told::default() }]);
    assert_eq!(same_records(&other, &all), Ok(()));
    assert_eq!(same_records(&all, &other), Ok(()));
}

#[test]
fn null_is_null_however_it_is_written() {
    let [minus_one, minus_two] = [1, 3].map(|null| sealed(AROUND, 1, &[12, 0, 0, 0, null, null, 0]));
    assert_eq!(same_records(&minus_one, &minus_two), Ok(()));
}

#[test]
fn a_broker_s_timestamp_is_what_a_mirror_must_hold() {
    let source_batch = source(Around { attributes: LOG_APPEND_TIME, ..AROUND }, &told());
    let with_times = |times: &dyn Fn(usize) -> i64| {
        let records = told().into_iter().enumerate().map(|(i, r)| Told { timestamp_ms: times(i), ..r });
        same_records(&source(AROUND, &records.collect::<Vec<_>>()), &source_batch)
    };
    assert_eq!(with_times(&|_| 5_009), Ok(()));
    assert_eq!(with_times(&|i| 5_005 + i as i64), Err(Mismatch::Differs { offset: 1000, what: "timestamp" }));
}

#[test]
fn what_cannot_be_read_is_no_equality() {
    let whole = source(AROUND, &told());
    let missing = sealed(AROUND, 6, &whole.payload());
    let reason = "the record at offset 1005 or behind it: cut off";
    let expected = |side| Mismatch::Unreadable { side, base_offset: 1000, reason: reason.to_owned() };
    assert_eq!(same_records(&whole, &missing), Err(expected("source")));
    assert_eq!(reencode(&missing, 1000).expect_err("unreadable"), reason);
    let first = sealed(AROUND, 1, &[]);
    assert!(matches!(same_records(&first, &whole), Err(Mismatch::Unreadable { side: "mirror", .. })));
    let unknown = sealed(Around { attributes: 5, ..AROUND }, 5, &whole.payload());
    let refused = same_records(&unknown, &whole).expect_err("unreadable").to_string();
    assert_eq!(refused, "the mirror batch at offset 1000 can't be read: compression codec 5 isn't known");
}

/// Found by reading: another encoder may make more of a batch than fits the topic that it came from.
#[test]
fn what_is_larger_re_encoded_than_a_topic_takes_is_split_until_it_fits() {
    for codec in 0..5 {
        let pieces = reencode(&source(Around { attributes: codec, ..AROUND }, &told()), 1000).expect("whole");
        let [Piece::Batch(batch, _)] = &pieces[..] else { panic!("one: {pieces:?}") };
        for bytes_max in [0, 150, 200, 250, 10_000] {
            let parts = split(batch.clone(), bytes_max).expect("split");
            for part in &parts {
                assert!(
                    part.size_bytes() <= bytes_max || part.header.record_count == 1,
                    "{bytes_max}: {part:?}"
                );
            }
            let pieces: Vec<Piece> =
                parts.into_iter().map(|part| Piece::Batch(part, Path::Reencoded)).collect();
            assert_eq!(found(&pieces, 1000, 1004), told(), "codec {codec}, {bytes_max} bytes");
        }
        assert_eq!(split(batch.clone(), batch.size_bytes()).expect("whole").len(), 1);
    }
}

fn any_batch() -> impl Strategy<Value = (Around, Vec<Told>)> {
    let records = prop::collection::vec(prop::option::of(any_told(-1..1 << 45)), 1..12);
    let bits = prop::sample::subsequence(vec![LOG_APPEND_TIME, TRANSACTIONAL, DELETE_HORIZON], 0..=3);
    (records, 0i16..5, bits, 0i64..1 << 60, 0i64..1 << 45).prop_map(
        |(slots, codec, bits, base_offset, time)| {
            let around = Around {
                base_offset,
                last_offset: base_offset + slots.len() as i64 - 1,
                attributes: codec | bits.iter().sum::<i16>(),
                base_timestamp: time,
                max_timestamp: time + 3,
            };
            let numbered = slots.into_iter().enumerate();
            let records =
                numbered.filter_map(|(i, r)| r.map(|r| Told { offset: base_offset + i as i64, ..r }));
            (around, records.collect())
        },
    )
}

proptest! {
    #[test]
    fn any_batch_is_the_same_after(
        (around, records) in any_batch(),
        from in any::<prop::sample::Index>(),
    ) {
        let batch = source(around, &records);
        let count = (around.last_offset - around.base_offset + 1) as usize;
        let from = around.base_offset + from.index(count) as i64;
        let pieces = reencode(&batch, from).expect("re-encoded");
        let seen = records.into_iter().filter(|r| r.offset >= from).map(|r| Told {
            timestamp_ms: if around.attributes & LOG_APPEND_TIME == 0 { r.timestamp_ms } else { around.max_timestamp },
            ..r
        });
        prop_assert_eq!(found(&pieces, from, around.last_offset), seen.collect::<Vec<_>>());
        for piece in &pieces {
            if let Piece::Batch(run, _) = piece {
                prop_assert_eq!(same_records(run, &batch), Ok(()));
                prop_assert_eq!(run.header.attributes, around.attributes & (7 | TRANSACTIONAL));
                // It is what a source would have sent: it needs no other way round.
                let out = run.readdress(5, 1, 0);
                let cut = cut::cut(&[out.head, out.payload].concat().into(), 0, Vec::new());
                let is_plain = matches!(cut.pieces.as_slice(), [Piece::Batch(_, Path::Raw)]);
                prop_assert!(is_plain && cut.obstacle.is_none(), "{cut:?}");
            }
        }
    }

    /// Any time at all: what wraps at the source wraps back.
    #[test]
    fn any_timestamp_is_kept(times in prop::collection::vec(any::<i64>(), 1..6), base_timestamp in any::<i64>()) {
        let records: Vec<_> = times.iter().enumerate().map(|(i, &timestamp_ms)| {
            Told { offset: 1000 + i as i64, timestamp_ms, ..Told::default() }
        }).collect();
        let batch = source(Around { base_timestamp, ..AROUND }, &records);
        let pieces = reencode(&batch, 1000).expect("re-encoded");
        let Piece::Batch(run, _) = &pieces[0] else { panic!("a run") };
        let plain = plain(run).expect("plain");
        let kept: Vec<_> =
            Records::new(&run.header, &plain).expect("a header").map(|r| r.expect("read").timestamp_ms).collect();
        prop_assert_eq!(kept, times);
        prop_assert_eq!(same_records(run, &batch), Ok(()));
    }

    #[test]
    fn rubbish_never_panics(
        payload in prop::collection::vec(any::<u8>(), 0..200),
        attributes in any::<i16>(),
        record_count in any::<i32>(),
        few in 0i32..20,
        (base_offset, last_delta) in (0i64..1 << 60, 0..i32::MAX),
    ) {
        let around = Around { base_offset, last_offset: base_offset + i64::from(last_delta), attributes, ..AROUND };
        for count in [few, record_count] {
            let batch = sealed(around, count, &payload);
            let _ = reencode(&batch, base_offset);
            let _ = same_records(&batch, &source(AROUND, &told()));
            let _ = same_records(&source(AROUND, &told()), &batch);
        }
    }

    #[test]
    fn damage_never_panics(
        (around, records) in any_batch(),
        damages in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let batch = source(around, &records);
        let mut payload = batch.payload().to_vec();
        for (at, byte) in damages {
            if !payload.is_empty() {
                let at = at.index(payload.len());
                payload[at] = byte;
            }
        }
        let damaged = sealed(around, records.len() as i32, &payload);
        let _ = reencode(&damaged, around.base_offset);
        let _ = same_records(&damaged, &batch);
    }
}
