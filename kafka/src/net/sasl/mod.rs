//! Authenticates a new connection with SASL. It sends SaslHandshake and then runs one SaslAuthenticate
//! exchange.
//!
//! The client does not reauthenticate when the broker limits the session (`connections.max.reauth.ms`). It
//! closes the connection before the session expires, and the next caller dials and authenticates again.
//!
//! SCRAM is implemented here with the primitives of `ring`, which TLS already needs. A SASL crate would add
//! dependencies and take the nonce from a random source that the simulation cannot seed. Error messages
//! contain the mechanism and the broker's message, but never the user name or the password.

mod scram;

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;

use crate::config::secret::Secret;
use crate::config::{ConfigError, Credentials, Mechanism, SaslSettings, parse_jaas};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check;
use crate::net::connection::{Api, Connection};

use scram::{Hash, Scram};

/// The number of random bytes in a SCRAM nonce, which gives 144 bits or 24 characters.
pub const NONCE_BYTES: usize = 18;

/// The number of hash iterations after which the task yields. They take about 2 ms.
const ITERATIONS_PER_YIELD: u32 = 4096;

/// A broker's error message is truncated to this length.
const MESSAGE_CHARS_MAX: usize = 500;

/// Version 1 announces that the tokens follow in SaslAuthenticate requests instead of raw frames.
static HANDSHAKE: Api = Api {
    key: ApiKey::SaslHandshake as i16,
    name: "SaslHandshake",
    versions: &[(1, false, bounds_check::SASL_HANDSHAKE_V1)],
};
/// Version 1 returns the session lifetime. Brokers before Kafka 2.2 support only version 0.
static AUTHENTICATE: Api = Api {
    key: ApiKey::SaslAuthenticate as i16,
    name: "SaslAuthenticate",
    versions: &[
        (1, false, bounds_check::SASL_AUTHENTICATE_V1),
        (0, false, bounds_check::SASL_AUTHENTICATE_V0),
    ],
};

/// The credentials as they were resolved for one dial.
pub(crate) struct Login {
    mechanism: Mechanism,
    username: Secret,
    password: Secret,
}

impl Login {
    /// Resolves the current credentials. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key.
    pub fn read(settings: &SaslSettings) -> Result<Self, ConfigError> {
        let mechanism = settings.mechanism;
        let (username, password, key) = match &settings.credentials {
            Credentials::Pair { username, password } => {
                (username.resolve_text()?, password.resolve_text()?, username.key())
            }
            Credentials::Jaas(value) => {
                let line = value.resolve_text()?;
                let line = String::from_utf8_lossy(line.reveal());
                let pair = parse_jaas(&line, mechanism).map_err(|m| ConfigError::new(value.key(), m))?;
                (pair.0, pair.1, value.key())
            }
        };
        if username.reveal().is_empty() || password.reveal().is_empty() {
            return Err(ConfigError::new(key, "user name and password must not be empty"));
        }
        // PLAIN uses NUL as a separator, and RFC 5802 also forbids it.
        if username.reveal().contains(&0) || password.reveal().contains(&0) {
            return Err(ConfigError::new(key, "user name and password must not contain a NUL character"));
        }
        Ok(Self { mechanism, username, password })
    }

    /// Returns the principal that brokers assign to this user, unless they have a custom principal builder.
    pub fn principal(&self) -> String {
        format!("User:{}", String::from_utf8_lossy(self.username.reveal()))
    }
}

impl SaslSettings {
    /// Returns true if a credential is a reference, so that resolving it may access the file system.
    pub(crate) fn reads_files(&self) -> bool {
        match &self.credentials {
            Credentials::Jaas(value) => !value.is_literal(),
            Credentials::Pair { username, password } => !username.is_literal() || !password.is_literal(),
        }
    }
}

/// Validates the credentials if that is possible without reading a file or an environment variable.
///
/// # Errors
/// Returns a [`ConfigError`] that names the key.
pub(crate) fn check_literals(settings: &SaslSettings) -> Result<(), ConfigError> {
    if settings.reads_files() { Ok(()) } else { Login::read(settings).map(drop) }
}

/// Authenticates a newly opened connection. Returns the session lifetime if the broker limits it.
///
/// # Errors
/// Returns [`Error::Authentication`] if the broker rejects the credentials or cannot prove that it knows the
/// password. Also returns the errors of [`Connection::call`].
pub(crate) async fn authenticate(
    connection: &Connection,
    login: &Login,
    nonce: [u8; NONCE_BYTES],
) -> Result<Option<Duration>, Error> {
    let exchange = Exchange { connection, mechanism: login.mechanism };
    exchange.handshake().await?;
    let hash = match login.mechanism {
        Mechanism::Plain => {
            let token = [&[0], login.username.reveal(), &[0], login.password.reveal()].concat();
            return Ok(exchange.step(token).await?.1);
        }
        Mechanism::ScramSha256 => Hash::Sha256,
        Mechanism::ScramSha512 => Hash::Sha512,
    };
    let auth_error = |reason: String| exchange.failed(reason);
    let scram = Scram::new(hash, &login.username, &nonce);
    let (challenge, _) = exchange.step(scram.client_first()).await?;
    let mut salting = scram.on_challenge(&challenge, &login.password).map_err(auth_error)?;
    while !salting.run(ITERATIONS_PER_YIELD) {
        tokio::task::yield_now().await;
    }
    let (token, proof) = salting.finish();
    let (last, lifetime) = exchange.step(token).await?;
    proof.check(&last).map_err(auth_error)?;
    Ok(lifetime)
}

struct Exchange<'a> {
    connection: &'a Connection,
    mechanism: Mechanism,
}

impl Exchange<'_> {
    fn failed(&self, reason: String) -> Error {
        let reason = format!("{}: {reason}", self.mechanism.name());
        Error::Authentication { address: self.connection.address().to_owned(), reason }
    }

    async fn handshake(&self) -> Result<(), Error> {
        let name = StrBytes::from_static_str(self.mechanism.name());
        let request = SaslHandshakeRequest::default().with_mechanism(name);
        let (response, _) = self.connection.call(&HANDSHAKE, &request).await?;
        Err(match ErrorCode::of(response.error_code) {
            None => return Ok(()),
            Some(ErrorCode::UNSUPPORTED_SASL_MECHANISM) => {
                let offered: Vec<&str> = response.mechanisms.iter().map(|m| m.as_str()).collect();
                let offered = shorten(&offered.join(", "));
                self.failed(format!(
                    "the listener does not support this mechanism, only {offered}; see sasl.mechanism"
                ))
            }
            Some(ErrorCode::ILLEGAL_SASL_STATE) => {
                self.failed("the listener does not use SASL; see security.protocol".into())
            }
            Some(code) => self.failed(code.to_string()),
        })
    }

    async fn step(&self, token: Vec<u8>) -> Result<(Bytes, Option<Duration>), Error> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
        let (response, _) = self.connection.call(&AUTHENTICATE, &request).await?;
        if let Some(code) = ErrorCode::of(response.error_code) {
            let message = response.error_message.as_ref().map(|m| m.as_str()).filter(|m| !m.is_empty());
            return Err(self.failed(message.map_or_else(|| code.to_string(), shorten)));
        }
        let lifetime = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        Ok((response.auth_bytes, lifetime.map(Duration::from_millis)))
    }
}

fn shorten(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}
