//! The append lane of one mirror partition: what is queued, what is under way, what may go next.
//!
//! A pure value: the appender asks it and does as it says. The rules are those of idempotent
//! producers as brokers really apply them (DESIGN 2.5):
//!
//! - A broker that remembers us takes each batch once and only in order. It forgets by the
//!   newest record timestamp of our last batch, so a lane is *guarded* while that is fresh.
//! - Guarded: up to [`IN_FLIGHT_MAX`] batches under way. Not guarded: one, and none while a
//!   request from before may still arrive ([`Lane::quiet_from`]).
//! - A mirror at offset 0 that the broker remembers nothing of is the exception: whatever may
//!   still arrive there is a copy of its first batch with the same sequence, which the broker
//!   refuses once ours is in, as long as that is fresh. So a new mirror needs no waiting.
//! - A batch that no broker's memory guards goes only while this node holds its lease. Without one, what
//!   the broker is thought to remember must have been seen lately ([`GUARD_PROOF`]).
//! - Where another owner's batches are met, the one without lease stops, and the one with it sends nothing
//!   that makes the broker forget us until the other's proof has ended ([`Lane::met_another`]).
//! - The first batch of a run goes alone: with unknown state, a refused batch followed by an
//!   accepted one would put the second at the first's offset.
//! - A gap is filled while nothing else is under way. No sequence guards the markers that fill it, so that they
//!   are written like what no broker guards: under the lease, once nothing from before can arrive; and what
//!   follows goes only once the log is known to end where the gap does (`lane/gap.rs`).
//!
//! - Batches that wait together go as one (`lane/queue.rs`). So owners, and runs of one owner, cut the same records
//!   into other batches. That is harmless where the broker remembers us: it takes what begins with the sequence that
//!   it expects, which belongs to one record, at one offset (ADR 14).
//!
//! A lane never retries. Whatever isn't a success at the expected offset stops it; its owner
//! looks at the log end and opens a new one.

mod end;
mod exchange;
pub(crate) mod gap;
mod mute;
mod others;
mod queue;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use catalog::ProducerIdentity;
use kafka::ErrorCode;
use kafka::cut::{Gap, Path, Piece};
use tokio::time::Instant;

use crate::credit::ShareCredit;
use crate::partition::machine::TAKEOVER_WAIT;

pub use end::{LaneEnd, LaneStop};
pub use exchange::{Appended, LaneStart, Next, NextBatch, Permit};
pub use gap::{FillStop, GapMeans};
pub use queue::{BatchBytes, JOINED_BYTES_MAX};

use queue::{Queue, Queued, Taken};

/// A broker recognises duplicates among the last five batches of a producer
/// (`ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub const IN_FLIGHT_MAX: usize = 5;

/// Taken off the broker's expiration time: clock skew between us and the broker, and the time a
/// request may be under way.
const FORGET_MARGIN: Duration = Duration::from_secs(3600);

/// How long it is trusted without a lease that the broker remembers us. Another owner that took over
/// after it was seen, or met our batches since, can't have made the broker forget us yet: before it sends
/// old data it waits longer ([`TAKEOVER_WAIT`]). A process that was frozen looks again.
pub const GUARD_PROOF: Duration = Duration::from_secs(20);

const _: () = assert!(GUARD_PROOF.as_millis() < TAKEOVER_WAIT.as_millis());

/// What a produce request with one batch holds beside it: client id, topic name, fixed fields.
pub const REQUEST_OVERHEAD_BYTES: usize = 1024;

#[derive(Debug)]
struct Flight {
    base_offset: i64,
    next_offset: i64,
    max_timestamp_ms: i64,
    size_bytes: usize,
    records: i64,
    path: Path,
    _credit: Vec<Arc<ShareCredit>>,
}

#[derive(Debug)]
pub struct Lane {
    start: LaneStart,
    next_sequence: i32,
    queue: Queue,
    in_flight: VecDeque<Flight>,
    filling: Option<Gap>,
    /// At a time.
    markers_max: i64,
    remembered_ms: Option<i64>,
    /// One batch of this run was appended: the broker's state is what we think.
    proven: bool,
    /// Ends once the queue is empty.
    finishing: bool,
    /// See [`LaneEnd::others_until`].
    others_until: Option<Instant>,
    stopped: Option<LaneEnd>,
}

impl Lane {
    pub fn new(start: LaneStart) -> Self {
        Self {
            start,
            next_sequence: start.next_sequence,
            queue: Queue::new(start.batch_bytes),
            in_flight: VecDeque::new(),
            filling: None,
            markers_max: gap::MARKERS_MAX,
            remembered_ms: start.remembered_ms,
            proven: false,
            finishing: false,
            others_until: None,
            stopped: None,
        }
    }

    /// Queues pieces; they follow what was queued before.
    pub fn push(&mut self, pieces: Vec<Piece>, credit: &Arc<ShareCredit>) {
        if self.stopped.is_none() {
            pieces.into_iter().for_each(|piece| self.queue.push(piece, credit));
        }
    }

