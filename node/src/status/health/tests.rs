//! Health as a function of the catalog and of the nodes' answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use actors::observe::{PartitionView, ProgressView, THROTTLED};
use actors::pace::Reason;
use catalog::model::MirrorPartition;
use catalog::{
    Assignment, Catalog, Duty, Failure, Link, LinkId, MirrorError, MirrorStatus, MirrorTopic, Node, NodeId,
    TopicId,
};
use serde_json::{Value, json};

use super::{Health, of_link, of_mirror, of_view};
use crate::api::rows;
use crate::status::seen::{Answer, Question, Seen, SeenLink, SeenMirror};

fn running(partition: u32) -> PartitionView {
    PartitionView {
        partition,
        state: "RUNNING",
        lag: Some(0),
        lag_ms: Some(0),
        last_known_lag: Some(0),
        last_known_ms: Some(1_000),
        last_source_fetch_offset: Some(9),
        source_end_offset: Some(10),
        source_last_stable_offset: Some(10),
        mirror_end_offset: Some(10),
        guarded: Some(true),
        outstanding_bytes: 0,
        fills_to: None,
        filled: Default::default(),
        error: None,
        since_ms: 1_000,
        retry_at_ms: None,
        progress: ProgressView { progressed_ms: 1_000, is_fetched: true, ..ProgressView::default() },
    }
}

/// Returns a partition that has been 5 records behind for `idle_ms`, without progress.
fn behind(idle_ms: i64, change: impl Fn(&mut PartitionView)) -> PartitionView {
    let mut view = PartitionView { lag: Some(5), lag_ms: Some(idle_ms), ..running(0) };
    view.progress.idle_ms = idle_ms;
    change(&mut view);
    view
}

fn parked(partition: u32) -> PartitionView {
    let mut view = running(partition);
    view.progress.park_error = Some(("AUTHORIZATION_ERROR", "grant WRITE".into()));
    view
}

#[test]
fn a_delay_is_ok_for_a_minute_and_then_a_wait_or_a_stall() {
    type Change = fn(&mut PartitionView);
    let cases: [(Change, Health, &str); 13] = [
        (|v| v.error = Some((THROTTLED, "muted".into())), Health::Waiting, "quota at the destination"),
        (|_| {}, Health::Stalled, "with lag 5: the source answers its fetches without"),
        (|v| (v.lag, v.lag_ms, v.progress.is_fetched) = (None, None, false), Health::Stalled, "unknown lag"),
        (|v| v.outstanding_bytes = 9, Health::Stalled, "does not acknowledge"),
        (|v| v.state = "CHECKING", Health::Stalled, "attempts to start"),
        (|v| v.state = "WAITING_FOR_LEASE", Health::Stalled, "Raft leader"),
        (|v| (v.state, v.fills_to) = ("FILLING", Some(99)), Health::Stalled, "no progress"),
        (|v| v.state = "QUIETING", Health::Waiting, "an earlier request"),
        (|v| (v.state, v.since_ms) = ("QUIETING", 70_000), Health::Stalled, "no progress"),
        (|v| v.progress.open_transaction = Some(10), Health::Waiting, "open from offset 10"),
        (|v| v.progress.is_source_throttled = true, Health::Waiting, "quota at the source"),
        (
            |v| (v.progress.write_throttle, v.outstanding_bytes) = (Some(Reason::Cap), 9),
            Health::Waiting,
            "throughput.max",
        ),
        // The cap holds back other partitions of the link. This one has nothing to write.
        (|v| v.progress.write_throttle = Some(Reason::Cap), Health::Stalled, "without the next record"),
    ];
    for (change, health, words) in cases {
        assert_eq!(of_view(&behind(59_999, change)).health, Health::Ok, "{words}");
        let found = of_view(&behind(60_000, change));
        assert!(
            found.health == health && found.reason.as_ref().is_some_and(|r| r.contains(words)),
            "{words}: {found:?}"
        );
    }
}

#[test]
fn a_partition_that_catches_up_is_ok_and_names_a_limit_that_slows_it() {
    assert_eq!(of_view(&behind(0, |v| v.lag_ms = Some(900_000))).health, Health::Ok);
    let capped = behind(0, |v| {
        (v.lag_ms, v.outstanding_bytes, v.progress.write_throttle) = (Some(900_000), 9, Some(Reason::Cap));
    });
    assert_eq!(of_view(&capped).health, Health::Waiting);
}

