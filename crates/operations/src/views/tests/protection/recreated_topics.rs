//! Tests the stop of a link in which the copy of a deleted topic has the name of its successor.

use api_model::{LinkOperationRow, TopicOutcome};
use catalog::deleted_topics::SourceDeletion;

use super::*;
use crate::views::link_operation::{OperationPlan, progress};

fn recreated() -> Case {
    let mut case = Case::new(&["a"], &AUTO_CREATE);
    case.first().source_deletion =
        Some(SourceDeletion { is_routine: true, has_successor: true, ..Default::default() });
    case
}

fn outcomes(row: LinkOperationRow) -> Vec<TopicOutcome> {
    row.outcomes.into_iter().map(|group| group.outcome).collect()
}

fn planned(case: &Case, operation: OperationKind, stop: StopKind) -> Vec<TopicOutcome> {
    let mut plan = OperationPlan::new(operation);
    plan.add_stops(Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() }, stop);
    outcomes(plan.into_row(&case.catalog, &case.link))
}

#[test]
fn the_plan_of_a_failover_calls_a_successor_lost() {
    let mut case = recreated();
    case.link.kept_copies = std::mem::take(&mut case.link.mirrors);
    assert_eq!(planned(&case, OperationKind::Failover, StopKind::FailOver), [TopicOutcome::Lost]);
}

#[test]
fn the_successor_of_a_stopped_copy_refuses_a_promotion() {
    let mut case = recreated();
    case.link.mirrors.insert("b".into(), Case::new(&["b"], &[]).link.mirrors["b"].clone());
    case.stop(StopKind::FailOver);
    let risk = ObservedRisk { topics: ["a"].into_iter().collect(), ..ObservedRisk::new("it exists") };
    case.link.record_risks([RiskChange::of_link(RiskKind::TopicNotMirrored, Some(risk))], 1_000);
    let promotion = OperationKind::Promotion { blocks_writes: false };
    assert!(planned(&case, promotion, StopKind::Promote).contains(&TopicOutcome::Failed));
}

#[test]
fn a_successor_makes_the_loss_of_a_failover_unknown() {
    let mut case = recreated();
    case.stop(StopKind::FailOver);
    let topic =
        OperationTopic { source_topic: "a".into(), failback: None, state: TopicState::Done, promoted: None };
    let operation = LinkOperation {
        block_timeout: None,
        skipped: Default::default(),
        is_wave: false,
        kind: OperationKind::Failover,
        phase: Phase::Ended { at_ms: 2 },
        started_at_ms: 1,
        back: None,
        topics: [("a".into(), topic)].into(),
        unmirrored: ["a"].into_iter().collect(),
        may_miss_topics: false,
        had_ended_auto_create: false,
    };
    let facts = Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() };
    let row = progress(facts, &operation);
    assert_eq!(row.protection.as_ref().unwrap().loss.offsets, None, "{}", row.total);
    assert_eq!(outcomes(row), [TopicOutcome::Lost]);
}

#[test]
fn a_promotion_that_a_successor_refuses_names_the_cure() {
    for (id, cure) in
        [(catalog::TopicId([1; 16]), "link replace-copies"), (catalog::TopicId::NONE, "--delete-topic")]
    {
        let mut case = recreated();
        case.first().destination_topic_id = id;
        case.link.kept_copies = std::mem::take(&mut case.link.mirrors);
        let mut plan = OperationPlan::new(OperationKind::Promotion { blocks_writes: false });
        plan.add_stops(
            Facts { catalog: &case.catalog, link: &case.link, snapshot: &case.snapshot() },
            StopKind::Promote,
        );
        let refusal = plan.refusal().unwrap();
        assert!(refusal.contains(cure), "{refusal}");
    }
}
