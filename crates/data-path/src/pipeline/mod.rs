//! Moves record batches from source brokers to destination brokers. The link supervisor creates one `Pipeline`
//! for each link. A partition's actor registers with the pipeline for each run, and receives its reports as a
//! `RunObserver`.
//!
//! - `fetcher` reads from one source broker for the partitions of one `fetch_group`.
//! - `filler` generates the batches for the offsets below a mirror's first record, in the `fill_order`.
//! - `appender` writes to one destination broker, and has an `append_queue` for each partition.
//! - `credit` limits the bytes between fetch and acknowledgement, within the link's share of the node's `memory`.
//! - `marker_producers` has the producer ids that the partitions of a mirror share for their gap markers.
//! - `read_replicas` knows which partitions are fetched from a follower.
//! - `tombstone_guard` stops a fetcher at a gap that may have held a tombstone.

pub mod append_queue;
pub(crate) mod appender;
pub mod credit;
pub(crate) mod fetch_group;
pub(crate) mod fetcher;
pub mod fill_order;
pub mod filler;
mod marker_producers;
pub mod memory;
pub(crate) mod read_replicas;
pub mod tombstone_guard;
pub mod transaction_gate;

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, ProducerIdentity};
use kafka::Error;
use kafka::api::fetch::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::append_queue::QueueEnd;
use self::appender::{Appender, DestinationBroker, MeasuredWindow, SendWindow};
use self::credit::{BrokerCredit, LinkCredit};
use self::fetch_group::FetchGroup;
use self::fetcher::{FetchStopReason, Fetcher};
use self::fill_order::FillOrder;
use self::marker_producers::{MarkerProducer, MarkerProducers};
use self::memory::NodeMemory;
use self::read_replicas::ReadReplicas;
use crate::clusters::link_clusters::LinkClusters;
use crate::throttle::link_pacer::LinkPacer;
use crate::throttle::pacer::Pacer;

/// The receiver of the reports about a partition's runs. The partition's actor implements it. A method must not
/// block, because a fetcher or an appender calls it between requests.
pub trait RunObserver: Send + Sync {
    /// Reports that the append queue of `run` has ended.
    fn queue_ended(&self, run: u64, end: QueueEnd);

    /// Reports that no more batches are fetched or filled for `run`.
    fn fetch_stopped(&self, run: u64, stop: &FetchStopReason);
}

/// The number of partitions of a link that may read their mirror for cleaner fillers at a time. It bounds the memory.
const FILLER_SCANS_MAX: usize = 4;
/// The bytes that a link's searches for missed tombstones, and their unwritten results, take together.
const TOMBSTONE_BYTES_MAX: usize = 128 << 20;

type Slots<K, T> = Mutex<BTreeMap<K, Arc<tokio::sync::Mutex<Option<T>>>>>;

/// The fetchers, appenders and credit that all mirror partitions of one link share on this node.
pub struct Pipeline {
    clusters: Arc<LinkClusters>,
    credit: LinkCredit,
    pace: Arc<LinkPacer>,
    /// The credit of each destination broker, keyed by its id and by whether it was the only broker at the
    /// time.
    broker_credits: Mutex<BTreeMap<(i32, bool), BrokerCredit>>,
    fetchers: Slots<FetchGroup, Fetcher>,
    read_replicas: Arc<ReadReplicas>,
    appenders: Slots<i32, Appender>,
    /// The send window of each destination broker, and the turns that the brokers take on a slow network.
    windows: Mutex<BTreeMap<i32, Arc<MeasuredWindow>>>,
    turns: Arc<tokio::sync::Mutex<()>>,
    marker_producers: MarkerProducers,
    filler_scans: Semaphore,
    tombstone_memory: Arc<Semaphore>,
    fill_orders: Mutex<BTreeMap<i32, FillOrder>>,
}

