//! Log compaction, modelled on Kafka's log cleaner (`Cleaner`, `MemoryRecords.filterTo`, KIP-534).
//!
//! Below the active segment and the first open transaction, only the newest record of each key remains.
//! Batches keep their offset ranges. An empty batch remains only if it is the last batch of a producer that
//! still has producer state.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::batch::{Header, rewritten};
use super::records::{self, FullRecord};
use super::{Batch, Log, Segment};

/// The topic configs that govern compaction.
#[derive(Debug, Clone, Copy)]
pub struct Compaction {
    /// The share of the cleanable log that must be dirty (`min.cleanable.dirty.ratio`).
    pub dirty_ratio_min: f64,
    /// The minimum time for which a record stays (`min.compaction.lag.ms`).
    pub lag_min_ms: i64,
    /// The time for which a tombstone stays after its first compaction (`delete.retention.ms`).
    pub delete_retention_ms: i64,
}

/// The treatment of a batch from which compaction has removed every record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EmptyBatchPolicy {
    Keep,
    Delete,
}

/// Follows transactions from the first batch to the last (`CleanedTransactionMetadata`).
struct CleanedTransactions {
    /// The first offset and producer id of each aborted transaction that is not reached yet, in descending order.
    to_begin: Vec<(i64, i64)>,
    /// The ongoing aborted transactions by producer id. The value is true once one of their batches was seen.
    aborted: BTreeMap<i64, bool>,
    committed: BTreeSet<i64>,
    /// The marker offsets of aborted transactions that still have batches. Fetches must stop listing the other aborted
    /// transactions, because their markers will be removed.
    needed: BTreeSet<i64>,
}

impl CleanedTransactions {
    fn new(log: &Log, limit: i64) -> Self {
        let within = log.aborted.within(log.start, limit);
        let mut to_begin: Vec<_> =
            within.iter().map(|found| (found.first_offset, found.producer_id)).collect();
        to_begin.reverse();
        Self { to_begin, aborted: BTreeMap::new(), committed: BTreeSet::new(), needed: BTreeSet::new() }
    }

    /// Returns true if the batch was aborted, or is the marker of a transaction that has no batches left.
    fn may_drop(&mut self, batch: &Batch) -> bool {
        let header = &batch.header;
        while let Some((_, begun)) = self.to_begin.pop_if(|(first, _)| *first <= header.last_offset()) {
            self.aborted.insert(begun, false);
        }
        let producer_id = header.producer_id;
        if !header.is_control() {
            let Some(met) = self.aborted.get_mut(&producer_id).filter(|_| header.is_transactional()) else {
                if header.is_transactional() {
                    self.committed.insert(producer_id);
                }
                return false;
            };
            *met = true;
            return true;
        }
        match records::read_full(header, &batch.bytes)
            .ok()
            .and_then(|read| read.first().map(FullRecord::commits))
        {
            Some(true) => !self.committed.remove(&producer_id),
            Some(false) => {
                let holds = self.aborted.remove(&producer_id) == Some(true);
                if holds {
                    self.needed.insert(header.base_offset);
                }
                !holds
            }
            None => true,
        }
    }
}

impl Log {
    /// Compacts the cleanable part of the log if it is dirty enough. Returns true if compaction ran.
    pub fn compact(&mut self, how: Compaction, now_ms: i64, high_watermark: i64) -> bool {
        let limit = self.cleanable_to(how, now_ms, high_watermark);
        if !self.is_dirty_enough(how, limit) {
            return false;
        }
        let newest = self.newest_by_key(limit);
        let last_of_producers: BTreeMap<i64, (i64, i16)> =
            self.producers.iter().map(|(id, known)| (id, (known.last_offset(), known.epoch))).collect();
        let mut transactions = CleanedTransactions::new(self, limit);
        let mut kept = Vec::new();
        for batch in std::mem::take(&mut self.batches) {
            if batch.header.last_offset() >= limit {
                kept.push(batch);
                continue;
            }
            let emptied = match last_of_producers.get(&batch.header.producer_id) {
                Some((last, epoch))
                    if batch.header.has_producer() && is_last(&batch.header, *last, *epoch) =>
                {
                    EmptyBatchPolicy::Keep
                }
                _ => EmptyBatchPolicy::Delete,
            };
            let may_drop = transactions.may_drop(&batch);
            kept.extend(cleaned(batch, &newest, may_drop, emptied, how, now_ms));
        }
        self.aborted.retain_below(limit, &transactions.needed);
        self.batches = kept.into();
        self.recompute_positions();
        self.cleaned_to = limit;
        self.compactions += 1;
        true
    }

    /// Returns the number of compactions and the offset up to which the log is clean.
    pub fn compactions(&self) -> (u64, i64) {
        (self.compactions, self.cleaned_to)
    }

