//! The arguments of a partition's actor and of its helper tasks.

use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorKey;

use crate::clusters::link_clusters::LinkClusters;
use crate::partition::context::ResumeContext;
use crate::partition::trim_age::TrimAge;
use crate::pipeline::Pipeline;
use crate::status::metrics::MirrorMetrics;
use crate::status::registry::PartitionStats;
use crate::support::catalog_port::CatalogPort;
use crate::support::partition_locks::PartitionLocks;

pub struct PartitionArguments {
    pub mirror: MirrorKey,
    pub partition: u32,
    pub assignment_epoch: u64,
    /// A number that is unique among the actors that this link's supervisor has started.
    pub instance: u32,
    /// True if the previous owner may have requests in flight.
    pub unclean: bool,
    /// How long earlier requests may still arrive after the partition leader has responded.
    pub wait: Duration,
    /// The input of each resume check. `in_flight_expiry` and `has_lease` are set again for every check.
    pub context: ResumeContext,
    pub clusters: Arc<LinkClusters>,
    pub pipeline: Arc<Pipeline>,
    pub locks: Arc<PartitionLocks>,
    pub stats: Arc<PartitionStats>,
    pub trim_age: Arc<TrimAge>,
    pub metrics: Arc<MirrorMetrics>,
    pub catalog: Arc<dyn CatalogPort>,
}

/// A mirror partition and the assignment epoch under which this node owns it.
pub struct OwnedPartition<'a> {
    pub mirror: &'a MirrorKey,
    pub partition: u32,
    pub assignment_epoch: u64,
}
