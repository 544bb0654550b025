//! Reads the high watermarks of many topics, with a few requests for each broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::TopicId;
use kafka::api::fetch::TopicPartition;
use kafka::{Client, Error, Metadata, TopicMetadata};

use super::log_offsets::{self, ByLeader, OffsetKind, ask_leaders};

/// The high watermarks of each topic, indexed by partition.
pub(crate) type TopicEnds = BTreeMap<Arc<str>, Vec<i64>>;

/// Reads all partitions of the topics. A topic is left out if it was recreated or a partition cannot be read.
pub(crate) async fn of_topics(
    client: &Client,
    topics: BTreeMap<Arc<str>, TopicId>,
) -> Result<TopicEnds, Error> {
    let readings = log_offsets::read(client, &topics, OffsetKind::HighWatermark).await?;
    let read = readings.into_iter().filter_map(|(name, reading)| Some((name, reading.ok()?)));
    let whole = read.filter(|(_, topic)| {
        !topic.offsets.is_empty() && topic.offsets.len() == topic.metadata.partitions.len()
    });
    Ok(whole.map(|(name, topic)| (name, topic.offsets.into_values().collect())).collect())
}

/// Returns the high watermarks of the partitions whose topic has the given id and whose leader responds.
pub async fn of_partitions(
    client: &Client,
    metadata: &Metadata,
    partitions: impl Iterator<Item = &(TopicPartition, TopicId)>,
) -> BTreeMap<TopicPartition, i64> {
    let mut by_leader = ByLeader::new();
    for (partition, id) in partitions {
        let Some(Ok(topic)) = metadata.topics.get(&*partition.topic) else { continue };
        if !is_same_topic(topic, *id) {
            continue;
        }
        let Some(found) = topic.partitions.get(&partition.partition) else { continue };
        let Some(leader) = found.leader else { continue };
        by_leader.entry(leader).or_default().push((partition.clone(), found.leader_epoch));
    }
    let mut all = BTreeMap::new();
    for response in ask_leaders(client, by_leader, OffsetKind::HighWatermark).await.into_values() {
        match response {
            Ok(response) => all.extend(response.offsets),
            Err(error) => tracing::debug!(%error, "cannot read the high watermarks of a broker"),
        }
    }
    all
}

/// Returns true unless the topic was recreated, in which case its offsets say nothing about the lag. Old
/// brokers have no topic ids.
pub(crate) fn is_same_topic(topic: &TopicMetadata, id: TopicId) -> bool {
    id.is_none() || topic.topic_id.is_nil() || *topic.topic_id.as_bytes() == id.0
}
