//! Tests the reading of export files, and the requests that a replay makes of a scripted node.

use std::cell::RefCell;
use std::path::Path;

use api_model::{ExportedRecord, RecordDigest, ReplayLimits};
use replay_rules::record::{Candidate, Fingerprint};
use tempfile::TempDir;

use super::*;

/// A line as version 0.5.0 writes it.
const RELEASED: &str = concat!(
    r#"{"topic":"t","partition":1,"offset":2,"timestamp_ms":3,"key":null,"value":"dg==","#,
    r#""headers":[{"key":"h","value":null}],"transactional":true,"transaction":"COMMITTED"}"#,
);

fn record(offset: i64, key: &str, timestamp_ms: i64) -> ExportedRecord {
    let released = serde_json::from_str(RELEASED).expect("a record");
    ExportedRecord { offset, timestamp_ms, key: Some(key.repeat(4)), ..released }
}

fn lines(records: &[ExportedRecord]) -> String {
    records.iter().map(|record| serde_json::to_string(record).expect("JSON") + "\n").collect()
}

fn directory(files: &[(&str, &[u8])]) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        std::fs::write(directory.path().join(name), content).expect("written");
    }
    directory
}

fn scan(path: &Path) -> Result<Export, Failure> {
    Export::scan(&[path.to_owned()], |_, _| {})
}

fn offsets(export: &Export) -> Result<Vec<i64>, Failure> {
    let mut found = Vec::new();
    for sections in export.partitions.values() {
        sections.for_each(|line| {
            found.push(line.record.offset);
            Ok(())
        })?;
    }
    Ok(found)
}

