//! A broker that has lost its controller and keeps running.
//!
//! The controller fences such a broker, so the rest of the cluster treats it as stopped. The broker itself never learns
//! of that. It answers reads without an error, from the metadata, logs and group offsets that it had.

use kafka_protocol::messages::ApiKey;

use crate::cluster::Cluster;
use crate::fault::Caller;

/// The requests that a cut-off broker answers. Any other request ends its connection without effect.
const READS: [ApiKey; 12] = [
    ApiKey::ApiVersions,
    ApiKey::Metadata,
    ApiKey::DescribeCluster,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::DescribeProducers,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeAcls,
    ApiKey::FindCoordinator,
    ApiKey::ListGroups,
    ApiKey::OffsetFetch,
];

pub(crate) struct CutOff {
    /// A copy of the cluster from the moment of the cut.
    pub frozen: Cluster,
    /// Only clients whose id starts with this still reach the broker.
    pub client_id_prefix: String,
}

impl CutOff {
    pub fn can_serve(&self, caller: &Caller) -> bool {
        READS.contains(&caller.api) && caller.client_id.starts_with(&self.client_id_prefix)
    }
}
