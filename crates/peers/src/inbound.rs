//! Serves the calls on a connection that another member opened, with bounded concurrency.
//!
//! A call above the limit is rejected as busy instead of being queued. The connection is closed if the caller
//! does not read its responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;
use parking_lot::{Mutex, MutexGuard};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use crate::call::{CALL_TIMEOUT_MAX, Serve, Service};
use crate::connection::{NotServedReason, describe_frame_error};
use crate::frame::{self, CALL_BYTES_MAX, Frame, FrameError, FrameKind};
use crate::metrics::{self, Direction};
use crate::shared::TransportState;
use crate::tls::{TlsConfigs, handshake};
use crate::traffic_class::TrafficClass;

/// The maximum number of inbound connections: four traffic classes for each of 250 members.
const INBOUND_CONNECTIONS_MAX: usize = 1_000;

/// How long a caller may send nothing before it is considered gone. Callers close their unused connections
/// after one minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// How long a call may run beyond the caller's timeout. The caller's timer started before the call arrived,
/// and nearly finished work is worth completing.
const SERVE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The queue capacity for responses that need no permit, such as pongs and busy rejections.
const IMMEDIATE_RESPONSES_MAX: usize = 64;

const READ_BUFFER_BYTES: usize = 16 * 1024;

/// The open inbound connections, by caller and traffic class. A new connection replaces the previous one,
/// which the caller has lost.
#[derive(Default)]
pub(crate) struct InboundConnections(Mutex<BTreeMap<(NodeId, TrafficClass), Arc<Notify>>>);

impl InboundConnections {
    fn open(&self) -> MutexGuard<'_, BTreeMap<(NodeId, TrafficClass), Arc<Notify>>> {
        self.0.lock()
    }

    /// Registers a connection and returns the signal that it was replaced. Returns `None` if there are too
    /// many connections.
    fn register(&self, node: NodeId, class: TrafficClass) -> Option<Arc<Notify>> {
        let mut open = self.open();
        if open.len() >= INBOUND_CONNECTIONS_MAX && !open.contains_key(&(node, class)) {
            return None;
        }
        let replaced = Arc::new(Notify::new());
        if let Some(previous) = open.insert((node, class), replaced.clone()) {
            previous.notify_one();
        }
        Some(replaced)
    }

    fn unregister(&self, node: NodeId, class: TrafficClass, entry: &Arc<Notify>) {
        let mut open = self.open();
        if open.get(&(node, class)).is_some_and(|current| Arc::ptr_eq(current, entry)) {
            open.remove(&(node, class));
        }
    }

    pub fn is_full(&self) -> bool {
        self.open().len() >= INBOUND_CONNECTIONS_MAX
    }
}

/// A connection from a member that has completed the handshake.
pub(crate) struct InboundConnection {
    pub node: NodeId,
    pub class: TrafficClass,
    pub stream: BoxedStream,
    pub configs: Option<Arc<TlsConfigs>>,
    /// See [`handshake::SecuredStream::expires`].
    pub expires: Option<Instant>,
}

/// A response, its service, and the call's permit, which is released once the response is written.
type Outgoing = (Frame, Option<Service>, Option<OwnedSemaphorePermit>);

/// Serves the member's calls until the connection ends.
pub(crate) async fn serve_connection(
    shared: Arc<TransportState>,
    serve: Arc<dyn Serve>,
    connection: InboundConnection,
) {
    let InboundConnection { node, class, stream, configs, expires } = connection;
    let Some(replaced) = shared.inbound.register(node, class) else { return };
    let _open = metrics::OpenConnectionGuard::new(Direction::In);
    let (reader, writer) = tokio::io::split(stream);
    let (responses, queue) = mpsc::channel(class.served_max() + IMMEDIATE_RESPONSES_MAX);
    let permits = Arc::new(Semaphore::new(class.served_max()));
    let request_reader = RequestReader { shared: shared.clone(), node, class, serve, permits, responses };
    let why = tokio::select! {
        biased;
        () = shared.stopped() => "this node is stopping".into(),
        () = replaced.notified() => "the peer opened a newer connection".into(),
        () = removed(&shared, node) => "the peer was removed from the fleet".into(),
        () = shared.trust_revoked(configs) => "a certificate authority is no longer trusted".into(),
        () = handshake::expired(expires) => "a certificate has expired".into(),
        error = request_reader.read(reader) => describe_frame_error(&error),
        error = write(writer, queue) => describe_frame_error(&error),
    };
    shared.inbound.unregister(node, class, &replaced);
    tracing::debug!("connection from node {node} ended: {why}");
}

