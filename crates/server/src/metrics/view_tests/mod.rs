//! Checks that health, protection, `doctor`, the dry run, the stop's result, the task list and the metrics agree.

mod mirrors;
mod situations;
mod world;

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::ProblemKind::{self, *};
use api_model::{Problem, Protection, ProtectionLevel, RiskSeverity, Severity, Subject};
use catalog::{Link, LinkId};
use codes::problems::{self, Effect, Row};
use operations::views::stop_result;
use serde_json::json;

use self::situations::{Shown, add_link, arrange, remarks, shown};
use self::world::{OFFSET_SYNC, World};

#[test]
fn all_views_agree_on_every_kind_with_one_subject() {
    ProblemKind::ALL.iter().for_each(|kind| check_views(*kind, 1));
}

#[test]
fn all_views_agree_on_every_kind_with_a_thousand_subjects() {
    ProblemKind::ALL.iter().for_each(|kind| check_views(*kind, 1_000));
}

fn check_views(kind: ProblemKind, count: usize) {
    println!("{kind:?}");
    let row = problems::row(kind);
    let shown = shown(kind);
    let mut world = World::new(count);
    arrange(&mut world, kind);
    let is_on_link = matches!(shown, Shown::Everywhere | Shown::OnLink);
    check_link(&world, row, is_on_link);

    let is_forecast = is_on_link || shown == Shown::InForecast;
    check_risk(&world.dry_run(), row, count, is_forecast);
    let doctor = world.doctor(None);
    check_risk(doctor.protection.as_ref().unwrap(), row, count, is_forecast);
    let findings = doctor.findings.iter().filter(|finding| finding.code.as_deref() == Some(kind.code()));
    let expected = if is_forecast { row.doctor_severity() } else { None };
    assert_eq!(BTreeSet::from_iter(findings.map(|finding| finding.severity)), BTreeSet::from_iter(expected));

    world.fail_over(remarks(kind));
    let result = world.result();
    let is_in_result = matches!(shown, Shown::Everywhere | Shown::InResult);
    check_risk(&result, row, count, is_in_result && row.risk.is_some());
    assert_eq!(result.notes.len(), usize::from(kind == StopNote));
    if is_in_result {
        assert_eq!(result.loss.offsets.is_none(), row.effect == Effect::HidesLoss);
        let topic = stop_result::of(&world.catalog, &world.link, &world.link.mirrors["t0"]).unwrap();
        let is_about_other_topics = matches!(
            kind,
            ChainNotMirrored | MirrorDeleted | PossibleSuccessor | TopicSkipped | TopicsHidden
        );
        assert_eq!(topic.complete, row.effect == Effect::None || is_about_other_topics);
    }
}

