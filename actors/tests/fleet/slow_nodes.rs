//! Tests which partitions move when nodes or brokers have too little bandwidth.
//!
//! Each cluster has two brokers. Three nodes therefore share both, while each of two nodes has its own.

use std::sync::Arc;
use std::time::Duration;

use broker::{Caller, Fault};
use catalog::{Action, NodeId};
use kafka::client::{Dial, DialFuture};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use runtime::stream::BoxedStream;
use test_client::Bandwidth;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::{Instant, sleep};

use crate::SECOND;
use crate::clusters::{Clusters, append, mirror};
use crate::world::{TestFleet, node};

/// The bytes per second of a busy partition. Only the tests' limits move such a small load.
const RATE: u32 = 80_000;
const BATCHES_PER_SECOND: u32 = 4;
const RELIEF_TIME: Duration = Duration::from_secs(30);

struct LimitedDial {
    inner: Arc<dyn Dial>,
    /// The start of the addresses to which the limit applies.
    prefix: &'static str,
    bandwidth: Bandwidth,
}

impl Dial for LimitedDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let stream = self.inner.dial(address.clone());
        if !address.starts_with(self.prefix) {
            return stream;
        }
        let bandwidth = self.bandwidth.clone();
        Box::pin(async move { Ok(Box::new(bandwidth.limit(stream.await?)) as BoxedStream) })
    }
}

struct LimitedFleet {
    world: TestFleet,
    nodes: Vec<Bandwidth>,
    first_source: Bandwidth,
    first_destination: Bandwidth,
}

impl LimitedFleet {
    /// Each node owns four partitions.
    async fn start(nodes: u32) -> Self {
        let fleet = Self {
            world: TestFleet::without_engines(nodes.into(), Clusters::new(4 * nodes, Duration::ZERO)),
            nodes: (0..nodes).map(|_| Bandwidth::default()).collect(),
            first_source: Bandwidth::default(),
            first_destination: Bandwidth::default(),
        };
        for (id, own) in (1..).zip(&fleet.nodes) {
            let mut dial = fleet.world.dial();
            for (prefix, bandwidth) in
                [("east:9091", &fleet.first_source), ("west:9091", &fleet.first_destination), ("", own)]
            {
                dial = Arc::new(LimitedDial { inner: dial, prefix, bandwidth: bandwidth.clone() });
            }
            fleet.world.run_node(id, dial).await;
        }
        fleet
    }

    async fn under_even_load(nodes: u32) -> Self {
        let fleet = Self::start(nodes).await;
        (0..fleet.world.partitions).for_each(|partition| fleet.produce(partition, RATE));
        sleep(20 * SECOND).await;
        fleet
    }

    fn produce(&self, partition: u32, bytes_per_second: u32) {
        let clusters = self.world.clusters.clone();
        tokio::spawn(async move {
            loop {
                write(&clusters, partition, bytes_per_second / BATCHES_PER_SECOND);
                sleep(SECOND / BATCHES_PER_SECOND).await;
            }
        });
    }

    fn owned(&self, id: u64) -> usize {
        self.world.consensus.catalog().owned_by(node(id))
    }

    fn moves(&self) -> u64 {
        (0..self.world.partitions).map(|partition| self.world.assignment(partition).epoch - 1).sum()
    }

    fn slow_nodes(&self) -> Vec<NodeId> {
        let engines = (1..=self.nodes.len() as u64).map(|id| self.world.consensus.engine(node(id)));
        engines.flat_map(|engine| engine.status_registry().slow_nodes().into_keys()).collect()
    }

    /// Returns true if no partition is more than two seconds behind.
    fn keeps_up(&self) -> bool {
        let mut ends = (0..self.world.partitions).map(|partition| self.world.ends(partition));
        ends.all(|(source, mirror)| source - mirror <= i64::from(2 * BATCHES_PER_SECOND))
    }

