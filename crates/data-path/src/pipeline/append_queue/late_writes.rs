//! Decides whether a gap of a guarded partition may be filled while earlier requests can still arrive
//! (`docs/adr/0013-gaps.md`).
//!
//! An owner sends markers only for the gap at the log end, one request at a time. Once no former owner can send any
//! more, late markers are therefore possible only in a gap that continues at the log end. A request with several
//! markers never takes the last offset of its gap, which leaves room for one marker with a higher epoch. An owner that
//! fills the whole gaps of a backlog has left an epoch unused, so that its successor waits instead.

use kafka::record::split::Gap;
use tokio::time::Instant;

use super::{QueueEnd, QueueStopReason};

/// The writes of earlier runs and owners that may arrive until the ambiguity wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateWrites {
    pub markers: LateMarkers,
    /// True if a Produce request may still arrive.
    pub batches: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateMarkers {
    None,
    /// Markers may be sent until this time, and the log end has not been read since.
    SentUntil(Instant),
    /// Late markers can only belong to a gap that continues at this offset.
    At(i64),
}

/// The ways in which a run may fill a gap before the ambiguity wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyFill {
    /// An earlier writer may have followed other rules: it ran an older version or wrote filler records.
    Never,
    /// The run may fill the gaps that no late write can reach.
    WithoutFence,
    /// The run may also fence late markers, because at most one earlier request is not fenced yet.
    WithFence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GapAction {
    Fill,
    /// Write one marker, whose higher epoch makes the broker refuse the late ones, and read the log end again.
    Fence,
    Wait,
}

impl LateWrites {
    pub const NONE: Self = Self { markers: LateMarkers::None, batches: false };

    /// Returns the state after a takeover from an owner whose lease may last until `lease_ends_at`.
    pub fn after_takeover(lease_ends_at: Instant) -> Self {
        Self { markers: LateMarkers::SentUntil(lease_ends_at), batches: true }
    }

    pub fn on_queue_ended(&mut self, end: &QueueEnd, now: Instant) {
        let (markers, batches) = match end.reason {
            _ if !end.in_doubt => (false, false),
            QueueStopReason::GapInDoubt { .. } => (true, false),
            QueueStopReason::UnexpectedOffset { .. } => (true, true),
            _ => (false, true),
        };
        self.batches |= batches || end.other_owner_until.is_some();
        self.markers = match self.markers {
            LateMarkers::SentUntil(until) if markers => LateMarkers::SentUntil(until.max(now)),
            _ if markers => LateMarkers::SentUntil(now),
            _ if end.reason == QueueStopReason::LateMarkersFenced => LateMarkers::None,
            unchanged => unchanged,
        };
    }

    /// Returns the state after a read of the log that began at `read_at`. `records_end` is the offset after the last
    /// source record in the log, if it is known.
    pub fn after_read(self, read_at: Instant, log_end: i64, records_end: Option<i64>) -> Self {
        let markers = match self.markers {
            LateMarkers::SentUntil(until) if read_at >= until => LateMarkers::At(log_end),
            // Only a record proves that the gap is over. More markers may be the first of the late ones.
            LateMarkers::At(offset) if records_end.is_some_and(|end| end > offset) => LateMarkers::None,
            LateMarkers::At(_) => LateMarkers::At(log_end),
            unchanged => unchanged,
        };
        Self { markers, ..self }
    }

    pub(super) fn action(self, gap: Gap, early_fill: EarlyFill) -> GapAction {
        // A late batch may hold records that the source has removed since. Markers take no sequence numbers, so the
        // broker would append that batch after them.
        if early_fill == EarlyFill::Never || (self.batches && !gap.is_transactional) {
            return GapAction::Wait;
        }
        match self.markers {
            LateMarkers::None => GapAction::Fill,
            LateMarkers::At(offset) if gap.from > offset => GapAction::Fill,
            LateMarkers::At(_) if early_fill == EarlyFill::WithFence && gap.offsets() >= 2 => {
                GapAction::Fence
            }
            LateMarkers::At(_) | LateMarkers::SentUntil(_) => GapAction::Wait,
        }
    }
}
