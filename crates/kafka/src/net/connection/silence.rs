//! Notices that a broker owes a response, long before the request's own deadline.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tokio::time::{Instant, timeout_at};

use super::{Connection, Shared};
use crate::error::Error;

/// A handle that does not keep its connection open.
pub(crate) struct WeakConnection(Weak<Shared>);

impl WeakConnection {
    pub fn is_open(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.state.lock().closed.is_none())
    }

    pub fn is(&self, connection: &Connection) -> bool {
        self.0.as_ptr() == Arc::as_ptr(&connection.shared)
    }

    /// Returns the address and the shortest response time.
    pub fn round_trip(&self) -> Option<(Arc<str>, Duration)> {
        let shared = self.0.upgrade()?;
        Some((shared.address.clone(), Duration::from_micros(shared.round_trip_us.load(Ordering::Relaxed))))
    }

    /// Describes a request that has waited for `delay_min` or longer, and returns the time at which it was sent.
    pub fn delay(&self, now: Instant, delay_min: Duration) -> Option<(Instant, String)> {
        let shared = self.0.upgrade()?;
        let address = &shared.address;
        let state = shared.state.lock();
        if state.mute.until(now).is_some_and(|until| until >= now + delay_min) {
            return Some((now, format!("{address} holds requests back because of a quota")));
        }
        let oldest = state.in_flight.front().filter(|request| now >= request.sent_at + delay_min)?;
        let api = ApiKey::try_from(oldest.key).ok()?;
        Some((oldest.sent_at, format!("{address} has not responded to {api:?} yet")))
    }
}

impl Connection {
    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.shared))
    }

    /// Awaits reads on this connection, and closes it if the broker sends nothing for `silence_max`. Neither a long
    /// queue nor a quota counts as silence.
    ///
    /// # Errors
    /// Returns [`Error::Deadline`] for `what`, or the error of `reads`.
    pub async fn unless_silent<T>(
        &self,
        what: &'static str,
        silence_max: Duration,
        reads: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut reads = std::pin::pin!(reads);
        let mut since = Instant::now();
        loop {
            if let Ok(result) = timeout_at(since + silence_max, &mut reads).await {
                return result;
            }
            match self.shared.last_byte_at().max(self.muted_until()) {
                Some(later) if later > since => since = later,
                _ => break,
            }
        }
        let error = Error::Deadline { address: self.address().to_owned(), what, after: silence_max };
        self.shared.close(error.clone());
        Err(error)
    }
}
