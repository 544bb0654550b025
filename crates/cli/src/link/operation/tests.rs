//! Tests of the text, the exit codes and the wait of an operation.

use api_model::{
    Loss, OperationKind, OperationSummary, OutcomeGroup, Protection, ProtectionLevel, SchemaSyncRow,
    TopicOutcome,
};

use super::*;
use crate::tests::{assessed, last_known};

fn row(number: u64, state: &str) -> Received<LinkOperationRow> {
    let operation =
        OperationSummary { number, kind: OperationKind::Failover, state: state.into(), ..Default::default() };
    let body = LinkOperationRow { operation, total: "The total.".into(), ..Default::default() };
    Received { body, json: Default::default() }
}

impl Report {
    /// Returns the conclusion with its error and its hint.
    fn printed(&mut self, row: &LinkOperationRow) -> Vec<String> {
        let (mut lines, result) = self.conclusion(row, &OperationState::Done, None);
        if let Err(failure) = result {
            lines.push(failure.message);
            lines.extend(failure.hint);
        }
        lines
    }
}

#[test]
fn only_a_plan_a_start_or_the_goal_succeeds_and_each_has_the_total() {
    for (state, goal, has_waited, is_success) in [
        ("PLANNED", "DONE", false, true),
        ("REFUSED", "DONE", false, false),
        ("RUNNING", "DONE", false, true),
        ("RUNNING", "DONE", true, false),
        ("DONE", "DONE", true, true),
        ("FAILED", "DONE", false, false),
        ("CANCELLED", "DONE", true, false),
        ("CANCELLED", "CANCELLED", false, true),
        ("DONE", "CANCELLED", false, false),
        ("OF_A_LATER_VERSION", "DONE", true, false),
    ] {
        let total = report::total(&row(1, state), &goal.into(), has_waited.then_some(Duration::ZERO));
        assert_eq!(total.is_ok(), is_success, "{state} for {goal}");
        assert!(total.unwrap_or_else(|failure| failure.message).ends_with("The total."));
    }
}

#[test]
fn topics_share_a_line_and_a_warning_appears_once() {
    let topics: Vec<String> = (1..=30).map(|number| format!("t{number:02}")).collect();
    let group = |outcome| OutcomeGroup { outcome, message: "why".into(), topics: topics.clone() };
    let outcomes = vec![group(TopicOutcome::Stopped), group(TopicOutcome::Lost)];
    let row = LinkOperationRow { outcomes, warnings: vec!["w".into()], ..row(1, "DONE").body };
    let mut report = Report::new(false);
    assert_eq!(report.notices(&row), ["warning: w"]);
    let expected = [
        format!("STOPPED   30 topics ({} and 22 more): why", topics[..8].join(", ")),
        format!("LOST      30 topics ({}): why", topics.join(", ")),
    ];
    let lines = report.printed(&row);
    assert_eq!(lines[..2], expected);
    assert!(!lines.concat().contains("warning"), "{lines:?}");
}

#[test]
fn a_failback_that_awaits_preparation_ends_with_the_next_step() {
    let next_steps = vec!["Prepare.".to_owned()];
    let row = LinkOperationRow { awaits_preparation: true, next_steps, ..row(1, "RUNNING").body };
    assert_eq!(Report::new(false).printed(&row), ["The total.", "Prepare."]);
}

#[test]
fn a_wait_outlasts_a_lost_node_and_ignores_a_stale_one() {
    let lost = Err(Failure::new("no node").transient());
    let mut responses = [lost, Ok(None), Ok(Some(row(1, "DONE"))), Ok(Some(row(2, "FAILED")))].into_iter();
    let last = wait::follow(row(2, "RUNNING"), Duration::MAX, ProgressBar::start(), || {
        responses.next().expect("no further poll")
    });
    assert_eq!(last.expect("a row").operation, row(2, "FAILED").operation);
}

#[test]
fn a_wait_ends_at_its_limit_also_during_an_outage() {
    let lost = || Err(Failure::new("no node").transient());
    let last = wait::follow(row(2, "RUNNING"), Duration::from_millis(1), ProgressBar::start(), lost);
    assert!(last.expect_err("no node runs the operation").message.contains("the outcome is unknown"));
}

#[test]
fn the_success_of_a_later_operation_does_not_count() {
    wait::follow(row(2, "RUNNING"), Duration::MAX, ProgressBar::start(), || Ok(Some(row(3, "DONE"))))
        .expect_err("replaced");
}

#[test]
fn describe_shows_the_operation_and_the_end_of_auto_create() {
    assert!(fields(None, false).is_empty());
    let operation = OperationSummary { started_at: Some("then".into()), ..row(1, "RUNNING").body.operation };
    let shown = fields(Some(&operation), true);
    assert_eq!((shown[0].1.as_str(), shown[1].0), ("FAILOVER RUNNING, started at then", "Auto-create"));
}

