//! Credit bounds the bytes held between a fetch and the destination's acknowledgement (DP-5).
//!
//! A fetch reserves credit for its whole response before it is sent. The response frame stays reserved until
//! its last batch is acknowledged or dropped. One partition's part of a frame is called a *chunk*.
//!
//! A frame carries data for one destination broker only. If the destination has several brokers, each may
//! hold at most half of the link's credit, so a slow broker cannot block the others.
//!
//! A partition that has reached its limit is left out of fetches until the destination has accepted some of
//! its data. A partition that fills gaps has a lower limit, because fills are slow and must not delay other
//! partitions. Its data is copied out of the frame, so that it does not keep the other partitions' data in
//! memory.
//!
//! All these limits shrink with the link's share of the node's [memory](super::memory).

mod invariants;
mod live_reserve;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka::net::frame::{self, FramePool};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::pipeline::memory::{LinkMemory, MemoryPermit, MemoryUse, NodeMemory, ShareClaim};
use crate::status::flow::CreditStatus;

/// One semaphore permit represents this many bytes.
pub(super) const UNIT_BYTES: usize = kafka::record::expansion::PERMIT_BYTES;

const MIB: usize = 1024 * 1024;

/// The most that a partition may hold while it fills gaps. This is enough to keep the partition busy.
const GAP_FILLING_BYTES_MAX: usize = MIB;

/// The smallest fetch for partitions without a backlog. The default credit holds over 16,000 of them.
const IDLE_FETCH_BYTES_MIN: usize = 4 * UNIT_BYTES;
/// Up to this many fetchers, an idle one reserves as much as a busy one. A batch is always returned whole, so a small
/// reservation is more often exceeded.
const FULL_SIZE_FETCHERS_MAX: usize = 512;

/// The limits on the bytes held between fetch and acknowledgement on this node.
///
/// They are part of the node's memory bound, so no link config changes them. Only the simulation changes
/// the limits for a link and a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreditLimits {
    /// The limit for all links together.
    pub node_bytes_max: usize,
    /// The limit for one link.
    pub link_bytes_max: usize,
    /// The limit for one partition. A partition that has reached it is left out of the next fetch.
    pub partition_bytes_max: usize,
}

impl Default for CreditLimits {
    /// With 80 MiB per link and 2 MiB for its live partitions, sixteen responses of 4 MiB
    /// can be in flight from a distant source (`xtask bench`). A partition may hold two full responses, so
    /// that one is fetched while the other is appended. The node's limit leaves twelve links their full credit.
    fn default() -> Self {
        Self { node_bytes_max: 1024 * MIB, link_bytes_max: 82 * MIB, partition_bytes_max: 16 * MIB }
    }
}

/// The credit of one link on this node.
#[derive(Clone, Debug)]
pub struct LinkCredit {
    pool: CreditPool,
    live_reserve: CreditPool,
    partition_bytes_max: usize,
    fetchers: Arc<AtomicUsize>,
    memory: Arc<LinkMemory>,
    slow_bytes: Arc<AtomicUsize>,
}

/// One destination broker's part of a link's credit. Clones share the same credit.
#[derive(Clone, Debug)]
pub struct BrokerCredit {
    link: CreditPool,
    broker: CreditPool,
    link_live_reserve: CreditPool,
    broker_live_reserve: CreditPool,
    fetchers: Arc<AtomicUsize>,
    /// The number of fetchers across all brokers of the link.
    link_fetchers: Arc<AtomicUsize>,
    memory: Arc<LinkMemory>,
    partition_bytes_max: usize,
    /// The bytes of all slow chunks of the link. A chunk is slow if its gaps take long to fill.
    slow_bytes: Arc<AtomicUsize>,
}

#[derive(Clone, Debug)]
struct CreditPool {
    free: Arc<Semaphore>,
    bytes_max: usize,
    /// The pool may use the link's share of the node's memory, divided by this number.
    share_divisor: usize,
    /// Orders the tasks that wait for room in that share.
    queue: Arc<tokio::sync::Mutex<()>>,
}

/// Counts one fetcher among those that share a destination broker's credit, until it is dropped.
#[derive(Debug)]
pub struct FetcherRegistration {
    counts: [Arc<AtomicUsize>; 2],
    _share: ShareClaim,
}

