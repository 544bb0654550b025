//! Tests planned changes to a fleet under load: restarts, address changes, drains, joins and removals. No
//! change stops a mirror, and every handover is clean.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::lockstep::fleet::fixture::{FleetFixture, PARTITIONS, THREE_NODES};
use tests::poll_until;
use tests::support::scenario::Scenario;

/// A node gets its share of partitions within seconds, or after a minute if the Raft leader remembers recent moves.
/// Here the leader has just changed. The rest is a margin for a busy machine.
const SHARE_LIMIT: Duration = Duration::from_secs(120);
const SHARE_POLL: Duration = Duration::from_millis(250);
/// The target is one second, which the benchmark measures. In this test, many processes share two cores.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
/// A removed node contacts a member, learns of its removal and exits within this time.
const REMOVED_EXIT_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn planned_fleet_changes_do_not_stop_a_mirror() {
    Scenario::share("fleet-changes", |scenario| {
        let mut fixture = FleetFixture::start(scenario, THREE_NODES)?;
        // The join comes first, while no partition is in the cooldown that follows a move.
        join(&mut fixture)?;
        rolling_restart(&mut fixture)?;
        let drained = drain(&mut fixture)?;
        change_address(&mut fixture)?;
        undo_drain(&mut fixture, &drained)?;
        remove(&mut fixture)?;
        fixture.finish()
    });
}

/// Stops each node with SIGTERM and restarts it. The Raft leader is last.
fn rolling_restart(fixture: &mut FleetFixture) -> Result<()> {
    let leader = fixture.fleet.raft_leader()?;
    let others = fixture.fleet.names().into_iter().filter(|name| *name != leader);
    for name in others.chain([leader.clone()]) {
        let paused = fixture.orderly_event(&format!("restart of {name}"), &[&name], |stage| {
            stage.fleet.stop(&name)?;
            stage.fleet.restart(&name)?;
            stage.fleet.wait_settled(4).map(drop)
        })?;
        ensure!(paused.touched_max <= HAND_OVER_MAX, "the restart of {name} stopped a mirror: {paused:?}");
    }
    Ok(())
}

fn drain(fixture: &mut FleetFixture) -> Result<String> {
    let name = fixture.fleet.busiest_follower()?;
    ensure!(fixture.fleet.member(&name)?.owned > 0, "{name} has nothing to hand over");
    let paused = fixture.orderly_event(&format!("drain of {name}"), &[&name], |stage| {
        let printed = stage.fleet.any()?.cli(&["node", "drain", &name, "--wait=30s", "-o", "json"])?;
        let printed: serde_json::Value = serde_json::from_str(&printed)?;
        ensure!(printed["assignments"] == 0, "printed: {printed}");
        let member = stage.fleet.member(&name)?;
        ensure!(member.owned == 0 && member.duty == "DRAINS", "drained: {member:?}");
        let described = stage.fleet.any()?.cli(&["node", "describe", &name])?;
        ensure!(described.contains("DRAINS") && described.contains(&name), "described: {described}");
        Ok(())
    })?;
    ensure!(paused.touched_max <= HAND_OVER_MAX, "the drain stopped a mirror: {paused:?}");
    Ok(name)
}

fn undo_drain(fixture: &mut FleetFixture, name: &str) -> Result<()> {
    let paused = fixture.orderly_event(&format!("drain of {name} undone"), &[name], |stage| {
        stage.fleet.any()?.cli(&["node", "drain", name, "--undo"])?;
        wait_share(stage, name)
    })?;
    ensure!(paused.touched_max <= HAND_OVER_MAX, "the end of the drain stopped a mirror: {paused:?}");
    Ok(())
}

fn join(fixture: &mut FleetFixture) -> Result<()> {
    const NEW: &str = "node-4";
    let paused = fixture.orderly_event("join of a fourth node", &[NEW], |stage| {
        stage.fleet.add(NEW)?;
        wait_share(stage, NEW)
    })?;
    ensure!(paused.touched_max <= HAND_OVER_MAX, "the join stopped a mirror: {paused:?}");
    Ok(())
}

/// Waits until the node owns about as many partitions as the others.
fn wait_share(fixture: &mut FleetFixture, name: &str) -> Result<()> {
    let members = u64::try_from(fixture.fleet.members()?.len())?;
    let share = u64::try_from(PARTITIONS)? / members;
    let got = poll_until(SHARE_LIMIT, SHARE_POLL, || {
        let member = fixture.fleet.member(name).ok()?;
        (member.owned + 1 >= share && member.owned > 0 && member.moving == 0).then_some(())
    });
    got.with_context(|| format!("{name} has no share after {SHARE_LIMIT:?}: {:?}", fixture.fleet.members()))
}

fn change_address(fixture: &mut FleetFixture) -> Result<()> {
    let name = fixture.fleet.raft_leader()?;
    fixture.event(&format!("restart of {name} at another address"), &[&name], |stage| {
        stage.fleet.kill(&name)?;
        stage.fleet.move_address(&name)?;
        stage.fleet.restart(&name)?;
        stage.fleet.wait_settled(4).context("it is found again").map(drop)
    })?;
    Ok(())
}

/// Drains a node, removes it while it is down, and checks that it learns of the removal when it restarts.
fn remove(fixture: &mut FleetFixture) -> Result<()> {
    let name = fixture.fleet.busiest_follower()?;
    fixture.orderly_event(&format!("removal of {name}"), &[&name], |stage| {
        stage.fleet.any()?.cli(&["node", "drain", &name, "--wait=30s"])?;
        stage.fleet.stop(&name)?;
        stage.fleet.any()?.cli(&["node", "remove", &name, "--yes"])?;
        stage.fleet.wait_settled(3).map(drop)
    })?;
    let mut removed = fixture.fleet.forget(&name)?;
    let status = removed.run_until_exit(REMOVED_EXIT_LIMIT).context("a removed node that comes back")?;
    ensure!(!status.success(), "a removed node ended with {status}");
    let reported = removed.log_text()?;
    ensure!(reported.contains("was removed from its fleet"), "it wasn't told: {reported}");
    Ok(())
}
