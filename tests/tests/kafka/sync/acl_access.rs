//! Tests who can use a destination that sets `allow.everyone.if.no.acl.found` and ignores address ranges. The judge is
//! a consumer that signs in as alice.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode::TopicAuthorizationFailed;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::Value;
use tests::kafka::acls;
use tests::kafka::client::{topic_names, write_keyed, write_transaction};
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{PLAIN_USER, SCRAM_USER, SecuredKafka};
use tests::load::create_topic;
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;
use tests::{poll_until, wait_until};

const LIMIT: Duration = Duration::from_secs(90);
const CREATE: &str = "link create l --source east --destination west --all --config acl.sync.ms=1000";
const ACCEPTS_EVERYBODY: &str = "acl.sync.accepted.readers=User:*";
const ON_CLUSTER: &str = "ALLOW User:app IDEMPOTENT_WRITE CLUSTER LITERAL kafka-cluster *";

#[test]
fn an_ordinary_lockstep_locks_nobody_out_and_names_its_grants() {
    Scenario::share("acl-lockout", |scenario| {
        let at_source = [
            "ALLOW User:app READ TOPIC LITERAL orders *",
            "ALLOW User:app WRITE TOPIC LITERAL early *",
            ON_CLUSTER,
        ];
        let case = Case::start(scenario, &["orders", "early"], &at_source)?;
        let west = case.west.cluster.bootstrap();
        let password = scenario.directory().join("password");
        fs::write(&password, SCRAM_USER.1)?;
        let login = case.west.login_properties(&password, scenario.directory())?;
        case.run(&format!("cluster create west --config {}", login.display()))?;
        let plan = case.run(&format!("{CREATE} --dry-run"))?;
        case.run(CREATE)?;
        wait_rounds(&case.node, "l", Task::Acls, 3)?;
        ensure!(acls::acls(&west)?.is_empty(), "west has first ACLs: {:?}", acls::acls(&west)?);
        ensure!(plan.contains("would lock Lockstep out") && plan.contains("topic 'orders'"), "{plan}");
        wait_until("the mirror waits for readers with names", LIMIT, || {
            let mirror = case.node.mirror_json("west", "l", "orders")?;
            ensure!(mirror.to_string().contains(ACCEPTS_EVERYBODY), "{mirror:#}");
            Ok(())
        })?;
        ensure!(!topic_names(&west)?.iter().any(|name| name == "orders"), "west has an open mirror");
        case.check_named_grants()?;

        case.run(&format!("link update l --config {ACCEPTS_EVERYBODY}"))?;
        case.wait_active(&["orders", "early"])?;
        case.run("link update l --delete-config acl.sync.accepted.readers")?;
        case.wait_protection("AT_RISK", "every user can read")?;

        let stop = case.run("mirror failover early --link l --yes --wait")?;
        ensure!(acls::acls(&west)?.is_empty() && stop.contains("stays open"), "{stop}");

        case.check_named_grants()?;
        acls::create(
            &west,
            &[
                "ALLOW User:bob ALL TOPIC LITERAL orders *",
                "ALLOW User:bob ALL CLUSTER LITERAL kafka-cluster *",
            ],
        )?;
        wait_until("the ACLs arrive and the error ends", LIMIT, || {
            let found = acls::acls(&west)?;
            ensure!(found.contains(at_source[0]) && found.contains(ON_CLUSTER), "{found:?}");
            let protection = case.protection()?;
            ensure!(!protection.to_string().contains("AclSync"), "{protection:#}");
            Ok(())
        })?;
        ensure!(!can_read(&case.west, "orders")?, "alice can still read the mirror");
        Ok(())
    });
}

#[test]
fn a_super_user_gives_each_topic_the_readers_of_its_source() {
    Scenario::share("acl-exposure", |scenario| {
        let topics = ["owned", "written", "ranged", "unlisted", "hers"];
        let at_source = [
            "ALLOW User:app ALL TOPIC LITERAL owned *",
            "ALLOW User:app WRITE TOPIC LITERAL written *",
            "ALLOW User:alice READ TOPIC LITERAL ranged *",
            "ALLOW User:alice ALL TOPIC LITERAL ranged *",
            "DENY User:alice READ TOPIC LITERAL ranged 127.0.0.0/8",
            "ALLOW User:alice ALL TOPIC LITERAL hers *",
            "ALLOW User:app READ TOPIC PREFIXED lo *",
        ];
        let case = Case::start(scenario, &topics, &at_source)?;
        let west = case.west.cluster.bootstrap();
        create_topic(&west, "local", 1, &[])?;
        case.run(&format!("cluster create west --bootstrap-server {west}"))?;
        case.run(CREATE)?;
        case.wait_active(&topics)?;
        write_transaction(&case.east.cluster.bootstrap(), "owned", 0, &[b"staged"], 0)?;
        let staging = wait_until("a staging topic exists", LIMIT, || {
            topic_names(&west)?
                .into_iter()
                .find(|name| name.starts_with("__lockstep-staging-"))
                .context("there is none")
        })?;
        wait_rounds(&case.node, "l", Task::Acls, 4)?;
        check_readable(&case.east, &topics, &["hers"])?;
        check_readable(&case.west, &[&topics[..], &["local", &staging]].concat(), &["hers", "local"])?;
        case.wait_protection("PARTIAL", "ACCESS_NOT_COPIED")?;

        let local_grant = ["ALLOW User:alice READ TOPIC PREFIXED own *"];
        acls::create(&west, &local_grant)?;
        wait_rounds(&case.node, "l", Task::Acls, 2)?;
        check_readable(&case.west, &["owned"], &[])?;
        case.run("link update l --config acl.sync.accepted.readers=User:alice")?;
        wait_until("the accepted reader is admitted", LIMIT, || {
            check_readable(&case.west, &["owned"], &["owned"])
        })?;
        case.wait_protection("PARTIAL", "ACCESS_NOT_COPIED")?;
        acls::delete(&west, &local_grant)?;

        let result = case.run("link failover l --yes --wait")?;
        ensure!(result.contains("holds back"), "{result}");
        check_readable(&case.west, &topics, &["hers"])?;
        let found = acls::acls(&west)?;
        ensure!(found.contains(at_source[1]) && !found.iter().any(|acl| acl.contains("probe")), "{found:#?}");
        Ok(())
    });
}

