//! Records the risks that a stop observes.

use catalog::risks::RiskChange;

use super::StopJob;

impl StopJob {
    /// Waits until the catalog has the changes. The stop could not end without the catalog either.
    pub(super) async fn record_risks(&self, changes: Vec<RiskChange>) {
        for action in self.catalog.risk_commands(&self.key.link, changes) {
            if let Err(refusal) = self.catalog.submit_with_retry(action).await {
                tracing::info!(topic = %self.key.topic, %refusal, "the catalog rejected the risks of the stop");
            }
        }
    }
}
