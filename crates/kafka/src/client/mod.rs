//! A client for one Kafka cluster. It tracks the brokers' addresses and keeps one shared control connection
//! to each broker. Fetchers and appenders dial their own connections.
//!
//! The client never retries. A caller that gets an error knows that the brokers have executed at most one
//! request.

pub mod confirm;
pub mod coordinator;
pub(crate) mod dedicated;
mod dialer;
pub mod metadata;
mod metadata_batch;
mod metadata_poll;
mod poll_set;
mod session;
mod timings;
pub(crate) mod tls_export;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use runtime::batch::Batcher;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::dialer::Dialer;
use crate::client::metadata::{HighestEpochs, METADATA, Metadata};
use crate::config::ClientConfig;
use crate::config::limits::ClusterLimits;
use crate::error::Error;
use crate::net::connection::{Connection, ConnectionOptions};
use crate::net::frame::FramePool;
use poll_set::PollSet;
use timings::Timings;

pub use crate::auth::dial::{Dial, DialFuture, NodeDial, TcpDial, TimedDialFuture};

/// After a failed dial, the client does not dial the same address for this long.
const DIAL_BACKOFF: Duration = Duration::from_secs(1);

/// The time after which the client also dials the next address if the current one has not responded. A login
/// to a distant broker takes less than this, so a wrong password is tried only once.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_secs(2);

/// The number of permits per broker. A connection allows 64 requests in flight, and a permit holder usually
/// sends three requests.
const PERMITS_PER_BROKER: usize = 32;

/// The initial limit for the frame buffers that a client reuses. A client that fetches many records gets a higher one.
const FRAME_BYTES_MAX: usize = 1024 * 1024;

/// A client for one Kafka cluster. It is cheap to clone, and all clones share their connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

type ConnectionSlot = Arc<tokio::sync::Mutex<Option<Connection>>>;

struct Inner {
    config: ClientConfig,
    dialer: Arc<Dialer>,
    /// One control connection per broker id. The key `None` holds the connection that `any_broker` dialled.
    slots: Mutex<BTreeMap<Option<i32>, ConnectionSlot>>,
    brokers: Mutex<BTreeMap<i32, Arc<str>>>,
    poll_set: Mutex<PollSet>,
    /// The highest leader epochs seen so far. They are shared with the clients that `with_own_connections`
    /// returns.
    epochs: Arc<Mutex<HighestEpochs>>,
    /// The cluster id that the brokers must report, if it is known.
    cluster_id: Option<Arc<str>>,
    failed_dials: Mutex<BTreeMap<Arc<str>, (Instant, Error)>>,
    permits: Mutex<BTreeMap<i32, Arc<Semaphore>>>,
    dedicated: dedicated::Dedicated,
    batcher: Batcher,
    config_replacements: tokio::sync::Mutex<()>,
}

impl Client {
    /// Returns a client that accepts any cluster id.
    pub fn new(config: ClientConfig, dial: Arc<dyn Dial>) -> Self {
        Self::build(config, dial, None, Arc::default(), Arc::default())
    }

    /// Returns a client for the cluster with this id. A broker of another cluster causes
    /// [`Error::WrongCluster`], even at an address that used to belong to this cluster. The client sends such
    /// a broker no request after Metadata.
    pub fn for_cluster(config: ClientConfig, dial: Arc<dyn Dial>, cluster_id: Arc<str>) -> Self {
        Self::build(config, dial, Some(cluster_id), Arc::default(), Arc::default())
    }

    /// Returns a client for the same cluster that has its own connections and a request timeout of at most
    /// `request_timeout_max`. Slow requests of one client do not delay the other client.
    pub fn with_own_connections(&self, request_timeout_max: Duration) -> Self {
        let config = &self.inner.config;
        let request_timeout = config.request_timeout.min(request_timeout_max);
        let config = ClientConfig { request_timeout, ..config.clone() };
        Self::build(
            config,
            self.inner.dialer.transport(),
            self.inner.cluster_id.clone(),
            self.inner.epochs.clone(),
            self.inner.dialer.timings.clone(),
        )
    }

