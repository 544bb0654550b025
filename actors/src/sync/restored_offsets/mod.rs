//! The task `RestoreGroupOffsets`, which commits the offsets that a restore has saved in the catalog (ADR 15).
//!
//! The node that manages a mirror commits an offset once the mirror has reached it. A stop commits the rest, capped at
//! the topic's end. An offset leaves the catalog only after a read has shown that the group has one.

pub(crate) mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::restored_offsets::{RestoredOffset, RestoredOffsets};
use catalog::stop::StoppedPartition;
use catalog::{Action, Link, LinkId, MirrorKey, MirrorTopic, NodeId};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffset, GroupOffsets};
use kafka::net::connection::Gate;
use kafka::{Client, ErrorCode};
use tokio::time::Instant;

use self::plan::{Step, next_step};
use super::group_offsets::coordinators;
use super::group_offsets::plan::target;
use super::group_offsets::read::{self, Side};
use super::group_offsets::settings::OffsetSettings;
use super::locks::SyncLocks;
use super::round_report::{Errors, RoundReport};
use super::{SyncWriter, is_synced_by};
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::topic_partition;
use crate::status::registry::{StatusRegistry, TaskError, TaskView};
use crate::support::catalog_port::CatalogPort;
use crate::support::concurrency::join_unordered;

/// The task name that users see while offsets are pending.
pub const TASK: &str = "RestoreGroupOffsets";

/// The pause between rounds, which is the offset sync's default interval.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// An offset stays saved for at least this long. A coordinator that learns late of the deletion drops new commits too.
const DELETION_SETTLES_AFTER: Duration = Duration::from_secs(10);
/// The time limit at a stop, which must not hold up a failover for long.
const AT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of groups that a report names. The rest are only counted.
const REPORTED_MAX: usize = 50;

/// Committed offsets by group.
pub(crate) type Groups = BTreeMap<String, GroupOffsets>;

pub(crate) struct OffsetRestore {
    pub link: LinkId,
    pub node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub locks: Arc<SyncLocks>,
    pub catalog: Arc<dyn CatalogPort>,
    pub registry: Arc<StatusRegistry>,
}

type Pending<'a> = Vec<(&'a Arc<MirrorTopic>, &'a Arc<RestoredOffsets>)>;

impl OffsetRestore {
    /// Runs until the task is aborted.
    pub async fn run(self) {
        let mut first_seen: BTreeMap<Arc<str>, Instant> = BTreeMap::new();
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            let applied = self.catalog.applied();
            let Some(link) = applied.catalog.links.get(&self.link) else { continue };
            let of_link = applied.catalog.restored_offsets.iter().filter(|(key, _)| key.link == self.link);
            let mut pending: Pending<'_> =
                of_link.filter_map(|(key, saved)| Some((link.mirrors.get(&key.topic)?, saved))).collect();
            pending.retain(|(mirror, _)| is_synced_by(link, mirror, self.node));
            let since = |topic: &Arc<str>| first_seen.get(topic).copied().unwrap_or_else(Instant::now);
            first_seen =
                pending.iter().map(|(mirror, _)| (mirror.name.clone(), since(&mirror.name))).collect();
            if pending.is_empty() {
                self.registry.clear_task(&self.link, TASK);
                continue;
            }
            let mut report = RoundReport::default();
            if let Err(error) = self.round(link, &pending, &first_seen, &mut report).await {
                report.add_general_error(error);
            }
            let RoundReport { errors, remarks } = report.bounded(REPORTED_MAX);
            self.registry.set_task(&self.link, TaskView { name: TASK, errors, remarks });
        }
    }

    async fn round(
        &self,
        link: &Link,
        pending: &Pending<'_>,
        first_seen: &BTreeMap<Arc<str>, Instant>,
        report: &mut RoundReport,
    ) -> Result<(), TaskError> {
        let (started, destination) = (Instant::now(), self.clusters.group_destination());
        let ends = high_watermarks(destination, pending).await?;
        let groups: BTreeSet<&str> =
            pending.iter().flat_map(|(_, saved)| saved.keys()).map(|id| &**id).collect();
        let settings = OffsetSettings::of(&link.configs);
        let synced: BTreeMap<&str, &str> =
            groups.iter().filter_map(|group| Some((*group, settings.as_ref()?.at_source(group)?))).collect();
        let at_source = match synced.values().copied().collect::<BTreeSet<&str>>() {
            wanted if wanted.is_empty() => Groups::new(),
            wanted => {
                let topics = pending.iter().map(|(mirror, _)| mirror.source_topic.clone()).collect();
                read_groups(Side::Source, self.clusters.group_source(), &topics, Some(&wanted)).await?
            }
        };
        let topics = pending.iter().map(|(mirror, _)| mirror.name.clone()).collect();
        let found = read_groups(Side::Destination, destination, &topics, Some(&groups)).await?;
        let writer =
            SyncWriter::Sync { catalog: self.catalog.clone(), link: link.id.clone(), node: self.node };
        for (mirror, saved) in pending {
            let (mut commits, mut done) = (Groups::new(), Vec::new());
            for (group, at, saved) in each_offset(mirror, saved) {
                let source = TopicPartition { topic: mirror.source_topic.clone(), partition: at.partition };
                let is_synced =
                    synced.get(&**group).is_some_and(|id| offset_of(&at_source, id, &source).is_some());
                let position = position(mirror, &at, saved, i64::MAX);
                let waits_for = match next_step(saved, offset_of(&found, group, &at), is_synced) {
                    Step::Done => {
                        done.push((group.clone(), at.partition));
                        continue;
                    }
                    Step::Commit if ends.get(&at).is_some_and(|end| *end >= position.offset) => {
                        commits.entry(group.clone()).or_default().insert(at, position);
                        continue;
                    }
                    Step::Commit => format!("the mirror to reach offset {}", position.offset),
                    Step::Wait => "the offset sync".to_owned(),
                };
                let remark =
                    format!("has no offset in {}[{}] yet, and waits for {waits_for}", at.topic, at.partition);
                report.remarks.insert(group.as_str().into(), remark);
            }
            if !commits.is_empty() {
                let gate =
                    writer.gate(&self.clusters, [(mirror.name.clone(), mirror.producer)].into(), |_| true);
                let _writes = writer.write_guard(&self.locks).await;
                report.add(commit(destination, &commits, &gate).await);
            }
            let has_settled =
                first_seen.get(&mirror.name).is_some_and(|at| started - *at >= DELETION_SETTLES_AFTER);
            if let Some(producer) = mirror.producer.filter(|_| has_settled && !done.is_empty()) {
                let action =
                    Action::OffsetsRestored { mirror: link.key(&mirror.name), producer, offsets: done };
                // The next round submits the same offsets again.
                if let Err(error) = self.catalog.submit(action).await {
                    tracing::info!(topic = %mirror.name, %error, "the restored offsets are still in the catalog");
                }
            }
        }
        Ok(())
    }
}

