//! Tests of output formatting.

use api_model::{
    AuthorityRow, EventRow, FilledOffsets, LagRow, Loss, MirrorRow, Protection, TransitionErrorRow,
};

use super::output::{self, Format};
use super::{authority, events, link, mirror};

#[test]
fn formats_default_to_human() {
    assert_eq!(Format::default(), Format::Human);
    let yaml = serde_saphyr::to_string(&serde_json::json!({"a": null, "b": ["x: y", 1]})).expect("YAML");
    assert_eq!(yaml, "a: null\nb:\n- \"x: y\"\n- 1\n");
}

#[test]
fn tables_are_plain_lines() {
    let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["longer".to_owned(), "-".to_owned()]];
    assert_eq!(output::table(&["NAME", "LAG"], rows), "NAME    LAG\na       1\nlonger  -");
    assert_eq!(output::fields(&[("Name", "a".into()), ("Status", "b".into())]), "Name    a\nStatus  b");
}

/// Returns a loss whose lag was last known three minutes ago.
pub(super) fn last_known(lag: i64) -> Loss {
    let then = std::time::SystemTime::now() - std::time::Duration::from_secs(180);
    Loss::last_known(lag, Some(humantime::format_rfc3339_millis(then).to_string()))
}

/// Returns an assessment with risks that are given as a code and the code of its cause.
pub(super) fn assessed(loss: Loss, risks: &[(&str, Option<&str>)]) -> Protection {
    let risks = risks.iter().map(|(code, cause)| {
        serde_json::json!({
            "kind": code, "code": code, "caused_by": cause, "routine": *code == "POSSIBLE_APPLICATION_STATE", "severity": "WARNING",
            "message": code.to_lowercase(), "fix": "Fix it.", "topics": [], "topic_count": 0, "groups": [],
            "group_count": 0,
        })
    });
    let risks: Vec<_> = risks.collect();
    let summary = loss.last_known_sentence().unwrap_or_default();
    let row = serde_json::json!({"level": "UNKNOWN", "summary": summary, "loss": loss, "risks": risks});
    serde_json::from_value(row).expect("an assessment")
}

pub(super) fn a_lag() -> LagRow {
    LagRow {
        partition: 0,
        lag: None,
        last_source_fetch_offset: None,
        lag_ms: None,
        last_known_lag: None,
        last_known_at: None,
        source_end_offset: None,
        source_last_stable_offset: None,
        mirror_end_offset: Some(10),
        node: Some("n1".into()),
        state: "RUNNING".into(),
        health: "OK".into(),
        health_reason: None,
        guarded: Some(true),
        unclean: false,
        fills_to: None,
        fill_seconds: None,
        gap_offsets_filled: None,
        error: None,
        error_message: None,
        since: None,
        retry_at: None,
    }
}

pub(super) fn a_mirror() -> MirrorRow {
    MirrorRow {
        link_name: "east-west".into(),
        destination_cluster: "west".into(),
        mirror_topic_name: "orders".into(),
        source_topic_name: "orders".into(),
        num_partitions: 2,
        mirror_lags: vec![],
        mirror_status: "ACTIVE".into(),
        health: "OK".into(),
        health_reason: None,
        mirror_topic_error: "NO_ERROR".into(),
        mirror_topic_error_message: None,
        state_time_ms: 0,
        mirror_state_transition_errors: vec![],
        promotion_waits: None,
        unfinished_stop: None,
        reversed_mirror: None,
        set_up_failed: false,
        stop_result: None,
        waiting_for: None,
        gap_fill: "control".into(),
        uncleaned_fillers: Vec::new(),
        follower_fillers: Vec::new(),
        first_copy: Vec::new(),
        compacted_early: false,
        estimated_gaps: None,
        gap_offsets_filled: None,
        timestamp_lookups: None,
        missed_deletions: None,
        lost_to_retention: None,
        protection: assessed(Loss::NONE, &[]),
        deleted_early: Vec::new(),
        keyless_records_skipped: Vec::new(),
        source_without_topic_id: false,
        weaker_guarantees: Vec::new(),
        warnings: Vec::new(),
        configs_left_out: None,
        config_overrides: Vec::new(),
        replication_factor: None,
        source_layout: None,
        mirror_layout: None,
        creation_configs: Vec::new(),
        start_offsets: Vec::new(),
    }
}

