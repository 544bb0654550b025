//! Metadata responses for unit tests.

use std::sync::Arc;

use uuid::Uuid;

use super::{Metadata, PartitionMetadata, TopicMetadata};
use crate::error::ErrorCode;

pub const TOPIC: &str = "orders";

/// Returns a topic with one (leader, leader epoch) for each partition, on brokers 1 to 3. Id 0 is no topic id, and
/// leader -1 is no leader.
pub fn topic(id: u8, leaders: &[(i32, i32)]) -> TopicMetadata {
    let partition = |&(leader, leader_epoch): &(i32, i32)| PartitionMetadata {
        leader: (leader >= 0).then_some(leader),
        leader_epoch,
        replicas: vec![1, 2, 3],
        in_sync_replicas: vec![1, 2, 3],
    };
    let partitions = (0..).zip(leaders.iter().map(partition)).collect();
    TopicMetadata {
        topic_id: Uuid::from_bytes([id; 16]),
        is_internal: false,
        partitions: Arc::new(partitions),
    }
}

/// Returns a response about [`TOPIC`] that lists these brokers.
pub fn response(brokers: &[i32], topic: Option<TopicMetadata>) -> Metadata {
    Metadata {
        brokers: brokers.iter().map(|id| (*id, format!("broker-{id}:9092").into())).collect(),
        topics: [(TOPIC.to_owned(), topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))].into(),
        ..Metadata::default()
    }
}
