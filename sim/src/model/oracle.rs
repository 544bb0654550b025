//! Records what the brokers acknowledged to producers. The final verification compares the mirrors with this
//! record. A write without a response may or may not be in the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::model::source_history::TopicPartition;

/// Records by offset, of each partition.
type RecordsByPartition = BTreeMap<TopicPartition, BTreeMap<i64, u64>>;

/// The acknowledged and aborted records of each partition. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Oracle(Arc<Mutex<OracleState>>);

#[derive(Debug, Default)]
struct OracleState {
    acknowledged: RecordsByPartition,
    aborted: RecordsByPartition,
}

impl Oracle {
    /// Records an acknowledged batch whose transaction, if it had one, was committed.
    pub fn record_acknowledged(&self, key: &TopicPartition, base_offset: i64, records: &[u64]) {
        add(&mut self.state().acknowledged, key, base_offset, records);
    }

    /// Records an acknowledged batch whose transaction was aborted.
    pub fn record_aborted(&self, key: &TopicPartition, base_offset: i64, records: &[u64]) {
        add(&mut self.state().aborted, key, base_offset, records);
    }

    /// Forgets the records from `end` on, which an unclean election removed.
    pub fn truncate(&self, key: &TopicPartition, end: i64) {
        let mut state = self.state();
        let OracleState { acknowledged, aborted } = &mut *state;
        for known in [acknowledged, aborted].into_iter().filter_map(|by_partition| by_partition.get_mut(key))
        {
            known.split_off(&end);
        }
    }

    /// Acknowledged records by offset.
    pub fn acknowledged_in(&self, key: &TopicPartition) -> BTreeMap<i64, u64> {
        self.state().acknowledged.get(key).cloned().unwrap_or_default()
    }

    /// Returns the aborted records by offset. No consumer of a mirror may see them.
    pub fn aborted_in(&self, key: &TopicPartition) -> BTreeMap<i64, u64> {
        self.state().aborted.get(key).cloned().unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, OracleState> {
        self.0.lock()
    }
}

fn add(by_partition: &mut RecordsByPartition, key: &TopicPartition, base_offset: i64, records: &[u64]) {
    by_partition.entry(key.clone()).or_default().extend((base_offset..).zip(records.iter().copied()));
}
