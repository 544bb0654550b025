//! Tests two nodes that both act as the owner of a mirror, as after a restored backup or a network partition.
//! The destination's producer state keeps the mirror exact.

use std::time::Duration;

use anyhow::{Context, ensure};
use rand::RngExt;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::mirror::{create_mirror, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::settled::{check_active, compare_topics, wait_no_lag};
use tests::verify::wire::RawReader;

const TOPIC: &str = "orders";
const LINK: &str = "east-west";
const WEST: &str = "west";
const PARTITIONS: i32 = 8;
const RECORDS_PER_SECOND: u32 = 1_500;

/// The time for which the first node mirrors alone.
const ALONE_MS: std::ops::RangeInclusive<u64> = 3_000..=5_000;
/// In each round, one node is frozen, both run, and the second is killed. The second node then checks the logs while
/// the first appends.
const ROUNDS: u32 = 12;
const TOGETHER: Duration = Duration::from_millis(1_000);
/// The duration of a freeze. Afterwards, the node sends batches that are too old for brokers to recognise as
/// duplicates.
const FROZEN_MS: std::ops::RangeInclusive<u64> = 100..=1_200;
/// Counts batches the broker took from a node, and those it recognised as duplicates.
const APPENDED: &str = "lockstep_mirror_batches_total";

const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

#[test]
fn two_owners_lose_and_duplicate_no_record() {
    Scenario::share("two-owners", |scenario| {
        let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
        let west = KafkaCluster::start(KafkaConfig::single(WEST, scenario.directory()))?;
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let load = Load::start(&LoadConfig::fresh(
            &east.bootstrap(),
            TOPIC,
            PARTITIONS,
            RECORDS_PER_SECOND,
            scenario.seed(),
        ))?;
        let mut first = Node::bootstrap("first", scenario.directory())?;
        create_mirror(&first, &east, &west, LINK, TOPIC)?;
        // A recovery record would stop one of the nodes.
        first.set_link_configs(LINK, &[("recovery.record.enable", "false")])?;
        let mut rng = scenario.rng();
        // The node is copied after the set-up. Two separate set-ups would create two producer identities.
        let mut reader = RawReader::new(&west.bootstrap())?;
        let begun = || mirrored(&mut reader, TOPIC).map(|count| (count > 0).then_some(())).transpose();
        poll_until(CATCH_UP_LIMIT, POLL, begun).context("nothing is mirrored")??;
        std::thread::sleep(Duration::from_millis(rng.random_range(ALONE_MS)));

        first.pause()?;
        let copied = first.copy("second", scenario.directory());
        first.resume()?;
        let mut second = copied?;
        second.restart()?;

        let mut rounds_with_both = 0;
        for _ in 0..ROUNDS {
            let before = (first.metric(APPENDED)?, second.metric(APPENDED)?);
            let held = if rng.random_bool(0.5) { &mut first } else { &mut second };
            held.pause()?;
            std::thread::sleep(Duration::from_millis(rng.random_range(FROZEN_MS)));
            held.resume()?;
            std::thread::sleep(TOGETHER);
            let now = (first.metric(APPENDED)?, second.metric(APPENDED)?);
            rounds_with_both += u32::from(now.0 > before.0 && now.1 > before.1);
            for node in [&first, &second] {
                check_active(node, WEST, LINK, TOPIC)?;
            }
            second.kill9()?;
            second.restart()?;
        }
        eprintln!("both nodes appended in {rounds_with_both} of {ROUNDS} rounds");
        // The test is meaningful only if both nodes append.
        ensure!(rounds_with_both > ROUNDS / 2, "both appended in {rounds_with_both} of {ROUNDS} rounds only");
        first.kill9()?;

        let report = load.stop()?;
        wait_caught_up(&mut second, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        wait_no_lag(&second, WEST, LINK, TOPIC)?;
        check_active(&second, WEST, LINK, TOPIC)?;
        let records = compare_topics(&east, &west, TOPIC)?;
        ensure!(records == report.total(), "{records} at both ends, acknowledged {}", report.total());
        second.sigterm()
    });
}
