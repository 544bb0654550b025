//! Reads the health of one mirror topic from the API, the CLI and the metrics.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::lockstep::node::Node;
use tests::poll_until;

/// A stall shows after 60 s. The rest is for a busy machine.
pub const LIMIT: Duration = Duration::from_secs(120);
pub const POLL: Duration = Duration::from_millis(250);

/// A link with one mirror topic, which has the link's name.
#[derive(Clone, Copy)]
pub struct Mirror {
    pub link: &'static str,
    pub destination: &'static str,
}

impl Mirror {
    pub fn json(self, node: &Node) -> Result<Value> {
        node.mirror_json(self.destination, self.link, self.link)
    }

    pub fn link_json(self, node: &Node) -> Result<Value> {
        node.get_json(&format!("/kafka/v3/clusters/{}/links/{}", self.destination, self.link))
    }

    /// Waits until the topic has this health, and then checks every view.
    pub fn wait(self, node: &Node, health: &str, reason: &str) -> Result<()> {
        let is_done = |mirror: &Value| mirror["health"].is_null() || shows(mirror, health, reason);
        poll_until(LIMIT, POLL, || self.json(node).ok().filter(is_done));
        self.check(node, health, reason)
    }

    /// Checks that every view shows this health, with a reason that contains `reason`.
    pub fn check(self, node: &Node, health: &str, reason: &str) -> Result<()> {
        for row in [self.json(node)?, self.link_json(node)?] {
            let found =
                ["mirror_status", "link_state", "health", "health_reason"].map(|key| row[key].to_string());
            ensure!(shows(&row, health, reason), "expected {health} with '{reason}', found {found:?}");
        }
        let link = self.link;
        for (command, line_start) in [
            (&["mirror", "list"][..], link),
            (&["link", "list"], link),
            (&["status"], link),
            (&["mirror", "describe", link, "--link", link], "Health"),
            (&["link", "describe", link], "Health"),
        ] {
            let output = node.cli(command)?;
            let line = output.lines().find(|line| line.starts_with(line_start)).unwrap_or_default();
            ensure!(
                line.contains(health) && line.contains(reason),
                "{command:?} does not show {health}:\n{output}"
            );
        }
        let labels = format!("link=\"{link}\",cluster=\"{}\"", self.destination);
        let healthy = u8::from(["OK", "WAITING"].contains(&health));
        let metrics = node.get_text("/metrics")?;
        for sample in [
            format!("lockstep_link_health{{{labels},health=\"{health}\"}} 1"),
            format!("lockstep_link_healthy{{{labels}}} {healthy}"),
            format!("lockstep_mirror_topic_health{{{labels},topic=\"{link}\",health=\"{health}\"}} 1"),
            format!("lockstep_mirror_topic_healthy{{{labels},topic=\"{link}\"}} {healthy}"),
        ] {
            ensure!(metrics.lines().any(|line| line == sample), "the metrics lack {sample}");
        }
        Ok(())
    }
}

fn shows(row: &Value, health: &str, reason: &str) -> bool {
    row["health"] == health && row["health_reason"].as_str().unwrap_or_default().contains(reason)
}
