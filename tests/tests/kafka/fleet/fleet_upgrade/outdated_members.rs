//! Starts this build in a fleet that still has members of 0.3.0. An upgraded node must wait for them, and say so.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::lockstep::fault_setup::TOPIC;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::fleet::fixture::{FleetFixture, THREE_NODES};
use tests::lockstep::link_fixture::{LINK, start_clusters};
use tests::lockstep::mirror::create_link;
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::{OLDEST_AND_NEWEST, Scenario};
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::fixture::{FIRST_NODE, Fixture};
use super::{LIMIT, Release, from_release, start_upgraded, stop};

/// The command level of 0.3.0.
const OUTDATED_LEVEL: u32 = 20;
const ADVICE: &str = "upgrade the remaining nodes";
/// A working fleet takes guarded partitions over within 5 s. A waiting node has no rounds that a test could count.
const IDLE_WATCH: Duration = Duration::from_secs(10);

#[test]
#[ignore = "needs the released binaries in LOCKSTEP_OLDER_BIN"]
fn a_mistaken_rolling_upgrade_waits_and_can_be_completed() {
    from_release(OUTDATED_LEVEL, "mistaken-upgrade", |scenario, release| {
        let mut fixture = FleetFixture::start_binary(scenario, THREE_NODES, release.binary.clone())?;
        let names = fixture.fleet.names();
        for count in [1, 2] {
            let (upgraded, outdated) = names.split_at(count);
            stop(&mut fixture.fleet, &upgraded[count - 1..])?;
            start_upgraded(&mut fixture.fleet, &upgraded[count - 1..])?;
            check_all_wait(&mut fixture.fleet, upgraded, outdated)?;
            scenario.note(&format!("{upgraded:?} wait"));
        }

        // The upgraded nodes now have a majority and the Raft leader, and no other node could write.
        let (upgraded, outdated) = names.split_at(2);
        stop(&mut fixture.fleet, outdated)?;
        check_all_wait(&mut fixture.fleet, upgraded, outdated).context("while the outdated node is down")?;
        let mut mirror = RawReader::new(&fixture.west.bootstrap())?;
        let ends = mirror.ends(TOPIC)?;
        std::thread::sleep(IDLE_WATCH);
        ensure!(mirror.ends(TOPIC)? == ends, "a waiting node has mirrored records");
        ensure!(
            RawReader::new(&fixture.east.bootstrap())?.ends(TOPIC)? != ends,
            "there was nothing to mirror"
        );

        start_upgraded(&mut fixture.fleet, outdated)?;
        fixture.fleet.wait_settled(3)?;
        fixture.wait_flowing().context("after the last upgrade")?;
        // The comparison also finds the mirror ACTIVE, so no refused pause has taken effect.
        let quiet = fixture.compare()?;
        release.check_failover(quiet.fleet.any()?, TOPIC)?;
        quiet.fleet.shut_down()
    });
}

#[test]
#[ignore = "needs the released binaries in LOCKSTEP_OLDER_BIN"]
fn the_removal_of_a_lost_outdated_member_lets_the_others_start() {
    from_release(OUTDATED_LEVEL, "outdated-member-lost", |scenario, release| {
        let lost = ["node-3".to_owned()];
        let mut fixture = stopped_fleet(scenario, release, &lost)?;
        let survivors = fixture.fleet.names();
        start_upgraded(&mut fixture.fleet, &survivors)?;
        check_all_wait(&mut fixture.fleet, &survivors, &lost)?;

        let remove = ["node", "remove", &lost[0], "--lost", "--yes"];
        wait_until("the lost node is removed", LIMIT, || fixture.fleet.any()?.cli(&remove))?;
        check_fleet_works(fixture)
    });
}

#[test]
#[ignore = "needs the released binaries in LOCKSTEP_OLDER_BIN"]
fn an_upgraded_node_recovers_a_fleet_whose_outdated_majority_is_lost() {
    from_release(OUTDATED_LEVEL, "outdated-majority-lost", |scenario, release| {
        let mut fixture = stopped_fleet(scenario, release, &["node-2", "node-3"].map(str::to_owned))?;
        let node = fixture.fleet.node(FIRST_NODE)?;
        node.replace_binary(find_binary()?);
        node.cli(&["node", "recover", &format!("--data-dir={}", node.data().display()), "--yes"])?;
        node.restart()?;
        check_fleet_works(fixture)
    });
}

/// Lets three nodes of the release mirror a topic. It then kills the `lost` nodes for good, and stops the others.
fn stopped_fleet(scenario: &Scenario, release: &Release, lost: &[String]) -> Result<Fixture> {
    let [_, version] = OLDEST_AND_NEWEST;
    let (east, west) = start_clusters(version, scenario.directory(), &[])?;
    let fleet = Fleet::bootstrap_binary(release.binary.clone(), scenario.directory(), 3, false)?;
    create_link(fleet.any()?, &east, &west, LINK)?;
    let mut fixture = Fixture { fleet, east, west };
    fixture.add_mirror(TOPIC)?;
    lost.iter().try_for_each(|name| fixture.fleet.forget(name)?.kill9())?;
    let survivors = fixture.fleet.names();
    stop(&mut fixture.fleet, &survivors)?;
    Ok(fixture)
}

/// Checks that all remaining nodes have started, that the mirror continues, and that the fleet accepts changes.
fn check_fleet_works(mut fixture: Fixture) -> Result<()> {
    fixture.fleet.wait_settled(fixture.fleet.names().len())?;
    fixture.check_mirror_continues(TOPIC)?;
    fixture.add_mirror("new")?;
    fixture.fleet.shut_down()
}

fn check_all_wait(fleet: &mut Fleet, upgraded: &[String], outdated: &[String]) -> Result<()> {
    for name in upgraded {
        check_waits(fleet.node(name)?, outdated).with_context(|| format!("{name} beside {outdated:?}"))?;
    }
    Ok(())
}

/// Checks that the node stays STARTING and refuses a change. Its log, its status and its refusal must name the outdated
/// members and give the advice.
fn check_waits(node: &Node, outdated: &[String]) -> Result<()> {
    let check_advice = |text: &str| {
        let names_all = |line: &str| outdated.iter().all(|name| line.contains(&format!("'{name}'")));
        ensure!(text.lines().any(|line| line.contains(ADVICE) && names_all(line)), "no advice in:\n{text}");
        Ok(())
    };
    wait_until("the node has recorded its start, and says why it waits", LIMIT, || {
        let list = node.get_json("/lockstep/v1/nodes")?;
        let rows = list["data"].as_array().with_context(|| format!("no nodes in {list:#}"))?;
        let row = rows.iter().find(|row| row["name"] == node.name()).context("the node is not listed")?;
        ensure!(row["state"] == "STARTING" && row["version"] == env!("CARGO_PKG_VERSION"), "{list:#}");
        check_advice(&node.log_text()?).context("the log")?;
        check_advice(&node.cli_output(&["status"])?.stdout).context("the status")
    })?;
    let refusal = node.cli_output(&["mirror", "pause", TOPIC, "--link", LINK])?;
    ensure!(!refusal.status.success(), "the change was accepted: {refusal:?}");
    check_advice(&refusal.stderr).context("the refusal")?;
    // A rolling update must go on to the remaining nodes.
    wait_until("the node counts as ready", LIMIT, || check_advice(&node.get_text("/readyz?member=true")?))
}
