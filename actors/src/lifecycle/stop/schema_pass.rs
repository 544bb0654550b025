//! Holds a promotion until the schema sync has run a full pass that began after the source's last record.

use catalog::schemas::{SYNC_ENABLE_KEY, SchemaStep};
use catalog::{Action, LinkId};

use super::StopJob;

/// The pass that a promotion has asked for, and the sum of the source's log end offsets at that time.
pub(super) struct WantedPass {
    provider: LinkId,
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
        let (own, catalog) = (self.link(), self.catalog.applied().catalog.clone());
        let link = catalog.schema_provider(&own);
        if !catalog.should_import_schemas(link) {
            return None;
        }
        match wanted.as_ref().filter(|wanted| wanted.source_ends == source_ends && wanted.provider == link.id)
        {
            Some(wanted) if link.schemas.finished_pass >= wanted.number => return None,
            Some(_) => {}
            None => {
                let number = self.request_schema_pass(&link.id).await;
                *wanted = number.map(|number| WantedPass { provider: link.id.clone(), number, source_ends });
            }
        }
        let obstacle =
            if link.is_paused() { Some("the link is paused") } else { link.schemas.error.as_deref() };
        let mut text = "the last pass of the schema sync".to_owned();
        text.extend((link.id != own.id).then(|| format!(" of link '{}'", link.name)));
        text.extend(
            obstacle.map(|why| format!(": {why}; to proceed without it, turn {SYNC_ENABLE_KEY} off")),
        );
        Some(text)
    }

    /// Returns `None` if the catalog is unavailable. The caller then asks again.
    async fn request_schema_pass(&self, link: &LinkId) -> Option<u64> {
        let action = Action::AdvanceSchemas { link: link.clone(), term: 0, step: SchemaStep::WantPass };
        self.catalog.submit(action).await.ok()?;
        Some(self.catalog.read().await.ok()?.catalog.links.get(link)?.schemas.wanted_pass)
    }
}
