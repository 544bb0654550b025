//! The services that every task of a link starts from.

use std::sync::Arc;

use catalog::{Link, LinkId, MirrorKey, MirrorTopic, NodeId};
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

/// Returns true if `node` may set up, sync and stop the mirror now. The catalog also names a node for a mirror whose link
/// has no manager yet, because older releases have let that node work.
pub(crate) fn manages_mirror(mirror: &MirrorTopic, node: NodeId) -> bool {
    mirror.manager.assignment.is_some() && mirror.is_managed_by(node)
}
