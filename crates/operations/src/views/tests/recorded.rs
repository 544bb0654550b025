//! Checks the fields that version 0.3.0 added to a node's status. A reader ignores an unknown field, so a renamed
//! field would be lost without an error during an upgrade.

use assessment::snapshot::{ObservedLink, ObservedMirror};
use data_path::status::copy_work::CopyWork;
use serde_json::{Value, from_str, from_value, to_value};

const LINK: &str = r#"{
    "state": "ACTIVE", "error": "NO_ERROR", "source_available": true,
    "group_states": {"transaction_wait_ms": 1},
    "problems": {"task": [
        {"kind": "TASK_NOT_AUTHORIZED", "subject": "link", "detail": "a"},
        {"kind": "TOPIC_NAME_TAKEN", "subject": {"topic": "t"}, "detail": "b"},
        {"kind": "GROUP_IN_USE", "subject": {"group": "g"}, "detail": "c"},
        {"kind": "TASK_MISCONFIGURED", "subject": {"acl": "a"}, "detail": "d"},
        {"kind": "TASK_REMARK", "subject": {"schema": "s"}, "detail": "e"},
        {"kind": "SYNC_ERROR", "subject": {"unlisted": {"all": 6, "topics": 2, "groups": 3}}, "detail": "f"}
    ]}
}"#;

const MIRROR: &str = r#"{"behind_transactions": [1], "copy": [2, 3, 4, 5, 6, 7, 8]}"#;

#[test]
fn the_status_of_a_link_keeps_its_fields() {
    let recorded: Value = from_str(LINK).unwrap();
    let written = to_value(from_value::<ObservedLink>(recorded.clone()).unwrap()).unwrap();
    assert_eq!(written["problems"], recorded["problems"]);
    assert_eq!(written["group_states"]["transaction_wait_ms"], 1);
}

#[test]
fn the_status_of_a_mirror_keeps_its_fields() {
    let recorded: Value = from_str(MIRROR).unwrap();
    let mirror: ObservedMirror = from_str(MIRROR).unwrap();
    let copy = CopyWork {
        finished_partitions: 2,
        offsets_to_fill: 3,
        offsets_to_mirror: 4,
        done: 5,
        per_second: 6,
        started_ms: 7,
        progressed_ms: 8,
    };
    assert_eq!(mirror.copy, Some(copy));
    let written = to_value(mirror).unwrap();
    assert_eq!(written["behind_transactions"], recorded["behind_transactions"]);
    assert_eq!(written["copy"], recorded["copy"]);
}