#[test]
fn describe_prints_unknown_for_missing_values() {
    let lag = |partition, state: &str, lag: Option<i64>| LagRow {
        partition,
        lag,
        source_end_offset: lag.map(|lag| lag + 10),
        state: state.into(),
        ..a_lag()
    };
    let parked = LagRow {
        error: Some("RECORD_TOO_LARGE".into()),
        error_message: Some("raise max.message.bytes".into()),
        retry_at: Some("2026-01-01T00:00:00.000Z".into()),
        ..lag(1, "PARKED", None)
    };
    let mut row = MirrorRow { mirror_lags: vec![lag(0, "RUNNING", Some(0)), parked], ..a_mirror() };
    row.protection.summary = "no lag is known".into();
    let expected = "Protection    UNKNOWN: no lag is known\nMirror topic  orders on west\nSource topic  orders\nLink          east-west\nStatus        \
         ACTIVE\nSince         1970-01-01T00:00:00.000Z\nHealth        OK\nLag           \
         unknown\nGaps          filled with control batches, which consumers do not see\n\nPARTITION  \
         STATE    SOURCE END  MIRROR END  LAG      GUARDED  NODE  DETAILS\n0          RUNNING  10          \
         10          0        yes      n1    -\n1          PARKED   unknown     10          unknown  \
         yes      n1    RECORD_TOO_LARGE: raise max.message.bytes, next retry at 2026-01-01T00:00:00.000Z";
    assert_eq!(mirror::describe(&row), expected);
}

#[test]
fn describe_shows_gap_fill_and_its_effect_on_timestamp_lookups() {
    let filled = FilledOffsets { prefix: 500, control: 20, record: 0 };
    let differ = "differ near gaps".to_owned();
    let row = MirrorRow { gap_offsets_filled: Some(filled), timestamp_lookups: Some(differ), ..a_mirror() };
    let text = mirror::describe(&row);
    let gaps = "Gaps               filled with control batches, which consumers do not see; offsets filled since \
         the nodes started: 20 with control batches\n";
    assert!(text.contains(gaps), "{text}");
    assert!(
        text.contains("500 written before the first record since the nodes started; consumers can read"),
        "{text}"
    );
    assert!(text.contains("Timestamp lookups  differ near gaps\n"), "{text}");
}

#[test]
fn events_are_shown_oldest_first_with_their_initiator() {
    let row = EventRow {
        number: 7,
        time_ms: 1_000,
        kind: "MIRROR_CHANGED".into(),
        cluster: Some("west".into()),
        link: Some("east-west".into()),
        topic: Some("orders".into()),
        node: None,
        from: Some("ACTIVE".into()),
        to: Some("FAILED".into()),
        cause: Some("FOREIGN_WRITE".into()),
        cause_message: Some("partition 0 at offset 5: another wrote".into()),
        asked_by: "NODE".into(),
        asked_at: Some("n1".into()),
        ..EventRow::default()
    };
    let paused = EventRow {
        number: 6,
        kind: "LINK_PAUSED".into(),
        topic: None,
        from: None,
        to: None,
        cause: None,
        cause_message: None,
        asked_by: "OPERATOR".into(),
        ..row.clone()
    };
    let joined =
        EventRow { link: None, node: Some("n1".into()), asked_by: "COORDINATOR".into(), ..paused.clone() };
    let expected = "TIME                      EVENT           SUBJECT           FROM    TO      INITIATED BY    \
         CAUSE\n1970-01-01T00:00:01.000Z  LINK_PAUSED     n1                -       -       coordinator     \
         -\n1970-01-01T00:00:01.000Z  LINK_PAUSED     east-west         -       -       operator at n1  \
         -\n1970-01-01T00:00:01.000Z  MIRROR_CHANGED  east-west/orders  ACTIVE  FAILED  n1              \
         FOREIGN_WRITE: partition 0 at offset 5: another wrote";
    assert_eq!(events::table(&[row, paused, joined]), expected);
}

