//! The limits that the appenders and fetchers of one link share on a node, and the time that they have waited for each.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, NodeId};
use parking_lot::Mutex;
use settings::link_keys::{CLIENT_WRITES_FIRST, SOURCE_CLIENTS_FIRST, THROUGHPUT_MAX};
use tokio::time::Instant;

use super::governor::{End, Registration, TokenBucket};
use crate::status::flow::{GovernorView, PacerStatus, ThrottleReason};

/// Reads may exceed the cap by this factor, because they include bytes that are not written, such as a batch that the
/// broker has cut off.
const READ_CAP_FACTOR: f64 = 1.1;

/// A link yields again after this time without a fetch of a partition in a hurry, because that partition has stalled.
const HURRY_TIME: Duration = Duration::from_secs(10);

/// A link's registrations with the governors of its clusters.
pub struct LinkGovernors {
    pub source: Registration,
    pub destination: Registration,
}

/// A partition holds this value while the source's retention is about to overtake it.
#[derive(Clone, Default)]
pub struct Hurry(Arc<()>);

pub struct LinkPacer {
    pub(super) cap: ThroughputCap,
    /// One node stages the whole link, so staging has the whole cap.
    pub(super) staging_cap: ThroughputCap,
    pub(super) read_cap: ThroughputCap,
    /// This is `None` for a pipeline that sends no records.
    governors: Option<LinkGovernors>,
    yields_at_source: AtomicBool,
    yields_at_destination: AtomicBool,
    hurry: Hurry,
    hurries_until: Mutex<Option<Instant>>,
    throttled_us: [AtomicU64; ThrottleReason::ALL.len()],
    /// The end and the reason of the wait that ends last.
    last_wait: Mutex<Option<(Instant, ThrottleReason)>>,
}

/// This node's share of a link's `throughput.max.bytes.per.second`.
pub(super) struct ThroughputCap {
    began: Instant,
    bucket: Mutex<Option<TokenBucket>>,
}

/// The start and the reason of one sender's current wait.
#[derive(Default)]
pub(super) struct Waiting(Option<(Instant, ThrottleReason)>);

impl Waiting {
    /// Counts the wait that ends now, and begins the `next` one if there is one.
    pub fn update(&mut self, link: &LinkPacer, now: Instant, next: Option<(Duration, ThrottleReason)>) {
        if let Some((since, reason)) = self.0.take() {
            let waited_us = now.saturating_duration_since(since).as_micros() as u64;
            link.throttled_us[reason as usize].fetch_add(waited_us, Ordering::Relaxed);
        }
        if let Some((wait, reason)) = next {
            self.0 = Some((now, reason));
            link.record_wait(now + wait, reason);
        }
    }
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

    pub fn wait(&self) -> Option<Duration> {
        let now = self.began.elapsed();
        self.bucket.lock().as_mut()?.wait(now)
    }

    pub fn bytes_per_second(&self) -> Option<u64> {
        self.bucket.lock().as_ref().map(TokenBucket::bytes_per_second)
    }

    pub fn consume(&self, bytes: usize) {
        let now = self.began.elapsed();
        if let Some(bucket) = &mut *self.bucket.lock() {
            bucket.consume(bytes, now);
        }
    }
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

/// Returns true if a promotion has blocked the writes to a source topic, and waits for its mirror.
fn has_blocked_producers(catalog: &Catalog, link: &Link) -> bool {
    let source = &link.source_cluster_id;
    let is_awaited = |mirror: &Arc<MirrorTopic>| {
        mirror.status == MirrorStatus::PendingStopped
            && catalog
                .block_state(source, &mirror.source_topic)
                .is_some_and(|state| !matches!(state, BlockState::Lifting | BlockState::Lifted))
    };
    catalog.blocks_at(source).next().is_some() && link.mirrors.values().any(is_awaited)
}

impl LinkPacer {
    pub fn new(governors: Option<LinkGovernors>) -> Arc<Self> {
        Arc::new(Self {
            cap: ThroughputCap::default(),
            staging_cap: ThroughputCap::default(),
            read_cap: ThroughputCap::default(),
            governors,
            yields_at_source: AtomicBool::new(true),
            yields_at_destination: AtomicBool::new(true),
            hurry: Hurry::default(),
            hurries_until: Mutex::default(),
            throttled_us: Default::default(),
            last_wait: Mutex::default(),
        })
    }

    /// Applies the link's configs, and updates the share of the cap that belongs to `node`.
    pub fn configure(&self, catalog: &Catalog, link: &Link, node: NodeId) {
        // Applications wait while a failover writes the rest of its cut, and while their writes are blocked.
        let is_landing = link.is_landing();
        let may_yield = !is_landing && !has_blocked_producers(catalog, link);
        self.yields_at_source
            .store(may_yield && SOURCE_CLIENTS_FIRST.is_enabled(&link.configs), Ordering::Relaxed);
        self.yields_at_destination
            .store(may_yield && CLIENT_WRITES_FIRST.is_enabled(&link.configs), Ordering::Relaxed);
        let cap =
            THROUGHPUT_MAX.configured_number(&link.configs).map(i64::unsigned_abs).filter(|_| !is_landing);
        self.staging_cap.set(cap);
        let (owned, assigned) = if cap.is_some() { assigned(link, node) } else { (0, 0) };
        let own_cap = share(cap, owned, assigned);
        self.cap.set(own_cap);
        self.read_cap.set(own_cap.map(|cap| (cap as f64 * READ_CAP_FACTOR) as u64));
    }

