//! When an appender may send, beside what its lanes say: the link's cap, the governor of the destination, and the
//! broker's own quota (KIP-124, KIP-219).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use catalog::{Link, NodeId};
use tokio::time::Instant;

use crate::governor::{AtBroker, Bucket, Governor, Seat};

pub const CLIENTS_FIRST: &str = "throttle.client.writes.first";
pub const CAP: &str = "throughput.max.bytes.per.second";
/// Link configs that are heard here at once.
pub const KEYS: [&str; 2] = [CLIENTS_FIRST, CAP];

/// Returns true unless the link's configs turn [`CLIENTS_FIRST`] off.
pub fn minds_clients(configs: &std::collections::BTreeMap<String, String>) -> bool {
    !configs.get(CLIENTS_FIRST).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}

/// A marker makes a broker work as much as so many bytes of records do: 9 µs of a core, for which it takes in some 4 KiB
/// (`cargo xtask bench fills`, `cargo xtask bench`).
const MARKER_BYTES: usize = 4 * 1024;

/// A cap may be raised meanwhile.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// What holds back the appenders of a link, and how long it did.
pub struct LinkPace {
    cap: Cap,
    /// None for a plane that sends no records.
    seat: Option<Seat>,
    /// The destination's own clients go first.
    minds_clients: AtomicBool,
    held_us: [AtomicU64; 3],
    /// The end and the reason of the wait that ends last.
    last_wait: Mutex<Option<(Instant, Reason)>>,
}

/// A link's `throughput.max.bytes.per.second`, as far as it is this node's.
struct Cap {
    began: Instant,
    bucket: Mutex<Option<Bucket>>,
}

/// Why nothing may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// `throughput.max.bytes.per.second`.
    Cap,
    /// The destination's own clients go first.
    Clients,
    /// The destination's brokers told so.
    Quota,
}

/// One appender's.
pub struct Pace {
    link: Arc<LinkPace>,
    _at_broker: Option<AtBroker>,
    /// The broker doesn't hear this connection until then.
    muted_until: Option<Instant>,
    /// It has stood still, and is its clients' until then.
    gives_way_until: Option<Instant>,
    /// With its last answer.
    was_late: bool,
    waiting: Option<(Instant, Reason)>,
}

impl Reason {
    pub const ALL: [Self; 3] = [Self::Cap, Self::Clients, Self::Quota];

    /// As metrics name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cap => "cap",
            Self::Clients => "clients",
            Self::Quota => "quota",
        }
    }
}

impl Default for Cap {
    fn default() -> Self {
        Self { began: Instant::now(), bucket: Mutex::default() }
    }
}

impl Cap {
    fn set(&self, bytes_per_second: Option<u64>) {
        let now = self.began.elapsed();
        let mut bucket = self.bucket();
        match (&mut *bucket, bytes_per_second) {
            (Some(bucket), Some(bytes_per_second)) => bucket.set(bytes_per_second, now),
            (bucket, bytes_per_second) => {
                *bucket = bytes_per_second.map(|bytes_per_second| Bucket::new(bytes_per_second, now));
            }
        }
    }

    fn wait(&self) -> Option<Duration> {
        let now = self.began.elapsed();
        self.bucket().as_mut()?.wait(now)
    }

    fn pay(&self, bytes: usize) {
        let now = self.began.elapsed();
        if let Some(bucket) = &mut *self.bucket() {
            bucket.pay(bytes, now);
        }
    }

    fn bucket(&self) -> MutexGuard<'_, Option<Bucket>> {
        self.bucket.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// That make a broker work as much as so many markers.
fn bytes_of(markers: i64) -> usize {
    usize::try_from(markers).unwrap_or(0).saturating_mul(MARKER_BYTES)
}

/// How many of a link's partitions the node has, and how many all nodes.
fn assigned(link: &Link, node: NodeId) -> (usize, usize) {
    let partitions = || link.mirrors.values().flat_map(|mirror| &mirror.partitions);
    let assignments = || partitions().filter_map(|partition| partition.assignment.as_ref());
    (assignments().filter(|assignment| assignment.node == node).count(), assignments().count())
}

/// A node's part of a link's cap: by how many of its partitions it runs. None where it runs none, or where
/// there is no cap.
fn share(cap: Option<u64>, owned: usize, assigned: usize) -> Option<u64> {
    let part = cap? as f64 * owned as f64 / assigned.max(1) as f64;
    (owned > 0).then_some((part as u64).max(1))
}

impl LinkPace {
    pub fn new(seat: Option<Seat>) -> Arc<Self> {
        let minds_clients = AtomicBool::new(true);
        Arc::new(Self {
            cap: Cap::default(),
            seat,
            minds_clients,
            held_us: Default::default(),
            last_wait: Mutex::default(),
        })
    }

