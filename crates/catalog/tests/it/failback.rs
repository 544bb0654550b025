//! Tests of failback, in which a stopped mirror and its source swap roles any number of times.

use catalog::command::{Move, NewLink, NewMirror, NodeDescription};
use catalog::failback::{Failback, FailbackMode};
use catalog::stop::{StopKind, StoppedPartition};
use catalog::*;

use crate::support::apply_ok;

const NODE: NodeId = NodeId(7);

fn key(link: &str) -> MirrorKey {
    MirrorKey { link: LinkId(link.into()), topic: "orders".into() }
}

fn identity(producer_id: i64) -> ProducerIdentity {
    ProducerIdentity { producer_id, producer_epoch: 0 }
}

fn apply_rejected(catalog: &mut Catalog, action: Action) -> String {
    let before = catalog.clone();
    let refusal = catalog.apply(Command { at_ms: 1, action }).expect_err("refused");
    assert_eq!(*catalog, before, "a refusal changes nothing");
    refusal.to_string()
}

fn new(link: &str) -> NewMirror {
    NewMirror {
        mirror: key(link),
        source_topic: "orders".into(),
        source_topic_id: TopicId([1; 16]),
        partitions: 2,
        replication_factor: None,
        configs: Default::default(),
    }
}

fn link(name: &str, source: &str, destination: &str) -> Action {
    Action::CreateLink(NewLink {
        id: LinkId(name.into()),
        name: name.into(),
        destination: destination.into(),
        source: Some(source.into()),
        source_cluster_id: format!("id-{source}").into(),
        configs: Default::default(),
    })
}

/// Sets up a pending mirror and fails it over. The records of its partitions end at `ends`.
fn runs_until(catalog: &mut Catalog, link: &str, producer_id: i64, ends: [i64; 2]) {
    runs(catalog, link, producer_id);
    apply_ok(catalog, Action::FailOverMirror { mirror: key(link) });
    stops(catalog, link, producer_id, ends, None);
}

fn runs(catalog: &mut Catalog, link: &str, producer_id: i64) {
    assign(catalog, link);
    apply_ok(catalog, ready(link, producer_id));
}

fn assign(catalog: &mut Catalog, link: &str) {
    let to = |partition| Move { mirror: key(link), partition, node: NODE, expected_epoch: None };
    apply_ok(catalog, Action::Assign { moves: vec![to(0), to(1)] });
}

fn stops(catalog: &mut Catalog, link: &str, producer_id: i64, ends: [i64; 2], source_end: Option<i64>) {
    let mirror = key(link);
    let assignment_epoch =
        catalog.mirror(&mirror).and_then(|m| m.manager_assignment()).map(|a| a.epoch).expect("owned");
    let end = |records_end| StoppedPartition { records_end, log_end: records_end + 1, source_end };
    let (producer, ends, remarks) = (identity(producer_id), ends.map(end).to_vec(), vec!["a remark".into()]);
    apply_ok(catalog, Action::MirrorStopped { mirror, producer, assignment_epoch, ends, remarks });
}

fn ready(link: &str, producer_id: i64) -> Action {
    let (mirror, producer) = (key(link), identity(producer_id));
    Action::MirrorReady { mirror, destination_topic_id: TopicId([2; 16]), producer }
}

/// Returns a failback that makes the source topic of link `from` a mirror on link `to`. Its logs end at `ends`.
fn failback(from: &str, producer_id: i64, to: &str, mode: FailbackMode, ends: [i64; 2]) -> Failback {
    Failback {
        stopped: key(from),
        producer: Some(identity(producer_id)),
        mode,
        topic_id: TopicId([1; 16]),
        ends: ends.to_vec(),
        mirror: new(to),
        is_paused: false,
    }
}

/// Returns a catalog whose mirror has failed over at offsets 10 and 20.
fn failed_over() -> Catalog {
    let mut catalog = with_mirror(fleet::LEVEL);
    runs_until(&mut catalog, "east-west", 5, [10, 20]);
    catalog
}

