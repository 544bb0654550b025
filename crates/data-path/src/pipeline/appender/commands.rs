//! The commands that an appender accepts, and the types through which it reports to partitions.

use std::sync::Arc;

use kafka::record::split::{AppendPath, Piece};

use crate::lease::LeaseGeneration;
use crate::pipeline::RunObserver;
use crate::pipeline::append_queue::{AppendQueue, AppendedBatch, QueueEnd, QueueStopReason};
use crate::pipeline::credit::ChunkCredit;
use crate::status::metrics::AppendMetrics;
use crate::status::registry::PartitionStats;

/// Identifies a mirror partition within one appender.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueKey {
    /// The mirror topic at the destination.
    pub topic: Arc<str>,
    pub partition: i32,
}

/// The arguments for opening an append queue.
pub struct OpenQueue {
    pub key: QueueKey,
    pub queue: AppendQueue,
    pub stats: Arc<PartitionStats>,
    pub owner: QueueOwner,
    pub metrics: AppendMetrics,
    /// The lease generation under which the run began, if the node held a lease.
    pub lease_generation: Option<LeaseGeneration>,
    /// The destination's leader epoch when the run began.
    pub leader_epoch: i32,
}

/// Reports the end of an append queue to its partition exactly once, even if the queue is dropped before it
/// is opened.
pub struct QueueOwner {
    partition: Arc<dyn RunObserver>,
    pub(super) run: u64,
    has_reported: bool,
}

impl QueueOwner {
    pub fn new(partition: Arc<dyn RunObserver>, run: u64) -> Self {
        Self { partition, run, has_reported: false }
    }

    pub(super) fn report(&mut self, end: QueueEnd) {
        if !std::mem::replace(&mut self.has_reported, true) {
            self.partition.queue_ended(self.run, end);
        }
    }
}

impl Drop for QueueOwner {
    fn drop(&mut self) {
        let stop = QueueStopReason::ConnectionLost { reason: "the appender ended".into() };
        self.report(QueueEnd { reason: stop, in_doubt: false, other_owner_until: None, unread_until: None });
    }
}

impl AppendMetrics {
    pub(super) fn record_append(&self, appended: &AppendedBatch, stats: &PartitionStats) {
        self.mirror.batches(appended.path).increment(1);
        if appended.fillers > 0 {
            self.mirror.filled_offsets(self.filler_kind).increment(appended.fillers as u64);
            stats.record_filled(self.filler_kind, appended.fillers as u64);
        }
        if !matches!(appended.path, AppendPath::Filler | AppendPath::Tombstones) {
            self.mirror.bytes.increment(appended.bytes as u64);
            self.mirror.records.increment((appended.records - appended.fillers) as u64);
        }
    }
}

pub enum AppenderCommand {
    Open(Box<OpenQueue>),
    /// Stops sending. The queue reports its end once nothing is in flight.
    Close {
        key: QueueKey,
        run: u64,
    },
    /// Sends the pending data, then ends the queue.
    Finish {
        key: QueueKey,
        run: u64,
    },
    Enqueue {
        key: QueueKey,
        run: u64,
        pieces: Vec<Piece>,
        credit: Arc<ChunkCredit>,
    },
}