/// The credit for one response frame. It is released when the frame's last chunk is dropped.
#[derive(Debug)]
pub struct FrameCredit {
    broker: OwnedSemaphorePermit,
    link: OwnedSemaphorePermit,
    /// Dropped last, because it wakes the tasks that wait for the other two.
    node: MemoryPermit,
}

/// The credit for one partition's part of a frame.
#[derive(Debug)]
pub struct ChunkCredit {
    _frame: Arc<FrameCredit>,
    outstanding_bytes: Arc<AtomicUsize>,
    bytes: usize,
    slow: Option<SlowChunkCounters>,
}

/// The counters that include a slow chunk until it is dropped.
#[derive(Debug)]
struct SlowChunkCounters {
    partition_chunks: Arc<AtomicUsize>,
    link_bytes: Arc<AtomicUsize>,
}

impl CreditPool {
    fn new(bytes_max: usize, share_divisor: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(bytes_max / UNIT_BYTES)),
            bytes_max,
            share_divisor,
            queue: Arc::default(),
        }
    }

    fn limit_bytes(&self, memory: &LinkMemory) -> usize {
        memory.scarce_share_bytes().map_or(self.bytes_max, |share| share / self.share_divisor)
    }

    /// Acquires `bytes` once they fit into the link's share. An empty pool admits any size.
    async fn acquire_in_share(&self, bytes: usize, memory: &LinkMemory) -> OwnedSemaphorePermit {
        let _turn = self.queue.lock().await;
        let fits = |share: usize| self.in_use_bytes() <= (share / self.share_divisor).saturating_sub(bytes);
        memory.wait_for_room(fits).await;
        self.acquire(bytes).await
    }

    async fn acquire(&self, bytes: usize) -> OwnedSemaphorePermit {
        // A request for more than the pool's capacity would wait forever.
        let units = bytes.min(self.bytes_max).div_ceil(UNIT_BYTES).min(self.bytes_max / UNIT_BYTES);
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        self.free.clone().acquire_many_owned(units).await.expect("the semaphore is never closed")
    }

    fn in_use_bytes(&self) -> usize {
        (self.bytes_max / UNIT_BYTES).saturating_sub(self.free.available_permits()) * UNIT_BYTES
    }

    /// Resizes `permit` to `bytes`. Releases any surplus, or acquires as much of the shortfall as is free.
    fn fit(&self, permit: &mut OwnedSemaphorePermit, bytes: usize) {
        let held = permit.num_permits();
        let needed = bytes.div_ceil(UNIT_BYTES);
        if held > needed {
            drop(permit.split(held - needed));
            return;
        }
        let more = (needed - held).min(self.free.available_permits());
        let more = self.free.clone().try_acquire_many_owned(u32::try_from(more).unwrap_or(u32::MAX));
        // If another task took the permits first, the pool is empty and no fetch can start anyway.
        if let Ok(more) = more {
            permit.merge(more);
        }
    }
}

impl CreditStatus for LinkCredit {
    fn in_use_bytes(&self) -> usize {
        // A fetch that waits for the node's memory has the link's credit already, but uses nothing yet.
        (self.pool.in_use_bytes() + self.live_reserve.in_use_bytes()).min(self.memory.in_use_bytes())
    }
}

impl LinkCredit {
    /// Returns the credit of a link that is alone on its node.
    #[cfg(test)]
    pub fn new(limits: CreditLimits) -> Self {
        Self::sharing(NodeMemory::new(limits), FramePool::new(0))
    }

    /// Returns the credit of one of a node's links. `frames` holds the link's fetch responses.
    pub fn sharing(node: NodeMemory, frames: FramePool) -> Self {
        let CreditLimits { link_bytes_max, partition_bytes_max, .. } = node.limits;
        let reserve_bytes = live_reserve::bytes_of(link_bytes_max);
        Self {
            pool: CreditPool::new(link_bytes_max - reserve_bytes, 1),
            live_reserve: CreditPool::new(reserve_bytes, 1),
            partition_bytes_max,
            fetchers: Arc::default(),
            memory: LinkMemory::new(node, frames),
            slow_bytes: Arc::default(),
        }
    }

