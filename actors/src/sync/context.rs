//! The services that every task of a link starts from.

use std::sync::Arc;

use catalog::{Catalog, Link, LinkId, MirrorKey, NodeId};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use kafka::client::Dial;

use crate::sync::duty::Duty;
use crate::sync::locks::SyncLocks;

#[derive(Clone)]
pub struct LinkContext {
    pub link: LinkId,
    pub link_name: Arc<str>,
    pub node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub locks: Arc<SyncLocks>,
    pub catalog: Arc<dyn CatalogPort>,
    pub registry: Arc<StatusRegistry>,
    pub dial: Arc<dyn Dial>,
}

impl LinkContext {
    /// Returns the link as this node has applied it, or `None` once it is deleted.
    pub fn applied_link(&self) -> Option<Arc<Link>> {
        self.catalog.applied().catalog.links.get(&self.link).cloned()
    }

    /// Returns true if this node has the duty.
    pub fn has_duty(&self, duty: Duty, catalog: &Catalog, link: &Link) -> bool {
        duty.is_here(&*self.catalog, catalog, link)
    }

    pub fn key(&self, topic: &Arc<str>) -> MirrorKey {
        MirrorKey { link: self.link.clone(), topic: topic.clone() }
    }
}
