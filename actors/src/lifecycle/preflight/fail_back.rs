//! Plans a failback: checks a mirror and its source before they swap roles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api_model::DivergentPartition;
use catalog::command::NewMirror;
use catalog::fail_back::{FailBack, FailbackMode};
use catalog::{Capabilities, Catalog, Feature, Link, MirrorStatus, MirrorTopic, TopicId};
use kafka::api::offsets::LogEnds;
use kafka::api::topics::{ConfigSource, ConfigValue};
use kafka::client::{Client, Dial};
use kafka::{ConfigError, TopicMetadata};
use settings::link_keys::{LOG_START_SYNC_ENABLE, START_OFFSET};
use settings::topic::ALWAYS;
use tokio::sync::OnceCell;

use super::capabilities::Destination;
use super::deleted_offsets::{self, OffsetsPlan};
use super::divergence_point::{ComparedPartition, PartitionPair, copied_end, has_left_out};
use super::kept_configs::{FailbackTopics, earlier_offsets};
use super::{
    MirrorPlan, MirrorRequest, PreflightError, describe_configs, source_topic, topic_configs, unreachable,
};
use crate::clusters::log::topic_partition;
use crate::clusters::{partition_leaders, temporary_cleanup_policy};
use crate::config::client::client_configs;
use crate::config::link;
use crate::config::topic::{self, held_keys};
use crate::status::registry::TaskError;
use crate::support::concurrency;
use crate::sync::restored_offsets::Groups;
use crate::sync::restored_offsets::plan::ResumeRange;

/// A source that grows within this interval is rejected at once. The promotion's own quiet time detects
/// slower producers.
const QUIET_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of partitions of one topic that are compared concurrently. Each comparison holds a batch of
/// both logs in memory, and dozens of topics are checked at a time.
const COMPARED_AT_ONCE: usize = 16;
/// The time limit of the comparison. It is below the API's limit for a topic, so that the user gets the error
/// that suggests `--skip-comparison`.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(15);

/// The mirror that has stopped or is about to stop, its link, and the link in the opposite direction.
#[derive(Clone, Copy)]
pub struct FailbackRoute<'a> {
    pub link: &'a Link,
    pub stopped: &'a MirrorTopic,
    pub back: &'a Link,
}

/// Returns the links on which the mirror's source can become a mirror. They lead from the mirror's
/// destination to its source, and their prefix allows the topic name.
pub fn reverse_links<'a>(catalog: &'a Catalog, link: &Link, stopped: &MirrorTopic) -> Vec<&'a Arc<Link>> {
    let leads_back =
        |back: &&Arc<Link>| back.is_reverse_of(link) && stopped.source_topic.starts_with(back.prefix());
    catalog.links.values().filter(leads_back).collect()
}

/// Returns advice to fail back if the planned mirror would replace the topic that its source was mirrored
/// from. That topic may hold the only copy of records that were never mirrored.
pub fn failback_hint(catalog: &Catalog, link: &Link, plan: &MirrorPlan) -> Option<String> {
    let is_forward = |forward_link: &&Arc<Link>| {
        forward_link.source_cluster_id == link.destination_cluster_id
            && forward_link.destination_cluster_id == link.source_cluster_id
    };
    let there = catalog.links.values().filter(is_forward).find(|there| {
        let mirror = there.mirrors.get(&*plan.source_topic);
        mirror.is_some_and(|mirror| {
            mirror.status == MirrorStatus::Stopped && *mirror.source_topic == *plan.mirror_topic
        })
    })?;
    let (topic, name, cluster) = (&plan.source_topic, &there.name, &there.destination);
    Some(format!(
        "it was the source of the stopped mirror topic '{topic}' of link '{name}', and may have records \
         that were never mirrored. If it has none, 'lockstep mirror reverse-and-start {topic} --link {name} \
         --cluster {cluster}' makes it the mirror. Otherwise 'truncate-and-restore' counts those records, \
         optionally exports them, and mirrors the topic again"
    ))
}

/// Clients for the source and the destination of the reverse link.
pub struct FailbackClients {
    pub(crate) source: Client,
    pub(crate) destination: Client,
    destination_capabilities: Capabilities,
    can_save_offsets: bool,
    fleet_level: u32,
    keeps_registry_topics: bool,
    /// The former source's groups. The topics of a request share one read, because Kafka cannot list the groups of a topic.
    groups: OnceCell<Result<Groups, TaskError>>,
}

