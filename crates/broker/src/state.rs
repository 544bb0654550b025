//! The state of the whole cluster: brokers, topics and fetch sessions. Request handlers read and change it,
//! and the caller supplies the time. The state never waits and does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as Code;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use uuid::Uuid;

use crate::acls::Acl;
use crate::authorizer::Denials;
use crate::configs::TopicConfigs;
use crate::coordinator_logs::CoordinatorLogs;
use crate::fetch_session::Sessions;
use crate::groups::{GroupSettings, Groups};
use crate::partition::{Partition, Stop};
use crate::profile::{Profile, Quirk};
use crate::transactions::{CoordinatorTimers, Transactions};

/// The address at which clients reach a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub id: i32,
    pub host: String,
    pub port: u16,
}

/// The startup settings of a cluster. The defaults are Kafka's, where Kafka has one.
#[derive(Debug, Clone)]
pub struct Settings {
    pub cluster_id: String,
    pub brokers: Vec<Endpoint>,
    /// The seed for the ids that Kafka chooses at random.
    pub seed: u64,
    pub auto_create_topics: bool,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    pub default_partitions: i32,
    pub default_replication: i16,
    pub socket_request_max_bytes: usize,
    pub producer_id_expiration_ms: i64,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_id_expiration_check_ms: i64,
    pub transactional_id_expiration_ms: i64,
    pub transaction_max_timeout_ms: i32,
    /// The delay between a coordinator's EndTxn response and its writing of the markers.
    pub marker_delay_ms: i64,
    /// The number of times a coordinator writes each marker. Kafka normally writes it once, but writes it
    /// again after a request timeout or a coordinator change.
    pub marker_copies: u32,
    pub retention_check_ms: i64,
    /// `log.cleaner.backoff.ms`.
    pub compaction_check_ms: i64,
    pub log_start_save_ms: i64,
    /// True if each broker reports one log directory, whose log starts it saves when it deletes a partition.
    pub has_log_directory: bool,
    /// True if `ApiVersions` lists `DescribeLogDirs`.
    pub offers_log_sizes: bool,
    pub groups: GroupSettings,
}

impl Settings {
    pub fn new(cluster_id: &str, brokers: Vec<Endpoint>, seed: u64) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            brokers,
            seed,
            auto_create_topics: false,
            delete_topic_enable: true,
            default_partitions: 1,
            default_replication: 1,
            socket_request_max_bytes: 100 << 20,
            producer_id_expiration_ms: DAY_MS,
            producer_id_expiration_check_ms: 600_000,
            transactional_id_expiration_ms: 7 * DAY_MS,
            transaction_max_timeout_ms: 900_000,
            marker_delay_ms: 5,
            marker_copies: 1,
            retention_check_ms: 300_000,
            compaction_check_ms: 15_000,
            log_start_save_ms: 60_000,
            has_log_directory: false,
            offers_log_sizes: false,
            groups: GroupSettings::default(),
        }
    }
}

const DAY_MS: i64 = 86_400_000;

#[derive(Debug, Clone)]
pub struct Topic {
    pub id: Uuid,
    pub configs: TopicConfigs,
    pub partitions: Vec<Partition>,
}

#[derive(Debug)]
pub struct State {
    pub settings: Settings,
    pub(crate) now_ms: i64,
    pub(crate) topics: BTreeMap<String, Topic>,
    topic_names: BTreeMap<Uuid, String>,
    /// The longest pause between two polls of a waiting fetch. The pause grows with the fetch's partitions. With 0, every
    /// change of the state polls every waiting fetch.
    pub fetch_poll_pause_max_ms: i64,
    /// The offsets at which partitions will start when they are created.
    prepared: BTreeMap<(String, usize), i64>,
    /// The times at which the new replicas of reassigned partitions are in sync.
    pub(crate) catching_up: BTreeMap<(String, i32), i64>,
    /// The `leader.replication.throttled.rate` of each broker that has one. It slows nothing down.
    pub replication_rates: BTreeMap<i32, String>,
    pub(crate) sessions: BTreeMap<i32, Sessions>,
    pub transactions: Transactions,
    pub(crate) coordinator_timers: CoordinatorTimers,
    pub(crate) coordinator_logs: Option<CoordinatorLogs>,
    pub groups: Groups,
    /// The ACLs, or `None` if the cluster has no authorizer.
    pub acls: Option<BTreeSet<Acl>>,
    /// The principals of the clients to which the ACLs apply, by the prefix of their client id.
    pub principals: BTreeMap<String, String>,
    pub(crate) denials: Denials,
    pub(crate) profile: Arc<Profile>,
    /// The time at which the mutation quota has paid for all partitions created so far.
    pub(crate) mutations_paid_ms: i64,
    down: Vec<i32>,
    random: SmallRng,
    /// A counter of the state changes that a request could be waiting for.
    changes: u64,
    timers: Timers,
}