fn with_mirror(level: u32) -> Catalog {
    let mut catalog = Catalog::default();
    let (name, version) = ("n1".into(), "1".into());
    let description = NodeDescription { name, address: None, level, version };
    apply_ok(&mut catalog, Action::RecordStart { node: NODE, description });
    for name in ["east", "west", "south"] {
        let cluster_id = format!("id-{name}").into();
        let configs = Default::default();
        apply_ok(&mut catalog, Action::CreateCluster { name: name.into(), cluster_id, configs });
    }
    apply_ok(&mut catalog, link("east-west", "east", "west"));
    apply_ok(&mut catalog, link("west-east", "west", "east"));
    apply_ok(&mut catalog, link("south-east", "south", "east"));
    apply_ok(&mut catalog, Action::CreateMirror(new("east-west")));
    catalog
}

#[test]
fn mirror_and_source_swap_roles_and_swap_back() {
    let mut catalog = failed_over();
    let there = failback("east-west", 5, "west-east", FailbackMode::Reverse, [10, 20]);
    apply_ok(&mut catalog, Action::Failback(there));
    let mirror = catalog.mirror(&key("west-east")).expect("begun");
    assert_eq!((mirror.display_status(), mirror.adopted_end(1)), ("PENDING_SETUP_FOR_RESTORE", 20));
    assert!(catalog.mirror(&key("east-west")).is_some(), "until the other is set up");
    runs_until(&mut catalog, "west-east", 6, [30, 40]);
    assert!(catalog.mirror(&key("east-west")).is_none());
    let first = catalog.mirror(&key("west-east")).and_then(|m| m.former_source.clone()).expect("known");
    apply_ok(
        &mut catalog,
        Action::Failback(failback("west-east", 6, "east-west", FailbackMode::Reverse, [30, 40])),
    );
    apply_ok(&mut catalog, ready("east-west", 7));
    let mirror = catalog.mirror(&key("east-west")).expect("a mirror again");
    let former = mirror.former_source.clone().expect("known");
    assert!(former.topic.round > first.topic.round, "{first:?}, {former:?}");
    assert_eq!((mirror.status, mirror.adopted_end(0)), (MirrorStatus::Active, 30));
    assert!(catalog.mirror(&key("west-east")).is_none());
    let causes = mirror.history.iter().map(|transition| transition.change.cause.name());
    assert_eq!(causes.filter(|cause| *cause == "REVERSE_ASKED").count(), 2, "its history comes with it");
}

#[test]
fn source_with_later_writes_is_restored_instead_of_reversed() {
    let mut catalog = failed_over();
    for (ends, told) in
        [([13, 22], "13, but mirroring ended at 10; 5 offsets"), ([9, 20], "at 10; 0 offsets")]
    {
        let asked = failback("east-west", 5, "west-east", FailbackMode::Reverse, ends);
        let refusal = apply_rejected(&mut catalog, Action::Failback(asked));
        assert!(refusal.contains(told) && refusal.contains("truncate-and-restore"), "{refusal}");
    }
    apply_ok(
        &mut catalog,
        Action::Failback(failback("east-west", 5, "west-east", FailbackMode::Restore, [13, 22])),
    );
    let mirror = catalog.mirror(&key("west-east")).expect("begun");
    assert_eq!((mirror.display_status(), mirror.adopted_end(0)), ("PENDING_RESTORE", 0));
    apply_ok(&mut catalog, ready("west-east", 6));
    let mirror = catalog.mirror(&key("west-east")).expect("set up");
    assert_eq!(
        (mirror.display_status(), mirror.former_source.as_ref()),
        ("ACTIVE", None),
        "nothing is left of before"
    );
    assert!(catalog.mirror(&key("east-west")).is_none());
}

