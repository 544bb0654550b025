//! Measures how long partitions stall under load when their node is killed or stopped, as seen at the
//! destination. `cargo xtask bench fleet` runs this and writes the report. The measured times never fail the
//! test.

use std::time::Duration;

use anyhow::Result;
use harness::lockstep::fault_setup::{FRESH, OLD, RecordAge};
use harness::lockstep::fleet::fixture::{FleetFixture, FleetSetup, THREE_NODES};
use harness::support::scenario::Scenario;

use crate::print_figure;

/// This interval and the watcher's polling interval determine the error of every figure.
const TICK: Duration = Duration::from_millis(20);
const GUARDED_RUNS: u32 = 10;
const UNGUARDED_RUNS: u32 = 10;
const STOPS: u32 = 10;

#[test]
#[ignore = "a measurement of several minutes"]
fn measure_takeovers_and_handovers() {
    Scenario::run("fleet-times-guarded", |scenario| {
        let mut fixture = start(scenario, FRESH)?;
        kills(&mut fixture, "guarded", GUARDED_RUNS)?;
        stops(&mut fixture, "guarded")?;
        fixture.finish()
    });
    Scenario::run("fleet-times-unguarded", |scenario| {
        let mut stage = start(scenario, OLD)?;
        kills(&mut stage, "unguarded", UNGUARDED_RUNS)?;
        stops(&mut stage, "unguarded")?;
        stage.finish()
    });
}

fn start(scenario: &Scenario, age: RecordAge) -> Result<FleetFixture<'_>> {
    FleetFixture::start(scenario, FleetSetup { age, tick: TICK, ..THREE_NODES })
}

fn kills(fixture: &mut FleetFixture, kind: &str, runs: u32) -> Result<()> {
    for run in 0..runs {
        let (name, role, owned) = next(fixture, run)?;
        let paused = fixture.event("kill", &[&name], |stage| stage.fleet.kill(&name))?;
        figure(&format!("{kind} {role}"), owned, paused.touched_max);
        figure(&format!("others {kind}"), owned, paused.untouched_max);
        fixture.fleet.restart(&name)?;
        fixture.fleet.wait_settled(3)?;
    }
    Ok(())
}

fn stops(fixture: &mut FleetFixture, kind: &str) -> Result<()> {
    for run in 0..STOPS {
        let (name, _, owned) = next(fixture, run)?;
        let paused = fixture.event("stop", &[&name], |stage| stage.fleet.stop(&name))?;
        figure(&format!("stop {kind}"), owned, paused.touched_max);
        figure(&format!("others {kind}"), owned, paused.untouched_max);
        fixture.fleet.restart(&name)?;
        fixture.fleet.wait_settled(3)?;
    }
    Ok(())
}

/// Returns the next node to stop, its role and its partition count. Every other run selects the Raft leader, whose loss
/// also causes an election.
fn next(fixture: &FleetFixture, run: u32) -> Result<(String, &'static str, u64)> {
    let (name, role) = match run % 2 {
        1 => (fixture.fleet.raft_leader()?, "Raft leader"),
        _ => (fixture.fleet.busiest_follower()?, "follower"),
    };
    let owned = fixture.fleet.member(&name)?.owned;
    Ok((name, role, owned))
}

/// Prints the figure unless the node owned no partition. That can happen because partitions that have just
/// moved are not moved again at once.
fn figure(kind: &str, owned: u64, pause: Duration) {
    if owned > 0 {
        print_figure(kind, pause);
    }
}
