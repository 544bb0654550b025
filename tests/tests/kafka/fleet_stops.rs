//! A fleet fails a mirror topic over while one of its owners hangs and a broker of the destination is down: after STOPPED,
//! whatever that owner still sends when it wakes up is refused, and the topic is its clients' alone.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::Rng;
use tests::fleet::stage::{PARTITIONS, Setup, Stage, THREE};
use tests::load::{Load, LoadConfig};
use tests::pair::{Age, FRESH, LINK, OLD, TOPIC, WEST};
use tests::scenario::{self, Scenario};
use tests::stopped;

/// Everything that the zombie had under way, and each of its tries, ends within it.
const AWAKE: Duration = Duration::from_secs(15);
const RECORDS_PER_SECOND: u32 = 300;
const BROKERS: u16 = 3;

#[derive(Clone, Copy, Debug)]
enum Hangs {
    RaftFollower,
    RaftLeader,
}

const CELLS: [(Age, Hangs); 4] = [
    (FRESH, Hangs::RaftFollower),
    (OLD, Hangs::RaftFollower),
    (FRESH, Hangs::RaftLeader),
    (OLD, Hangs::RaftLeader),
];

#[test]
fn an_owner_that_hung_writes_nothing_after_stopped() {
    let drawn = scenario::seed().expect("a seed") as usize % CELLS.len();
    let cells = if scenario::all_cells() { &CELLS[..] } else { &CELLS[drawn..=drawn] };
    for &(age, hangs) in cells {
        Scenario::share(&format!("fleet-stops-{}-{hangs:?}", age.name), |scenario| {
            fail_over(scenario, age, hangs)
        });
    }
}

fn fail_over(scenario: &Scenario, age: Age, hangs: Hangs) -> Result<()> {
    let mut stage = Stage::start(scenario, Setup { age, destination_brokers: BROKERS, ..THREE })?;
    let zombie = match hangs {
        Hangs::RaftFollower => stage.fleet.busiest_follower()?,
        Hangs::RaftLeader => stage.fleet.raft_leader()?,
    };
    let other = stage.fleet.other_than(&zombie)?;
    stage.fleet.pause(&zombie)?;
    let lost = scenario.rng().random_range(1..=BROKERS);
    stage.west.kill(lost)?;
    let said = stage.fleet.node(&other)?.cli_said(&[
        "mirror",
        "failover",
        TOPIC,
        "--link",
        LINK,
        "--yes",
        "--wait=60s",
    ])?;
    ensure!(said.status.success() && said.stderr.contains("has STOPPED"), "{said:?}");
    eprintln!("{}", said.stderr.trim());
    stage.west.restart(lost)?;
    let mirror = stage.fleet.node(&other)?.mirror_json(WEST, LINK, TOPIC)?;
    let ends = stopped::ends(&mirror)?;
    let load = Load::start(&LoadConfig::fresh(
        &stage.west.bootstrap(),
        TOPIC,
        PARTITIONS,
        RECORDS_PER_SECOND,
        scenario.seed(),
    ))?;
    stage.fleet.resume(&zombie)?;
    std::thread::sleep(AWAKE);
    stopped::write_on(load, (&stage.west.bootstrap(), TOPIC), &ends, true)?;
    let mirror = stage.fleet.node(&zombie)?.mirror_json(WEST, LINK, TOPIC)?;
    ensure!(mirror["mirror_status"] == "STOPPED", "{mirror:#}");
    ensure!(mirror["mirror_topic_error"] == "NO_ERROR", "{mirror:#}");
    ensure!(stopped::ends(&mirror)? == ends, "{mirror:#}");
    stage.end()
}
