//! Bounds the log by bytes. openraft counts only entries, and the seal of a cut can take a megabyte.
//!
//! The appended entries form *windows* of a fixed size. When a window is full, everything before it is purged.

use std::sync::Weak;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::handle::Inner;

/// A snapshot of a few megabytes is saved within this time.
const SNAPSHOT_POLL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct LogWindow {
    bytes_max: u64,
    bytes: u64,
    first_index: Option<u64>,
    purges: mpsc::Sender<u64>,
}

impl LogWindow {
    /// The stored entries count towards the first window. The receiver gets the indexes up to which a purge is due.
    pub(crate) fn new(bytes_max: u64, stored_bytes: u64) -> (Self, mpsc::Receiver<u64>) {
        let (purges, due) = mpsc::channel(1);
        (Self { bytes_max, bytes: stored_bytes, first_index: None, purges }, due)
    }

    pub(crate) fn add(&mut self, index: u64, bytes: usize) {
        let first_index = *self.first_index.get_or_insert(index);
        self.bytes += bytes as u64;
        if self.bytes >= self.bytes_max && self.purges.try_send(first_index.saturating_sub(1)).is_ok() {
            self.bytes = 0;
            self.first_index = None;
        }
    }
}

/// Runs until consensus stops or its last handle is dropped.
pub(crate) async fn run(inner: Weak<Inner>, mut due: mpsc::Receiver<u64>) {
    while let Some(index) = due.recv().await {
        if purge(&inner, index).await.is_none() {
            return;
        }
    }
}

/// Returns `None` if consensus has stopped.
async fn purge(inner: &Weak<Inner>, index: u64) -> Option<()> {
    loop {
        let inner = inner.upgrade()?;
        let metrics = inner.raft.metrics().borrow().clone();
        if metrics.snapshot.is_some_and(|last| last.index >= index) {
            return inner.unless_closing(inner.raft.trigger().purge_log(index)).await?.ok();
        }
        if metrics.last_applied.is_some_and(|last| last.index >= index) {
            // openraft ignores this while it builds another snapshot.
            inner.unless_closing(inner.raft.trigger().snapshot()).await?.ok()?;
        }
        drop(inner);
        tokio::time::sleep(SNAPSHOT_POLL).await;
    }
}
