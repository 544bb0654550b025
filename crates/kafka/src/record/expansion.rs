//! Charges decompressed records to the node's memory for records.
//!
//! Batches are decompressed without awaiting, so nothing here can wait for that memory. A thread that finds none free
//! takes the *overdraft* instead, which only one thread has at a time. Its holder waits for nothing, and cannot keep it
//! across an `await`.

use std::sync::{Arc, OnceLock};

use parking_lot::{ReentrantMutex, ReentrantMutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes for which one permit of the node's memory stands.
pub const PERMIT_BYTES: usize = 1024;
/// Memory is charged in steps of this size. The first step is free, so ordinary batches share no lock.
pub(super) const STEP_BYTES: usize = 1 << 20;
/// A rewrite holds the records and their copy.
const COPIES: usize = 2;

static OF_PROCESS: OnceLock<Budget> = OnceLock::new();

/// Lets every later decompression in this process take from `memory`.
pub fn charge_to(memory: Arc<Semaphore>) {
    OF_PROCESS.get_or_init(|| Budget::new(memory));
}

struct Budget {
    memory: Arc<Semaphore>,
    overdraft: ReentrantMutex<()>,
}

impl Budget {
    fn new(memory: Arc<Semaphore>) -> Self {
        Self { memory, overdraft: ReentrantMutex::new(()) }
    }
}

/// The memory of one decompressed batch.
pub(crate) struct Charge {
    budget: Option<&'static Budget>,
    covered_bytes: usize,
    permits: Vec<OwnedSemaphorePermit>,
    overdraft: Option<ReentrantMutexGuard<'static, ()>>,
}

impl Charge {
    pub fn new() -> Self {
        Self::of(OF_PROCESS.get())
    }

    fn of(budget: Option<&'static Budget>) -> Self {
        Self { budget, covered_bytes: STEP_BYTES, permits: Vec::new(), overdraft: None }
    }

    /// Returns once the batch may have this size.
    pub fn cover(&mut self, bytes: usize) {
        let Some(budget) = self.budget else { return };
        while self.covered_bytes < bytes && self.overdraft.is_none() {
            match budget.memory.clone().try_acquire_many_owned((COPIES * STEP_BYTES / PERMIT_BYTES) as u32) {
                Ok(permit) => self.permits.push(permit),
                Err(_) => self.overdraft = Some(budget.overdraft.lock()),
            }
            self.covered_bytes += STEP_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_takes_the_free_memory_and_then_the_only_overdraft() {
        let permits = 3 * COPIES * STEP_BYTES / PERMIT_BYTES;
        let budget: &Budget = Box::leak(Box::new(Budget::new(Arc::new(Semaphore::new(permits)))));
        let state = || (budget.memory.available_permits(), budget.overdraft.is_locked());
        let mut charge = Charge::of(Some(budget));
        charge.cover(STEP_BYTES);
        assert_eq!(state(), (permits, false));
        charge.cover(4 * STEP_BYTES);
        assert_eq!(state(), (0, false));
        charge.cover(200 * STEP_BYTES);
        // The check of a rewrite decompresses its result on the same thread.
        Charge::of(Some(budget)).cover(200 * STEP_BYTES);
        assert_eq!(state(), (0, true));
        drop(charge);
        assert_eq!(state(), (permits, false));
    }
}
