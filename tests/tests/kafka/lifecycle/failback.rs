//! Tests a failover and a failback while clients keep writing. Every acknowledged record must be in both
//! clusters once at the same offset, or in the export of records that only one cluster had.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::RngExt;
use serde_json::Value;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::KafkaCluster;
use tests::kafka::groups;
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::link_fixture::{sides, start_clusters};
use tests::lockstep::mirror::{create_mirror, describe, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::image::{LogImage, check_same_log, read_both};
use tests::verify::stopped;
use tests::verify::wire::RawReader;

const TOPIC: &str = "orders";
const FORWARD: &str = "east-west";
const BACK: &str = "west-east";
const PARTITIONS: i32 = 3;
const RECORDS_PER_SECOND: u32 = 600;
const GROUP: &str = "readers";
const EVERY_GROUP: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
const WRITTEN: u64 = 1_500;
const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(200);

#[test]
fn failover_and_failback_account_for_every_record() {
    Scenario::share("fail-back", |scenario| {
        scenario.sampled_versions(|version, parent| fail_over_and_back(scenario, version, parent))
    });
}

struct Fixture<'a> {
    scenario: &'a Scenario,
    east: KafkaCluster,
    west: KafkaCluster,
    node: Node,
}

impl Fixture<'_> {
    fn load(&self, cluster: &KafkaCluster) -> Result<Load> {
        Load::start(&LoadConfig::fresh(
            &cluster.bootstrap(),
            TOPIC,
            PARTITIONS,
            RECORDS_PER_SECOND,
            self.scenario.seed(),
        ))
    }

    fn wait_active(&self, destination: &str, link: &str) -> Result<()> {
        let active = || {
            let mirror = self.node.mirror_json(destination, link, TOPIC).ok()?;
            (mirror["mirror_status"] == "ACTIVE").then_some(())
        };
        poll_until(LIMIT, POLL, active)
            .with_context(|| format!("not ACTIVE after {LIMIT:?}\n{}", describe(&self.node, link, TOPIC)))
    }

    /// Stops the load, waits for the mirror and compares the topics. Returns the numbers of written and of equal
    /// records.
    fn count_equal(&mut self, load: Load, from_west: bool) -> Result<(u64, u64)> {
        let written = load.stop()?.total();
        let Self { east, west, node, .. } = self;
        let (source, mirror, link) = if from_west { (west, east, BACK) } else { (east, west, FORWARD) };
        wait_caught_up(node, source, mirror, (link, TOPIC), LIMIT)?;
        let mut records = 0;
        // Either topic may have coalesced the other's batches, because each has been the other's mirror.
        for (one, two) in read_both(&side(source, "source"), &side(mirror, "mirror"))? {
            check_same_log(&one, &two).with_context(|| format!("partition {}", one.partition))?;
            records += u64::try_from(one.records.len())?;
        }
        Ok((written, records))
    }
}

fn side(cluster: &KafkaCluster, name: &'static str) -> Side {
    Side { name, bootstrap: cluster.bootstrap(), topic: TOPIC.to_owned() }
}

