//! Tests a mirror of a compacted topic that falls behind by more than the source's tombstone retention. Lockstep finds
//! the keys that the source has deleted, and writes their tombstones into the gaps.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::write_key;
use tests::load::compaction;
use tests::load::{create_topic, now_ms};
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

#[test]
fn a_mirror_deletes_the_keys_whose_tombstones_it_has_missed() {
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
    // The mirrors keep their tombstones, so that `verify` meets them.
    fixture
        .node
        .set_link_configs(LINK, &[("topic.config.sync.include", "retention.ms,segment.ms,others")])?;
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

    for topic in topics {
        let (source, mirror) = fixture.sides(topic);
        let keys = latest_by_key(&mirror)?;
        ensure!(!keys.contains_key(&(0, DELETED.as_bytes().to_vec())), "'{topic}' keeps the deleted key");
        ensure!(keys == latest_by_key(&source)?, "'{topic}' differs from its source");
        let reported = fixture.node.mirror_json(WEST, LINK, topic)?["missed_deletions"].take();
        ensure!(reported.is_null(), "'{topic}' reports {reported}");
    }
    // The next resume check and `verify` accept the new tombstone, once both logs have lost the deleted value.
    fixture.node.kill9()?;
    fixture.node.restart()?;
    let mut last = String::new();
    let is_verified = poll_until(CLEANED_LIMIT, PULSE_EVERY, || {
        write_key(&bootstrap, topics[0], 0, &format!("key-{}", now_ms()), Some("tick")).ok()?;
        let verified = fixture.node.cli(&["verify", topics[0], "--link", LINK, "--all"]);
        verified.map_err(|error| last = format!("{error:#}")).ok()
    });
    let verified = is_verified.context(last)?;
    ensure!(verified.contains("1 tombstones in gaps"), "{verified}");
    fixture.node.sigterm()
}