impl Pipeline {
    /// Creates the pipeline of one link. `memory` limits its bytes in flight, and `pace` its bytes per second.
    pub fn new(clusters: Arc<LinkClusters>, memory: NodeMemory, pace: Arc<LinkPacer>) -> Arc<Self> {
        Arc::new(Self {
            credit: LinkCredit::sharing(memory, clusters.source().frames().clone()),
            clusters,
            pace,
            broker_credits: Mutex::default(),
            fetchers: Slots::default(),
            read_replicas: Arc::default(),
            appenders: Slots::default(),
            windows: Mutex::default(),
            turns: Arc::default(),
            marker_producers: MarkerProducers::default(),
            filler_scans: Semaphore::new(FILLER_SCANS_MAX),
            tombstone_memory: Arc::new(Semaphore::new(TOMBSTONE_BYTES_MAX)),
            fill_orders: Mutex::default(),
        })
    }

    pub fn clusters(&self) -> &LinkClusters {
        &self.clusters
    }

    pub fn credit(&self) -> &LinkCredit {
        &self.credit
    }

    pub fn pace(&self) -> &Arc<LinkPacer> {
        &self.pace
    }

    pub fn fill_order(&self, broker: i32) -> FillOrder {
        self.fill_orders.lock().entry(broker).or_default().clone()
    }

    pub fn filler_scans(&self) -> &Semaphore {
        &self.filler_scans
    }

    /// Has one permit for each byte.
    pub fn tombstone_memory(&self) -> Arc<Semaphore> {
        self.tombstone_memory.clone()
    }

    /// Returns the slot for the producer id with which this mirror's partitions write their first markers. Producer
    /// state is kept for each partition, so they can share the id, and then their markers share a request entry.
    pub fn marker_producer(&self, mirror: ProducerIdentity) -> MarkerProducer {
        self.marker_producers.of(mirror)
    }

    /// Removes what the pipeline remembers of mirrors that the link no longer has.
    pub fn forget_deleted(&self, link: &Link) {
        self.marker_producers.forget_deleted(link);
        self.read_replicas.forget_deleted(link);
    }

    /// Returns a destination broker's part of the link's credit.
    pub fn broker_credit(&self, broker: i32) -> BrokerCredit {
        let is_only_broker = self.clusters.metadata().destination.brokers.len() <= 1;
        let mut credits = self.broker_credits.lock();
        credits
            .entry((broker, is_only_broker))
            .or_insert_with(|| self.credit.for_broker(is_only_broker))
            .clone()
    }

    /// Returns the fetcher for a `source` partition in its leader's fetch group, and starts one if none is running.
    ///
    /// # Errors
    /// Returns an error if the source broker cannot be reached.
    pub async fn fetcher(
        &self,
        group: FetchGroup,
        source: &TopicPartition,
        leader_epoch: i32,
    ) -> Result<Fetcher, Error> {
        let group = FetchGroup { route: self.read_replicas.route(source, leader_epoch), ..group };
        let slot = slot(&self.fetchers, group);
        let mut slot = slot.lock().await;
        if let Some(fetcher) = slot.as_ref().filter(|f| f.is_running()) {
            return Ok(fetcher.clone());
        }
        let dialled = self.clusters.source().dial_broker(group.read_broker()).await;
        let connection =
            dialled.inspect_err(|_| self.read_replicas.record_failure(group.route, source, leader_epoch))?;
        let fetcher = Fetcher::start(self, group, connection, slot.as_ref());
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
        let window = self.windows.lock().entry(broker).or_default().clone();
        let appender = Appender::start(
            self.clusters.destination().dial_broker(broker).await?,
            DestinationBroker::new(self.clusters.destination().clone(), broker),
            &self.clusters,
            self.broker_credit(broker),
            SendWindow::new(window, self.turns.clone()),
            Pacer::new(self.pace.clone(), broker),
        );
        *slot = Some(appender.clone());
        Ok(appender)
    }
}

fn slot<K: Ord, T>(slots: &Slots<K, T>, key: K) -> Arc<tokio::sync::Mutex<Option<T>>> {
    slots.lock().entry(key).or_default().clone()
}
