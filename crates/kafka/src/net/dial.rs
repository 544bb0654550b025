//! Opens a usable connection to an address. The steps are the byte stream, TLS, ApiVersions and SASL, and
//! each step has its own timeout.
//!
//! A dial never retries. Secrets are read again at each dial. Only tokens and the last TLS configuration are
//! cached.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustix::net::sockopt;
use tokio::net::TcpStream;

use crate::config::{ClientConfig, ConfigError, SaslSettings};
use crate::error::Error;
use crate::net::blocking;
use crate::net::connection::{BoxedStream, Connection, ConnectionOptions, ReplaceableStream};
use crate::net::frame::FramePool;
use crate::net::login_context::LoginContext;
pub use crate::net::sasl::NONCE_BYTES;
use crate::net::sasl::{self, Login, LoginScope, Session};
use crate::net::tls::{self, Tls};

/// A broker that does not accept a connection within this time is considered down.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The TCP user timeout. The kernel drops a connection if sent data stays unacknowledged for this long.
///
/// By default the kernel retransmits for about 15 minutes. After a network partition heals, it could then
/// deliver an old request of a frozen process, although other nodes have stopped waiting for that request.
/// The value equals the total time that a Produce request may take. A node that takes over a partition waits
/// longer than this.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15);

/// The TCP keepalive times. With a user timeout, Linux drops a connection that has been silent for that long
/// and has an unanswered probe. These times fit three probes in, so that one lost packet closes nothing.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(6);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The principal of a client that uses neither SASL nor a client certificate.
const ANONYMOUS: &str = "User:ANONYMOUS";

pub type DialFuture = Pin<Box<dyn Future<Output = std::io::Result<BoxedStream>> + Send>>;

/// Provides byte streams to `host:port` addresses, and randomness. The simulation injects its own
/// implementation. TLS and SASL run on top of the returned stream.
pub trait Dial: Send + Sync {
    fn dial(&self, address: Arc<str>) -> DialFuture;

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

    fn login_context(&self) -> LoginContext {
        self.0.clone()
    }
}

/// Dials plain TCP connections.
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        Box::pin(async move {
            let found =
                tokio::net::lookup_host(&*address).await.map_err(|e| io::Error::other(Unresolved(e)))?;
            let stream = super::race::connect(found.collect()).await?;
            set_socket_options(&stream)?;
            Ok(Box::new(stream) as BoxedStream)
        })
    }
}

/// The error of a failed host name lookup.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Unresolved(io::Error);

/// Sets the socket options of a broker connection.
///
/// # Errors
/// Fails if the system rejects an option.
pub fn set_socket_options(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    // Unsent bytes are discarded when the socket is closed. Otherwise the kernel would keep trying to deliver
    // a request long after its sender has counted it as lost.
    stream.set_zero_linger()?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    let ms = u32::try_from(UNACKNOWLEDGED_MAX.as_millis()).unwrap_or(u32::MAX);
    Ok(sockopt::set_tcp_user_timeout(stream, ms)?)
}

/// Opens the connections to one cluster.
pub(crate) struct Dialer {
    scope: LoginScope,
    tls: Option<Arc<Tls>>,
    sasl: Option<SaslSettings>,
    options: ConnectionOptions,
    idle_max: Option<Duration>,
    relay: Option<Arc<str>>,
}

/// A connection that is ready for requests.
pub(crate) struct Opened {
    pub connection: Connection,
    /// The stream under the connection, if the connection uses SASL.
    pub stream: Option<ReplaceableStream>,
    /// The SASL session, if the broker limits it.
    pub session: Option<Session>,
}

/// The TLS configuration and the SASL credentials as they were resolved for one dial.
struct ResolvedSecurity {
    tls: Option<Arc<rustls::ClientConfig>>,
    login: Option<Login>,
}

impl Dialer {
    pub(crate) fn transport(&self) -> Arc<dyn Dial> {
        self.scope.dial.clone()
    }

    pub(crate) fn frames(&self) -> &FramePool {
        &self.options.frames
    }

    pub fn new(config: &ClientConfig, dial: Arc<dyn Dial>, options: ConnectionOptions) -> Self {
        let tls = config.security.tls.clone().map(|settings| Arc::new(Tls::new(settings)));
        Self {
            scope: LoginScope::new(config, dial),
            tls,
            sasl: config.security.sasl.clone(),
            options,
            idle_max: config.idle_max,
            relay: config.relay.as_ref().map(|route| route.name.clone()),
        }
    }

