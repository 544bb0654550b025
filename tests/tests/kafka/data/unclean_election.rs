//! Tests an unclean leader election at the destination that loses acknowledged records. The mirror's
//! remaining records must be correct. A partition may stop with an error that gives the offset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use tests::kafka::admin;
use tests::kafka::cluster::KafkaCluster;
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::lockstep::fault_setup::{
    FRESH, LINK, OLD, PARTITIONS, RecordAge, TOPIC, VERSIONS, WEST, start_clusters, start_load,
};
use tests::lockstep::link_fixture::sides;
use tests::lockstep::mirror::{create_mirror, describe, ends_table};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::{self, Scenario};
use tests::verify::compare::Side;
use tests::verify::image::{check_exact, check_same_records, compare_images, read_both};
use tests::verify::settled::{check_active, wait_no_lag};
use tests::verify::wire::{PartitionMetadata, RawBatch, RawReader, TopicEnds};

/// The number of records that are mirrored before the fault. They span several batches.
const MIRRORED_FIRST: i64 = 200;
/// The number of records that only the partition leader has, and that the election loses.
const MIRRORED_ALONE: i64 = 300;
const MIRRORED_LIMIT: Duration = Duration::from_secs(60);
/// This limit covers a killed broker's session timeout, its restart and its catch-up.
const IN_SYNC_LIMIT: Duration = Duration::from_secs(90);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(500);
const TRANSACTIONS_PER_SECOND: u32 = 8;
/// The errors which report that a mirror's log differs from what Lockstep wrote.
const DIVERGENCE_ERRORS: [&str; 2] = ["DESTINATION_LOG_DIVERGED", "FOREIGN_WRITE"];

#[test]
fn records_lost_in_an_unclean_election_are_resent_or_reported() {
    let ages = [FRESH, OLD];
    let seed = scenario::seed().expect("a seed");
    let chosen = if scenario::all_variants() { &ages[..] } else { &ages[seed as usize % 2..][..1] };
    chosen.iter().for_each(|age| lose_by_an_unclean_election(*age));
}

fn lose_by_an_unclean_election(age: RecordAge) {
    Scenario::share(&format!("unclean-election-{}", age.name), |scenario| {
        let mut rng = scenario.rng();
        let mut versions = VERSIONS;
        versions.shuffle(&mut rng);
        eprintln!("Kafka {versions:?}");
        // With two replicas on three brokers, the controllers keep a quorum that can remove the follower from the
        // in-sync replicas and later elect it.
        let two_copies = [("default.replication.factor", "2"), ("min.insync.replicas", "1")];
        let (east, mut west) = start_clusters(scenario, versions, age, &two_copies)?;
        let load = start_load(scenario, &east, age)?;
        // Transactions make Lockstep write markers, which an election can lose like records. Their current timestamps
        // would make a mirror of old records guarded.
        let transactions = TransactionsConfig {
            bootstrap: east.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions: PARTITIONS,
            producers: 2,
            transactions_per_second: TRANSACTIONS_PER_SECOND,
            seed: scenario.seed(),
        };
        let transactions = age.guarded.then(|| TransactionalLoad::start(&transactions)).transpose()?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        wait_mirrored(&mut node, &west, 0, MIRRORED_FIRST)?;
        // Otherwise the config sync would disable unclean elections again within seconds.
        node.cli(&["link", "update", LINK, "--config", "topic.config.sync.ms=86400000"])?;
        admin::set_topic_config(&west.bootstrap(), TOPIC, "unclean.leader.election.enable", "true")?;

        let placement = admin::placement(&west.bootstrap(), TOPIC)?;
        let partition = rng.random_range(0..PARTITIONS);
        let Some(PartitionMetadata { leader, replicas, .. }) = placement.get(&partition) else {
            bail!("no partition {partition}: {placement:?}");
        };
        let leader = *leader;
        let follower = *replicas.iter().find(|replica| **replica != leader).context("a second replica")?;
        eprintln!("partition {partition}: leader {leader}, follower {follower}");
        let is_on_both = |found: &PartitionMetadata| {
            found.replicas.iter().all(|replica| [leader, follower].contains(replica))
        };
        let struck: BTreeSet<i32> =
            placement.iter().filter(|(_, found)| is_on_both(found)).map(|(number, _)| *number).collect();

        west.kill(u16::try_from(follower)?)?;
        let alone = |number: i32, found: &PartitionMetadata| number != partition || found.in_sync == [leader];
        admin::wait_placement(&west.bootstrap(), TOPIC, IN_SYNC_LIMIT, "led without followers", alone)?;
        wait_mirrored(&mut node, &west, partition, MIRRORED_ALONE)?;
        let lost = last_batch(&west, partition)?;
        west.kill(u16::try_from(leader)?)?;
        west.restart(u16::try_from(follower)?)?;
        let elected =
            |number: i32, found: &PartitionMetadata| number != partition || found.leader == follower;
        admin::wait_placement(&west.bootstrap(), TOPIC, IN_SYNC_LIMIT, "led by the old follower", elected)?;
        west.restart(u16::try_from(leader)?)?;
        load.stop()?;
        transactions.map(TransactionalLoad::stop).transpose()?;
        wait_ended(&east.bootstrap(), TOPIC)?;
        let (source, mirror) = sides(&east, &west, TOPIC);

        match outcome(&mut node, &east, &west)? {
            Outcome::CaughtUp => {
                let again = batch_at(&west, partition, lost.base_offset)?;
                // A higher leader epoch proves that the batch was lost and written again.
                ensure!(
                    again.partition_leader_epoch > lost.partition_leader_epoch,
                    "offset {} was never lost: leader epoch {} before, {} now",
                    lost.base_offset,
                    lost.partition_leader_epoch,
                    again.partition_leader_epoch
                );
                let same = compare_images(&source, &mirror, check_exact)?;
                ensure!((same.mirror_markers > 0) == age.guarded, "{same:?}");
                wait_no_lag(&node, WEST, LINK, TOPIC)?;
            }
            Outcome::Failed { partitions } => {
                eprintln!("stopped instead: {partitions:#?}");
                wait_others(&mut node, &east, &west, &struck)?;
                compare_what_is_there(&source, &mirror)?;
            }
        }
        node.sigterm()
    });
}

