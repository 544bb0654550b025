//! A mirror whose markers exceed its source's `retention.bytes` keeps the source's records, and stays bounded.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{delete_records, own_topic_configs, write_key, write_keyed, write_values};
use tests::load::{compaction, create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, LinkFixture};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::latest_by_key;
use tests::verify::image::LogImage;
use tests::verify::wire::RawReader;

const TOPIC: &str = "sized";
const KEY: &str = "retention.bytes";
const BYTES: &str = "40000";
const LIMIT: Duration = Duration::from_secs(90);
/// A segment rolls when a record arrives after one second.
const ROLL: Duration = Duration::from_millis(1_100);

#[test]
fn a_mirror_deletes_by_size_only_what_its_source_has_deleted() {
    Scenario::share("size-limits", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let retention = [("log.retention.check.interval.ms", "200"), ("log.initial.task.delay.ms", "0")];
            let properties = [compaction::BROKER_PROPERTIES, retention].concat();
            let mut fixture = LinkFixture::start(scenario, version, parent, &properties)?;
            outgrow(&mut fixture)?;
            follow_the_source(&mut fixture)?;
            fixture.node.cli(&["mirror", "failover", TOPIC, "--link", LINK, "--yes"])?;
            let limit = &own_topic_configs(&fixture.west.bootstrap(), TOPIC)?[KEY];
            ensure!(limit.parse::<i64>()? >= BYTES.parse()?, "the stopped topic has {KEY}={limit}");
            verify_compares_sizes(&mut fixture)?;
            fixture.node.sigterm()
        })
    });
}

fn log_start(bootstrap: &str) -> Option<i64> {
    Some(RawReader::new(bootstrap).ok()?.ends_if_exists(TOPIC).ok()??.get(&0)?.0)
}

/// The source keeps a few records, with a gap that takes 78 kB of markers.
fn outgrow(fixture: &mut LinkFixture) -> Result<()> {
    let east = fixture.east.bootstrap();
    let configs = [&compaction::TOPIC_CONFIGS[..], &[("cleanup.policy", "compact,delete")]].concat();
    create_topic(&east, TOPIC, 1, &configs)?;
    write_key(&east, TOPIC, 0, "first", Some("live"))?;
    for _ in 0..2 {
        write_keyed(&east, TOPIC, 0, 1_000)?;
    }
    let is_compacted = || {
        write_key(&east, TOPIC, 0, "pulse", Some("tick")).ok()?;
        (LogImage::read_all(&fixture.sides(TOPIC).0).ok()?[0].records.len() < 1_100).then_some(())
    };
    poll_until(LIMIT, ROLL, is_compacted).context("the source was not compacted")?;
    set_topic_config(&east, TOPIC, KEY, BYTES)?;
    fixture.mirror(&[TOPIC])?;
    for _ in 0..4 {
        fixture.settle(TOPIC, LIMIT)?;
        std::thread::sleep(ROLL);
        write_key(&east, TOPIC, 0, "pulse", Some("tick"))?;
    }
    fixture.settle(TOPIC, LIMIT)?;
    let (source, mirror) = fixture.sides(TOPIC);
    ensure!(log_start(&east) == Some(0), "the source has reached its limit");
    ensure!(latest_by_key(&source)? == latest_by_key(&mirror)?, "the mirror has lost keys");
    Ok(())
}

fn follow_the_source(fixture: &mut LinkFixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    fixture.node.set_link_configs(LINK, &[("deletion.delay.ms", "0")])?;
    // The cleaner would merge the new segments into the first, which retention then never reaches.
    set_topic_config(&east, TOPIC, "cleanup.policy", "delete")?;
    let mut keys = 0..;
    let has_followed = || {
        write_key(&east, TOPIC, 0, &format!("large-{}", keys.next()?), Some(&"v".repeat(8_000))).ok()?;
        log_start(&west).filter(|start| *start > 0)
    };
    let start = poll_until(LIMIT, ROLL, has_followed).context("the mirror was never trimmed")?;
    ensure!(Some(start) <= log_start(&east), "the mirror starts at {start}, after its source");
    Ok(())
}

/// The source is far below its limit, although its offsets alone would suggest otherwise.
fn verify_compares_sizes(fixture: &mut LinkFixture) -> Result<()> {
    let topic = "small";
    create_topic(&fixture.east.bootstrap(), topic, 1, &[(KEY, "50000")])?;
    write_values(&fixture.east.bootstrap(), topic, 0, &[b"v".as_slice(); 2_000], now_ms())?;
    fixture.mirror(&[topic])?;
    fixture.settle(topic, LIMIT)?;
    delete_records(&fixture.west.bootstrap(), topic, &[(0, 10)])?;
    let failure = fixture.node.cli(&["verify", topic, "--link", LINK, "--all"]).err();
    let failure = format!("{:#}", failure.context("verify has accepted the loss")?);
    ensure!(failure.contains("the copy is incomplete") && !failure.contains("was not checked"), "{failure}");
    Ok(())
}