#[test]
fn a_released_export_is_read_however_an_editor_has_saved_it() {
    let second = RELEASED.replace(r#""partition":1,"offset":2"#, r#""partition":2,"offset":0"#);
    for text in [format!("{RELEASED}\n{second}\n"), format!("\u{feff}{RELEASED}\r\n\r\n {second}")] {
        let files = directory(&[("t.jsonl", text.as_bytes()), ("x.partial", b"{"), ("notes.txt", b"notes")]);
        assert_eq!(scan(files.path()).and_then(|export| offsets(&export)), Ok(vec![2, 0]));
    }
}

#[test]
fn a_faulty_file_is_named_with_its_line_and_a_fix() {
    let edited = |from: &str, to: &str| RELEASED.replace(from, to) + "\n";
    for (second_line, fault) in [
        (RELEASED[..40].to_owned(), "ends in the middle of a record"),
        (format!("{}\n", &RELEASED[..40]), "not an exported record"),
        ("topic,offset\n".to_owned(), "not an exported record"),
        (edited(r#""value":"dg==","#, ""), "missing field `value`"),
        (edited(r#""key":null,"#, ""), "missing field `key`"),
        (edited(r#","value":null"#, ""), "missing field `value`"),
        (edited(r#""transaction""#, r#""outcome""#), "unknown field `outcome`"),
        (edited(":3,", ":3.5,"), "timestamp_ms: invalid type"),
        (edited("dg==", "text!"), "value: must be in base64"),
        (edited(r#""t""#, r#""a b""#), "topic: must be a Kafka topic name"),
        (edited("", ""), "repeated or out of order"),
        (edited("", "").replace('{', "{\0"), "UTF-16"),
        (format!("{{{}", " ".repeat(25 << 20)), "longer than"),
    ] {
        let files = directory(&[("t.jsonl", format!("{RELEASED}\n{second_line}").as_bytes())]);
        let Failure { message, hint, .. } = scan(files.path()).expect_err(fault);
        assert!(
            message.contains("t.jsonl, line 2: ") && message.contains(fault) && hint.is_some(),
            "{message}"
        );
    }
    let other = RELEASED.replace(r#""partition":1"#, r#""partition":2"#);
    let files = directory(&[("t.jsonl", format!("{RELEASED}\n{other}\n{RELEASED}\n").as_bytes())]);
    assert!(scan(files.path()).expect_err("sorted").message.contains("line 3: offset 2 of t[1] is repeated"));
    assert!(scan(directory(&[]).path()).expect_err("empty").message.contains("has no file"));
    let files = directory(&[("t.jsonl", b"")]);
    assert!(
        scan(&files.path().join("t.jsonl")).expect_err("empty").message.contains("t.jsonl has no records")
    );
    assert_eq!(scan(files.path()).expect("only markers").empty_files.len(), 1);
}

#[test]
fn the_files_of_a_repeated_export_are_merged_by_offset() {
    let file = |offsets: &[i64]| lines(&Vec::from_iter(offsets.iter().map(|offset| record(*offset, "a", 5))));
    let files = directory(&[
        ("t.jsonl", file(&[70, 71]).as_bytes()),
        ("t~2.jsonl", file(&[0, 70, 71, 72]).as_bytes()),
    ]);
    let export = scan(files.path()).expect("valid");
    assert_eq!(offsets(&export), Ok(vec![0, 70, 71, 72]));

    std::fs::write(files.path().join("t.jsonl"), lines(&[record(71, "b", 5)])).expect("written");
    assert!(offsets(&export).expect_err("changed").message.contains("t.jsonl has changed"));
    let conflict = offsets(&scan(files.path()).expect("valid")).expect_err("two logs");
    assert!(conflict.message.contains("has another record at offset 71"), "{conflict:?}");
}

/// A node with a compacted partition. Each page has one digest, and each response lists the next of `live`.
#[derive(Default)]
struct Script {
    log: RefCell<Vec<RecordDigest>>,
    live: RefCell<Vec<RecordDigest>>,
    /// The `compared_until` and the offsets of each request.
    requests: RefCell<Vec<(i64, Vec<i64>)>>,
}

fn digest(record: &ExportedRecord, is_replayed: bool) -> RecordDigest {
    let found = Candidate::decode(record).expect("valid").fingerprint(true).expect("fit");
    Fingerprint { is_replayed, ..found }.to_digest()
}

impl Target for Script {
    fn digests(&self, body: &DigestRecords) -> Result<RecordDigests, Failure> {
        let (log, offset) = (self.log.borrow(), body.offset.unwrap_or(0));
        let digests = Vec::from_iter(log.get(offset as usize).cloned());
        let limits = ReplayLimits {
            compacted: true,
            batch_bytes_max: 1_000,
            timestamp_min_ms: 2,
            timestamp_max_ms: 100,
            retained_since_ms: 6,
            tombstones_since_ms: 7,
        };
        Ok(RecordDigests {
            limits,
            next_offset: offset + digests.len() as i64,
            digests,
            end_offset: log.len() as i64,
        })
    }

    fn replay(&self, body: &ReplayRecords) -> Result<ReplayedRecords, Failure> {
        let from = body.compared_until.expect("an offset");
        self.requests.borrow_mut().push((from, body.records.iter().map(|record| record.offset).collect()));
        let counts = ReplayCounts { appended: body.records.len() as u64, ..ReplayCounts::default() };
        Ok(ReplayedRecords { counts, compared_until: from + 10, others: Some(self.live.take()) })
    }
}

/// Replays with one record in each request. `meanwhile` gets the plan. Returns the outcome.
fn run(
    node: &Script,
    records: &[ExportedRecord],
    meanwhile: impl FnOnce(&Plan<'_>),
) -> Result<ReplayCounts, Failure> {
    let files = directory(&[("t.jsonl", lines(records).as_bytes())]);
    let export = scan(files.path())?;
    let (at, sections) = export.partitions.first_key_value().expect("a partition");
    index::with_index(|index| {
        let mut session = Session { target: node, index, request_bytes: 1, progress: Box::new(|_| {}) };
        let (mut plan, mut outcome) = (session.plan(0, at, sections)?, ReplayCounts::default());
        meanwhile(&plan);
        session.replay(&mut plan, &mut outcome).map(|()| outcome)
    })
}

#[test]
fn the_outcome_follows_what_clients_write_after_the_plan() {
    let export = [("a", 5), ("a", 5), ("b", 5), ("c", 6), ("d", 7), ("e", 7)];
    let export = Vec::from_iter((10..).zip(export).map(|(offset, (key, time))| record(offset, key, time)));
    let node = Script::default();
    node.log.replace(vec![digest(&record(0, "x", 9), false), digest(&export[0], true)]);
    let outcome = run(&node, &export, |plan| {
        assert_eq!(plan.counts, ReplayCounts { appended: 5, present: 1, ..ReplayCounts::default() });
        assert_eq!((plan.expired, plan.beyond_tombstones), (2, 3));
        node.log.borrow_mut().push(digest(&record(2, "d", 50), false));
        node.live.replace(vec![digest(&record(3, "b", 50), false)]);
    });
    assert_eq!(
        outcome,
        Ok(ReplayCounts { appended: 3, present: 1, superseded: 2, ..ReplayCounts::default() })
    );
    assert_eq!(node.requests.take(), [(3, vec![11]), (13, vec![13]), (23, vec![15])]);
}

#[test]
fn a_finished_replay_sends_nothing_after_a_compaction() {
    let (export, node) = ([record(10, "a", 6), record(11, "a", 5)], Script::default());
    node.log.replace(vec![digest(&export[1], true)]);
    let outcome = run(&node, &export, |plan| assert!(!plan.has_work()));
    assert_eq!(outcome, Ok(ReplayCounts { present: 1, superseded: 1, ..ReplayCounts::default() }));
}

#[test]
fn a_record_that_hides_a_newer_one_is_sent_with_the_offset_of_that_one() {
    let (export, node) = ([record(10, "a", 5)], Script::default());
    node.log.replace(vec![digest(&record(0, "a", 50), false), digest(&export[0], true)]);
    run(&node, &export, |plan| assert_eq!(plan.counts.restored_keys, 1)).expect("replayed");
    assert_eq!(node.requests.take(), [(0, vec![10])]);
}

#[test]
fn a_record_that_the_topic_would_refuse_fails_the_plan() {
    let refused = run(&Script::default(), &[record(10, "a", 5), record(11, "b", 1)], |_| panic!("planned"));
    assert!(
        refused.expect_err("too old").message.contains("t.jsonl, line 2: topic 't': the record's timestamp")
    );
}
