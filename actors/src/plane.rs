//! What all mirror partitions of one link on this node share: the clients of both clusters, their
//! metadata, the fetchers and appenders by broker, the credit.

mod lane;
mod limits;
mod meters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kafka::metadata::Metadata;
use kafka::{Client, Error};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use crate::appender::{self, Appender};
use crate::clock::WallClock;
use crate::credit::{BrokerCredit, CreditLimits, LinkCredit};
use crate::fetcher::Fetcher;
use crate::fleet::lease::LeaseKeeper;
use crate::pace::{LinkPace, Pace};
use crate::settings::{GapFill, LinkSettings};

pub use lane::FetchLane;
pub use limits::BrokerLimits;
pub use meters::PlaneMeters;

/// Metadata is asked for at most this often, however many partitions want it fresher.
const REFRESH_MIN: Duration = Duration::from_millis(100);

/// Brokers' configs may be changed while they run.
const LIMITS_EVERY: Duration = Duration::from_secs(60);
/// Stops that sync a link's group offsets a last time.
const LAST_SYNCS_AT_ONCE: usize = 8;
/// Partitions of topics to be adopted that are held against their source: each holds a fetch of both logs.
pub const PROOFS_AT_ONCE: usize = 4;

/// One look at both clusters.
#[derive(Clone, Debug, Default)]
pub struct LinkMetadata {
    pub source: Arc<Metadata>,
    pub destination: Arc<Metadata>,
    /// Why the last look failed, by side; what is above is from an earlier one then.
    pub source_error: Option<Error>,
    pub destination_error: Option<Error>,
}

impl LinkMetadata {
    /// A bootstrap answered as another cluster than the link was made with: a person must look.
    pub fn is_wrong_cluster(&self) -> bool {
        let errors = self.source_error.iter().chain(&self.destination_error);
        errors.into_iter().any(|e| matches!(e, Error::WrongCluster { .. }))
    }
}

/// Topics whose metadata is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    pub source: BTreeSet<Arc<str>>,
    pub destination: BTreeSet<Arc<str>>,
}

type Slots<K, T> = Mutex<BTreeMap<K, Arc<tokio::sync::Mutex<Option<T>>>>>;

/// What a coordinator may take; a stop waits for commits under way.
const GROUP_REQUEST_MAX: Duration = Duration::from_secs(10);

/// What bounds a link's bytes: on their way, and a second.
pub struct Bounds {
    pub credit: CreditLimits,
    pub pace: Arc<LinkPace>,
}

pub struct LinkPlane {
    meters: PlaneMeters,
    source: Client,
    destination: Client,
    settings: LinkSettings,
    clock: WallClock,
    lease: Arc<LeaseKeeper>,
    credit: LinkCredit,
    pace: Arc<LinkPace>,
    /// By broker, and whether it was the only one then.
    broker_credits: Mutex<BTreeMap<(i32, bool), BrokerCredit>>,
    fetchers: Slots<FetchLane, Fetcher>,
    appenders: Slots<i32, Appender>,
    metadata: watch::Sender<LinkMetadata>,
    topics: watch::Sender<Topics>,
    refresh: Notify,
    wants_configs: Notify,
    limits: Mutex<BrokerLimits>,
    sync_writes: tokio::sync::RwLock<()>,
    last_syncs: Semaphore,
    proofs: Semaphore,
    group_trouble: watch::Sender<Option<String>>,
    commit_ledger: Mutex<crate::sync::offsets::ledger::Ledger>,
    /// For group offsets, at either end, and what else may be slow: it holds up nothing else.
    group_source: Client,
    group_destination: Client,
}

impl LinkPlane {
    /// Shares nothing with other links. The caller runs [`keep_metadata`](Self::keep_metadata).
    pub fn new(
        meters: PlaneMeters,
        source: Client,
        destination: Client,
        settings: LinkSettings,
        bounds: Bounds,
        clock: WallClock,
        lease: Arc<LeaseKeeper>,
    ) -> Arc<Self> {
        Arc::new(Self {
            group_source: source.apart(GROUP_REQUEST_MAX),
            group_destination: destination.apart(GROUP_REQUEST_MAX),
            meters,
            source,
            destination,
            settings,
            clock,
            lease,
            credit: LinkCredit::new(bounds.credit),
            pace: bounds.pace,
            broker_credits: Mutex::default(),
            fetchers: Slots::default(),
            appenders: Slots::default(),
            metadata: watch::Sender::default(),
            topics: watch::Sender::default(),
            refresh: Notify::new(),
            wants_configs: Notify::new(),
            limits: Mutex::default(),
            sync_writes: tokio::sync::RwLock::default(),
            last_syncs: Semaphore::new(LAST_SYNCS_AT_ONCE),
            proofs: Semaphore::new(PROOFS_AT_ONCE),
            group_trouble: watch::Sender::default(),
            commit_ledger: Mutex::default(),
        })
    }

    pub fn meters(&self) -> &PlaneMeters {
        &self.meters
    }

    pub fn source(&self) -> &Client {
        &self.source
    }

