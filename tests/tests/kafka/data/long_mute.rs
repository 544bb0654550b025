//! A producer quota mutes Lockstep's connection for longer than a request's deadline and the ambiguity wait together.
//! The broker executes a request from that connection when the mute ends, and it has forgotten the producer by then.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tests::kafka::admin::set_producer_quota;
use tests::kafka::client::write_values;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::sides;
use tests::lockstep::mirror::{create_mirror, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::wire::RawReader;

const TOPIC: &str = "archive";
const LINK: &str = "east-west";
const AGE_MS: i64 = 3 * 24 * 3_600_000;

/// The broker mutes the connection for 900,000 / 7,900 s less its quota window of 10 s, which is 104 s.
const LARGE_BYTES: usize = 900_000;
const BYTES_PER_SECOND: f64 = 7_900.0;
const MUTE_OVER_AFTER: Duration = Duration::from_secs(107);

const LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_secs(1);

#[test]
fn a_long_mute_is_shown_and_no_record_is_written_twice() {
    Scenario::share("long-mute", |scenario| {
        let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
        let west = KafkaConfig::single("west", scenario.directory());
        let west = KafkaCluster::start(west.property("producer.id.expiration.check.interval.ms", "500"))?;
        set_producer_quota(&west.bootstrap(), "lockstep", BYTES_PER_SECOND)?;
        create_topic(&east.bootstrap(), TOPIC, 1, &[("retention.ms", "-1")])?;
        write_values(&east.bootstrap(), TOPIC, 0, &[&vec![7; LARGE_BYTES]], now_ms() - AGE_MS)?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;

        let mut reader = RawReader::new(&west.bootstrap())?;
        poll_until(LIMIT, POLL / 10, || mirrored(&mut reader, TOPIC).ok().filter(|offsets| *offsets > 0))
            .context("the large record was not mirrored")?;
        let muted_at = Instant::now();
        write_values(&east.bootstrap(), TOPIC, 0, &[&b"small"[..]; 10], now_ms() - AGE_MS)?;
        let mut shown = None;
        while muted_at.elapsed() < MUTE_OVER_AFTER {
            if shown.is_none() {
                let row = node.mirror_json(west.name(), LINK, TOPIC)?["mirror_lags"][0].clone();
                shown = (row["error"] == "DESTINATION_THROTTLED").then_some(row);
            }
            std::thread::sleep(POLL);
        }

        let offsets = mirrored(&mut reader, TOPIC)?;
        ensure!(offsets <= 11, "the mirror has {offsets} records and its source has 11");
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
        let (source, destination) = sides(&east, &west, TOPIC);
        ensure!(compare::records(&source, &destination)?.records == 11);
        let shown = shown.context("the partition never showed the quota as the reason for its wait")?;
        let message = shown["error_message"].as_str().unwrap_or_default();
        ensure!(message.contains("producer_byte_rate"), "{shown}");
        let log = node.log_text()?;
        ensure!(!log.contains("in doubt"), "a request timed out during the mute:\n{log}");
        node.sigterm()
    });
}
