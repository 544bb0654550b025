//! Fillers never make the destination delete real records, and a mirror that deletes records early reports the range.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{delete_records, own_topic_configs, write_transaction, write_values};
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::create_mirror_from_latest;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::image::LogImage;
use tests::verify::wire::RawReader;

const BROKER_PROPERTIES: [(&str, &str); 2] =
    [("log.retention.check.interval.ms", "500"), ("log.initial.task.delay.ms", "0")];
const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(200);
const NO_TIMESTAMP: i64 = -1;
const HOUR_MS: i64 = 3_600_000;
const METRIC: &str = "lockstep_mirror_deleted_early_offsets";
const WARNING: &str = "the mirror has deleted records that its source still has";

#[test]
fn a_mirror_keeps_what_its_source_keeps_or_reports_the_range() {
    Scenario::share("early-deletions", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &BROKER_PROPERTIES)?;
            let results = [
                prefix_fillers_leave_undated_records_alone(&mut fixture).context("prefix fillers"),
                early_deletions_are_reported(&mut fixture).context("the report"),
                adopted_records_are_watched(&mut fixture).context("an adopted topic"),
                gap_fillers_have_no_timestamp(&mut fixture).context("gap fillers"),
            ];
            let failures: Vec<String> =
                results.into_iter().filter_map(|r| Some(format!("{:#}", r.err()?))).collect();
            ensure!(failures.is_empty(), "{}", failures.join("\n"));
            fixture.node.sigterm()
        })
    });
}

fn write(fixture: &LinkFixture, topic: &str, count: usize, timestamp_ms: i64) -> Result<()> {
    write_values(&fixture.east.bootstrap(), topic, 0, &vec![b"value".as_slice(); count], timestamp_ms)
}

fn mirror_ends(fixture: &LinkFixture, topic: &str) -> Option<(i64, i64)> {
    RawReader::new(&fixture.west.bootstrap()).ok()?.ends_if_exists(topic).ok()??.remove(&0)
}

fn wait_for_ends(fixture: &LinkFixture, topic: &str, wanted: (i64, i64)) -> Result<()> {
    poll_until(LIMIT, POLL, || mirror_ends(fixture, topic).filter(|ends| *ends == wanted))
        .with_context(|| {
            format!("the mirror of '{topic}' has {:?}, not {wanted:?}", mirror_ends(fixture, topic))
        })
        .map(drop)
}

fn reported(fixture: &LinkFixture, topic: &str) -> Option<Value> {
    Some(fixture.node.mirror_json(WEST, LINK, topic).ok()?["deleted_early"].take())
}

fn wait_for_report(fixture: &LinkFixture, topic: &str, wanted: Value) -> Result<()> {
    poll_until(LIMIT, POLL, || reported(fixture, topic).filter(|found| *found == wanted))
        .with_context(|| format!("'{topic}' reports {:?}, not {wanted}", reported(fixture, topic)))
        .map(drop)
}

fn mirror_from_latest(fixture: &LinkFixture, topic: &str) -> Result<()> {
    create_mirror_from_latest(&fixture.node, &fixture.west, LINK, topic)
}

/// The topics keep everything at first. Otherwise a retention check could delete the fillers before a record follows.
fn prefix_fillers_leave_undated_records_alone(fixture: &mut LinkFixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    let topics = ["undated", "undated-latest"];
    // A prefix this short would otherwise get markers.
    fixture.node.set_link_configs(LINK, &[("gap.fill.markers.max", "0"), ("deletion.delay.ms", "0")])?;
    for topic in topics {
        create_topic(&east, topic, 1, &[("retention.ms", "-1")])?;
        write(fixture, topic, 1_000, NO_TIMESTAMP)?;
    }
    write(fixture, "undated", 3_600, NO_TIMESTAMP)?;
    delete_records(&east, "undated", &[(0, 1_000)])?;
    fixture.mirror(&["undated"])?;
    mirror_from_latest(fixture, "undated-latest")?;
    wait_for_ends(fixture, "undated-latest", (1_000, 1_000))?;
    write(fixture, "undated-latest", 3_600, NO_TIMESTAMP)?;
    for topic in topics {
        wait_for_ends(fixture, topic, (1_000, 4_600))?;
        set_topic_config(&east, topic, "retention.ms", &HOUR_MS.to_string())?;
    }
    for topic in topics {
        let is_synced = || (own_topic_configs(&west, topic).ok()?["retention.ms"] != "-1").then_some(());
        poll_until(LIMIT, POLL, is_synced).context("the mirror did not get the source's retention")?;
    }
    // Two deletions in a row prove that one whole retention check has run since.
    create_topic(&west, "witness", 1, &[("retention.ms", "1000")])?;
    for end in [1, 2] {
        write_values(&west, "witness", 0, &[b"expired"], now_ms() - HOUR_MS)?;
        wait_for_ends(fixture, "witness", (end, end))?;
    }
    let ends = topics.map(|topic| mirror_ends(fixture, topic));
    ensure!(ends == [Some((1_000, 4_600)); 2], "the destination deleted records: the mirrors have {ends:?}");
    Ok(())
}

