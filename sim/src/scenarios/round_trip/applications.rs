//! The applications that move between the clusters. They remember what was acknowledged, which both clusters must hold.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use broker::{Acl, Partition};
use test_client::batch::{self, BatchIdentity};

use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::faults::cluster::SimCluster;
use crate::model::batches::StoredBatch;
use crate::model::expected_failures::Excuse;
use crate::model::oracle::Oracle;
use crate::model::source_history::TopicPartition;
use crate::model::source_topic::SourceTopic;
use crate::scenarios::scripted::stage::{Stage, batches};
use crate::scenarios::scripted::steps::eventually;
use crate::workload::acl_admin::{ALLOW, DENY, DESCRIBE, GROUP, LITERAL, READ, TOPIC, WRITE};
use crate::workload::offset_commit::commit;
use crate::workload::producer::Producer;

pub(super) const GROUP_ID: &str = "billing";

pub struct Applications<'a> {
    stage: &'a Stage,
    topics: Vec<SourceTopic>,
    positions: BTreeMap<TopicPartition, i64>,
    acls: BTreeSet<Acl>,
    /// The offsets below which north has given up the history of a partition.
    north_starts: BTreeMap<TopicPartition, i64>,
    /// Counts the records, which makes their values unique.
    written: u64,
}

impl<'a> Applications<'a> {
    pub fn new(stage: &'a Stage) -> Self {
        for cluster in [&stage.source, &stage.destination] {
            cluster.with(|state| state.acls = Some(BTreeSet::new()));
        }
        Self {
            stage,
            topics: Vec::new(),
            positions: BTreeMap::new(),
            acls: BTreeSet::new(),
            north_starts: BTreeMap::new(),
            written: 0,
        }
    }

    pub fn topics(&self) -> BTreeSet<String> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    /// Creates a topic, and lets its producer write to it.
    pub async fn create_topic(&mut self, side: Side, name: &str, partitions: i32) -> Result<()> {
        let topic = SourceTopic {
            partitions,
            replication: 3,
            is_idempotent: true,
            value_bytes_max: 20,
            ..SourceTopic::plain(name, Duration::ZERO)
        };
        let at = cluster(self.stage, side);
        eventually("all brokers run", async || {
            ensure!(at.cluster.with(|state| (1..=3).all(|broker| state.is_up(broker))), "a broker is down");
            Ok(())
        })
        .await?;
        at.create_topics(std::slice::from_ref(&topic));
        self.topics.push(topic);
        self.set_acl(side, allow(TOPIC, name, WRITE), true);
        Ok(())
    }

    /// Grants or revokes the access to a group.
    pub fn set_access(&mut self, side: Side, group: &str, is_granted: bool) {
        self.set_acl(side, allow(GROUP, group, READ), is_granted);
    }

    fn set_acl(&mut self, side: Side, acl: Acl, is_granted: bool) {
        let set =
            |all: &mut BTreeSet<Acl>| if is_granted { all.insert(acl.clone()) } else { all.remove(&acl) };
        cluster(self.stage, side).cluster.with(|state| state.acls.as_mut().map(set));
        set(&mut self.acls);
    }

    /// Writes a batch to each partition of a topic.
    pub async fn write(&mut self, side: Side, name: &str) -> Result<()> {
        for partition in 0..self.topic(name)?.partitions {
            let producer = self.stage.producers.producer(self.topic(name)?, partition);
            self.send(side, producer).await?;
        }
        Ok(())
    }

    /// Writes a batch of a random size to one partition.
    pub async fn write_partition(&mut self, side: Side, key: &TopicPartition) -> Result<()> {
        let producer = self.new_producer(key)?;
        self.send(side, producer).await
    }

    /// Writes a batch to north that the applications give up.
    pub async fn write_stray(&mut self, key: &TopicPartition) -> Result<()> {
        let mut producer = self.new_producer(key)?;
        producer.oracle = Oracle::default();
        self.send(Side::Source, producer).await
    }

    fn topic(&self, name: &str) -> Result<&SourceTopic> {
        self.topics.iter().find(|topic| topic.name == name).context("the topic is unknown")
    }

    fn new_producer(&self, (name, partition): &TopicPartition) -> Result<Producer> {
        let producers = &self.stage.producers;
        let mut producer = producers.producer(self.topic(name)?, *partition);
        producer.rng = SeededRng::new(producers.options.seed, &format!("batch after {}", self.written));
        Ok(producer)
    }

    async fn send(&mut self, side: Side, mut producer: Producer) -> Result<()> {
        let producers = &self.stage.producers;
        (producer.side, producer.written) = (side, self.written);
        eventually("a batch is acknowledged", async || {
            let records = producer.records();
            let sent = StoredBatch::read(&batch::write(&records, BatchIdentity::NONE));
            let sent = sent.and_then(|(sent, _)| sent.records()).unwrap_or_default();
            producers.stopped.record_sent(&producer.key(), &sent);
            ensure!(producer.send(&records).await, "{side} takes no write to {}", producer.topic.name);
            Ok(())
        })
        .await?;
        self.written = producer.written;
        Ok(())
    }

    /// From now on, north must show nothing below its present log end, and no group may be there.
    pub fn give_up_history(&mut self, key: &TopicPartition) {
        let end = self.log(Side::Source, key).end;
        self.north_starts.insert(key.clone(), end);
        self.stage.excuse(Excuse::SkippedHistory(key.clone(), end));
    }

    fn start(&self, side: Side, key: &TopicPartition) -> i64 {
        self.north_starts.get(key).copied().filter(|_| side == Side::Source).unwrap_or_default()
    }

