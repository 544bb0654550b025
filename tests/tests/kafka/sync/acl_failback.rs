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
/// What a mirror has of the two withheld grants.
const DESCRIBES: &str = "ALLOW User:alice DESCRIBE TOPIC LITERAL orders *";
const DESCRIBES_PREFIX: &str = "ALLOW User:dora DESCRIBE TOPIC PREFIXED pay *";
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

#[test]
fn a_prefixed_grant_admits_producers_to_new_topics_and_never_to_a_mirror() {
    const SHOP: &str = "ALLOW User:alice WRITE TOPIC PREFIXED pay *";
    const WIDE: &str = "ALLOW User:dora WRITE TOPIC PREFIXED or *";
    const WIDE_EXPANDED: &str = "ALLOW User:dora WRITE TOPIC LITERAL orders *";
    const ON_STOPPED: &str = "ALLOW User:alice WRITE TOPIC LITERAL payments *";
    const ON_NEW: &str = "ALLOW User:alice WRITE TOPIC LITERAL payouts *";
    Scenario::share("acl-patterns", |scenario| {
        let mut fixture = Fixture::start(scenario.directory())?;
        let east = fixture.east.cluster.bootstrap();
        let west = fixture.west.cluster.bootstrap();
        create_topic(&west, "organs", 1, &[])?;
        create(&east, &[SHOP, WIDE])?;
        TOPICS.iter().try_for_each(|topic| fixture.wait_mirrored(topic))?;
        let parts = [
            "ALLOW User:alice DESCRIBE TOPIC PREFIXED pay *",
            "ALLOW User:dora DESCRIBE TOPIC LITERAL orders *",
        ];
        fixture.expect(&[SHOP, WIDE], &parts)?;
        let plan = fixture.node.cli(&["link", "failover", FORWARD, "--dry-run", "--output", "json"])?;
        let result = fixture.node.cli(&["link", "failover", FORWARD, "--yes", "--wait"])?;
        scenario.note(&result);
        create_topic(&west, "payouts", 1, &[])?;
        ensure!(fixture.can_write("payouts")?, "west refuses the producer on a new topic");
        ensure!(plan.contains("'organs'"), "the plan does not name the local topic: {plan}");
        fixture.expect(&[SHOP, WIDE], &[SHOP, WIDE_EXPANDED])?;

        // No round runs from here on, so the set-up must withdraw the pattern.
        fixture.node.cli(&["link", "update", FORWARD, "--config", "acl.sync.ms=300000"])?;
        create_topic(&east, "payroll", 1, &[])?;
        write_records(&east, "payroll", 0, 10, Batching::Large)?;
        fixture.node.cli(&["mirror", "create", "payroll", "--link", FORWARD])?;
        fixture.wait_mirrored("payroll")?;
        ensure!(!fixture.can_write("payroll")?, "a client wrote to the mirror");
        ensure!(
            fixture.can_write("payments")? && fixture.can_write("payouts")?,
            "a topic has lost its producer"
        );
        fixture.node.cli(&["link", "update", FORWARD, "--config", "acl.sync.ms=1000"])?;
        let part = "ALLOW User:alice DESCRIBE TOPIC LITERAL payroll *";
        fixture.expect(&[SHOP, WIDE], &[ON_STOPPED, ON_NEW, WIDE_EXPANDED, part])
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
            // The safeguards would add their own ACLs.
            let keys =
                "acl.sync.enable=true,acl.sync.ms=1000,mirror.read.only=false,promotion.block.writes=false";
            let configs = ["--config", keys, "--config", filters];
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
            self.wait_mirrored(topic)?;
        }
        self.expect(&granted, &[READS, REVOKED_EARLY, DESCRIBES, DESCRIBES_PREFIX])
            .context("west mirrors east")?;

        self.mirror(&["failover", "orders", "payments"], FORWARD)?;
        delete(&east, &[REVOKED_EARLY])?;
        let (granted, stopped) = (&granted[..3], [READS, REVOKED_EARLY, WRITES, WRITES_PREFIX]);
        self.expect(granted, &stopped).context("the mirrors are STOPPED")?;

        self.mirror(&["reverse-and-start", "orders"], FORWARD)?;
        self.mirror(&["truncate-and-restore", "payments"], FORWARD)?;
        self.expect(granted, &stopped).context("east mirrors west")?;

        self.mirror(&["reverse-and-start", "orders", "payments"], BACK)?;
        self.expect(granted, &[READS, DESCRIBES, DESCRIBES_PREFIX]).context("west mirrors east again")?;
        ensure!(!self.can_write("orders")?, "a client wrote to the mirror");
        delete(&east, &[READS, WRITES_PREFIX])?;
        self.expect(&[WRITES], &[DESCRIBES]).context("the permissions are revoked")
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
        self.expect(&all, &[DESCRIBES, DENIES_ALL, DENIES_ONE])?;
        self.expect_only_orders_denied().context("before the promotion")?;
        let promoted = self
            .node
            .cli_output(&["mirror", "promote", "orders", "payments", "--link", FORWARD, "--yes", "--wait"])?;
        let output = promoted.stdout + &promoted.stderr;
        ensure!(output.contains("DENY User:* WRITE"), "{output}");
        self.expect(&all, &all)?;
        self.expect_only_orders_denied().context("after the promotion")?;
        ensure!(!self.can_write("orders")?, "the DENY refuses no write");
        delete(&self.west.cluster.bootstrap(), &[DENIES_ALL])?;
        self.expect(&all, &[WRITES, DENIES_ONE])?;
        ensure!(self.can_write("orders")?, "the topic refuses writes without the DENY");
        Ok(())
    }

    fn wait_mirrored(&mut self, topic: &str) -> Result<()> {
        wait_caught_up(&mut self.node, &self.east.cluster, &self.west.cluster, (FORWARD, topic), LIMIT)?;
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
    fn can_write(&self, topic: &str) -> Result<bool> {
        let mut reader = RawReader::new(&self.west.cluster.bootstrap())?;
        let before = mirrored(&mut reader, topic)?;
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", self.west.address("LOGIN"))
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", PLAIN_USER.0)
            .set("sasl.password", PLAIN_USER.1)
            .create()?;
        producer.send(BaseRecord::<str, str>::to(topic).payload("value")).map_err(|(error, _)| error)?;
        producer.flush(LIMIT)?;
        Ok(mirrored(&mut reader, topic)? > before)
    }
}
