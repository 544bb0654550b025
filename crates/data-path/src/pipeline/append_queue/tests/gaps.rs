use catalog::FillIdentity;

use super::*;
use crate::pipeline::append_queue::gap::MARKERS_MAX;

pub const IDENTITY: FillIdentity = FillIdentity { producer_id: 70, producer_epoch: 4 };

/// Returns a queue at offset 100 that fills gaps with the given method.
pub async fn with_fill_method(fill_method: GapFillMethod, expires_in: Duration) -> QueueFixture {
    let mut w = QueueFixture::new(100, Some(NOW_MS), expires_in).await;
    w.queue.start.fill_method = fill_method;
    w
}

pub async fn queue_gap(w: &mut QueueFixture, offsets: i64) -> Gap {
    let gap = Gap {
        from: w.next_offset,
        to: w.next_offset + offsets,
        timestamp_ms: NOW_MS,
        is_transactional: true,
    };
    let frame = LinkCredit::new(CreditLimits::default()).for_broker(true).reserve(1024).await.fit(1024);
    w.queue.push(vec![Piece::Gap(gap)], &ChunkCredit::new(&frame, &w.outstanding, 1));
    w.next_offset = gap.to;
    gap
}

pub fn next(w: &mut QueueFixture) -> Option<(Gap, FillIdentity)> {
    match w.queue.next(w.now, NOW_MS, w.permit)? {
        NextItem::Gap(gap, identity) => Some((gap, identity)),
        other => panic!("{other:?}"),
    }
}

pub fn stop_of(w: &QueueFixture) -> (&QueueStopReason, bool) {
    let end = w.queue.end().expect("ended");
    (&end.reason, end.in_doubt)
}

#[tokio::test]
async fn a_gap_is_filled_with_nothing_else_in_flight() {
    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    w.enqueue(&[NOW_MS]).await;
    let gap = queue_gap(&mut w, 3).await;
    w.enqueue(&[NOW_MS; 2]).await;
    assert_eq!(w.send(), [100]);
    assert!(next(&mut w).is_none(), "a batch is in flight");
    w.queue.on_response(Ok(100), Duration::ZERO);
    let (body, gap) = (Gap { to: 112, ..gap }, Gap { from: 112, ..gap });
    assert_eq!(next(&mut w), Some((body, IDENTITY)), "the last offset is filled on its own");
    assert_eq!(w.queue.on_gap_filled(Ok(())), Some(body));
    assert_eq!(next(&mut w), Some((gap, IDENTITY)));
    assert!(next(&mut w).is_none(), "the gap is returned only once");
    assert!(w.queue.in_flight_expires_at().is_none(), "the queue is not waiting");
    assert_eq!(w.queue.on_gap_filled(Ok(())), Some(gap));
    // Markers do not consume sequence numbers.
    assert_eq!(w.send(), [110, 120]);
    assert_eq!(w.queue.on_response(Ok(113), Duration::ZERO).expect("appended").end_offset, 123);
}

#[tokio::test]
async fn markers_need_a_lease_and_wait_for_earlier_requests_to_expire() {
    let wait = Duration::from_secs(20);
    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), wait).await;
    queue_gap(&mut w, 1).await;
    assert!(next(&mut w).is_none());
    assert_eq!(w.queue.in_flight_expires_at(), Some(w.now + wait));
    w.now += wait;
    assert!(next(&mut w).is_none(), "earlier requests may have arrived during the wait");
    assert_eq!(stop_of(&w), (&QueueStopReason::AmbiguityWaitEnded, false));

    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    w.permit.has_lease = false;
    queue_gap(&mut w, 1).await;
    assert!(next(&mut w).is_none());
    assert_eq!(stop_of(&w), (&QueueStopReason::NoLease, false));
}

#[tokio::test]
async fn a_failed_fill_ends_the_queue_and_reports_if_it_is_in_doubt() {
    let after = async |outcome| {
        let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
        let gap = queue_gap(&mut w, 1).await;
        w.enqueue(&[NOW_MS]).await;
        next(&mut w).expect("the gap is returned");
        assert_eq!(w.queue.on_gap_filled(Err(outcome)), None);
        assert_eq!(w.send(), [0; 0], "nothing follows");
        let (stop, in_doubt) = stop_of(&w);
        (stop.clone(), in_doubt, gap)
    };
    let lost = GapFillError::Unconfirmed { reason: "closed".into() };
    let (stop, in_doubt, gap) = after(lost.clone()).await;
    assert_eq!((stop, in_doubt), (QueueStopReason::GapInDoubt { gap, cause: lost }, true));
    let fenced = GapFillError::Rejected { code: ErrorCode::INVALID_PRODUCER_EPOCH };
    assert!(
        matches!(after(fenced).await, (QueueStopReason::GapInDoubt { .. }, true, _)),
        "some markers may be in the log"
    );
    let rejected = GapFillError::Rejected { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED };
    assert!(matches!(
        after(rejected).await,
        (QueueStopReason::GapFillRefused { code: Some(_), .. }, false, _)
    ));
    assert_eq!(after(GapFillError::NotSent).await.0, QueueStopReason::NotSent);
    let unreachable = GapFillError::Unreachable { reason: "refused".into() };
    assert!(
        matches!(after(unreachable).await, (QueueStopReason::ConnectionLost { .. }, false, _)),
        "nothing was sent"
    );
    let (stop, ..) = after(GapFillError::UnexpectedEnd { expected: 102, actual: 105 }).await;
    assert_eq!(stop, QueueStopReason::UnexpectedOffset { expected: 102, actual: 105 });
}

