//! A test fixture for `gap.fill=cleaner`: a source with one broker, a destination with three, and a fleet.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::kafka::admin::wait_placement;
use crate::kafka::client::own_topic_configs;
use crate::kafka::cluster::{KafkaCluster, KafkaConfig};
use crate::load::changelog::{CLEANER_BACKOFF, Changelog, SEGMENT_MS};
use crate::load::compaction::BROKER_PROPERTIES;
use crate::lockstep::fault_setup::RecordAge;
use crate::lockstep::fleet::Fleet;
use crate::lockstep::link_fixture::{LINK, WEST, sides};
use crate::lockstep::mirror::{create_link, describe, mirrored};
use crate::poll_until;
use crate::support::scenario::Scenario;
use crate::verify::cleaned::check_cleaned;
use crate::verify::compare::{self, Side};
use crate::verify::image::{LogImage, check_same_records};
use crate::verify::wire::RawReader;

/// The ids of the destination's brokers.
pub const BROKERS: RangeInclusive<u16> = 1..=3;
/// The mirror's list of partitions whose leader may hold fillers.
pub const ON_LEADERS: &str = "uncleaned_fillers";
/// The mirror's list of partitions in which only followers may hold fillers.
pub const ON_FOLLOWERS: &str = "follower_fillers";
pub const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";

/// The limit of each wait. It covers an unclean takeover and the loss of a broker on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);
const SEGMENT_CAP_MS: &str = "1000";

/// The clusters and the fleet. The link starts with the default `gap.fill`.
#[derive(Debug)]
pub struct CleanerFixture {
    pub east: KafkaCluster,
    pub west: KafkaCluster,
    pub fleet: Fleet,
    seed: u64,
}

impl CleanerFixture {
    /// Starts everything. `properties` apply to the destination, which keeps Kafka's default dirty ratio.
    pub fn start(
        scenario: &Scenario,
        version: &str,
        parent: &Path,
        nodes: usize,
        properties: &[(&str, &str)],
    ) -> Result<CleanerFixture> {
        let start = |name, brokers, properties: &[(&str, &str)]| {
            let config = KafkaConfig { brokers, ..KafkaConfig::single(name, parent).version(version) };
            KafkaCluster::start(
                properties.iter().fold(config, |config, (key, value)| config.property(key, value)),
            )
        };
        let east = start("east", 1, &BROKER_PROPERTIES)?;
        let common = [CLEANER_BACKOFF, ("auto.leader.rebalance.enable", "false")];
        let west = start(WEST, *BROKERS.end(), &[&common, properties].concat())?;
        let fleet = Fleet::bootstrap(parent, nodes, false)?;
        create_link(fleet.any()?, &east, &west, LINK)?;
        let fixture = CleanerFixture { east, west, fleet, seed: scenario.seed() };
        fixture.set_link_config("topic.config.sync.ms=1000")?;
        fixture.set_link_config(&format!("gap.fill.cleaner.segment.ms={SEGMENT_CAP_MS}"))?;
        scenario.note("the brokers and the fleet run");
        Ok(fixture)
    }

    /// Creates a compacted topic at the source.
    pub fn changelog(&self, topic: &str, partitions: i32, age: RecordAge) -> Result<Changelog> {
        Changelog::create(&self.east.bootstrap(), topic, partitions, age.age(), self.seed)
    }

    pub fn set_link_config(&self, config: &str) -> Result<()> {
        self.fleet.any()?.cli(&["link", "update", LINK, "--config", config]).map(drop)
    }

    /// Runs `lockstep mirror ACTION TOPIC` on the link, and returns its standard output and standard error.
    pub fn mirror(&self, action: &str, topic: &str, flags: &[&str]) -> Result<String> {
        let output =
            self.fleet.any()?.cli_output(&[&["mirror", action, topic, "--link", LINK], flags].concat())?;
        let text = output.stdout + &output.stderr;
        ensure!(output.status.success(), "mirror {action} {topic} failed: {text}");
        Ok(text)
    }

    pub fn status(&self, topic: &str) -> Result<Value> {
        self.fleet.any()?.mirror_json(WEST, LINK, topic)
    }

    pub fn sides(&self, topic: &str) -> (Side, Side) {
        sides(&self.east, &self.west, topic)
    }

    /// Returns the sum of the log end offsets at the source and at the destination.
    pub fn ends(&self, topic: &str) -> Result<(i64, i64)> {
        let sum = |cluster: &KafkaCluster| mirrored(&mut RawReader::new(&cluster.bootstrap())?, topic);
        Ok((sum(&self.east)?, sum(&self.west)?))
    }

    /// Waits until `condition` is true, and retries its errors. A failure shows the mirror's status.
    pub fn wait(&self, topic: &str, what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
        let mut last = Ok(false);
        let met = poll_until(LIMIT, POLL, || {
            last = condition().map_err(|error| format!("{error:#}"));
            (last == Ok(true)).then_some(())
        });
        let node = self.fleet.any()?;
        met.with_context(|| {
            format!("{topic}: waited {LIMIT:?} for {what} ({last:?}): {}", describe(node, LINK, topic))
        })
    }

