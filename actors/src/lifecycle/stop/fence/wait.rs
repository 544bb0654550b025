//! Waits until former owners can no longer write, where no fence can keep them out.

use catalog::Capabilities;
use data_path::clusters::capabilities;
use data_path::config::timeouts::TAKEOVER_WAIT;
use tokio::time::Instant;

use super::{EstablishedFence, FenceAttempt, FenceRetryState};

const WAIT: &str = "the leases and requests of its former owners to expire";

impl EstablishedFence<'_> {
    /// Returns false at once if the destination can be fenced. Otherwise it waits, adds a remark and returns true.
    ///
    /// Every write to such a destination needs a lease, and no lease is granted to a node that has not seen the stop.
    pub(super) async fn wait_if_unfenceable(
        &mut self,
        retry_state: &mut FenceRetryState,
    ) -> Result<bool, String> {
        if retry_state.lacking.is_none() {
            // The catalog has no capabilities for a cluster that an older version registered.
            let offered = capabilities::read(self.attempt.destination, &Capabilities::default()).await;
            retry_state.lacking = offered.map_err(|error| error.to_string())?.unguarded_because();
        }
        let Some(lacking) = retry_state.lacking else { return Ok(false) };
        // A frozen broker may have old requests in its sockets, so the wait starts when every leader has responded.
        self.wait_until_replicated().await?;
        let since = *retry_state.waiting_since.get_or_insert_with(Instant::now);
        self.attempt.show(WAIT);
        tokio::time::sleep_until(since + TAKEOVER_WAIT).await;
        self.remarks.push(remark(&format!("the destination lacks the capability {}", lacking.name())));
        Ok(true)
    }
}

/// Waits and adds a remark, because the markers that a fence needs for the reason `why` were refused.
pub(super) async fn wait_out(attempt: &FenceAttempt<'_>, why: &str, remarks: &mut Vec<String>) {
    attempt.show(WAIT);
    remarks.push(remark(&format!(
        "{why}, and Lockstep is not permitted to write markers there (grant CLUSTER_ACTION on the cluster, or ALTER \
         from Kafka 3.8 on)"
    )));
    tokio::time::sleep(TAKEOVER_WAIT).await;
}

fn remark(cause: &str) -> String {
    format!(
        "{cause}. Owners that did not confirm their stop are not fenced; Lockstep waited {} s for them instead",
        TAKEOVER_WAIT.as_secs()
    )
}
