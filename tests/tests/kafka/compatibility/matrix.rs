//! Tests that every kind of record is mirrored unchanged between each pair of Kafka versions.
//!
//! In a normal run, the seed selects one pair for each test. `LOCKSTEP_TEST_ALL_CELLS=1` runs all pairs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{Batching, add_partitions, own_topic_configs, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::shapes::{self, Census, write_every_shape};
use tests::load::{Load, LoadConfig, create_topic, every_profile};
use tests::lockstep::mirror::{create_mirror, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::{self, Scenario};
use tests::verify::settled::{check_active, compare_topics, wait_no_lag};

const TOPIC: &str = "orders";
const LINK: &str = "east-west";
const WEST: &str = "west";
/// The rate of the ordinary load that surrounds the edge-case records.
const RECORDS_PER_SECOND: u32 = 500;
/// Three destination brokers keep three copies of each record.
const VERSION_PAIRS: [VersionPair; 4] = [
    VersionPair { source: "3.9.1", destination: "3.9.1", destination_brokers: 1 },
    VersionPair { source: "3.9.1", destination: "4.4.0", destination_brokers: 3 },
    VersionPair { source: "4.4.0", destination: "3.9.1", destination_brokers: 3 },
    VersionPair { source: "4.4.0", destination: "4.4.0", destination_brokers: 1 },
];
/// The mirror copies about 250 MB in tens of thousands of batches, some of them one at a time.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(180);

const LIMIT: &str = "max.message.bytes";
const LOWERED: &str = "50000";
/// A change at the source needs one round.
const QUIET_ROUNDS: u32 = 2;

#[derive(Clone, Copy, Debug)]
struct VersionPair {
    source: &'static str,
    destination: &'static str,
    destination_brokers: u16,
}

/// The level at which the source's batch size limit is raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitScope {
    Topic,
    Brokers,
}

#[test]
fn sixteen_partitions_of_every_shape_are_mirrored_exactly_while_they_grow() {
    for cell in version_pairs(0) {
        run("matrix-16", cell, LimitScope::Topic, 16, 2);
    }
}

#[test]
fn one_partition_of_every_shape_is_mirrored_exactly() {
    for cell in version_pairs(1) {
        run("matrix-1", cell, LimitScope::Brokers, 1, 0);
    }
}

