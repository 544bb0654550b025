//! Records every batch that the source has ever exposed below its high watermark, and what later happened to
//! it. A mirror may hold records that the source has since deleted, but no others.
//!
//! A transactional record counts as visible only once its commit marker is seen, and the same rule decides
//! which offsets are gaps. The history reads the markers from the log. It does not rely on the broker's list
//! of aborted transactions.

use std::collections::{BTreeMap, BTreeSet};

use broker::{Log, State};

use crate::model::batches::StoredBatch;

/// An upper bound on the records in any simulated producer's batch.
const BATCH_RECORDS_MAX: i64 = 1_000;

/// A topic name and partition index.
pub type TopicPartition = (String, i32);

#[derive(Debug, Default)]
pub struct SourceHistory(BTreeMap<TopicPartition, PartitionHistory>);

#[derive(Debug, Default)]
pub struct PartitionHistory {
    /// The offset below which all batches have been recorded.
    recorded_to: i64,
    /// The batches by base offset. An offset has several only if it was reused after an unclean election.
    batches: BTreeMap<i64, Vec<StoredBatch>>,
    /// The hashes of the records that were visible at each offset.
    records: BTreeMap<i64, Vec<u64>>,
    /// The number of times that each record became visible.
    counts: BTreeMap<u64, usize>,
    /// The offsets of markers, aborted records and holes.
    gaps: BTreeSet<i64>,
    /// The subset of `gaps` that held aborted records.
    aborted: BTreeSet<i64>,
    /// The records whose latest marker aborted them. An earlier marker, lost in an election, may have committed them.
    last_aborted: BTreeSet<(i64, u64)>,
    /// The offsets of once visible records that compaction has removed.
    compacted: BTreeSet<i64>,
    /// The subset of `compacted` that no unclean election has freed for other records.
    gone: BTreeSet<i64>,
    /// The number of times that the log was compacted.
    compactions: u64,
    has_had_compact_policy: bool,
    transactions: TransactionTracker,
    /// The lowest offset to which an unclean election truncated the log.
    lost_from: Option<i64>,
    /// The highest last stable offset that was seen.
    stable_to: i64,
    /// The log start at the last update. `starts` holds every log start seen.
    start: i64,
    starts: BTreeSet<i64>,
}

/// Records by offset.
type Records = Vec<(i64, u64)>;

#[derive(Debug, Default)]
struct TransactionTracker {
    /// The records of each open transaction, by producer id.
    open: BTreeMap<i64, Records>,
    /// The marker offset, producer id and records of each ended transaction.
    ended: Vec<(i64, i64, Records)>,
}

impl SourceHistory {
    /// Records the new batches of the source topics. Returns the partitions whose deleted records reappeared.
    pub fn update(&mut self, source: &State, is_source: impl Fn(&str) -> bool) -> Vec<TopicPartition> {
        let mut undeleted = Vec::new();
        for (name, topic) in source.topics().filter(|(name, _)| is_source(name)) {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if partition.leader.is_none() {
                    continue;
                }
                let partition_history = self.0.entry((name.to_owned(), index)).or_default();
                if partition.log.start() < partition_history.start {
                    undeleted.push((name.to_owned(), index));
                }
                partition_history.has_had_compact_policy |= topic.configs.is_compacted();
                partition_history.start = partition.log.start();
                partition_history.starts.insert(partition_history.start);
                // If every record was deleted, the log ends at its start.
                partition_history.stable_to = partition_history
                    .stable_to
                    .max(partition.last_stable_offset())
                    .max(partition_history.start);
                partition_history.detect_compaction(&partition.log);
                let high_watermark = partition.high_watermark();
                if high_watermark <= partition_history.recorded_to {
                    continue;
                }
                let new = partition.log.batches().rev();
                let new: Vec<_> = new
                    .take_while(|batch| batch.header.last_offset() >= partition_history.recorded_to)
                    .collect();
                for batch in new.into_iter().rev().filter(|b| b.header.last_offset() < high_watermark) {
                    partition_history.add(&batch.bytes);
                }
            }
        }
        undeleted
    }

    /// Records that an unclean election truncated the log to `end`.
    pub fn truncate(&mut self, key: &TopicPartition, end: i64) {
        if let Some(partition_history) = self.0.get_mut(key) {
            partition_history.recorded_to = partition_history.recorded_to.min(end);
            partition_history.lost_from = Some(partition_history.lost_from.map_or(end, |lost| lost.min(end)));
            partition_history.transactions.truncate(end);
            partition_history.gone.split_off(&end);
        }
    }

    pub fn partition(&self, topic: &str, partition: i32) -> Option<&PartitionHistory> {
        self.0.get(&(topic.to_owned(), partition))
    }
}

