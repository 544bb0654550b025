//! The appender owns one connection to a destination broker and the append queues of the mirror partitions
//! that the broker leads.
//!
//! The appender decides when a Produce request is sent and what it contains. Each queue decides whether it
//! has a batch to send. The appender ends when its connection ends. Every queue then reports its end, and its
//! partition opens a new queue on another appender. The appender never retries and never decides where a
//! partition resumes.

mod commands;
mod fill;
mod marker_round;
mod pipelining;
mod pressure;
mod quota;
mod ready;
mod request;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka::api::produce::{self, PartitionResponse};
use kafka::{Connection, Error};
use runtime::clock::WallClock;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::clusters::link_clusters::LinkClusters;
use crate::lease::{LeaseGeneration, NodeLease};
use crate::pipeline::append_queue::AppendQueue;
use crate::pipeline::credit::BrokerCredit;
use crate::status::link_metrics::LinkMetrics;
use crate::status::metrics::AppendMetrics;
use crate::status::registry::PartitionStats;
use crate::throttle::backlog_pacer::{BacklogPacer, Traffic};
use crate::throttle::governor::Load;
use crate::throttle::pacer::Pacer;

pub use commands::{AppenderCommand, OpenQueue, QueueKey, QueueOwner};
pub use marker_round::DestinationBroker;
pub use window::{MeasuredWindow, SendWindow};

use fill::Fills;
use pipelining::PipeliningLimit;
use ready::ReadyQueues;

/// The maximum size of a request, unless a single batch is larger. At this size the per-request cost is
/// negligible, and one request does not delay another partition's batch for long.
const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The capacity of the command channel. The appender always drains it promptly.
const COMMANDS_MAX: usize = 256;

/// The timeout of a Produce request, which is how long the broker may wait for its followers.
pub const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to an appender task. The task ends when the last handle is dropped.
#[derive(Clone)]
pub struct Appender {
    commands: mpsc::Sender<AppenderCommand>,
}

impl Appender {
    /// Starts an appender. `connection` must be a dedicated connection to `broker`.
    pub fn start(
        connection: Connection,
        broker: DestinationBroker,
        clusters: &LinkClusters,
        credit: BrokerCredit,
        window: SendWindow,
        pace: Pacer,
    ) -> Self {
        let (commands, inbox) = mpsc::channel(COMMANDS_MAX);
        let task = AppenderTask {
            connection,
            broker,
            request_bytes_max: REQUEST_BYTES_MAX.min(clusters.limits().request_bytes_max / 2),
            metrics: clusters.metrics().clone(),
            clock: clusters.clock().clone(),
            lease: clusters.lease().clone(),
            window,
            pace,
            backlog_pacer: BacklogPacer::new(Traffic::Produce, Instant::now()),
            paced_until: None,
            pipelining: PipeliningLimit::new(Instant::now()),
            long_mute_until_ms: 0,
            queues: BTreeMap::new(),
            ready: ReadyQueues::default(),
            waiting: BTreeSet::new(),
            in_flight: VecDeque::new(),
            fills: Fills::default(),
        };
        tokio::spawn(task.run(inbox, credit));
        Self { commands }
    }

    pub fn is_running(&self) -> bool {
        !self.commands.is_closed()
    }

    /// Sends a command to the appender. Returns false if the appender has ended, in which case its queues
    /// have reported their end.
    pub async fn send(&self, command: AppenderCommand) -> bool {
        self.commands.send(command).await.is_ok()
    }
}

struct QueueEntry {
    queue: AppendQueue,
    stats: Arc<PartitionStats>,
    owner: QueueOwner,
    metrics: AppendMetrics,
    lease_generation: Option<LeaseGeneration>,
    leader_epoch: i32,
    /// True while the queue's key is in `ready`.
    is_ready: bool,
}

impl Drop for QueueEntry {
    /// Reports the queue's end even if the appender panics, because a panic leaves requests in doubt.
    fn drop(&mut self) {
        self.queue.on_connection_lost("the appender ended".into());
        if let Some(end) = self.queue.end() {
            self.owner.report(end.clone());
        }
    }
}

struct InFlightRequest {
    started_at: Instant,
    /// The send time on the uptime clock.
    sent_at: Duration,
    /// The total size of the request's batches.
    bytes: usize,
    load: Load,
    /// The bytes that were in flight when the request was sent.
    bytes_ahead: usize,
    reply: kafka::net::connection::PendingResponse,
    /// The queue and the run of each batch.
    parts: Vec<(QueueKey, u64)>,
}

