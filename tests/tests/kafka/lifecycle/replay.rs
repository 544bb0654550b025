//! Tests `lockstep replay` with the export of a failback. librdkafka writes the records and judges the result.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::{Value, json};
use tests::load::create_topic;
use tests::lockstep::link_fixture::start_clusters;
use tests::lockstep::mirror::mirrored;
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;

const LINK: &str = "east-west";
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// The records of `orders` that only east has. With their size, a replay needs several requests.
const ORDERS: usize = 3_000;
const ORDER_BYTES: usize = 4_000;
const KEYS: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    timestamp_ms: i64,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

#[test]
fn the_export_of_a_failback_is_replayed_once() {
    Scenario::share("replay", |scenario| scenario.sampled_versions(run));
}

fn run(version: &str, parent: &Path) -> Result<()> {
    let (east_cluster, west_cluster) = start_clusters(version, parent, &[])?;
    let (east, west) = (&east_cluster.bootstrap(), &west_cluster.bootstrap());
    let mut node = Node::bootstrap("node-1", parent)?;
    create_topic(east, "orders", 2, &[])?;
    create_topic(east, "state", 1, &[("cleanup.policy", "compact")])?;
    let shared = [record("shared", "0")?];
    write(&producer(east, None)?, "orders", 1, &shared)?;
    node.cli(&["cluster", "create", "east", "--bootstrap-server", east])?;
    node.cli(&["cluster", "create", "west", "--bootstrap-server", west])?;
    node.cli(&["link", "create", LINK, "--source", "east", "--destination", "west", "--all"])?;
    wait_for_end(west, 1)?;
    let has_state =
        || node.mirror_json("west", LINK, "state").ok().filter(|mirror| mirror["mirror_status"] == "ACTIVE");
    poll_until(LIMIT, POLL, has_state).context("no mirror of state")?;
    node.cli(&["link", "failover", LINK, "--yes", "--block-writes=false"])?;

    let (orders, states) = write_only_in_east(east)?;
    let own = [record("west", "1")?];
    write(&producer(west, None)?, "orders", 1, &own)?;
    write(
        &producer(west, None)?,
        "state",
        0,
        &[record("k0", "west")?, Record { value: None, ..record("k1", "")? }],
    )?;
    let export = parent.join("export");
    let export = export.to_str().context("a path of UTF-8")?;
    node.cli(&["link", "failback", LINK, "--export", export, "--yes"])?;

    let refused = node.cli_output(&["replay", export, "--cluster", "east", "--yes"])?;
    ensure!(
        !refused.status.success() && refused.stderr.contains("is a mirror of link"),
        "{}",
        refused.stderr
    );
    let replay = ["replay", export, "--cluster", "west", "--yes", "-o", "json"];
    let counts = |arguments: &[&str]| -> Result<[Value; 4]> {
        let result: Value = serde_json::from_str(&node.cli(arguments)?)?;
        Ok(["appended", "present", "superseded", "aborted"].map(|name| result["counts"][name].clone()))
    };
    let planned = counts(&[&replay[..], &["--dry-run"]].concat())?;
    ensure!(json!(planned) == json!([orders.len() + KEYS - 2, 0, 2, 1]), "{planned:?}");
    let unconfirmed = node.cli_output(&replay[..4])?;
    ensure!(unconfirmed.status.code() == Some(2), "{}", unconfirmed.stderr);
    let before = [&shared[..], &own].concat();
    ensure!(read(west, "orders", 1)? == before, "a plan has written records");

    let end = end_of(west)?;
    let mut command = Command::new(node.binary());
    let mut interrupted = command.args(replay).args(["--url", &node.url()]).stdout(Stdio::null()).spawn()?;
    let has_begun = wait_for_end(west, end + 1);
    interrupted.kill().and_then(|()| interrupted.wait())?;
    has_begun?;
    node.kill9()?;
    node.restart()?;
    ensure!(read(west, "orders", 1)?.len() < before.len() + orders.len(), "the replay was not interrupted");

    let counts =
        || -> Result<Value> { Ok(serde_json::from_str::<Value>(&node.cli(&replay)?)?["counts"].take()) };
    let is_done = AtomicBool::new(false);
    let (resumed, live) = std::thread::scope(|scope| {
        let live = scope.spawn(|| write_keys_until(west, &is_done));
        let resumed = counts();
        is_done.store(true, Ordering::Relaxed);
        (resumed, live.join().expect("the producer does not panic"))
    });
    let (resumed, live, repeated) = (resumed?, live?, counts()?);
    ensure!(resumed["present"] != 0 && resumed["appended"] != 0, "{resumed}");
    ensure!(repeated["appended"] == 0 && repeated["restored_keys"] == 0, "{repeated}");

    ensure!(read(west, "orders", 1)? == [before, orders].concat(), "orders has other records");
    ensure!(read(west, "orders", 0)?.is_empty(), "a record has changed its partition");
    let mut expected = values(states);
    expected.extend([("k0".into(), Some("west".into())), ("k1".into(), None)]);
    expected.extend(values(live));
    ensure!(values(read(west, "state", 0)?) == expected, "a key has another value than its newest");
    node.sigterm()
}

