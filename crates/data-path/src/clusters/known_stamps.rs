//! Tells a reading of a recovery topic which stamps this node's catalog has (ADR 31).

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::LinkId;
use catalog::ownership::RecordStamps;
use parking_lot::Mutex;

use crate::support::catalog_port::CatalogPort;

/// The default has no catalog, as for a plan in memory, and contradicts no record.
#[derive(Clone, Default)]
pub struct KnownStamps {
    catalog: Option<Arc<dyn CatalogPort>>,
    /// The links that this process has owned. Their catalog was current, so a removed record is an accident.
    owned: Arc<Mutex<BTreeSet<LinkId>>>,
    ignores_removals: bool,
}

impl KnownStamps {
    /// All links of a process share the result.
    pub fn for_links(catalog: Arc<dyn CatalogPort>) -> Self {
        Self { catalog: Some(catalog), ..Self::default() }
    }

    /// A request cannot tell when a record was removed, so it leaves that verdict to the link's manager.
    pub fn for_requests(catalog: Arc<dyn CatalogPort>) -> Self {
        Self { ignores_removals: true, ..Self::for_links(catalog) }
    }

    pub(super) fn of(&self, link: &LinkId) -> RecordStamps {
        let recorded =
            self.catalog.as_ref().and_then(|port| Some(port.applied().catalog.links.get(link)?.stamps));
        // The deletion of a link removes its record after the catalog has forgotten it.
        let mut stamps = recorded.unwrap_or(RecordStamps { last_ms: i64::MAX, ..RecordStamps::default() });
        stamps.expects_record &= !self.ignores_removals && !self.has_owned(link);
        stamps
    }

    pub(super) fn has_owned(&self, link: &LinkId) -> bool {
        self.owned.lock().contains(link)
    }

    pub(super) fn note_ownership(&self, link: &LinkId) {
        let Some(port) = &self.catalog else { return };
        let mut owned = self.owned.lock();
        if owned.insert(link.clone()) {
            let applied = port.applied();
            owned.retain(|id| applied.catalog.links.contains_key(id));
        }
    }
}
