//! Checks the fields that versions 0.3.0 to 0.5.0 added to a node's status. A reader ignores an unknown field, so a
//! renamed field would be lost without an error during an upgrade.

use assessment::snapshot::{LinkEnd, ObservedLink, ObservedMirror, StatusResponse};
use catalog::NodeId;
use data_path::status::copy_work::CopyWork;
use data_path::status::readings::{Ages, Check};
use serde_json::{Value, from_str, from_value, to_value};

use crate::doctor::reach::Reach;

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

const LINK_0_4: &str = r#"{
    "state": "ACTIVE", "error": "NO_ERROR", "source_available": true,
    "readings": {"topic_list": 1, "topic_probe": 2, "group_probe": 3, "acls": 4},
    "problems": {"task": [
        {"kind": "UPSTREAM_RISK", "subject": {"topic": "t"}, "detail": "a"},
        {"kind": "GROUP_OFFSET_NOT_REVERTED", "subject": {"group": "g"}, "detail": "b"},
        {"kind": "TOPICS_HIDDEN", "subject": "link", "detail": "c"},
        {"kind": "GROUPS_HIDDEN", "subject": "link", "detail": "d"}
    ]}
}"#;

const MIRROR_0_4: &str = r#"{"readings": {"records": 5, "offsets": 6, "configs": 7}}"#;

const RESPONSE_0_4: &str = r#"{"slow_nodes": [[8, "slow"]]}"#;

const LINK_0_5: &str = r#"{
    "state": "ACTIVE", "error": "NO_ERROR", "source_available": true,
    "problems": {"task": [
        {"kind": "CLIENTS_MOVED", "subject": {"topic": "t"}, "detail": "a"},
        {"kind": "OTHER_STANDBY_AHEAD", "subject": "link", "detail": "b"},
        {"kind": "SHARE_GROUP_REPEATS", "subject": {"group": "g"}, "detail": "c"},
        {"kind": "CROWDED_OUT", "subject": {"topic": "t"}, "detail": "d"},
        {"kind": "ACCESS_LOST", "subject": "link", "detail": "e"},
        {"kind": "MIRROR_WRITABLE", "subject": "link", "detail": "f"}
    ]}
}"#;

const MIRRORS_0_5: [(&str, LinkEnd); 2] = [
    (r#"{"crowded_out_at": "source", "stop_delay": "late"}"#, LinkEnd::Source),
    (r#"{"crowded_out_at": "destination", "stop_delay": "late"}"#, LinkEnd::Destination),
];

const REACH_0_5: &str = r#"{
    "brokers": [1], "addresses": ["b:9092"], "problems": [], "round_trip_ms": 2, "fetch_errors": {"1": "refused"}
}"#;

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

#[test]
fn the_status_of_a_link_keeps_its_readings_and_the_problems_of_version_0_4() {
    let recorded: Value = from_str(LINK_0_4).unwrap();
    let link: ObservedLink = from_str(LINK_0_4).unwrap();
    let ages = [(Check::TopicList, 1), (Check::TopicProbe, 2), (Check::GroupProbe, 3), (Check::Acls, 4)];
    assert_eq!(link.readings, Ages::from(ages));
    let written = to_value(link).unwrap();
    assert_eq!(written["readings"], recorded["readings"]);
    assert_eq!(written["problems"], recorded["problems"]);
}

#[test]
fn the_status_of_a_mirror_keeps_its_readings() {
    let recorded: Value = from_str(MIRROR_0_4).unwrap();
    let mirror: ObservedMirror = from_str(MIRROR_0_4).unwrap();
    assert_eq!(mirror.readings, Ages::from([(Check::Records, 5), (Check::Offsets, 6), (Check::Configs, 7)]));
    assert_eq!(to_value(mirror).unwrap()["readings"], recorded["readings"]);
}

#[test]
fn the_status_of_the_coordinator_keeps_its_slow_nodes() {
    let recorded: Value = from_str(RESPONSE_0_4).unwrap();
    let response: StatusResponse = from_str(RESPONSE_0_4).unwrap();
    assert_eq!(response.slow_nodes, [(NodeId(8), "slow".to_owned())]);
    assert_eq!(to_value(response).unwrap()["slow_nodes"], recorded["slow_nodes"]);
}

#[test]
fn the_status_of_a_link_keeps_the_problems_of_version_0_5() {
    let recorded: Value = from_str(LINK_0_5).unwrap();
    let link: ObservedLink = from_str(LINK_0_5).unwrap();
    assert_eq!(to_value(link).unwrap()["problems"], recorded["problems"]);
}

#[test]
fn the_status_of_a_mirror_keeps_the_causes_of_its_delays() {
    for (text, end) in MIRRORS_0_5 {
        let recorded: Value = from_str(text).unwrap();
        let mirror: ObservedMirror = from_str(text).unwrap();
        assert_eq!((mirror.crowded_out_at, mirror.stop_delay.as_deref()), (Some(end), Some("late")));
        let written = to_value(mirror).unwrap();
        assert_eq!(written["crowded_out_at"], recorded["crowded_out_at"]);
        assert_eq!(written["stop_delay"], recorded["stop_delay"]);
    }
}

#[test]
fn the_report_on_a_cluster_keeps_its_fetch_errors() {
    let recorded: Value = from_str(REACH_0_5).unwrap();
    let reach: Reach = from_str(REACH_0_5).unwrap();
    assert_eq!(to_value(reach).unwrap(), recorded);
}
