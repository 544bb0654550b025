//! Tests a mirror of a compacted topic that falls behind by more than the source's tombstone retention. The
//! mirror keeps keys that the source has deleted. Lockstep cannot identify those keys, so it reports the risk
//! and keeps that report.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::write_key;
use tests::load::compaction;
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::latest_by_key;
use tests::verify::image::LogImage;

/// Each topic with its `delete.retention.ms`. Only the second still has its tombstone when the mirror reaches it.
const TOPICS: [(&str, &str); 2] = [("short", "1000"), ("long", "86400000")];
const DELETED: &str = "deleted";
/// A key that is overwritten repeatedly, so that compaction leaves gaps in every log.
const PULSE: &str = "pulse";

const CLEANED_LIMIT: Duration = Duration::from_secs(90);
/// A segment rolls when a new record arrives after one second.
const PULSE_EVERY: Duration = Duration::from_millis(1_100);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);
/// Lockstep queries the source every five seconds.
const REPORTED_LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

#[test]
fn mirror_reports_that_it_may_have_missed_tombstones() {
    Scenario::share("missed-deletions", |scenario| {
        scenario.sampled_versions(|version, parent| miss_tombstones(scenario, version, parent))
    });
}

fn miss_tombstones(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let mut fixture = LinkFixture::start(scenario, version, parent, &compaction::BROKER_PROPERTIES)?;
    let bootstrap = fixture.east.bootstrap();
    let write_all =
        |key, value| TOPICS.iter().try_for_each(|(topic, _)| write_key(&bootstrap, topic, 0, key, value));
    for (topic, retention_ms) in TOPICS {
        let own = [("cleanup.policy", "compact"), ("delete.retention.ms", retention_ms)];
        let configs: Vec<_> = compaction::TOPIC_CONFIGS.into_iter().chain(own).collect();
        create_topic(&bootstrap, topic, 1, &configs)?;
    }
    write_all(DELETED, Some("a value"))?;
    let topics = TOPICS.map(|(topic, _)| topic);
    fixture.mirror(&topics)?;
    topics.iter().try_for_each(|topic| fixture.settle(topic, CATCH_UP_LIMIT))?;

    fixture.node.cli(&["link", "pause", LINK])?;
    write_all(DELETED, None)?;
    // The tombstone follows the only earlier record.
    const TOMBSTONE: i64 = 1;
    let cleaned = poll_until(CLEANED_LIMIT, PULSE_EVERY, || {
        write_all(PULSE, Some("tick")).ok()?;
        let [short, long] = topics.map(|topic| LogImage::read_all(&fixture.sides(topic).0).ok()?.pop());
        let (short, long) = (short?, long?);
        (!short.records.contains_key(&TOMBSTONE) && !long.holes.is_empty()).then_some(long)
    });
    let long = cleaned.context("the source's cleaner never took the tombstone")?;
    ensure!(long.records.contains_key(&TOMBSTONE), "the tombstone that was to stay is gone");
    fixture.node.cli(&["link", "resume", LINK])?;
    topics.iter().try_for_each(|topic| fixture.settle(topic, CATCH_UP_LIMIT))?;

    let reported = |bridge: &LinkFixture, topic: &str| -> Result<Value> {
        Ok(bridge.node.mirror_json(WEST, LINK, topic)?["missed_deletions"].take())
    };
    let short =
        poll_until(REPORTED_LIMIT, POLL, || reported(&fixture, topics[0]).ok()?.as_str().map(str::to_owned));
    let short = short.with_context(|| format!("nothing is told after {REPORTED_LIMIT:?}"))?;
    eprintln!("{short}");
    for part in ["partitions 0 ", "offset 1 ", "for 1 s"] {
        ensure!(short.contains(part), "'{part}' isn't told: {short}");
    }
    ensure!(
        reported(&fixture, topics[1])?.is_null(),
        "a mirror that got every deletion: {}",
        reported(&fixture, topics[1])?
    );
    let holds = |topic: &str| -> Result<[bool; 2]> {
        let (source, mirror) = fixture.sides(topic);
        let key = (0, DELETED.as_bytes().to_vec());
        Ok([latest_by_key(&source)?.contains_key(&key), latest_by_key(&mirror)?.contains_key(&key)])
    };
    ensure!(holds(topics[0])? == [false, true], "what is told isn't so: {:?}", holds(topics[0])?);
    ensure!(holds(topics[1])? == [false, false], "{:?}", holds(topics[1])?);

    fixture.node.kill9()?;
    fixture.node.restart()?;
    let again =
        poll_until(REPORTED_LIMIT, POLL, || reported(&fixture, topics[0]).ok()?.as_str().map(str::to_owned));
    ensure!(again.as_ref() == Some(&short), "after a restart: {again:?}");
    let text = fixture.node.cli(&["mirror", "describe", topics[0], "--link", LINK])?;
    ensure!(text.lines().any(|line| line.starts_with("Deletions") && line.ends_with(&short)), "{text}");
    fixture.node.sigterm()
}