enum Outcome {
    CaughtUp,
    Failed { partitions: Failed },
}

/// The error and its message for each failed partition.
type Failed = BTreeMap<i32, (String, String)>;

/// Waits until all partitions that have not failed are caught up. Only partitions in `struck` may fail.
fn wait_others(
    node: &mut Node,
    east: &KafkaCluster,
    west: &KafkaCluster,
    struck: &BTreeSet<i32>,
) -> Result<()> {
    let look = || -> Result<Option<()>> {
        let failed = failed_partitions(node)?;
        for (number, (error, message)) in &failed {
            ensure!(
                struck.contains(number)
                    && DIVERGENCE_ERRORS.contains(&&**error)
                    && message.contains("offset"),
                "partition {number} failed with {error}: {message}; only {struck:?} lost records"
            );
        }
        let others = |cluster: &KafkaCluster| -> Result<TopicEnds> {
            let mut ends = RawReader::new(&cluster.bootstrap())?.ends(TOPIC)?;
            ends.retain(|number, _| !failed.contains_key(number));
            Ok(ends)
        };
        Ok((others(east)? == others(west)?).then_some(()))
    };
    let caught_up = poll_until(CATCH_UP_LIMIT, POLL, || look().transpose());
    caught_up.unwrap_or_else(|| bail!("the others don't catch up\n{}", describe(node, LINK, TOPIC)))?;
    node.check_running()
}

fn outcome(node: &mut Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<Outcome> {
    let wanted = RawReader::new(&east.bootstrap())?.ends(TOPIC)?;
    let mut reader = RawReader::new(&west.bootstrap())?;
    let deadline = Instant::now() + CATCH_UP_LIMIT;
    loop {
        if reader.ends(TOPIC)? == wanted {
            check_active(node, WEST, LINK, TOPIC)?;
            return Ok(Outcome::CaughtUp);
        }
        node.check_running()?;
        let partitions = failed_partitions(node)?;
        if !partitions.is_empty() {
            return Ok(Outcome::Failed { partitions });
        }
        if Instant::now() >= deadline {
            let found = reader.ends(TOPIC)?;
            bail!(
                "neither caught up nor failed after {CATCH_UP_LIMIT:?}\n{}\n{}",
                ends_table(&wanted, &found),
                describe(node, LINK, TOPIC)
            );
        }
        std::thread::sleep(POLL);
    }
}

fn failed_partitions(node: &Node) -> Result<Failed> {
    let mirror = node.mirror_json(WEST, LINK, TOPIC)?;
    let rows = mirror["mirror_lags"].as_array().with_context(|| format!("no partitions in {mirror}"))?;
    let failed = rows.iter().filter(|row| row["state"] == "FAILED");
    let named = failed.map(|row| {
        let number = row["partition"].as_i64().with_context(|| format!("no partition in {row}"))?;
        let reported = |key: &str| row[key].as_str().unwrap_or_default().to_owned();
        Ok((i32::try_from(number)?, (reported("error"), reported("error_message"))))
    });
    named.collect()
}

/// Waits until one mirror partition has grown by `more` records.
fn wait_mirrored(node: &mut Node, west: &KafkaCluster, partition: i32, more: i64) -> Result<()> {
    let mut reader = RawReader::new(&west.bootstrap())?;
    let deadline = Instant::now() + MIRRORED_LIMIT;
    let mut wanted = None;
    loop {
        let end = reader.ends_if_exists(TOPIC)?.and_then(|ends| ends.get(&partition).map(|(_, end)| *end));
        let end = end.unwrap_or(0);
        let wanted = *wanted.get_or_insert(end + more);
        if end >= wanted {
            return Ok(());
        }
        node.check_running()?;
        if Instant::now() >= deadline {
            bail!(
                "partition {partition}: {end} of {wanted} mirrored after {MIRRORED_LIMIT:?}\n{}",
                describe(node, LINK, TOPIC)
            );
        }
        std::thread::sleep(POLL);
    }
}

fn last_batch(west: &KafkaCluster, partition: i32) -> Result<RawBatch> {
    let end = RawReader::new(&west.bootstrap())?.log_end(TOPIC, partition)?;
    batch_at(west, partition, end - 1)
}

fn batch_at(west: &KafkaCluster, partition: i32, offset: i64) -> Result<RawBatch> {
    let batches = RawReader::new(&west.bootstrap())?.fetch(TOPIC, partition, offset)?;
    batches.into_iter().next().with_context(|| format!("nothing in partition {partition} at offset {offset}"))
}

/// Checks that consumers see the same records in the source and the mirror, within the mirror's offset range.
fn compare_what_is_there(source: &Side, mirror: &Side) -> Result<()> {
    for (mut source, mirror) in read_both(source, mirror)? {
        source.records.retain(|offset, _| (mirror.start..mirror.end).contains(offset));
        check_same_records(&source, &mirror)?;
    }
    Ok(())
}
