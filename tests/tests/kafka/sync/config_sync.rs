//! Tests topic config sync. Configs follow the source, manual changes are reverted, and rejected configs are
//! reported. A topic that is no longer a mirror is left unchanged.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{delete_topic, own_topic_configs};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::lockstep::mirror::create_mirror;
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::{OLDEST_AND_NEWEST, Scenario};
use tests::verify::settled::check_active;

const TOPIC: &str = "orders";
const LINK: &str = "east-west";
const WEST: &str = "west";
/// This limit covers the mirror's set-up and the default `topic.config.sync.ms` of 5 s.
const SYNC_LIMIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);
/// A change at the source needs one round.
const QUIET_ROUNDS: u32 = 2;

#[test]
fn topic_configs_follow_the_source_until_the_mirror_stops() {
    Scenario::share("config-sync", |scenario| scenario.sampled_versions(follow));
}

/// Kafka 4 rejects a segment size below one megabyte.
#[test]
fn rejected_config_is_reported_and_the_mirror_runs() {
    Scenario::share("config-refused", |scenario| {
        let start = |name: &str, version: &str| {
            KafkaCluster::start(KafkaConfig::single(name, scenario.directory()).version(version))
        };
        let [oldest, newest] = OLDEST_AND_NEWEST;
        let (east, west) = (start("east", oldest)?, start(WEST, newest)?);
        create_topic(
            &east.bootstrap(),
            TOPIC,
            1,
            &[("segment.bytes", "100000"), ("retention.ms", "7200000")],
        )?;
        let node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        expect(&west, &[("retention.ms", "7200000")])?;
        let reported = poll_until(SYNC_LIMIT, POLL, || {
            let link = format!("/kafka/v3/clusters/{WEST}/links/{LINK}?include_tasks=true");
            node.get_json(&link).ok().filter(|link| link.to_string().contains("segment.bytes cannot be set"))
        });
        let told = reported.context("what is refused isn't told")?;
        ensure!(told.to_string().contains("IN_ERROR"), "{told:#}");
        check_active(&node, WEST, LINK, TOPIC)
    });
}

