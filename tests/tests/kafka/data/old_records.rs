//! Tests records whose timestamps are days old. Brokers expire producer state by record timestamp, so they
//! cannot deduplicate these records. Lockstep must avoid duplicates by waiting until in-flight requests have
//! expired.

use std::time::Duration;

use anyhow::{Context, ensure};
use rand::RngExt;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{Load, LoadConfig, PROFILES, create_topic};
use tests::lockstep::mirror::{create_mirror, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::settled::wait_no_lag;
use tests::verify::wire::RawReader;

const TOPIC: &str = "archive";
const LINK: &str = "east-west";
const PARTITIONS: i32 = 6;
/// The rate is low, because an unguarded partition has only one batch in flight.
const RECORDS_PER_SECOND: u32 = 800;
/// A broker keeps a producer's state for one day after its newest record timestamp.
const AGE: Duration = Duration::from_secs(5 * 24 * 3600);
/// Brokers check for expired producers every second instead of the default ten minutes.
const EXPIRATION_CHECK: (&str, &str) = ("producer.id.expiration.check.interval.ms", "1000");

const KILLS: u32 = 4;
/// The delay exceeds the wait after an unclean stop (20 s), so that each process mirrors some records.
const KILL_AFTER_MS: std::ops::RangeInclusive<u64> = 21_500..=25_000;
/// This limit covers the wait after the last restart and the resulting backlog.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(150);

#[test]
fn unguarded_mirror_is_exact_after_kills() {
    Scenario::share("old-records", |scenario| {
        let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
        let forgetful = KafkaConfig::single("west", scenario.directory())
            .property(EXPIRATION_CHECK.0, EXPIRATION_CHECK.1);
        let west = KafkaCluster::start(forgetful)?;
        // Time-based retention would delete these old records at different times in the two clusters.
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[("retention.ms", "-1")])?;
        let load = Load::start(&LoadConfig {
            bootstrap: east.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions: PARTITIONS,
            profiles: PROFILES.to_vec(),
            records_per_second: RECORDS_PER_SECOND,
            seed: scenario.seed(),
            age: AGE,
        })?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;

        let mut rng = scenario.rng();
        let mut west_reader = RawReader::new(&west.bootstrap())?;
        let (mut before, mut lives_with_progress) = (0, 0);
        for kill in 1..=KILLS {
            let wait = Duration::from_millis(rng.random_range(KILL_AFTER_MS));
            std::thread::sleep(wait);
            node.kill9().with_context(|| format!("kill {kill}"))?;
            let now = mirrored(&mut west_reader, TOPIC)?;
            lives_with_progress += u32::from(now > before);
            before = now;
            node.restart().with_context(|| format!("after kill {kill}, {wait:?} after the start"))?;
        }
        eprintln!("{before} offsets mirrored during the kills, in {lives_with_progress} of {KILLS} lives");
        // Kills that hit an idle mirror would prove nothing.
        ensure!(lives_with_progress >= 2, "{lives_with_progress} of {KILLS} lives mirrored anything");

        let report = load.stop()?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        let source = Side { name: "source", bootstrap: east.bootstrap(), topic: TOPIC.to_owned() };
        let destination = Side { name: "destination", bootstrap: west.bootstrap(), topic: TOPIC.to_owned() };
        let by_batch = compare::raw_batches(&source, &destination)?;
        let by_record = compare::records(&source, &destination)?;
        eprintln!("equal by batch {by_batch:?}, by record {by_record:?}");
        ensure!(by_batch.records == report.total(), "{by_batch:?}, acknowledged {}", report.total());
        ensure!(by_record.records == report.total(), "{by_record:?}, acknowledged {}", report.total());
        // The topics may already have been equal when the node last restarted. The node waits first, and
        // knows whether a partition is guarded only after it has checked the logs.
        wait_no_lag(&node, west.name(), LINK, TOPIC)?;
        let shown = node.mirror_json(west.name(), LINK, TOPIC)?;
        let rows = shown["mirror_lags"].as_array().context("no rows of partitions")?;
        // The test is meaningful only if the partitions are unguarded.
        ensure!(rows.iter().all(|row| row["guarded"] == false), "guarded with old records: {shown}");
        node.sigterm()
    });
}
