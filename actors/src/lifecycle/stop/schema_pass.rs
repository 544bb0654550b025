//! Holds a promotion until the schema sync has run a full pass that began after the source's last record.

use catalog::Action;
use catalog::schemas::{SYNC_ENABLE_KEY, SchemaStep};

use super::StopJob;

/// The pass that a promotion has asked for, and the sum of the source's log end offsets at that time.
#[derive(Clone, Copy)]
pub(super) struct WantedPass {
    number: u64,
    source_ends: i64,
}

impl StopJob {
    /// Returns what a mirror that has caught up with `source_ends` still waits for.
    pub(super) async fn wait_for_schemas(
        &self,
        wanted: &mut Option<WantedPass>,
        source_ends: i64,
    ) -> Option<String> {
        let link = self.link();
        let flows_back = self.catalog.applied().catalog.opposite_schema_sync(&link).is_some();
        if !link.syncs_schemas() || link.schemas.phase.has_ended() || flows_back {
            return None;
        }
        match wanted.filter(|wanted| wanted.source_ends == source_ends) {
            Some(wanted) if link.schemas.finished_pass >= wanted.number => return None,
            Some(_) => {}
            None => {
                *wanted = self.request_schema_pass().await.map(|number| WantedPass { number, source_ends })
            }
        }
        let obstacle =
            if link.is_paused() { Some("the link is paused") } else { link.schemas.error.as_deref() };
        let advice =
            obstacle.map(|why| format!(": {why}; to proceed without it, turn {SYNC_ENABLE_KEY} off"));
        Some(format!("the last pass of the schema sync{}", advice.unwrap_or_default()))
    }

    /// Returns `None` if the catalog is unavailable. The caller then asks again.
    async fn request_schema_pass(&self) -> Option<u64> {
        let action =
            Action::AdvanceSchemas { link: self.key.link.clone(), term: 0, step: SchemaStep::WantPass };
        self.catalog.submit(action).await.ok()?;
        Some(self.catalog.read().await.ok()?.catalog.links.get(&self.key.link)?.schemas.wanted_pass)
    }
}