/// DeleteRecords at the destination stands for each cause of a deletion, and for a different segment boundary.
fn early_deletions_are_reported(fixture: &mut LinkFixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    let hour = HOUR_MS.to_string();
    let early = ["fresh", "small", "without-time"];
    let explained = ["expired", "full", "later"];
    for topic in early.into_iter().chain(explained) {
        let bytes = match topic {
            "small" => "1000000",
            "full" => "100",
            _ => "-1",
        };
        create_topic(&east, topic, 1, &[("retention.ms", "-1"), ("retention.bytes", bytes)])?;
        let (first_ms, second_ms) = match topic {
            "expired" => (now_ms() - 2 * HOUR_MS, now_ms()),
            "without-time" => (NO_TIMESTAMP, NO_TIMESTAMP),
            _ => (now_ms(), now_ms()),
        };
        write(fixture, topic, 100, first_ms)?;
        write(fixture, topic, 100, second_ms)?;
        set_topic_config(&east, topic, "retention.ms", &hour)?;
    }
    // The mirror of "expired" must not delete its first batch before the second batch joins the segment.
    set_topic_config(&east, "expired", "retention.ms", "-1")?;
    fixture.mirror(&["fresh", "small", "without-time", "expired", "full"])?;
    mirror_from_latest(fixture, "later")?;
    wait_for_ends(fixture, "expired", (0, 200))?;
    set_topic_config(&east, "expired", "retention.ms", &hour)?;
    let is_synced = || (own_topic_configs(&west, "expired").ok()?["retention.ms"] == hour).then_some(());
    poll_until(LIMIT, POLL, is_synced).context("the mirror did not get the source's retention")?;
    wait_for_ends(fixture, "later", (200, 200))?;
    for topic in ["expired", "full"].into_iter().chain(early) {
        wait_for_ends(fixture, topic, (0, 200))?;
        delete_records(&west, topic, &[(0, 100)])?;
    }

    let from = |first: i64| json!([{"partition": 0, "first_offset": first, "last_offset": 99}]);
    for topic in early {
        wait_for_report(fixture, topic, from(0))?;
    }
    let text = fixture.node.cli(&["mirror", "describe", "fresh", "--link", LINK])?;
    let is_shown =
        |line: &str| line.starts_with("Deleted early") && line.contains("offsets 0 to 99 of partition 0");
    ensure!(text.lines().any(is_shown), "{text}");
    ensure!(fixture.node.metric(METRIC)? == 300.0, "{METRIC} is {}", fixture.node.metric(METRIC)?);

    fixture.node.sigterm()?;
    fixture.node.restart()?;
    ensure!(reported(fixture, "fresh") == Some(from(0)), "a restart lost the report");
    delete_records(&east, "fresh", &[(0, 40)])?;
    delete_records(&east, "without-time", &[(0, 100)])?;
    wait_for_report(fixture, "fresh", from(40))?;
    wait_for_report(fixture, "without-time", json!([]))?;
    for topic in explained {
        ensure!(
            reported(fixture, topic) == Some(json!([])),
            "'{topic}' reports {:?}",
            reported(fixture, topic)
        );
    }
    let log = fixture.node.log_text()?;
    let warnings: Vec<&str> =
        log.lines().filter(|line| line.contains("WARN") && line.contains(WARNING)).collect();
    ensure!(warnings.len() == early.len(), "each topic must be logged once: {warnings:#?}");
    Ok(())
}

/// The topic lacks its first 20 records before the adoption, which is no deletion by the mirror.
fn adopted_records_are_watched(fixture: &mut LinkFixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    let range = |first: i64, last: i64| json!([{"partition": 0, "first_offset": first, "last_offset": last}]);
    let timestamp_ms = now_ms();
    for (cluster, topic) in [(&east, "adopted"), (&west, "adopted"), (&east, "copied")] {
        create_topic(cluster, topic, 1, &[])?;
        write_values(cluster, topic, 0, &[b"value".as_slice(); 100], timestamp_ms)?;
    }
    delete_records(&west, "adopted", &[(0, 20)])?;
    fixture.node.cli(&["mirror", "create", "adopted", "--link", LINK, "--adopt", "--yes"])?;
    write(fixture, "adopted", 10, timestamp_ms)?;
    wait_for_ends(fixture, "adopted", (20, 110))?;
    // The report of a later mirror proves that the log start of the adopted topic has been read.
    fixture.mirror(&["copied"])?;
    wait_for_ends(fixture, "copied", (0, 100))?;
    delete_records(&west, "copied", &[(0, 1)])?;
    wait_for_report(fixture, "copied", range(0, 0))?;

    delete_records(&west, "adopted", &[(0, 50)])?;
    wait_for_report(fixture, "adopted", range(20, 49))?;
    fixture.node.sigterm()?;
    delete_records(&west, "adopted", &[(0, 60)])?;
    fixture.node.restart()?;
    wait_for_report(fixture, "adopted", range(20, 59))
}

/// The source's marker has a timestamp. The filler in its place must not pass that on to the mirror's segment.
fn gap_fillers_have_no_timestamp(fixture: &mut LinkFixture) -> Result<()> {
    let east = fixture.east.bootstrap();
    fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=record"])?;
    for (topic, timestamp_ms) in [("undated-commits", NO_TIMESTAMP), ("dated-commits", now_ms())] {
        create_topic(&east, topic, 1, &[])?;
        write_transaction(&east, topic, 0, &[b"committed"], timestamp_ms)?;
        fixture.mirror(&[topic])?;
        fixture.settle(topic, LIMIT)?;
        let mirror = LogImage::read_all(&fixture.sides(topic).1)?.remove(0);
        let filler_ms = mirror.records.get(&1).context("no filler at offset 1")?.timestamp_ms;
        let is_right = (filler_ms == NO_TIMESTAMP) == (timestamp_ms == NO_TIMESTAMP);
        ensure!(
            is_right,
            "the filler after a record with timestamp {timestamp_ms} has timestamp {filler_ms}"
        );
    }
    Ok(())
}