/// If the topic still counted as failed over after a restore, its link would never delete an ACL again.
#[test]
fn a_failover_is_over_when_its_topic_has_come_back() {
    let mut catalog = failed_over();
    apply_ok(
        &mut catalog,
        Action::Failback(failback("east-west", 5, "west-east", FailbackMode::Restore, [13, 22])),
    );
    apply_ok(&mut catalog, ready("west-east", 6));
    assert_eq!(catalog.acls[&key("east-west").link].stopped["orders"], StopKind::Promote);
}

#[test]
fn failback_needs_a_stopped_mirror_and_a_reverse_link() {
    let mut catalog = failed_over();
    let another = failback("east-west", 4, "west-east", FailbackMode::Reverse, [10, 20]);
    assert!(apply_rejected(&mut catalog, Action::Failback(another)).contains("changed by another command"));
    let elsewhere = failback("east-west", 5, "south-east", FailbackMode::Reverse, [10, 20]);
    assert!(apply_rejected(&mut catalog, Action::Failback(elsewhere)).contains("link 'south-east'"));
    let asked = || Action::Failback(failback("east-west", 5, "west-east", FailbackMode::Reverse, [10, 20]));
    apply_ok(&mut catalog, asked());
    assert!(apply_rejected(&mut catalog, asked()).contains("already exists"), "once");
}

/// A client wrote to the former source during the setup, so the retry has the new log end offsets.
#[test]
fn failback_whose_setup_failed_can_be_retried() {
    let mut catalog = failed_over();
    apply_ok(
        &mut catalog,
        Action::Failback(failback("east-west", 5, "west-east", FailbackMode::Reverse, [10, 20])),
    );
    let (error, message) = (MirrorError::DestinationLogDiverged, "it went on".to_owned());
    let failure = Failure { error, offset: 10, message, at_ms: 1 };
    apply_ok(&mut catalog, Action::FailMirror { mirror: key("west-east"), failure });
    let again = failback("east-west", 5, "west-east", FailbackMode::Restore, [12, 20]);
    apply_ok(&mut catalog, Action::Failback(Failback { is_paused: true, ..again }));
    let mirror = catalog.mirror(&key("west-east")).expect("begun anew");
    assert_eq!((mirror.status, mirror.first_failure()), (MirrorStatus::Paused, None));
    apply_ok(&mut catalog, Action::ResumeMirror { mirror: key("west-east") });
    assert_eq!(catalog.mirror(&key("west-east")).expect("there").display_status(), "PENDING_RESTORE");
}

fn reverse_running_mirror() -> Action {
    Action::Failback(failback("east-west", 5, "west-east", FailbackMode::Reverse, [3, 3]))
}

fn being_reversed() -> Catalog {
    let mut catalog = with_mirror(fleet::LEVEL);
    runs(&mut catalog, "east-west", 5);
    apply_ok(&mut catalog, reverse_running_mirror());
    assert!(catalog.mirror(&key("west-east")).is_none(), "not before the other has stopped");
    catalog
}

fn caught_up() -> Action {
    Action::FenceMirror { mirror: key("east-west"), producer: identity(5), requested_at_ms: 1 }
}

#[test]
fn a_mirror_that_runs_is_promoted_and_reversed_from_where_it_ends_also_after_a_snapshot() {
    let mut catalog = codec::decode_catalog(&codec::encode_catalog(&being_reversed())).expect("readable");
    apply_ok(&mut catalog, caught_up());
    stops(&mut catalog, "east-west", 5, [10, 20], None);
    let mirror = catalog.mirror(&key("west-east")).expect("begun by the same command");
    assert_eq!((mirror.display_status(), mirror.adopted_end(1)), ("PENDING_SETUP_FOR_RESTORE", 20));
    let causes: Vec<_> = mirror.history.iter().map(|transition| transition.change.cause.name()).collect();
    assert!(causes.ends_with(&["PROMOTE_ASKED", "CAUGHT_UP", "PROMOTED", "REVERSE_ASKED"]), "{causes:?}");
    assert_eq!(
        mirror.former_source.as_ref().expect("known").remarks,
        ["a remark".into()],
        "they outlive the other"
    );
    assert_eq!(codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("readable"), catalog);
}