    fn build(
        config: ClientConfig,
        dial: Arc<dyn Dial>,
        cluster_id: Option<Arc<str>>,
        epochs: Arc<Mutex<HighestEpochs>>,
        timings: Arc<Timings>,
    ) -> Self {
        let options = ConnectionOptions {
            client_id: config.client_id.clone(),
            request_timeout: config.request_timeout,
            frames: FramePool::new(FRAME_BYTES_MAX),
        };
        let dialer = Arc::new(Dialer::new(&config, dial, options, timings));
        let inner = Inner {
            config,
            dialer,
            slots: Mutex::default(),
            brokers: Mutex::default(),
            poll_set: Mutex::default(),
            epochs,
            cluster_id,
            failed_dials: Mutex::default(),
            permits: Mutex::default(),
            dedicated: dedicated::Dedicated::default(),
            batcher: Batcher::default(),
            config_replacements: tokio::sync::Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Waits for a permit to query a broker. Callers that send many queries, such as one per partition, hold
    /// a permit for each query. This bounds the queries in flight across all callers, so that they do not
    /// delay other requests on the shared connection.
    pub async fn request_permit(&self, broker: i32) -> Option<OwnedSemaphorePermit> {
        let permits = self
            .inner
            .permits
            .lock()
            .entry(broker)
            .or_insert_with(|| Arc::new(Semaphore::new(PERMITS_PER_BROKER)))
            .clone();
        permits.acquire_owned().await.ok()
    }

    pub(crate) fn batcher(&self) -> &Batcher {
        &self.inner.batcher
    }

    /// Returns the lock that keeps two AlterConfigs requests of this client from undoing each other.
    pub(crate) fn config_replacements(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.config_replacements
    }

    /// Returns the bootstrap addresses in the format of `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.inner.config.bootstrap.join(",")
    }

    pub fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    pub fn client_id(&self) -> &str {
        &self.inner.config.client_id
    }

    pub fn limits(&self) -> ClusterLimits {
        self.inner.config.limits
    }

    /// Returns the value of `client.rack`.
    pub fn rack(&self) -> Option<Arc<str>> {
        self.inner.config.rack.clone()
    }

    /// Returns the pool that holds the responses of this client's connections.
    pub fn frames(&self) -> &FramePool {
        self.inner.dialer.frames()
    }

    pub fn request_timeout(&self) -> Duration {
        self.inner.config.request_timeout
    }

    /// Returns the principal that brokers assign to this client by default. Returns `None` if the client
    /// authenticates with a token or only with a certificate, because each broker derives that principal by its
    /// own rules.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if a `file:` or `env:` reference cannot be resolved.
    pub async fn principal(&self) -> Result<Option<String>, Error> {
        self.inner.dialer.principal().await
    }

    /// Works like [`Self::principal`] for other settings, whose secrets this client may read too. It connects to nothing.
    pub async fn principal_with(&self, config: &ClientConfig) -> Result<Option<String>, Error> {
        Self::new(config.clone(), self.inner.dialer.transport()).principal().await
    }

    /// Returns the metadata of the named topics, or of all topics, and updates the brokers' addresses. It
    /// never creates a topic.
    ///
    /// A client with a known cluster id polls up to three brokers and returns the newest response. Each
    /// partition has the highest leader epoch that any broker has reported to this client.
    ///
    /// # Errors
    /// Returns the last error if no known broker and no bootstrap address responds.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, Error> {
        let polled = match topics {
            Some(topics @ ([] | [_])) => self.batched_poll(topics.first().copied()).await,
            _ => Box::pin(self.poll_metadata(topics)).await,
        };
        let mut metadata = polled.inspect_err(|_| self.clear_poll_set())?;
        self.inner.epochs.lock().apply(&mut metadata);
        Ok(metadata)
    }

    /// Returns the ids of the brokers in the last metadata.
    pub fn listed_brokers(&self) -> BTreeSet<i32> {
        self.inner.brokers.lock().keys().copied().collect()
    }