struct AppenderTask {
    connection: Connection,
    broker: DestinationBroker,
    request_bytes_max: usize,
    metrics: LinkMetrics,
    clock: WallClock,
    lease: Arc<NodeLease>,
    pace: Pacer,
    backlog_pacer: BacklogPacer,
    /// The pacer allows no request before this time.
    paced_until: Option<Instant>,
    pipelining: PipeliningLimit,
    window: SendWindow,
    /// The end of the latest long mute, in milliseconds since the Unix epoch.
    long_mute_until_ms: i64,
    /// The entries are boxed, because the nodes of a map are often half empty.
    queues: BTreeMap<QueueKey, Box<QueueEntry>>,
    ready: ReadyQueues,
    /// The queues that have pending data and are waiting for earlier requests to expire.
    waiting: BTreeSet<QueueKey>,
    in_flight: VecDeque<InFlightRequest>,
    fills: Fills,
}

impl Drop for AppenderTask {
    /// After a panic, the partitions must still learn how long a mute keeps their batches in doubt.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.stop_queues("the appender ended");
        }
    }
}

impl AppenderTask {
    async fn run(mut self, mut inbox: mpsc::Receiver<AppenderCommand>, credit: BrokerCredit) {
        let mut reclaim = std::pin::pin!(credit.wait_for_reclaim());
        let mut commands = Vec::with_capacity(COMMANDS_MAX);
        let error = loop {
            if let Err(error) = self.send_ready_batches().await {
                break error;
            }
            if self.in_flight.is_empty() {
                self.window.end_turn();
            }
            self.start_marker_round();
            let wake = self.wake_at();
            tokio::select! {
                received = inbox.recv_many(&mut commands, COMMANDS_MAX) => {
                    if received == 0 {
                        break Error::Closed { address: self.connection.address().into(), reason: "no longer used".into() };
                    }
                    commands.drain(..).for_each(|command| self.handle_command(command));
                }
                response = next_response(&mut self.in_flight) => {
                    if let Err(error) = self.on_response(response) {
                        break error;
                    }
                }
                Some(filled) = self.fills.round.join_next(), if !self.fills.round.is_empty() => match filled {
                    Ok(filled) => self.on_round_result(filled),
                    Err(error) => {
                        let reason = format!("a gap fill task failed: {error}");
                        break Error::Closed { address: self.connection.address().into(), reason };
                    }
                },
                () = sleep_until(wake) => self.wake_waiting_queues(),
                () = self.window.next_turn() => {}
                () = &mut reclaim => {
                    reclaim.set(credit.wait_for_reclaim());
                    self.reclaim_memory();
                }
                error = self.connection.wait_closed(), if self.in_flight.is_empty() => break error,
            }
        };
        // Close the channel before reporting the ends, so that no further data is accepted.
        inbox.close();
        self.withdraw_fills(|_| true);
        self.stop_queues(&error.to_string());
    }

    fn stop_queues(&mut self, reason: &str) {
        let unread_until = self.connection.unread_until();
        for entry in self.queues.values_mut() {
            entry.stats.throttle.set_mute(self.broker.id, 0);
            entry.queue.lost_while_muted(reason.to_owned(), unread_until);
        }
    }

    fn handle_command(&mut self, command: AppenderCommand) {
        match command {
            AppenderCommand::Open(open) => {
                let OpenQueue { key, queue, stats, owner, metrics, lease_generation, leader_epoch } = *open;
                stats.throttle.set_mute(self.broker.id, self.long_mute_until_ms);
                let entry = QueueEntry {
                    queue,
                    stats,
                    owner,
                    metrics,
                    lease_generation,
                    leader_epoch,
                    is_ready: false,
                };
                self.queues.insert(key, Box::new(entry));
            }
            AppenderCommand::Close { key, run } => {
                if let Some(entry) = self.queues.get_mut(&key).filter(|e| e.owner.run == run) {
                    entry.queue.close();
                    self.withdraw_fills(|waiting| *waiting == key);
                    self.remove_if_ended(&key);
                }
            }
            AppenderCommand::Finish { key, run } => {
                if let Some(entry) = self.queues.get_mut(&key).filter(|e| e.owner.run == run) {
                    entry.queue.finish();
                    self.remove_if_ended(&key);
                }
            }
            AppenderCommand::Enqueue { key, run, pieces, credit } => {
                if let Some(entry) = self.queues.get_mut(&key).filter(|e| e.owner.run == run) {
                    entry.queue.push(pieces, &credit);
                    self.ready.add(&key, entry);
                }
            }
        }
    }