#[test]
fn reversal_is_cancelled_with_its_promotion() {
    let mirror = || key("east-west");
    let promoted_again = vec![
        Action::CancelPromotion { mirror: mirror() },
        Action::PromoteMirror { mirror: mirror() },
        caught_up(),
    ];
    for instead in [promoted_again, vec![Action::FailOverMirror { mirror: mirror() }]] {
        let mut catalog = being_reversed();
        instead.into_iter().for_each(|action| apply_ok(&mut catalog, action));
        stops(&mut catalog, "east-west", 5, [10, 20], None);
        assert!(catalog.mirror(&key("west-east")).is_none());
    }
}

#[test]
fn impossible_reversal_is_reported_on_the_stopped_mirror() {
    let link_gone = Action::DeleteLink { link: key("west-east").link };
    for (meanwhile, source_end, why) in
        [(None, 11, "2 offsets in total"), (Some(link_gone), 10, "has no reverse link")]
    {
        let mut catalog = being_reversed();
        meanwhile.into_iter().chain([caught_up()]).for_each(|action| apply_ok(&mut catalog, action));
        stops(&mut catalog, "east-west", 5, [10, 10], Some(source_end));
        let remarks = &catalog.mirror(&key("east-west")).expect("there").stopped().expect("stopped").remarks;
        assert!(
            remarks.iter().any(|told| told.contains("not reversed") && told.contains(why)),
            "{remarks:?}"
        );
        assert!(catalog.mirror(&key("west-east")).is_none());
    }
}

#[test]
fn no_promotion_starts_for_an_impossible_or_unsupported_reversal() {
    let mut chain = with_mirror(fleet::LEVEL);
    apply_ok(&mut chain, Action::CreateMirror(new("south-east")));
    let mut paused = with_mirror(fleet::LEVEL);
    let configs = [(Link::PAUSED_KEY.to_owned(), "true".to_owned())].into();
    apply_ok(
        &mut paused,
        Action::AlterLinkConfigs { link: key("west-east").link, expected: Default::default(), configs },
    );
    for (mut catalog, why) in [(chain, "already exists"), (paused, "is paused")] {
        runs(&mut catalog, "east-west", 5);
        assert!(apply_rejected(&mut catalog, reverse_running_mirror()).contains(why));
    }
}

#[test]
fn a_topic_is_adopted_with_its_ends_and_under_another_identity_each_time() {
    let mut catalog = failed_over();
    let rounds = [6, 7].map(|producer_id| {
        apply_ok(&mut catalog, Action::DeleteMirror { mirror: key("east-west") });
        assert!(
            apply_rejected(&mut catalog, adopt("east-west", &[10])).contains("1 log ends for 2 partitions")
        );
        apply_ok(&mut catalog, adopt("east-west", &[10, 20]));
        assign(&mut catalog, "east-west");
        let round = catalog
            .mirror(&key("east-west"))
            .and_then(|mirror| mirror.existing_topic())
            .expect("known")
            .round;
        let proven = |round| Action::AdoptionVerified {
            mirror: key("east-west"),
            round,
            producer: identity(producer_id),
        };
        for of_before in [ready("east-west", 5), proven(round - 1)] {
            assert!(apply_rejected(&mut catalog, of_before).contains("changed by another command"));
        }
        assert_eq!(catalog.acls.is_empty(), producer_id == 7, "its failover is known until it is proven");
        apply_ok(&mut catalog, proven(round));
        let mirror = catalog.mirror(&key("east-west")).expect("adopted");
        assert_eq!((mirror.status, mirror.adopted_end(1)), (MirrorStatus::Active, 20));
        round
    });
    assert!(rounds[0] < rounds[1], "{rounds:?}");
}

fn adopt(link: &str, ends: &[i64]) -> Action {
    Action::AdoptTopic { mirror: new(link), topic_id: TopicId([2; 16]), ends: ends.to_vec() }
}

