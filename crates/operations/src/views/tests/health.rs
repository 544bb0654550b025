//! Tests that derive health from a catalog and from the nodes' status responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_model::states::Health;
use assessment::health::{crowded_out_at, of_link, of_mirror, of_view};
use assessment::protection::Facts;
use assessment::snapshot::{FleetSnapshot, LinkEnd, ObservedLink, ObservedMirror, StatusResponse};
use catalog::model::{EarlyDeletion, MirrorPartition};
use catalog::{Catalog, Failure, Link, MirrorError, MirrorTopic, Node, NodeId, NodeState};
use data_path::status::flow::ThrottleReason;
use data_path::status::registry::{PartitionView, THROTTLED};
use data_path::support::fixture::owned_by;

use super::{east_west, orders, running};
use crate::views;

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
        (|_| {}, Health::Stalled, "with lag 5: the source responds to its fetches without"),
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
            |v| (v.progress.write_throttle, v.outstanding_bytes) = (Some(ThrottleReason::Cap), 9),
            Health::Waiting,
            "throughput.max",
        ),
        // The cap holds back other partitions of the link. This one has nothing to write.
        (
            |v| v.progress.write_throttle = Some(ThrottleReason::Cap),
            Health::Stalled,
            "without the next record",
        ),
    ];
    for (change, health, expected_text) in cases {
        assert_eq!(of_view(&behind(59_999, change)).health, Health::Ok, "{expected_text}");
        let found = of_view(&behind(60_000, change));
        assert!(
            found.health == health && found.reason.as_ref().is_some_and(|r| r.contains(expected_text)),
            "{expected_text}: {found:?}"
        );
    }
}

#[test]
fn only_a_lag_that_grows_while_the_mirror_yields_blames_the_clients() {
    for (growth, limit, expected) in [
        (Some(9), ThrottleReason::Clients, Some(LinkEnd::Destination)),
        (Some(9), ThrottleReason::SourceClients, Some(LinkEnd::Source)),
        (Some(9), ThrottleReason::Cap, None),
        (None, ThrottleReason::Clients, None),
    ] {
        let mut view = behind(0, |view| view.lag_ms = Some(90_000));
        view.progress.trend.growth_per_minute = growth;
        view.progress.write_throttle = Some(limit);
        assert_eq!(crowded_out_at(&view), expected, "{growth:?}, {limit:?}");
    }
}

#[test]
fn slowness_is_named_early_and_a_lasting_fault_is_a_stall() {
    let slow = |v: &mut PartitionView| v.progress.slowness = Some("slow".into());
    let health = [9_999, 10_000, 90_000].map(|idle_ms| of_view(&behind(idle_ms, slow)).health);
    assert_eq!(health, [Health::Ok, Health::Waiting, Health::Waiting]);
    let mut failing = behind(60_000, slow);
    failing.progress.fault = Some("timed out".into());
    let found = of_view(&failing);
    assert!(found.health == Health::Stalled && found.reason.is_some_and(|r| r.ends_with("(timed out)")));
}

#[test]
fn a_partition_that_catches_up_is_ok_and_names_a_limit_that_slows_it() {
    assert_eq!(of_view(&behind(0, |v| v.lag_ms = Some(900_000))).health, Health::Ok);
    let capped = behind(0, |v| {
        v.lag_ms = Some(900_000);
        v.outstanding_bytes = 9;
        v.progress.write_throttle = Some(ThrottleReason::Cap);
    });
    assert_eq!(of_view(&capped).health, Health::Waiting);
}

/// Nodes a, b and c, and a link whose topic `orders` has partition 0 on a and partition 1 on b.
struct TestFleet {
    catalog: Catalog,
    link: Link,
    responses: BTreeMap<u64, StatusResponse>,
}

impl TestFleet {
    fn new() -> Self {
        let on = |node| owned_by(NodeId(node), false);
        let mirror = orders(vec![on(1), on(2)]);
        let link = Link { mirrors: [("orders".into(), Arc::new(mirror))].into(), ..east_west() };
        let mut fleet = Self { catalog: Catalog::default(), link, responses: BTreeMap::new() };
        for (id, name) in [(1, "a"), (2, "b"), (3, "c")] {
            fleet.catalog.nodes.insert(
                NodeId(id),
                Node { name: name.into(), level: catalog::fleet::LEVEL, ..Node::default() },
            );
            fleet.set_link_state(id, "ACTIVE", None);
        }
        fleet.set_partition(1, running(0));
        fleet.set_partition(2, running(1));
        fleet
    }

    fn set_link_state(&mut self, node: u64, state: &str, error: Option<&str>) {
        let source_available = !error.is_some_and(|error| error.starts_with("source"));
        let error_message = error.map(Into::into);
        let view =
            ObservedLink { state: state.into(), error_message, source_available, ..ObservedLink::default() };
        self.responses.entry(node).or_default().links = vec![(self.link.id.clone(), view)];
    }

