//! An asynchronous connection that sends one request at a time.

use std::io;

use kafka_protocol::protocol::Request;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::frame::{self, Framer};

/// A connection to one broker. It cannot be used after an error or a cancelled call.
#[derive(Debug)]
pub struct Connection<S> {
    stream: S,
    framer: Framer,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub fn new(stream: S, client_id: &'static str) -> Self {
        Self { stream, framer: Framer::new(client_id) }
    }

    /// Sends a request and waits for its response. The caller sets the timeout.
    ///
    /// The call writes the whole request at once, reads the length of the response, and then reads the rest.
    /// The simulation's recorded seeds depend on this sequence, because each write is one simulated message.
    ///
    /// # Errors
    /// Fails if the stream fails or the response is invalid. The request may still have taken effect.
    pub async fn call<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<Q::Response> {
        self.stream.write_all(&self.framer.encode(version, request)?).await?;
        let mut response = frame::response_buffer(self.stream.read_u32().await?)?;
        self.stream.read_exact(&mut response).await?;
        frame::decode::<Q>(self.framer.accept(response)?, version)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
    use tokio::io::ReadBuf;

    use super::*;

    /// A stream that returns prepared bytes, and records each write and the size of each read.
    #[derive(Default)]
    struct Recorder {
        incoming: &'static [u8],
        writes: Vec<Vec<u8>>,
        reads: Vec<usize>,
    }

    impl AsyncRead for Recorder {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context,
            buffer: &mut ReadBuf,
        ) -> Poll<io::Result<()>> {
            self.reads.push(buffer.remaining());
            Pin::new(&mut self.incoming).poll_read(cx, buffer)
        }
    }

    impl AsyncWrite for Recorder {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.writes.push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn connection(incoming: &'static [u8]) -> Connection<Recorder> {
        Connection::new(Recorder { incoming, ..Recorder::default() }, "c")
    }

    async fn heartbeat(connection: &mut Connection<Recorder>) -> io::Result<HeartbeatResponse> {
        connection.call(0, &HeartbeatRequest::default().with_generation_id(7)).await
    }

    #[tokio::test]
    async fn a_call_is_one_write_and_two_reads() {
        let mut connection = connection(&[0, 0, 0, 6, 0, 0, 0, 1, 0, 27, 0, 0, 0, 6, 0, 0, 0, 2, 0, 0]);
        assert_eq!(heartbeat(&mut connection).await.unwrap().error_code, 27);
        assert_eq!(heartbeat(&mut connection).await.unwrap().error_code, 0);
        // Length, API key, version, correlation id, client id, group id, generation and member id.
        let request = |id| [0, 0, 0, 19, 0, 12, 0, 0, 0, 0, 0, id, 0, 1, b'c', 0, 0, 0, 0, 0, 7, 0, 0];
        assert_eq!(connection.stream.writes, [request(1), request(2)]);
        assert_eq!(connection.stream.reads, [4, 6, 4, 6]);
    }

    #[tokio::test]
    async fn invalid_responses_are_errors() {
        let cases: [(&[u8], &str); 4] = [
            (&[0, 0, 0, 6, 0, 0, 0, 9, 0, 0], "correlation id 9 instead of 1"),
            (&[0, 0, 0, 2, 0, 0], "only 2 bytes"),
            (b"HTTP/1.1 400", "too large"),
            (&[0, 0, 0, 6, 0, 0], "early eof"),
        ];
        for (incoming, expected) in cases {
            let error = heartbeat(&mut connection(incoming)).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
