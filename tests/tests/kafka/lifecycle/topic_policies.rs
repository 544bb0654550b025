//! A mirror keeps what its source keeps on a destination with a topic policy, and in a topic that existed before the mirror.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{add_partitions, own_topic_configs, write_values};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::plugins::with_topic_policy;
use tests::load::{create_topic, now_ms};
use tests::lockstep::mirror::create_link;
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::{OLDEST_AND_NEWEST, Scenario};
use tests::verify::wire::RawReader;

const WEST: &str = "west";
/// This link syncs topic configs every second.
const LINK: &str = "east-west";
/// This link syncs topic configs once an hour, so its mirrors have only the configs that their set-up gave them.
const SLOW: &str = "east-west-slow";
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

const DAY_MS: i64 = 86_400_000;
const FOREVER: (&str, &str) = ("retention.ms", "-1");
const WEEK: &str = "604800000";
const UNCLEAN: &str = "unclean.leader.election.enable";
const RECORDS: usize = 20;

struct Fixture {
    east: String,
    west: String,
    node: Node,
}

type Case = fn(&Fixture) -> Result<()>;

#[test]
fn mirror_keeps_the_source_retention_unless_overridden() {
    Scenario::share("topic-policies", |scenario| {
        let [oldest, newest] = OLDEST_AND_NEWEST;
        let config = |name, version| KafkaConfig::single(name, scenario.directory()).version(version);
        let east = KafkaCluster::start(config("east", oldest).property(UNCLEAN, "false"))?;
        let west = config(WEST, newest)
            .property("log.retention.check.interval.ms", "200")
            .property("log.initial.task.delay.ms", "0");
        let west = KafkaCluster::start(with_topic_policy(west)?)?;
        let node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        let mut fixture = Fixture { east: east.bootstrap(), west: west.bootstrap(), node };
        fixture.cli(&format!("link update {LINK} --config topic.config.sync.ms=1000"))?;
        fixture.cli(&format!(
            "link create {SLOW} --source east --destination west --config topic.config.sync.ms=3600000"
        ))?;
        create_topic(&fixture.west, "canary", 1, &[])?;

        let cases: [(&str, Case); 10] = [
            ("refused segment configs", only_refused_keys_are_left_out),
            ("capped retention", capped_retention_needs_a_choice),
            ("retention raised later", retention_raised_beyond_the_cap_shows_on_the_mirror),
            ("empty topic", an_empty_topic_gets_its_configs_first),
            ("topic created meanwhile", a_topic_that_appears_before_the_set_up_is_taken),
            ("adopted topic", an_adopted_topic_gets_its_retention_first),
            ("added partition", an_added_partition_starts_with_the_current_retention),
            ("forbidden held config", a_forbidden_held_config_with_the_right_value_is_left_out),
            ("wrong held config", a_forbidden_held_config_with_the_wrong_value_is_named),
            ("reversal", a_reversal_onto_capped_retention_is_refused),
        ];
        let mut failures = Vec::new();
        for (name, case) in cases {
            failures.extend(case(&fixture).err().map(|error| format!("{name}: {error:#}")));
            scenario.note(name);
        }
        ensure!(failures.is_empty(), "{} cases failed:\n{}", failures.len(), failures.join("\n"));
        fixture.node.sigterm()
    });
}

fn only_refused_keys_are_left_out(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "segments";
    fixture.source(TOPIC, &[FOREVER, ("segment.ms", "3600000")])?;
    let create = format!("mirror create {TOPIC} --link {SLOW}");
    let plan: Value = serde_json::from_str(&fixture.cli(&format!("{create} --dry-run -o json"))?)?;
    let shown = fixture.cli(&format!("{create} --dry-run"))?;
    fixture.cli(&create)?;
    fixture.check_kept(TOPIC, 0)?;
    let expected = ["segment.bytes SAME_VALUE", "segment.ms OTHER_VALUE"];
    ensure!(left_out(&plan) == expected, "{plan:#}");
    ensure!(shown.contains(&format!("segment.ms is {WEEK} instead of 3600000")), "{shown}");

    fixture.cli(&format!("mirror create segments-synced --source-topic {TOPIC} --link {LINK}"))?;
    fixture.wait_left_out("segments-synced", &expected)?;
    let shown = fixture.cli(&format!("mirror describe segments-synced --link {LINK}"))?;
    ensure!(shown.matches("Config left out").count() == 2, "{shown}");
    Ok(())
}

