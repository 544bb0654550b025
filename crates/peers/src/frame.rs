//! Reads and writes the frames that two nodes exchange over a byte stream.
//!
//! ```text
//! length u32 │ kind u8 │ detail u8 │ call u64 │ within_ms u32 │ body
//! ```
//!
//! Integers are big endian, and `length` counts the bytes that follow it. The reader grows its buffer as
//! bytes arrive instead of trusting `length`, and times out if the peer stalls within a frame.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The maximum size of a request or response. It fits a snapshot chunk, or a command that assigns tens of
/// thousands of partitions.
pub const CALL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The maximum size of a frame before the nodes have identified each other. It fits a join response, which
/// contains a few certificates and the fleet's addresses.
pub(crate) const HANDSHAKE_FRAME_BYTES_MAX: usize = 64 * 1024;

/// How long a read or write within a frame may make no progress before the peer or the network is considered
/// hung.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of one write. The slowest usable network can send this much within [`STALL_TIMEOUT`].
const WRITE_BYTES: usize = 64 * 1024;

/// The initial size of a body buffer. The buffer then at most doubles as bytes arrive, so a large declared
/// length allocates little.
const GROW_BYTES: usize = 64 * 1024;

const HEADER_BYTES: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    Hello = 1,
    Welcome = 2,
    Refused = 3,
    Request = 4,
    Response = 5,
    NotServed = 6,
    Ping = 7,
    Pong = 8,
    JoinHello = 9,
    JoinProof = 10,
    JoinRequest = 11,
    Admitted = 12,
}

impl FrameKind {
    fn from_byte(byte: u8) -> Option<Self> {
        use FrameKind::*;
        let kinds = [
            Hello,
            Welcome,
            Refused,
            Request,
            Response,
            NotServed,
            Ping,
            Pong,
            JoinHello,
            JoinProof,
            JoinRequest,
            Admitted,
        ];
        kinds.into_iter().find(|kind| *kind as u8 == byte)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub kind: FrameKind,
    /// A service or a reason code, depending on the kind.
    pub detail: u8,
    /// The id of the call that the frame belongs to.
    pub call: u64,
    /// The caller's remaining timeout.
    pub within_ms: u32,
    pub body: Bytes,
}

impl Frame {
    pub fn new(kind: FrameKind, body: impl Into<Bytes>) -> Self {
        Self { kind, detail: 0, call: 0, within_ms: 0, body: body.into() }
    }

    pub fn for_call(kind: FrameKind, call: u64, body: Bytes) -> Self {
        Self { call, ..Self::new(kind, body) }
    }

    pub fn with_detail(self, detail: u8) -> Self {
        Self { detail, ..self }
    }

    /// Returns the size of the frame on the wire.
    pub fn bytes(&self) -> usize {
        4 + HEADER_BYTES + self.body.len()
    }

    fn header(&self) -> BytesMut {
        let mut header = BytesMut::with_capacity(4 + HEADER_BYTES);
        // Callers limit the body to `CALL_BYTES_MAX`.
        header.put_u32(u32::try_from(HEADER_BYTES + self.body.len()).unwrap_or(u32::MAX));
        header.put_u8(self.kind as u8);
        header.put_u8(self.detail);
        header.put_u64(self.call);
        header.put_u32(self.within_ms);
        header
    }
}

/// An error from reading or writing a frame. The connection is unusable afterwards.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the peer closed the connection")]
    Closed,
    #[error(
        "received a frame length of {bytes} bytes, expected {min} to {max}: the peer does not use this \
         protocol"
    )]
    Length { bytes: usize, min: usize, max: usize },
    #[error("received a frame of unknown kind {0}: the peer does not use this protocol")]
    Kind(u8),
    #[error("the connection stalled for {STALL_TIMEOUT:?} in the middle of a frame")]
    Stalled,
    #[error("the peer is not reading its responses")]
    Unread,
    #[error(transparent)]
    Stream(#[from] io::Error),
}

impl FrameError {
    /// Returns true if the peer sent bytes that no Lockstep node sends.
    pub fn is_malformed(&self) -> bool {
        matches!(self, Self::Length { .. } | Self::Kind(_))
    }
}

/// Reads the next frame, whose body may have at most `body_bytes_max` bytes.
///
/// The wait for the first byte has no timeout, but the rest of the frame must not stall. This function is not
/// cancel safe.
pub(crate) async fn read<S>(stream: &mut S, body_bytes_max: usize) -> Result<Frame, FrameError>
where
    S: AsyncRead + Unpin + ?Sized,
{
    let first = match stream.read_u8().await {
        Ok(first) => first,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(FrameError::Closed),
        Err(error) => return Err(error.into()),
    };
    let mut length = [first, 0, 0, 0];
    with_stall_timeout(stream.read_exact(&mut length[1..])).await?;
    let bytes = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    let max = HEADER_BYTES + body_bytes_max;
    if !(HEADER_BYTES..=max).contains(&bytes) {
        return Err(FrameError::Length { bytes, min: HEADER_BYTES, max });
    }
    let mut header = [0; HEADER_BYTES];
    with_stall_timeout(stream.read_exact(&mut header)).await?;
    let mut header = &header[..];
    let kind = header.get_u8();
    let kind = FrameKind::from_byte(kind).ok_or(FrameError::Kind(kind))?;
    let (detail, call, within_ms) = (header.get_u8(), header.get_u64(), header.get_u32());
    let body = read_body(stream, bytes - HEADER_BYTES).await?;
    Ok(Frame { kind, detail, call, within_ms, body })
}

async fn read_body<S>(stream: &mut S, length: usize) -> Result<Bytes, FrameError>
where
    S: AsyncRead + Unpin + ?Sized,
{
    let mut body = BytesMut::new();
    while body.len() < length {
        let missing = length - body.len();
        if body.capacity() == body.len() {
            body.reserve(missing.min(body.len().max(GROW_BYTES)));
        }
        let mut window = (&mut body).limit(missing);
        if with_stall_timeout(stream.read_buf(&mut window)).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(body.freeze())
}

/// Writes the frame. Call [`flush`] to ensure that it is sent.
pub(crate) async fn write<S>(stream: &mut S, frame: &Frame) -> Result<(), FrameError>
where
    S: AsyncWrite + Unpin + ?Sized,
{
    let mut head = frame.header();
    // Write a small frame in one call, so that it becomes one TLS record and one packet.
    let (with_head, rest) = frame.body.split_at(frame.body.len().min(WRITE_BYTES));
    head.extend_from_slice(with_head);
    with_stall_timeout(stream.write_all(&head)).await?;
    for piece in rest.chunks(WRITE_BYTES) {
        with_stall_timeout(stream.write_all(piece)).await?;
    }
    Ok(())
}

pub(crate) async fn flush<S: AsyncWrite + Unpin + ?Sized>(stream: &mut S) -> Result<(), FrameError> {
    with_stall_timeout(stream.flush()).await
}

async fn with_stall_timeout<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, FrameError> {
    match tokio::time::timeout(STALL_TIMEOUT, step).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(FrameError::Stalled),
    }
}

/// A stream on which two nodes alternately send frames during a handshake.
pub(crate) struct HandshakeStream<'a>(pub &'a mut BoxedStream);

impl HandshakeStream<'_> {
    pub async fn send(&mut self, frame: &Frame) -> Result<(), FrameError> {
        write(self.0, frame).await?;
        flush(self.0).await
    }

    pub async fn receive(&mut self) -> Result<Frame, FrameError> {
        read(self.0, HANDSHAKE_FRAME_BYTES_MAX).await
    }
}
