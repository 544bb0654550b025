//! Gap handling in the append queue. A gap is a range of offsets that has no source record to mirror.

use catalog::FillIdentity;
use kafka::ErrorCode;
use kafka::record::cleaner_filler::{hole_batch, hole_records_max};
use kafka::record::filler::{gap_filler_batch, gap_records_max};
use kafka::record::split::{AppendPath, Gap};
use tokio::time::Instant;

use super::late_writes::GapAction;
use super::{AppendQueue, EarlyFill, LateMarkers, NextItem, PendingItem, QueueStopReason, SendPermit};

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
    /// Filler records, which every consumer sees. In a compacted topic, each filler needs a key. The fetcher pads
    /// short gaps.
    Record { batch_bytes_max: usize, is_compacted: bool },
    /// Tombstones that the destination's log cleaner removes. The fetcher pads short gaps, and the queue fills the rest.
    Cleaner { batch_bytes_max: usize },
    /// Gaps are not filled, and a gap fails the partition.
    Fail,
}

pub const UNSUPPORTED_FOR_MESSAGE_FORMAT: ErrorCode = ErrorCode(43);

/// The reason why a gap was not filled, or is not known to be filled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GapFillError {
    /// The broker rejected the markers. Some of them may have been written anyway.
    Rejected { code: ErrorCode },
    /// No response arrived, and the log end does not show all markers.
    Unconfirmed { reason: String },
    /// The broker acknowledged the request, so no marker can arrive later, but the log end could not be confirmed.
    EndUnknown { reason: String },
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
            Self::Unconfirmed { reason } | Self::EndUnknown { reason } | Self::Unreachable { reason } => {
                f.write_str(reason)
            }
            Self::NotSent => f.write_str("this node's lease has ended"),
            Self::UnexpectedEnd { expected, actual } => {
                write!(f, "the log ends at offset {actual} instead of {expected}")
            }
        }
    }
}

impl AppendQueue {
    pub fn writes_cleaner_fillers(&self) -> bool {
        matches!(self.start.fill_method, GapFillMethod::Cleaner { .. })
    }

    /// Returns the end of the former owner's lease, if the queue must wait for it and then read the log end again.
    ///
    /// The batch before a gap waits too. If the log ended at the gap, the former owner could have sent its markers,
    /// and the gap would have to wait much longer.
    pub(super) fn awaited_lease_end(&self) -> Option<Instant> {
        let LateMarkers::SentUntil(until) = self.start.late_writes.markers else { return None };
        (self.start.early_fill != EarlyFill::Never && self.pending.is_near_gap()).then_some(until)
    }

    /// If the next item is a gap and the fill method writes records, turns the start of the gap into one filler
    /// batch. A gap of any size is converted one batch at a time.
    pub(super) fn fill_with_records(&mut self) {
        let Some(PendingItem::Gap(gap, credit)) = self.pending.front() else { return };
        let count = |records_max: i32| gap.offsets().min(records_max.into()) as i32;
        let batch = match self.start.fill_method {
            GapFillMethod::Record { batch_bytes_max, is_compacted } => gap_filler_batch(
                gap.from,
                count(gap_records_max(batch_bytes_max)),
                gap.timestamp_ms,
                is_compacted,
            ),
            GapFillMethod::Cleaner { batch_bytes_max } => {
                hole_batch(gap.from, count(hole_records_max(batch_bytes_max)), gap.timestamp_ms)
            }
            _ => return,
        };
        let credit = credit.clone();
        self.pending.shorten_gap(batch.header.next_offset());
        self.pending.push_front(batch, AppendPath::Filler, credit);
    }

