//! Reads the log ends of a stopping mirror and of its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::MirrorTopic;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::{Client, Metadata, TopicMetadata};
use tokio::time::Instant;

use super::StopJob;
use super::catch_up::LogEndPair;
use super::confirm::{self, LogEndReading, NEXT_STEP};
use crate::clusters::log::topic_partition;

impl StopJob {
    /// Reads the log ends of every partition, first at the mirror and then at the source. An error says what
    /// the promotion waits for.
    pub(super) async fn read_log_ends(&self, mirror: &MirrorTopic) -> Result<LogEndReading, String> {
        let unsettled = |p: &catalog::model::MirrorPartition| p.prefix.is_some_and(|prefix| !prefix.settled);
        if self.link().is_paused() {
            return Err("the link to be resumed".into());
        }
        if mirror.partitions.iter().any(unsettled) {
            return Err("the missing prefix to be filled and durably trimmed".into());
        }
        let (source, destination) = (self.clusters.source(), self.clusters.destination());
        let at_destination = destination.metadata(Some(&[&mirror.name])).await;
        let at_destination = at_destination.map_err(|e| format!("the destination to respond: {e}"))?;
        let at_source = source.metadata(Some(&[&mirror.source_topic])).await;
        let at_source = at_source.map_err(|e| format!("the source to respond: {e}"))?;
        let source_topic = topic(&at_source, &mirror.source_topic, "source")?;
        if !mirror.source_topic_id.may_match(source_topic.topic_id.as_bytes()) {
            return Err(format!(
                "topic '{}' at the source was recreated: its topic id has changed",
                mirror.source_topic
            ));
        }
        let at_source = source_topic.partitions.len();
        let count = mirror.partitions.len();
        if at_source != count {
            return Err(format!("the mirror's {count} partitions to become {at_source}, as the source has"));
        }
        let mirror_topic = topic(&at_destination, &mirror.name, "destination")?;
        if !mirror.destination_topic_id.may_match(mirror_topic.topic_id.as_bytes()) {
            return Err(format!(
                "topic '{}' at the destination was recreated: its topic id has changed",
                mirror.name
            ));
        }
        if let Some(message) = confirm::leaderless(source_topic) {
            return Err(message);
        }
        // Records above the high watermark can still be lost. They do not count at the mirror, but they do
        // count at the source.
        let mirror_ends =
            read_end_offsets(destination, mirror_topic, &mirror.name, EndOffsetKind::HighWatermark).await;
        let mirror_ends = mirror_ends.map_err(|e| format!("the destination: {e}"))?;
        let requested = Instant::now();
        let source_ends =
            read_end_offsets(source, source_topic, &mirror.source_topic, EndOffsetKind::LogEnd).await;
        let source_ends = source_ends.map_err(|e| format!("the source: {e}. {NEXT_STEP}"))?;
        let both = |partition: &u32| {
            let (mirror, source) = (*mirror_ends.get(partition)?, *source_ends.get(partition)?);
            Some(LogEndPair { mirror, source })
        };
        let ends = (0..count as u32).map(|partition| (partition, both(&partition))).collect();
        Ok(LogEndReading {
            requested_at: requested,
            ends,
            source: source_topic.clone(),
            destination: mirror_topic.clone(),
        })
    }

    /// Returns the source's log end offsets for the partitions whose leaders respond and are confirmed.
    pub(super) async fn source_ends(&self, mirror: &MirrorTopic) -> Option<BTreeMap<u32, i64>> {
        let (source, name) = (self.clusters.source(), &mirror.source_topic);
        let metadata = source.metadata(Some(&[name])).await.ok()?;
        let topic = topic(&metadata, name, "source").ok()?;
        if !mirror.source_topic_id.may_match(topic.topic_id.as_bytes()) {
            return None;
        }
        let ends = read_end_offsets(source, topic, name, EndOffsetKind::LogEnd).await.ok()?;
        // The confirmation also checks that the name still belongs to this topic id.
        Some(confirm::keep_confirmed(source, name, topic, ends).await)
    }
}

fn topic<'a>(metadata: &'a Metadata, name: &str, side: &str) -> Result<&'a TopicMetadata, String> {
    match metadata.topics.get(name) {
        Some(Ok(found)) => Ok(found),
        Some(Err(code)) => Err(format!("topic '{name}' at the {side}: {code}")),
        None => Err(format!("topic '{name}' to be in the {side}'s metadata")),
    }
}

#[derive(Clone, Copy)]
enum EndOffsetKind {
    LogEnd,
    HighWatermark,
}

/// Returns the end offset of each partition. A partition without a leader or without a result is omitted. An
/// error names the leader that failed.
async fn read_end_offsets(
    client: &Client,
    topic: &TopicMetadata,
    name: &Arc<str>,
    kind: EndOffsetKind,
) -> Result<BTreeMap<u32, i64>, String> {
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    for (partition, found) in &topic.partitions {
        let Some(leader) = found.leader else { continue };
        let at = topic_partition(name, *partition as u32);
        by_leader.entry(leader).or_default().push((at, found.leader_epoch));
    }
    let mut all = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let failed =
            |error| format!("broker {leader} leads partitions of '{name}' and did not respond: {error}");
        let connection = client.control(leader).await.map_err(failed)?;
        let ends = match kind {
            EndOffsetKind::LogEnd => offsets::end_offsets(&connection, &partitions).await,
            EndOffsetKind::HighWatermark => offsets::high_watermarks(&connection, &partitions).await,
        };
        let ends = ends.map_err(failed)?;
        all.extend(ends.into_iter().map(|(at, end)| (at.partition as u32, end)));
    }
    Ok(all)
}
