//! Writes requests to a connection's byte stream and reads responses from it.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::transfer::Measured;
use super::{Gate, OutgoingRequest, RequestKind, SentRequest, Shared, WriteTiming, WriterCommand};
use crate::error::Error;
use crate::net::frame_pool::{FramePool, read_unpooled};
use crate::net::tls;

/// The size of the read buffer. A small response needs one system call, and a large response bypasses the
/// buffer.
const READ_BUFFER_BYTES: usize = 16 * 1024;

/// The limit for the slices in one vectored write. `IOV_MAX` is 1024 on Linux.
const SLICES_MAX: usize = 256;

/// The write half of a connection. It never interleaves requests, and writes them in the order in which their
/// responses are expected.
pub(super) struct Writer {
    stream: WriteHalf<BoxedStream>,
    client_id: Arc<str>,
    correlation_id: i32,
    /// The unwritten bytes of all requests, in order.
    segments: VecDeque<Bytes>,
    /// The requests that are not yet completely written and flushed.
    requests: VecDeque<UnflushedRequest>,
    /// True if the stream may still buffer bytes that were written to it.
    unflushed: bool,
}

/// A request that is not yet completely written and flushed.
struct UnflushedRequest {
    correlation_id: i32,
    gate: Option<Gate>,
    /// The number of the request's segments that are not yet completely written.
    segments: usize,
    is_started: bool,
}

impl UnflushedRequest {
    fn is_gate_open(&self) -> bool {
        self.gate.as_ref().is_none_or(|is_open| is_open())
    }
}

impl Writer {
    pub(super) fn new(stream: WriteHalf<BoxedStream>, client_id: Arc<str>) -> Self {
        let (segments, requests) = (VecDeque::new(), VecDeque::new());
        Self { stream, client_id, correlation_id: 0, segments, requests, unflushed: false }
    }

    /// Returns true if all requests are written and flushed.
    pub(super) fn is_idle(&self) -> bool {
        self.segments.is_empty() && !self.unflushed
    }

    /// Starts a request and writes as much as the stream accepts without blocking. Returns true if the whole
    /// request was written. On a closed connection the request fails and is not written.
    pub(super) fn begin(&mut self, shared: &Shared, request: OutgoingRequest) -> std::io::Result<bool> {
        self.enqueue(shared, request);
        match self.poll_write_out(shared, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(written) => written.map(|()| true),
            Poll::Pending => Ok(false),
        }
    }

    fn enqueue(&mut self, shared: &Shared, request: OutgoingRequest) {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let head = request_head(&request, self.correlation_id, &self.client_id);
        let OutgoingRequest { key, flexible, body, frame_bytes_max, reply, permit, gate, .. } = request;
        {
            let mut state = shared.state.lock();
            if let Some(cause) = &state.closed {
                let _ = reply.send(Err(cause.clone()));
                return;
            }
            let correlation_id = self.correlation_id;
            let (sent_at, kind) = (Instant::now(), RequestKind::of(key));
            state.in_flight.push_back(SentRequest {
                correlation_id,
                key,
                kind,
                flexible,
                sent_at,
                frame_bytes_max,
                reply,
                _permit: permit,
            });
        }
        let before = self.segments.len();
        self.segments.extend(std::iter::once(head).chain(body).filter(|segment| !segment.is_empty()));
        let segments = self.segments.len() - before;
        self.requests.push_back(UnflushedRequest {
            correlation_id: self.correlation_id,
            gate,
            segments,
            is_started: false,
        });
    }

    /// Removes the requests whose gate is closed and of which nothing has been written.
    ///
    /// # Errors
    /// Returns an error if such a request is partly written, because its remaining bytes must not be sent.
    fn drop_gated_requests(&mut self, shared: &Shared) -> std::io::Result<()> {
        let (mut first, mut index) = (0, 0);
        while let Some(request) = self.requests.get(index) {
            if request.is_gate_open() {
                first += request.segments;
                index += 1;
                continue;
            }
            if request.is_started {
                return Err(std::io::Error::other(
                    "a partly written request is no longer allowed to be sent",
                ));
            }
            self.segments.drain(first..first + request.segments);
            shared.fail_unsent(request.correlation_id);
            self.requests.remove(index);
        }
        Ok(())
    }

