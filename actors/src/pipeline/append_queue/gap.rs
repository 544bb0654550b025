//! Gap handling in the append queue. A gap is a range of offsets that has no source record to mirror.

use catalog::FillIdentity;
use kafka::ErrorCode;
use kafka::record::filler::{gap_filler_batch, gap_records_max};
use kafka::record::split::{AppendPath, Gap};
use tokio::time::Instant;

use super::{AppendQueue, NextItem, PendingItem, QueueStopReason, SendPermit};

/// The maximum number of offsets in one fill. A closing queue must wait for the fill in flight, and a broker
/// appends markers one at a time, at a measured 10,000 to 30,000 per second.
pub const MARKERS_MAX: i64 = 5_000;

/// The method by which gaps are filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapFillMethod {
    /// No method has been acquired yet. The partition acquires one at the first gap.
    NotAcquired,
    /// Control batches, which no consumer sees.
    Control(FillIdentity),
    /// Filler records, which every consumer sees. In a compacted topic, each filler needs a key.
    Record { batch_bytes_max: usize, is_compacted: bool },
    /// Gaps are not filled, and a gap fails the partition.
    Fail,
}

/// The reason why a gap was not filled, or is not known to be filled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GapFillError {
    /// The broker rejected the markers. Some of them may have been written anyway.
    Rejected { code: ErrorCode },
    /// No response arrived, or the log end could not be confirmed.
    Unconfirmed { reason: String },
    /// The lease ended before the markers were sent.
    NotSent,
    /// No connection to the broker could be opened.
    Unreachable { reason: String },
    /// The log ends beyond the end of the gap.
    UnexpectedEnd { expected: i64, actual: i64 },
}

impl std::fmt::Display for GapFillError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rejected { code } => write!(f, "the destination rejected the markers: {code}"),
            Self::Unconfirmed { reason } | Self::Unreachable { reason } => f.write_str(reason),
            Self::NotSent => f.write_str("this node's lease has ended"),
            Self::UnexpectedEnd { expected, actual } => {
                write!(f, "the log ends at offset {actual} instead of {expected}")
            }
        }
    }
}

impl AppendQueue {
    /// If the next item is a gap and the fill method is `Record`, turns the start of the gap into one filler
    /// batch. A gap of any size is converted one batch at a time.
    pub(super) fn fill_with_records(&mut self) {
        let GapFillMethod::Record { batch_bytes_max, is_compacted } = self.start.fill_method else { return };
        let Some(PendingItem::Gap(gap, credit)) = self.pending.front() else { return };
        let (gap, credit) = (*gap, credit.clone());
        let count = gap.offsets().min(i64::from(gap_records_max(batch_bytes_max)));
        let batch = gap_filler_batch(gap.from, count as i32, gap.timestamp_ms, is_compacted);
        self.pending.shorten_gap(gap.from + count);
        self.pending.push_front(batch, AppendPath::Filler, credit);
    }

    /// Returns the next part of the gap at the front, if it may be filled now. Stops the queue if this run
    /// cannot fill it.
    pub(super) fn next_gap(&mut self, gap: Gap, now: Instant, permit: SendPermit) -> Option<NextItem> {
        if !self.in_flight.is_empty() || !self.check_contiguous(gap.from) {
            return None;
        }
        let stop = match self.start.fill_method {
            GapFillMethod::Control(_) if now < self.start.in_flight_expires_at => return None,
            GapFillMethod::Control(_) if !permit.has_lease => QueueStopReason::NoLease,
            // Earlier requests may have arrived since the log end was read.
            GapFillMethod::Control(_) if !self.start.is_end_read_after_expiry => {
                QueueStopReason::AmbiguityWaitEnded
            }
            GapFillMethod::Control(identity) => {
                let part = Gap { to: gap.to.min(gap.from + self.markers_max), ..gap };
                self.filling = Some(part);
                return Some(NextItem::Gap(part, identity));
            }
            GapFillMethod::NotAcquired => QueueStopReason::NeedsFillMethod,
            GapFillMethod::Record { .. } | GapFillMethod::Fail => {
                QueueStopReason::GapFillRefused { gap, code: None }
            }
        };
        self.stop(stop, false);
        None
    }

    /// Handles the outcome of the fill in flight. Returns the filled range on success, and stops the queue
    /// otherwise.
    pub fn on_gap_filled(&mut self, outcome: Result<(), GapFillError>) -> Option<Gap> {
        let gap = self.filling.take()?;
        let (stop, in_doubt) = match outcome {
            Ok(()) => {
                self.start.position = gap.to;
                self.pending.shorten_gap(gap.to);
                self.end_if_finished();
                return Some(gap);
            }
            // The broker checks authorization before it writes any marker.
            Err(GapFillError::Rejected { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED }) => {
                let code = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
                (QueueStopReason::GapFillRefused { gap, code }, false)
            }
            Err(GapFillError::NotSent) => (QueueStopReason::NotSent, false),
            Err(GapFillError::Unreachable { reason }) => (QueueStopReason::ConnectionLost { reason }, false),
            Err(GapFillError::UnexpectedEnd { expected, actual }) => {
                (QueueStopReason::UnexpectedOffset { expected, actual }, true)
            }
            Err(cause) => (QueueStopReason::GapInDoubt { gap, cause }, true),
        };
        self.stop(stop, in_doubt);
        if in_doubt && let Some(end) = &mut self.stopped {
            end.in_doubt = true;
        }
        None
    }
}
