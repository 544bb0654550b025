//! Reads the high watermarks of many topics, with a few requests for each broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::TopicId;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::{Client, Error, Metadata, TopicMetadata};

/// The number of partitions per request. It keeps responses well below the size limit of a control
/// connection.
const PARTITIONS_PER_REQUEST: usize = 2_000;

/// The high watermarks of each topic, indexed by partition.
pub(crate) type TopicEnds = BTreeMap<Arc<str>, Vec<i64>>;

/// Reads all partitions of the topics. A topic is left out if it was recreated or a partition cannot be read.
pub(crate) async fn of_topics(
    client: &Client,
    topics: BTreeMap<Arc<str>, TopicId>,
) -> Result<TopicEnds, Error> {
    let names: Vec<&str> = topics.keys().map(|name| &**name).collect();
    let metadata = client.metadata(Some(&names)).await?;
    let mut partitions = Vec::new();
    for (topic, id) in &topics {
        let Some(Ok(found)) = metadata.topics.get(&**topic) else { continue };
        partitions.extend(
            found
                .partitions
                .keys()
                .map(|&partition| (TopicPartition { topic: topic.clone(), partition }, *id)),
        );
    }
    let found = of_partitions(client, &metadata, partitions.iter()).await;
    let by_topic = partitions.chunk_by(|(a, _), (b, _)| a.topic == b.topic);
    Ok(by_topic
        .filter_map(|all| {
            Some((
                all.first()?.0.topic.clone(),
                all.iter().map(|(at, _)| found.get(at).copied()).collect::<Option<_>>()?,
            ))
        })
        .collect())
}

/// Returns the high watermarks of the partitions whose topic has the given id and whose leader responds.
pub async fn of_partitions(
    client: &Client,
    metadata: &Metadata,
    partitions: impl Iterator<Item = &(TopicPartition, TopicId)>,
) -> BTreeMap<TopicPartition, i64> {
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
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
    for (leader, partitions) in by_leader {
        let Ok(connection) = client.control(leader).await else { continue };
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
            match offsets::high_watermarks(&connection, chunk).await {
                Ok(found) => all.extend(found),
                Err(error) => {
                    tracing::debug!(%error, "cannot read the high watermarks of a broker");
                    break;
                }
            }
        }
    }
    all
}

/// Returns true unless the topic was recreated, in which case its offsets say nothing about the lag. Old
/// brokers have no topic ids.
pub(crate) fn is_same_topic(topic: &TopicMetadata, id: TopicId) -> bool {
    id.is_none() || topic.topic_id.is_nil() || *topic.topic_id.as_bytes() == id.0
}