    fn poll_write_out(&mut self, shared: &Shared, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        loop {
            self.drop_gated_requests(shared)?;
            if self.segments.is_empty() {
                break;
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            for (slice, segment) in slices.iter_mut().zip(&self.segments) {
                *slice = IoSlice::new(segment);
            }
            let count = self.segments.len().min(SLICES_MAX);
            let stream = Pin::new(&mut self.stream);
            let written = std::task::ready!(stream.poll_write_vectored(cx, &slices[..count]))?;
            if written == 0 {
                return Poll::Ready(Err(std::io::ErrorKind::WriteZero.into()));
            }
            self.unflushed = true;
            self.advance(written);
        }
        std::task::ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.unflushed = false;
        self.requests.clear();
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut bytes: usize) {
        let mut requests = self.requests.iter_mut().filter(|request| request.segments > 0);
        let mut request = requests.next();
        while let Some(front) = self.segments.front_mut().filter(|_| bytes > 0) {
            let step = bytes.min(front.len());
            front.advance(step);
            bytes -= step;
            let is_written = front.is_empty();
            if let Some(unflushed) = &mut request {
                unflushed.is_started = true;
                unflushed.segments -= usize::from(is_written);
                if unflushed.segments == 0 {
                    request = requests.next();
                }
            }
            if is_written {
                self.segments.pop_front();
            }
        }
    }
}

/// Runs the writer task, which writes everything that callers could not write directly.
pub(super) async fn run_writer(
    shared: Arc<Shared>,
    writer: Arc<tokio::sync::Mutex<Writer>>,
    mut commands: mpsc::Receiver<WriterCommand>,
) {
    while let Some(command) = commands.recv().await {
        let mut writer = writer.lock().await;
        // A partly written request must be finished first, even if a caller started it.
        let mut result = std::future::poll_fn(|cx| writer.poll_write_out(&shared, cx)).await;
        if let WriterCommand::Write(request) = command {
            if result.is_ok() && !wait_until_writable(&shared, &request).await {
                shared.reject(request);
            } else if !request.reply.is_closed() {
                // A cancelled request is not sent, because its caller no longer tracks the outcome.
                writer.enqueue(&shared, request);
            }
            shared.queued.fetch_sub(1, Ordering::AcqRel);
            shared.progressed.notify_one();
            if result.is_ok() {
                result = std::future::poll_fn(|cx| writer.poll_write_out(&shared, cx)).await;
            }
        }
        if let Err(error) = result {
            return shared.close(shared.stream_error(error));
        }
    }
}

/// Waits until the quota rules and the SASL session allow the request to be written. Returns false if they never
/// will, or if the caller has cancelled the request.
async fn wait_until_writable(shared: &Shared, request: &OutgoingRequest) -> bool {
    while !request.reply.is_closed() {
        match shared.write_timing(request) {
            WriteTiming::Now => return true,
            WriteTiming::Never => return false,
            WriteTiming::At(until) => tokio::time::sleep_until(until).await,
            WriteTiming::AfterResponse => shared.responded.notified().await,
        }
    }
    false
}

/// Returns the length prefix and the request header, which is v2 for a flexible request and v1 otherwise.
fn request_head(request: &OutgoingRequest, correlation_id: i32, client_id: &str) -> Bytes {
    let client_id = &client_id.as_bytes()[..client_id.len().min(i16::MAX as usize)];
    let header_bytes = 10 + client_id.len() + usize::from(request.flexible);
    let body_bytes: usize = request.body.iter().map(Bytes::len).sum();
    let mut head = BytesMut::with_capacity(4 + header_bytes);
    // Callers limit the request size. A length that overflows would exceed the limit of every broker anyway.
    head.put_i32(i32::try_from(header_bytes + body_bytes).unwrap_or(i32::MAX));
    head.put_i16(request.key);
    head.put_i16(request.version);
    head.put_i32(correlation_id);
    head.put_i16(client_id.len() as i16);
    head.put_slice(client_id);
    if request.flexible {
        head.put_u8(0);
    }
    head.freeze()
}

pub(super) async fn run_reader(shared: Arc<Shared>, stream: ReadHalf<BoxedStream>, frames: FramePool) {
    let mut stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
    loop {
        if let Err(error) = read_response(&shared, &mut stream, &frames).await {
            return shared.close(error);
        }
    }
}

async fn read_response<S: AsyncRead + Unpin>(
    shared: &Shared,
    stream: &mut S,
    frames: &FramePool,
) -> Result<(), Error> {
    let protocol_error = |reason: String| Error::Protocol { address: shared.address.to_string(), reason };
    let length = stream.read_i32().await.map_err(|e| shared.stream_error(e))?;
    if let Some(reason) = tls::detect_other_protocol(length.to_be_bytes()) {
        return Err(protocol_error(reason.into()));
    }
    shared.check_list_length(length)?;
    let request = shared.state.lock().in_flight.front().map(|w| (w.frame_bytes_max, w.kind));
    let (limit, kind) =
        request.ok_or_else(|| protocol_error(format!("an unsolicited frame of {length} bytes")))?;
    let length = usize::try_from(length).ok().filter(|l| (4..=limit).contains(l)).ok_or_else(|| {
        protocol_error(format!("a frame of {length} bytes where 4 to {limit} were expected"))
    })?;
    let mut stream = Measured::begin(stream, &shared.received, length);
    // Other large responses come in rare bursts, after which their buffers would stay idle in the pool.
    let frame = if kind.is_fetch {
        frames.read(&mut stream, length).await
    } else {
        read_unpooled(&mut stream, length).await
    };
    let mut frame = frame.map_err(|e| shared.stream_error(e))?;
    let correlation_id = frame.get_i32();
    let waiting = {
        let mut state = shared.state.lock();
        state.responses_received += 1;
        let waiting = state.in_flight.pop_front();
        let expected = waiting.as_ref().filter(|w| w.correlation_id == correlation_id);
        if let Some(throttle) = expected.and_then(|w| w.kind.throttle_time(&frame, w.flexible)) {
            state.mute.record(Instant::now(), throttle);
        }
        waiting
    };
    shared.responded.notify_one();
    shared.progressed.notify_one();
    let waiting = waiting.ok_or_else(|| shared.close_reason())?;
    if waiting.correlation_id != correlation_id {
        let error =
            protocol_error(format!("correlation id {correlation_id}, expected {}", waiting.correlation_id));
        let _ = waiting.reply.send(Err(error.clone()));
        return Err(error);
    }
    let us = u64::try_from(waiting.sent_at.elapsed().as_micros()).unwrap_or(u64::MAX);
    shared.round_trip_us.fetch_min(us, Ordering::Relaxed);
    let _ = waiting.reply.send(Ok(frame));
    Ok(())
}
