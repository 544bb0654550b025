//! A byte stream that shows everything it carries to an observer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Read,
    Written,
}

pub struct Tapped<S, F> {
    stream: S,
    observe: F,
}

impl<S, F: FnMut(Direction, &[u8])> Tapped<S, F> {
    /// Wraps `stream`. `observe` gets the bytes of each read and write that has transferred any.
    pub fn new(stream: S, observe: F) -> Self {
        Self { stream, observe }
    }

    fn show(&mut self, direction: Direction, bytes: &[u8]) {
        if !bytes.is_empty() {
            (self.observe)(direction, bytes);
        }
    }
}

impl<S: AsyncRead + Unpin, F: FnMut(Direction, &[u8]) + Unpin> AsyncRead for Tapped<S, F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.show(Direction::Read, &buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, F: FnMut(Direction, &[u8]) + Unpin> AsyncWrite for Tapped<S, F> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.show(Direction::Written, &bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