impl PartitionHistory {
    fn detect_compaction(&mut self, log: &Log) {
        let (count, to) = log.compactions();
        if std::mem::replace(&mut self.compactions, count) == count {
            return;
        }
        let batches = log.batches().take_while(|batch| batch.header.base_offset < to);
        let stored = batches.filter_map(|batch| Some(StoredBatch::read(&batch.bytes)?.0));
        let left = stored.filter(|stored| !stored.is_control()).filter_map(|stored| stored.read_records());
        let left: BTreeSet<i64> = left.flatten().map(|record| record.offset).collect();
        // The log start may lie inside a batch, whose first records remain until compaction.
        let first = log.batches().next().map_or(log.start(), |batch| batch.header.base_offset);
        let shown = self.records.range(first.min(log.start())..to).map(|(offset, _)| *offset);
        let gone: Vec<i64> = shown.filter(|offset| !left.contains(offset)).collect();
        self.compacted.extend(&gone);
        self.gone.extend(gone);
    }

    fn add(&mut self, bytes: &bytes::Bytes) {
        let Some((batch, _)) = StoredBatch::read(bytes) else { return };
        // Below the log start nothing needs to be stored any more.
        self.gaps.extend(self.recorded_to.max(self.start)..batch.base_offset);
        self.recorded_to = batch.next_offset();
        if batch.is_control() {
            self.gaps.extend(batch.base_offset..batch.next_offset());
            self.end_transaction(&batch);
        } else {
            let found = batch.read_records().unwrap_or_default();
            let there: Records = found.iter().map(|record| (record.offset, record.content_hash)).collect();
            let has = |offset: &i64| there.binary_search_by_key(offset, |(at, _)| *at).is_ok();
            self.gaps.extend((batch.base_offset..batch.next_offset()).filter(|offset| !has(offset)));
            match batch.is_transactional() {
                true => self.transactions.open.entry(batch.producer_id).or_default().extend(there),
                false => self.mark_visible(&there),
            }
        }
        self.batches.entry(batch.base_offset).or_default().push(batch);
    }

    /// Handles a marker. Its transaction often has no records in this partition.
    fn end_transaction(&mut self, marker: &StoredBatch) {
        let ended = self.transactions.open.remove(&marker.producer_id).unwrap_or_default();
        if marker.is_commit_marker() == Some(true) {
            self.mark_visible(&ended);
        } else {
            self.gaps.extend(ended.iter().map(|(offset, _)| *offset));
            self.last_aborted.extend(&ended);
            self.aborted.extend(ended.iter().map(|(offset, _)| *offset));
        }
        self.transactions.ended.push((marker.base_offset, marker.producer_id, ended));
    }

    fn mark_visible(&mut self, records: &[(i64, u64)]) {
        for (offset, record) in records {
            self.last_aborted.remove(&(*offset, *record));
            let shown = self.records.entry(*offset).or_default();
            // An election may remove a marker, after which the transaction is committed again.
            if !shown.contains(record) {
                shown.push(*record);
                *self.counts.entry(*record).or_default() += 1;
            }
        }
    }

