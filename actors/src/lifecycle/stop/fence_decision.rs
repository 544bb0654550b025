//! Waits for the catalog to decide whether a stop needs a fence ([`catalog::writers`]).

use std::sync::Arc;
use std::time::Duration;

use catalog::stop::StopKind;
use catalog::{Action, Feature, MirrorTopic};
use consensus::Applied;

use super::StopJob;

/// A healthy node acknowledges within a few round trips. A failover is urgent, so it waits only briefly for the others.
const FAILOVER_WAIT: Duration = Duration::from_secs(3);
/// A promotion is planned, so it also outlasts a Raft election.
const PROMOTION_WAIT: Duration = Duration::from_secs(10);

impl StopJob {
    /// Returns when the catalog has decided whether to fence, or when this node is no longer responsible for
    /// the stop.
    pub(super) async fn await_fence_decision(&self) {
        let Some(mirror) = self.mirror(true) else { return };
        let (Some(producer), Some(stop)) = (mirror.producer, &mirror.stop) else { return };
        let is_tracked = self.catalog.applied().catalog.supports(Feature::Writers);
        // The acknowledgements of a failover bring the last known lag, even when the fence is decided already.
        let wants_lag = is_tracked && stop.kind == StopKind::FailOver;
        let limit = match stop.kind {
            StopKind::FailOver => FAILOVER_WAIT,
            StopKind::Promote => PROMOTION_WAIT,
        };
        self.set_waiting("its current and former owners to acknowledge the stop".into());
        let is_done = |mirror: &MirrorTopic| {
            mirror.unacknowledged().is_empty() || !(wants_lag || mirror.writers.is_undecided())
        };
        if tokio::time::timeout(limit, self.until(is_done)).await.is_err() {
            tracing::info!(topic = %self.key.topic, ?limit, "not every owner acknowledged the stop in time");
        }
        if self.mirror(true).is_some_and(|mirror| mirror.writers.is_undecided()) {
            self.set_waiting("the Raft leader to record whether the stop needs a fence".into());
            let action = Action::DecideFence { mirror: self.key.clone(), producer };
            if let Err(refusal) = self.catalog.submit_with_retry(action).await {
                tracing::info!(topic = %self.key.topic, %refusal, "the catalog did not decide the fence");
            }
            self.until(|mirror| !mirror.writers.is_undecided()).await;
        }
    }

    /// Waits until the mirror in the applied catalog satisfies the condition or is deleted.
    async fn until(&self, condition: impl Fn(&MirrorTopic) -> bool) {
        let holds = |applied: &Arc<Applied>| applied.catalog.mirror(&self.key).is_none_or(|m| condition(m));
        if self.catalog.watch().wait_for(holds).await.is_err() {
            // Consensus has stopped on this node, so no decision will ever be applied here.
            std::future::pending::<()>().await;
        }
    }
}
