use bytes::Bytes;
use proptest::prelude::*;

use crate::record::batch::RawBatch;
use crate::record::cleaner_filler::{first_in, hole_batch, hole_records_max, skip_fillers};
use crate::record::filler::{GAP_KEY, gap_filler_batch, is_gap_filler};
use crate::record::records::tests::{
    BatchSpec, CONTROL, TRANSACTIONAL, TestRecord, any_record, decode_independently, source_batch_of,
};
use crate::record::reencode::same_records;
use crate::record::split::{PadFillers, Padding, Piece, SplitOptions, split, split_with};

fn record(offset: i64) -> TestRecord {
    let key = Some(format!("key-{offset}").into());
    TestRecord { offset, timestamp_ms: 1_000 + offset, key, value: Some(vec![1; 20]), headers: Vec::new() }
}

fn batch(attributes: i16, records: &[TestRecord]) -> RawBatch {
    let spec = BatchSpec {
        base_offset: records[0].offset,
        last_offset: records[records.len() - 1].offset,
        attributes,
        base_timestamp: records[0].timestamp_ms,
        max_timestamp: records.iter().map(|record| record.timestamp_ms).max().expect("a record"),
    };
    source_batch_of(spec, records)
}

fn log<'a>(batches: impl IntoIterator<Item = &'a RawBatch>) -> Bytes {
    batches.into_iter().flat_map(|batch| batch.bytes.to_vec()).collect()
}

fn padded(source: &Bytes, from: i64, bytes_max: usize) -> Vec<Piece> {
    padded_with(source, from, Padding { fillers: PadFillers::Cleaner, batch_bytes_max: bytes_max })
}

fn padded_with(source: &Bytes, from: i64, padding: Padding) -> Vec<Piece> {
    let found = split_with(
        source,
        from,
        Vec::new(),
        SplitOptions { padding: Some(padding), ..SplitOptions::default() },
    );
    assert_eq!(found.unmirrorable, None);
    found.pieces
}

