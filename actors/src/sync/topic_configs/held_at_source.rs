//! Records the source's values of the held configs and of the key for dead letters in the catalog, so that a stop can
//! set them when the source is unavailable.

use catalog::{Action, MirrorKey, MirrorTopic};
use data_path::config::topic::values_at_stop;

use super::{ConfigSyncRound, Configs};
use crate::sync::SyncWriter;
use crate::sync::context::LinkContext;

impl ConfigSyncRound<'_> {
    /// Records the source's values of the held configs if they have changed.
    pub(super) async fn record_held_at_source(&self, mirror: &MirrorTopic, source_configs: &Configs) {
        let SyncWriter::Sync(LinkContext { catalog, link, .. }) = self.writer else { return };
        let applied = catalog.applied();
        let Some(current_link) = applied.catalog.links.get(link) else { return };
        let upstream = applied
            .catalog
            .routes()
            .holder_of_configs(current_link, &mirror.source_topic)
            .map(|holder| holder.overridden_source_configs.clone());
        let at_source = upstream.unwrap_or_else(|| values_at_stop(source_configs));
        let owner = mirror.manager_assignment();
        let Some(assignment_epoch) =
            owner.map(|owner| owner.epoch).filter(|_| at_source != mirror.overridden_source_configs)
        else {
            return;
        };
        let mirror = MirrorKey { link: link.clone(), topic: mirror.name.clone() };
        let action = Action::RecordOverriddenConfigs { mirror, assignment_epoch, at_source };
        // The catalog rejects the action if the mirror has a new manager, which records the values instead.
        let _ = catalog.submit(action).await;
    }
}