fn with_schemas(state: &str, error: Option<&str>) -> Received<LinkOperationRow> {
    let sync = SchemaSyncRow {
        state: state.into(),
        reserved_id: Some(9),
        error: error.map(Into::into),
        ..Default::default()
    };
    let mut row = row(1, "DONE");
    row.body.protection = Some(Protection {
        notes: Vec::new(),
        standby_for: None,
        level: ProtectionLevel::Unprotected,
        summary: String::new(),
        loss: Loss::NONE,
        aspects: None,
        offsets_age_ms: None,
        cut: None,
        schemas: Some(sync),
        risks: Vec::new(),
    });
    row
}

#[test]
fn a_wait_shows_the_release_of_the_registry_but_never_depends_on_it() {
    let shown = |error, next: fn() -> Result<Option<Received<LinkOperationRow>>, Failure>| {
        let last = wait::follow(with_schemas("RELEASING", error), Duration::MAX, ProgressBar::start(), next)
            .expect("a result");
        Report::new(false).notices(&last).remove(1)
    };
    assert_eq!(
        shown(None, || Ok(Some(with_schemas("RELEASED", None)))),
        "Schemas: RELEASED; new schemas get ids above 9"
    );
    assert_eq!(shown(None, || Ok(Some(with_schemas("RELEASING", None)))), "Schemas: RELEASING");
    assert_eq!(shown(None, || Err(Failure::new("no node"))), "Schemas: RELEASING");
    assert_eq!(shown(Some("down"), || panic!("no poll")), "Schemas: RELEASING");
}

const OUTAGE: [(&str, Option<&str>); 3] = [
    ("SOURCE_UNAVAILABLE", None),
    ("OFFSETS_OLD", Some("SOURCE_UNAVAILABLE")),
    ("POSSIBLE_APPLICATION_STATE", None),
];

fn two_topics(state: &str, protection: Protection) -> LinkOperationRow {
    let topics = vec!["a".into(), "b".into()];
    LinkOperationRow {
        source_cluster: "east".into(),
        destination_cluster: "west".into(),
        topics_total: 2,
        outcomes: vec![OutcomeGroup { outcome: TopicOutcome::Stopped, message: "usual".into(), topics }],
        protection: Some(Protection { notes: vec!["usual".into()], ..protection }),
        warnings: vec!["usual".into()],
        next_steps: vec!["Move the clients.".into(), "usual".into()],
        routine: vec!["usual".into()],
        ..row(1, state).body
    }
}

#[test]
fn a_good_failover_is_short() {
    let mut report = Report::new(false);
    assert!(report.before_start(&two_topics("PLANNED", assessed(last_known(0), &OUTAGE))).is_empty());
    let result = two_topics("DONE", assessed(last_known(0), &[]));
    let expected = [
        "The failover is done: 2 topics are writable on 'west'.",
        "The last known contact with 'east' was 3 minutes ago, with a lag of 0 offsets. Later records, commits, ACLs \
         and topics may be missing.",
        "Move the clients.",
    ];
    assert_eq!(report.printed(&result), expected);
    assert_eq!(Report::new(true).printed(&result).concat().matches("usual").count(), 4);
}

#[test]
fn an_outage_is_an_exception_for_a_promotion() {
    let mut plan = two_topics("PLANNED", assessed(last_known(0), &OUTAGE));
    plan.operation.kind = OperationKind::Promotion;
    assert!(Report::new(false).before_start(&plan).concat().contains("SOURCE_UNAVAILABLE"));
}

#[test]
fn a_good_promotion_is_short() {
    let mut result = two_topics("DONE", assessed(Loss::NONE, &[]));
    result.operation.kind = OperationKind::Promotion;
    let expected = [
        "The promotion is done: 2 topics are writable on 'west'.",
        "'west' lacks 0 records of 'east'.",
        "Move the clients.",
    ];
    assert_eq!(Report::new(false).printed(&result), expected);
}

#[test]
fn a_short_result_keeps_every_exception() {
    let risks = [("WRITES_DENIED", None), ("NEWER", Some("UNLISTED"))];
    let mut result = two_topics("DONE", assessed(Loss::of_partition(4, None).at_least(), &risks));
    result.topics_total = 3;
    result.outcomes.push(OutcomeGroup {
        outcome: TopicOutcome::Lost,
        message: "why".into(),
        topics: vec!["c".into()],
    });
    result.warnings.push("unusual".into());
    let expected = [
        "LOST      1 topic (c): why",
        "Risk: writes_denied. Fix it. [WRITES_DENIED]",
        "Risk: newer. Fix it. [NEWER]",
        "warning: unusual",
        "The failover is done: 2 of 3 topics are no longer mirrors on 'west'. Read the risks above before clients move.",
        "'west' lacks at least 4 records of 'east', apart from any that a risk or note names.",
        "Move the clients.",
    ];
    assert_eq!(Report::new(false).printed(&result), expected);
}