/// Checks the protection, the health, the task list and the metrics.
fn check_link(world: &World, row: Row, is_expected: bool) {
    let link = world.row();
    let protection = link.protection;
    check_risk(&protection, row, world.link.mirrors.len(), is_expected);
    let is_error = is_expected && row.severity == RiskSeverity::Error;
    let is_unhealthy = is_error || matches!(row.kind, SourceUnavailable | ClusterUnusable);
    assert_eq!(link.health.needs_attention(), is_unhealthy, "{:?}", link.health_reason);
    if is_expected && world.link.operations.latest.is_none() {
        assert_eq!(protection.level == ProtectionLevel::AtRisk, is_error);
        assert_eq!(protection.level == ProtectionLevel::Protected, row.severity == RiskSeverity::Notice);
        assert_eq!(protection.loss.offsets.is_none(), row.effect == Effect::HidesLoss);
    }
    if world.observed.problems_of(OFFSET_SYNC).next().is_some() {
        let task = link.tasks.iter().find(|task| task.task_name == OFFSET_SYNC).unwrap();
        let listed = BTreeSet::from_iter(task.errors.iter().map(|error| error.error_code.as_str()));
        assert_eq!(listed, BTreeSet::from_iter(row.kind.error_code()));
        assert_eq!(task.remarks.is_empty(), shown(row.kind) != Shown::InTaskList);
    }

    let metrics = world.metrics();
    let has = |text: String| metrics.iter().any(|line| line.contains(&text));
    let severity = row.severity.name();
    assert!(has(format!("lockstep_link_healthy{{}} {}", u8::from(!is_unhealthy))));
    assert!(has(format!(r#"level="{}""#, protection.level.name())));
    assert_eq!(has(format!(r#"code="{}",severity="{severity}""#, row.kind.code())), is_expected);
    assert_eq!(has(r#"severity="ERROR""#.into()), is_error);
    if is_expected {
        assert!(has(format!(r#"kind="{}",severity="{severity}""#, row.risk_name().unwrap())));
    }
}

/// Checks that a view has the problem once, as the table rates it, and that it counts every subject.
#[track_caller]
fn check_risk(view: &Protection, row: Row, count: usize, is_expected: bool) {
    let risks: Vec<_> = view.risks.iter().filter(|risk| risk.code == row.kind.code()).collect();
    assert_eq!(risks.len(), usize::from(is_expected), "{view:#?}");
    let Some(risk) = risks.first() else { return };
    assert_eq!(Some(risk.kind.as_str()), row.risk_name());
    assert_eq!(risk.severity, row.severity);
    assert_eq!(risk.routine, row.is_routine);
    let topic = if risk.topic_count == 1 { risk.topics[0].as_str() } else { "TOPIC" };
    let mut fix = row.fix.replace("LINK", "dr").replace(" TOPIC ", &format!(" {topic} "));
    if row.kind == Stopped {
        fix.push_str(" If production has stayed at the source, run 'lockstep link revert dr' instead.");
    }
    assert_eq!(risk.fix, fix);
    let is_of_link = matches!(
        row.kind,
        SourceUnavailable
            | ClusterUnusable
            | LinkTaken
            | NodeUnfit
            | UpstreamRisk
            | OutdatedAcls
            | MirrorWritable
            | RecoveryRecordNotWritten
            | AutoCreatePaused
            | SyncWithoutFilters
            | SyncOff
            | PossibleApplicationState
            | LossNotChecked
            | TopicsHidden
            | OffsetsOld
            | SchemaSyncOff
    ) || view.schemas.is_some();
    assert_eq!(risk.topic_count + risk.group_count, if is_of_link { 0 } else { count as u64 });
}

fn top_level(world: &World) -> Vec<String> {
    let risks = world.row().protection.risks;
    risks.into_iter().filter(|risk| risk.is_exception()).map(|risk| risk.code).collect()
}

#[test]
fn deleted_source_topics_are_one_problem_and_hide_no_other() {
    for count in [1, 1_000] {
        let mut world = World::new(count);
        arrange(&mut world, OffsetsOld);
        world.add_problems(OFFSET_SYNC, |topic| Problem::of_topic(Failed, topic, "it is gone"));
        let parked = json!({"partition": 0, "state": "PARKED", "error": "SOURCE_TOPIC_MAY_BE_DELETED",
            "health": "UNKNOWN", "unclean": false});
        world.report = serde_json::from_value(json!({"partitions": [parked]})).unwrap();
        assert_eq!(top_level(&world), ["SOURCE_TOPIC_MISSING"]);
        arrange(&mut world, SourceTopicMissing);
        // A failed mirror holds no offsets back, so it does not explain their age.
        assert_eq!(top_level(&world), ["SOURCE_TOPIC_MISSING", "OFFSETS_OLD"]);
        world.observed.group_states.get_or_insert_default().age_ms = Some(0);
        assert_eq!(top_level(&world), ["SOURCE_TOPIC_MISSING"]);
        let metrics = world.metrics();
        let samples = |text: &str| metrics.iter().filter(|line| line.contains(text)).count();
        assert_eq!(samples(r#"cause="""#), 1);
        assert_eq!(samples("lockstep_mirror_source_topic_missing"), count);
        arrange(&mut world, NotAuthorized);
        assert_eq!(top_level(&world), ["SOURCE_TOPIC_MISSING", "TASK_NOT_AUTHORIZED"]);
    }
}

#[test]
fn a_deleted_source_topic_has_a_fix_and_says_what_it_holds_back() {
    const FIX: &str = "lockstep mirror delete t0 --link dr";
    const HELD: &str = "holds back the synced offsets of all groups";
    let missing = |world: &World| {
        world.dry_run().risks.into_iter().find(|risk| risk.code == "SOURCE_TOPIC_MISSING").unwrap()
    };
    let mut world = World::new(1);
    let parked = json!({"partition": 0, "state": "PARKED", "error": "SOURCE_TOPIC_MAY_BE_DELETED",
            "health": "UNKNOWN", "unclean": false});
    world.report = serde_json::from_value(json!({"partitions": [parked]})).unwrap();
    assert!(missing(&world).fix.contains(FIX));
    assert!(!missing(&world).message.contains(HELD));
    world.each_mirror(|mirror| mirror.ordering.membership = catalog::ordering::Membership::Member);
    assert!(missing(&world).message.contains(HELD));
    arrange(&mut world, SourceTopicMissing);
    assert!(!missing(&world).message.contains(HELD));
    let findings = world.doctor(None).findings;
    let mut commands = findings.iter().flat_map(|finding| &finding.commands);
    assert!(commands.any(|command| command.starts_with(FIX)), "{findings:#?}");
}

#[test]
fn an_outage_is_one_problem_and_hides_no_other() {
    let mut world = World::new(2);
    for kind in [SourceUnavailable, Behind, OffsetsOld, CutOld, Failed] {
        arrange(&mut world, kind);
    }
    assert_eq!(top_level(&world), ["SOURCE_UNAVAILABLE"]);
    let old = world.dry_run().risks.into_iter().find(|risk| risk.code == "OFFSETS_OLD").unwrap();
    assert_eq!(old.fix, "This follows from SOURCE_UNAVAILABLE, so fix that first.");
    arrange(&mut world, WritesDenied);
    assert_eq!(top_level(&world), ["WRITES_DENIED", "SOURCE_UNAVAILABLE"]);
    // These offsets were old before the outage, until it has lasted as long as their age.
    world.observed.group_states.get_or_insert_default().age_ms = Some(600_000);
    assert_eq!(top_level(&world), ["WRITES_DENIED", "SOURCE_UNAVAILABLE", "OFFSETS_OLD"]);
    world.observed.since_ms = -600_000;
    assert_eq!(top_level(&world), ["WRITES_DENIED", "SOURCE_UNAVAILABLE"]);
}

#[test]
fn an_outage_does_not_explain_an_earlier_lag() {
    let mut world = World::new(2);
    arrange(&mut world, SourceUnavailable);
    world.report.healthy_lags = vec![(7, Some(600_000))];
    assert!(top_level(&world).iter().any(|code| code == "BEHIND"));
    world.observed.since_ms = -600_000;
    assert_eq!(top_level(&world), ["SOURCE_UNAVAILABLE", "SYNC_OFF"]);
}

#[test]
fn a_topic_and_its_namesake_group_stay_apart() {
    let mut world = World::new(2);
    let subjects = [Subject::Topic("t1".into()), Subject::Group("t1".into())];
    world.observed.set_task(OFFSET_SYNC, subjects.map(|subject| Problem::new(Failed, subject, "why")).into());
    for (topic, start) in [("t0", "group 't1':"), ("t1", "topic 't1', group 't1':")] {
        let finding =
            world.doctor(Some(topic)).findings.into_iter().find(|finding| finding.check == "tasks").unwrap();
        assert!(finding.message.starts_with(start), "{finding:?}");
    }
}

#[test]
fn a_link_is_on_standby_only_while_its_opposite_mirrors() {
    for is_standby in [true, false] {
        let mut opposite = World::new(1);
        if !is_standby {
            opposite.fail_over(&[]);
        }
        let mut world = World::new(0);
        world.set(Link::CONSISTENCY_KEY, Link::TRANSACTIONAL);
        world.fail_over(&[]);
        Arc::make_mut(world.link.operations.latest.as_mut().unwrap()).back = Some(LinkId("other".into()));
        add_link(
            &mut world,
            Link { source_cluster_id: "west".into(), destination_cluster_id: "east".into(), ..opposite.link },
        );
        assert_eq!(world.row().protection.standby_for.is_some(), is_standby);
        assert!(!is_standby || top_level(&world).is_empty());
        assert!(world.metrics().contains(&format!("lockstep_link_standby{{}} {}", u8::from(is_standby))));
        let finding =
            world.doctor(None).findings.into_iter().find(|finding| finding.check == "mirrors").unwrap();
        assert_eq!(finding.severity == Severity::Ok, is_standby);
        arrange(&mut world, SourceUnavailable);
        assert_eq!(world.row().health.needs_attention(), !is_standby);
    }
}
