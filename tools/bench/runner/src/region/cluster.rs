//! One cluster of the benchmark, and the bulk requests that fill and check it. Requests for partitions go
//! to every broker, and only the responses of leaders count.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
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
use super::workload::{Topic, Workload};
use crate::client::text;
use crate::clusters::BROKER_JVM;
use crate::scale::cluster::ClusterProcess;

const TIMEOUT_MS: i32 = 120_000;
const TOPICS_PER_REQUEST: usize = 500;
const LATEST: i64 = -1;
/// The codes of an ACL.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;
const DENY: i8 = 2;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;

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

    /// Returns the number of requests so far, other than Fetch and Produce.
    pub fn requests(&self) -> Result<u64> {
        let Self::Embedded(cluster) = self else { bail!("only an embedded cluster counts requests") };
        cluster.requests()
    }

    pub fn sockets(&self) -> Result<usize> {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid()?))?;
        // A file can be closed while the directory is read.
        let targets = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
        Ok(targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count())
    }

    fn call<R: Request>(&self, version: i16, request: &R) -> Result<R::Response> {
        call_at(self.bootstrap().split(',').next().unwrap_or_default(), version, request)
    }

    /// Sends the request to all brokers at the same time.
    fn call_each<R: Request + Sync>(&self, version: i16, request: &R) -> Result<Vec<R::Response>>
    where
        R::Response: Send,
    {
        let bootstrap = self.bootstrap();
        std::thread::scope(|scope| {
            let calls: Vec<_> = bootstrap
                .split(',')
                .map(|address| scope.spawn(move || call_at(address, version, request)))
                .collect();
            calls
                .into_iter()
                .map(|call| call.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        })
    }

    /// Creates topics, and waits until their leaders serve them.
    pub fn create_topics(&self, topics: &[Topic]) -> Result<()> {
        self.create_topics_at(topics, 0)
    }

    /// Creates topics whose logs start at `offset`.
    pub fn create_topics_at(&self, topics: &[Topic], offset: i64) -> Result<()> {
        if offset > 0 {
            let Self::Kafka(cluster) = self else { bail!("only Apache Kafka has log directories") };
            for topic in topics {
                (0..topic.partitions)
                    .try_for_each(|index| cluster.prepare_directory(&topic.name, index, offset))?;
            }
        }
        let creatable = |topic: &Topic| {
            CreatableTopic::default()
                .with_name(name(topic))
                .with_num_partitions(topic.partitions)
                .with_replication_factor(1)
        };
        for some in topics.chunks(TOPICS_PER_REQUEST) {
            let request = m::CreateTopicsRequest::default().with_topics(some.iter().map(creatable).collect());
            for result in self.call(4, &request.with_timeout_ms(TIMEOUT_MS))?.topics {
                ensure!(result.error_code == 0, "create a topic: {result:?}");
            }
        }
        self.wait_for_log_ends(topics, offset)
    }

    pub fn wait_for_topics(&self, topics: &[Topic]) -> Result<()> {
        wait_until("the topics exist", || Ok(self.log_ends(topics)?.len() == partition_count(topics)))
    }

    pub fn wait_for_log_ends(&self, topics: &[Topic], end: i64) -> Result<()> {
        topics.chunks(TOPICS_PER_REQUEST).try_for_each(|some| {
            wait_until(&format!("every log ends at offset {end}"), || {
                Ok(self.log_ends(some)?.into_values().filter(|found| *found == end).count()
                    == partition_count(some))
            })
        })
    }

    pub fn wait_for_copy_of(&self, original: &Self, topics: &[Topic]) -> Result<()> {
        topics.chunks(TOPICS_PER_REQUEST).try_for_each(|some| {
            let wanted = original.log_ends(some)?;
            ensure!(wanted.len() == partition_count(some), "a partition has no leader");
            wait_until("both clusters have the same log ends", || Ok(self.log_ends(some)? == wanted))
        })
    }

    pub fn log_ends(&self, topics: &[Topic]) -> Result<BTreeMap<(TopicName, i32), i64>> {
        let latest =
            |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST);
        let topics = topics.iter().map(|topic| {
            ListOffsetsTopic::default()
                .with_name(name(topic))
                .with_partitions((0..topic.partitions).map(latest).collect())
        });
        let request =
            m::ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect());
        let mut ends = BTreeMap::new();
        for topic in self.call_each(2, &request)?.into_iter().flat_map(|response| response.topics) {
            for found in topic.partitions.iter().filter(|found| found.error_code == 0) {
                ends.insert((topic.name.clone(), found.partition_index), found.offset);
            }
        }
        Ok(ends)
    }

    /// Writes one record to each partition.
    pub fn append(&self, topics: &[Topic]) -> Result<()> {
        self.append_batch(topics, &[b"value".as_slice()]).map(drop)
    }

    /// Writes one batch with these values to each partition, and returns the bytes of all these batches.
    pub fn append_batch(&self, topics: &[Topic], values: &[&[u8]]) -> Result<usize> {
        let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
        let records = Vec::from_iter(values.iter().map(|value| Record::new(now_ms, *value)));
        let records = batch::write(&records, BatchIdentity::NONE);
        let partition =
            |index| PartitionProduceData::default().with_index(index).with_records(Some(records.clone()));
        for some in topics.chunks(TOPICS_PER_REQUEST) {
            let data = some.iter().map(|topic| {
                TopicProduceData::default()
                    .with_name(name(topic))
                    .with_partition_data((0..topic.partitions).map(partition).collect())
            });
            let request = m::ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(TIMEOUT_MS)
                .with_topic_data(data.collect());
            let responses = self.call_each(7, &request)?.into_iter().flat_map(|response| response.responses);
            let written =
                responses.flat_map(|topic| topic.partition_responses).filter(|result| result.error_code == 0);
            ensure!(written.count() == partition_count(some), "a partition has refused its record");
        }
        Ok(records.len() * partition_count(topics))
    }

    /// Gives each partition a record, and creates the workload's groups and ACLs.
    pub fn fill(&self, topics: &[Topic], workload: Workload) -> Result<()> {
        self.append(topics)?;
        for (number, some) in workload.subscriptions(topics).enumerate() {
            self.commit(&format!("group-{number}"), some, 1)?;
        }
        for operation in [WRITE, READ].into_iter().take(workload.acls_per_topic) {
            self.allow("User:app", operation, topics)?;
        }
        Ok(())
    }

    /// Lets each of `principals` users write to each of these topics.
    pub fn allow_writers(&self, principals: usize, topics: &[Topic]) -> Result<()> {
        for number in 0..principals {
            self.allow(&format!("User:writer-{number}"), WRITE, topics)?;
        }
        Ok(())
    }

    pub fn allow(&self, principal: &str, operation: i8, topics: &[Topic]) -> Result<()> {
        let acl = AclCreation::default()
            .with_resource_type(TOPIC)
            .with_resource_pattern_type(LITERAL)
            .with_principal(text(principal))
            .with_host(text("*"))
            .with_operation(operation)
            .with_permission_type(ALLOW);
        for some in topics.chunks(TOPICS_PER_REQUEST) {
            let acls = some.iter().map(|topic| acl.clone().with_resource_name(text(&topic.name))).collect();
            for result in self.call(1, &m::CreateAclsRequest::default().with_creations(acls))?.results {
                ensure!(result.error_code == 0, "create an ACL: {result:?}");
            }
        }
        Ok(())
    }

    pub fn commit(&self, group: &str, topics: &[Topic], offset: i64) -> Result<()> {
        let partition = |index| {
            OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_offset(offset)
        };
        let topics = topics.iter().map(|topic| {
            OffsetCommitRequestTopic::default()
                .with_name(name(topic))
                .with_partitions((0..topic.partitions).map(partition).collect())
        });
        let request = m::OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics.collect());
        wait_until("a coordinator accepts the offsets", || {
            let found = self.call(2, &m::FindCoordinatorRequest::default().with_key(text(group)))?;
            if found.error_code != 0 {
                return Ok(false);
            }
            let response = call_at(&format!("127.0.0.1:{}", found.port), 7, &request)?;
            Ok(response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .all(|result| result.error_code == 0))
        })
    }

    pub fn writable_topics(&self) -> Result<usize> {
        self.topics_with_write_acl(ALLOW)
    }

    pub fn blocked_topics(&self) -> Result<usize> {
        self.topics_with_write_acl(DENY)
    }

    pub fn denied_writers(&self) -> Result<usize> {
        Ok(self.write_acls(DENY)?.resources.iter().map(|resource| resource.acls.len()).sum())
    }

    fn topics_with_write_acl(&self, permission: i8) -> Result<usize> {
        Ok(self.write_acls(permission)?.resources.len())
    }

    fn write_acls(&self, permission: i8) -> Result<m::DescribeAclsResponse> {
        let request = m::DescribeAclsRequest::default()
            .with_resource_type_filter(TOPIC)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(WRITE)
            .with_permission_type(permission);
        self.call(1, &request)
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

fn name(topic: &Topic) -> TopicName {
    TopicName(text(&topic.name))
}

fn partition_count(topics: &[Topic]) -> usize {
    topics.iter().map(|topic| topic.partitions as usize).sum()
}
