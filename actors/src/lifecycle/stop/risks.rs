//! Records the risks that a stop observes.

use catalog::MirrorTopic;
use catalog::risks::{RiskChange, RiskKind};

use super::{SOURCE_LIMIT, StopJob};
use crate::sync::group_offsets::settings::OffsetSettings;

impl StopJob {
    /// Records the synced groups that still consume the source topic. The stop does not wait for them.
    pub(super) async fn record_source_consumers(&self, mirror: &MirrorTopic) {
        let link = self.catalog.applied().catalog.links.get(&self.key.link).cloned();
        let Some(settings) = link.and_then(|link| OffsetSettings::of(&link.configs)) else { return };
        let source = self.clusters.group_source();
        let risk = self.locks.source_consumers.risk(source, &settings, mirror, SOURCE_LIMIT).await;
        // Positions on a stopped topic are not meant to reach the source.
        self.record_risks(vec![risk, RiskChange::of_mirror(mirror, RiskKind::GroupNotSyncedBack, None)])
            .await;
    }

    /// Waits until the catalog has the changes. The stop could not end without the catalog either.
    pub(super) async fn record_risks(&self, changes: Vec<RiskChange>) {
        for action in self.catalog.risk_commands(&self.key.link, changes) {
            if let Err(refusal) = self.catalog.submit_with_retry(action).await {
                tracing::info!(topic = %self.key.topic, %refusal, "the catalog rejected the risks of the stop");
            }
        }
    }
}
