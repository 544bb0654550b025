//! Follows ACLs through a failover and the return, and through a promotion whose source is closed by a DENY.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use tests::kafka::acls::{Acls, acls, create, delete};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};
use tests::load::create_topic;
use tests::lockstep::mirror::{mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds_on_all};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;

const FORWARD: &str = "east-west";
const BACK: &str = "west-east";
const TOPICS: [&str; 2] = ["orders", "payments"];
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
/// A deletion takes two rounds, because two reads must confirm it.
const QUIET_ROUNDS: u32 = 3;

const READS: &str = "ALLOW User:bob READ TOPIC LITERAL orders *";
const REVOKED_EARLY: &str = "ALLOW User:carl READ TOPIC LITERAL orders *";
const WRITES: &str = "ALLOW User:alice WRITE TOPIC LITERAL orders *";
const WRITES_PREFIX: &str = "ALLOW User:dora WRITE TOPIC PREFIXED pay *";
const DERIVED: &str = "ALLOW User:dora WRITE TOPIC LITERAL payments *";
const DENIES_ALL: &str = "DENY User:* WRITE TOPIC LITERAL orders *";
const DENIES_ONE: &str = "DENY User:eve WRITE TOPIC LITERAL payments *";

#[test]
fn revoked_permissions_go_after_the_return_and_a_copied_deny_is_reported() {
    Scenario::share("acl-fail-back", |scenario| {
        let mut fixture = Fixture::start(scenario.directory())?;
        fixture.fails_over_and_returns()?;
        scenario.note("the revoked ACLs are gone");
        fixture.reports_a_copied_deny()
    });
}

struct Fixture {
    east: SecuredKafka,
    west: SecuredKafka,
    node: Node,
}

impl Fixture {
    fn start(directory: &Path) -> Result<Self> {
        let node = Node::bootstrap("node-1", directory)?;
        let start = |name: &str| -> Result<SecuredKafka> {
            let config = KafkaConfig::single(name, directory)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS");
            let kafka = SecuredKafka::start_as(config)?;
            let servers = format!("bootstrap.servers={}", kafka.cluster.bootstrap());
            node.cli(&["cluster", "create", name, "--config", &servers])?;
            Ok(kafka)
        };
        let (east, west) = (start("east")?, start("west")?);
        for (link, source, destination) in [(FORWARD, "east", "west"), (BACK, "west", "east")] {
            let filters = r#"acl.filters={"aclFilters":[{"resourceFilter":{},"accessFilter":{}}]}"#;
            let configs = ["--config", "acl.sync.enable=true,acl.sync.ms=1000", "--config", filters];
            let create = ["link", "create", link, "--source", source, "--destination", destination];
            node.cli(&[&create[..], &configs].concat())?;
        }
        for topic in TOPICS {
            create_topic(&east.cluster.bootstrap(), topic, 1, &[])?;
            write_records(&east.cluster.bootstrap(), topic, 0, 10, Batching::Large)?;
            node.cli(&["mirror", "create", topic, "--link", FORWARD])?;
        }
        Ok(Self { east, west, node })
    }

    fn fails_over_and_returns(&mut self) -> Result<()> {
        let east = self.east.cluster.bootstrap();
        let granted = [READS, WRITES, WRITES_PREFIX, REVOKED_EARLY];
        create(&east, &granted)?;
        for topic in TOPICS {
            wait_caught_up(&mut self.node, &self.east.cluster, &self.west.cluster, (FORWARD, topic), LIMIT)?;
        }
        self.expect(&granted, &[READS, REVOKED_EARLY]).context("west mirrors east")?;

        self.mirror(&["failover", "orders", "payments"], FORWARD)?;
        delete(&east, &[REVOKED_EARLY])?;
        let (granted, stopped) = (&granted[..3], [READS, REVOKED_EARLY, WRITES, DERIVED]);
        self.expect(granted, &stopped).context("the mirrors are STOPPED")?;

        self.mirror(&["reverse-and-start", "orders"], FORWARD)?;
        self.mirror(&["truncate-and-restore", "payments"], FORWARD)?;
        self.expect(granted, &stopped).context("east mirrors west")?;

        self.mirror(&["reverse-and-start", "orders", "payments"], BACK)?;
        self.expect(granted, &[READS]).context("west mirrors east again")?;
        ensure!(!self.can_write_orders()?, "a client wrote to the mirror");
        delete(&east, &[READS, WRITES_PREFIX])?;
        self.expect(&[WRITES], &[]).context("the permissions are revoked")
    }

