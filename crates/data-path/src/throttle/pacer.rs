//! Decides when an appender may send a batch that is ready. Three limits apply: the link's throughput cap,
//! the destination's governor, and the broker's quota (KIP-124, KIP-219).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use catalog::{Link, NodeId};
use parking_lot::Mutex;
use settings::link_keys::{CLIENT_WRITES_FIRST, THROUGHPUT_MAX};
use tokio::time::Instant;

use crate::status::flow::{GovernorView, PacerStatus, ThrottleReason};
use crate::throttle::governor::{ActiveBrokerGuard, Governor, Registration, TokenBucket};

/// The number of record bytes that cost a broker as much work as one transaction marker. A marker takes 9 µs
/// of CPU time, in which a broker ingests about 4 KiB (`cargo xtask bench fills`, `cargo xtask bench`).
const MARKER_BYTES: usize = 4 * 1024;

/// The longest wait before an appender checks the cap again, because the cap may be raised in the meantime.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// Live partitions may send this much earlier than the cap allows, so that they get ahead of other appenders' backlogs.
const LIVE_HEAD_START: Duration = Duration::from_millis(100);
/// Backlogs get this fraction of their wait as a head start, so that the appenders take turns.
const BACKLOG_HEAD_START_DIVISOR: u32 = 300;

/// The limits that all appenders of a link share, and the time that the appenders have waited for each limit.
pub struct LinkPacer {
    cap: ThroughputCap,
    /// One node stages the whole link, so staging has the whole cap.
    staging_cap: ThroughputCap,
    /// The link's registration with the governor. It is `None` for a pipeline that sends no records.
    registration: Option<Registration>,
    /// True if the destination's own clients have priority over mirroring.
    prioritizes_clients: AtomicBool,
    throttled_us: [AtomicU64; 3],
    /// The end and the reason of the wait that ends last.
    last_wait: Mutex<Option<(Instant, ThrottleReason)>>,
}

/// This node's share of a link's `throughput.max.bytes.per.second`.
struct ThroughputCap {
    began: Instant,
    bucket: Mutex<Option<TokenBucket>>,
}

/// The pacer of one appender.
pub struct Pacer {
    link: Arc<LinkPacer>,
    is_staging: bool,
    _active_broker: Option<ActiveBrokerGuard>,
    /// The time until which the broker reads no requests from this connection.
    muted_until: Option<Instant>,
    /// The time until which the appender yields to clients after a broker stall.
    yields_until: Option<Instant>,
    /// True if the last response indicated a broker stall.
    was_stalled: bool,
    backlog_sent_at: Instant,
    waiting: Option<(Instant, ThrottleReason)>,
}

impl Default for ThroughputCap {
    fn default() -> Self {
        Self { began: Instant::now(), bucket: Mutex::default() }
    }
}

impl ThroughputCap {
    fn set(&self, bytes_per_second: Option<u64>) {
        let now = self.began.elapsed();
        let mut bucket = self.bucket.lock();
        match (&mut *bucket, bytes_per_second) {
            (Some(bucket), Some(bytes_per_second)) => bucket.set_rate(bytes_per_second, now),
            (bucket, bytes_per_second) => {
                *bucket = bytes_per_second.map(|bytes_per_second| TokenBucket::new(bytes_per_second, now));
            }
        }
    }

    fn wait(&self) -> Option<Duration> {
        let now = self.began.elapsed();
        self.bucket.lock().as_mut()?.wait(now)
    }

    fn consume(&self, bytes: usize) {
        let now = self.began.elapsed();
        if let Some(bucket) = &mut *self.bucket.lock() {
            bucket.consume(bytes, now);
        }
    }
}

/// Returns the number of record bytes that cost a broker as much work as `markers` markers.
fn marker_cost_bytes(markers: i64) -> usize {
    usize::try_from(markers).unwrap_or(0).saturating_mul(MARKER_BYTES)
}

/// Returns the number of the link's partitions that are assigned to `node`, and the number assigned to any
/// node.
fn assigned(link: &Link, node: NodeId) -> (usize, usize) {
    let partitions = || link.mirrors.values().flat_map(|mirror| &mirror.partitions);
    let assignments = || partitions().filter_map(|partition| partition.assignment.as_ref());
    (assignments().filter(|assignment| assignment.node == node).count(), assignments().count())
}