    pub fn destination(&self) -> &Client {
        &self.destination
    }

    pub fn group_source(&self) -> &Client {
        &self.group_source
    }

    pub fn group_destination(&self) -> &Client {
        &self.group_destination
    }

    pub fn credit(&self) -> &LinkCredit {
        &self.credit
    }

    pub fn pace(&self) -> &Arc<LinkPace> {
        &self.pace
    }

    /// What a destination broker may hold of the link's credit.
    pub fn broker_credit(&self, broker: i32) -> BrokerCredit {
        let is_alone = self.metadata.borrow().destination.brokers.len() <= 1;
        let mut credits = self.broker_credits.lock().unwrap_or_else(PoisonError::into_inner);
        credits.entry((broker, is_alone)).or_insert_with(|| self.credit.of_broker(is_alone)).clone()
    }

    /// Shared by syncs while they write to the destination, and held alone by a stop.
    pub fn sync_writes(&self) -> &tokio::sync::RwLock<()> {
        &self.sync_writes
    }

    /// Each asks for every group at the source: of a thousand topics that stop together none would be done in time.
    pub fn last_syncs(&self) -> &Semaphore {
        &self.last_syncs
    }

    /// Why the last round of the group-offset sync left a group behind, if it did.
    pub fn group_trouble(&self) -> &watch::Sender<Option<String>> {
        &self.group_trouble
    }

    /// Returns the record of this node's group commits. The offset sync and the last sync of a promotion share it.
    pub(crate) fn commit_ledger(&self) -> std::sync::MutexGuard<'_, crate::sync::offsets::ledger::Ledger> {
        self.commit_ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn proofs(&self) -> &Semaphore {
        &self.proofs
    }

    pub fn lease(&self) -> &Arc<LeaseKeeper> {
        &self.lease
    }

    pub fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    pub fn metadata(&self) -> LinkMetadata {
        self.metadata.borrow().clone()
    }

    /// Returns true if the last metadata request to either cluster failed. The outage is logged once for the link, so
    /// tasks do not log their own errors meanwhile.
    pub fn has_outage(&self) -> bool {
        let metadata = self.metadata.borrow();
        metadata.source_error.is_some() || metadata.destination_error.is_some()
    }

    pub fn watch_metadata(&self) -> watch::Receiver<LinkMetadata> {
        self.metadata.subscribe()
    }

