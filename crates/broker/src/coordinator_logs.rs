//! The optional topics `__transaction_state` and `__consumer_offsets`, in Kafka's record formats.
//!
//! The coordinators never read these logs. Each change of their state is appended and replicated before any client or
//! marker can show it.

use std::collections::BTreeMap;

use bytes::BufMut;

use crate::configs::TopicConfigs;
use crate::coordinator::coordinator_partition;
use crate::groups::{Committed, GroupOffsets};
use crate::log::KeyValue;
use crate::state::State;
use crate::transactions::{Key, ProducerEpoch, Status, Transaction};

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The partitions of each topic. The number divides Kafka's default, so Kafka's hash still selects the partition.
const PARTITIONS: usize = 2;
const TRANSACTION_KEY_VERSION: i16 = 0;
const TRANSACTION_VALUE_VERSION: i16 = 0;
const OFFSET_KEY_VERSION: i16 = 1;
const OFFSET_VALUE_VERSION: i16 = 3;

/// The state that the logs already hold.
#[derive(Debug, Default)]
pub(crate) struct CoordinatorLogs {
    transactions: BTreeMap<String, Revision>,
    offsets: BTreeMap<String, GroupOffsets>,
}

/// Differs between any two successive states of a transactional id.
type Revision = (ProducerEpoch, Status, usize);

impl CoordinatorLogs {
    /// Returns the logs for a copy of the cluster that has the groups' offsets and no transactions.
    pub fn without_transactions(&self) -> Self {
        Self { transactions: BTreeMap::new(), offsets: self.offsets.clone() }
    }
}

impl State {
    /// Creates `__transaction_state` and `__consumer_offsets`, whose leaders become the coordinators. Call this before
    /// the first transaction.
    pub fn keep_coordinator_logs(&mut self) {
        if self.coordinator_logs.is_some() {
            return;
        }
        self.coordinator_logs = Some(CoordinatorLogs::default());
        let mut configs = TopicConfigs::default();
        configs.set("cleanup.policy", "compact").unwrap_or_else(|_| unreachable!("a valid config"));
        for topic in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC] {
            let assignment = (0..PARTITIONS).map(|turn| self.replicas_for(turn, 3)).collect();
            self.create_assigned(topic, assignment, configs.clone());
        }
    }

    pub(crate) fn is_coordinator_log(&self, topic: &str) -> bool {
        self.coordinator_logs.is_some() && [TRANSACTIONS_TOPIC, OFFSETS_TOPIC].contains(&topic)
    }

    /// Returns the group's `__consumer_offsets` partition. Transactions name it even if the topic does not exist.
    pub(crate) fn offsets_key(&self, group: &str) -> Key {
        let partition = match self.coordinator_logs {
            Some(_) => log_partition(group),
            None => coordinator_partition(group) as i32,
        };
        (OFFSETS_TOPIC.to_owned(), partition)
    }

    /// Appends what has changed since the last call.
    pub(crate) fn write_coordinator_logs(&mut self) {
        let Some(mut logs) = self.coordinator_logs.take() else { return };
        self.log_offsets(&mut logs.offsets);
        self.log_transactions(&mut logs.transactions);
        self.coordinator_logs = Some(logs);
    }

    fn log_transactions(&mut self, logged: &mut BTreeMap<String, Revision>) {
        let expired = logged.keys().filter(|id| self.transactions.get(id).is_none());
        let mut values: Vec<_> = expired.map(|id| (id.clone(), None)).collect();
        logged.retain(|id, _| self.transactions.get(id).is_some());
        for (id, transaction) in self.transactions.iter() {
            let producer = (transaction.producer_id, transaction.producer_epoch);
            let revision = (producer, transaction.status, transaction.logged_partitions().len());
            if logged.get(id) != Some(&revision) {
                logged.insert(id.to_owned(), revision);
                values.push((id.to_owned(), Some(transaction_value(transaction, self.now_ms))));
            }
        }
        for (id, value) in values {
            let mut key = TRANSACTION_KEY_VERSION.to_be_bytes().to_vec();
            put_string(&mut key, &id);
            self.append_to_log(TRANSACTIONS_TOPIC, &id, None, &[(key, value)]);
        }
    }

    fn log_offsets(&mut self, logged: &mut BTreeMap<String, GroupOffsets>) {
        let deleted = logged.keys().filter(|id| self.groups.get(id).is_none()).cloned();
        let changed = self.groups.iter().filter(|(id, group)| logged.get(*id) != Some(&group.offsets));
        let groups: Vec<String> = deleted.chain(changed.map(|(id, _)| id.to_owned())).collect();
        for group in groups {
            let before = logged.remove(&group).unwrap_or_default();
            let after = self.groups.get(&group).map(|group| group.offsets.clone());
            logged.extend(after.clone().map(|after| (group.clone(), after)));
            let after = after.unwrap_or_default();
            let mut batches: BTreeMap<Option<i64>, Vec<KeyValue>> = BTreeMap::new();
            for (producer_id, partition, committed) in after.changes_since(&before) {
                let record = (offset_key(&group, partition), committed.map(offset_value));
                batches.entry(producer_id).or_default().push(record);
            }
            for (producer_id, records) in batches {
                let producer = producer_id.map(|id| {
                    let owner = self.transactions.iter().find(|(_, known)| known.producer_id == id);
                    (id, owner.map_or(0, |(_, known)| known.producer_epoch))
                });
                self.append_to_log(OFFSETS_TOPIC, &group, producer, &records);
            }
        }
    }

    fn append_to_log(
        &mut self,
        topic: &str,
        id: &str,
        producer: Option<ProducerEpoch>,
        records: &[KeyValue],
    ) {
        let now_ms = self.now_ms;
        if let Some(partition) = self.partition_mut(topic, log_partition(id)) {
            partition.release_followers();
            partition.log.append_as_coordinator(producer, records, partition.leader_epoch, now_ms);
        }
    }
}

