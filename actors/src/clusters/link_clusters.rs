//! The two clusters of one link: their clients, their cached metadata and the destination's broker limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka::client::metadata::Metadata;
use kafka::{Client, Error};
use parking_lot::Mutex;
use runtime::clock::WallClock;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::clusters::broker_limits::{self, BrokerLimits};
use crate::clusters::readers::SharedSurvey;
use crate::clusters::source_probe::SourceProbe;
use crate::config::link::{FetchSettings, GapFill, LinkSettings};
use crate::fleet::lease::NodeLease;
use crate::status::link_metrics::LinkMetrics;

/// The minimum interval between metadata requests, however many partitions ask for a refresh.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The further pause for each topic while mirrors are being added, because every refresh reads all topics.
const GROWTH_PAUSE_PER_TOPIC: Duration = Duration::from_micros(250);
const GROWTH_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often the broker limits are read again. Broker configs can change at runtime.
const LIMITS_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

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

impl LinkTopics {
    fn count(&self) -> usize {
        self.source.len() + self.destination.len()
    }
}

/// The timeout of a request to a group coordinator. A stop has to wait for commits in flight.
const GROUP_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The most that the buffers for reading staging topics keep between reads, because no credit covers them then.
const STAGING_FRAME_BYTES: usize = 4 * 1024 * 1024;

/// A link's access to its source and destination. All tasks and partitions of the link on this node share it.
pub struct LinkClusters {
    metrics: LinkMetrics,
    source: Client,
    destination: Client,
    settings: LinkSettings,
    clock: WallClock,
    /// The lease that permits this node to write to the destination.
    lease: Arc<NodeLease>,
    metadata: watch::Sender<LinkMetadata>,
    topics: watch::Sender<LinkTopics>,
    refresh: Notify,
    /// Signals each availability check. A task that is off counts it as a skipped round.
    pub(crate) availability_checked: Notify,
    limits: Mutex<BrokerLimits>,
    /// Separate clients for group offsets and other slow requests, so that those requests delay nothing else.
    group_source: Client,
    group_destination: Client,
    /// The client with which held mirrors read their staging topics.
    staging: Client,
    pub(crate) source_probe: SourceProbe,
    pub(crate) readers: SharedSurvey,
}

impl LinkClusters {
    /// Creates the clients of one link. Nothing is shared with other links. The caller must run
    /// `refresh_metadata_loop`.
    pub fn new(
        metrics: LinkMetrics,
        source: Client,
        destination: Client,
        settings: LinkSettings,
        clock: WallClock,
        lease: Arc<NodeLease>,
    ) -> Arc<Self> {
        let staging = destination.with_own_connections(GROUP_REQUEST_TIMEOUT);
        staging.frames().set_limit(STAGING_FRAME_BYTES);
        Arc::new(Self {
            limits: Mutex::new(BrokerLimits::assumed(&destination)),
            group_source: source.with_own_connections(GROUP_REQUEST_TIMEOUT),
            group_destination: destination.with_own_connections(GROUP_REQUEST_TIMEOUT),
            staging,
            metrics,
            source,
            destination,
            settings,
            clock,
            lease,
            metadata: watch::Sender::default(),
            topics: watch::Sender::default(),
            refresh: Notify::new(),
            availability_checked: Notify::new(),
            source_probe: SourceProbe::default(),
            readers: SharedSurvey::default(),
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

    pub fn staging(&self) -> &Client {
        &self.staging
    }

    pub fn lease(&self) -> &Arc<NodeLease> {
        &self.lease
    }

    pub fn clock(&self) -> &WallClock {
        &self.clock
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
        *self.limits.lock()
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

    pub fn fetch_settings(&self) -> FetchSettings {
        self.settings.fetch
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

    /// Works like [`Self::set_topics`], but leaves the metadata of removed topics in the cache until the next refresh.
    /// When thousands of mirrors stop, each would otherwise cause a refresh of all the others.
    pub fn set_topics_while_stopping(&self, topics: LinkTopics) {
        let before = self.topics.send_replace(topics);
        let now = self.topics.borrow();
        if !(now.source.is_subset(&before.source) && now.destination.is_subset(&before.destination)) {
            self.request_refresh();
        }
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
            if self.topics.borrow().count() > topics.count() {
                tokio::time::sleep(GROWTH_PAUSE_MAX.min(GROWTH_PAUSE_PER_TOPIC * topics.source.len() as u32))
                    .await;
            }
            // Refresh early, so that anything new is already being mirrored when the maximum age is reached.
            let age = (self.settings.metadata_max_age * 3 / 4).saturating_sub(REFRESH_INTERVAL_MIN);
            let _ = tokio::time::timeout(age, self.refresh.notified()).await;
        }
    }

    async fn refresh_limits(&self, brokers: &[i32], broker_configs: &mut broker_limits::ConfigsByBroker) {
        let limits = broker_limits::read_limits(&self.destination, brokers, broker_configs).await;
        let mut known = self.limits.lock();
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
            let moved = self.0.lock().clone();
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
        *dial.0.lock() = Some(other.bootstrap.as_str().into());
        let found = client.dial_broker(1).await.map(drop);
        assert!(matches!(&found, Err(Error::WrongCluster { found, .. }) if found == "other"), "{found:?}");
    }
}
