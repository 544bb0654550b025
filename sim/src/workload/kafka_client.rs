//! Connects the shared test client to a broker over the simulated network, and limits the wait for each
//! response.

use std::io;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use test_client::Connection;
use turmoil::net::TcpStream;

use crate::env::clusters::BROKER_PORT;

/// The timeout exceeds any round trip. A request may still time out while its broker waits for followers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one broker. It cannot be used after an error.
pub struct KafkaConnection(Connection<TcpStream>);

impl KafkaConnection {
    /// # Errors
    /// Returns an error if the connection is refused or times out.
    pub async fn connect(host: &str, client: &'static str) -> io::Result<Self> {
        let address = format!("{host}:{BROKER_PORT}");
        let stream = tokio::time::timeout(RESPONSE_TIMEOUT, TcpStream::connect(address)).await??;
        Ok(Self(Connection::new(stream, client)))
    }

    /// # Errors
    /// Returns an error if no response arrives in time. The request may still have taken effect.
    pub async fn call<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<Q::Response> {
        tokio::time::timeout(RESPONSE_TIMEOUT, self.0.call(version, request)).await?
    }
}