/// A link in the wrong direction must not turn the topic that clients write to into a mirror of its own
/// mirror.
#[test]
fn topic_is_not_adopted_as_a_mirror_of_its_own_mirror() {
    let mut catalog = with_mirror(fleet::LEVEL);
    apply_ok(&mut catalog, link("west-south", "west", "south"));
    apply_ok(&mut catalog, Action::CreateMirror(new("west-south")));
    for back in ["west-east", "south-east"] {
        assert!(apply_rejected(&mut catalog, adopt(back, &[10, 20])).contains("by link 'east-west'"));
    }
    runs_until(&mut catalog, "east-west", 5, [10, 20]);
    apply_ok(&mut catalog, adopt("west-east", &[10, 20]));
}

#[test]
fn an_adoption_that_was_refused_is_not_resumed() {
    let mut catalog = failed_over();
    apply_ok(&mut catalog, adopt("west-east", &[10, 20]));
    let failure = Failure {
        error: MirrorError::DestinationLogDiverged,
        offset: 0,
        message: "differs".into(),
        at_ms: 1,
    };
    apply_ok(&mut catalog, Action::FailMirror { mirror: key("west-east"), failure });
    assert!(
        apply_rejected(&mut catalog, Action::ResumeMirror { mirror: key("west-east") })
            .contains("request the adoption again")
    );
}

#[test]
fn saved_offsets_last_until_they_are_back_or_the_mirror_ends() {
    let saved = restored_offsets::RestoredOffset { offset: 10, metadata: String::new(), former_offset: 12 };
    let restore = |producer_id| Action::RestoreWithOffsets {
        request: failback("east-west", producer_id, "west-east", FailbackMode::Restore, [12, 20]),
        offsets: [("app".into(), [(0, saved.clone()), (1, saved.clone())].into())].into(),
    };
    let restored = |producer_id, partition| Action::OffsetsRestored {
        mirror: key("west-east"),
        producer: identity(producer_id),
        offsets: vec![("app".into(), partition)],
    };
    let mut catalog = failed_over();
    apply_rejected(&mut catalog, restore(4));
    apply_ok(&mut catalog, restore(5));
    runs(&mut catalog, "west-east", 6);
    apply_rejected(&mut catalog, restored(5, 0));
    apply_ok(&mut catalog, restored(6, 0));
    assert_eq!(catalog.restored_offsets[&key("west-east")]["app"], [(1, saved.clone())].into());
    let [mut done, mut deleted, mut stopped] = [catalog.clone(), catalog.clone(), catalog];
    apply_ok(&mut done, restored(6, 1));
    apply_ok(&mut deleted, Action::DeleteMirror { mirror: key("west-east") });
    apply_ok(&mut stopped, Action::FailOverMirror { mirror: key("west-east") });
    stops(&mut stopped, "west-east", 6, [5, 5], None);
    assert_eq!([done, deleted, stopped].map(|catalog| catalog.restored_offsets.len()), [0; 3]);
}

#[test]
fn a_full_list_of_deleted_mirrors_refuses_a_failback_only_beside_an_older_node() {
    for level in [19, 20] {
        let mut catalog = with_mirror(level);
        runs_until(&mut catalog, "east-west", 5, [10, 20]);
        let id = key("east-west").link;
        let link = std::sync::Arc::make_mut(catalog.links.get_mut(&id).unwrap());
        link.configs.insert(catalog::Link::AUTO_CREATE_FILTERS_KEY.into(), "{}".into());
        let topics = (0..catalog::apply::DELETED_MIRRORS_MAX)
            .map(|number| std::sync::Arc::<str>::from(number.to_string()));
        catalog.deleted_mirrors.insert(id.clone(), std::sync::Arc::new(topics.collect()));
        let action = Action::Failback(failback("east-west", 5, "west-east", FailbackMode::Reverse, [10, 20]));
        if level == 19 {
            assert!(apply_rejected(&mut catalog, action).contains("which is the limit"));
        } else {
            apply_ok(&mut catalog, action);
            assert!(catalog.was_mirror_deleted(&id, "orders"));
        }
    }
}
