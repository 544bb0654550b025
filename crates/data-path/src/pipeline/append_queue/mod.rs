//! The append queue of one mirror partition. It tracks what is pending and what is in flight, and decides
//! what may be sent next.
//!
//! The queue does no I/O. The appender polls it and sends what it returns. The rules follow from how brokers
//! treat idempotent producers:
//!
//! - A broker that has producer state for the mirror's producer id accepts each batch once, and only in
//!   order. The state expires based on the newest record timestamp of the last batch. A queue is *guarded*
//!   while that timestamp is recent.
//! - A guarded queue may have up to `IN_FLIGHT_MAX` batches in flight. An unguarded queue may have one, and
//!   none while an earlier request can still arrive (`in_flight_expires_at`).
//! - A new mirror, at offset 0 and without producer state, does not have to wait. An earlier request can only
//!   be a copy of its first batch with the same sequence. The broker deduplicates that copy as long as the
//!   batch is recent.
//! - An unguarded batch is sent only while this node holds its lease. Without a lease, a guarded batch is
//!   sent only if the producer state was confirmed recently (`GUARD_VALIDITY`).
//! - If two owners detect each other's batches, the owner without a lease stops. The owner with the lease
//!   sends nothing that could expire the producer state until the other owner's confirmation has run out
//!   (`on_concurrent_write`).
//! - The first batch of a run is sent alone. If the broker has no producer state, rejects one batch and
//!   accepts the next, the second batch would get the offset of the first.
//! - A gap is filled only while nothing else is in flight. Markers have no sequence numbers, so they need
//!   the lease, and they wait for any earlier request that could reach their gap (`late_writes`). The next
//!   batch is sent only once the broker has confirmed every marker.
//! - Adjacent pending batches are coalesced, so different owners and runs may group the same records
//!   differently. This is safe while the broker has producer state. The broker accepts only a batch that
//!   starts with the expected sequence, and that sequence belongs to one record at one offset (ADR 14).
//!
//! A queue never retries. Any result other than success at the expected offset stops it. Its partition then
//! reads the log end and opens a new queue.

mod end;
mod exchange;
pub(crate) mod gap;
mod invariants;
mod late_writes;
mod mute;
mod others;
mod queue;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use catalog::ProducerIdentity;
use kafka::ErrorCode;
use kafka::record::split::{AppendPath, Gap, Piece};
use tokio::time::Instant;

use crate::clusters::sequences::{IN_FLIGHT_MAX, sequence_after};
use crate::config::timeouts::TAKEOVER_WAIT;
use crate::pipeline::credit::ChunkCredit;

pub use end::{QueueEnd, QueueStopReason};
pub use exchange::{AppendedBatch, NextBatch, NextItem, QueueStart, SendPermit};
pub use gap::{GapFillError, GapFillMethod};
pub use late_writes::{EarlyFill, LateMarkers, LateWrites};
pub use queue::{BatchSizeLimits, COALESCED_BYTES_MAX};

use queue::{BatchGroup, DequeuedBatch, PendingItem, PendingItems};

/// The margin subtracted from the broker's producer expiration time. It covers clock skew between this node
/// and the broker, and the time a request may be in flight.
const EXPIRATION_MARGIN: Duration = Duration::from_secs(3600);

/// How long a node without a lease trusts a confirmation that the broker has its producer state.
///
/// Another owner that has since taken over, or detected this node's batches, cannot have expired the state
/// yet. That owner waits longer ([`TAKEOVER_WAIT`]) before it sends old records. A process that was frozen
/// for longer must check again.
pub const GUARD_VALIDITY: Duration = Duration::from_secs(20);

const _: () = assert!(GUARD_VALIDITY.as_millis() < TAKEOVER_WAIT.as_millis());

/// An upper bound on the bytes of a Produce request besides its single batch: client id, topic name and fixed
/// fields.
pub const REQUEST_OVERHEAD_BYTES: usize = 1024;

#[derive(Debug)]
struct InFlightBatch {
    base_offset: i64,
    next_offset: i64,
    max_timestamp_ms: i64,
    size_bytes: usize,
    records: i64,
    fillers: i64,
    path: AppendPath,
    _credit: Vec<Arc<ChunkCredit>>,
}

