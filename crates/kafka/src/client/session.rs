//! Replaces the SASL session of a connection before the broker ends it (`connections.max.reauth.ms`, or the
//! expiry of a token).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{METADATA, metadata_request};
use crate::auth::sasl::Session;
use crate::client::dialer::{Dialer, Opened};
use crate::client::metadata::Metadata;
use crate::error::Error;
use crate::net::connection::{Changeover, Connection, METADATA_FRAME_BYTES_MAX};

/// A session is replaced after this share of its lifetime, plus up to [`JITTER`]. The random spread keeps
/// connections that were opened together from dialling together.
const RENEW_AFTER: f64 = 0.7;
const JITTER: f64 = 0.1;
/// No request is written after this share of the lifetime. The broker has the rest to read the last request.
const USABLE_FOR: f64 = 0.9;

/// The bounds of the pause after a failed login. Within them, the pause is a twentieth of the lifetime. A session
/// therefore gets few attempts, because some clusters lock a user out after failed logins.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time for which requests wait for a login that is in progress when the old session becomes unusable. It is
/// shorter than the timeout of a Produce request.
const LATE_LOGIN_WAIT: Duration = Duration::from_secs(5);

/// Returns the connection, and keeps its session valid for as long as it is open.
pub(super) fn keep_alive(opened: Opened, dialer: &Arc<Dialer>, cluster_id: Option<Arc<str>>) -> Connection {
    let Opened { connection, stream, session } = opened;
    if let Some((stream, session)) = stream.zip(session) {
        let dialer = dialer.clone();
        connection.limit_session(stream, usable_until(session), move |changeover| {
            Renewal { changeover, dialer, cluster_id }.run(session)
        });
    }
    connection
}

fn usable_until(session: Session) -> Instant {
    session.started + session.lifetime.mul_f64(USABLE_FOR)
}

fn renew_at(session: Session, random: u8) -> Instant {
    session.started + session.lifetime.mul_f64(RENEW_AFTER + JITTER * f64::from(random) / 255.0)
}

struct Renewal {
    changeover: Changeover,
    dialer: Arc<Dialer>,
    cluster_id: Option<Arc<str>>,
}

impl Renewal {
    async fn run(self, mut session: Session) {
        let address = self.changeover.address();
        loop {
            let [random, ..] = self.dialer.transport().random();
            tokio::time::sleep_until(renew_at(session, random)).await;
            match self.replace(session).await {
                Ok(Some(next)) => session = next,
                Ok(None) => return,
                Err(error) => {
                    let reason =
                        format!("its SASL session has ended, and no new session was opened: {error}");
                    return self
                        .changeover
                        .close(Error::Closed { address: address.to_string(), reason })
                        .await;
                }
            }
            tracing::debug!(%address, "replaced the SASL session of a connection");
        }
    }

    /// Tries to replace the session until it is unusable. Returns the new session if the broker limits it.
    async fn replace(&self, session: Session) -> Result<Option<Session>, Error> {
        let (address, until) = (self.changeover.address(), usable_until(session));
        let pause = (session.lifetime / 20).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        loop {
            let deadline = until.max(Instant::now()) + LATE_LOGIN_WAIT;
            let error = match tokio::time::timeout_at(deadline, self.open()).await {
                Ok(Ok(Opened { connection, stream: Some(stream), session: next })) => {
                    match self.changeover.continue_on(connection, stream, next.map(usable_until)).await {
                        Ok(()) => return Ok(next),
                        Err(error) => error,
                    }
                }
                Ok(Ok(Opened { stream: None, .. })) => unreachable!("every SASL connection can be replaced"),
                Ok(Err(error)) => error,
                Err(_) => {
                    Error::Connect { address: address.to_string(), reason: "the login timed out".into() }
                }
            };
            if Instant::now() >= until {
                return Err(error);
            }
            tracing::warn!(%address, %error, "cannot replace the SASL session of a connection yet");
            tokio::time::sleep_until(until.min(Instant::now() + pause)).await;
        }
    }

    /// Opens a connection and verifies the cluster id, because the address may now lead to another cluster.
    async fn open(&self) -> Result<Opened, Error> {
        let opened = self.dialer.open(self.changeover.address()).await?;
        let Some(expected) = &self.cluster_id else { return Ok(opened) };
        let (request, timeout) = (metadata_request(Some(&[])), opened.connection.request_timeout());
        let response =
            opened.connection.call_bounded(&METADATA, &request, timeout, METADATA_FRAME_BYTES_MAX).await?;
        match Metadata::from(response).cluster_id {
            Some(found) if *found != **expected => {
                Err(Error::WrongCluster { expected: expected.to_string(), found })
            }
            _ => Ok(opened),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_session_is_replaced_at_a_jittered_time_while_it_is_usable() {
        let session = Session { started: Instant::now(), lifetime: Duration::from_secs(3600) };
        let minutes = |at: Instant| ((at - session.started).as_secs_f64() / 60.0).round() as u64;
        assert_eq!([0, 128, 255].map(|random| minutes(renew_at(session, random))), [42, 45, 48]);
        assert_eq!(minutes(usable_until(session)), 54);
    }
}
