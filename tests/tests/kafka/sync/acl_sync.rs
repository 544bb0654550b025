//! Tests ACL sync. ACLs of every kind are copied. Lockstep never changes its own ACLs, deletes nothing after
//! a denied read, and by default keeps ACLs that only others wrote. ACLs that allow writes to a mirror topic are
//! copied only when the mirror stops.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tests::kafka::acls::{Acls, acls, create, delete};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};
use tests::load::create_topic;
use tests::lockstep::mirror::wait_caught_up;
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;

const LINK: &str = "east-west";
const EVERYTHING: &str = r#"{"aclFilters":[{"resourceFilter":{"resourceType":"any","patternType":"any"},"accessFilter":{"operation":"any","permissionType":"any"}}]}"#;
/// This limit covers two rounds of a second each on a busy machine.
const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);
/// A deletion takes two rounds, because two reads must confirm it.
const QUIET_ROUNDS: u32 = 5;

/// The ACLs that Lockstep itself needs at the source.
const AT_SOURCE: [&str; 3] = [
    "ALLOW User:alice READ TOPIC LITERAL * *",
    "ALLOW User:alice DESCRIBE_CONFIGS TOPIC LITERAL * *",
    LISTS_ACLS,
];
const LISTS_ACLS: &str = "ALLOW User:alice DESCRIBE CLUSTER LITERAL kafka-cluster *";
const AT_DESTINATION: [&str; 3] = [
    "ALLOW User:alice ALL TOPIC LITERAL * *",
    "ALLOW User:alice ALL TRANSACTIONAL_ID PREFIXED lockstep. *",
    "ALLOW User:alice ALL CLUSTER LITERAL kafka-cluster *",
];

/// ACLs of every kind. None of them allows writes to a mirror topic.
const COPIED: [&str; 9] = [
    "ALLOW User:bob READ TOPIC LITERAL orders *",
    "ALLOW User:bob WRITE TOPIC LITERAL other *",
    "DENY User:carl WRITE TOPIC PREFIXED ord 10.0.0.1",
    "ALLOW User:bob READ GROUP PREFIXED app- *",
    "ALLOW User:* DESCRIBE GROUP LITERAL * *",
    "ALLOW User:bob ALL TRANSACTIONAL_ID LITERAL tx *",
    "ALLOW User:bob IDEMPOTENT_WRITE CLUSTER LITERAL kafka-cluster *",
    "ALLOW User:bob DESCRIBE DELEGATION_TOKEN LITERAL token *",
    "ALLOW User:bob CREATE_TOKENS USER LITERAL User:carl *",
];
const WRITES_ORDERS: &str = "ALLOW User:bob WRITE TOPIC LITERAL orders *";
const WRITES_PAYMENTS: &str = "ALLOW User:bob WRITE TOPIC LITERAL payments *";
const WRITES_ALL: &str = "ALLOW User:dora ALL TOPIC LITERAL * *";
/// What the withheld grants allow besides changes.
const PART_OF_PAYMENTS: &str = "ALLOW User:bob DESCRIBE TOPIC LITERAL payments *";
const PARTS_OF_ALL: [&str; 2] =
    ["ALLOW User:dora READ TOPIC LITERAL * *", "ALLOW User:dora DESCRIBE_CONFIGS TOPIC LITERAL * *"];
const JUST_NOW: &str = "ALLOW User:fresh WRITE TOPIC LITERAL orders *";
const BY_HAND: &str = "ALLOW User:eve READ TOPIC LITERAL orders *";
/// This user has no grant on a mirror, and so does not move with one.
const BY_HAND_ELSEWHERE: &str = "ALLOW User:fred READ TOPIC LITERAL elsewhere *";

#[test]
fn destination_acls_follow_the_source() {
    Scenario::share("acl-sync", |scenario| {
        scenario.sampled_versions(|version, parent| Fixture::start(version, parent)?.run())
    });
}

struct Fixture {
    east: SecuredKafka,
    west: SecuredKafka,
    node: Node,
    /// The ACLs that the destination should have.
    wanted: Acls,
}

