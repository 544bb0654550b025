use kafka::api::produce::PartitionResponse;
use kafka::record::batch::OutgoingBatch;
use kafka::record::filler::gap_filler_batch;
use proptest::prelude::*;

use super::*;
use crate::partition::error_policy::{self, ErrorAction};

/// Returns a batch of ten decodable records.
fn small(offset: i64, timestamp_ms: i64) -> RawBatch {
    gap_filler_batch(offset, 10, timestamp_ms, false)
}

/// Returns a queue at offset 100 that coalesces batches up to `coalesced_max` bytes.
async fn coalescing(coalesced_max: usize) -> QueueFixture {
    let mut w = QueueFixture::new(100, Some(NOW_MS), Duration::ZERO).await;
    let batch_bytes = BatchSizeLimits { max: 1_048_588, coalesced_max };
    w.queue = AppendQueue::new(QueueStart { batch_bytes, ..w.queue.start });
    w
}

async fn credit(outstanding: &Arc<AtomicUsize>) -> Arc<ChunkCredit> {
    let frame = LinkCredit::new(CreditLimits::default()).for_broker(true).reserve(1024).await.fit(1024);
    ChunkCredit::new(&frame, outstanding, 100)
}

/// Queues one small batch per timestamp, each with its own chunk credit.
async fn queue_small(w: &mut QueueFixture, timestamps_ms: &[i64]) {
    for timestamp_ms in timestamps_ms {
        let credit = credit(&w.outstanding).await;
        w.queue.push(vec![Piece::Batch(small(w.next_offset, *timestamp_ms), AppendPath::Raw)], &credit);
        w.next_offset += 10;
    }
}

/// Takes all batches that may be sent and returns their offset ranges.
fn sent(w: &mut QueueFixture) -> Vec<(i64, i64)> {
    let ends = |next: NextBatch| (next.batch.source.base_offset, next.batch.source.next_offset());
    std::iter::from_fn(|| w.next_batch().map(ends)).collect()
}

#[tokio::test]
async fn pending_batches_are_coalesced_without_delay() {
    let mut w = coalescing(COALESCED_BYTES_MAX).await;
    queue_small(&mut w, &[NOW_MS]).await;
    assert_eq!(sent(&mut w), [(100, 110)]);
    queue_small(&mut w, &[NOW_MS; 3]).await;
    assert_eq!(
        w.queue.on_response(Ok(100), Duration::ZERO).map(|a| (a.records, a.path)),
        Some((10, AppendPath::Raw))
    );
    assert_eq!(sent(&mut w), [(110, 140)]);
    queue_small(&mut w, &[NOW_MS]).await;
    assert_eq!(sent(&mut w), [(140, 150)]);
    let appended = w.queue.on_response(Ok(110), Duration::ZERO).expect("appended");
    assert_eq!((appended.end_offset, appended.records, appended.path), (140, 30, AppendPath::Coalesced));
    assert_eq!(
        w.outstanding.load(std::sync::atomic::Ordering::Relaxed),
        100,
        "only the last batch still holds credit"
    );
}

#[tokio::test]
async fn coalescing_respects_the_size_limit() {
    let one = small(100, NOW_MS).size_bytes();
    let mut w = coalescing(3 * one).await;
    queue_small(&mut w, &[NOW_MS; 7]).await;
    w.queue.has_appended = true;
    assert_eq!(sent(&mut w), [(100, 130), (130, 160), (160, 170)]);
    let mut separate = coalescing(0).await;
    queue_small(&mut separate, &[NOW_MS; 2]).await;
    assert_eq!(sent(&mut separate), [(100, 110)]);
}

#[tokio::test]
async fn a_group_is_split_to_fit_a_small_request() {
    let one = small(100, NOW_MS).size_bytes();
    let mut w = coalescing(COALESCED_BYTES_MAX).await;
    queue_small(&mut w, &[NOW_MS; 7]).await;
    w.queue.has_appended = true;
    w.queue.limit_front(3 * one, 1);
    assert!(w.queue.front_bytes() <= 3 * one);
    assert_eq!(sent(&mut w), [(100, 130), (130, 170)]);
    w.queue.on_response(Ok(100), Duration::ZERO);
    w.queue.on_response(Ok(130), Duration::ZERO);
    assert_eq!(w.outstanding.load(std::sync::atomic::Ordering::Relaxed), 0, "all credit is released");
}

#[tokio::test]
async fn gaps_and_fillers_are_not_coalesced() {
    let mut w = coalescing(COALESCED_BYTES_MAX).await;
    queue_small(&mut w, &[NOW_MS; 2]).await;
    let gap = Gap::removed(120, 125, NOW_MS);
    w.queue.push(vec![Piece::Gap(gap)], &credit(&w.outstanding).await);
    w.next_offset = 125;
    queue_small(&mut w, &[NOW_MS; 2]).await;
    assert_eq!(sent(&mut w), [(100, 120)]);
    let mut w = coalescing(COALESCED_BYTES_MAX).await;
    let fillers = [100, 110].map(|offset| Piece::Batch(small(offset, NOW_MS), AppendPath::Filler));
    w.queue.push(fillers.into(), &credit(&w.outstanding).await);
    assert_eq!(sent(&mut w), [(100, 110)]);
}

