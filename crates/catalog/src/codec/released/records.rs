//! Frozen copies of the model types that gain fields, as formats 4 to 15 lay them out.
//!
//! A conversion from a copy gives every other field its default value.
//! [`super::snapshot`] carries the remaining fields of format 15.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use crate::adoption::ExistingTopicState;
use crate::failback::{self, FailbackMode};
use crate::fleet::{self, Authority, FleetId, JoinToken, NodeState, PartitionKey};
use crate::model::{
    self, Assignment, Failure, LinkId, MirrorKey, MirrorStatus, NodeId, Prefix, ProducerIdentity, TopicId,
};
use crate::stop::{self, StopKind, StoppedPartition};

#[derive(Deserialize)]
pub(super) struct Node {
    pub name: Arc<str>,
    pub starts: u64,
    pub address: Option<Arc<str>>,
    pub state: NodeState,
    pub level: u32,
    pub version: Arc<str>,
}

impl From<Node> for fleet::Node {
    fn from(old: Node) -> Self {
        Self {
            name: old.name,
            starts: old.starts,
            address: old.address,
            state: old.state,
            level: old.level,
            version: old.version,
            ..Default::default()
        }
    }
}

#[derive(Default, Deserialize)]
pub(super) struct Fleet {
    pub id: Option<FleetId>,
    pub authorities: Vec<Authority>,
    pub join_tokens: BTreeMap<Arc<str>, JoinToken>,
    pub removed: BTreeMap<NodeId, i64>,
    pub hand_overs: BTreeMap<PartitionKey, NodeId>,
    pub deleted_epoch_max: u64,
}

impl From<Fleet> for fleet::Fleet {
    fn from(old: Fleet) -> Self {
        Self {
            id: old.id,
            authorities: old.authorities,
            join_tokens: old.join_tokens,
            removed: old.removed,
            hand_overs: old.hand_overs,
            deleted_epoch_max: old.deleted_epoch_max,
            ..Default::default()
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Cluster {
    pub name: Arc<str>,
    pub cluster_id: Arc<str>,
    pub configs: BTreeMap<String, String>,
}

impl From<Cluster> for model::Cluster {
    fn from(old: Cluster) -> Self {
        Self { name: old.name, cluster_id: old.cluster_id, configs: old.configs, ..Default::default() }
    }
}

#[derive(Deserialize)]
pub(super) struct Link {
    pub id: LinkId,
    pub name: Arc<str>,
    pub destination: Arc<str>,
    pub source: Option<Arc<str>>,
    pub source_cluster_id: Arc<str>,
    pub destination_cluster_id: Arc<str>,
    pub configs: BTreeMap<String, String>,
    pub mirrors: BTreeMap<Arc<str>, MirrorTopic>,
}

impl From<Link> for model::Link {
    fn from(old: Link) -> Self {
        Self {
            id: old.id,
            name: old.name,
            destination: old.destination,
            source: old.source,
            source_cluster_id: old.source_cluster_id,
            destination_cluster_id: old.destination_cluster_id,
            configs: old.configs,
            mirrors: old
                .mirrors
                .into_iter()
                .map(|(topic, mirror)| (topic, Arc::new(mirror.into())))
                .collect(),
            ..Default::default()
        }
    }
}

#[derive(Deserialize)]
pub(super) struct MirrorTopic {
    pub name: Arc<str>,
    pub source_topic: Arc<str>,
    pub source_topic_id: TopicId,
    pub destination_topic_id: TopicId,
    pub replication_factor: Option<i16>,
    pub configs: BTreeMap<String, String>,
    pub status: MirrorStatus,
    pub status_since_ms: i64,
    pub producer: Option<ProducerIdentity>,
    pub stop: Option<Stop>,
    pub partitions: Vec<MirrorPartition>,
}

impl From<MirrorTopic> for model::MirrorTopic {
    fn from(old: MirrorTopic) -> Self {
        Self {
            name: old.name,
            source_topic: old.source_topic,
            source_topic_id: old.source_topic_id,
            destination_topic_id: old.destination_topic_id,
            replication_factor: old.replication_factor,
            configs: old.configs.into(),
            status: old.status,
            status_since_ms: old.status_since_ms,
            producer: old.producer,
            stop: old.stop.map(Into::into),
            partitions: old.partitions.into_iter().map(Into::into).collect(),
            ..Default::default()
        }
    }
}

#[derive(Deserialize)]
pub(super) struct MirrorPartition {
    pub assignment: Option<Assignment>,
    pub failure: Option<Failure>,
    pub prefix: Option<Prefix>,
}

impl From<MirrorPartition> for model::MirrorPartition {
    fn from(old: MirrorPartition) -> Self {
        Self { assignment: old.assignment, failure: old.failure, prefix: old.prefix, ..Default::default() }
    }
}

#[derive(Deserialize)]
pub(super) struct Stop {
    pub kind: StopKind,
    pub requested_at_ms: i64,
    pub before: MirrorStatus,
    pub fenced_at_ms: Option<i64>,
    pub ends: Vec<StoppedPartition>,
    pub remarks: Vec<Arc<str>>,
}

impl From<Stop> for stop::Stop {
    fn from(old: Stop) -> Self {
        Self {
            kind: old.kind,
            requested_at_ms: old.requested_at_ms,
            before: old.before,
            fenced_at_ms: old.fenced_at_ms,
            ends: old.ends,
            remarks: old.remarks,
            reversal: None,
            is_wave: false,
        }
    }
}

#[derive(Deserialize)]
pub(super) struct FormerSource {
    pub mode: FailbackMode,
    pub stopped_mirror: MirrorKey,
    pub topic: ExistingTopicState,
}

impl From<FormerSource> for failback::FormerSource {
    fn from(old: FormerSource) -> Self {
        Self { mode: old.mode, stopped_mirror: old.stopped_mirror, topic: old.topic, remarks: Vec::new() }
    }
}