fn fail_over_and_back(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let (east, west) = start_clusters(version, parent, &[])?;
    create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[("min.insync.replicas", "1")])?;
    let node = Node::bootstrap("node-1", parent)?;
    let mut fixture = Fixture { scenario, east, west, node };
    let at_east = fixture.load(&fixture.east)?;
    create_mirror(&fixture.node, &fixture.east, &fixture.west, FORWARD, TOPIC)?;
    fixture.node.cli(&["link", "create", BACK, "--source", "west", "--destination", "east"])?;
    for link in [FORWARD, BACK] {
        let groups = ["--config", "consumer.offset.sync.enable=true", "--config", EVERY_GROUP];
        fixture.node.cli(&[&["link", "update", link][..], &groups].concat())?;
    }
    let mut reader = RawReader::new(&fixture.west.bootstrap())?;
    let wanted = i64::try_from(WRITTEN)?;
    let begun = || mirrored(&mut reader, TOPIC).map(|count| (count > wanted).then_some(())).transpose();
    poll_until(LIMIT, POLL, begun).unwrap_or_else(|| bail!("nothing mirrored"))?;

    // Some clients keep writing to east after the failover to west.
    fixture.node.cli(&["mirror", "failover", TOPIC, "--link", FORWARD, "--yes", "--wait=60s"])?;
    let mirror = fixture.node.mirror_json("west", FORWARD, TOPIC)?;
    let (ends, is_fenced) = (stopped::ends(&mirror)?, stopped::is_fenced(&mirror));
    at_east.wait_acknowledged(at_east.acknowledged() + WRITTEN, LIMIT)?;
    let in_east = at_east.stop()?.total();
    let shared =
        compare::raw_up_to(&side(&fixture.east, "east"), &side(&fixture.west, "west"), &ends)?.records;
    let own = stopped::write_after_stop(
        fixture.load(&fixture.west)?,
        (&fixture.west.bootstrap(), TOPIC),
        &ends,
        is_fenced,
    )?;
    scenario.note("failed over, and written to at both ends");

    let exported = restore(&fixture, parent, &ends)?;
    ensure!(shared + exported == in_east, "{shared} mirrored and {exported} exported of {in_east}");
    let in_west = fixture.load(&fixture.west)?;
    fixture.wait_active("east", BACK)?;
    in_west.wait_acknowledged(WRITTEN, LIMIT)?;
    groups::commit_offsets(&fixture.west.bootstrap(), GROUP, TOPIC, &[(0, 20)])?;
    wait_committed_offset(&fixture.east, 20).context("the group on the way back")?;
    let (written, restored) = fixture.count_equal(in_west, true)?;
    ensure!(restored == shared + own + written, "{restored} records of {shared}, {own} and {written}");
    scenario.note("restored under load");

    // Clients move back to east as planned, and west becomes the mirror again while they write.
    fixture.node.cli(&["mirror", "promote", TOPIC, "--link", BACK, "--yes", "--wait=90s"])?;
    let again_at_east = fixture.load(&fixture.east)?;
    let is_paused = scenario.rng().random();
    let order = if is_paused { "reverse-and-pause" } else { "reverse-and-start" };
    scenario.note(order);
    fixture.node.cli(&["mirror", order, TOPIC, "--link", BACK, "--yes"])?;
    fixture.node.kill9()?;
    fixture.node.restart()?;
    if is_paused {
        let paused = || {
            (fixture.node.mirror_json("west", FORWARD, TOPIC).ok()?["mirror_status"] == "PAUSED")
                .then_some(())
        };
        poll_until(LIMIT, POLL, paused).with_context(|| describe(&fixture.node, FORWARD, TOPIC))?;
        fixture.node.cli(&["mirror", "resume", TOPIC, "--link", FORWARD])?;
    }
    fixture.wait_active("west", FORWARD)?;
    again_at_east.wait_acknowledged(WRITTEN, LIMIT)?;
    groups::commit_offsets(&fixture.east.bootstrap(), GROUP, TOPIC, &[(0, 40)])?;
    wait_committed_offset(&fixture.west, 40).context("the group after the switch back")?;
    let (written, all) = fixture.count_equal(again_at_east, false)?;
    ensure!(
        all == restored + written,
        "{all} records at both ends, {restored} of before, {written} of since"
    );
    let left = fixture.node.cli(&["mirror", "list", "-o", "json"])?;
    let left: Value = serde_json::from_str(&left).context("a list")?;
    ensure!(left.as_array().map(Vec::len) == Some(1), "one mirror, on one link: {left:#}");
    scenario.note("switched back");
    one_link_mirrors_in_both_directions(&mut fixture)?;
    fixture.node.sigterm()
}