    fn set_partition(&mut self, node: u64, view: PartitionView) {
        self.set_mirror(
            node,
            ObservedMirror { partitions: vec![views::observed(view)], ..ObservedMirror::default() },
        );
    }

    fn set_mirror(&mut self, node: u64, mirror: ObservedMirror) {
        self.responses.entry(node).or_default().mirrors = vec![(self.link.key(&"orders".into()), mirror)];
    }

    fn mirror(&mut self) -> &mut MirrorTopic {
        Arc::make_mut(self.link.mirrors.get_mut("orders").expect("the mirror"))
    }

    fn snapshot(&self, order: [u64; 3]) -> FleetSnapshot {
        let mut snapshot = FleetSnapshot::default();
        for node in order {
            match self.responses.get(&node) {
                Some(response) => snapshot.add(NodeId(node), None, response.clone()),
                None => drop(snapshot.unresponsive.insert(NodeId(node), "timed out".into())),
            }
        }
        snapshot
    }

    /// Checks the health of the topic and the link for several orders of the responses. Returns
    /// `mirror_status` and `link_state`.
    #[track_caller]
    fn check(&self, health: Health, expected_text: &str) -> [String; 2] {
        let catalog = &self.catalog;
        let link = &self.link;
        let mirror = &self.link.mirrors["orders"];
        let results = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|order| {
            let snapshot = self.snapshot(order);
            let report = Facts { catalog, link, snapshot: &snapshot }.report();
            let both = [of_mirror(&report, mirror).topic, of_link(catalog, link, &snapshot).link];
            for one in &both {
                assert!(
                    one.health == health && one.reason.as_deref().unwrap_or("").contains(expected_text),
                    "{one:?}"
                );
            }
            let state = views::link(catalog, link, &snapshot, false).body.link_state;
            (both, [views::status(link, &snapshot, mirror).to_string(), state.to_string()])
        });
        assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
        results[0].1.clone()
    }
}

#[test]
fn the_most_urgent_partition_decides_for_topic_and_link() {
    let mut fleet = TestFleet::new();
    fleet.check(Health::Ok, "");
    fleet.set_partition(1, behind(60_000, |_| {}));
    fleet.check(Health::Stalled, "partition 0: no progress since 1970-01-01T00:00:01.000Z");
    fleet.set_partition(2, parked(1));
    assert_eq!(fleet.check(Health::Parked, "partition 1: AUTHORIZATION_ERROR: grant WRITE"), ["ACTIVE"; 2]);
    fleet.set_partition(1, parked(0));
    fleet.check(Health::Parked, "partition 0 (and 1 more)");
    let failure =
        Failure { error: MirrorError::ForeignWrite, offset: 7, message: "not ours".into(), at_ms: 0 };
    fleet.mirror().partitions[1].failure = Some(failure);
    fleet.check(Health::Failed, "partition 1: FOREIGN_WRITE at offset 7");
}

#[test]
fn an_early_deletion_degrades_the_mirror() {
    let mut fleet = TestFleet::new();
    fleet.mirror().partitions[1].deleted_early = Some(EarlyDeletion { from: 2, to: 9 });
    fleet.check(Health::Degraded, "partition 1 has deleted offsets 2 to 8");
}

#[test]
fn a_node_without_a_secret_is_named_and_counts_as_an_outage_only_where_it_owns_partitions() {
    let mut fleet = TestFleet::new();
    fleet.set_link_state(3, "UNAVAILABLE", Some("source: no secret"));
    assert_eq!(fleet.check(Health::Degraded, "node c cannot use the link: source: no secret"), ["ACTIVE"; 2]);
    fleet.set_link_state(2, "UNAVAILABLE", Some("source: no secret"));
    assert_eq!(
        fleet.check(Health::SourceUnavailable, "node b cannot"),
        ["SOURCE_UNAVAILABLE", "UNAVAILABLE"]
    );
}

#[test]
fn a_destination_outage_shows_also_beside_a_source_outage() {
    let mut fleet = TestFleet::new();
    (1..=3).for_each(|node| fleet.set_link_state(node, "UNAVAILABLE", Some("destination: refused")));
    fleet.set_partition(1, parked(0));
    assert_eq!(
        fleet.check(Health::DestinationUnavailable, "destination: refused"),
        ["ACTIVE", "UNAVAILABLE"]
    );
    fleet.set_link_state(1, "UNAVAILABLE", Some("source: timed out"));
    fleet.responses.get_mut(&1).expect("a response").links[0].1.destination_error = Some("refused".into());
    fleet.check(Health::DestinationUnavailable, "source: timed out; destination: refused");
}

