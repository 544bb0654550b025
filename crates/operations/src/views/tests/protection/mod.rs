//! Tests the assessment that follows from given facts.

mod aspects;
mod cuts;
mod high_offsets;
mod recreated_topics;
mod schemas;

use std::sync::Arc;

use api_model::{Problem, ProblemKind, Protection};
use assessment::protection::ProtectionLevel::{AtRisk, Partial, Protected, Unknown, Unprotected};
use assessment::protection::*;
use assessment::snapshot::{FleetSnapshot, StatusResponse};
use catalog::acls::{AclBinding, AclRecord, AclState};
use catalog::link_operation::{LinkOperation, OperationKind, OperationTopic, Phase, TopicState};
use catalog::model::{MirrorPartition, SourceObservation};
use catalog::ordering::Membership;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::{Stop, StopKind, StoppedPartition};
use catalog::topic_checks::TopicFacts;
use catalog::writers::{FenceDecision, Writers};
use catalog::{Assignment, EarlyDeletion, Failure, LostOffsets, MirrorError, Node, NodeId, ProducerIdentity};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use serde_json::{Value, json};

use crate::views;

const NODE: NodeId = NodeId(1);
const THEN: &str = "1970-01-01T00:00:01.000Z";
const AUTO_CREATE: [(&str, &str); 2] =
    [(Link::AUTO_CREATE_KEY, "true"), (Link::AUTO_CREATE_FILTERS_KEY, settings::filters::EVERY_TOPIC)];

/// A sound link on one node. Each mirror has one partition, for which the node sends `report`.
struct Case {
    catalog: Catalog,
    link: Link,
    view: Value,
    report: Value,
    /// The node sends these for the link and for each mirror.
    readings: Value,
}