impl FailbackClients {
    /// Creates the clients for the reverse link `back`.
    ///
    /// # Errors
    /// Returns [`ConfigError`] if a cluster of `back` is not registered or its client configs are invalid.
    pub fn new(dial: Arc<dyn Dial>, catalog: &Catalog, back: &Link) -> Result<Self, ConfigError> {
        let (source, destination) = client_configs(catalog, back)?;
        let source = Client::for_cluster(source, dial.clone(), back.source_cluster_id.clone());
        let destination = Client::for_cluster(destination, dial, back.destination_cluster_id.clone());
        let destination_capabilities = catalog.capabilities_of(&back.destination_cluster_id).clone();
        let can_save_offsets = catalog.supports(Feature::RestoredOffsets);
        Ok(Self {
            source,
            destination,
            destination_capabilities,
            can_save_offsets,
            fleet_level: catalog.level(),
            keeps_registry_topics: catalog.keeps_registry_topics(back),
            groups: OnceCell::new(),
        })
    }

    /// Returns the groups with offsets in the source topics of `link`, which must be the same in all calls.
    async fn groups(&self, link: &Link) -> &Result<Groups, TaskError> {
        let read = || async {
            let topics: BTreeSet<_> =
                link.mirrors.values().map(|mirror| mirror.source_topic.clone()).collect();
            deleted_offsets::read(&self.destination, &topics).await
        };
        self.groups.get_or_init(read).await
    }
}

/// The user's options for a failback.
#[derive(Clone, Copy, Debug)]
pub struct FailbackOptions {
    pub mode: FailbackMode,
    /// For a restore: true if both logs are read to find where they diverge. Otherwise they are assumed to
    /// diverge where mirroring ended, and committed offsets that cannot be read are given up.
    pub compare_logs: bool,
    /// True if producers may still write to the source of a running mirror. Such a plan is only a check.
    pub allows_writers: bool,
}

/// The catalog command for a failback, and the offsets that show which records it would delete.
#[derive(Clone, Debug)]
pub struct FailbackPlan {
    pub command: FailBack,
    /// The overlap of each partition, indexed by partition. It is empty unless the failback is a restore.
    pub overlaps: Vec<Overlap>,
    pub offsets: OffsetsPlan,
    /// The configs that the former source keeps, and the changes that can delete its records.
    pub config_warnings: Vec<String>,
}

impl FailbackPlan {
    /// Returns the offsets of each partition that a restore deletes. It is empty for a reversal.
    pub fn partitions(&self) -> Vec<DivergentPartition> {
        let partition = |(partition, (overlap, end)): (u32, (&Overlap, &i64))| DivergentPartition {
            partition,
            log_start_offset: overlap.log_start,
            mirrored_start_offset: overlap.mirrored.start,
            mirrored_end_offset: overlap.mirrored.end,
            log_end_offset: *end,
        };
        (0..).zip(self.overlaps.iter().zip(&self.command.ends)).map(partition).collect()
    }
}

/// The part of a former source partition that the new source also has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap {
    pub log_start: i64,
    /// The mirrored offsets. The new source lacks the former source's records outside this range.
    pub mirrored: Range<i64>,
}

