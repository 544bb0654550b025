//! Tests the replay of exported records into the embedded cluster `west`.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use broker::{Acl, Caller, Fault, Marker};
use kafka::record::records::Records;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use serde_json::{Value, json};
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::sleep;

use super::clusters::{TestCluster, read_grant};
use super::{MIRRORS, Reply, TestNode};

const TOPIC: &str = "orders";
const REPLAY: &str = "/lockstep/v1/clusters/west/records:replay";
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const TRANSACTION: BatchIdentity = BatchIdentity { producer_id: 7, producer_epoch: 0, base_sequence: 0 };

async fn start(configs: &[(&str, &str)]) -> TestNode {
    let node = TestNode::with_link().await;
    node.west().add_empty_topic(TOPIC);
    for (key, value) in configs {
        node.west().with(|state| state.configure_topic(TOPIC, key, value)).expect("a valid config");
    }
    node
}

/// Splits a record that is written as `KEY=VALUE@TIMESTAMP`.
fn fields(record: &str) -> (&str, &str, i64) {
    let (key, rest) = record.split_once('=').expect("a key");
    let (value, timestamp_ms) = rest.split_once('@').expect("a timestamp");
    (key, value, timestamp_ms.parse().expect("a number"))
}

fn export(records: &str) -> Value {
    let line = |(offset, (key, value, timestamp_ms)): (i64, (&str, &str, i64))| {
        json!({
            "topic": TOPIC, "partition": 1, "offset": offset, "timestamp_ms": timestamp_ms, "key": STANDARD.encode(key),
            "value": STANDARD.encode(value), "headers": [], "transactional": false,
        })
    };
    json!({"records": Vec::from_iter((100..).zip(records.split(' ').map(fields)).map(line))})
}

fn write(cluster: &TestCluster, record: &str) {
    write_as(cluster, record, 0, BatchIdentity::NONE);
}

fn write_as(cluster: &TestCluster, record: &str, attributes: i16, identity: BatchIdentity) {
    let (key, value, timestamp_ms) = fields(record);
    let record = Record { key: Some(key.into()), ..Record::new(timestamp_ms, value) };
    let batch = batch::write_with(attributes, &[record], identity);
    cluster.with(|state| {
        let (rules, now_ms) = (state.topic(TOPIC).expect("a topic").configs.rules(), state.now_ms());
        let log = &mut state.partition_mut(TOPIC, 1).expect("a partition").log;
        log.append(&batch, &rules, 0, now_ms).expect("appended");
    });
}

fn end_transaction(cluster: &TestCluster, commit: bool) {
    let marker =
        Marker { producer_id: TRANSACTION.producer_id, producer_epoch: 0, commit, coordinator_epoch: 0 };
    cluster.with(|state| {
        let (rules, now_ms) = (state.topic(TOPIC).expect("a topic").configs.rules(), state.now_ms());
        let log = &mut state.partition_mut(TOPIC, 1).expect("a partition").log;
        let end = log.end();
        log.append_marker(marker, &rules, 0, now_ms, end).expect("appended");
    });
}

fn log(node: &TestNode) -> String {
    let stored: Vec<_> = node.west().with(|state| {
        state.topic(TOPIC).expect("a topic").partitions[1]
            .log
            .batches()
            .map(|batch| batch.bytes.clone())
            .collect()
    });
    let mut found = Vec::new();
    for batch in stored.iter().flat_map(kafka::record::batch::all).filter(|batch| batch.header.has_data()) {
        for record in Records::new(&batch.header, &batch.payload()).expect("a batch").flatten() {
            let [key, value] =
                [record.key, record.value].map(|bytes| String::from_utf8_lossy(bytes.unwrap_or_default()));
            found.push(format!("{key}={value}@{}", record.timestamp_ms));
        }
    }
    found.join(" ")
}

/// Returns the counts that are not 0.
fn counts(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{reply:?}");
    let all = reply.body["counts"].as_object().expect("counts").clone();
    Value::Object(all.into_iter().filter(|(_, count)| *count != 0).collect())
}

