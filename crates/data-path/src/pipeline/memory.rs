//! Divides a node's memory for records (`--memory-max`) among its links.
//!
//! Each link that fetches on the node has an equal *share*. A link never borrows from another, because it could
//! stall with the borrowed memory. Shares shrink when another link starts. If a link still holds more than its new
//! share while another waits for memory, it drops its queued batches and fetches them again later.
//!
//! A batch that is larger than the share is still mirrored. Its link then fetches nothing else, and the excess
//! is not taken from other links.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kafka::net::frame::FramePool;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::credit::{CreditLimits, UNIT_BYTES};

/// The time that a link gets to come down to its share by appending, once another link lacks memory.
const RECLAIM_AFTER: Duration = Duration::from_secs(2);
/// The interval at which a link that has used its share looks whether the share has changed.
const SHARE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The memory of one node. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeMemory {
    pub(super) limits: CreditLimits,
    free: Arc<Semaphore>,
    fetching_links: Arc<AtomicUsize>,
    shortage: Arc<Notify>,
}

impl NodeMemory {
    pub fn new(limits: CreditLimits) -> Self {
        let free = Arc::new(Semaphore::new(limits.node_bytes_max / UNIT_BYTES));
        Self { limits, free, fetching_links: Arc::default(), shortage: Arc::default() }
    }

    /// Lets decompressed batches count against this memory. Call it only in a process that has one node.
    pub fn charge_decompression(&self) {
        kafka::record::expansion::charge_to(self.free.clone());
    }
}

/// One link's account of the node's memory.
#[derive(Debug)]
pub(super) struct LinkMemory {
    node: NodeMemory,
    /// The pool of the link's fetch responses. Its idle buffers count against the share too.
    frames: FramePool,
    claims: parking_lot::Mutex<usize>,
    held_bytes: AtomicUsize,
    /// The part of `held_bytes` that was copied out of frames.
    copied_bytes: AtomicUsize,
    /// The bytes by which large batches exceed the share. They are not in `held_bytes`.
    excess_bytes: AtomicUsize,
    released: Notify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemoryUse {
    Frame,
    /// Data that is copied out of its frame.
    Copy,
}

/// Memory of the node that a link holds until this value is dropped.
#[derive(Debug)]
pub(super) struct MemoryPermit {
    permit: OwnedSemaphorePermit,
    link: Arc<LinkMemory>,
    purpose: MemoryUse,
    excess_bytes: usize,
}

/// Counts a link among those that share the node's memory, until the link's last claim is dropped.
#[derive(Debug)]
pub struct ShareClaim(Arc<LinkMemory>);

impl Drop for ShareClaim {
    fn drop(&mut self) {
        let mut claims = self.0.claims.lock();
        *claims -= 1;
        if *claims == 0 {
            self.0.node.fetching_links.fetch_sub(1, Relaxed);
            self.0.frames.set_limit(0);
        }
    }
}

impl LinkMemory {
    pub fn new(node: NodeMemory, frames: FramePool) -> Arc<Self> {
        let (claims, held_bytes, copied_bytes, excess_bytes, released) = Default::default();
        Arc::new(Self { node, frames, claims, held_bytes, copied_bytes, excess_bytes, released })
    }

    pub fn claim_share(self: &Arc<Self>) -> ShareClaim {
        let mut claims = self.claims.lock();
        *claims += 1;
        if *claims == 1 {
            self.node.fetching_links.fetch_add(1, Relaxed);
        }
        ShareClaim(self.clone())
    }

    fn share_bytes(&self) -> usize {
        let units =
            self.node.limits.node_bytes_max / UNIT_BYTES / self.node.fetching_links.load(Relaxed).max(1);
        units.max(1) * UNIT_BYTES
    }

    /// Returns the link's share if it is below the limit that each link has anyway.
    pub fn scarce_share_bytes(&self) -> Option<usize> {
        Some(self.share_bytes()).filter(|share| *share < self.node.limits.link_bytes_max)
    }

    /// Frees the idle frame buffers for which the share has no room.
    pub fn trim_frames(&self) {
        let room = self.share_bytes().saturating_sub(self.copied_bytes.load(Relaxed));
        self.frames.set_limit(room.min(self.node.limits.link_bytes_max));
    }

    /// Waits until `fits` accepts the link's share, or until memory is no longer scarce.
    pub async fn wait_for_room(&self, fits: impl Fn(usize) -> bool) {
        loop {
            let released = self.released.notified();
            if self.scarce_share_bytes().is_none_or(&fits) {
                return;
            }
            let _ = timeout(SHARE_CHECK_INTERVAL, released).await;
            self.trim_frames();
        }
    }

    /// Waits for `bytes` of the node's memory, or for the link's whole share if that is less.
    pub async fn acquire(self: &Arc<Self>, bytes: usize) -> MemoryPermit {
        loop {
            let units = units(bytes.min(self.share_bytes()));
            if let Ok(permit) = self.node.free.clone().try_acquire_many_owned(units) {
                return self.account(permit, MemoryUse::Frame);
            }
            self.node.shortage.notify_waiters();
            let permits = self.node.free.clone().acquire_many_owned(units);
            if let Ok(permit) = timeout(RECLAIM_AFTER, permits).await {
                return self.account(permit.expect("the semaphore is never closed"), MemoryUse::Frame);
            }
        }
    }

