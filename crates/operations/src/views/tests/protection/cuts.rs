//! Tests the assessment of a link with `failover.consistency=transactional`.

use catalog::cuts::{PARTIAL_FAILOVER, SealedPartition, SealedTopic, Verdict};

use super::*;

impl Case {
    /// Each mirror has reached offset 1 of the source's 12. The cut ends at 10, and leaves four offsets out.
    fn sealed() -> Self {
        let configs = [AUTO_CREATE[0], AUTO_CREATE[1], (Link::CONSISTENCY_KEY, Link::TRANSACTIONAL)];
        let mut case = Self::new(&["a-changelog", "b"], &configs);
        case.link.cuts.as_of_ms = 1_000;
        case.report = json!({"healthy": [0], "healthy_lags": [[11, 0]], "healthy_ends": [1]});
        for mirror in case.link.mirrors.values_mut().map(Arc::make_mut) {
            let partition = SealedPartition { end: 10, left_out: vec![2..4, 6..8], ..Default::default() };
            mirror.cut.sealed =
                Some(Arc::new(SealedTopic { partitions: vec![partition], ..Default::default() }));
            mirror.cut.staging_topic = Some("staging".into());
        }
        case
    }

    fn land(&mut self) {
        self.stop(StopKind::FailOver);
        let stop = self.first().stop.clone();
        for mirror in self.link.mirrors.values_mut().map(Arc::make_mut) {
            mirror.status = MirrorStatus::Stopped;
            mirror.stop = stop.clone();
            mirror.cut.staging_topic = None;
            mirror.cut.verdict = Some(Verdict::Consistent { as_of_ms: 1_000 });
        }
    }

    fn at(&self, taken_at_ms: i64) -> Assessment {
        let snapshot = &FleetSnapshot { taken_at_ms, ..self.snapshot() };
        Facts { catalog: &self.catalog, link: &self.link, snapshot }.of_link()
    }
}

#[test]
fn only_a_failover_of_all_mirrors_is_consistent_and_gains_the_staged_records() {
    let case = Case::sealed();
    let cut = case.check(Protected, "OK", Some(12)).cut.unwrap();
    assert_eq!(cut.verdict(), format!("consistent as of {THEN}"));
    let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
    let [failover, promotion] =
        [StopKind::FailOver, StopKind::Promote].map(|kind| facts.of_stop(&[&case.link.mirrors["b"]], kind));
    assert!(failover.has(RiskKind::NotConsistent) && failover.has(RiskKind::StatefulApplication));
    assert_eq!(failover.cut.unwrap().reason.as_deref(), Some(PARTIAL_FAILOVER));
    assert_eq!((failover.loss.offsets, promotion.cut), (Some(11), None));
}

#[test]
fn a_parked_partition_withdraws_the_forecast() {
    let mut case = Case::sealed();
    case.report =
        json!({"partitions": [{"partition": 0, "state": "PARKED", "health": "UNKNOWN", "unclean": false}]});
    assert!(case.at(0).cut.unwrap().reason.unwrap().contains("a-changelog[0] is parked"));
}

#[test]
fn an_old_cut_stays_consistent_and_hides_the_loss() {
    let mut case = Case::sealed();
    assert_eq!([61_000, 61_001].map(|now| case.at(now).has(RiskKind::CutOld)), [false, true]);
    assert_eq!(case.at(3_000).cut.unwrap().age_ms, Some(2_000));
    case.link.cuts.obstacle = Some("why".into());
    let found = case.check(AtRisk, "DEGRADED", None);
    assert!(found.cut.unwrap().consistent && found.risks[0].kind == "CUT_OLD");
}

#[test]
fn nothing_is_consistent_while_any_topic_is_known_to_lack_something() {
    let changes: [fn(&mut Case); 4] = [
        |case| {
            let risk = ObservedRisk::new("another link has a selected topic");
            case.link.record_risks([RiskChange::of_link(RiskKind::NotConsistent, Some(risk))], 1);
        },
        |case| case.record(RiskKind::MissingPartitions, false),
        |case| case.first().partitions[0].deleted_early = Some(EarlyDeletion { from: 0, to: 1 }),
        |case| {
            let risk = ObservedRisk { topics: ["c"].into_iter().collect(), ..ObservedRisk::new("why") };
            case.link.record_risks([RiskChange::of_link(RiskKind::TopicNotMirrored, Some(risk))], 1);
        },
    ];
    for change in changes {
        let mut case = Case::sealed();
        change(&mut case);
        let forecast = case.at(0);
        case.land();
        for assessed in
            [forecast, case.at(0), of_stopped_in(&case.catalog, &case.link, &case.link.mirrors["b"]).unwrap()]
        {
            assert!(!assessed.is_consistent() && assessed.has(RiskKind::NotConsistent));
        }
    }
}