    /// Returns the end of the cleanable range. The range stops at the active segment, at the last stable offset, and at
    /// the first segment with a record younger than the minimum lag.
    fn cleanable_to(&self, how: Compaction, now_ms: i64, high_watermark: i64) -> i64 {
        let active = self.segments.back().map_or(0, |active| active.base);
        let too_young =
            |segment: &&Segment| how.lag_min_ms > 0 && now_ms - segment.max_timestamp < how.lag_min_ms;
        let young = self.segments.iter().find(too_young).map_or(active, |segment| segment.base);
        active.min(young).min(self.last_stable_offset(high_watermark))
    }

    fn is_dirty_enough(&self, how: Compaction, limit: i64) -> bool {
        let bytes = |from: i64| -> u64 {
            let within =
                self.batches.iter().map(|batch| (batch.header.base_offset, batch.bytes.len() as u64));
            within.filter(|(base, _)| (from..limit).contains(base)).map(|(_, bytes)| bytes).sum()
        };
        let (dirty, all) = (bytes(self.cleaned_to), bytes(i64::MIN));
        dirty > 0 && dirty as f64 / all as f64 >= how.dirty_ratio_min
    }

    /// Returns the offset of the newest record of each key, ignoring aborted records.
    fn newest_by_key(&self, limit: i64) -> BTreeMap<Vec<u8>, i64> {
        let mut transactions = CleanedTransactions::new(self, limit);
        let mut newest = BTreeMap::new();
        for batch in self.batches.iter().take_while(|batch| batch.header.last_offset() < limit) {
            if transactions.may_drop(batch) || batch.header.is_control() {
                continue;
            }
            for record in records::read_full(&batch.header, &batch.bytes).unwrap_or_default() {
                let offset = batch.header.base_offset + record.offset_delta;
                newest.extend(record.key.map(|key| (key, offset)));
            }
        }
        newest
    }

    /// Recomputes each batch's position in its segment after compaction.
    fn recompute_positions(&mut self) {
        let ends: Vec<i64> =
            self.segments.iter().skip(1).map(|segment| segment.base).chain([self.end]).collect();
        let active = self.segments.len() - 1;
        for (place, (segment, end)) in self.segments.iter_mut().zip(ends).enumerate() {
            if place == active {
                break;
            }
            *segment = Segment { first_timestamp: segment.first_timestamp, ..Segment::at(segment.base) };
            let base = segment.base;
            for batch in self.batches.iter_mut().filter(|of| (base..end).contains(&of.header.base_offset)) {
                let bytes = batch.bytes.len() as u64;
                batch.position = segment.index.append(bytes, batch.header.last_offset());
                segment.bytes += bytes;
                segment.max_timestamp = segment.max_timestamp.max(batch.header.max_timestamp);
            }
        }
    }
}

/// Returns true if the batch has the producer's last sequence. If the producer state has no batch, a marker with the
/// producer's epoch counts instead.
fn is_last(header: &Header, last_offset: i64, epoch: i16) -> bool {
    match last_offset {
        -1 => header.is_control() && header.producer_epoch == epoch,
        offset => header.last_offset() == offset,
    }
}

fn cleaned(
    batch: Batch,
    newest: &BTreeMap<Vec<u8>, i64>,
    may_drop: bool,
    emptied: EmptyBatchPolicy,
    how: Compaction,
    now_ms: i64,
) -> Option<Batch> {
    let Batch { header, .. } = &batch;
    let horizon_ms = header.delete_horizon_ms();
    let is_expired = horizon_ms.is_some_and(|horizon_ms| horizon_ms <= now_ms);
    // The marker of an empty transaction is retained as long as a tombstone.
    let drops = may_drop && (!header.is_control() || is_expired);
    if drops && emptied == EmptyBatchPolicy::Delete {
        return None;
    }
    // A batch whose records cannot be parsed stays unchanged.
    let Ok(whole) = records::read_full(header, &batch.bytes) else { return Some(batch) };
    let stays = |record: &FullRecord| {
        let offset = header.base_offset + record.offset_delta;
        let is_newest = record.key.as_ref().and_then(|key| newest.get(key)).is_some_and(|at| *at <= offset);
        !drops && (header.is_control() || (is_newest && (record.has_value || !is_expired)))
    };
    let (left, all) = (whole.iter().filter(|record| stays(record)).collect::<Vec<_>>(), whole.len());
    let should_drop = left.iter().any(|record| !record.has_value) && !header.is_control();
    let sets_horizon = horizon_ms.is_none() && (should_drop || (header.is_control() && may_drop));
    if left.is_empty() {
        return (emptied == EmptyBatchPolicy::Keep)
            .then(|| stored(rewritten(&batch.bytes, header, &[], None)));
    }
    if left.len() == all && !sets_horizon {
        return Some(batch);
    }
    let horizon_ms = if sets_horizon { Some(now_ms + how.delete_retention_ms) } else { horizon_ms };
    Some(stored(rewritten(&batch.bytes, header, &left, horizon_ms)))
}

fn stored((header, bytes): (Header, Bytes)) -> Batch {
    Batch { header, bytes, position: 0 }
}
