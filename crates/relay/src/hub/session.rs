//! The control connection of one relay process, as the node sees it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::stream::RelayedStream;
use super::{Counters, State};
use crate::wire::{self, Command, HEARTBEAT_INTERVAL, Process, Report, bounded_ascii};

/// A process that sends nothing during this many heartbeat intervals is lost. Intervals are counted, so that a
/// pause of the node itself does not count against the relay.
const SILENT_INTERVALS_MAX: u64 = 5;
/// A process that has been silent for this long is only used if there is no other.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);

type Opened = Result<BoxedStream, String>;

pub(super) struct Session {
    pub relay: Arc<str>,
    pub process: Process,
    /// The IP address of the process or of its proxy.
    pub from: String,
    /// The address of this node that the process dialled.
    pub dialled: Arc<str>,
    pub counters: Arc<Counters>,
    /// The connections that are open or requested.
    pub connections: AtomicU64,
    pub closed: CancellationToken,
    close_reason: OnceLock<String>,
    commands: mpsc::Sender<Command>,
    requests: Mutex<Requests>,
    /// The time of the last byte on any connection. On a slow network, records can delay the heartbeats.
    last_received: Mutex<Instant>,
}

#[derive(Default)]
struct Requests {
    last_id: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Opened>>,
}

impl Session {
    pub fn new(
        relay: Arc<str>,
        process: &Process,
        (from, dialled): (String, Arc<str>),
        counters: Arc<Counters>,
    ) -> (Arc<Self>, mpsc::Receiver<Command>) {
        let (commands, queue) = mpsc::channel(wire::QUEUE_MAX);
        let session = Self {
            relay,
            process: Process {
                id: process.id,
                host: bounded_ascii(&process.host),
                version: bounded_ascii(&process.version),
            },
            from,
            dialled,
            counters,
            connections: AtomicU64::new(0),
            closed: CancellationToken::new(),
            close_reason: OnceLock::new(),
            commands,
            requests: Mutex::default(),
            last_received: Mutex::new(Instant::now()),
        };
        (Arc::new(session), queue)
    }

    /// Ends the session and all of its connections. `reason` completes the phrase "the relay".
    pub fn close(&self, reason: String) {
        let _ = self.close_reason.set(reason);
        self.closed.cancel();
    }

    pub fn close_reason(&self) -> String {
        self.describe(self.close_reason.get().map_or("is closed", String::as_str))
    }

    /// Returns a sentence about this process that ends with `predicate`.
    pub fn describe(&self, predicate: &str) -> String {
        format!("relay '{}' on {} {predicate}", self.relay, self.process.host)
    }

    pub fn note_received(&self) {
        *self.last_received.lock() = Instant::now();
    }

    pub fn is_suspect(&self) -> bool {
        self.last_received.lock().elapsed() >= SUSPECT_AFTER
    }

    pub async fn until_suspect(&self) {
        while !self.is_suspect() {
            let due = *self.last_received.lock() + SUSPECT_AFTER;
            sleep_until(due).await;
        }
    }

    /// Asks the process for a connection to a broker. The caller limits the time.
    pub async fn open(self: &Arc<Self>, address: Arc<str>) -> Result<RelayedStream, String> {
        let (slot, (reply, opened)) = (ConnectionSlot::new(self.clone()), oneshot::channel());
        let request = {
            let mut requests = self.requests.lock();
            requests.waiting.retain(|_, reply| !reply.is_closed());
            requests.last_id += 1;
            let id = requests.last_id;
            requests.waiting.insert(id, reply);
            id
        };
        let exchange = async {
            self.commands.send(Command::Open { request, address }).await.ok()?;
            opened.await.ok()
        };
        match self.closed.run_until_cancelled(exchange).await.flatten() {
            Some(opened) => opened.map(|stream| RelayedStream::new(stream, slot)),
            None => Err(self.close_reason()),
        }
    }

    /// Returns the channel to the caller that waits for this request.
    pub fn take_request(&self, request: u64) -> Option<oneshot::Sender<Opened>> {
        self.requests.lock().waiting.remove(&request)
    }

    /// Runs the control connection until the session is closed.
    pub async fn serve(
        &self,
        stream: BoxedStream,
        queue: mpsc::Receiver<Command>,
        state: watch::Receiver<State>,
    ) {
        let (read, write) = tokio::io::split(stream);
        let reason = tokio::select! {
            biased;
            () = self.closed.cancelled() => return,
            error = self.follow_reports(read) => format!("has disconnected: {error}"),
            error = wire::send_queued(write, queue) => format!("has disconnected: {error}"),
            () = self.wait_for_silence() => {
                format!("has sent nothing for {} s", SILENT_INTERVALS_MAX * HEARTBEAT_INTERVAL.as_secs())
            }
            () = self.announce_nodes(state) => "is closed".to_owned(),
        };
        self.close(reason);
    }

    async fn follow_reports(&self, mut stream: impl AsyncRead + Unpin) -> std::io::Error {
        loop {
            match wire::receive(&mut stream).await {
                Ok(Report::Heartbeat) => {}
                Ok(Report::Failed { request, reason }) => {
                    if let Some(reply) = self.take_request(request) {
                        let _ = reply.send(Err(self.describe(&bounded_ascii(&reason))));
                    }
                }
                Err(error) => return error,
            }
            self.note_received();
        }
    }

    async fn wait_for_silence(&self) {
        let mut silent_intervals = 0;
        while silent_intervals < SILENT_INTERVALS_MAX {
            let before = *self.last_received.lock();
            sleep(HEARTBEAT_INTERVAL).await;
            silent_intervals = if *self.last_received.lock() == before { silent_intervals + 1 } else { 0 };
        }
    }

    async fn announce_nodes(&self, mut state: watch::Receiver<State>) {
        let mut announced = Vec::new();
        loop {
            let addresses: Vec<Arc<str>> =
                state.borrow_and_update().directory.relays.node_addresses.values().cloned().collect();
            if addresses != announced {
                announced.clone_from(&addresses);
                let _ = self.commands.send(Command::Nodes { addresses }).await;
            }
            if state.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Counts as one of a session's connections until it is dropped.
pub(super) struct ConnectionSlot(pub Arc<Session>);

impl ConnectionSlot {
    fn new(session: Arc<Session>) -> Self {
        session.connections.fetch_add(1, Ordering::Relaxed);
        Self(session)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
