//! Tests that no value from a broker or a user reaches an assertion or an overflow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::NodeId;
use kafka::api::fetch::TopicPartition;
use kafka::api::users::Quotas;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::accounts::Principal;
use super::configured_quota::of_whole_user;
use super::log_growth::{LogGrowth, SizeUnit};
use super::shares::Shares;
use super::{End, Fetched, GovernorState, Lane, Load, LoginId, Moment, OtherEnd, Priority, WAIT_MAX};
use crate::support::fixture::{self, HERE};

const LANE: Lane = Lane { login: LoginId(0), broker: 1 };

#[derive(Clone, Copy, Debug)]
enum Event {
    Quota(f64),
    Poll { client_log_bytes: i64, mirror_log_bytes: i64, capacity: Option<u64> },
    Probe(Duration),
    Produce { bytes: usize, latency: Duration, throttle: Duration },
    Markers { bytes: usize, latency: Duration },
    Fetch { bytes: usize, grown_offsets: i64, latency: Duration, throttle: Duration },
}

fn quota() -> impl Strategy<Value = f64> {
    let edges = [0.0, -1.0, 1e-300, 0.5, 1.0, 1e6, i64::MAX as f64, 1e300, f64::MAX, f64::INFINITY, f64::NAN];
    prop_oneof![4 => select(edges.to_vec()), 1 => any::<u64>().prop_map(f64::from_bits)]
}

/// The longest time is the largest `throttle_time_ms`.
fn time() -> impl Strategy<Value = Duration> {
    select(vec![0, 0, 1, 1, 30, 500, 20_000, i32::MAX as u64]).prop_map(Duration::from_millis)
}

/// The largest size is that of a frame.
fn bytes() -> impl Strategy<Value = usize> {
    select(vec![0, 1, 16_000, 1_000_000, i32::MAX as usize])
}

fn event() -> impl Strategy<Value = Event> {
    let size = || select(vec![i64::MIN, -1, 0, 1, 1_000_000, i64::MAX]);
    let capacity = select(vec![None, Some(0), Some(1), Some(1_000_000), Some(u64::MAX)]);
    prop_oneof![
        quota().prop_map(Event::Quota),
        (size(), size(), capacity).prop_map(|(client_log_bytes, mirror_log_bytes, capacity)| {
            Event::Poll { client_log_bytes, mirror_log_bytes, capacity }
        }),
        time().prop_map(Event::Probe),
        (bytes(), time(), time()).prop_map(|(bytes, latency, throttle)| Event::Produce {
            bytes,
            latency,
            throttle
        }),
        (bytes(), time()).prop_map(|(bytes, latency)| Event::Markers { bytes, latency }),
        (bytes(), select(vec![0, 1, i64::MAX]), time(), time()).prop_map(
            |(bytes, grown_offsets, latency, throttle)| {
                Event::Fetch { bytes, grown_offsets, latency, throttle }
            }
        ),
    ]
}

struct Node {
    state: GovernorState,
    growth: LogGrowth,
    shares: Shares,
}

impl Node {
    /// The node has one of the fleet's `partitions`.
    fn new(end: End, partitions: usize) -> Self {
        let mut owned = vec![fixture::owned_by(NodeId(9), false); partitions];
        owned[0] = fixture::owned_by(HERE, false);
        let shares =
            Shares::by_partitions([&fixture::link(&[("mirror", owned)])].into_iter(), HERE, |_, _| None);
        Self { state: GovernorState::new(end), growth: LogGrowth::new(end), shares }
    }

    fn handle(&mut self, now: Moment, event: Event) {
        let state = &mut self.state;
        match event {
            Event::Quota(value) => {
                let user = [("user".to_owned(), Some("mirror".to_owned()))].into();
                let quotas = Quotas::from([(user, [("rate".to_owned(), value)].into())]);
                let quota = of_whole_user(&quotas, "rate", "mirror", "lockstep");
                state.accounts.identify(LANE.login, Principal::User("mirror".into()), quota);
            }
            Event::Poll { client_log_bytes, mirror_log_bytes, capacity } => {
                let at = |topic: &str| TopicPartition { topic: topic.into(), partition: 0 };
                let sizes =
                    BTreeMap::from([(at("orders"), client_log_bytes), (at("mirror"), mirror_log_bytes)]);
                let replicas = sizes.keys().map(|partition| (partition.clone(), vec![LANE.broker])).collect();
                let mirrors = BTreeSet::from(["mirror".into()]);
                let writes = self.growth.record(now.uptime, SizeUnit::Bytes, sizes, &replicas, &mirrors);
                let all = state
                    .accounts
                    .principals()
                    .values()
                    .map(|one| (one.clone(), self.shares.clone()))
                    .collect();
                state.record_poll(now.uptime, writes.as_ref(), self.shares.clone(), all, capacity);
            }
            Event::Probe(latency) => state.record_probe(now.uptime, LANE, latency),
            Event::Produce { bytes, latency, throttle } => {
                let load = Load::new(bytes, 1, state.request_bytes_max(now, LANE));
                state.on_produce_sent(now, LANE, load, latency);
                state.on_produce_response(now, LANE, load, latency, throttle);
            }
            Event::Markers { bytes, latency } => {
                state.on_markers_sent(now, LANE, bytes);
                state.on_markers_response(now, LANE, bytes, latency);
            }
            Event::Fetch { bytes, grown_offsets, latency, throttle } => {
                let fetched = Fetched {
                    load: Load::new(bytes, 1, state.bytes_max(now, LANE, 1)),
                    backlog_bytes: bytes,
                    grown_bytes: grown_offsets as f64 * bytes as f64,
                    first_byte: latency / 2,
                    latency,
                    round_trip: Duration::ZERO,
                    was_limited: state.on_fetch_sent(now, LANE),
                };
                state.on_throttle(now, LANE, throttle);
                state.on_fetched(now, LANE, &fetched, 1);
                let growth_bytes_per_second =
                    state.report(now).map_or(0.0, |end| end.growth_bytes_per_second);
                state.record_other_end(
                    now,
                    OtherEnd { client_bytes_per_second: None, growth_bytes_per_second },
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(11), ..ProptestConfig::default() })]

    #[test]
    fn no_value_of_a_broker_or_a_user_makes_the_governor_panic(
        end in select(vec![End::Source, End::Destination]),
        partitions in select(vec![1, 3, 10_000]),
        events in prop::collection::vec((time(), event()), 1..120),
    ) {
        let mut node = Node::new(end, partitions);
        let mut now = Moment { uptime: Duration::ZERO, wall_ms: 0 };
        for (elapsed, event) in events {
            now = Moment { uptime: now.uptime + elapsed, wall_ms: now.wall_ms + elapsed.as_millis() as i64 };
            node.handle(now, event);
            node.state.view(now, LANE.login);
            prop_assert!(node.state.wait(now, LANE, 0, Priority::Backlog) <= Some(WAIT_MAX));
        }
    }
}
