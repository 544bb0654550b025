//! The data that the fleet replicates. The rules for changing it are in [`crate::apply`].
//!
//! - [`fleet`]: members, certificate authorities, join tokens and handovers.
//! - [`events`]: the history of changes, with their causes and initiators.
//! - [`audit`]: the changes that callers of the API requested, and the attempts that the API refused.
//! - [`homes`]: what a destination has of its own, and the routes of ACLs.
//! - [`stop`]: promotion and failover.
//! - [`stop_offsets`]: the committed offsets to which a revert returns groups.
//! - [`whereabouts`]: whether the clients have followed a stop.
//! - [`unfinished`]: the ACLs, configs and offsets that a stop still owes its topic.
//! - [`failback`], [`adoption`]: how a topic that already holds records becomes a mirror.
//! - [`history_skip`]: the partitions that a failback empties instead of copying them again.
//! - [`defaults`]: the configs that a link has unless somebody sets them.
//! - [`latest`]: the source topics to which a link's start at `latest` applies.
//! - [`following`]: the configs that a reverse link takes from its original.
//! - [`preparation`]: the new mirrors that wait for prepared directories on the brokers.
//! - [`writers`]: the nodes that may write to a mirror topic, and whether its stop needs a fence.
//! - [`fillers`]: the filler records that the destination's log cleaner has yet to remove.
//! - [`replaced_configs`]: the topic configs to restore once those fillers are gone.
//! - [`restored_offsets`]: the committed offsets that a restore has yet to put back.
//! - [`risks`]: what tasks have observed that weakens a link's protection.
//! - [`access`]: the users whom a destination would refuse, or allows to write to a mirror.
//! - [`topic_checks`]: the last known partitions, replicas and config floors of a mirror topic.
//! - [`transactions`]: which mirrors have transactions, and so belong into a cut.
//! - [`positions`]: the committed group offsets that count as Lockstep's own commits.
//! - [`own_readers`]: the groups that read mirrors and belong to the destination.
//! - [`abandoned`]: the times since which a source has lacked synced offsets.
//! - [`share_groups`]: where share groups are to start, and which of their configs are copies.
//! - [`ordering`]: the mirrors for which group offsets wait.
//! - [`cuts`]: the consistent cut on which a failover lands.
//! - [`deleted_topics`]: the copies of the topics that a source has deleted.
//! - [`schema_scope`]: the contexts, ids and subjects that a schema sync holds.
//! - [`schemas`]: the phases and findings of the schema sync.
//! - [`link_operation`] and [`write_blocks`]: operations on a whole link, and the ACLs of a cut-over.
//! - [`read_only`]: the ACLs that keep other writers out of mirrors.
//! - [`capabilities`]: what each Kafka cluster can do.
//! - [`relays`]: the relays through which nodes reach a source behind a firewall.
//! - [`secret_keys`]: the id of the key that encrypts stored secrets.
//! - [`persistent`]: the collections for everything that grows with the number of topics.

pub mod abandoned;
pub mod access;
pub mod acls;
pub mod adoption;
pub mod audit;
pub mod capabilities;
mod cluster;
pub mod cuts;
pub mod defaults;
pub mod delay;
pub mod deleted_topics;
pub mod events;
pub mod failback;
mod failure;
pub mod fill;
pub mod fillers;
pub mod fleet;
pub mod following;
pub mod guests;
pub mod hiding;
pub mod history_skip;
pub mod homes;
mod ids;
pub mod latest;
mod link;
pub mod link_operation;
pub mod manager;
pub mod milestones;
mod mirror;
pub mod ordering;
pub mod own_readers;
pub mod ownership;
mod partition;
pub mod persistent;
pub mod positions;
pub mod preparation;
pub mod read_only;
pub mod relays;
pub mod replaced_configs;
pub mod rescue;
pub mod restored_offsets;
pub mod revocations;
pub mod risks;
pub mod schema_scope;
pub mod schemas;
pub mod secret_keys;
pub mod share_groups;
pub mod single_replica;
pub mod stop;
pub mod stop_offsets;
pub mod topic_checks;
pub mod transactions;
pub mod unfinished;
pub mod upgrade;
pub mod whereabouts;
pub mod write_blocks;
pub mod writers;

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
    pub read_only: crate::read_only::ReadOnlyDenies,
    /// The start times of each member's latest processes, in the order in which they were recorded.
    pub processes: BTreeMap<NodeId, Vec<i64>>,
    pub milestones: Arc<crate::milestones::Milestones>,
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