    pub(super) fn hurry(&self) -> Hurry {
        let before = self.hurries_until.lock().replace(Instant::now() + HURRY_TIME);
        if before.is_none_or(|until| until <= Instant::now()) {
            tracing::info!(
                "the source's retention is about to overtake a mirror, so its link does not yield to clients"
            );
        }
        self.hurry.clone()
    }

    fn governors_unless_hurried(&self) -> Option<&LinkGovernors> {
        let is_held = Arc::strong_count(&self.hurry.0) > 1;
        let is_hurried = is_held && self.hurries_until.lock().is_some_and(|until| Instant::now() < until);
        self.governors.as_ref().filter(|_| !is_hurried)
    }

    /// Returns the source's governor, or `None` if the link does not yield to the source's clients.
    pub(super) fn source_governor(&self) -> Option<&Registration> {
        let governors = self.governors_unless_hurried()?;
        self.yields_at_source.load(Ordering::Relaxed).then_some(&governors.source)
    }

    /// Returns the destination's governor, or `None` if the link does not yield to the destination's clients.
    pub(super) fn destination_governor(&self) -> Option<&Registration> {
        let governors = self.governors_unless_hurried()?;
        self.yields_at_destination.load(Ordering::Relaxed).then_some(&governors.destination)
    }

    /// Gives the governor at `end` the report of the other one, unless the link goes before the clients of either.
    pub(super) fn report_other_end_to(&self, end: End) {
        let Some((source, destination)) = self.source_governor().zip(self.destination_governor()) else {
            return;
        };
        let (receiver, other) = match end {
            End::Source => (source, destination),
            End::Destination => (destination, source),
        };
        if !receiver.with(|state, now| state.has_filled_network(now)) {
            return;
        }
        if let Some(report) = other.with(|state, now| state.report(now)) {
            receiver.with(|state, now| state.record_other_end(now, report));
        }
    }

    pub(super) fn record_wait(&self, until: Instant, reason: ThrottleReason) {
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
        let governor = self.destination_governor()?;
        Some(governor.with(|state, now| state.view(now, governor.login())))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use catalog::write_blocks::WriteBlock;
    use consensus::Applied;
    use kafka::client::TcpDial;
    use kafka::{Client, ClientConfig};
    use runtime::clock::WallClock;
    use tokio::sync::watch;

    use super::*;
    use crate::support::catalog_port::CatalogPort;
    use crate::support::fixture::{self, FakeCatalog, HERE};
    use crate::throttle::governor::Governors;

    /// Returns a pacer whose governors do not run, and so assume that the destination has clients.
    pub fn governed() -> Arc<LinkPacer> {
        let configs = [("bootstrap.servers".to_owned(), "nowhere.invalid:9092".to_owned())].into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let applied = Arc::new(Applied { index: 1, catalog: Catalog::default() });
        let catalog: Arc<dyn CatalogPort> = Arc::new(FakeCatalog(watch::Sender::new(applied)));
        let clock = WallClock::new(|| 5_000);
        let register = |end| Governors::default().register(("west".into(), end), &client, &catalog, &clock);
        LinkPacer::new(Some(LinkGovernors {
            source: register(End::Source),
            destination: register(End::Destination),
        }))
    }

    fn yields(pacer: &LinkPacer) -> [bool; 2] {
        [pacer.source_governor().is_some(), pacer.destination_governor().is_some()]
    }

    #[tokio::test]
    async fn a_link_does_not_yield_while_a_promotion_keeps_producers_waiting() {
        let pacer = governed();
        for (status, state, expected) in [
            (MirrorStatus::PendingStopped, BlockState::Placed, false),
            (MirrorStatus::PendingStopped, BlockState::Lifted, true),
            (MirrorStatus::Stopped, BlockState::Placed, true),
        ] {
            let mirror = MirrorTopic { status, ..fixture::mirror("orders", vec![]) };
            let topic = mirror.source_topic.clone();
            let link = Link { mirrors: [("orders".into(), Arc::new(mirror))].into(), ..fixture::link(&[]) };
            let block = WriteBlock { state, link: link.id.clone(), mirrors: [].into() };
            let write_blocks = [(link.source_cluster_id.clone(), Arc::new([(topic, block)].into()))].into();
            pacer.configure(&Catalog { write_blocks, ..Catalog::default() }, &link, HERE);
            assert_eq!(yields(&pacer), [expected; 2], "{status:?}, {state:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_that_outruns_the_retention_yields_again_afterwards() {
        let pacer = governed();
        drop(pacer.hurry());
        assert_eq!(yields(&pacer), [true; 2], "the partition is ahead again");
        let _stalled = pacer.hurry();
        assert_eq!(yields(&pacer), [false; 2]);
        tokio::time::sleep(HURRY_TIME).await;
        assert_eq!(yields(&pacer), [true; 2]);
    }

    #[test]
    fn a_cap_is_shared_by_partitions() {
        assert_eq!(share(Some(1_000), 1, 4), Some(250));
        assert_eq!(share(Some(1_000), 4, 4), Some(1_000));
        assert_eq!(share(Some(1), 1, 4), Some(1), "a share is never zero");
        assert_eq!((share(None, 1, 4), share(Some(1_000), 0, 4)), (None, None));
    }
}
