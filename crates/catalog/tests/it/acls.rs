//! Tests of the catalog's record of a link's synced ACLs and stopped mirrors.

use catalog::acls::{
    ACL_CHANGES_MAX, ACL_NAME_BYTES_MAX, ACLS_MAX, AclBinding, AclChange, AclRecord, AclState, STOPPED_MAX,
};
use catalog::command::Move;
use catalog::stop::{StopKind, StoppedPartition};
use catalog::*;

use crate::support::{NODE, founded, key, new_link, new_mirror};

use AclState::{Intended, Withheld, Written};

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 1000, producer_epoch: 3 };

fn link() -> LinkId {
    LinkId("link-1".into())
}

fn acl(name: &str) -> AclBinding {
    AclBinding {
        resource_type: 2,
        pattern_type: 3,
        resource_name: name.into(),
        principal: "User:app".into(),
        host: "*".into(),
        operation: 3,
        permission: 3,
    }
}

fn apply_ok(catalog: &mut Catalog, action: Action) {
    catalog.apply(Command { at_ms: 1, action }).expect("taken");
}

fn with_a_link() -> Catalog {
    with_a_link_at_level(fleet::LEVEL)
}

fn with_a_link_at_level(level: u32) -> Catalog {
    let mut catalog = founded(level, &["east", "west"]);
    apply_ok(&mut catalog, Action::CreateLink(new_link()));
    catalog
}

fn change(acl: &AclBinding, expected: Option<AclState>, state: Option<AclState>) -> AclChange {
    AclChange { acl: acl.clone(), expected, state }
}

fn record(catalog: &mut Catalog, changes: Vec<AclChange>) -> Result<Outcome, CommandError> {
    let action = Action::RecordAcls { link: link(), as_of_ms: None, changes };
    catalog.apply(Command { at_ms: 2, action })
}

fn create(catalog: &mut Catalog, topic: &str) {
    apply_ok(catalog, Action::CreateMirror(new_mirror(topic, 1)));
}

/// Creates a mirror and stops it.
fn stop(catalog: &mut Catalog, topic: &str, kind: StopKind) {
    create(catalog, topic);
    let mirror = key(topic);
    let to = Move { mirror: mirror.clone(), partition: 0, node: NODE, expected_epoch: None };
    apply_ok(catalog, Action::Assign { moves: vec![to] });
    let destination_topic_id = TopicId([2; 16]);
    apply_ok(
        catalog,
        Action::MirrorReady { mirror: mirror.clone(), destination_topic_id, producer: PRODUCER },
    );
    match kind {
        StopKind::FailOver => apply_ok(catalog, Action::FailOverMirror { mirror: mirror.clone() }),
        StopKind::Promote => {
            apply_ok(catalog, Action::PromoteMirror { mirror: mirror.clone() });
            apply_ok(
                catalog,
                Action::FenceMirror { mirror: mirror.clone(), producer: PRODUCER, requested_at_ms: 1 },
            );
        }
    }
    let assignment =
        catalog.mirror(&mirror).and_then(|mirror| mirror.manager_assignment()).expect("assigned");
    let assignment_epoch = assignment.epoch;
    let ends = vec![StoppedPartition { records_end: 1, log_end: 2, source_end: None }];
    let (producer, remarks) = (PRODUCER, Vec::new());
    apply_ok(catalog, Action::MirrorStopped { mirror, producer, assignment_epoch, ends, remarks });
}

fn delete(catalog: &mut Catalog, topic: &str) {
    apply_ok(catalog, Action::DeleteMirror { mirror: key(topic) });
}

fn recorded(catalog: &Catalog) -> &AclRecord {
    &catalog.acls[&link()]
}