/// Commits the saved offsets of a stopping mirror for the groups that still have none. Returns a remark for each
/// group that may be left without its offset.
pub(crate) async fn at_stop(
    (clusters, locks): (&LinkClusters, &SyncLocks),
    catalog: &dyn CatalogPort,
    (key, mirror): (&MirrorKey, &MirrorTopic),
    ends: &[StoppedPartition],
    gate: &Gate,
) -> Vec<String> {
    let Some(saved) = catalog.applied().catalog.restored_offsets.get(key).cloned() else { return Vec::new() };
    // Taking the lock waits for the commits that the tasks have started.
    drop(locks.sync_writes().write().await);
    let (destination, topics) = (clusters.group_destination(), [mirror.name.clone()].into());
    let groups: BTreeSet<&str> = saved.keys().map(String::as_str).collect();
    let link = catalog.applied().catalog.links.get(&key.link).cloned();
    let settings = link.and_then(|link| OffsetSettings::of(&link.configs));
    let unchecked = TaskError::internal("its offsets could not be read, so check that it has them".into());
    let mut errors: Errors = groups.iter().map(|group| ((*group).into(), unchecked.clone())).collect();
    let attempts = async {
        loop {
            if let Ok(found) = read_groups(Side::Destination, destination, &topics, Some(&groups)).await {
                let mut commits = Groups::new();
                for (group, at, saved) in each_offset(mirror, &saved) {
                    let is_synced = settings.as_ref().is_some_and(|sync| sync.at_source(group).is_some());
                    if let Some(end) = ends.get(at.partition as usize)
                        && next_step(saved, offset_of(&found, group, &at), is_synced) != Step::Done
                    {
                        let position = position(mirror, &at, saved, end.records_end);
                        commits.entry(group.clone()).or_default().insert(at, position);
                    }
                }
                errors = commit(destination, &commits, gate).await;
                if errors.values().all(TaskError::is_group_in_use) {
                    return;
                }
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    };
    // After a timeout, `errors` holds the result of the last complete attempt.
    let _ = tokio::time::timeout(AT_STOP_TIMEOUT, attempts).await;
    let errors = RoundReport { errors, ..RoundReport::default() }.bounded(REPORTED_MAX).errors;
    let remark = |(group, error): (Arc<str>, TaskError)| match group.is_empty() {
        true => format!("the offsets from before the restore: {}", error.message),
        false => format!("the offsets of group '{group}' from before the restore: {}", error.message),
    };
    errors.into_iter().map(remark).collect()
}

fn each_offset<'a>(
    mirror: &MirrorTopic,
    saved: &'a RestoredOffsets,
) -> Vec<(&'a String, TopicPartition, &'a RestoredOffset)> {
    let at = |partition: &i32| TopicPartition { topic: mirror.name.clone(), partition: *partition };
    let groups = saved.iter();
    groups.flat_map(|(group, of)| of.iter().map(move |(index, saved)| (group, at(index), saved))).collect()
}

fn offset_of(groups: &Groups, group: &str, at: &TopicPartition) -> Option<i64> {
    Some(groups.get(group)?.get(at)?.offset)
}

fn position(mirror: &MirrorTopic, at: &TopicPartition, saved: &RestoredOffset, end: i64) -> GroupOffset {
    target(&GroupOffset::new(saved.offset, &saved.metadata), mirror.start_offset(at.partition as usize), end)
}

/// Returns the high watermarks of the mirror partitions. A recreated topic, a failed partition and a partition whose
/// leader does not respond are left out. The mirror's health reports them.
async fn high_watermarks(
    destination: &Client,
    pending: &Pending<'_>,
) -> Result<BTreeMap<TopicPartition, i64>, TaskError> {
    let names: Vec<&str> = pending.iter().map(|(mirror, _)| &*mirror.name).collect();
    let metadata = destination.metadata(Some(&names)).await;
    let metadata = metadata.map_err(|error| read::cluster_error(Side::Destination, &error))?;
    let mut mirrors: Vec<&Arc<MirrorTopic>> = pending.iter().map(|(mirror, _)| *mirror).collect();
    mirrors.retain(|m| {
        read::topic_mismatch(&metadata, &m.name, m.destination_topic_id, Side::Destination).is_none()
    });
    let wanted: Vec<TopicPartition> = mirrors
        .iter()
        .flat_map(|m| {
            (0..m.partitions.len() as u32).map(move |index| topic_partition(&m.source_topic, index))
        })
        .collect();
    let (ranges, _) = read::log_ends(destination, &metadata, &mirrors, &wanted.iter().collect()).await;
    Ok(ranges.into_values().flatten().filter_map(|range| Some((range.mirror, range.log_end?))).collect())
}

/// Returns every group that has a committed offset in these topics of a destination. A group that Lockstep may not
/// describe is returned without offsets.
///
/// # Errors
/// Fails if any broker or other group cannot be read, because a partial result would hide groups.
pub(crate) async fn groups_of_topics(
    destination: &Client,
    topics: &BTreeSet<Arc<str>>,
) -> Result<Groups, TaskError> {
    read_groups(Side::Destination, destination, topics, None).await
}

async fn read_groups(
    side: Side,
    client: &Client,
    topics: &BTreeSet<Arc<str>>,
    wanted: Option<&BTreeSet<&str>>,
) -> Result<Groups, TaskError> {
    let brokers = client.metadata(Some(&[])).await.map_err(|error| read::cluster_error(side, &error))?;
    let listing = coordinators::list(client, &brokers, |id| wanted.is_none_or(|ids| ids.contains(id))).await;
    let mut found = read::listed_groups(side, client, &listing, |_| true, Some(topics)).await;
    found.positions.retain(|_, offsets| !offsets.is_empty());
    let is_denied = |group: &Arc<str>, error: &mut TaskError| {
        wanted.is_none() && !group.is_empty() && error.is_authorization()
    };
    found.positions.extend(
        found.errors.extract_if(.., is_denied).map(|(group, _)| (group.to_string(), GroupOffsets::new())),
    );
    found.errors.into_values().next().map_or(Ok(found.positions), Err)
}

/// Commits the offsets, and returns the error of each group that did not get them.
async fn commit(destination: &Client, commits: &Groups, gate: &Gate) -> Errors {
    let (ids, mut brokers): (Vec<&str>, _) = (commits.keys().map(String::as_str).collect(), BTreeMap::new());
    let lookup_errors = read::find_coordinators((Side::Destination, destination), &ids, &mut brokers).await;
    let mut requests = Vec::new();
    for (group, offsets) in commits {
        let (broker, lookup_error) =
            (brokers.get(group), lookup_errors.get(&**group).or(lookup_errors.get("")));
        requests.push(async move {
            let Some(broker) = broker else { return Some((group, lookup_error?.clone())) };
            let sent = async {
                groups::commit(&destination.control(*broker).await?, group, offsets, Some(gate.clone())).await
            };
            Some((group, commit_error(&sent.await.err()?, offsets)))
        });
    }
    let failed = join_unordered(read::REQUESTS_MAX, requests).await.into_iter().flatten();
    failed.map(|(group, error)| (group.as_str().into(), error)).collect()
}

fn commit_error(error: &kafka::Error, offsets: &GroupOffsets) -> TaskError {
    let named = offsets
        .iter()
        .take(REPORTED_MAX)
        .map(|(at, to)| format!("{}[{}] at {}", at.topic, at.partition, to.offset));
    let failed = format!("cannot commit {}", named.collect::<Vec<_>>().join(", "));
    match error.code() {
        Some(code) if super::group_offsets::IN_USE.contains(&code) => TaskError::group_in_use(format!(
            "{failed} while the group has members; stop its consumers at the destination"
        )),
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED | ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            TaskError::authorization(format!(
                "{failed}; grant READ on the group and the topic at the destination"
            ))
        }
        _ => TaskError::internal(format!("{failed}: {error}")),
    }
}