/// An earlier request may have carried the old batch alone. If it arrives late, it expires the producer
/// state, and the broker appends a duplicate.
#[tokio::test]
async fn a_coalesced_batch_is_unguarded_if_any_part_is_old() {
    let old = NOW_MS - 3 * DAY_MS;
    for timestamps in [[old, NOW_MS], [NOW_MS, old]] {
        let mut w = coalescing(COALESCED_BYTES_MAX).await;
        queue_small(&mut w, &timestamps).await;
        let next = w.next_batch().expect("both");
        assert_eq!((next.needs_lease, next.batch.source.next_offset()), (true, 120));
        let mut w = coalescing(COALESCED_BYTES_MAX).await;
        w.queue.start.in_flight_expires_at = w.now + Duration::from_secs(20);
        queue_small(&mut w, &timestamps).await;
        assert_eq!(sent(&mut w), []);
    }
}

/// One rejected record must not block the records that came from other source batches.
#[tokio::test]
async fn a_rejected_coalesced_batch_is_retried_as_smaller_batches() {
    for code in [10, 18, 32, 87].map(ErrorCode) {
        let mut w = coalescing(COALESCED_BYTES_MAX).await;
        queue_small(&mut w, &[NOW_MS; 2]).await;
        let bytes = w.next_batch().expect("both").batch.size_bytes();
        w.queue.on_response(Err((code, String::new())), Duration::ZERO);
        let end = w.queue.end().expect("ended");
        assert_eq!(
            (&end.reason, end.in_doubt),
            (&QueueStopReason::RebuiltBatchRejected { offset: 100, bytes, code }, false)
        );
        assert_eq!(error_policy::on_queue_end(end), Some(ErrorAction::Proceed));
    }
}

#[tokio::test]
async fn a_batch_above_the_topic_limit_is_reported_with_its_size_and_retried() {
    let mut w = QueueFixture::new(100, Some(NOW_MS), Duration::ZERO).await;
    w.enqueue(&[NOW_MS]).await;
    w.send();
    w.queue.on_response(Err((ErrorCode::MESSAGE_TOO_LARGE, String::new())), Duration::ZERO);
    let end = w.queue.end().expect("ended");
    assert_eq!(
        (&end.reason, end.in_doubt),
        (&QueueStopReason::ExceedsTopicLimit { offset: 100, bytes: 68 }, false)
    );
    assert!(matches!(error_policy::on_queue_end(end), Some(ErrorAction::Retry { .. })));
}

fn produce_response(base_offset: Result<i64, ErrorCode>, time_ms: Option<i64>) -> PartitionResponse {
    let base_offset = base_offset.map_err(|code| (code, String::new()));
    PartitionResponse { topic: "orders".into(), partition: 0, base_offset, log_append_time_ms: time_ms }
}

#[tokio::test]
async fn another_owner_is_detected_despite_different_batch_boundaries() {
    let mut w = coalescing(0).await;
    w.enqueue(&[NOW_MS; 3]).await;
    w.queue.has_appended = true;
    assert_eq!(w.send(), [100, 110, 120]);
    let sequence_error = produce_response(Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER), None);
    assert!(w.queue.is_already_appended(&produce_response(Ok(100), Some(NOW_MS))));
    assert!(!w.queue.is_already_appended(&produce_response(Ok(100), None)));
    assert!(!w.queue.is_already_appended(&produce_response(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER), None)));
    assert!(w.queue.is_already_appended(&sequence_error));
    w.queue.on_response(Err((ErrorCode::NOT_LEADER_OR_FOLLOWER, String::new())), Duration::ZERO);
    assert!(
        !w.queue.is_already_appended(&sequence_error),
        "the sequence error follows from the previous failure"
    );
}

/// This happens on a topic that was switched to `LogAppendTime`.
#[tokio::test]
async fn a_replaced_timestamp_stops_the_queue_with_the_batch_offset() {
    let mut w = coalescing(0).await;
    w.enqueue(&[NOW_MS; 2]).await;
    w.queue.has_appended = true;
    assert_eq!(w.send(), [100, 110]);
    for (offset, time_ms) in [(100, Some(NOW_MS)), (110, Some(NOW_MS + 7))] {
        assert_eq!(w.queue.end(), None);
        w.queue.check_timestamp(&produce_response(Ok(offset), time_ms));
        w.queue.on_response(Ok(offset), Duration::ZERO);
    }
    let end = w.queue.end().expect("ended");
    assert_eq!(end.reason, QueueStopReason::TimestampsReplaced { offset: 110 });
    let Some(ErrorAction::Fail { error, offset, message }) = error_policy::on_queue_end(end) else {
        panic!("{end:?}")
    };
    assert_eq!((error, offset), (catalog::MirrorError::DestinationLogDiverged, 110));
    assert!(message.contains("message.timestamp.type"), "{message}");
}

