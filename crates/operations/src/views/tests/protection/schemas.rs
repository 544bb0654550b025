//! Tests the assessment of a link that syncs schemas.

use api_model::RiskSeverity::{Error, Notice, Warning};
use catalog::LinkId;
use catalog::risks::RiskKind::{SchemaRegistryNotWritable, SchemasNotSynced};
use catalog::schemas::{ConflictKind, SYNC_ENABLE_KEY, SchemaConflict, SchemaPhase, SchemaReport};

use super::*;

const RELEASED: SchemaPhase = SchemaPhase::Released { reserved_id: Some(9) };

fn importing(topics: &[&str]) -> Case {
    let mut case = Case::new(topics, &[(SYNC_ENABLE_KEY, "true")]);
    case.link.schemas.phase = SchemaPhase::Importing;
    case.link.schemas.report = Some(SchemaReport { subjects: 2, versions: 3, ..Default::default() });
    case
}

fn add_conflict(case: &mut Case, kind: ConflictKind) {
    let conflict =
        SchemaConflict { kind, subject: "s".into(), version: Some(1), id: Some(7), detail: "why".into() };
    case.link.schemas.report =
        Some(SchemaReport { conflict_count: 60, conflicts: vec![conflict; 2], ..Default::default() });
}

/// Returns the schema risks in the forecast for a stop of the mirror `a`.
fn forecast(case: &Case, kind: StopKind, taken_at_ms: i64) -> Vec<(RiskKind, RiskSeverity)> {
    let snapshot = FleetSnapshot { taken_at_ms, ..case.snapshot() };
    let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &snapshot };
    let found = facts.of_stop(&[&case.link.mirrors["a"]], kind).merged_findings();
    let found = found.iter().filter(|finding| finding.row().risk_name().unwrap().starts_with("SCHEMA"));
    found.map(|finding| (finding.row().risk.unwrap(), finding.severity())).collect()
}

fn result(case: &Case) -> api_model::StopResult {
    views::stop_result::of(&case.catalog, &case.link, &case.link.mirrors["a"]).unwrap()
}

#[test]
fn only_a_current_report_without_an_error_protects() {
    assert_eq!(Case::new(&["a"], &[]).check(Protected, "OK", Some(0)).schemas, None);
    let mut case = importing(&["a"]);
    assert_eq!(case.check(Protected, "OK", Some(0)).schemas.unwrap().versions, Some(3));
    assert_eq!(forecast(&case, StopKind::FailOver, 0), [(SchemasNotSynced, Notice)]);
    assert_eq!(forecast(&case, StopKind::Promote, 90_000), []);
    assert_eq!(forecast(&case, StopKind::Promote, 95_000), [(SchemasNotSynced, Warning)]);
    case.link.schemas.report = None;
    assert_eq!(case.check(Partial, "OK", Some(0)).schemas.unwrap().versions, None);
    case.link.schemas.error = Some("it is down".into());
    assert!(case.check(AtRisk, "DEGRADED", Some(0)).risks[0].message.ends_with("it is down"));
    assert_eq!(
        forecast(&case, StopKind::Promote, 0),
        [(SchemasNotSynced, Error), (SchemasNotSynced, Warning)]
    );
}

#[test]
fn a_conflict_weighs_by_what_it_does_to_records() {
    for (kind, level, health, is_complete) in [
        (ConflictKind::IdTaken, AtRisk, "DEGRADED", false),
        (ConflictKind::NotImported, AtRisk, "DEGRADED", false),
        (ConflictKind::Altered, Partial, "OK", false),
        (ConflictKind::OnlyAtSource, Partial, "OK", false),
        (ConflictKind::VersionTaken, Partial, "OK", false),
        (ConflictKind::Setting, Partial, "OK", true),
    ] {
        let mut case = importing(&["a"]);
        add_conflict(&mut case, kind);
        let row = case.check(level, health, Some(0));
        assert!(row.risks[0].message.ends_with("subject 's', version 1, id 7: why"), "{row:?}");
        assert_eq!(row.schemas.map(|sync| (sync.conflict_count, sync.conflicts.len())), Some((60, 2)));
        case.stop(StopKind::Promote);
        case.link.schemas.report_ms = 2;
        assert_eq!(result(&case).complete, is_complete, "{kind:?}");
    }
}

#[test]
fn a_failover_is_complete_only_after_a_later_comparison_finds_nothing() {
    let mut case = importing(&["a"]);
    case.stop(StopKind::FailOver);
    case.link.schemas.phase = RELEASED;
    assert!(!result(&case).complete);
    case.link.schemas.report_ms = 2;
    assert!(result(&case).complete);
    case.link.schemas.phase = SchemaPhase::Released { reserved_id: None };
    assert!(result(&case).summary.contains("no id was reserved"));
    case.link.schemas.phase = RELEASED;
    add_conflict(&mut case, ConflictKind::OnlyAtSource);
    assert!(!result(&case).complete);
}

#[test]
fn the_registry_is_not_writable_after_a_partial_stop_or_a_failed_release() {
    let mut case = importing(&["a", "b"]);
    assert_eq!(forecast(&case, StopKind::Promote, 0), [(SchemaRegistryNotWritable, Warning)]);
    case.stop(StopKind::Promote);
    case.link.schemas.report_ms = 2;
    assert!(result(&case).summary.contains("no new schema until every mirror of link 'dr' has stopped"));
    case.link.mirrors.remove("b");
    case.link.schemas.phase = SchemaPhase::Releasing { reserved_id: 9 };
    assert!(result(&case).complete && result(&case).summary.contains("no new schema"));
    case.link.schemas.error = Some("it is down".into());
    assert!(!result(&case).complete);
    assert_eq!(case.check(Unprotected, "DEGRADED", None).risks[0].kind, "SCHEMA_REGISTRY_NOT_WRITABLE");
    case.link.schemas.phase = RELEASED;
    assert_eq!(result(&case).summary, "the topic has all records that the source had");
}

#[test]
fn a_link_depends_on_the_sync_of_another_link_between_the_same_clusters() {
    let mut syncing = importing(&["a"]);
    let mut other = Case::new(&["a"], &[]);
    other.link.id = LinkId("other".into());
    for link in [&mut syncing.link, &mut other.link] {
        link.destination_cluster_id = "west".into();
    }
    let add =
        |case: &mut Case, link: &Link| case.catalog.links.insert(link.id.clone(), Arc::new(link.clone()));
    add(&mut syncing, &other.link);
    assert_eq!(forecast(&syncing, StopKind::Promote, 0), [(SchemasNotSynced, Warning)]);
    add(&mut other, &syncing.link);
    other.check(Protected, "OK", Some(0));
    assert_eq!(forecast(&other, StopKind::Promote, 0), [(SchemaRegistryNotWritable, Warning)]);
    syncing.link.schemas.phase = RELEASED;
    add(&mut other, &syncing.link);
    assert!(other.check(AtRisk, "DEGRADED", Some(0)).risks[0].message.contains("has ended"));
    other.link.source_cluster_id = "north".into();
    other.check(Protected, "OK", Some(0));
}

/// A promotion does not wait for a sync that has ended.
#[test]
fn a_promotion_is_complete_only_after_a_pass_that_followed_its_request() {
    let mut case = importing(&["a"]);
    case.stop(StopKind::Promote);
    case.link.schemas.phase = RELEASED;
    for (report_ms, is_complete) in [(-1, false), (2, true)] {
        case.link.schemas.report_ms = report_ms;
        assert_eq!(result(&case).complete, is_complete, "{report_ms}");
    }
    case.link.schemas.report = None;
    assert!(!result(&case).complete);
}