    pub fn limits(&self) -> BrokerLimits {
        *self.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until both clusters were asked once, whatever came of it: a supervisor that has just begun
    /// knows nothing yet.
    pub async fn first_metadata(&self) {
        let has_looked = |m: &LinkMetadata| {
            let one = |side: &Metadata, error: &Option<Error>| !side.brokers.is_empty() || error.is_some();
            one(&m.source, &m.source_error) && one(&m.destination, &m.destination_error)
        };
        // An error is impossible while `self` holds the sender.
        let _ = self.watch_metadata().wait_for(has_looked).await;
    }

    /// How often metadata is asked for when nobody wants it sooner.
    pub fn metadata_max_age(&self) -> Duration {
        self.settings.metadata_max_age
    }

    pub fn gap_fill(&self) -> GapFill {
        self.settings.gap_fill
    }

    /// Small batches are joined.
    pub fn coalesces(&self) -> bool {
        self.settings.coalesces
    }

    /// How long a topic may be gone before its partitions fail.
    pub fn topic_missing_max(&self) -> Duration {
        self.settings.topic_missing_max
    }

    /// Wants fresher metadata than there is.
    pub fn request_refresh(&self) {
        self.refresh.notify_one();
    }

    /// Told when a partition can't go on before its topic's configs are in step.
    pub fn wants_configs(&self) -> &Notify {
        &self.wants_configs
    }

    pub fn set_topics(&self, topics: Topics) {
        let changed = self.topics.send_if_modified(|current| {
            let changed = *current != topics;
            *current = topics;
            changed
        });
        if changed {
            self.request_refresh();
        }
    }

    /// The fetcher of a lane, connected.
    ///
    /// # Errors
    /// Dialling errors.
    pub async fn fetcher(&self, lane: FetchLane) -> Result<Fetcher, Error> {
        let slot = slot(&self.fetchers, lane);
        let mut slot = slot.lock().await;
        if let Some(fetcher) = slot.as_ref().filter(|f| f.is_running()) {
            return Ok(fetcher.clone());
        }
        let connection = self.source.dial_broker(lane.source_broker).await?;
        let credit = self.broker_credit(lane.destination_broker);
        let fetcher =
            Fetcher::start(connection, credit, self.settings.fetch, self.meters.clone(), self.clock.clone());
        *slot = Some(fetcher.clone());
        Ok(fetcher)
    }

    /// The appender of a destination broker, connected.
    ///
    /// # Errors
    /// Dialling errors.
    pub async fn appender(&self, broker: i32) -> Result<Appender, Error> {
        let slot = slot(&self.appenders, broker);
        let mut slot = slot.lock().await;
        if let Some(appender) = slot.as_ref().filter(|a| a.is_running()) {
            return Ok(appender.clone());
        }
        let appender = Appender::start(
            self.destination.dial_broker(broker).await?,
            appender::Broker::new(self.destination.clone(), broker),
            self.limits().request_bytes_max,
            self.meters.clone(),
            self.clock.clone(),
            self.lease.clone(),
            Pace::new(self.pace.clone(), broker),
        );
        *slot = Some(appender.clone());
        Ok(appender)
    }

    /// Keeps the metadata fresh: every `metadata.max.age.ms`, and when somebody asks.
    pub async fn keep_metadata(self: Arc<Self>) {
        let mut limits_at: Option<Instant> = None;
        // What each broker told last: one that is silent now may be the most forgetful.
        let mut told = BTreeMap::new();
        loop {
            let topics = self.topics.borrow().clone();
            let names = |set: &BTreeSet<Arc<str>>| set.iter().cloned().collect::<Vec<_>>();
            let (source_topics, destination_topics) = (names(&topics.source), names(&topics.destination));
            let (source, destination) = tokio::join!(
                look(&self.source, &source_topics),
                look(&self.destination, &destination_topics)
            );
            let brokers: Vec<i32> =
                destination.iter().flat_map(|found| found.brokers.keys()).copied().collect();
            // Nothing is begun before the limits are known; later they never hold metadata up.
            if limits_at.is_none() && !brokers.is_empty() {
                limits_at = Some(Instant::now());
                self.learn_limits(&brokers, &mut told).await;
            }
            self.metadata.send_modify(|current| {
                keep(source, &mut current.source, &mut current.source_error);
                keep(destination, &mut current.destination, &mut current.destination_error);
            });
            if limits_at.is_some_and(|at| at.elapsed() >= LIMITS_EVERY) && !brokers.is_empty() {
                limits_at = Some(Instant::now());
                self.learn_limits(&brokers, &mut told).await;
            }
            tokio::time::sleep(REFRESH_MIN).await;
            // What is new is to be mirrored by then.
            let age = (self.settings.metadata_max_age * 3 / 4).saturating_sub(REFRESH_MIN);
            let _ = tokio::time::timeout(age, self.refresh.notified()).await;
        }
    }

    async fn learn_limits(&self, brokers: &[i32], told: &mut limits::Told) {
        let limits = limits::learn(&self.destination, brokers, told).await;
        let mut known = self.limits.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != limits {
            tracing::info!(?limits, "what the destination's brokers allow");
            *known = limits;
        }
    }
}

async fn look(client: &Client, topics: &[Arc<str>]) -> Result<Metadata, Error> {
    let names: Vec<&str> = topics.iter().map(|t| &**t).collect();
    client.metadata(Some(&names)).await
}

fn keep(found: Result<Metadata, Error>, slot: &mut Arc<Metadata>, error: &mut Option<Error>) {
    match found {
        Ok(metadata) => {
            *slot = Arc::new(metadata);
            *error = None;
        }
        Err(why) => {
            // What an impostor's brokers are called says nothing about ours.
            if matches!(why, Error::WrongCluster { .. }) {
                *slot = Arc::default();
            }
            *error = Some(why);
        }
    }
}

fn slot<K: Ord, T>(slots: &Slots<K, T>, key: K) -> Arc<tokio::sync::Mutex<Option<T>>> {
    slots.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default().clone()
}

#[cfg(test)]
mod tests {
    use kafka::client::{Dial, DialFuture, TcpDial};
    use kafka::config::ClientConfig;

    use super::*;

    /// Leads elsewhere from some moment on, whatever is asked for.
    #[derive(Default)]
    struct Moved(Mutex<Option<Arc<str>>>);

    impl Dial for Moved {
        fn dial(&self, address: Arc<str>) -> DialFuture {
            let moved = self.0.lock().expect("a lock").clone();
            TcpDial.dial(moved.unwrap_or(address))
        }
    }

    /// Found on Kafka: a partition reconnected to the address that it knew, and took what answered there for its source.
    #[tokio::test]
    async fn a_broker_s_address_that_leads_to_another_cluster_by_now_is_not_used() {
        let listen = async |name: &'static str| {
            let settings = |endpoints| broker::Settings::new(name, endpoints, 7);
            let ip = std::net::Ipv4Addr::LOCALHOST.into();
            broker::TcpCluster::listen(ip, &[0], settings, broker::system_clock()).await.expect("a port")
        };
        let (east, other) = (listen("east").await, listen("other").await);
        let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
        let config = ClientConfig::from_configs(&configs).expect("configs");
        let dial = Arc::new(Moved::default());
        let client = Client::of_cluster(config, dial.clone(), "east".into());
        client.dial_broker(1).await.expect("a connection");
        *dial.0.lock().expect("a lock") = Some(other.bootstrap.as_str().into());
        let found = client.dial_broker(1).await.map(drop);
        assert!(matches!(&found, Err(Error::WrongCluster { found, .. }) if found == "other"), "{found:?}");
    }
}
