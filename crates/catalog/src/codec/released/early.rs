//! Catalog formats 1 to 3, which are converted to format 4 when they are read.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use super::records::{Cluster, Fleet, Link, MirrorPartition, MirrorTopic, Node};
use super::snapshot::Snapshot;
use crate::fleet::{self, Authority, FleetId, JoinToken, PartitionKey};
use crate::model::{LinkId, MirrorStatus, NodeId, ProducerIdentity, TopicId};

/// Format 1 describes a single-node fleet.
#[derive(Deserialize)]
pub(super) struct CatalogV1 {
    nodes: BTreeMap<NodeId, NodeV1>,
    clusters: BTreeMap<Arc<str>, Cluster>,
    links: BTreeMap<LinkId, LinkV3>,
}

#[derive(Deserialize)]
struct NodeV1 {
    name: Arc<str>,
    starts: u64,
}

impl From<CatalogV1> for Snapshot {
    fn from(CatalogV1 { nodes, clusters, links }: CatalogV1) -> Self {
        let node = |NodeV1 { name, starts }| Node::from(&fleet::Node::of_level_1(name, starts));
        let nodes = nodes.into_iter().map(|(id, old)| (id, node(old))).collect();
        CatalogV3 { nodes, clusters, links, fleet: Fleet::default() }.into()
    }
}

/// Format 2 adds fleets of several nodes.
#[derive(Deserialize)]
pub(super) struct CatalogV2 {
    nodes: BTreeMap<NodeId, Node>,
    clusters: BTreeMap<Arc<str>, Cluster>,
    links: BTreeMap<LinkId, LinkV3>,
    fleet: FleetV2,
}

#[derive(Deserialize)]
struct FleetV2 {
    id: Option<FleetId>,
    authorities: Vec<Authority>,
    join_tokens: BTreeMap<Arc<str>, JoinToken>,
    removed: BTreeMap<NodeId, i64>,
    hand_overs: BTreeMap<PartitionKey, NodeId>,
}

impl From<CatalogV2> for Snapshot {
    fn from(CatalogV2 { nodes, clusters, links, fleet }: CatalogV2) -> Self {
        let FleetV2 { id, authorities, join_tokens, removed, hand_overs } = fleet;
        let fleet = Fleet { id, authorities, join_tokens, removed, hand_overs, deleted_epoch_max: 0 };
        CatalogV3 { nodes, clusters, links, fleet }.into()
    }
}

/// Format 3 adds the highest assignment epoch of deleted mirrors. Its mirrors have no stop yet.
#[derive(Deserialize)]
pub(super) struct CatalogV3 {
    nodes: BTreeMap<NodeId, Node>,
    clusters: BTreeMap<Arc<str>, Cluster>,
    links: BTreeMap<LinkId, LinkV3>,
    fleet: Fleet,
}

#[derive(Deserialize)]
struct LinkV3 {
    id: LinkId,
    name: Arc<str>,
    destination: Arc<str>,
    source: Option<Arc<str>>,
    source_cluster_id: Arc<str>,
    destination_cluster_id: Arc<str>,
    configs: BTreeMap<String, String>,
    mirrors: BTreeMap<Arc<str>, MirrorTopicV3>,
}

#[derive(Deserialize)]
struct MirrorTopicV3 {
    name: Arc<str>,
    source_topic: Arc<str>,
    source_topic_id: TopicId,
    destination_topic_id: TopicId,
    replication_factor: Option<i16>,
    configs: BTreeMap<String, String>,
    status: MirrorStatus,
    status_since_ms: i64,
    producer: Option<ProducerIdentity>,
    partitions: Vec<MirrorPartition>,
}

impl From<CatalogV3> for Snapshot {
    fn from(CatalogV3 { nodes, clusters, links, fleet }: CatalogV3) -> Self {
        let links = links.into_iter().map(|(id, link)| (id, link.into())).collect();
        Self { nodes, clusters, links, fleet, ..Self::default() }
    }
}

impl From<LinkV3> for Link {
    fn from(old: LinkV3) -> Self {
        Self {
            id: old.id,
            name: old.name,
            destination: old.destination,
            source: old.source,
            source_cluster_id: old.source_cluster_id,
            destination_cluster_id: old.destination_cluster_id,
            configs: old.configs,
            mirrors: old.mirrors.into_iter().map(|(topic, mirror)| (topic, mirror.into())).collect(),
        }
    }
}

impl From<MirrorTopicV3> for MirrorTopic {
    fn from(old: MirrorTopicV3) -> Self {
        Self {
            name: old.name,
            source_topic: old.source_topic,
            source_topic_id: old.source_topic_id,
            destination_topic_id: old.destination_topic_id,
            replication_factor: old.replication_factor,
            configs: old.configs,
            status: old.status,
            status_since_ms: old.status_since_ms,
            producer: old.producer,
            stop: None,
            partitions: old.partitions,
        }
    }
}