    /// Returns the credit for one destination broker: all of the link's credit if it is the only broker,
    /// otherwise half.
    pub fn for_broker(&self, is_only_broker: bool) -> BrokerCredit {
        let divisor = if is_only_broker { 1 } else { 2 };
        BrokerCredit {
            link: self.pool.clone(),
            broker: CreditPool::new(self.pool.bytes_max / divisor, divisor),
            link_live_reserve: self.live_reserve.clone(),
            broker_live_reserve: CreditPool::new(self.live_reserve.bytes_max / divisor, divisor),
            fetchers: Arc::default(),
            link_fetchers: self.fetchers.clone(),
            memory: self.memory.clone(),
            partition_bytes_max: self.partition_bytes_max,
            slow_bytes: self.slow_bytes.clone(),
        }
    }
}

impl BrokerCredit {
    pub fn register_fetcher(&self) -> FetcherRegistration {
        let counts = [self.fetchers.clone(), self.link_fetchers.clone()];
        for count in &counts {
            count.fetch_add(1, Ordering::Relaxed);
        }
        FetcherRegistration { counts, _share: self.claim_share() }
    }

    /// Gives the link a share of the node's memory even while it has no fetcher.
    pub fn claim_share(&self) -> ShareClaim {
        self.memory.claim_share()
    }

    /// Frees the idle frame buffers for which the link's share of the node's memory has no room.
    pub fn trim_frames(&self) {
        self.memory.trim_frames();
    }

    /// Waits until the link must drop its queued batches, because they take another link's memory.
    pub async fn wait_for_reclaim(&self) {
        self.memory.wait_for_reclaim().await;
    }

    /// Returns how many bytes of records one registered fetcher may request, at most `wanted`.
    ///
    /// Together, the fetchers reserve at most five sixths of the broker's credit and of the link's. The rest
    /// can be in flight to the destination, and no fetcher waits for credit behind one that waits for data.
    /// Fetches get the larger part because nodes run near the destination, so the source has the longer round
    /// trip.
    pub fn response_bytes_max(&self, wanted: usize) -> usize {
        wanted.min(frame::fetch_bytes_within(self.fetcher_bytes()))
    }

    /// Returns the limit for a fetcher whose partitions have no backlog. Its request holds credit while the broker waits
    /// for records, so with over a thousand fetchers it must be smaller than the smallest pooled buffer.
    pub fn idle_response_bytes_max(&self) -> usize {
        if self.link_fetchers.load(Ordering::Relaxed) <= FULL_SIZE_FETCHERS_MAX {
            return usize::MAX;
        }
        (self.fetcher_bytes() / UNIT_BYTES * UNIT_BYTES).max(IDLE_FETCH_BYTES_MIN)
    }

    /// Returns one registered fetcher's part of the credit.
    pub fn fetcher_bytes(&self) -> usize {
        // A small share must still hold two responses, so that one is fetched while the other is appended.
        let parts_min = if self.memory.scarce_share_bytes().is_some() { 2 } else { 1 };
        let part = |pool: &CreditPool, fetchers: usize| {
            pool.limit_bytes(&self.memory) / 6 * 5 / fetchers.max(parts_min)
        };
        part(&self.broker, self.fetchers.load(Ordering::Relaxed))
            .min(part(&self.link, self.link_fetchers.load(Ordering::Relaxed)))
    }

    /// Returns true if a partition that holds `outstanding_bytes` may be fetched.
    ///
    /// All partitions that fill gaps share half of the link's credit. They release it slowly, and no
    /// partition can be fetched once all credit is in use.
    pub fn has_room(&self, outstanding_bytes: usize, fills_gaps: bool) -> bool {
        let of_share = self.memory.scarce_share_bytes().map_or(usize::MAX, |share| share / 3);
        let partition_bytes_max = self.partition_bytes_max.min(of_share);
        if !fills_gaps {
            return outstanding_bytes < partition_bytes_max;
        }
        outstanding_bytes < partition_bytes_max.min(GAP_FILLING_BYTES_MAX)
            && self.slow_bytes.load(Ordering::Relaxed) < self.link.limit_bytes(&self.memory) / 2
    }