/// Nodes a, b and c, and a link whose topic `orders` has partition 0 on a and partition 1 on b.
struct World {
    catalog: Catalog,
    link: Link,
    answers: BTreeMap<u64, Answer>,
}

impl World {
    fn new() -> Self {
        let on = |node| MirrorPartition {
            assignment: Some(Assignment { node: NodeId(node), epoch: 1, unclean: false }),
            ..MirrorPartition::default()
        };
        let mirror = MirrorTopic {
            name: "orders".into(),
            source_topic: "orders".into(),
            source_topic_id: TopicId::NONE,
            destination_topic_id: TopicId::NONE,
            replication_factor: None,
            configs: BTreeMap::new(),
            status: MirrorStatus::Active,
            status_since_ms: 5,
            producer: Some(catalog::ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
            stop: None,
            partitions: vec![on(1), on(2)],
            history: Default::default(),
            former: None,
            adopted: None,
            held_at_source: BTreeMap::new(),
            writers: Default::default(),
        };
        let link = Link {
            id: LinkId("id".into()),
            name: "east-west".into(),
            destination: "west".into(),
            source: None,
            source_cluster_id: "e".into(),
            destination_cluster_id: "w".into(),
            configs: BTreeMap::new(),
            mirrors: [("orders".into(), Arc::new(mirror))].into(),
        };
        let mut world = Self { catalog: Catalog::default(), link, answers: BTreeMap::new() };
        for (id, name) in [(1, "a"), (2, "b"), (3, "c")] {
            world.catalog.nodes.insert(NodeId(id), Node::of_level_1(name.into(), 1));
            world.sees(id, "ACTIVE", None);
        }
        world.runs(1, running(0));
        world.runs(2, running(1));
        world
    }

    fn sees(&mut self, node: u64, state: &str, error: Option<&str>) {
        let source_available = !error.is_some_and(|error| error.starts_with("source"));
        let error_message = error.map(Into::into);
        let view = SeenLink { state: state.into(), error_message, source_available, ..SeenLink::default() };
        self.answers.entry(node).or_default().links = vec![(self.link.id.clone(), view)];
    }

    fn runs(&mut self, node: u64, view: PartitionView) {
        self.reports(node, SeenMirror { partitions: vec![rows::observed(view)], ..SeenMirror::default() });
    }

    fn reports(&mut self, node: u64, mirror: SeenMirror) {
        self.answers.entry(node).or_default().mirrors = vec![(self.link.key(&"orders".into()), mirror)];
    }

    fn mirror(&mut self) -> &mut MirrorTopic {
        Arc::make_mut(self.link.mirrors.get_mut("orders").expect("the mirror"))
    }

    fn seen(&self, order: [u64; 3]) -> Seen {
        let mut seen = Seen::default();
        for node in order {
            match self.answers.get(&node) {
                Some(answer) => seen.add(NodeId(node), None, answer.clone()),
                None => drop(seen.silent.insert(NodeId(node), "timed out".into())),
            }
        }
        seen
    }

    /// Checks topic and link for each order of the answers, and returns `mirror_status` and `link_state`.
    #[track_caller]
    fn check(&self, health: Health, words: &str) -> [String; 2] {
        let (catalog, link, mirror) = (&self.catalog, &self.link, &self.link.mirrors["orders"]);
        let results = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|order| {
            let seen = self.seen(order);
            let both = [of_mirror(catalog, link, mirror, &seen).topic, of_link(catalog, link, &seen).link];
            for one in &both {
                assert!(
                    one.health == health && one.reason.as_deref().unwrap_or("").contains(words),
                    "{one:?}"
                );
            }
            let state = rows::link(catalog, link, &seen, false).body.link_state;
            (both, [rows::status(link, &seen, mirror).to_owned(), state])
        });
        assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
        results[0].1.clone()
    }
}

#[test]
fn the_most_urgent_partition_decides_for_topic_and_link() {
    let mut world = World::new();
    world.check(Health::Ok, "");
    world.runs(1, behind(60_000, |_| {}));
    world.check(Health::Stalled, "partition 0: no progress since 1970-01-01T00:00:01.000Z");
    world.runs(2, parked(1));
    assert_eq!(world.check(Health::Parked, "partition 1: AUTHORIZATION_ERROR: grant WRITE"), ["ACTIVE"; 2]);
    world.runs(1, parked(0));
    world.check(Health::Parked, "partition 0 (and 1 more)");
    let failure =
        Failure { error: MirrorError::ForeignWrite, offset: 7, message: "not ours".into(), at_ms: 0 };
    world.mirror().partitions[1].failure = Some(failure);
    world.check(Health::Failed, "partition 1: FOREIGN_WRITE at offset 7");
}

