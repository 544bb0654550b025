//! A connection to a broker through a relay. It fails as soon as its session is closed, even if the relay is
//! frozen or ignores the end of the session.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::session::{ConnectionSlot, Session};

type Closed = Pin<Box<WaitForCancellationFutureOwned>>;

pub(super) struct RelayedStream {
    inner: BoxedStream,
    slot: ConnectionSlot,
    /// The reader and the writer are different tasks, and each must be woken.
    closed_for_reader: Closed,
    closed_for_writer: Closed,
}

impl RelayedStream {
    pub fn new(inner: BoxedStream, slot: ConnectionSlot) -> Self {
        let closed = || Box::pin(slot.0.closed.clone().cancelled_owned());
        Self { inner, closed_for_reader: closed(), closed_for_writer: closed(), slot }
    }
}

fn check_open(closed: &mut Closed, session: &Session, context: &mut Context<'_>) -> io::Result<()> {
    match closed.as_mut().poll(context) {
        Poll::Ready(()) => Err(io::Error::other(session.close_reason())),
        Poll::Pending => Ok(()),
    }
}

/// Keeps a failure of the tunnel from being reported as a failure of the broker's TLS.
fn tunnel_error(session: &Session, error: &io::Error) -> io::Error {
    io::Error::other(session.describe(&format!("dropped the connection ({})", error.kind())))
}

impl AsyncRead for RelayedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { inner, slot: ConnectionSlot(session), closed_for_reader, .. } = self.get_mut();
        check_open(closed_for_reader, session, context)?;
        let before = buffer.filled().len();
        ready!(Pin::new(inner).poll_read(context, buffer)).map_err(|error| tunnel_error(session, &error))?;
        session.counters.bytes_in.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        session.note_received();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RelayedStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { inner, slot: ConnectionSlot(session), closed_for_writer, .. } = self.get_mut();
        check_open(closed_for_writer, session, context)?;
        let written = ready!(Pin::new(inner).poll_write_vectored(context, slices));
        let written = written.map_err(|error| tunnel_error(session, &error))?;
        session.counters.bytes_out.fetch_add(written as u64, Ordering::Relaxed);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { inner, slot: ConnectionSlot(session), closed_for_writer, .. } = self.get_mut();
        check_open(closed_for_writer, session, context)?;
        Pin::new(inner).poll_flush(context).map_err(|error| tunnel_error(session, &error))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { inner, slot: ConnectionSlot(session), closed_for_writer, .. } = self.get_mut();
        check_open(closed_for_writer, session, context)?;
        Pin::new(inner).poll_shutdown(context)
    }
}
