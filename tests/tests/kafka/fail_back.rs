//! Through a disaster and back, with clients that write all the time: every acknowledged record is at both ends at the
//! same offset, once, or in the export of what only one end had.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::Rng;
use serde_json::Value;
use tests::bridge::sides;
use tests::client::{Batching, write_records};
use tests::cluster::{KafkaCluster, KafkaConfig};
use tests::compare::{self, Side};
use tests::groups;
use tests::image::{Image, check_same_log, read_both};
use tests::load::{Load, LoadConfig, create_topic};
use tests::mirror::{create_mirror, describe, mirrored, wait_caught_up};
use tests::node::Node;
use tests::poll_until;
use tests::scenario::Scenario;
use tests::stopped;
use tests::wire::RawReader;

const TOPIC: &str = "orders";
const THERE: &str = "east-west";
const BACK: &str = "west-east";
const PARTITIONS: i32 = 3;
const RECORDS_PER_SECOND: u32 = 600;
const GROUP: &str = "readers";
const EVERY_GROUP: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
const WRITTEN: u64 = 1_500;
const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(200);

#[test]
fn every_record_of_a_failover_and_the_way_back_is_accounted_for() {
    Scenario::share("fail-back", |scenario| {
        scenario.each_version(|version, parent| there_and_back(scenario, version, parent))
    });
}

struct Stage<'a> {
    scenario: &'a Scenario,
    east: KafkaCluster,
    west: KafkaCluster,
    node: Node,
}

impl Stage<'_> {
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

    /// Stops the load, waits for the mirror and finds the same records at both ends: so many.
    fn count_equal(&mut self, load: Load, from_west: bool) -> Result<(u64, u64)> {
        let written = load.stop()?.total();
        let Self { east, west, node, .. } = self;
        let (source, mirror, link) = if from_west { (west, east, BACK) } else { (east, west, THERE) };
        wait_caught_up(node, source, mirror, (link, TOPIC), LIMIT)?;
        let mut records = 0;
        // Either may hold several batches of the other's as one: each was the other's mirror once.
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

fn there_and_back(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let cluster = |name: &str| KafkaCluster::start(KafkaConfig::single(name, parent).version(version));
    let (east, west) = (cluster("east")?, cluster("west")?);
    create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[("min.insync.replicas", "1")])?;
    let node = Node::bootstrap("node-1", parent)?;
    let mut stage = Stage { scenario, east, west, node };
    let at_east = stage.load(&stage.east)?;
    create_mirror(&stage.node, &stage.east, &stage.west, THERE, TOPIC)?;
    stage.node.cli(&["link", "create", BACK, "--source", "west", "--destination", "east"])?;
    for link in [THERE, BACK] {
        let groups = ["--config", "consumer.offset.sync.enable=true", "--config", EVERY_GROUP];
        stage.node.cli(&[&["link", "update", link][..], &groups].concat())?;
    }
    let mut reader = RawReader::new(&stage.west.bootstrap())?;
    let wanted = i64::try_from(WRITTEN)?;
    let begun = || mirrored(&mut reader, TOPIC).map(|count| (count > wanted).then_some(())).transpose();
    poll_until(LIMIT, POLL, begun).unwrap_or_else(|| bail!("nothing mirrored"))?;

    // The disaster: some clients go on in east although west has taken over.
    stage.node.cli(&["mirror", "failover", TOPIC, "--link", THERE, "--yes", "--wait=60s"])?;
    let mirror = stage.node.mirror_json("west", THERE, TOPIC)?;
    let (ends, is_fenced) = (stopped::ends(&mirror)?, stopped::is_fenced(&mirror));
    at_east.wait_acknowledged(at_east.acknowledged() + WRITTEN, LIMIT)?;
    let in_east = at_east.stop()?.total();
    let shared = compare::raw_up_to(&side(&stage.east, "east"), &side(&stage.west, "west"), &ends)?.records;
    let own =
        stopped::write_on(stage.load(&stage.west)?, (&stage.west.bootstrap(), TOPIC), &ends, is_fenced)?;
    scenario.note("failed over, and written to at both ends");

    let exported = restore(&stage, parent, &ends)?;
    ensure!(shared + exported == in_east, "{shared} mirrored and {exported} exported of {in_east}");
    let in_west = stage.load(&stage.west)?;
    stage.wait_active("east", BACK)?;
    in_west.wait_acknowledged(WRITTEN, LIMIT)?;
    groups::put(&stage.west.bootstrap(), GROUP, TOPIC, &[(0, 20)])?;
    stands(&stage.east, 20).context("the group on the way back")?;
    let (written, restored) = stage.count_equal(in_west, true)?;
    ensure!(restored == shared + own + written, "{restored} records of {shared}, {own} and {written}");
    scenario.note("restored under load");

    // Clients move back to east as planned, and west becomes the mirror again while they write.
    stage.node.cli(&["mirror", "promote", TOPIC, "--link", BACK, "--yes", "--wait=90s"])?;
    let again_at_east = stage.load(&stage.east)?;
    let is_paused = scenario.rng().random();
    let order = if is_paused { "reverse-and-pause" } else { "reverse-and-start" };
    scenario.note(order);
    stage.node.cli(&["mirror", order, TOPIC, "--link", BACK, "--yes"])?;
    stage.node.kill9()?;
    stage.node.restart()?;
    if is_paused {
        let paused = || {
            (stage.node.mirror_json("west", THERE, TOPIC).ok()?["mirror_status"] == "PAUSED").then_some(())
        };
        poll_until(LIMIT, POLL, paused).with_context(|| describe(&stage.node, THERE, TOPIC))?;
        stage.node.cli(&["mirror", "resume", TOPIC, "--link", THERE])?;
    }
    stage.wait_active("west", THERE)?;
    again_at_east.wait_acknowledged(WRITTEN, LIMIT)?;
    groups::put(&stage.east.bootstrap(), GROUP, TOPIC, &[(0, 40)])?;
    stands(&stage.west, 40).context("the group after the switch back")?;
    let (written, all) = stage.count_equal(again_at_east, false)?;
    ensure!(
        all == restored + written,
        "{all} records at both ends, {restored} of before, {written} of since"
    );
    let left = stage.node.cli(&["mirror", "list", "-o", "json"])?;
    let left: Value = serde_json::from_str(&left).context("a list")?;
    ensure!(left.as_array().map(Vec::len) == Some(1), "one mirror, on one link: {left:#}");
    scenario.note("switched back");
    one_link_leads_both_ways(&mut stage)?;
    stage.node.sigterm()
}