    /// Takes memory if the share has room for it now.
    pub fn try_acquire(self: &Arc<Self>, bytes: usize, purpose: MemoryUse) -> Option<MemoryPermit> {
        if bytes > self.unused_bytes() {
            return None;
        }
        Some(self.account(self.node.free.clone().try_acquire_many_owned(units(bytes)).ok()?, purpose))
    }

    /// Waits until another link lacks memory and this link keeps holding more than its share.
    pub async fn wait_for_reclaim(&self) {
        loop {
            self.node.shortage.notified().await;
            let share = self.share_bytes();
            if self.held_bytes.load(Relaxed) > share {
                tokio::time::sleep(RECLAIM_AFTER).await;
                if self.held_bytes.load(Relaxed) > share.max(self.share_bytes()) {
                    return;
                }
            }
        }
    }

    pub fn in_use_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed) + self.excess_bytes.load(Relaxed)
    }

    pub fn unused_bytes(&self) -> usize {
        self.share_bytes().saturating_sub(self.held_bytes.load(Relaxed))
    }

    fn account(self: &Arc<Self>, permit: OwnedSemaphorePermit, purpose: MemoryUse) -> MemoryPermit {
        let permit = MemoryPermit { permit, link: self.clone(), purpose, excess_bytes: 0 };
        self.held_bytes.fetch_add(permit.bytes(), Relaxed);
        if purpose == MemoryUse::Copy {
            self.copied_bytes.fetch_add(permit.bytes(), Relaxed);
        }
        permit
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}

impl MemoryPermit {
    fn bytes(&self) -> usize {
        self.permit.num_permits() * UNIT_BYTES
    }

    /// Resizes the permit of a frame to `bytes`, as far as the link's share allows.
    pub fn fit(&mut self, bytes: usize) {
        let held = self.bytes();
        let needed = bytes.next_multiple_of(UNIT_BYTES);
        if held >= needed {
            drop(self.permit.split((held - needed) / UNIT_BYTES));
            self.link.held_bytes.fetch_sub(held - needed, Relaxed);
            return self.link.released.notify_waiters();
        }
        let more = (needed - held).min(self.link.unused_bytes());
        if let Ok(permit) = self.link.node.free.clone().try_acquire_many_owned(units(more)) {
            self.permit.merge(permit);
            self.link.held_bytes.fetch_add(more, Relaxed);
        }
        self.excess_bytes = needed - self.bytes();
        self.link.excess_bytes.fetch_add(self.excess_bytes, Relaxed);
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.link.held_bytes.fetch_sub(self.bytes(), Relaxed);
        self.link.excess_bytes.fetch_sub(self.excess_bytes, Relaxed);
        if self.purpose == MemoryUse::Copy {
            self.link.copied_bytes.fetch_sub(self.bytes(), Relaxed);
        }
        self.link.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::credit::{BrokerCredit, FetcherRegistration, FrameCredit, LinkCredit};

    const KIB: usize = 1024;

    fn node(kib: usize) -> NodeMemory {
        NodeMemory::new(CreditLimits { node_bytes_max: kib * KIB, ..CreditLimits::default() })
    }

    fn link(node: &NodeMemory) -> (BrokerCredit, FetcherRegistration) {
        let credit = LinkCredit::sharing(node.clone(), FramePool::new(0)).for_broker(true);
        let registration = credit.register_fetcher();
        (credit, registration)
    }

    /// Takes frames of 10 KiB until the link has to wait.
    async fn fill(credit: &BrokerCredit) -> Vec<Arc<FrameCredit>> {
        let mut frames = Vec::new();
        while let Ok(reserved) = timeout(Duration::from_secs(1), credit.reserve(10 * KIB)).await {
            frames.push(reserved.fit(10 * KIB));
        }
        frames
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_links_leave_the_others_their_share() {
        let node = node(400);
        let mut links: Vec<_> = (0..10).map(|_| link(&node)).collect();
        let mut held = Vec::new();
        for (credit, _) in &links {
            held.push(fill(credit).await);
            assert!(credit.try_reserve(KIB).is_none());
        }
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [4; 10]);
        drop(held);
        links.truncate(2);
        assert_eq!(fill(&links[0].0).await.len(), 20, "links that no longer fetch have no share");
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_larger_than_the_node_blocks_only_its_own_link() {
        let node = node(100);
        let ((large, _one), (other, _two)) = (link(&node), link(&node));
        for expected in [KIB, 5_000 * KIB] {
            let _frame = large.reserve(expected).await.fit(5_000 * KIB);
            assert_eq!((fill(&large).await.len(), fill(&other).await.len()), (0, 5));
        }
        assert_eq!(fill(&large).await.len(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_link_must_give_back_the_share_of_a_new_link() {
        let node = node(100);
        let (stalled, _one) = link(&node);
        let held = fill(&stalled).await;
        let (new, _two) = link(&node);
        let evict = async {
            stalled.wait_for_reclaim().await;
            drop(held);
        };
        let both = async { tokio::join!(evict, new.reserve(10 * KIB)) };
        assert!(timeout(2 * RECLAIM_AFTER, both).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_broker_holds_half_of_a_scarce_share() {
        let link = LinkCredit::sharing(node(100), FramePool::new(0));
        let held = fill(&link.for_broker(false)).await;
        assert_eq!((held.len(), fill(&link.for_broker(false)).await.len()), (5, 5));
    }
}
