//! Waits for the credit for a fetch, and serves the live partitions from the reserve meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::exchange::PlannedFetch;
use super::priority::Turn;
use super::{CREDIT_WAIT, FetchAssignment, FetcherTask, Inbox};
use crate::pipeline::credit::CreditReservation;

/// The pause between two fetches from the reserve. They don't wait at the broker, because the reserve is small.
const LIVE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A wait for credit is shown after this time.
const LONG_CREDIT_WAIT: Duration = Duration::from_secs(5);

impl PlannedFetch {
    fn within(mut self, bytes: usize) -> Self {
        self.limits.response_bytes_max = self.limits.response_bytes_max.min(bytes as i32);
        self
    }
}

impl FetcherTask {
    /// Waits for the credit for the planned response, or for another oversized batch. After a long wait, it plans the
    /// fetch again, and returns `None` if none is needed any more.
    pub(super) async fn reserve(
        &mut self,
        inbox: &mut Inbox,
        planned: PlannedFetch,
    ) -> Result<Option<(PlannedFetch, CreditReservation)>, Error> {
        let bytes = self.oversized_bytes.max(planned.limits.response_bytes_max as usize);
        let credit = self.credit.clone();
        let mut reserve = Box::pin(async move { credit.reserve(bytes).await });
        if let Ok(reserved) = timeout(LIVE_POLL_INTERVAL, &mut reserve).await {
            return Ok(Some((planned, reserved)));
        }
        // Other fetchers queue behind this wait, so it must go on during a fetch from the reserve.
        let mut waiting = JoinSet::new();
        waiting.spawn(reserve);
        let began_at = Instant::now();
        while !self.entries.is_empty() && !inbox.is_closed() {
            let are_live_served = self.fetch_from_reserve(inbox).await?;
            if began_at.elapsed() >= LONG_CREDIT_WAIT {
                self.show_credit_wait(are_live_served);
            }
            let has_more = are_live_served && self.entries.values().any(FetchAssignment::is_behind);
            let wait = timeout(if has_more { CREDIT_WAIT } else { LIVE_POLL_INTERVAL }, waiting.join_next());
            let Ok(Some(ended)) = self.handle_commands_during(inbox, wait).await else { continue };
            let reserved = ended.map_err(|error| Error::Closed {
                address: self.connection.address().into(),
                reason: format!("the wait for credit failed: {error}"),
            })?;
            if self.connection.muted_until().is_some() {
                break;
            }
            return Ok(self.plan(planned.turn).map(|planned| (planned.within(bytes), reserved)));
        }
        Ok(None)
    }

    /// Returns true if the live partitions were fetched.
    async fn fetch_from_reserve(&mut self, inbox: &mut Inbox) -> Result<bool, Error> {
        if self.connection.muted_until().is_some() {
            return Ok(false);
        }
        let Some((reserved, bytes)) = self.credit.try_reserve_for_live() else { return Ok(false) };
        let Some(planned) = self.plan(Turn::Live(Duration::ZERO)) else { return Ok(false) };
        self.exchange(inbox, planned.within(bytes), reserved).await?;
        Ok(true)
    }

    fn show_credit_wait(&self, are_live_served: bool) {
        let text =
            Arc::from("it is not fetched, because other partitions hold the link's memory for records");
        let now_ms = self.clock.now_ms();
        for entry in self.entries.values().filter(|entry| !(are_live_served && entry.is_live())) {
            if entry.stats.outstanding_bytes.load(Ordering::Relaxed) == 0 {
                entry.stats.causes().record_fault(&text, now_ms);
            }
        }
    }
}
