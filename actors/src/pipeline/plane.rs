//! The resources that all mirror partitions of one link share on this node: the clients and metadata of both
//! clusters, the fetchers and appenders, and the credit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kafka::api::metadata::Metadata;
use kafka::{Client, Error};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use crate::clusters::broker_limits;
use crate::config::link::{GapFill, LinkSettings};
use crate::fleet::lease::NodeLease;
use crate::pipeline::appender::{self, Appender};
use crate::pipeline::credit::{BrokerCredit, CreditLimits, LinkCredit};
use crate::pipeline::fetcher::Fetcher;
use crate::support::clock::WallClock;
use crate::throttle::pacer::{LinkPacer, Pacer};

pub use crate::clusters::broker_limits::BrokerLimits;
pub use crate::pipeline::fetch_group::FetchGroup;
pub use crate::status::link_metrics::LinkMetrics;

/// The minimum interval between metadata requests, however many partitions ask for a refresh.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// How often the broker limits are read again. Broker configs can change at runtime.
const LIMITS_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of stopping mirrors of a link that run their final group offset sync concurrently.
const CONCURRENT_FINAL_SYNCS: usize = 8;
/// The maximum number of partitions that are compared with their source concurrently for adoption. Each
/// comparison holds one fetch response from each log.
pub const CONCURRENT_ADOPTION_CHECKS: usize = 4;

/// The latest metadata of both clusters.
#[derive(Clone, Debug, Default)]
pub struct LinkMetadata {
    pub source: Arc<Metadata>,
    pub destination: Arc<Metadata>,
    /// The error of the last metadata request to each cluster. While it is set, that cluster's metadata is
    /// from an earlier request.
    pub source_error: Option<Error>,
    pub destination_error: Option<Error>,
}

impl LinkMetadata {
    /// Returns true if a cluster reported a different cluster id than the link was created with. An operator
    /// must fix this.
    pub fn is_wrong_cluster(&self) -> bool {
        let errors = self.source_error.iter().chain(&self.destination_error);
        errors.into_iter().any(|e| matches!(e, Error::WrongCluster { .. }))
    }
}

/// The topics whose metadata the link needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkTopics {
    pub source: BTreeSet<Arc<str>>,
    pub destination: BTreeSet<Arc<str>>,
}

type Slots<K, T> = Mutex<BTreeMap<K, Arc<tokio::sync::Mutex<Option<T>>>>>;

/// The timeout of a request to a group coordinator. A stop has to wait for commits in flight.
const GROUP_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The limits on a link's bytes in flight and on its bytes per second.
pub struct FlowLimits {
    pub credit: CreditLimits,
    pub pace: Arc<LinkPacer>,
}

pub struct LinkPlane {
    metrics: LinkMetrics,
    source: Client,
    destination: Client,
    settings: LinkSettings,
    clock: WallClock,
    lease: Arc<NodeLease>,
    credit: LinkCredit,
    pace: Arc<LinkPacer>,
    /// The credit of each destination broker, keyed by its id and by whether it was the only broker at the
    /// time.
    broker_credits: Mutex<BTreeMap<(i32, bool), BrokerCredit>>,
    fetchers: Slots<FetchGroup, Fetcher>,
    appenders: Slots<i32, Appender>,
    metadata: watch::Sender<LinkMetadata>,
    topics: watch::Sender<LinkTopics>,
    refresh: Notify,
    config_sync_requests: Notify,
    limits: Mutex<BrokerLimits>,
    sync_writes: tokio::sync::RwLock<()>,
    final_syncs: Semaphore,
    adoption_checks: Semaphore,
    group_sync_error: watch::Sender<Option<String>>,
    commit_ledger: Mutex<crate::sync::group_offsets::ledger::Ledger>,
    /// Separate clients for group offsets and other slow requests, so that those requests delay nothing else.
    group_source: Client,
    group_destination: Client,
}

impl LinkPlane {
    /// Creates the resources of one link. Nothing is shared with other links. The caller must run
    /// `refresh_metadata_loop`.
    pub fn new(
        metrics: LinkMetrics,
        source: Client,
        destination: Client,
        settings: LinkSettings,
        flow_limits: FlowLimits,
        clock: WallClock,
        lease: Arc<NodeLease>,
    ) -> Arc<Self> {
        Arc::new(Self {
            group_source: source.with_own_connections(GROUP_REQUEST_TIMEOUT),
            group_destination: destination.with_own_connections(GROUP_REQUEST_TIMEOUT),
            metrics,
            source,
            destination,
            settings,
            clock,
            lease,
            credit: LinkCredit::new(flow_limits.credit),
            pace: flow_limits.pace,
            broker_credits: Mutex::default(),
            fetchers: Slots::default(),
            appenders: Slots::default(),
            metadata: watch::Sender::default(),
            topics: watch::Sender::default(),
            refresh: Notify::new(),
            config_sync_requests: Notify::new(),
            limits: Mutex::default(),
            sync_writes: tokio::sync::RwLock::default(),
            final_syncs: Semaphore::new(CONCURRENT_FINAL_SYNCS),
            adoption_checks: Semaphore::new(CONCURRENT_ADOPTION_CHECKS),
            group_sync_error: watch::Sender::default(),
            commit_ledger: Mutex::default(),
        })
    }

