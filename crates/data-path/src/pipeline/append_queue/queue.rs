//! The pending items of an append queue. Adjacent pending batches are coalesced into one batch, but no batch
//! is ever delayed for that purpose (ADR 14).

use std::collections::VecDeque;
use std::sync::Arc;

use kafka::record::batch::RawBatch;
use kafka::record::coalesce::AdjacentBatches;
use kafka::record::reencode;
use kafka::record::split::{AppendPath, Gap, PaddedBatch, Piece};

use crate::pipeline::credit::ChunkCredit;

/// The maximum size of a coalesced batch. At this size, the broker's cost per batch is negligible compared
/// with its cost for the records.
pub const COALESCED_BYTES_MAX: usize = 1_000_000;

/// The size limits for the batches of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSizeLimits {
    /// The mirror topic's `max.message.bytes`.
    pub max: usize,
    /// The maximum size of a coalesced batch. Zero disables coalescing.
    pub coalesced_max: usize,
}

#[derive(Debug)]
pub(super) enum PendingItem {
    Batches(BatchGroup),
    Gap(Gap, Arc<ChunkCredit>),
}

/// Adjacent batches that will be sent as one, with the credit for their bytes.
#[derive(Debug)]
pub(super) struct BatchGroup {
    pub batches: AdjacentBatches,
    pub path: AppendPath,
    /// The number of filler records in the batches.
    pub fillers: i64,
    /// Set for a padded batch, which is never coalesced. See [`PaddedBatch::oldest_ms`].
    padded_oldest_ms: Option<i64>,
    credit: Vec<Arc<ChunkCredit>>,
}

/// A batch to send.
pub(super) struct DequeuedBatch {
    pub batch: RawBatch,
    pub path: AppendPath,
    pub credit: Vec<Arc<ChunkCredit>>,
}

#[derive(Debug)]
pub(super) struct PendingItems {
    items: VecDeque<PendingItem>,
    limits: BatchSizeLimits,
}

impl PendingItems {
    pub fn new(limits: BatchSizeLimits) -> Self {
        // Most partitions of a large link never queue more than one item.
        Self { items: VecDeque::with_capacity(1), limits }
    }

    #[inline]
    pub fn push(&mut self, piece: Piece, credit: &Arc<ChunkCredit>) {
        match piece {
            Piece::Gap(gap) => self.items.push_back(PendingItem::Gap(gap, credit.clone())),
            Piece::Padded(PaddedBatch { batch, fillers, oldest_ms }) => {
                let group = BatchGroup::new(batch, AppendPath::Reencoded, vec![credit.clone()]);
                let group = BatchGroup { fillers, padded_oldest_ms: Some(oldest_ms), ..group };
                self.items.push_back(PendingItem::Batches(group));
            }
            Piece::Batch(batch, AppendPath::Reencoded) => {
                // A batch that cannot be split is sent unchanged, and the broker may reject it.
                let parts =
                    reencode::split_to_fit(batch.clone(), self.limits.max).unwrap_or_else(|_| vec![batch]);
                parts.into_iter().for_each(|part| self.push_batch(part, AppendPath::Reencoded, credit));
            }
            Piece::Batch(batch, path) => self.push_batch(batch, path, credit),
        }
    }

    #[inline(always)]
    fn push_batch(&mut self, mut batch: RawBatch, path: AppendPath, credit: &Arc<ChunkCredit>) {
        if let Some(PendingItem::Batches(last)) = self.items.back_mut()
            && last.path == path
            && last.padded_oldest_ms.is_none()
            && !matches!(path, AppendPath::Filler | AppendPath::Tombstones)
        {
            match last.batches.try_push(batch, self.limits.coalesced_max) {
                None => {
                    if !last.credit.last().is_some_and(|held| Arc::ptr_eq(held, credit)) {
                        last.credit.push(credit.clone());
                    }
                    return;
                }
                Some(separate) => batch = separate,
            }
        }
        self.items.push_back(PendingItem::Batches(BatchGroup::new(batch, path, vec![credit.clone()])));
    }

