//! Tests what the standby does after a mistake at the source, on the real actors and embedded brokers.

mod delay;
mod histories;
mod rescue;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use actors::supervisor::engine::Engine;
use broker::Acl;
use data_path::support::clock::{Clocks, Uptime};
use kafka::api::acls::{Operation, ResourceType};
use kafka::record::records::Records;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::clusters::{PARTITIONS, RECORDS, TestCluster, read_grant};
use super::{LINKS, MIRRORS, Reply, TestNode};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
/// The group has read this many of each partition's records.
const READ: i64 = 3;
const RESCUE: &str = "/lockstep/v1/clusters/west/links/east-west/rescue";
/// The delay of the tests that wait for its end.
const DELAY: Duration = Duration::from_secs(100);
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    ShortRetention,
    Compaction,
    DeleteRecords,
    Deletion,
    Recreation,
}

const MISTAKES: [Mistake; 5] = [
    Mistake::ShortRetention,
    Mistake::Compaction,
    Mistake::DeleteRecords,
    Mistake::Deletion,
    Mistake::Recreation,
];

/// A link that selects every topic and otherwise has the defaults.
struct Standby {
    node: TestNode,
    engine: (Engine, JoinHandle<()>),
}

impl std::ops::Deref for Standby {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.node
    }
}

fn run(engine: Engine) -> (Engine, JoinHandle<()>) {
    let member = engine.member().clone();
    (engine, tokio::spawn(async move { member.run().await }))
}

pub(super) fn enforce_acls(cluster: &TestCluster) {
    let all = |kind: &ResourceType| Acl {
        resource_type: kind.code(),
        resource_name: "*".into(),
        operation: Operation::All.code(),
        ..read_grant("User:ANONYMOUS")
    };
    let write =
        Acl { resource_name: TOPIC.into(), operation: Operation::Write.code(), ..read_grant("User:shop") };
    cluster.with(|state| {
        state.acls = Some(ResourceType::EVERY.iter().map(all).chain([write]).collect());
        state.principals.insert("lockstep".into(), "User:ANONYMOUS".into());
    });
}

/// Applies the topic's retention first, as a broker may at any time.
fn log(cluster: &TestCluster, partition: i32) -> Option<Range<i64>> {
    cluster.with(|state| {
        let (retention, now_ms) = (state.topic(TOPIC)?.configs.retention()?, state.now_ms());
        let log = &mut state.partition_mut(TOPIC, partition)?.log;
        log.retain(retention, now_ms, log.end())
    });
    cluster.with(|state| state.partition(TOPIC, partition).map(|found| found.log.start()..found.log.end()))
}

/// Returns the offset and the bytes of each record of the topic.
fn records(cluster: &TestCluster) -> Vec<(i32, i64, Vec<u8>)> {
    let mut found = Vec::new();
    for partition in 0..PARTITIONS {
        let Some(start) = log(cluster, partition).map(|log| log.start) else { continue };
        let stored: Vec<_> = cluster.with(|state| {
            state
                .partition(TOPIC, partition)
                .expect("a partition")
                .log
                .batches()
                .map(|batch| batch.bytes.clone())
                .collect()
        });
        for batch in stored.iter().flat_map(kafka::record::batch::all).filter(|batch| batch.header.has_data())
        {
            for record in Records::new(&batch.header, &batch.payload()).expect("a batch").flatten() {
                found.extend(
                    (record.offset >= start)
                        .then(|| (partition, record.offset, record.value.unwrap_or_default().to_vec())),
                );
            }
        }
    }
    found
}

fn config(cluster: &TestCluster, key: &str) -> String {
    cluster.with(|state| state.topic(TOPIC).expect("a topic").configs.get(key).to_owned())
}

fn configure(cluster: &TestCluster, key: &str, value: &str) {
    cluster.with(|state| state.configure_topic(TOPIC, key, value)).expect("a valid config");
}

fn positions(cluster: &TestCluster) -> Vec<Option<i64>> {
    (0..PARTITIONS).map(|partition| cluster.committed(GROUP, TOPIC, partition)).collect()
}

fn commit(cluster: &TestCluster, offset: i64) {
    (0..PARTITIONS).for_each(|partition| cluster.commit(GROUP, TOPIC, partition, offset));
}

fn denies(cluster: &TestCluster) -> Vec<Acl> {
    let is_deny = |acl: &&Acl| {
        acl.permission == kafka::api::acls::Permission::Deny.code() && acl.resource_name == TOPIC
    };
    cluster.with(|state| state.acls.iter().flatten().filter(is_deny).cloned().collect())
}