    pub fn wait_state(&self, topic: &str, state: &str) -> Result<()> {
        self.wait(topic, state, || Ok(self.status(topic)?["mirror_status"] == state))
    }

    pub fn wait_caught_up(&self, topic: &str) -> Result<()> {
        self.wait(topic, "the last offset", || self.ends(topic).map(|(source, mirror)| source == mirror))
    }

    /// Waits until the mirror has caught up and is ACTIVE. A consumer must then read exactly the source's records.
    pub fn check_exact(&self, topic: &str) -> Result<()> {
        self.wait_caught_up(topic)?;
        self.wait_state(topic, "ACTIVE")?;
        let (source, mirror) = self.sides(topic);
        compare::records(&source, &mirror).map(drop)
    }

    /// Pauses the mirror and waits until all its partitions have stopped.
    pub fn pause(&self, topic: &str) -> Result<()> {
        self.mirror("pause", topic, &[])?;
        self.wait_state(topic, "PAUSED")?;
        self.wait(topic, "stopped partitions", || {
            Ok(rows(&self.status(topic)?, "mirror_lags").iter().all(|row| row["state"] != "RUNNING"))
        })
    }

    pub fn wait_in_sync(&self, topic: &str) -> Result<()> {
        let bootstrap = self.west.bootstrap();
        wait_placement(&bootstrap, topic, LIMIT, "in sync", |_, found| found.in_sync.len() == BROKERS.len())
            .map(drop)
    }

    /// Waits until the mirror reports that no partition leader holds fillers.
    pub fn wait_reported_clean(&self, topic: &str) -> Result<()> {
        self.wait(topic, "clean leaders", || Ok(rows(&self.status(topic)?, ON_LEADERS).is_empty()))
    }

    pub fn wait_temporary_configs(&self, topic: &str) -> Result<()> {
        self.wait(topic, "the temporary configs", || {
            let configs = own_topic_configs(&self.west.bootstrap(), topic)?;
            let is_capped = configs.get("segment.ms").is_some_and(|value| value == SEGMENT_CAP_MS);
            Ok(is_capped && configs.get(DIRTY_RATIO).is_some_and(|ratio| ratio.parse() == Ok(0.0)))
        })
    }

    pub fn wait_original_configs(&self, topic: &str) -> Result<()> {
        self.wait(topic, "the original configs", || check_original_configs(&self.west, topic).map(|()| true))
    }

    /// Writes later records until the mirror reports no fillers. Every replica must then equal the source, and
    /// the temporary configs must go back.
    pub fn clean_followers(&self, topic: &str, changelog: &mut Changelog) -> Result<()> {
        self.wait(topic, "clean followers", || {
            changelog.write_later()?;
            let status = self.status(topic)?;
            Ok(rows(&status, ON_LEADERS).is_empty() && rows(&status, ON_FOLLOWERS).is_empty())
        })?;
        self.wait_caught_up(topic)?;
        let (source, mirror) = self.sides(topic);
        let originals = LogImage::read_all(&source)?;
        for broker in BROKERS {
            for (original, copy) in originals.iter().zip(LogImage::read_replicas(&mirror, broker.into())?) {
                check_same_records(original, &copy).with_context(|| format!("{topic} on broker {broker}"))?;
            }
        }
        check_cleaned(&source, &mirror)?;
        self.wait_original_configs(topic)
    }
}

/// Returns a list of the mirror's status. A missing list is empty.
pub fn rows<'a>(status: &'a Value, list: &str) -> &'a [Value] {
    status[list].as_array().map_or(&[], Vec::as_slice)
}

/// Checks that a copy of a [`Changelog`] has neither temporary config.
pub fn check_original_configs(cluster: &KafkaCluster, topic: &str) -> Result<()> {
    let configs = own_topic_configs(&cluster.bootstrap(), topic)?;
    let has_own_segments = configs.get("segment.ms").is_some_and(|value| value == SEGMENT_MS);
    ensure!(has_own_segments && !configs.contains_key(DIRTY_RATIO), "{topic} has the configs {configs:?}");
    Ok(())
}

/// Checks that the mirror's list `list` covers every filler of `image`, and returns the number of fillers.
pub fn check_reported(status: &Value, list: &str, image: &LogImage) -> Result<usize> {
    let fillers = image.clone().split_fillers();
    let row = rows(status, list).iter().find(|row| row["partition"] == image.partition);
    let range =
        row.and_then(|row| Some(row["from_offset"].as_i64()?..row["to_offset"].as_i64().unwrap_or(i64::MAX)));
    let range = range.unwrap_or_default();
    let missing = fillers.keys().find(|offset| !range.contains(offset));
    ensure!(
        missing.is_none(),
        "{list} lacks offset {missing:?} of partition {}: {status:#}",
        image.partition
    );
    Ok(fillers.len())
}
