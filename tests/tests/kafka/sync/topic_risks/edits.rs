//! Other tools change the configs and partitions of mirror topics and their sources.

use anyhow::{Context, Result, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{add_partitions, own_topic_configs, write_keyed, write_values};
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, LinkFixture};
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::image::LogImage;
use tests::verify::wire::RawReader;

use super::{LIMIT, POLL, mirror_command, stop, wait_at_risk, wait_healthy};

const BROKER_PROPERTIES: [(&str, &str); 4] = [
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "500"),
    ("log.roll.ms", "1"),
];
const TOPICS: [&str; 11] = [
    "compacted",
    "emptied",
    "shortened",
    "harmless",
    "dismissed",
    "wider",
    "grown",
    "sized",
    "dated",
    "sudden",
    "orphan",
];
const POLICY: &str = "cleanup.policy";
const FOREIGN: &str = "FOREIGN_CONFIG";
const UNWRITABLE: &str = "UNWRITABLE_CONFIG";

#[test]
fn edits_that_endanger_a_mirror_are_reported_until_its_stop() {
    Scenario::share("topic-edits", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &BROKER_PROPERTIES)?;
            let east = fixture.east.bootstrap();
            fixture.node.cli(&["link", "update", LINK, "--config", "topic.config.sync.ms=1000"])?;
            for topic in TOPICS {
                create_topic(&east, topic, 1, &[])?;
                write_keyed(&east, topic, 0, 50)?;
            }
            fixture.mirror(&TOPICS)?;
            for _ in 0..3 {
                fixture.settle("compacted", LIMIT)?;
                write_keyed(&east, "compacted", 0, 50)?;
            }
            TOPICS.iter().try_for_each(|topic| fixture.settle(topic, LIMIT))?;
            foreign_configs(&mut fixture).context("foreign configs")?;
            partitions_and_blocks(&fixture).context("partitions and blocked writes")?;
            without_the_sync(&mut fixture).context("without the sync")
        })
    });
}

fn foreign_configs(fixture: &mut LinkFixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    let edits = [
        ("compacted", POLICY, "compact"),
        ("emptied", "retention.ms", "1"),
        ("shortened", "retention.ms", "3600000"),
    ];
    fixture.node.cli(&["link", "pause", LINK])?;
    for (topic, key, value) in edits {
        set_topic_config(&west, topic, key, value)?;
    }
    for (topic, ..) in edits {
        wait_at_risk(&fixture.node, topic, FOREIGN)?;
    }
    let has_lost = || {
        let kept = LogImage::read_all(&fixture.sides("compacted").1).ok()?.remove(0).records.len();
        let ends = RawReader::new(&west).ok()?.ends_if_exists("emptied").ok()??;
        (kept < 200 && ends[&0] == (50, 50)).then_some(())
    };
    poll_until(LIMIT, POLL, has_lost).context("the destination removed no records")?;
    fixture.node.cli(&["link", "resume", LINK])?;

    fixture.node.sigterm()?;
    set_topic_config(&west, "dismissed", POLICY, "compact")?;
    set_topic_config(&west, "harmless", "delete.retention.ms", "1")?;
    set_topic_config(&east, "harmless", "retention.ms", "-1")?;
    fixture.node.restart()?;
    let node = &fixture.node;
    let is_reset = || (own_topic_configs(&west, "dismissed").ok()?[POLICY] == "delete").then_some(());
    poll_until(LIMIT, POLL, is_reset).context("the policy was not set back")?;
    wait_rounds(node, LINK, Task::TopicConfigs, 2)?;
    wait_healthy(node, "shortened")?;
    for (topic, is_equal) in [("compacted", false), ("dismissed", true)] {
        wait_at_risk(node, topic, FOREIGN)?;
        let verified = node.cli_output(&["verify", topic, "--link", LINK, "--all"])?;
        ensure!(verified.status.success() == is_equal, "{verified:?}");
    }
    mirror_command(node, &["dismiss-foreign-config", "dismissed"])?;
    let expected = [
        ("compacted", Some(FOREIGN)),
        ("emptied", Some(FOREIGN)),
        ("shortened", None),
        ("harmless", None),
        ("dismissed", None),
    ];
    stop(node, "promote", &expected)?;
    ensure!(
        mirror_command(node, &["dismiss-foreign-config", "compacted"]).is_err(),
        "a stop's result was changed"
    );
    Ok(())
}

fn partitions_and_blocks(fixture: &LinkFixture) -> Result<()> {
    let (east, west, node) = (fixture.east.bootstrap(), fixture.west.bootstrap(), &fixture.node);
    mirror_command(node, &["pause", "grown"])?;
    add_partitions(&east, "grown", 3)?;
    add_partitions(&west, "wider", 2)?;
    set_topic_config(&east, "sized", "max.message.bytes", "0")?;
    set_topic_config(&east, "dated", "message.timestamp.before.max.ms", "0")?;
    let risks = [("wider", "EXTRA_PARTITIONS"), ("sized", UNWRITABLE), ("dated", UNWRITABLE)];
    for (topic, kind) in risks {
        wait_at_risk(node, topic, kind)?;
    }
    wait_at_risk(node, "grown", "MISSING_PARTITIONS")?;
    let list = mirror_command(node, &["list"])?;
    ensure!(
        !list.contains("(source: ") && !list.contains("(destination: "),
        "a piped list has shifted columns: {list}"
    );
    for (topic, partitions) in [("grown", "1 (source: 3)"), ("wider", "1 (destination: 2)")] {
        let described = mirror_command(node, &["describe", topic])?;
        ensure!(described.contains(partitions), "{described}");
    }
    stop(node, "promote", &risks.map(|(topic, kind)| (topic, Some(kind))))?;
    for (topic, kind) in risks {
        let end = || RawReader::new(&west)?.log_end(topic, 0);
        let before = end()?;
        let written = write_values(&west, topic, 0, &[b"new"], now_ms() - 1);
        ensure!((end()? == before) == (kind == UNWRITABLE), "a write to '{topic}' ended with {written:?}");
    }
    Ok(())
}

fn without_the_sync(fixture: &mut LinkFixture) -> Result<()> {
    let (west, node) = (fixture.west.bootstrap(), &fixture.node);
    node.cli(&["link", "update", LINK, "--config", "topic.config.sync.ms=86400000"])?;
    set_topic_config(&west, "sudden", POLICY, "compact")?;
    let is_set = || (own_topic_configs(&west, "sudden").ok()?[POLICY] == "compact").then_some(());
    poll_until(LIMIT, POLL, is_set).context("the policy was not set")?;
    let forecast = mirror_command(node, &["failover", "sudden", "--dry-run", "-o", "json"])?;
    ensure!(forecast.contains(FOREIGN), "{forecast}");
    stop(node, "failover", &[("sudden", Some(FOREIGN))])?;
    fixture.east.kill(1)?;
    set_topic_config(&west, "orphan", POLICY, "compact")?;
    wait_at_risk(node, "orphan", FOREIGN)?;
    stop(node, "failover", &[("orphan", Some(FOREIGN)), ("grown", Some("MISSING_PARTITIONS"))])
}
