//! An application with its own principal. It remembers what it has done, and judges a cluster by that alone.

use std::collections::BTreeMap;

use broker::{Acl, TopicConfigs};
use kafka::api::acls::{Operation, PatternType, ResourceType};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::RecordBatchDecoder;
use test_client::Connection;
use test_client::batch::{self, BatchIdentity, Record};

use super::lack::{allow, with_acls};
use crate::api::tests::clusters::TestCluster;

pub const CLIENT_ID: &str = "shop";
pub const PRINCIPAL: &str = "User:shop";
/// This topic diverges at each failover, so it is restored.
pub const ORDERS: &str = "app-orders";
pub const STOCK: &str = "app-stock";
const GROUP: &str = "app-billing";
const RETENTION: &str = "retention.ms";
/// Lockstep holds this config while it mirrors, and restores it at a stop.
const HELD: (&str, &str) = ("message.timestamp.type", "LogAppendTime");
/// This is above Kafka's default, so a mirror without it would lose records.
const MONTH_MS: u64 = 30 * 86_400_000;

type Log = Vec<(i64, Vec<u8>)>;

#[derive(Clone, Default)]
pub struct Application {
    logs: BTreeMap<(&'static str, i32), Log>,
    committed: i64,
    retention_ms: u64,
    readers: Vec<Acl>,
    writes: u64,
}

impl Application {
    pub async fn create_topic(&mut self, cluster: &TestCluster, topic: &'static str) {
        let mut configs = TopicConfigs::default();
        configs.set(RETENTION, &MONTH_MS.to_string()).expect("valid");
        configs.set(HELD.0, HELD.1).expect("valid");
        cluster.with(|state| state.create_topic(topic, 1, 1, configs));
        with_acls(cluster, |acls| {
            acls.extend([Operation::Read, Operation::Write].map(|it| grant(PRINCIPAL, it, topic)))
        });
        self.write(cluster, topic, 0).await.expect("written");
    }

    pub async fn add_partition(&mut self, cluster: &TestCluster) {
        cluster.with(|state| state.grow_topic(STOCK, 1));
        self.write(cluster, STOCK, 1).await.expect("written");
    }

    /// Writes to each partition, commits, changes a config, and admits another reader.
    pub async fn work(&mut self, cluster: &TestCluster) {
        self.write_everywhere(cluster).await.expect("written");
        self.committed = self.logs[&(ORDERS, 0)].last().expect("a record").0;
        cluster.commit(GROUP, ORDERS, 0, self.committed);
        self.retention_ms = MONTH_MS + self.writes;
        cluster
            .with(|state| state.configure_topic(ORDERS, RETENTION, &self.retention_ms.to_string()))
            .expect("valid");
        let reader = grant(&format!("User:reader-{}", self.writes), Operation::Read, ORDERS);
        with_acls(cluster, |acls| acls.insert(reader.clone()));
        self.readers.push(reader);
    }

    /// Writes and commits something that the next operation must discard.
    pub async fn stray(&mut self, cluster: &TestCluster) {
        let offset = produce(cluster, ORDERS, 0, b"stray").await.expect("written");
        cluster.commit(GROUP, ORDERS, 0, offset + 1);
    }

    pub async fn write_everywhere(&mut self, cluster: &TestCluster) -> Result<(), String> {
        for (topic, partition) in Vec::from_iter(self.logs.keys().copied()) {
            self.write(cluster, topic, partition).await?;
        }
        Ok(())
    }

    async fn write(
        &mut self,
        cluster: &TestCluster,
        topic: &'static str,
        partition: i32,
    ) -> Result<(), String> {
        self.writes += 1;
        let value = self.writes.to_string().into_bytes();
        let offset = produce(cluster, topic, partition, &value).await?;
        self.logs.entry((topic, partition)).or_default().push((offset, value));
        Ok(())
    }

    /// Checks that a consumer finds everything in the cluster.
    pub async fn judge_copy(&self, cluster: &TestCluster) -> Result<(), String> {
        for (&(topic, partition), written) in &self.logs {
            same(topic, &fetch(cluster, topic, partition).await?, written)?;
        }
        same("the offset", cluster.committed(GROUP, ORDERS, 0), Some(self.committed))?;
        same(RETENTION, config(cluster, RETENTION), Some(self.retention_ms.to_string()))?;
        let missing = with_acls(cluster, |acls| self.readers.iter().find(|acl| !acls.contains(acl)));
        same("a missing reader", missing, None)
    }

    /// Also checks that the topics have their own configs again.
    pub async fn judge_stopped(&self, cluster: &TestCluster) -> Result<(), String> {
        self.judge_copy(cluster).await?;
        same(HELD.0, config(cluster, HELD.0).as_deref(), Some(HELD.1))
    }

    pub async fn is_shut_out(&self, cluster: &TestCluster) -> bool {
        produce(cluster, ORDERS, 0, b"forgotten").await.is_err()
    }
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{what} is {found:?} instead of {expected:?}")) }
}

fn grant(principal: &str, operation: Operation, topic: &str) -> Acl {
    allow(principal, operation, ResourceType::Topic, PatternType::Literal, topic)
}

fn config(cluster: &TestCluster, key: &str) -> Option<String> {
    cluster.with(|state| Some(state.topic(ORDERS)?.configs.get(key).to_owned()))
}

async fn produce(
    cluster: &TestCluster,
    topic: &'static str,
    partition: i32,
    value: &[u8],
) -> Result<i64, String> {
    let record = Record::new(cluster.with(|state| state.now_ms()), value);
    let records = batch::write(&[record], BatchIdentity::NONE);
    let data = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_static_str(topic)))
        .with_partition_data(vec![
            PartitionProduceData::default().with_index(partition).with_records(Some(records)),
        ]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(1_000).with_topic_data(vec![data]);
    let response = Connection::new(cluster.connect(), CLIENT_ID).call(8, &request).await.expect("a response");
    let result = &response.responses[0].partition_responses[0];
    same(&format!("the error of a write to {topic}"), result.error_code, 0)?;
    Ok(result.base_offset)
}

async fn fetch(cluster: &TestCluster, topic: &'static str, partition: i32) -> Result<Log, String> {
    let wanted =
        FetchTopic::default().with_topic(TopicName(StrBytes::from_static_str(topic))).with_partitions(vec![
            FetchPartition::default().with_partition(partition).with_partition_max_bytes(1 << 20),
        ]);
    let request = FetchRequest::default().with_topics(vec![wanted]);
    let response =
        Connection::new(cluster.connect(), CLIENT_ID).call(11, &request).await.expect("a response");
    let result = &response.responses[0].partitions[0];
    same(&format!("the error of a read of {topic}"), result.error_code, 0)?;
    let batches =
        RecordBatchDecoder::decode_all(&mut result.records.clone().unwrap_or_default()).expect("batches");
    let records = batches.into_iter().flat_map(|batch| batch.records).filter(|record| !record.control);
    Ok(records.map(|record| (record.offset, record.value.unwrap_or_default().to_vec())).collect())
}
