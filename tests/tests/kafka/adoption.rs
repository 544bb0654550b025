//! `mirror create --adopt`: a topic that holds its source's records goes on as the mirror, whoever wrote them and in whichever
//! batches; one that differs anywhere is left as it is.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::bridge::{Bridge, LINK, WEST};
use tests::client::{
    Batching, add_partitions, delete_records, own_topic_configs, write_records, write_transaction,
    write_values,
};
use tests::image::{check_same_log, read_both};
use tests::load::create_topic;
use tests::mirror::{describe, mirrored};
use tests::poll_until;
use tests::scenario::Scenario;
use tests::wire::RawReader;

const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
/// Records of that time stay only in topics that keep everything.
const THEN_MS: i64 = 1_700_000_000_000;
const KEEPS_ALL: (&str, &str) = ("retention.ms", "-1");
/// Of a kilobyte each: several fetches.
const RECORDS: usize = 3_000;

#[test]
fn a_topic_is_adopted_only_with_its_sources_records() {
    Scenario::share("adoption", |scenario| {
        scenario.each_version(|version, parent| {
            let mut bridge = Bridge::start(scenario, version, parent, &[])?;
            a_forgotten_mirror_goes_on(&mut bridge).context("a mirror of before")?;
            a_copy_by_others_goes_on(&mut bridge).context("a copy by others")?;
            one_other_record_is_found(&bridge).context("a copy that differs")?;
            bridge.node.sigterm()
        })
    });
}

fn adopt(topic: &str) -> [&str; 6] {
    ["mirror", "create", topic, "--link", LINK, "--adopt"]
}

fn ends_equal(bridge: &mut Bridge, topic: &str) -> Result<()> {
    bridge.settle(topic, LIMIT)?;
    let (source, mirror) = bridge.sides(topic);
    read_both(&source, &mirror)?.iter().try_for_each(|(source, mirror)| check_same_log(source, mirror))
}

/// It ends with a marker of ours, and its source has got more records and another partition since.
fn a_forgotten_mirror_goes_on(bridge: &mut Bridge) -> Result<()> {
    const TOPIC: &str = "orders";
    let east = bridge.east.bootstrap();
    create_topic(&east, TOPIC, 2, &[KEEPS_ALL])?;
    let write = || {
        (0..2).try_for_each(|partition| {
            write_records(&east, TOPIC, partition, 500, Batching::Large).map(drop)
        })?;
        write_transaction(&east, TOPIC, 0, &[b"committed"], THEN_MS)
    };
    write()?;
    bridge.mirror(&[TOPIC])?;
    bridge.settle(TOPIC, LIMIT)?;
    bridge.node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
    let said = bridge.node.cli_said(&["mirror", "create", TOPIC, "--link", LINK])?;
    ensure!(!said.status.success() && said.stderr.contains("--adopt"), "{said:?}");

    write()?;
    add_partitions(&east, TOPIC, 3)?;
    write_records(&east, TOPIC, 2, 7, Batching::Large)?;
    let plan: Value =
        serde_json::from_str(&bridge.node.cli(&[&adopt(TOPIC)[..], &["--dry-run", "-o", "json"]].concat())?)?;
    let counts =
        [&plan["adoption"]["offsets_to_compare"], &plan["offsets_to_fill"], &plan["offsets_to_mirror"]];
    ensure!(counts == [1_002, 0, 1_009], "{plan:#}");
    bridge.node.cli(&adopt(TOPIC))?;
    ends_equal(bridge, TOPIC)
}

/// All records in east; all but the last ten in west, compressed and in other batches, one of them perhaps another.
fn copy(bridge: &Bridge, topic: &str, other: Option<usize>) -> Result<()> {
    let values: Vec<String> = (0..RECORDS + 10).map(|number| format!("{number:01000}")).collect();
    let mut values: Vec<&[u8]> = values.iter().map(String::as_bytes).collect();
    create_topic(&bridge.east.bootstrap(), topic, 1, &[KEEPS_ALL])?;
    write_values(&bridge.east.bootstrap(), topic, 0, &values[..1], THEN_MS)?;
    write_values(&bridge.east.bootstrap(), topic, 0, &values[1..], THEN_MS)?;
    other.into_iter().for_each(|offset| values[offset] = b"another");
    create_topic(&bridge.west.bootstrap(), topic, 1, &[KEEPS_ALL, ("compression.type", "lz4")])?;
    values[..RECORDS]
        .chunks(700)
        .try_for_each(|some| write_values(&bridge.west.bootstrap(), topic, 0, some, THEN_MS))
}

fn a_copy_by_others_goes_on(bridge: &mut Bridge) -> Result<()> {
    const TOPIC: &str = "copied";
    copy(bridge, TOPIC, None)?;
    bridge.node.cli(&adopt(TOPIC))?;
    ends_equal(bridge, TOPIC)?;
    let configs = own_topic_configs(&bridge.west.bootstrap(), TOPIC)?;
    ensure!(configs["compression.type"] == "producer", "{configs:?}");
    Ok(())
}

/// Far from either end, where no look at a last batch would find it.
fn one_other_record_is_found(bridge: &Bridge) -> Result<()> {
    const TOPIC: &str = "differs";
    let west = bridge.west.bootstrap();
    copy(bridge, TOPIC, Some(1_500))?;
    let configs = own_topic_configs(&west, TOPIC)?;
    delete_records(&west, TOPIC, &[(0, 5)])?;
    let asks = bridge.node.cli_said(&adopt(TOPIC))?;
    ensure!(
        asks.status.code() == Some(2) && asks.stderr.contains("5 before them are only at the source"),
        "{asks:?}"
    );
    bridge.node.cli(&[&adopt(TOPIC)[..], &["--yes"]].concat())?;
    let judged =
        || bridge.node.mirror_json(WEST, LINK, TOPIC).ok().filter(|m| m["mirror_status"] != "PENDING_MIRROR");
    let mirror = poll_until(LIMIT, POLL, judged).with_context(|| describe(&bridge.node, LINK, TOPIC))?;
    let why = mirror["mirror_topic_error_message"].as_str().unwrap_or_default();
    ensure!(
        mirror["mirror_status"] == "FAILED" && why.contains("another record than the source at offset 1500"),
        "{mirror:#}"
    );
    bridge.node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
    let left = (mirrored(&mut RawReader::new(&west)?, TOPIC)?, own_topic_configs(&west, TOPIC)?);
    ensure!(left == (RECORDS as i64, configs), "the topic was changed: {left:?}");
    Ok(())
}