    /// Returns the next part of the gap at the front, if it may be filled now. Stops the queue if this run
    /// cannot fill it.
    pub(super) fn next_gap(
        &mut self,
        gap: Gap,
        now: Instant,
        now_ms: i64,
        permit: SendPermit,
    ) -> Option<NextItem> {
        if !self.in_flight.is_empty() || !self.check_contiguous(gap.from) {
            return None;
        }
        let action = match self.start {
            start if start.is_end_read_after_expiry => GapAction::Fill,
            start if self.is_guarded(now_ms) => start.late_writes.action(gap, start.early_fill),
            _ => GapAction::Wait,
        };
        let must_wait = action == GapAction::Wait;
        let stop = match self.start.fill_method {
            GapFillMethod::Control(_) if must_wait && now < self.start.in_flight_expires_at => return None,
            GapFillMethod::Control(_) if !permit.has_lease => QueueStopReason::NoLease,
            // Earlier requests may have arrived since the log end was read.
            GapFillMethod::Control(_) if must_wait => QueueStopReason::AmbiguityWaitEnded,
            GapFillMethod::Control(identity) if action == GapAction::Fence => {
                self.is_fencing = true;
                return Some(NextItem::Fence(
                    *self.filling.insert(Gap { to: gap.from + 1, ..gap }),
                    identity,
                ));
            }
            GapFillMethod::Control(_) if self.start.backlog_end.is_some_and(|end| gap.to > end) => {
                QueueStopReason::NeedsFillMethod
            }
            GapFillMethod::Control(identity) if self.start.backlog_end.is_some() => {
                let whole = Gap { to: gap.to.min(gap.from + self.markers_max.max(1)), ..gap };
                return Some(NextItem::Gap(*self.filling.insert(whole), identity));
            }
            GapFillMethod::Control(identity) => {
                // The last offset is filled on its own, which leaves room for a fence if the others are in doubt.
                let markers = (gap.offsets() - 1).min(self.markers_max).max(1);
                return Some(NextItem::Gap(
                    *self.filling.insert(Gap { to: gap.from + markers, ..gap }),
                    identity,
                ));
            }
            GapFillMethod::NotAcquired => QueueStopReason::NeedsFillMethod,
            GapFillMethod::Record { .. } | GapFillMethod::Cleaner { .. } | GapFillMethod::Fail => {
                QueueStopReason::GapFillRefused { gap, code: None }
            }
        };
        self.stop(stop, false);
        None
    }

    /// Returns true if the fill in flight is one marker, and a batch follows it. A clean response proves that marker, and
    /// the batch's offset exposes any other write, so the log end need not be read.
    pub fn is_fill_checked_by_batch(&self) -> bool {
        self.filling.is_some_and(|gap| gap.offsets() == 1 && self.pending.has_batch_behind_gap_at(gap.to))
    }

    /// Handles the outcome of the fill in flight. Returns the filled range on success, and stops the queue
    /// otherwise.
    pub fn on_gap_filled(&mut self, outcome: Result<(), GapFillError>) -> Option<Gap> {
        let gap = self.filling.take()?;
        let (stop, in_doubt) = match outcome {
            Ok(()) if self.is_fencing => {
                self.stop(QueueStopReason::LateMarkersFenced, false);
                return Some(gap);
            }
            Ok(()) => {
                self.start.position = gap.to;
                self.pending.shorten_gap(gap.to);
                self.end_if_finished();
                self.assert_invariants();
                return Some(gap);
            }
            // The broker checks the authorization and the topic's message format before it writes any marker.
            Err(GapFillError::Rejected {
                code: code @ (ErrorCode::CLUSTER_AUTHORIZATION_FAILED | UNSUPPORTED_FOR_MESSAGE_FORMAT),
            }) => {
                let code = Some(code);
                let gap =
                    if let Some(PendingItem::Gap(whole, _)) = self.pending.front() { *whole } else { gap };
                (QueueStopReason::GapFillRefused { gap, code }, false)
            }
            Err(GapFillError::NotSent) => (QueueStopReason::NotSent, false),
            Err(GapFillError::Unreachable { reason } | GapFillError::EndUnknown { reason }) => {
                (QueueStopReason::ConnectionLost { reason }, false)
            }
            Err(GapFillError::UnexpectedEnd { expected, actual }) => {
                (QueueStopReason::UnexpectedOffset { expected, actual }, true)
            }
            Err(cause) => (QueueStopReason::GapInDoubt { gap, cause }, true),
        };
        // The partition must learn that markers are in doubt, even if it has closed the queue.
        if in_doubt && let Some(end) = &mut self.stopped {
            end.reason = stop.clone();
        }
        self.stop(stop, in_doubt);
        None
    }
}
