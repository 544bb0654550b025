//! The injected network dependencies: opening and accepting byte streams, and randomness. TLS and framing run
//! on top of these streams.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use runtime::stream::BoxedStream;
use tokio::net::{TcpListener, TcpStream};

pub type DialFuture = Pin<Box<dyn Future<Output = io::Result<BoxedStream>> + Send>>;
pub type AcceptFuture<'a> = Pin<Box<dyn Future<Output = io::Result<Accepted>> + Send + 'a>>;

/// A stream that another node opened.
pub struct Accepted {
    pub stream: BoxedStream,
    /// The remote address, for logs, for rate limiting of joins, and for reaching a member whose name is stale.
    pub from: String,
}

pub trait Dial: Send + Sync {
    /// Opens a stream to `host:port`.
    fn dial(&self, address: Arc<str>) -> DialFuture;

    /// Returns a random number for retry jitter. The simulation derives it from its seed.
    #[expect(clippy::disallowed_methods, reason = "the production source of randomness")]
    fn random(&self) -> u64 {
        rand::random()
    }
}

pub trait Listen: Send {
    fn accept(&mut self) -> AcceptFuture<'_>;
}

/// Opens TCP connections. It tries the addresses of a name one after another.
pub struct TcpDial;

impl Dial for TcpDial {
    #[expect(clippy::disallowed_methods, reason = "the production network")]
    fn dial(&self, address: Arc<str>) -> DialFuture {
        Box::pin(async move {
            let stream = TcpStream::connect(&*address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxedStream)
        })
    }
}

/// Accepts TCP connections.
pub struct TcpListen(pub TcpListener);

impl Listen for TcpListen {
    fn accept(&mut self) -> AcceptFuture<'_> {
        Box::pin(async move {
            let (stream, from) = self.0.accept().await?;
            stream.set_nodelay(true)?;
            Ok(Accepted { stream: Box::new(stream), from: from.to_string() })
        })
    }
}
