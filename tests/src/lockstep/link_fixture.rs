//! A test fixture with two single-broker clusters, one Lockstep node and a link between the clusters.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::kafka::cluster::{KafkaCluster, KafkaConfig};
use crate::lockstep::mirror::{create_link, describe, mirrored, wait_caught_up_while};
use crate::lockstep::node::Node;
use crate::poll_until;
use crate::support::scenario::Scenario;
use crate::verify::compare::Side;
use crate::verify::settled::{check_active_or_starting, wait_no_lag};
use crate::verify::wire::RawReader;

pub const LINK: &str = "east-west";
pub const WEST: &str = "west";

const KILL_AFTER_MS: std::ops::RangeInclusive<u64> = 200..=6_000;

/// A restarted node waits 20 s if it does not know what its previous process wrote.
const PROGRESS_LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);

pub struct LinkFixture {
    pub east: KafkaCluster,
    pub west: KafkaCluster,
    pub node: Node,
    pub rng: StdRng,
    pub seed: u64,
}

impl LinkFixture {
    /// Starts both clusters with the same version and broker properties, starts a node and creates the link.
    pub fn start(
        scenario: &Scenario,
        version: &str,
        parent: &Path,
        properties: &[(&str, &str)],
    ) -> Result<LinkFixture> {
        let (east, west) = start_clusters(version, parent, properties)?;
        let node = Node::bootstrap("node-1", parent)?;
        create_link(&node, &east, &west, LINK)?;
        Ok(LinkFixture { east, west, node, rng: scenario.rng(), seed: scenario.seed() })
    }

    pub fn mirror(&self, topics: &[&str]) -> Result<()> {
        topics
            .iter()
            .try_for_each(|topic| self.node.cli(&["mirror", "create", topic, "--link", LINK]).map(drop))
    }

    /// Kills the node with SIGKILL after a random delay and restarts it.
    pub fn kill(&mut self) -> Result<()> {
        let wait = Duration::from_millis(self.rng.random_range(KILL_AFTER_MS));
        std::thread::sleep(wait);
        self.node.kill9()?;
        self.node.restart().with_context(|| format!("after a kill {wait:?} later"))
    }

    /// Kills and restarts the node after its current process has mirrored something, because killing an idle
    /// mirror proves nothing. Returns the number of offsets that were mirrored before the call.
    pub fn kill_while_mirroring(&mut self, topic: &str) -> Result<i64> {
        let mut reader = RawReader::new(&self.west.bootstrap())?;
        let before = mirrored(&mut reader, topic)?;
        let grown = || mirrored(&mut reader, topic).map(|now| (now > before).then_some(())).transpose();
        let begun = poll_until(PROGRESS_LIMIT, POLL, grown);
        begun.with_context(|| {
            format!("nothing mirrored in {PROGRESS_LIMIT:?}: {}", describe(&self.node, LINK, topic))
        })??;
        self.kill()?;
        Ok(before)
    }

    /// Waits until the mirror has caught up and Lockstep reports no lag. The source must be idle.
    pub fn settle(&mut self, topic: &str, limit: Duration) -> Result<()> {
        let check = |node: &mut Node| {
            node.check_running()?;
            let mirror = node.mirror_json(WEST, LINK, topic)?;
            // A failed mirror needs an operator, so waiting would not help.
            ensure!(mirror["mirror_status"] != "FAILED", "{mirror:#}");
            Ok(())
        };
        wait_caught_up_while(&mut self.node, &self.east, &self.west, (LINK, topic), limit, check)?;
        wait_no_lag(&self.node, WEST, LINK, topic)?;
        check_active_or_starting(&self.node, WEST, LINK, topic)
    }

    /// Returns the source topic and the mirror topic, for a comparison.
    pub fn sides(&self, topic: &str) -> (Side, Side) {
        sides(&self.east, &self.west, topic)
    }
}

/// Starts the single-broker clusters `east` and `west`, with the same version and broker properties.
pub fn start_clusters(
    version: &str,
    parent: &Path,
    properties: &[(&str, &str)],
) -> Result<(KafkaCluster, KafkaCluster)> {
    let config = |name: &str| {
        let plain = KafkaConfig::single(name, parent).version(version);
        let set = |config: KafkaConfig, (key, value): &(&str, &str)| config.property(key, value);
        properties.iter().fold(plain, set)
    };
    KafkaCluster::start_both(config("east"), config(WEST))
}

pub fn sides(source: &KafkaCluster, mirror: &KafkaCluster, topic: &str) -> (Side, Side) {
    let side =
        |name, cluster: &KafkaCluster| Side { name, bootstrap: cluster.bootstrap(), topic: topic.to_owned() };
    (side("source", source), side("mirror", mirror))
}
