//! Keeps a control connection to one node, and starts a tunnel for each of its requests.

use std::sync::Arc;
use std::time::Duration;

use peers::tls::anonymous;
use runtime::backoff::ExponentialBackoff;
use runtime::stream::BoxedStream;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Agent, DISCOVERED_MAX, propagate_panic, split_address, tunnel};
use crate::wire::{self, Command, Greeting, Hello, Purpose, Report, bounded_ascii};

/// The limit for connecting to a node, through the proxy if there is one, and for both proofs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The silence after which a node counts as lost. It is longer than a node's limit for a relay, because it only
/// frees this side's connections.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A node that has started waits two seconds for its relay before it fails a dial.
const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };
/// A refusal may end soon, because a node can learn of a new relay a moment after the operator does.
const RETRY_REFUSED: ExponentialBackoff = ExponentialBackoff { max: Duration::from_secs(10), ..RETRY };

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error(transparent)]
    Network(#[from] std::io::Error),
    #[error("no response within {} s; the address must be a node's --relay-listen", CONNECT_TIMEOUT.as_secs())]
    Timeout,
    #[error("the node refused the relay: {0}")]
    Refused(String),
    #[error("the other side does not know the token, so it is not a node of the fleet or it intercepts TLS")]
    Unproven,
}

/// One control connection to a node.
#[derive(Clone)]
pub(super) struct Session {
    pub agent: Arc<Agent>,
    pub address: Arc<str>,
    id: u64,
}

pub(super) async fn keep_connected(agent: Arc<Agent>, address: Arc<str>) {
    let (mut failures, mut last_error) = (0_u32, String::new());
    loop {
        let session = Session { agent: agent.clone(), address: address.clone(), id: agent.network.random() };
        let purpose = Purpose::Control { process: agent.process.clone(), dialled: address.clone() };
        let backoff = match session.connect(purpose).await {
            Ok((stream, node)) => {
                tracing::info!(node, %address, "connected to a node");
                let reason = session.serve(stream).await;
                tracing::warn!(node, %address, reason, "lost the connection to a node");
                (failures, last_error) = (0, String::new());
                RETRY
            }
            Err(error) => {
                if error.to_string() != last_error {
                    last_error = error.to_string();
                    tracing::warn!(%address, %error, "cannot connect to a node; the relay keeps trying");
                }
                if matches!(error, ConnectError::Refused(_) | ConnectError::Unproven) {
                    RETRY_REFUSED
                } else {
                    RETRY
                }
            }
        };
        sleep(backoff.delay(failures)).await;
        failures = failures.saturating_add(1);
    }
}

impl Session {
    /// Opens an authenticated connection to the session's node, and returns it with the node's name.
    pub async fn connect(&self, purpose: Purpose) -> Result<(BoxedStream, String), ConnectError> {
        let Agent { settings, network, .. } = &*self.agent;
        let attempt = async {
            let stream = match &settings.proxy {
                Some(proxy) => proxy.connect(&**network, &self.address).await?,
                None => network.dial_node(self.address.clone()).await?,
            };
            let (mut stream, binding) =
                anonymous::connect(settings.channel, stream).await.map_err(|error| {
                    std::io::Error::other(format!(
                        "TLS failed ({error}); the address must be a node's --relay-listen"
                    ))
                })?;
            let (relay, proof) = (settings.token.name.clone(), settings.token.relay_proof(&binding));
            wire::send(&mut stream, &Hello { relay, proof, session: self.id, purpose }).await?;
            match wire::receive(&mut stream).await? {
                Greeting::Welcome { proof, node } if settings.token.accepts_node_proof(&binding, &proof) => {
                    Ok((stream, bounded_ascii(&node)))
                }
                Greeting::Welcome { .. } => Err(ConnectError::Unproven),
                Greeting::Refused { reason } => Err(ConnectError::Refused(bounded_ascii(&reason))),
            }
        };
        timeout(CONNECT_TIMEOUT, attempt).await.unwrap_or(Err(ConnectError::Timeout))
    }

    /// Serves the node until the control connection ends, and returns the reason. Its tunnels end with it.
    async fn serve(&self, stream: BoxedStream) -> String {
        let (read, write) = tokio::io::split(stream);
        let (reports, queue) = mpsc::channel(wire::QUEUE_MAX);
        tokio::select! {
            biased;
            reason = self.follow_commands(read, &reports) => reason,
            error = wire::send_queued(write, queue) => error.to_string(),
        }
    }

    async fn follow_commands(
        &self,
        mut stream: impl AsyncRead + Unpin,
        reports: &mpsc::Sender<Report>,
    ) -> String {
        let (mut tunnels, _announcement) = (JoinSet::new(), WithdrawOnDrop(self));
        loop {
            let command = match timeout(SILENCE_MAX, wire::receive(&mut stream)).await {
                Ok(Ok(command)) => command,
                Ok(Err(error)) => return error.to_string(),
                Err(_) => return format!("the node sent nothing for {} s", SILENCE_MAX.as_secs()),
            };
            while let Some(ended) = tunnels.try_join_next() {
                propagate_panic(ended);
            }
            match command {
                Command::Open { request, address } => {
                    let permit = self.agent.permits.clone().try_acquire_owned();
                    let (session, reports) = (self.clone(), reports.clone());
                    let Ok(permit) = permit else {
                        let limit = self.agent.settings.connections_max;
                        let reason =
                            format!("has reached its limit of {limit} connections; raise --max-connections");
                        tunnel::report_failure(&self.agent, &reports, request, &address, reason);
                        continue;
                    };
                    tunnels.spawn(async move {
                        tunnel::run(&session, request, &address, &reports).await;
                        drop(permit);
                    });
                }
                Command::Nodes { addresses } if self.agent.settings.discovers_nodes => {
                    self.announce(addresses)
                }
                Command::Nodes { .. } | Command::Heartbeat => {}
            }
        }
    }

    fn announce(&self, mut addresses: Vec<Arc<str>>) {
        addresses.retain(|address| split_address(address).is_some());
        addresses.truncate(DISCOVERED_MAX);
        self.agent.announcements.send_modify(|all| drop(all.insert(self.address.clone(), addresses)));
    }
}

/// Withdraws the addresses that a session's node has announced.
struct WithdrawOnDrop<'a>(&'a Session);

impl Drop for WithdrawOnDrop<'_> {
    fn drop(&mut self) {
        self.0.agent.announcements.send_if_modified(|all| all.remove(&self.0.address).is_some());
    }
}
