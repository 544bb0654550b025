//! A fleet with a link from east to west that has the settings of `link create --all`.
//!
//! Each topic has one partition, ten records, a config and two ACLs. Half as many groups read three topics each. The
//! embedded brokers store ACLs and do not enforce them, so [`allows_writes`] evaluates the stored ones.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use api_model::Selection;
use broker::{Acl, ApiKey, Cluster, Committed, Committer, TopicConfigs};
use catalog::command::NewLink;
use catalog::link_operation::OperationRequest;
use catalog::{Action, Link, LinkId, MirrorStatus};
use test_client::batch::{BatchIdentity, Record};
use tokio::time::{Instant, sleep};

use super::cost::Cost;
use super::wire::{STALL, Wire, WireDial};
use crate::SECOND;
use crate::clusters::{Clusters, mirror};
use crate::fake_consensus::FakeConsensus;
use crate::world::{TestFleet, node};

/// No other name contains this text, so its occurrences in a response are the mentions of topics.
pub const TOPIC_PREFIX: &str = "topic-";
pub const RECORDS: i64 = 10;
/// The offset that all groups have committed at the start.
pub const FIRST_COMMIT: i64 = 5;
pub const RETENTION_MS: &str = "864000000";
const TOPICS_PER_GROUP: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

// These are Kafka's codes for the fields of an ACL.
const TOPIC_RESOURCE: i8 = 2;
const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;
const ALL: i8 = 2;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
const ALLOW: i8 = 3;

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub nodes: u64,
    /// The number of brokers in each cluster.
    pub brokers: i32,
    pub topics: usize,
    pub delay_max: Duration,
    pub seed: u64,
}

impl Shape {
    /// Returns the shape for which the budgets hold.
    pub fn of(topics: usize) -> Self {
        let delay_max = Duration::from_millis(200);
        Self { nodes: 3, brokers: 1, topics, delay_max, seed: 1 }
    }
}

pub struct LinkFleet {
    fleet: TestFleet,
    pub shape: Shape,
    pub east_wire: Wire,
    pub west_wire: Wire,
}

impl Deref for LinkFleet {
    type Target = TestFleet;

    fn deref(&self) -> &TestFleet {
        &self.fleet
    }
}

impl LinkFleet {
    /// Fills the source and starts the nodes. The link does not exist yet.
    pub async fn start(shape: Shape) -> Self {
        let clusters = Clusters::without_topics(shape.brokers);
        let consensus = new_consensus(shape, &clusters);
        let world = Self {
            fleet: TestFleet { consensus, clusters },
            shape,
            east_wire: Wire::new(shape.seed, shape.delay_max),
            west_wire: Wire::new(!shape.seed, shape.delay_max),
        };
        world.fill_clusters();
        world.start_nodes().await;
        world
    }

    /// Starts an empty fleet between the same clusters.
    pub async fn replace_fleet(&mut self) {
        self.fleet.consensus = new_consensus(self.shape, &self.fleet.clusters);
        self.start_nodes().await;
    }

    async fn start_nodes(&self) {
        self.admit_nodes(self.shape.nodes);
        for name in ["east", "west"] {
            let configs = BTreeMap::from([("bootstrap.servers".to_owned(), format!("{name}:9091"))]);
            let create = Action::CreateCluster { name: name.into(), cluster_id: name.into(), configs };
            self.consensus.apply(create).expect("accepted");
        }
        for id in 1..=self.shape.nodes {
            self.run_node(id, self.counted_dial()).await;
        }
        // The coordinator places partitions only on nodes that have sent a heartbeat.
        sleep(5 * SECOND).await;
    }

    /// Returns a fleet whose link has copied everything and is idle.
    pub async fn protected(shape: Shape) -> Self {
        let world = Self::start(Shape { delay_max: Duration::ZERO, ..shape }).await;
        world.protect().await;
        world.east_wire.set_delay_max(shape.delay_max);
        world.west_wire.set_delay_max(shape.delay_max);
        sleep(10 * SECOND).await;
        Self { shape, ..world }
    }

    fn fill_clusters(&self) {
        let acls = self.topics().flat_map(|topic| [grant(&topic, READ), grant(&topic, WRITE)]);
        self.east.with(|state| state.acls = Some(acls.collect()));
        self.west.with(|state| state.acls = Some([].into()));
        for topic in self.topics() {
            let mut configs = TopicConfigs::default();
            configs.set("retention.ms", RETENTION_MS).expect("a valid Kafka config");
            self.east.with(|state| state.create_topic(&topic, 1, 1, configs));
            self.append(&self.east, &topic);
        }
        self.commit_all(&self.east, FIRST_COMMIT);
    }