#[derive(Debug)]
pub struct AppendQueue {
    start: QueueStart,
    next_sequence: i32,
    pending: PendingItems,
    in_flight: VecDeque<InFlightBatch>,
    filling: Option<Gap>,
    /// True if `filling` is the marker that fences late markers.
    is_fencing: bool,
    /// The maximum number of markers in one fill.
    markers_max: i64,
    producer_timestamp_ms: Option<i64>,
    /// True once a batch of this run has been appended, which confirms the broker's producer state.
    has_appended: bool,
    /// True if the queue ends as soon as it is empty.
    finishing: bool,
    /// The time until which another owner may still send batches. It is reported with the queue's end.
    other_owner_until: Option<Instant>,
    stopped: Option<QueueEnd>,
}

impl AppendQueue {
    pub fn new(start: QueueStart) -> Self {
        Self {
            start,
            next_sequence: start.next_sequence,
            pending: PendingItems::new(start.batch_bytes),
            in_flight: VecDeque::with_capacity(1),
            filling: None,
            is_fencing: false,
            markers_max: gap::MARKERS_MAX,
            producer_timestamp_ms: start.producer_timestamp_ms,
            has_appended: false,
            finishing: false,
            other_owner_until: None,
            stopped: None,
        }
    }

    /// Adds pieces at the back of the queue. A stopped queue drops them.
    pub fn push(&mut self, pieces: Vec<Piece>, credit: &Arc<ChunkCredit>) {
        if self.stopped.is_none() {
            pieces.into_iter().for_each(|piece| self.pending.push(piece, credit));
        }
        self.assert_invariants();
    }

    /// Returns the batch or gap that may be sent now, if any, and marks it as in flight.
    pub fn next(&mut self, now: Instant, now_ms: i64, permit: SendPermit) -> Option<NextItem> {
        if self.stopped.is_some() || self.filling.is_some() {
            return None;
        }
        self.fill_with_records();
        if let Some(until) = self.awaited_lease_end() {
            if now >= until {
                self.stop(QueueStopReason::AmbiguityWaitEnded, false);
            }
            return None;
        }
        let next = match self.pending.front()? {
            PendingItem::Batches(_) => self.next_batch(now, now_ms, permit).map(NextItem::Batch),
            PendingItem::Gap(gap, _) => self.next_gap(*gap, now, now_ms, permit),
        };
        self.assert_invariants();
        next
    }

    fn next_batch(&mut self, now: Instant, now_ms: i64, permit: SendPermit) -> Option<NextBatch> {
        let Some(PendingItem::Batches(front)) = self.pending.front() else { return None };
        let actual = front.batches.first().header.base_offset;
        let needs_lease = self.is_unguarded(front, now_ms);
        let fillers = front.fillers;
        if !self.may_send(now, now_ms, needs_lease) {
            return None;
        }
        // Cleaner fillers need the lease too. A former owner could otherwise write some that no owner knows of.
        let is_leased = needs_lease || (fillers > 0 && self.writes_cleaner_fillers());
        let guarded_until =
            if is_leased { Duration::ZERO } else { self.start.guard_confirmed_at + GUARD_VALIDITY };
        if !permit.has_lease && permit.uptime >= guarded_until {
            self.stop(
                if is_leased { QueueStopReason::NoLease } else { QueueStopReason::GuardUnconfirmed },
                false,
            );
            return None;
        }
        if needs_lease && !self.start.is_end_read_after_expiry {
            self.stop(QueueStopReason::AmbiguityWaitEnded, false);
            return None;
        }
        if !self.check_contiguous(actual) {
            return None;
        }
        let bytes = self.front_bytes();
        let request_bytes_max = self.start.request_bytes_max;
        if bytes + REQUEST_OVERHEAD_BYTES > request_bytes_max {
            self.stop(
                QueueStopReason::ExceedsRequestLimit { offset: actual, bytes, request_bytes_max },
                false,
            );
            return None;
        }
        let Some(DequeuedBatch { batch, path, credit }) = self.pending.take_front() else {
            // Coalescing failed, and the batches were queued separately.
            return self.next_batch(now, now_ms, permit);
        };
        let ProducerIdentity { producer_id, producer_epoch } = self.start.producer;
        let outgoing = batch.rewrite_header(producer_id, producer_epoch, self.next_sequence);
        let header = &batch.header;
        self.next_sequence = sequence_after(self.next_sequence, header.record_count);
        self.in_flight.push_back(InFlightBatch {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            max_timestamp_ms: header.max_timestamp,
            size_bytes: batch.size_bytes(),
            records: i64::from(header.record_count),
            fillers,
            path,
            _credit: credit,
        });
        Some(NextBatch { batch: outgoing, needs_lease, guarded_until })
    }

