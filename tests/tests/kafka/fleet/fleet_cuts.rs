//! Tests network partitions: between one node and all others, between two nodes, and between an owner and the
//! destination. While a node is isolated, two nodes append to the same partitions.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::load::{Load, LoadConfig};
use tests::lockstep::fault_setup::{LINK, TOPIC, WEST};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::fleet::fixture::{FleetFixture, FleetSetup, IdleFleetFixture, PARTITIONS, THREE_NODES};
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::{self, Scenario};
use tests::verify::wire::RawReader;

const SETUP: FleetSetup = FleetSetup { gated: true, ..THREE_NODES };

/// A node counts as lost after 2 s and loses its lease after 3 s, so its partitions are taken over before it
/// reconnects.
const CUT: Duration = Duration::from_secs(7);
/// The minimum stall of the partitions that the cut affects.
const SEEN_CUT: Duration = Duration::from_secs(2);
/// This cut outlasts every request timeout.
const CUT_LONG: Duration = Duration::from_secs(45);
/// A round takes longer than the requests in flight need to arrive.
const QUIET_ROUNDS: u32 = 1;
const POLL: Duration = Duration::from_millis(100);
const RECORDS_PER_SECOND: u32 = 600;
/// In this time, an owner detects that the destination is unreachable, reports that for ten seconds, and hands its
/// partitions over.
const CUT_OFF: Duration = Duration::from_secs(75);

#[test]
fn network_partitions_lose_and_duplicate_no_record() {
    Scenario::share("fleet-cuts", |scenario| {
        let mut fixture = FleetFixture::start(scenario, SETUP)?;
        let held = if scenario::all_variants() { CUT_LONG } else { CUT };
        let owner = fixture.fleet.busiest()?;
        let other = fixture.fleet.other_than(&owner)?;
        let cut = |fleet: &mut Fleet| fleet.isolate(&owner);
        cut_off(&mut fixture, "cut between an owner and its peers", (&owner, &other), held, cut)?;
        let leader = fixture.fleet.raft_leader()?;
        let cut = |fleet: &mut Fleet| fleet.isolate(&leader);
        let other = fixture.fleet.other_than(&leader)?;
        cut_off(&mut fixture, "cut between the Raft leader and its peers", (&leader, &other), held, cut)?;
        let (leader, follower) = (fixture.fleet.raft_leader()?, fixture.fleet.follower()?);
        let cut = |fleet: &mut Fleet| fleet.cut_between(&leader, &follower);
        // The third node still reaches both.
        let ends = (&*follower, &*leader);
        cut_off(&mut fixture, "cut between the Raft leader and a follower alone", ends, held, cut)?;
        let owner = fixture.fleet.busiest()?;
        let paused = fixture.event("cut between an owner and the destination", &[&owner], |stage| {
            let pid = stage.fleet.node(&owner)?.pid()?;
            let gate = stage.west_gate.as_ref().context("no gate")?;
            gate.cut(pid);
            std::thread::sleep(if scenario::all_variants() { CUT_OFF } else { held });
            // The other nodes reach the destination, so they take over without waiting for the network to heal.
            if scenario::all_variants() {
                let members = stage.fleet.members_reported_by(&owner)?;
                let cut_off = members.iter().find(|member| member.name == owner).context("it is a member")?;
                ensure!(cut_off.live && cut_off.owned == 0, "its partitions are still there: {members:?}");
            }
            stage.west_gate.as_ref().context("no gate")?.heal();
            Ok(())
        })?;
        ensure!(paused.touched_max >= SEEN_CUT, "nothing was in the owner's way: {paused:?}");
        delete_mirror_while_its_owner_is_isolated(scenario, fixture.compare()?)
    });
}

/// Checks that an isolated owner stops writing to the topic, although it never learns that the mirror was deleted.
fn delete_mirror_while_its_owner_is_isolated(scenario: &Scenario, quiet: IdleFleetFixture) -> Result<()> {
    let IdleFleetFixture { east, west, west_gate: _gate, mut fleet } = quiet;
    let (owner, appended) = (fleet.busiest_follower()?, "lockstep_mirror_batches_total");
    let other = fleet.other_than(&owner)?;
    let load = Load::start(&LoadConfig::fresh(
        &east.bootstrap(),
        TOPIC,
        PARTITIONS,
        RECORDS_PER_SECOND,
        scenario.seed(),
    ))?;
    let before = fleet.node(&owner)?.metric(appended)?;
    let appends = poll_until(CUT, POLL, || {
        let now = fleet.node(&owner).and_then(|node| node.metric(appended));
        now.is_ok_and(|now| now > before).then_some(())
    });
    ensure!(appends.is_some(), "the owner appends nothing");
    fleet.isolate(&owner)?;
    fleet.node(&other)?.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
    let left = RawReader::new(&west.bootstrap())?.ends(TOPIC)?;
    // This task is disabled, so its rounds do not depend on the other nodes.
    wait_rounds(fleet.node(&owner)?, LINK, Task::LogStarts, QUIET_ROUNDS)?;
    fleet.node(&owner)?.mirror_json(WEST, LINK, TOPIC).context("it takes the mirror for its own")?;
    let now = RawReader::new(&west.bootstrap())?.ends(TOPIC)?;
    ensure!(now == left, "written after its mirror was deleted: {left:?}, then {now:?}");
    load.stop()?;
    fleet.heal();
    fleet.wait_settled(3)?;
    fleet.shut_down()
}

/// Cuts the named node off from the Raft leader for a while. The observer cannot reach it and must report it as lost.
fn cut_off(
    fixture: &mut FleetFixture,
    what: &str,
    (name, observer): (&str, &str),
    held: Duration,
    cut: impl FnOnce(&mut Fleet) -> Result<()>,
) -> Result<()> {
    fixture.event(what, &[name], |stage| {
        cut(&mut stage.fleet)?;
        std::thread::sleep(held);
        let others = stage.fleet.members_reported_by(observer)?;
        let cut_off = others.iter().find(|member| member.name == name).context("it is a member")?;
        ensure!(!cut_off.live, "the others still reach it: {others:?}");
        ensure!(cut_off.owned == 0, "the others have left it its partitions: {others:?}");
        stage.fleet.heal();
        stage.fleet.wait_settled(3).map(drop)
    })?;
    Ok(())
}
