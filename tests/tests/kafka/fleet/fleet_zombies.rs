//! Tests an owner that is frozen until the fleet considers it lost, and that then resumes. Its late requests
//! must not damage a guarded or an unguarded mirror.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;
use serde_json::Value;
use tests::lockstep::fault_setup::{FRESH, LINK, OLD, RecordAge, TOPIC, WEST};
use tests::lockstep::fleet::fixture::{FleetFixture, FleetSetup, THREE_NODES};
use tests::lockstep::node::Node;
use tests::support::scenario::{self, Scenario};

/// A node counts as lost after 2 s and loses its lease after 3 s.
const FROZEN: Duration = Duration::from_secs(7);
/// The next owner of an unguarded partition waits half a minute, so it is already writing when the zombie resumes.
const FROZEN_UNGUARDED: Duration = Duration::from_secs(40);
/// After this time, every takeover is complete and all of the zombie's requests have expired.
const FROZEN_LONG: Duration = Duration::from_secs(60);

#[test]
fn a_zombie_does_no_harm_to_a_guarded_mirror() {
    a_zombie_does_no_harm("zombie-guarded", FRESH);
}

#[test]
fn a_zombie_does_no_harm_to_an_unguarded_mirror() {
    a_zombie_does_no_harm("zombie-unguarded", OLD);
}

fn a_zombie_does_no_harm(name: &str, age: RecordAge) {
    Scenario::share(name, |scenario| {
        let mut fixture = FleetFixture::start(scenario, FleetSetup { age, ..THREE_NODES })?;
        let all = scenario::all_variants();
        let held = if age.guarded { FROZEN } else { FROZEN_UNGUARDED };
        // Each case takes half a minute on an unguarded mirror, so a normal run chooses one at random.
        let draws_leader = scenario.rng().random_bool(0.5);
        if all || (!age.guarded && !draws_leader) {
            let owner = fixture.fleet.busiest()?;
            freeze(&mut fixture, "SIGSTOP of an owner", &owner, held)?;
        }
        if all || age.guarded || draws_leader {
            let leader = fixture.fleet.raft_leader()?;
            freeze(&mut fixture, "SIGSTOP of the Raft leader", &leader, held)?;
        }
        if all || age.guarded {
            let owner = fixture.fleet.busiest()?;
            freeze(&mut fixture, "SIGSTOP of an owner for a minute", &owner, FROZEN_LONG)?;
        }
        fixture.finish()
    });
}

fn freeze(fixture: &mut FleetFixture, what: &str, name: &str, held: Duration) -> Result<()> {
    // Owners of unguarded partitions append under leases that the Raft leader renews. After a split vote, all leases
    // expire before a new leader is elected.
    let all = fixture.fleet.names();
    let ends_leases = !fixture.guarded && fixture.fleet.raft_leader()? == name;
    let touched: Vec<&str> =
        all.iter().map(String::as_str).filter(|other| ends_leases || *other == name).collect();
    fixture.event(what, &touched, |stage| {
        let (owned, other) = (stage.fleet.member(name)?.owned, stage.fleet.other_than(name)?);
        stage.fleet.pause(name)?;
        if owned > 0 {
            check_unresponsive_owner_is_reported(stage.fleet.node(&other)?, name)?;
        }
        std::thread::sleep(held);
        stage.fleet.resume(name)?;
        stage.fleet.wait_settled(3).map(drop)
    })?;
    Ok(())
}

/// Checks that the unresponsive node's partitions have an unknown lag, while others are reported as usual. This check
/// must run before the takeover.
fn check_unresponsive_owner_is_reported(other: &Node, name: &str) -> Result<()> {
    let mirror = other.mirror_json(WEST, LINK, TOPIC)?;
    let (silent, reported): (Vec<&Value>, Vec<&Value>) =
        mirror["mirror_lags"].as_array().into_iter().flatten().partition(|row| row["node"] == name);
    let is_unknown = |row: &&Value| row["lag"].is_null() && row["error_message"].is_string();
    ensure!(!silent.is_empty() && silent.iter().all(is_unknown), "{mirror:#}");
    ensure!(reported.iter().any(|row| row["lag"].is_number()), "{mirror:#}");
    Ok(())
}