/// Completes when the catalog lists the node as removed.
async fn removed(shared: &TransportState, node: NodeId) {
    let mut book = shared.book.clone();
    if book.wait_for(|book| book.removed.contains(&node)).await.is_err() {
        std::future::pending().await
    }
}

struct RequestReader {
    shared: Arc<TransportState>,
    node: NodeId,
    class: TrafficClass,
    serve: Arc<dyn Serve>,
    permits: Arc<Semaphore>,
    responses: mpsc::Sender<Outgoing>,
}

impl RequestReader {
    async fn read(&self, reader: impl AsyncRead + Unpin) -> FrameError {
        let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
        loop {
            let next = frame::read(&mut reader, self.class.request_bytes_max());
            let handled = match tokio::time::timeout(IDLE_TIMEOUT, next).await {
                Ok(Ok(frame)) => self.handle_frame(frame),
                Ok(Err(error)) => Err(error),
                Err(_) => return FrameError::Stalled,
            };
            match handled {
                Ok(()) => self.shared.last_seen.mark(self.node),
                Err(error) => return error,
            }
        }
    }

    /// Handles one frame without waiting, because the next frame may be a ping.
    fn handle_frame(&self, frame: Frame) -> Result<(), FrameError> {
        match frame.kind {
            FrameKind::Ping => self.respond_now(Frame::for_call(FrameKind::Pong, frame.call, Bytes::new())),
            FrameKind::Request => self.handle_request(frame),
            other => Err(FrameError::Kind(other as u8)),
        }
    }

    fn handle_request(&self, frame: Frame) -> Result<(), FrameError> {
        let Some(service) = Service::from_byte(frame.detail) else {
            let message = "the service is unknown to that node, which may run an older version";
            return self.respond_now(not_served_frame(
                frame.call,
                NotServedReason::NoSuchService,
                message.into(),
            ));
        };
        metrics::bytes(service, Direction::In, frame.bytes());
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return self.respond_now(not_served_frame(frame.call, NotServedReason::Busy, String::new()));
        };
        let (shared, serve, responses) = (self.shared.clone(), self.serve.clone(), self.responses.clone());
        let node = self.node;
        tokio::spawn(async move {
            let response = tokio::select! {
                biased;
                () = shared.stopped() => return,
                reply = serve_call(&*serve, node, service, frame) => reply,
            };
            // The connection may have closed.
            let _ = responses.send((response, Some(service), Some(permit))).await;
        });
        Ok(())
    }

    fn respond_now(&self, frame: Frame) -> Result<(), FrameError> {
        self.responses.try_send((frame, None, None)).map_err(|_| FrameError::Unread)
    }
}

pub(crate) async fn serve_call(serve: &dyn Serve, from: NodeId, service: Service, frame: Frame) -> Frame {
    let within = Duration::from_millis(frame.within_ms.into()).min(CALL_TIMEOUT_MAX) + SERVE_GRACE_PERIOD;
    match tokio::time::timeout(within, serve.serve(from, service, frame.body)).await {
        Ok(response) if response.len() <= CALL_BYTES_MAX => {
            Frame::for_call(FrameKind::Response, frame.call, response)
        }
        Ok(reply) => {
            let message = format!(
                "the response has {} bytes, which exceeds the limit of {CALL_BYTES_MAX}",
                reply.len()
            );
            not_served_frame(frame.call, NotServedReason::TooLarge, message)
        }
        Err(_) => not_served_frame(
            frame.call,
            NotServedReason::TimedOut,
            format!("the call did not finish within {within:?}"),
        ),
    }
}

fn not_served_frame(call: u64, reason: NotServedReason, message: String) -> Frame {
    Frame::for_call(FrameKind::NotServed, call, message.into()).with_detail(reason as u8)
}

async fn write(mut writer: impl AsyncWrite + Unpin, mut queue: mpsc::Receiver<Outgoing>) -> FrameError {
    loop {
        let (frame, service, _permit) = match queue.try_recv() {
            Ok(next) => next,
            Err(_) => {
                if let Err(error) = frame::flush(&mut writer).await {
                    return error;
                }
                let Some(next) = queue.recv().await else { return FrameError::Closed };
                next
            }
        };
        if let Err(error) = frame::write(&mut writer, &frame).await {
            return error;
        }
        if let Some(service) = service {
            metrics::bytes(service, Direction::Out, frame.bytes());
        }
    }
}
