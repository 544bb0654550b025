//! One Kafka cluster: how to reach its brokers, and a shared connection to each for control
//! requests. Data lanes dial connections of their own.
//!
//! Never retries: a caller that sees an error knows that brokers acted on one request at most.

mod panel;
mod poll;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::ClientConfig;
use crate::connection::{Api, Connection, ConnectionOptions, METADATA_FRAME_BYTES_MAX};
use crate::creations::Creations;
use crate::dial::Dialer;
use crate::error::{Error, ErrorCode};
use crate::frame::FramePool;
use crate::metadata::{HighestEpochs, Metadata};
use crate::shape;
use panel::Panel;

pub use crate::dial::{Dial, DialFuture, TcpDial};

/// After a failed dial the same address is left alone for this long.
const DIAL_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// An address that doesn't answer keeps the next one waiting for so long, and not until it is given up. A login to one far
/// away takes less: a wrong password is to be tried once.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_secs(2);

/// As a connection has places for 64 requests, and a question mostly takes three.
const TURNS: usize = 32;

/// Frame buffers of one cluster's connections, in use and idle: as much as a link may have on its way.
const FRAME_BYTES_MAX: usize = 80 * 1024 * 1024;

static METADATA: Api = Api {
    key: ApiKey::Metadata as i16,
    name: "Metadata",
    versions: &[(12, true, shape::METADATA_V12), (9, true, shape::METADATA_V9)],
};

/// Cheap to clone; all clones share connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

struct Inner {
    config: ClientConfig,
    dialer: Dialer,
    /// One control connection a broker, and one to whichever bootstrap address answered.
    slots: Mutex<BTreeMap<Option<i32>, Slot>>,
    brokers: Mutex<BTreeMap<i32, Arc<str>>>,
    panel: Mutex<Panel>,
    /// Shared with the clients that [`Client::apart`] returns.
    epochs: Arc<Mutex<HighestEpochs>>,
    /// What the brokers must call their cluster, if that is known.
    cluster_id: Option<Arc<str>>,
    failed_dials: Mutex<BTreeMap<Arc<str>, (Instant, Error)>>,
    turns: Mutex<BTreeMap<i32, Arc<Semaphore>>>,
    creations: Creations,
}

impl Client {
    /// Of whatever cluster answers.
    pub fn new(config: ClientConfig, dial: Arc<dyn Dial>) -> Self {
        Self::with(config, dial, None, Arc::default())
    }

    /// Of one cluster: whatever of another answers, also where a broker of this one was before, is [`Error::WrongCluster`], and
    /// asked for nothing but its metadata.
    pub fn of_cluster(config: ClientConfig, dial: Arc<dyn Dial>, cluster_id: Arc<str>) -> Self {
        Self::with(config, dial, Some(cluster_id), Arc::default())
    }

    /// Of the same cluster, with connections of its own, whose requests wait for so long at most: what is slow
    /// there holds up nothing here.
    pub fn apart(&self, request_timeout_max: Duration) -> Self {
        let config = &self.inner.config;
        let request_timeout = config.request_timeout.min(request_timeout_max);
        let config = ClientConfig { request_timeout, ..config.clone() };
        Self::with(config, self.inner.dialer.way(), self.inner.cluster_id.clone(), self.inner.epochs.clone())
    }

