//! The embedded Kafka clusters of the API's tests, and the in-memory network that leads to them.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use broker::{
    Acl, Caller, Clock, Cluster, Committed, Committer, Endpoint, Fault, Marker, Settings, TopicConfigs,
};
use bytes::BytesMut;
use catalog::TopicId;
use kafka::ErrorCode;
use kafka::client::{Dial, DialFuture, TimedDialFuture};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    ApiKey, DeleteTopicsRequest, DeleteTopicsResponse, GroupId, JoinGroupRequest, RequestHeader,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

/// The cluster `east` has the cluster id `id-east`, and the hosts `east` and `east-2` on any port.
const NAMES: [&str; 5] = ["east", "west", "north", "south", "rebuilt"];
const BROKER: i32 = 1;
const STREAM_BYTES: usize = 1 << 16;
/// The number of partitions of every topic.
pub const PARTITIONS: i32 = 2;
/// The log end offset of each partition of a topic that [`TestCluster::add_topic`] has created.
pub const RECORDS: i64 = 7;

/// The clusters in [`NAMES`]. As a dialer, it refuses the connections to any other host.
#[derive(Clone)]
pub struct Clusters(Arc<BTreeMap<&'static str, TestCluster>>);

impl Clusters {
    pub fn new(clock: &Clock) -> Self {
        Self(Arc::new(
            (1..).zip(NAMES).map(|(seed, name)| (name, TestCluster::new(name, seed, clock))).collect(),
        ))
    }

    pub fn east(&self) -> &TestCluster {
        &self.0["east"]
    }

    pub fn west(&self) -> &TestCluster {
        &self.0["west"]
    }

    pub fn named(&self, name: &str) -> &TestCluster {
        &self.0[name]
    }

    /// Returns a dialer whose connections are not counted, for the data plane.
    pub fn uncounted(&self) -> Self {
        let uncounted =
            |cluster: &TestCluster| TestCluster { connections: Arc::default(), ..cluster.clone() };
        Self(Arc::new(self.0.iter().map(|(name, cluster)| (*name, uncounted(cluster))).collect()))
    }
}

impl Dial for Clusters {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let host = address.split(':').next().unwrap_or_default();
        let cluster = self.0.get(host.trim_end_matches("-2")).cloned();
        Box::pin(async move {
            let cluster = cluster.ok_or(ErrorKind::ConnectionRefused)?;
            cluster.connections.lock().dialled += 1;
            let network = *cluster.network.lock();
            match network {
                Network::Open => Ok(Box::new(cluster.connect()) as BoxedStream),
                Network::Refuses => Err(ErrorKind::ConnectionRefused.into()),
                Network::Silent => std::future::pending().await,
            }
        })
    }

    fn dial_timed(&self, address: Arc<str>) -> TimedDialFuture {
        let stream = self.dial(address);
        Box::pin(async move { Ok((stream.await?, Some(Duration::ZERO))) })
    }

    /// Every relay leads to every cluster.
    fn dial_through(&self, _: Arc<str>, address: Arc<str>) -> DialFuture {
        self.dial(address)
    }
}

/// Returns an ACL that allows `principal` to read the topic `orders`.
pub fn read_grant(principal: &str) -> Acl {
    Acl {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "orders".into(),
        principal: principal.into(),
        host: "*".into(),
        operation: 3,
        permission: 3,
    }
}

/// What happens to a new connection to a cluster.
#[derive(Clone, Copy)]
pub enum Network {
    Open,
    Refuses,
    /// The connection gets no answer at all.
    Silent,
}

#[derive(Default)]
struct Connections {
    dialled: usize,
    open: usize,
}

/// A cluster with one broker, and an authorizer without any ACL.
#[derive(Clone)]
pub struct TestCluster {
    cluster: Cluster,
    network: Arc<Mutex<Network>>,
    connections: Arc<Mutex<Connections>>,
}

impl Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl TestCluster {
    fn new(name: &str, seed: u64, clock: &Clock) -> Self {
        let endpoint = Endpoint { id: BROKER, host: name.to_owned(), port: 9092 };
        let cluster = Cluster::new(Settings::new(&format!("id-{name}"), vec![endpoint], seed), clock.clone());
        cluster.with(|state| state.acls = Some(Default::default()));
        Self { cluster, network: Arc::new(Mutex::new(Network::Open)), connections: Arc::default() }
    }

    pub fn connect(&self) -> DuplexStream {
        let (near, far) = duplex(STREAM_BYTES);
        let this = self.clone();
        this.connections.lock().open += 1;
        tokio::spawn(async move {
            this.serve(BROKER, far).await;
            this.connections.lock().open -= 1;
        });
        near
    }

    pub fn set_network(&self, network: Network) {
        *self.network.lock() = network;
    }

    /// Returns the number of dials since the last call.
    pub fn take_dials(&self) -> usize {
        std::mem::take(&mut self.connections.lock().dialled)
    }

    pub fn open_connections(&self) -> usize {
        self.connections.lock().open
    }

    pub fn topic_id(&self, topic: &str) -> Option<TopicId> {
        self.with(|state| Some(TopicId(*state.topic(topic)?.id.as_bytes())))
    }

