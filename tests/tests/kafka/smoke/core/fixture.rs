//! The brokers, the fleet and the link that all steps share.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::load::{Load, LoadConfig, compaction, every_profile};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::{ends_table, mirrored};
use tests::poll_until;
use tests::support::scenario::{OLDEST_AND_NEWEST, Scenario};
use tests::verify::compare::Side;
use tests::verify::wire::RawReader;

pub const PARTITIONS: i32 = 3;

/// The limit of every wait. On an idle machine, the longest wait takes about 20 s.
const LIMIT: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(250);

const LINK_CONFIGS: [&str; 3] = [
    "topic.config.sync.ms=1000,consumer.offset.sync.enable=true,acl.sync.enable=true,acl.sync.ms=1000",
    r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#,
    r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"any"},"accessFilter":{"operation":"any"}}]}"#,
];

pub struct Fixture {
    pub east: SecuredKafka,
    pub west: SecuredKafka,
    pub fleet: Fleet,
    pub seed: u64,
    /// The number of records that the source has acknowledged in the topic with every codec.
    pub acknowledged_records: u64,
    /// The number of records that were committed in the transactional topic.
    pub committed_records: u64,
}

impl Fixture {
    /// Starts a Kafka 3 source, a Kafka 4 destination and one node, and creates a link with all syncs enabled.
    pub fn start(scenario: &Scenario) -> Result<Fixture> {
        let directory = scenario.directory();
        let start = |name: &str, version: &str| {
            let config = KafkaConfig::single(name, directory)
                .version(version)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", &format!("User:ANONYMOUS;User:{}", SCRAM_USER.0));
            let properties = compaction::BROKER_PROPERTIES.into_iter();
            SecuredKafka::start_as(
                properties.fold(config, |config, (key, value)| config.property(key, value)),
            )
        };
        let [oldest, newest] = OLDEST_AND_NEWEST;
        let (east, west) = (start("east", oldest)?, start(WEST, newest)?);

        let fleet = Fleet::bootstrap(directory, 1, false)?;
        let node = fleet.any()?;
        let password = directory.join("password");
        fs::write(&password, SCRAM_USER.1)?;
        for kafka in [&east, &west] {
            let properties = kafka.login_properties(&password, directory)?;
            let properties = properties.to_str().context("the path is not UTF-8")?;
            node.cli(&["cluster", "create", kafka.cluster.name(), "--config", properties])?;
        }
        let mut create = vec!["link", "create", LINK, "--source", east.cluster.name(), "--destination", WEST];
        create.extend(LINK_CONFIGS.into_iter().flat_map(|config| ["--config", config]));
        node.cli(&create)?;
        Ok(Fixture {
            east,
            west,
            fleet,
            seed: scenario.seed(),
            acknowledged_records: 0,
            committed_records: 0,
        })
    }

    /// Returns the source's plaintext address, which only the test's own clients use.
    pub fn source(&self) -> String {
        self.east.cluster.bootstrap()
    }

    /// Returns the destination's plaintext address, which only the test's own clients use.
    pub fn destination(&self) -> String {
        self.west.cluster.bootstrap()
    }

    pub fn sides(&self, topic: &str) -> (Side, Side) {
        sides(&self.east.cluster, &self.west.cluster, topic)
    }

    /// Starts one producer for each codec, with and without idempotence.
    pub fn start_load(&self, cluster: &KafkaCluster, topic: &str, records_per_second: u32) -> Result<Load> {
        let config =
            LoadConfig::fresh(&cluster.bootstrap(), topic, PARTITIONS, records_per_second, self.seed);
        Load::start(&LoadConfig { profiles: every_profile(), ..config })
    }

    pub fn create_mirror(&self, topic: &str) -> Result<()> {
        self.fleet.any()?.cli(&["mirror", "create", topic, "--link", LINK]).map(drop)
    }

    pub fn mirror(&self, topic: &str) -> Result<Value> {
        self.fleet.any()?.mirror_json(WEST, LINK, topic)
    }

    /// Repeats `check` until it succeeds. After the limit, returns its last error and the link's status.
    pub fn wait_until<T>(&self, condition: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        let mut last = anyhow!("the check did not run");
        let found = poll_until(LIMIT, POLL, || check().map_err(|error| last = error).ok());
        found.with_context(|| format!("waited {LIMIT:?} until {condition}: {last:#}\n{}", self.status()))
    }

    /// Waits until every partition of the mirror has the offsets that the source has now.
    pub fn wait_mirrored(&self, topic: &str) -> Result<()> {
        let wanted = RawReader::new(&self.source())?.ends(topic)?;
        let mut reader = RawReader::new(&self.destination())?;
        self.wait_until(&format!("the mirror of '{topic}' reaches the source's end offsets"), || {
            let found = reader.ends_if_exists(topic)?.unwrap_or_default();
            let has_reached = wanted
                .iter()
                .all(|(partition, (_, end))| found.get(partition).is_some_and(|(_, found)| found >= end));
            ensure!(has_reached, "{}", ends_table(&wanted, &found));
            Ok(())
        })
    }

    /// Waits until the running load has written to every partition of the source topic again.
    pub fn wait_written(&self, topic: &str) -> Result<()> {
        let mut reader = RawReader::new(&self.source())?;
        let before = reader.ends(topic)?;
        self.wait_until(&format!("the load writes to every partition of '{topic}'"), || {
            let now = reader.ends(topic)?;
            let has_grown = before.iter().all(|(partition, (_, end))| now[partition].1 > *end);
            ensure!(has_grown, "it had {before:?} and has {now:?}");
            Ok(())
        })
    }

    /// Waits until Lockstep has appended to each of these mirrors again.
    pub fn wait_appended(&self, topics: &[&str]) -> Result<()> {
        let mut reader = RawReader::new(&self.destination())?;
        let before: Vec<i64> =
            topics.iter().map(|topic| mirrored(&mut reader, topic)).collect::<Result<_>>()?;
        topics.iter().zip(before).try_for_each(|(topic, before)| {
            self.wait_until(&format!("Lockstep appends to '{topic}'"), || {
                ensure!(mirrored(&mut reader, topic)? > before, "the mirror still has {before} offsets");
                Ok(())
            })
        })
    }

    /// Fails if a node has exited although the test did not kill it.
    pub fn check_no_node_exited(&mut self) -> Result<()> {
        let running: Vec<String> = self.fleet.running().map(|node| node.name().to_owned()).collect();
        running.iter().try_for_each(|name| self.fleet.node(name)?.check_running())
    }

    fn status(&self) -> String {
        let commands =
            [&["mirror", "list", "--link", LINK][..], &["link", "task", "list", LINK], &["node", "list"]];
        let run = |command| self.fleet.any().and_then(|node| node.cli(command));
        commands.map(|command| run(command).unwrap_or_else(|error| format!("{error:#}"))).join("\n")
    }
}