    /// Takes credit for data that is copied out of its frame. Returns `None` if not enough is free right now.
    pub fn try_reserve(&self, bytes: usize) -> Option<Arc<FrameCredit>> {
        self.try_take(bytes, MemoryUse::Copy).map(Arc::new)
    }

    fn try_take(&self, bytes: usize, purpose: MemoryUse) -> Option<FrameCredit> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).ok()?;
        let take = |pool: &CreditPool| pool.free.clone().try_acquire_many_owned(units).ok();
        let frame = FrameCredit {
            broker: take(&self.broker)?,
            link: take(&self.link)?,
            node: self.memory.try_acquire(bytes, purpose)?,
        };
        self.assert_invariants(&frame);
        Some(frame)
    }

    /// Waits for the credit for a response with `bytes` of records, or for the whole pool if the pool is
    /// smaller.
    pub async fn reserve(&self, bytes: usize) -> CreditReservation {
        // Acquire the broker's credit first, so that a fetcher that waits for it holds no link credit that
        // other brokers could use.
        let kept_bytes = frame::retained_bytes(bytes);
        let broker = self.broker.acquire_in_share(kept_bytes, &self.memory).await;
        let link = self.link.acquire_in_share(kept_bytes, &self.memory).await;
        let node = self.memory.acquire(kept_bytes).await;
        let frame = FrameCredit { broker, link, node };
        self.assert_invariants(&frame);
        CreditReservation { credit: self.clone(), frame }
    }
}

impl Drop for FetcherRegistration {
    fn drop(&mut self) {
        for count in &self.counts {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The credit reserved for a response that has not arrived yet.
#[derive(Debug)]
pub struct CreditReservation {
    credit: BrokerCredit,
    frame: FrameCredit,
}

impl CreditReservation {
    /// Releases the credit that the response did not need.
    ///
    /// A response can also exceed its reservation, because its first batch is always returned whole (KIP-74).
    /// The excess then takes whatever credit is free, and no other fetch starts until credit is released.
    pub fn fit(mut self, bytes: usize) -> Arc<FrameCredit> {
        let bytes = frame::retained_bytes(bytes);
        self.credit.broker.fit(&mut self.frame.broker, bytes);
        self.credit.link.fit(&mut self.frame.link, bytes);
        self.frame.node.fit(bytes);
        self.credit.assert_invariants(&self.frame);
        Arc::new(self.frame)
    }
}

impl ChunkCredit {
    pub fn new(frame: &Arc<FrameCredit>, outstanding_bytes: &Arc<AtomicUsize>, bytes: usize) -> Arc<Self> {
        Arc::new(Self::counted(frame, outstanding_bytes, bytes, None))
    }

    /// Creates the credit for a slow chunk, and counts the chunk in the partition's `slow_chunks`.
    pub fn slow(
        credit: &BrokerCredit,
        frame: &Arc<FrameCredit>,
        outstanding_bytes: &Arc<AtomicUsize>,
        bytes: usize,
        slow_chunks: &Arc<AtomicUsize>,
    ) -> Arc<Self> {
        slow_chunks.fetch_add(1, Ordering::Relaxed);
        credit.slow_bytes.fetch_add(bytes, Ordering::Relaxed);
        let slow = SlowChunkCounters {
            partition_chunks: slow_chunks.clone(),
            link_bytes: credit.slow_bytes.clone(),
        };
        Arc::new(Self::counted(frame, outstanding_bytes, bytes, Some(slow)))
    }

    pub fn is_slow(&self) -> bool {
        self.slow.is_some()
    }

    fn counted(
        frame: &Arc<FrameCredit>,
        outstanding_bytes: &Arc<AtomicUsize>,
        bytes: usize,
        slow: Option<SlowChunkCounters>,
    ) -> Self {
        outstanding_bytes.fetch_add(bytes, Ordering::Relaxed);
        let outstanding_bytes = outstanding_bytes.clone();
        let chunk = Self { _frame: frame.clone(), outstanding_bytes, bytes, slow };
        chunk.assert_invariants();
        chunk
    }
}

impl Drop for ChunkCredit {
    fn drop(&mut self) {
        self.outstanding_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(SlowChunkCounters { partition_chunks, link_bytes }) = &self.slow {
            partition_chunks.fetch_sub(1, Ordering::Relaxed);
            link_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
