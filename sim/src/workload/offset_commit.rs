//! Commits offsets for the applications of a script.

use anyhow::{Context as _, Result};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest};

use crate::env::clusters::{Side, topic_name};
use crate::model::group_offsets::source_metadata;
use crate::model::source_history::TopicPartition;
use crate::workload::producer::any_broker;

const COMMIT_VERSION: i16 = 8;

/// Commits an offset without joining the group. Only the coordinator accepts the request.
pub async fn commit(
    side: Side,
    group: &'static str,
    (topic, partition): &TopicPartition,
    offset: i64,
) -> Result<()> {
    let row = OffsetCommitRequestPartition::default()
        .with_partition_index(*partition)
        .with_committed_offset(offset)
        .with_committed_metadata(Some(source_metadata(offset, 0).into()));
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(vec![row]);
    let request =
        &OffsetCommitRequest::default().with_group_id(GroupId(group.into())).with_topics(vec![topic]);
    let accepted = any_broker(side, |mut connection| async move {
        let response = connection.call(COMMIT_VERSION, request).await.ok()?;
        (response.topics.first()?.partitions.first()?.error_code == 0).then_some(())
    });
    accepted.await.context("no broker accepts the commit")
}