#[test]
fn only_the_owner_can_report_a_partition_as_healthy() {
    let mut fleet = TestFleet::new();
    fleet.set_mirror(2, ObservedMirror { healthy: vec![1], ..ObservedMirror::default() });
    fleet.check(Health::Ok, "");
    fleet.set_mirror(3, ObservedMirror { healthy: vec![1], ..ObservedMirror::default() });
    fleet.set_mirror(2, ObservedMirror::default());
    fleet.check(Health::Waiting, "node b has not started it yet");
    fleet.responses.insert(2, StatusResponse { is_starting: true, ..StatusResponse::default() });
    fleet.check(Health::Undetermined, "node b is starting");
    fleet.catalog.nodes.get_mut(&NodeId(3)).expect("a member").level = 20;
    fleet.check(Health::Undetermined, "does not run mirrors yet: node 'c' last ran");
    fleet.responses.remove(&2);
    fleet.check(Health::Undetermined, "partition 1: node b does not respond: timed out");
}

#[test]
fn a_partition_without_an_owner_is_stalled_when_no_node_can_take_it() {
    let mut fleet = TestFleet::new();
    fleet.mirror().partitions[0].assignment = None;
    fleet.check(Health::Waiting, "no node is assigned yet");
    fleet.catalog.nodes.values_mut().for_each(|node| node.state = NodeState::Draining);
    fleet.check(Health::Stalled, "no node can take it");
}

#[test]
fn a_paused_link_is_off_whatever_its_clusters_do() {
    let mut fleet = TestFleet::new();
    fleet.set_link_state(1, "UNAVAILABLE", Some("destination: refused"));
    fleet.link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
    fleet.check(Health::Off, "");
}

#[test]
fn a_growing_lag_and_a_stuck_cleaner_degrade_a_partition() {
    let growing = |lag_ms, idle_ms| {
        of_view(&behind(idle_ms, |v| {
            (v.lag_ms, v.progress.trend.growth_per_minute) = (Some(lag_ms), Some(70))
        }))
    };
    assert_eq!(
        [growing(59_000, 0), growing(60_000, 0), growing(60_000, 60_000)].map(|found| found.health),
        [Health::Ok, Health::Degraded, Health::Stalled]
    );
    assert!(growing(60_000, 0).reason.unwrap().contains("70 offsets a minute"));
    let stuck = of_view(&behind(0, |v| v.progress.stuck_cleaner = Some("no cleaner".into())));
    assert_eq!((stuck.health, stuck.reason.as_deref()), (Health::Degraded, Some("no cleaner")));
}

#[test]
fn an_expired_range_names_the_way_to_skip_it_until_it_is_filled() {
    let link = TestFleet::new().link;
    let lost = Some(catalog::LostOffsets { count: 900, last: 999, at_ms: 0 });
    let partition = MirrorPartition { lost, ..MirrorPartition::default() };
    let advice_at = |end| {
        let mut row = views::observed(behind(0, |_| {}));
        row.mirror_end_offset = Some(end);
        assessment::health::slow_fill::advice(&link, &link.mirrors["orders"], &partition, &row)
    };
    for part in ["600 of these offsets expired", "link prepare", "gap.fill=record"] {
        assert!(advice_at(400).contains(part), "{part}");
    }
    assert!(!advice_at(1_000).contains("--delete-topic"));
}

#[test]
fn a_long_fill_names_its_duration_and_a_quicker_method() {
    use catalog::FirstCopy;
    let row = |seconds| views::observed(behind(0, |v| v.progress.trend.fill_seconds = Some(seconds)));
    assert_eq!([600, 601].map(|seconds| row(seconds).health), [Health::Ok, Health::Waiting]);
    assert!(row(4_000).health_reason.unwrap().contains("about 1h 6m more"));
    for (method, policy, first_copy, expected) in [
        ("auto", "compact", None, "--config gap.fill=first-copy'"),
        ("first-copy", "compact", None, "--config gap.fill=cleaner'"),
        ("first-copy", "compact", Some(FirstCopy::Markers("why".into())), "because why"),
        ("first-copy", "compact", Some(FirstCopy::Fillers), "quickest"),
        ("cleaner", "compact", None, "quickest"),
        ("cleaner", "delete", None, "--config gap.fill=record'"),
    ] {
        let mut link = TestFleet::new().link;
        link.configs.insert("gap.fill".into(), method.into());
        let mut mirror = (*link.mirrors["orders"]).clone();
        mirror.configs.insert("cleanup.policy".into(), policy.into());
        let partition = MirrorPartition { first_copy, ..MirrorPartition::default() };
        let advice = assessment::health::slow_fill::advice(&link, &mirror, &partition, &row(4_000));
        assert!(advice.contains(expected), "{advice}");
    }
}
