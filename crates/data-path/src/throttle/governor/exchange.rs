//! Describes one request and its response for the governor.

use std::time::Duration;

use super::window::BATCH_BYTES;

/// Each partition costs a broker as much as these bytes, or a small request for many partitions would seem to have queued.
const PARTITION_BYTES: usize = 4 * 1024;

/// The size of one exchange with a broker, by which its latency is judged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    pub(super) bytes: usize,
    /// The bytes of records that would cost the broker as much as this exchange.
    pub(super) cost_bytes: usize,
    /// The part of that cost which a smaller window would not have saved.
    pub(super) unavoidable_bytes: usize,
}

/// A fetch response with records of backlogs.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub load: Load,
    pub backlog_bytes: usize,
    /// The bytes by which the backlogs' partitions have grown since the last response.
    pub grown_bytes: f64,
    /// The time until the first byte arrived.
    pub first_byte: Duration,
    pub latency: Duration,
    /// The least response time of any request on the connection.
    pub round_trip: Duration,
    /// False if the fetch was sized before the clients appeared.
    pub was_limited: bool,
}

impl Load {
    /// Describes an exchange of `bytes` for some `partitions`, which was limited to `bytes_max`.
    pub fn new(bytes: usize, partitions: usize, bytes_max: usize) -> Self {
        let cost_bytes = bytes.max(partitions * PARTITION_BYTES);
        // An exchange exceeds its limit only if it is one batch. The smallest full one has more than half a batch.
        let can_shrink = bytes > BATCH_BYTES && bytes <= bytes_max;
        let part = if can_shrink { (BATCH_BYTES / 2) as f64 / bytes as f64 } else { 1.0 };
        Self { bytes, cost_bytes, unavoidable_bytes: (cost_bytes as f64 * part) as usize }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
