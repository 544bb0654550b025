//! A blocking TCP connection with timeouts.

use std::error::Error;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;

use crate::frame::{self, Framer};

/// A connection to one broker. It cannot be used after an error, or after the broker has closed it.
#[derive(Debug)]
pub struct BlockingConnection {
    stream: TcpStream,
    framer: Framer,
}

impl BlockingConnection {
    /// Connects to a broker. `timeout` limits the connection attempt and each later read and write.
    ///
    /// # Errors
    /// Fails if the broker does not accept the connection in time.
    pub fn connect(address: SocketAddr, client_id: &'static str, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self { stream, framer: Framer::new(client_id) })
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// Fails if no valid response arrives in time. The request may still have taken effect.
    pub fn call<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<Q::Response> {
        self.stream.write_all(&self.framer.encode(version, request)?)?;
        let closed = || io::Error::new(ErrorKind::UnexpectedEof, "the broker closed the connection");
        frame::decode::<Q>(self.receive()?.ok_or_else(closed)?, version)
    }

    /// Sends the request that `body` encodes, and does not wait for a response. Returns false if the broker
    /// has closed the connection.
    ///
    /// # Errors
    /// Fails if `body` fails, or if the write fails for another reason.
    pub fn send<E: Into<Box<dyn Error + Send + Sync>>>(
        &mut self,
        api: ApiKey,
        version: i16,
        body: impl FnOnce(&mut BytesMut) -> Result<(), E>,
    ) -> io::Result<bool> {
        let request = self.framer.encode_with(api, version, body)?;
        is_open(self.stream.write_all(&request))
    }

    /// Returns the header and body of the response to the latest request, or `None` if the broker closed the
    /// connection instead of responding.
    ///
    /// # Errors
    /// Fails if the response is late, is incomplete or belongs to another request.
    pub fn receive(&mut self) -> io::Result<Option<Bytes>> {
        let mut length = [0; 4];
        if !is_open(self.stream.read_exact(&mut length))? {
            return Ok(None);
        }
        let mut response = frame::response_buffer(u32::from_be_bytes(length))?;
        if !is_open(self.stream.read_exact(&mut response))? {
            return Err(io::Error::other("the connection ended in the middle of a response"));
        }
        self.framer.accept(response).map(Some)
    }
}

/// Maps the errors that mean a closed connection to false.
fn is_open(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(error) => match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Ok(false),
            _ => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener};

    use kafka_protocol::messages::HeartbeatRequest;

    use super::*;

    /// Returns a connection and its peer, which has already sent `incoming`.
    fn connected(incoming: &[u8]) -> (BlockingConnection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let connection = BlockingConnection::connect(address, "c", Duration::from_secs(10)).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        peer.write_all(incoming).unwrap();
        (connection, peer)
    }

    #[test]
    fn a_request_without_a_response_can_be_followed_by_a_call() {
        let (mut connection, mut peer) = connected(&[0, 0, 0, 6, 0, 0, 0, 2, 0, 27]);
        let body = |frame: &mut BytesMut| {
            frame.extend_from_slice(b"x");
            io::Result::Ok(())
        };
        assert!(connection.send(ApiKey::Produce, 3, body).unwrap());
        assert_eq!(connection.call(0, &HeartbeatRequest::default()).unwrap().error_code, 27);
        let mut sent = [0; 16];
        peer.read_exact(&mut sent).unwrap();
        assert_eq!(sent, [0, 0, 0, 12, 0, 0, 0, 3, 0, 0, 0, 1, 0, 1, b'c', b'x']);
    }

    #[test]
    fn a_close_is_an_error_only_inside_a_response() {
        let receive = |incoming: &[u8]| {
            let (mut connection, peer) = connected(incoming);
            peer.shutdown(Shutdown::Write).unwrap();
            connection.receive()
        };
        assert_eq!(receive(&[]).unwrap(), None);
        assert!(receive(&[0, 0, 0, 6, 0]).unwrap_err().to_string().contains("in the middle"));
    }

    #[test]
    fn a_timeout_is_not_a_close() {
        let (mut connection, _peer) = connected(&[]);
        connection.stream.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        assert!(connection.receive().is_err());
    }
}
