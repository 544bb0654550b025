use bytes::BytesMut;
use test_client::batch::{self, BatchIdentity, Record};

use super::*;
use crate::model::batches;

const SOURCE_PRODUCER: i64 = 5;

fn record(value: &str, headers: &[&str]) -> Record {
    let headers = headers.iter().map(|name| ((*name).to_owned(), Vec::new())).collect();
    Record { timestamp_ms: 1_000, key: None, value: Some(value.as_bytes().to_vec()), headers }
}

fn identity(producer_id: i64) -> BatchIdentity {
    BatchIdentity { producer_id, producer_epoch: 0, base_sequence: 0 }
}

/// Concatenates single-record batches at consecutive offsets.
fn log(batches: &[Bytes]) -> Bytes {
    let mut out = BytesMut::new();
    for (offset, batch) in (0_i64..).zip(batches) {
        let begin = out.len();
        out.extend_from_slice(batch);
        out[begin..begin + 8].copy_from_slice(&offset.to_be_bytes());
    }
    out.freeze()
}

fn read(batches: &[Bytes], aborted: &[(i64, i64)]) -> Vec<i64> {
    let mut read = PartitionContents { start: 0, end: 0, records: BTreeMap::new() };
    let next = read.add_fetched(FetchResult { records: log(batches), aborted: aborted.to_vec() });
    assert_eq!(next, Ok(batches.len() as i64));
    read.records.into_keys().collect()
}

#[test]
fn aborted_records_markers_and_fillers_are_skipped() {
    let part = |value: &str| {
        batch::write_with(batch::TRANSACTIONAL, &[record(value, &[])], identity(SOURCE_PRODUCER))
    };
    let plain = batch::write(&[record("b", &[])], BatchIdentity::NONE);
    let filler = batch::write(&[record("", &["__lockstep.filler"])], BatchIdentity::NONE);
    let (abort, commit) =
        (batches::tests::marker(SOURCE_PRODUCER, false), batches::tests::marker(SOURCE_PRODUCER, true));
    let all = [part("a"), plain, abort, part("c"), commit, filler];
    assert_eq!(read(&all, &[(0, SOURCE_PRODUCER)]), [1, 3]);
    assert_eq!(read(&all, &[]), [0, 1, 3], "no transaction is listed as aborted");
    assert_eq!(
        read(&all, &[(0, SOURCE_PRODUCER + 1)]),
        [0, 1, 3],
        "another producer's transaction was aborted"
    );
}

#[test]
fn empty_offset_equals_only_an_empty_offset() {
    let of = |records: &[(i64, u64)]| PartitionContents {
        start: 0,
        end: 3,
        records: records.iter().copied().collect(),
    };
    let source = of(&[(0, 7), (2, 8)]);
    let compare = |mirror: &[(i64, u64)], lost_to| {
        check_equal(
            (&source, source.start),
            &of(mirror),
            AllowedDifferences { lost_to, ..AllowedDifferences::default() },
        )
    };
    assert_eq!(compare(&[(0, 7), (2, 8)], 0), Ok(2));
    assert!(compare(&[(0, 7)], 2).is_err(), "the mirror lacks a record");
    assert_eq!(compare(&[(0, 7)], 3), Ok(1), "the record was deleted before it could be mirrored");
    assert!(compare(&[(0, 7), (2, 9)], 3).is_err(), "the mirror has a different record");
    assert!(compare(&[(0, 7), (1, 9), (2, 8)], 0).is_err(), "the mirror has a record that the source lacks");
    let acknowledged = BTreeMap::from([(1, 9)]);
    assert!(check_has_acknowledged(&source, &acknowledged, 1).is_err());
    assert_eq!(check_has_acknowledged(&source, &acknowledged, 2), Ok(()));
    assert!(check_has_no_aborted(&source, &BTreeMap::from([(2, 8)])).is_err());
    assert_eq!(check_has_no_aborted(&source, &BTreeMap::from([(1, 9), (2, 9)])), Ok(()));
}

#[test]
fn mirror_ends_at_the_source_end_or_above_a_hanging_transaction() {
    let of = |start, end| PartitionContents { start, end, records: BTreeMap::new() };
    let (source, open) =
        (of(0, 115), AllowedDifferences { ends_above: true, ..AllowedDifferences::default() });
    let compare = |end, leeway| check_equal((&source, 0), &of(0, end), leeway);
    assert_eq!([compare(115, AllowedDifferences::default()), compare(165, open)], [Ok(0), Ok(0)]);
    assert!(compare(165, AllowedDifferences::default()).is_err());
    assert!(compare(114, open).is_err(), "the mirror ends too early");
}
