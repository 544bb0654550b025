//! The services that every task of a link starts from.

use std::sync::Arc;

use catalog::{Link, LinkId, MirrorKey, NodeId};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use kafka::client::Dial;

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

    /// Returns true if this node is the link's manager. No node is during a handover, or before the first one is named.
    pub fn manages(&self, link: &Link) -> bool {
        link.manager.node() == Some(self.node)
    }

    pub fn key(&self, topic: &Arc<str>) -> MirrorKey {
        MirrorKey { link: self.link.clone(), topic: topic.clone() }
    }
}
