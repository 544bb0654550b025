//! The steps of the application that reads, processes and writes records. Every input has a unique key, and each step
//! gives its result the same key.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::model::batches::StoredBatch;

pub const INPUT: &str = "transfers";
/// The application purges the records of this topic that it has processed, as Kafka Streams does.
pub const REPARTITION: &str = "ledger-repartition";
pub const OUTPUT: &str = "bookings";
/// The compacted state of the step that writes the output. Only the exactly-once application has it.
pub const CHANGELOG: &str = "ledger-changelog";
pub const PARTITIONS: i32 = 2;

/// A group that writes one result to the topic `to` for each record of the topic `from`.
#[derive(Clone, Copy, Debug)]
pub struct ProcessingStep {
    pub group: &'static str,
    pub from: &'static str,
    pub to: &'static str,
}

pub const SHUFFLE: ProcessingStep = ProcessingStep { group: "ledger", from: INPUT, to: REPARTITION };
pub const BOOK: ProcessingStep = ProcessingStep { group: "ledger", from: REPARTITION, to: OUTPUT };
/// The group and the results of this step appear while the link runs.
pub const AUDIT: ProcessingStep = ProcessingStep { group: "audit", from: INPUT, to: "reports" };
pub const STEPS: [ProcessingStep; 3] = [SHUFFLE, BOOK, AUDIT];

impl ProcessingStep {
    /// Returns the group's committed offset in one partition of the topic that it reads.
    pub fn offset(self, cluster: &broker::State, partition: i32) -> Option<i64> {
        Some(cluster.groups.get(self.group)?.offsets.get(self.from, partition)?.offset)
    }

    pub fn offsets(self, cluster: &broker::State) -> Vec<Option<i64>> {
        (0..PARTITIONS).map(|partition| self.offset(cluster, partition)).collect()
    }
}

/// Returns the offsets and keys of a partition's replicated records, from the offset `from` on.
pub fn keys(cluster: &broker::State, topic: &str, partition: i32, from: i64) -> Vec<(i64, Vec<u8>)> {
    let Some(partition) = cluster.partition(topic, partition) else { return Vec::new() };
    let offsets = from.max(partition.log.start())..partition.high_watermark();
    let batches = partition.log.batches().filter(|batch| batch.header.last_offset() >= offsets.start);
    let stored = batches.filter_map(|batch| Some(StoredBatch::read(&batch.bytes)?.0));
    let records =
        stored.filter(|batch| !batch.is_control()).filter_map(|batch| batch.read_records()).flatten();
    let visible = records
        .filter(|record| offsets.contains(&record.offset) && !record.is_filler && !record.is_substitute);
    visible.filter_map(|record| Some((record.offset, record.key?))).collect()
}

/// Returns the keys that a `read_committed` consumer gets at these offsets, which must be stable and span whole batches.
pub fn committed_keys(partition: &broker::Partition, offsets: &Range<i64>) -> Vec<Vec<u8>> {
    let newest_first =
        partition.log.batches().rev().take_while(|batch| batch.header.base_offset >= offsets.start);
    let (mut commits_next, mut keys) = (BTreeMap::new(), Vec::new());
    for (batch, _) in newest_first.filter_map(|batch| StoredBatch::read(&batch.bytes)) {
        let is_committed = !batch.is_transactional() || commits_next.get(&batch.producer_id) == Some(&true);
        if batch.is_control() {
            commits_next.insert(batch.producer_id, batch.is_commit_marker() == Some(true));
        } else if is_committed && batch.base_offset < offsets.end {
            keys.extend(batch.read_records().into_iter().flatten().rev().filter_map(|record| record.key));
        }
    }
    keys.reverse();
    keys
}
