use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use tokio::time::sleep;

use super::*;

const LIFETIME: Duration = Duration::from_secs(100);
const LATENCY: Duration = Duration::from_millis(300);

/// An endpoint whose values are the numbers of its requests.
#[derive(Default)]
struct Endpoint {
    requests: AtomicU32,
    is_down: AtomicBool,
}

#[derive(Clone, Default)]
struct Fixture {
    cache: Cache<usize, u32>,
    endpoint: Arc<Endpoint>,
}

impl Fixture {
    async fn get_key(&self, key: usize) -> Result<u32, HttpError> {
        let endpoint = self.endpoint.clone();
        let fetch = move || -> FetchFuture<u32> {
            let (number, is_down) =
                (endpoint.requests.fetch_add(1, Relaxed) + 1, endpoint.is_down.load(Relaxed));
            Box::pin(async move {
                sleep(LATENCY).await;
                if is_down { Err(HttpError::transient("down")) } else { Ok((number, LIFETIME)) }
            })
        };
        self.cache.get(&key, Renewal::new(Arc::new(fetch))).await
    }

    async fn get(&self) -> Result<u32, HttpError> {
        self.get_key(0).await
    }

    async fn get_at_once(&self) -> u32 {
        let started = Instant::now();
        let value = self.get().await.unwrap();
        assert_eq!(started.elapsed(), Duration::ZERO, "the caller waited");
        value
    }

    fn requests(&self) -> u32 {
        self.endpoint.requests.load(Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_callers_share_one_request() {
    let fixture = Fixture::default();
    assert_eq!(tokio::join!(fixture.get(), fixture.get(), fixture.get()), (Ok(1), Ok(1), Ok(1)));
    assert_eq!(fixture.get_key(1).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_value_in_use_is_renewed_without_a_wait_and_an_unused_one_is_not() {
    let fixture = Fixture::default();
    fixture.get().await.unwrap();
    for _ in 0..300 {
        sleep(Duration::from_secs(1)).await;
        fixture.get_at_once().await;
    }
    assert_eq!(fixture.requests(), 5);
    sleep(LIFETIME * 100).await;
    assert_eq!(fixture.requests(), 6);
}

#[tokio::test(start_paused = true)]
async fn the_old_value_serves_while_renewal_fails_and_never_after_it_expires() {
    let fixture = Fixture::default();
    fixture.get().await.unwrap();
    fixture.endpoint.is_down.store(true, Relaxed);
    for _ in 0..99 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.get_at_once().await, 1);
    }
    assert!((5..40).contains(&fixture.requests()), "{}", fixture.requests());
    sleep(Duration::from_secs(2)).await;
    assert_eq!(fixture.get().await, Err(HttpError::transient("down")));
    fixture.endpoint.is_down.store(false, Relaxed);
    sleep(PAUSE_MAX + TIMEOUT_DEFAULT + RENEWAL_MARGIN).await;
    assert!(fixture.get().await.unwrap() > 1);
}

#[tokio::test(start_paused = true)]
async fn a_nearly_spent_value_is_replaced_before_it_is_served() {
    let fixture = Fixture::default();
    fixture.get().await.unwrap();
    // The second value arrives after 65 s, and nobody uses it until 95 s of its lifetime are over.
    sleep(Duration::from_secs(160)).await;
    assert_eq!((fixture.requests(), fixture.get().await), (2, Ok(3)));
}

#[tokio::test(start_paused = true)]
async fn a_refused_value_is_replaced_and_constant_refusals_do_not_flood_the_endpoint() {
    let fixture = Fixture::default();
    let refuse = |value: u32| fixture.cache.report(&0, |held| *held == value, false);
    refuse(fixture.get().await.unwrap());
    assert_eq!(fixture.get().await, Ok(2));
    refuse(1);
    assert_eq!(fixture.get_at_once().await, 2, "a late refusal of the old value is ignored");
    for _ in 0..600 {
        refuse(fixture.get().await.unwrap());
        sleep(Duration::from_millis(100)).await;
    }
    assert!((5..15).contains(&fixture.requests()), "{}", fixture.requests());
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_key_is_dropped() {
    let cache = Cache::<usize, u32>::default();
    for key in (0..ENTRIES_MAX).chain([0, ENTRIES_MAX]) {
        cache.slot(&key);
    }
    let keys: Vec<usize> = cache.entries.lock().iter().map(|(key, _)| *key).collect();
    assert_eq!((keys.len(), keys.contains(&0), keys.contains(&1)), (ENTRIES_MAX, true, false));
}