struct Case {
    node: Node,
    east: SecuredKafka,
    west: SecuredKafka,
}

impl Case {
    /// Starts both clusters, and registers east with a super user.
    fn start(scenario: &Scenario, topics: &[&str], at_source: &[&str]) -> Result<Self> {
        let config = |name| {
            KafkaConfig::single(name, scenario.directory())
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS")
        };
        let case = Self {
            east: SecuredKafka::start_as(config("east").version("4.4.0"))?,
            west: SecuredKafka::start_as(
                config("west").version("4.1.1").property("allow.everyone.if.no.acl.found", "true"),
            )?,
            node: Node::bootstrap("node", scenario.directory())?,
        };
        let east = case.east.cluster.bootstrap();
        acls::create(&east, at_source)?;
        for topic in topics {
            create_topic(&east, topic, 1, &[])?;
            write_keyed(&east, topic, 0, 3)?;
        }
        case.run(&format!("cluster create east --bootstrap-server {east}"))?;
        Ok(case)
    }

    /// Runs a command that must succeed, and returns all its output on one line.
    fn run(&self, command: &str) -> Result<String> {
        let output = self.node.cli_output(&Vec::from_iter(command.split(' ')))?;
        ensure!(output.status.success(), "{command}: {output:?}");
        Ok(Vec::from_iter((output.stdout + &output.stderr).split_whitespace()).join(" "))
    }

    fn wait_active(&self, topics: &[&str]) -> Result<()> {
        wait_until("the mirrors are ACTIVE", LIMIT, || {
            for topic in topics {
                let mirror = self.node.mirror_json("west", "l", topic)?;
                ensure!(mirror["mirror_status"] == "ACTIVE", "{mirror:#}");
            }
            Ok(())
        })
    }

    fn check_named_grants(&self) -> Result<()> {
        let report = self.node.cli_output(&["doctor", "--link", "l"])?.stdout;
        for part in ["ADMIN_WEST", "--allow-principal User:bob", "--topic orders"] {
            ensure!(report.contains(part), "the doctor does not name {part}: {report}");
        }
        Ok(())
    }

    fn protection(&self) -> Result<Value> {
        Ok(self.node.get_json("/kafka/v3/clusters/west/links/l")?["protection"].take())
    }

    fn wait_protection(&self, level: &str, risk: &str) -> Result<()> {
        wait_until(&format!("the link is {level} with \"{risk}\""), LIMIT, || {
            let protection = self.protection()?;
            ensure!(
                protection["level"] == level && protection["risks"].to_string().contains(risk),
                "{protection:#}"
            );
            Ok(())
        })
    }
}

pub(super) fn check_readable(kafka: &SecuredKafka, topics: &[&str], expected: &[&str]) -> Result<()> {
    let mut readable = Vec::new();
    for topic in topics {
        readable.extend(can_read(kafka, topic)?.then_some(*topic));
    }
    ensure!(
        readable == expected,
        "alice can read {readable:?} in {}, instead of {expected:?}",
        kafka.cluster.name()
    );
    Ok(())
}

/// Starts a consumer of alice at the topic's beginning.
pub(super) fn start_reader(kafka: &SecuredKafka, topic: &str) -> Result<BaseConsumer> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", kafka.address("LOGIN"))
        .set("broker.address.family", "v4")
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "PLAIN")
        .set("sasl.username", PLAIN_USER.0)
        .set("sasl.password", PLAIN_USER.1)
        .set("group.id", "alice")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;
    Ok(consumer)
}

/// Returns whether the broker accepts a fetch of alice.
fn can_read(kafka: &SecuredKafka, topic: &str) -> Result<bool> {
    let consumer = start_reader(kafka, topic)?;
    let metadata = consumer.fetch_metadata(Some(topic), LIMIT)?;
    if metadata.topics()[0].error().map(Into::into) == Some(TopicAuthorizationFailed) {
        return Ok(false);
    }
    let answer = poll_until(LIMIT, Duration::ZERO, || match consumer.poll(Duration::from_millis(100))? {
        Ok(_) | Err(rdkafka::error::KafkaError::PartitionEOF(_)) => Some(true),
        Err(error) => (error.rdkafka_error_code() == Some(TopicAuthorizationFailed)).then_some(false),
    });
    answer.with_context(|| format!("{} gives no answer to a fetch of {topic}", kafka.cluster.name()))
}