    /// What may go now, if anything. It then counts as under way.
    pub fn next(&mut self, now: Instant, now_ms: i64, permit: Permit) -> Option<Next> {
        if self.stopped.is_some() || self.filling.is_some() {
            return None;
        }
        self.fill_with_records();
        match self.queue.front()? {
            Queued::Batches(_) => self.next_batch(now, now_ms, permit).map(Next::Batch),
            Queued::Gap(gap, _) => self.next_gap(*gap, now, permit),
        }
    }

    fn next_batch(&mut self, now: Instant, now_ms: i64, permit: Permit) -> Option<NextBatch> {
        let Some(Queued::Batches(front)) = self.queue.front() else { return None };
        let given = front.of.first().header.base_offset;
        // Any of them may have gone alone before, and may still arrive.
        let needs_lease = !self.keeps_guard(front.of.least_max_timestamp(), now_ms);
        if !self.may_send(now, now_ms, needs_lease) {
            return None;
        }
        let guarded_until = self.start.proven_at + GUARD_PROOF;
        if !permit.has_lease && (needs_lease || permit.uptime >= guarded_until) {
            self.stop(if needs_lease { LaneStop::NoLease } else { LaneStop::Unproven }, false);
            return None;
        }
        if needs_lease && !self.start.is_quiet {
            self.stop(LaneStop::Quieted, false);
            return None;
        }
        if !self.follows(given) {
            return None;
        }
        let (bytes, request_bytes_max) = (self.front_bytes(), self.start.request_bytes_max);
        if bytes + REQUEST_OVERHEAD_BYTES > request_bytes_max {
            self.stop(LaneStop::TooLarge { offset: given, bytes, request_bytes_max }, false);
            return None;
        }
        let Some(Taken { batch, path, credit }) = self.queue.take_front() else {
            // They must stay apart.
            return self.next_batch(now, now_ms, permit);
        };
        let ProducerIdentity { producer_id, producer_epoch } = self.start.producer;
        let outgoing = batch.readdress(producer_id, producer_epoch, self.next_sequence);
        let header = &batch.header;
        self.next_sequence = sequence_after(self.next_sequence, header.record_count);
        self.in_flight.push_back(Flight {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            max_timestamp_ms: header.max_timestamp,
            size_bytes: batch.size_bytes(),
            records: i64::from(header.record_count),
            path,
            _credit: credit,
        });
        Some(NextBatch { batch: outgoing, needs_lease, guarded_until })
    }

    /// Whether what begins there is next; a lane that is given anything else stops.
    fn follows(&mut self, given: i64) -> bool {
        let expected = self.in_flight.back().map_or(self.start.position, |f| f.next_offset);
        if given != expected {
            self.stop(LaneStop::OutOfOrder { expected, given }, false);
        }
        given == expected
    }

    /// Of batches that would go as one, only so many bytes do, or the first of them; and of a gap's markers so many.
    pub fn part_front(&mut self, bytes_max: usize, markers_max: i64) {
        self.queue.part_front(bytes_max);
        self.markers_max = markers_max.min(gap::MARKERS_MAX);
    }

    /// Size of the batch that goes next, when it may.
    pub fn front_bytes(&self) -> usize {
        self.queue.front_bytes()
    }

    /// The broker refuses a second copy of it. Sending old data makes the broker forget us.
    fn keeps_guard(&self, newest_ms: i64, now_ms: i64) -> bool {
        (self.is_guarded(now_ms) || self.start.is_new()) && self.is_fresh(newest_ms, now_ms)
    }

    fn may_send(&self, now: Instant, now_ms: i64, needs_lease: bool) -> bool {
        // Unguarded only once nothing from before can arrive, and alone: behind fresh data that is sent again, for want of an answer,
        // it could still arrive and have the broker forget that it has that.
        if needs_lease {
            return now >= self.start.quiet_from && self.in_flight.is_empty();
        }
        self.in_flight.is_empty()
            || (self.proven
                && self.in_flight.len() < IN_FLIGHT_MAX
                && self.is_guarded(now_ms)
                && self.in_flight.iter().all(|f| self.is_fresh(f.max_timestamp_ms, now_ms)))
    }

    fn is_fresh(&self, timestamp_ms: i64, now_ms: i64) -> bool {
        let keep_ms = self.start.expiration_ms - FORGET_MARGIN.as_millis() as i64;
        now_ms.saturating_sub(timestamp_ms) < keep_ms
    }

    /// The broker remembers us and will for a while: a second copy of anything under way is
    /// refused by it.
    pub fn is_guarded(&self, now_ms: i64) -> bool {
        self.remembered_ms.is_some_and(|timestamp_ms| self.is_fresh(timestamp_ms, now_ms))
    }

    /// When a lane that holds back only for quiet may go on.
    pub fn quiet_from(&self) -> Option<Instant> {
        (self.stopped.is_none() && !self.is_under_way() && !self.queue.is_empty())
            .then_some(self.start.quiet_from)
    }

