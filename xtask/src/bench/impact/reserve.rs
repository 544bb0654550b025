//! Memory for the destination's logs that is really there. A virtual machine may give free pages back to its host, and getting one
//! again takes longer than all that a broker does with it: in the middle of a run the destination would have a third of its
//! capacity. So pages are touched before a run, and set free just ahead of the logs.

use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context, Result};

/// So large that the allocator gives each back to the kernel at once.
const CHUNK_BYTES: usize = 64 << 20;
/// Free beyond what the logs have taken: for the next moments, and for the mirror's process.
const AHEAD_CHUNKS: usize = 12;
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Reserve {
    /// Of the destination's logs.
    directory: PathBuf,
    chunks_max: usize,
    chunks: Vec<Vec<u8>>,
}

impl Reserve {
    pub fn new(directory: PathBuf, bytes: u64) -> Self {
        Self { directory, chunks_max: bytes as usize / CHUNK_BYTES, chunks: Vec::new() }
    }

    pub fn spend_during<T>(&mut self, run: impl FnOnce() -> Result<T>) -> Result<T> {
        self.chunks.resize_with(self.chunks_max, || vec![1; CHUNK_BYTES]);
        let room_before = self.room()?;
        let (runs, is_over) = channel::<()>();
        std::thread::scope(|scope| {
            let spent = scope.spawn(move || {
                while is_over.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                    let taken = room_before.saturating_sub(self.room()?) as usize / CHUNK_BYTES;
                    self.chunks.truncate(self.chunks_max.saturating_sub(taken + AHEAD_CHUNKS));
                }
                Ok(())
            });
            let outcome = run();
            drop(runs);
            spent.join().expect("it never panics").and(outcome)
        })
    }

    /// Bytes left in the logs' file system.
    fn room(&self) -> Result<u64> {
        let found = rustix::fs::statvfs(&self.directory).context("look at the destination's file system")?;
        Ok(found.f_bfree * found.f_frsize)
    }
}
