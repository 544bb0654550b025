//! Tests a three-node fleet that loses single nodes and then all nodes at once. Mirroring continues, the
//! partitions of other nodes do not stall, and every record keeps its offset.

use anyhow::{Context, Result, ensure};
use tests::lockstep::fleet::fixture::{FleetFixture, FleetSetup, THREE_NODES};
use tests::support::scenario::Scenario;

const SETUP: FleetSetup = FleetSetup { destination_brokers: 3, ..THREE_NODES };

#[test]
fn mirror_survives_killing_any_node_and_all_nodes() {
    Scenario::share("fleet-losses", |scenario| {
        let mut fixture = FleetFixture::start(scenario, SETUP)?;

        let leader = fixture.fleet.raft_leader()?;
        kill_and_restart(&mut fixture, "kill -9 of the Raft leader", &leader)?;
        let follower = fixture.fleet.busiest_follower()?;
        kill_and_restart(&mut fixture, "kill -9 of a follower", &follower)?;
        let busiest = fixture.fleet.busiest()?;
        kill_and_restart(&mut fixture, "kill -9 of the busiest owner", &busiest)?;

        let victim = fixture.fleet.busiest()?;
        let all = fixture.fleet.names();
        let everybody: Vec<&str> = all.iter().map(String::as_str).collect();
        // The kill affects every partition that the broker led, so no node is checked for stalls.
        fixture.event("kill -9 of a node and of a broker at once", &everybody, |stage| {
            stage.west.kill(2)?;
            stage.fleet.kill(&victim)?;
            stage.fleet.any().map(drop)
        })?;
        fixture.west.restart(2)?;
        fixture.fleet.restart(&victim)?;

        fixture.event("kill -9 of all nodes at once", &everybody, |stage| {
            all.iter().try_for_each(|name| stage.fleet.kill(name))?;
            all.iter().try_for_each(|name| stage.fleet.restart(name)).context("start all of them again")
        })?;
        fixture.finish()
    });
}

/// Kills the node, checks that other nodes mirror its partitions, and restarts it.
fn kill_and_restart(fixture: &mut FleetFixture, what: &str, name: &str) -> Result<()> {
    ensure!(fixture.fleet.member(name)?.owned > 0, "{what}: {name} has nothing to lose");
    fixture.event(what, &[name], |stage| stage.fleet.kill(name))?;
    fixture.event("its return", &[name], |stage| {
        stage.fleet.restart(name)?;
        stage.fleet.wait_settled(3).map(drop)
    })?;
    Ok(())
}
