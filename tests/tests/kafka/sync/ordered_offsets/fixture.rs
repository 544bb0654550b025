//! Two single-broker clusters with one link for each application.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::lockstep::node::Node;
use tests::wait_until;

pub const LIMIT: Duration = Duration::from_secs(180);

pub struct Fixture {
    pub east: KafkaCluster,
    pub west: KafkaCluster,
    pub node: Node,
}

impl Fixture {
    pub fn start(version: &str, parent: &Path) -> Result<Self> {
        let node = Node::bootstrap("node-1", parent)?;
        let start = |name| {
            let cluster = KafkaCluster::start(KafkaConfig::single(name, parent).version(version))?;
            node.cli(&["cluster", "create", name, "--bootstrap-server", &cluster.bootstrap()])
                .map(|_| cluster)
        };
        Ok(Self { east: start("east")?, west: start("west")?, node })
    }

    /// Runs a command line of words without spaces.
    pub fn run(&self, line: &str) -> Result<()> {
        self.node.cli(&line.split_whitespace().collect::<Vec<_>>()).map(drop)
    }

    /// Creates a link for the topics and groups whose names begin with the link's.
    pub fn create_link(&self, link: &str, flags: &str) -> Result<()> {
        self.run(&format!(
            "link create {link} --source east --destination west --topics {link}* --groups {link}* {flags}"
        ))
    }

    pub fn protection(&self, link: &str) -> Result<Value> {
        Ok(self.node.get_json(&format!("/kafka/v3/clusters/west/links/{link}"))?["protection"].take())
    }

    /// Waits until the mirror has this status, and returns the mirror.
    pub fn wait_status(&self, link: &str, topic: &str, status: &str) -> Result<Value> {
        wait_until(&format!("'{topic}' is {status}"), LIMIT, || {
            let mirror = self.node.mirror_json("west", link, topic)?;
            ensure!(mirror["mirror_status"] == status, "{mirror:#}");
            Ok(mirror)
        })
    }

    pub fn wait_unordered(&self, link: &str, topics: &[&str]) -> Result<()> {
        wait_until(&format!("'{link}' promises the order for all topics but {topics:?}"), LIMIT, || {
            check_unordered(&self.protection(link)?, topics)
        })
    }

    /// Waits for the end of the link's failover, and returns the assessment in its result.
    pub fn wait_failed_over(&self, link: &str) -> Result<Value> {
        wait_until(&format!("'{link}' has failed over"), LIMIT, || {
            let mut row =
                self.node.get_json(&format!("/lockstep/v1/clusters/west/links/{link}/operation"))?;
            ensure!(row["operation"]["state"] == "DONE", "{row:#}");
            Ok(row["protection"].take())
        })
    }
}

/// Checks that an assessment withdraws the promise for exactly these topics.
pub fn check_unordered(protection: &Value, topics: &[&str]) -> Result<()> {
    let risks = protection["risks"].as_array().with_context(|| format!("no risks in {protection:#}"))?;
    let mut named = Vec::new();
    for risk in risks.iter().filter(|risk| risk["kind"] == "OFFSETS_NOT_ORDERED") {
        ensure!(risk["severity"] == "WARNING" && risk["topic_count"] != 0, "{risk:#}");
        named.extend(risk["topics"].as_array().into_iter().flatten().filter_map(Value::as_str));
    }
    ensure!(named == topics, "the topics without order should be {topics:?}: {protection:#}");
    Ok(())
}