    fn on_response(&mut self, response: Result<bytes::Bytes, Error>) -> Result<(), Error> {
        let request = self.in_flight.pop_front().expect("every response belongs to a request in flight");
        if let Err(Error::NotSent { .. }) = response {
            for (key, run) in request.parts {
                if let Some(entry) = self.queues.get_mut(&key).filter(|e| e.owner.run == run) {
                    entry.queue.on_not_sent();
                }
                self.remove_if_ended(&key);
            }
            return Ok(());
        }
        let returned = response.inspect_err(|error| self.record_failure(request.bytes, error))?;
        let latency = request.started_at.elapsed();
        self.metrics.produce_seconds.record(latency);
        self.metrics.destination_response_bytes.increment(returned.len() as u64);
        let (responses, throttle) = produce::decode_response(&self.connection, returned)?;
        let mut by_partition: BTreeMap<(String, i32), PartitionResponse> =
            responses.into_iter().map(|a| ((a.topic.clone(), a.partition), a)).collect();
        let now = Instant::now();
        let now_ms = self.clock.now_ms();
        let lease_generation = self.lease.current_generation();
        self.pace.on_response(now, request.load, latency, throttle);
        self.record_throttle(now, request.bytes, throttle);
        self.record_rate(request.bytes_ahead + request.bytes, latency);
        let mut slowest_ms = None;
        for (key, run) in request.parts {
            let returned = by_partition.remove(&(key.topic.to_string(), key.partition));
            let returned = returned.ok_or_else(|| Error::Protocol {
                address: self.connection.address().into(),
                reason: format!("the Produce response has no entry for {}[{}]", key.topic, key.partition),
            })?;
            let Some(entry) = self.queues.get_mut(&key).filter(|e| e.owner.run == run) else { continue };
            if entry.queue.is_already_appended(&returned) {
                entry.queue.on_concurrent_write(
                    now,
                    lease_generation.is_some() && entry.lease_generation == lease_generation,
                );
            }
            entry.queue.check_timestamp(&returned);
            if let Some(appended) = entry.queue.on_response(returned.base_offset, request.sent_at) {
                entry.stats.appended_to(appended.end_offset, now_ms);
                entry.stats.guarded.store(entry.queue.is_guarded(now_ms), Ordering::Relaxed);
                entry.stats.appended_bytes.fetch_add(appended.bytes as u64, Ordering::Relaxed);
                entry.metrics.record_append(&appended, &entry.stats);
                // Records may have no timestamp (-1). Their age is then unknown.
                let waited_ms = (appended.newest_ms >= 0).then(|| now_ms - appended.newest_ms);
                slowest_ms = slowest_ms.max(waited_ms);
                self.ready.add(&key, entry);
            }
            self.remove_if_ended(&key);
        }
        if let Some(slowest_ms) = slowest_ms {
            // The producer's clock may be ahead of this node's clock.
            self.metrics.end_to_end_seconds.record(slowest_ms.max(0) as f64 / 1_000.0);
        }
        Ok(())
    }

    /// If the queue has ended, reports the end to its partition and removes the queue.
    fn remove_if_ended(&mut self, key: &QueueKey) {
        if let Some(entry) = self.queues.get_mut(key)
            && let Some(end) = entry.queue.end()
        {
            entry.owner.report(end.clone());
            // A request takes one batch per partition, so a queue that is reopened under this key must not
            // appear in `ready` twice.
            if entry.is_ready {
                self.ready.remove(key);
            }
            self.waiting.remove(key);
            self.queues.remove(key);
        }
    }

    /// Returns the earliest time at which a queue's ambiguity wait ends or a request becomes due. A time
    /// in the past fires immediately.
    fn wake_at(&self) -> Option<Instant> {
        let waiting = self.waiting.iter().filter_map(|key| self.queues.get(key));
        let expiries = waiting.filter(|e| !e.is_ready).filter_map(|e| e.queue.in_flight_expires_at());
        expiries.chain(self.paced_until).chain(self.round_deferred_until()).min()
    }

    fn wake_waiting_queues(&mut self) {
        for key in std::mem::take(&mut self.waiting) {
            if let Some(entry) = self.queues.get_mut(&key) {
                self.ready.add(&key, entry);
            }
        }
    }
}

async fn next_response(in_flight: &mut VecDeque<InFlightRequest>) -> Result<bytes::Bytes, Error> {
    match in_flight.front_mut() {
        Some(request) => request.reply.wait().await,
        None => std::future::pending().await,
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