    /// Takes the broker's answer to the oldest batch under way, which was sent at `sent_at` by the
    /// uptime clock: when it was taken in is known no better.
    pub fn answered(
        &mut self,
        answer: Result<i64, (ErrorCode, String)>,
        sent_at: Duration,
    ) -> Option<Appended> {
        let flight = self.in_flight.pop_front().expect("an answer only to what was sent");
        match answer {
            Ok(given) if given == flight.base_offset && self.stopped.is_none() => {
                self.remembered_ms = Some(flight.max_timestamp_ms);
                self.proven = true;
                self.start.proven_at = self.start.proven_at.max(sent_at);
                self.start.position = flight.next_offset;
                self.end_if_finished();
                return Some(Appended {
                    end_offset: flight.next_offset,
                    records: flight.records,
                    bytes: flight.size_bytes,
                    path: flight.path,
                    newest_ms: flight.max_timestamp_ms,
                });
            }
            // Behind a stop, answers only tell that nothing is under way any more.
            Ok(given) if given == flight.base_offset => {}
            // The first place that nobody expected outweighs whatever error came before it.
            Ok(given) => {
                let stop = LaneStop::Displaced { expected: flight.base_offset, given };
                match &mut self.stopped {
                    Some(LaneEnd { stop: LaneStop::Displaced { .. }, .. }) => {}
                    Some(end) => end.stop = stop,
                    None => self.stop(stop, false),
                }
            }
            // The topic's limit may be less than it was; what was re-encoded can be as small as a record.
            Err((code, _))
                if (flight.path == Path::Coalesced && is_for_what_it_holds(code))
                    || (flight.path == Path::Reencoded && is_for_size(code) && flight.records > 1) =>
            {
                let (offset, bytes) = (flight.base_offset, flight.size_bytes);
                self.stop(LaneStop::JoinedRefused { offset, bytes, code }, false);
            }
            Err((ErrorCode::MESSAGE_TOO_LARGE, _)) => {
                self.stop(
                    LaneStop::OverLimit { offset: flight.base_offset, bytes: flight.size_bytes },
                    false,
                );
            }
            Err((code, message)) => {
                let (offset, in_doubt) = (flight.base_offset, may_have_appended(code));
                self.stop(LaneStop::Refused { offset, code, message }, in_doubt);
            }
        }
        None
    }

    /// The oldest batch under way was not sent after all.
    pub fn held_back(&mut self) {
        self.in_flight.pop_front();
        self.stop(LaneStop::HeldBack, false);
    }

    /// The connection is gone: whatever is under way is in doubt.
    pub fn lost(&mut self, reason: String) {
        let in_doubt = self.is_under_way();
        self.in_flight.clear();
        self.filling = None;
        self.stop(LaneStop::Lost { reason }, in_doubt);
        if in_doubt && let Some(end) = &mut self.stopped {
            end.in_doubt = true;
        }
    }

    /// Sends nothing more; what is under way is still awaited.
    pub fn close(&mut self) {
        self.stop(LaneStop::Closed, false);
    }

    /// Sends what is queued, then ends.
    pub fn finish(&mut self) {
        self.finishing = true;
        self.end_if_finished();
    }

    fn end_if_finished(&mut self) {
        if self.finishing && self.queue.is_empty() && !self.is_under_way() {
            self.close();
        }
    }

    /// The first reason stays; doubt adds up.
    fn stop(&mut self, stop: LaneStop, in_doubt: bool) {
        self.queue.clear();
        match &mut self.stopped {
            None => {
                self.stopped =
                    Some(LaneEnd { stop, in_doubt, others_until: self.others_until, unread_until: None })
            }
            Some(end) => end.in_doubt |= in_doubt,
        }
    }

    /// A stopped lane with nothing under way has ended.
    pub fn end(&self) -> Option<&LaneEnd> {
        self.stopped.as_ref().filter(|_| !self.is_under_way())
    }

    fn is_under_way(&self) -> bool {
        !self.in_flight.is_empty() || self.filling.is_some()
    }
}

fn is_for_size(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE)
}

/// Whether a broker says so of a batch for its size, or for one of its records.
fn is_for_what_it_holds(code: ErrorCode) -> bool {
    is_for_size(code) || matches!(code, ErrorCode::INVALID_TIMESTAMP | ErrorCode::INVALID_RECORD)
}

/// Errors after which the batch may stand in the log all the same (measured: error 7 after three
/// seconds, everything appended).
fn may_have_appended(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
    )
}

/// The sequence `records` after `sequence`: brokers wrap at 2³¹ (`DefaultRecordBatch.incrementSequence`).
pub fn sequence_after(sequence: i32, records: i32) -> i32 {
    ((i64::from(sequence) + i64::from(records)) % (1 << 31)) as i32
}

/// The sequence a partition starts with where the broker remembers nothing of us.
pub fn sequence_at(offset: i64) -> i32 {
    (offset % (1 << 31)) as i32
}

#[cfg(test)]
mod tests;
