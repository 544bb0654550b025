//! Tests `mirror create --adopt`. A topic with the same records as its source becomes the mirror, regardless
//! of the producer and the batch boundaries. A topic with any difference is left unchanged.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::{
    Batching, add_partitions, delete_records, own_topic_configs, write_records, write_transaction,
    write_values,
};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::{describe, mirrored};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::image::{check_same_log, read_both};
use tests::verify::wire::RawReader;

const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
/// Records this old survive only in topics with unlimited retention.
const OLD_TIMESTAMP_MS: i64 = 1_700_000_000_000;
const KEEPS_ALL: (&str, &str) = ("retention.ms", "-1");
/// Each record has a kilobyte, so reading them takes several fetches.
const RECORDS: usize = 3_000;

#[test]
fn adopts_only_a_topic_with_identical_records() {
    Scenario::share("adoption", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            adopts_a_deleted_mirror(&mut fixture).context("a mirror of before")?;
            adopts_a_copy_by_another_tool(&mut fixture).context("a copy by others")?;
            finds_one_different_record(&fixture).context("a copy that differs")?;
            fixture.node.sigterm()
        })
    });
}

fn adopt(topic: &str) -> [&str; 6] {
    ["mirror", "create", topic, "--link", LINK, "--adopt"]
}

fn ends_equal(fixture: &mut LinkFixture, topic: &str) -> Result<()> {
    fixture.settle(topic, LIMIT)?;
    let (source, mirror) = fixture.sides(topic);
    read_both(&source, &mirror)?.iter().try_for_each(|(source, mirror)| check_same_log(source, mirror))
}

/// Adopts a former mirror that ends with a Lockstep marker. Its source has since gained records and a partition.
fn adopts_a_deleted_mirror(fixture: &mut LinkFixture) -> Result<()> {
    const TOPIC: &str = "orders";
    let east = fixture.east.bootstrap();
    create_topic(&east, TOPIC, 2, &[KEEPS_ALL])?;
    let write = || {
        (0..2).try_for_each(|partition| {
            write_records(&east, TOPIC, partition, 500, Batching::Large).map(drop)
        })?;
        write_transaction(&east, TOPIC, 0, &[b"committed"], OLD_TIMESTAMP_MS)
    };
    write()?;
    fixture.mirror(&[TOPIC])?;
    fixture.settle(TOPIC, LIMIT)?;
    fixture.node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
    let output = fixture.node.cli_output(&["mirror", "create", TOPIC, "--link", LINK])?;
    ensure!(!output.status.success() && output.stderr.contains("--adopt"), "{output:?}");

    write()?;
    add_partitions(&east, TOPIC, 3)?;
    write_records(&east, TOPIC, 2, 7, Batching::Large)?;
    let plan: Value = serde_json::from_str(
        &fixture.node.cli(&[&adopt(TOPIC)[..], &["--dry-run", "-o", "json"]].concat())?,
    )?;
    let counts =
        [&plan["adoption"]["offsets_to_compare"], &plan["offsets_to_fill"], &plan["offsets_to_mirror"]];
    ensure!(counts == [1_002, 0, 1_009], "{plan:#}");
    fixture.node.cli(&adopt(TOPIC))?;
    ends_equal(fixture, TOPIC)
}

/// Writes all records to east, and all but the last ten to west, compressed and batched differently. The record at
/// offset `other` differs in west.
fn copy(fixture: &LinkFixture, topic: &str, other: Option<usize>) -> Result<()> {
    let values: Vec<String> = (0..RECORDS + 10).map(|number| format!("{number:01000}")).collect();
    let mut values: Vec<&[u8]> = values.iter().map(String::as_bytes).collect();
    create_topic(&fixture.east.bootstrap(), topic, 1, &[KEEPS_ALL])?;
    write_values(&fixture.east.bootstrap(), topic, 0, &values[..1], OLD_TIMESTAMP_MS)?;
    write_values(&fixture.east.bootstrap(), topic, 0, &values[1..], OLD_TIMESTAMP_MS)?;
    other.into_iter().for_each(|offset| values[offset] = b"another");
    create_topic(&fixture.west.bootstrap(), topic, 1, &[KEEPS_ALL, ("compression.type", "lz4")])?;
    values[..RECORDS]
        .chunks(700)
        .try_for_each(|some| write_values(&fixture.west.bootstrap(), topic, 0, some, OLD_TIMESTAMP_MS))
}

fn adopts_a_copy_by_another_tool(fixture: &mut LinkFixture) -> Result<()> {
    const TOPIC: &str = "copied";
    copy(fixture, TOPIC, None)?;
    fixture.node.cli(&adopt(TOPIC))?;
    ends_equal(fixture, TOPIC)?;
    let configs = own_topic_configs(&fixture.west.bootstrap(), TOPIC)?;
    ensure!(configs["compression.type"] == "producer", "{configs:?}");
    Ok(())
}

/// The differing record is in the middle of the log, where a check of only the last batch would miss it.
fn finds_one_different_record(fixture: &LinkFixture) -> Result<()> {
    const TOPIC: &str = "differs";
    let west = fixture.west.bootstrap();
    copy(fixture, TOPIC, Some(1_500))?;
    let configs = own_topic_configs(&west, TOPIC)?;
    delete_records(&west, TOPIC, &[(0, 5)])?;
    let asks = fixture.node.cli_output(&adopt(TOPIC))?;
    ensure!(
        asks.status.code() == Some(2) && asks.stderr.contains("5 earlier offsets exist only at the source"),
        "{asks:?}"
    );
    fixture.node.cli(&[&adopt(TOPIC)[..], &["--yes"]].concat())?;
    let judged = || {
        fixture.node.mirror_json(WEST, LINK, TOPIC).ok().filter(|m| m["mirror_status"] != "PENDING_MIRROR")
    };
    let mirror = poll_until(LIMIT, POLL, judged).with_context(|| describe(&fixture.node, LINK, TOPIC))?;
    let why = mirror["mirror_topic_error_message"].as_str().unwrap_or_default();
    ensure!(
        mirror["mirror_status"] == "FAILED"
            && why.contains("a different record than the source at offset 1500"),
        "{mirror:#}"
    );
    fixture.node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
    let left = (mirrored(&mut RawReader::new(&west)?, TOPIC)?, own_topic_configs(&west, TOPIC)?);
    ensure!(left == (RECORDS as i64, configs), "the topic was changed: {left:?}");
    Ok(())
}