/// Calls `fault` with the number of each Produce request, from 1 on.
fn on_produce(
    node: &TestNode,
    mut fault: impl FnMut(&TestCluster, u32) -> Fault<ProduceResponse> + Send + 'static,
) {
    let (west, mut number) = (node.west().clone(), 0);
    node.west().interceptors().add(move |_: &Caller, _: &ProduceRequest| {
        number += 1;
        fault(&west, number)
    });
}

#[tokio::test(start_paused = true)]
async fn a_replay_appends_what_is_missing_once_and_its_dry_run_nothing() {
    let node = start(&[]).await;
    ["x=0@1", "a=1@5", "x=0@50"].into_iter().for_each(|record| write(node.west(), record));
    let mut body = export("a=1@5 b=2@7 b=2@7 c=3@6 d=4@8 e=5@-1");
    body["records"][4]["transaction"] = "ABORTED".into();
    let expected = json!({"appended": 4, "present": 1, "aborted": 1});
    assert_eq!(counts(&node.post(&format!("{REPLAY}?validate_only=true"), body.clone()).await), expected);
    assert_eq!(log(&node), "x=0@1 a=1@5 x=0@50");
    assert_eq!(counts(&node.post(REPLAY, body.clone()).await), expected);
    assert_eq!(counts(&node.post(REPLAY, body).await), json!({"present": 5, "aborted": 1}));
    assert_eq!(log(&node), "x=0@1 a=1@5 x=0@50 b=2@7 b=2@7 c=3@6 e=5@-1");
}

#[tokio::test(start_paused = true)]
async fn a_lost_or_late_request_doubles_nothing() {
    type Lose = fn() -> Fault<ProduceResponse>;
    let faults: [Lose; 3] =
        [|| Fault::Drop, || Fault::ApplyThenDrop, || Fault::drop_then_apply(Duration::from_secs(3))];
    for (lose, lost) in faults.into_iter().flat_map(|lose| [1, 2].map(|lost| (lose, lost))) {
        // Each batch has room for one record.
        let node = start(&[("max.message.bytes", "90")]).await;
        // The late request arrives between the next comparison and the request that follows from it.
        on_produce(&node, move |_, number| match number {
            _ if number == lost => lose(),
            _ if number == lost + 1 => Fault::Delay(Duration::from_secs(5)),
            _ => Fault::Pass,
        });
        assert_eq!(counts(&node.post(REPLAY, export("a=1@5 a=1@5 b=2@6")).await), json!({"appended": 3}));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(log(&node), "a=1@5 a=1@5 b=2@6");
    }
}

#[tokio::test(start_paused = true)]
async fn two_replays_at_once_double_nothing() {
    let node = start(&[]).await;
    on_produce(&node, |_, _| Fault::Delay(Duration::from_secs(1)));
    let replies = tokio::join!(
        node.post(REPLAY, export("a=1@5 b=2@6")),
        node.post(REPLAY, export("a=1@5 b=2@6 c=3@7"))
    );
    assert_eq!((replies.0.status, replies.1.status), (200, 200), "{replies:?}");
    assert_eq!(log(&node), "a=1@5 b=2@6 c=3@7");
}

#[tokio::test(start_paused = true)]
async fn a_compacted_key_keeps_its_newer_value() {
    let node = start(&[COMPACT]).await;
    ["old=0@1", "new=0@50"].into_iter().for_each(|record| write(node.west(), record));
    let mut body = export("old=1@5 new=1@5 only=1@6 =1@7");
    body["records"][3]["key"] = Value::Null;
    assert_eq!(counts(&node.post(REPLAY, body).await), json!({"appended": 2, "superseded": 1, "keyless": 1}));
    assert_eq!(log(&node), "old=0@1 new=0@50 old=1@5 only=1@6");
}

