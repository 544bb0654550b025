//! Tests promotion and failover, which turn a mirror topic into an ordinary topic. A promoted topic has all
//! the source's records, and a failed-over topic keeps what was mirrored. Lockstep writes nothing afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use serde_json::Value;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{Batching, own_topic_configs, write_records, write_transaction};
use tests::kafka::cluster::KafkaCluster;
use tests::load::{Load, LoadConfig, LoadReport, create_topic, now_ms};
use tests::lockstep::link_fixture::{LinkFixture, start_clusters};
use tests::lockstep::mirror::{create_mirror, describe, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::settled::check_active;
use tests::verify::stopped;
use tests::verify::wire::RawReader;

const TOPIC: &str = "orders";
const ACTIVE: &str = "clicks";
const PAUSED: &str = "payments";
const LINK: &str = "east-west";
const WEST: &str = "west";
/// Topics that a pattern fails over together with [`TOPIC`].
const QUIET: [&str; 3] = ["quiet-1", "quiet-2", "quiet-3"];
const PARTITIONS: i32 = 3;
/// The source topic's `compression.type`. The mirror topic gets it only when it stops.
const CODEC: &str = "lz4";
const RECORDS_PER_SECOND: u32 = 600;

const MIRRORED_LIMIT: Duration = Duration::from_secs(60);
/// This limit covers the quiet period of ten seconds, a restart after a kill and the fence.
const STOP_LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
const WRITTEN: u64 = 1_500;
const RECORDS: u32 = 100;
/// The expiry time of transactional ids. It is long enough to mirror two records.
const EXPIRES_AFTER: Duration = Duration::from_secs(12);
/// These rounds take longer than every retry delay and than a promotion's quiet period.
const QUIET_ROUNDS: u32 = 3;
/// The delay between the stop command and the kill, which can hit any step of the fence.
const KILL_AFTER_MS: std::ops::RangeInclusive<u64> = 0..=300;

#[test]
fn promoted_topic_has_every_record_and_accepts_writes() {
    Scenario::share("promote", |scenario| {
        scenario.sampled_versions(|version, parent| promote(scenario, version, parent))
    });
}

#[test]
fn failover_keeps_mirrored_records_despite_source_outage_and_kill() {
    Scenario::share("failover", |scenario| {
        scenario.sampled_versions(|version, parent| fail_over(scenario, version, parent))
    });
}

/// A stop fences the gap markers as well as the records, even if the destination has expired the mirror's transactional
/// id.
#[test]
fn a_mirror_with_gaps_stops_with_every_record() {
    Scenario::share("fence-with-gaps", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let forget_ms = EXPIRES_AFTER.as_millis().to_string();
            let forgets = [
                ("transactional.id.expiration.ms", forget_ms.as_str()),
                ("transaction.remove.expired.transaction.cleanup.interval.ms", "1000"),
            ];
            let mut fixture = LinkFixture::start(scenario, version, parent, &forgets)?;
            create_topic(&fixture.east.bootstrap(), TOPIC, 1, &[])?;
            for value in [b"one", b"two"] {
                write_transaction(&fixture.east.bootstrap(), TOPIC, 0, &[value], now_ms())?;
            }
            fixture.mirror(&[TOPIC])?;
            fixture.settle(TOPIC, MIRRORED_LIMIT)?;
            // A paused mirror never waits for the requests of a killed process to expire, so its stop needs the fence.
            fixture.node.cli(&["mirror", "pause", TOPIC, "--link", LINK])?;
            fixture.node.kill9()?;
            fixture.node.restart()?;
            let is_forgotten = scenario.rng().random_bool(0.5);
            if is_forgotten {
                std::thread::sleep(EXPIRES_AFTER + Duration::from_secs(3));
            }
            fixture.node.cli(&["mirror", "failover", TOPIC, "--link", LINK, "--yes", "--wait=90s"])?;
            ensure!(stopped::is_fenced(&fixture.node.mirror_json(WEST, LINK, TOPIC)?), "no fence was needed");
            let by_markers = fixture.node.log_text()?.contains("fencing with markers");
            ensure!(by_markers || !is_forgotten, "the destination still knew the transactional id");
            let (source, mirror) = fixture.sides(TOPIC);
            let compared = compare::records(&source, &mirror)?;
            ensure!(compared.records == 2, "{compared:?}");
            write_transaction(&mirror.bootstrap, TOPIC, 0, &[b"own"], now_ms())?;
            let own = read_values(&mirror)?;
            ensure!(own == [b"one".to_vec(), b"two".to_vec(), b"own".to_vec()], "{own:?}");
            fixture.node.sigterm()
        })
    });
}

