//! The data that the fleet replicates. The rules for changing it are in [`crate::apply`].

mod cluster;
mod failure;
mod ids;
mod link;
mod mirror;
mod partition;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::AclRecord;
use crate::audit::AuditTrail;
use crate::events::Events;
use crate::fleet::{Fleet, Node};

pub use cluster::Cluster;
pub use failure::{Divergence, Failure, MirrorError};
pub use ids::{LinkId, MirrorKey, NodeId, TopicId};
pub use link::Link;
pub(crate) use link::is_enabled;
pub use mirror::{MirrorStatus, MirrorTopic, ProducerIdentity};
pub use partition::{
    Assignment, EarlyDeletion, KeylessRecords, LostOffsets, MirrorPartition, MissedDeletions, Prefix,
    SourceObservation, WatermarkSample,
};

/// The replicated state. Large values are behind an `Arc`, so publishing the catalog after each log entry
/// copies only pointers. [`crate::codec`] defines the encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub nodes: BTreeMap<NodeId, Node>,
    /// The clusters, by registered name.
    pub clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub links: BTreeMap<LinkId, Arc<Link>>,
    pub fleet: Fleet,
    /// For each link, the source topics whose mirrors were deleted while it was configured for auto-creation.
    /// The link does not auto-create these mirrors again.
    pub deleted_mirrors: BTreeMap<LinkId, Arc<crate::PersistentSet<Arc<str>>>>,
    /// The ACL sync state of each link that has any.
    pub acls: BTreeMap<LinkId, Arc<AclRecord>>,
    pub events: Arc<Events>,
    pub positions: Arc<crate::positions::SavedPositions>,
    pub audit: Arc<AuditTrail>,
    /// `None` until the fleet has needed a key for stored secrets.
    pub secret_key: Option<crate::secret_keys::SecretKey>,
    /// The capabilities of registered clusters and of links' sources, by Kafka cluster id.
    pub capabilities: BTreeMap<Arc<str>, Arc<crate::Capabilities>>,
    pub relays: Arc<crate::relays::Relays>,
    pub restored_offsets: crate::restored_offsets::PendingOffsets,
    pub write_blocks: crate::write_blocks::WriteBlocks,
    pub unfinished: BTreeMap<LinkId, Arc<crate::unfinished::UnfinishedStops>>,
}

impl Catalog {
    /// Returns the link with this name on a destination, which is given by registered name or Kafka cluster
    /// id.
    pub fn link_on(&self, destination: &str, name: &str) -> Option<&Arc<Link>> {
        self.links.values().find(|l| {
            &*l.name == name && (&*l.destination == destination || &*l.destination_cluster_id == destination)
        })
    }

    /// Returns the cluster with this registered name or Kafka cluster id.
    pub fn cluster(&self, name_or_id: &str) -> Option<&Arc<Cluster>> {
        self.clusters
            .get(name_or_id)
            .or_else(|| self.clusters.values().find(|cluster| &*cluster.cluster_id == name_or_id))
    }

    pub fn mirror(&self, key: &MirrorKey) -> Option<&Arc<MirrorTopic>> {
        self.links.get(&key.link)?.mirrors.get(&key.topic)
    }
}