    /// Returns true if `actual` is the next expected offset. Otherwise stops the queue.
    fn check_contiguous(&mut self, actual: i64) -> bool {
        let expected = self.in_flight.back().map_or(self.start.position, |f| f.next_offset);
        if actual != expected {
            self.stop(QueueStopReason::OutOfOrder { expected, actual }, false);
        }
        actual == expected
    }

    /// Limits the next coalesced batch to `bytes_max`, and the next fill to `markers_max` markers. The first
    /// batch is always kept, even if it is larger.
    pub fn limit_front(&mut self, bytes_max: usize, markers_max: i64) {
        self.pending.limit_front(bytes_max);
        self.markers_max = markers_max.min(gap::MARKERS_MAX);
    }

    /// Returns the size of the next batch, or 0 if the next item is not a batch.
    pub fn front_bytes(&self) -> usize {
        self.pending.front_bytes()
    }

    /// Returns true if sequence numbers do not keep these batches apart from the writes of earlier runs.
    fn is_unguarded(&self, group: &BatchGroup, now_ms: i64) -> bool {
        // An earlier run may have filled the same gap with markers. At the start of a log, it may have sent fillers
        // without a timestamp.
        let may_be_filled_twice =
            group.fillers > 0 && (self.start.late_writes.markers != LateMarkers::None || self.start.is_new());
        // Another owner may have put other tombstones at the same offsets, which the broker would take for a copy.
        may_be_filled_twice
            || group.path == AppendPath::Tombstones
            || !self.keeps_guard(group.oldest_ms(), now_ms)
    }

    /// Returns true if the broker would deduplicate a second copy of a batch with this timestamp. Appending
    /// old records lets the producer state expire.
    fn keeps_guard(&self, newest_ms: i64, now_ms: i64) -> bool {
        (self.is_guarded(now_ms) || self.start.is_new()) && self.is_recent(newest_ms, now_ms)
    }

    fn may_send(&self, now: Instant, now_ms: i64, needs_lease: bool) -> bool {
        // An unguarded batch is sent alone, and only once earlier requests have expired. If it followed a
        // recent batch whose response is lost, it could arrive late and expire the producer state. The broker
        // would then accept the resent recent batch a second time.
        if needs_lease {
            return now >= self.start.in_flight_expires_at && self.in_flight.is_empty();
        }
        self.in_flight.is_empty()
            || (self.has_appended
                && self.in_flight.len() < IN_FLIGHT_MAX
                && self.is_guarded(now_ms)
                && self.in_flight.iter().all(|f| self.is_recent(f.max_timestamp_ms, now_ms)))
    }

    fn is_recent(&self, timestamp_ms: i64, now_ms: i64) -> bool {
        let keep_ms = self.start.expiration_ms.saturating_sub(EXPIRATION_MARGIN.as_millis() as i64);
        now_ms.saturating_sub(timestamp_ms) < keep_ms
    }

    /// Returns true if the broker has producer state that will not expire soon, so that it deduplicates any
    /// batch in flight.
    pub fn is_guarded(&self, now_ms: i64) -> bool {
        self.producer_timestamp_ms.is_some_and(|timestamp_ms| self.is_recent(timestamp_ms, now_ms))
    }

    /// Returns the end of the wait for earlier requests, if the queue is open and has pending data but
    /// nothing in flight.
    pub fn in_flight_expires_at(&self) -> Option<Instant> {
        (self.stopped.is_none() && !self.has_in_flight() && !self.pending.is_empty())
            .then(|| self.awaited_lease_end().unwrap_or(self.start.in_flight_expires_at))
    }

