//! Pre-faults memory for the destination's logs. A virtual machine may return free pages to its host. Getting
//! a page back takes longer than all the broker's work on it, which would cut the destination's capacity to a
//! third in the middle of a run. This module therefore touches pages before a run and frees them just before
//! the logs need them.
//!
//! The pages are freed on the destination's core. Linux keeps free pages for the core that freed them, up to
//! an eighth of all memory divided among the cores (`high_max` in /proc/zoneinfo). If another core freed
//! them, the first gigabyte would not reach the destination.

use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context, Result};

use super::cores;

/// The memory that is freed beyond the logs' current size, for the mirror's process.
const AHEAD_BYTES: usize = 256 << 20;
/// Linux returns all large free blocks to the host every two seconds (mm/page_reporting.c), including those freed in
/// advance. The logs then get slow pages until the next poll, so the interval is short.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const PAGE: [u8; 4096] = [1; 4096];

#[derive(Default)]
pub struct MemoryReserve {
    /// The directory of the destination's logs.
    directory: PathBuf,
    bytes_max: usize,
    /// The core to which the destination is pinned, if any.
    core: Option<usize>,
    /// The pre-faulted memory. It is so large that the allocator returns its tail to the kernel when it shrinks.
    touched: Vec<u8>,
}

impl MemoryReserve {
    pub fn new(directory: PathBuf, bytes: u64, core: Option<usize>) -> Self {
        Self { directory, bytes_max: bytes as usize, core, touched: Vec::new() }
    }

    pub fn release_during<T>(&mut self, run: impl FnOnce() -> Result<T>) -> Result<T> {
        self.touched.reserve_exact(self.bytes_max - self.touched.len());
        // Without full optimisation, `resize` would write one byte at a time.
        while self.touched.len() < self.bytes_max {
            self.touched.extend_from_slice(&PAGE[..PAGE.len().min(self.bytes_max - self.touched.len())]);
        }
        let free_before = self.free_bytes()?;
        let (runs, is_over) = channel::<()>();
        std::thread::scope(|scope| {
            let spent = scope.spawn(move || {
                self.core.map_or(Ok(()), cores::pin_current_thread)?;
                while is_over.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let taken = free_before.saturating_sub(self.free_bytes()?) as usize;
                    self.touched.truncate(self.bytes_max.saturating_sub(taken + AHEAD_BYTES));
                    self.touched.shrink_to_fit();
                }
                Ok(())
            });
            let outcome = run();
            drop(runs);
            spent.join().expect("it never panics").and(outcome)
        })
    }

    /// Bytes left in the logs' file system.
    fn free_bytes(&self) -> Result<u64> {
        let found = rustix::fs::statvfs(&self.directory).context("look at the destination's file system")?;
        Ok(found.f_bfree * found.f_frsize)
    }
}