/// Returns the partition that holds this group or transactional id.
pub(crate) fn log_partition(id: &str) -> i32 {
    (coordinator_partition(id) % PARTITIONS) as i32
}

/// Encodes Kafka's `TransactionLogValue`.
fn transaction_value(transaction: &Transaction, now_ms: i64) -> Vec<u8> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in transaction.logged_partitions() {
        topics.entry(topic).or_default().push(*partition);
    }
    let mut out = TRANSACTION_VALUE_VERSION.to_be_bytes().to_vec();
    out.put_i64(transaction.producer_id);
    out.put_i16(transaction.producer_epoch);
    out.put_i32(transaction.timeout_ms);
    // The states are declared in the order of Kafka's ids.
    out.put_i8(transaction.status as i8);
    out.put_i32(if transaction.status == Status::Empty { -1 } else { topics.len() as i32 });
    for (topic, partitions) in topics {
        put_string(&mut out, topic);
        out.put_i32(partitions.len() as i32);
        partitions.into_iter().for_each(|partition| out.put_i32(partition));
    }
    out.put_i64(now_ms);
    out.put_i64(transaction.started_ms);
    out
}

/// Encodes Kafka's `OffsetCommitKey`.
fn offset_key(group: &str, (topic, partition): &Key) -> Vec<u8> {
    let mut out = OFFSET_KEY_VERSION.to_be_bytes().to_vec();
    put_string(&mut out, group);
    put_string(&mut out, topic);
    out.put_i32(*partition);
    out
}

/// Encodes Kafka's `OffsetCommitValue`.
fn offset_value(committed: &Committed) -> Vec<u8> {
    let mut out = OFFSET_VALUE_VERSION.to_be_bytes().to_vec();
    out.put_i64(committed.offset);
    out.put_i32(committed.leader_epoch);
    put_string(&mut out, &committed.metadata);
    out.put_i64(committed.committed_ms);
    out
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}
