//! Tests adding partitions to a source topic under load. The mirror gets the new partitions, and they are
//! exact too.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use tests::kafka::client::{Batching, add_partitions, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::mirror::{create_mirror, describe, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::settled::{check_active, compare_topics, wait_no_lag};
use tests::verify::wire::{RawReader, TopicEnds};

const TOPIC: &str = "orders";
const LINK: &str = "east-west";
const WEST: &str = "west";
const PARTITIONS: i32 = 3;
/// The partition counts after the first and the second increase. The node is killed during the second.
const GROWN: i32 = 7;
const GROWN_AGAIN: i32 = 9;
/// The rate of each load. Three loads run at the end.
const RECORDS_PER_SECOND: u32 = 300;

/// This limit covers the 5 s of `metadata.max.age.ms` for each cluster, and a restart after a kill.
const GROWTH_LIMIT: Duration = Duration::from_secs(30);
/// The target is the 5 s of `metadata.max.age.ms`. The rest is a margin for a busy machine.
const FIRST_RECORD_LIMIT: Duration = Duration::from_secs(15);
/// The range extends to the next metadata refresh, which adds partitions to the destination topic and then to the
/// mirror.
const KILL_AFTER_MS: std::ops::RangeInclusive<u64> = 0..=10_000;
const KILL_POLL: Duration = Duration::from_millis(5);
/// Each partition gets a share of each load within seconds.
const WRITTEN_LIMIT: Duration = Duration::from_secs(60);
const MIRRORED_LIMIT: Duration = Duration::from_secs(30);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);

#[test]
fn partitions_added_at_the_source_are_mirrored_exactly_though_the_node_is_killed() {
    Scenario::share("partitions-added", |scenario| {
        let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
        let west = KafkaCluster::start(KafkaConfig::single(WEST, scenario.directory()))?;
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let mut loads = vec![start_load(scenario, &east, PARTITIONS)?];
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        let mut reader = RawReader::new(&west.bootstrap())?;
        let begun = || mirrored(&mut reader, TOPIC).map(|count| (count > 0).then_some(())).transpose();
        poll_until(MIRRORED_LIMIT, POLL, begun).unwrap_or_else(|| bail!("nothing mirrored"))?;

        add_partitions(&east.bootstrap(), TOPIC, GROWN as usize)?;
        let grown_at = Instant::now();
        write_records(&east.bootstrap(), TOPIC, GROWN - 1, 1, Batching::Single)?;
        wait_first_record(&mut reader, GROWN - 1, grown_at)?;
        loads.push(start_load(scenario, &east, GROWN)?);
        wait_grown(&mut node, &west, GROWN, grown_at)?;

        add_partitions(&east.bootstrap(), TOPIC, GROWN_AGAIN as usize)?;
        let grown_at = Instant::now();
        loads.push(start_load(scenario, &east, GROWN_AGAIN)?);
        let wait = Duration::from_millis(scenario.rng().random_range(KILL_AFTER_MS));
        // The kill comes at the latest when the destination topic has the new partitions, which the mirror may still
        // lack.
        poll_until(wait, KILL_POLL, || {
            partitions(&west).map(|found| (found == GROWN_AGAIN as usize).then_some(())).transpose()
        })
        .transpose()?;
        node.kill9()?;
        let (elapsed, there) = (grown_at.elapsed(), partitions(&west)?);
        eprintln!("killed {elapsed:?} after the growth, with {there} partitions at the destination");
        node.restart()?;
        wait_grown(&mut node, &west, GROWN_AGAIN, grown_at)?;

        let mut source = RawReader::new(&east.bootstrap())?;
        poll_until(WRITTEN_LIMIT, POLL, || {
            let everywhere = |ends: TopicEnds| ends.values().all(|(_, end)| *end > 0);
            source.ends(TOPIC).map(|ends| everywhere(ends).then_some(())).transpose()
        })
        .unwrap_or_else(|| bail!("a partition of the source has no record yet"))?;
        let mut acknowledged = 1;
        for load in loads {
            acknowledged += load.stop()?.total();
        }
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        let records = compare_topics(&east, &west, TOPIC)?;
        ensure!(records == acknowledged, "{records} at both ends, {acknowledged} acknowledged");
        wait_no_lag(&node, WEST, LINK, TOPIC)?;
        check_active(&node, WEST, LINK, TOPIC)?;
        paused_mirror_reports_added_partitions(&mut node, &east, &west)?;
        node.sigterm()
    });
}

fn paused_mirror_reports_added_partitions(
    node: &mut Node,
    east: &KafkaCluster,
    west: &KafkaCluster,
) -> Result<()> {
    let wanted = GROWN_AGAIN + 1;
    node.cli(&["mirror", "pause", TOPIC, "--link", LINK])?;
    add_partitions(&east.bootstrap(), TOPIC, wanted as usize)?;
    let words = format!("the source topic now has {wanted} partitions");
    let reported =
        poll_until(GROWTH_LIMIT, POLL, || describe(node, LINK, TOPIC).contains(&words).then_some(()));
    reported.with_context(|| describe(node, LINK, TOPIC))?;
    node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
    wait_grown(node, west, wanted, Instant::now())?;
    ensure!(!describe(node, LINK, TOPIC).contains(&words), "it is still told");
    Ok(())
}

fn start_load(scenario: &Scenario, east: &KafkaCluster, partitions: i32) -> Result<Load> {
    Load::start(&LoadConfig::fresh(
        &east.bootstrap(),
        TOPIC,
        partitions,
        RECORDS_PER_SECOND,
        scenario.seed().wrapping_add(partitions.unsigned_abs().into()),
    ))
}

fn wait_first_record(west: &mut RawReader, partition: i32, since: Instant) -> Result<()> {
    let is_there = |ends: &TopicEnds| ends.get(&partition).is_some_and(|(_, end)| *end > 0);
    poll_until(FIRST_RECORD_LIMIT, POLL, || {
        west.ends_if_exists(TOPIC).map(|ends| ends.filter(is_there)).transpose()
    })
    .unwrap_or_else(|| bail!("no record in partition {partition} after {FIRST_RECORD_LIMIT:?}"))?;
    eprintln!("a new partition's first record after {:?}", since.elapsed());
    Ok(())
}

/// Waits until the destination topic has `wanted` partitions and Lockstep reports a known lag for each.
fn wait_grown(node: &mut Node, west: &KafkaCluster, wanted: i32, since: Instant) -> Result<()> {
    loop {
        let (there, known) = (partitions(west)?, partitions_known(node)?);
        if (there, known) == (wanted as usize, wanted as usize) {
            eprintln!("{wanted} partitions after {:?}", since.elapsed());
            return Ok(());
        }
        node.check_running()?;
        if since.elapsed() >= GROWTH_LIMIT {
            bail!(
                "{wanted} partitions at the source for {GROWTH_LIMIT:?}, {there} at the destination, {known} of \
                 them with a lag\n{}",
                describe(node, LINK, TOPIC)
            );
        }
        std::thread::sleep(POLL);
    }
}

fn partitions(west: &KafkaCluster) -> Result<usize> {
    Ok(RawReader::new(&west.bootstrap())?.partitions(TOPIC)?.len())
}

fn partitions_known(node: &Node) -> Result<usize> {
    let mirror = node.mirror_json(WEST, LINK, TOPIC)?;
    let rows = mirror["mirror_lags"].as_array().cloned().unwrap_or_default();
    Ok(rows.iter().filter(|row| row["lag"].is_i64()).count())
}
