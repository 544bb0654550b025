//! The input and output types of an append queue.

use std::time::Duration;

use catalog::{FillIdentity, ProducerIdentity};
use kafka::record::batch::OutgoingBatch;
use kafka::record::split::{AppendPath, Gap};
use tokio::time::Instant;

use super::{BatchSizeLimits, EarlyFill, GapFillMethod, LateWrites};

/// The initial state of an append queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueStart {
    pub producer: ProducerIdentity,
    /// The known log end offset of the mirror partition.
    pub position: i64,
    /// The sequence of the next record.
    pub next_sequence: i32,
    pub fill_method: GapFillMethod,
    pub batch_bytes: BatchSizeLimits,
    /// The last timestamp in the broker's producer state, in milliseconds since the Unix epoch. `None` if the
    /// broker has no state for this producer.
    pub producer_timestamp_ms: Option<i64>,
    /// How long brokers keep producer state, in milliseconds.
    pub expiration_ms: i64,
    /// The maximum request size. A broker closes the connection without a response if a request is larger.
    pub request_bytes_max: usize,
    /// The time after which no request of an earlier run or owner can still arrive.
    pub in_flight_expires_at: Instant,
    /// True if the log end was read after `in_flight_expires_at`. Otherwise it must be read again before
    /// anything unguarded is sent.
    pub is_end_read_after_expiry: bool,
    /// The writes that may arrive until `in_flight_expires_at`.
    pub late_writes: LateWrites,
    pub early_fill: EarlyFill,
    /// No later owner fences the run's markers, so a request may fill a whole gap that ends at or below this offset.
    pub backlog_end: Option<i64>,
    /// The time at which the producer state was last confirmed, on the uptime clock.
    pub guard_confirmed_at: Duration,
}

impl QueueStart {
    /// Returns true if neither the log nor the producer state shows an earlier append.
    pub fn is_new(&self) -> bool {
        self.position == 0 && self.producer_timestamp_ms.is_none()
    }
}

/// The lease status and the uptime, which decide whether a batch may be sent now.
#[derive(Clone, Copy, Debug)]
pub struct SendPermit {
    /// True if the node still holds the lease under which the run began.
    pub has_lease: bool,
    pub uptime: Duration,
}

/// An item that may be sent now.
#[derive(Debug)]
pub enum NextItem {
    Batch(NextBatch),
    /// A gap to fill with markers of this identity. The caller reports the outcome with `on_gap_filled`.
    Gap(Gap, FillIdentity),
    /// One offset to fill with a marker that fences late markers. Only the response proves that it was written.
    Fence(Gap, FillIdentity),
}

/// A batch that may be sent now.
#[derive(Debug)]
pub struct NextBatch {
    pub batch: OutgoingBatch,
    /// True if the broker cannot deduplicate the batch, so that only the lease prevents a second copy.
    pub needs_lease: bool,
    /// The uptime until which a guarded batch may be sent without a lease.
    pub guarded_until: Duration,
}

/// A batch that the broker has appended at the expected offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedBatch {
    pub end_offset: i64,
    /// The number of records, including fillers.
    pub records: i64,
    pub fillers: i64,
    pub bytes: usize,
    pub path: AppendPath,
    /// The newest record timestamp, in milliseconds since the Unix epoch.
    pub newest_ms: i64,
}
