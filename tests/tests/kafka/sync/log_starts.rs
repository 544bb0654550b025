//! Tests the start offsets of mirrors. A mirror can start at the source's log end or at a timestamp, and its
//! offsets stay exact when the node is killed. With log start sync, a mirror deletes what its source deletes,
//! but never past a group's committed offset and not while it is paused.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tests::kafka::client::{
    Batching, add_partitions, delete_records, write_keyed, write_records, write_values,
};
use tests::kafka::cluster::KafkaCluster;
use tests::kafka::groups::commit_offsets;
use tests::load::create_topic;
use tests::lockstep::link_fixture::start_clusters;
use tests::lockstep::mirror::{create_link, create_mirror_from_latest, describe, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::image::LogImage;
use tests::verify::wire::{RawReader, RawRecord, TopicEnds};

const LINK: &str = "east-west";
const WEST: &str = "west";
const START: &str = "mirror.start.offset.spec";
const FOLLOW: &str = "log.start.offset.sync.enable";

/// This prefix needs several filler batches of 100,000 offsets, so that a kill can interrupt the fill.
const LONG: u32 = 900_000;
const SHORT: u32 = 1_500;
const LATER: u32 = 40;

const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
/// A deletion at the source needs one round.
const QUIET_ROUNDS: u32 = 2;
/// The log start sync runs every five seconds.
const FOLLOWS_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn mirrors_start_at_the_configured_offset_and_follow_deletions() {
    Scenario::share("log-starts", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut world = Fixture::start(version, parent)?;
            world.invalid_start_offset_is_rejected_with_a_hint()?;
            world.latest_is_resolved_once_despite_kills()?;
            world.timestamp_is_resolved_to_an_offset()?;
            world.start_offset_applies_to_compacted_topics()?;
            world.mirrored_records_stay_when_retention_overtakes_a_mirror()?;
            world.log_start_is_synced_only_when_enabled()?;
            world.node.sigterm()
        })
    });
}

struct Fixture {
    east: KafkaCluster,
    west: KafkaCluster,
    node: Node,
}

impl Fixture {
    fn start(version: &str, parent: &Path) -> Result<Self> {
        let (east, west) = start_clusters(version, parent, &[])?;
        let node = Node::bootstrap("node-1", parent)?;
        create_link(&node, &east, &west, LINK)?;
        Ok(Self { east, west, node })
    }

    fn invalid_start_offset_is_rejected_with_a_hint(&self) -> Result<()> {
        let refused = self.node.set_link_configs(LINK, &[(START, "newest")]).expect_err("no start");
        ensure!(
            format!("{refused:#}")
                .contains("mirror.start.offset.spec: must be earliest, latest, or a time such as"),
            "{refused:#}"
        );
        Ok(())
    }

