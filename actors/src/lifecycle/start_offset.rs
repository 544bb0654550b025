//! Resolves where a mirror starts (`mirror.start.offset.spec`): at the source's log start, at its log end, or
//! at a timestamp.
//!
//! The start is resolved once, during the mirror's set-up. Each partition's first offset is stored in the
//! catalog as its prefix. The partition's owner fills the log up to that offset, even if the link's config
//! changes later. Partitions that the source gains later are mirrored from their log start.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::latest::LatestTopics;
use catalog::{Action, MirrorKey, MirrorTopic, Prefix, TopicId};
use data_path::clusters::{partition_leaders, temporary_cleanup_policy};
use data_path::config::topic::{can_trim, is_compacted};
use data_path::support::catalog_port::CatalogPort;
use kafka::api::fetch::{self, FetchPosition, TopicPartition};
use kafka::api::offsets::{self, LogEnds};
use kafka::record::batch;
use kafka::{Client, Connection, Error, Metadata, TopicMetadata};
use settings::start_offset::StartOffsetSpec;

/// Returns the first offset of a partition to mirror. The result is never below `log_start`.
///
/// # Errors
/// Returns the errors of [`offsets::offset_at`].
pub async fn resolve(
    start: StartOffsetSpec,
    connection: &Connection,
    (topic, partition): (&str, i32),
    leader_epoch: i32,
    log_start: i64,
) -> Result<i64, Error> {
    let found = match start {
        StartOffsetSpec::Earliest => Some(log_start),
        StartOffsetSpec::Latest => None,
        StartOffsetSpec::At { time_ms } => {
            offsets::offset_at(connection, topic, partition, leader_epoch, time_ms).await?
        }
    };
    let offset = match found {
        Some(offset) => offset,
        None => offsets::last_stable_offset(connection, topic, partition, leader_epoch).await?,
    };
    Ok(offset.max(log_start))
}

/// Returns the topics of a whole listing of the source, as the list to which a link's `latest` applies.
pub fn latest_topics(source: &Metadata) -> LatestTopics {
    LatestTopics::of(source.topics.iter().filter_map(|(name, found)| {
        Some((name.as_str(), TopicId(*found.as_ref().ok()?.topic_id.as_bytes())))
    }))
}

/// The reason why a mirror's start offsets cannot be resolved yet.
pub type UnresolvedReason = String;

/// The cleanup policy with which the mirror's topic is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CleanupPolicyMode {
    #[default]
    FromSource,
    /// The topic temporarily has `delete` in its policy, so that its prefix can be trimmed although its source is only
    /// compacted, or has an empty policy.
    TemporaryDelete,
    /// The topic may have been created with the temporary policy, but its logs start high enough to need no trim.
    Reverted,
}

/// The first offset to mirror for each partition that does not simply start at the source's log start.
#[derive(Default)]
pub(crate) struct StartOffsets(BTreeMap<i32, (CatalogPartition, i64)>);

