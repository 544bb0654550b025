//! The brokers, topics and partition leaders of a cluster, as a Metadata response reports them.

mod epochs;
#[cfg(test)]
pub(crate) mod fixture;
mod newest;

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::MetadataResponse;
use litemap::LiteMap;
use uuid::Uuid;

use crate::error::ErrorCode;
use crate::net::bounds_check::Field::{self, Array, Bool, I16, I32, Since, Str, Tags, Until};
use crate::net::connection::Api;
use crate::net::connection::versions::api;

pub(crate) use epochs::HighestEpochs;
pub(crate) use newest::newest;

/// Version 4 is the first that can forbid the creation of a topic. Version 7 adds leader epochs, and version 10
/// adds topic ids.
pub(crate) static METADATA: Api = api!(
    Metadata,
    versions: [12, 11, 10, 9, 8, 7, 6, 5, 4],
    flexible_from: 9,
    response: &[I32, Array(BROKER), Str, I32, Array(TOPIC), Since(8, &[Until(10, &[I32])]), Tags]
);
const BROKER: &[Field] = &[I32, Str, I32, Str, Tags];
const TOPIC: &[Field] =
    &[I16, Str, Since(10, &[Field::Uuid]), Bool, Array(PARTITION), Since(8, &[I32]), Tags];
const PARTITION: &[Field] =
    &[I16, I32, I32, Since(7, &[I32]), Array(&[I32]), Array(&[I32]), Since(5, &[Array(&[I32])]), Tags];

/// One Metadata response.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// The cluster id that the broker reports.
    pub cluster_id: Option<String>,
    /// The `host:port` address of each broker, by broker id.
    pub brokers: BTreeMap<i32, Arc<str>>,
    /// The broker id of the controller. A KRaft cluster reports an arbitrary broker here.
    pub controller: Option<i32>,
    pub topics: BTreeMap<String, Result<TopicMetadata, ErrorCode>>,
    /// True if the broker offers no version of OffsetForLeaderEpoch. Brokers that elect leaders among replicas
    /// offer it, including every Apache Kafka since 0.11.
    pub lacks_elections: bool,
}

impl Metadata {
    /// Returns true if naming this partition's leader, in place of another one at the same epoch, only spreads
    /// load. Brokers on shared storage, such as WarpStream's, do that, and each of them serves every partition.
    ///
    /// Apache Kafka never names two leaders under one topic id and epoch, so the second rule cannot hide one of
    /// its elections.
    pub fn is_routing_hint(&self, topic: &TopicMetadata, partition: &PartitionMetadata) -> bool {
        let Some(leader) = partition.leader else { return false };
        self.lacks_elections || (!topic.topic_id.is_nil() && partition.replicas == [leader])
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicMetadata {
    /// The topic id. It is nil if the broker has no topic ids (before Kafka 2.8).
    pub topic_id: Uuid,
    pub is_internal: bool,
    /// The partitions by index. The readings of one client share them while they do not change.
    pub partitions: Arc<PartitionMap>,
}

/// Most topics have so few partitions that a `BTreeMap` would be mostly empty.
pub type PartitionMap = LiteMap<i32, PartitionMetadata>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The broker id of the partition leader, or `None` while the partition has no leader.
    pub leader: Option<i32>,
    /// The leader epoch, or -1 if the broker reports none.
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub in_sync_replicas: Vec<i32>,
}

impl From<MetadataResponse> for Metadata {
    fn from(response: MetadataResponse) -> Self {
        let brokers = response
            .brokers
            .into_iter()
            .map(|b| {
                // An IPv6 address needs brackets when a port follows it.
                let host =
                    if b.host.contains(':') { format!("[{}]", b.host.as_str()) } else { b.host.to_string() };
                (b.node_id.0, Arc::from(format!("{host}:{}", b.port)))
            })
            .collect();
        let topics = response
            .topics
            .into_iter()
            .filter_map(|t| {
                let name = t.name?.to_string();
                if let Some(code) = ErrorCode::of(t.error_code) {
                    return Some((name, Err(code)));
                }
                let mut partitions = PartitionMap::with_capacity(t.partitions.len());
                partitions.extend(t.partitions.into_iter().map(|p| {
                    let partition = PartitionMetadata {
                        leader: (p.leader_id.0 >= 0).then_some(p.leader_id.0),
                        leader_epoch: p.leader_epoch,
                        replicas: p.replica_nodes.iter().map(|b| b.0).collect(),
                        in_sync_replicas: p.isr_nodes.iter().map(|b| b.0).collect(),
                    };
                    (p.partition_index, partition)
                }));
                let partitions = Arc::new(partitions);
                Some((
                    name,
                    Ok(TopicMetadata { topic_id: t.topic_id, is_internal: t.is_internal, partitions }),
                ))
            })
            .collect();
        let controller = Some(response.controller_id.0).filter(|id| *id >= 0);
        let cluster_id = response.cluster_id.map(|id| id.to_string());
        Self { cluster_id, brokers, controller, topics, lacks_elections: false }
    }
}
