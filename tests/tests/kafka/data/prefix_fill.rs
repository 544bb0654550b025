//! Tests a source that deleted records before its mirror was created. The mirror must start at the same
//! offsets, even if the node is killed during the fill or a broker loses the new log start offset.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;
use tests::kafka::client::{Batching, delete_records, own_topic_configs, write_keyed, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::mirror::{create_link, create_mirror_from_latest, describe, ends_table, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::image::LogImage;
use tests::verify::settled::{check_active, wait_no_lag};
use tests::verify::wire::{RawReader, TopicEnds};

const TOPIC: &str = "history";
const LINK: &str = "east-west";
const WEST: &str = "west";
const PARTITIONS: i32 = 4;

/// Partitions 0 to 2 are under load. Partition 0 has no deleted records.
const LOADED: i32 = 3;
/// The partition whose prefix needs several filler batches of 100,000 offsets. Its log starts inside a batch.
const LONG: i32 = 1;
const LONG_RECORDS: u32 = 900_000;
const LONG_LEFT: std::ops::Range<i64> = 10_000..60_000;
/// The number of records that remain after a second deletion, which happens during the fill.
const LONG_LEFT_LATER: std::ops::Range<i64> = 1_000..10_000;
/// The partition with a random log start, which may be inside its first batch.
const SHORT: i32 = 2;
const SHORT_RECORDS: u32 = 100_000;
/// The partition whose records are all deleted.
const EMPTIED: i32 = 3;
const EMPTIED_RECORDS: u32 = 450_000;
const WRITTEN_TO_EMPTIED: u32 = 100;
const RECORDS_PER_SECOND: u32 = 300;
const WRITTEN_LIMIT: Duration = Duration::from_secs(30);

/// Brokers checkpoint log start offsets 30 s after they start, and then every minute. Without the periodic checkpoint,
/// a killed broker is certain to lose the trim.
const LOG_START_NOT_CHECKPOINTED: (&str, &str) = ("log.flush.start.offset.checkpoint.interval.ms", "3600000");
/// Kafka's default interval. A trim is confirmed only after the interval has passed, so the broker restarts with this
/// value.
const LOG_START_CHECKPOINTED: (&str, &str) = (LOG_START_NOT_CHECKPOINTED.0, "60000");
/// The earliest kills precede any catalog update. The latest come just after the topic and its prefix are recorded.
const EARLY_KILL_AFTER_MS: std::ops::RangeInclusive<u64> = 0..=300;
/// A restarted node waits 20 s before it continues a fill, because fillers have old timestamps.
const FILL_LIMIT: Duration = Duration::from_secs(60);
const FILL_POLL: Duration = Duration::from_millis(2);
const REPORTED_LIMIT: Duration = Duration::from_secs(30);
const RETRIM_LIMIT: Duration = Duration::from_secs(60);
/// A trim is confirmed once it has lasted for more than a minute.
const SETTLED_LIMIT: Duration = Duration::from_secs(110);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(200);

/// A topic with `cleanup.policy=compact`, which rules out DeleteRecords. Its mirror's prefix is too long to fill with
/// markers.
const STATE: &str = "state";
const STATE_RECORDS: u32 = 30_000;
const STATE_LATER: u32 = 700;
const MARKERS_MAX: &str = "gap.fill.markers.max=10000";

#[test]
fn mirror_starts_at_the_source_log_start_despite_kills() {
    Scenario::share("prefix-fill", |scenario| {
        let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
        let forgetful = KafkaConfig::single(WEST, scenario.directory())
            .property(LOG_START_NOT_CHECKPOINTED.0, LOG_START_NOT_CHECKPOINTED.1)
            // The deletion of a scratch topic would save the trim.
            .property("delete.topic.enable", "false");
        let mut west = KafkaCluster::start(forgetful)?;
        let mut rng = scenario.rng();
        let (load, starts) = prepare_source(scenario, &east, &mut rng)?;

        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        begin_state(&node, &east, &west)?;
        // A fast machine fills the prefixes in less than a second, so nothing may precede the first kill.
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        let mut fixture = Fill { west: RawReader::new(&west.bootstrap())?, starts, kills_during_fill: 0 };
        kill_early(&mut node, &mut rng)?;
        fixture.kill_when_filling(&mut node)?;
        kill_early(&mut node, &mut rng)?;
        let moved = advance_source_log_start(&east, &mut rng)?;
        fixture.starts.insert(LONG, moved);
        fixture.kill_when_filling(&mut node)?;
        // Only a kill during the fill tests the fill's recovery.
        ensure!(fixture.kills_during_fill > 0, "no kill hit a fill that was under way");

        wait_status(&node, "PENDING_SYNCHRONIZE", REPORTED_LIMIT)?;
        fixture.wait_trimmed(&mut node, FILL_LIMIT)?;
        let shown = status(&node)?;
        ensure!(shown == "PENDING_SYNCHRONIZE", "{shown} though the cut may still be lost");

        // The node is frozen, so that the test sees the lost trim before the node repeats it.
        node.pause()?;
        west.kill(1)?;
        west.restart_with(1, LOG_START_CHECKPOINTED)?;
        let found = fixture.west.ends(TOPIC)?;
        node.resume()?;
        let lost: Vec<i32> = fixture.untrimmed(&found);
        eprintln!("cuts lost with the broker: partitions {lost:?}");
        ensure!(!lost.is_empty(), "the broker lost no cut, so nothing is proven: {found:?}");
        let before = load.acknowledged();
        fixture.wait_trimmed(&mut node, RETRIM_LIMIT)?;
        load.wait_acknowledged(before + u64::from(RECORDS_PER_SECOND), WRITTEN_LIMIT)?;
        load.stop()?;
        write_records(&east.bootstrap(), TOPIC, EMPTIED, WRITTEN_TO_EMPTIED, Batching::Large)?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        compare_what_is_left(&east, &west)?;

        wait_status(&node, "ACTIVE", SETTLED_LIMIT)?;
        check_active(&node, WEST, LINK, TOPIC)?;
        wait_no_lag(&node, WEST, LINK, TOPIC)?;
        compare_what_is_left(&east, &west)?;
        check_state(&mut node, &east, &west)?;
        node.sigterm()
    });
}

#[test]
fn an_active_mirror_keeps_its_trim_in_a_crash_without_any_periodic_checkpoint() {
    Scenario::share("durable-trim", |scenario| {
        let forgetful = KafkaConfig::single(WEST, scenario.directory())
            .property(LOG_START_NOT_CHECKPOINTED.0, LOG_START_NOT_CHECKPOINTED.1);
        let (east, mut west) =
            KafkaCluster::start_both(KafkaConfig::single("east", scenario.directory()), forgetful)?;
        create_topic(&east.bootstrap(), TOPIC, 1, &[])?;
        write_records(&east.bootstrap(), TOPIC, 0, 100, Batching::Large)?;
        delete_records(&east.bootstrap(), TOPIC, &[(0, 100)])?;
        write_records(&east.bootstrap(), TOPIC, 0, 10, Batching::Large)?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        let mut fixture = Fill {
            west: RawReader::new(&west.bootstrap())?,
            starts: [(0, 100)].into(),
            kills_during_fill: 0,
        };
        fixture.wait_trimmed(&mut node, FILL_LIMIT)?;
        let trimmed_at = Instant::now();
        wait_status(&node, "ACTIVE", SETTLED_LIMIT)?;
        scenario.note(&format!("the mirror is ACTIVE {:?} after its trim", trimmed_at.elapsed()));

        node.pause()?;
        west.kill(1)?;
        west.restart(1)?;
        let found = fixture.west.ends(TOPIC)?;
        ensure!(fixture.untrimmed(&found).is_empty(), "the broker has lost the trim: {found:?}");
        node.resume()?;
        node.sigterm()
    });
}

/// Creates the compacted topic and mirrors it from the latest offsets. Partition 1 has no earlier records.
fn begin_state(node: &Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    create_topic(&east.bootstrap(), STATE, 2, &[("cleanup.policy", "compact")])?;
    write_keyed(&east.bootstrap(), STATE, 0, STATE_RECORDS)?;
    node.cli(&["link", "update", LINK, "--config", MARKERS_MAX])?;
    create_mirror_from_latest(node, west, LINK, STATE)?;
    for partition in 0..2 {
        write_keyed(&east.bootstrap(), STATE, partition, STATE_LATER)?;
    }
    Ok(())
}

/// Checks that the compacted mirror was trimmed to its start offset despite the kills, and that its policy is
/// `compact`.
fn check_state(node: &mut Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    let (begins, later) = (i64::from(STATE_RECORDS), i64::from(STATE_LATER));
    let wanted: TopicEnds = BTreeMap::from([(0, (begins, begins + later)), (1, (0, later))]);
    let mut reader = RawReader::new(&west.bootstrap())?;
    let started_at = Instant::now();
    while reader.ends(STATE)? != wanted {
        node.check_running()?;
        if started_at.elapsed() > SETTLED_LIMIT {
            bail!("{STATE}: {:?}\n{}", reader.ends(STATE)?, describe(node, LINK, STATE));
        }
        std::thread::sleep(POLL);
    }
    eprintln!("{STATE} begins where it was told to {:?} later", started_at.elapsed());
    let configs = own_topic_configs(&west.bootstrap(), STATE)?;
    ensure!(configs.get("cleanup.policy").is_some_and(|policy| policy == "compact"), "{configs:?}");
    ensure!(configs.get("retention.ms").is_none_or(|kept| kept != "-1"), "{configs:?}");
    let side =
        |cluster: &KafkaCluster| Side { name: "it", bootstrap: cluster.bootstrap(), topic: STATE.to_owned() };
    let at_or_after = |cluster| -> Result<Vec<_>> {
        let partitions = LogImage::read_all(&side(cluster))?;
        let firsts = [begins, 0];
        let records = partitions.into_iter().zip(firsts).map(|(image, first)| {
            image.records.into_iter().filter(|(offset, _)| *offset >= first).collect::<BTreeMap<_, _>>()
        });
        Ok(records.collect())
    };
    let (source, mirror) = (at_or_after(east)?, at_or_after(west)?);
    ensure!(source == mirror, "the records differ");
    ensure!(mirror.iter().all(|records| !records.is_empty()), "nothing was compared");
    Ok(())
}

/// Creates a source topic with deleted prefixes. Returns a running load and each partition's log start offset.
fn prepare_source(
    scenario: &Scenario,
    east: &KafkaCluster,
    rng: &mut StdRng,
) -> Result<(Load, BTreeMap<i32, i64>)> {
    let bootstrap = east.bootstrap();
    create_topic(&bootstrap, TOPIC, PARTITIONS, &[])?;
    let started = Instant::now();
    for (partition, count) in [(LONG, LONG_RECORDS), (SHORT, SHORT_RECORDS), (EMPTIED, EMPTIED_RECORDS)] {
        write_records(&bootstrap, TOPIC, partition, count, Batching::Large)?;
    }
    eprintln!("a past written in {:?}", started.elapsed());
    let mut reader = RawReader::new(&bootstrap)?;
    let long = inside_a_batch(&mut reader, LONG, || i64::from(LONG_RECORDS) - rng.random_range(LONG_LEFT))?;
    let short = rng.random_range(1..i64::from(SHORT_RECORDS));
    let starts =
        BTreeMap::from([(0, 0), (LONG, long), (SHORT, short), (EMPTIED, i64::from(EMPTIED_RECORDS))]);
    let load =
        Load::start(&LoadConfig::fresh(&bootstrap, TOPIC, LOADED, RECORDS_PER_SECOND, scenario.seed()))?;
    load.wait_acknowledged(u64::from(RECORDS_PER_SECOND), WRITTEN_LIMIT)?;
    let deleted: Vec<(i32, i64)> = starts
        .iter()
        .filter(|(_, start)| **start > 0)
        .map(|(partition, start)| (*partition, *start))
        .collect();
    delete_records(&bootstrap, TOPIC, &deleted)?;
    eprintln!("log starts at the source: {starts:?}");
    Ok((load, starts))
}

/// Returns an offset from `draw` that is not the first of its batch.
fn inside_a_batch(reader: &mut RawReader, partition: i32, mut draw: impl FnMut() -> i64) -> Result<i64> {
    const DRAWS_MAX: u32 = 100;
    for _ in 0..DRAWS_MAX {
        let offset = draw();
        let batches = reader.fetch(TOPIC, partition, offset)?;
        let holder = batches.first().with_context(|| format!("no batch at offset {offset}"))?;
        if holder.base_offset < offset && offset <= holder.last_offset() {
            return Ok(offset);
        }
    }
    bail!("no offset inside a batch in {DRAWS_MAX} draws: are there batches of several records?")
}

/// Advances the long partition's log start while its mirror is being filled up to the previous log start.
fn advance_source_log_start(east: &KafkaCluster, rng: &mut StdRng) -> Result<i64> {
    let mut reader = RawReader::new(&east.bootstrap())?;
    let start =
        inside_a_batch(&mut reader, LONG, || i64::from(LONG_RECORDS) - rng.random_range(LONG_LEFT_LATER))?;
    delete_records(&east.bootstrap(), TOPIC, &[(LONG, start)])?;
    eprintln!("the source's log starts at offset {start} by now");
    Ok(start)
}

fn kill_early(node: &mut Node, rng: &mut StdRng) -> Result<()> {
    std::thread::sleep(Duration::from_millis(rng.random_range(EARLY_KILL_AFTER_MS)));
    node.kill9()?;
    node.restart()
}

/// Tracks the progress of the prefix fill.
struct Fill {
    west: RawReader,
    /// The source's log start offsets.
    starts: BTreeMap<i32, i64>,
    /// The number of kills that hit a partly filled partition.
    kills_during_fill: u32,
}

impl Fill {
    /// Kills the node as soon as its current process has extended the long prefix.
    fn kill_when_filling(&mut self, node: &mut Node) -> Result<()> {
        let started = Instant::now();
        let before = self.filled()?;
        let grown = poll_until(FILL_LIMIT, FILL_POLL, || {
            self.filled().map(|now| (now > before).then_some(())).transpose()
        });
        grown.unwrap_or_else(|| bail!("no filler in {FILL_LIMIT:?}\n{}", describe(node, LINK, TOPIC)))?;
        node.kill9()?;
        let found = self.ends()?;
        let in_part = |(partition, start): (&i32, &i64)| {
            found.get(partition).is_some_and(|(_, end)| (1..*start).contains(end))
        };
        self.kills_during_fill += u32::from(self.starts.iter().any(in_part));
        eprintln!("killed {:?} after its start with {found:?}", started.elapsed());
        node.restart()
    }

    /// Returns the log end offset of the mirror partition with the long prefix.
    fn filled(&mut self) -> Result<i64> {
        Ok(self.ends()?.get(&LONG).map_or(0, |(_, end)| *end))
    }

    fn ends(&mut self) -> Result<TopicEnds> {
        Ok(self.west.ends_if_exists(TOPIC)?.unwrap_or_default())
    }

    /// Waits until every partition starts where the source's does.
    fn wait_trimmed(&mut self, node: &mut Node, limit: Duration) -> Result<()> {
        let started = Instant::now();
        loop {
            let found = self.ends()?;
            if found.len() == self.starts.len() && self.untrimmed(&found).is_empty() {
                eprintln!("log starts equal after {:?}", started.elapsed());
                return Ok(());
            }
            node.check_running()?;
            if started.elapsed() >= limit {
                let wanted =
                    self.starts.iter().map(|(partition, start)| (*partition, (*start, -1))).collect();
                bail!(
                    "log starts differ after {limit:?}\n{}\n{}",
                    ends_table(&wanted, &found),
                    describe(node, LINK, TOPIC)
                );
            }
            std::thread::sleep(POLL);
        }
    }

    /// Returns the partitions whose log start differs from the source's.
    fn untrimmed(&self, found: &TopicEnds) -> Vec<i32> {
        let starts_there = |(partition, start): &(&i32, &i64)| {
            found.get(*partition).is_some_and(|(first, _)| first == *start)
        };
        self.starts.iter().filter(|pair| !starts_there(pair)).map(|(partition, _)| *partition).collect()
    }
}

/// Returns the mirror's status from `mirror describe`.
fn status(node: &Node) -> Result<String> {
    let reported = node.cli(&["mirror", "describe", TOPIC, "--link", LINK, "-o", "json"])?;
    let shown: Value = serde_json::from_str(&reported).with_context(|| format!("not JSON: {reported}"))?;
    Ok(shown["mirror_status"].as_str().with_context(|| format!("no status: {reported}"))?.to_owned())
}

fn wait_status(node: &Node, wanted: &str, limit: Duration) -> Result<()> {
    let started = Instant::now();
    let seen =
        poll_until(limit, POLL, || status(node).map(|found| (found == wanted).then_some(())).transpose());
    seen.unwrap_or_else(|| bail!("not {wanted} after {limit:?}:\n{}", describe(node, LINK, TOPIC)))?;
    eprintln!("{wanted} after {:?}", started.elapsed());
    Ok(())
}

fn compare_what_is_left(east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    let side =
        |name, cluster: &KafkaCluster| Side { name, bootstrap: cluster.bootstrap(), topic: TOPIC.to_owned() };
    let (source, destination) = (side("source", east), side("destination", west));
    let by_batch = compare::raw_batches(&source, &destination)?;
    let by_record = compare::records(&source, &destination)?;
    eprintln!("equal by batch {by_batch:?}, by record {by_record:?}");
    let ends = RawReader::new(&west.bootstrap())?.ends(TOPIC)?;
    let left: i64 = ends.values().map(|(start, end)| end - start).sum();
    // A batch that contains a log start is compared in full, so the batch comparison counts more records.
    ensure!(i64::try_from(by_record.records)? == left, "{left} offsets at the destination, {by_record:?}");
    ensure!(by_batch.records > by_record.records, "no log start inside a batch: {by_batch:?}, {by_record:?}");
    Ok(())
}
