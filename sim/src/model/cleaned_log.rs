//! Remembers what the destination's log cleaner has changed in a mirror partition. The checks can then judge every
//! batch as Lockstep wrote it.

use std::collections::BTreeSet;

use broker::{Batch, Log};

use crate::model::batches::StoredBatch;

#[derive(Debug, Default)]
pub struct CleanedLog {
    /// The batches that the cleaner has passed, as they were written.
    originals: Vec<Batch>,
    /// The offsets of the records that it has removed, without fillers.
    removed: BTreeSet<i64>,
}

/// The state of a log that was never cleaned.
pub static UNTOUCHED: CleanedLog = CleanedLog { originals: Vec::new(), removed: BTreeSet::new() };

impl CleanedLog {
    /// Records the effect of `compact`, which returns true if it has cleaned the log.
    pub fn record(&mut self, log: &mut Log, compact: impl FnOnce(&mut Log) -> bool) {
        let before: Vec<Batch> = log.batches().cloned().collect();
        if !compact(log) {
            return;
        }
        self.removed.extend(record_offsets(before.iter()).difference(&record_offsets(log.batches())));
        let passed = self.end()..log.compactions().1;
        self.originals
            .extend(before.into_iter().filter(|batch| passed.contains(&batch.header.last_offset())));
    }

    /// Returns the batches of `log` as they were written.
    pub fn written<'a>(&'a self, log: &'a Log) -> impl DoubleEndedIterator<Item = &'a Batch> {
        let deleted = self.originals.partition_point(|batch| batch.header.last_offset() < log.start());
        let end = self.end();
        self.originals[deleted..]
            .iter()
            .chain(log.batches().filter(move |batch| batch.header.base_offset >= end))
    }

    pub fn removed(&self) -> &BTreeSet<i64> {
        &self.removed
    }

    fn end(&self) -> i64 {
        self.originals.last().map_or(0, |batch| batch.header.last_offset() + 1)
    }
}

fn record_offsets<'a>(batches: impl Iterator<Item = &'a Batch>) -> BTreeSet<i64> {
    let records = batches.filter_map(|batch| StoredBatch::read(&batch.bytes)?.0.read_records()).flatten();
    records.filter(|record| !record.is_filler).map(|record| record.offset).collect()
}
