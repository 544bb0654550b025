//! Measures how long it takes until one new topic, a hundred new topics or a new partition is mirrored with
//! default settings. `cargo xtask bench topics` runs this and writes the report. The measured times never
//! fail the test.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::kafka::client::{add_partitions, write_to_each};
use harness::kafka::cluster::{KafkaCluster, KafkaConfig};
use harness::load::create_topics;
use harness::lockstep::mirror::create_link;
use harness::lockstep::node::Node;
use harness::support::scenario::Scenario;
use harness::verify::wire::RawReader;

use crate::print_figure;

const LINK: &str = "east-west";
const PARTITIONS: i32 = 4;
const RUNS: usize = 10;
const MANY: usize = 100;
const MANY_RUNS: usize = 3;
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
const EVERY_TOPIC: &str = r#"{"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

#[test]
#[ignore = "a measurement of two minutes"]
fn measure_new_topic_and_partition_delay() {
    Scenario::run("topic-times", |scenario| {
        let start = |name: &str| KafkaCluster::start(KafkaConfig::single(name, scenario.directory()));
        let (east, west) = (start("east")?, start("west")?);
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        for config in [
            &format!("auto.create.mirror.topics.filters={EVERY_TOPIC}"),
            "auto.create.mirror.topics.enable=true",
        ] {
            node.cli(&["link", "update", LINK, "--config", config])?;
        }
        let mut ends = Clusters { east: east.bootstrap(), west: RawReader::new(&west.bootstrap())? };
        // The first mirror causes the destination to create its transaction state topic.
        ends.follow_new(&["first".to_owned()])?;
        for run in 0..RUNS {
            let topics = [format!("one-{run}")];
            // Each run starts at a different point of the interval at which the source is polled.
            std::thread::sleep(Duration::from_millis(613 * run as u64 % 5_000));
            print_figure("one", ends.follow_new(&topics)?);
            add_partitions(&ends.east, &topics[0], PARTITIONS as usize + 1)?;
            print_figure("partition", ends.follow(&topics, PARTITIONS)?);
        }
        for run in 0..MANY_RUNS {
            let topics: Vec<String> = (0..MANY).map(|number| format!("many-{run}-{number}")).collect();
            print_figure("hundred", ends.follow_new(&topics)?);
        }
        node.sigterm()
    });
}

struct Clusters {
    /// The bootstrap servers of the source.
    east: String,
    west: RawReader,
}

impl Clusters {
    fn follow_new(&mut self, topics: &[String]) -> Result<Duration> {
        create_topics(&self.east, topics, PARTITIONS, &[])?;
        self.follow(topics, 0)
    }

    /// Writes a record to this partition of each topic, and returns the time until all are at the destination.
    fn follow(&mut self, topics: &[String], partition: i32) -> Result<Duration> {
        let started_at = Instant::now();
        write_to_each(&self.east, topics, partition)?;
        let mut missing: Vec<&String> = topics.iter().collect();
        while let Some(topic) = missing.last() {
            let ends = self.west.ends_if_exists(topic).unwrap_or_default().unwrap_or_default();
            if ends.get(&partition).is_some_and(|(_, end)| *end > 0) {
                missing.pop();
                continue;
            }
            ensure!(started_at.elapsed() < LIMIT, "{} topics aren't there after {LIMIT:?}", missing.len());
            std::thread::sleep(POLL);
        }
        Ok(started_at.elapsed())
    }
}
