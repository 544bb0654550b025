//! Tests a rolling upgrade from an older build without stopping a mirror. During the upgrade, nodes of both
//! builds own partitions and take part in Raft elections. `cargo xtask nightly` builds the older binary.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::write_transaction;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{create_topic, now_ms};
use tests::lockstep::fault_setup::TOPIC;
use tests::lockstep::fleet::fixture::{FleetFixture, THREE_NODES};
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::create_link;
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::Scenario;
use tests::verify::{compare, stopped};

/// Names the older binary.
const OLDER_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";
/// One second is promised and measured by the bench; here processes wait for two cores.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
const LIMIT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "wants the binary of an older commit in LOCKSTEP_OLDER_BIN"]
fn rolling_upgrade_keeps_mirroring() {
    Scenario::share("fleet-upgrade", |scenario| {
        let (older, newer) = (older_binary()?, find_binary()?);
        let mut fixture = FleetFixture::start_binary(scenario, THREE_NODES, older)?;
        for name in fixture.fleet.names() {
            upgrade(&mut fixture, &name, &newer)?;
            // In whichever build, the Raft leadership and partitions go from one to the other.
            let leader = fixture.fleet.raft_leader()?;
            fixture.event("kill -9 of the Raft leader", &[&leader], |stage| {
                stage.fleet.kill(&leader)?;
                stage.fleet.restart(&leader)?;
                stage.fleet.wait_settled(3).map(drop)
            })?;
        }
        operate(&mut fixture)?;
        let quiet = fixture.compare()?;
        check_is_fenced(quiet.fleet.any()?, TOPIC)?;
        quiet.fleet.shut_down()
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
        let mut fixture = LinkFixture { east, west, node, rng: scenario.rng(), seed: scenario.seed() };
        let add_mirror = |bridge: &mut LinkFixture, topic: &str| {
            create_topic(&source, topic, 1, &[])?;
            write_transaction(&source, topic, 0, &[b"before"], now_ms())?;
            bridge.mirror(&[topic])?;
            bridge.settle(topic, LIMIT)
        };
        TOPICS.into_iter().try_for_each(|topic| add_mirror(&mut fixture, topic))?;
        fixture.node.cli(&["mirror", "pause", "paused", "--link", LINK])?;
        fixture.node.cli(&["mirror", "failover", "stopped", "--link", LINK, "--yes", "--wait"])?;
        let ends_before = stopped::ends(&fixture.node.mirror_json(WEST, LINK, "stopped")?)?;

        fixture.node.sigterm()?;
        fixture.node.replace_binary(find_binary()?);
        fixture.node.restart()?;
        for topic in TOPICS {
            let mirror = fixture.node.mirror_json(WEST, LINK, topic)?;
            ensure!(mirror["mirror_status"] == topic.to_uppercase(), "{mirror:#}");
        }
        ensure!(stopped::ends(&fixture.node.mirror_json(WEST, LINK, "stopped")?)? == ends_before);
        write_transaction(&source, "active", 0, &[b"after"], now_ms())?;
        fixture.settle("active", LIMIT)?;
        let (at_source, at_mirror) = fixture.sides("active");
        ensure!(compare::records(&at_source, &at_mirror)?.records == 2);
        check_is_fenced(&fixture.node, "active")?;
        add_mirror(&mut fixture, "new")?;
        fixture.node.cli(&["mirror", "failover", "new", "--link", LINK, "--yes", "--wait"])?;
        ensure!(
            !stopped::is_fenced(&fixture.node.mirror_json(WEST, LINK, "new")?),
            "a new mirror was fenced"
        );
        fixture.node.sigterm()
    });
}

fn older_binary() -> Result<PathBuf> {
    std::env::var_os(OLDER_VARIABLE).map(PathBuf::from).with_context(|| format!("{OLDER_VARIABLE} isn't set"))
}

/// The older build did not record the owners of its mirrors, so their stops need a fence and say so.
fn check_is_fenced(node: &Node, topic: &str) -> Result<()> {
    let output = node.cli_output(&["mirror", "failover", topic, "--link", LINK, "--yes", "--wait"])?;
    let says_why =
        output.stderr.contains("fence marker, because the mirror was created while a node ran an older");
    ensure!(output.status.success() && says_why, "{output:?}");
    Ok(())
}

fn upgrade(fixture: &mut FleetFixture, name: &str, newer: &Path) -> Result<()> {
    let paused = fixture.event(&format!("upgrade of {name}"), &[name], |stage| {
        stage.fleet.stop(name)?;
        stage.fleet.node(name)?.replace_binary(newer.to_path_buf());
        stage.fleet.restart(name)?;
        stage.fleet.wait_settled(3).map(drop)
    })?;
    ensure!(paused.touched_max <= HAND_OVER_MAX, "the upgrade of {name} stopped a mirror: {paused:?}");
    Ok(())
}

/// What all builds of the fleet had to know first is possible now.
fn operate(fixture: &mut FleetFixture) -> Result<()> {
    let name = fixture.fleet.follower()?;
    fixture.event(&format!("drain of {name}"), &[&name], |stage| {
        stage.fleet.any()?.cli(&["node", "drain", &name, "--wait=30s"]).map(drop)
    })?;
    Ok(())
}