    /// Returns every batch that was seen with this base offset.
    pub fn batches_at(&self, base_offset: i64) -> &[StoredBatch] {
        self.batches.get(&base_offset).map_or(&[], Vec::as_slice)
    }

    /// Returns true if the log was truncated below `offset`, so the batches around it may have been replaced.
    pub fn has_lost_before(&self, offset: i64) -> bool {
        self.lost_from.is_some_and(|lost| lost < offset)
    }

    /// Returns true if the log has ever started at `offset`.
    pub fn had_log_start(&self, offset: i64) -> bool {
        self.starts.contains(&offset)
    }

    /// Returns the hashes of the records that were visible at `offset`.
    pub fn records_at(&self, offset: i64) -> &[u64] {
        self.records.get(&offset).map_or(&[], Vec::as_slice)
    }

    /// Returns true if the record became visible at `offset`, and no later marker has aborted it.
    pub fn is_committed(&self, offset: i64, record: u64) -> bool {
        self.records_at(offset).contains(&record) && !self.last_aborted.contains(&(offset, record))
    }

    /// Returns the highest log start seen. There may be nothing to mirror below it.
    pub fn highest_start(&self) -> i64 {
        self.starts.last().copied().unwrap_or_default()
    }

    /// Returns the highest last stable offset seen. Every mirrored record lies below it.
    pub fn stable_to(&self) -> i64 {
        self.stable_to
    }

    /// Returns true if the offset holds a marker, an aborted record or a hole, or the source has deleted it.
    pub fn may_be_gap(&self, offset: i64) -> bool {
        offset < self.highest_start() || self.has_no_record_at(offset)
    }

    /// Works like `may_be_gap`, but ignores the log start.
    pub fn has_no_record_at(&self, offset: i64) -> bool {
        self.gaps.contains(&offset) || self.compacted.contains(&offset)
    }

    /// Returns true if the source has removed a tombstone of `key`, and every record of it below `offset`. An unclean
    /// election can also leave a key without a record.
    pub fn has_deleted(&self, key: &[u8], offset: i64) -> bool {
        let batches = self.batches.values().flatten().filter(|batch| !batch.is_control());
        let mut records: Vec<_> = batches.filter_map(StoredBatch::read_records).flatten().collect();
        records.retain(|record| {
            record.key.as_deref() == Some(key) && self.is_committed(record.offset, record.content_hash)
        });
        let is_removed = |at: i64| self.compacted.contains(&at) || at < self.highest_start();
        let is_lost = |at: i64| self.has_lost_before(at + 1);
        records
            .iter()
            .all(|record| record.offset >= offset || is_removed(record.offset) || is_lost(record.offset))
            && records
                .iter()
                .any(|record| (record.is_tombstone && is_removed(record.offset)) || is_lost(record.offset))
    }

    /// Returns true if the topic is or was a compacted one. Its log can start with a hole before any compaction.
    pub fn is_compacted(&self) -> bool {
        self.has_had_compact_policy || self.compactions > 0
    }

    /// Returns the offsets of once visible records that compaction removed. A mirror may or may not have copied them.
    pub fn compacted(&self) -> &BTreeSet<i64> {
        &self.compacted
    }

    /// Offsets whose record a mirror may have or lack now.
    pub fn gone(&self) -> &BTreeSet<i64> {
        &self.gone
    }

    /// Returns the batches that cover this offset, as they were first written.
    pub fn batches_around(&self, offset: i64) -> impl Iterator<Item = &StoredBatch> {
        // After an unclean election, batches with different base offsets may cover the same offset.
        let all = self.batches.range(offset - BATCH_RECORDS_MAX..=offset).rev();
        all.flat_map(|(_, versions)| versions).filter(move |batch| offset < batch.next_offset())
    }

    /// The first record below `end` that was aborted.
    pub fn first_aborted(&self, end: i64) -> Option<i64> {
        self.aborted.first().copied().filter(|offset| *offset < end)
    }

