//! A link with much stored state: a secret, a relay, the audit trail and saved positions.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::cluster::KafkaCluster;
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::relay::Relay;
use tests::support::process::Process;
use tests::wait_until;

use super::fixture::{FIRST_NODE, Fixture};
use super::{LIMIT, Release};

const RELAY: &str = "site";
const GROUP: &str = "app";
const EVERY_GROUP: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
/// A released node saves a position that has not changed for 6 s, and looks for such positions every 5 s.
const SAVE_WAIT: Duration = Duration::from_secs(15);

/// Starts a fleet of the release whose nodes listen for relays and wrap their fleet keys.
pub fn bootstrap(release: &Release, parent: &Path, nodes: usize) -> Result<Fleet> {
    let wrapping = parent.join("wrapping-key");
    fs::write(&wrapping, "a-wrapping-key-of-more-than-32-characters\n")?;
    let flags = vec![format!("--secret-key-file={}", wrapping.display())];
    Fleet::bootstrap_with(release.binary.clone(), parent, nodes, Ipv4Addr::LOCALHOST.into(), flags)
}

/// The relay's process keeps running the released build after the fleet's upgrade.
pub struct State {
    relay: Relay,
    _process: Process,
}

impl State {
    /// Creates the link in a fleet from [`bootstrap`]. The link reads its source through a relay, and logs in with a
    /// stored password whose fleet key is wrapped. It therefore mirrors only while the nodes can read all of these.
    pub fn create(fleet: &Fleet, east: &SecuredKafka, west: &KafkaCluster, parent: &Path) -> Result<State> {
        let node = fleet.any()?;
        let relay = Relay::create(node, RELAY, &parent.join("relay"))?;
        let (connect, source) = (fleet.relay_address(FIRST_NODE)?.to_string(), east.address("LOGIN"));
        let process = relay.spawn("relay", &["--connect", &connect, "--allow", &source])?;
        relay.wait_connected(&Vec::from_iter(fleet.running()), 1)?;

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
        Ok(State { relay, _process: process })
    }

    /// Checks that the relay has reconnected, and that the events hold changes that only the audit trail records.
    pub fn check(&self, fleet: &Fleet) -> Result<()> {
        self.relay.wait_connected(&Vec::from_iter(fleet.running()), 1)?;
        let events = fleet.any()?.get_text("/lockstep/v1/events")?;
        ensure!(["RELAY_CREATED", "CLUSTER_CREATED"].iter().all(|kind| events.contains(kind)), "{events}");
        Ok(())
    }
}

/// Lets the fleet sync an offset, and save it as its own commit.
pub fn save_position(fixture: &Fixture, topic: &str) -> Result<()> {
    commit_offsets(&fixture.east.bootstrap(), GROUP, topic, &[(0, 1)])?;
    wait_synced(fixture, topic, 1)?;
    std::thread::sleep(SAVE_WAIT);
    Ok(())
}

/// Resets the group at the source. The fleet must be stopped, so that the next processes know the synced offset
/// only from the catalog.
pub fn rewind_at_source(fixture: &Fixture, topic: &str) -> Result<()> {
    commit_offsets(&fixture.east.bootstrap(), GROUP, topic, &[(0, 0)])
}

/// The sync rewinds only an offset that it knows as its own commit.
pub fn check_position_rewinds(fixture: &Fixture, topic: &str) -> Result<()> {
    wait_synced(fixture, topic, 0)
}

fn wait_synced(fixture: &Fixture, topic: &str, offset: i64) -> Result<()> {
    wait_until(&format!("the group has offset {offset} at the destination"), LIMIT, || {
        let found = committed_offsets(&fixture.west.bootstrap(), GROUP, topic, 1)?;
        ensure!(found.get(&0) == Some(&offset), "it has {found:?}");
        Ok(())
    })
}