fn one_link_leads_both_ways(stage: &mut Stage<'_>) -> Result<()> {
    const BOTH: &str = "both-ways";
    const OTHER: &str = "payments";
    create_topic(&stage.east.bootstrap(), OTHER, 1, &[])?;
    write_records(&stage.east.bootstrap(), OTHER, 0, 100, Batching::Large)?;
    let create = ["link", "create", BOTH, "--source", "east", "--destination", "west"];
    stage.node.cli(&[&create[..], &["--config", "link.mode=BIDIRECTIONAL"]].concat())?;
    let at_west = |node: &Node, what: &[&str]| {
        node.cli(&[what, &["--link", BOTH, "--cluster", "west"]].concat()).map(drop)
    };
    let seed = stage.scenario.seed();
    let Stage { east, west, node, .. } = stage;
    at_west(node, &["mirror", "create", OTHER])?;
    wait_caught_up(node, east, west, (BOTH, OTHER), LIMIT)?;

    let load = Load::start(&LoadConfig::fresh(&east.bootstrap(), OTHER, 1, RECORDS_PER_SECOND, seed))?;
    load.wait_acknowledged(100, LIMIT)?;
    let reverse = ["mirror", "reverse-and-start", OTHER, "--yes"];
    let refused = at_west(node, &reverse).err().context("reversed while it is written to")?;
    ensure!(format!("{refused:#}").contains("isn't quiet: partition 0 grew by"), "{refused:#}");
    ensure!(node.mirror_json("west", BOTH, OTHER)?["mirror_status"] == "ACTIVE", "and nothing was begun");
    let written = load.stop()?.total();

    // Nobody has to be there for its second half.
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

fn stands(cluster: &KafkaCluster, wanted: i64) -> Result<()> {
    let found = || groups::positions(&cluster.bootstrap(), GROUP, TOPIC, PARTITIONS);
    let is_there = || (found().ok()? == groups::Positions::from([(0, wanted)])).then_some(());
    poll_until(LIMIT, POLL, is_there).with_context(|| format!("not at {wanted}: {:?}", found()))
}

/// Deletes the topic in east, whose records behind `ends` are in no other place, and has it mirrored from west. They
/// are all in the export: so many.
fn restore(stage: &Stage<'_>, parent: &Path, ends: &BTreeMap<i32, i64>) -> Result<u64> {
    let said = stage.node.cli_said(&["mirror", "reverse-and-start", TOPIC, "--link", THERE])?;
    ensure!(!said.status.success() && said.stderr.contains("offsets in all are only there"), "{said:?}");
    let images = Image::read_all(&side(&stage.east, "east"))?;
    let only_there = images.iter().flat_map(|image| {
        let behind = image.records.range(ends[&image.partition]..);
        behind.map(|(offset, record)| ((image.partition, *offset), record))
    });
    let only_there: BTreeMap<_, _> = only_there.collect();

    let file = parent.join("lost.jsonl");
    let file = file.to_str().context("a path")?;
    let restore = ["mirror", "truncate-and-restore", TOPIC, "--link", THERE];
    let asks = stage.node.cli_said(&restore)?;
    ensure!(asks.status.code() == Some(2) && asks.stderr.contains("--yes"), "{asks:?}");
    let unchanged = Image::read_all(&side(&stage.east, "east"))?;
    ensure!(unchanged.iter().map(|i| i.end).eq(images.iter().map(|i| i.end)), "deleted before the yes");
    let said = stage.node.cli(&[&restore[..], &["--export", file, "--yes"]].concat())?;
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