/// Checks both topics and plans the failback. The plan is valid only while the former source's log end
/// offsets do not change.
///
/// # Errors
/// Returns a [`PreflightError`] that says why the failback cannot run.
pub async fn plan(
    clusters: &FailbackClients,
    route: FailbackRoute<'_>,
    FailbackOptions { mode, compare_logs, allows_writers }: FailbackOptions,
) -> Result<FailbackPlan, PreflightError> {
    let FailbackClients { source, destination, .. } = clusters;
    let FailbackRoute { link, stopped, back } = route;
    let source_name = format!("cluster '{}'", link.destination);
    let destination_name = format!("cluster '{}'", back.destination);

    if clusters.keeps_registry_topics {
        super::schemas::check_failback(destination, route).await?;
    }
    if mode == FailbackMode::Reverse && has_left_out(stopped) {
        return Err(PreflightError::TopicExists {
            topic: stopped.source_topic.to_string(),
            cluster: destination_name,
            message: "it has records that the failover left out, so it cannot be reversed; use truncate-and-restore to \
                      export those records and mirror the topic again".into(),
        });
    }
    let at_destination = Destination::read(destination, &clusters.destination_capabilities, back).await?;
    let new = source_topic(source, &source_name, &stopped.name).await?;
    check_id(&new, stopped.destination_topic_id, &stopped.name, &source_name)?;
    let (old, logs) =
        read_topic(destination, &back.destination, &stopped.source_topic, stopped.source_topic_id).await?;
    let is_running = stopped.status != MirrorStatus::Stopped;
    if is_running && !allows_writers {
        tokio::time::sleep(QUIET_CHECK_INTERVAL).await;
        let later = self::logs(destination, &destination_name, &stopped.source_topic, &old).await?;
        if let Some(message) = describe_growth(&logs, &later) {
            let topic = stopped.source_topic.to_string();
            return Err(PreflightError::NotQuiet { topic, cluster: destination_name, message });
        }
    }
    let ends = match is_running && allows_writers {
        true => logs.iter().map(|log| log.end_offset).collect(),
        false => known_ends(&logs, &destination_name, &stopped.source_topic)?,
    };
    let old_configs = describe_configs(destination, &destination_name, &stopped.source_topic).await?;
    let new_configs = topic::portable(describe_configs(source, &source_name, &stopped.name).await?);
    let configs = match mode {
        FailbackMode::Reverse => BTreeMap::new(),
        FailbackMode::Restore => own_configs(old_configs.clone(), back),
    };
    let request = MirrorRequest {
        source_topic: stopped.name.to_string(),
        mirror_topic: stopped.source_topic.to_string(),
        replication_factor: old.partitions.values().next().map(|partition| partition.replicas.len() as i16),
        configs,
        adopt: false,
        estimates_gaps: false,
    };
    let include = settings::topic::synced_topic_configs(&back.configs);
    let old_configs = topic::portable(old_configs);
    let mut new_values = topic::values(&new_configs);
    if is_running {
        new_values =
            topic::changed(&new_values, &temporary_cleanup_policy::original_configs(stopped, &new_configs));
    }
    let topics = FailbackTopics { route, own: &topic::values(&old_configs), source: &new_values };
    // A running mirror ends with its source's configs, except for those that it overrides or its cluster refuses.
    let mut configs =
        topic_configs(if is_running { &old_configs } else { &new_configs }, &request, &include)?;
    let config_warnings = match mode {
        FailbackMode::Reverse if LOG_START_SYNC_ENABLE.is_enabled(&back.configs) => {
            let new_logs = self::logs(source, &source_name, &stopped.name, &new).await?;
            topics.reverse(&mut configs, Some(earlier_offsets(stopped, &logs, &new_logs)))
        }
        FailbackMode::Reverse => topics.reverse(&mut configs, None),
        FailbackMode::Restore => topics.restore(&mut configs),
    };
    super::configs::check_level(&configs, clusters.fleet_level)?;
    let mirror = NewMirror {
        mirror: back.key(&stopped.source_topic),
        source_topic: stopped.name.clone(),
        source_topic_id: TopicId(*new.topic_id.as_bytes()),
        partitions: match mode {
            // Partitions that the new source has gained since are added later, as for any mirror.
            FailbackMode::Reverse => ends.len() as u32,
            FailbackMode::Restore => new.partitions.len() as u32,
        },
        replication_factor: match mode {
            FailbackMode::Reverse => request.replication_factor,
            FailbackMode::Restore => {
                let (new, old) = ((source, &*stopped.name), (destination, &*stopped.source_topic));
                super::replicas::factor_of_restore(back, request.replication_factor, new, old).await?
            }
        },
        configs,
    };
    if mode == FailbackMode::Reverse {
        at_destination.check_reversal()?;
        super::configs::check_reversal(
            destination,
            &destination_name,
            &stopped.source_topic,
            &mirror.configs,
        )
        .await?;
    }
    let (overlaps, offsets) = match mode {
        FailbackMode::Reverse => Default::default(),
        FailbackMode::Restore => {
            let new_logs = self::logs(source, &source_name, &stopped.name, &new).await?;
            let has_prefix = new_logs.iter().any(|log| log.start_offset > 0);
            at_destination.check_restore(has_prefix, link::GapFill::from_configs(&back.configs))?;
            let found = [(&old, &logs[..]), (&new, &new_logs[..])];
            let compared = overlaps(clusters, route, found, topic::is_compacted(&new_values), compare_logs);
            let (overlaps, groups) = tokio::join!(biased; compared, clusters.groups(link));
            let overlaps = overlaps?;
            let range = |((overlap, end), new): ((&Overlap, &i64), &LogEnds)| ResumeRange {
                start: new.start_offset,
                divergence: overlap.mirrored.end.min(*end),
            };
            let ranges: Vec<_> = overlaps.iter().zip(&ends).zip(&new_logs).map(range).collect();
            let (names, rules) =
                ((&*destination_name, &*stopped.source_topic), (clusters.can_save_offsets, compare_logs));
            (overlaps, deleted_offsets::plan(groups, names, &ranges, rules)?)
        }
    };
    let command = FailBack {
        stopped: link.key(&stopped.name),
        producer: stopped.producer,
        mode,
        topic_id: TopicId(*old.topic_id.as_bytes()),
        ends,
        mirror,
        is_paused: false,
    };
    Ok(FailbackPlan { command, overlaps, offsets, config_warnings })
}

