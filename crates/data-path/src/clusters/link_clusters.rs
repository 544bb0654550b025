//! The two clusters of one link: their clients, their cached metadata and the destination's broker limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use catalog::Link;
use kafka::client::metadata::Metadata;
use kafka::{Client, Error};
use parking_lot::Mutex;
use runtime::clock::WallClock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::clusters::broker_limits::{self, BrokerLimits};
use crate::clusters::readers::SharedSurvey;
use crate::clusters::refresh_pace::RefreshPace;
use crate::clusters::shared_metadata::SharedMetadata;
use crate::clusters::source_probe::SourceProbe;
use crate::config::link::{FetchSettings, GapFill, LinkSettings};
use crate::config::link_size::LinkSize;
use crate::lease::NodeLease;
use crate::status::link_metrics::LinkMetrics;

/// The longest time for which a starting partition waits for its topics' first reading. It then reports the wait, and retries.
const FIRST_READING_WAIT: Duration = Duration::from_secs(1);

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
    /// The number of refreshes of each cluster that have ended.
    pub source_refreshes: u64,
    pub destination_refreshes: u64,
}

impl LinkMetadata {
    pub fn has_both_results(&self) -> bool {
        self.source_refreshes > 0 && self.destination_refreshes > 0
    }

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
    pub source_metadata: SharedMetadata,
    pub destination_metadata: SharedMetadata,
    /// Signals each availability check. A task that is off counts it as a skipped round.
    pub availability_checked: Notify,
    is_standby: AtomicBool,
    refresh_pace: Mutex<RefreshPace>,
    limits: Mutex<BrokerLimits>,
    /// Separate clients for group offsets and other slow requests, so that those requests delay nothing else.
    group_source: Client,
    group_destination: Client,
    /// The client with which held mirrors read their staging topics.
    staging: Client,
    pub(crate) source_probe: SourceProbe,
    pub readers: SharedSurvey,
    pub(crate) log_start_saves: super::log_start_saves::LogStartSaves,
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
            refresh_pace: Mutex::new(RefreshPace::of_small_link(settings.metadata_max_age)),
            staging,
            metrics,
            source,
            destination,
            settings,
            clock,
            lease,
            metadata: watch::Sender::default(),
            source_metadata: SharedMetadata::default(),
            destination_metadata: SharedMetadata::default(),
            availability_checked: Notify::new(),
            is_standby: AtomicBool::new(false),
            source_probe: SourceProbe::default(),
            readers: SharedSurvey::default(),
            log_start_saves: Default::default(),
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

    /// Waits until the first metadata request for each topic has succeeded or failed. A node has no metadata of a topic
    /// whose partition it has just received.
    pub async fn first_metadata(&self, source_topic: Option<&str>, mirror_topic: &str) {
        let mut metadata = self.watch_metadata();
        // An error is impossible while `self` holds the sender.
        let _ = metadata.wait_for(LinkMetadata::has_both_results).await;
        let has_results = |known: &LinkMetadata| {
            let lacks_source = source_topic.is_some_and(|topic| self.source_metadata.is_pending(topic));
            let lacks_mirror = self.destination_metadata.is_pending(mirror_topic);
            (!lacks_source || known.source_error.is_some())
                && (!lacks_mirror || known.destination_error.is_some())
        };
        let _ = timeout(FIRST_READING_WAIT, metadata.wait_for(has_results)).await;
    }

    /// Adapts the refreshes to the link's partitions on all nodes. Stopped mirrors count, because the manager watches
    /// their topics too.
    pub fn adapt_to_size(&self, link: &Link) {
        let partitions: usize = link.mirrors.values().map(|mirror| mirror.partitions.len()).sum();
        *self.refresh_pace.lock() = RefreshPace::new(self.refresh_interval(), &link.configs, partitions);
    }

    /// Returns true if the link has so many partitions that work on all of them must be paced.
    pub fn is_large(&self) -> bool {
        self.size().is_large()
    }

    /// Returns the size that the link's supervisor has last seen.
    pub fn size(&self) -> LinkSize {
        self.refresh_pace.lock().size
    }

    /// Returns the time within which a topic's metadata is read again when no task requests it sooner.
    pub fn metadata_max_age(&self) -> Duration {
        self.refresh_pace.lock().max_age
    }