    /// Handles the broker's response to the oldest batch in flight.
    ///
    /// `sent_at` is the send time on the uptime clock. It counts as the time of the confirmation, because the
    /// time of the append is unknown.
    pub fn on_response(
        &mut self,
        response: Result<i64, (ErrorCode, String)>,
        sent_at: Duration,
    ) -> Option<AppendedBatch> {
        let sent = self.in_flight.pop_front().expect("every response belongs to a batch in flight");
        match response {
            Ok(actual) if actual == sent.base_offset && self.stopped.is_none() => {
                self.producer_timestamp_ms = Some(sent.max_timestamp_ms);
                self.has_appended = true;
                self.start.guard_confirmed_at = self.start.guard_confirmed_at.max(sent_at);
                self.start.position = sent.next_offset;
                self.end_if_finished();
                self.assert_invariants();
                return Some(AppendedBatch {
                    end_offset: sent.next_offset,
                    records: sent.records,
                    fillers: sent.fillers,
                    bytes: sent.size_bytes,
                    path: sent.path,
                    newest_ms: sent.max_timestamp_ms,
                });
            }
            // After a stop, a response only shows that the batch is no longer in flight.
            Ok(given) if given == sent.base_offset => {}
            // The first unexpected offset takes precedence over any earlier error.
            Ok(given) => {
                let stop = QueueStopReason::UnexpectedOffset { expected: sent.base_offset, actual: given };
                match &mut self.stopped {
                    Some(QueueEnd { reason: QueueStopReason::UnexpectedOffset { .. }, .. }) => {}
                    Some(end) => end.reason = stop,
                    None => self.stop(stop, false),
                }
            }
            // The topic's limit may have been lowered. A re-encoded batch can be split down to a single
            // record.
            Err((code, _))
                if (sent.path == AppendPath::Coalesced && is_content_error(code))
                    || (sent.path == AppendPath::Reencoded && is_size_error(code) && sent.records > 1) =>
            {
                let offset = sent.base_offset;
                let bytes = sent.size_bytes;
                self.stop(QueueStopReason::RebuiltBatchRejected { offset, bytes, code }, false);
            }
            Err((ErrorCode::MESSAGE_TOO_LARGE, _)) => {
                self.stop(
                    QueueStopReason::ExceedsTopicLimit { offset: sent.base_offset, bytes: sent.size_bytes },
                    false,
                );
            }
            Err((code, message)) => {
                let offset = sent.base_offset;
                let in_doubt = may_have_appended(code);
                self.stop(QueueStopReason::Rejected { offset, code, message }, in_doubt);
            }
        }
        self.assert_invariants();
        None
    }

    /// Stops the queue because the oldest batch in flight was never sent.
    pub fn on_not_sent(&mut self) {
        self.in_flight.pop_front();
        self.stop(QueueStopReason::NotSent, false);
    }

    /// Stops the queue because the connection was lost. Anything in flight is in doubt.
    pub fn on_connection_lost(&mut self, reason: String) {
        self.on_gap_filled(Err(GapFillError::Unconfirmed { reason: reason.clone() }));
        let in_doubt = self.has_in_flight();
        self.in_flight.clear();
        self.stop(QueueStopReason::ConnectionLost { reason }, in_doubt);
    }

    /// Stops sending. The queue ends once the responses in flight have arrived.
    pub fn close(&mut self) {
        self.stop(QueueStopReason::Closed, false);
    }

    /// Stops the queue if that frees memory. Returns true if it did.
    pub fn reclaim_memory(&mut self) -> bool {
        let holds_memory = !self.pending.is_empty();
        if holds_memory {
            self.stop(QueueStopReason::MemoryReclaimed, false);
        }
        holds_memory
    }

    /// Makes the queue end once all pending data has been appended.
    pub fn finish(&mut self) {
        self.finishing = true;
        self.end_if_finished();
    }

    fn end_if_finished(&mut self) {
        if self.finishing && self.pending.is_empty() && !self.has_in_flight() {
            self.close();
        }
    }

    /// Stops the queue. The first reason is kept, and the end is in doubt if any stop was.
    fn stop(&mut self, stop: QueueStopReason, in_doubt: bool) {
        self.pending.clear();
        match &mut self.stopped {
            None => {
                self.stopped = Some(QueueEnd {
                    reason: stop,
                    in_doubt,
                    other_owner_until: self.other_owner_until,
                    unread_until: None,
                })
            }
            Some(end) => end.in_doubt |= in_doubt,
        }
        self.assert_invariants();
    }

    /// Returns the queue's end once it has stopped and nothing is in flight.
    pub fn end(&self) -> Option<&QueueEnd> {
        if self.has_in_flight() { None } else { self.stopped.as_ref() }
    }

    fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty() || self.filling.is_some()
    }
}

fn is_size_error(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE)
}

/// Returns true if the broker rejects a batch with this code because of its size or one of its records.
fn is_content_error(code: ErrorCode) -> bool {
    is_size_error(code) || matches!(code, ErrorCode::INVALID_TIMESTAMP | ErrorCode::INVALID_RECORD)
}

/// Returns true if the batch may be in the log despite this error. For example, Kafka was observed to return
/// `REQUEST_TIMED_OUT` after three seconds with everything appended.
fn may_have_appended(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
    )
}

#[cfg(test)]
mod tests;
