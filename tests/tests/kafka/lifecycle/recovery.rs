//! Loses the source and the only node, and rebuilds two links on a new node. One fails over and back, and one resumes.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::kafka::acls;
use tests::kafka::client::{own_topic_configs, topic_names, write_keyed};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::lockstep::mirror::wait_caught_up;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::way_back::{exits_with, has, run};

const LIMIT: Duration = Duration::from_secs(60);
const GRANT: &str = "ALLOW User:shop WRITE TOPIC LITERAL orders *";
const WILDCARD: &str = "ALLOW User:tool DELETE TOPIC LITERAL * *";
const GUARD: &str = "DENY User:tool DELETE TOPIC PREFIXED __lockstep-recovery- *";
const LOCAL_WRITER: &str = "ALLOW User:local WRITE TOPIC PREFIXED __lockstep *";

#[test]
fn a_new_node_fails_over_and_back_or_resumes_from_the_record() {
    Scenario::share("recovery", |scenario| {
        let directory = scenario.directory();
        let mut fixture = Fixture {
            east: start("east", directory)?,
            west: start("west", directory)?,
            node: Node::bootstrap("new", directory)?,
        };
        fixture.protect_and_lose_the_region(directory)?;
        fixture.recover()?;
        fixture.fail_over()?;
        fixture.come_back(directory)
    });
}

fn start(name: &str, directory: &Path) -> Result<KafkaCluster> {
    KafkaCluster::start(
        KafkaConfig::single(name, directory)
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", "User:ANONYMOUS"),
    )
}

fn register(node: &Node, cluster: &KafkaCluster) -> Result<String> {
    run(node, &format!("cluster create {} --bootstrap-server {}", cluster.name(), cluster.bootstrap()))
}

struct Fixture {
    east: KafkaCluster,
    west: KafkaCluster,
    /// The new node.
    node: Node,
}

impl Fixture {
    fn protect_and_lose_the_region(&mut self, directory: &Path) -> Result<()> {
        let east = self.east.bootstrap();
        let mut old = Node::bootstrap("old", directory)?;
        register(&old, &self.east)?;
        register(&old, &self.west)?;
        register(&self.node, &self.west)?;
        acls::create(&east, &[GRANT, WILDCARD])?;
        acls::create(&self.west.bootstrap(), &[LOCAL_WRITER])?;
        for (link, topic, flags) in
            [("dr", "orders", "--all --config acl.sync.destination.closed=true"), ("logs", "clicks", "")]
        {
            create_topic(&east, topic, 1, &[("message.timestamp.type", "LogAppendTime")])?;
            write_keyed(&east, topic, 0, 10)?;
            run(
                &old,
                &format!("link create {link} --source east --destination west --topics {topic} {flags}"),
            )?;
            wait_until("the record has the mirror", LIMIT, || has(&self.plan(link)?, &["ACTIVE: topic"]))?;
            wait_caught_up(&mut old, &self.east, &self.west, (link, topic), LIMIT)?;
        }
        wait_until("the record has the withheld grant", LIMIT, || has(&self.plan("dr")?, &["User:shop"]))?;
        self.wait_for_acls(&[GUARD])?;
        ensure!(!acls::acls(&self.west.bootstrap())?.contains(WILDCARD), "the tool may delete the mirrors");
        wait_until("the record has the held config", LIMIT, || has(&self.plan("dr")?, &["=LogAppendTime"]))?;
        old.kill9()?;
        write_keyed(&east, "orders", 0, 3)?;
        write_keyed(&east, "clicks", 0, 3)?;
        self.east.pause(1)
    }

    fn recover(&self) -> Result<()> {
        let node = &self.node;
        has(&run(node, "link recover --destination west")?, &["dr ", "logs ", " ago"])?;
        let refused = exits_with(2, node, "link recover dr --destination west")?;
        has(
            &refused,
            &["--yes", " ago", "User:local", "User:shop", "=LogAppendTime", &self.east.bootstrap()],
        )?;
        let recover = |link: &str| run(node, &format!("link recover {link} --destination west --yes"));
        has(&exits_with(1, node, "link recover logs --destination west --yes --wait=5s")?, &["continues"])?;
        has(&recover("dr")?, &["Recovered link 'dr'"])?;
        has(&recover("logs")?, &["already has"])?;
        has(&run(node, "events")?, &["recovery from the record"])?;
        ensure!(!acls::acls(&self.west.bootstrap())?.contains(GRANT), "the recovery has opened the mirror");
        Ok(())
    }

    fn fail_over(&self) -> Result<()> {
        let west = self.west.bootstrap();
        run(&self.node, "link failover dr --yes --wait")?;
        let mirror = self.node.mirror_json("west", "dr", "orders")?;
        ensure!(
            mirror.pointer("/protection/loss/offsets") == Some(&Value::Null),
            "the loss is known: {mirror:#}"
        );
        self.wait_for_acls(&[GRANT, GUARD])?;
        wait_until("the held config is restored", LIMIT, || {
            has(&format!("{:?}", own_topic_configs(&west, "orders")?), &["LogAppendTime"])
        })?;
        write_keyed(&west, "orders", 0, 5)
    }

    fn come_back(&mut self, directory: &Path) -> Result<()> {
        self.east.resume(1)?;
        run(&self.node, "link resume logs")?;
        wait_caught_up(&mut self.node, &self.east, &self.west, ("logs", "clicks"), LIMIT)?;
        let export = directory.join("lost");
        run(&self.node, &format!("link failback dr --export {} --yes --wait", export.display()))?;
        let lost = std::fs::read_to_string(export.join("orders.jsonl"))?;
        ensure!(lost.lines().count() == 3, "{lost}");
        wait_caught_up(&mut self.node, &self.west, &self.east, ("dr-back", "orders"), LIMIT)?;
        wait_until("the reverse link has a record", LIMIT, || {
            has(&run(&self.node, "link recover --destination east")?, &["dr-back"])
        })?;
        for topic in topic_names(&self.west.bootstrap())?.iter().filter(|name| name.starts_with("__lockstep"))
        {
            has(
                &exits_with(1, &self.node, &format!("mirror create {topic} --link dr-back"))?,
                &["never mirrored"],
            )?;
        }
        run(&self.node, "link update logs --config recovery.record.enable=false")?;
        has(&exits_with(1, &self.node, "link recover logs --destination west")?, &["no recovery record"])
    }

    fn plan(&self, link: &str) -> Result<String> {
        run(&self.node, &format!("link recover {link} --destination west --dry-run"))
    }

    fn wait_for_acls(&self, wanted: &[&str]) -> Result<()> {
        wait_until("west has the ACLs", LIMIT, || {
            has(&format!("{:?}", acls::acls(&self.west.bootstrap())?), wanted)
        })
    }
}
