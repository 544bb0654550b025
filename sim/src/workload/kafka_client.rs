//! Connects the shared test client to a broker over the simulated network, and limits the wait for each
//! response.

use std::io;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use test_client::Connection;
use turmoil::net::TcpStream;

use crate::env::clusters::BROKER_PORT;

/// Longer than any way there and back; a broker that waits for its followers is given up.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one broker. It cannot be used after an error.
pub struct KafkaConnection(Connection<TcpStream>);

impl KafkaConnection {
    /// # Errors
    /// When nobody listens, or answers in time.
    pub async fn connect(host: &str, client: &'static str) -> io::Result<Self> {
        let address = format!("{host}:{BROKER_PORT}");
        let stream = tokio::time::timeout(RESPONSE_TIMEOUT, TcpStream::connect(address)).await??;
        Ok(Self(Connection::new(stream, client)))
    }

    /// # Errors
    /// When no answer comes, or not in time. The request may have taken effect all the same.
    pub async fn call<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<Q::Response> {
        tokio::time::timeout(RESPONSE_TIMEOUT, self.0.call(version, request)).await?
    }
}
