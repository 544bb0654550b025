//! Opens a usable connection to an address. The steps are the byte stream, TLS, ApiVersions and SASL, and
//! each step has its own timeout.
//!
//! A dial never retries. Secrets are read again at each dial. Only tokens and the last TLS configuration are
//! cached.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use runtime::stream::BoxedStream;

use crate::auth::blocking;
use crate::auth::dial::Dial;
use crate::auth::sasl::{self, Login, LoginScope, Session};
use crate::client::timings::Timings;
use crate::config::{ClientConfig, ConfigError, SaslSettings};
use crate::error::Error;
use crate::net::connection::{Connection, ConnectionOptions, ReplaceableStream};
use crate::net::frame::FramePool;
use crate::net::tcp::{CONNECT_TIMEOUT, Unresolved};
use crate::net::tls::{self, Tls};

/// The principal of a client that uses neither SASL nor a client certificate.
const ANONYMOUS: &str = "User:ANONYMOUS";

/// Opens the connections to one cluster.
pub(crate) struct Dialer {
    scope: LoginScope,
    tls: Option<Arc<Tls>>,
    sasl: Option<SaslSettings>,
    options: ConnectionOptions,
    idle_max: Option<Duration>,
    relay: Option<Arc<str>>,
    pub(super) timings: Arc<Timings>,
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

    pub fn new(
        config: &ClientConfig,
        dial: Arc<dyn Dial>,
        options: ConnectionOptions,
        timings: Arc<Timings>,
    ) -> Self {
        let tls = config.security.tls.clone().map(|settings| Arc::new(Tls::new(settings)));
        Self {
            scope: LoginScope::new(config, dial),
            tls,
            sasl: config.security.sasl.clone(),
            options,
            idle_max: config.idle_max,
            relay: config.relay.as_ref().map(|route| route.name.clone()),
            timings,
        }
    }

    /// Opens a connection that is ready for requests.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if a reference cannot be resolved. Also returns [`Error::Resolve`],
    /// [`Error::Connect`], [`Error::Tls`], [`Error::Authentication`] and the errors of [`Connection::open`].
    pub fn open(&self, address: Arc<str>) -> BoxFuture<'_, Result<Opened, Error>> {
        Box::pin(async move {
            let _pending = self.timings.begin_dial(address.clone());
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
            if let Some(guard) = self.scope.dial.write_guard() {
                connection.guard_writes(guard);
            }
            let session = match &proof {
                Some(proof) => sasl::authenticate(&connection, proof, &self.scope).await?,
                None => None,
            };
            if let Some(idle_max) = self.idle_max {
                connection.limit_idle_time(idle_max);
            }
            self.timings.watch(&connection);
            Ok(Opened { connection, stream: replaceable, session })
        })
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

    pub(super) async fn connect(&self, address: &Arc<str>) -> Result<BoxedStream, Error> {
        let failed = |reason: String| Error::Connect { address: address.to_string(), reason };
        let dial = async {
            match &self.relay {
                Some(relay) => {
                    Ok((self.scope.dial.dial_through(relay.clone(), address.clone()).await?, None))
                }
                None => self.scope.dial.dial_timed(address.clone()).await,
            }
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, dial).await {
            Ok(Ok((stream, handshake))) => {
                if let Some(time) = handshake {
                    self.timings.record_round_trip(address.clone(), time);
                }
                Ok(stream)
            }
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