#[test]
fn an_event_shows_its_key_and_stays_on_one_line() {
    let row = EventRow {
        kind: "CLUSTER_UPDATED".into(),
        cluster: Some("west".into()),
        cause_message: Some("one\ntwo\x1b[2J".into()),
        asked_by: "OPERATOR".into(),
        asked_at: Some("n1".into()),
        key: Some("ada".into()),
        ..EventRow::default()
    };
    let table = events::table(&[row]);
    let words: Vec<&str> = table.lines().nth(1).expect("a row").split_whitespace().skip(1).collect();
    assert_eq!(words.join(" "), r"CLUSTER_UPDATED west - - key ada at n1 one\ntwo\u{1b}[2J");
}

#[test]
fn transition_errors_are_shown_with_their_time() {
    let row = TransitionErrorRow { error_code: "A".into(), error_message: "b c".into(), time_ms: 1 };
    let expected = "TIME                      ERROR  MESSAGE\n1970-01-01T00:00:00.001Z  A      b c";
    assert_eq!(mirror::errors::table(&[row]), expected);
}

#[test]
fn deleting_a_link_with_its_mirrors_names_them_and_the_loss() {
    let row = |topic: &str, status: &str, loss| MirrorRow {
        mirror_topic_name: topic.into(),
        mirror_status: status.into(),
        protection: assessed(loss, &[]),
        ..a_mirror()
    };
    for not_set_up in ["PENDING_MIRROR", "PENDING_RESTORE", "PENDING_SETUP_FOR_RESTORE"] {
        let rows = [
            row("a", "ACTIVE", Loss::of_partition(3, None)),
            row("b", "PAUSED", Loss::NONE.at_least()),
            row("c", not_set_up, Loss::NONE),
        ];
        let prompt = link::delete::prompt("l", "west", &rows.iter().collect::<Vec<_>>());
        let expected = "Delete link 'l' to cluster 'west'? This will first fail over a (3 offsets will be lost), fail over b (an \
             unknown number of offsets will be lost), remove c (not set up yet). This cannot be undone, and stopped mirrors \
             can no longer be reversed or restored.";
        assert_eq!(prompt, expected);
    }
    let unavailable = row("d", "SOURCE_UNAVAILABLE", Loss::last_known(14, Some("then".into())));
    let text =
        "fail over d (an unknown number of offsets will be lost; the last known lag was 14 offsets, at then)";
    assert!(link::delete::prompt("l", "west", &[&unavailable]).contains(text));
    assert!(
        link::delete::prompt("l", "west", &[])
            .starts_with("Delete link 'l' to cluster 'west'? Afterwards, its stopped mirrors can no longer")
    );
}

#[test]
fn authority_table_shows_nodes_that_have_not_renewed() {
    let row = |id: &str, signs, held_by: &[&str]| AuthorityRow {
        authority_id: id.into(),
        not_before: Some("2026-01-01T00:00:00Z".into()),
        not_after: None,
        signs,
        held_by: held_by.iter().map(|name| (*name).to_owned()).collect(),
        not_known_of: vec!["n3".into()],
    };
    let rows = [row("0a", false, &["n1", "n2"]), row("0b", true, &[])];
    let expected = "AUTHORITY  SIGNING  VALID FROM            VALID UNTIL  USED BY  NOT RESPONDING\n0a         \
         no       2026-01-01T00:00:00Z  unknown      n1,n2    n3\n0b         yes      2026-01-01T00:00:00Z  \
         unknown      -        n3";
    assert_eq!(authority::table(&rows), expected);
    assert_eq!(authority::nodes_not_renewed(&rows, "0b"), ["n1", "n2", "n3 (not responding)"]);
    let done = [AuthorityRow { not_known_of: vec![], ..row("0b", true, &["n1"]) }];
    assert_eq!(authority::nodes_not_renewed(&done, "0b"), [""; 0]);
}

#[test]
fn deletion_of_foreign_acls_is_detected_from_the_last_value_of_each_key() {
    let deletes = |configs: &[(&str, &str)]| {
        link::deletes_foreign_acls(configs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())))
    };
    let (on, off, mirror) =
        (("acl.sync.enable", "TRUE"), ("acl.sync.enable", "false"), ("acl.sync.mode", "mirror"));
    assert!(deletes(&[on, mirror]) && deletes(&[off, mirror, on]));
    assert!(!deletes(&[on]) && !deletes(&[mirror]) && !deletes(&[on, mirror, ("acl.sync.mode", "owned")]));
}
