//! Carries one Kafka connection between a broker and a node.

use std::io;
use std::time::Duration;

use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::Agent;
use super::session::Session;
use crate::wire::{Purpose, Report, bounded_ascii};

/// The limit for resolving a broker's name and connecting to it. The node gives up after 4.5 s, and should
/// receive the reason before that.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The buffers of one tunnel. Requests are small, and responses carry the records.
const REQUEST_BUFFER_BYTES: usize = 4 * 1024;
const RESPONSE_BUFFER_BYTES: usize = 64 * 1024;

/// The time that a node gets to read a broker's last response. Closing the socket discards unsent bytes.
const LINGER: Duration = Duration::from_secs(5);

pub(super) async fn run(session: &Session, request: u64, address: &str, reports: &mpsc::Sender<Report>) {
    match open(session, request, address).await {
        Ok((broker, node)) => copy_both_ways(broker, node).await,
        Err(reason) => report_failure(&session.agent, reports, request, address, reason),
    }
}

/// Logs a failed request and reports it to the node. `reason` completes the phrase "the relay".
pub(super) fn report_failure(
    agent: &Agent,
    reports: &mpsc::Sender<Report>,
    request: u64,
    address: &str,
    reason: String,
) {
    if agent.warnings.allows() {
        tracing::warn!(
            broker = bounded_ascii(address),
            reason,
            "the relay did not open a requested connection"
        );
    }
    // If the queue is full, the node is not reading, and its request times out.
    let _ = reports.try_send(Report::Failed { request, reason });
}

async fn open(session: &Session, request: u64, address: &str) -> Result<(BoxedStream, BoxedStream), String> {
    let agent = &session.agent;
    let connect = async {
        let allowed = agent.settings.allow.resolve(&*agent.network, address).await?;
        agent
            .network
            .dial_broker(allowed)
            .await
            .map_err(|error| format!("cannot connect to the broker: {error}"))
    };
    let broker = timeout(BROKER_TIMEOUT, connect)
        .await
        .map_err(|_| format!("cannot connect to the broker within {} s", BROKER_TIMEOUT.as_secs()))??;
    let node = session.connect(Purpose::Data { request }).await;
    let (node, _) =
        node.map_err(|error| format!("cannot open another connection to {}: {error}", session.address))?;
    Ok((broker, node))
}

async fn copy_both_ways(broker: BoxedStream, node: BoxedStream) {
    let (mut from_broker, mut to_broker) = tokio::io::split(broker);
    let (mut from_node, mut to_node) = tokio::io::split(node);
    let requests = async {
        // The broker may have sent a last response before it closed, so a failed write does not end the tunnel.
        if copy(&mut from_node, &mut to_broker, REQUEST_BUFFER_BYTES).await.is_err() {
            sleep(LINGER).await;
        }
    };
    let responses = async {
        if copy(&mut from_broker, &mut to_node, RESPONSE_BUFFER_BYTES).await.is_ok()
            && to_node.shutdown().await.is_ok()
        {
            sleep(LINGER).await;
        }
    };
    tokio::select! {
        biased;
        () = requests => {}
        () = responses => {}
    }
}

/// Copies until `from` ends or fails. It reads only after the previous bytes are written, which bounds the memory.
///
/// # Errors
/// Returns the error of a failed write.
async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    buffer_bytes: usize,
) -> io::Result<()> {
    let mut buffer = vec![0; buffer_bytes];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        to.write_all(&buffer[..count]).await?;
        to.flush().await?;
    }
    Ok(())
}