    fn with(
        config: ClientConfig,
        dial: Arc<dyn Dial>,
        cluster_id: Option<Arc<str>>,
        epochs: Arc<Mutex<HighestEpochs>>,
    ) -> Self {
        let options = ConnectionOptions {
            client_id: config.client_id.clone(),
            request_timeout: config.request_timeout,
            frames: FramePool::new(FRAME_BYTES_MAX),
        };
        let dialer = Dialer::new(&config, dial, options);
        let inner = Inner {
            config,
            dialer,
            slots: Mutex::default(),
            brokers: Mutex::default(),
            panel: Mutex::default(),
            epochs,
            cluster_id,
            failed_dials: Mutex::default(),
            turns: Mutex::default(),
            creations: Creations::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// To be held for each question to a broker when there are many, such as one about each partition: so many are asked at once,
    /// whoever asks, and what else goes over the same connection isn't late for them.
    pub async fn turn(&self, broker: i32) -> Option<OwnedSemaphorePermit> {
        let turns = self
            .lock(&self.inner.turns)
            .entry(broker)
            .or_insert_with(|| Arc::new(Semaphore::new(TURNS)))
            .clone();
        turns.acquire_owned().await.ok()
    }

    pub(crate) fn creations(&self) -> &Creations {
        &self.inner.creations
    }

    /// As `bootstrap.servers` has it.
    pub fn bootstrap(&self) -> String {
        self.inner.config.bootstrap.join(",")
    }

    pub fn request_timeout(&self) -> Duration {
        self.inner.config.request_timeout
    }

    /// As whom brokers know this client by default. None: it shows a certificate, of which each broker makes a name
    /// by rules of its own.
    ///
    /// # Errors
    /// [`Error::Config`] for a reference that leads nowhere.
    pub async fn principal(&self) -> Result<Option<String>, Error> {
        self.inner.dialer.principal().await
    }

    /// Metadata of the named topics, or of all topics. Never creates a topic. Learns the
    /// brokers' addresses on the way.
    ///
    /// A client [of one cluster](Self::of_cluster) asks up to three brokers and returns the newest response. Each
    /// partition has the highest leader epoch that any broker has reported to this client.
    ///
    /// # Errors
    /// When neither a known broker nor any bootstrap address answers: the last one's error.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, Error> {
        let mut metadata = self.poll_metadata(topics).await.inspect_err(|_| self.dissolve_panel())?;
        self.lock(&self.inner.epochs).apply(&mut metadata);
        Ok(metadata)
    }

    /// Returns one broker's own metadata of a topic, however stale.
    pub(crate) async fn metadata_from(&self, broker: i32, topic: &str) -> Result<Metadata, Error> {
        self.told(&self.control(broker).await?, &metadata_request(Some(&[topic]))).await
    }

    /// Returns the ids of the brokers in the last metadata.
    pub(crate) fn listed_brokers(&self) -> BTreeSet<i32> {
        self.lock(&self.inner.brokers).keys().copied().collect()
    }

    /// What this broker tells, if it is one of the cluster's: what an impostor calls its brokers must never be dialled.
    async fn told(&self, connection: &Connection, request: &MetadataRequest) -> Result<Metadata, Error> {
        let timeout = self.request_timeout();
        let response = connection.call_bounded(&METADATA, request, timeout, METADATA_FRAME_BYTES_MAX).await?;
        let metadata = Metadata::from(response);
        match (&self.inner.cluster_id, &metadata.cluster_id) {
            (Some(expected), Some(found)) if **expected != **found => {
                Err(Error::WrongCluster { expected: expected.to_string(), found: found.clone() })
            }
            _ => {
                // A list of all topics would fill the memory with topics that nobody mirrors.
                if self.inner.cluster_id.is_some() && request.topics.is_some() {
                    self.lock(&self.inner.epochs).record(&metadata, Instant::now());
                }
                Ok(metadata)
            }
        }
    }

    /// The shared control connection to a broker, dialled when there is none.
    ///
    /// # Errors
    /// [`Error::UnknownBroker`] when metadata doesn't list it; dialling errors.
    pub async fn control(&self, broker: i32) -> Result<Connection, Error> {
        let slot = self.lock(&self.inner.slots).entry(Some(broker)).or_default().clone();
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|c| c.closed().is_none()) {
            return Ok(connection.clone());
        }
        let connection = self.dial_broker(broker).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// A connection of the caller's own to a broker.
    ///
    /// # Errors
    /// [`Error::UnknownBroker`] when metadata doesn't list it; dialling errors.
    pub async fn dial_broker(&self, broker: i32) -> Result<Connection, Error> {
        let address = self.lock(&self.inner.brokers).get(&broker).cloned();
        let address = match address {
            Some(address) => address,
            None => {
                let brokers = self.metadata(Some(&[])).await?.brokers;
                brokers.get(&broker).cloned().ok_or(Error::UnknownBroker(broker))?
            }
        };
        self.open_own(address).await
    }

    /// A control connection to whichever broker answers: a connected one, or the first of the bootstrap list and of those
    /// that are known. Once brokers have been compared, the broker with the newest metadata comes first.
    ///
    /// # Errors
    /// The last one heard; the first that says that credentials or settings are wrong.
    pub async fn any_broker(&self) -> Result<Connection, Error> {
        let trusted = self.trusted_address();
        // An open connection to another broker may lead to a stale one.
        let is_usable = |broker: &Option<i32>| trusted.is_none() || broker.is_none();
        let slots: Vec<Slot> = self
            .lock(&self.inner.slots)
            .iter()
            .filter(|(broker, _)| is_usable(broker))
            .map(|(_, slot)| slot.clone())
            .collect();
        for slot in slots {
            // A slot that is locked is being dialled: not the one to wait for.
            if let Ok(slot) = slot.try_lock()
                && let Some(connection) = slot.as_ref().filter(|c| c.closed().is_none())
            {
                return Ok(connection.clone());
            }
        }
        let slot = self.lock(&self.inner.slots).entry(None).or_default().clone();
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|c| c.closed().is_none()) {
            return Ok(connection.clone());
        }
        let known: Vec<Arc<str>> = self.lock(&self.inner.brokers).values().cloned().collect();
        let others = self.inner.config.bootstrap.iter().cloned().chain(known);
        let addresses =
            trusted.clone().into_iter().chain(others.filter(|address| Some(address) != trusted.as_ref()));
        let connection = self.first_of(addresses).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// Has a broker do what only the controller may: any can tell it to a controller of KRaft, while one of ZooKeeper's
    /// refuses unless it is the controller itself. Then that is asked. `code` is what an answer says of it.
    ///
    /// # Errors
    /// Those of `ask`, and when no broker is reached.
    pub(crate) async fn by_controller<T, F>(
        &self,
        ask: impl Fn(Connection) -> F,
        code: impl Fn(&T) -> i16,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let answer = ask(self.any_broker().await?).await?;
        if ErrorCode::of(code(&answer)) != Some(ErrorCode::NOT_CONTROLLER) {
            return Ok(answer);
        }
        match self.metadata(Some(&[])).await?.controller {
            Some(controller) => ask(self.control(controller).await?).await,
            None => Ok(answer),
        }
    }

    async fn first_of(&self, addresses: impl Iterator<Item = Arc<str>>) -> Result<Connection, Error> {
        let (mut addresses, mut dials, mut last) = (addresses.peekable(), JoinSet::new(), None);
        loop {
            if let Some(address) = addresses.next() {
                let client = self.clone();
                dials.spawn(async move { client.open_own(address).await });
            }
            let patience = if addresses.peek().is_some() { NEXT_ADDRESS_AFTER } else { Duration::MAX };
            let Ok(opened) = tokio::time::timeout(patience, dials.join_next()).await else { continue };
            match opened {
                Some(Ok(Ok(connection))) => return Ok(connection),
                // Any other broker would be asked with the same; some lock users out for that.
                Some(Ok(Err(error @ (Error::Authentication { .. } | Error::Config(_))))) => {
                    return Err(error);
                }
                Some(Ok(Err(error))) => last = Some(error),
                Some(Err(_)) => {}
                None => return Err(last.unwrap_or(Error::UnknownBroker(-1))),
            }
        }
    }

    /// A bootstrap address may lead to another cluster, and by now a broker's as well: there nothing may be asked for, or written.
    async fn open_own(&self, address: Arc<str>) -> Result<Connection, Error> {
        let connection = self.open(address).await?;
        if self.inner.cluster_id.is_some() {
            self.told(&connection, &metadata_request(Some(&[]))).await?;
        }
        Ok(connection)
    }

    /// Dials, unless that has just failed: those who waited for the same broker meanwhile take the
    /// same answer instead of each waiting for a dead host in turn.
    async fn open(&self, address: Arc<str>) -> Result<Connection, Error> {
        let failed = self.lock(&self.inner.failed_dials).get(&address).cloned();
        if let Some((at, error)) = failed
            && at.elapsed() < DIAL_AGAIN_AFTER
        {
            return Err(error);
        }
        let opened = self.inner.dialer.open(address.clone()).await;
        let mut failed_dials = self.lock(&self.inner.failed_dials);
        match &opened {
            Err(error @ (Error::Resolve { .. } | Error::Connect { .. } | Error::Deadline { .. })) => {
                failed_dials.insert(address, (Instant::now(), error.clone()));
            }
            // Settings and credentials may have been mended by now.
            Ok(_) | Err(_) => {
                failed_dials.remove(&address);
            }
        }
        opened
    }

    fn lock<'a, T>(&self, mutex: &'a Mutex<T>) -> std::sync::MutexGuard<'a, T> {
        mutex.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// Packets to these hosts are dropped on the way.
    struct Silent;