impl Fixture {
    fn start(version: &str, parent: &Path) -> Result<Self> {
        let start = |name: &str| {
            let config = KafkaConfig::single(name, parent)
                .version(version)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS");
            SecuredKafka::start_as(config)
        };
        let (east, west) = (start("east")?, start("west")?);
        for topic in ["orders", "payments"] {
            create_topic(&east.cluster.bootstrap(), topic, 1, &[])?;
            write_records(&east.cluster.bootstrap(), topic, 0, 100, Batching::Large)?;
        }
        create(&east.cluster.bootstrap(), &AT_SOURCE)?;
        create(&west.cluster.bootstrap(), &AT_DESTINATION)?;
        create(&west.cluster.bootstrap(), &[BY_HAND, BY_HAND_ELSEWHERE])?;
        let node = Node::bootstrap("node-1", parent)?;
        let password: PathBuf = parent.join("password");
        fs::write(&password, PLAIN_USER.1)?;
        for (name, kafka) in [("east", &east), ("west", &west)] {
            let properties = kafka.plain_properties(&password, parent)?;
            node.cli(&[
                "cluster",
                "create",
                name,
                "--config",
                properties.to_str().context("a path of UTF-8")?,
            ])?;
        }
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", "west"])?;
        // These safeguards would add their own ACLs.
        node.set_link_configs(
            LINK,
            &[
                ("mirror.read.only", "false"),
                ("recovery.record.enable", "false"),
                ("promotion.block.writes", "false"),
            ],
        )?;
        let wanted = AT_DESTINATION.iter().chain(&[BY_HAND, BY_HAND_ELSEWHERE]);
        let wanted = wanted.map(ToString::to_string).collect();
        Ok(Self { east, west, node, wanted })
    }

    fn run(mut self) -> Result<()> {
        for topic in ["orders", "payments"] {
            self.node.cli(&["mirror", "create", topic, "--link", LINK])?;
            wait_caught_up(&mut self.node, &self.east.cluster, &self.west.cluster, (LINK, topic), LIMIT)?;
        }
        self.create_at_source(&[WRITES_ORDERS, WRITES_PAYMENTS, WRITES_ALL])?;
        self.create_at_source(&COPIED)?;
        self.node.set_link_configs(LINK, &[("acl.sync.ms", "1000"), ("acl.sync.enable", "true")])?;
        self.wait_task_output(&["no ACL filter is configured"])?;
        self.wait_destination_acls().context("no filters yet")?;

        self.node.set_link_configs(LINK, &[("acl.filters", EVERYTHING)])?;
        self.wanted.extend(COPIED.map(str::to_owned));
        self.wanted.extend(PARTS_OF_ALL.into_iter().chain([PART_OF_PAYMENTS]).map(str::to_owned));
        self.wait_destination_acls()?;
        let withheld = ["withheld until the promotion or failover", "User:bob WRITE", "User:dora ALL"];
        self.wait_task_output(&[&["AclSync", "ACTIVE"][..], &withheld].concat())?;
        self.follows_changes()?;
        self.deletes_nothing_after_a_denied_read()?;
        self.remembers_what_it_wrote()?;
        self.adopts_only_shared_grants_on_mirrors()?;
        self.needs_confirmation_for_mass_deletion()?;
        self.copies_write_acls_when_a_mirror_stops()?;
        self.deletes_foreign_acls_when_configured()?;
        self.keeps_the_acls_of_moved_users()?;
        self.applies_the_link_prefix()?;
        self.node.sigterm()
    }

    fn follows_changes(&mut self) -> Result<()> {
        let (before, after) =
            ("DENY User:carl WRITE TOPIC PREFIXED ord 10.0.0.1", "DENY User:carl WRITE TOPIC PREFIXED ord *");
        self.delete_at_source(before)?;
        self.create_at_source(&[after])?;
        self.wanted.remove(before);
        self.wanted.insert(after.to_owned());
        self.wait_destination_acls().context("changed at the source")?;
        // The sync must restore an ACL that is deleted manually at the destination.
        delete(&self.west.cluster.bootstrap(), &[after])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("it comes again")?;
        let more = "ALLOW User:bob ALTER_CONFIGS TOPIC LITERAL other *";
        self.node.cli(&["link", "pause", LINK])?;
        self.create_at_source(&[more])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("paused")?;
        self.node.cli(&["link", "resume", LINK])?;
        self.wanted.insert(more.to_owned());
        self.wait_destination_acls().context("goes on")
    }

    fn deletes_nothing_after_a_denied_read(&mut self) -> Result<()> {
        let gone = "ALLOW User:bob READ GROUP PREFIXED app- *";
        self.delete_at_source(LISTS_ACLS)?;
        self.wait_task_output(&["AUTHORIZATION_ERROR", "the source", "grant DESCRIBE on the cluster"])?;
        self.delete_at_source(gone)?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("a refused read")?;
        self.create_at_source(&[LISTS_ACLS])?;
        self.wanted.remove(gone);
        self.wait_destination_acls().context("read again")
    }

