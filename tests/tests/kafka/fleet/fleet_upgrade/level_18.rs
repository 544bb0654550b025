//! The state that releases store from command level 18 on: a secret, a relay, the audit trail and saved positions.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::cluster::KafkaCluster;
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::node::Node;
use tests::lockstep::relay::Relay;
use tests::support::ports::PortLease;
use tests::support::process::Process;
use tests::wait_until;

use super::LIMIT;

const RELAY: &str = "site";
const GROUP: &str = "app";
const EVERY_GROUP: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
/// A released node saves a position that has not changed for 6 s, and looks for such positions every 5 s.
const SAVE_WAIT: Duration = Duration::from_secs(15);

/// The relay's process keeps running the released build after the node's upgrade.
pub struct State {
    relay: Relay,
    _process: Process,
    _listen: PortLease,
}

impl State {
    /// Starts the node and creates the link. The link reads its source through a relay, and logs in with a stored
    /// password whose fleet key is wrapped. It therefore mirrors only while the node can read all of these.
    pub fn create(node: &mut Node, east: &SecuredKafka, west: &KafkaCluster, parent: &Path) -> Result<State> {
        let (listen, wrapping) = (PortLease::take()?, parent.join("wrapping-key"));
        fs::write(&wrapping, "a-wrapping-key-of-more-than-32-characters\n")?;
        node.set_flags(vec![
            format!("--relay-listen={}", listen.address()),
            format!("--secret-key-file={}", wrapping.display()),
        ]);
        node.start(&["--bootstrap"])?;
        let relay = Relay::create(node, RELAY, &parent.join("relay"))?;
        let source = east.address("LOGIN");
        let process =
            relay.spawn("relay", &["--connect", &listen.address().to_string(), "--allow", &source])?;
        relay.wait_connected(&[node], 1)?;

        let (user, password) = SCRAM_USER;
        let configs = format!(
            "connection.relay={RELAY},security.protocol=SASL_PLAINTEXT,sasl.mechanism=SCRAM-SHA-256,\
             sasl.username={user},sasl.password={password}"
        );
        node.cli(&["cluster", "create", "east", "--bootstrap-server", &source, "--config", &configs])?;
        node.cli(&["cluster", "create", WEST, "--bootstrap-server", &west.bootstrap()])?;
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", WEST])?;
        node.cli(&[
            "link",
            "update",
            LINK,
            "--config",
            EVERY_GROUP,
            "--config=consumer.offset.sync.enable=true",
        ])?;
        ensure!(node.data().join("secret-keys.json").is_file(), "the node stored no fleet key");
        Ok(State { relay, _process: process, _listen: listen })
    }

    /// Checks that the relay has reconnected, and that the events hold changes that only the audit trail records.
    pub fn check(&self, node: &Node) -> Result<()> {
        self.relay.wait_connected(&[node], 1)?;
        let events = node.get_text("/lockstep/v1/events")?;
        ensure!(["RELAY_CREATED", "CLUSTER_CREATED"].iter().all(|kind| events.contains(kind)), "{events}");
        Ok(())
    }
}

/// Lets the node sync an offset, and save it as its own commit.
pub fn save_position(fixture: &LinkFixture, topic: &str) -> Result<()> {
    commit_offsets(&fixture.east.bootstrap(), GROUP, topic, &[(0, 1)])?;
    wait_synced(fixture, topic, 1)?;
    std::thread::sleep(SAVE_WAIT);
    Ok(())
}

/// Resets the group at the source. The node must be stopped, so that the next process knows the synced offset
/// only from the catalog.
pub fn rewind_at_source(fixture: &LinkFixture, topic: &str) -> Result<()> {
    commit_offsets(&fixture.east.bootstrap(), GROUP, topic, &[(0, 0)])
}

/// The sync rewinds only an offset that it knows as its own commit.
pub fn check_position_rewinds(fixture: &LinkFixture, topic: &str) -> Result<()> {
    wait_synced(fixture, topic, 0)
}

fn wait_synced(fixture: &LinkFixture, topic: &str, offset: i64) -> Result<()> {
    wait_until(&format!("the group has offset {offset} at the destination"), LIMIT, || {
        let found = committed_offsets(&fixture.west.bootstrap(), GROUP, topic, 1)?;
        ensure!(found.get(&0) == Some(&offset), "it has {found:?}");
        Ok(())
    })
}
