//! Tests of the event history. Every state change is recorded with its cause, time and requester. The history
//! is bounded and identical on all nodes.

use std::sync::Arc;

use catalog::command::{Move, NodeDescription};
use catalog::events::{
    EVENTS_MAX, Event, EventKind, History, Initiator, LinkChange, LinkReport, LinkState, MESSAGE_BYTES_MAX,
    NodeChange, TRANSITIONS_MAX, TRANSITIONS_MIN, TransitionCause,
};
use catalog::stop::{StopKind, StoppedPartition};
use catalog::*;

use crate::support::{NODE, apply, apply_ok, founded, key, new_link, new_mirror};

const OTHER: NodeId = NodeId(8);
const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 1000, producer_epoch: 3 };

fn description(name: &str, level: u32) -> NodeDescription {
    NodeDescription { name: name.into(), address: None, level, version: "1.2.3".into() }
}

fn by_person(action: Action) -> Action {
    Action::OperatorRequest { via_node: NODE, action: Box::new(action) }
}

fn with_link() -> Catalog {
    let mut catalog = founded(fleet::LEVEL, &["east", "west"]);
    apply_ok(&mut catalog, by_person(Action::CreateLink(new_link())));
    catalog
}

fn ready(topic: &str) -> Action {
    Action::MirrorReady { mirror: key(topic), destination_topic_id: TopicId([2; 16]), producer: PRODUCER }
}

/// Creates a mirror, assigns all its partitions to node `n` and marks it ready.
fn add_mirror(catalog: &mut Catalog, topic: &str) {
    apply_ok(catalog, by_person(Action::CreateMirror(new_mirror(topic, 2))));
    let to = |partition| Move { mirror: key(topic), partition, node: NODE, expected_epoch: None };
    apply_ok(catalog, Action::Assign { moves: (0..2).map(to).collect() });
    apply_ok(catalog, ready(topic));
}

fn fail(topic: &str, partition: u32, message: &str) -> Action {
    let failure = Failure { error: MirrorError::ForeignWrite, offset: 17, message: message.into(), at_ms: 1 };
    let assignment_epoch = 1;
    Action::FailPartition { mirror: key(topic), partition, assignment_epoch, failure }
}

fn history(catalog: &Catalog, topic: &str) -> History {
    catalog.mirror(&key(topic)).map(|mirror| mirror.history.clone()).unwrap_or_default()
}

/// Formats each event of the mirror as `FROM > TO: CAUSE, REQUESTER`, oldest first.
fn event_lines(catalog: &Catalog, topic: &str) -> Vec<String> {
    let status = |status: Option<MirrorStatus>| status.map_or("-", MirrorStatus::name);
    let of = history(catalog, topic);
    let of = of.iter().map(|t| {
        let (from, to) = (status(t.change.from), status(t.change.to));
        format!("{from} > {to}: {}, {}", t.change.cause.name(), requester(&t.initiator))
    });
    of.collect()
}

fn requester(asked_by: &Initiator) -> String {
    match asked_by {
        Initiator::Operator { via_node: through } => {
            format!("a person at {}", through.as_deref().unwrap_or("?"))
        }
        Initiator::Node(name) => format!("node {}", name.as_deref().unwrap_or("?")),
        other => format!("{other:?}"),
    }
}

fn newest(catalog: &Catalog) -> &Event {
    catalog.events.newest.back().expect("an event")
}

