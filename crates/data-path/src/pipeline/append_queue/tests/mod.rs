mod gaps;
mod invariants;
mod joining;
mod late_writes;

use super::*;
use crate::clusters::sequences::sequence_at;
use crate::pipeline::credit::{CreditLimits, LinkCredit};
use kafka::record::batch::{RawBatch, containing};
use std::sync::atomic::AtomicUsize;
use test_client::batch::{BatchHeader, BatchIdentity};

const NOW_MS: i64 = 1_800_000_000_000;
const DAY_MS: i64 = 24 * 3600 * 1000;

/// Returns a batch of `count` records at `base_offset` whose newest timestamp is `timestamp_ms`.
fn batch(base_offset: i64, count: i32, timestamp_ms: i64) -> RawBatch {
    let identity = BatchIdentity { producer_id: 0, producer_epoch: 0, base_sequence: 0 };
    let header =
        BatchHeader { base_offset, leader_epoch: 0, identity, ..BatchHeader::new(count, timestamp_ms) };
    containing(&header.encode(b"records").into(), base_offset).expect("a whole batch")
}

struct QueueFixture {
    queue: AppendQueue,
    now: Instant,
    outstanding: Arc<AtomicUsize>,
    next_offset: i64,
    permit: SendPermit,
}

impl QueueFixture {
    async fn new(position: i64, producer_timestamp_ms: Option<i64>, expires_in: Duration) -> Self {
        let now = Instant::now();
        let queue = AppendQueue::new(QueueStart {
            producer: ProducerIdentity { producer_id: 7, producer_epoch: 0 },
            position,
            next_sequence: sequence_at(position),
            fill_method: GapFillMethod::NotAcquired,
            batch_bytes: BatchSizeLimits { max: 1_048_588, coalesced_max: 0 },
            producer_timestamp_ms,
            expiration_ms: DAY_MS,
            request_bytes_max: 100 << 20,
            in_flight_expires_at: now + expires_in,
            is_end_read_after_expiry: expires_in.is_zero(),
            late_writes: LateWrites::NONE,
            early_fill: EarlyFill::Never,
            backlog_end: None,
            guard_confirmed_at: Duration::ZERO,
        });
        let permit = SendPermit { has_lease: true, uptime: Duration::ZERO };
        Self { queue, now, outstanding: Arc::default(), next_offset: position, permit }
    }

    /// Queues batches of ten records, one for each timestamp.
    async fn enqueue(&mut self, timestamps_ms: &[i64]) {
        let frame = LinkCredit::new(CreditLimits::default()).for_broker(true).reserve(1024).await.fit(1024);
        let credit = ChunkCredit::new(&frame, &self.outstanding, 100);
        for timestamp_ms in timestamps_ms {
            self.queue.push(
                vec![Piece::Batch(batch(self.next_offset, 10, *timestamp_ms), AppendPath::Raw)],
                &credit,
            );
            self.next_offset += 10;
        }
    }

    fn next_batch(&mut self) -> Option<NextBatch> {
        match self.queue.next(self.now, NOW_MS, self.permit)? {
            NextItem::Batch(next) => Some(next),
            gap => panic!("{gap:?}"),
        }
    }

    /// Takes all batches that may be sent and returns their base sequences.
    fn send(&mut self) -> Vec<i32> {
        std::iter::from_fn(|| self.next_batch().map(|next| next.batch.base_sequence)).collect()
    }
}

#[tokio::test]
async fn the_first_batch_is_sent_alone_and_then_five_are_in_flight() {
    let mut w = QueueFixture::new(100, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS; 8]).await;
    assert_eq!(w.send(), [100]);
    let appended = w.queue.on_response(Ok(100), Duration::ZERO).expect("appended");
    assert_eq!((appended.end_offset, appended.records), (110, 10));
    assert_eq!(w.send(), [110, 120, 130, 140, 150]);
    w.queue.on_response(Ok(110), Duration::ZERO);
    assert_eq!(w.send(), [160]);
}

