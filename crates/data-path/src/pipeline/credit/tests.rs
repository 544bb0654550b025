//! Tests how fetchers, brokers and partitions share a link's credit.

use super::*;

const KIB: usize = UNIT_BYTES;

fn link_limits(link_bytes_max: usize) -> CreditLimits {
    CreditLimits { link_bytes_max, ..CreditLimits::default() }
}

#[tokio::test(start_paused = true)]
async fn the_idle_fetchers_of_100_brokers_on_each_side_leave_credit_for_a_busy_one() {
    let link = LinkCredit::new(CreditLimits::default());
    let brokers = Vec::from_iter((0..100).map(|_| link.for_broker(false)));
    let fetchers = || brokers.iter().cycle().take(10_000);
    let _registered = Vec::from_iter(fetchers().map(BrokerCredit::register_fetcher));
    let reserve_all = async {
        let mut reserved = Vec::new();
        for credit in fetchers() {
            reserved.push(credit.reserve(credit.response_bytes_max(credit.idle_response_bytes_max())).await);
        }
        brokers[0].reserve(MIB).await;
    };
    tokio::time::timeout(std::time::Duration::from_secs(1), reserve_all).await.expect("no fetcher waits");
}

#[tokio::test]
async fn a_frame_stays_reserved_until_its_last_chunk_is_dropped() {
    let link = LinkCredit::new(link_limits(64 * KIB));
    let frame = link.for_broker(true).reserve(10 * KIB).await.fit(4 * KIB);
    assert_eq!(link.in_use_bytes(), 4 * KIB);
    let outstanding = Arc::new(AtomicUsize::new(0));
    let (a, b) = (ChunkCredit::new(&frame, &outstanding, 1000), ChunkCredit::new(&frame, &outstanding, 500));
    drop((frame, a));
    assert_eq!((outstanding.load(Ordering::Relaxed), link.in_use_bytes()), (500, 4 * KIB));
    drop(b);
    assert_eq!((outstanding.load(Ordering::Relaxed), link.in_use_bytes()), (0, 0));
}

#[tokio::test]
async fn a_response_larger_than_its_reservation_takes_what_is_free() {
    let link = LinkCredit::new(link_limits(64 * KIB));
    let broker = link.for_broker(true);
    let large = broker.reserve(KIB).await.fit(50 * KIB);
    assert_eq!(link.in_use_bytes(), 50 * KIB);
    let larger = broker.reserve(KIB).await.fit(100 * KIB);
    assert_eq!(link.in_use_bytes(), 64 * KIB);
    drop((large, larger));
    assert_eq!(link.in_use_bytes(), 0);
}

/// A destination broker that hangs must not block the whole link.
#[tokio::test]
async fn a_hung_broker_holds_at_most_half_of_the_link_credit() {
    let link = LinkCredit::new(link_limits(64 * KIB));
    let (hung, healthy) = (link.for_broker(false), link.for_broker(false));
    let mut pinned = Vec::new();
    let mut next = Box::pin(hung.reserve(8 * KIB));
    while let std::task::Poll::Ready(reserved) = futures_poll(&mut next).await {
        pinned.push(reserved.fit(8 * KIB));
        next = Box::pin(hung.reserve(8 * KIB));
    }
    assert_eq!((pinned.len(), link.in_use_bytes()), (4, 32 * KIB));
    for _ in 0..10 {
        drop(healthy.reserve(16 * KIB).await.fit(16 * KIB));
    }
}

async fn futures_poll<F: Future + Unpin>(future: &mut F) -> std::task::Poll<F::Output> {
    std::future::poll_fn(|cx| std::task::Poll::Ready(std::pin::Pin::new(&mut *future).poll(cx))).await
}

#[test]
fn fetchers_that_share_a_broker_leave_a_sixth_of_its_credit() {
    let broker = LinkCredit::new(CreditLimits::default()).for_broker(true);
    let mut fetchers: Vec<FetcherRegistration> = (0..8).map(|_| broker.register_fetcher()).collect();
    assert_eq!(broker.response_bytes_max(100 * MIB), 8 * MIB, "eight fetches saturate a round trip of 80 ms");
    fetchers.push(broker.register_fetcher());
    assert_eq!(broker.response_bytes_max(100 * MIB), 4 * MIB);
    fetchers.truncate(1);
    assert_eq!(broker.response_bytes_max(100 * MIB), 32 * MIB);
    assert_eq!(broker.response_bytes_max(8 * KIB), 8 * KIB);
}

/// With many destination brokers, idle fetches must not hold all of the link's credit.
#[tokio::test]
async fn fetchers_of_many_brokers_never_wait_behind_each_other() {
    let link = LinkCredit::new(link_limits(64 * MIB));
    let brokers: Vec<BrokerCredit> = (0..40).map(|_| link.for_broker(false)).collect();
    let _fetchers: Vec<FetcherRegistration> = brokers.iter().map(BrokerCredit::register_fetcher).collect();
    let mut idle = Vec::new();
    for broker in &brokers {
        idle.push(broker.reserve(broker.response_bytes_max(8 * MIB)).await);
    }
    assert!(link.in_use_bytes() <= 64 * MIB / 6 * 5, "{}", link.in_use_bytes());
}
