//! Compares the end of a mirror partition that does not run with its source. A running partition notices a foreign
//! write or a truncated source. Without this check, the lag of a paused or stopping partition would count
//! such records as mirrored.

use catalog::MirrorTopic;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets::{self, LogEnds};
use kafka::{Client, Connection, Metadata};
use uuid::Uuid;

use super::error::TailError;
use super::tail_check::{self, WriterIdentity};
use super::{invisible_tail, topic_partition};
use crate::clusters::link_clusters::{LinkClusters, LinkMetadata};

/// The maximum number of partitions that one caller compares at once. Each holds a batch of both logs.
pub const CONCURRENT_COMPARISONS_MAX: usize = 16;

/// One partition at its leader.
struct Log {
    leader: i32,
    connection: Connection,
    at: TopicPartition,
    topic_id: Uuid,
    ends: LogEnds,
}

impl Log {
    async fn open(client: &Client, metadata: &Metadata, at: TopicPartition) -> Option<Self> {
        let topic = metadata.topics.get(&*at.topic)?.as_ref().ok()?;
        let partition = topic.partitions.get(&at.partition)?;
        let leader = partition.leader?;
        let connection = client.control(leader).await.ok()?;
        let ends =
            offsets::log_ends(&connection, &at.topic, at.partition, partition.leader_epoch).await.ok()?;
        Some(Self { leader, connection, at, topic_id: topic.topic_id, ends })
    }
}

/// Returns whether the last batch and the last records below `end` are the source's, or `None` if a log cannot be
/// read.
pub async fn matches_source(
    clusters: &LinkClusters,
    metadata: &LinkMetadata,
    mirror: &MirrorTopic,
    index: u32,
    end: i64,
) -> Option<bool> {
    if end <= mirror.start_offset(index as usize) {
        return Some(true);
    }
    LogPair::open(clusters, metadata, mirror, index).await?.matches(clusters, mirror, index, end).await
}

/// A mirror partition and its source, with their offsets.
pub struct LogPair {
    own: Log,
    source: Log,
}

impl LogPair {
    pub async fn open(
        clusters: &LinkClusters,
        metadata: &LinkMetadata,
        mirror: &MirrorTopic,
        index: u32,
    ) -> Option<Self> {
        let (own, source) = tokio::join!(
            Log::open(clusters.destination(), &metadata.destination, topic_partition(&mirror.name, index)),
            Log::open(clusters.source(), &metadata.source, topic_partition(&mirror.source_topic, index)),
        );
        Some(Self { own: own?, source: source? })
    }

    /// Compares the logs as [`matches_source`] describes.
    pub async fn matches(
        self,
        clusters: &LinkClusters,
        mirror: &MirrorTopic,
        index: u32,
        end: i64,
    ) -> Option<bool> {
        let Self { own, source } = self;
        let partition = mirror.partitions.get(index as usize)?;
        let start_offset = mirror.start_offset(index as usize);
        if end <= own.ends.start_offset {
            return Some(true);
        }
        let tail =
            tail_check::read_with_others(clusters.destination(), own.leader, &own.at, own.topic_id, end - 1)
                .await
                .ok()?;
        let writer = WriterIdentity {
            producer: mirror.producer?,
            fill: partition.fill.as_ref(),
            adopted_end: mirror.adopted_end(index),
            is_repaired: mirror.repaired_end(index).is_some(),
        };
        if tail_check::check_writer(tail.as_ref(), writer).is_err() {
            return Some(false);
        }
        let mut records = None;
        if !tail.as_ref().is_some_and(invisible_tail::has_records) {
            let from = start_offset.max(own.ends.start_offset);
            records = invisible_tail::read_records_below(&own.connection, &own.at, own.topic_id, from, end)
                .await
                .ok()?;
        }
        // Replicas of a compacted source differ in what they have removed, and its mirror leaves out keyless records.
        let is_compacted = crate::config::topic::may_be_compacted(&mirror.configs);
        let first_offset = source.ends.start_offset.max(start_offset);
        for batch in tail.iter().chain(&records) {
            if tail_check::has_same_records(
                &source.connection,
                &source.at,
                source.topic_id,
                source.ends,
                batch,
            )
            .await
            {
                continue;
            }
            match tail_check::verify(
                clusters.source(),
                &source.connection,
                &source.at,
                source.topic_id,
                source.ends,
                first_offset,
                Some(batch),
            )
            .await
            {
                Ok(()) => {}
                Err(failure) if is_compacted && tail_check::lacks_a_record(batch, &failure) => {}
                Err(TailError::Mismatch { .. }) => return Some(false),
                Err(_) => return None,
            }
        }
        Some(true)
    }
}