    fn reports_a_copied_deny(&self) -> Result<()> {
        // No round runs before the dry run, so the dry run must read the ACLs itself.
        self.node.cli(&["link", "update", FORWARD, "--config", "acl.sync.ms=300000"])?;
        create(&self.east.cluster.bootstrap(), &[DENIES_ALL, DENIES_ONE])?;
        let dry_run =
            || self.node.cli_output(&["mirror", "promote", "orders", "--link", FORWARD, "--dry-run"]);
        poll_until(LIMIT, POLL, || {
            dry_run().ok().filter(|output| format!("{output:?}").contains("DENY User:* WRITE"))
        })
        .with_context(|| format!("the dry run names no DENY: {:?}", dry_run()))?;
        self.node.cli(&["link", "update", FORWARD, "--config", "acl.sync.ms=1000"])?;
        let all = [WRITES, DENIES_ALL, DENIES_ONE];
        self.expect(&all, &all[1..])?;
        self.expect_only_orders_denied().context("before the promotion")?;
        let promoted = self
            .node
            .cli_output(&["mirror", "promote", "orders", "payments", "--link", FORWARD, "--yes", "--wait"])?;
        let output = promoted.stdout + &promoted.stderr;
        ensure!(output.contains("DENY User:* WRITE"), "{output}");
        self.expect(&all, &all)?;
        self.expect_only_orders_denied().context("after the promotion")?;
        ensure!(!self.can_write_orders()?, "the DENY refuses no write");
        delete(&self.west.cluster.bootstrap(), &[DENIES_ALL])?;
        self.expect(&all, &[WRITES, DENIES_ONE])?;
        ensure!(self.can_write_orders()?, "the topic refuses writes without the DENY");
        Ok(())
    }

    fn mirror(&self, command: &[&str], link: &str) -> Result<()> {
        self.node.cli(&[&["mirror"], command, &["--link", link, "--yes", "--wait"]].concat()).map(drop)
    }

    /// Lets both links sync, and checks that each cluster has exactly these ACLs.
    fn expect(&self, east: &[&str], west: &[&str]) -> Result<()> {
        wait_rounds_on_all([&self.node], &[FORWARD, BACK], Task::Acls, QUIET_ROUNDS)?;
        for (cluster, wanted) in [(&self.east.cluster, east), (&self.west.cluster, west)] {
            let wanted: Acls = wanted.iter().map(ToString::to_string).collect();
            let read = || acls(&cluster.bootstrap());
            poll_until(LIMIT, POLL, || read().ok().filter(|found| *found == wanted))
                .with_context(|| format!("{} has {:#?} instead of {wanted:#?}", cluster.name(), read()))?;
        }
        Ok(())
    }

    fn expect_only_orders_denied(&self) -> Result<()> {
        for topic in TOPICS {
            let mirror = self.node.mirror_json("west", FORWARD, topic)?;
            let risks =
                mirror["protection"]["risks"].as_array().context("the mirror has no list of risks")?;
            let is_denied = risks.iter().any(|risk: &Value| risk["kind"] == "WRITES_DENIED");
            ensure!(is_denied == (topic == "orders"), "{topic}: {risks:?}");
        }
        Ok(())
    }

    /// Returns true if west appends a record from alice, who is no super user.
    fn can_write_orders(&self) -> Result<bool> {
        let mut reader = RawReader::new(&self.west.cluster.bootstrap())?;
        let before = mirrored(&mut reader, "orders")?;
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", self.west.address("LOGIN"))
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", PLAIN_USER.0)
            .set("sasl.password", PLAIN_USER.1)
            .create()?;
        producer.send(BaseRecord::<str, str>::to("orders").payload("value")).map_err(|(error, _)| error)?;
        producer.flush(LIMIT)?;
        Ok(mirrored(&mut reader, "orders")? > before)
    }
}
