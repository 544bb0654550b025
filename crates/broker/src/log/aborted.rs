//! Tracks ended transactions: the aborted ones, which a `read_committed` fetch lists, and those whose marker
//! is not replicated yet.

use std::collections::BTreeSet;

/// An aborted transaction, as a fetch response lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the abort marker.
    pub last_offset: i64,
}

#[derive(Debug, Clone, Copy)]
struct EndedTransaction {
    first_offset: i64,
    marker: i64,
}

#[derive(Debug, Clone, Default)]
pub struct Aborted {
    aborted: Vec<AbortedTransaction>,
    /// The committed and aborted transactions whose marker may not be replicated yet. Others are removed lazily.
    ended: Vec<EndedTransaction>,
}

impl Aborted {
    pub fn ended(
        &mut self,
        producer_id: i64,
        first_offset: i64,
        marker: i64,
        committed: bool,
        replicated: i64,
    ) {
        self.ended.retain(|ended| ended.marker >= replicated);
        self.ended.push(EndedTransaction { first_offset, marker });
        if !committed {
            self.aborted.push(AbortedTransaction { producer_id, first_offset, last_offset: marker });
        }
    }

    pub fn first_unreplicated(&self, high_watermark: i64) -> Option<i64> {
        let waiting = self.ended.iter().filter(|ended| ended.marker >= high_watermark);
        waiting.map(|ended| ended.first_offset).min()
    }

    /// Returns the aborted transactions that overlap `from..to`, sorted by first offset.
    pub fn within(&self, from: i64, to: i64) -> Vec<AbortedTransaction> {
        let mut found: Vec<_> = self
            .aborted
            .iter()
            .filter(|aborted| aborted.last_offset >= from && aborted.first_offset < to)
            .copied()
            .collect();
        found.sort_by_key(|aborted| (aborted.first_offset, aborted.producer_id));
        found
    }

    /// Removes the aborted transactions that end below `limit`, unless their marker's offset is in `needed`.
    pub fn retain_below(&mut self, limit: i64, needed: &BTreeSet<i64>) {
        self.aborted.retain(|aborted| aborted.last_offset >= limit || needed.contains(&aborted.last_offset));
    }

    pub fn forget_below(&mut self, start: i64) {
        self.aborted.retain(|aborted| aborted.last_offset >= start);
        self.ended.retain(|ended| ended.marker >= start);
    }

    pub fn truncate(&mut self, end: i64) {
        self.aborted.retain(|aborted| aborted.last_offset < end);
        self.ended.retain(|ended| ended.marker < end);
    }
}
