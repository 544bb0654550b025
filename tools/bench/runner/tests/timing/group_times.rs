//! Measures how long it takes to sync the committed offsets of a thousand groups with default settings.
//! `cargo xtask bench groups` runs this and writes the report. The measured times never fail the test.

use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::kafka::client::{Batching, write_records};
use harness::kafka::cluster::{KafkaCluster, KafkaConfig};
use harness::kafka::groups::commit_offsets;
use harness::load::create_topic;
use harness::lockstep::mirror::{create_link, wait_caught_up};
use harness::lockstep::node::Node;
use harness::support::scenario::Scenario;
use harness::verify::wire::{self, Connection};

use crate::print_figure;

const TOPIC: &str = "orders";
const LINK: &str = "east-west";
const PARTITIONS: i32 = 4;
const RECORDS: u32 = 1_000;
const GROUPS: usize = 1_000;
const RUNS: i64 = 20;
const LIMIT: Duration = Duration::from_secs(60);
const EVERY_GROUP: &str = r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

#[test]
#[ignore = "a measurement of a minute"]
fn measure_offset_sync_delay() {
    Scenario::run("group-times", |scenario| {
        let start = |name: &str| KafkaCluster::start(KafkaConfig::single(name, scenario.directory()));
        let (east, west) = (start("east")?, start("west")?);
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        for partition in 0..PARTITIONS {
            write_records(&east.bootstrap(), TOPIC, partition, RECORDS, Batching::Large)?;
        }
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        for config in
            ["consumer.offset.sync.enable=true", &format!("consumer.offset.group.filters={EVERY_GROUP}")]
        {
            node.cli(&["link", "update", LINK, "--config", config])?;
        }
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
        // The first coordinator lookup creates `__consumer_offsets`, which must not be measured.
        for cluster in [&east, &west] {
            commit_offsets(&cluster.bootstrap(), "first", TOPIC, &[(0, 0)])?;
        }
        let mut ends = Connections { east: open(&east)?, west: open(&west)? };
        let names: Vec<String> = (0..GROUPS).map(|number| format!("group-{number}")).collect();
        ends.follow(&names, 0)?;
        for run in 1..=RUNS {
            print_figure("all", ends.follow(&names, run)?);
            // Each run commits at a different point of the sync interval.
            std::thread::sleep(Duration::from_millis(137 * run as u64 % 1_000));
            print_figure("one", ends.follow(&names[..1], 500 + run)?);
        }
        node.sigterm()
    });
}

struct Connections {
    east: Connection,
    west: Connection,
}

impl Connections {
    /// Commits `offset` for the groups, and returns the time from the last commit until the destination has them all.
    fn follow(&mut self, names: &[String], offset: i64) -> Result<Duration> {
        for group in names {
            wire::groups::commit(&mut self.east, group, TOPIC, PARTITIONS, offset)?;
        }
        let started_at = Instant::now();
        let mut behind: Vec<&String> = names.iter().collect();
        while !behind.is_empty() {
            ensure!(
                started_at.elapsed() < LIMIT,
                "{} groups aren't at {offset} after {LIMIT:?}",
                behind.len()
            );
            let mut still = Vec::new();
            for group in behind {
                let found = wire::groups::committed_offsets(&mut self.west, group, TOPIC, PARTITIONS)?;
                if found.values().any(|found| *found != offset) {
                    still.push(group);
                }
            }
            behind = still;
        }
        Ok(started_at.elapsed())
    }
}

fn open(cluster: &KafkaCluster) -> Result<Connection> {
    let bootstrap = cluster.bootstrap();
    let address = bootstrap.to_socket_addrs().context("an address")?.next().context("no address")?;
    Connection::open(address, LIMIT)
}
