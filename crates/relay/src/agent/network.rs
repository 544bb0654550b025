//! The relay's injected network and randomness.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

use peers::dial::DialFuture;
use runtime::stream::BoxedStream;

pub type ResolveFuture = Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>> + Send>>;

pub trait Network: Send + Sync {
    /// Opens a stream to the `host:port` of a node or of the proxy.
    fn dial_node(&self, address: Arc<str>) -> DialFuture;

    /// Returns the addresses of a broker's host, which may be an IP address itself.
    fn resolve(&self, host: &str) -> ResolveFuture;

    /// Opens a stream to one of a broker's addresses.
    fn dial_broker(&self, addresses: Vec<SocketAddr>) -> DialFuture;

    /// Returns a random id. The simulation derives it from its seed.
    #[expect(clippy::disallowed_methods, reason = "the production source of randomness")]
    fn random(&self) -> u64 {
        rand::random()
    }
}

pub struct TcpNetwork;

impl Network for TcpNetwork {
    fn dial_node(&self, address: Arc<str>) -> DialFuture {
        Box::pin(async move { connect(tokio::net::lookup_host(&*address).await?.collect()).await })
    }

    fn resolve(&self, host: &str) -> ResolveFuture {
        let lookup = tokio::net::lookup_host((host.to_owned(), 0));
        Box::pin(async { Ok(lookup.await?.map(|address| address.ip()).collect()) })
    }

    fn dial_broker(&self, addresses: Vec<SocketAddr>) -> DialFuture {
        Box::pin(connect(addresses))
    }
}

/// Connects with TCP keepalive, so that a connection that a firewall has forgotten does not hold its permit.
async fn connect(addresses: Vec<SocketAddr>) -> io::Result<BoxedStream> {
    let stream = kafka::net::race::connect(addresses).await?;
    kafka::net::tcp::set_socket_options(&stream)?;
    Ok(Box::new(stream))
}