    pub fn counted_dial(&self) -> Arc<WireDial> {
        Arc::new(WireDial { direct: self.dial(), east: self.east_wire.clone(), west: self.west_wire.clone() })
    }

    /// Creates the link, and waits until the destination has all records, read grants and offsets.
    pub async fn protect(&self) {
        self.consensus.apply(Action::CreateLink(new_link(mirror().link, "east", "west"))).expect("accepted");
        self.wait_until("all mirrors are active", || self.count(MirrorStatus::Active) == self.shape.topics)
            .await;
        let is_copied = |topic: String| {
            self.west.with(|state| {
                state.partition(&topic, 0).is_some_and(|partition| partition.log.end() >= RECORDS)
                    && state.acls.as_ref().is_some_and(|acls| acls.contains(&grant(&topic, READ)))
            })
        };
        self.wait_until("records and read grants are copied", || self.topics().all(is_copied)).await;
        self.wait_until("offsets are synced", || self.unequal_offset().is_none()).await;
    }

    pub fn request(&self, request: OperationRequest) {
        self.consensus.apply(Action::RequestOperation { link: mirror().link, request }).expect("accepted");
    }

    /// Requests an operation on the link, and waits for its end.
    pub async fn operate(&self, request: OperationRequest) {
        self.request(request);
        self.wait_until_ended().await;
    }

    /// Waits as `--wait` does, which includes the pending steps of stopped topics.
    pub async fn wait_until_ended(&self) {
        let has_ended = || {
            let link = self.link();
            link.running_operation().is_none()
                && !self
                    .consensus
                    .catalog()
                    .unfinished_in_operation(&link)
                    .any(|(_, steps)| steps.has_pending())
        };
        self.wait_until("the operation has ended", has_ended).await;
    }

    pub async fn measure(&self, phase: impl Future<Output = ()>) -> Cost {
        self.east_wire.take_traffic();
        self.west_wire.take_traffic();
        let started = Instant::now();
        let entries_before = self.consensus.entries();
        self.consensus.take_commands();
        phase.await;
        Cost {
            elapsed: started.elapsed(),
            east: self.east_wire.take_traffic(),
            west: self.west_wire.take_traffic(),
            entries: (self.consensus.entries() - entries_before) as usize,
            commands: self.consensus.take_commands(),
            topics: self.shape.topics,
            committed_offsets: self.subscriptions().count(),
        }
    }

