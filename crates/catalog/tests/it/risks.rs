//! Tests of recorded risks: which changes take effect, and how large a risk can be.

use catalog::command::Move;
use catalog::risks::{NAMES_MAX, Names, ObservedRisk, RiskChange, RiskKind, Risks};
use catalog::stop::StoppedPartition;
use catalog::*;

use crate::support::{NODE, apply, apply_ok, founded, key, new_link, new_mirror};

const KIND: RiskKind = RiskKind::FewerReplicas;
const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 4, producer_epoch: 0 };

fn add_mirror(catalog: &mut Catalog, producer: ProducerIdentity) {
    let moves = vec![Move { mirror: key("orders"), partition: 0, node: NODE, expected_epoch: None }];
    apply_ok(catalog, Action::CreateMirror(new_mirror("orders", 1)));
    apply_ok(catalog, Action::Assign { moves });
    let destination_topic_id = TopicId([2; 16]);
    apply_ok(catalog, Action::MirrorReady { mirror: key("orders"), destination_topic_id, producer });
}

fn running() -> Catalog {
    let mut catalog = founded(fleet::LEVEL, &["east", "west"]);
    apply_ok(&mut catalog, Action::CreateLink(new_link()));
    add_mirror(&mut catalog, PRODUCER);
    catalog
}

fn orders(catalog: &Catalog) -> &MirrorTopic {
    catalog.mirror(&key("orders")).expect("the mirror")
}

fn of_link(detail: Option<&str>) -> RiskChange {
    RiskChange::of_link(KIND, detail.map(ObservedRisk::new))
}

/// Returns a change for the mirror of [`running`].
fn of_orders(detail: Option<&str>) -> RiskChange {
    RiskChange::of_mirror(orders(&running()), KIND, detail.map(ObservedRisk::new))
}

fn record(catalog: &mut Catalog, at_ms: i64, changes: &[RiskChange]) -> Outcome {
    let action = Action::RecordRisks { link: new_link().id, changes: changes.to_vec() };
    catalog.apply(Command { at_ms, action }).expect("accepted")
}

fn details(risks: &Risks) -> Vec<(&str, i64)> {
    risks.values().map(|risk| (&*risk.observed.detail, risk.at_ms)).collect()
}

#[test]
fn a_change_affects_only_its_own_kind_of_its_own_link_or_mirror() {
    let mut catalog = running();
    let other_kind = RiskChange::of_link(RiskKind::SyncError, Some(ObservedRisk::new("c")));
    assert_eq!(
        record(&mut catalog, 5, &[of_link(Some("a")), of_orders(Some("b")), other_kind]),
        Outcome::Done
    );
    assert_eq!(details(&catalog.links[&new_link().id].risks), [("a", 5), ("c", 5)]);
    assert_eq!(record(&mut catalog, 6, &[of_link(None)]), Outcome::Done);
    assert_eq!(details(&catalog.links[&new_link().id].risks), [("c", 5)]);
    assert_eq!(details(&orders(&catalog).risks), [("b", 5)]);
}

#[test]
fn a_risk_keeps_its_time_until_the_observation_changes() {
    let mut catalog = running();
    record(&mut catalog, 5, &[of_orders(Some("a"))]);
    assert_eq!(record(&mut catalog, 6, &[of_orders(Some("a")), of_link(None)]), Outcome::Unchanged);
    assert_eq!(details(&orders(&catalog).risks), [("a", 5)]);
    assert_eq!(record(&mut catalog, 7, &[of_orders(Some("b")), of_link(None)]), Outcome::Done);
    assert_eq!(details(&orders(&catalog).risks), [("b", 7)]);
    record(&mut catalog, 8, &[of_orders(None)]);
    assert_eq!(catalog, running());
}

#[test]
fn a_late_change_for_a_deleted_mirror_reaches_neither_its_link_nor_its_successor() {
    let mut catalog = running();
    record(&mut catalog, 5, &[of_orders(Some("a"))]);
    apply_ok(&mut catalog, Action::DeleteMirror { mirror: key("orders") });
    assert_eq!(record(&mut catalog, 6, &[of_orders(Some("late"))]), Outcome::Unchanged);
    add_mirror(&mut catalog, ProducerIdentity { producer_epoch: 1, ..PRODUCER });
    assert_eq!(record(&mut catalog, 7, &[of_orders(Some("late")), of_link(Some("b"))]), Outcome::Done);
    assert_eq!(details(&orders(&catalog).risks), []);
    assert_eq!(details(&catalog.links[&new_link().id].risks), [("b", 7)]);
}

#[test]
fn a_stopped_mirror_keeps_the_risks_that_its_stop_recorded() {
    let mut catalog = running();
    apply_ok(&mut catalog, Action::FailOverMirror { mirror: key("orders") });
    assert_eq!(record(&mut catalog, 5, &[of_orders(Some("a"))]), Outcome::Done);
    apply_ok(&mut catalog, Action::DecideFence { mirror: key("orders"), producer: PRODUCER });
    let stopped = Action::MirrorStopped {
        mirror: key("orders"),
        producer: PRODUCER,
        assignment_epoch: orders(&catalog).manager_assignment().expect("an owner").epoch,
        ends: vec![StoppedPartition { records_end: 1, log_end: 2, source_end: None }],
        remarks: Vec::new(),
    };
    apply_ok(&mut catalog, stopped);
    assert_eq!(record(&mut catalog, 6, &[of_orders(None), of_orders(Some("b"))]), Outcome::Unchanged);
    assert_eq!(details(&orders(&catalog).risks), [("a", 5)]);
}

#[test]
fn recording_needs_an_existing_link() {
    let action = Action::RecordRisks { link: new_link().id, changes: vec![of_link(Some("a"))] };
    assert!(matches!(apply(&mut founded(19, &[]), action), Err(CommandError::NotFound { .. })));
}

#[test]
fn names_are_sorted_counted_once_and_limited() {
    let names: Names = (0..150).rev().chain(0..10).map(|index| format!("{index:03}")).collect();
    assert_eq!(names.count, 150);
    assert!(
        names.first.iter().map(ToString::to_string).eq((0..NAMES_MAX).map(|index| format!("{index:03}")))
    );
}

#[test]
fn long_text_is_shortened_between_characters() {
    let names: Names = ["a".repeat(255), "é".repeat(128)].into_iter().collect();
    assert_eq!(*names.first[0], *"a".repeat(255));
    assert_eq!(*names.first[1], *format!("{}…", "é".repeat(127)));
    assert_eq!(*ObservedRisk::new("€".repeat(400)).detail, *format!("{}…", "€".repeat(333)));
}
