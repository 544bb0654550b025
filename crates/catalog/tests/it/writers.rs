//! Tests of the fence decision. A stop needs no fence only if every node that ever owned a partition has
//! acknowledged the stop with no request in doubt.

use catalog::Feature;
use catalog::command::{Move, NodeDescription, ObservedEnd, ReleasedPartition};
use catalog::model::SourceObservation;
use catalog::writers::{FenceDecision, FenceReason, StopAcknowledgement};
use catalog::*;

use crate::support::{NODE, apply, apply_ok, founded, key, new_link, new_mirror};

const OTHER: NodeId = NodeId(8);
const IDLE: NodeId = NodeId(9);
const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 4, producer_epoch: 0 };

fn description(name: &str, level: u32) -> NodeDescription {
    NodeDescription { name: name.into(), address: None, level, version: "0".into() }
}

/// Three nodes of this level, of which `n` owns the only partition of `orders`.
fn fleet_of(level: u32) -> Catalog {
    let mut catalog = founded(level, &["east", "west"]);
    for (node, name) in [(OTHER, "other"), (IDLE, "idle")] {
        apply_ok(
            &mut catalog,
            Action::AdmitNode { node, description: description(name, level), token: None },
        );
    }
    apply_ok(&mut catalog, Action::CreateLink(new_link()));
    apply_ok(&mut catalog, Action::CreateMirror(new_mirror("orders", 1)));
    apply_ok(&mut catalog, Action::Assign { moves: moves(NODE, None) });
    let destination_topic_id = TopicId([2; 16]);
    apply_ok(
        &mut catalog,
        Action::MirrorReady { mirror: key("orders"), destination_topic_id, producer: PRODUCER },
    );
    catalog
}

fn moves(node: NodeId, expected_epoch: Option<u64>) -> Vec<Move> {
    vec![Move { mirror: key("orders"), partition: 0, node, expected_epoch }]
}

fn partition() -> PartitionKey {
    PartitionKey { mirror: key("orders"), partition: 0 }
}

fn hand_over(catalog: &mut Catalog, in_doubt: bool) {
    apply_ok(catalog, Action::HandOver { moves: moves(OTHER, Some(1)) });
    let released = vec![ReleasedPartition { key: partition(), assignment_epoch: 1, in_doubt }];
    apply_ok(catalog, Action::Release { node: NODE, released });
}

fn fail_over(catalog: &mut Catalog) {
    apply_ok(catalog, Action::FailOverMirror { mirror: key("orders") });
}

fn acknowledge(catalog: &mut Catalog, node: NodeId, in_doubt: bool) -> Outcome {
    let stops = vec![StopAcknowledgement { mirror: key("orders"), producer: PRODUCER, in_doubt }];
    apply(catalog, Action::AcknowledgeStops { node, stops }).expect("an acknowledgement is never refused")
}

fn decide(catalog: &mut Catalog) -> Result<Outcome, CommandError> {
    apply(catalog, Action::DecideFence { mirror: key("orders"), producer: PRODUCER })
}

/// Also checks that the catalog survives a snapshot.
fn fence(catalog: &Catalog) -> FenceDecision {
    assert_eq!(
        &codec::decode_catalog(&codec::encode_catalog(catalog)).expect("a readable snapshot"),
        catalog
    );
    catalog.mirror(&key("orders")).expect("the mirror").writers.fence.clone()
}

fn not_acknowledged(node: &str) -> FenceDecision {
    FenceDecision::Needed(FenceReason::NotAcknowledged { node: node.into() })
}

#[test]
fn former_owners_must_acknowledge_too() {
    let mut catalog = fleet_of(fleet::LEVEL);
    hand_over(&mut catalog, false);
    assert_eq!(acknowledge(&mut catalog, NODE, false), Outcome::Unchanged, "the mirror is not stopping");
    fail_over(&mut catalog);
    assert_eq!(acknowledge(&mut catalog, IDLE, true), Outcome::Unchanged, "it never owned a partition");
    assert_eq!(acknowledge(&mut catalog, OTHER, false), Outcome::Done);
    assert_eq!(fence(&catalog), FenceDecision::Undecided);
    assert_eq!(acknowledge(&mut catalog, NODE, false), Outcome::Done);
    assert_eq!(fence(&catalog), FenceDecision::NotNeeded);
    assert_eq!(decide(&mut catalog), Ok(Outcome::Unchanged));
}