/// Returns a node's share of a link's cap, in proportion to its partitions. Returns `None` if the node has no
/// partitions or the link has no cap.
fn share(cap: Option<u64>, owned: usize, assigned: usize) -> Option<u64> {
    let part = cap? as f64 * owned as f64 / assigned.max(1) as f64;
    (owned > 0).then_some((part as u64).max(1))
}

impl LinkPacer {
    pub fn new(registration: Option<Registration>) -> Arc<Self> {
        let prioritizes_clients = AtomicBool::new(true);
        Arc::new(Self {
            cap: ThroughputCap::default(),
            staging_cap: ThroughputCap::default(),
            registration,
            prioritizes_clients,
            throttled_us: Default::default(),
            last_wait: Mutex::default(),
        })
    }

    /// Applies the link's configs, and updates the share of the cap that belongs to `node`.
    pub fn configure(&self, link: &Link, node: NodeId) {
        // Applications wait while a failover writes the rest of its cut.
        let is_limited = !link.is_landing();
        self.prioritizes_clients
            .store(is_limited && CLIENT_WRITES_FIRST.is_enabled(&link.configs), Ordering::Relaxed);
        let cap = if is_limited {
            THROUGHPUT_MAX.configured_number(&link.configs).map(i64::unsigned_abs)
        } else {
            None
        };
        self.staging_cap.set(cap);
        let (owned, assigned) = if cap.is_some() { assigned(link, node) } else { (0, 0) };
        self.cap.set(share(cap, owned, assigned));
    }

    /// Returns the governor, or `None` if the link does not give priority to clients.
    pub fn governor(&self) -> Option<&Governor> {
        if !self.prioritizes_clients.load(Ordering::Relaxed) {
            return None;
        }
        let registration = self.registration.as_ref()?;
        Some(&**registration.governor())
    }

    fn record_wait(&self, until: Instant, reason: ThrottleReason) {
        let mut last = self.last_wait.lock();
        *last = last.filter(|(known, _)| *known > until).or(Some((until, reason)));
    }
}

impl PacerStatus for LinkPacer {
    fn throttled_within(&self, period: Duration) -> Option<ThrottleReason> {
        let (until, reason) = (*self.last_wait.lock())?;
        (Instant::now() <= until + period).then_some(reason)
    }

    fn throttled_time(&self, reason: ThrottleReason) -> Duration {
        Duration::from_micros(self.throttled_us[reason as usize].load(Ordering::Relaxed))
    }

    fn governor_view(&self) -> Option<GovernorView> {
        self.governor()
            .map(|governor| GovernorView { budget: governor.budget(), clients: governor.clients() })
    }
}

impl Pacer {
    /// Creates the pacer for an appender that sends to `broker`.
    pub fn new(link: Arc<LinkPacer>, broker: i32) -> Self {
        let _active_broker =
            link.registration.as_ref().map(|registration| registration.governor().track_broker(broker));
        Self {
            link,
            is_staging: false,
            _active_broker,
            muted_until: None,
            yields_until: None,
            was_stalled: false,
            backlog_sent_at: Instant::now(),
            waiting: None,
        }
    }

    /// Creates the pacer for the writes to the staging topics on `broker`.
    pub fn for_staging(link: Arc<LinkPacer>, broker: i32) -> Self {
        Self { is_staging: true, ..Self::new(link, broker) }
    }

    fn cap(&self) -> &ThroughputCap {
        if self.is_staging { &self.link.staging_cap } else { &self.link.cap }
    }

    /// Returns the time until which an appender with `in_flight` requests must wait, or `None` if it may send
    /// now. Call this only when there is something to send. Call it again at the returned time or after the
    /// next response.
    pub fn wait_until(&mut self, now: Instant, in_flight: usize) -> Option<Instant> {
        self.longest_wait(now, in_flight, self.muted_until, self.cap().wait())
    }

    /// Works like [`Self::wait_until`] for a request with a batch of a live partition.
    pub fn live_wait_until(&mut self, now: Instant, in_flight: usize) -> Option<Instant> {
        let cap_wait = self.cap().wait().map(|wait| wait.saturating_sub(LIVE_HEAD_START));
        self.longest_wait(now, in_flight, self.muted_until, cap_wait)
    }

    /// Works like [`Self::wait_until`] for backlogs, which may be held back to stay below a quota.
    pub fn backlog_wait_until(
        &mut self,
        now: Instant,
        in_flight: usize,
        held_until: Option<Instant>,
    ) -> Option<Instant> {
        self.longest_wait(now, in_flight, self.muted_until.max(held_until), self.backlog_cap_wait(now))
    }