#[derive(Debug)]
struct Timers {
    retention_ms: i64,
    compaction_ms: i64,
    log_start_ms: i64,
    producers_ms: i64,
}

impl State {
    pub(crate) fn new(settings: Settings, now_ms: i64) -> Self {
        let timers = Timers {
            retention_ms: now_ms + settings.retention_check_ms,
            compaction_ms: now_ms + settings.compaction_check_ms,
            log_start_ms: now_ms + settings.log_start_save_ms,
            producers_ms: now_ms + settings.producer_id_expiration_check_ms,
        };
        Self {
            random: SmallRng::seed_from_u64(settings.seed),
            groups: Groups::new(settings.groups.clone(), now_ms),
            settings,
            now_ms,
            topics: BTreeMap::new(),
            topic_names: BTreeMap::new(),
            fetch_poll_pause_max_ms: 0,
            prepared: BTreeMap::new(),
            replication_rates: BTreeMap::new(),
            catching_up: BTreeMap::new(),
            sessions: BTreeMap::new(),
            transactions: Transactions::default(),
            coordinator_timers: CoordinatorTimers::new(now_ms),
            coordinator_logs: None,
            acls: None,
            principals: BTreeMap::new(),
            denials: Denials::default(),
            profile: Arc::default(),
            mutations_paid_ms: i64::MIN,
            down: Vec::new(),
            changes: 0,
            timers,
        }
    }

    /// Advances the cluster to `now_ms`. Timers fire in order and as of their deadlines, however rarely this is called.
    pub(crate) fn advance(&mut self, now_ms: i64) {
        let until_ms = self.now_ms.max(now_ms);
        self.run_timers();
        while self.now_ms < until_ms {
            self.now_ms = self.next_timer_ms(until_ms).max(self.now_ms + 1);
            self.run_timers();
        }
    }

    fn run_timers(&mut self) {
        let now_ms = self.now_ms;
        if self.groups.advance(now_ms) {
            self.changed();
        }
        if now_ms >= self.timers.retention_ms {
            self.timers.retention_ms = now_ms + self.settings.retention_check_ms;
            self.retain();
        }
        if now_ms >= self.timers.compaction_ms {
            self.timers.compaction_ms = now_ms + self.settings.compaction_check_ms;
            self.compact();
        }
        if now_ms >= self.timers.log_start_ms {
            self.timers.log_start_ms = now_ms + self.settings.log_start_save_ms;
            self.each_partition(|partition| partition.log.save_start());
        }
        if now_ms >= self.timers.producers_ms {
            self.timers.producers_ms = now_ms + self.settings.producer_id_expiration_check_ms;
            let expiration_ms = self.settings.producer_id_expiration_ms;
            self.each_partition(|partition| partition.log.producers.expire(now_ms, expiration_ms));
        }
        self.complete_reassignments();
        self.run_coordinators();
    }

    /// Returns the deadline of the next timer, or `until_ms` if that is earlier.
    pub(crate) fn next_timer_ms(&self, until_ms: i64) -> i64 {
        let Timers { retention_ms, compaction_ms, log_start_ms, producers_ms } = self.timers;
        let is_compacted = |topic: &Topic| topic.configs.is_compacted();
        let compaction_ms = if compaction_ms < until_ms && self.topics.values().any(is_compacted) {
            compaction_ms
        } else {
            until_ms
        };
        let coordinators_ms = self.next_coordinator_timer_ms().min(self.groups.next_due_ms());
        retention_ms.min(compaction_ms).min(log_start_ms).min(producers_ms).min(coordinators_ms)
    }

