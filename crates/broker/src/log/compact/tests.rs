//! Tests of the batches that remain after compaction.

use super::*;
use crate::configs::TopicConfigs;
use crate::log::{Marker, Rules};

const NOW_MS: i64 = 1_000_000;
const DAY_MS: i64 = 86_400_000;
const COMPACTION: Compaction =
    Compaction { dirty_ratio_min: 0.0, lag_min_ms: 0, delete_retention_ms: DAY_MS };
const TRANSACTIONAL: i16 = 0x10;
const DELETE_HORIZON: i16 = 0x40;

/// Returns rules under which each segment holds one batch.
fn rules() -> Rules {
    let mut configs = TopicConfigs::default();
    configs.set("cleanup.policy", "compact").expect("known");
    configs.set("segment.bytes", "14").expect("known");
    Rules { segment_bytes: 120, ..configs.rules() }
}

/// Keys with their values.
type Pairs<'a> = &'a [(&'a str, Option<&'a str>)];

fn batch(producer: (i64, i16, i32), attributes: i16, pairs: Pairs<'_>) -> Vec<u8> {
    let mut records = bytes::BytesMut::new();
    for (delta, (key, value)) in (0..).zip(pairs) {
        let mut payload = vec![(key.len() as u8) << 1];
        payload.extend_from_slice(key.as_bytes());
        match value {
            None => payload.push(1),
            Some(value) => {
                payload.push((value.len() as u8) << 1);
                payload.extend_from_slice(value.as_bytes());
            }
        }
        payload.push(0);
        let record = FullRecord {
            offset_delta: delta,
            timestamp: NOW_MS + delta,
            key: None,
            has_value: true,
            payload,
        };
        record.write(NOW_MS, &mut records);
    }
    let mut out = vec![0; 61];
    out.extend_from_slice(&records);
    let count = pairs.len() as i32;
    let length = (out.len() - 12) as i32;
    for (at, field) in [
        (8, length.to_be_bytes().to_vec()),
        (16, vec![2]),
        (21, attributes.to_be_bytes().to_vec()),
        (23, (count - 1).to_be_bytes().to_vec()),
        (27, NOW_MS.to_be_bytes().to_vec()),
        (35, (NOW_MS + i64::from(count) - 1).to_be_bytes().to_vec()),
        (43, producer.0.to_be_bytes().to_vec()),
        (51, producer.1.to_be_bytes().to_vec()),
        (53, producer.2.to_be_bytes().to_vec()),
        (57, count.to_be_bytes().to_vec()),
    ] {
        out[at..at + field.len()].copy_from_slice(&field);
    }
    let crc = crc32c::crc32c(&out[21..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out
}

const NO_PRODUCER: (i64, i16, i32) = (-1, -1, -1);

fn put(log: &mut Log, bytes: &[u8]) {
    log.append(bytes, &rules(), 0, NOW_MS).expect("taken");
}

fn end(log: &mut Log, producer_id: i64, commit: bool) {
    let marker = Marker { producer_id, producer_epoch: 0, commit, coordinator_epoch: 0 };
    let all = log.end();
    log.append_marker(marker, &rules(), 0, NOW_MS, all).expect("taken");
}

/// Appends a batch that rolls the segment, so that all earlier batches become cleanable.
fn roll(log: &mut Log) {
    put(log, &batch(NO_PRODUCER, 0, &[("active", Some("a record with almost no room beside it"))]));
}

fn compact(log: &mut Log, now_ms: i64) -> bool {
    let all = log.end();
    log.compact(COMPACTION, now_ms, all)
}

/// Returns the base offset, last offset and record offsets of each batch, and asserts that its checksum is valid.
fn remaining_batches(log: &Log) -> Vec<(i64, i64, Vec<i64>)> {
    let batches = log.batches().map(|batch| {
        assert!(batch.header.is_intact(&batch.bytes), "{:?}", batch.header);
        let records = records::read_full(&batch.header, &batch.bytes).expect("whole");
        let offsets = records.iter().map(|record| batch.header.base_offset + record.offset_delta).collect();
        (batch.header.base_offset, batch.header.last_offset(), offsets)
    });
    batches.collect()
}

#[test]
fn newest_record_of_each_key_remains_and_batches_keep_their_offset_ranges() {
    let mut log = Log::new();
    put(&mut log, &batch(NO_PRODUCER, 0, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]));
    put(&mut log, &batch(NO_PRODUCER, 0, &[("c", Some("2")), ("d", Some("2"))]));
    put(&mut log, &batch(NO_PRODUCER, 0, &[("d", Some("3"))]));
    put(&mut log, &batch(NO_PRODUCER, 0, &[("b", Some("4")), ("d", Some("4"))]));
    roll(&mut log);
    let (records, stored) = (records_of(&log, 0), log.stored_bytes());
    assert!(compact(&mut log, NOW_MS));
    assert_eq!(
        remaining_batches(&log),
        [(0, 2, vec![0]), (3, 4, vec![3]), (6, 7, vec![6, 7]), (8, 8, vec![8])],
        "what was at offset 5 has no batch any more"
    );
    assert_eq!((log.start(), log.end(), log.compactions()), (0, 9, (1, 8)));
    assert_eq!(records_of(&log, 0), records[..1], "the same record");
    assert!(log.stored_bytes() < stored);
    let header = log.batches().next().expect("there").header;
    assert_eq!((header.base_timestamp, header.max_timestamp, header.count), (NOW_MS, NOW_MS, 1));
    // A read at a removed offset returns the next batch.
    let read = log.read(5, log.end(), 1 << 20, true);
    assert_eq!(Header::read(&read.records).map(|header| header.base_offset), Some(6));
}

fn records_of(log: &Log, batch: usize) -> Vec<FullRecord> {
    let batch = log.batches().nth(batch).expect("there");
    records::read_full(&batch.header, &batch.bytes).expect("whole")
}

#[test]
fn only_the_last_empty_batch_of_a_producer_remains() {
    let mut log = Log::new();
    for sequence in 0..2 {
        put(&mut log, &batch((7, 0, sequence), 0, &[("a", Some("1"))]));
    }
    put(&mut log, &batch(NO_PRODUCER, 0, &[("a", Some("2"))]));
    roll(&mut log);
    compact(&mut log, NOW_MS);
    assert_eq!(remaining_batches(&log), [(1, 1, vec![]), (2, 2, vec![2]), (3, 3, vec![3])]);
    let header = log.batches().next().expect("there").header;
    assert_eq!((header.producer_id, header.last_sequence(), header.count), (7, 1, 0));
    assert_eq!((header.base_timestamp, header.max_timestamp), (-1, NOW_MS));
}

#[test]
fn aborted_records_are_removed_before_their_marker() {
    let mut log = Log::new();
    put(&mut log, &batch((7, 0, 0), TRANSACTIONAL, &[("a", Some("1"))]));
    put(&mut log, &batch((7, 0, 1), TRANSACTIONAL, &[("b", Some("1"))]));
    end(&mut log, 7, false);
    put(&mut log, &batch((7, 0, 2), TRANSACTIONAL, &[("b", Some("2"))]));
    end(&mut log, 7, true);
    put(&mut log, &batch((7, 0, 3), TRANSACTIONAL, &[("c", Some("2"))]));
    end(&mut log, 7, true);
    roll(&mut log);
    compact(&mut log, NOW_MS);
    let markers = |log: &Log| -> Vec<i64> {
        log.batches()
            .filter(|batch| batch.header.is_control())
            .map(|batch| batch.header.base_offset)
            .collect()
    };
    assert_eq!(remaining_batches(&log)[0], (2, 2, vec![2]), "its marker is still there");
    assert_eq!((markers(&log), log.aborted.within(0, 9).len()), (vec![2, 4, 6], 1));
    // The second pass finds the marker of an empty transaction, and a pass after the delete horizon removes it.
    compact_again(&mut log, NOW_MS);
    assert_eq!(markers(&log), [2, 4, 6]);
    // If the transaction stayed listed without its marker, consumers would treat the producer's later commits as
    // aborted.
    assert!(log.aborted.within(0, 9).is_empty());
    let header = log.batches().next().expect("there").header;
    assert_eq!(header.delete_horizon_ms(), Some(NOW_MS + DAY_MS));
    compact_again(&mut log, NOW_MS + DAY_MS);
    assert_eq!(markers(&log), [4, 6]);
}

/// Appends a batch to make the log dirty, and compacts the log.
fn compact_again(log: &mut Log, now_ms: i64) {
    roll(log);
    assert!(compact(log, now_ms));
}

#[test]
fn tombstone_remains_for_the_delete_retention() {
    let mut log = Log::new();
    put(&mut log, &batch(NO_PRODUCER, 0, &[("a", Some("1"))]));
    put(&mut log, &batch(NO_PRODUCER, 0, &[("a", None), ("b", Some("1"))]));
    roll(&mut log);
    let before = records_of(&log, 1);
    compact(&mut log, NOW_MS);
    assert_eq!(remaining_batches(&log)[0], (1, 2, vec![1, 2]));
    let header = log.batches().next().expect("there").header;
    assert_eq!(
        (header.attributes & DELETE_HORIZON, header.base_timestamp),
        (DELETE_HORIZON, NOW_MS + DAY_MS)
    );
    assert_eq!(records_of(&log, 0), before, "their own timestamps are what they were");
    compact_again(&mut log, NOW_MS + DAY_MS - 1);
    assert_eq!(remaining_batches(&log)[0], (1, 2, vec![1, 2]));
    compact_again(&mut log, NOW_MS + DAY_MS);
    assert_eq!(remaining_batches(&log)[0], (1, 2, vec![2]));
}

#[test]
fn open_recent_active_or_barely_dirty_segments_are_not_compacted() {
    let mut log = Log::new();
    put(&mut log, &batch(NO_PRODUCER, 0, &[("a", Some("1"))]));
    let all =
        |log: &mut Log, how: Compaction, now_ms| (log.compact(how, now_ms, 9), remaining_batches(log).len());
    assert_eq!(all(&mut log, COMPACTION, NOW_MS), (false, 1), "active");
    put(&mut log, &batch(NO_PRODUCER, 0, &[("a", Some("2"))]));
    roll(&mut log);
    assert_eq!(all(&mut log, Compaction { lag_min_ms: 10, ..COMPACTION }, NOW_MS + 9), (false, 3), "young");
    put(&mut log, &batch((7, 0, 0), TRANSACTIONAL, &[("b", Some("1"))]));
    roll(&mut log);
    assert_eq!(all(&mut log, Compaction { lag_min_ms: 10, ..COMPACTION }, NOW_MS + 10), (true, 4));
    end(&mut log, 7, true);
    roll(&mut log);
    assert_eq!(
        all(&mut log, Compaction { dirty_ratio_min: 0.99, ..COMPACTION }, NOW_MS),
        (false, 6),
        "too little"
    );
    assert!(all(&mut log, COMPACTION, NOW_MS).0);
}

/// Returns `batch` with other attributes and another base timestamp. Its records keep their timestamps.
fn reencoded(batch: &[u8], attributes: i16, base_timestamp: i64) -> Vec<u8> {
    let header = Header::read(batch).expect("whole");
    let records = records::read_full(&header, batch).expect("readable");
    let records: Vec<_> = records.iter().collect();
    let mut out =
        rewritten(batch, &Header { attributes, ..header }, &records, Some(base_timestamp)).1.to_vec();
    out[21..23].copy_from_slice(&attributes.to_be_bytes());
    let crc = crc32c::crc32c(&out[21..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out
}

/// Returns a log with this one batch, whose segment a refused batch has rolled.
fn rolled_by_refusal(only: &[u8]) -> Log {
    let rules = Rules { segment_bytes: 1 << 20, segment_ms: 1, ..rules() };
    let mut log = Log::new();
    let end = log.append(only, &rules, 0, NOW_MS).expect("taken").end;
    assert!(!compact(&mut log, NOW_MS), "the batch is in the active segment");
    let newer = batch((7, -2, 0), 0, &[("a", None); 9]);
    assert_eq!(log.append(&newer, &rules, 0, NOW_MS).map_err(|refusal| refusal.code.code()), Err(47));
    assert_eq!(log.end(), end);
    log
}

#[test]
fn thinned_batch_keeps_its_codec_and_its_timestamps() {
    for codec in 0..=4 {
        let plain = batch(NO_PRODUCER, 0, &[("a", None), ("a", Some("1"))]);
        let mut log = rolled_by_refusal(&reencoded(&plain, codec, NOW_MS + 2));
        assert!(compact(&mut log, NOW_MS));
        let Batch { header, bytes, .. } = log.batches().next().expect("kept");
        let left = records::read_full(header, bytes).expect("readable");
        let left: Vec<_> = left.iter().map(|record| (record.offset_delta, record.timestamp)).collect();
        assert_eq!((header.codec(), header.base_timestamp, left), (codec, NOW_MS + 1, vec![(1, NOW_MS + 1)]));
    }
}

#[test]
fn produced_delete_horizon_removes_tombstones_in_the_first_pass() {
    for codec in [0, 1] {
        let plain = batch((7, 0, 0), 0, &[("a", None), ("a", None)]);
        let mut log = rolled_by_refusal(&reencoded(&plain, DELETE_HORIZON | codec, 0));
        assert!(compact(&mut log, NOW_MS));
        let header = log.batches().next().expect("the producer's last batch").header;
        assert_eq!((header.count, header.attributes, header.last_offset()), (0, 0, 1));
    }
}

#[test]
fn truncation_keeps_the_offsets_of_removed_batches() {
    let mut log = rolled_by_refusal(&reencoded(&batch(NO_PRODUCER, 0, &[("a", Some("1"))]), 0, NOW_MS));
    put(&mut log, &reencoded(&batch(NO_PRODUCER, 0, &[("b", None)]), DELETE_HORIZON, 0));
    roll(&mut log);
    assert!(compact(&mut log, NOW_MS));
    log.truncate(2);
    assert_eq!((log.batches().count(), log.end()), (1, 2));
}