    /// Sends a Metadata request and checks the cluster id. The client must never dial the brokers that
    /// another cluster lists.
    async fn request_metadata(
        &self,
        connection: &Connection,
        request: &MetadataRequest,
    ) -> Result<Metadata, Error> {
        let response = connection.call_for_list(&METADATA, request).await?;
        let lacks_elections = connection
            .offered()
            .is_some_and(|offered| !offered.contains_key(&(ApiKey::OffsetForLeaderEpoch as i16)));
        let mut metadata = Metadata { lacks_elections, ..Metadata::from(response) };
        match (&self.inner.cluster_id, &metadata.cluster_id) {
            (Some(expected), Some(found)) if **expected != **found => {
                Err(Error::WrongCluster { expected: expected.to_string(), found: found.clone() })
            }
            _ => {
                // Recording a list of all topics would fill the memory with topics that are not mirrored.
                if self.inner.cluster_id.is_some() && request.topics.is_some() {
                    self.inner.epochs.lock().record(&mut metadata, Instant::now());
                }
                Ok(metadata)
            }
        }
    }

    /// Returns the shared control connection to a broker, and dials it if necessary.
    ///
    /// # Errors
    /// Returns [`Error::UnknownBroker`] if the metadata does not list the broker, or the error of the dial.
    pub async fn control(&self, broker: i32) -> Result<Connection, Error> {
        let slot = self.inner.slots.lock().entry(Some(broker)).or_default().clone();
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|c| c.closed().is_none()) {
            return Ok(connection.clone());
        }
        // The dial is rare, and would enlarge the future of each of the thousands of partitions that call this together.
        let connection = Box::pin(self.open_broker(broker)).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// Opens a new connection to a broker for the caller's exclusive use.
    ///
    /// # Errors
    /// Returns [`Error::UnknownBroker`] if the metadata does not list the broker, or the error of the dial.
    pub async fn dial_broker(&self, broker: i32) -> Result<Connection, Error> {
        let connection = self.open_broker(broker).await?;
        self.inner.dialer.timings.ignore(&connection);
        Ok(connection)
    }

    async fn open_broker(&self, broker: i32) -> Result<Connection, Error> {
        let address = self.inner.brokers.lock().get(&broker).cloned();
        let address = match address {
            Some(address) => address,
            None => {
                let polled = Box::pin(self.poll_metadata(Some(&[]))).await;
                let brokers = polled.inspect_err(|_| self.clear_poll_set())?.brokers;
                brokers.get(&broker).cloned().ok_or(Error::UnknownBroker(broker))?
            }
        };
        self.open_verified(address).await
    }

    /// Returns a control connection to any broker. It reuses an open connection or else dials the bootstrap
    /// addresses and then the known brokers. If a metadata poll has compared several brokers, the broker with
    /// the newest metadata comes first.
    ///
    /// # Errors
    /// Returns the first authentication or configuration error, or otherwise the error of the dial that
    /// failed last.
    pub async fn any_broker(&self) -> Result<Connection, Error> {
        let trusted = self.trusted_address();
        // Another open connection could lead to a broker with stale metadata.
        let is_usable = |broker: &Option<i32>| trusted.is_none() || broker.is_none();
        let slots: Vec<ConnectionSlot> = self
            .inner
            .slots
            .lock()
            .iter()
            .filter(|(broker, _)| is_usable(broker))
            .map(|(_, slot)| slot.clone())
            .collect();
        for slot in slots {
            // A locked slot is being dialled, so it is skipped.
            if let Ok(slot) = slot.try_lock()
                && let Some(connection) = slot.as_ref().filter(|c| c.closed().is_none())
            {
                return Ok(connection.clone());
            }
        }
        let slot = self.inner.slots.lock().entry(None).or_default().clone();
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|c| c.closed().is_none()) {
            return Ok(connection.clone());
        }
        let known: Vec<Arc<str>> = self.inner.brokers.lock().values().cloned().collect();
        let others = self.inner.config.bootstrap.iter().cloned().chain(known);
        let addresses =
            trusted.clone().into_iter().chain(others.filter(|address| Some(address) != trusted.as_ref()));
        let connection = self.dial_first_reachable(addresses).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    async fn dial_first_reachable(
        &self,
        addresses: impl Iterator<Item = Arc<str>>,
    ) -> Result<Connection, Error> {
        let (mut addresses, mut dials, mut last) = (addresses.peekable(), JoinSet::new(), None);
        loop {
            if let Some(address) = addresses.next() {
                let client = self.clone();
                dials.spawn(async move { client.open_verified(address).await });
            }
            let stagger = if addresses.peek().is_some() { NEXT_ADDRESS_AFTER } else { Duration::MAX };
            let Ok(opened) = tokio::time::timeout(stagger, dials.join_next()).await else { continue };
            match opened {
                Some(Ok(Ok(connection))) => return Ok(connection),
                // The next broker would get the same credentials, and some clusters lock a user out after
                // failed logins.
                Some(Ok(Err(error @ (Error::Authentication { .. } | Error::Config(_))))) => {
                    return Err(error);
                }
                Some(Ok(Err(error))) => last = Some(error),
                Some(Err(_)) => {}
                None => return Err(last.unwrap_or(Error::UnknownBroker(-1))),
            }
        }
    }

