//! The injected dependencies of a client: byte streams, randomness, the clock and the state that logins share.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use runtime::stream::BoxedStream;

use crate::auth::login_context::LoginContext;
pub use crate::auth::sasl::NONCE_BYTES;
use crate::net::connection::WriteGuard;
use crate::net::race;
use crate::net::tcp::{Unresolved, set_socket_options};

pub type DialFuture = Pin<Box<dyn Future<Output = std::io::Result<BoxedStream>> + Send>>;
pub type TimedDialFuture = Pin<Box<dyn Future<Output = io::Result<(BoxedStream, Option<Duration>)>> + Send>>;

/// Provides byte streams to `host:port` addresses, and randomness. The simulation injects its own
/// implementation. TLS and SASL run on top of the returned stream.
pub trait Dial: Send + Sync {
    fn dial(&self, address: Arc<str>) -> DialFuture;

    /// Works like [`Self::dial`], and also returns the time of the TCP handshake, if the stream has had one. That time
    /// excludes the lookup of the name.
    fn dial_timed(&self, address: Arc<str>) -> TimedDialFuture {
        let stream = self.dial(address);
        Box::pin(async move { Ok((stream.await?, None)) })
    }

    /// Opens a stream through the named relay. Only a node has relays.
    fn dial_through(&self, relay: Arc<str>, _address: Arc<str>) -> DialFuture {
        Box::pin(async move { Err(io::Error::other(format!("only a node can use relay '{relay}'"))) })
    }

    /// Returns unpredictable bytes for nonces and jitter. The simulation derives them from its seed.
    #[expect(clippy::disallowed_methods, reason = "the production source of randomness")]
    fn random(&self) -> [u8; NONCE_BYTES] {
        rand::random()
    }

    /// Returns the access to secrets and the token cache. By default nothing is restricted and nothing is shared.
    fn login_context(&self) -> LoginContext {
        LoginContext::default()
    }

    /// Returns the time with which tokens are signed and their expiry is compared.
    #[expect(clippy::disallowed_methods, reason = "the production clock")]
    fn now(&self) -> SystemTime {
        SystemTime::now()
    }

    /// Returns the guard that must admit each write to a broker or a schema registry.
    fn write_guard(&self) -> Option<Arc<dyn WriteGuard>> {
        None
    }
}

/// Adds a guard to a dialer.
pub struct GuardedDial {
    pub dial: Arc<dyn Dial>,
    pub guard: Arc<dyn WriteGuard>,
}

impl Dial for GuardedDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        self.dial.dial(address)
    }

    fn dial_timed(&self, address: Arc<str>) -> TimedDialFuture {
        self.dial.dial_timed(address)
    }

    fn dial_through(&self, relay: Arc<str>, address: Arc<str>) -> DialFuture {
        self.dial.dial_through(relay, address)
    }

    fn random(&self) -> [u8; NONCE_BYTES] {
        self.dial.random()
    }

    fn login_context(&self) -> LoginContext {
        self.dial.login_context()
    }

    fn now(&self) -> SystemTime {
        self.dial.now()
    }

    fn write_guard(&self) -> Option<Arc<dyn WriteGuard>> {
        Some(self.guard.clone())
    }
}

/// Sends every dial through one relay.
pub(crate) struct ThroughRelay {
    pub dial: Arc<dyn Dial>,
    pub relay: Arc<str>,
}

impl Dial for ThroughRelay {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        self.dial.dial_through(self.relay.clone(), address)
    }

    fn random(&self) -> [u8; NONCE_BYTES] {
        self.dial.random()
    }

    fn login_context(&self) -> LoginContext {
        self.dial.login_context()
    }

    fn now(&self) -> SystemTime {
        self.dial.now()
    }
}

/// Dials like [`TcpDial`], with a node's restrictions on secrets and its token cache.
pub struct NodeDial(pub LoginContext);

impl Dial for NodeDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        TcpDial.dial(address)
    }

    fn dial_timed(&self, address: Arc<str>) -> TimedDialFuture {
        TcpDial.dial_timed(address)
    }

    fn login_context(&self) -> LoginContext {
        self.0.clone()
    }
}

/// Dials plain TCP connections.
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let timed = self.dial_timed(address);
        Box::pin(async move { Ok(timed.await?.0) })
    }

    fn dial_timed(&self, address: Arc<str>) -> TimedDialFuture {
        Box::pin(async move {
            let found =
                tokio::net::lookup_host(&*address).await.map_err(|e| io::Error::other(Unresolved(e)))?;
            let (stream, handshake) = race::connect_timed(found.collect()).await?;
            set_socket_options(&stream)?;
            Ok((Box::new(stream) as BoxedStream, Some(handshake)))
        })
    }
}
