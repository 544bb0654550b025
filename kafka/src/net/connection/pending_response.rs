//! Waits for a response and enforces the deadline of its request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Api, RequestKind, Shared};
use crate::error::Error;

/// A handle to the response of a submitted request.
pub struct PendingResponse {
    pub(super) receiver: oneshot::Receiver<Result<Bytes, Error>>,
    pub(super) deadline: Deadline,
    pub(super) shared: Arc<Shared>,
}

impl PendingResponse {
    /// Waits for the response body. If the request's deadline passes first, the connection is closed. This
    /// method is cancel safe.
    pub async fn wait(&mut self) -> Result<Bytes, Error> {
        let received = self.shared.within(&mut self.deadline, &mut self.receiver).await?;
        received.unwrap_or_else(|_| Err(self.shared.close_reason()))
    }
}

pub(super) struct Deadline {
    api: &'static Api,
    timeout: Duration,
    at: Instant,
}

impl Deadline {
    pub(super) fn new(api: &'static Api, timeout: Duration) -> Self {
        Self { api, timeout, at: Instant::now() + timeout }
    }
}

impl Shared {
    /// Runs `step` until the deadline, which a mute can extend. After the deadline the connection is closed.
    pub(super) async fn within<T>(
        &self,
        deadline: &mut Deadline,
        step: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let mut step = std::pin::pin!(step);
        loop {
            if let Ok(output) = tokio::time::timeout_at(deadline.at, &mut step).await {
                return Ok(output);
            }
            deadline.at = self.extend(deadline).inspect_err(|error| self.close(error.clone()))?;
        }
    }

    fn extend(&self, Deadline { api, timeout, .. }: &Deadline) -> Result<Instant, Error> {
        let (state, now) = (self.state.lock(), Instant::now());
        let extended =
            state.mute.extended_deadline(now, (RequestKind::of(api.key), *timeout), state.in_flight_kinds());
        extended.ok_or_else(|| match state.mute.until(now) {
            Some(until) => self.closed_error(format!(
                "{} timed out after {timeout:?} because a quota has muted the connection for another {} s",
                api.name,
                (until - now).as_secs()
            )),
            None => Error::Deadline { address: self.address.to_string(), what: api.name, after: *timeout },
        })
    }
}
