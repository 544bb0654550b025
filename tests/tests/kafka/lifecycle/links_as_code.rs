//! Tests `lockstep import mm2`, `apply` and `export`. An imported file mirrors the topics and groups that its
//! regular expressions select, a second apply changes nothing, and a stopped mirror stays stopped.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::mirror::wait_caught_up;
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;

const LINK: &str = "east-west";
const LIMIT: Duration = Duration::from_secs(120);
const FLOW: &str = "
clusters = east, west
east->west.enabled = true
east->west.topics = orders-[0-9]+.*
topics.exclude = .*-tmp
groups = app-[0-9]
sync.group.offsets.enabled = true
sync.topic.acls.enabled = false
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
";

#[test]
fn an_imported_file_is_applied_exported_and_applied_again() {
    Scenario::share("links-as-code", |scenario| run(scenario.directory()));
}

fn run(parent: &Path) -> Result<()> {
    let start = |name: &str| KafkaCluster::start(KafkaConfig::single(name, parent));
    let (east, west) = (start("east")?, start("west")?);
    let mut node = Node::bootstrap("node-1", parent)?;
    for topic in ["orders-1", "orders-1-tmp", "my-orders-1", "pay"] {
        create_topic(&east.bootstrap(), topic, 1, &[])?;
        write_records(&east.bootstrap(), topic, 0, 10, Batching::Large)?;
    }
    for group in ["app-1", "app-10"] {
        commit_offsets(&east.bootstrap(), group, "orders-1", &[(0, 5)])?;
    }
    let write = |name: &str, text: &str| {
        fs::write(parent.join(name), text).map(|()| parent.join(name).display().to_string())
    };
    let servers =
        format!("east.bootstrap.servers={}\nwest.bootstrap.servers={}", east.bootstrap(), west.bootstrap());
    let imported = node.cli(&["import", "mm2", &write("mm2.properties", &format!("{FLOW}{servers}"))?])?;
    let listed = "  mirrors:\n  - {topic: pay, replication_factor: 1, configs: {retention.ms: 999999999}}\n";
    let file = write("links.yaml", &format!("{imported}{listed}"))?;

    ensure!(apply(&node, &file, &["--dry-run"])? == 5);
    ensure!(apply(&node, &file, &[])? == 5, "the dry run must leave every change");
    for topic in ["orders-1", "pay"] {
        wait_caught_up(&mut node, &east, &west, (LINK, topic), LIMIT)?;
    }
    wait_rounds(&node, LINK, Task::AutoCreate, 2)?;
    ensure!(mirrors(&node)? == ["orders-1 ACTIVE", "pay ACTIVE"], "{:?}", mirrors(&node)?);
    node.cli(&["link", "sync-offsets", LINK])?;
    let synced =
        |group| committed_offsets(&west.bootstrap(), group, "orders-1", 1).map(|at| at.get(&0) == Some(&5));
    ensure!(synced("app-1")? && !synced("app-10")?);

    let exported = node.cli(&["export"])?;
    ensure!(exported.contains("999999999") && exported.contains("replication_factor: 1"), "{exported}");
    for unchanged in [&file, &write("exported.yaml", &exported)?] {
        ensure!(apply(&node, unchanged, &["--prune"])? == 0, "{unchanged}");
    }

    node.cli(&["mirror", "failover", "pay", "--link", LINK, "--yes", "--wait"])?;
    ensure!(apply(&node, &file, &[])? == 0);
    ensure!(mirrors(&node)? == ["orders-1 ACTIVE", "pay STOPPED"], "{:?}", mirrors(&node)?);
    node.cli(&["mirror", "delete", "pay", "--link", LINK, "--yes"])?;
    let refused = node.cli_output(&["apply", "-f", &file])?;
    ensure!(!refused.status.success() && mirrors(&node)? == ["orders-1 ACTIVE"], "{}", refused.stderr);
    node.sigterm()
}

/// Applies the file and returns the number of changes.
fn apply(node: &Node, file: &str, flags: &[&str]) -> Result<usize> {
    let result: Value =
        serde_json::from_str(&node.cli(&[&["apply", "-f", file, "-o", "json"][..], flags].concat())?)?;
    Ok(result["changes"].as_array().context("changes")?.len())
}

fn mirrors(node: &Node) -> Result<Vec<String>> {
    let page = node.get_json(&format!("/kafka/v3/clusters/west/links/{LINK}/mirrors"))?;
    let line =
        |row: &Value| format!("{} {}", row["mirror_topic_name"], row["mirror_status"]).replace('"', "");
    Ok(page["data"].as_array().context("rows")?.iter().map(line).collect())
}
