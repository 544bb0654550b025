//! How long partitions stand still when their node is killed, and when it is stopped: seen at the
//! destination under live load. `cargo xtask bench fleet` runs it and writes the report; figures fail
//! nothing here.

use std::time::Duration;

use anyhow::Result;
use tests::fleet::stage::{Setup, Stage, THREE};
use tests::pair::{Age, FRESH, OLD};
use tests::scenario::{self, Scenario};

/// The error of every figure, together with the watch's pace.
const TICK: Duration = Duration::from_millis(20);
const GUARDED_RUNS: u32 = 10;
const UNGUARDED_RUNS: u32 = 10;
const STOPS: u32 = 10;

#[test]
#[ignore = "a measurement of several minutes"]
fn times_of_takeovers_and_stops() {
    Scenario::run("fleet-times-guarded", |scenario| {
        let mut stage = start(scenario, FRESH)?;
        kills(&mut stage, "guarded", GUARDED_RUNS)?;
        stops(&mut stage, "guarded")?;
        stage.finish()
    });
    Scenario::run("fleet-times-unguarded", |scenario| {
        let mut stage = start(scenario, OLD)?;
        kills(&mut stage, "unguarded", UNGUARDED_RUNS)?;
        stops(&mut stage, "unguarded")?;
        stage.finish()
    });
}

fn start(scenario: &Scenario, age: Age) -> Result<Stage<'_>> {
    Stage::start(scenario, Setup { age, tick: TICK, ..THREE })
}

fn kills(stage: &mut Stage, kind: &str, runs: u32) -> Result<()> {
    for run in 0..runs {
        let (name, role, owned) = next(stage, run)?;
        let paused = stage.event("kill", &[&name], |stage| stage.fleet.kill(&name))?;
        figure(&format!("{kind} {role}"), owned, paused.touched_max);
        figure(&format!("others {kind}"), owned, paused.untouched_max);
        stage.fleet.restart(&name)?;
        stage.fleet.wait_settled(3)?;
    }
    Ok(())
}

fn stops(stage: &mut Stage, kind: &str) -> Result<()> {
    for run in 0..STOPS {
        let (name, _, owned) = next(stage, run)?;
        let paused = stage.event("stop", &[&name], |stage| stage.fleet.stop(&name))?;
        figure(&format!("stop {kind}"), owned, paused.touched_max);
        figure(&format!("others {kind}"), owned, paused.untouched_max);
        stage.fleet.restart(&name)?;
        stage.fleet.wait_settled(3)?;
    }
    Ok(())
}

/// A node, its role and how many partitions it owns: every other time the Raft leader, which costs an election as well.
fn next(stage: &Stage, run: u32) -> Result<(String, &'static str, u64)> {
    let (name, role) = match run % 2 {
        1 => (stage.fleet.raft_leader()?, "Raft leader"),
        _ => (stage.fleet.busiest_follower()?, "follower"),
    };
    let owned = stage.fleet.member(&name)?.owned;
    Ok((name, role, owned))
}

/// As xtask reads it. The end of a node that owns nothing, as what has just moved rests, shows nothing.
fn figure(kind: &str, owned: u64, pause: Duration) {
    if owned > 0 {
        scenario::figure(kind, pause);
    }
}