#[tokio::test]
async fn old_data_is_sent_one_batch_at_a_time() {
    let mut w = QueueFixture::new(0, None, Duration::ZERO).await;
    w.enqueue(&[NOW_MS - 3 * DAY_MS; 3]).await;
    for base in [0, 10, 20] {
        assert_eq!(w.send(), [base]);
        assert!(w.queue.on_response(Ok(i64::from(base)), Duration::ZERO).is_some());
        assert!(!w.queue.is_guarded(NOW_MS));
    }
}

#[tokio::test]
async fn old_data_after_recent_data_waits_for_earlier_requests_to_expire() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::from_secs(20)).await;
    w.enqueue(&[NOW_MS, NOW_MS - 3 * DAY_MS]).await;
    assert_eq!(w.send(), [0]);
    w.queue.on_response(Ok(0), Duration::ZERO);
    assert_eq!(w.send(), [0; 0], "the producer state would expire while an earlier request may still arrive");
    assert_eq!(w.queue.in_flight_expires_at(), Some(w.now + Duration::from_secs(20)));
    w.now += Duration::from_secs(20);
    assert_eq!(w.send(), [0; 0], "earlier requests may have arrived during the wait");
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::AmbiguityWaitEnded,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

/// The governor can delay a new mirror's first fillers beyond the ambiguity wait, so the queue itself never
/// waits. The log end must still be read again.
#[tokio::test]
async fn old_data_queued_after_the_ambiguity_wait_needs_a_new_log_end() {
    let mut w = QueueFixture::new(0, None, Duration::from_secs(20)).await;
    w.now += Duration::from_secs(21);
    w.enqueue(&[NOW_MS - 3 * DAY_MS]).await;
    assert_eq!(w.send(), [0; 0], "earlier requests may have arrived during the wait");
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::AmbiguityWaitEnded,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

#[tokio::test]
async fn an_out_of_order_batch_is_never_sent() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.next_offset = 50;
    w.enqueue(&[NOW_MS]).await;
    assert_eq!(w.send(), [0; 0]);
    let reason = QueueStopReason::OutOfOrder { expected: 0, actual: 50 };
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd { reason, in_doubt: false, other_owner_until: None, unread_until: None })
    );
}

#[tokio::test]
async fn a_new_mirror_sends_recent_data_immediately_and_delays_old_data() {
    let wait = Duration::from_secs(20);
    let mut w = QueueFixture::new(0, None, wait).await;
    w.enqueue(&[NOW_MS]).await;
    assert_eq!(w.send(), [0]);
    let mut w = QueueFixture::new(0, None, wait).await;
    w.enqueue(&[NOW_MS - 3 * DAY_MS]).await;
    assert_eq!(w.send(), [0; 0]);
    let mut w = QueueFixture::new(10, None, wait).await;
    w.enqueue(&[NOW_MS]).await;
    assert_eq!(w.send(), [0; 0], "the log has records, but the broker has no producer state");
}

/// If an old batch is pipelined behind a recent one and both are resent, the old batch can expire the
/// producer state. The broker then appends the recent batch twice.
#[tokio::test]
async fn old_data_is_never_pipelined() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS, NOW_MS, NOW_MS - 3 * DAY_MS, NOW_MS]).await;
    w.send();
    w.queue.on_response(Ok(0), Duration::ZERO);
    assert_eq!(w.send(), [10], "the old batch waits for the batch in flight");
    w.queue.on_response(Ok(10), Duration::ZERO);
    assert_eq!(w.send(), [20], "nothing is pipelined behind the old batch");
    w.queue.on_response(Ok(20), Duration::ZERO);
    assert_eq!(w.send(), [30]);
}

#[tokio::test]
async fn an_unexpected_offset_stops_the_queue() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS; 4]).await;
    w.send();
    w.queue.on_response(Ok(0), Duration::ZERO);
    assert_eq!(w.send(), [10, 20, 30]);
    assert!(w.queue.on_response(Ok(13), Duration::ZERO).is_none());
    assert_eq!(w.queue.end(), None, "two batches are still in flight");
    w.queue.on_response(Ok(23), Duration::ZERO);
    w.queue.on_response(Ok(33), Duration::ZERO);
    let reason = QueueStopReason::UnexpectedOffset { expected: 10, actual: 13 };
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd { reason, in_doubt: false, other_owner_until: None, unread_until: None })
    );
}