/// Returns the committed records of `orders` and `state`.
fn write_only_in_east(east: &str) -> Result<(Vec<Record>, Vec<Record>)> {
    let first = record("k", &"v".repeat(ORDER_BYTES))?;
    let headers = vec![("h".into(), None), ("h".into(), Some(vec![0, 255])), ("é".into(), Some(Vec::new()))];
    let mut orders = vec![
        Record { key: None, headers, ..first.clone() },
        Record {
            key: Some(String::new()),
            value: None,
            timestamp_ms: first.timestamp_ms - 5_000,
            ..first.clone()
        },
    ];
    // Long runs of equal records span the boundaries of batches and requests.
    orders
        .extend((2..ORDERS).map(|number| Record { key: Some((number / 700).to_string()), ..first.clone() }));
    write(&producer(east, None)?, "orders", 1, &orders)?;
    let transactional = producer(east, Some("shop"))?;
    transactional.init_transactions(LIMIT)?;
    transactional.begin_transaction()?;
    write(&transactional, "orders", 1, &[record("aborted", "x")?])?;
    transactional.abort_transaction(LIMIT)?;
    transactional.begin_transaction()?;
    orders.push(record("committed", "x")?);
    write(&transactional, "orders", 1, &orders[ORDERS..])?;
    transactional.commit_transaction(LIMIT)?;
    let states = (0..KEYS).map(|key| record(&format!("k{key}"), "east")).collect::<Result<Vec<_>>>()?;
    write(&producer(east, None)?, "state", 0, &states)?;
    Ok((orders, states))
}

/// Gives one key after the other a new value, so that some writes fall between a comparison and its append.
fn write_keys_until(bootstrap: &str, is_done: &AtomicBool) -> Result<Vec<Record>> {
    let (producer, mut written) = (producer(bootstrap, None)?, Vec::new());
    for key in (2..KEYS).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        written.push(record(&format!("k{key}"), "live")?);
        write(&producer, "state", 0, &written[key - 2..])?;
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(written)
}

fn values(records: Vec<Record>) -> BTreeMap<String, Option<String>> {
    records.into_iter().map(|record| (record.key.unwrap_or_default(), record.value)).collect()
}

fn record(key: &str, value: &str) -> Result<Record> {
    let timestamp_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?;
    Ok(Record { timestamp_ms, key: Some(key.into()), value: Some(value.into()), headers: Vec::new() })
}

fn producer(bootstrap: &str, transactional_id: Option<&str>) -> Result<BaseProducer> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true");
    if let Some(id) = transactional_id {
        config.set("transactional.id", id);
    }
    Ok(config.create()?)
}

fn write(producer: &BaseProducer, topic: &str, partition: i32, records: &[Record]) -> Result<()> {
    for record in records {
        let add = |all: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            all.insert(Header { key, value: value.as_ref() })
        };
        let headers = record.headers.iter().fold(OwnedHeaders::new(), add);
        let mut sent = BaseRecord::<str, str>::to(topic)
            .partition(partition)
            .timestamp(record.timestamp_ms)
            .headers(headers);
        (sent.key, sent.payload) = (record.key.as_deref(), record.value.as_deref());
        producer.send(sent).map_err(|(error, _)| error)?;
    }
    // A flush polls only every 100 ms.
    let is_sent = || {
        producer.poll(Duration::ZERO);
        (producer.in_flight_count() == 0).then_some(())
    };
    poll_until(LIMIT, Duration::from_micros(200), is_sent).with_context(|| format!("write to {topic}"))
}

/// Reads without isolation, so that an aborted record would show.
fn read(bootstrap: &str, topic: &str, partition: i32) -> Result<Vec<Record>> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "judge").set("enable.auto.commit", "false");
    config
        .set("enable.partition.eof", "true")
        .set("isolation.level", "read_uncommitted")
        .set("check.crcs", "true");
    let (consumer, mut assignment): (BaseConsumer, _) = (config.create()?, TopicPartitionList::new());
    assignment.add_partition_offset(topic, partition, Offset::Beginning)?;
    consumer.assign(&assignment)?;
    let (mut records, began) = (Vec::new(), Instant::now());
    loop {
        ensure!(began.elapsed() < LIMIT, "{topic} was not read to its end");
        let message = match consumer.poll(POLL) {
            None => continue,
            Some(Err(KafkaError::PartitionEOF(_))) => return Ok(records),
            Some(message) => message?,
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
        records.push(Record {
            timestamp_ms: message.timestamp().to_millis().context("no timestamp")?,
            key: message.key().map(text),
            value: message.payload().map(text),
            headers: headers
                .map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)))
                .collect(),
        });
    }
}

fn end_of(bootstrap: &str) -> Result<i64> {
    mirrored(&mut RawReader::new(bootstrap)?, "orders")
}

fn wait_for_end(bootstrap: &str, end: i64) -> Result<()> {
    let mut reader = RawReader::new(bootstrap)?;
    let has_grown = || mirrored(&mut reader, "orders").ok().filter(|found| *found >= end);
    poll_until(LIMIT, POLL, has_grown)
        .map(drop)
        .with_context(|| format!("orders has not reached offset {end}"))
}
