//! Tests the loss and the progress of mirrors that end before their source's log start.

use catalog::Prefix;
use catalog::hiding::Hiding;

use super::*;

/// Checks the forecast, the last known loss and the result of a failover, for a source with 100 records from `start` on.
#[track_caller]
fn check_loss(mut case: Case, mirror_end: i64, start: i64, expired: u64) {
    let high_watermark = start + 100;
    let forecast = |case: &Case| {
        Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() }.of_link().loss
    };
    case.report["healthy_lags"] = json!([[high_watermark - mirror_end, 5]]);
    case.report["healthy_ends"] = json!([mirror_end]);
    let current = forecast(&case);
    assert_eq!((current.offsets, current.offsets_expired), (Some(100), expired));

    case.report = json!({});
    case.first().partitions[0].last_seen =
        Some(SourceObservation { high_watermark, at_ms: 1, mirror_end, in_transaction: None });
    assert_eq!(forecast(&case).offsets_min, 100);

    case.stop(StopKind::FailOver);
    for source_end in [None, Some(high_watermark)] {
        case.first().stop.as_mut().unwrap().ends =
            vec![StoppedPartition { records_end: mirror_end, log_end: mirror_end, source_end }];
        let mirror = case.first().clone();
        let row = case.mirror_row(&mirror);
        let loss = row.protection.loss;
        assert_eq!((loss.offsets_min, loss.offsets_expired), (100, expired));
        assert_eq!(row.mirror_lags[0].lag, source_end.and(Some(100)));
    }
}

#[test]
fn an_unfilled_prefix_is_no_loss() {
    let mut case = Case::new(&["a"], &[]);
    case.first().partitions[0].prefix = Some(Prefix { log_start: 5_000_000_000, settled: false });
    check_loss(case, 1_400_000, 5_000_000_000, 0);
}

#[test]
fn a_prefix_of_markers_is_no_risk() {
    let accepts = [("gap.fill.prefix", "record")];
    for (configs, hiding, is_risk) in [
        (&[][..], None, false),
        (&[], Some(Hiding::Over), false),
        (&[], Some(Hiding::Hidden), true),
        (&[], Some(Hiding::Impossible("why".into())), true),
        (&accepts, None, true),
    ] {
        let mut case = Case::new(&["a"], configs);
        case.first().partitions[0].prefix = Some(Prefix { log_start: 5, settled: false });
        case.first().hiding = hiding.clone();
        let found = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() }.of_link();
        let has_risk = found.findings.iter().any(|finding| finding.kind == ProblemKind::FillersReadable);
        assert_eq!(has_risk, is_risk, "{configs:?} {hiding:?}");
    }
}

#[test]
fn expired_offsets_are_counted_once() {
    let mut case = Case::new(&["a"], &[]);
    case.first().partitions[0].lost = Some(LostOffsets { count: 3_000_000, last: 3_000_009, at_ms: 1 });
    check_loss(case, 160_010, 3_000_010, 3_000_000);
}

#[test]
fn offsets_that_expire_during_a_pause_count_as_expired_unless_they_are_a_prefix() {
    for (mirror_end, expired) in [(10, 990), (0, 0)] {
        let mut case = Case::new(&["a"], &[]);
        case.first().partitions[0].source_start = 1_000;
        check_loss(case, mirror_end, 1_000, expired);
    }
}

#[test]
fn a_topic_is_copied_only_once_it_is_measured_and_active() {
    let mut case = Case::new(&["a", "b"], &[]);
    let shown = |case: &Case| {
        let row = views::link(&case.catalog, &case.link, &case.snapshot(), false).body.copy_progress;
        format!("{} {}% {}", row.running, row.percent, row.summary)
    };
    assert_eq!(shown(&case), "false 0% 0 of 2 topics copied, 2 not measured");
    case.report["copy"] = json!([0, 7_000, 100, 3_000, 100, 1, 2]);
    assert_eq!(
        shown(&case),
        "true 25% 0 of 2 topics copied, about 1m 30s left, 14000 offsets to fill, 200 offsets to mirror"
    );
    case.report["copy"] = json!([1, 0, 0, 12_000, 0, 1, 3]);
    assert_eq!(shown(&case), "false 100% 2 of 2 topics copied");
    case.first().partitions[0].prefix = Some(Prefix { log_start: 10_000, settled: false });
    assert_eq!(shown(&case), "true 99% 1 of 2 topics copied, waiting until all are ACTIVE");
    case.report["copy"] = json!([1, 0, 0, 0, 0, 1, 3]);
    assert_eq!(shown(&case), "true 99% 1 of 2 topics copied, waiting until all are ACTIVE");
}
