//! Tests what a mirror may hold at offsets where its source has no visible record.

use broker::{Cluster, Log, Marker};

use super::*;
use crate::model::mirrors::FillMethod;

/// A producer at the source, and one that fills gaps.
const SOURCE_PRODUCER: i64 = 5;
const GAP_PRODUCER: i64 = 9;
const FILLER: &str = "__lockstep.filler";

enum LogEntry<'a> {
    Plain(&'a [&'a str]),
    /// Part of a transaction.
    Transactional(&'a [&'a str]),
    Commit,
    Abort,
    /// A marker that fills a gap.
    Marker,
    /// A filler record, which consumers can see.
    Filler,
}

use LogEntry::{Abort, Commit, Filler, Plain, Transactional};

fn record(value: &str, headers: &[&str]) -> Record {
    let headers = headers.iter().map(|name| ((*name).to_owned(), Vec::new())).collect();
    Record { timestamp_ms: 1_000, key: None, value: Some(value.as_bytes().to_vec()), headers }
}

fn log<T>(cluster: &Cluster, act: impl FnOnce(&mut Log) -> T) -> T {
    cluster.with(|state| act(&mut state.partition_mut(TOPIC, 0).expect("the topic exists").log))
}

fn add(cluster: &Cluster, piece: &LogEntry<'_>) {
    let rules = TopicConfigs::default().rules();
    let records = |values: &[&str]| values.iter().map(|value| record(value, &[])).collect::<Vec<_>>();
    let marker = |log: &mut Log, producer_id, commit| {
        let marker = Marker { producer_id, producer_epoch: 0, commit, coordinator_epoch: 0 };
        let end = log.end();
        log.append_marker(marker, &rules, 0, 1_000, end).expect("the input is valid");
    };
    log(cluster, |log| {
        let batch = match piece {
            LogEntry::Commit | LogEntry::Abort => {
                return marker(log, SOURCE_PRODUCER, matches!(piece, LogEntry::Commit));
            }
            LogEntry::Marker => return marker(log, GAP_PRODUCER, false),
            LogEntry::Plain(values) => batch::write(&records(values), BatchIdentity::NONE),
            LogEntry::Filler => batch::write(&[record("", &[FILLER])], BatchIdentity::NONE),
            LogEntry::Transactional(values) => {
                let next = log.producers.get(SOURCE_PRODUCER).map_or(0, |known| known.last_sequence() + 1);
                let identity =
                    BatchIdentity { producer_id: SOURCE_PRODUCER, producer_epoch: 0, base_sequence: next };
                batch::write_with(batch::TRANSACTIONAL, &records(values), identity)
            }
        };
        log.append(&batch, &rules, 0, 1_000).expect("the input is valid");
    });
}

fn holding(pieces: &[LogEntry<'_>]) -> Cluster {
    let cluster = cluster(&[]);
    pieces.iter().for_each(|piece| add(&cluster, piece));
    cluster
}

/// Returns which of DP-1, DP-2 and DP-3 the mirror violates, given the source's whole log.
fn violations_in(fills: FillMethod, source: &Cluster, mirror: &Cluster) -> Vec<&'static str> {
    let mirrors = MirrorModels::with_fill_method(TOPIC, TOPIC, fills);
    check_logs_with(&mirrors, &mut log_invariants(), &mut SourceHistory::default(), source, mirror)
}

fn violated(fills: FillMethod, source: &[LogEntry<'_>], mirror: &[LogEntry<'_>]) -> Vec<&'static str> {
    violations_in(fills, &holding(source), &holding(mirror))
}

const CONTROL: FillMethod = FillMethod::Control;

#[test]
fn committed_record_is_copied_and_its_marker_is_a_gap() {
    let source = [Transactional(&["a", "b"]), Commit, Plain(&["c"])];
    let mirror = [Plain(&["a", "b"]), LogEntry::Marker, Plain(&["c"])];
    assert!(violated(CONTROL, &source, &mirror).is_empty());
    assert!(violated(CONTROL, &source, &mirror[..2]).is_empty(), "the mirror may lag");
    assert_eq!(violated(CONTROL, &source, &[Plain(&["a", "b"]), Plain(&["c"])]), ["DP-1", "DP-3"]);
}

#[test]
fn detects_a_batch_that_is_still_transactional() {
    let source = [Transactional(&["a"]), Commit];
    assert_eq!(violated(CONTROL, &source, &[Transactional(&["a"])]), ["DP-3"]);
}

#[test]
fn aborted_record_is_a_gap() {
    let source = [Transactional(&["a", "b"]), Abort, Plain(&["c"])];
    let filled = [LogEntry::Marker, LogEntry::Marker, LogEntry::Marker, Plain(&["c"])];
    assert!(violated(CONTROL, &source, &filled).is_empty());
    let shown = violated(CONTROL, &source, &[Plain(&["a", "b"]), LogEntry::Marker]);
    assert_eq!(shown, ["DP-1", "DP-2"], "the batch keeps the source's bytes");
}