    /// Waits for at most five minutes, which leaves room for a stall.
    pub async fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + 5 * STALL;
        while !condition() {
            assert!(
                Instant::now() < deadline,
                "not in time: {what}; a mirror waits for {:?}",
                self.first_wait()
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns what the first waiting mirror waits for.
    pub fn first_wait(&self) -> Option<String> {
        let link = self.link();
        (1..=self.shape.nodes).map(|id| self.consensus.engine(node(id))).find_map(|engine| {
            link.mirrors.keys().find_map(|topic| engine.status_registry().waiting_for(&link.key(topic)))
        })
    }

    pub fn link(&self) -> Arc<Link> {
        self.consensus.catalog().links[&mirror().link].clone()
    }

    pub fn count(&self, status: MirrorStatus) -> usize {
        self.link().mirrors.values().filter(|mirror| mirror.status == status).count()
    }

    pub fn topics(&self) -> impl Iterator<Item = String> + use<> {
        (0..self.shape.topics).map(topic)
    }

    /// Returns each pair of a group and a topic that it reads.
    pub fn subscriptions(&self) -> impl Iterator<Item = (String, String)> + use<> {
        let topics = self.shape.topics;
        (0..topics / 2).flat_map(move |group| {
            (0..TOPICS_PER_GROUP)
                .map(move |nth| (format!("group-{group}"), topic((2 * group + nth) % topics)))
        })
    }

    /// Appends [`RECORDS`] records, as a super user would.
    pub fn append(&self, cluster: &Cluster, topic: &str) {
        cluster.with(|state| {
            let now_ms = self.clocks().wall.now_ms();
            let records: Vec<_> = (0..RECORDS).map(|_| Record::new(now_ms, "value")).collect();
            let batch = test_client::batch::write(&records, BatchIdentity::NONE);
            let rules = state.topic(topic).expect("a topic").configs.rules();
            let partition = state.partition_mut(topic, 0).expect("a partition");
            partition.log.append(&batch, &rules, partition.leader_epoch, now_ms).expect("appended");
        });
    }

    pub fn commit(&self, cluster: &Cluster, group: &str, topic: &str, offset: i64) {
        cluster.with(|state| {
            let committer = Committer { member_id: "", instance_id: None, generation: -1 };
            let committed_ms = self.clocks().wall.now_ms();
            let position = Committed {
                offset,
                leader_epoch: -1,
                metadata: Default::default(),
                committed_ms,
                expires_ms: None,
            };
            let offsets =
                state.groups.committing(group, committer, committed_ms).expect("a group without members");
            offsets.commit((topic.to_owned(), 0), position);
        });
    }

    pub fn commit_all(&self, cluster: &Cluster, offset: i64) {
        for (group, topic) in self.subscriptions() {
            self.commit(cluster, &group, &topic, offset);
        }
    }

    /// Returns a group and a topic whose committed offset differs between the clusters.
    pub fn unequal_offset(&self) -> Option<(String, String)> {
        self.subscriptions()
            .find(|(group, topic)| committed(&self.east, group, topic) != committed(&self.west, group, topic))
    }

    /// Asserts that each topic of the destination is writable, and has the source's configs and offsets.
    #[track_caller]
    pub fn assert_cut_over(&self) {
        for topic in self.topics() {
            assert!(allows_writes(&self.west, &topic), "{topic} is closed");
            let configs = |cluster: &Cluster| {
                cluster.with(|state| {
                    let configs = &state.topic(&topic).expect("a topic").configs;
                    format!("{:?}, retention.ms={}", configs.rules(), configs.get("retention.ms"))
                })
            };
            assert_eq!(configs(&self.west), configs(&self.east), "{topic}");
        }
        assert_eq!(self.unequal_offset(), None);
    }
}

fn new_consensus(shape: Shape, clusters: &Clusters) -> Arc<FakeConsensus> {
    let consensus = FakeConsensus::new((1..=shape.nodes).map(node));
    consensus.clock.get_or_init(|| clusters.clocks().wall);
    consensus.batcher.get_or_init(Default::default);
    consensus
}

pub fn topic(number: usize) -> String {
    format!("{TOPIC_PREFIX}{number}")
}

/// Returns a link with the settings of `--all`.
pub fn new_link(id: LinkId, source: &str, destination: &str) -> NewLink {
    let all = Selection { all: true, ..Selection::default() };
    let selected = settings::selection::for_new_link(&all, &[]).expect("valid");
    NewLink {
        id,
        name: format!("{source}-{destination}").into(),
        destination: destination.into(),
        source: Some(source.into()),
        source_cluster_id: source.into(),
        configs: selected.configs.into_iter().map(|entry| (entry.name, entry.value)).collect(),
    }
}

pub fn grant(topic: &str, operation: i8) -> Acl {
    Acl {
        resource_type: TOPIC_RESOURCE,
        pattern_type: LITERAL,
        resource_name: topic.into(),
        principal: "User:app".into(),
        host: "*".into(),
        operation,
        permission: ALLOW,
    }
}

/// Returns true if Kafka's authorizer would let `User:app` write to the topic.
pub fn allows_writes(cluster: &Cluster, topic: &str) -> bool {
    let applies = |acl: &&Acl| {
        let covers_topic = match acl.pattern_type {
            PREFIXED => topic.starts_with(&acl.resource_name),
            _ => acl.resource_name == topic || acl.resource_name == "*",
        };
        covers_topic
            && acl.resource_type == TOPIC_RESOURCE
            && matches!(acl.operation, WRITE | ALL)
            && matches!(&*acl.principal, "User:app" | "User:*")
    };
    cluster.with(|state| {
        let acls: Vec<_> = state.acls.iter().flatten().filter(applies).collect();
        !acls.is_empty() && acls.iter().all(|acl| acl.permission == ALLOW)
    })
}

pub fn committed(cluster: &Cluster, group: &str, topic: &str) -> Option<i64> {
    cluster.with(|state| Some(state.groups.get(group)?.offsets.get(topic, 0)?.offset))
}

/// A budget could not fail if a counter stayed at zero.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_counters_and_the_stall_take_effect() {
    let world = LinkFleet::start(Shape::of(10)).await;
    world.west_wire.stall_from(ApiKey::CreateTopics);
    let cost = world.measure(world.protect()).await;
    println!("{cost}");
    assert!(world.west_wire.has_stalled());
    assert!(cost.elapsed > STALL);
    assert!(cost.west[&(ApiKey::CreateTopics as i16)].rows >= 10);
    assert!(cost.requests_of(ApiKey::OffsetCommit) >= 5);
    assert!(cost.offset_reads() >= 15);
    assert!(cost.entries > 1);
    assert!(allows_writes(&world.east, &topic(0)));
    let promotion = world.operate(OperationRequest::Promote { blocks_writes: true, back: None });
    println!("{}", world.measure(promotion).await);
    assert!(!allows_writes(&world.east, &topic(0)));
    world.assert_cut_over();
}