fn capped_retention_needs_a_choice(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "capped";
    fixture.cli(&format!("link update {LINK} --config deletion.delay.ms=0 --yes"))?;
    create_topic(&fixture.east, TOPIC, 1, &[FOREVER])?;
    let create = format!("mirror create {TOPIC} --link {LINK}");
    let choice = format!("--config retention.ms={WEEK}");
    fixture
        .check_refused(&create, &[&choice, "deletes records that its source keeps", "limited to one week"])?;
    fixture.check_refused(&format!("{create} --config retention.ms=604800001"), &["Choose another value"])?;
    fixture.cli(&format!("{create} {choice}"))?;
    fixture.wait_config(TOPIC, "retention.ms", WEEK)?;
    // The sync restores the operator's value, and not the source's value.
    set_topic_config(&fixture.west, TOPIC, "retention.ms", "1000")?;
    set_topic_config(&fixture.east, TOPIC, "retention.bytes", "9000000")?;
    fixture.wait_config(TOPIC, "retention.bytes", "9000000")?;
    fixture.wait_config(TOPIC, "retention.ms", WEEK)?;
    fixture.wait_left_out(TOPIC, &[])?;
    let shown = fixture.cli(&format!("mirror describe {TOPIC} --link {LINK}"))?;
    ensure!(shown.contains(&format!("retention.ms={WEEK}")), "{shown}");

    create_topic(&fixture.west, "capped-empty", 1, &[])?;
    fixture.check_refused(
        &format!("mirror create capped-empty --source-topic {TOPIC} --link {LINK}"),
        &[&choice],
    )?;
    fixture.cli(
        "link create own-retention --source east --destination west --config \
         topic.config.sync.include=segment.ms",
    )?;
    fixture.cli(&format!("mirror create capped-by-link --source-topic {TOPIC} --link own-retention"))?;
    fixture.wait_config("capped-by-link", "cleanup.policy", "delete")
}

fn retention_raised_beyond_the_cap_shows_on_the_mirror(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "capped-later";
    create_topic(&fixture.east, TOPIC, 1, &[("cleanup.policy", "compact")])?;
    fixture.cli(&format!("mirror create {TOPIC} --link {LINK}"))?;
    fixture.wait_config(TOPIC, "cleanup.policy", "compact")?;
    for (key, value) in [FOREVER, ("cleanup.policy", "compact,delete"), ("max.message.bytes", "9000000")] {
        set_topic_config(&fixture.east, TOPIC, key, value)?;
    }
    fixture.wait_config(TOPIC, "max.message.bytes", "9000000")?;
    let policy = own_topic_configs(&fixture.west, TOPIC)?.remove("cleanup.policy");
    ensure!(policy.as_deref() == Some("compact"), "the mirror has {policy:?} with a retention of one week");
    fixture.wait_left_out(TOPIC, &["cleanup.policy NOT_EXACT", "retention.ms DELETES_RECORDS"])?;
    let shown = fixture.cli(&format!("mirror describe {TOPIC} --link {LINK}"))?;
    ensure!(shown.contains("Retention too short") && shown.contains("topic.config.sync.include"), "{shown}");
    fixture.wait_mirror(LINK, TOPIC, |mirror| mirror["health"] == "DEGRADED")?;
    set_topic_config(&fixture.east, TOPIC, "retention.ms", "3600000")?;
    fixture.wait_left_out(TOPIC, &[])?;
    fixture.wait_mirror(LINK, TOPIC, |mirror| mirror["health"] == "OK")?;
    fixture.wait_config(TOPIC, "cleanup.policy", "compact,delete")
}

fn an_empty_topic_gets_its_configs_first(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "empty";
    fixture.source(TOPIC, &[FOREVER])?;
    // Of the configs that matter, only the retention of this topic is wrong.
    create_topic(&fixture.west, TOPIC, 1, &[("message.timestamp.after.max.ms", "9223372036854775807")])?;
    fixture.cli(&format!("mirror create {TOPIC} --link {SLOW}"))?;
    fixture.check_kept(TOPIC, 0)?;

    // Kafka 4 refuses timestamps that are more than an hour ahead by default.
    write_values(&fixture.east, TOPIC, 0, &[b"tomorrow"], now_ms() + DAY_MS)?;
    create_topic(&fixture.west, "defaults", 1, &[])?;
    fixture.cli(&format!(
        "mirror create defaults --source-topic {TOPIC} --link {SLOW} --config flush.ms=60000"
    ))?;
    fixture.wait_end("defaults", 0, RECORDS + 1)?;
    fixture.wait_config("defaults", "flush.ms", "60000")
}

