//! A fleet of an older build becomes one of this build, node by node, without stopping a mirror: between
//! the first restart and the last, both builds share the partitions and elect a Raft leader from both.
//! `cargo xtask nightly` builds the older one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::bridge::{Bridge, LINK, WEST};
use tests::client::write_transaction;
use tests::cluster::{KafkaCluster, KafkaConfig};
use tests::fleet::stage::{Stage, THREE};
use tests::load::{create_topic, now_ms};
use tests::mirror::create_link;
use tests::node::{Node, find_binary};
use tests::pair::TOPIC;
use tests::scenario::Scenario;
use tests::{compare, stopped};

/// Names the older binary.
const OLDER_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";
/// One second is promised and measured by the bench; here processes wait for two cores.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
const LIMIT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "wants the binary of an older commit in LOCKSTEP_OLDER_BIN"]
fn an_older_build_and_this_one_are_one_fleet() {
    Scenario::share("fleet-upgrade", |scenario| {
        let (older, newer) = (older_binary()?, find_binary()?);
        let mut stage = Stage::start_binary(scenario, THREE, older)?;
        for name in stage.fleet.names() {
            upgrade(&mut stage, &name, &newer)?;
            // In whichever build, the Raft leadership and partitions go from one to the other.
            let leader = stage.fleet.raft_leader()?;
            stage.event("kill -9 of the Raft leader", &[&leader], |stage| {
                stage.fleet.kill(&leader)?;
                stage.fleet.restart(&leader)?;
                stage.fleet.wait_settled(3).map(drop)
            })?;
        }
        operate(&mut stage)?;
        let quiet = stage.compare()?;
        check_is_fenced(quiet.fleet.any()?, TOPIC)?;
        quiet.fleet.end()
    });
}

#[test]
#[ignore = "wants the binary of an older commit in LOCKSTEP_OLDER_BIN"]
fn a_data_directory_of_an_older_build_opens() {
    Scenario::share("directory-upgrade", |scenario| {
        const TOPICS: [&str; 3] = ["active", "paused", "stopped"];
        let parent = scenario.directory();
        let east = KafkaCluster::start(KafkaConfig::single("east", parent))?;
        let west = KafkaCluster::start(KafkaConfig::single(WEST, parent))?;
        let node = Node::bootstrap_binary(older_binary()?, "node-1", parent)?;
        create_link(&node, &east, &west, LINK)?;
        let source = east.bootstrap();
        let mut bridge = Bridge { east, west, node, rng: scenario.rng(), seed: scenario.seed() };
        let add_mirror = |bridge: &mut Bridge, topic: &str| {
            create_topic(&source, topic, 1, &[])?;
            write_transaction(&source, topic, 0, &[b"before"], now_ms())?;
            bridge.mirror(&[topic])?;
            bridge.settle(topic, LIMIT)
        };
        TOPICS.into_iter().try_for_each(|topic| add_mirror(&mut bridge, topic))?;
        bridge.node.cli(&["mirror", "pause", "paused", "--link", LINK])?;
        bridge.node.cli(&["mirror", "failover", "stopped", "--link", LINK, "--yes", "--wait"])?;
        let ends_before = stopped::ends(&bridge.node.mirror_json(WEST, LINK, "stopped")?)?;

        bridge.node.sigterm()?;
        bridge.node.replace_binary(find_binary()?);
        bridge.node.restart()?;
        for topic in TOPICS {
            let mirror = bridge.node.mirror_json(WEST, LINK, topic)?;
            ensure!(mirror["mirror_status"] == topic.to_uppercase(), "{mirror:#}");
        }
        ensure!(stopped::ends(&bridge.node.mirror_json(WEST, LINK, "stopped")?)? == ends_before);
        write_transaction(&source, "active", 0, &[b"after"], now_ms())?;
        bridge.settle("active", LIMIT)?;
        let (at_source, at_mirror) = bridge.sides("active");
        ensure!(compare::records(&at_source, &at_mirror)?.records == 2);
        check_is_fenced(&bridge.node, "active")?;
        add_mirror(&mut bridge, "new")?;
        bridge.node.cli(&["mirror", "failover", "new", "--link", LINK, "--yes", "--wait"])?;
        ensure!(!stopped::is_fenced(&bridge.node.mirror_json(WEST, LINK, "new")?), "a new mirror was fenced");
        bridge.node.sigterm()
    });
}

fn older_binary() -> Result<PathBuf> {
    std::env::var_os(OLDER_VARIABLE).map(PathBuf::from).with_context(|| format!("{OLDER_VARIABLE} isn't set"))
}

/// The older build did not record the owners of its mirrors, so their stops need a fence and say so.
fn check_is_fenced(node: &Node, topic: &str) -> Result<()> {
    let said = node.cli_said(&["mirror", "failover", topic, "--link", LINK, "--yes", "--wait"])?;
    let says_why =
        said.stderr.contains("fence marker, because the mirror was created while a node ran an older");
    ensure!(said.status.success() && says_why, "{said:?}");
    Ok(())
}

fn upgrade(stage: &mut Stage, name: &str, newer: &Path) -> Result<()> {
    let paused = stage.event(&format!("upgrade of {name}"), &[name], |stage| {
        stage.fleet.stop(name)?;
        stage.fleet.node(name)?.replace_binary(newer.to_path_buf());
        stage.fleet.restart(name)?;
        stage.fleet.wait_settled(3).map(drop)
    })?;
    ensure!(paused.touched_max <= HAND_OVER_MAX, "the upgrade of {name} stopped a mirror: {paused:?}");
    Ok(())
}

/// What all builds of the fleet had to know first is possible now.
fn operate(stage: &mut Stage) -> Result<()> {
    let name = stage.fleet.follower()?;
    stage.event(&format!("drain of {name}"), &[&name], |stage| {
        stage.fleet.any()?.cli(&["node", "drain", &name, "--wait=30s"]).map(drop)
    })?;
    Ok(())
}
