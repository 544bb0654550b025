//! The structured arguments of actions.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::fleet::PartitionKey;
use crate::model::{LinkId, MirrorKey, NodeId, SourceObservation, TopicId, WatermarkSample};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewLink {
    /// The proposer generates the id at random.
    pub id: LinkId,
    pub name: Arc<str>,
    pub destination: Arc<str>,
    pub source: Option<Arc<str>>,
    pub source_cluster_id: Arc<str>,
    pub configs: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMirror {
    pub mirror: MirrorKey,
    pub source_topic: Arc<str>,
    pub source_topic_id: TopicId,
    pub partitions: u32,
    pub replication_factor: Option<i16>,
    pub configs: BTreeMap<String, String>,
}

/// The information that a node reports about itself when it starts or joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    pub name: Arc<str>,
    /// The `host:port` at which peers reach the node. `None` in a single-node fleet.
    pub address: Option<Arc<str>>,
    /// The [`crate::fleet::LEVEL`] of the node's build.
    pub level: u32,
    pub version: Arc<str>,
}

/// One entry of a placement plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub mirror: MirrorKey,
    pub partition: u32,
    pub node: NodeId,
    /// The assignment epoch that the planner saw. `None` for a partition without an assignment.
    pub expected_epoch: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedPartition {
    pub key: PartitionKey,
    pub assignment_epoch: u64,
    /// True if a request from the owner may still reach the destination.
    pub in_doubt: bool,
}

/// The maximum number of partitions in one command. Each takes about 100 bytes.
pub const LAGS_MAX: usize = 1_024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagSamples {
    pub key: PartitionKey,
    pub assignment_epoch: u64,
    /// The samples of the source's high watermark that the mirror has not reached yet, oldest first.
    pub samples: Arc<[WatermarkSample]>,
}

/// One partition of [`Action::RecordSourceEnds`](super::Action::RecordSourceEnds).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedEnd {
    pub key: PartitionKey,
    pub assignment_epoch: u64,
    /// `None` withdraws the observation, because the source responds again.
    pub seen: Option<SourceObservation>,
}