fn a_topic_that_appears_before_the_set_up_is_taken(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "meanwhile";
    fixture.source(TOPIC, &[FOREVER])?;
    // A paused link sets up no mirror.
    fixture.cli(&format!("link pause {SLOW}"))?;
    for (topic, partitions) in [(TOPIC, 1), ("wider", 3)] {
        fixture.cli(&format!("mirror create {topic} --source-topic {TOPIC} --link {SLOW}"))?;
        create_topic(&fixture.west, topic, partitions, &[])?;
    }
    fixture.cli(&format!("link resume {SLOW}"))?;
    fixture.wait_mirror(SLOW, "wider", |mirror| {
        let message = mirror["mirror_topic_error_message"].as_str();
        message.is_some_and(|message| message.contains("with 3 partitions, but the source has 1"))
    })?;
    ensure!(own_topic_configs(&fixture.west, "wider")?.is_empty(), "a refused topic was changed");
    let mirror = fixture.wait_mirror(SLOW, TOPIC, |mirror| mirror["mirror_status"] != "PENDING_MIRROR")?;
    ensure!(mirror["mirror_status"] == "ACTIVE", "{}", mirror["mirror_topic_error_message"]);
    fixture.check_kept(TOPIC, 0)
}

fn an_adopted_topic_gets_its_retention_first(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "adopted";
    let time_ms = now_ms();
    for (cluster, configs) in [(&fixture.east, &[FOREVER][..]), (&fixture.west, &[])] {
        create_topic(cluster, TOPIC, 1, configs)?;
        write_values(cluster, TOPIC, 0, &[b"both"], time_ms)?;
    }
    write_values(&fixture.east, TOPIC, 0, &[b"source"], time_ms)?;
    fixture.cli(&format!("mirror create {TOPIC} --link {SLOW} --adopt"))?;
    fixture.wait_end(TOPIC, 0, 2)?;
    let retention = own_topic_configs(&fixture.west, TOPIC)?.remove(FOREVER.0);
    ensure!(retention.as_deref() == Some(FOREVER.1), "a record was mirrored with retention {retention:?}");
    Ok(())
}

fn an_added_partition_starts_with_the_current_retention(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "grown";
    create_topic(&fixture.east, TOPIC, 1, &[])?;
    fixture.cli(&format!("mirror create {TOPIC} --link {SLOW}"))?;
    fixture.wait_mirror(SLOW, TOPIC, |mirror| mirror["mirror_status"] == "ACTIVE")?;
    set_topic_config(&fixture.east, TOPIC, FOREVER.0, FOREVER.1)?;
    add_partitions(&fixture.east, TOPIC, 2)?;
    write_old(&fixture.east, TOPIC, 1)?;
    fixture.check_kept(TOPIC, 1)
}

fn a_forbidden_held_config_with_the_right_value_is_left_out(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "held";
    fixture.source(TOPIC, &[FOREVER, ("compression.type", "zstd")])?;
    fixture.cli(&format!("mirror create {TOPIC} --link {LINK}"))?;
    fixture.check_kept(TOPIC, 0)?;
    fixture.wait_left_out(TOPIC, &[&format!("{UNCLEAN} SAME_VALUE")])?;
    // The source has the forbidden config from its brokers, so the stop tries to set it together with the codec.
    fixture.cli(&format!("mirror failover {TOPIC} --link {LINK} --yes --wait=60s"))?;
    fixture.wait_config(TOPIC, "compression.type", "zstd")?;
    let mirror = fixture.node.mirror_json(WEST, LINK, TOPIC)?;
    ensure!(!mirror["mirror_state_transition_errors"].to_string().contains(UNCLEAN), "{mirror:#}");
    Ok(())
}

fn a_forbidden_held_config_with_the_wrong_value_is_named(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "held-wrong";
    create_topic(&fixture.east, TOPIC, 1, &[])?;
    create_topic(&fixture.west, TOPIC, 1, &[(UNCLEAN, "true")])?;
    let named = [format!("{UNCLEAN} is true and must be false"), format!("Allow {UNCLEAN}=false")];
    fixture.check_refused(&format!("mirror create {TOPIC} --link {LINK}"), &[&named[0], &named[1]])
}