/// A range lost to retention may have a billion offsets, which take hours to fill.
#[tokio::test]
async fn a_long_gap_is_filled_in_parts_and_a_close_waits_for_one_part() {
    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    let gap = queue_gap(&mut w, 2 * MARKERS_MAX + 7).await;
    w.enqueue(&[NOW_MS]).await;
    let mut from = gap.from;
    for (markers_max, offsets) in [(i64::MAX, MARKERS_MAX), (7, 7), (i64::MAX, MARKERS_MAX - 1), (7, 1)] {
        w.queue.limit_front(usize::MAX, markers_max);
        let (part, _) = next(&mut w).expect("the gap is returned");
        assert_eq!((part.from, part.offsets()), (from, offsets));
        assert_eq!(w.queue.on_gap_filled(Ok(())), Some(part));
        from = part.to;
    }
    assert_eq!(w.send(), [100]);

    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    queue_gap(&mut w, 2 * MARKERS_MAX).await;
    next(&mut w).expect("the gap is returned");
    w.queue.close();
    w.queue.on_gap_filled(Ok(()));
    assert_eq!(stop_of(&w), (&QueueStopReason::Closed, false));
}

#[tokio::test]
async fn a_queue_closed_during_a_fill_ends_with_the_fill() {
    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    queue_gap(&mut w, 2).await;
    next(&mut w).expect("the gap is returned");
    w.queue.close();
    assert_eq!(w.queue.end(), None, "markers are in flight");
    w.queue.on_gap_filled(Ok(()));
    assert_eq!(stop_of(&w), (&QueueStopReason::Closed, false));

    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    queue_gap(&mut w, 2).await;
    next(&mut w).expect("the gap is returned");
    w.queue.on_connection_lost("broken".into());
    assert!(stop_of(&w).1, "in doubt");
}

#[tokio::test]
async fn a_gap_stops_a_queue_that_has_no_fill_method() {
    let mut w = with_fill_method(GapFillMethod::NotAcquired, Duration::from_secs(20)).await;
    queue_gap(&mut w, 1).await;
    assert!(next(&mut w).is_none());
    assert_eq!(stop_of(&w), (&QueueStopReason::NeedsFillMethod, false));
    let mut w = with_fill_method(GapFillMethod::Fail, Duration::ZERO).await;
    let gap = queue_gap(&mut w, 1).await;
    assert!(next(&mut w).is_none());
    assert_eq!(stop_of(&w), (&QueueStopReason::GapFillRefused { gap, code: None }, false));
}

#[tokio::test]
async fn an_out_of_order_gap_is_never_filled() {
    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    w.next_offset = 150;
    queue_gap(&mut w, 1).await;
    assert!(next(&mut w).is_none());
    assert_eq!(stop_of(&w).0, &QueueStopReason::OutOfOrder { expected: 100, actual: 150 });
}

#[tokio::test]
async fn filler_records_are_sent_as_batches_within_the_topic_limit() {
    let fill_method = GapFillMethod::Record { batch_bytes_max: 1_000, is_compacted: false };
    let mut w = with_fill_method(fill_method, Duration::ZERO).await;
    let gap = queue_gap(&mut w, 400).await;
    w.enqueue(&[NOW_MS]).await;
    let mut filled = 0;
    while filled < gap.offsets() {
        let batch = w.next_batch().expect("a filler batch is returned");
        assert_eq!(i64::from(batch.batch.base_sequence), 100 + filled, "records have sequences");
        assert!(batch.batch.size_bytes() <= 1_000 && !batch.needs_lease);
        let appended = w.queue.on_response(Ok(100 + filled), Duration::ZERO).expect("appended");
        assert_eq!(appended.path, AppendPath::Filler);
        filled += appended.records;
    }
    assert_eq!(filled, 400);
    assert_eq!(w.send(), [500]);
}

#[tokio::test]
async fn a_backlog_has_whole_gaps_and_ends_with_a_new_identity() {
    let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
    w.queue.start.backlog_end = Some(105);
    let gap = queue_gap(&mut w, 3).await;
    assert_eq!(next(&mut w), Some((gap, IDENTITY)));
    w.queue.on_gap_filled(Ok(()));
    queue_gap(&mut w, 3).await;
    assert!(next(&mut w).is_none());
    assert_eq!(stop_of(&w), (&QueueStopReason::NeedsFillMethod, false));
}

#[tokio::test]
async fn only_a_single_marker_before_a_batch_needs_no_read_of_the_log_end() {
    for (offsets, has_batch, is_backlog, expected) in [
        (1, true, false, true),
        (1, false, false, false),
        (2, true, false, false),
        (3, true, false, false),
        (3, true, true, false),
    ] {
        let mut w = with_fill_method(GapFillMethod::Control(IDENTITY), Duration::ZERO).await;
        w.queue.start.backlog_end = is_backlog.then_some(i64::MAX);
        queue_gap(&mut w, offsets).await;
        if has_batch {
            w.enqueue(&[NOW_MS]).await;
        }
        next(&mut w).expect("a fill");
        assert_eq!(w.queue.is_fill_checked_by_batch(), expected, "{offsets} {has_batch} {is_backlog}");
    }
}