#[test]
fn written_acls_are_recorded_until_removed_or_their_link_is_deleted() {
    let mut catalog = with_a_link();
    let (a, b) = (acl("a"), acl("b"));
    let changes = vec![change(&a, None, Some(Written)), change(&b, None, Some(Withheld))];
    assert_eq!(record(&mut catalog, changes.clone()), Ok(Outcome::Done));
    assert_eq!(record(&mut catalog, changes), Ok(Outcome::Unchanged), "its outcome was lost");
    assert_eq!(recorded(&catalog).written().collect::<Vec<_>>(), [&a]);
    assert_eq!(codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("readable"), catalog);
    assert_eq!(record(&mut catalog, vec![change(&a, Some(Written), None)]), Ok(Outcome::Done));
    assert_eq!(recorded(&catalog).acls.len(), 1);
    assert_eq!(record(&mut catalog, vec![change(&b, Some(Withheld), None)]), Ok(Outcome::Done));
    assert!(catalog.acls.is_empty(), "nothing is left, and a build before this one may follow");
    record(&mut catalog, vec![change(&a, None, Some(Intended))]).expect("taken");
    apply_ok(&mut catalog, Action::DeleteLink { link: link() });
    assert!(catalog.acls.is_empty());
    assert!(matches!(record(&mut catalog, Vec::new()), Err(CommandError::NotFound { .. })));
}

#[test]
fn acl_changes_are_rejected_together_only_if_an_expected_state_is_stale() {
    let mut catalog = with_a_link();
    record(&mut catalog, vec![change(&acl("a"), None, Some(Written))]).expect("taken");
    let before = catalog.clone();
    for expected in [None, Some(Intended), Some(Withheld)] {
        let changes =
            vec![change(&acl("b"), None, Some(Intended)), change(&acl("a"), expected, Some(Withheld))];
        let refused = record(&mut catalog, changes);
        // The stored state of `a` is neither the expected state nor the new state.
        assert!(matches!(refused, Err(CommandError::Stale(_))), "{expected:?}: {refused:?}");
    }
    assert_eq!(catalog, before);
    record(&mut catalog, vec![change(&acl("b"), None, Some(Intended))]).expect("of another ACL");
    record(&mut catalog, vec![change(&acl("a"), Some(Written), None)]).expect("decided before that");
}

#[test]
fn acl_record_limits_are_enforced() {
    let mut catalog = with_a_link();
    let written = |range: std::ops::Range<usize>| {
        range.map(|i| change(&acl(&format!("{i}")), None, Some(Written))).collect::<Vec<_>>()
    };
    let refused = |outcome| matches!(outcome, Err(CommandError::Invalid { .. }));
    assert!(refused(record(&mut catalog, written(0..ACL_CHANGES_MAX + 1))));
    let long = acl(&"x".repeat(ACL_NAME_BYTES_MAX + 1));
    assert!(refused(record(&mut catalog, vec![change(&long, None, Some(Written))])));
    for from in (0..ACLS_MAX).step_by(ACL_CHANGES_MAX) {
        assert_eq!(record(&mut catalog, written(from..from + ACL_CHANGES_MAX)), Ok(Outcome::Done));
    }
    let one_more = written(ACLS_MAX..ACLS_MAX + 1);
    assert!(refused(record(&mut catalog, one_more.clone())));
    let one_less = vec![change(&acl("0"), Some(Written), None)];
    assert_eq!(record(&mut catalog, [one_more, one_less].concat()), Ok(Outcome::Done), "one for another");
}

#[test]
fn a_fleet_with_a_released_node_keeps_the_released_limit() {
    for level in [19, 20] {
        let mut catalog = with_a_link_at_level(level);
        let acls = (0..20_000).map(|i| (acl(&i.to_string()), Written)).collect();
        catalog.acls.insert(link(), AclRecord { acls, ..AclRecord::default() }.into());
        let outcome = record(&mut catalog, vec![change(&acl("one-more"), None, Some(Written))]);
        assert_eq!(outcome.is_ok(), level == 20);
    }
}