fn one_link_mirrors_in_both_directions(fixture: &mut Fixture<'_>) -> Result<()> {
    const BOTH: &str = "both-ways";
    const OTHER: &str = "payments";
    create_topic(&fixture.east.bootstrap(), OTHER, 1, &[])?;
    write_records(&fixture.east.bootstrap(), OTHER, 0, 100, Batching::Large)?;
    let create = ["link", "create", BOTH, "--source", "east", "--destination", "west"];
    fixture.node.cli(&[&create[..], &["--config", "link.mode=BIDIRECTIONAL"]].concat())?;
    let at_west = |node: &Node, what: &[&str]| {
        node.cli(&[what, &["--link", BOTH, "--cluster", "west"]].concat()).map(drop)
    };
    let seed = fixture.scenario.seed();
    let Fixture { east, west, node, .. } = fixture;
    at_west(node, &["mirror", "create", OTHER])?;
    wait_caught_up(node, east, west, (BOTH, OTHER), LIMIT)?;

    let load = Load::start(&LoadConfig::fresh(&east.bootstrap(), OTHER, 1, RECORDS_PER_SECOND, seed))?;
    load.wait_acknowledged(100, LIMIT)?;
    let reverse = ["mirror", "reverse-and-start", OTHER, "--yes"];
    let refused = at_west(node, &reverse).err().context("reversed while it is written to")?;
    ensure!(format!("{refused:#}").contains("is not quiet: partition 0 grew by"), "{refused:#}");
    ensure!(node.mirror_json("west", BOTH, OTHER)?["mirror_status"] == "ACTIVE", "and nothing was begun");
    let written = load.stop()?.total();

    // The second half of the reversal completes without an operator.
    at_west(node, &reverse)?;
    node.kill9()?;
    node.restart()?;
    let is_mirror = || node.mirror_json("east", BOTH, OTHER).ok().filter(|m| m["mirror_status"] == "ACTIVE");
    poll_until(LIMIT, POLL, is_mirror).with_context(|| format!("{:?}", node.cli(&["events"])))?;
    write_records(&west.bootstrap(), OTHER, 0, 100, Batching::Large)?;
    wait_caught_up(node, west, east, (BOTH, OTHER), LIMIT)?;
    let (source, mirror) = sides(west, east, OTHER);
    let (source, mirror) = read_both(&source, &mirror)?.pop().context("a partition")?;
    ensure!(
        mirror.records.len() as u64 == written + 200,
        "{} records of {written} and 200",
        mirror.records.len()
    );
    check_same_log(&source, &mirror)
}

fn wait_committed_offset(cluster: &KafkaCluster, wanted: i64) -> Result<()> {
    let found = || groups::committed_offsets(&cluster.bootstrap(), GROUP, TOPIC, PARTITIONS);
    let is_there = || (found().ok()? == groups::CommittedOffsets::from([(0, wanted)])).then_some(());
    poll_until(LIMIT, POLL, is_there).with_context(|| format!("not at {wanted}: {:?}", found()))
}

/// Deletes the topic in east and mirrors it from west. Only east has its records after `ends`, so the export must
/// contain them all. Returns their number.
fn restore(fixture: &Fixture<'_>, parent: &Path, ends: &BTreeMap<i32, i64>) -> Result<u64> {
    let output = fixture.node.cli_output(&["mirror", "reverse-and-start", TOPIC, "--link", FORWARD])?;
    ensure!(
        !output.status.success() && output.stderr.contains("offsets in total exist only at the source"),
        "{output:?}"
    );
    let images = LogImage::read_all(&side(&fixture.east, "east"))?;
    let only_there = images.iter().flat_map(|image| {
        let behind = image.records.range(ends[&image.partition]..);
        behind.map(|(offset, record)| ((image.partition, *offset), record))
    });
    let only_there: BTreeMap<_, _> = only_there.collect();

    let file = parent.join("lost.jsonl");
    let file = file.to_str().context("a path")?;
    let restore = ["mirror", "truncate-and-restore", TOPIC, "--link", FORWARD];
    let asks = fixture.node.cli_output(&restore)?;
    ensure!(asks.status.code() == Some(2) && asks.stderr.contains("--discard"), "{asks:?}");
    let unchanged = LogImage::read_all(&side(&fixture.east, "east"))?;
    ensure!(unchanged.iter().map(|i| i.end).eq(images.iter().map(|i| i.end)), "deleted before the yes");
    let said = fixture.node.cli(&[&restore[..], &["--export", file, "--yes", "--wait=false"]].concat())?;
    eprintln!("{said}");

    let text = fs::read_to_string(file).context("the export")?;
    let mut exported = 0;
    for line in text.lines() {
        let line: Value = serde_json::from_str(line).context("a line of the export")?;
        let number = |field: &str| line[field].as_i64().with_context(|| format!("{field} in {line}"));
        let place = (i32::try_from(number("partition")?)?, number("offset")?);
        let record = only_there.get(&place).with_context(|| format!("{place:?} isn't in east alone"))?;
        let value = line["value"].as_str().map(|text| STANDARD.decode(text)).transpose()?;
        ensure!(
            value == record.value && number("timestamp_ms")? == record.timestamp_ms,
            "{line}, {record:?}"
        );
        exported += 1;
    }
    ensure!(exported == only_there.len(), "{exported} of {} exported", only_there.len());
    Ok(u64::try_from(exported)?)
}