/// Returns the record values of partition 0, whose transactions must all be committed.
fn read_values(side: &Side) -> Result<Vec<Vec<u8>>> {
    let mut reader = RawReader::new(&side.bootstrap)?;
    let end = reader.log_end(&side.topic, 0)?;
    let mut values = Vec::new();
    for batch in reader.batches(&side.topic, 0, 0..end) {
        let batch = batch?;
        if !batch.is_control() {
            values.extend(batch.records()?.into_iter().filter_map(|record| record.value));
        }
    }
    Ok(values)
}

struct Fixture {
    east: KafkaCluster,
    west: KafkaCluster,
    node: Node,
}

impl Fixture {
    /// Starts a mirror under load.
    fn start(scenario: &Scenario, version: &str, parent: &Path) -> Result<(Fixture, Load)> {
        let (east, west) = start_clusters(version, parent, &[])?;
        create_topic(
            &east.bootstrap(),
            TOPIC,
            PARTITIONS,
            &[("compression.type", CODEC), ("retention.ms", "86400000")],
        )?;
        let load = start_load(scenario, &east)?;
        let node = Node::bootstrap("node-1", parent)?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        let mut reader = RawReader::new(&west.bootstrap())?;
        let wanted = i64::try_from(WRITTEN)?;
        let begun = || mirrored(&mut reader, TOPIC).map(|count| (count > wanted).then_some(())).transpose();
        poll_until(MIRRORED_LIMIT, POLL, begun).unwrap_or_else(|| bail!("nothing mirrored"))?;
        Ok((Fixture { east, west, node }, load))
    }

    /// Waits until Lockstep has read the source's configs, while the source is still reachable.
    fn wait_configs_seen(&self) -> Result<()> {
        const LARGEST: (&str, &str) = ("max.message.bytes", "2000000");
        set_topic_config(&self.east.bootstrap(), TOPIC, LARGEST.0, LARGEST.1)?;
        let follows = || {
            let own = own_topic_configs(&self.west.bootstrap(), TOPIC);
            own.map(|own| own.get(LARGEST.0).filter(|value| *value == LARGEST.1).map(drop)).transpose()
        };
        poll_until(MIRRORED_LIMIT, POLL, follows).unwrap_or_else(|| bail!("{LARGEST:?} doesn't follow"))
    }

    fn mirror(&self) -> Result<Value> {
        self.node.mirror_json(WEST, LINK, TOPIC)
    }

    fn wait_stopped(&mut self, since: Instant) -> Result<Value> {
        loop {
            let mirror = self.mirror()?;
            if mirror["mirror_status"] == "STOPPED" {
                eprintln!("STOPPED after {:?}", since.elapsed());
                return Ok(mirror);
            }
            self.node.check_running()?;
            ensure!(since.elapsed() < STOP_LIMIT, "not STOPPED after {STOP_LIMIT:?}: {mirror:#}");
            std::thread::sleep(POLL);
        }
    }

    fn side(cluster: &KafkaCluster, name: &'static str) -> Side {
        Side { name, bootstrap: cluster.bootstrap(), topic: TOPIC.to_owned() }
    }