impl Case {
    fn new(topics: &[&str], configs: &[(&str, &str)]) -> Self {
        let mirror = |name: &&str| {
            let assignment = Some(Assignment { node: NODE, epoch: 1, unclean: false });
            let mirror = MirrorTopic {
                name: (*name).into(),
                source_topic: (*name).into(),
                status: MirrorStatus::Active,
                producer: Some(ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
                partitions: vec![MirrorPartition { assignment, ..Default::default() }].into(),
                facts: Arc::new(TopicFacts { destination: Some(Default::default()), ..Default::default() }),
                writers: Writers { fence: FenceDecision::NotNeeded, ..Default::default() },
                ..Default::default()
            };
            (mirror.name.clone(), Arc::new(mirror))
        };
        let link = Link {
            name: "dr".into(),
            destination: "west".into(),
            configs: configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            mirrors: topics.iter().map(mirror).collect(),
            ..Default::default()
        };
        let tasks = json!({"AutoCreateMirror": {}, "ConsumerOffsetSync": {}, "AclSync": {}});
        let view = json!({"state": "ACTIVE", "error": "NO_ERROR", "source_available": true, "tasks": tasks});
        Self {
            catalog: Catalog::default(),
            link,
            view,
            report: json!({"healthy": [0], "healthy_lags": [[0, 0]]}),
            readings: json!({
                "topic_list": 1, "topic_probe": 2, "records": 3, "offsets": 5, "group_probe": 4, "acls": 6, "configs": 7,
            }),
        }
    }

    fn first(&mut self) -> &mut MirrorTopic {
        Arc::make_mut(self.link.mirrors.values_mut().next().unwrap())
    }

    fn record(&mut self, kind: RiskKind, is_chosen: bool) {
        let risk = ObservedRisk { is_chosen, ..ObservedRisk::new("why") };
        let changes: Vec<_> =
            self.link.mirrors.values().map(|m| RiskChange::of_mirror(m, kind, Some(risk.clone()))).collect();
        self.link.record_risks(changes, 1_000);
    }

    /// Stops the first mirror at the source's log end, and returns whether the result is complete.
    fn stop(&mut self, kind: StopKind) -> bool {
        let mirror = self.first();
        mirror.status = MirrorStatus::Stopped;
        mirror.stop = Some(Stop {
            kind,
            requested_at_ms: 1,
            before: MirrorStatus::Active,
            fenced_at_ms: Some(1),
            ends: vec![StoppedPartition { records_end: 10, log_end: 10, source_end: Some(10) }],
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        });
        views::stop_result::of(&Catalog::default(), &Link::default(), mirror).unwrap().complete
    }

    fn snapshot(&self) -> FleetSnapshot {
        let [mut view, mut report] = [self.view.clone(), self.report.clone()];
        view["readings"] = self.readings.clone();
        report["readings"] = self.readings.clone();
        let mirrors: Vec<_> =
            self.link.mirrors.keys().map(|name| json!([self.link.key(name), report])).collect();
        let response = json!({"links": [[self.link.id, view]], "mirrors": mirrors});
        let mut snapshot = FleetSnapshot::default();
        snapshot.add(NODE, None, serde_json::from_value::<StatusResponse>(response).unwrap());
        snapshot
    }

    fn mirror_row(&self, mirror: &MirrorTopic) -> api_model::MirrorRow {
        let facts = Facts { catalog: &self.catalog, link: &self.link, snapshot: &self.snapshot() };
        views::mirror(&facts.report(), mirror).body
    }

    /// Checks the link's row in the API.
    #[track_caller]
    fn check(&self, level: ProtectionLevel, health: &str, offsets: Option<i64>) -> Protection {
        let row = views::link(&self.catalog, &self.link, &self.snapshot(), false).body;
        let found = row.protection;
        assert_eq!(
            (found.level, row.health.name(), found.loss.offsets),
            (level, health, offsets),
            "{found:#?}"
        );
        found
    }
}

#[test]
fn a_healthy_link_reports_its_lag_as_the_failover_loss() {
    let mut case = Case::new(&["a", "b"], &AUTO_CREATE);
    assert_eq!(case.check(Protected, "OK", Some(0)).summary, "a failover now loses 0 records");
    let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
    assert_eq!(facts.of_link().stopped_by(StopKind::Promote).describe_loss(), "0 offsets");
    case.report["healthy_lags"] = json!([[7, 20]]);
    case.check(Protected, "OK", Some(14));
    case.report["healthy_lags"] = json!([[7, BEHIND_FROM_MS]]);
    assert_eq!(case.check(Partial, "OK", Some(14)).risks[0].kind, "BEHIND");
}

#[test]
fn a_selected_topic_without_a_mirror_makes_the_loss_of_the_whole_link_unknown() {
    let mut case = Case::new(&["a", "b"], &AUTO_CREATE);
    let risk =
        ObservedRisk { topics: ["a", "ledger"].into_iter().collect(), ..ObservedRisk::new("it exists") };
    case.link.record_risks([RiskChange::of_link(RiskKind::TopicNotMirrored, Some(risk))], 1_000);
    let risk = case.check(AtRisk, "DEGRADED", None).risks.remove(0);
    assert_eq!((&*risk.message, risk.observed_at.as_deref()), ("topic 'ledger': it exists", Some(THEN)));
    assert!(risk.fix.contains("--link dr"), "{}", risk.fix);
    let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
    let one = facts.of_stop(&[&case.link.mirrors["a"]], StopKind::FailOver);
    assert!(one.has(RiskKind::TopicNotMirrored) && one.loss.offsets == Some(0), "{one:#?}");
    case.link.configs.clear();
    case.check(Protected, "OK", Some(0));
}

#[test]
fn a_group_that_would_skip_records_lowers_the_protection() {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    case.view["group_states"] = json!({"skipping": ["drill"]});
    let risk = case.check(Partial, "OK", Some(0)).risks.remove(0);
    assert_eq!(risk.code, "GROUP_OFFSET_OBSOLETE");
    assert_eq!(risk.groups, ["drill"]);
}

#[test]
fn a_finished_wave_is_no_alarm() {
    for (kind, is_wave, level) in [
        (StopKind::Promote, true, Protected),
        (StopKind::Promote, false, Partial),
        (StopKind::FailOver, true, Partial),
    ] {
        let mut case = Case::new(&["a", "b"], &AUTO_CREATE);
        case.stop(kind);
        case.first().stop.as_mut().expect("stopped").is_wave = is_wave;
        case.check(level, "OK", Some(0));
        case.first().ordering.membership = Membership::Outside;
        case.check(Partial, "OK", Some(0));
    }
}

#[test]
fn a_link_without_the_acl_sync_warns_of_grants_that_a_parallel_link_withholds() {
    let mut case = Case::new(&["a", "b"], &[]);
    let other = Link { id: catalog::LinkId("other".into()), name: "all".into(), ..Link::default() };
    let write = AclBinding {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "a".into(),
        principal: "User:app".into(),
        host: "*".into(),
        operation: 4,
        permission: 3,
    };
    let record = AclRecord { acls: [(write, AclState::Withheld)].into(), ..AclRecord::default() };
    case.catalog.acls.insert(other.id.clone(), Arc::new(record));
    case.catalog.links.insert(other.id.clone(), Arc::new(other));
    let found = case.check(Partial, "OK", Some(0));
    assert_eq!(found.risks[0].code, "ACCESS_NOT_COPIED");
    assert_eq!(found.risks[0].topics, ["a"]);
}

#[test]
fn a_selected_mirror_of_a_third_cluster_is_named() {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    case.link.destination_cluster_id = "west".into();
    for (origin, level, offsets) in [("west", Protected, Some(0)), ("north", Unknown, None)] {
        let upstream = Link { source_cluster_id: origin.into(), ..Case::new(&["chained"], &[]).link };
        case.catalog.links.insert(catalog::LinkId("upstream".into()), Arc::new(upstream));
        case.check(level, "OK", offsets);
    }
}

#[test]
fn a_task_in_error_lowers_the_health_unless_its_group_has_moved() {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    let error = |kind| json!([Problem::of_group(kind, "app", "no")]);
    case.view["problems"] = json!({"ConsumerOffsetSync": error(ProblemKind::GroupInUse)});
    case.check(Partial, "OK", Some(0));
    case.view["problems"] = json!({"ConsumerOffsetSync": error(ProblemKind::NotAuthorized)});
    assert_eq!(case.check(AtRisk, "DEGRADED", Some(0)).risks[0].groups, ["app"]);
    let error = Problem::of_topic(ProblemKind::NotAuthorized, &"app".into(), "no");
    case.view["problems"] = json!({"AutoCreateMirror": [error]});
    case.check(AtRisk, "DEGRADED", None);
}

#[test]
fn a_sync_without_filters_names_the_missing_key() {
    for (key, filters) in [
        (Link::AUTO_CREATE_KEY, Link::AUTO_CREATE_FILTERS_KEY),
        ("consumer.offset.sync.enable", "consumer.offset.group.filters"),
        ("acl.sync.enable", "acl.filters"),
    ] {
        let found = Case::new(&["a"], &[(key, "true")]).check(AtRisk, "DEGRADED", Some(0));
        assert!(found.risks[0].message.contains(filters), "{found:#?}");
    }
}

#[test]
fn what_was_not_checked_is_unknown() {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    case.readings = json!({});
    case.check(Unknown, "OK", None);
    let mut case = Case::new(&["a"], &[]);
    case.first().facts = Arc::default();
    case.check(Unknown, "OK", Some(0));
    case.record(RiskKind::NotChecked, false);
    assert!(!case.stop(StopKind::Promote));
    let mut case = Case::new(&["a"], &[]);
    case.catalog.nodes.insert(NODE, Node::of_level_1("old".into(), 1));
    case.check(Unknown, "OK", Some(0));
    case.report = json!({"healthy": [0]});
    case.check(Unknown, "OK", None);
}

#[test]
fn an_outage_keeps_the_last_known_lag_and_its_time() {
    let mut case = Case::new(&["a"], &[]);
    case.view["state"] = json!("UNAVAILABLE");
    case.view["source_available"] = json!(false);
    case.report = json!({});
    case.first().partitions[0].last_seen =
        Some(SourceObservation { high_watermark: 10, at_ms: 1_000, mirror_end: 10, in_transaction: None });
    assert_eq!(
        case.check(Unknown, "SOURCE_UNAVAILABLE", None).summary,
        format!(
            "a failover now loses an unknown number of records; the last known lag was 0 offsets, at {THEN}"
        )
    );
}

#[test]
fn a_lag_is_exact_only_after_the_logs_were_compared() {
    for (state, exact) in [("RUNNING", Some(20)), ("CHECKING", None)] {
        let mut case = Case::new(&["a"], &[]);
        case.report = json!({"partitions": [
            {"partition": 0, "state": state, "lag": 20, "source_end_offset": 130, "mirror_end_offset": 110,
                "health": "UNKNOWN", "unclean": false}
        ]});
        let loss = views::link(&case.catalog, &case.link, &case.snapshot(), false).body.protection.loss;
        assert_eq!((loss.offsets, loss.offsets_min), (exact, 20), "{state}");
    }
}

#[test]
fn foreign_records_do_not_count_as_mirrored() {
    for (source_end, lag, lost) in [(130, json!(20), 120), (60, Value::Null, 50)] {
        let mut case = Case::new(&["a"], &[]);
        case.first().partitions[0].failure =
            Some(Failure { error: MirrorError::ForeignWrite, offset: 10, message: String::new(), at_ms: 1 });
        case.report = json!({"partitions": [
            {"partition": 0, "state": "STOPPED", "lag": lag, "source_end_offset": source_end, "mirror_end_offset": 110,
                "health": "UNKNOWN", "unclean": false}
        ]});
        assert_eq!(
            case.check(AtRisk, "FAILED", None).summary,
            format!("a failover now loses at least {lost} records")
        );
        let row = case.mirror_row(&case.link.mirrors["a"]);
        assert_eq!(row.mirror_lags[0].lag, Some(lost));
    }
}

#[test]
fn health_the_forecast_and_the_stop_agree_on_an_observed_risk() {
    for (kind, offsets, is_complete) in [
        (RiskKind::ForeignConfig, None, false),
        (RiskKind::ExtraPartitions, Some(0), false),
        (RiskKind::WritesDenied, Some(0), false),
        (RiskKind::FewerReplicas, Some(0), true),
    ] {
        let mut case = Case::new(&["a"], &[]);
        case.record(kind, false);
        case.check(AtRisk, "DEGRADED", offsets);
        assert_eq!(case.stop(StopKind::Promote), is_complete, "{kind:?}");
        assert!(
            views::stop_result::of(&Catalog::default(), &Link::default(), case.first())
                .unwrap()
                .summary
                .ends_with("; why")
        );
    }
}

#[test]
fn only_a_problem_with_the_records_makes_the_loss_of_a_stop_inexact() {
    for (concerns_records, offsets) in [(false, Some(0)), (true, None)] {
        let mut case = Case::new(&["a"], &[]);
        if concerns_records {
            case.record(RiskKind::StopProblem, false);
        }
        case.stop(StopKind::FailOver);
        case.first().stop.as_mut().unwrap().remarks.push("a problem".into());
        let assessed = of_stopped(case.first()).unwrap();
        assert_eq!((assessed.loss.offsets, assessed.is_complete()), (offsets, false));
    }
}

#[test]
fn a_chosen_risk_does_not_lower_the_health() {
    let mut case = Case::new(&["a"], &[]);
    case.record(RiskKind::FewerReplicas, true);
    assert_eq!(case.check(Protected, "OK", Some(0)).risks[0].kind, "FEWER_REPLICAS");
    case.first().status = MirrorStatus::Paused;
    case.check(Partial, "OK", Some(0));
}

#[test]
fn records_that_are_missing_before_the_end_are_counted() {
    let mut case = Case::new(&["a"], &[]);
    case.first().partitions[0].deleted_early = Some(EarlyDeletion { from: 2, to: 9 });
    case.check(AtRisk, "DEGRADED", Some(7));
}

#[test]
fn a_purged_repartition_topic_has_lost_nothing() {
    for (topic, retention, expired) in [
        ("app-repartition", "-1", 0),
        ("app-repartition", "60000", 30),
        ("a", "-1", 30),
        ("app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic", "-1", 0),
        ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", "-1", 0),
        ("app-join-subscription-registration-topic", "-1", 0),
        ("app-join-subscription-response-topic", "-1", 0),
        ("app-join-subscription-response-topic", "60000", 30),
        ("news-SUBSCRIPTION-RESPONSE-eu-topic", "-1", 30),
    ] {
        let mut case = Case::new(&[topic], &[]);
        case.first().configs.insert("retention.ms".into(), retention.into());
        case.first().partitions[0].lost = Some(LostOffsets { count: 30, last: 40, at_ms: 1 });
        let level = if expired == 0 && topic.ends_with("-topic") { Protected } else { Partial };
        assert_eq!(case.check(level, "OK", Some(0)).loss.offsets_expired, expired);
        assert_eq!(case.stop(StopKind::Promote), expired == 0);
    }
}

#[test]
fn only_a_failover_endangers_a_stateful_application() {
    for topic in ["app-store-changelog", "connect-offsets"] {
        let mut case = Case::new(&[topic], &[]);
        assert!(case.check(Partial, "OK", Some(0)).risks[0].message.contains("skip and repeat work"));
        for kind in [StopKind::Promote, StopKind::FailOver] {
            case.stop(kind);
            assert_eq!(
                of_stopped(case.first()).unwrap().has(RiskKind::StatefulApplication),
                kind == StopKind::FailOver
            );
        }
    }
}

#[test]
fn a_mirror_that_is_no_member_withdraws_the_promise_of_ordered_offsets() {
    for membership in [Membership::Outside, Membership::Joining, Membership::Member] {
        let mut case = Case::new(&["a", "b"], &[]);
        case.first().ordering.membership = membership;
        let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
        let link = facts.of_link();
        let other = facts.of_stop(&[&case.link.mirrors["b"]], StopKind::Promote);
        case.stop(StopKind::FailOver);
        for assessed in [link, other, of_stopped(case.first()).unwrap()] {
            assert_eq!(assessed.has(RiskKind::OffsetsNotOrdered), membership != Membership::Member);
        }
    }
}

#[test]
fn a_first_copy_needs_no_repair() {
    for (membership, revision, status, is_first_copy) in [
        (Membership::Outside, 0, MirrorStatus::Active, true),
        (Membership::Joining, 1, MirrorStatus::Active, true),
        (Membership::Outside, 0, MirrorStatus::Paused, false),
        (Membership::Joining, 4, MirrorStatus::Active, false),
    ] {
        let mut case = Case::new(&["a"], &[]);
        case.first().ordering = catalog::ordering::MirrorOrdering { membership, revision };
        case.first().status = status;
        let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
        let risks = facts.of_link().to_row(&case.link).risks;
        let risk = risks.iter().find(|risk| risk.kind == "OFFSETS_NOT_ORDERED").unwrap();
        assert_eq!(risk.message.contains("the first copy has not finished"), is_first_copy, "{risk:?}");
        assert_eq!(risk.fix.contains("Resume or repair"), !is_first_copy, "{risk:?}");
    }
}

#[test]
fn a_failover_is_not_complete_if_another_mirror_has_withdrawn_the_promise() {
    let mut case = Case::new(&["a"], &[]);
    case.record(RiskKind::OffsetsNotOrdered, false);
    assert!(!case.stop(StopKind::FailOver));
    assert!(of_stopped(case.first()).unwrap().has(RiskKind::OffsetsNotOrdered));
}

#[test]
fn ordered_offsets_show_their_age() {
    let filters = ("consumer.offset.group.filters", settings::filters::EVERY_GROUP);
    let mut case =
        Case::new(&["a"], &[(Link::OFFSET_SYNC_KEY, "true"), (Link::CONSISTENCY_KEY, "ordered"), filters]);
    case.view["group_states"] = json!({"age_ms": 2_100});
    assert_eq!(case.check(Protected, "OK", Some(0)).aspects.unwrap().offsets.age_ms.unwrap() / 1_000, 2);
    case.view["group_states"]["age_ms"] = json!(12_000);
    assert!(case.check(Protected, "OK", Some(0)).summary.ends_with("offsets are 12 s old"));
    case.view["group_states"] = json!({"age_ms": BEHIND_FROM_MS});
    assert_eq!(case.check(Partial, "OK", Some(0)).risks[0].kind, "OFFSETS_OLD");
    case.view["group_states"] = json!({"age_ms": 1, "is_age_unknown": true});
    assert_eq!(case.check(Partial, "OK", Some(0)).offsets_age_ms, None);
}

#[test]
fn a_link_that_has_failed_over_protects_nothing() {
    let mut case = Case::new(&["a", "b"], &[]);
    case.stop(StopKind::FailOver);
    assert_eq!(case.check(Partial, "OK", Some(0)).risks[0].topics, ["a"]);
    case.link.mirrors.remove("b");
    let found = case.check(Unprotected, "OFF", None);
    assert!(found.summary.contains("failover to 'west'") && found.risks[0].fix.contains("reverse-and-start"));
}

#[test]
fn thousands_of_topics_give_a_short_list_that_counts_them_all() {
    let names: Vec<String> = (0..3_000).map(|number| format!("t{number}")).collect();
    let mut case = Case::new(&names.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
    for (count, mirror) in (1..).zip(case.link.mirrors.values_mut()) {
        Arc::make_mut(mirror).partitions[0].lost = Some(LostOffsets { count, last: 1, at_ms: 1 });
    }
    let risks = case.check(Partial, "OK", Some(0)).risks;
    assert_eq!((risks.len(), risks.iter().map(|risk| risk.topic_count).sum::<u64>()), (7, 3_000));
}

#[test]
fn the_total_of_a_link_stop_names_what_its_count_leaves_out() {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    case.link.destination_cluster_id = "west".into();
    case.link.operations.has_ended_auto_create = true;
    case.stop(StopKind::Promote);
    let mut promoted = case.link.mirrors.remove("a").unwrap();
    let check = |case: &Case, promoted: &Arc<MirrorTopic>, lacks: &str| {
        let promoted = Some(promoted.clone());
        let topic =
            OperationTopic { source_topic: "a".into(), failback: None, state: TopicState::Done, promoted };
        let operation = LinkOperation {
            block_timeout: None,
            skipped: Default::default(),
            is_wave: false,
            kind: OperationKind::Promotion { blocks_writes: false },
            phase: Phase::Ended { at_ms: 2 },
            started_at_ms: 1,
            back: None,
            topics: [("a".into(), topic)].into(),
            unmirrored: Default::default(),
            may_miss_topics: false,
            had_ended_auto_create: false,
        };
        let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
        let total = views::link_operation::progress(facts, &operation).total;
        assert!(total.ends_with(&format!("'west' lacks {lacks}.")), "{total}");
    };
    // The catalog also lists the mirrors that the operation itself has reversed.
    for (deleted, lacks) in
        [("gone", "0 records, not counting what an operator chose to leave out"), ("a", "0 records")]
    {
        case.link.deleted_mirror_ids.insert(deleted.into(), catalog::TopicId([1; 16]));
        case.catalog.deleted_mirrors.insert(case.link.id.clone(), Arc::new([deleted.into()].into()));
        check(&case, &promoted, lacks);
    }
    let upstream = Link { source_cluster_id: "north".into(), ..Case::new(&["chained"], &[]).link };
    case.catalog.links.insert(catalog::LinkId("upstream".into()), Arc::new(upstream));
    check(&case, &promoted, "an unknown number of records");
    case.link.configs.remove(Link::AUTO_CREATE_KEY);
    Arc::make_mut(&mut promoted).partitions[0].lost = Some(LostOffsets { count: 30, last: 40, at_ms: 1 });
    check(&case, &promoted, "0 records; the source deleted 30 more before they were mirrored");
}

#[test]
fn the_limit_of_the_task_list_hides_no_missing_permission() {
    let mut case = Case::new(&["a"], &[]);
    let in_use = |number| Problem::of_group(ProblemKind::GroupInUse, &format!("g{number}"), "no");
    let mut errors: Vec<Problem> = (0..100).map(in_use).collect();
    errors.push(Problem::of_group(ProblemKind::NotAuthorized, "z", "no"));
    case.view["problems"] = json!({"ConsumerOffsetSync": errors});
    let row = views::task("ConsumerOffsetSync", &case.link, case.snapshot().link(&case.link).as_ref());
    assert_eq!(row.errors[0].error_code, "AUTHORIZATION_ERROR");
    assert!(row.errors[1..].iter().all(|error| error.error_code == "CONSUMER_GROUP_IN_USE_ERROR"));
}

#[test]
fn share_groups_are_a_risk_before_they_are_recorded() {
    let mut case = Case::new(&["a"], &[]);
    let remark = Problem::of_link(ProblemKind::ShareGroupsNotSynced, "share groups are not synced: 'jobs'");
    case.view["problems"] = json!({"ConsumerOffsetSync": [remark]});
    assert_eq!(case.check(Partial, "OK", Some(0)).risks[0].kind, "SHARE_GROUPS_NOT_SYNCED");
}

#[test]
fn a_good_failover_has_no_risk() {
    let acls = "ACLs were written from the catalog's record, as read from the source 7 s before";
    let configs = "the source's configs could not be read: the configs have the last known values";
    let unconfirmed = "ACLs were written from the catalog's record, and their age is unknown";
    for (remark, source_end, risks) in [
        (acls, None, 0),
        (acls, Some(10), 0),
        (configs, None, 0),
        (configs, Some(10), 1),
        (unconfirmed, None, 1),
    ] {
        let mut case = Case::new(&["a"], &[]);
        case.stop(StopKind::FailOver);
        case.first().acls_as_of_ms = Some(i64::from(remark != unconfirmed));
        let stop = case.first().stop.as_mut().unwrap();
        stop.remarks.push(remark.into());
        stop.ends[0].source_end = source_end;
        let row = of_stopped(case.first()).unwrap().to_row(&case.link);
        assert_eq!(row.risks.len(), risks, "{row:#?}");
        assert_eq!(row.notes.len(), 1 - risks);
        assert_eq!(row.summary.matches("unknown").count(), usize::from(source_end.is_none()));
    }
}

#[test]
fn acls_that_were_old_at_the_last_contact_are_a_risk() {
    const HOUR_MS: i64 = 3_600_000;
    let remark = "ACLs were written from the catalog's record, as read from the source 3600 s before";
    for (source_end, at_ms, risks) in [(None, HOUR_MS, 0), (None, 2 * HOUR_MS, 1), (Some(10), HOUR_MS, 1)] {
        let mut case = Case::new(&["a"], &[]);
        case.stop(StopKind::FailOver);
        case.first().partitions[0].last_seen =
            Some(SourceObservation { high_watermark: 10, at_ms, mirror_end: 10, in_transaction: None });
        case.first().acls_as_of_ms = Some(HOUR_MS);
        let stop = case.first().stop.as_mut().unwrap();
        stop.requested_at_ms = 2 * HOUR_MS;
        stop.remarks.push(remark.into());
        stop.ends[0].source_end = source_end;
        let row = of_stopped(case.first()).unwrap().to_row(&case.link);
        assert_eq!(row.risks.len(), risks, "{row:#?}");
    }
}

#[test]
fn the_stored_time_of_the_acls_goes_before_the_words_of_the_remark() {
    const HOUR_MS: i64 = 3_600_000;
    for (age, as_of_ms, risks) in [("7", HOUR_MS, 1), ("7", 0, 1), ("3600", 2 * HOUR_MS, 0)] {
        let mut case = Case::new(&["a"], &[]);
        case.stop(StopKind::FailOver);
        case.first().acls_as_of_ms = Some(as_of_ms);
        let stop = case.first().stop.as_mut().unwrap();
        stop.requested_at_ms = 2 * HOUR_MS;
        stop.remarks
            .push(format!("ACLs were written from the catalog's record, as read {age} s before").into());
        let row = of_stopped(case.first()).unwrap().to_row(&case.link);
        assert_eq!(row.risks.len(), risks, "{row:#?}");
    }
}

#[test]
fn an_outage_explains_neither_an_older_node_nor_the_end_of_auto_create() {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    case.view["state"] = json!("UNAVAILABLE");
    case.view["source_available"] = json!(false);
    case.link.operations.has_ended_auto_create = true;
    case.catalog.nodes.insert(NODE, Node::of_level_1("old".into(), 1));
    let risks = case.check(Unknown, "SOURCE_UNAVAILABLE", None).risks;
    for code in ["NOT_CHECKED", "LOSS_NOT_CHECKED"] {
        assert!(risks.iter().any(|risk| risk.code == code && risk.is_exception()), "{risks:#?}");
    }
}
