//! Tells a reading of a recovery topic which stamps this node's catalog has (ADR 31).

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::ownership::RecordStamps;
use catalog::{Link, LinkId};
use parking_lot::Mutex;

use crate::support::catalog_port::CatalogPort;

/// The default has no catalog, as for a plan in memory, and contradicts no record.
#[derive(Clone, Default)]
pub struct KnownStamps {
    catalog: Option<Arc<dyn CatalogPort>>,
    /// The links that this process has owned. Their catalog was current, so a removed record is an accident.
    owned: Arc<Mutex<BTreeSet<LinkId>>>,
    /// Only the tasks of a link have this. A request cannot tell what has happened before its process began.
    starts: Option<Starts>,
}

/// The times at which the process began, and at which it took up the link.
#[derive(Clone, Copy)]
pub(super) struct Starts {
    pub process_ms: i64,
    pub link_ms: i64,
}

impl KnownStamps {
    /// All links of a process share the result.
    pub fn for_process(catalog: Arc<dyn CatalogPort>, now_ms: i64) -> Self {
        Self { starts: Some(Starts { process_ms: now_ms, link_ms: now_ms }), ..Self::for_requests(catalog) }
    }

    pub fn for_link(&self, now_ms: i64) -> Self {
        Self { starts: self.starts.map(|starts| Starts { link_ms: now_ms, ..starts }), ..self.clone() }
    }

    /// A request leaves the verdict on a removed record or a written mirror to the link's tasks.
    pub fn for_requests(catalog: Arc<dyn CatalogPort>) -> Self {
        Self { catalog: Some(catalog), ..Self::default() }
    }

    /// Returns the link, if nothing has vouched for this process's catalog yet and a mirror could speak against it.
    pub(super) fn unproven(&self, id: &LinkId) -> Option<(Arc<Link>, Starts)> {
        let starts = self.starts.filter(|_| !self.has_owned(id))?;
        let link = self.catalog.as_ref()?.applied().catalog.links.get(id)?.clone();
        let is_in_question = starts.process_ms > link.stamps.last_ms
            && link.mirrors.values().any(|mirror| mirror.may_have_moved_on(starts.process_ms));
        is_in_question.then_some((link, starts))
    }

    pub(super) fn of(&self, link: &LinkId) -> RecordStamps {
        let recorded =
            self.catalog.as_ref().and_then(|port| Some(port.applied().catalog.links.get(link)?.stamps));
        // The deletion of a link removes its record after the catalog has forgotten it.
        let mut stamps = recorded.unwrap_or(RecordStamps { last_ms: i64::MAX, ..RecordStamps::default() });
        stamps.expects_record &= self.starts.is_some() && !self.has_owned(link);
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