#[tokio::test]
async fn an_error_that_may_have_appended_ends_the_queue_in_doubt() {
    for (code, in_doubt) in [(ErrorCode::REQUEST_TIMED_OUT, true), (ErrorCode::INVALID_TIMESTAMP, false)] {
        let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
        w.enqueue(&[NOW_MS; 2]).await;
        w.send();
        w.queue.on_response(Err((code, String::new())), Duration::ZERO);
        let end = w.queue.end().expect("nothing is in flight");
        assert_eq!(end.in_doubt, in_doubt, "{code}");
        assert_eq!(end.reason, QueueStopReason::Rejected { offset: 0, code, message: String::new() });
    }
}

#[tokio::test]
async fn a_lost_connection_is_in_doubt_only_with_requests_in_flight() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS; 2]).await;
    w.queue.on_connection_lost("gone".into());
    assert_eq!(w.queue.end().map(|e| e.in_doubt), Some(false));
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS; 2]).await;
    w.send();
    w.queue.on_connection_lost("gone".into());
    assert_eq!(w.queue.end().map(|e| e.in_doubt), Some(true));
    assert_eq!(w.outstanding.load(std::sync::atomic::Ordering::Relaxed), 0, "the credit is released");
}

/// A broker closes the connection without an error code when a request is too large, for example an 8 MiB
/// record with a 5 MB request limit. That would also interrupt the other partitions on the connection.
#[tokio::test]
async fn a_batch_above_the_request_limit_stops_the_queue_unsent() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS]).await;
    let bytes = w.queue.front_bytes();
    w.queue.start.request_bytes_max = bytes + REQUEST_OVERHEAD_BYTES;
    assert_eq!(w.send(), [0]);
    w.enqueue(&[NOW_MS]).await;
    w.queue.on_response(Ok(0), Duration::ZERO);
    let request_bytes_max = bytes + REQUEST_OVERHEAD_BYTES - 1;
    w.queue.start.request_bytes_max = request_bytes_max;
    assert_eq!(w.send(), [0; 0]);
    let reason = QueueStopReason::ExceedsRequestLimit { offset: 10, bytes, request_bytes_max };
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd { reason, in_doubt: false, other_owner_until: None, unread_until: None })
    );
}

#[tokio::test]
async fn a_finishing_queue_sends_its_pending_batches_and_ends() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS; 2]).await;
    w.send();
    w.queue.finish();
    w.queue.on_response(Ok(0), Duration::ZERO);
    assert_eq!(w.queue.end(), None);
    assert_eq!(w.send(), [10]);
    w.queue.on_response(Ok(10), Duration::ZERO);
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::Closed,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

#[tokio::test]
async fn a_closed_queue_stops_sending_and_ends_with_its_last_response() {
    let mut w = QueueFixture::new(0, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS; 2]).await;
    w.send();
    w.queue.close();
    assert_eq!(w.send(), [0; 0]);
    assert_eq!(w.queue.end(), None);
    w.queue.on_response(Ok(0), Duration::ZERO);
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::Closed,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

#[test]
fn sequences_wrap_as_brokers_count_them() {
    assert_eq!(sequence_after(i32::MAX, 1), 0);
    assert_eq!(sequence_after(i32::MAX - 1, 5), 3);
    assert_eq!(sequence_at((1 << 31) + 5), 5);
}

