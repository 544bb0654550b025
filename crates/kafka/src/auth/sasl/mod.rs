//! Authenticates a new connection with SASL. It sends SaslHandshake and then runs one SaslAuthenticate
//! exchange.
//!
//! A broker can limit the session (`connections.max.reauth.ms`, or the expiry of a token). The client then moves
//! the connection to a new stream, so each stream is authenticated only once.
//!
//! SCRAM is implemented here with the primitives of `ring`, which TLS already needs. A SASL crate would add
//! dependencies and take the nonce from a random source that the simulation cannot seed. Error messages
//! contain the mechanism and the broker's message, but never a password, its user name or a token.

mod cloud;
mod kerberos;
mod login;
mod scram;

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use crate::auth::oauth::{self, Token};
use crate::config::{Mechanism, Password};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, I16, I64, Since, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection};

use login::Proof;
pub use login::{BearerToken, bearer_token};
pub(crate) use login::{Login, LoginScope};
use scram::{Hash, Scram};

/// The number of random bytes in a SCRAM nonce, which gives 144 bits or 24 characters.
pub const NONCE_BYTES: usize = 18;

/// The number of hash iterations after which the task yields. They take about 2 ms.
const ITERATIONS_PER_YIELD: u32 = 4096;

/// A broker's error message is truncated to this length.
const MESSAGE_CHARS_MAX: usize = 500;

/// The bounds of a session's lifetime. The lower bound keeps a broker from causing a flood of logins.
const LIFETIME_MIN: Duration = Duration::from_millis(500);
const LIFETIME_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Version 1 announces that the tokens follow in SaslAuthenticate requests instead of raw frames.
pub(crate) static HANDSHAKE: Api = Api {
    key: ApiKey::SaslHandshake as i16,
    name: "SaslHandshake",
    versions: &[(1, false, &[I16, Array(&[Str])])],
};
/// Version 1 returns the session lifetime. Brokers before Kafka 2.2 support only version 0.
pub(crate) static AUTHENTICATE: Api = api!(
    SaslAuthenticate,
    versions: [1, 2, 0],
    flexible_from: 2,
    response: &[I16, Str, Field::Bytes, Since(1, &[I64]), Tags]
);

/// A session that the broker ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Session {
    /// The time just before the last request of the login, which is never later than the broker's start.
    pub started: Instant,
    pub lifetime: Duration,
}

/// Authenticates a newly opened connection. Returns the session if the broker limits it.
///
/// # Errors
/// Returns [`Error::Authentication`] if the broker rejects the credentials or cannot prove that it knows the
/// password. Also returns the errors of [`Connection::call`].
pub(crate) async fn authenticate(
    connection: &Connection,
    proof: &Proof,
    scope: &LoginScope,
) -> Result<Option<Session>, Error> {
    match proof {
        Proof::Password(login) => {
            Exchange::start(connection, login.mechanism).await?.password(login, scope.dial.random()).await
        }
        Proof::Cloud(proof) => proof.present(connection, scope).await,
        Proof::Kerberos(proof) => {
            let result = Exchange::start(connection, Mechanism::Gssapi).await?.kerberos(proof).await;
            if matches!(result, Ok(_) | Err(Error::Authentication { .. })) {
                scope.context.kerberos.report(proof, result.is_ok());
            }
            result
        }
        Proof::Bearer { token, login } => {
            let exchange = Exchange::start(connection, Mechanism::OAuthBearer).await?;
            let result = exchange.bearer(token, &login.extensions).await;
            if matches!(result, Ok(_) | Err(Error::Authentication { .. })) {
                oauth::report(&login.source, scope, token, result.is_ok());
            }
            result
        }
    }
}

struct Exchange<'a> {
    connection: &'a Connection,
    mechanism: Mechanism,
}

impl<'a> Exchange<'a> {
    async fn start(connection: &'a Connection, mechanism: Mechanism) -> Result<Self, Error> {
        let exchange = Self { connection, mechanism };
        exchange.handshake().await?;
        Ok(exchange)
    }

    async fn password(&self, login: &Password, nonce: [u8; NONCE_BYTES]) -> Result<Option<Session>, Error> {
        let hash = match login.mechanism {
            Mechanism::ScramSha256 => Hash::Sha256,
            Mechanism::ScramSha512 => Hash::Sha512,
            _ => {
                let message = [&[0], login.username.reveal(), &[0], login.password.reveal()].concat();
                return Ok(self.step(message).await?.1);
            }
        };
        let auth_error = |reason: String| self.failed(reason);
        let scram = Scram::new(hash, &login.username, &nonce);
        let scram = if login.is_delegation_token { scram.for_delegation_token() } else { scram };
        let (challenge, _) = self.step(scram.client_first()).await?;
        let mut salting = scram.on_challenge(&challenge, &login.password).map_err(auth_error)?;
        while !salting.run(ITERATIONS_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        let (message, proof) = salting.finish();
        let (last, session) = self.step(message).await?;
        proof.check(&last).map_err(auth_error)?;
        Ok(session)
    }

    /// Runs OAUTHBEARER (RFC 7628). A broker accepts a token with an empty response. It refuses a token with a
    /// JSON response that has no error code, and fails the login after the client's acknowledgement.
    async fn bearer(&self, token: &Token, extensions: &[(String, String)]) -> Result<Option<Session>, Error> {
        let token = String::from_utf8_lossy(token.value.reveal());
        let extensions: String = extensions
            .iter()
            .flat_map(|(name, value)| [name.as_str(), "=", value.as_str(), "\x01"])
            .collect();
        let response =
            self.send(format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01").into_bytes()).await?;
        let refusal = match (response.error, response.bytes) {
            (None, bytes) if bytes.is_empty() => return Ok(response.session),
            (Some(message), _) => message,
            (None, bytes) => {
                // The response to the acknowledgement repeats the reason, if the broker sends one at all.
                let _ = self.send(vec![1]).await;
                String::from_utf8_lossy(&bytes).into_owned()
            }
        };
        Err(self.failed(format!(
            "the broker refused the token: {}; check the token's audience, issuer and scope, and the extensions",
            shorten(&refusal.replace(&*token, "[hidden]"))
        )))
    }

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

    /// Sends one message and returns the broker's message. An error code in the response is an error.
    async fn step(&self, message: Vec<u8>) -> Result<(Bytes, Option<Session>), Error> {
        let Response { bytes, error, session } = self.send(message).await?;
        match error {
            None => Ok((bytes, session)),
            Some(message) => Err(self.failed(shorten(&message))),
        }
    }

    async fn send(&self, message: Vec<u8>) -> Result<Response, Error> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let started = Instant::now();
        let (response, _) = self.connection.call(&AUTHENTICATE, &request).await?;
        let message = response.error_message.as_ref().map(|m| m.as_str()).filter(|m| !m.is_empty());
        let error = ErrorCode::of(response.error_code)
            .map(|code| message.map_or_else(|| code.to_string(), str::to_owned));
        let lifetime = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        let lifetime = lifetime.map(|ms| Duration::from_millis(ms).clamp(LIFETIME_MIN, LIFETIME_MAX));
        let session = lifetime.map(|lifetime| Session { started, lifetime });
        Ok(Response { bytes: response.auth_bytes, error, session })
    }
}

struct Response {
    bytes: Bytes,
    /// The broker's message or the error code, if the response has an error code.
    error: Option<String>,
    session: Option<Session>,
}

/// Truncates a broker's message and replaces its control characters.
fn shorten(message: &str) -> String {
    phrases::shorten(message, phrases::Length::Chars(MESSAGE_CHARS_MAX), "").replace(char::is_control, " ")
}