    /// Partition 0 has many earlier records, partition 1 has a few, and partition 2 has none. Partition 3 is added
    /// later.
    fn latest_is_resolved_once_despite_kills(&mut self) -> Result<()> {
        const TOPIC: &str = "from-latest";
        let bootstrap = self.east.bootstrap();
        create_topic(&bootstrap, TOPIC, 3, &[])?;
        write_records(&bootstrap, TOPIC, 0, LONG, Batching::Large)?;
        write_records(&bootstrap, TOPIC, 1, SHORT, Batching::Large)?;
        // The kill is to hit a fill with filler records.
        self.node.set_link_configs(LINK, &[(START, "latest"), ("gap.fill.prefix", "record")])?;
        let plan = self.node.cli(&["mirror", "create", TOPIC, "--link", LINK, "--dry-run", "-o", "json"])?;
        let plan: Value = serde_json::from_str(&plan).context("a plan")?;
        ensure!(plan["offsets_to_fill"] == LONG + SHORT && plan["offsets_to_mirror"] == 0, "{plan}");
        create_topic(&bootstrap, "newer", 1, &[])?;
        write_records(&bootstrap, "newer", 0, LATER, Batching::Single)?;
        let plan =
            self.node.cli(&["mirror", "create", "newer", "--link", LINK, "--dry-run", "-o", "json"])?;
        let plan: Value = serde_json::from_str(&plan).context("a plan")?;
        ensure!(plan["offsets_to_fill"] == 0 && plan["offsets_to_mirror"] == LATER, "{plan}");

        self.node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        // The new value applies only to later mirrors. This mirror keeps the value that it was created with.
        self.node.set_link_configs(LINK, &[(START, "earliest")])?;
        let mut west = RawReader::new(&self.west.bootstrap())?;
        let grown = poll_until(LIMIT, Duration::from_millis(2), || {
            let ends = west.ends_if_exists(TOPIC).ok()??;
            ends.get(&0).map(|(_, end)| *end).filter(|end| *end > 0)
        });
        self.node.kill9()?;
        let grown = grown.context("no filler")?;
        ensure!(grown < i64::from(LONG), "the fill was over before the kill: {grown}");
        for partition in 0..3 {
            write_records(&bootstrap, TOPIC, partition, LATER, Batching::Single)?;
        }
        self.node.restart()?;
        let starts = [i64::from(LONG), i64::from(SHORT), 0];
        self.wait_starts(TOPIC, &starts)?;
        add_partitions(&bootstrap, TOPIC, 4)?;
        write_records(&bootstrap, TOPIC, 3, LATER, Batching::Single)?;
        self.check_identical_from(TOPIC, &[starts[0], starts[1], starts[2], 0])?;
        let reported = describe(&self.node, LINK, TOPIC);
        let shown: Value = serde_json::from_str(&reported).context("a mirror")?;
        ensure!(shown["gap_fill"] == "control" && shown["timestamp_lookups"].is_null(), "{reported}");
        let filled = shown["gap_offsets_filled"]["prefix"].as_i64().context("counted")?;
        ensure!((1..=i64::from(LONG + SHORT)).contains(&filled), "{reported}");
        self.node.set_link_configs(LINK, &[("gap.fill.prefix", "auto")])?;
        Ok(())
    }

    fn timestamp_is_resolved_to_an_offset(&mut self) -> Result<()> {
        const TOPIC: &str = "from-a-time";
        /// 2026-01-01 00:00 UTC.
        const NEW_YEAR_MS: i64 = 1_767_225_600_000;
        let bootstrap = self.east.bootstrap();
        create_topic(&bootstrap, TOPIC, 2, &[("retention.ms", "-1")])?;
        for (after_minutes, values) in [(1, &[&b"a"[..], b"b"][..]), (5, &[b"c"]), (9, &[b"d"])] {
            write_values(&bootstrap, TOPIC, 0, values, NEW_YEAR_MS + after_minutes * 60_000)?;
        }
        write_values(&bootstrap, TOPIC, 1, &[b"old"], NEW_YEAR_MS)?;
        let start = format!("{START}=2026-01-01T01:05+01:00");
        self.node.cli(&["mirror", "create", TOPIC, "--link", LINK, "--config", &start])?;
        self.check_identical_from(TOPIC, &[2, 1])
    }

    fn start_offset_applies_to_compacted_topics(&mut self) -> Result<()> {
        let bootstrap = self.east.bootstrap();
        // A topic that allows deletion is filled with records and trimmed. The other keeps control batches, which
        // consumers do not see.
        for (topic, policy, starts_at) in
            [("state", "compact", 0), ("recent-state", "compact,delete", i64::from(SHORT))]
        {
            create_topic(&bootstrap, topic, 1, &[("cleanup.policy", policy)])?;
            write_keyed(&bootstrap, topic, 0, SHORT)?;
            create_mirror_from_latest(&self.node, &self.west, LINK, topic)?;
            self.wait_ends(topic, (starts_at, i64::from(SHORT)))?;
            write_keyed(&bootstrap, topic, 0, LATER)?;
            self.wait_ends(topic, (starts_at, i64::from(SHORT + LATER)))?;
            let mirror = self.side(&self.west, topic);
            let latest = compare::latest_by_key(&mirror)?;
            let first = latest.values().map(|(offset, _)| *offset).min();
            ensure!(
                latest.len() == LATER as usize && first == Some(i64::from(SHORT)),
                "{policy}: {latest:?}"
            );
            self.node.cli(&["mirror", "failover", topic, "--link", LINK, "--yes", "--wait=false"])?;
            let has_stopped = || {
                let mirror = self.node.mirror_json(WEST, LINK, topic).ok()?;
                (mirror["mirror_status"] == "STOPPED").then_some(())
            };
            let stopped = poll_until(LIMIT, POLL, has_stopped);
            stopped.with_context(|| format!("not STOPPED: {}", describe(&self.node, LINK, topic)))?;
        }
        Ok(())
    }