/// A topic can hold batches above its lowered size limit. The mirror topic gets the lower limit only when it stops.
#[test]
fn records_above_a_lowered_size_limit_are_mirrored() {
    for cell in version_pairs(2) {
        Scenario::share(&format!("too-large-{}-{}", cell.source, cell.destination), |scenario| {
            let (east, west) = start_clusters(scenario, VersionPair { destination_brokers: 1, ..cell }, &[])?;
            let bytes_max = shapes::batch_bytes_max();
            let configs = shapes::TOPIC_CONFIGS.into_iter().chain([(LIMIT, &*bytes_max)]);
            create_topic(&east.bootstrap(), TOPIC, 2, &configs.collect::<Vec<_>>())?;
            write_every_shape(&east.bootstrap(), TOPIC, 0..1, scenario.seed())?;
            write_records(&east.bootstrap(), TOPIC, 1, 100, Batching::Large)?;
            set_topic_config(&east.bootstrap(), TOPIC, LIMIT, LOWERED)?;

            let mut node = Node::bootstrap("node-1", scenario.directory())?;
            create_mirror(&node, &east, &west, LINK, TOPIC)?;
            wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
            Census::take(&east.bootstrap(), TOPIC)?.check_every_shape()?;
            compare_topics(&east, &west, TOPIC)?;
            wait_no_lag(&node, WEST, LINK, TOPIC)?;
            check_active(&node, WEST, LINK, TOPIC)?;

            let limit = || own_topic_configs(&west.bootstrap(), TOPIC)?.remove(LIMIT).context("no limit");
            wait_rounds(&node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
            ensure!(limit()?.parse::<u32>()? > LOWERED.parse()?, "lowered while it is mirrored");
            node.cli(&["mirror", "promote", TOPIC, "--link", LINK, "--yes", "--wait"])?;
            ensure!(limit()? == LOWERED, "the source's is {LOWERED}, the mirror's {}", limit()?);
            node.sigterm()
        });
    }
}

/// Returns a different version pair for each test of a run, or all pairs in a long run.
fn version_pairs(test: usize) -> Vec<VersionPair> {
    if scenario::all_variants() {
        return VERSION_PAIRS.to_vec();
    }
    let seed = scenario::seed().expect("a seed");
    vec![VERSION_PAIRS[(seed as usize + test) % VERSION_PAIRS.len()]]
}

/// Tests one version pair. If there are several partitions, the last stays empty, even after `added` partitions are
/// added.
fn run(name: &str, cell: VersionPair, limit: LimitScope, partitions: i32, added: i32) {
    Scenario::share(&format!("{name}-{}-{}", cell.source, cell.destination), |scenario| {
        eprintln!("{cell:?}, {limit:?}");
        let bytes_max = shapes::batch_bytes_max();
        let (of_topic, of_brokers) = match limit {
            LimitScope::Topic => (Some(("max.message.bytes", &*bytes_max)), None),
            LimitScope::Brokers => (None, Some(("message.max.bytes", &*bytes_max))),
        };
        let (east, west) = start_clusters(scenario, cell, of_brokers.as_slice())?;
        let configs: Vec<(&str, &str)> = shapes::TOPIC_CONFIGS.into_iter().chain(of_topic).collect();
        create_topic(&east.bootstrap(), TOPIC, partitions, &configs)?;
        scenario.note("clusters up");
        let filled = |partitions: i32| 0..(partitions - 1).max(1);

        let write = |partitions, turn| {
            write_every_shape(
                &east.bootstrap(),
                TOPIC,
                filled(partitions),
                scenario.seed().wrapping_add(turn),
            )
        };
        let mut written = write(partitions, 0).context("before the mirror")?;
        scenario.note(&format!("{written} records written"));
        let load = start_load(scenario, &east, filled(partitions).end)?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        if added > 0 {
            add_partitions(&east.bootstrap(), TOPIC, (partitions + added) as usize)?;
        }
        written += write(partitions + added, 1).context("while mirroring")?;
        written += load.stop()?.total();

        scenario.note(&format!("{written} records written"));
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        scenario.note("caught up");
        let census = Census::take(&east.bootstrap(), TOPIC)?;
        census.check_every_shape()?;
        let empty = u32::from(partitions > 1);
        ensure!(census.empty_partitions == empty, "{} empty partitions", census.empty_partitions);
        scenario.note("every record counted");
        let records = compare_topics(&east, &west, TOPIC)?;
        ensure!(records == written, "{records} at both ends, {written} acknowledged");
        wait_no_lag(&node, WEST, LINK, TOPIC)?;
        check_active(&node, WEST, LINK, TOPIC)?;
        node.sigterm()
    });
}

fn start_clusters(
    scenario: &Scenario,
    cell: VersionPair,
    source_properties: &[(&str, &str)],
) -> Result<(KafkaCluster, KafkaCluster)> {
    let mut east = KafkaConfig::single("east", scenario.directory());
    east.version = cell.source.to_owned();
    for (key, value) in source_properties {
        east = east.property(key, value);
    }
    let mut west = KafkaConfig::single(WEST, scenario.directory());
    west.version = cell.destination.to_owned();
    west.brokers = cell.destination_brokers;
    Ok((KafkaCluster::start(east)?, KafkaCluster::start(west)?))
}

fn start_load(scenario: &Scenario, east: &KafkaCluster, partitions: i32) -> Result<Load> {
    Load::start(&LoadConfig {
        bootstrap: east.bootstrap(),
        topic: TOPIC.to_owned(),
        partitions,
        profiles: every_profile(),
        records_per_second: RECORDS_PER_SECOND,
        seed: scenario.seed(),
        age: Duration::ZERO,
    })
}
