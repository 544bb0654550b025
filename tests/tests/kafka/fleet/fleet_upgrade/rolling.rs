//! Upgrades a fleet of the release node by node without stopping a mirror. During the upgrade, nodes of both
//! builds own partitions and take part in Raft elections.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::lockstep::fault_setup::TOPIC;
use tests::lockstep::fleet::fixture::{FleetFixture, THREE_NODES};
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::find_binary;
use tests::wait_until;

use super::from_release;

/// The target is one second, which the benchmark measures. In this test, many processes share two cores.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
const LISTED_WITHIN: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn rolling_upgrade_keeps_mirroring() {
    from_release("fleet-upgrade", |scenario, release| {
        let newer = find_binary()?;
        let mut fixture = FleetFixture::start_binary(scenario, THREE_NODES, release.binary.clone())?;
        for name in fixture.fleet.names() {
            upgrade(&mut fixture, &name, &newer)?;
            // The Raft leadership and the partitions must move between nodes of either build.
            let leader = fixture.fleet.raft_leader()?;
            fixture.event("kill -9 of the Raft leader", &[&leader], |stage| {
                stage.fleet.kill(&leader)?;
                stage.fleet.restart(&leader)?;
                stage.fleet.wait_settled(3).map(drop)
            })?;
        }
        operate(&mut fixture)?;
        let quiet = fixture.compare()?;
        release.check_fleet_level(quiet.fleet.any()?, scenario.directory())?;
        quiet.fleet.any()?.cli(&["mirror", "failover", TOPIC, "--link", LINK, "--yes", "--wait"])?;
        quiet.fleet.shut_down()
    });
}

fn upgrade(fixture: &mut FleetFixture, name: &str, newer: &Path) -> Result<()> {
    let released = listed_version(fixture, name)?;
    let paused = fixture.event(&format!("upgrade of {name}"), &[name], |stage| {
        stage.fleet.stop(name)?;
        stage.fleet.node(name)?.replace_binary(newer.to_path_buf());
        stage.fleet.restart(name)?;
        stage.fleet.wait_settled(3).map(drop)
    })?;
    ensure!(paused.touched_max <= HAND_OVER_MAX, "the upgrade of {name} stopped a mirror: {paused:?}");
    // The upgrade guide tells operators to wait for the new version.
    wait_until("the fleet lists the new version", LISTED_WITHIN, || {
        let listed = listed_version(fixture, name)?;
        ensure!(
            listed != released && listed == env!("CARGO_PKG_VERSION"),
            "{name} had {released}, and has {listed}"
        );
        Ok(())
    })
}

fn listed_version(fixture: &FleetFixture, name: &str) -> Result<String> {
    let nodes = fixture.fleet.any()?.get_json("/lockstep/v1/nodes")?;
    let node = nodes["data"].as_array().and_then(|rows| rows.iter().find(|row| row["name"] == name));
    let version = node.and_then(|node| node["version"].as_str());
    version.map(str::to_owned).with_context(|| format!("no version of {name} in {nodes}"))
}

/// Drains a node of the upgraded fleet.
fn operate(fixture: &mut FleetFixture) -> Result<()> {
    let name = fixture.fleet.follower()?;
    fixture.event(&format!("drain of {name}"), &[&name], |stage| {
        stage.fleet.any()?.cli(&["node", "drain", &name, "--wait=30s"]).map(drop)
    })?;
    Ok(())
}