    fn retain(&mut self) {
        let now_ms = self.now_ms;
        for topic in self.topics.values_mut() {
            let Some(retention) = topic.configs.retention() else { continue };
            for partition in &mut topic.partitions {
                let high_watermark = partition.high_watermark();
                partition.log.retain(retention, now_ms, high_watermark);
            }
        }
        self.changed();
    }

    /// Runs the log cleaner, as a timer does every `compaction_check_ms`. Partitions without a leader are skipped.
    pub fn compact(&mut self) {
        let now_ms = self.now_ms;
        for (name, topic) in &mut self.topics {
            let Some(how) = topic.configs.compaction() else { continue };
            for (index, partition) in topic.partitions.iter_mut().enumerate() {
                let high_watermark = partition.high_watermark();
                if partition.leader.is_some() && partition.log.compact(how, now_ms, high_watermark) {
                    tracing::debug!(topic = name, partition = index, "a log is compacted");
                }
            }
        }
    }

    /// Stops the periodic checkpoint of log starts, while the brokers still report its interval. A crash then undoes every
    /// later deletion of records.
    pub fn stop_saving_log_starts(&mut self) {
        self.timers.log_start_ms = i64::MAX;
    }

    fn each_partition(&mut self, act: impl Fn(&mut Partition)) {
        self.topics.values_mut().flat_map(|topic| &mut topic.partitions).for_each(act);
    }