#[tokio::test(start_paused = true)]
async fn a_value_that_a_client_writes_during_the_append_is_restored() {
    let node = start(&[COMPACT]).await;
    on_produce(&node, |west, number| {
        // The second write races with the restoration of the first.
        if number <= 2 {
            write(west, &format!("a=live{number}@50"));
        }
        Fault::Pass
    });
    let reply = node.post(REPLAY, export("a=1@5 b=1@5")).await;
    assert_eq!(counts(&reply), json!({"appended": 2, "restored_keys": 1}));
    assert_eq!(log(&node), "a=live1@50 a=1@5 b=1@5 a=live2@50 a=live1@50 a=live2@50");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_replay_restores_what_a_failed_one_has_buried() {
    let node = start(&[COMPACT]).await;
    let (west, mut number) = (node.west().clone(), 0);
    let outage = node.west().interceptors().add(move |_: &Caller, _: &ProduceRequest| {
        number += 1;
        if number > 1 {
            return Fault::Drop;
        }
        write(&west, "a=live@50");
        Fault::Pass
    });
    assert_eq!(node.post(REPLAY, export("a=1@5")).await.status, 503);
    assert_eq!(log(&node), "a=live@50 a=1@5");
    node.west().interceptors().remove(outage);
    assert_eq!(counts(&node.post(REPLAY, export("a=1@5")).await), json!({"present": 1, "restored_keys": 1}));
    assert_eq!(log(&node), "a=live@50 a=1@5 a=live@50");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_disconnects_does_not_cancel_the_check() {
    let node = start(&[COMPACT]).await;
    on_produce(&node, |west, number| {
        if number == 1 {
            write(west, "a=live@50");
        }
        Fault::Delay(Duration::from_secs(2))
    });
    tokio::time::timeout(Duration::from_secs(1), node.post(REPLAY, export("a=1@5")))
        .await
        .expect_err("too slow");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(log(&node), "a=live@50 a=1@5 a=live@50");
}

#[tokio::test(start_paused = true)]
async fn the_outcome_of_an_open_transaction_decides_about_its_key() {
    for (commit, expected) in [(true, json!({"superseded": 1})), (false, json!({"appended": 1}))] {
        let node = start(&[COMPACT]).await;
        write_as(node.west(), "a=live@50", batch::TRANSACTIONAL, TRANSACTION);
        let end = async {
            sleep(Duration::from_secs(5)).await;
            end_transaction(node.west(), commit);
        };
        assert_eq!(counts(&tokio::join!(node.post(REPLAY, export("a=1@5")), end).0), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_delays_no_topic_without_compaction() {
    let node = start(&[]).await;
    write_as(node.west(), "x=0@50", batch::TRANSACTIONAL, TRANSACTION);
    assert_eq!(counts(&node.post(REPLAY, export("a=1@5")).await), json!({"appended": 1}));
    assert_eq!(counts(&node.post(REPLAY, export("a=1@5")).await), json!({"present": 1}));
}

#[tokio::test(start_paused = true)]
async fn a_request_continues_where_the_digests_end() {
    let node = start(&[COMPACT]).await;
    ["x=0@1", "a=1@5"].into_iter().for_each(|record| write(node.west(), record));
    let range = json!({"topic": TOPIC, "partition": 1, "timestamp_min_ms": 5, "timestamp_max_ms": 6});
    let page = node.post("/lockstep/v1/clusters/west/records:digest", range).await.body;
    assert_eq!((&page["digests"][0]["offset"], &page["next_offset"]), (&json!(1), &json!(2)), "{page}");
    write(node.west(), "c=live@50");
    let mut body = export("a=1@5 b=1@6");
    body["compared_until"] = 2.into();
    let reply = node.post(REPLAY, body).await;
    assert_eq!(log(&node), "x=0@1 a=1@5 c=live@50 a=1@5 b=1@6", "offset 1 was not compared again");
    let others =
        Vec::from_iter(reply.body["others"].as_array().expect("a list").iter().map(|other| &other["offset"]));
    assert_eq!((others, &reply.body["compared_until"]), (vec![&json!(2)], &json!(5)));
}

#[tokio::test(start_paused = true)]
async fn a_mirror_takes_a_replay_only_after_its_stop() {
    let node = TestNode::mirroring().await;
    let (before, names) = (log(&node), json!({"mirror_topic_names": [TOPIC]}));
    for action in ["resume", "pause"] {
        node.post(&format!("{MIRRORS}:{action}"), names.clone()).await;
        let refused = node.post(REPLAY, export("a=1@5")).await;
        assert!(
            matches!(refused.error(), (409, _, why) if why.contains("is a mirror of link 'east-west'")),
            "{refused:?}"
        );
    }
    assert_eq!(log(&node), before);
    node.post(&format!("{MIRRORS}:failover"), names).await;
    node.wait_for(&format!("{MIRRORS}/{TOPIC}"), |mirror| mirror["mirror_status"] == "STOPPED").await;
    assert_eq!(counts(&node.post(REPLAY, export("a=1@5")).await), json!({"appended": 1}));
}

#[tokio::test(start_paused = true)]
async fn what_the_brokers_would_refuse_is_refused_before_the_first_write() {
    let large = format!("a=1@5 b={}@6", "v".repeat(100));
    for (config, named) in [
        (("message.timestamp.type", "LogAppendTime"), "message.timestamp.type=CreateTime"),
        (("message.timestamp.before.max.ms", "1000"), "message.timestamp.before.max.ms"),
        (("max.message.bytes", "100"), "max.message.bytes"),
    ] {
        let node = start(&[config]).await;
        let refused = node.post(REPLAY, export(&large)).await;
        assert!(matches!(refused.error(), (409, _, why) if why.contains(named)), "{refused:?}");
        assert_eq!(log(&node), "");
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_request_names_its_fault() {
    let node = start(&[]).await;
    for (records, field, value, named) in [
        (1..2, "value", json!("plain text"), "records[1]: value: must be in base64"),
        (1..2, "offset", json!(100), "records[1]: its offset"),
        (1..2, "partition", json!(0), "records[1]: belongs to another partition"),
        (0..2, "partition", json!(5), "raise its partitions to 6"),
        (0..2, "topic", json!("absent"), "the topic does not exist"),
        (0..2, "topic", json!("__consumer_offsets"), "is internal"),
    ] {
        let mut body = export("a=1@5 b=1@6");
        records.for_each(|index: usize| body["records"][index][field] = value.clone());
        let refused = node.post(REPLAY, body).await;
        assert!(refused.error().2.contains(named), "{refused:?}");
    }
    assert_eq!(log(&node), "");
}

#[tokio::test(start_paused = true)]
async fn the_documented_grants_suffice_and_a_dry_run_misses_none() {
    const READ: i8 = 3;
    const WRITE: i8 = 4;
    const DESCRIBE_CONFIGS: i8 = 10;
    for lacking in [Some(READ), Some(WRITE), Some(DESCRIBE_CONFIGS), None] {
        let node = start(&[]).await;
        node.west().with(|state| {
            state.principals.insert("lockstep".into(), "User:link".into());
            let granted =
                [READ, WRITE, DESCRIBE_CONFIGS].into_iter().filter(|operation| Some(*operation) != lacking);
            state.acls =
                Some(granted.map(|operation| Acl { operation, ..read_grant("User:link") }).collect());
        });
        let reply =
            node.post(&format!("{REPLAY}?validate_only={}", lacking.is_some()), export("a=1@5")).await;
        match lacking {
            Some(_) => assert!(reply.error().2.contains("grant Lockstep's principal"), "{reply:?}"),
            None => assert_eq!(counts(&reply), json!({"appended": 1})),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_event_of_a_replay_names_the_key() {
    let keyed = super::auth::KeyedNode::new(start(&[]).await);
    keyed.call("admin", &format!("POST {REPLAY}"), export("a=1@5")).await;
    let events = keyed.call("viewer", "GET /lockstep/v1/events", Value::Null).await.body;
    assert_eq!([&events["data"][0]["kind"], &events["data"][0]["key"]], ["RECORDS_REPLAYED", "admin"]);
}