    /// As the link's configs say, of which `node` runs a part.
    pub fn set(&self, link: &Link, node: NodeId) {
        self.minds_clients.store(minds_clients(&link.configs), Ordering::Relaxed);
        let cap = link.configs.get(CAP).and_then(|value| value.trim().parse().ok());
        let (owned, assigned) = assigned(link, node);
        self.cap.set(share(cap, owned, assigned));
    }

    /// None where the link doesn't mind clients.
    pub fn governor(&self) -> Option<&Governor> {
        let seat = self.seat.as_ref().filter(|_| self.minds_clients.load(Ordering::Relaxed))?;
        Some(&**seat.governor())
    }

    /// Returns the limit that holds back an appender now, or did so within the last `period`.
    pub fn held_within(&self, period: Duration) -> Option<Reason> {
        let (until, reason) = (*self.last_wait.lock().unwrap_or_else(PoisonError::into_inner))?;
        (Instant::now() <= until + period).then_some(reason)
    }

    fn record_wait(&self, until: Instant, reason: Reason) {
        let mut last = self.last_wait.lock().unwrap_or_else(PoisonError::into_inner);
        *last = last.filter(|(known, _)| *known > until).or(Some((until, reason)));
    }

    /// How long appenders were held back, all together.
    pub fn held(&self, reason: Reason) -> Duration {
        Duration::from_micros(self.held_us[reason as usize].load(Ordering::Relaxed))
    }
}

impl Pace {
    /// Of an appender at this broker.
    pub fn new(link: Arc<LinkPace>, broker: i32) -> Self {
        let _at_broker = link.seat.as_ref().map(|seat| seat.governor().at_broker(broker));
        Self { link, _at_broker, muted_until: None, gives_way_until: None, was_late: false, waiting: None }
    }

