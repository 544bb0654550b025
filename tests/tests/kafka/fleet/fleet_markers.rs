//! Tests an exactly-once source with many partitions, whose gaps share WriteTxnMarkers requests. A lost request
//! then affects many partitions at once, and each of them must stay exact.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use tests::kafka::cluster::{JVM_LOW_OVERHEAD, KafkaCluster, KafkaConfig};
use tests::load::PROFILES;
use tests::load::create_topic;
use tests::load::transactions::{TransactionalLoad, TransactionalProducer, TransactionsConfig, wait_ended};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::{create_mirror, describe, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::image::{LogImage, check_exact, compare_images};
use tests::verify::settled::check_active;
use tests::verify::wire::{Marker, RawBatch, RawReader};

const TOPIC: &str = "ledger";
const PARTITIONS: i32 = 48;
const NODES: usize = 3;
const BROKERS: u16 = 3;
const BACKLOG_TRANSACTIONS: u32 = 40;
const ABORTED_EVERY: u32 = 5;
/// Without sharing, a request fills at most one gap. With it, a request can fill one in each partition.
const GAPS_PER_REQUEST_MIN: usize = 2;
/// Markers are appended but not acknowledged for this long before the frozen broker is killed.
const FROZEN: Duration = Duration::from_secs(2);
/// This covers an unclean takeover and the loss of a broker on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(250);

#[test]
fn gaps_of_many_partitions_share_requests() {
    Scenario::share("shared-markers", |scenario| {
        scenario.sampled_versions(|version, parent| count_requests(scenario, version, parent))
    });
}

#[test]
fn many_transactional_partitions_are_exact_after_kills() {
    Scenario::share("fleet-markers", |scenario| {
        scenario.sampled_versions(|version, parent| fill_with_kills(scenario, version, parent))
    });
}

fn count_requests(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let east = start_source(scenario, version, parent)?;
    let request_log = ["-Xmx512m", "-Dorg.slf4j.simpleLogger.log.kafka.request.logger=debug"];
    let jvm = request_log.into_iter().chain(JVM_LOW_OVERHEAD).map(str::to_owned).collect();
    let west = KafkaCluster::start_tuned(KafkaConfig::single(WEST, parent).version(version), &[], jvm)?;
    let mut node = Node::bootstrap("node-1", parent)?;
    create_mirror(&node, &east, &west, LINK, TOPIC)?;
    wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
    let (source, mirror) = sides(&east, &west, TOPIC);
    compare_images(&source, &mirror, check_exact)?;

    let gaps: usize = LogImage::read_all(&source)?.iter().map(|image| image.gaps().len()).sum();
    let log = fs::read_to_string(&west.running_brokers()[0].log)?;
    let requests = log.matches(r#""requestApiKeyName":"WRITE_TXN_MARKERS""#).count();
    eprintln!("{gaps} gaps took {requests} WriteTxnMarkers requests");
    ensure!((1..=gaps / GAPS_PER_REQUEST_MIN).contains(&requests), "{requests} requests for {gaps} gaps");
    node.sigterm()
}

fn fill_with_kills(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let east = start_source(scenario, version, parent)?;
    let west = KafkaConfig { brokers: BROKERS, ..KafkaConfig::single(WEST, parent).version(version) };
    let mut west = KafkaCluster::start(west)?;
    let mut fleet = Fleet::bootstrap(parent, NODES, false)?;
    create_mirror(fleet.any()?, &east, &west, LINK, TOPIC)?;
    let load = TransactionalLoad::start(&TransactionsConfig {
        bootstrap: east.bootstrap(),
        topic: TOPIC.to_owned(),
        partitions: PARTITIONS,
        producers: 2,
        transactions_per_second: 6,
        seed: scenario.seed(),
    })?;
    wait_flowing(&fleet, &east, &west).context("before the first kill")?;
    scenario.note("the backlog is copied");
    lose_a_node(&mut fleet, &east, &west).context("after the loss of a node")?;

    // One owner dies with markers in flight. The others survive with their own requests in doubt.
    let (node, broker) = (fleet.busiest()?, scenario.rng().random_range(1..=BROKERS));
    west.pause(broker)?;
    std::thread::sleep(FROZEN);
    fleet.kill(&node)?;
    west.kill(broker)?;
    fleet.restart(&node)?;
    west.restart(broker)?;
    wait_flowing(&fleet, &east, &west).context("after the loss of a node and a broker")?;
    scenario.note(&format!("records flow after the kills of {node} and broker {broker}"));

    load.stop()?;
    wait_ended(&east.bootstrap(), TOPIC)?;
    wait_caught_up(fleet.node(&node)?, &east, &west, (LINK, TOPIC), LIMIT)?;
    check_active(fleet.any()?, WEST, LINK, TOPIC)?;
    let (source, mirror) = sides(&east, &west, TOPIC);
    let raw = compare_images(&source, &mirror, check_exact)?;
    let seen = compare::records(&source, &mirror)?;
    eprintln!("equal: raw {raw:?}, to a consumer {seen:?}");
    ensure!(raw.aborted > 0 && seen.records == raw.records as u64, "{raw:?}, {seen:?}");
    fleet.shut_down()
}

/// Kills a node, prints the stalls of its partitions, and restarts it after the others have taken over.
fn lose_a_node(fleet: &mut Fleet, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    fleet.wait_settled(NODES)?;
    let node = fleet.busiest_follower()?;
    let status = fleet.any()?.mirror_json(WEST, LINK, TOPIC)?;
    let rows = status["mirror_lags"].as_array().context("the mirror has no partitions")?;
    let was_owned =
        |partition: i32| rows.iter().any(|row| row["partition"] == partition && row["node"] == node);
    fleet.kill(&node)?;
    let owned = wait_flowing(fleet, east, west)?.into_iter().filter(|(partition, _)| was_owned(*partition));
    let stalls: Vec<Duration> = owned.map(|(_, stall)| stall).collect();
    eprintln!("the partitions of the killed {node} filled a new gap after {stalls:.1?}");
    fleet.restart(&node)
}

/// Starts the source cluster and writes a backlog in which each transaction covers all partitions.
fn start_source(scenario: &Scenario, version: &str, parent: &Path) -> Result<KafkaCluster> {
    let east = KafkaCluster::start(KafkaConfig::single("east", parent).version(version))?;
    create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
    let mut producer = TransactionalProducer::new(&east.bootstrap(), TOPIC, "backlog", PROFILES[1])?;
    let mut rng = scenario.rng();
    for number in 1..=BACKLOG_TRANSACTIONS {
        producer.begin()?;
        (0..PARTITIONS).try_for_each(|partition| producer.write(partition, &mut rng))?;
        producer.end(if number % ABORTED_EVERY == 0 { Marker::Abort } else { Marker::Commit })?;
    }
    wait_ended(&east.bootstrap(), TOPIC)?;
    Ok(east)
}

/// Waits until every partition has filled a gap that the source gets after this call. Returns the time that
/// each partition took, the shortest first.
fn wait_flowing(fleet: &Fleet, east: &KafkaCluster, west: &KafkaCluster) -> Result<Vec<(i32, Duration)>> {
    let (started, mut times) = (Instant::now(), Vec::new());
    let mut waiting = RawReader::new(&east.bootstrap())?.ends(TOPIC)?;
    let mut reader = RawReader::new(&west.bootstrap())?;
    let mut has_marker_from = |partition, offset| -> Result<bool> {
        Ok(reader.log_end(TOPIC, partition)? > offset
            && reader.fetch(TOPIC, partition, offset)?.iter().any(RawBatch::is_control))
    };
    let flowing = poll_until(LIMIT, POLL, || {
        for (partition, (_, end)) in waiting.clone() {
            if has_marker_from(partition, end).ok()? {
                waiting.remove(&partition);
                times.push((partition, started.elapsed()));
            }
        }
        waiting.is_empty().then_some(())
    });
    ensure!(
        flowing.is_some(),
        "partitions {:?} stall: {}",
        waiting.keys(),
        describe(fleet.any()?, LINK, TOPIC)
    );
    Ok(times)
}
