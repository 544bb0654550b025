use proptest::prelude::*;

use super::*;
use crate::record::batch::tests::{batch, update_crc};
use crate::record::batch::{CONTROL_BIT, DELETE_HORIZON_BIT, TIMESTAMP_TYPE_BIT, TRANSACTIONAL_BIT};
use crate::record::records::put_record;

/// Formats each batch as its base offset and each gap as its range.
fn format_pieces(pieces: &[Piece]) -> Vec<String> {
    let show = |piece: &Piece| match piece {
        Piece::Batch(batch, _) => batch.header.base_offset.to_string(),
        Piece::Padded(_) => panic!("padding is off"),
        Piece::Gap(gap) => format!("{}..{}", gap.from, gap.to),
    };
    pieces.iter().map(show).collect()
}

fn split_and_format(bytes: Vec<u8>, position: i64) -> (Vec<String>, Option<UnmirrorableBatch>) {
    let cut = split(&Bytes::from(bytes), position, Vec::new());
    (format_pieces(&cut.pieces), cut.unmirrorable)
}

fn with_producer_id(producer_id: i64, mut batch: Vec<u8>) -> Vec<u8> {
    batch[43..51].copy_from_slice(&producer_id.to_be_bytes());
    update_crc(&mut batch);
    batch
}

/// Builds a marker in the format of `EndTransactionMarker`, whose value holds the coordinator epoch.
fn marker(offset: i64, producer_id: i64, is_commit: bool) -> Vec<u8> {
    let record = [32, 0, 0, 0, 8, 0, 0, 0, u8::from(is_commit), 12, 0, 0, 0, 0, 0, 0, 0];
    with_producer_id(producer_id, batch(offset, 1, CONTROL_BIT | TRANSACTIONAL_BIT, &record))
}

fn data(offset: i64, producer_id: i64) -> Vec<u8> {
    with_producer_id(producer_id, batch(offset, 2, TRANSACTIONAL_BIT, b"ab"))
}

#[test]
fn splitting_stops_at_a_truncated_batch() {
    let mut bytes = [batch(10, 3, 0, b"abc"), batch(13, 1, 0, b"d"), batch(14, 9, 0, b"rest")].concat();
    bytes.truncate(bytes.len() - 1);
    assert_eq!(split_and_format(bytes, 10), (vec!["10".into(), "13".into()], None));
}

#[test]
fn batches_before_the_position_are_skipped() {
    let bytes = [batch(10, 3, 0, b"abc"), batch(13, 1, 0, b"d")].concat();
    assert_eq!(split_and_format(bytes, 13), (vec!["13".into()], None));
}

#[test]
fn adjacent_offsets_without_records_form_one_gap() {
    let mut emptied = batch(7, 3, 0, b"");
    emptied[57..61].copy_from_slice(&0i32.to_be_bytes());
    update_crc(&mut emptied);
    let log = [batch(0, 2, 0, b"ab"), marker(2, 7, true), marker(3, 8, true), emptied, batch(12, 1, 0, b"c")];
    let (pieces, unmirrorable) = split_and_format(log.concat(), 0);
    assert_eq!(
        (pieces.as_slice(), unmirrorable),
        (["0".into(), "2..12".into(), "12".into()].as_slice(), None)
    );
    let (pieces, _) = split_and_format(batch(5, 1, 0, b"x"), 2);
    assert_eq!(pieces, ["2..5", "5"], "offsets that retention removed");
    let (pieces, _) = split_and_format(marker(5, 7, true), 5);
    assert_eq!(pieces, ["5..6"], "a marker at the log end");
}

#[test]
fn begin_at_adds_or_extends_a_leading_gap() {
    let begun_at = |log: Vec<u8>, position, from| {
        let mut cut = split(&log.into(), position, Vec::new());
        cut.begin_at(from);
        format_pieces(&cut.pieces)
    };
    assert_eq!(begun_at(batch(5, 1, 0, b"x"), 5, 2), ["2..5", "5"]);
    assert_eq!(begun_at(batch(5, 1, 0, b"x"), 5, 5), ["5"]);
    assert_eq!(begun_at([marker(5, 7, true), batch(6, 1, 0, b"x")].concat(), 5, 2), ["2..6", "6"]);
    assert!(begun_at(Vec::new(), 5, 2).is_empty(), "nothing was fetched yet");
}

/// Producer 7 aborts one transaction and commits the next. Producer 8 commits in between. The first batch of
/// producer 7 is before the fetched range.
#[test]
fn only_aborted_records_become_gaps() {
    let log = [
        data(10, 7),
        data(12, 8),
        marker(14, 7, false),
        marker(15, 8, true),
        data(16, 7),
        marker(18, 7, true),
    ];
    let aborted = vec![AbortedTxn { producer_id: 7, first_offset: 3 }];
    let pieces =
        |position| format_pieces(&split(&Bytes::from(log.concat()), position, aborted.clone()).pieces);
    assert_eq!(pieces(10), ["10..12", "12", "14..16", "16", "18..19"]);
    assert_eq!(pieces(14), ["14..16", "16", "18..19"], "skipped batches still update the transaction state");
    let twice = [data(10, 7), marker(12, 7, false), data(13, 7), marker(15, 7, false), data(16, 7)].concat();
    let aborted = [13, 10].map(|first_offset| AbortedTxn { producer_id: 7, first_offset }).to_vec();
    assert_eq!(format_pieces(&split(&Bytes::from(twice), 10, aborted).pieces), ["10..16", "16"]);
}