    fn remembers_what_it_wrote(&mut self) -> Result<()> {
        let gone = "ALLOW User:bob ALL TRANSACTIONAL_ID LITERAL tx *";
        self.node.kill9()?;
        self.delete_at_source(gone)?;
        self.wait_destination_acls().context("nobody is there")?;
        self.node.restart()?;
        self.wanted.remove(gone);
        self.wait_destination_acls().context("started again")
    }

    /// The source gets and loses two ACLs that others have created at the destination. Only one covers a mirror.
    fn adopts_only_shared_grants_on_mirrors(&mut self) -> Result<()> {
        self.create_at_source(&[BY_HAND, BY_HAND_ELSEWHERE])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        delete(&self.east.cluster.bootstrap(), &[BY_HAND, BY_HAND_ELSEWHERE])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wanted.remove(BY_HAND);
        self.wait_destination_acls().context("both clusters had it")?;
        create(&self.west.cluster.bootstrap(), &[BY_HAND])?;
        self.wanted.insert(BY_HAND.to_owned());
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("by hand")
    }

    /// Checks that a stop copies the WRITE ACLs, including one that was created just before the stop.
    fn copies_write_acls_when_a_mirror_stops(&mut self) -> Result<()> {
        self.create_at_source(&[JUST_NOW])?;
        self.node.cli(&["mirror", "promote", "orders", "--link", LINK, "--yes", "--wait"])?;
        let found = acls(&self.west.cluster.bootstrap())?;
        // A wildcard ACL that allows writes is narrowed to this topic, because another topic is still a mirror.
        for text in [WRITES_ORDERS, JUST_NOW, "ALLOW User:dora ALL TOPIC LITERAL orders *"] {
            ensure!(found.contains(text), "STOPPED, and {text} isn't there: {found:#?}");
            self.wanted.insert(text.to_owned());
        }
        let gone = "ALLOW User:bob READ TOPIC LITERAL orders *";
        self.delete_at_source(gone)?;
        self.create_at_source(&["ALLOW User:late READ TOPIC LITERAL orders *"])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("an ordinary topic")?;
        self.wait_task_output(&["User:late", "'orders', which has stopped"])?;
        self.node.cli(&["mirror", "delete", "orders", "--link", LINK, "--yes"])?;
        self.delete_at_source(JUST_NOW)?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("its mirror is deleted, and it stays an ordinary topic")
    }