    /// Returns the time until the cap allows a request with a backlog.
    pub fn backlog_cap_wait(&self, now: Instant) -> Option<Duration> {
        let head_start = ((now - self.backlog_sent_at) / BACKLOG_HEAD_START_DIVISOR).min(LIVE_HEAD_START / 2);
        Some(self.cap().wait()?.saturating_sub(head_start)).filter(|wait| !wait.is_zero())
    }

    pub fn on_backlog_sent(&mut self, now: Instant) {
        self.backlog_sent_at = now;
    }

    pub fn cap_bytes_per_second(&self) -> Option<u64> {
        self.cap().bucket.lock().as_ref().map(TokenBucket::bytes_per_second)
    }

    fn longest_wait(
        &mut self,
        now: Instant,
        in_flight: usize,
        quota_until: Option<Instant>,
        cap_wait: Option<Duration>,
    ) -> Option<Instant> {
        if let Some((since, reason)) = self.waiting.take() {
            let waited_us = now.saturating_duration_since(since).as_micros() as u64;
            self.link.throttled_us[reason as usize].fetch_add(waited_us, Ordering::Relaxed);
        }
        let left = |until: Option<Instant>| until.map(|until| until.saturating_duration_since(now));
        let waits = [
            (left(quota_until), ThrottleReason::Quota),
            (left(self.yields_until), ThrottleReason::Clients),
            (cap_wait.map(|wait| wait.min(WAIT_MAX)), ThrottleReason::Cap),
            (self.link.governor().and_then(|governor| governor.wait(in_flight)), ThrottleReason::Clients),
        ];
        let (wait, reason) = waits.into_iter().max_by_key(|(wait, _)| *wait)?;
        let wait = wait.filter(|wait| !wait.is_zero())?;
        self.waiting = Some((now, reason));
        self.link.record_wait(now + wait, reason);
        Some(now + wait)
    }

    /// Records a mute that the connection has seen before the appender has handled the response.
    pub fn mute(&mut self, until: Option<Instant>) {
        self.muted_until = self.muted_until.max(until);
    }

    /// Returns the maximum size of one produce request.
    pub fn request_bytes_max(&self) -> usize {
        self.link.governor().map_or(usize::MAX, Governor::request_bytes_max)
    }

    /// Records that a produce request with `bytes` of records is sent.
    pub fn on_request_sent(&self, bytes: usize) {
        self.cap().consume(bytes);
        if let Some(governor) = self.link.governor() {
            governor.on_request_sent(bytes);
        }
    }

    /// Returns the maximum number of in-flight markers for all gaps together.
    pub fn markers_max(&self) -> i64 {
        let bytes = self.link.governor().map_or(usize::MAX, Governor::marker_bytes_max);
        i64::try_from(bytes / MARKER_BYTES).unwrap_or(i64::MAX).max(1)
    }

    /// Records that markers are sent. They do not count against the throughput cap, because they are only a
    /// few bytes long.
    pub fn on_markers_sent(&self, markers: i64) {
        if let Some(governor) = self.link.governor() {
            governor.on_markers_sent(marker_cost_bytes(markers));
        }
    }

    /// Records the latency of a marker request.
    pub fn on_markers_response(&self, markers: i64, latency: Duration) {
        if let Some(governor) = self.link.governor() {
            governor.on_markers_response(marker_cost_bytes(markers), latency);
        }
    }

