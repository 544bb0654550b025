//! Tests foreign writes. A write by another client to a mirror topic stops the partition and is reported. A
//! topic that already has records cannot become a mirror.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::mirror::{create_link, create_mirror, describe, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::compare::Side;
use tests::verify::settled;
use tests::verify::wire::{RawBatch, RawReader, TopicEnds};

const LINK: &str = "east-west";
const WEST: &str = "west";
const PARTITIONS: i32 = 3;
const POLL: Duration = Duration::from_millis(200);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
/// A running node reports a failure immediately. A restarted node checks both logs first.
const FAILED_LIMIT: Duration = Duration::from_secs(30);
/// A round takes longer than the requests in flight need to arrive.
const QUIET_ROUNDS: u32 = 1;

/// The configs with which a broker stores a topic's batches unchanged.
const EXACT: [(&str, &str); 4] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];

/// The timestamp type bit in a batch's attributes.
const LOG_APPEND_TIME: i16 = 0x08;

const FOREIGN_PARTITION: i32 = 1;
const FOREIGN_RECORDS: u32 = 5;
/// The maximum number of requests in flight for one partition.
const MIRRORED_AFTER_MAX: usize = 5;
const RECORDS_BEFORE: u64 = 2_000;
const RECORDS_AFTER: u64 = 2_000;
const RECORDS_PER_SECOND: u32 = 1_000;