    /// Returns the time within which the next refresh begins, even if no topic is due. It does not grow with the link.
    pub fn refresh_interval(&self) -> Duration {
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

    /// Requests a metadata refresh. A large link leaves out the topics whose metadata has less than half its maximum age.
    pub fn request_refresh(&self) {
        let accepted_age = if self.is_large() { self.metadata_max_age() / 2 } else { Duration::ZERO };
        let time = Instant::now().checked_sub(accepted_age);
        self.source_metadata.request_readings_after(time);
        self.destination_metadata.request_readings_after(time);
    }

    /// Requests a refresh after a failed resume check, unless the first reading of one of its topics is still to come.
    /// A refresh of all topics would delay the first readings of further new mirrors. A large link reads only these two.
    pub fn request_refresh_for(&self, source_topic: &str, mirror_topic: &str) {
        let is_pending = self.source_metadata.is_pending(source_topic)
            || self.destination_metadata.is_pending(mirror_topic);
        if is_pending && !self.has_outage() {
            return;
        }
        if self.is_large() {
            self.source_metadata.request_topic(source_topic);
            self.destination_metadata.request_topic(mirror_topic);
        } else {
            self.request_refresh();
        }
    }

    /// A standby reaches both clusters and does not manage the link. While it has no topics, it refreshes the metadata
    /// only as often as the broker limits.
    pub fn set_standby(&self, is_standby: bool) {
        if self.is_standby.swap(is_standby, Ordering::Relaxed) && !is_standby {
            for shared in [&self.source_metadata, &self.destination_metadata] {
                if shared.oldest_reading().is_none() {
                    shared.request_refresh();
                }
            }
        }
    }

    pub fn set_topics(&self, topics: LinkTopics) {
        self.source_metadata.set_topics(topics.source);
        self.destination_metadata.set_topics(topics.destination);
    }

    /// Refreshes the metadata within every `metadata.max.age.ms`, and on request. A silent source must not delay the
    /// destination's metadata, which a failover needs.
    pub async fn refresh_metadata_loop(self: Arc<Self>) {
        tokio::join!(self.refresh_source(), self.refresh_destination());
    }

    async fn refresh_source(&self) {
        loop {
            let began = Instant::now();
            let found = self.read_due_topics(&self.source, &self.source_metadata).await;
            let has_failed = found.is_err();
            self.metadata.send_modify(|current| {
                let found = found.map(|found| self.source_metadata.complete(began, found));
                store_metadata(found, &mut current.source, &mut current.source_error);
                current.source_refreshes += 1;
            });
            self.wait_for_refresh(&self.source_metadata, has_failed).await;
        }
    }

    async fn refresh_destination(&self) {
        let mut limits_at: Option<Instant> = None;
        // Keep each broker's last configs. A broker that does not respond now may have the shortest producer
        // expiration.
        let mut broker_configs = BTreeMap::new();
        loop {
            let began = Instant::now();
            let found = self.read_due_topics(&self.destination, &self.destination_metadata).await;
            let has_failed = found.is_err();
            let brokers: Vec<i32> = found.iter().flat_map(|found| found.brokers.keys()).copied().collect();
            // Read the limits before the first metadata is published, so that no run starts without them.
            // Later reads follow the publication.
            if limits_at.is_none() && !brokers.is_empty() {
                limits_at = Some(Instant::now());
                self.refresh_limits(&brokers, &mut broker_configs).await;
            }
            self.metadata.send_modify(|current| {
                let found = found.map(|found| self.destination_metadata.complete(began, found));
                store_metadata(found, &mut current.destination, &mut current.destination_error);
                current.destination_refreshes += 1;
            });
            if limits_at.is_some_and(|at| at.elapsed() >= LIMITS_REFRESH_INTERVAL) && !brokers.is_empty() {
                limits_at = Some(Instant::now());
                self.refresh_limits(&brokers, &mut broker_configs).await;
            }
            self.wait_for_refresh(&self.destination_metadata, has_failed).await;
        }
    }

    /// The request is sent even if no topic is due, because it also lists the brokers.
    async fn read_due_topics(&self, client: &Client, shared: &SharedMetadata) -> Result<Metadata, Error> {
        let (now, margin) = (Instant::now(), self.refresh_interval() / 2);
        let topics = shared.not_read_after(now.checked_sub(self.metadata_max_age().saturating_sub(margin)));
        let names: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
        let found = client.metadata(Some(&names)).await?;
        if self.is_large() {
            shared.doubt_unsettled(&found, now.checked_sub(margin));
        }
        Ok(found)
    }

    async fn wait_for_refresh(&self, shared: &SharedMetadata, has_failed: bool) {
        let RefreshPace { max_age, pause, .. } = *self.refresh_pace.lock();
        let margin = self.refresh_interval() / 4;
        let now = Instant::now();
        let oldest = if has_failed { Some(now) } else { shared.oldest_reading() };
        // Refresh early, so that anything new is already being mirrored when the maximum age is reached.
        let mut due =
            (oldest.unwrap_or(now) + max_age.saturating_sub(margin)).clamp(now + margin, now + margin * 3);
        if oldest.is_none() && self.is_standby.load(Ordering::Relaxed) {
            due = due.max(now + LIMITS_REFRESH_INTERVAL);
        }
        sleep(pause).await;
        let _ = timeout_at(due, shared.wanted.notified()).await;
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

fn store_metadata(found: Result<Arc<Metadata>, Error>, slot: &mut Arc<Metadata>, error: &mut Option<Error>) {
    match found {
        Ok(metadata) => {
            *slot = metadata;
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