/// Redpanda's transactions begin at an offset that no fetch returns.
#[test]
fn a_transaction_may_begin_in_a_hole_and_be_listed_twice() {
    let log = [data(1, 7), marker(3, 7, false), data(5, 7), marker(7, 7, true)].concat();
    let aborted = vec![AbortedTxn { producer_id: 7, first_offset: 0 }; 2];
    assert_eq!(format_pieces(&split(&log.into(), 0, aborted).pieces), ["0..5", "5", "7..8"]);
}

/// The CRC of a batch does not cover its base offset.
#[test]
fn a_batch_beyond_the_log_end_creates_no_gap() {
    let log = [batch(0, 2, 0, b"ab"), batch(1 << 40, 1, 0, b"c")].concat();
    let log = Bytes::from(log);
    let bounded = |left_before| {
        let mut cut = split(&log, 0, Vec::new());
        let left = cut.truncate_to_end(3, left_before);
        (format_pieces(&cut.pieces), left, cut.unmirrorable)
    };
    assert_eq!(
        bounded(None),
        (vec!["0".into()], Some(2), None),
        "the batch may have been appended after the end was read"
    );
    assert!(matches!(bounded(Some(2)), (_, _, Some(UnmirrorableBatch::Corrupt { offset: 2, .. }))));
    let overlapping = [batch(0, 4, 0, b"ab"), batch(2, 1, 0, b"c")].concat();
    assert!(matches!(split_and_format(overlapping, 0).1, Some(UnmirrorableBatch::Corrupt { offset: 4, .. })));
    let mut whole = super::split(&batch(0, 2, 0, b"ab").into(), 0, Vec::new());
    assert_eq!(whole.truncate_to_end(2, None), None);
    assert_eq!((format_pieces(&whole.pieces), whole.unmirrorable), (vec!["0".into()], None));
}

#[test]
fn a_gap_takes_the_timestamp_of_its_marker() {
    let Piece::Gap(gap) = &split(&Bytes::from(marker(5, 7, true)), 5, Vec::new()).pieces[0] else {
        panic!("a gap")
    };
    assert_eq!(gap.timestamp_ms, 1_700_000_000_009);
}

#[test]
fn an_unmirrorable_batch_stops_the_split_and_reports_its_offset() {
    let first = || batch(0, 2, 0, b"ab");
    let after = |next: Vec<u8>| split_and_format([first(), next].concat(), 0);
    let unreadable =
        |unmirrorable| matches!(unmirrorable, Some(UnmirrorableBatch::Unreadable { offset: 2, .. }));
    assert!(unreadable(after(batch(2, 1, TIMESTAMP_TYPE_BIT, b"x")).1));
    let mut compacted = batch(2, 4, 0, b"x");
    compacted[57..61].copy_from_slice(&3i32.to_be_bytes());
    update_crc(&mut compacted);
    assert!(unreadable(after(compacted.clone()).1));
    compacted[57..61].copy_from_slice(&5i32.to_be_bytes());
    update_crc(&mut compacted);
    assert!(
        matches!(after(compacted).1, Some(UnmirrorableBatch::Corrupt { offset: 2, .. })),
        "more records than offsets"
    );
}

#[test]
fn removed_offsets_are_reported_with_the_preceding_timestamp() {
    let removed = |log: &[Vec<u8>], position| {
        let found = split(&log.concat().into(), position, Vec::new()).first_removed;
        found.map(|RemovedOffsets { from, after_ms }| (from, after_ms))
    };
    let with_max_timestamp = |mut batch: Vec<u8>, max_timestamp: i64| {
        batch[35..43].copy_from_slice(&max_timestamp.to_be_bytes());
        update_crc(&mut batch);
        batch
    };
    let before = with_max_timestamp(batch(0, 2, 0, b"ab"), 40);
    assert_eq!(
        removed(&[before.clone(), marker(2, 7, true), batch(3, 1, 0, b"c")], 0),
        None,
        "a marker is not a removed record"
    );
    assert_eq!(
        removed(&[before.clone(), batch(5, 1, 0, b"c"), batch(9, 1, 0, b"d")], 0),
        Some((2, Some(40)))
    );
    assert_eq!(
        removed(&[before.clone(), batch(5, 1, 0, b"c")], 2),
        Some((2, Some(40))),
        "the preceding batch is already mirrored"
    );
    assert_eq!(removed(&[batch(5, 1, 0, b"c")], 2), Some((2, None)));
    assert_eq!(
        removed(&[with_max_timestamp(batch(8, 2, 0, b"ab"), 50), compacted_batch(0)], 8),
        Some((10, Some(50)))
    );
}