#[test]
fn foreign_write_fails_only_its_partition() {
    const TOPIC: &str = "orders";
    Scenario::share("foreign-write", |scenario| {
        let (east, west) = start_clusters(scenario)?;
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        produce(scenario, &east, TOPIC, RECORDS_BEFORE)?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;

        let west_bootstrap = west.bootstrap();
        let foreign =
            write_records(&west_bootstrap, TOPIC, FOREIGN_PARTITION, FOREIGN_RECORDS, Batching::Large)?;
        produce(scenario, &east, TOPIC, RECORDS_AFTER)?;
        wait_failed(&mut node, TOPIC)?;
        check_failure(&node, TOPIC, foreign.start)?;
        wait_others_caught_up(&east, &west, TOPIC)?;
        wait_rounds(&node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
        let stopped_at = RawReader::new(&west_bootstrap)?.ends(TOPIC)?;
        check_partition(&east, &west, TOPIC, &foreign)?;
        for partition in [0, 2] {
            check_equal(&east, &west, TOPIC, partition)?;
        }

        node.kill9()?;
        node.restart()?;
        check_failure(&node, TOPIC, foreign.start).context("after a restart")?;
        produce(scenario, &east, TOPIC, RECORDS_AFTER)?;
        wait_others_caught_up(&east, &west, TOPIC)?;
        check_failure(&node, TOPIC, foreign.start).context("after a restart and more records")?;
        ensure!(
            ends_of(&west, TOPIC, FOREIGN_PARTITION)? == stopped_at[&FOREIGN_PARTITION],
            "written after it failed"
        );

        node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
        let left = RawReader::new(&west_bootstrap)?.ends(TOPIC)?;
        produce(scenario, &east, TOPIC, RECORDS_AFTER)?;
        wait_rounds(&node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
        let gone = node.mirror_json(WEST, LINK, TOPIC);
        ensure!(gone.as_ref().is_err_and(|e| e.to_string().contains("404")), "a deleted mirror: {gone:?}");
        ensure!(
            RawReader::new(&west_bootstrap)?.ends(TOPIC)? == left,
            "written after its mirror was deleted"
        );
        node.sigterm()
    });
}

#[test]
fn a_foreign_write_while_the_node_is_down_is_found_at_its_start() {
    const TOPIC: &str = "ledger";
    Scenario::share("foreign-at-start", |scenario| {
        let (east, west) = start_clusters(scenario)?;
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        produce(scenario, &east, TOPIC, RECORDS_BEFORE)?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        node.kill9()?;
        // The test writes several batches, because the error must name the first of them.
        let foreign =
            write_records(&west.bootstrap(), TOPIC, FOREIGN_PARTITION, FOREIGN_RECORDS, Batching::Single)?;
        produce(scenario, &east, TOPIC, RECORDS_AFTER)?;
        node.restart()?;
        wait_failed(&mut node, TOPIC)?;
        check_failure(&node, TOPIC, foreign.start)?;
        let counted = node.metric("lockstep_foreign_write_total")?;
        ensure!(counted == 1.0, "{counted} foreign writes counted");
        wait_others_caught_up(&east, &west, TOPIC)?;
        let end = ends_of(&west, TOPIC, FOREIGN_PARTITION)?.1;
        ensure!(
            end == foreign.end,
            "foreign {foreign:?}, log end {end}: written behind what was there before"
        );
        node.sigterm()
    });
}

/// The source is idle, so no append can reveal the foreign write.
#[test]
fn foreign_write_to_an_idle_mirror_is_reported_with_its_size() {
    const TOPIC: &str = "quiet";
    Scenario::share("foreign-while-idle", |scenario| {
        let (east, west) = start_clusters(scenario)?;
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        produce(scenario, &east, TOPIC, RECORDS_BEFORE)?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        settled::wait_no_lag(&node, WEST, LINK, TOPIC)?;

        let write =
            || write_records(&west.bootstrap(), TOPIC, FOREIGN_PARTITION, FOREIGN_RECORDS, Batching::Single);
        let first = write()?.start;
        wait_failed(&mut node, TOPIC)?;
        let reported = |total: u32| {
            check_failure(&node, TOPIC, first)?;
            let mirror = node.mirror_json(WEST, LINK, TOPIC)?;
            let size = format!(
                "{total} offsets starting at {first} do not match the source ({total} foreign records and \
                 0 displaced"
            );
            let message = mirror["mirror_topic_error_message"].as_str().context("a message")?;
            ensure!(message.contains(&size), "{size:?} isn't in {message:?}");
            Ok(())
        };
        // Each record has its own batch, so the node may detect the write before all records have arrived.
        check_failure(&node, TOPIC, first)?;
        write()?;
        node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
        let both = poll_until(FAILED_LIMIT, POLL, || reported(2 * FOREIGN_RECORDS).is_ok().then_some(()));
        both.map_or_else(|| reported(2 * FOREIGN_RECORDS).context("after a resume"), Ok)?;
        node.sigterm()
    });
}

#[test]
fn only_a_matching_empty_topic_can_become_a_mirror() {
    Scenario::share("existing-topic", |scenario| {
        let (east, west) = start_clusters(scenario)?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        for topic in ["filled", "narrow", "squeezed", "ready"] {
            create_topic(&east.bootstrap(), topic, PARTITIONS, &[])?;
            produce(scenario, &east, topic, RECORDS_BEFORE)?;
        }
        create_topic(&west.bootstrap(), "filled", PARTITIONS, &EXACT)?;
        create_topic(&west.bootstrap(), "narrow", PARTITIONS - 1, &EXACT)?;
        create_topic(&west.bootstrap(), "ready", PARTITIONS, &EXACT)?;
        let squeezed: Vec<(&str, &str)> = EXACT
            .into_iter()
            .map(|(key, value)| (key, if value == "producer" { "gzip" } else { value }))
            .collect();
        create_topic(&west.bootstrap(), "squeezed", PARTITIONS, &squeezed)?;
        write_records(&west.bootstrap(), "filled", 2, 1, Batching::Large)?;

        check_refused(&node, "filled", &["'filled'", "is not empty", "partition 2", "offset 1"])?;
        check_refused(&node, "narrow", &["'narrow'", "2 partitions", "the source has 3"])?;
        for topic in ["squeezed", "ready"] {
            node.cli(&["mirror", "create", topic, "--link", LINK])?;
            wait_caught_up(&mut node, &east, &west, (LINK, topic), CATCH_UP_LIMIT)?;
            for partition in 0..PARTITIONS {
                check_equal(&east, &west, topic, partition)?;
            }
        }
        ensure!(ends_of(&west, "filled", 2)? == (0, 1), "a refused topic was written to");
        check_other_times(scenario, &mut node, (&east, &west), "ready")?;
        node.sigterm()
    });
}

/// Checks that the mirror diverges if the destination replaces the timestamps with `LogAppendTime`.
fn check_other_times(
    scenario: &Scenario,
    node: &mut Node,
    (east, west): (&KafkaCluster, &KafkaCluster),
    topic: &str,
) -> Result<()> {
    set_topic_config(&west.bootstrap(), topic, "message.timestamp.type", "LogAppendTime")?;
    produce(scenario, east, topic, RECORDS_BEFORE)?;
    let mirror = wait_failed(node, topic)?;
    let mut reader = RawReader::new(&west.bootstrap())?;
    let rows = mirror["mirror_lags"].as_array().context("rows")?;
    for row in rows.iter().filter(|row| row["state"] == "FAILED") {
        let partition = row["partition"].as_i64().context("a partition")? as i32;
        let end = reader.log_end(topic, partition)?;
        let batches: Vec<RawBatch> = reader.batches(topic, partition, 0..end).collect::<Result<_>>()?;
        let altered = batches.iter().filter(|batch| batch.attributes & LOG_APPEND_TIME != 0);
        let message = row["error_message"].as_str().unwrap_or_default();
        // A batch is unchanged if it was appended in the same millisecond as its newest timestamp.
        let is_reported = row["error"] == "DESTINATION_LOG_DIVERGED"
            && altered.clone().any(|batch| message.starts_with(&format!("at offset {}:", batch.base_offset)))
            && message.contains("message.timestamp.type");
        let altered: Vec<i64> = altered.map(|batch| batch.base_offset).collect();
        ensure!(is_reported, "altered from {altered:?} on: {row:#}");
    }
    Ok(())
}

fn start_clusters(scenario: &Scenario) -> Result<(KafkaCluster, KafkaCluster)> {
    let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
    let west = KafkaCluster::start(KafkaConfig::single(WEST, scenario.directory()))?;
    Ok((east, west))
}

/// Writes random records to all partitions.
fn produce(scenario: &Scenario, cluster: &KafkaCluster, topic: &str, count: u64) -> Result<()> {
    let load = Load::start(&LoadConfig::fresh(
        &cluster.bootstrap(),
        topic,
        PARTITIONS,
        RECORDS_PER_SECOND,
        scenario.seed(),
    ))?;
    load.wait_acknowledged(count, CATCH_UP_LIMIT)?;
    load.stop().map(drop)
}

/// Waits until the mirror is FAILED, and returns it.
fn wait_failed(node: &mut Node, topic: &str) -> Result<Value> {
    let deadline = Instant::now() + FAILED_LIMIT;
    loop {
        let mirror = node.mirror_json(WEST, LINK, topic)?;
        if mirror["mirror_status"] == "FAILED" {
            return Ok(mirror);
        }
        node.check_running()?;
        if Instant::now() >= deadline {
            bail!("the mirror hasn't failed after {FAILED_LIMIT:?}:\n{}", describe(node, LINK, topic));
        }
        std::thread::sleep(POLL);
    }
}

fn check_failure(node: &Node, topic: &str, first_foreign: i64) -> Result<()> {
    check_rows(node, topic, FOREIGN_PARTITION, first_foreign)
}

/// Checks that exactly one partition has FAILED with FOREIGN_WRITE at the right offset, and that the mirror reports the
/// same error.
fn check_rows(node: &Node, topic: &str, failed: i32, first_foreign: i64) -> Result<()> {
    let mirror = node.mirror_json(WEST, LINK, topic)?;
    let reported = || format!("first foreign offset {first_foreign} in partition {failed}: {mirror:#}");
    let names_it = |message: &Value| {
        message.as_str().is_some_and(|message| message.contains(&format!("at offset {first_foreign}:")))
    };
    let whole = mirror["mirror_status"] == "FAILED"
        && mirror["mirror_topic_error"] == "FOREIGN_WRITE"
        && names_it(&mirror["mirror_topic_error_message"]);
    ensure!(whole, "the mirror's own fields; {}", reported());
    for row in mirror["mirror_lags"].as_array().with_context(reported)? {
        if row["partition"] == failed {
            let named = row["state"] == "FAILED"
                && row["error"] == "FOREIGN_WRITE"
                && names_it(&row["error_message"]);
            ensure!(named, "the partition's row; {}", reported());
        } else {
            ensure!(
                row["state"] != "FAILED" && row["error"].is_null(),
                "another partition's row; {}",
                reported()
            );
        }
    }
    Ok(())
}

/// Checks that the logs match up to the foreign records, and that only the batches that were in flight follow them. There
/// are none if the poll of an idle mirror has found the foreign records before the source's producer started.
fn check_partition(
    east: &KafkaCluster,
    west: &KafkaCluster,
    topic: &str,
    foreign: &std::ops::Range<i64>,
) -> Result<()> {
    let mut source = RawReader::new(&east.bootstrap())?;
    let mut destination = RawReader::new(&west.bootstrap())?;
    let end = destination.log_end(topic, FOREIGN_PARTITION)?;
    let before: Vec<RawBatch> =
        source.batches(topic, FOREIGN_PARTITION, 0..foreign.start).collect::<Result<_>>()?;
    let found: Vec<RawBatch> =
        destination.batches(topic, FOREIGN_PARTITION, 0..end).collect::<Result<_>>()?;
    let mirror_producer_id = found.first().context("an empty mirror partition")?.producer_id;
    let (ours, others): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|batch| batch.producer_id == mirror_producer_id);
    let (ours_before, ours_after): (Vec<_>, Vec<_>) =
        ours.into_iter().partition(|batch| batch.base_offset < foreign.start);
    let offsets = |batches: &[RawBatch]| -> Vec<(i64, i64)> {
        batches.iter().map(|batch| (batch.base_offset, batch.last_offset())).collect()
    };
    let (before, ours_before) = (before.into_iter().map(Ok), ours_before.into_iter().map(Ok));
    compare::same_batches(("source", "mirror"), before, ours_before).context("before the foreign ones")?;
    let foreign_records: i64 = others.iter().map(|batch| i64::from(batch.record_count)).sum();
    ensure!(foreign_records == i64::from(FOREIGN_RECORDS), "foreign batches {:?}", offsets(&others));
    eprintln!("foreign {foreign:?}; ours behind: {:?}", offsets(&ours_after));
    ensure!(ours_after.len() <= MIRRORED_AFTER_MAX, "{} batches of ours behind", ours_after.len());
    Ok(())
}

fn wait_others_caught_up(east: &KafkaCluster, west: &KafkaCluster, topic: &str) -> Result<()> {
    let others = |cluster: &KafkaCluster| -> Result<TopicEnds> {
        let mut ends = RawReader::new(&cluster.bootstrap())?.ends(topic)?;
        ends.remove(&FOREIGN_PARTITION);
        Ok(ends)
    };
    let wanted = others(east)?;
    let caught_up = poll_until(CATCH_UP_LIMIT, POLL, || {
        others(west).map(|found| (found == wanted).then_some(())).transpose()
    });
    caught_up.unwrap_or_else(|| bail!("the other partitions aren't at {wanted:?} after {CATCH_UP_LIMIT:?}"))
}

fn check_equal(east: &KafkaCluster, west: &KafkaCluster, topic: &str, partition: i32) -> Result<()> {
    let side =
        |name, cluster: &KafkaCluster| Side { name, bootstrap: cluster.bootstrap(), topic: topic.to_owned() };
    let compared = compare::raw_partition(&side("source", east), &side("destination", west), partition)?;
    ensure!(compared.records > 0, "partition {partition} is empty at both ends");
    Ok(())
}

/// Returns the log start and log end offsets of one partition.
fn ends_of(cluster: &KafkaCluster, topic: &str, partition: i32) -> Result<(i64, i64)> {
    let ends = RawReader::new(&cluster.bootstrap())?.ends(topic)?;
    ends.get(&partition).copied().with_context(|| format!("{topic} has no partition {partition}"))
}

/// Checks that `mirror create` exits with code 1, mentions all of `named` and creates no mirror.
fn check_refused(node: &Node, topic: &str, named: &[&str]) -> Result<()> {
    let Err(error) = node.cli(&["mirror", "create", topic, "--link", LINK]) else {
        bail!("topic {topic} was taken for a mirror");
    };
    let reported = error.to_string();
    eprintln!("{reported}");
    ensure!(reported.contains("ended with exit status: 1\n"), "{reported}");
    for name in named {
        ensure!(reported.contains(name), "{name:?} isn't in the refusal: {reported}");
    }
    let mirror = node.mirror_json(WEST, LINK, topic);
    ensure!(mirror.as_ref().is_err_and(|e| e.to_string().contains("404")), "refused, and there: {mirror:?}");
    Ok(())
}
