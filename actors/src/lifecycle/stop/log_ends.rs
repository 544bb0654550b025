//! Reads the log ends of stopping mirrors and of their sources.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{MirrorTopic, TopicId};
use data_path::clusters::link_clusters::{LinkClusters, LinkMetadata};
use data_path::clusters::log_offsets::{self, OffsetKind, Readings, Unreadable};
use kafka::TopicMetadata;
use tokio::time::Instant;

use super::catch_up::LogEndPair;
use crate::sync::side::Side;
use crate::sync::wait::Wait;

/// The log ends of a mirror and its source, and the metadata that was used to read them.
pub(super) struct LogEndReading {
    /// The source's log ends were valid between these two times.
    pub requested_at: Instant,
    pub received_at: Instant,
    pub ends: BTreeMap<u32, Option<LogEndPair>>,
    pub source: TopicMetadata,
    pub destination: TopicMetadata,
}

/// The log ends of a set of mirrors.
pub(super) struct LogEnds {
    mirrors: Readings,
    sources: Readings,
}

impl LogEnds {
    /// Reads all mirrors, and then all sources. It first tries the leaders in `known`.
    pub async fn read(
        clusters: &LinkClusters,
        known: &LinkMetadata,
        mirrors: &[Arc<MirrorTopic>],
    ) -> Result<Self, Wait> {
        let silent = |side: Side| move |error: kafka::Error| Wait::Cluster { side, error: Arc::new(error) };
        let at_destination =
            mirrors.iter().map(|mirror| (mirror.name.clone(), mirror.destination_topic_id)).collect();
        // Two mirrors may follow different topics of one name, so each checks the id for itself.
        let at_source = mirrors.iter().map(|mirror| (mirror.source_topic.clone(), TopicId::NONE)).collect();
        // Records above the high watermark can still be lost. They do not count at the mirror, but they do
        // count at the source.
        let mirrors = log_offsets::read_from_known_leaders(
            clusters.destination(),
            &known.destination,
            &at_destination,
            OffsetKind::HighWatermark,
        )
        .await;
        let mirrors = mirrors.map_err(silent(Side::Destination))?;
        let sources = log_offsets::read_from_known_leaders(
            clusters.source(),
            &known.source,
            &at_source,
            OffsetKind::LogEnd,
        )
        .await;
        Ok(Self { mirrors, sources: sources.map_err(silent(Side::Source))? })
    }

    /// Returns the reading of one mirror of the set.
    pub fn of(&self, mirror: &MirrorTopic) -> Result<LogEndReading, Wait> {
        let at_source = |cause: &Unreadable| Wait::Topic {
            side: Side::Source,
            name: mirror.source_topic.clone(),
            cause: cause.clone(),
        };
        let source = self.sources[&mirror.source_topic].as_ref().map_err(at_source)?;
        if !mirror.source_topic_id.may_match(source.metadata.topic_id.as_bytes()) {
            return Err(at_source(&Unreadable::Recreated));
        }
        let mirrored = mirror.partitions.len();
        if source.metadata.partitions.len() != mirrored {
            return Err(Wait::Partitions { mirrored, at_source: source.metadata.partitions.len() });
        }
        let at_destination = |cause: &Unreadable| Wait::Topic {
            side: Side::Destination,
            name: mirror.name.clone(),
            cause: cause.clone(),
        };
        let destination = self.mirrors[&mirror.name].as_ref().map_err(at_destination)?;
        if let Some((index, found)) =
            source.metadata.partitions.iter().find(|(_, found)| found.leader.is_none())
        {
            return Err(Wait::SourceLeader { partition: *index, replicas: found.replicas.to_vec() });
        }
        let both = |partition: &u32| {
            Some(LogEndPair {
                mirror: *destination.offsets.get(partition)?,
                source: *source.offsets.get(partition)?,
            })
        };
        Ok(LogEndReading {
            requested_at: source.requested_at,
            received_at: source.received_at,
            ends: (0..mirrored as u32).map(|partition| (partition, both(&partition))).collect(),
            source: source.metadata.clone(),
            destination: destination.metadata.clone(),
        })
    }
}