#[test]
fn mirror_state_changes_are_recorded_with_cause_and_requester() {
    let mut catalog = with_link();
    add_mirror(&mut catalog, "orders");
    let ends = vec![StoppedPartition { records_end: 10, log_end: 11, source_end: Some(12) }; 2];
    let stopped = Action::MirrorStopped {
        mirror: key("orders"),
        producer: PRODUCER,
        assignment_epoch: 1,
        ends,
        remarks: vec![],
    };
    for action in [
        by_person(Action::PauseMirror { mirror: key("orders") }),
        by_person(Action::ResumeMirror { mirror: key("orders") }),
        by_person(Action::PromoteMirror { mirror: key("orders") }),
        by_person(Action::CancelPromotion { mirror: key("orders") }),
        fail("orders", 1, "another wrote"),
        by_person(Action::FailOverMirror { mirror: key("orders") }),
        stopped,
    ] {
        apply_ok(&mut catalog, action);
    }
    assert_eq!(
        event_lines(&catalog, "orders"),
        [
            "- > PENDING_MIRROR: CREATE_ASKED, a person at n",
            "PENDING_MIRROR > ACTIVE: SET_UP, node n",
            "ACTIVE > PAUSED: PAUSE_ASKED, a person at n",
            "PAUSED > ACTIVE: RESUME_ASKED, a person at n",
            "ACTIVE > PENDING_STOPPED: PROMOTE_ASKED, a person at n",
            "PENDING_STOPPED > ACTIVE: CANCEL_ASKED, a person at n",
            "ACTIVE > FAILED: FOREIGN_WRITE, node n",
            "FAILED > PENDING_STOPPED: FAILOVER_ASKED, a person at n",
            "PENDING_STOPPED > STOPPED: FAILED_OVER, node n",
        ]
    );
    let last = history(&catalog, "orders").into_iter().next_back().expect("the last");
    assert_eq!(last.change.cause, TransitionCause::Stopped { kind: StopKind::FailOver, lost: Some(4) });
    let failed = history(&catalog, "orders").into_iter().nth(6).expect("the failure");
    let (error, message) = (MirrorError::ForeignWrite, "another wrote".into());
    assert_eq!(
        failed.change.cause,
        TransitionCause::Failed { error, partition: Some(1), offset: 17, message }
    );
    assert_eq!((failed.at_ms, newest(&catalog).number), (1, catalog.events.count));
}