#[test]
fn aborted_and_rewritten_record_counts_once() {
    let source = [Transactional(&["a"]), Abort, Transactional(&["a"]), Commit];
    let right = [LogEntry::Marker, LogEntry::Marker, Plain(&["a"]), LogEntry::Marker];
    assert!(violated(CONTROL, &source, &right).is_empty());
    let twice = [Plain(&["a"]), LogEntry::Marker, Plain(&["a"]), LogEntry::Marker];
    assert_eq!(violated(CONTROL, &source, &twice), ["DP-1", "DP-2"]);
}

#[test]
fn filler_may_not_replace_a_record() {
    let source = [Plain(&["a"]), Plain(&["b"])];
    assert_eq!(violated(CONTROL, &source, &[LogEntry::Marker]), ["DP-1", "DP-3"]);
    assert_eq!(violated(FillMethod::Record, &source, &[Plain(&["a"]), Filler]), ["DP-1", "DP-3"]);
}

#[test]
fn open_transaction_is_neither_record_nor_gap() {
    let source = [Plain(&["a"]), Transactional(&["b"]), Plain(&["c"])];
    assert!(violated(CONTROL, &source, &source[..1]).is_empty());
    assert!(violated(CONTROL, &source, &[Plain(&["a"]), Plain(&["b"])]).contains(&"DP-1"));
    assert!(violated(CONTROL, &source, &[Plain(&["a"]), LogEntry::Marker]).contains(&"DP-1"));
}

#[test]
fn mirror_may_not_pass_the_last_stable_offset() {
    // The second transaction has ended, the first one hasn't: its marker is a gap, and may not be filled yet.
    let source = holding(&[Plain(&["a"])]);
    log(&source, |log| {
        let rules = TopicConfigs::default().rules();
        for producer_id in [SOURCE_PRODUCER, SOURCE_PRODUCER + 1] {
            let identity = BatchIdentity { producer_id, producer_epoch: 0, base_sequence: 0 };
            log.append(
                &batch::write_with(batch::TRANSACTIONAL, &[record("b", &[])], identity),
                &rules,
                0,
                1_000,
            )
            .expect("the input is valid");
        }
    });
    let mirror = holding(&[Plain(&["a"])]);
    assert!(violations_in(CONTROL, &source, &mirror).is_empty());
    add(&source, &Commit);
    assert_eq!(log(&source, |log| log.last_stable_offset(log.end())), 2, "the other transaction is open");
    add(&mirror, &Plain(&["b"]));
    assert!(violations_in(CONTROL, &source, &mirror).is_empty());
    add(&mirror, &Plain(&["b"]));
    assert!(violations_in(CONTROL, &source, &mirror).contains(&"DP-1"));
}

#[test]
fn gaps_must_use_the_configured_fill_method() {
    let source = [Plain(&["a"]), Transactional(&["b"]), Abort];
    let with = |fills, piece: fn() -> LogEntry<'static>| {
        violated(fills, &source, &[Plain(&["a"]), piece(), piece()])
    };
    assert!(with(CONTROL, || LogEntry::Marker).is_empty());
    assert!(with(FillMethod::Record, || Filler).is_empty());
    assert_eq!(with(CONTROL, || Filler), ["DP-1", "DP-3"]);
    assert_eq!(with(FillMethod::Record, || LogEntry::Marker), ["DP-1", "DP-3"]);
}

#[test]
fn records_lost_to_retention_are_a_gap() {
    let source = holding(&[Plain(&["a"]), Plain(&["b"]), Plain(&["c"])]);
    let mirror = holding(&[Plain(&["a"]), LogEntry::Marker, Plain(&["c"])]);
    assert_eq!(violations_in(CONTROL, &source, &mirror), ["DP-1", "DP-3"]);
    cut(&source, 2);
    assert!(violations_in(CONTROL, &source, &mirror).is_empty());
}

#[test]
fn rest_of_a_trimmed_batch_follows_the_gap() {
    let source = holding(&[Plain(&["a"]), Plain(&["b", "c", "d"])]);
    let mirror = |rest: &[&str]| holding(&[Plain(&["a"]), LogEntry::Marker, Plain(rest)]);
    assert_eq!(violations_in(CONTROL, &source, &mirror(&["c", "d"])), ["DP-1", "DP-3"]);
    cut(&source, 2);
    assert!(violations_in(CONTROL, &source, &mirror(&["c", "d"])).is_empty());
    assert_eq!(
        violations_in(CONTROL, &source, &mirror(&["c"])),
        ["DP-3"],
        "the mirror has only part of the batch"
    );
}

#[test]
fn truncated_marker_does_not_end_its_transaction() {
    let source = holding(&[Transactional(&["a"]), Commit]);
    let mut history = SourceHistory::default();
    source.with(|state| history.update(state, |_| true));
    history.truncate(&(TOPIC.to_owned(), 0), 1);
    log(&source, |log| log.truncate(1));
    add(&source, &Abort);
    let mirrors = MirrorModels::single(TOPIC, TOPIC);
    let mut checker = |mirror: &[LogEntry<'_>]| {
        check_logs_with(&mirrors, &mut log_invariants(), &mut history, &source, &holding(mirror))
    };
    assert!(checker(&[LogEntry::Marker, LogEntry::Marker]).is_empty());
    assert!(checker(&[Plain(&["a"]), LogEntry::Marker]).is_empty(), "the record was once committed");
}