    /// Opens a connection that is ready for requests.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if a reference cannot be resolved. Also returns [`Error::Resolve`],
    /// [`Error::Connect`], [`Error::Tls`], [`Error::Authentication`] and the errors of [`Connection::open`].
    pub async fn open(&self, address: Arc<str>) -> Result<Opened, Error> {
        let security = self.resolve_security().await?;
        // A token is fetched first, so that a slow endpoint does not leave a connection waiting at the broker.
        let proof = match security.login {
            Some(login) => Some(login.prove(&self.scope, &address).await?),
            None => None,
        };
        let stream = self.connect(&address).await?;
        let over_tls = security.tls.is_some();
        let stream = match security.tls {
            Some(config) => tls::handshake(config, &address, stream).await?,
            None => stream,
        };
        let (stream, replaceable) = if proof.is_some() {
            let replaceable = ReplaceableStream::new(stream);
            (Box::new(replaceable.clone()) as BoxedStream, Some(replaceable))
        } else {
            (stream, None)
        };
        let opened = Connection::open(stream, address, &self.options).await;
        let connection = opened.map_err(|error| if over_tls { error } else { add_tls_hint(error) })?;
        if let Some(relay) = &self.relay {
            connection.limit_to_reads(relay.clone());
        }
        let session = match &proof {
            Some(proof) => sasl::authenticate(&connection, proof, &self.scope).await?,
            None => None,
        };
        if let Some(idle_max) = self.idle_max {
            connection.limit_idle_time(idle_max);
        }
        Ok(Opened { connection, stream: replaceable, session })
    }

    /// Returns the principal that brokers assign to this client by default, which is the current SASL user or
    /// the anonymous user. Returns `None` if the client authenticates with a token or only with a certificate,
    /// because each broker derives that principal by its own rules.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if a reference cannot be resolved.
    pub async fn principal(&self) -> Result<Option<String>, Error> {
        let has_client_certificate = self.tls.as_ref().is_some_and(|tls| tls.has_client_certificate());
        match self.resolve_security().await?.login {
            Some(login) => Ok(login.principal()),
            None => Ok((!has_client_certificate).then(|| ANONYMOUS.to_owned())),
        }
    }

    async fn connect(&self, address: &Arc<str>) -> Result<BoxedStream, Error> {
        let failed = |reason: String| Error::Connect { address: address.to_string(), reason };
        let dial = match &self.relay {
            Some(relay) => self.scope.dial.dial_through(relay.clone(), address.clone()),
            None => self.scope.dial.dial(address.clone()),
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, dial).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) if error.get_ref().is_some_and(|inner| inner.is::<Unresolved>()) => {
                Err(Error::Resolve { address: address.to_string(), reason: error.to_string() })
            }
            Ok(Err(error)) => Err(failed(error.to_string())),
            Err(_) => Err(failed(format!("timed out after {CONNECT_TIMEOUT:?}"))),
        }
    }

    /// Reads the current secrets. If that needs the file system, it runs on a blocking thread.
    async fn resolve_security(&self) -> Result<ResolvedSecurity, Error> {
        let (tls, sasl) = (self.tls.clone(), self.sasl.clone());
        let reads_files =
            tls.as_ref().is_some_and(|t| t.reads_files()) || sasl.as_ref().is_some_and(|s| s.reads_files());
        let secrets = self.scope.context.secrets.clone();
        let read = move || -> Result<ResolvedSecurity, ConfigError> {
            Ok(ResolvedSecurity {
                tls: tls.map(|tls| tls.prepare(&secrets)).transpose()?,
                login: sasl.map(|sasl| Login::read(&sasl, &secrets)).transpose()?,
            })
        };
        Ok(if reads_files { blocking::read(read).await? } else { read()? })
    }
}

/// Adds a hint to the error of a plaintext connection that the peer closed. A TLS listener may close such a
/// connection without sending an alert.
fn add_tls_hint(error: Error) -> Error {
    match error {
        Error::Closed { address, reason } => {
            let hint = "the listener may require TLS (see security.protocol)";
            Error::Closed { address, reason: format!("{reason}; {hint}") }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a real socket")]
    async fn socket_options_limit_how_long_the_kernel_keeps_a_request() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        set_socket_options(&stream).expect("options");
        let ms = sockopt::tcp_user_timeout(&stream).expect("an option");
        assert_eq!(Duration::from_millis(ms.into()), UNACKNOWLEDGED_MAX);
        assert_eq!(
            stream.linger().expect("an option"),
            Some(Duration::ZERO),
            "closing discards unsent bytes"
        );
        assert!(stream.nodelay().expect("an option"));
        assert!(sockopt::socket_keepalive(&stream).expect("an option"));
        assert_eq!(sockopt::tcp_keepidle(&stream).expect("an option"), KEEPALIVE_AFTER);
    }
}
