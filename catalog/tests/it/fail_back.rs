//! A mirror that has stopped and its source change places, as often as wanted.

use catalog::command::{Move, NewLink, NewMirror, NodeDescription};
use catalog::fail_back::{FailBack, Way};
use catalog::stop::{StopKind, StoppedPartition};
use catalog::*;

const NODE: NodeId = NodeId(7);

fn key(link: &str) -> MirrorKey {
    MirrorKey { link: LinkId(link.into()), topic: "orders".into() }
}

fn identity(producer_id: i64) -> ProducerIdentity {
    ProducerIdentity { producer_id, producer_epoch: 0 }
}

fn does(catalog: &mut Catalog, action: Action) {
    assert_eq!(catalog.apply(Command { at_ms: 1, action }), Ok(Outcome::Done));
}

fn refuses(catalog: &mut Catalog, action: Action) -> String {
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

/// A mirror that isn't set up is set up, mirrored, and stopped with its partitions' records ending there.
fn runs_until(catalog: &mut Catalog, link: &str, producer_id: i64, ends: [i64; 2]) {
    runs(catalog, link, producer_id);
    does(catalog, Action::FailOverMirror { mirror: key(link) });
    stops(catalog, link, producer_id, ends, None);
}

fn runs(catalog: &mut Catalog, link: &str, producer_id: i64) {
    assign(catalog, link);
    does(catalog, ready(link, producer_id));
}

fn assign(catalog: &mut Catalog, link: &str) {
    let to = |partition| Move { mirror: key(link), partition, node: NODE, expected_epoch: None };
    does(catalog, Action::Assign { moves: vec![to(0), to(1)] });
}

fn stops(catalog: &mut Catalog, link: &str, producer_id: i64, ends: [i64; 2], source_end: Option<i64>) {
    let mirror = key(link);
    let assignment_epoch =
        catalog.mirror(&mirror).and_then(|m| m.first_assignment()).map(|a| a.epoch).expect("owned");
    let end = |records_end| StoppedPartition { records_end, log_end: records_end + 1, source_end };
    let (producer, ends, remarks) = (identity(producer_id), ends.map(end).to_vec(), vec!["a remark".into()]);
    does(catalog, Action::MirrorStopped { mirror, producer, assignment_epoch, ends, remarks });
}

fn ready(link: &str, producer_id: i64) -> Action {
    let (mirror, producer) = (key(link), identity(producer_id));
    Action::MirrorReady { mirror, destination_topic_id: TopicId([2; 16]), producer }
}

/// The source of the mirror on `from` is asked back onto `to`; its log ends there.
fn fail_back(from: &str, producer_id: i64, to: &str, way: Way, ends: [i64; 2]) -> FailBack {
    FailBack {
        stopped: key(from),
        producer: Some(identity(producer_id)),
        way,
        topic_id: TopicId([1; 16]),
        ends: ends.to_vec(),
        mirror: new(to),
        is_paused: false,
    }
}

/// Failed over with 10 and 20 offsets.
fn failed_over() -> Catalog {
    let mut catalog = with_mirror(fleet::LEVEL);
    runs_until(&mut catalog, "east-west", 5, [10, 20]);
    catalog
}

fn with_mirror(level: u32) -> Catalog {
    let mut catalog = Catalog::default();
    let (name, version) = ("n1".into(), "1".into());
    let description = NodeDescription { name, address: None, level, version };
    does(&mut catalog, Action::RecordStart { node: NODE, description });
    for name in ["east", "west", "south"] {
        let cluster_id = format!("id-{name}").into();
        let configs = Default::default();
        does(&mut catalog, Action::CreateCluster { name: name.into(), cluster_id, configs });
    }
    does(&mut catalog, link("east-west", "east", "west"));
    does(&mut catalog, link("west-east", "west", "east"));
    does(&mut catalog, link("south-east", "south", "east"));
    does(&mut catalog, Action::CreateMirror(new("east-west")));
    catalog
}

#[test]
fn a_mirror_and_its_source_change_places_and_back() {
    let mut catalog = failed_over();
    let there = fail_back("east-west", 5, "west-east", Way::Reverse, [10, 20]);
    does(&mut catalog, Action::FailBack(there));
    let mirror = catalog.mirror(&key("west-east")).expect("begun");
    assert_eq!((mirror.shown_status(), mirror.adopted_end(1)), ("PENDING_SETUP_FOR_RESTORE", 20));
    assert!(catalog.mirror(&key("east-west")).is_some(), "until the other is set up");
    runs_until(&mut catalog, "west-east", 6, [30, 40]);
    assert!(catalog.mirror(&key("east-west")).is_none());
    let first = catalog.mirror(&key("west-east")).and_then(|m| m.former.clone()).expect("known");
    does(&mut catalog, Action::FailBack(fail_back("west-east", 6, "east-west", Way::Reverse, [30, 40])));
    does(&mut catalog, ready("east-west", 7));
    let mirror = catalog.mirror(&key("east-west")).expect("a mirror again");
    let former = mirror.former.clone().expect("known");
    assert!(former.topic.round > first.topic.round, "{first:?}, {former:?}");
    assert_eq!((mirror.status, mirror.adopted_end(0)), (MirrorStatus::Active, 30));
    assert!(catalog.mirror(&key("west-east")).is_none());
    let causes = mirror.history.iter().map(|transition| transition.step.cause.name());
    assert_eq!(causes.filter(|cause| *cause == "REVERSE_ASKED").count(), 2, "its history comes with it");
}

#[test]
fn a_source_that_went_on_is_not_reversed_but_restored() {
    let mut catalog = failed_over();
    for (ends, told) in
        [([13, 22], "13, and what was mirrored of it at 10; 5 offsets"), ([9, 20], "at 10; 0 offsets")]
    {
        let asked = fail_back("east-west", 5, "west-east", Way::Reverse, ends);
        let refusal = refuses(&mut catalog, Action::FailBack(asked));
        assert!(refusal.contains(told) && refusal.contains("truncate-and-restore"), "{refusal}");
    }
    does(&mut catalog, Action::FailBack(fail_back("east-west", 5, "west-east", Way::Restore, [13, 22])));
    let mirror = catalog.mirror(&key("west-east")).expect("begun");
    assert_eq!((mirror.shown_status(), mirror.adopted_end(0)), ("PENDING_RESTORE", 0));
    does(&mut catalog, ready("west-east", 6));
    let mirror = catalog.mirror(&key("west-east")).expect("set up");
    assert_eq!(
        (mirror.shown_status(), mirror.former.as_ref()),
        ("ACTIVE", None),
        "nothing is left of before"
    );
    assert!(catalog.mirror(&key("east-west")).is_none());
}

/// After a restore its link never deleted an ACL again.
#[test]
fn a_failover_is_over_when_its_topic_has_come_back() {
    let mut catalog = failed_over();
    does(&mut catalog, Action::FailBack(fail_back("east-west", 5, "west-east", Way::Restore, [13, 22])));
    does(&mut catalog, ready("west-east", 6));
    assert_eq!(catalog.acls[&key("east-west").link].stopped["orders"], StopKind::Promote);
}

#[test]
fn only_what_has_stopped_comes_back_and_only_on_a_link_that_leads_back() {
    let mut catalog = failed_over();
    let another = fail_back("east-west", 4, "west-east", Way::Reverse, [10, 20]);
    assert!(refuses(&mut catalog, Action::FailBack(another)).contains("changed meanwhile"));
    let elsewhere = fail_back("east-west", 5, "south-east", Way::Reverse, [10, 20]);
    assert!(refuses(&mut catalog, Action::FailBack(elsewhere)).contains("link 'south-east'"));
    let asked = || Action::FailBack(fail_back("east-west", 5, "west-east", Way::Reverse, [10, 20]));
    does(&mut catalog, asked());
    assert!(refuses(&mut catalog, asked()).contains("exists already"), "once");
}

/// Somebody wrote to the source while it was being set up: the next try knows of it.
#[test]
fn a_try_whose_set_up_has_failed_makes_way_for_the_next() {
    let mut catalog = failed_over();
    does(&mut catalog, Action::FailBack(fail_back("east-west", 5, "west-east", Way::Reverse, [10, 20])));
    let (error, message) = (MirrorError::DestinationLogDiverged, "it went on".to_owned());
    let failure = Failure { error, offset: 10, message, at_ms: 1 };
    does(&mut catalog, Action::FailMirror { mirror: key("west-east"), failure });
    let again = fail_back("east-west", 5, "west-east", Way::Restore, [12, 20]);
    does(&mut catalog, Action::FailBack(FailBack { is_paused: true, ..again }));
    let mirror = catalog.mirror(&key("west-east")).expect("begun anew");
    assert_eq!((mirror.status, mirror.first_failure()), (MirrorStatus::Paused, None));
    does(&mut catalog, Action::ResumeMirror { mirror: key("west-east") });
    assert_eq!(catalog.mirror(&key("west-east")).expect("there").shown_status(), "PENDING_RESTORE");
}

fn reverse_what_runs() -> Action {
    Action::FailBack(fail_back("east-west", 5, "west-east", Way::Reverse, [3, 3]))
}

fn being_reversed() -> Catalog {
    let mut catalog = with_mirror(fleet::LEVEL);
    runs(&mut catalog, "east-west", 5);
    does(&mut catalog, reverse_what_runs());
    assert!(catalog.mirror(&key("west-east")).is_none(), "not before the other has stopped");
    catalog
}

fn caught_up() -> Action {
    Action::FenceMirror { mirror: key("east-west"), producer: identity(5), asked_at_ms: 1 }
}

#[test]
fn a_mirror_that_runs_is_promoted_and_reversed_from_where_it_ends_also_after_a_snapshot() {
    let mut catalog = codec::decode_catalog(&codec::encode_catalog(&being_reversed())).expect("readable");
    does(&mut catalog, caught_up());
    stops(&mut catalog, "east-west", 5, [10, 20], None);
    let mirror = catalog.mirror(&key("west-east")).expect("begun by the same command");
    assert_eq!((mirror.shown_status(), mirror.adopted_end(1)), ("PENDING_SETUP_FOR_RESTORE", 20));
    let causes: Vec<_> = mirror.history.iter().map(|transition| transition.step.cause.name()).collect();
    assert!(causes.ends_with(&["PROMOTE_ASKED", "CAUGHT_UP", "PROMOTED", "REVERSE_ASKED"]), "{causes:?}");
    assert_eq!(mirror.former.as_ref().expect("known").remarks, ["a remark".into()], "they outlive the other");
    assert_eq!(codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("readable"), catalog);
}

#[test]
fn a_reversal_goes_with_its_promotion() {
    let mirror = || key("east-west");
    let promoted_anew = vec![
        Action::CancelPromotion { mirror: mirror() },
        Action::PromoteMirror { mirror: mirror() },
        caught_up(),
    ];
    for instead in [promoted_anew, vec![Action::FailOverMirror { mirror: mirror() }]] {
        let mut catalog = being_reversed();
        instead.into_iter().for_each(|action| does(&mut catalog, action));
        stops(&mut catalog, "east-west", 5, [10, 20], None);
        assert!(catalog.mirror(&key("west-east")).is_none());
    }
}

#[test]
fn a_reversal_that_can_not_be_any_more_is_told_by_the_mirror_that_has_stopped() {
    let link_gone = Action::DeleteLink { link: key("west-east").link };
    for (meanwhile, source_end, why) in
        [(None, 11, "2 offsets in all"), (Some(link_gone), 10, "lost the link")]
    {
        let mut catalog = being_reversed();
        meanwhile.into_iter().chain([caught_up()]).for_each(|action| does(&mut catalog, action));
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
fn nothing_is_promoted_for_a_reversal_that_is_known_to_fail_or_that_a_member_would_forget() {
    let mut chain = with_mirror(fleet::LEVEL);
    does(&mut chain, Action::CreateMirror(new("south-east")));
    let mut paused = with_mirror(fleet::LEVEL);
    let configs = [(Link::PAUSED_KEY.to_owned(), "true".to_owned())].into();
    does(
        &mut paused,
        Action::AlterLinkConfigs { link: key("west-east").link, expected: Default::default(), configs },
    );
    for (mut catalog, why) in
        [(chain, "exists already"), (paused, "is paused"), (with_mirror(15), "promote it first")]
    {
        runs(&mut catalog, "east-west", 5);
        assert!(refuses(&mut catalog, reverse_what_runs()).contains(why));
    }
}

#[test]
fn a_topic_is_adopted_with_its_ends_and_under_another_identity_each_time() {
    let mut catalog = failed_over();
    let rounds = [6, 7].map(|producer_id| {
        does(&mut catalog, Action::DeleteMirror { mirror: key("east-west") });
        assert!(refuses(&mut catalog, adopt("east-west", &[10])).contains("1 log ends for 2 partitions"));
        does(&mut catalog, adopt("east-west", &[10, 20]));
        assign(&mut catalog, "east-west");
        let round = catalog.mirror(&key("east-west")).and_then(|mirror| mirror.kept()).expect("known").round;
        let proven = |round| Action::AdoptionProven {
            mirror: key("east-west"),
            round,
            producer: identity(producer_id),
        };
        for of_before in [ready("east-west", 5), proven(round - 1)] {
            assert!(refuses(&mut catalog, of_before).contains("changed meanwhile"));
        }
        assert_eq!(catalog.acls.is_empty(), producer_id == 7, "its failover is known until it is proven");
        does(&mut catalog, proven(round));
        let mirror = catalog.mirror(&key("east-west")).expect("adopted");
        assert_eq!((mirror.status, mirror.adopted_end(1)), (MirrorStatus::Active, 20));
        round
    });
    assert!(rounds[0] < rounds[1], "{rounds:?}");
}

fn adopt(link: &str, ends: &[i64]) -> Action {
    Action::AdoptTopic { mirror: new(link), topic_id: TopicId([2; 16]), ends: ends.to_vec() }
}

/// Found by reading: a mistaken link would have made the topic that clients write to a mirror of its own mirror.
#[test]
fn no_topic_is_adopted_as_the_mirror_of_what_mirrors_it() {
    let mut catalog = with_mirror(fleet::LEVEL);
    does(&mut catalog, link("west-south", "west", "south"));
    does(&mut catalog, Action::CreateMirror(new("west-south")));
    for back in ["west-east", "south-east"] {
        assert!(refuses(&mut catalog, adopt(back, &[10, 20])).contains("by link 'east-west'"));
    }
    runs_until(&mut catalog, "east-west", 5, [10, 20]);
    does(&mut catalog, adopt("west-east", &[10, 20]));
}

#[test]
fn an_adoption_that_was_refused_is_not_resumed() {
    let mut catalog = failed_over();
    does(&mut catalog, adopt("west-east", &[10, 20]));
    let failure = Failure {
        error: MirrorError::DestinationLogDiverged,
        offset: 0,
        message: "differs".into(),
        at_ms: 1,
    };
    does(&mut catalog, Action::FailMirror { mirror: key("west-east"), failure });
    assert!(refuses(&mut catalog, Action::ResumeMirror { mirror: key("west-east") }).contains("ask anew"));
}