fn follow(version: &str, parent: &Path) -> Result<()> {
    let config = |name: &str| KafkaConfig::single(name, parent).version(version);
    let east = KafkaCluster::start(config("east").property("log.message.timestamp.type", "LogAppendTime"))?;
    let west = KafkaCluster::start(config(WEST))?;
    create_topic(&east.bootstrap(), TOPIC, 2, &[("retention.ms", "7200000")])?;
    let mut node = Node::bootstrap("node-1", parent)?;
    create_mirror(&node, &east, &west, LINK, TOPIC)?;
    wait_active(&node, TOPIC)?;
    node.set_link_configs(LINK, &[("deletion.delay.ms", "0")])?;
    expect(&west, &[("retention.ms", "7200000"), ("compression.type", "producer")])?;

    set_topic_config(&east.bootstrap(), TOPIC, "retention.ms", "3600000")?;
    set_topic_config(&east.bootstrap(), TOPIC, "cleanup.policy", "compact,delete")?;
    set_topic_config(&east.bootstrap(), TOPIC, "min.insync.replicas", "1")?;
    expect(&west, &[("retention.ms", "3600000"), ("cleanup.policy", "compact,delete")])?;
    ensure!(!own_topic_configs(&west.bootstrap(), TOPIC)?.contains_key("min.insync.replicas"));

    for (key, value) in [("retention.ms", "1000"), ("compression.type", "gzip")] {
        set_topic_config(&west.bootstrap(), TOPIC, key, value)?;
    }
    expect(&west, &[("retention.ms", "3600000"), ("compression.type", "producer")])
        .context("edited by hand")?;
    let link = node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/{LINK}?include_tasks=true"))?;
    let task =
        link["tasks"].as_array().into_iter().flatten().find(|task| task["task_name"] == "TopicConfigsSync");
    ensure!(task.is_some_and(|task| task["state"] == "ACTIVE"), "{link:#}");
    ensure!(node.metric("lockstep_topic_config_updates_total")? >= 4.0);

    let refused = node.cli_output(&[
        "link",
        "update",
        LINK,
        "--config",
        "topic.config.sync.include=min.insync.replicas",
    ])?;
    ensure!(!refused.status.success() && refused.stderr.contains("cannot be copied as it is"), "{refused:?}");

    only_included_configs_are_synced(&node, &east, &west)?;
    pause_and_deletion(&node, &east, &west)?;
    recreated_source_is_not_synced(&mut node, &east, &west)?;

    node.cli(&["mirror", "failover", TOPIC, "--link", LINK, "--yes", "--wait"])?;
    expect(&west, &[("message.timestamp.type", "LogAppendTime")])
        .context("as the source's brokers have it")?;
    set_topic_config(&east.bootstrap(), TOPIC, "retention.ms", "1800000")?;
    set_topic_config(&west.bootstrap(), TOPIC, "compression.type", "zstd")?;
    wait_rounds(&node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
    expect(&west, &[("retention.ms", "3600000"), ("compression.type", "zstd")])
        .context("an ordinary topic")?;
    node.sigterm()
}

fn only_included_configs_are_synced(node: &Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    const INCLUDE: &str = "topic.config.sync.include";
    let set = |key, value| set_topic_config(&east.bootstrap(), TOPIC, key, value);
    set("flush.ms", "50000")?;
    expect(west, &[("flush.ms", "50000")]).context("by default")?;
    set("flush.ms", "60000")?;
    node.cli(&["link", "update", LINK, "--config", &format!("{INCLUDE}=flush.ms")])?;
    expect(west, &[("flush.ms", "60000")])?;
    set("retention.ms", "5400000")?;
    set("flush.ms", "70000")?;
    expect(west, &[("flush.ms", "70000"), ("retention.ms", "3600000")])?;
    set("retention.ms", "3600000")?;
    node.cli(&["link", "update", LINK, "--delete-config", INCLUDE]).map(drop)
}

fn pause_and_deletion(node: &Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    const PAUSED: &str = "paused";
    create_topic(&east.bootstrap(), PAUSED, 1, &[("retention.ms", "7200000"), ("compression.type", "lz4")])?;
    node.cli(&["mirror", "create", PAUSED, "--link", LINK])?;
    wait_active(node, PAUSED)?;
    wait_rounds(node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
    node.cli(&["mirror", "pause", PAUSED, "--link", LINK])?;
    set_topic_config(&east.bootstrap(), PAUSED, "retention.ms", "9000000")?;
    expect_of(west, PAUSED, &[("retention.ms", "9000000"), ("compression.type", "producer")])?;
    node.cli(&["mirror", "delete", PAUSED, "--link", LINK, "--yes"])?;
    expect_of(west, PAUSED, &[("compression.type", "lz4"), ("message.timestamp.type", "LogAppendTime")])
}

/// A source topic that is recreated with a short retention must not make the mirror delete its records.
fn recreated_source_is_not_synced(node: &mut Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    const RECREATED: &str = "clicks";
    create_topic(&east.bootstrap(), RECREATED, 1, &[("retention.ms", "7200000")])?;
    node.cli(&["mirror", "create", RECREATED, "--link", LINK])?;
    wait_active(node, RECREATED)?;
    expect_of(west, RECREATED, &[("retention.ms", "7200000")])?;
    delete_topic(&east.bootstrap(), RECREATED)?;
    create_topic(&east.bootstrap(), RECREATED, 1, &[("retention.ms", "1000")])?;
    wait_rounds(node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
    expect_of(west, RECREATED, &[("retention.ms", "7200000")]).context("of a source that was recreated")?;
    let has_failed =
        || (node.mirror_json(WEST, LINK, RECREATED).ok()?["mirror_status"] == "FAILED").then_some(());
    poll_until(SYNC_LIMIT, POLL, has_failed).context("the mirror of the deleted topic has not failed")
}

/// Waits for the end of the set-up, which sets configs too. Only the sync changes them afterwards.
fn wait_active(node: &Node, topic: &str) -> Result<()> {
    poll_until(SYNC_LIMIT, POLL, || check_active(node, WEST, LINK, topic).ok())
        .with_context(|| format!("mirror '{topic}' is not ACTIVE"))
}

/// Waits until these configs are set on the mirror topic itself.
fn expect(west: &KafkaCluster, wanted: &[(&str, &str)]) -> Result<()> {
    expect_of(west, TOPIC, wanted)
}

fn expect_of(west: &KafkaCluster, topic: &str, wanted: &[(&str, &str)]) -> Result<()> {
    let started_at = Instant::now();
    let mut last = BTreeMap::new();
    let found = poll_until(SYNC_LIMIT, POLL, || {
        last = own_topic_configs(&west.bootstrap(), topic).ok()?;
        wanted.iter().all(|(key, value)| last.get(*key).map(String::as_str) == Some(value)).then_some(())
    });
    if found.is_none() {
        bail!("not {wanted:?} within {SYNC_LIMIT:?}: {last:?}");
    }
    eprintln!("{wanted:?} after {:?}", started_at.elapsed());
    Ok(())
}
