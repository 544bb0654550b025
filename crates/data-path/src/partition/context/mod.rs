//! The input of a partition's resume check, including what the partition has learned from earlier runs.

mod keyless_state;
mod reader_history;

use std::sync::Arc;
use std::time::Duration;

use catalog::{Capabilities, Divergence, Fill, FillIdentity, Prefix, ProducerIdentity, TopicId};
use kafka::ErrorCode;
use kafka::api::fetch::TopicPartition;
use kafka::record::batch::RawBatch;
use tokio::time::Instant;

use crate::clusters::log::invisible_tail;
use crate::clusters::log::tail_check::WriterIdentity;
use crate::config::link::GapFill;
use crate::partition::context::keyless_state::KeylessState;
use crate::partition::context::reader_history::ReaderHistory;
use crate::partition::machine::InFlightExpiry;
use crate::partition::resume_point::ResumePoint;
use crate::pipeline::append_queue::{BatchSizeLimits, GapFillMethod, LateWrites, QueueEnd, QueueStopReason};
use crate::pipeline::tombstone_guard::SharedGuardState;

/// Kafka's default of `max.message.bytes`.
pub const MESSAGE_BYTES_MAX_DEFAULT: usize = 1_048_588;

/// The source leader epoch under which this owner last mirrored, and the offset it reached. Another owner may
/// have mirrored more since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirroredPosition {
    pub leader_epoch: i32,
    pub end: i64,
}

/// The identity of a mirror partition, and the state that it carries from one run to the next.
#[derive(Clone, Debug)]
pub struct ResumeContext {
    pub source: TopicPartition,
    pub source_topic_id: TopicId,
    pub mirror: TopicPartition,
    pub destination_topic_id: TopicId,
    /// Set if the mirror is held, and reads this topic instead of its source. The actor restarts when that changes.
    pub staging_topic: Option<Arc<str>>,
    pub producer: ProducerIdentity,
    pub in_flight_expiry: InFlightExpiry,
    /// The writes that may arrive until `in_flight_expiry`.
    pub late_writes: LateWrites,
    /// The destination's leader epoch at the read of the log on which `late_writes` rests.
    pub late_writes_leader_epoch: i32,
    /// The mirror's `gap.fill`, or else its link's.
    pub gap_fill: GapFill,
    /// True if cleaner fillers were ever written to the partition.
    pub has_used_cleaner: bool,
    /// True if an earlier run's cleaner fillers could still arrive when the resume check began.
    pub has_open_filler_range: bool,
    /// The destination's capabilities when the resume check began.
    pub capabilities: Arc<Capabilities>,
    /// True if this node held a lease when the resume check began.
    pub has_lease: bool,
    /// The time at which the resume check began, on the uptime clock.
    pub checked_at: Duration,
    /// The intended log start of the mirror, if it is above zero.
    pub prefix: Option<Prefix>,
    /// True if the mirror was created from a compact-only source topic.
    pub is_compact_only: bool,
    /// For a compact-only topic, true while any partition's prefix is not trimmed yet or its trim can still
    /// be lost.
    pub awaits_trim: bool,
    /// The identities under which gaps were filled with markers. If this is set, sequences lag behind
    /// offsets, because they count only records.
    pub fill: Option<Fill>,
    /// The fill identity that this owner has acquired. Cleared when a run ends in doubt.
    pub identity: Option<FillIdentity>,
    /// The end of this owner's last backlog, whose whole gaps it has filled.
    pub backlog_end: Option<i64>,
    /// True if `identity` was taken for that backlog.
    pub is_in_backlog: bool,
    /// True once a run has met a gap. Each run that writes cleaner fillers must meet a gap of its own first.
    pub needs_fill_method: bool,
    /// The progress of this owner's last run.
    pub mirrored: Option<MirroredPosition>,
    /// The divergence that failed the partition before it was resumed.
    pub divergence: Option<Divergence>,
    pub batch_bytes: BatchSizeLimits,
    /// The offset and size of a batch that exceeded the mirror topic's size limit.
    pub over_limit: Option<(i64, usize)>,
    /// The last run expected the mirror's log to end at this offset and found it longer.
    pub displaced_at: Option<i64>,
    /// The log end offset at the time when the topic became a mirror.
    pub adopted_end: i64,
    pub is_repaired: bool,
    pub keyless: KeylessState,
    pub tombstones: SharedGuardState,
    pub readers: ReaderHistory,
}

impl ResumeContext {
    /// Records the result of a successful resume check.
    pub(crate) fn on_resumed(&mut self, resume_point: &ResumePoint, had_lease: bool) {
        self.prefix = resume_point.prefix;
        self.readers.on_resumed(resume_point);
        self.over_limit = None;
        self.displaced_at = None;
        let leader_epoch = resume_point.source_leader_epoch;
        let end = resume_point.queue_start.position;
        self.mirrored = Some(MirroredPosition { leader_epoch, end });
        match resume_point.queue_start.fill_method {
            GapFillMethod::Control(identity) => {
                self.identity = Some(identity);
                self.is_in_backlog = resume_point.queue_start.backlog_end.is_some();
                self.backlog_end = resume_point.queue_start.backlog_end.or(self.backlog_end);
            }
            GapFillMethod::Cleaner { .. } => self.needs_fill_method = false,
            _ => {}
        }
        // Without a lease, the check may have used a stale catalog that shows no markers.
        if had_lease {
            self.late_writes = resume_point.queue_start.late_writes;
            self.late_writes_leader_epoch = resume_point.destination_leader_epoch;
        }
    }