/// Builds a batch of four offsets from which compaction has removed the second record.
fn compacted_batch(attributes: i16) -> Vec<u8> {
    let record = |delta: u8| [12, 0, 0, delta * 2, 1, 1, 0];
    let mut batch = batch(10, 4, attributes, &[record(0), record(2), record(3)].concat());
    batch[57..61].copy_from_slice(&3i32.to_be_bytes());
    update_crc(&mut batch);
    batch
}

#[test]
fn a_compacted_batch_is_split_at_its_holes_and_at_the_position() {
    assert_eq!(
        split_and_format(compacted_batch(0), 10),
        (vec!["10".into(), "11..12".into(), "12".into()], None)
    );
    assert_eq!(split_and_format(compacted_batch(0), 11).0, ["11..12", "12"]);
    assert_eq!(split_and_format(compacted_batch(0), 13).0, ["13"]);
}

/// Without the gap limit, one fetch of a compacted topic can have 25,000 gaps. Its pieces would take 20 times
/// the fetched size and stall the link until the last gap is filled.
#[test]
fn many_gaps_are_split_in_several_steps_without_loss() {
    const RECORDS: i32 = 2_000;
    // Every second offset has a record with a value of 20 bytes.
    let body = [&[1, 40][..], &[b'v'; 20], &[0]].concat();
    let mut payload = Vec::new();
    (0..RECORDS).for_each(|number| put_record(&mut payload, 0, 0, number * 2, &body));
    let mut compacted = batch(0, RECORDS * 2, 0, &payload);
    compacted[57..61].copy_from_slice(&RECORDS.to_be_bytes());
    update_crc(&mut compacted);
    let log = Bytes::from([compacted, batch(i64::from(RECORDS) * 2, 1, 0, b"x")].concat());
    let (mut next, mut batches, mut parts) = (0, 0, 0);
    while next <= i64::from(RECORDS) * 2 {
        let SplitRecords { pieces, unmirrorable, .. } = split(&log, next, Vec::new());
        assert_eq!(unmirrorable, None);
        let held_bytes: usize = pieces.iter().map(Piece::memory_bytes).sum();
        assert!(held_bytes < 500 * 700, "{held_bytes}");
        for piece in &pieces {
            batches += i32::from(matches!(piece, Piece::Batch(..)));
            assert!(piece.next_offset() == next + 1, "{next}: {piece:?}");
            next = piece.next_offset();
        }
        parts += 1;
    }
    assert_eq!((next, batches), (i64::from(RECORDS) * 2 + 1, RECORDS + 1));
    assert!(parts > 3, "{parts}");
}

#[test]
fn a_delete_horizon_is_not_mirrored() {
    let record = [12, 0, 2, 0, 1, 1, 0];
    let pieces = split(&batch(10, 1, DELETE_HORIZON_BIT, &record).into(), 10, Vec::new()).pieces;
    let [Piece::Batch(batch, AppendPath::Reencoded)] = pieces.as_slice() else { panic!("{pieces:?}") };
    assert!(!batch.header.has_delete_horizon());
    assert_eq!(
        batch.header.base_timestamp, 1_700_000_000_001,
        "the record's timestamp is relative to the delete horizon"
    );
}

#[test]
fn log_append_time_becomes_create_time() {
    let pieces = split(&compacted_batch(TIMESTAMP_TYPE_BIT).into(), 12, Vec::new()).pieces;
    let [Piece::Batch(batch, AppendPath::Reencoded)] = pieces.as_slice() else { panic!("{pieces:?}") };
    assert!(!batch.header.is_log_append_time());
    assert_eq!(
        (batch.header.base_timestamp, batch.header.max_timestamp),
        (1_700_000_000_009, 1_700_000_000_009)
    );
}

#[test]
fn a_flipped_bit_is_never_passed_on() {
    let mut bytes = batch(0, 2, 0, b"some records");
    *bytes.last_mut().expect("byte") ^= 1;
    assert!(
        matches!(split_and_format(bytes, 0), (none, Some(UnmirrorableBatch::Corrupt { offset: 0, .. })) if none.is_empty())
    );
}

#[test]
fn a_hostile_length_is_corrupt_and_not_an_endless_loop() {
    for length in [i32::MIN, -1, 0, 20] {
        let mut bytes = batch(0, 1, 0, b"x");
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        assert!(
            matches!(split_and_format(bytes, 0).1, Some(UnmirrorableBatch::Corrupt { offset: 0, .. })),
            "{length}"
        );
    }
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), position in any::<i32>()) {
        let aborted = vec![AbortedTxn { producer_id: 0, first_offset: 0 }];
        let _ = split(&Bytes::from(bytes), i64::from(position), aborted);
    }

    /// The payload of a marker can contain arbitrary bytes.
    #[test]
    fn a_marker_with_a_random_payload_never_panics(payload in prop::collection::vec(any::<u8>(), 0..30)) {
        let marker = with_producer_id(7, batch(0, 1, CONTROL_BIT, &payload));
        let aborted = vec![AbortedTxn { producer_id: 7, first_offset: 0 }];
        prop_assert_eq!(split(&Bytes::from(marker), 0, aborted).pieces.len(), 1);
    }
}