    /// Returns the offsets from a partition's log start to its log end.
    pub fn log(&self, side: Side, key: &TopicPartition) -> Range<i64> {
        let range = |found: &Partition| found.log.start()..found.log.end();
        let found = cluster(self.stage, side).cluster.with(|state| state.partition(&key.0, key.1).map(range));
        found.unwrap_or_default()
    }

    /// Writes to every topic, and commits the offsets of the last records.
    pub async fn work(&mut self, side: Side) -> Result<()> {
        for topic in self.topics() {
            self.write(side, &topic).await?;
        }
        for key in self.partitions() {
            let offset =
                self.stage.producers.oracle.acknowledged_in(&key).into_keys().next_back().unwrap_or(0);
            eventually("a commit is acknowledged", async || commit(side, GROUP_ID, &key, offset).await)
                .await?;
            self.positions.insert(key, offset);
        }
        Ok(())
    }

    /// Writes test records to one topic at the destination, and lets the group read ahead there in all topics. Neither
    /// may outlast a revert.
    pub async fn rehearse(&mut self, topic: &str) -> Result<()> {
        self.write(Side::Destination, topic).await?;
        self.keep_records_of(Side::Source, topic);
        for (key, offset) in &self.positions {
            eventually("a commit is acknowledged", async || {
                commit(Side::Destination, GROUP_ID, key, offset + 1).await
            })
            .await?;
        }
        Ok(())
    }

    /// Gives up the records of a topic that follow the last one that the destination has.
    pub fn accept_loss(&self, topic: &str) {
        self.keep_records_of(Side::Destination, topic);
    }

    fn keep_records_of(&self, side: Side, topic: &str) {
        for key in self.partitions().iter().filter(|key| key.0 == topic) {
            let last = self.records(side, key).into_keys().next_back();
            self.stage.producers.oracle.truncate(key, last.map_or(0, |last| last + 1));
        }
    }

    /// Checks that a cluster has every acknowledged record, the last commits and the ACLs. Write access is expected
    /// only if the cluster `takes_writes`.
    pub fn check(&self, side: Side, takes_writes: bool) -> Result<()> {
        for key in self.partitions() {
            let (found, wanted) =
                (self.records(side, &key), self.stage.producers.oracle.acknowledged_in(&key));
            let missing = wanted
                .range(self.start(side, &key)..)
                .find(|(offset, record)| found.get(offset) != Some(record));
            ensure!(missing.is_none(), "{side} lacks the record {missing:?} of {key:?}");
        }
        cluster(self.stage, side).cluster.with(|state| {
            for (key, wanted) in &self.positions {
                let found = state.groups.get(GROUP_ID).and_then(|group| group.offsets.get(&key.0, key.1));
                let found = found.map(|committed| committed.offset);
                let wanted = self.start(side, key).max(*wanted);
                ensure!(
                    found == Some(wanted),
                    "the group is at {found:?} of {key:?} at {side}, not at {wanted}"
                );
            }
            let mut wrong = &state.acls.clone().unwrap_or_default() ^ &self.acls;
            wrong.retain(|acl| takes_writes || acl.operation != WRITE || is_block(acl));
            // A withheld WRITE leaves the DESCRIBE that it includes.
            let is_part = |acl: &Acl| {
                acl.operation == DESCRIBE && self.acls.contains(&Acl { operation: WRITE, ..acl.clone() })
            };
            wrong.retain(|acl| !is_part(acl));
            ensure!(wrong.is_empty(), "these ACLs are missing or left over at {side}: {wrong:?}");
            Ok(())
        })
    }

    pub fn check_same_records(&self) -> Result<()> {
        for key in self.partitions() {
            let [north, mut south] = Side::BOTH.map(|side| self.records(side, &key));
            let south = south.split_off(&self.start(Side::Source, &key));
            ensure!(north == south, "the clusters have different records in {key:?}");
        }
        Ok(())
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let topics = self.topics.iter();
        topics.flat_map(|topic| (0..topic.partitions).map(|index| (topic.name.clone(), index))).collect()
    }

    /// Returns the hashes of the records that a partition shows, by offset.
    fn records(&self, side: Side, key: &TopicPartition) -> BTreeMap<i64, u64> {
        let stored =
            cluster(self.stage, side).cluster.with(|state| state.partition(&key.0, key.1).map(batches));
        let data = stored.into_iter().flatten().filter(|batch| !batch.is_control());
        let records = data.filter_map(|batch| batch.read_records()).flatten();
        let start = self.log(side, key).start;
        records
            .filter(|record| record.offset >= start)
            .map(|record| (record.offset, record.content_hash))
            .collect()
    }
}

pub(super) fn cluster(stage: &Stage, side: Side) -> &SimCluster {
    match side {
        Side::Source => &stage.consumers.source,
        Side::Destination => &stage.consumers.destination,
    }
}

/// The applications create no DENY, and a read-only mirror denies them by name.
fn is_block(acl: &Acl) -> bool {
    acl.permission == DENY && acl.principal == "User:*"
}

/// Returns the topics that have a write block.
pub fn blocked_topics(stage: &Stage, side: Side) -> BTreeSet<String> {
    cluster(stage, side).cluster.with(|state| {
        let denials = state.acls.iter().flatten().filter(|acl| is_block(acl));
        denials.map(|acl| acl.resource_name.clone()).collect()
    })
}

pub fn allow(resource_type: i8, name: &str, operation: i8) -> Acl {
    Acl {
        resource_type,
        pattern_type: LITERAL,
        resource_name: name.to_owned(),
        principal: "User:application".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: ALLOW,
    }
}