    pub fn add_empty_topic(&self, topic: &str) {
        let mut configs = TopicConfigs::default();
        configs.set("retention.ms", "-1").expect("a valid config");
        self.with(|state| state.create_topic(topic, PARTITIONS, 1, configs));
    }

    /// Creates a topic with [`RECORDS`] records in each partition, unless it exists.
    pub fn add_topic(&self, topic: &str) {
        if self.topic_id(topic).is_none() {
            self.add_empty_topic(topic);
            (0..PARTITIONS).for_each(|partition| self.write_until(topic, partition, RECORDS));
        }
    }

    /// Works like [`Self::add_topic`], for a topic that uses tiered storage.
    pub fn add_tiered_topic(&self, topic: &str) {
        self.add_topic(topic);
        self.with(|state| state.configure_topic(topic, "remote.storage.enable", "true"))
            .expect("a valid config");
    }

    /// Appends records until the partition ends at `end`. All records are equal, in all clusters.
    pub fn write_until(&self, topic: &str, partition: i32, end: i64) {
        self.write_value_until(topic, partition, "v", end);
    }

    pub fn write_value_until(&self, topic: &str, partition: i32, value: &str, end: i64) {
        let record = Record { headers: vec![("h".into(), b"x".to_vec())], ..Record::new(1, value) };
        self.write_record_until(topic, partition, record, end);
    }

    pub fn write_record_until(&self, topic: &str, partition: i32, record: Record, end: i64) {
        let batch = batch::write(&[record], BatchIdentity::NONE);
        self.with(|state| {
            let rules = state.topic(topic).expect("a topic").configs.rules();
            let now_ms = state.now_ms();
            let log = &mut state.partition_mut(topic, partition).expect("a partition").log;
            while log.end() < end {
                log.append(&batch, &rules, 0, now_ms).expect("appended");
            }
        });
    }

    /// Deletes the partition's records below `start`.
    pub fn trim(&self, topic: &str, partition: i32, start: i64) {
        self.with(|state| state.partition_mut(topic, partition).expect("a partition").log.raise_start(start));
    }

    /// Appends the marker that fences a producer to each partition.
    pub fn write_fence(&self, topic: &str, producer_id: i64) {
        let marker = Marker { producer_id, producer_epoch: 1, commit: false, coordinator_epoch: 0 };
        self.with(|state| {
            let rules = state.topic(topic).expect("a topic").configs.rules();
            let now_ms = state.now_ms();
            for partition in 0..PARTITIONS {
                let log = &mut state.partition_mut(topic, partition).expect("a partition").log;
                let end = log.end();
                log.append_marker(marker, &rules, 0, now_ms, end).expect("appended");
            }
        });
    }

    /// Returns true if each partition ends with a marker of this producer.
    pub fn is_fenced(&self, topic: &str, producer_id: i64) -> bool {
        self.with(|state| {
            state.topic(topic).expect("a topic").partitions.iter().all(|partition| {
                let last = partition.log.batches().next_back();
                last.is_some_and(|batch| batch.header.is_control() && batch.header.producer_id == producer_id)
            })
        })
    }

    /// Denies the deletion of an existing topic, as an ACL would.
    pub fn deny_deletion(&self, topic: &str) {
        let id = self.with(|state| state.topic(topic).expect("a topic").id);
        self.interceptors().add(move |_: &Caller, request: &DeleteTopicsRequest| {
            if request.topics.iter().all(|topic| topic.topic_id != id) {
                return Fault::Pass;
            }
            let denied = DeletableTopicResult::default()
                .with_topic_id(id)
                .with_error_code(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0);
            Fault::Answer(DeleteTopicsResponse::default().with_responses(vec![denied]))
        });
    }

    /// Commits an offset as a consumer does, with a leader epoch.
    pub fn commit(&self, group: &str, topic: &str, partition: i32, offset: i64) {
        self.with(|state| {
            let committed_ms = state.now_ms();
            let committer = Committer { member_id: "", instance_id: None, generation: -1 };
            let position = Committed {
                offset,
                leader_epoch: 0,
                metadata: Default::default(),
                committed_ms,
                expires_ms: None,
            };
            let offsets = state.groups.committing(group, committer, committed_ms).expect("no members");
            offsets.commit((topic.to_owned(), partition), position);
        });
    }

    pub fn committed(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        self.with(|state| Some(state.groups.get(group)?.offsets.get(topic, partition)?.offset))
    }

    /// Gives the group a member that stays for five minutes.
    pub async fn join(&self, group: &'static str) {
        /// Up to this version, the first request of a member admits it.
        const VERSION: i16 = 3;
        let stay_ms = Duration::from_secs(300).as_millis() as i32;
        let protocol = JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(group)))
            .with_session_timeout_ms(stay_ms)
            .with_rebalance_timeout_ms(stay_ms)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        let header = RequestHeader::default()
            .with_request_api_key(ApiKey::JoinGroup as i16)
            .with_request_api_version(VERSION);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, ApiKey::JoinGroup.request_header_version(VERSION)).expect("a header");
        request.encode(&mut frame, VERSION).expect("a request");
        let mut stream = self.connect();
        stream.write_i32(frame.len() as i32).await.expect("sent");
        stream.write_all(&frame).await.expect("sent");
        stream.read_i32().await.expect("a response");
    }
}