    impl Dial for Silent {
        fn dial(&self, _: Arc<str>) -> DialFuture {
            Box::pin(std::future::pending())
        }
    }

    fn client(bootstrap: &str, dial: Arc<dyn Dial>) -> Client {
        let configs = [("bootstrap.servers".to_owned(), bootstrap.to_owned())].into();
        Client::new(ClientConfig::from_configs(&configs).expect("configs"), dial)
    }

    /// Found by reading: each was waited for until it was given up, a minute for a region that is cut off.
    #[tokio::test(start_paused = true)]
    async fn addresses_that_dont_answer_are_waited_for_together() {
        let client = client("a:1,b:1,c:1,d:1,e:1,f:1", Arc::new(Silent));
        let begun = Instant::now();
        let Err(Error::Connect { address, .. }) = client.any_broker().await else { panic!("nobody answers") };
        assert_eq!(&*address, "f:1");
        assert_eq!(begun.elapsed().as_secs(), 12, "one after the other they take 30 s");
    }

    #[tokio::test]
    async fn a_name_without_a_host_is_told_from_a_host_that_doesnt_answer() {
        let unresolved = client("no..such..host:9092", Arc::new(TcpDial)).any_broker().await.map(drop);
        assert!(matches!(unresolved, Err(Error::Resolve { .. })), "{unresolved:?}");
        let refused = client("127.0.0.1:1", Arc::new(TcpDial)).any_broker().await.map(drop);
        assert!(matches!(refused, Err(Error::Connect { .. })), "{refused:?}");
    }
}