#[test]
fn a_plan_says_what_would_happen() {
    let expected = [
        "Protection: UNKNOWN: the last known lag was 7 offsets, 3 minutes ago",
        "Risk: source_unavailable. A failover does not need the source. [SOURCE_UNAVAILABLE]",
        "- Effect: offsets_old",
        "warning: usual",
        "2 topics (a, b) would be stopped: usual",
        "The total.",
    ];
    assert_eq!(Report::new(false).plan(&two_topics("PLANNED", assessed(last_known(7), &OUTAGE))), expected);
}

#[test]
fn a_failover_does_not_advise_a_resume() {
    for code in ["PAUSED", "AUTO_CREATE_PAUSED"] {
        let shown = crate::protection::for_failover(assessed(Loss::NONE, &[(code, None)]));
        assert!(shown.risks[0].fix.starts_with("A failover works during a pause"), "{code}");
    }
}

#[test]
fn an_expanded_pattern_leaves_its_topics_writable() {
    for (topic_count, expected) in [(2, "are writable on"), (0, "are no longer mirrors on")] {
        let mut protection = assessed(Loss::NONE, &[("ACCESS_NOT_COPIED", None)]);
        protection.risks[0].topic_count = topic_count;
        let lines = Report::new(false).printed(&two_topics("DONE", protection));
        assert!(lines[1].contains(expected), "{lines:?}");
        assert!(lines.concat().contains("[ACCESS_NOT_COPIED]"), "{lines:?}");
    }
}

#[test]
fn an_error_does_not_repeat_a_warning() {
    let error = |report: &Report| report.without_repetition(Failure::new("no leader. Recover.")).message;
    let mut report = Report::new(false);
    assert_eq!(error(&report), "no leader. Recover.");
    report.notices(&LinkOperationRow { warnings: vec!["Recover.".into()], ..row(1, "PLANNED").body });
    assert_eq!(error(&report), "no leader. See the warning above.");
}

#[test]
fn a_final_promotion_names_its_writable_topics_and_advises_no_cancellation() {
    let mut row = row(1, "RUNNING").body;
    row.operation.blocks_writes = true;
    let notice = block::InterruptNotice::default();
    notice.update("east-west", &row);
    assert!(notice.text().ends_with("--cancel"));
    row.operation.stops_are_final = true;
    row.stop_notice = Some("It is writable.".into());
    notice.update("east-west", &row);
    assert!(notice.text().contains("It is writable.") && !notice.text().contains("--cancel"));
    assert_eq!(Report::new(false).printed(&row)[0], "It is writable.");
}

fn group(outcome: TopicOutcome, message: &str, numbers: std::ops::Range<u64>) -> OutcomeGroup {
    OutcomeGroup {
        outcome,
        message: message.into(),
        topics: numbers.map(|number| format!("t{number}")).collect(),
    }
}

#[test]
fn the_output_does_not_grow_with_the_number_of_topics() {
    for (kind, state, outcome) in [
        (OperationKind::Failover, "DONE", TopicOutcome::Stopped),
        (OperationKind::Failover, "FAILED", TopicOutcome::Failed),
        (OperationKind::Revert, "PLANNED", TopicOutcome::Restored),
        (OperationKind::Revert, "DONE", TopicOutcome::Restored),
        (OperationKind::Promotion, "REFUSED", TopicOutcome::Failed),
    ] {
        let words = |count, is_verbose| {
            let mut row = row(1, state).body;
            row.operation.kind = kind.clone();
            row.topics_total = count;
            row.outcomes = vec![group(outcome.clone(), "why", 0..count)];
            Report::new(is_verbose).printed(&row).join(" ").split_whitespace().count()
        };
        assert_eq!(words(30, false), words(3_000, false), "{kind} {state}");
        assert!(words(3_000, true) > 3_000, "{kind} {state}");
    }
}

#[test]
fn a_remark_of_several_groups_appears_once() {
    let mut result = two_topics("DONE", assessed(Loss::NONE, &[]));
    result.outcomes = vec![
        group(TopicOutcome::Stopped, "behind; blocked; wait", 0..1),
        group(TopicOutcome::Stopped, "usual; blocked; wait", 1..2),
    ];
    let expected = ["STOPPED   1 topic (t0): behind", "STOPPED   2 topics (t0, t1): blocked; wait"];
    assert_eq!(outcomes::unusual(&result), expected);
}

#[test]
fn a_refused_wave_has_only_its_main_reasons_its_result_and_the_next_step() {
    let mut plan = two_topics("REFUSED", assessed(Loss::NONE, &OUTAGE));
    plan.operation.kind = OperationKind::Promotion;
    plan.next_steps.clear();
    plan.outcomes.extend((0..9).map(|number| group(TopicOutcome::Failed, "rare", number..number + 1)));
    plan.outcomes.push(group(TopicOutcome::Failed, "common", 10..12));
    let lines = Report::new(false).printed(&plan);
    assert_eq!(lines[0], "2 topics (t10, t11) would fail: common");
    assert_eq!(lines[4..6], ["6 more topics would fail for other reasons.", "The total."]);
    assert!(lines[6].contains("repeat the command"), "{lines:?}");
}
