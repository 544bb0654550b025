//! The common setup of the broker fault tests: a source with one broker, a destination with three, and a load
//! whose records have a given age.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::kafka::cluster::{KafkaCluster, KafkaConfig};
use crate::load::{Load, LoadConfig, PROFILES, create_topic};
use crate::lockstep::node::Node;
use crate::support::scenario::Scenario;

pub const TOPIC: &str = "orders";
pub const LINK: &str = "east-west";
pub const WEST: &str = "west";
pub const PARTITIONS: i32 = 8;
/// The Kafka versions of the two clusters.
pub const VERSIONS: [&str; 2] = ["3.9.1", "4.4.0"];
/// A rate that four brokers on two cores can sustain while they are being restarted.
const RECORDS_PER_SECOND: u32 = 600;

/// The age of the load's record timestamps, which determines whether the mirror is guarded.
#[derive(Clone, Copy, Debug)]
pub struct RecordAge {
    pub name: &'static str,
    age: Duration,
    pub guarded: bool,
    destination_properties: &'static [(&'static str, &'static str)],
}

impl RecordAge {
    pub fn age(&self) -> Duration {
        self.age
    }

    /// Returns the broker properties that the destination needs for this age.
    pub fn destination_properties(&self) -> &'static [(&'static str, &'static str)] {
        self.destination_properties
    }
}

/// Current timestamps. The destination keeps the mirror's producer state.
pub const FRESH: RecordAge =
    RecordAge { name: "fresh", age: Duration::ZERO, guarded: true, destination_properties: &[] };
/// Old timestamps. The destination expires the mirror's producer state almost immediately.
pub const OLD: RecordAge = RecordAge {
    name: "old",
    // Brokers keep a producer's state for a day after its newest record.
    age: Duration::from_secs(5 * 24 * 3600),
    guarded: false,
    // By default, brokers check for expired producers only every ten minutes.
    destination_properties: &[("producer.id.expiration.check.interval.ms", "1000")],
};

/// Starts both clusters and creates the source topic.
pub fn start_clusters(
    scenario: &Scenario,
    [source, destination]: [&str; 2],
    age: RecordAge,
    properties: &[(&str, &str)],
) -> Result<(KafkaCluster, KafkaCluster)> {
    let mut east = KafkaConfig::single("east", scenario.directory());
    east.version = source.to_owned();
    let mut west = KafkaConfig::single(WEST, scenario.directory());
    west.version = destination.to_owned();
    west.brokers = 3;
    for (key, value) in properties.iter().chain(age.destination_properties) {
        west = west.property(key, value);
    }
    let (east, west) = KafkaCluster::start_both(east, west)?;
    // Time-based retention would delete the old records at different times in the two clusters.
    create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[("retention.ms", "-1")])?;
    Ok((east, west))
}

pub fn start_load(scenario: &Scenario, east: &KafkaCluster, age: RecordAge) -> Result<Load> {
    Load::start(&LoadConfig {
        bootstrap: east.bootstrap(),
        topic: TOPIC.to_owned(),
        partitions: PARTITIONS,
        profiles: PROFILES.to_vec(),
        records_per_second: RECORDS_PER_SECOND,
        seed: scenario.seed(),
        age: age.age,
    })
}

/// Checks that every partition is guarded, or unguarded, as the test intends. Otherwise the test would cover
/// the wrong mode.
pub fn check_guarded(node: &Node, wanted: bool) -> Result<()> {
    let mirror = node.mirror_json(WEST, LINK, TOPIC)?;
    let rows = mirror["mirror_lags"].as_array().with_context(|| format!("no partitions in {mirror}"))?;
    ensure!(
        rows.iter().all(|row| row["guarded"] == wanted),
        "guarded is not {wanted} everywhere: {mirror:#}"
    );
    Ok(())
}