    pub fn push_front(&mut self, batch: RawBatch, path: AppendPath, credit: Arc<ChunkCredit>) {
        self.items.push_front(PendingItem::Batches(BatchGroup::new(batch, path, vec![credit])));
    }

    pub fn front(&self) -> Option<&PendingItem> {
        self.items.front()
    }

    /// Returns true if the next item or the one after it is a gap.
    pub fn is_near_gap(&self) -> bool {
        self.items.iter().take(2).any(|item| matches!(item, PendingItem::Gap(..)))
    }

    /// Returns true if the gap at the front ends at this offset, and the next item is a batch.
    pub fn has_batch_behind_gap_at(&self, end: i64) -> bool {
        matches!(self.items.front(), Some(PendingItem::Gap(gap, _)) if gap.to == end)
            && matches!(self.items.get(1), Some(PendingItem::Batches(_)))
    }

    /// Returns an upper bound on the size of the batch at the front, or 0 if no batch is at the front.
    pub fn front_bytes(&self) -> usize {
        match self.items.front() {
            Some(PendingItem::Batches(group)) => group.batches.size_bytes(),
            _ => 0,
        }
    }

    /// Splits the group at the front so that it coalesces to at most `bytes_max` bytes. The group always
    /// keeps its first batch.
    pub fn limit_front(&mut self, bytes_max: usize) {
        let Some(PendingItem::Batches(front)) = self.items.front_mut() else { return };
        let Some(rest) = front.batches.split_off(bytes_max.min(self.limits.coalesced_max)) else { return };
        let rest = BatchGroup { batches: rest, credit: front.credit.clone(), ..*front };
        self.items.insert(1, PendingItem::Batches(rest));
    }

    /// Removes and returns the batch at the front, coalescing it if it is a group.
    ///
    /// Returns `None` if the front is not a batch or if coalescing fails. After a failure, the group's
    /// batches are queued separately.
    pub fn take_front(&mut self) -> Option<DequeuedBatch> {
        let BatchGroup { batches, path, credit, .. } = match self.items.pop_front()? {
            PendingItem::Batches(group) => group,
            gap @ PendingItem::Gap(..) => {
                self.items.push_front(gap);
                return None;
            }
        };
        if batches.is_single() {
            return batches.into_batches().next().map(|batch| DequeuedBatch { batch, path, credit });
        }
        match batches.coalesce() {
            Ok(batch) => Some(DequeuedBatch { batch, path: AppendPath::Coalesced, credit }),
            Err(reason) => {
                let offset = batches.first().header.base_offset;
                tracing::warn!(offset, "cannot coalesce batches, sending them separately: {reason}");
                for batch in batches.into_batches().rev() {
                    let separate = BatchGroup::new(batch, path, credit.clone());
                    self.items.push_front(PendingItem::Batches(separate));
                }
                None
            }
        }
    }

    /// Removes the offsets below `to` from the gap at the front. Does nothing if a stop has cleared the queue
    /// in the meantime.
    pub fn shorten_gap(&mut self, to: i64) {
        let Some(PendingItem::Gap(gap, _)) = self.items.front_mut() else { return };
        gap.from = to;
        if gap.offsets() == 0 {
            self.items.pop_front();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn clear(&mut self) {
        self.items.clear();
    }
}

impl BatchGroup {
    fn new(batch: RawBatch, path: AppendPath, credit: Vec<Arc<ChunkCredit>>) -> Self {
        let fillers = if path == AppendPath::Filler { batch.header.record_count.into() } else { 0 };
        Self { batches: AdjacentBatches::new(batch), path, fillers, padded_oldest_ms: None, credit }
    }

    /// Returns the oldest timestamp with which an earlier run may have sent a part of this group on its own.
    pub fn oldest_ms(&self) -> i64 {
        self.padded_oldest_ms.unwrap_or_else(|| self.batches.least_max_timestamp())
    }
}
