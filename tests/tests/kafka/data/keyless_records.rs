//! A topic that became compacted still holds records without a key. Its mirror gets every record that has a key, and
//! counts the others.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{own_topic_configs, write_key};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::{describe, wait_caught_up};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::image::read_both;

const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(200);
const POLICY: &str = "cleanup.policy";
const RECORDS: i64 = 600;

#[test]
fn records_with_a_key_are_mirrored_and_the_others_are_counted() {
    Scenario::share("keyless-records", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            with_markers(&mut fixture).context("gap.fill=auto")?;
            with_filler_records(&mut fixture).context("gap.fill=fail, then gap.fill=record")?;
            reversed(&mut fixture).context("a reversal")?;
            fixture.node.sigterm()
        })
    });
}

/// The topic has batches without any key, with keys only, and mixed ones. Its last record has no key.
fn has_key(offset: i64) -> bool {
    (100..300).contains(&offset) || (offset >= 300 && offset % 10 < 7)
}

/// The records stay in the active segment, which the log cleaner never touches.
fn create_source(fixture: &LinkFixture, topic: &str, codec: &str) -> Result<()> {
    let east = fixture.east.bootstrap();
    create_topic(&east, topic, 1, &[])?;
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", &east)
        .set("enable.idempotence", "true")
        .set("compression.type", codec)
        .set("batch.num.messages", "50")
        .set("linger.ms", "100")
        .create()?;
    for offset in 0..RECORDS {
        let (key, value) = (format!("key-{offset}"), format!("value-{offset}"));
        let mut record = BaseRecord::<str, str>::to(topic).partition(0).payload(&value);
        record.key = has_key(offset).then_some(key.as_str());
        producer.send(record).map_err(|(error, _)| error)?;
    }
    producer.flush(LIMIT)?;
    set_topic_config(&east, topic, POLICY, "compact")
}

fn check_mirror(fixture: &mut LinkFixture, topic: &str) -> Result<()> {
    fixture.settle(topic, LIMIT)?;
    let (source, mirror) = fixture.sides(topic);
    let (mut source, mut mirror) = read_both(&source, &mirror)?.remove(0);
    let all = source.records.len();
    source.records.retain(|_, record| record.key.is_some());
    mirror.records.retain(|_, record| record.key.as_deref() != Some(b"__lockstep.filler"));
    ensure!(source.records == mirror.records, "the records with a key differ");
    let count = all - source.records.len();
    ensure!(count == 190, "the source has {count} records without a key");

    let shown = fixture.node.mirror_json(WEST, LINK, topic)?["keyless_records_skipped"].take();
    ensure!(shown == json!([{"partition": 0, "count": count, "last_offset": RECORDS - 1}]), "{shown}");
    let text = fixture.node.cli(&["mirror", "describe", topic, "--link", LINK])?;
    ensure!(text.lines().any(|line| line.starts_with("Left out") && line.contains("190 records")), "{text}");
    let metric =
        fixture.node.metric_with("lockstep_mirror_keyless_records_skipped", &format!("topic=\"{topic}\""))?;
    ensure!(metric == 190.0, "the metric is {metric}");
    let verify = ["verify", topic, "--link", LINK, "-o", "json"];
    ensure!(fixture.node.cli(&verify).is_err(), "the copy passes for complete");
    let report: Value =
        serde_json::from_str(&fixture.node.cli(&[&verify[..], &["--complete=false"]].concat())?)?;
    let partition = &report["topics"][0]["partitions"][0];
    let is_noted = partition["notes"].to_string().contains("190 records without a key");
    ensure!(
        report["result"] == "EQUAL" && partition["records"] == source.records.len() && is_noted,
        "{report:#}"
    );
    Ok(())
}

fn with_markers(fixture: &mut LinkFixture) -> Result<()> {
    const TOPIC: &str = "orders";
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    create_source(fixture, TOPIC, "none")?;
    fixture.mirror(&[TOPIC])?;
    check_mirror(fixture, TOPIC)?;
    ensure!(own_topic_configs(&west, TOPIC)?[POLICY] == "compact", "the mirror lacks the source's policy");

    fixture.node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--yes"])?;
    fixture.node.cli(&["mirror", "create", TOPIC, "--link", LINK, "--adopt"])?;
    check_mirror(fixture, TOPIC).context("after an adoption")?;

    // The mirror ends in a marker where the source has a record, and compaction no longer explains that.
    set_topic_config(&east, TOPIC, POLICY, "delete")?;
    let is_synced = || (own_topic_configs(&west, TOPIC).ok()?[POLICY] == "delete").then_some(());
    poll_until(LIMIT, POLL, is_synced).context("the mirror did not get the source's policy")?;
    fixture.node.sigterm()?;
    write_key(&east, TOPIC, 0, "later", Some("value"))?;
    fixture.node.restart()?;
    check_mirror(fixture, TOPIC).context("after a restart")
}

fn with_filler_records(fixture: &mut LinkFixture) -> Result<()> {
    const TOPIC: &str = "customers";
    create_source(fixture, TOPIC, "lz4")?;
    fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=fail"])?;
    fixture.mirror(&[TOPIC])?;
    let parked = || {
        let mirror = fixture.node.mirror_json(WEST, LINK, TOPIC).ok()?;
        let message = mirror["mirror_lags"][0]["error_message"].as_str()?;
        message.contains("Set gap.fill=auto").then(|| mirror["keyless_records_skipped"].clone())
    };
    let skipped = poll_until(LIMIT, POLL, parked).with_context(|| describe(&fixture.node, LINK, TOPIC))?;
    ensure!(skipped == json!([]), "records are counted although none was left out: {skipped}");
    fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=record"])?;
    check_mirror(fixture, TOPIC)
}

/// The former source ends in records without a key, and its new source has markers at their offsets.
fn reversed(fixture: &mut LinkFixture) -> Result<()> {
    const TOPIC: &str = "payments";
    const BACK: &str = "west-east";
    create_source(fixture, TOPIC, "zstd")?;
    fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=auto"])?;
    fixture.node.cli(&["link", "create", BACK, "--source", WEST, "--destination", "east"])?;
    fixture.mirror(&[TOPIC])?;
    fixture.settle(TOPIC, LIMIT)?;
    fixture.node.cli(&["mirror", "reverse-and-start", TOPIC, "--link", LINK, "--yes", "--wait=false"])?;
    let is_active =
        || fixture.node.mirror_json("east", BACK, TOPIC).ok().filter(|m| m["mirror_status"] == "ACTIVE");
    poll_until(LIMIT, POLL, is_active).with_context(|| describe(&fixture.node, BACK, TOPIC))?;
    write_key(&fixture.west.bootstrap(), TOPIC, 0, "later", Some("value"))?;
    wait_caught_up(&mut fixture.node, &fixture.west, &fixture.east, (BACK, TOPIC), LIMIT)
}