/// A model of how a broker deduplicates the batches of one producer (`ProducerAppendInfo`,
/// `ProducerStateEntry`).
#[derive(Default)]
struct ModelBroker {
    /// The source offset of each record.
    log: Vec<i64>,
    /// The first sequence, record count and base offset of each recent batch.
    last: VecDeque<(i32, i32, i64)>,
}

impl ModelBroker {
    fn append(&mut self, batch: &OutgoingBatch) -> PartitionResponse {
        let (first, count) = (batch.base_sequence, batch.source.record_count);
        if let Some((.., at)) = self.last.iter().find(|(f, c, _)| (*f, *c) == (first, count)) {
            return produce_response(Ok(*at), Some(batch.source.max_timestamp));
        }
        if self.last.back().is_some_and(|(first_before, count, _)| first_before + count != first) {
            return produce_response(Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER), None);
        }
        let at = self.log.len() as i64;
        self.log.extend(batch.source.base_offset..batch.source.next_offset());
        self.last.push_back((first, count, at));
        if self.last.len() > IN_FLIGHT_MAX {
            self.last.pop_front();
        }
        produce_response(Ok(at), None)
    }
}

/// An owner of the partition: either the current one, or a former one that has not noticed the change yet.
struct ModelOwner {
    queue: AppendQueue,
    has_lease: bool,
    fed_to: i64,
    /// The batches that were sent on this owner's connection and have not reached the broker.
    in_flight: VecDeque<OutgoingBatch>,
}

impl ModelOwner {
    fn at_end_of(broker: &ModelBroker, has_lease: bool) -> Self {
        let position = broker.log.len() as i64;
        let now = Instant::now();
        let queue = AppendQueue::new(QueueStart {
            producer: ProducerIdentity { producer_id: 7, producer_epoch: 0 },
            position,
            next_sequence: sequence_at(position),
            fill_method: GapFillMethod::NotAcquired,
            batch_bytes: BatchSizeLimits { max: 1_048_588, coalesced_max: COALESCED_BYTES_MAX },
            producer_timestamp_ms: (!broker.last.is_empty()).then_some(NOW_MS),
            expiration_ms: DAY_MS,
            request_bytes_max: 100 << 20,
            in_flight_expires_at: now + Duration::from_secs(20),
            is_end_read_after_expiry: false,
            late_writes: LateWrites::NONE,
            early_fill: EarlyFill::Never,
            backlog_end: None,
            guard_confirmed_at: Duration::ZERO,
        });
        Self { queue, has_lease, fed_to: position, in_flight: VecDeque::new() }
    }

    fn feed(&mut self, batches: i64, credit: &Arc<ChunkCredit>) {
        let pieces = (0..batches).map(|i| Piece::Batch(small(self.fed_to + 10 * i, NOW_MS), AppendPath::Raw));
        self.queue.push(pieces.collect(), credit);
        self.fed_to += 10 * batches;
    }

    fn send(&mut self) {
        let permit = SendPermit { has_lease: self.has_lease, uptime: Duration::ZERO };
        if let Some(NextItem::Batch(next)) = self.queue.next(Instant::now(), NOW_MS, permit) {
            self.in_flight.push_back(next.batch);
        }
    }

    fn arrive(&mut self, broker: &mut ModelBroker) {
        let Some(batch) = self.in_flight.pop_front() else { return };
        let response = broker.append(&batch);
        if self.queue.is_already_appended(&response) {
            self.queue.on_concurrent_write(Instant::now(), self.has_lease);
        }
        self.queue.on_response(response.base_offset, Duration::ZERO);
    }
}

proptest! {
    /// Two concurrent owners use different batch boundaries, and connections are lost with requests in
    /// flight. Each record must be in the log exactly once, at its source offset.
    #[test]
    fn owners_with_other_boundaries_never_write_a_second_copy(
        steps in prop::collection::vec((0usize..2, 0u8..9, 1i64..5), 1..300),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let credit = runtime.block_on(credit(&Arc::default()));
        let mut broker = ModelBroker::default();
        let mut owners = [true, false].map(|has_lease| ModelOwner::at_end_of(&broker, has_lease));
        // Requests from lost connections that may still arrive.
        let mut late: Vec<VecDeque<OutgoingBatch>> = Vec::new();
        for (who, what, count) in steps {
            let owner = &mut owners[who];
            match what {
                0..2 => owner.feed(count, &credit),
                2..5 => owner.send(),
                5..7 => owner.arrive(&mut broker),
                7 => {
                    late.push(std::mem::take(&mut owner.in_flight));
                    owner.queue.on_connection_lost("gone".into());
                }
                _ => {
                    let place = count as usize % late.len().max(1);
                    if let Some(batch) = late.get_mut(place).and_then(VecDeque::pop_front) {
                        broker.append(&batch);
                    }
                }
            }
            if owner.queue.end().is_some() {
                *owner = ModelOwner::at_end_of(&broker, owner.has_lease);
            }
            prop_assert!(broker.log.iter().copied().eq(0..broker.log.len() as i64), "{:?}", broker.log);
        }
    }
}