    pub(crate) fn changed(&mut self) {
        self.changes += 1;
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    pub(crate) fn random(&mut self) -> u64 {
        self.random.next_u64()
    }

    /// Returns a random topic id. In practice it is never one that Kafka reserves (zero and the metadata topic's id).
    pub(crate) fn random_id(&mut self) -> Uuid {
        Uuid::from_u64_pair(self.random(), self.random())
    }

    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    pub fn is_up(&self, broker: i32) -> bool {
        !self.down.contains(&broker) && self.endpoint(broker).is_some()
    }

    pub fn endpoint(&self, broker: i32) -> Option<&Endpoint> {
        self.settings.brokers.iter().find(|endpoint| endpoint.id == broker)
    }

    /// Brokers that are up, in the order they were given.
    pub fn live(&self) -> Vec<i32> {
        self.settings.brokers.iter().map(|endpoint| endpoint.id).filter(|id| self.is_up(*id)).collect()
    }

    pub fn topics(&self) -> impl Iterator<Item = (&str, &Topic)> {
        self.topics.iter().map(|(name, topic)| (name.as_str(), topic))
    }

    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    pub fn partition(&self, topic: &str, partition: i32) -> Option<&Partition> {
        self.topics.get(topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// Returns a partition for injecting faults, such as stalled followers or a leader move. Wakes waiting requests.
    pub fn partition_mut(&mut self, topic: &str, partition: i32) -> Option<&mut Partition> {
        self.changed();
        self.topics.get_mut(topic)?.partitions.get_mut(usize::try_from(partition).ok()?)
    }

    pub(crate) fn name_of(&self, id: Uuid) -> Option<&str> {
        self.topic_names.get(&id).map(String::as_str)
    }

    /// Returns the partition if `broker` leads it and the caller's leader epoch is current or -1.
    ///
    /// # Errors
    /// Returns `UNKNOWN_TOPIC_OR_PARTITION`, `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH` or `NOT_LEADER_OR_FOLLOWER`.
    pub(crate) fn leader_partition(
        &self,
        broker: i32,
        topic: &str,
        partition: i32,
        epoch: i32,
    ) -> Result<&Partition, Code> {
        let found = self.replica(broker, topic, partition, epoch)?;
        if found.leader == Some(broker) || self.any_broker_leads(found) {
            Ok(found)
        } else {
            Err(Code::NotLeaderOrFollower)
        }
    }

    /// Returns true if the profile lets every broker act as the partition's leader.
    pub(crate) fn any_broker_leads(&self, partition: &Partition) -> bool {
        self.profile.has(Quirk::AnyBrokerLeads) && partition.leader.is_some()
    }

    /// Like [`State::leader_partition`], but accepts any replica.
    pub(crate) fn replica(
        &self,
        broker: i32,
        topic: &str,
        partition: i32,
        epoch: i32,
    ) -> Result<&Partition, Code> {
        let found = self.partition(topic, partition).ok_or(Code::UnknownTopicOrPartition)?;
        if !found.replicas.contains(&broker) && !self.any_broker_leads(found) {
            return Err(Code::NotLeaderOrFollower);
        }
        match epoch {
            -1 => Ok(found),
            older if older < found.leader_epoch => Err(Code::FencedLeaderEpoch),
            newer if newer > found.leader_epoch => Err(Code::UnknownLeaderEpoch),
            _ => Ok(found),
        }
    }

    /// Returns the result of replicating the log up to `end`, or `None` while the followers are behind.
    pub(crate) fn replication_result(
        &self,
        broker: i32,
        topic: &str,
        partition: i32,
        end: i64,
    ) -> Option<Result<(), Code>> {
        let found = match self.leader_partition(broker, topic, partition, -1) {
            Ok(found) => found,
            Err(code) => return Some(Err(code)),
        };
        if found.high_watermark() < end {
            return None;
        }
        let in_sync_min =
            self.topic(topic).map_or(1, |topic| topic.configs.in_sync_min(found.replicas.len()));
        let enough = found.in_sync.len() >= in_sync_min;
        Some(if enough { Ok(()) } else { Err(Code::NotEnoughReplicasAfterAppend) })
    }

    /// Creates a topic whose replicas are spread over the brokers.
    pub fn create_topic(&mut self, name: &str, partitions: i32, replication: i16, configs: TopicConfigs) {
        let first = self.topics.len();
        let indexes = 0..usize::try_from(partitions).unwrap_or(0);
        let assignment = indexes.map(|index| self.replicas_for(first + index, replication)).collect();
        self.create_assigned(name, assignment, configs);
    }

    /// Chooses a partition's replicas: first the live brokers, rotated by `turn`, and then the stopped brokers.
    pub(crate) fn replicas_for(&self, turn: usize, replication: i16) -> Vec<i32> {
        let mut brokers = self.live();
        if !brokers.is_empty() {
            let begin = turn % brokers.len();
            brokers.rotate_left(begin);
        }
        brokers.extend(&self.down);
        brokers.truncate(usize::try_from(replication).unwrap_or(1));
        brokers
    }

    /// Creates a topic with these replicas for each partition. The first live replica becomes the leader.
    pub fn create_assigned(&mut self, name: &str, assignment: Vec<Vec<i32>>, configs: TopicConfigs) -> Uuid {
        let id = self.random_id();
        let partitions = self.new_partitions(name, 0, assignment);
        if let Some(replaced) = self.topics.insert(name.to_owned(), Topic { id, configs, partitions }) {
            self.topic_names.remove(&replaced.id);
        }
        self.topic_names.insert(id, name.to_owned());
        self.changed();
        id
    }

    /// Returns the brokers' time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Deletes a topic and its committed offsets, and returns the topic.
    pub fn delete_topic(&mut self, name: &str) -> Option<Topic> {
        self.groups.forget_topic(name);
        self.changed();
        let topic = self.topics.remove(name)?;
        self.topic_names.remove(&topic.id);
        if self.settings.has_log_directory {
            // The replicas share one log here, so it counts as saved only if all of them have saved it.
            let saving = Vec::from_iter(topic.partitions.iter().flat_map(|partition| &partition.replicas));
            self.each_partition(|partition| {
                if partition.replicas.iter().all(|replica| saving.contains(&replica)) {
                    partition.log.save_start();
                }
            });
        }
        Some(topic)
    }

    /// # Errors
    /// Fails if the topic does not exist or [`TopicConfigs::set`] rejects the config.
    pub fn configure_topic(&mut self, topic: &str, name: &str, value: &str) -> Result<(), String> {
        self.changed();
        let topic = self.topics.get_mut(topic).ok_or_else(|| format!("no topic {topic}"))?;
        topic.configs.set(name, value)
    }

    /// Adds partitions to a topic, placed as `CreatePartitions` places them.
    pub fn grow_topic(&mut self, name: &str, by: usize) {
        let Some(topic) = self.topics.get(name) else { return };
        let present = topic.partitions.len();
        let replication = topic.partitions.first().map_or(1, |partition| partition.replicas.len());
        let assignment =
            (present..present + by).map(|turn| self.replicas_for(turn, replication as i16)).collect();
        let added = self.new_partitions(name, present, assignment);
        if let Some(topic) = self.topics.get_mut(name) {
            topic.partitions.extend(added);
        }
        self.changed();
    }

    /// Imitates an empty segment file in the partition's directory on every broker. The next creation of the
    /// partition uses the file up, and its log starts and ends at `offset`.
    pub fn prepare_directory(&mut self, topic: &str, partition: usize, offset: i64) {
        self.prepared.insert((topic.to_owned(), partition), offset);
    }

    pub(crate) fn new_partitions(
        &mut self,
        topic: &str,
        first: usize,
        assignment: Vec<Vec<i32>>,
    ) -> Vec<Partition> {
        let mut partitions = Vec::new();
        for (index, replicas) in (first..).zip(assignment) {
            let leader = replicas.iter().copied().find(|replica| self.is_up(*replica));
            let log_start = self.prepared.remove(&(topic.to_owned(), index)).unwrap_or(0);
            let mut partition = Partition::new(replicas, leader, log_start);
            partition.log.created_ms = Some(self.now_ms);
            if leader.is_some() {
                partition.in_sync.retain(|replica| self.is_up(*replica));
            }
            partitions.push(partition);
        }
        partitions
    }

    /// Returns a copy of what `broker` answers reads from. The copy takes over the broker's fetch sessions.
    pub(crate) fn freeze(&mut self, broker: i32) -> Self {
        Self {
            topics: self.topics.clone(),
            topic_names: self.topic_names.clone(),
            sessions: self.sessions.remove_entry(&broker).into_iter().collect(),
            groups: self.groups.without_members(),
            coordinator_logs: self.coordinator_logs.as_ref().map(CoordinatorLogs::without_transactions),
            acls: self.acls.clone(),
            principals: self.principals.clone(),
            profile: self.profile.clone(),
            down: self.down.clone(),
            ..Self::new(self.settings.clone(), self.now_ms)
        }
    }

    /// Stops a broker. Each partition that it led moves to an in-sync replica or has no leader.
    pub(crate) fn stop_broker(&mut self, broker: i32, stop: Stop) {
        if !self.is_up(broker) {
            return;
        }
        let transactions = self.transaction_coordinators();
        let coordinators = self.coordinators();
        self.down.push(broker);
        self.sessions.remove(&broker);
        self.transactions.lose_ids(broker);
        let live = self.live();
        for partition in self.topics.values_mut().flat_map(|topic| &mut topic.partitions) {
            partition.lose(broker, stop, &live);
        }
        self.hand_transactions_over(transactions);
        self.hand_groups_over(coordinators);
        self.changed();
    }

    pub(crate) fn start_broker(&mut self, broker: i32) {
        let transactions = self.transaction_coordinators();
        let coordinators = self.coordinators();
        self.down.retain(|id| *id != broker);
        let (now_ms, expiration_ms) = (self.now_ms, self.settings.producer_id_expiration_ms);
        let live = self.live();
        for partition in self.topics.values_mut().flat_map(|topic| &mut topic.partitions) {
            partition.regain(broker, &live, now_ms, expiration_ms);
        }
        self.hand_transactions_over(transactions);
        self.hand_groups_over(coordinators);
        self.changed();
    }
}