#[test]
fn a_result_counts_the_ranges_as_lost_and_waits_for_all_mirrors() {
    let mut case = Case::sealed();
    case.land();
    let row = case.mirror_row(&case.link.mirrors["b"]);
    let result = row.stop_result.unwrap();
    let found = row.protection;
    assert_eq!(
        (found.loss.offsets, row.mirror_lags[0].lag, &*found.risks[0].kind),
        (Some(4), Some(4), "RECORDS_LEFT_OUT")
    );
    assert_eq!(json!(result.left_out[1]), json!({"partition": 0, "first_offset": 6, "last_offset": 7}));
    let end = views::stop_result::ends(&case.link.mirrors["b"]).partitions[0];
    assert_eq!(end.first_left_out_offset, Some(2));
    assert!(
        !result.complete
            && result.summary.contains("consistent as of")
            && result.summary.contains(RESTART_ADVICE)
    );
    assert!(case.at(0).is_consistent());
    case.first().status = MirrorStatus::PendingStopped;
    assert!(!case.at(0).is_consistent());
}

#[test]
fn offsets_that_no_link_syncs_withdraw_the_promise_unless_an_operator_left_them_out() {
    for is_chosen in [false, true] {
        let mut case = Case::sealed();
        let risk =
            ObservedRisk { is_chosen, groups: ["g"].into_iter().collect(), ..ObservedRisk::new("why") };
        case.link.record_risks([RiskChange::of_link(RiskKind::GroupWithoutOffset, Some(risk))], 1);
        let forecast = case.check(if is_chosen { Protected } else { Partial }, "OK", Some(12));
        assert_eq!(forecast.cut.unwrap().consistent, is_chosen);
        assert_eq!(case.at(0).findings.iter().all(|finding| finding.effect() == Effect::None), is_chosen);
        case.land();
        assert_eq!(case.at(0).is_consistent(), is_chosen);
    }
}

const WAITS: [(i64, ProtectionLevel); 4] =
    [(179_999, Protected), (180_000, Partial), (899_999, Partial), (900_000, AtRisk)];

#[test]
fn a_cut_that_waits_for_a_transaction_is_rated_by_its_age_and_keeps_its_loss() {
    let mut case = Case::sealed();
    case.link.cuts.obstacle = Some("a transaction is open at offset 10 of b[0] at the source".into());
    for (wait_ms, level) in WAITS {
        let found = case.at(1_000 + wait_ms);
        assert_eq!((found.level(), found.loss.offsets), (level, Some(12)), "{found:#?}");
        assert_eq!(found.cut.unwrap().age_ms, Some(wait_ms));
    }
}

#[test]
fn ordered_offsets_that_wait_for_a_transaction_are_rated_by_the_wait_and_keep_their_age() {
    let filters = (Link::GROUP_FILTERS_KEY, settings::filters::EVERY_GROUP);
    let mut case =
        Case::new(&["a"], &[(Link::OFFSET_SYNC_KEY, "true"), (Link::CONSISTENCY_KEY, "ordered"), filters]);
    for (wait_ms, level) in WAITS {
        case.view["group_states"] = json!({"age_ms": wait_ms, "transaction_wait_ms": wait_ms});
        case.report = json!({"healthy": [0], "healthy_lags": [[7, wait_ms]], "behind_transactions": [0]});
        let found = case.check(level, if level == AtRisk { "DEGRADED" } else { "OK" }, Some(7));
        assert_eq!([found.loss.ms, found.offsets_age_ms], [Some(wait_ms); 2]);
    }
    case.view["group_states"] = json!({"age_ms": 0});
    case.report = json!({"healthy": [0], "healthy_lags": [[7, 60_000]]});
    assert_eq!(case.check(Partial, "OK", Some(7)).risks[0].code, "BEHIND");
}
