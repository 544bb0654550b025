//! Tests a failover while one owner is frozen and a destination broker is down. After the mirror is STOPPED,
//! the destination must reject everything that the owner sends when it resumes.

use anyhow::{Result, ensure};
use rand::RngExt;
use tests::load::{Load, LoadConfig};
use tests::lockstep::fault_setup::{FRESH, LINK, OLD, RecordAge, TOPIC, WEST};
use tests::lockstep::fleet::fixture::{FleetFixture, FleetSetup, PARTITIONS, THREE_NODES};
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::{self, Scenario};
use tests::verify::stopped;

/// These rounds take longer than the requests of the resumed node and their retries.
const QUIET_ROUNDS: u32 = 3;
const RECORDS_PER_SECOND: u32 = 300;
const BROKERS: u16 = 3;

#[derive(Clone, Copy, Debug)]
enum FrozenNode {
    RaftFollower,
    RaftLeader,
}

const VARIANTS: [(RecordAge, FrozenNode); 4] = [
    (FRESH, FrozenNode::RaftFollower),
    (OLD, FrozenNode::RaftFollower),
    (FRESH, FrozenNode::RaftLeader),
    (OLD, FrozenNode::RaftLeader),
];

#[test]
fn frozen_owner_writes_nothing_after_the_stop() {
    let chosen = scenario::seed().expect("a seed") as usize % VARIANTS.len();
    let cells = if scenario::all_variants() { &VARIANTS[..] } else { &VARIANTS[chosen..=chosen] };
    for &(age, hangs) in cells {
        Scenario::share(&format!("fleet-stops-{}-{hangs:?}", age.name), |scenario| {
            fail_over(scenario, age, hangs)
        });
    }
}

fn fail_over(scenario: &Scenario, age: RecordAge, hangs: FrozenNode) -> Result<()> {
    let mut fixture =
        FleetFixture::start(scenario, FleetSetup { age, destination_brokers: BROKERS, ..THREE_NODES })?;
    let zombie = match hangs {
        FrozenNode::RaftFollower => fixture.fleet.busiest_follower()?,
        FrozenNode::RaftLeader => fixture.fleet.raft_leader()?,
    };
    let other = fixture.fleet.other_than(&zombie)?;
    fixture.fleet.pause(&zombie)?;
    let lost = scenario.rng().random_range(1..=BROKERS);
    fixture.west.kill(lost)?;
    let output = fixture.fleet.node(&other)?.cli_output(&[
        "mirror",
        "failover",
        TOPIC,
        "--link",
        LINK,
        "--yes",
        "--wait=60s",
    ])?;
    ensure!(output.status.success() && output.stderr.contains("is STOPPED;"), "{output:?}");
    eprintln!("{}", output.stderr.trim());
    fixture.west.restart(lost)?;
    let mirror = fixture.fleet.node(&other)?.mirror_json(WEST, LINK, TOPIC)?;
    let ends = stopped::ends(&mirror)?;
    let load = Load::start(&LoadConfig::fresh(
        &fixture.west.bootstrap(),
        TOPIC,
        PARTITIONS,
        RECORDS_PER_SECOND,
        scenario.seed(),
    ))?;
    fixture.fleet.resume(&zombie)?;
    wait_rounds(fixture.fleet.node(&zombie)?, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
    stopped::write_after_stop(load, (&fixture.west.bootstrap(), TOPIC), &ends, true)?;
    let mirror = fixture.fleet.node(&zombie)?.mirror_json(WEST, LINK, TOPIC)?;
    ensure!(mirror["mirror_status"] == "STOPPED", "{mirror:#}");
    ensure!(mirror["mirror_topic_error"] == "NO_ERROR", "{mirror:#}");
    ensure!(stopped::ends(&mirror)? == ends, "{mirror:#}");
    fixture.shut_down()
}