/// Returns the kind and the end of each piece.
fn outline(pieces: &[Piece]) -> Vec<(&'static str, i64)> {
    let kind = |piece: &Piece| match piece {
        Piece::Batch(..) => "batch",
        Piece::Gap(_) => "gap",
        Piece::Padded(_) => "padded",
    };
    pieces.iter().map(|piece| (kind(piece), piece.next_offset())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_filler_shares_its_batch_with_the_record_that_supersedes_it(
        drawn in prop::collection::vec((any_record(-1..5_000), prop::sample::select(vec![0, 0, 1, 2, 30, 5_000])), 1..30),
        codec in 0..5_i16,
        bytes_max in prop::sample::select(vec![2_000, 1 << 20]),
    ) {
        let mut end = 0;
        let place = |(record, hole): (TestRecord, i64)| {
            end += hole + 1;
            TestRecord { offset: end - 1, ..record }
        };
        let records: Vec<_> = drawn.into_iter().map(place).collect();
        let pieces = padded(&log(&records.chunks(3).map(|chunk| batch(codec, chunk)).collect::<Vec<_>>()), 0, bytes_max);
        let (mut next, mut kept) = (0, Vec::new());
        for piece in &pieces {
            assert_eq!(std::mem::replace(&mut next, piece.next_offset()), piece.base_offset());
            let Some(batch) = piece.batch() else { continue };
            let is_filler = |record: &TestRecord| record.headers == [(GAP_KEY.to_owned(), Some(Vec::new()))];
            let (fillers, real): (Vec<_>, Vec<_>) = decode_independently(batch).into_iter().partition(is_filler);
            for filler in &fillers {
                let next = real.iter().find(|record| record.offset > filler.offset).expect("a record follows");
                assert!(filler.key.is_some() && filler.value.is_none());
                assert_eq!((&filler.key, filler.timestamp_ms), (&next.key, next.timestamp_ms));
            }
            assert_eq!(skip_fillers(batch, batch.header.base_offset), real[0].offset);
            assert_eq!(first_in(batch), Ok(fillers.first().map(|filler| filler.offset)));
            assert!(batch.size_bytes() <= bytes_max && !is_gap_filler(batch));
            kept.extend(real);
        }
        assert_eq!((&kept, next), (&records, end));

        // A mirror of this mirror gets the records without the fillers.
        let chained = split(&log(pieces.iter().filter_map(Piece::batch)), 0, Vec::new()).pieces;
        assert_eq!(chained.iter().filter_map(Piece::batch).flat_map(decode_independently).collect::<Vec<_>>(), records);
    }
}

#[test]
fn a_long_gap_and_a_gap_at_the_end_remain_gaps() {
    let marker = |offset| batch(CONTROL | TRANSACTIONAL, &[record(offset)]);
    let source =
        log(&[marker(0), batch(0, &[1, 4].map(record)), batch(0, &[record(90_000)]), marker(90_001)]);
    let pieces = padded(&source, 0, 1 << 20);
    assert_eq!(outline(&pieces), [("padded", 5), ("gap", 90_000), ("padded", 90_001), ("gap", 90_002)]);
    let Piece::Padded(first) = &pieces[0] else { panic!("a padded batch") };
    assert_eq!((first.fillers, first.oldest_ms), (3, 1_000), "the marker is the oldest");
    let less_compacted = batch(0, &[1, 2, 4].map(record));
    assert_eq!(same_records(&first.batch, &less_compacted), Ok(()));
}

#[test]
fn batches_without_gaps_are_not_reencoded() {
    let source = log(&[batch(0, &[0, 1].map(record)), batch(0, &[record(2)])]);
    assert_eq!(outline(&padded(&source, 0, 1 << 20)), [("batch", 2), ("batch", 3)]);
}

#[test]
fn a_sparse_batch_is_padded_in_bounded_parts() {
    let source = log(&[batch(0, &(1..=100).map(|number| record(number * 1_000)).collect::<Vec<_>>())]);
    let (mut position, mut records) = (0, 0);
    while position <= 100_000 {
        let pieces = padded(&source, position, 1 << 20);
        assert!(pieces.iter().map(Piece::memory_bytes).sum::<usize>() < 1 << 20);
        for piece in pieces {
            let Piece::Padded(padded) = &piece else { panic!("{piece:?}") };
            records += i64::from(padded.batch.header.record_count) - padded.fillers;
            position = piece.next_offset();
        }
    }
    assert_eq!(records, 100);
}

#[test]
fn a_hole_batch_fits_its_limit_and_is_not_mirrored_again() {
    for bytes_max in [500, 5_000, 900_000] {
        let count = hole_records_max(bytes_max);
        let hole = hole_batch(0, count, 1_800_000_000_000);
        assert!(hole.size_bytes() <= bytes_max, "{} bytes", hole.size_bytes());
        assert!(hole.header.has_delete_horizon() && is_gap_filler(&hole));
        assert_eq!(first_in(&hole), Ok(Some(0)));
        assert_eq!(outline(&split(&hole.bytes, 0, Vec::new()).pieces), [("gap", count.into())]);
    }
    let of_gap_fill_record = gap_filler_batch(0, 5, 1, true);
    assert_eq!(outline(&split(&of_gap_fill_record.bytes, 1, Vec::new()).pieces), [("batch", 5)]);
}

#[test]
fn a_gap_is_transactional_only_if_none_of_its_offsets_was_removed() {
    let source = log(&[5, 6].map(|offset| batch(CONTROL | TRANSACTIONAL, &[record(offset)])));
    let is_transactional = |from| matches!(split(&source, from, Vec::new()).pieces[..], [Piece::Gap(gap)] if gap.is_transactional);
    assert!(is_transactional(5) && !is_transactional(4));
}

#[test]
fn a_filler_with_the_key_of_another_record_is_refused() {
    let builds = |key: &[u8]| {
        let mut open = super::OpenBatch::new(0, &crate::record::filler::header(0, 2, 5, 0));
        // The body has the key `a`, the value `v` and no headers.
        let (key, body) = (open.stage(key), open.stage(&[2, b'a', 2, b'v', 0]));
        open.records.push(super::StagedRecord { offset: 1, timestamp_ms: 5, attributes: 0, key, body });
        open.build(PadFillers::Cleaner).is_ok()
    };
    assert_eq!([builds(b"a"), builds(b"b")], [true, false]);
}

#[test]
fn empty_records_share_a_batch_with_small_transactions_and_leave_a_large_one_unchanged() {
    let keyless = |offset| TestRecord { key: None, ..record(offset) };
    let transaction = |at| [batch(TRANSACTIONAL, &[keyless(at)]), batch(CONTROL, &[record(at + 1)])];
    let mut batches = Vec::from_iter((0..100).flat_map(|number| transaction(2 * number)));
    batches.push(batch(TRANSACTIONAL, &[TestRecord { value: Some(vec![1; 20_000]), ..record(200) }]));
    for is_compacted in [false, true] {
        let padding = Padding { fillers: PadFillers::Record { is_compacted }, batch_bytes_max: 1 << 20 };
        let pieces = padded_with(&log(&batches), 0, padding);
        assert_eq!(outline(&pieces), [("batch", 1), ("padded", 199), ("gap", 200), ("batch", 201)]);
        let shared = pieces[1].batch().expect("a batch");
        assert!(!is_gap_filler(shared) && first_in(shared) == Ok(None));
        let filler = decode_independently(&gap_filler_batch(0, 1, 0, is_compacted)).remove(0);
        let expected = (1..199).map(|offset| match offset % 2 {
            0 => keyless(offset),
            _ => TestRecord { offset, timestamp_ms: 1_001 + offset, ..filler.clone() },
        });
        assert_eq!(decode_independently(shared), Vec::from_iter(expected));
    }
}