#[tokio::test]
async fn without_a_lease_only_guarded_batches_are_sent() {
    let mut w = QueueFixture::new(100, Some(NOW_MS - 1_000), Duration::ZERO).await;
    w.permit.has_lease = false;
    w.enqueue(&[NOW_MS]).await;
    assert_eq!(w.send(), [100]);
    w.queue.on_response(Ok(100), Duration::ZERO);
    w.enqueue(&[NOW_MS - 2 * DAY_MS]).await;
    assert!(w.send().is_empty());
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::NoLease,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

#[tokio::test]
async fn unguarded_batches_need_a_lease() {
    let needs = async |producer_timestamp_ms, timestamp_ms| {
        let mut w = QueueFixture::new(100, producer_timestamp_ms, Duration::ZERO).await;
        w.enqueue(&[timestamp_ms]).await;
        w.next_batch().map(|next| next.needs_lease)
    };
    assert_eq!(needs(Some(NOW_MS), NOW_MS).await, Some(false));
    assert_eq!(needs(None, NOW_MS).await, Some(true), "the destination has no producer state");
    assert_eq!(
        needs(Some(NOW_MS), NOW_MS - 2 * DAY_MS).await,
        Some(true),
        "old records expire the producer state"
    );
}

#[tokio::test]
async fn an_unsent_batch_does_not_end_the_queue_in_doubt() {
    let mut w = QueueFixture::new(100, None, Duration::ZERO).await;
    w.enqueue(&[NOW_MS, NOW_MS]).await;
    assert_eq!(w.send(), [100]);
    w.queue.on_not_sent();
    assert!(w.send().is_empty());
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::NotSent,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

/// While a process is frozen, or idle and disconnected, another owner may send old records that expire the
/// producer state.
#[tokio::test]
async fn without_a_lease_the_guard_must_be_recently_confirmed() {
    let mut w = QueueFixture::new(100, Some(NOW_MS), Duration::ZERO).await;
    w.permit = SendPermit { has_lease: false, uptime: GUARD_VALIDITY - Duration::from_millis(1) };
    w.enqueue(&[NOW_MS]).await;
    assert_eq!(w.send(), [100]);
    w.queue.on_response(Ok(100), Duration::from_secs(15));
    w.permit.uptime = Duration::from_secs(15) + GUARD_VALIDITY;
    w.enqueue(&[NOW_MS]).await;
    w.permit.has_lease = true;
    assert_eq!(w.send(), [110], "no other owner sends while this node holds the lease");
    w.queue.on_response(Ok(110), Duration::from_secs(15));
    w.permit.has_lease = false;
    w.enqueue(&[NOW_MS]).await;
    assert!(w.send().is_empty());
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason: QueueStopReason::GuardUnconfirmed,
            in_doubt: false,
            other_owner_until: None,
            unread_until: None
        })
    );
}

#[tokio::test]
async fn without_a_lease_a_write_by_another_owner_stops_the_queue() {
    let mut w = QueueFixture::new(100, Some(NOW_MS), Duration::from_secs(20)).await;
    w.permit.has_lease = false;
    w.enqueue(&[NOW_MS; 3]).await;
    assert_eq!(w.send(), [100]);
    w.queue.on_concurrent_write(w.now, false);
    assert!(
        w.queue.on_response(Ok(100), Duration::ZERO).is_some(),
        "an earlier request of this node may have appended the batch"
    );
    w.now += Duration::from_secs(20);
    assert_eq!(w.send(), [110, 120]);
    w.queue.on_concurrent_write(w.now, false);
    assert_eq!(w.queue.on_response(Ok(110), Duration::ZERO), None);
    w.queue.on_response(Ok(120), Duration::ZERO);
    let reason = QueueStopReason::AnotherOwner;
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd { reason, in_doubt: false, other_owner_until: None, unread_until: None })
    );
}

/// The other owner trusts the producer state for `GUARD_VALIDITY` after its last batch.
#[tokio::test]
async fn with_a_lease_old_data_waits_for_the_guard_of_another_owner_to_expire() {
    let mut w = QueueFixture::new(100, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS, NOW_MS, NOW_MS - 3 * DAY_MS]).await;
    assert_eq!(w.send(), [100]);
    w.queue.on_concurrent_write(w.now, true);
    assert!(w.queue.on_response(Ok(100), Duration::ZERO).is_some());
    assert_eq!(w.send(), [110], "guarded batches are still sent");
    w.queue.on_response(Ok(110), Duration::ZERO);
    let other_owner_until = w.now + TAKEOVER_WAIT;
    w.now = other_owner_until - Duration::from_millis(1);
    assert_eq!(w.send(), [0; 0]);
    w.now = other_owner_until;
    assert_eq!(w.send(), [0; 0]);
    let reason = QueueStopReason::AmbiguityWaitEnded;
    assert_eq!(
        w.queue.end(),
        Some(&QueueEnd {
            reason,
            in_doubt: false,
            other_owner_until: Some(other_owner_until),
            unread_until: None
        })
    );
}