    /// The lost offsets become a gap if filling them is allowed. Otherwise they stop the mirror.
    fn mirrored_records_stay_when_retention_overtakes_a_mirror(&mut self) -> Result<()> {
        const TOPIC: &str = "overtaken";
        const LOST: i64 = 400;
        let bootstrap = self.east.bootstrap();
        create_topic(&bootstrap, TOPIC, 1, &[])?;
        write_records(&bootstrap, TOPIC, 0, SHORT, Batching::Large)?;
        self.node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        wait_caught_up(&mut self.node, &self.east, &self.west, (LINK, TOPIC), LIMIT)?;
        let held = self.records(&self.west, TOPIC)?;
        self.node.cli(&["mirror", "pause", TOPIC, "--link", LINK])?;
        write_records(&bootstrap, TOPIC, 0, SHORT, Batching::Large)?;
        let first_left = i64::from(SHORT) + LOST;
        delete_records(&bootstrap, TOPIC, &[(0, first_left)])?;

        self.node.set_link_configs(LINK, &[("gap.fill", "fail")])?;
        self.node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
        let reported = poll_until(LIMIT, POLL, || {
            let mirror = self.node.mirror_json(WEST, LINK, TOPIC).ok()?;
            (mirror["mirror_topic_error"] == "RETENTION_GAP").then_some(mirror.to_string())
        });
        let told = reported.with_context(|| describe(&self.node, LINK, TOPIC))?;
        ensure!(told.contains(&format!("({LOST} offsets)")) && told.contains("gap.fill=auto"), "{told}");

        self.node.set_link_configs(LINK, &[("gap.fill", "auto")])?;
        self.node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
        self.wait_ends(TOPIC, (0, 2 * i64::from(SHORT)))?;
        let mirror = self.node.mirror_json(WEST, LINK, TOPIC)?;
        let told = mirror["lost_to_retention"].as_str().unwrap_or_default();
        ensure!(told.starts_with(&format!("{LOST} offsets of partitions 0 were deleted")), "{mirror:#}");
        let (left, now) = (self.records(&self.east, TOPIC)?, self.records(&self.west, TOPIC)?);
        ensure!(left.keys().next() == Some(&first_left), "the source kept others");
        let both: BTreeMap<i64, RawRecord> = held.into_iter().chain(left).collect();
        ensure!(now == both, "{} records at the mirror, and {} are held or left", now.len(), both.len());
        Ok(())
    }

    /// Returns the records of the topic's only partition, by offset.
    fn records(&self, cluster: &KafkaCluster, topic: &str) -> Result<BTreeMap<i64, RawRecord>> {
        let image = LogImage::read_all(&self.side(cluster, topic))?.pop().context("a partition")?;
        Ok(image.records.into_iter().filter(|(offset, _)| *offset >= image.start).collect())
    }

