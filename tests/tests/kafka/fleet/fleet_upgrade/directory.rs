//! Opens the data directory of a stopped node with the new binary: once while the directory has only a log of
//! commands, and once after the released build has written a snapshot.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::write_transaction;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::SecuredKafka;
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::create_link;
use tests::lockstep::node::{Node, find_binary};
use tests::verify::{compare, stopped};

use super::{LIMIT, from_each_release, level_18};

/// Each topic is named after the status of its mirror.
const TOPICS: [&str; 3] = ["active", "paused", "stopped"];
/// A released node writes a snapshot after 5,000 entries. The other entries give it the time to do so.
const SNAPSHOT_ENTRIES: u32 = 5_200;

#[test]
#[ignore = "needs the released binaries in LOCKSTEP_OLDER_BIN"]
fn a_data_directory_of_an_older_build_opens() {
    from_each_release("directory-upgrade", |scenario, release| {
        let parent = scenario.directory();
        let east = SecuredKafka::start("east", parent)?;
        let west = KafkaCluster::start(KafkaConfig::single(WEST, parent))?;
        let mut node = Node::prepare(release.binary.clone(), "node-1", parent)?;
        let newer_state = if release.level >= 18 {
            Some(level_18::State::create(&mut node, &east, &west, parent)?)
        } else {
            node.start(&["--bootstrap"])?;
            create_link(&node, &east.cluster, &west, LINK)?;
            None
        };
        let (rng, seed) = (scenario.rng(), scenario.seed());
        let mut fixture = LinkFixture { east: east.cluster, west, node, rng, seed };
        TOPICS.into_iter().try_for_each(|topic| add_mirror(&mut fixture, topic))?;
        fixture.node.cli(&["mirror", "pause", "paused", "--link", LINK])?;
        fixture.node.cli(&["mirror", "failover", "stopped", "--link", LINK, "--yes", "--wait"])?;
        if newer_state.is_some() {
            level_18::save_position(&fixture, "active")?;
        }
        let stored = Stored::read(&fixture.node)?;
        check_replay(&mut fixture.node, &stored, parent).context("from the log")?;
        scenario.note("the log was replayed");

        cause_snapshot(&fixture.node)?;
        fixture.node.sigterm()?;
        if newer_state.is_some() {
            level_18::rewind_at_source(&fixture, "active")?;
        }
        fixture.node.replace_binary(find_binary()?);
        fixture.node.restart()?;
        stored.check(&fixture.node).context("from the snapshot")?;
        scenario.note("the snapshot was read");
        release.check_fleet_level(&fixture.node, parent)?;
        if let Some(state) = &newer_state {
            state.check(&fixture.node)?;
            level_18::check_position_rewinds(&fixture, "active")?;
        }
        write_transaction(&fixture.east.bootstrap(), "active", 0, &[b"after"], now_ms())?;
        fixture.settle("active", LIMIT)?;
        let (at_source, at_mirror) = fixture.sides("active");
        ensure!(compare::records(&at_source, &at_mirror)?.records == 2);
        release.check_failover(&fixture.node, "active")?;
        add_mirror(&mut fixture, "new")?;
        fixture.node.cli(&["mirror", "failover", "new", "--link", LINK, "--yes", "--wait"])?;
        ensure!(
            !stopped::is_fenced(&fixture.node.mirror_json(WEST, LINK, "new")?),
            "a new mirror was fenced"
        );
        fixture.node.sigterm()
    });
}

fn add_mirror(fixture: &mut LinkFixture, topic: &str) -> Result<()> {
    let source = fixture.east.bootstrap();
    create_topic(&source, topic, 1, &[])?;
    write_transaction(&source, topic, 0, &[b"before"], now_ms())?;
    fixture.mirror(&[topic])?;
    fixture.settle(topic, LIMIT)
}

/// Opens a copy of the directory with the new binary while the node is stopped.
fn check_replay(node: &mut Node, stored: &Stored, parent: &Path) -> Result<()> {
    node.sigterm()?;
    let mut copy = node.copy("copy", parent)?;
    copy.replace_binary(find_binary()?);
    copy.restart()?;
    stored.check(&copy)?;
    copy.sigterm()?;
    node.restart()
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
    /// The events, newest first. From level 18 on, they include the audit trail.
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
