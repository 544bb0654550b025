//! Tests ACL sync by several nodes. When the source revokes an ACL, a node deletes it even if another node
//! created it, and deletes nothing else. A node that was frozen writes no ACL for a mirror that has stopped
//! meanwhile.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tests::kafka::acls::{Acls, acls, create, delete};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::rounds::{Task, wait_rounds_on_all};
use tests::poll_until;
use tests::support::scenario::Scenario;

const LINK: &str = "east-west";
const WEST: &str = "west";
const NODES: usize = 3;
const TOPICS: [&str; 3] = ["a", "b", "c"];
const CONFIGS: [&str; 3] = [
    "acl.sync.ms=1000",
    r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"any"},"accessFilter":{"operation":"any"}}]}"#,
    "acl.sync.enable=true",
];
/// This limit covers a takeover and two sync rounds on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
/// These rounds also cover the time that a returning node needs to catch up with the catalog.
const QUIET_ROUNDS: u32 = 10;

const COPIED: [&str; 5] = [
    "ALLOW User:bob READ TOPIC LITERAL a *",
    "ALLOW User:bob READ TOPIC LITERAL b *",
    "ALLOW User:bob READ TOPIC LITERAL c *",
    "ALLOW User:bob READ TOPIC PREFIXED c *",
    "ALLOW User:bob READ GROUP LITERAL * *",
];
const WRITES_B: &str = "ALLOW User:bob WRITE TOPIC LITERAL b *";
const BY_HAND: [&str; 2] =
    ["ALLOW User:eve READ TOPIC LITERAL a *", "ALLOW User:eve READ GROUP LITERAL app *"];

#[test]
fn acls_follow_the_source_across_owner_changes() {
    Scenario::share("fleet-acls", |scenario| {
        let start = |name: &str| {
            let config = KafkaConfig::single(name, scenario.directory())
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS");
            KafkaCluster::start(config)
        };
        let (east, west) = (start("east")?, start(WEST)?);
        let fleet = Fleet::bootstrap(scenario.directory(), NODES, false)?;
        let mut world =
            Fixture { east: east.bootstrap(), west: west.bootstrap(), fleet, wanted: Acls::new() };
        world.begin()?;
        world.new_owner_deletes_acls_of_a_lost_node()?;
        world.frozen_node_writes_nothing_after_the_stop()?;
        world.fleet.shut_down()
    });
}

struct Fixture {
    east: String,
    west: String,
    fleet: Fleet,
    /// The ACLs that the destination should have.
    wanted: Acls,
}

impl Fixture {
    fn begin(&mut self) -> Result<()> {
        let any = self.fleet.any()?;
        for (name, bootstrap) in [("east", &self.east), (WEST, &self.west)] {
            any.cli(&["cluster", "create", name, "--bootstrap-server", bootstrap])?;
        }
        any.cli(&["link", "create", LINK, "--source", "east", "--destination", WEST])?;
        for topic in TOPICS {
            create_topic(&self.east, topic, 1, &[])?;
            any.cli(&["mirror", "create", topic, "--link", LINK])?;
        }
        self.fleet.wait_settled(NODES)?;
        create(&self.east, &COPIED)?;
        create(&self.east, &[WRITES_B])?;
        create(&self.west, &BY_HAND)?;
        for config in CONFIGS {
            self.fleet.any()?.cli(&["link", "update", LINK, "--config", config])?;
        }
        self.wanted = COPIED.iter().chain(&BY_HAND).map(ToString::to_string).collect();
        self.wait_destination_acls()
    }

    fn new_owner_deletes_acls_of_a_lost_node(&mut self) -> Result<()> {
        let lost = self.manager()?;
        self.fleet.kill(&lost)?;
        for gone in ["ALLOW User:bob READ TOPIC LITERAL a *", "ALLOW User:bob READ GROUP LITERAL * *"] {
            delete(&self.east, &[gone])?;
            self.wanted.remove(gone);
        }
        self.wait_destination_acls().with_context(|| format!("{lost} is lost"))?;
        self.fleet.restart(&lost)?;
        self.fleet.wait_settled(NODES)?;
        wait_rounds_on_all(self.fleet.running(), &[LINK], Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().with_context(|| format!("{lost} is back"))
    }

    fn frozen_node_writes_nothing_after_the_stop(&mut self) -> Result<()> {
        let zombie = self.manager()?;
        let other = self.fleet.other_than(&zombie)?;
        self.fleet.pause(&zombie)?;
        let fail_over = ["mirror", "failover", "b", "--link", LINK, "--yes", "--wait=60s"];
        self.fleet.node(&other)?.cli(&fail_over)?;
        ensure!(acls(&self.west)?.contains(WRITES_B), "STOPPED, and nobody may write");
        self.wanted.insert(WRITES_B.to_owned());
        delete(&self.east, &["ALLOW User:bob READ TOPIC LITERAL b *", WRITES_B])?;
        create(&self.east, &["ALLOW User:late READ TOPIC LITERAL b *"])?;
        self.fleet.resume(&zombie)?;
        wait_rounds_on_all(self.fleet.running(), &[LINK], Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().with_context(|| format!("{zombie} goes on"))?;
        // The ACLs of the other topics are still synced.
        let more = "ALLOW User:late READ TOPIC LITERAL c *";
        create(&self.east, &[more])?;
        self.wanted.insert(more.to_owned());
        self.wait_destination_acls()
    }

    fn manager(&self) -> Result<String> {
        self.fleet.any()?.manager(WEST, LINK)
    }

    /// Waits until the destination has exactly the expected ACLs.
    fn wait_destination_acls(&self) -> Result<()> {
        let mut last = Acls::new();
        let found = poll_until(LIMIT, POLL, || {
            last = acls(&self.west).unwrap_or_default();
            (last == self.wanted).then_some(())
        });
        if found.is_none() {
            let missing: Vec<_> = self.wanted.difference(&last).collect();
            let more: Vec<_> = last.difference(&self.wanted).collect();
            let tasks = self.fleet.any()?.cli(&["link", "task", "list", LINK]);
            bail!("after {LIMIT:?} missing {missing:#?}, more {more:#?}\n{tasks:?}");
        }
        Ok(())
    }
}