/// Stores the start offset of each partition of a new mirror in the catalog, unless it is stored already. No
/// partition of the mirror runs before this succeeds.
///
/// # Errors
/// Returns the reason for a failed attempt. The caller retries.
pub(crate) async fn record_start_offsets(
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
    StartOffsets(start_offsets): StartOffsets,
) -> Result<CleanupPolicyMode, UnresolvedReason> {
    if start_offsets.is_empty() {
        return Ok(CleanupPolicyMode::FromSource);
    }
    let start = StartOffsetSpec::from_configs(&mirror.configs);
    let is_empty = mirror.existing_topic().is_none();
    let firsts = start_offsets.values().map(|(_, first)| *first);
    // Without topic ids, the config sync does not touch a failed mirror's topic, so the topic might never get
    // its own policy back.
    let uses_temporary_policy = is_empty
        && !can_trim(&mirror.configs)
        && !mirror.source_topic_id.is_none()
        && temporary_cleanup_policy::should_use(&catalog.applied().catalog, &key.link, firsts);
    let is_cut = uses_temporary_policy || can_trim(&mirror.configs);
    // An earlier attempt may have chosen the temporary policy before a user raised the marker limit.
    let has_unsettled_prefix =
        start_offsets.values().any(|(known, _)| known.prefix.is_some_and(|prefix| !prefix.settled));
    if start == StartOffsetSpec::Earliest && !is_cut && !has_unsettled_prefix {
        return Ok(CleanupPolicyMode::FromSource);
    }
    // All prefixes are recorded before any is settled, so that a node that resumes from here makes the same
    // decision.
    let mut prefixes = Vec::new();
    for (index, (known, log_start)) in start_offsets.iter().filter(|(_, (known, _))| known.prefix.is_none()) {
        tracing::info!(topic = %key.topic, partition = index, log_start, "the mirror starts at {start}");
        let (mirror, partition) = (key.clone(), *index as u32);
        let (assignment_epoch, log_start) = (known.assignment_epoch, *log_start);
        prefixes.push(Action::SetPrefix { mirror, partition, assignment_epoch, log_start });
    }
    submit(catalog, prefixes).await?;
    let mut settled = Vec::new();
    for (index, (known, log_start)) in start_offsets {
        // The prefix is settled at once if it is empty or the cleanup policy forbids a trim.
        if !known.prefix.is_some_and(|prefix| prefix.settled) && (log_start == 0 || !is_cut) {
            let (mirror, partition) = (key.clone(), index as u32);
            settled.push(Action::SettlePrefix { mirror, partition, log_start });
        }
    }
    submit(catalog, settled).await?;
    Ok(if uses_temporary_policy { CleanupPolicyMode::TemporaryDelete } else { CleanupPolicyMode::FromSource })
}

/// Reads a new mirror's start offsets. The caller must check the source's topic id before it records them.
pub(crate) async fn resolve_start_offsets(
    source: &Client,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
) -> Result<StartOffsets, UnresolvedReason> {
    let is_earliest = StartOffsetSpec::from_configs(&mirror.configs) == StartOffsetSpec::Earliest;
    // A log that cannot be trimmed needs its start now, because that decides about the temporary policy.
    let may_start_with_gap =
        mirror.existing_topic().is_none() && (is_compacted(&mirror.configs) || !can_trim(&mirror.configs));
    if is_earliest && !may_start_with_gap {
        return Ok(StartOffsets::default());
    }
    let topic = &*mirror.source_topic;
    let mut metadata = source.metadata(Some(&[topic])).await.map_err(|error| format!("source: {error}"))?;
    let mut found = match metadata.topics.remove(topic) {
        Some(Ok(found)) if mirror.source_topic_id.may_match(found.topic_id.as_bytes()) => found,
        Some(Ok(_)) => return Err(format!("topic '{topic}' at the source has another topic id")),
        Some(Err(code)) => return Err(format!("topic '{topic}' at the source: {code}")),
        None => return Err(format!("the source returned no metadata for topic '{topic}'")),
    };
    let mut all = BTreeMap::new();
    for index in found.partitions.keys().filter(|index| **index < partitions(mirror)) {
        all.insert(*index, catalog_partition(catalog, key, *index)?);
    }
    Arc::make_mut(&mut found.partitions)
        .retain(|index, _| all.get(index).is_some_and(|known| known.prefix.is_none()));
    let logs = read_source_logs(source, topic, &found, &mirror.configs).await;
    let logs = logs.map_err(|error| format!("source: {error}"))?;
    let is_cut = can_trim(&mirror.configs);
    let first = |(index, known): (i32, CatalogPartition)| {
        let first = match known.prefix {
            Some(prefix) => prefix.log_start,
            None => {
                let log = logs.get(&index)?;
                // The source's log start may move until the mirror runs.
                let plain = if is_cut { log.start_offset } else { 0 };
                Some(log.first_offset).filter(|first| !is_earliest || *first > plain)?
            }
        };
        Some((index, (known, first)))
    };
    Ok(StartOffsets(all.into_iter().filter_map(first).collect()))
}