    /// Checks that Lockstep writes nothing to the stopped topic, refuses a pause or a resume, and ignores another
    /// failover.
    fn check_is_ordinary(&mut self) -> Result<()> {
        let before = RawReader::new(&self.west.bootstrap())?.ends(TOPIC)?;
        for action in ["pause", "resume"] {
            let output = self.node.cli_output(&["mirror", action, TOPIC, "--link", LINK])?;
            ensure!(output.stderr.contains("has STOPPED"), "{action}: {output:?}");
        }
        wait_rounds(&self.node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
        let after = RawReader::new(&self.west.bootstrap())?.ends(TOPIC)?;
        ensure!(before == after, "written after STOPPED: {before:?}, {after:?}");
        self.node
            .cli(&["mirror", "failover", TOPIC, "--link", LINK, "--yes", "--wait=false"])
            .context("twice is once")?;
        ensure!(self.mirror()?["mirror_status"] == "STOPPED");
        Ok(())
    }
}

fn start_load(scenario: &Scenario, cluster: &KafkaCluster) -> Result<Load> {
    Load::start(&LoadConfig::fresh(
        &cluster.bootstrap(),
        TOPIC,
        PARTITIONS,
        RECORDS_PER_SECOND,
        scenario.seed(),
    ))
}

fn promote(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let (mut fixture, load) = Fixture::start(scenario, version, parent)?;
    let output = fixture.node.cli_output(&["mirror", "promote", TOPIC, "--link", LINK, "--dry-run"])?;
    ensure!(output.status.success() && output.stderr.contains("Would promote orders"), "{output:?}");
    let asks = fixture.node.cli_output(&["mirror", "promote", TOPIC, "--link", LINK])?;
    ensure!(asks.status.code() == Some(2) && asks.stderr.contains("--yes"), "{asks:?}");

    fixture.node.cli(&["mirror", "promote", TOPIC, "--link", LINK, "--yes", "--wait=false"])?;
    let waits = poll_until(MIRRORED_LIMIT, POLL, || {
        let mirror = fixture.mirror().ok()?;
        let waits = mirror["waiting_for"].as_str()?.to_owned();
        (mirror["mirror_status"] == "PENDING_STOPPED" && waits.contains("producer id")).then_some(waits)
    });
    let waits = waits.context("it names who still writes")?;
    ensure!(waits.contains("partition"), "{waits}");
    fixture.node.cli(&["mirror", "promote", TOPIC, "--link", LINK, "--cancel"])?;
    check_active(&fixture.node, WEST, LINK, TOPIC).context("cancelled")?;

    fixture.node.cli(&["mirror", "promote", TOPIC, "--link", LINK, "--yes", "--wait=false"])?;
    wait_rounds(&fixture.node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
    let mirror = fixture.mirror()?;
    ensure!(mirror["mirror_status"] == "PENDING_STOPPED", "promoted under load: {mirror:#}");
    let report: LoadReport = load.stop()?;
    let since = Instant::now();
    // A node restart also restarts the quiet period.
    fixture.node.kill9()?;
    fixture.node.restart()?;
    let mirror = fixture.wait_stopped(since)?;
    let ends = stopped::ends(&mirror)?;
    let lags: Vec<&Value> =
        mirror["mirror_lags"].as_array().into_iter().flatten().map(|row| &row["lag"]).collect();
    ensure!(lags.iter().all(|lag| **lag == 0), "{mirror:#}");
    let compared = compare::raw_up_to(
        &Fixture::side(&fixture.east, "source"),
        &Fixture::side(&fixture.west, "destination"),
        &ends,
    )?;
    eprintln!("equal up to its end: {compared:?}");
    ensure!(compared.records == report.total(), "{} of {} acknowledged", compared.records, report.total());
    check_configs(&fixture.west)?;
    let (load, west) = (start_load(scenario, &fixture.west)?, fixture.west.bootstrap());
    stopped::write_after_stop(load, (&west, TOPIC), &ends, stopped::is_fenced(&mirror))?;
    check_clients_had_ids_of_mirrored_producers(&fixture, &ends)?;
    stopped::write_with_java(&fixture.west.bootstrap(), TOPIC, PARTITIONS)?;
    let more = start_load(scenario, &fixture.east)?;
    fixture.check_is_ordinary()?;
    more.stop()?;
    fixture.node.cli(&["link", "delete", LINK, "--yes"]).context("a link of STOPPED mirrors")?;
    fixture.node.sigterm()
}

/// Checks that the destination's clients got producer ids that the source also used. Both clusters count ids from the
/// same number. If a mirror kept the source's ids, brokers would drop those clients' first records as duplicates.
fn check_clients_had_ids_of_mirrored_producers(fixture: &Fixture, ends: &BTreeMap<i32, i64>) -> Result<()> {
    let ids = |cluster: &KafkaCluster, behind: bool| -> Result<BTreeSet<i64>> {
        let mut reader = RawReader::new(&cluster.bootstrap())?;
        let mut ids = BTreeSet::new();
        for (partition, end) in ends {
            let range = if behind { *end..reader.log_end(TOPIC, *partition)? } else { 0..*end };
            for batch in reader.batches(TOPIC, *partition, range) {
                ids.extend(Some(batch?).filter(|batch| !batch.is_control()).map(|batch| batch.producer_id));
            }
        }
        Ok(ids.into_iter().filter(|id| *id >= 0).collect())
    };
    let (mirrored, own) = (ids(&fixture.east, false)?, ids(&fixture.west, true)?);
    ensure!(!mirrored.is_disjoint(&own), "no id twice, so nothing is shown: {mirrored:?}, {own:?}");
    Ok(())
}

fn fail_over(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let (mut fixture, load) = Fixture::start(scenario, version, parent)?;
    for topic in QUIET {
        create_topic(&fixture.east.bootstrap(), topic, 1, &[])?;
        fixture.node.cli(&["mirror", "create", topic, "--link", LINK])?;
        wait_caught_up(&mut fixture.node, &fixture.east, &fixture.west, (LINK, topic), MIRRORED_LIMIT)?;
    }
    fixture.wait_configs_seen()?;
    fixture.east.kill(1)?;
    drop(load);
    let since = Instant::now();
    let output = fixture.node.cli_output(&[
        "mirror",
        "failover",
        "--pattern",
        ".*",
        "--link",
        LINK,
        "--yes",
        "--wait=false",
    ])?;
    ensure!(output.status.success(), "{output:?}");
    for topic in QUIET.into_iter().chain([TOPIC]) {
        let reported = output.stderr.lines().find(|line| line.contains(&format!("Failing over {topic} (")));
        ensure!(reported.is_some_and(|line| line.contains("will be lost")), "{topic}: {output:?}");
    }
    let wait = Duration::from_millis(scenario.rng().random_range(KILL_AFTER_MS));
    std::thread::sleep(wait);
    let was = fixture.mirror()?["mirror_status"].clone();
    fixture.node.kill9()?;
    eprintln!("killed {wait:?} after the order, {was}");
    fixture.node.restart()?;
    let said = fixture.node.cli_output(&["mirror", "failover", TOPIC, "--link", LINK, "--yes", "--wait"])?;
    ensure!(
        said.status.success() && said.stderr.contains("is STOPPED;"),
        "{said:?}\n{}",
        describe(&fixture.node, LINK, TOPIC)
    );
    let mirror = fixture.wait_stopped(since)?;
    ensure!(mirror["mirror_lags"][0]["lag"].is_null(), "the source is away: {mirror:#}");
    let all = [&["mirror", "failover", "--link", LINK, "--yes", "--wait"][..], &QUIET].concat();
    fixture.node.cli(&all)?;
    let ends = stopped::ends(&mirror)?;
    check_configs(&fixture.west)?;
    let (load, west) = (start_load(scenario, &fixture.west)?, fixture.west.bootstrap());
    stopped::write_after_stop(load, (&west, TOPIC), &ends, stopped::is_fenced(&mirror))?;

    // The mirrored records must match the source, and no more may follow when the source returns.
    fixture.east.restart(1)?;
    fixture.check_is_ordinary()?;
    let compared = compare::raw_up_to(
        &Fixture::side(&fixture.east, "source"),
        &Fixture::side(&fixture.west, "destination"),
        &ends,
    )?;
    eprintln!("equal up to its end: {compared:?}");
    ensure!(compared.records >= WRITTEN, "{compared:?}");
    delete_link(scenario, &mut fixture)?;
    fixture.node.sigterm()
}

/// Deletes the link with one stopped, one active and one paused mirror.
fn delete_link(scenario: &Scenario, fixture: &mut Fixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    for topic in [ACTIVE, PAUSED] {
        create_topic(&east, topic, PARTITIONS, &[])?;
        for partition in 0..PARTITIONS {
            write_records(&east, topic, partition, RECORDS, Batching::Large)?;
        }
        fixture.node.cli(&["mirror", "create", topic, "--link", LINK])?;
        wait_caught_up(&mut fixture.node, &fixture.east, &fixture.west, (LINK, topic), MIRRORED_LIMIT)?;
    }
    fixture.node.cli(&["mirror", "pause", PAUSED, "--link", LINK])?;
    let since = Instant::now();
    fixture.node.cli(&["link", "delete", LINK, "--failover-mirrors", "--yes"])?;
    eprintln!("a link and its mirrors gone after {:?}", since.elapsed());
    let links = fixture.node.get_json(&format!("/kafka/v3/clusters/{WEST}/links"))?;
    ensure!(links["data"].as_array().is_some_and(Vec::is_empty), "{links:#}");
    for topic in [ACTIVE, PAUSED] {
        let own = own_topic_configs(&west, topic)?;
        ensure!(!own.contains_key("compression.type"), "{topic} keeps what was held: {own:?}");
        let ends = (0..PARTITIONS).map(|partition| (partition, RECORDS.into()));
        let load = LoadConfig::fresh(&west, topic, PARTITIONS, RECORDS_PER_SECOND, scenario.seed());
        stopped::write_after_stop(Load::start(&load)?, (&west, topic), &ends.collect(), false)?;
    }
    Ok(())
}

/// Checks that the stop has released the configs that were overridden during mirroring.
fn check_configs(west: &KafkaCluster) -> Result<()> {
    let own = own_topic_configs(&west.bootstrap(), TOPIC)?;
    ensure!(own.get("compression.type").is_some_and(|codec| codec == CODEC), "{own:?}");
    ensure!(!own.contains_key("message.timestamp.after.max.ms"), "{own:?}");
    ensure!(own.get("retention.ms").map(String::as_str) == Some("86400000"), "{own:?}");
    Ok(())
}