#[test]
fn link_and_node_changes_are_recorded() {
    let mut catalog = with_link();
    let change = |catalog: &Catalog| match &newest(catalog).kind {
        EventKind::Link { link, change } => format!("{} on {}: {change:?}", link.name, link.destination),
        EventKind::Node { node, change } => format!("{node}: {change:?}"),
        EventKind::Mirror { topic, .. } => topic.to_string(),
        other => format!("{other:?}"),
    };
    assert_eq!(change(&catalog), "east-west on west: Created");
    let set = |expected: &[(&str, &str)], configs: &[(&str, &str)]| {
        let map = |entries: &[(&str, &str)]| {
            entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let (expected, configs) = (map(expected), map(configs));
        by_person(Action::AlterLinkConfigs { link: new_link().id, expected, configs })
    };
    let (paused, other) = (("cluster.link.paused", "true"), ("client.id", "x"));
    apply_ok(&mut catalog, set(&[], &[paused]));
    assert_eq!(change(&catalog), "east-west on west: Paused");
    let count = catalog.events.count;
    apply_ok(&mut catalog, set(&[paused], &[paused, other]));
    assert_eq!(catalog.events.count, count + 1, "neither paused nor resumed");
    assert!(change(&catalog).contains("LinkConfigsChanged"));
    apply_ok(&mut catalog, set(&[paused, other], &[]));
    assert_eq!(change(&catalog), "east-west on west: Resumed");

    let join = |node, name: &str| Action::AdmitNode {
        node,
        description: description(name, fleet::LEVEL),
        token: None,
    };
    apply_ok(&mut catalog, join(OTHER, "m"));
    assert_eq!(change(&catalog), "m: Joined");
    apply_ok(&mut catalog, Action::RecordStart { node: OTHER, description: description("m", fleet::LEVEL) });
    assert_eq!(change(&catalog), "m: Started { version: \"1.2.3\" }");
    assert_eq!(requester(&newest(&catalog).initiator), "node m");
    add_mirror(&mut catalog, "orders");
    let assign = |node, epoch| {
        let to = |partition| Move { mirror: key("orders"), partition, node, expected_epoch: Some(epoch) };
        Action::Assign { moves: (0..2).map(to).collect() }
    };
    let count = catalog.events.count;
    apply_ok(&mut catalog, assign(NODE, 1));
    assert_eq!(catalog.events.count, count, "they are its own");
    apply_ok(&mut catalog, assign(OTHER, 2));
    assert_eq!(change(&catalog), "n: Lost { partitions: 2 }");
    assert_eq!(newest(&catalog).initiator, Initiator::Coordinator);
    apply_ok(&mut catalog, by_person(Action::SetNodeState { node: OTHER, state: NodeState::Draining }));
    assert_eq!(change(&catalog), "m: Draining");
    apply_ok(&mut catalog, by_person(Action::SetNodeState { node: OTHER, state: NodeState::Active }));
    assert_eq!(change(&catalog), "m: Undrained");
    apply_ok(&mut catalog, Action::SetNodeState { node: NODE, state: NodeState::Stopping });
    assert_eq!(
        (change(&catalog), requester(&newest(&catalog).initiator)),
        ("n: Stopping".into(), "node n".into())
    );
    // Recovery applies this command on a stopped node, so it does not arrive through any node's API.
    apply_ok(&mut catalog, Action::RemoveNode { node: NODE, lost: true });
    assert_eq!(change(&catalog), "n: Removed { lost: true }");
    assert_eq!(newest(&catalog).initiator, Initiator::Operator { via_node: None });
}

#[test]
fn rejected_and_no_op_commands_are_not_recorded() {
    let mut catalog = with_link();
    add_mirror(&mut catalog, "orders");
    apply_ok(&mut catalog, fail("orders", 0, "another wrote"));
    let count = catalog.events.count;
    apply_ok(&mut catalog, fail("orders", 1, "another wrote"));
    assert!(apply(&mut catalog, by_person(Action::ResumeMirror { mirror: key("nope") })).is_err());
    assert!(apply(&mut catalog, by_person(Action::CreateMirror(new_mirror("orders", 2)))).is_err());
    assert_eq!(
        apply(&mut catalog, Action::SetNodeState { node: NODE, state: NodeState::Active }),
        Ok(Outcome::Unchanged)
    );
    assert_eq!(catalog.events.count, count, "a second failed partition doesn't change the topic's status");
}

#[test]
fn requester_is_given_only_once() {
    let mut catalog = with_link();
    let before = catalog.clone();
    let twice = by_person(by_person(Action::DeleteLink { link: new_link().id }));
    assert!(matches!(apply(&mut catalog, twice), Err(CommandError::Illegal(_))));
    assert_eq!(catalog, before);
}

#[test]
fn newest_events_are_kept_and_busy_mirrors_do_not_evict_others() {
    let mut catalog = with_link();
    add_mirror(&mut catalog, "old");
    let quiet = event_lines(&catalog, "old");
    add_mirror(&mut catalog, "busy");
    for _ in 0..EVENTS_MAX {
        apply_ok(&mut catalog, by_person(Action::PauseMirror { mirror: key("busy") }));
        apply_ok(&mut catalog, by_person(Action::ResumeMirror { mirror: key("busy") }));
    }
    assert_eq!(catalog.events.newest.len(), EVENTS_MAX);
    let (first, last) = (&catalog.events.newest[0], newest(&catalog));
    assert_eq!((first.number, last.number), (last.number - EVENTS_MAX as u64 + 1, catalog.events.count));
    assert_eq!(event_lines(&catalog, "old"), quiet);
    assert_eq!(history(&catalog, "busy").len(), TRANSITIONS_MAX);
    let of_busy = history(&catalog, "busy").into_iter().next_back().expect("the newest");
    assert_eq!(of_busy.number, last.number, "one event, kept in two places");
}

#[test]
fn many_mirrors_share_the_event_limit() {
    let mut catalog = with_link();
    let topic = |n: usize| format!("t{n}");
    for n in 0..6_000 {
        apply_ok(&mut catalog, by_person(Action::CreateMirror(new_mirror(&topic(n), 1))));
    }
    let before = codec::encode_catalog(&catalog).len();
    for _ in 0..TRANSITIONS_MAX {
        apply_ok(&mut catalog, by_person(Action::PauseMirror { mirror: key("t0") }));
        apply_ok(&mut catalog, by_person(Action::ResumeMirror { mirror: key("t0") }));
    }
    assert_eq!(history(&catalog, "t0").len(), TRANSITIONS_MIN);
    assert_eq!(history(&catalog, "t1").len(), 1);
    let grown = codec::encode_catalog(&catalog).len() as i64 - before as i64;
    assert!(grown < 2_000, "{grown} bytes more");
}

#[test]
fn message_is_truncated_at_a_character_boundary() {
    let mut catalog = with_link();
    add_mirror(&mut catalog, "orders");
    apply_ok(&mut catalog, fail("orders", 0, &format!("x{}", "ü".repeat(500))));
    let Some(TransitionCause::Failed { message, .. }) =
        history(&catalog, "orders").into_iter().next_back().map(|t| t.change.cause)
    else {
        panic!("not told")
    };
    assert_eq!((message.len(), message.chars().count()), (MESSAGE_BYTES_MAX - 1, 150));
    let kept = catalog.mirror(&key("orders")).and_then(|m| m.first_failure()).expect("failed").1;
    assert_eq!(kept.message.len(), 1_001, "the partition has it whole");
}

#[test]
fn deleted_objects_lose_their_own_history() {
    let mut catalog = with_link();
    add_mirror(&mut catalog, "orders");
    add_mirror(&mut catalog, "payments");
    apply_ok(&mut catalog, by_person(Action::DeleteMirror { mirror: key("orders") }));
    assert_eq!((event_lines(&catalog, "orders").len(), event_lines(&catalog, "payments").len()), (0, 2));
    let EventKind::Mirror { topic, change: step, .. } = &newest(&catalog).kind else {
        panic!("of the mirror")
    };
    assert_eq!((&**topic, step.from, step.to), ("orders", Some(MirrorStatus::Active), None));
    apply_ok(&mut catalog, by_person(Action::CreateMirror(new_mirror("orders", 2))));
    assert_eq!(event_lines(&catalog, "orders"), ["- > PENDING_MIRROR: CREATE_ASKED, a person at n"]);
    for topic in ["orders", "payments"] {
        apply_ok(&mut catalog, by_person(Action::DeleteMirror { mirror: key(topic) }));
    }
    apply_ok(&mut catalog, by_person(Action::CreateMirror(new_mirror("orders", 2))));
    let link = Arc::make_mut(catalog.links.get_mut(&new_link().id).expect("the link"));
    Arc::make_mut(link.mirrors.get_mut("orders").expect("the mirror")).status = MirrorStatus::Stopped;
    apply_ok(&mut catalog, by_person(Action::DeleteLink { link: key("orders").link }));
    let EventKind::Link { change: LinkChange::Deleted, .. } = newest(&catalog).kind else {
        panic!("deleted")
    };
}

#[test]
fn link_outage_is_recorded_once_with_its_end() {
    let mut catalog = with_link();
    let report = |state, message: &str| Action::ReportLink {
        node: NODE,
        link: key("orders").link,
        report: LinkReport { state, error: "TIMEOUT_ERROR".into(), message: message.into() },
    };
    assert_eq!(
        apply(&mut catalog, report(LinkState::Active, "")),
        Ok(Outcome::Unchanged),
        "it was never away"
    );
    apply_ok(&mut catalog, report(LinkState::Unavailable, &"x".repeat(MESSAGE_BYTES_MAX + 1)));
    assert_eq!(apply(&mut catalog, report(LinkState::Unavailable, "still")), Ok(Outcome::Unchanged));
    let Event { initiator: asked_by, kind: what, .. } = newest(&catalog);
    let EventKind::Link { change: LinkChange::StateReported(found), .. } = what else {
        panic!("told: {what:?}")
    };
    assert_eq!((asked_by, found.message.len()), (&Initiator::Node(Some("n".into())), MESSAGE_BYTES_MAX));
    apply_ok(&mut catalog, report(LinkState::Active, ""));
    apply_ok(&mut catalog, report(LinkState::Failed, "another cluster"));
    assert_eq!(catalog.reported_state(&catalog.links[&key("orders").link]), LinkState::Failed);

    apply_ok(&mut catalog, by_person(Action::DeleteLink { link: key("orders").link }));
    apply_ok(&mut catalog, by_person(Action::CreateLink(new_link())));
    let again = catalog.reported_state(&catalog.links[&key("orders").link]);
    assert_eq!(again, LinkState::Active, "that was another link of the name");
}

/// Any build may apply the first commands of a log, because no level is agreed until there is a member.
#[test]
fn nothing_is_kept_before_there_is_a_member() {
    let mut catalog = Catalog::default();
    apply_ok(&mut catalog, Action::RecordStart { node: NODE, description: description("n", 5) });
    assert_eq!(catalog.events, Default::default());
    let mut catalog = Catalog::default();
    apply_ok(&mut catalog, Action::RecordStart { node: NODE, description: description("n", fleet::LEVEL) });
    assert_eq!(catalog.events.count, 0);
    apply_ok(&mut catalog, Action::RecordStart { node: NODE, description: description("n", fleet::LEVEL) });
    let EventKind::Node { change, .. } = &newest(&catalog).kind else { panic!("of a node") };
    assert_eq!(change, &NodeChange::Started { version: "1.2.3".into() });
}

#[test]
fn a_history_outlives_a_snapshot() {
    let mut catalog = with_link();
    add_mirror(&mut catalog, "orders");
    apply_ok(&mut catalog, fail("orders", 0, "another wrote"));
    let mut read = codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("readable");
    assert_eq!(read, catalog);
    for catalog in [&mut read, &mut catalog] {
        apply_ok(catalog, by_person(Action::DeleteMirror { mirror: key("orders") }));
    }
    assert_eq!(read, catalog, "and goes on alike");
}