    /// Until when nothing may be sent beside so many requests under way; to be asked again then, or once one of them
    /// is answered. Asked only with something to send.
    pub fn wait_until(&mut self, now: Instant, under_way: usize) -> Option<Instant> {
        if let Some((since, reason)) = self.waiting.take() {
            let held_us = now.saturating_duration_since(since).as_micros() as u64;
            self.link.held_us[reason as usize].fetch_add(held_us, Ordering::Relaxed);
        }
        let left = |until: Option<Instant>| until.map(|until| until.saturating_duration_since(now));
        let waits = [
            (left(self.muted_until), Reason::Quota),
            (left(self.gives_way_until), Reason::Clients),
            (self.link.cap.wait().map(|wait| wait.min(WAIT_MAX)), Reason::Cap),
            (self.link.governor().and_then(|governor| governor.wait(under_way)), Reason::Clients),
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

    /// Of one request.
    pub fn request_bytes_max(&self) -> usize {
        self.link.governor().map_or(usize::MAX, Governor::request_bytes_max)
    }

    /// A request with so many bytes of records goes now.
    pub fn sent(&self, bytes: usize) {
        self.link.cap.pay(bytes);
        if let Some(governor) = self.link.governor() {
            governor.sent(bytes);
        }
    }

    /// Into all gaps that are filled at once.
    pub fn markers_max(&self) -> i64 {
        let bytes = self.link.governor().map_or(usize::MAX, Governor::marker_bytes_max);
        i64::try_from(bytes / MARKER_BYTES).unwrap_or(i64::MAX).max(1)
    }

    /// So many markers go now. They are few bytes, so that no cap of bytes minds them.
    pub fn marked(&self, markers: i64) {
        if let Some(governor) = self.link.governor() {
            governor.marked(bytes_of(markers));
        }
    }

    /// So many were answered after so long.
    pub fn markers_answered(&self, markers: i64, after: Duration) {
        if let Some(governor) = self.link.governor() {
            governor.markers_answered(bytes_of(markers), after);
        }
    }

    /// One of so many bytes was answered after so long, with so much throttle time.
    pub fn answered(&mut self, now: Instant, bytes: usize, after: Duration, throttle: Duration) {
        if !throttle.is_zero() {
            self.muted_until = Some(now + throttle);
        }
        let late = self.link.governor().and_then(|governor| governor.answered(bytes, after, throttle));
        // A broker that is late every time is slower than the others: that is for the budget.
        if !std::mem::replace(&mut self.was_late, late.is_some()) {
            self.gives_way_until = late.map(|time| now + time).max(self.gives_way_until);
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
    use crate::catalog_port::CatalogPort;
    use crate::fixture::{self, FakeCatalog, HERE};
    use crate::governor::Governors;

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
        assert_eq!(share(Some(1), 1, 4), Some(1), "never none at all");
        assert_eq!((share(None, 1, 4), share(Some(1_000), 0, 4)), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_capped_link_waits_and_says_for_how_long_it_did() {
        let link = LinkPace::new(None);
        link.set(&link_with(&[(CAP, "4000000")]), HERE);
        let mut pace = Pace::new(link.clone(), 1);
        assert_eq!(pace.wait_until(Instant::now(), 0), None);
        pace.sent(100_000);
        for _ in 0..2 {
            let until = pace.wait_until(Instant::now(), 0).expect("a wait");
            assert_eq!(until - Instant::now(), WAIT_MAX, "of 100 ms");
            tokio::time::sleep_until(until).await;
        }
        assert_eq!(pace.wait_until(Instant::now(), 0), None);
        assert_eq!((link.held(Reason::Cap), link.held(Reason::Clients)), (WAIT_MAX * 2, Duration::ZERO));
        // Raised and taken away while it runs.
        pace.sent(100_000);
        link.set(&link_with(&[]), HERE);
        assert_eq!(pace.wait_until(Instant::now(), 0), None);
    }

    /// A broker that tells a throttle time doesn't hear the connection until it is over: what is sent meanwhile
    /// waits with its deadline running.
    #[tokio::test(start_paused = true)]
    async fn a_quotas_throttle_time_is_waited_out() {
        let link = LinkPace::new(None);
        let mut pace = Pace::new(link.clone(), 1);
        let now = Instant::now();
        pace.answered(now, 1, Duration::from_millis(3), Duration::from_millis(700));
        let until = pace.wait_until(now, 0).expect("a wait");
        assert_eq!(until - now, Duration::from_millis(700));
        assert_eq!(pace.wait_until(until, 0), None);
        assert_eq!(link.held(Reason::Quota), Duration::from_millis(700));
    }

    /// The governor's own task never runs here: clients may be there.
    #[tokio::test(start_paused = true)]
    async fn only_the_broker_that_stood_still_is_given_way() {
        let configs = [("bootstrap.servers".to_owned(), "nowhere.invalid:9092".to_owned())].into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let applied = Arc::new(Applied { index: 1, catalog: catalog::Catalog::default() });
        let catalog: Arc<dyn CatalogPort> = Arc::new(FakeCatalog(watch::Sender::new(applied)));
        let link = LinkPace::new(Some(Governors::default().seat(&"west".into(), &client, &catalog)));
        let (mut stood_still, mut other) = (Pace::new(link.clone(), 1), Pace::new(link.clone(), 2));
        let (now, ms) = (Instant::now(), Duration::from_millis);
        for after in [1, 26] {
            stood_still.answered(now, 100_000, ms(after), Duration::ZERO);
        }
        assert_eq!([stood_still.wait_until(now, 0), other.wait_until(now, 0)], [Some(now + ms(25)), None]);
        assert_eq!(stood_still.wait_until(now + ms(25), 0), None);
        assert_eq!(link.held(Reason::Clients), ms(25));
        stood_still.answered(now + ms(51), 100_000, ms(26), Duration::ZERO);
        assert_eq!(stood_still.wait_until(now + ms(51), 0), None, "it is slow");
    }

    /// The throttle time of a byte quota has no upper bound (`QuotaUtils.throttleTime`).
    #[tokio::test(start_paused = true)]
    async fn a_throttle_time_is_believed_in_full() {
        let mut pace = Pace::new(LinkPace::new(None), 1);
        let now = Instant::now();
        pace.answered(now, 1, Duration::from_millis(3), Duration::from_secs(3_600));
        assert_eq!(pace.wait_until(now, 0), Some(now + Duration::from_secs(3_600)));
    }
}