    pub fn count(&self, record: u64) -> usize {
        self.counts.get(&record).copied().unwrap_or_default()
    }

    /// Returns the size of the record batches that begin within `offsets`. Batches that compaction has changed do not
    /// count, because their current size is unknown.
    pub fn bytes_within(&self, offsets: std::ops::Range<i64>) -> usize {
        if offsets.is_empty() {
            return 0;
        }
        let batches = self.batches.range(offsets).filter(|(offset, _)| !self.gaps.contains(offset));
        let batches = batches.filter_map(|(offset, versions)| Some((*offset, versions.last()?)));
        let is_whole = |offset: i64, batch: &StoredBatch| {
            self.compacted.range(offset..batch.next_offset()).next().is_none()
        };
        let whole = batches.filter(|(offset, batch)| is_whole(*offset, batch));
        whole.map(|(_, batch)| test_client::batch::HEADER_BYTES + batch.payload.len()).sum()
    }
}

impl TransactionTracker {
    /// Drops the records from `end` on, and reopens the transactions whose markers were truncated.
    fn truncate(&mut self, end: i64) {
        let (gone, kept) =
            std::mem::take(&mut self.ended).into_iter().partition(|(marker, ..)| *marker >= end);
        self.ended = kept;
        let gone: Vec<(i64, i64, Records)> = gone;
        for (_, producer_id, records) in gone {
            self.open.entry(producer_id).or_default().extend(records);
        }
        for records in self.open.values_mut() {
            records.retain(|(offset, _)| *offset < end);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use broker::{Cluster, Endpoint, Settings, TopicConfigs};
    use test_client::batch::{self, BatchIdentity, Record};

    use super::*;

    const TOPIC: &str = "orders";

    /// A batch of one record, in a segment of its own.
    fn put(log: &mut Log, configs: &TopicConfigs, key: &str) {
        let record = Record {
            timestamp_ms: 1_000,
            key: Some(key.into()),
            value: Some(b"v".to_vec()),
            headers: vec![],
        };
        let batch = batch::write(&[record], BatchIdentity::NONE);
        log.append(&batch, &configs.rules(), 0, 1_000).expect("the input is valid");
    }

    #[test]
    fn record_that_replaces_a_compacted_one_is_not_gone() {
        let mut configs = TopicConfigs::default();
        configs.set("cleanup.policy", "compact").expect("the broker knows the config");
        configs.set("segment.bytes", "100").expect("the broker knows the config");
        let endpoints = vec![Endpoint { id: 1, host: "broker".to_owned(), port: 9092 }];
        let cluster = Cluster::new(Settings::new("id", endpoints, 1), Arc::new(|| 1_000));
        cluster.with(|state| state.create_topic(TOPIC, 1, 1, configs.clone()));
        let mut history = SourceHistory::default();
        let mut after = |act: &dyn Fn(&mut Log)| {
            cluster.with(|state| {
                act(&mut state.partition_mut(TOPIC, 0).expect("the topic exists").log);
                history.update(state, |_| true);
            });
            let partition_history = history.partition(TOPIC, 0).expect("the input is valid");
            let (gone, bytes) = (partition_history.gone().clone(), partition_history.bytes_within(0..4));
            history.truncate(&(TOPIC.to_owned(), 0), 1);
            (gone, bytes)
        };
        let (shown, whole_bytes) =
            after(&|log| ["a", "b", "b", "c"].iter().for_each(|key| put(log, &configs, key)));
        assert_eq!(shown, BTreeSet::new());
        let (compacted, left_bytes) = after(&|log| {
            let how = configs.compaction().expect("the topic is compacted");
            assert!(log.compact(how, 1_000, log.end()));
        });
        assert_eq!((compacted, left_bytes * 4), (BTreeSet::from([1]), whole_bytes * 3));
        let (elected, _) = after(&|log| {
            log.truncate(1);
            put(log, &configs, "d");
        });
        assert_eq!(elected, BTreeSet::new());
    }
}
