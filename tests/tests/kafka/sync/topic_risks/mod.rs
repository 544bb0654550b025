//! Tests that the configs, partitions and replicas of a mirror topic reach its protection, health and stop result.

mod edits;
mod replicas;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::node::Node;
use tests::poll_until;

const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

fn has_risk(mirror: &Value, kind: &str) -> bool {
    mirror["protection"]["risks"].as_array().into_iter().flatten().any(|risk| risk["kind"] == kind)
}

fn wait_for(node: &Node, topic: &str, what: &str, is_met: impl Fn(&Value) -> bool) -> Result<Value> {
    let shown = || node.mirror_json(WEST, LINK, topic);
    poll_until(LIMIT, POLL, || shown().ok().filter(&is_met))
        .with_context(|| format!("'{topic}' does not show {what}: {}", shown().unwrap_or_default()))
}

fn wait_at_risk(node: &Node, topic: &str, kind: &str) -> Result<Value> {
    wait_for(node, topic, kind, |mirror| has_risk(mirror, kind) && mirror["health"] != "OK")
}

fn wait_healthy(node: &Node, topic: &str) -> Result<Value> {
    wait_for(node, topic, "OK", |mirror| mirror["health"] == "OK" && mirror["mirror_layout"].is_object())
}

fn mirror_command(node: &Node, arguments: &[&str]) -> Result<String> {
    node.cli(&[&["mirror"], arguments, &["--link", LINK]].concat())
}

/// Stops the topics. Each result must have the given kind of risk, or be complete.
fn stop(node: &Node, verb: &str, expected: &[(&str, Option<&str>)]) -> Result<()> {
    for (topic, _) in expected {
        mirror_command(node, &[verb, topic, "--yes"])?;
    }
    for (topic, kind) in expected {
        let mirror = wait_for(node, topic, "STOPPED", |mirror| mirror["mirror_status"] == "STOPPED")?;
        ensure!(mirror["stop_result"]["complete"] == kind.is_none(), "{mirror:#}");
        ensure!(kind.is_none_or(|kind| has_risk(&mirror, kind)), "no {kind:?}: {mirror:#}");
    }
    Ok(())
}
