//! One cluster of the benchmark, and the bulk requests that fill and check it. Requests for partitions and groups go
//! to every broker, and only the responses of leaders and coordinators count.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use harness::kafka::cluster::{KafkaCluster, KafkaConfig};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{self as m, BrokerId, GroupId, TopicName};
use kafka_protocol::protocol::Request;
use test_client::BlockingConnection;
use test_client::batch::{self, BatchIdentity, Record};

use super::wait_until;
use crate::client::text;
use crate::clusters::BROKER_JVM;
use crate::scale::cluster::ClusterProcess;

const TIMEOUT_MS: i32 = 120_000;
const TOPICS_PER_REQUEST: usize = 500;
const TOPICS_PER_GROUP: usize = 100;
const LATEST: i64 = -1;
/// The codes of an ACL.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;
const WRITE: i8 = 4;

pub enum RegionCluster {
    Kafka(Box<KafkaCluster>),
    Embedded(ClusterProcess),
}

impl RegionCluster {
    pub fn start_kafka(name: &str, version: &str, directory: &Path) -> Result<Self> {
        let config = KafkaConfig::single(name, directory)
            .version(version)
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", "User:ANONYMOUS");
        Ok(Self::Kafka(Box::new(KafkaCluster::start_tuned(
            config,
            &[],
            BROKER_JVM.map(str::to_owned).into(),
        )?)))
    }

    pub fn bootstrap(&self) -> String {
        match self {
            Self::Kafka(cluster) => cluster.bootstrap(),
            Self::Embedded(cluster) => cluster.bootstrap.clone(),
        }
    }

    pub fn pid(&self) -> Result<u32> {
        match self {
            Self::Kafka(cluster) => {
                Ok(cluster.running_brokers().first().context("the broker has ended")?.pid)
            }
            Self::Embedded(cluster) => Ok(cluster.pid()),
        }
    }

    pub fn has_authorizer(&self) -> bool {
        matches!(self, Self::Kafka(_))
    }

    fn call<R: Request>(&self, version: i16, request: &R) -> Result<R::Response> {
        call_at(self.bootstrap().split(',').next().unwrap_or_default(), version, request)
    }

    fn call_each<R: Request>(&self, version: i16, request: &R) -> Result<Vec<R::Response>> {
        self.bootstrap().split(',').map(|address| call_at(address, version, request)).collect()
    }

    /// Creates topics of one partition, and waits until their leaders serve them.
    pub fn create_topics(&self, topics: &[String]) -> Result<()> {
        let topic = CreatableTopic::default().with_num_partitions(1).with_replication_factor(1);
        for some in topics.chunks(TOPICS_PER_REQUEST) {
            let topics = names(some).map(|name| topic.clone().with_name(name)).collect();
            for result in self
                .call(4, &m::CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(TIMEOUT_MS))?
                .topics
            {
                ensure!(result.error_code == 0, "create a topic: {result:?}");
            }
        }
        self.wait_for_log_ends(topics, 0)
    }

    pub fn wait_for_log_ends(&self, topics: &[String], end: i64) -> Result<()> {
        let topic = ListOffsetsTopic::default()
            .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(LATEST)]);
        topics.chunks(TOPICS_PER_REQUEST).try_for_each(|some| {
            let topics = names(some).map(|name| topic.clone().with_name(name)).collect();
            let request = m::ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics);
            wait_until(&format!("every log ends at offset {end}"), || {
                let found = self
                    .call_each(2, &request)?
                    .into_iter()
                    .flat_map(|response| response.topics)
                    .flat_map(|topic| topic.partitions);
                Ok(found.filter(|found| (found.error_code, found.offset) == (0, end)).count() == some.len())
            })
        })
    }

    /// Gives each topic a record, a committed offset and, with an authorizer, an ACL that allows writes.
    pub fn fill(&self, topics: &[String]) -> Result<()> {
        let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
        let records = batch::write(&[Record::new(now_ms, "value")], BatchIdentity::NONE);
        let data = TopicProduceData::default()
            .with_partition_data(vec![PartitionProduceData::default().with_records(Some(records))]);
        let acl = AclCreation::default()
            .with_resource_type(TOPIC)
            .with_resource_pattern_type(LITERAL)
            .with_principal(text("User:app"))
            .with_host(text("*"))
            .with_operation(WRITE)
            .with_permission_type(ALLOW);
        for (number, some) in topics.chunks(TOPICS_PER_GROUP).enumerate() {
            let data = names(some).map(|name| data.clone().with_name(name)).collect();
            self.call_each(
                7,
                &m::ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS).with_topic_data(data),
            )?;
            self.commit(&format!("group-{number}"), some)?;
            if self.has_authorizer() {
                let acls = names(some).map(|name| acl.clone().with_resource_name(name.0)).collect();
                self.call(1, &m::CreateAclsRequest::default().with_creations(acls))?;
            }
        }
        self.wait_for_log_ends(topics, 1)
    }

    fn commit(&self, group: &str, topics: &[String]) -> Result<()> {
        let topic = OffsetCommitRequestTopic::default()
            .with_partitions(vec![OffsetCommitRequestPartition::default().with_committed_offset(1)]);
        let topics = names(topics).map(|name| topic.clone().with_name(name)).collect();
        let request =
            m::OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(topics);
        wait_until("a coordinator accepts the offsets", || {
            // The lookup makes Kafka create its offsets topic.
            self.call(2, &m::FindCoordinatorRequest::default().with_key(text(group)))?;
            Ok(self.call_each(7, &request)?.iter().any(|response| {
                response
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .all(|result| result.error_code == 0)
            }))
        })
    }

    /// Returns the number of topics with an ACL that allows writes.
    pub fn writable_topics(&self) -> Result<usize> {
        let request = m::DescribeAclsRequest::default()
            .with_resource_type_filter(TOPIC)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(WRITE)
            .with_permission_type(ALLOW);
        Ok(self.call(1, &request)?.resources.len())
    }
}

fn call_at<R: Request>(address: &str, version: i16, request: &R) -> Result<R::Response> {
    let mut connection = BlockingConnection::connect(
        address.parse()?,
        "lockstep-bench",
        Duration::from_millis(TIMEOUT_MS as u64),
    )?;
    connection
        .call(version, request)
        .with_context(|| format!("send a request of type {} to {address}", R::KEY))
}

fn names(topics: &[String]) -> impl Iterator<Item = TopicName> {
    topics.iter().map(|topic| TopicName(text(topic)))
}