#[test]
fn time_of_the_source_read_is_recorded() {
    let mut catalog = with_a_link();
    let at = |catalog: &mut Catalog, as_of_ms, changes| {
        apply_ok(catalog, Action::RecordAcls { link: link(), as_of_ms, changes });
    };
    at(&mut catalog, Some(5), Vec::new());
    assert!(catalog.acls.is_empty(), "there is nothing that it would be the age of");
    at(&mut catalog, Some(6), vec![change(&acl("a"), None, Some(Withheld))]);
    at(&mut catalog, None, vec![change(&acl("b"), None, Some(Withheld))]);
    assert_eq!(recorded(&catalog).as_of_ms, 6);
    at(&mut catalog, Some(9), Vec::new());
    assert_eq!(recorded(&catalog).as_of_ms, 9);
}

#[test]
fn written_acls_of_a_deleted_stopped_mirror_stay_recorded_until_the_record_is_full() {
    let mut catalog = with_a_link();
    stop(&mut catalog, "orders", StopKind::FailOver);
    let withheld = AclBinding { operation: 4, ..acl("orders") };
    let changes = vec![change(&acl("orders"), None, Some(Written)), change(&withheld, None, Some(Withheld))];
    record(&mut catalog, changes).expect("taken");
    delete(&mut catalog, "orders");
    assert_eq!(recorded(&catalog).acls, [(acl("orders"), Written)].into());
    let others: Vec<_> = (0..ACLS_MAX).map(|i| change(&acl(&i.to_string()), None, Some(Written))).collect();
    for chunk in others.chunks(ACL_CHANGES_MAX) {
        assert!(recorded(&catalog).acls.contains_key(&acl("orders")));
        record(&mut catalog, chunk.to_vec()).expect("taken");
    }
    assert!(!recorded(&catalog).acls.contains_key(&acl("orders")));
}

#[test]
fn a_fleet_at_level_18_records_a_deleted_stopped_mirror_and_forgets_its_acls() {
    let mut catalog = with_a_link_at_level(18);
    stop(&mut catalog, "promoted", StopKind::Promote);
    stop(&mut catalog, "failed", StopKind::FailOver);
    create(&mut catalog, "mirrored");
    let prefix = AclBinding { pattern_type: 4, ..acl("promoted") };
    let group = AclBinding { resource_type: 3, ..acl("promoted") };
    let others = [prefix, group, acl("promoted-2")];
    let all = others.iter().chain([&acl("promoted")]).map(|acl| change(acl, None, Some(Written))).collect();
    record(&mut catalog, all).expect("taken");
    for topic in ["promoted", "failed", "mirrored"] {
        delete(&mut catalog, topic);
    }
    let stopped = [("failed".into(), StopKind::FailOver), ("promoted".into(), StopKind::Promote)];
    assert_eq!(recorded(&catalog).stopped, stopped.into());
    let left = recorded(&catalog).acls.keys().cloned().collect::<Vec<_>>();
    let mut expected = others.to_vec();
    expected.sort();
    assert_eq!(left, expected, "of other topics, and of more than this one");
}

#[test]
fn topic_that_is_mirrored_again_is_no_longer_recorded_as_stopped() {
    let mut catalog = with_a_link();
    stop(&mut catalog, "orders", StopKind::FailOver);
    delete(&mut catalog, "orders");
    assert_eq!(recorded(&catalog).stopped.len(), 1);
    create(&mut catalog, "orders");
    assert!(catalog.acls.is_empty());
}

#[test]
fn names_of_stopped_mirrors_are_bounded_and_the_others_counted() {
    let mut catalog = with_a_link();
    let name = |i: usize| format!("t{i}").into();
    let stopped = (0..STOPPED_MAX).map(|i| (name(i), StopKind::Promote)).collect();
    let full = AclRecord { stopped, ..AclRecord::default() };
    catalog.acls.insert(link(), full.into());
    stop(&mut catalog, "one-more", StopKind::Promote);
    delete(&mut catalog, "one-more");
    let record = recorded(&catalog);
    assert_eq!((record.stopped.len(), record.stopped_unnamed), (STOPPED_MAX, 1));
}