    fn log_start_is_synced_only_when_enabled(&mut self) -> Result<()> {
        const TOPIC: &str = "followed";
        const RECORDS: u32 = 1_000;
        let (east, west) = (self.east.bootstrap(), self.west.bootstrap());
        create_topic(&east, TOPIC, 2, &[])?;
        for partition in 0..2 {
            write_records(&east, TOPIC, partition, RECORDS, Batching::Large)?;
        }
        self.node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        wait_caught_up(&mut self.node, &self.east, &self.west, (LINK, TOPIC), LIMIT)?;
        commit_offsets(&west, "slow", TOPIC, &[(0, 150)])?;
        delete_records(&east, TOPIC, &[(0, 100), (1, 100)])?;
        let is_delayed =
            || describe(&self.node, LINK, TOPIC).contains("200 offsets are deleted").then_some(());
        poll_until(FOLLOWS_LIMIT, POLL, is_delayed).context("the deletion is not reported")?;
        self.starts_at(TOPIC, &[0, 0]).context("a deletion is delayed by default")?;

        self.node.set_link_configs(LINK, &[(FOLLOW, "true")])?;
        self.node.cli(&[
            "mirror",
            "clear-overrides",
            TOPIC,
            "--link",
            LINK,
            "--key",
            "deletion.delay.ms",
            "--yes",
        ])?;
        self.wait_starts(TOPIC, &[100, 100])?;
        delete_records(&east, TOPIC, &[(0, 400), (1, 400)])?;
        self.wait_starts(TOPIC, &[150, 400]).context("never past a group")?;
        let reported = poll_until(FOLLOWS_LIMIT, POLL, || {
            let told = self.node.cli(&["link", "task", "list", LINK]).ok()?;
            told.contains("the committed offset of group 'slow'").then_some(told)
        });
        reported.context("who holds the cut back isn't told")?;
        commit_offsets(&west, "slow", TOPIC, &[(0, 900)])?;
        self.wait_starts(TOPIC, &[400, 400])?;

        self.node.cli(&["mirror", "pause", TOPIC, "--link", LINK])?;
        delete_records(&east, TOPIC, &[(0, 500), (1, 1_000)])?;
        wait_rounds(&self.node, LINK, Task::LogStarts, QUIET_ROUNDS)?;
        self.starts_at(TOPIC, &[400, 400]).context("it is paused")?;
        self.node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
        self.wait_starts(TOPIC, &[500, 1_000])?;
        for partition in 0..2 {
            write_records(&east, TOPIC, partition, LATER, Batching::Single)?;
        }
        self.check_identical_from(TOPIC, &[500, 1_000])
    }

    fn side(&self, cluster: &KafkaCluster, topic: &str) -> Side {
        Side { name: "it", bootstrap: cluster.bootstrap(), topic: topic.to_owned() }
    }

    fn ends(&self, topic: &str) -> Result<TopicEnds> {
        Ok(RawReader::new(&self.west.bootstrap())?.ends_if_exists(topic)?.unwrap_or_default())
    }

    fn starts_at(&self, topic: &str, starts: &[i64]) -> Result<()> {
        let found: Vec<i64> = self.ends(topic)?.values().map(|(start, _)| *start).collect();
        ensure!(found == starts, "{topic} starts at {found:?}, and should at {starts:?}");
        Ok(())
    }

    fn wait_starts(&mut self, topic: &str, starts: &[i64]) -> Result<()> {
        let started_at = Instant::now();
        while let Err(error) = self.starts_at(topic, starts) {
            self.node.check_running()?;
            if started_at.elapsed() > LIMIT {
                return Err(error.context(describe(&self.node, LINK, topic)));
            }
            std::thread::sleep(POLL);
        }
        eprintln!("{topic} starts at {starts:?} after {:?}", started_at.elapsed());
        Ok(())
    }

    fn wait_ends(&mut self, topic: &str, wanted: (i64, i64)) -> Result<()> {
        let started_at = Instant::now();
        loop {
            let found = self.ends(topic)?;
            if found.get(&0) == Some(&wanted) {
                return Ok(());
            }
            self.node.check_running()?;
            if started_at.elapsed() > LIMIT {
                bail!("{topic}: {found:?}, not {wanted:?}\n{}", describe(&self.node, LINK, topic));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Deletes the source records that the mirror skipped, and checks that both topics are then identical.
    fn check_identical_from(&mut self, topic: &str, starts: &[i64]) -> Result<()> {
        let cut: Vec<(i32, i64)> =
            (0..).zip(starts.iter().copied()).filter(|(_, start)| *start > 0).collect();
        delete_records(&self.east.bootstrap(), topic, &cut)?;
        wait_caught_up(&mut self.node, &self.east, &self.west, (LINK, topic), LIMIT)?;
        let (source, mirror) = (self.side(&self.east, topic), self.side(&self.west, topic));
        let by_batch = compare::raw_batches(&source, &mirror)?;
        let by_record = compare::records(&source, &mirror)?;
        eprintln!("{topic}: equal by batch {by_batch:?}, by record {by_record:?}");
        ensure!(by_record.records > 0, "nothing was compared");
        Ok(())
    }
}