    /// Opens a connection and verifies the cluster id before any other request is sent. A bootstrap address
    /// or a broker's former address can lead to another cluster.
    ///
    /// # Errors
    /// Returns [`Error::WrongCluster`], or the error of the dial.
    pub async fn open_verified(&self, address: Arc<str>) -> Result<Connection, Error> {
        let connection = self.open(address).await?;
        if self.inner.cluster_id.is_some() {
            self.request_metadata(&connection, &metadata_request(Some(&[]))).await?;
        }
        Ok(connection)
    }

    /// Dials the address, unless a dial to it has just failed. Callers that were waiting for the same broker
    /// then get the same error, instead of each waiting for a dead host in turn.
    async fn open(&self, address: Arc<str>) -> Result<Connection, Error> {
        let failed = self.inner.failed_dials.lock().get(&address).cloned();
        if let Some((at, error)) = failed
            && at.elapsed() < DIAL_BACKOFF
        {
            return Err(error);
        }
        let opened = self.inner.dialer.open(address.clone()).await;
        let mut failed_dials = self.inner.failed_dials.lock();
        match &opened {
            Err(error @ (Error::Resolve { .. } | Error::Connect { .. } | Error::Deadline { .. })) => {
                failed_dials.insert(address, (Instant::now(), error.clone()));
            }
            // Other errors are not cached, because the settings or credentials may be fixed before the next
            // dial.
            Ok(_) | Err(_) => {
                failed_dials.remove(&address);
            }
        }
        let connection = session::keep_alive(opened?, &self.inner.dialer, self.inner.cluster_id.clone());
        Ok(connection.with_list_limit(self.limits().list_bytes_max))
    }
}

fn metadata_request(topics: Option<&[&str]>) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    let topics = topics.map(|names| names.iter().map(topic).collect());
    MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false)
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A network that drops all packets.
    struct BlackHole;

    impl Dial for BlackHole {
        fn dial(&self, _: Arc<str>) -> DialFuture {
            Box::pin(std::future::pending())
        }
    }

    fn client(bootstrap: &str, dial: Arc<dyn Dial>) -> Client {
        let configs = [("bootstrap.servers".to_owned(), bootstrap.to_owned())].into();
        Client::new(ClientConfig::from_configs(&configs).expect("configs"), dial)
    }

    /// Dialling one address after another would take up to a minute if a region is unreachable.
    #[tokio::test(start_paused = true)]
    async fn unresponsive_addresses_are_dialled_concurrently() {
        let client = client("a:1,b:1,c:1,d:1,e:1,f:1", Arc::new(BlackHole));
        let started = Instant::now();
        let Err(Error::Connect { address, .. }) = client.any_broker().await else {
            panic!("expected a connect error")
        };
        assert_eq!(&*address, "f:1");
        assert_eq!(started.elapsed().as_secs(), 12, "sequential dials would take 30 s");
    }

    #[tokio::test]
    async fn resolve_errors_differ_from_connect_errors() {
        let unresolved = client("no..such..host:9092", Arc::new(TcpDial)).any_broker().await.map(drop);
        assert!(matches!(unresolved, Err(Error::Resolve { .. })), "{unresolved:?}");
        let refused = client("127.0.0.1:1", Arc::new(TcpDial)).any_broker().await.map(drop);
        assert!(matches!(refused, Err(Error::Connect { .. })), "{refused:?}");
    }
}