/// Returns true if the former source ends where mirroring ended, with the same records, and the new source still has
/// every later offset.
pub(crate) async fn can_reverse(
    clusters: &FailbackClients,
    route: FailbackRoute<'_>,
) -> Result<bool, PreflightError> {
    let FailbackRoute { link, stopped, back } = route;
    let (old, old_logs) =
        read_topic(&clusters.destination, &back.destination, &stopped.source_topic, stopped.source_topic_id)
            .await?;
    let (new, new_logs) =
        read_topic(&clusters.source, &link.destination, &stopped.name, stopped.destination_topic_id).await?;
    let ends: Vec<i64> = old_logs.iter().map(|log| log.end_offset).collect();
    let continues = ends.iter().zip(&new_logs).all(|(end, new)| new.start_offset <= *end);
    if !continues
        || has_left_out(stopped)
        || stopped.stop.as_ref().is_none_or(|stop| stop.difference(&ends).is_some())
    {
        return Ok(false);
    }
    let found = [(&old, &old_logs[..]), (&new, &new_logs[..])];
    // Compaction that began after the stop is no reason to delete the topic that still has all records.
    let new_configs =
        describe_configs(&clusters.source, &format!("cluster '{}'", link.destination), &stopped.name).await?;
    let is_compacted =
        topic::is_compacted(&stopped.configs) || topic::is_compacted(&topic::values(&new_configs));
    let overlaps = overlaps(clusters, route, found, is_compacted, true).await?;
    Ok(overlaps.iter().zip(&ends).all(|(overlap, end)| overlap.mirrored.end >= *end))
}

async fn read_topic(
    client: &Client,
    cluster: &str,
    topic: &str,
    id: TopicId,
) -> Result<(TopicMetadata, Vec<LogEnds>), PreflightError> {
    let cluster = format!("cluster '{cluster}'");
    let found = source_topic(client, &cluster, topic).await?;
    check_id(&found, id, topic, &cluster)?;
    let logs = logs(client, &cluster, topic, &found).await?;
    Ok((found, logs))
}