    /// With a limit, a mass deletion needs confirmation.
    fn needs_confirmation_for_mass_deletion(&mut self) -> Result<()> {
        self.node.set_link_configs(LINK, &[("acl.sync.delete.max.percent", "50")])?;
        let many: Vec<String> =
            (0..40).map(|i| format!("ALLOW User:bob READ GROUP LITERAL many-{i} *")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        self.create_at_source(&many)?;
        self.wanted.extend(many.iter().map(ToString::to_string));
        self.wait_destination_acls()?;
        delete(&self.east.cluster.bootstrap(), &many)?;
        self.wait_task_output(&["no longer", "acl.sync.delete.max.percent=100"])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("the deletion is not confirmed")?;
        self.node.set_link_configs(LINK, &[("acl.sync.delete.max.percent", "100")])?;
        self.wanted.retain(|acl| !acl.contains("many-"));
        self.wait_destination_acls().context("it is meant")
    }

    fn deletes_foreign_acls_when_configured(&mut self) -> Result<()> {
        let update = ["link", "update", LINK, "--config", "acl.sync.mode=mirror"];
        let unasked = self.node.cli_output(&update)?;
        ensure!(!unasked.status.success() && unasked.stderr.contains("--yes"), "{}", unasked.stderr);
        let would = "AclSync would delete ALLOW User:fred READ on TOPIC LITERAL 'elsewhere' from *";
        let lines: Vec<&str> = unasked.stderr.lines().filter(|line| line.contains("would delete")).collect();
        ensure!(lines.len() == 1 && lines[0].ends_with(would), "{}", unasked.stderr);
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("nothing was confirmed")?;
        self.node.cli(&[&update[..], &["--yes"]].concat())?;
        self.wanted.remove(BY_HAND_ELSEWHERE);
        self.wait_destination_acls().context("Lockstep's own stay, and what is about a stopped mirror")?;
        self.node.set_link_configs(LINK, &[("acl.sync.mode", "owned")])
    }

    fn keeps_the_acls_of_moved_users(&mut self) -> Result<()> {
        self.east.cluster.kill(1)?;
        self.node.cli(&["mirror", "failover", "payments", "--link", LINK, "--yes", "--wait"])?;
        let found = acls(&self.west.cluster.bootstrap())?;
        for text in [WRITES_PAYMENTS, WRITES_ALL] {
            ensure!(found.contains(text), "STOPPED, and {text} isn't there: {found:#?}");
            self.wanted.insert(text.to_owned());
        }
        self.wanted.retain(|acl| !PARTS_OF_ALL.contains(&acl.as_str()));
        self.wait_destination_acls().context("the source is down")?;
        self.east.cluster.restart(1)?;
        self.wanted.remove(PART_OF_PAYMENTS);
        self.delete_at_source("ALLOW User:bob WRITE TOPIC LITERAL other *")?;
        self.wait_task_output(&["its user may have moved with a stopped topic"])?;
        wait_rounds(&self.node, LINK, Task::Acls, QUIET_ROUNDS)?;
        self.wait_destination_acls().context("nothing is deleted")
    }

    fn applies_the_link_prefix(&mut self) -> Result<()> {
        self.node.set_link_configs(LINK, &[("acl.sync.enable", "false")])?;
        self.create_at_source(&[
            "ALLOW User:gina READ TOPIC PREFIXED or *",
            "ALLOW User:gina WRITE TOPIC LITERAL * *",
        ])?;
        let filters = r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"topic"},"accessFilter":{"principal":"User:gina"}}]}"#;
        let link = ["link", "create", "copies", "--source", "east", "--destination", "west"];
        let configs = [
            "--config",
            "cluster.link.prefix=copy.,acl.sync.enable=true,acl.sync.ms=1000,mirror.read.only=false,recovery.record.enable=false",
        ];
        self.node.cli(&[&link[..], &configs].concat())?;
        self.node.cli(&["mirror", "create", "orders", "--link", "copies"])?;
        // The wildcard would cover the new mirror, so a literal grant takes its place.
        self.wanted.remove(WRITES_ALL);
        self.wanted.insert("ALLOW User:dora ALL TOPIC LITERAL payments *".to_owned());
        self.node.cli(&["link", "update", "copies", "--config", filters])?;
        self.wanted.insert("ALLOW User:gina READ TOPIC PREFIXED copy.or *".to_owned());
        let part = "ALLOW User:gina DESCRIBE TOPIC PREFIXED copy. *";
        self.wanted.insert(part.to_owned());
        self.wait_destination_acls().context("no right to a topic that isn't the link's")?;
        let is_active = || {
            let mirror = self.node.mirror_json("west", "copies", "copy.orders").ok()?;
            (mirror["mirror_status"] == "ACTIVE").then_some(())
        };
        poll_until(LIMIT, POLL, is_active).context("not ACTIVE")?;
        self.node.cli(&["mirror", "promote", "copy.orders", "--link", "copies", "--yes", "--wait"])?;
        self.wanted.insert("ALLOW User:gina WRITE TOPIC PREFIXED copy. *".to_owned());
        self.wanted.remove(part);
        self.wait_destination_acls().context("the mirror has stopped")
    }

    fn create_at_source(&self, acls: &[&str]) -> Result<()> {
        create(&self.east.cluster.bootstrap(), acls)
    }

    fn delete_at_source(&self, acl: &str) -> Result<()> {
        delete(&self.east.cluster.bootstrap(), &[acl])
    }

    /// Waits until the link's task list contains all of `parts`.
    fn wait_task_output(&self, parts: &[&str]) -> Result<()> {
        let tasks = || self.node.cli(&["link", "task", "list", LINK]);
        let says = |reported: &String| parts.iter().all(|part| reported.contains(part));
        let found = poll_until(LIMIT, POLL, || tasks().ok().filter(says));
        found.with_context(|| format!("not told: {parts:?} in {:?}", tasks())).map(drop)
    }

    /// Waits until the destination has exactly the expected ACLs.
    fn wait_destination_acls(&self) -> Result<()> {
        let started_at = Instant::now();
        let mut last = Acls::new();
        let found = poll_until(LIMIT, POLL, || {
            last = acls(&self.west.cluster.bootstrap()).unwrap_or_default();
            (last == self.wanted).then_some(())
        });
        if found.is_none() {
            let missing: Vec<_> = self.wanted.difference(&last).collect();
            let more: Vec<_> = last.difference(&self.wanted).collect();
            let tasks = self.node.cli(&["link", "task", "list", LINK]);
            bail!("after {LIMIT:?} missing {missing:#?}, more {more:#?}\n{tasks:?}");
        }
        eprintln!("as wanted after {:?}", started_at.elapsed());
        Ok(())
    }
}