#[test]
fn a_node_without_a_secret_is_named_and_counts_as_an_outage_only_where_it_owns_partitions() {
    let mut world = World::new();
    world.sees(3, "UNAVAILABLE", Some("source: no secret"));
    assert_eq!(world.check(Health::Degraded, "node c cannot use the link: source: no secret"), ["ACTIVE"; 2]);
    world.sees(2, "UNAVAILABLE", Some("source: no secret"));
    assert_eq!(
        world.check(Health::SourceUnavailable, "node b cannot"),
        ["SOURCE_UNAVAILABLE", "UNAVAILABLE"]
    );
}

#[test]
fn a_destination_outage_shows_also_beside_a_source_outage() {
    let mut world = World::new();
    (1..=3).for_each(|node| world.sees(node, "UNAVAILABLE", Some("destination: refused")));
    world.runs(1, parked(0));
    assert_eq!(
        world.check(Health::DestinationUnavailable, "destination: refused"),
        ["ACTIVE", "UNAVAILABLE"]
    );
    world.sees(1, "UNAVAILABLE", Some("source: timed out"));
    world.answers.get_mut(&1).expect("an answer").links[0].1.destination_error = Some("refused".into());
    world.check(Health::DestinationUnavailable, "source: timed out; destination: refused");
}

#[test]
fn only_the_owner_can_report_a_partition_as_healthy() {
    let mut world = World::new();
    world.reports(2, SeenMirror { healthy: vec![1], ..SeenMirror::default() });
    world.check(Health::Ok, "");
    world.reports(3, SeenMirror { healthy: vec![1], ..SeenMirror::default() });
    world.reports(2, SeenMirror::default());
    world.check(Health::Waiting, "node b has not started it yet");
    world.answers.insert(2, Answer { is_starting: true, ..Answer::default() });
    world.check(Health::Unknown, "node b is starting");
    world.answers.remove(&2);
    world.check(Health::Unknown, "partition 1: node b doesn't answer: timed out");
}

#[test]
fn a_partition_without_an_owner_is_stalled_when_no_node_can_take_it() {
    let mut world = World::new();
    world.mirror().partitions[0].assignment = None;
    world.check(Health::Waiting, "no node is assigned yet");
    world.catalog.nodes.values_mut().for_each(|node| node.duty = Duty::Drains);
    world.check(Health::Stalled, "no node can take it");
}

#[test]
fn a_paused_link_is_off_whatever_its_clusters_do() {
    let mut world = World::new();
    world.sees(1, "UNAVAILABLE", Some("destination: refused"));
    world.link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
    world.check(Health::Off, "");
}

#[test]
fn an_answer_without_health_from_an_older_node_is_judged_by_state_and_lag() {
    let answer = |state: &str, lag_ms: Value, error: Value| {
        let link =
            json!({"state": "ACTIVE", "error": "NO_ERROR", "error_message": null, "source_available": true});
        let row =
            json!({"partition": 1, "state": state, "lag_ms": lag_ms, "error": error, "error_message": "why"});
        let key = World::new().link.key(&"orders".into());
        let answer = json!({"links": [["id", link]], "mirrors": [[key, {"partitions": [row]}]]});
        serde_json::from_value::<Answer>(answer).expect("an answer")
    };
    let mut world = World::new();
    for (answer, health, words) in [
        (answer("RUNNING", json!(20), Value::Null), Health::Ok, ""),
        (answer("RUNNING", json!(60_000), Value::Null), Health::Unknown, "node b runs a version"),
        (answer("RUNNING", Value::Null, Value::Null), Health::Unknown, "node b runs a version"),
        (answer("PARKED", Value::Null, json!("UNKNOWN")), Health::Parked, "UNKNOWN: why"),
    ] {
        world.answers.insert(2, answer);
        world.check(health, words);
    }
    let question: Question =
        serde_json::from_value(json!({"links": [], "mirrors": [], "trust": false})).expect("a question");
    assert!(!question.brief, "an older node needs every row");
}