/// Returns the overlap of each partition of the former source with the new source.
async fn overlaps(
    FailbackClients { source, destination, .. }: &FailbackClients,
    FailbackRoute { stopped, back, .. }: FailbackRoute<'_>,
    [(old, old_logs), (new, new_logs)]: [(&TopicMetadata, &[LogEnds]); 2],
    is_compacted: bool,
    compare_logs: bool,
) -> Result<Vec<Overlap>, PreflightError> {
    // Kafka Streams purges the records that it has processed, so the earlier records that the new source lacks are no
    // loss. That does not hold for records that a start offset has left out.
    let is_purged = stopped.is_repartition_topic() && !stopped.configs.contains_key(START_OFFSET.name);
    let overlap = |(index, log): (usize, &LogEnds)| {
        let (log_start, log_end) = (log.start_offset, log.end_offset);
        let ended = stopped.stop.as_ref().and_then(|stop| stop.ends.get(index));
        let mirrored = ended.zip(new_logs.get(index)).map_or(0..0, |(ended, new)| {
            let end = copied_end(stopped, index, ended);
            new.start_offset.max(stopped.start_offset(index))..end.min(new.high_watermark)
        });
        let side = |name, client, topic, at| ComparedPartition {
            name,
            client,
            topic,
            at: topic_partition(at, index as u32),
        };
        let pair = PartitionPair {
            former: side("former source", destination, old, &stopped.source_topic),
            mirror: side("new source", source, new, &stopped.name),
            shared: mirrored.start.max(log_start)..mirrored.end.min(log_end),
            is_compacted,
        };
        async move {
            let end = if compare_logs && !pair.shared.is_empty() {
                pair.divergence_point().await?
            } else {
                mirrored.end
            };
            let start = if is_purged { mirrored.start.min(log_start) } else { mirrored.start };
            Ok(Overlap { log_start, mirrored: start..end })
        }
    };
    let found =
        concurrency::try_join_ordered(COMPARED_AT_ONCE, old_logs.iter().enumerate().map(overlap).collect());
    let found = tokio::time::timeout(COMPARISON_TIMEOUT, found).await;
    let found = found
        .unwrap_or_else(|_| Err(format!("the two logs could not be compared within {COMPARISON_TIMEOUT:?}")));
    found.map_err(|why| PreflightError::Unreachable {
        cluster: format!("source or destination of link '{}'", back.name),
        message: format!(
            "{why}. If this persists, use --skip-comparison, which counts from where mirroring ended and \
             misses records that the source wrote in place of records that it lost"
        ),
    })
}

/// Returns a message about the first partition whose log end changed between two reads.
fn describe_growth(before: &[LogEnds], later: &[LogEnds]) -> Option<String> {
    let grown = before.iter().zip(later).map(|(before, later)| later.end_offset - before.end_offset);
    let (partition, offsets) = grown.enumerate().find(|(_, offsets)| *offsets != 0)?;
    Some(format!(
        "partition {partition} grew by {offsets} offsets in {QUIET_CHECK_INTERVAL:?}; stop its producers \
         first"
    ))
}

/// Checks that the topic still has the topic id that it had while it was mirrored.
fn check_id(found: &TopicMetadata, id: TopicId, topic: &str, cluster: &str) -> Result<(), PreflightError> {
    if id.is_none() || found.topic_id.as_bytes() == &id.0 {
        return Ok(());
    }
    Err(PreflightError::TopicExists {
        topic: topic.to_owned(),
        cluster: cluster.to_owned(),
        message: "its topic id differs from that of the topic that was mirrored; to keep both topics, \
             create a mirror under another name"
            .into(),
    })
}

async fn logs(
    client: &Client,
    cluster: &str,
    topic: &str,
    metadata: &TopicMetadata,
) -> Result<Vec<LogEnds>, PreflightError> {
    let logs = partition_leaders::log_ends(client, topic, &metadata.partitions).await;
    let logs = logs.map_err(|error| unreachable(cluster, &error))?;
    let confirmed = partition_leaders::confirm(client, topic, metadata).await;
    confirmed.map_err(|message| PreflightError::Unreachable { cluster: cluster.to_owned(), message })?;
    Ok(logs.into_values().collect())
}

fn known_ends(logs: &[LogEnds], cluster: &str, topic: &str) -> Result<Vec<i64>, PreflightError> {
    let known = |(index, log): (usize, &LogEnds)| {
        let message = || format!("the followers of {topic}[{index}] have not replicated the whole log yet");
        log.known_end()
            .ok_or_else(|| PreflightError::Unreachable { cluster: cluster.to_owned(), message: message() })
    };
    logs.iter().enumerate().map(known).collect()
}

/// Returns the topic-level configs that are neither synced nor held. The restored topic is created with them.
fn own_configs(found: BTreeMap<String, ConfigValue>, back: &Link) -> BTreeMap<String, String> {
    let include = settings::topic::synced_topic_configs(&back.configs);
    let is_kept = |key: &str| {
        !include.contains(key)
            && !ALWAYS.contains(&key)
            && !held_keys().any(|held| held == key)
            && !key.ends_with(".replication.throttled.replicas")
    };
    let kept = found.into_iter().filter(|(key, found)| found.source == ConfigSource::Topic && is_kept(key));
    kept.map(|(key, found)| (key, found.value)).collect()
}