    /// Records the size, the latency and the quota throttle time of a completed produce request.
    pub fn on_response(&mut self, now: Instant, bytes: usize, latency: Duration, throttle: Duration) {
        if !throttle.is_zero() {
            self.muted_until = Some(now + throttle);
        }
        let stall = self.link.governor().and_then(|governor| governor.on_response(bytes, latency, throttle));
        // A broker that is late every time is slow rather than stalled. The budget handles that case.
        if !std::mem::replace(&mut self.was_stalled, stall.is_some()) {
            self.yields_until = stall.map(|time| now + time).max(self.yields_until);
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus::Applied;
    use kafka::client::TcpDial;
    use kafka::{Client, ClientConfig};
    use tokio::sync::watch;

    use super::*;
    use crate::support::catalog_port::CatalogPort;
    use crate::support::fixture::{self, FakeCatalog, HERE};
    use crate::throttle::governor::Governors;

    fn link_with(configs: &[(&str, &str)]) -> Link {
        let elsewhere = || fixture::owned_by(NodeId(9), false);
        let owned = vec![fixture::owned_by(HERE, false), elsewhere(), elsewhere(), elsewhere()];
        let mut link = fixture::link(&[("orders", owned)]);
        link.configs = configs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        link
    }

    #[test]
    fn a_cap_is_shared_by_partitions() {
        assert_eq!(share(Some(1_000), 1, 4), Some(250));
        assert_eq!(share(Some(1_000), 4, 4), Some(1_000));
        assert_eq!(share(Some(1), 1, 4), Some(1), "a share is never zero");
        assert_eq!((share(None, 1, 4), share(Some(1_000), 0, 4)), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_capped_link_waits_and_reports_the_time_waited() {
        let link = LinkPacer::new(None);
        link.configure(&link_with(&[(THROUGHPUT_MAX.name, "4000000")]), HERE);
        let mut pacer = Pacer::new(link.clone(), 1);
        assert_eq!(pacer.wait_until(Instant::now(), 0), None);
        pacer.on_request_sent(100_000);
        for _ in 0..2 {
            let until = pacer.wait_until(Instant::now(), 0).expect("a wait");
            assert_eq!(until - Instant::now(), WAIT_MAX, "the full wait is 100 ms");
            tokio::time::sleep_until(until).await;
        }
        assert_eq!(pacer.wait_until(Instant::now(), 0), None);
        assert_eq!(
            (link.throttled_time(ThrottleReason::Cap), link.throttled_time(ThrottleReason::Clients)),
            (WAIT_MAX * 2, Duration::ZERO)
        );
        // The cap is removed while the link runs.
        pacer.on_request_sent(100_000);
        link.configure(&link_with(&[]), HERE);
        assert_eq!(pacer.wait_until(Instant::now(), 0), None);
    }

    /// A broker that returns a throttle time mutes the connection for that time. A request sent meanwhile
    /// would wait while its deadline runs.
    #[tokio::test(start_paused = true)]
    async fn the_pacer_waits_for_a_quotas_throttle_time() {
        let link = LinkPacer::new(None);
        let mut pacer = Pacer::new(link.clone(), 1);
        let now = Instant::now();
        pacer.on_response(now, 1, Duration::from_millis(3), Duration::from_millis(700));
        let until = pacer.wait_until(now, 0).expect("a wait");
        assert_eq!(until - now, Duration::from_millis(700));
        assert_eq!(pacer.wait_until(until, 0), None);
        assert_eq!(link.throttled_time(ThrottleReason::Quota), Duration::from_millis(700));
    }

    /// The governor's task does not run in this test, so the governor assumes that clients may be writing.
    #[tokio::test(start_paused = true)]
    async fn only_the_appender_of_a_stalled_broker_yields() {
        let configs = [("bootstrap.servers".to_owned(), "nowhere.invalid:9092".to_owned())].into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let applied = Arc::new(Applied { index: 1, catalog: catalog::Catalog::default() });
        let catalog: Arc<dyn CatalogPort> = Arc::new(FakeCatalog(watch::Sender::new(applied)));
        let link = LinkPacer::new(Some(Governors::default().register(&"west".into(), &client, &catalog)));
        let (mut stalled, mut other) = (Pacer::new(link.clone(), 1), Pacer::new(link.clone(), 2));
        let (now, ms) = (Instant::now(), Duration::from_millis);
        for latency in [1, 26] {
            stalled.on_response(now, 100_000, ms(latency), Duration::ZERO);
        }
        assert_eq!([stalled.wait_until(now, 0), other.wait_until(now, 0)], [Some(now + ms(25)), None]);
        assert_eq!(stalled.wait_until(now + ms(25), 0), None);
        assert_eq!(link.throttled_time(ThrottleReason::Clients), ms(25));
        stalled.on_response(now + ms(51), 100_000, ms(26), Duration::ZERO);
        assert_eq!(stalled.wait_until(now + ms(51), 0), None, "the broker is slow, not stalled");
    }

    /// The throttle time of a byte quota has no upper bound (`QuotaUtils.throttleTime`).
    #[tokio::test(start_paused = true)]
    async fn a_long_throttle_time_is_not_shortened() {
        let mut pacer = Pacer::new(LinkPacer::new(None), 1);
        let now = Instant::now();
        pacer.on_response(now, 1, Duration::from_millis(3), Duration::from_secs(3_600));
        assert_eq!(pacer.wait_until(now, 0), Some(now + Duration::from_secs(3_600)));
    }
}