impl Standby {
    async fn start(has_acls: bool) -> Self {
        let node = TestNode::with_link().await;
        if has_acls {
            [node.east(), node.west()].into_iter().for_each(enforce_acls);
        } else {
            node.leave_mirrors_open().await;
        }
        node.east().add_topic(TOPIC);
        commit(node.east(), READ);
        let every_topic =
            json!({"topicFilters": [{"name": "*", "patternType": "LITERAL", "filterType": "INCLUDE"}]});
        node.set_config("auto.create.mirror.topics.filters", &every_topic.to_string()).await;
        node.set_config("auto.create.mirror.topics.enable", "true").await;
        let standby = Self { engine: run(node.start_engine().await), node };
        standby.protected().await;
        sleep(NOTICED_WITHIN).await;
        assert_eq!(positions(standby.west()), [Some(READ); 2]);
        standby
    }

    async fn with_short_delay() -> Self {
        let standby = Self::start(true).await;
        standby.set_config("deletion.delay.ms", &DELAY.as_millis().to_string()).await;
        standby
    }

    /// Ends every actor without waiting for its requests, and starts new ones. The status of the API stays behind.
    async fn crash(&mut self) {
        self.engine.1.abort();
        self.engine.0.stop(Duration::ZERO).await;
        let began = Instant::now();
        let clocks = Clocks { wall: self.api.clock.clone(), uptime: Uptime::new(move || began.elapsed()) };
        let engine = Engine::start(
            self.api.consensus.clone(),
            clocks,
            Arc::new(self.clusters.uncounted()),
            Arc::new(peers::NoPeers),
            Default::default(),
        );
        self.engine = run(engine.await.expect("the actors start"));
    }

    async fn protected(&self) -> Value {
        let is_protected = |link: &Value| {
            link["protection"]["level"] == "PROTECTED" && link["protection"]["loss"]["offsets"] == 0
        };
        self.wait_for(&format!("{MIRRORS}/{TOPIC}"), is_protected).await;
        self.wait_for(&format!("{LINKS}/east-west"), is_protected).await
    }

    /// Makes the mistake. A group whose records are gone then resets itself to the end, as consumers do by default.
    async fn make(&self, mistake: Mistake) {
        let east = self.east();
        match mistake {
            Mistake::ShortRetention => configure(east, "retention.ms", "60000"),
            Mistake::Compaction => configure(east, "cleanup.policy", "compact"),
            Mistake::DeleteRecords => (0..PARTITIONS)
                .for_each(|partition| east.trim(TOPIC, partition, log(east, partition).expect("a log").end)),
            Mistake::Deletion | Mistake::Recreation => drop(east.with(|state| state.delete_topic(TOPIC))),
        }
        if mistake == Mistake::Recreation {
            east.add_empty_topic(TOPIC);
            east.write_value_until(TOPIC, 0, "new", 2);
        }
        if matches!(mistake, Mistake::ShortRetention | Mistake::DeleteRecords) {
            for partition in 0..PARTITIONS {
                let log = log(east, partition).expect("a log");
                assert!(log.start >= RECORDS, "the source has deleted its records");
                east.commit(GROUP, TOPIC, partition, log.end);
            }
        }
    }

    fn put_configs_back(&self) {
        if self.east().topic_id(TOPIC).is_some() {
            configure(self.east(), "retention.ms", "-1");
            configure(self.east(), "cleanup.policy", "delete");
        }
    }

    async fn plan(&self, body: Value) -> Value {
        let reply = self.post(&format!("{RESCUE}?validate_only=true"), body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.body
    }

    async fn begin(&self, body: Value) -> Reply {
        let reply = self.post(RESCUE, body).await;
        assert_eq!((reply.status, &reply.body["state"]), (200, &json!("RUNNING")), "{reply:?}");
        reply
    }

    async fn ended(&self) -> Value {
        self.wait_for(RESCUE, |rescue| rescue["state"] != "RUNNING").await
    }

    async fn rescue(&self, body: Value) {
        self.begin(body).await;
        let ended = self.ended().await;
        assert_eq!(ended["state"], "DONE", "{ended:#}");
    }

    /// Returns the messages of the events of this kind.
    async fn events(&self, kind: &str) -> Vec<String> {
        let events = self.get("/lockstep/v1/events").await.body;
        let of_kind = events["data"].as_array().expect("events").iter().filter(|event| event["kind"] == kind);
        of_kind.map(|event| event["cause_message"].as_str().unwrap_or_default().to_owned()).collect()
    }

    async fn protection(&self) -> String {
        self.get(&format!("{LINKS}/east-west")).await.body["protection"].to_string()
    }
}