    pub fn metrics(&self) -> &LinkMetrics {
        &self.metrics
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

    pub fn pace(&self) -> &Arc<LinkPacer> {
        &self.pace
    }

    /// Returns a destination broker's part of the link's credit.
    pub fn broker_credit(&self, broker: i32) -> BrokerCredit {
        let is_only_broker = self.metadata.borrow().destination.brokers.len() <= 1;
        let mut credits = self.broker_credits.lock().unwrap_or_else(PoisonError::into_inner);
        credits
            .entry((broker, is_only_broker))
            .or_insert_with(|| self.credit.for_broker(is_only_broker))
            .clone()
    }

    /// Returns the lock on sync writes. Syncs hold it shared while they write to the destination, and a stop
    /// holds it exclusively.
    pub fn sync_writes(&self) -> &tokio::sync::RwLock<()> {
        &self.sync_writes
    }

    /// Returns the semaphore that limits final group offset syncs. Each sync queries every group at the
    /// source, so if a thousand topics stopped at once, none would finish in time.
    pub fn final_syncs(&self) -> &Semaphore {
        &self.final_syncs
    }

    /// Returns the reason why the last round of the group offset sync could not sync a group, if there is
    /// one.
    pub fn group_sync_error(&self) -> &watch::Sender<Option<String>> {
        &self.group_sync_error
    }

    /// Returns the record of this node's group commits. The offset sync and the last sync of a promotion share it.
    pub(crate) fn commit_ledger(
        &self,
    ) -> std::sync::MutexGuard<'_, crate::sync::group_offsets::ledger::Ledger> {
        self.commit_ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn adoption_checks(&self) -> &Semaphore {
        &self.adoption_checks
    }

    pub fn lease(&self) -> &Arc<NodeLease> {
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

    /// Waits until the first metadata request to each cluster has succeeded or failed. A supervisor that has
    /// just started has no metadata.
    pub async fn first_metadata(&self) {
        let has_result = |m: &LinkMetadata| {
            let one = |side: &Metadata, error: &Option<Error>| !side.brokers.is_empty() || error.is_some();
            one(&m.source, &m.source_error) && one(&m.destination, &m.destination_error)
        };
        // An error is impossible while `self` holds the sender.
        let _ = self.watch_metadata().wait_for(has_result).await;
    }

    /// Returns the interval at which metadata is refreshed when no task requests it sooner.
    pub fn metadata_max_age(&self) -> Duration {
        self.settings.metadata_max_age
    }

    pub fn gap_fill(&self) -> GapFill {
        self.settings.gap_fill
    }

    /// Returns true if small batches are coalesced.
    pub fn coalesces(&self) -> bool {
        self.settings.coalesces
    }

    /// Returns how long a topic may be missing before its partitions fail.
    pub fn topic_missing_max(&self) -> Duration {
        self.settings.topic_missing_max
    }

    /// Requests a metadata refresh.
    pub fn request_refresh(&self) {
        self.refresh.notify_one();
    }

    /// Returns the signal that a partition raises when it cannot continue until its topic's configs are
    /// synced.
    pub fn config_sync_requests(&self) -> &Notify {
        &self.config_sync_requests
    }

    pub fn set_topics(&self, topics: LinkTopics) {
        let changed = self.topics.send_if_modified(|current| {
            let changed = *current != topics;
            *current = topics;
            changed
        });
        if changed {
            self.request_refresh();
        }
    }

    /// Returns the fetcher of a fetch group, and starts one if none is running.
    ///
    /// # Errors
    /// Returns an error if the source broker cannot be reached.
    pub async fn fetcher(&self, group: FetchGroup) -> Result<Fetcher, Error> {
        let slot = slot(&self.fetchers, group);
        let mut slot = slot.lock().await;
        if let Some(fetcher) = slot.as_ref().filter(|f| f.is_running()) {
            return Ok(fetcher.clone());
        }
        let connection = self.source.dial_broker(group.source_broker).await?;
        let credit = self.broker_credit(group.destination_broker);
        let fetcher =
            Fetcher::start(connection, credit, self.settings.fetch, self.metrics.clone(), self.clock.clone());
        *slot = Some(fetcher.clone());
        Ok(fetcher)
    }

    /// Returns the appender of a destination broker, and starts one if none is running.
    ///
    /// # Errors
    /// Returns an error if the broker cannot be reached.
    pub async fn appender(&self, broker: i32) -> Result<Appender, Error> {
        let slot = slot(&self.appenders, broker);
        let mut slot = slot.lock().await;
        if let Some(appender) = slot.as_ref().filter(|a| a.is_running()) {
            return Ok(appender.clone());
        }
        let appender = Appender::start(
            self.destination.dial_broker(broker).await?,
            appender::DestinationBroker::new(self.destination.clone(), broker),
            self.limits().request_bytes_max,
            self.metrics.clone(),
            self.clock.clone(),
            self.lease.clone(),
            Pacer::new(self.pace.clone(), broker),
        );
        *slot = Some(appender.clone());
        Ok(appender)
    }

    /// Refreshes the metadata within every `metadata.max.age.ms`, and on request.
    pub async fn refresh_metadata_loop(self: Arc<Self>) {
        let mut limits_at: Option<Instant> = None;
        // Keep each broker's last configs. A broker that does not respond now may have the shortest producer
        // expiration.
        let mut broker_configs = BTreeMap::new();
        loop {
            let topics = self.topics.borrow().clone();
            let names = |set: &BTreeSet<Arc<str>>| set.iter().cloned().collect::<Vec<_>>();
            let (source_topics, destination_topics) = (names(&topics.source), names(&topics.destination));
            let (source, destination) = tokio::join!(
                fetch_metadata(&self.source, &source_topics),
                fetch_metadata(&self.destination, &destination_topics)
            );
            let brokers: Vec<i32> =
                destination.iter().flat_map(|found| found.brokers.keys()).copied().collect();
            // Read the limits before the first metadata is published, so that no run starts without them.
            // Later reads follow the publication.
            if limits_at.is_none() && !brokers.is_empty() {
                limits_at = Some(Instant::now());
                self.refresh_limits(&brokers, &mut broker_configs).await;
            }
            self.metadata.send_modify(|current| {
                store_metadata(source, &mut current.source, &mut current.source_error);
                store_metadata(destination, &mut current.destination, &mut current.destination_error);
            });
            if limits_at.is_some_and(|at| at.elapsed() >= LIMITS_REFRESH_INTERVAL) && !brokers.is_empty() {
                limits_at = Some(Instant::now());
                self.refresh_limits(&brokers, &mut broker_configs).await;
            }
            tokio::time::sleep(REFRESH_INTERVAL_MIN).await;
            // Refresh early, so that anything new is already being mirrored when the maximum age is reached.
            let age = (self.settings.metadata_max_age * 3 / 4).saturating_sub(REFRESH_INTERVAL_MIN);
            let _ = tokio::time::timeout(age, self.refresh.notified()).await;
        }
    }

    async fn refresh_limits(&self, brokers: &[i32], broker_configs: &mut broker_limits::ConfigsByBroker) {
        let limits = broker_limits::read_limits(&self.destination, brokers, broker_configs).await;
        let mut known = self.limits.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != limits {
            tracing::info!(?limits, "the limits of the destination's brokers have changed");
            *known = limits;
        }
    }
}

async fn fetch_metadata(client: &Client, topics: &[Arc<str>]) -> Result<Metadata, Error> {
    let names: Vec<&str> = topics.iter().map(|t| &**t).collect();
    client.metadata(Some(&names)).await
}

fn store_metadata(found: Result<Metadata, Error>, slot: &mut Arc<Metadata>, error: &mut Option<Error>) {
    match found {
        Ok(metadata) => {
            *slot = Arc::new(metadata);
            *error = None;
        }
        Err(cause) => {
            // Discard the metadata. Its broker addresses may now lead to the wrong cluster.
            if matches!(cause, Error::WrongCluster { .. }) {
                *slot = Arc::default();
            }
            *error = Some(cause);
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

    /// A dialer that redirects every connection once an address is set.
    #[derive(Default)]
    struct RedirectingDial(Mutex<Option<Arc<str>>>);

    impl Dial for RedirectingDial {
        fn dial(&self, address: Arc<str>) -> DialFuture {
            let moved = self.0.lock().expect("a lock").clone();
            TcpDial.dial(moved.unwrap_or(address))
        }
    }

    /// A partition that reconnects to a known address must not mistake another cluster at that address for
    /// its source.
    #[tokio::test]
    async fn a_broker_address_that_now_leads_to_another_cluster_is_rejected() {
        let listen = async |name: &'static str| {
            let settings = |endpoints| broker::Settings::new(name, endpoints, 7);
            let ip = std::net::Ipv4Addr::LOCALHOST.into();
            broker::TcpCluster::listen(ip, &[0], settings, broker::system_clock()).await.expect("a port")
        };
        let (east, other) = (listen("east").await, listen("other").await);
        let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
        let config = ClientConfig::from_configs(&configs).expect("configs");
        let dial = Arc::new(RedirectingDial::default());
        let client = Client::for_cluster(config, dial.clone(), "east".into());
        client.dial_broker(1).await.expect("a connection");
        *dial.0.lock().expect("a lock") = Some(other.bootstrap.as_str().into());
        let found = client.dial_broker(1).await.map(drop);
        assert!(matches!(&found, Err(Error::WrongCluster { found, .. }) if found == "other"), "{found:?}");
    }
}