#[test]
fn a_late_acknowledgement_does_not_undo_a_fence() {
    let mut catalog = fleet_of(fleet::LEVEL);
    assert!(decide(&mut catalog).is_err(), "the mirror is not stopping");
    fail_over(&mut catalog);
    assert_eq!(decide(&mut catalog), Ok(Outcome::Done));
    acknowledge(&mut catalog, NODE, false);
    assert_eq!(fence(&catalog), not_acknowledged("n"));
}

#[test]
fn a_request_in_doubt_needs_a_fence() {
    let mut catalog = fleet_of(fleet::LEVEL);
    fail_over(&mut catalog);
    acknowledge(&mut catalog, NODE, true);
    assert_eq!(fence(&catalog), FenceDecision::Needed(FenceReason::RequestInDoubt { node: "n".into() }));
}

#[test]
fn an_acknowledgement_for_an_earlier_mirror_of_the_name_is_ignored() {
    let mut catalog = fleet_of(fleet::LEVEL);
    fail_over(&mut catalog);
    let producer = ProducerIdentity { producer_epoch: 1, ..PRODUCER };
    let stops = vec![StopAcknowledgement { mirror: key("orders"), producer, in_doubt: false }];
    assert_eq!(apply(&mut catalog, Action::AcknowledgeStops { node: NODE, stops }), Ok(Outcome::Unchanged));
}

#[test]
fn an_unclean_move_during_the_stop_needs_a_fence() {
    let mut lost = fleet_of(fleet::LEVEL);
    fail_over(&mut lost);
    let mut in_doubt = lost.clone();
    apply_ok(&mut lost, Action::Assign { moves: moves(OTHER, Some(1)) });
    hand_over(&mut in_doubt, true);
    assert_eq!([fence(&lost), fence(&in_doubt)], [not_acknowledged("n"), not_acknowledged("n")]);
}

#[test]
fn a_node_that_was_replaced_before_the_stop_is_marked() {
    let mut catalog = fleet_of(fleet::LEVEL);
    apply_ok(&mut catalog, Action::Assign { moves: moves(OTHER, Some(1)) });
    let nodes = &catalog.mirror(&key("orders")).unwrap().writers.nodes;
    assert_eq!((nodes[&NODE].was_replaced, nodes[&OTHER].was_replaced), (true, false));
    assert_eq!(fence(&catalog), FenceDecision::Undecided);
}

#[test]
fn a_removed_owner_needs_a_fence_and_so_does_any_lost_node() {
    let after_removal = |node, lost| {
        let mut catalog = fleet_of(fleet::LEVEL);
        hand_over(&mut catalog, false);
        apply_ok(&mut catalog, Action::RemoveNode { node, lost });
        fence(&catalog)
    };
    let removed = |node: &str| FenceDecision::Needed(FenceReason::Removed { node: node.into() });
    assert_eq!(after_removal(NODE, false), removed("n"));
    assert_eq!(after_removal(IDLE, false), FenceDecision::Undecided);
    assert_eq!(after_removal(IDLE, true), removed("idle"));
}

#[test]
fn a_mirror_of_the_released_version_is_fenced_after_the_upgrade() {
    let mut catalog = fleet_of(Feature::Writers.level() - 1);
    for (node, name) in [(NODE, "n"), (OTHER, "other"), (IDLE, "idle")] {
        apply_ok(&mut catalog, Action::RecordStart { node, description: description(name, fleet::LEVEL) });
    }
    fail_over(&mut catalog);
    acknowledge(&mut catalog, NODE, false);
    assert_eq!(fence(&catalog), FenceDecision::Needed(FenceReason::WritersUnknown));
}

#[test]
fn a_stop_keeps_the_newest_observation_of_the_source() {
    let mut catalog = fleet_of(fleet::LEVEL);
    let at = |mirror_end| SourceObservation { high_watermark: 9, at_ms: 1, mirror_end, in_transaction: None };
    let record = |catalog: &mut Catalog, assignment_epoch, seen| {
        let ends = vec![ObservedEnd { key: partition(), assignment_epoch, seen }];
        apply(catalog, Action::RecordSourceEnds { ends }).unwrap();
        fence(catalog);
        catalog.mirror(&key("orders")).unwrap().partitions[0].last_seen
    };
    assert_eq!(record(&mut catalog, 2, Some(at(5))), None, "another assignment");
    assert_eq!(record(&mut catalog, 1, Some(at(5))), Some(at(5)));
    assert_eq!(record(&mut catalog, 1, Some(at(4))), Some(at(5)));
    assert_eq!(record(&mut catalog, 1, None), None);
    fail_over(&mut catalog);
    assert_eq!(record(&mut catalog, 1, Some(at(6))), Some(at(6)));
    assert_eq!(record(&mut catalog, 1, None), Some(at(6)));
}