/// The offset range of a source partition, and the offset at which its mirror starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLog {
    pub start_offset: i64,
    pub end_offset: i64,
    /// The first offset to mirror. Lower offsets are filled.
    pub first_offset: i64,
}

/// Reads the offset range of each source partition and resolves where a mirror with `configs` would start.
///
/// # Errors
/// Returns the errors of [`offsets::log_ends`], [`resolve`] and [`first_batch_offset`].
pub async fn read_source_logs(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    configs: &BTreeMap<String, String>,
) -> Result<BTreeMap<i32, SourceLog>, Error> {
    let start = StartOffsetSpec::from_configs(configs);
    let skips_leading_gap = start == StartOffsetSpec::Earliest && is_compacted(configs);
    let all_ends = &partition_leaders::log_ends(source, name, &topic.partitions).await?;
    let read = |connection: Connection, index: i32, leader_epoch: i32| async move {
        let ends = all_ends[&index];
        let first_offset = match skips_leading_gap {
            true => first_batch_offset(&connection, (name, index), topic.topic_id, ends).await?,
            false => resolve(start, &connection, (name, index), leader_epoch, ends.start_offset).await?,
        };
        Ok(SourceLog { start_offset: ends.start_offset, end_offset: ends.high_watermark, first_offset })
    };
    // A fetch or a search by time takes one request for each partition.
    if skips_leading_gap || matches!(start, StartOffsetSpec::At { .. }) {
        return partition_leaders::query_each(source, name, topic.partitions.iter(), read).await;
    }
    partition_leaders::query_all(source, name, &topic.partitions, read).await
}

/// Returns the offset of the first batch of a compacted log.
///
/// Such a log usually starts with a gap where its oldest records were. Treating that gap as a prefix, which
/// is filled and then trimmed, is much faster than filling it as a gap.
///
/// # Errors
/// Returns any [`Error`] of the fetch.
pub async fn first_batch_offset(
    connection: &Connection,
    (topic, index): (&str, i32),
    topic_id: uuid::Uuid,
    ends: LogEnds,
) -> Result<i64, Error> {
    if ends.start_offset >= ends.high_watermark {
        return Ok(ends.start_offset);
    }
    let partition = TopicPartition { topic: topic.into(), partition: index };
    let position = FetchPosition { topic_id, offset: ends.start_offset, leader_epoch: -1, bytes_max: None };
    // Brokers return the first batch whole, even if it exceeds the byte limit (KIP-74).
    let fetched = fetch::fetch_once(connection, &partition, position, 1).await?;
    if let Some(code) = fetched.error {
        return Err(Error::Broker { what: format!("Fetch of {topic}[{index}]"), code });
    }
    let first = batch::at_or_after(&fetched.records, ends.start_offset);
    // A batch that is not visible yet does not count as a gap.
    Ok(first.map_or(ends.start_offset, |batch| batch.header.base_offset.max(ends.start_offset)))
}

pub(super) async fn submit(catalog: &dyn CatalogPort, actions: Vec<Action>) -> Result<(), UnresolvedReason> {
    let refusal = catalog.submit_all(actions).await.into_iter().find_map(Result::err);
    refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
}

/// The current state of a partition in the catalog.
struct CatalogPartition {
    prefix: Option<Prefix>,
    assignment_epoch: u64,
}

fn catalog_partition(
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    index: i32,
) -> Result<CatalogPartition, UnresolvedReason> {
    let applied = catalog.applied();
    let partition = applied.catalog.mirror(key).and_then(|mirror| mirror.partitions.get(index as usize));
    let partition = partition.ok_or("the mirror was deleted")?;
    let assignment = partition.assignment.as_ref();
    let assignment = assignment.ok_or_else(|| format!("partition {index} has no owner yet"))?;
    Ok(CatalogPartition { prefix: partition.prefix, assignment_epoch: assignment.epoch })
}

fn partitions(mirror: &MirrorTopic) -> i32 {
    i32::try_from(mirror.partitions.len()).unwrap_or(i32::MAX)
}