fn a_reversal_onto_capped_retention_is_refused(fixture: &Fixture) -> Result<()> {
    const TOPIC: &str = "capped-source";
    create_topic(&fixture.west, TOPIC, 1, &[])?;
    fixture.cli("link create west-east --source west --destination east")?;
    fixture.cli(&format!("mirror create {TOPIC} --link west-east"))?;
    let is_active = || {
        let mirror = fixture.node.mirror_json("east", "west-east", TOPIC).ok()?;
        (mirror["mirror_status"] == "ACTIVE").then_some(())
    };
    poll_until(LIMIT, POLL, is_active).context("the mirror is not active")?;
    fixture.cli(&format!("mirror failover {TOPIC} --link west-east --yes --wait=60s"))?;
    set_topic_config(&fixture.east, TOPIC, FOREVER.0, FOREVER.1)?;
    let is_set = || own_topic_configs(&fixture.east, TOPIC).ok().filter(|own| own[FOREVER.0] == FOREVER.1);
    poll_until(LIMIT, POLL, is_set).context("the retention is not set")?;
    fixture.check_refused(
        &format!("mirror reverse-and-start {TOPIC} --link west-east --back-link {LINK} --yes --wait=false"),
        &["deletes records that its source keeps", "leave retention.ms out of the link's"],
    )
}

impl Fixture {
    fn cli(&self, line: &str) -> Result<String> {
        self.node.cli(&line.split(' ').collect::<Vec<_>>())
    }

    fn check_refused(&self, line: &str, named: &[&str]) -> Result<()> {
        let output = self.node.cli_output(&line.split(' ').collect::<Vec<_>>())?;
        let text = format!("{}{}", output.stdout, output.stderr);
        eprintln!("{line}: {text}");
        ensure!(!output.status.success(), "'{line}' succeeded");
        ensure!(named.iter().all(|part| text.contains(part)), "'{line}' does not name {named:?}: {text}");
        Ok(())
    }

    /// Creates a source topic with records that are older than the destination's default retention.
    fn source(&self, topic: &str, configs: &[(&str, &str)]) -> Result<()> {
        create_topic(&self.east, topic, 1, configs)?;
        write_old(&self.east, topic, 0)
    }

    /// Checks that all records are in the mirror partition after the destination has enforced its retention.
    fn check_kept(&self, topic: &str, partition: i32) -> Result<()> {
        self.wait_end(topic, partition, RECORDS)?;
        let mut reader = RawReader::new(&self.west)?;
        // The second deletion in the canary proves that a whole retention check ran after the records arrived.
        for _ in 0..2 {
            write_old(&self.west, "canary", 0)?;
            let is_empty = || reader.ends("canary").ok().filter(|ends| ends[&0].0 == ends[&0].1);
            poll_until(LIMIT, POLL, is_empty).context("the destination enforces no retention")?;
        }
        let deleted = reader.log_start(topic, partition)?;
        ensure!(deleted == 0, "the destination deleted {deleted} of {RECORDS} records of '{topic}'");
        Ok(())
    }

    fn wait_end(&self, topic: &str, partition: i32, end: usize) -> Result<()> {
        let has_end = || {
            let ends = RawReader::new(&self.west).ok()?.ends_if_exists(topic).ok()??;
            (ends.get(&partition)?.1 == end as i64).then_some(())
        };
        poll_until(LIMIT, POLL, has_end).with_context(|| format!("'{topic}' does not end at offset {end}"))
    }

    fn wait_config(&self, topic: &str, key: &str, value: &str) -> Result<()> {
        let has_value = || own_topic_configs(&self.west, topic).ok()?.remove(key).filter(|has| has == value);
        poll_until(LIMIT, POLL, has_value).map(drop).with_context(|| format!("'{topic}' lacks {key}={value}"))
    }

    fn wait_left_out(&self, topic: &str, expected: &[&str]) -> Result<()> {
        let is_shown = |mirror: &Value| mirror["configs_left_out"].is_array() && left_out(mirror) == expected;
        self.wait_mirror(LINK, topic, is_shown).map(drop).with_context(|| format!("expected {expected:?}"))
    }

    fn wait_mirror(&self, link: &str, topic: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut last = Value::Null;
        let found = poll_until(LIMIT, POLL, || {
            last = self.node.mirror_json(WEST, link, topic).ok()?;
            holds(&last).then(|| last.clone())
        });
        found.with_context(|| format!("the mirror stays {last}"))
    }
}

fn write_old(bootstrap: &str, topic: &str, partition: i32) -> Result<()> {
    write_values(bootstrap, topic, partition, &[&b"old"[..]; RECORDS], now_ms() - 30 * DAY_MS)
}

/// Returns the key and the effect of each config that a plan or a mirror names as left out.
fn left_out(shown: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = shown["configs_left_out"].as_array().into_iter().flatten();
    let mut all: Vec<String> =
        all.map(|one| format!("{} {}", text(&one["name"]), text(&one["effect"]))).collect();
    all.sort();
    all
}