    async fn until(&self, what: &str, within: Duration, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(began.elapsed() < within, "not within {within:?}, after {} moves: {what}", self.moves());
            sleep(SECOND / 2).await;
        }
        println!("{what}: {:?}", began.elapsed());
    }

    async fn assert_no_remedy(&self, moves_max: u64) {
        for second in 0..100 {
            sleep(SECOND).await;
            assert_eq!(self.slow_nodes(), [], "after {second} s");
            assert!(self.moves() <= moves_max, "{} moves after {second} s", self.moves());
        }
        assert!(!self.keeps_up(), "the limit had no effect");
    }
}

fn write(clusters: &Clusters, partition: u32, bytes: u32) {
    let now_ms = clusters.clocks().wall.now_ms();
    let batch = batch::write(&[Record::new(now_ms, vec![0; bytes as usize])], BatchIdentity::NONE);
    append(&clusters.east, partition, &batch, now_ms);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_slow_node_gives_up_its_partitions_and_its_link() {
    let fleet = LimitedFleet::under_even_load(3).await;
    fleet.nodes[0].set(Some(RATE / 4));
    fleet.until("the node is relieved", RELIEF_TIME, || fleet.owned(1) == 0).await;
    assert_eq!(fleet.slow_nodes(), [node(1)]);
    let manager = || fleet.world.consensus.catalog().links[&mirror().link].manager.named();
    fleet.until("the others keep up", RELIEF_TIME, || fleet.keeps_up() && manager() != Some(node(1))).await;
    assert_eq!(fleet.moves(), 4);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_limit_outlasts_its_coordinator_and_is_lifted_in_steps() {
    let fleet = LimitedFleet::under_even_load(3).await;
    fleet.nodes[2].set(Some(RATE / 4));
    fleet.until("the node is relieved", RELIEF_TIME, || fleet.owned(3) == 0).await;
    sleep(5 * SECOND).await;
    fleet.world.consensus.set_leader(Some(node(2)));
    fleet.nodes[2].set(None);
    sleep(50 * SECOND).await;
    assert_eq!((fleet.moves(), fleet.slow_nodes()), (4, vec![node(3)]));
    for count in 1..=3 {
        fleet.until("one more partition has returned", 30 * SECOND, || fleet.owned(3) == count).await;
        sleep(10 * SECOND).await;
        assert_eq!(fleet.owned(3), count);
    }
    fleet.until("the limit is lifted", 60 * SECOND, || fleet.slow_nodes().is_empty()).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_node_that_is_a_little_too_slow_keeps_what_it_can_copy() {
    let fleet = LimitedFleet::under_even_load(3).await;
    fleet.nodes[1].set(Some(3 * RATE));
    fleet.until("the node is relieved", RELIEF_TIME, || fleet.owned(2) < 4).await;
    fleet.until("all keep up", 50 * SECOND, || fleet.keeps_up()).await;
    assert!(fleet.owned(2) > 0);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_probe_finds_a_slow_node_whose_brokers_no_other_node_uses() {
    let fleet = LimitedFleet::under_even_load(2).await;
    fleet.nodes[1].set(Some(RATE / 4));
    fleet.until("the node is relieved", 2 * RELIEF_TIME, || fleet.owned(2) == 0).await;
    assert_eq!(fleet.slow_nodes(), [node(2)]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_slow_node_hands_its_part_of_a_backlog_over() {
    let fleet = LimitedFleet::start(3).await;
    for (bandwidth, rate) in fleet.nodes.iter().zip([5 * RATE, 5 * RATE, RATE / 4]) {
        bandwidth.set(Some(rate));
    }
    (0..4_800).for_each(|batch| write(&fleet.world, batch % 12, RATE / BATCHES_PER_SECOND));
    fleet.until("the node is relieved", 75 * SECOND, || fleet.owned(3) == 0).await;
    assert_eq!((fleet.moves(), fleet.slow_nodes()), (4, vec![node(3)]));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_saturated_node_shares_with_an_idle_one() {
    let fleet = LimitedFleet::start(4).await;
    fleet.nodes.iter().for_each(|bandwidth| bandwidth.set(Some(4 * RATE)));
    sleep(20 * SECOND).await;
    [0, 4, 1, 2].into_iter().for_each(|partition| fleet.produce(partition, 3 * RATE));
    fleet
        .until("the idle node shares", RELIEF_TIME, || {
            [0, 4].iter().any(|busy| fleet.world.owner(*busy) == node(4))
        })
        .await;
    fleet.until("all keep up", 90 * SECOND, || fleet.keeps_up()).await;
    assert_eq!(fleet.slow_nodes(), []);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_fleet_that_is_too_small_does_not_pass_its_surplus_around() {
    let fleet = LimitedFleet::start(3).await;
    fleet.nodes.iter().for_each(|bandwidth| bandwidth.set(Some(4 * RATE)));
    (0..4).for_each(|partition| fleet.produce(partition, 3 * RATE));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn nothing_moves_if_all_nodes_are_slow() {
    let fleet = LimitedFleet::under_even_load(3).await;
    (1..).zip(&fleet.nodes).for_each(|(id, bandwidth)| bandwidth.set(Some(RATE + id * RATE / 2)));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn nothing_moves_for_a_slow_source_broker() {
    let fleet = LimitedFleet::under_even_load(3).await;
    fleet.first_source.set(Some(2 * RATE));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn nothing_moves_for_a_slow_destination_broker() {
    let fleet = LimitedFleet::under_even_load(3).await;
    fleet.first_destination.set(Some(2 * RATE));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn only_the_probe_moves_for_a_slow_broker_that_one_node_uses() {
    let fleet = LimitedFleet::under_even_load(2).await;
    fleet.first_source.set(Some(RATE));
    fleet.assert_no_remedy(1).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn nothing_moves_for_a_quota() {
    let fleet = LimitedFleet::under_even_load(2).await;
    fleet.world.east.interceptors().add(|caller: &Caller, _: &FetchRequest| match caller.broker {
        1 => {
            Fault::Throttle(SECOND, Box::new(|response: FetchResponse| response.with_throttle_time_ms(1_000)))
        }
        _ => Fault::Pass,
    });
    sleep(2 * SECOND).await;
    fleet.first_source.set(Some(RATE));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn nothing_moves_for_the_cap_of_the_link() {
    let fleet = LimitedFleet::start(3).await;
    let configs = [("throughput.max.bytes.per.second".to_owned(), (6 * RATE).to_string())].into();
    fleet
        .world
        .consensus
        .apply(Action::AlterLinkConfigs { link: mirror().link, expected: [].into(), configs })
        .expect("accepted");
    [0, 3, 6, 9, 1].into_iter().for_each(|partition| fleet.produce(partition, RATE));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn nothing_moves_for_a_partition_that_is_too_fast_for_any_node() {
    let fleet = LimitedFleet::start(3).await;
    fleet.nodes.iter().for_each(|bandwidth| bandwidth.set(Some(4 * RATE)));
    (0..12).for_each(|partition| fleet.produce(partition, if partition == 0 { 8 * RATE } else { RATE / 4 }));
    fleet.assert_no_remedy(0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_node_that_is_alone_with_a_backlog_shares_it() {
    let fleet = LimitedFleet::start(2).await;
    fleet.nodes[1].set(Some(RATE / 2));
    (0..2_400).for_each(|batch| write(&fleet.world, batch % 8, RATE / BATCHES_PER_SECOND));
    fleet.until("most of the backlog has moved", 120 * SECOND, || fleet.owned(2) <= 1).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_node_that_cannot_even_start_a_returned_partition_gets_no_second_one() {
    let fleet = LimitedFleet::under_even_load(3).await;
    fleet.nodes[2].set(Some(RATE / 4));
    fleet.until("the node is relieved", RELIEF_TIME, || fleet.owned(3) == 0).await;
    fleet.nodes[2].set(Some(RATE / 50));
    fleet.until("the node is tried again", 90 * SECOND, || fleet.owned(3) == 1).await;
    fleet.until("the node is relieved again", RELIEF_TIME, || fleet.owned(3) == 0).await;
    assert_eq!(fleet.moves(), 6);
}