    /// Returns the offset after `last` if that batch proves that the gap of the late markers is over. Under another
    /// leader epoch, the previous read may have come from a deposed leader with an outdated log end.
    pub(crate) fn proven_records_end(&self, last: Option<&RawBatch>, leader_epoch: i32) -> Option<i64> {
        let is_proof = |last: &&RawBatch| {
            leader_epoch == self.late_writes_leader_epoch && invisible_tail::has_records(last)
        };
        last.filter(is_proof).map(|last| last.header.next_offset())
    }

    /// Returns the size of the batch that exceeded the topic's limit, if it still has to be mirrored. The
    /// source may have deleted it since.
    pub(crate) fn oversized_batch_bytes(&self, next_offset: i64) -> Option<usize> {
        self.over_limit.filter(|(offset, _)| next_offset <= *offset).map(|(_, bytes)| bytes)
    }

    /// Records how an append queue ended.
    pub(crate) fn on_queue_ended(&mut self, end: &QueueEnd) {
        // Markers under this identity may be in doubt, so the next ones must use a higher epoch.
        self.identity.take_if(|_| end.in_doubt);
        self.late_writes.on_queue_ended(end, Instant::now());
        match end.reason {
            QueueStopReason::UnexpectedOffset { expected, actual } if actual > expected => {
                self.displaced_at = Some(expected)
            }
            QueueStopReason::NeedsFillMethod => {
                self.needs_fill_method = true;
                self.identity.take_if(|_| self.is_in_backlog);
            }
            QueueStopReason::ExceedsTopicLimit { offset, bytes } => self.over_limit = Some((offset, bytes)),
            QueueStopReason::RebuiltBatchRejected { bytes, code, .. } => {
                self.batch_bytes.coalesced_max = bytes / 2;
                if code == ErrorCode::MESSAGE_TOO_LARGE {
                    self.batch_bytes.max = self.batch_bytes.max.min(bytes / 2);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn writer_identity(&self) -> WriterIdentity<'_> {
        let Self { producer, adopted_end, is_repaired, .. } = *self;
        WriterIdentity { producer, fill: self.fill.as_ref(), adopted_end, is_repaired }
    }

    /// Returns false once markers or another client's records have taken offsets, but none of the mirror's sequences.
    pub(crate) fn sequences_follow_offsets(&self) -> bool {
        self.fill.is_none() && !self.is_repaired
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::clusters::log::topic_partition;

    /// Returns the context of a mirror that has the same name as its source and has no filled gaps.
    pub fn test_context() -> ResumeContext {
        let partition = topic_partition(&"orders".into(), 0);
        ResumeContext {
            source: partition.clone(),
            source_topic_id: TopicId::NONE,
            mirror: partition,
            destination_topic_id: TopicId::NONE,
            staging_topic: None,
            producer: ProducerIdentity { producer_id: 7, producer_epoch: 0 },
            in_flight_expiry: InFlightExpiry::At(Instant::now()),
            late_writes: LateWrites::NONE,
            late_writes_leader_epoch: -1,
            gap_fill: GapFill::Control,
            has_used_cleaner: false,
            has_open_filler_range: false,
            capabilities: Arc::default(),
            has_lease: true,
            checked_at: Duration::ZERO,
            prefix: None,
            is_compact_only: false,
            awaits_trim: false,
            fill: None,
            identity: None,
            backlog_end: None,
            is_in_backlog: false,
            needs_fill_method: false,
            mirrored: None,
            divergence: None,
            adopted_end: 0,
            is_repaired: false,
            batch_bytes: BatchSizeLimits { max: 1_048_588, coalesced_max: 512 * 1024 },
            over_limit: None,
            keyless: KeylessState::default(),
            tombstones: Arc::default(),
            readers: ReaderHistory::default(),
            displaced_at: None,
        }
    }

    #[test]
    fn records_beyond_the_log_end_of_a_deposed_leader_do_not_rule_out_late_markers() {
        use crate::pipeline::append_queue::LateMarkers;
        let context = ResumeContext { late_writes_leader_epoch: 3, ..test_context() };
        let records = kafka::record::filler::prefix_filler_batch(10, 5, 1_000, false);
        let markers_under = |leader_epoch| {
            let records_end = context.proven_records_end(Some(&records), leader_epoch);
            LateWrites { markers: LateMarkers::At(8), batches: false }
                .after_read(Instant::now(), 15, records_end)
                .markers
        };
        assert_eq!([3, 4].map(markers_under), [LateMarkers::None, LateMarkers::At(15)]);
    }

    /// A partition must not stay parked for a batch that retention has deleted.
    #[test]
    fn the_limit_is_raised_only_while_the_oversized_batch_is_pending() {
        let mut context = test_context();
        assert_eq!(context.oversized_batch_bytes(0), None);
        let reason = QueueStopReason::ExceedsTopicLimit { offset: 10, bytes: 2_000 };
        context.on_queue_ended(&QueueEnd {
            reason,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None,
        });
        assert_eq!(
            [8, 10, 11].map(|next| context.oversized_batch_bytes(next)),
            [Some(2_000), Some(2_000), None]
        );
    }
}
