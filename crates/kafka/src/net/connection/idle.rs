//! Keeps a connection from being idle for `connections.max.idle.ms`, so that no load balancer, NAT gateway or
//! broker forgets it.
//!
//! Other clients close an idle connection. Lockstep sends an ApiVersions request instead, because an unbroken
//! connection is its proof that the broker has not restarted. After a new connection, every partition would
//! have to read both of its logs again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::versions::API_VERSIONS;
use super::{Connection, Shared, panic_guard};
use crate::error::Error;

impl Connection {
    /// Sends a heartbeat whenever the connection has been idle for half of `idle_max`. A heartbeat without a
    /// response closes the connection.
    pub fn limit_idle_time(&self, idle_max: Duration) {
        let task = panic_guard::spawn(&self.shared, run(self.shared.clone(), idle_max / 2));
        self.shared.abort_on_close(task.abort_handle());
    }
}

async fn run(shared: Arc<Shared>, interval: Duration) {
    loop {
        if let Some(later) = postponed_until(&shared, interval) {
            tokio::time::sleep_until(later).await;
        } else if heartbeat(&shared).await.is_err() {
            return;
        }
    }
}

/// Returns the time at which a heartbeat may be due, or `None` if one is due now.
fn postponed_until(shared: &Shared, interval: Duration) -> Option<Instant> {
    let now = Instant::now();
    let due_at = shared.last_byte_at().map_or(now, |at| at + interval);
    let state = shared.state.lock();
    let due_at = due_at.max(state.mute.until(now).unwrap_or(now));
    if due_at > now {
        return Some(due_at);
    }
    let is_busy = !state.in_flight.is_empty() || shared.queued.load(Ordering::Acquire) > 0;
    (is_busy || state.session.holds_requests(now)).then(|| now + interval)
}

impl super::Connection {
    /// Sends a request that needs no grant and costs the broker next to no work.
    ///
    /// # Errors
    /// Returns an error if the connection has ended or the broker does not respond in time.
    pub async fn heartbeat(&self) -> Result<(), Error> {
        heartbeat(&self.shared).await
    }
}

async fn heartbeat(shared: &Arc<Shared>) -> Result<(), Error> {
    // Version 0 has no body. A broker that lacks it responds with an error code, which serves as well.
    let (limit, timeout) = (super::CONTROL_FRAME_BYTES_MAX, shared.request_timeout);
    shared.start(&API_VERSIONS, (0, false), Vec::new(), limit, timeout, None).await?.wait().await.map(drop)
}
