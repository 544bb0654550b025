//! Stops a fleet, and opens its data directories with the new binary: once while they have only a log of commands, and
//! once after the released build has written a snapshot.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::SecuredKafka;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::stopped;
use tests::wait_until;

use super::fixture::Fixture;
use super::{LIMIT, Release, from_release, secured_link, start_upgraded, stop};

/// Each topic is named after the status of its mirror.
const TOPICS: [&str; 3] = ["active", "paused", "stopped"];
/// A released node writes a snapshot after 5,000 entries. The other entries give it the time to do so.
const SNAPSHOT_ENTRIES: u32 = 5_200;

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_stopped_fleet_of_a_release_replays_its_log() {
    from_release("stopped-upgrade", |scenario, release| check_upgrade(scenario, release, 3, |_| Ok(())));
}

/// One node is enough to write a snapshot, and fills its log faster than three.
#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_snapshot_of_a_release_opens() {
    from_release("snapshot-upgrade", |scenario, release| check_upgrade(scenario, release, 1, cause_snapshot));
}

/// Lets a fleet of the release store its state, upgrades all nodes together, and checks that nothing is lost.
fn check_upgrade(
    scenario: &Scenario,
    release: &Release,
    nodes: usize,
    before_stop: impl FnOnce(&Node) -> Result<()>,
) -> Result<()> {
    let parent = scenario.directory();
    let east = SecuredKafka::start("east", parent)?;
    let west = KafkaCluster::start(KafkaConfig::single(WEST, parent))?;
    let fleet = secured_link::bootstrap(release, parent, nodes)?;
    let state = secured_link::State::create(&fleet, &east, &west, parent)?;
    let mut fixture = Fixture { fleet, east: east.cluster, west };
    TOPICS.into_iter().try_for_each(|topic| fixture.add_mirror(topic))?;
    let node = fixture.fleet.any()?;
    node.cli(&["mirror", "pause", "paused", "--link", LINK])?;
    node.cli(&["mirror", "failover", "stopped", "--link", LINK, "--yes", "--wait"])?;
    secured_link::save_position(&fixture, "active")?;
    let stored = Stored::read(node)?;
    before_stop(node)?;

    let names = fixture.fleet.names();
    stop(&mut fixture.fleet, &names)?;
    secured_link::rewind_at_source(&fixture, "active")?;
    start_upgraded(&mut fixture.fleet, &names)?;
    fixture.fleet.wait_settled(nodes)?;
    scenario.note("the upgraded fleet runs");

    // A mirror's source counts as unavailable until the relay has reconnected.
    wait_until("every node has the stored state", LIMIT, || {
        fixture.fleet.running().try_for_each(|node| stored.check(node).context(node.name().to_owned()))
    })?;
    release.check_fleet_level(fixture.fleet.any()?, parent)?;
    state.check(&fixture.fleet)?;
    secured_link::check_position_rewinds(&fixture, "active")?;
    fixture.check_mirror_continues("active")?;
    fixture.add_mirror("new")?;
    let node = fixture.fleet.any()?;
    for topic in ["active", "new"] {
        node.cli(&["mirror", "failover", topic, "--link", LINK, "--yes", "--wait"])?;
    }
    ensure!(!stopped::is_fenced(&node.mirror_json(WEST, LINK, "new")?), "a new mirror was fenced");
    fixture.fleet.shut_down()
}

/// Fills the Raft log with commands that change nothing.
pub(super) fn cause_snapshot(node: &Node) -> Result<()> {
    let nodes = node.get_json("/lockstep/v1/nodes")?;
    let id = nodes["data"][0]["node_id"].as_str().with_context(|| format!("no node in {nodes:#}"))?;
    for _ in 0..SNAPSHOT_ENTRIES {
        let response = node.post(&format!("/lockstep/v1/nodes/{id}:undrain"))?;
        ensure!(response.status == 200, "{response:?}");
    }
    let index = node.metric("lockstep_raft_commit_index")?;
    ensure!(index >= f64::from(SNAPSHOT_ENTRIES), "the log has only {index} entries");
    Ok(())
}

/// The stored state, as the API shows it.
struct Stored {
    stopped_ends: BTreeMap<i32, i64>,
    /// The events, newest first. They include the audit trail.
    events: Vec<Value>,
}

impl Stored {
    fn read(node: &Node) -> Result<Stored> {
        let list = node.get_json("/lockstep/v1/events")?;
        let events = list["data"].as_array().filter(|events| !events.is_empty()).context("no events")?;
        let stopped_ends = stopped::ends(&node.mirror_json(WEST, LINK, "stopped")?)?;
        Ok(Stored { stopped_ends, events: events.clone() })
    }

    fn check(&self, node: &Node) -> Result<()> {
        for topic in TOPICS {
            let mirror = node.mirror_json(WEST, LINK, topic)?;
            ensure!(mirror["mirror_status"] == topic.to_uppercase(), "{mirror:#}");
        }
        let found = Stored::read(node)?;
        ensure!(found.stopped_ends == self.stopped_ends);
        ensure!(found.events.len() >= self.events.len(), "events are missing: {:#?}", found.events);
        for (before, after) in self.events.iter().rev().zip(found.events.iter().rev()) {
            // A release may add fields and reword text.
            let mut fields = before.as_object().context("an event is not an object")?.iter();
            let is_kept = fields.all(|(name, value)| name == "cause_message" || after[name] == *value);
            ensure!(is_kept, "the event {before:#} became {after:#}");
        }
        Ok(())
    }
}
