//! The task `RestoreGroupOffsets`, which commits the offsets that a restore has saved in the catalog (ADR 15).
//!
//! The node that manages a mirror commits an offset once the mirror has reached it. A stop commits the rest, capped at
//! the topic's end. An offset leaves the catalog only after a read has shown that the group has one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_model::limits::LISTED_MAX;
use catalog::restored_offsets::{RestoredOffset, RestoredOffsets};
use catalog::{Action, Catalog, Link, MirrorTopic, NodeId};
use consensus::Applied;
use data_path::clusters::log::topic_partition;
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::status::registry::RESTORED_OFFSETS_TASK;
use data_path::support::concurrency::join_unordered;
use kafka::Client;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};
use offset_rules::own_readers::Copies;
use offset_rules::plan::target;
use offset_rules::restored::{RestoreStep, next_step};
use offset_rules::settings::OffsetSettings;
use tokio::time::Instant;

use crate::sync::context::LinkContext;
use crate::sync::group_offsets::requests::{REQUESTS_MAX, coordinators, read, write};
use crate::sync::problems::{self, Request};
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;
use crate::sync::{SyncWriter, is_synced_by};

/// The task name that users see while offsets are pending.
pub const TASK: &str = RESTORED_OFFSETS_TASK;

/// The pause between rounds, which is the offset sync's default interval.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// An offset stays saved for at least this long. A coordinator that learns late of the deletion drops new commits too.
const DELETION_SETTLES_AFTER: Duration = Duration::from_secs(10);
/// While other offsets are still to come, those that have arrived leave the catalog at this interval.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(20);

/// Committed offsets by group.
pub(crate) type Groups = BTreeMap<String, GroupOffsets>;

#[derive(Default)]
pub(crate) struct OffsetRestore {
    /// The time at which this node first saw the saved offsets of each mirror.
    first_seen: BTreeMap<Arc<str>, Instant>,
    removed_at: Option<Instant>,
}

type Pending<'a> = Vec<(&'a Arc<MirrorTopic>, &'a Arc<RestoredOffsets>)>;

fn pending<'a>(catalog: &'a Catalog, link: &'a Link, node: NodeId) -> Pending<'a> {
    let of_link = catalog.restored_offsets.iter().filter(|(key, _)| key.link == link.id);
    let mirrors = of_link.filter_map(|(key, saved)| Some((link.mirrors.get(&key.topic)?, saved)));
    mirrors.filter(|(mirror, _)| is_synced_by(link, mirror, node)).collect()
}

impl LinkTask for OffsetRestore {
    const NAME: &'static str = TASK;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        if pending(catalog, link, context.node).is_empty() {
            self.first_seen.clear();
            return Schedule::Off;
        }
        Schedule::After(ROUND_INTERVAL)
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let pending = pending(&applied.catalog, link, context.node);
        let since = |topic: &Arc<str>| self.first_seen.get(topic).copied().unwrap_or_else(Instant::now);
        self.first_seen =
            pending.iter().map(|(mirror, _)| (mirror.name.clone(), since(&mirror.name))).collect();
        let mut found = Vec::new();
        if let Err(error) = self.restore(context, link, &pending, &mut found).await {
            found.push(error);
        }
        problems::merge(found)
    }
}

impl OffsetRestore {
    async fn restore(
        &mut self,
        context: &LinkContext,
        link: &Link,
        pending: &Pending<'_>,
        problems: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        let (started, destination) = (Instant::now(), context.clusters.group_destination());
        let groups: BTreeSet<&str> =
            pending.iter().flat_map(|(_, saved)| saved.keys()).map(|id| &**id).collect();
        let settings = OffsetSettings::of(&link.configs);
        let synced = groups.iter().filter_map(|group| settings.as_ref()?.at_source(group));
        let at_source = match synced.collect::<BTreeSet<&str>>() {
            wanted if wanted.is_empty() => Groups::new(),
            wanted => {
                let topics = pending.iter().map(|(mirror, _)| mirror.source_topic.clone()).collect();
                read_groups(Side::Source, context.clusters.group_source(), &topics, Some(&wanted)).await?
            }
        };
        let mut at_source =
            settings.map(|settings| settings.by_destination_group(at_source)).unwrap_or_default();
        Copies::take(link, &mut at_source);
        let is_synced = |mirror: &MirrorTopic, group: &str, partition: i32| {
            let source = TopicPartition { topic: mirror.source_topic.clone(), partition };
            offset_of(&at_source, group, &source).is_some()
        };
        let mut unsynced = pending.clone();
        unsynced.retain(|(mirror, saved)| {
            each_offset(mirror, saved).iter().any(|(group, at, _)| !is_synced(mirror, group, at.partition))
        });
        let ends = high_watermarks(destination, &unsynced).await?;
        let topics = pending.iter().map(|(mirror, _)| mirror.name.clone()).collect();
        let found = read_groups(Side::Destination, destination, &topics, Some(&groups)).await?;
        let mut commits = Groups::new();
        let mut actions = Vec::new();
        let mut waits = BTreeMap::new();
        for (mirror, saved) in pending {
            let mut done = Vec::new();
            for (group, at, saved) in each_offset(mirror, saved) {
                let is_synced = is_synced(mirror, group, at.partition);
                let position = position(mirror, &at, saved);
                let waits_for = match next_step(saved, offset_of(&found, group, &at), is_synced) {
                    RestoreStep::Done => {
                        done.push((group.clone(), at.partition));
                        continue;
                    }
                    RestoreStep::Commit if ends.get(&at).is_some_and(|end| *end >= position.offset) => {
                        context.locks.commit_ledger().set_restored(group, &at, &position, started);
                        commits.entry(group.clone()).or_default().insert(at, position);
                        continue;
                    }
                    RestoreStep::Commit => format!("the mirror to reach offset {}", position.offset),
                    RestoreStep::Wait => "the offset sync".to_owned(),
                };
                let remark =
                    format!("has no offset in {}[{}] yet, and waits for {waits_for}", at.topic, at.partition);
                waits.insert(group, Problem::of_group(ProblemKind::Remark, group, remark));
            }
            let has_settled =
                self.first_seen.get(&mirror.name).is_some_and(|at| started - *at >= DELETION_SETTLES_AFTER);
            if let Some(producer) = mirror.producer
                && has_settled
                && !done.is_empty()
            {
                actions.push(Action::OffsetsRestored {
                    mirror: link.key(&mirror.name),
                    producer,
                    offsets: done,
                });
            }
        }
        problems.extend(commit(context, link, &commits).await);
        let is_last = commits.is_empty() && waits.is_empty() && actions.len() == pending.len();
        problems.extend(waits.into_values());
        let is_due = is_last || self.removed_at.is_none_or(|at| at.elapsed() >= REMOVAL_INTERVAL);
        if actions.is_empty() || !is_due {
            return Ok(());
        }
        self.removed_at = Some(Instant::now());
        // A later round submits the same offsets again.
        if let Some(error) = context.catalog.submit_together(actions).await.into_iter().find_map(Result::err)
        {
            tracing::info!(%error, "the restored offsets are still in the catalog");
        }
        Ok(())
    }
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

fn position(mirror: &MirrorTopic, at: &TopicPartition, saved: &RestoredOffset) -> GroupOffset {
    target(
        &GroupOffset::new(saved.offset, &saved.metadata),
        mirror.start_offset(at.partition as usize),
        i64::MAX,
    )
}

/// Returns the high watermarks of the mirror partitions. A recreated topic, a failed partition and a partition whose
/// leader does not respond are left out. The mirror's health reports them.
async fn high_watermarks(
    destination: &Client,
    pending: &Pending<'_>,
) -> Result<BTreeMap<TopicPartition, i64>, Problem> {
    if pending.is_empty() {
        return Ok(BTreeMap::new());
    }
    let names: Vec<&str> = pending.iter().map(|(mirror, _)| &*mirror.name).collect();
    let metadata = destination.metadata(Some(&names)).await;
    let metadata =
        metadata.map_err(|error| problems::of_request(Side::Destination, Request::Read, &error))?;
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
) -> Result<Groups, Problem> {
    read_groups(Side::Destination, destination, topics, None).await
}

pub(crate) async fn read_groups(
    side: Side,
    client: &Client,
    topics: &BTreeSet<Arc<str>>,
    wanted: Option<&BTreeSet<&str>>,
) -> Result<Groups, Problem> {
    let brokers = client
        .metadata(Some(&[]))
        .await
        .map_err(|error| problems::of_request(side, Request::Read, &error))?;
    let listing = coordinators::list(client, &brokers, |id| wanted.is_none_or(|ids| ids.contains(id))).await;
    let mut found = read::listed_groups(side, client, &listing, |_| true, Some(topics)).await;
    found.positions.retain(|_, offsets| !offsets.is_empty());
    let mut errors = Vec::new();
    for error in found.errors {
        match &error.subject {
            Subject::Group(group) if wanted.is_none() && error.kind == ProblemKind::NotAuthorized => {
                found.positions.insert(group.to_string(), GroupOffsets::new());
            }
            _ => errors.push(error),
        }
    }
    problems::first(errors).map_or(Ok(found.positions), Err)
}

/// Commits the offsets, and returns the error of each group that did not get them.
async fn commit(context: &LinkContext, link: &Link, commits: &Groups) -> Vec<Problem> {
    let destination = context.clusters.group_destination();
    let writer = &SyncWriter::Sync(context.clone());
    let (ids, mut brokers): (Vec<&str>, _) = (commits.keys().map(String::as_str).collect(), BTreeMap::new());
    let lookup_errors = read::find_coordinators((Side::Destination, destination), &ids, &mut brokers).await;
    let lookup_errors = problems::by_subject(lookup_errors);
    let mut requests = Vec::new();
    for (group, offsets) in commits {
        let broker = brokers.get(group);
        let lookup_error = problems::of_group(&lookup_errors, group);
        let producers = offsets.keys().map(|at| (at.topic.clone(), link.mirrors[&at.topic].producer));
        let gate = writer.gate(producers.collect(), |_| true);
        requests.push(async move {
            let Some(broker) = broker else { return Some((group, lookup_error?.clone())) };
            let sent = async {
                let connection = destination.group_connection(*broker).await?;
                let _writes = writer.write_guard(&context.locks).await;
                write::commit(&connection, group, offsets, gate).await
            };
            Some((group, commit_error(&sent.await.err()?, offsets)))
        });
    }
    let failed = join_unordered(REQUESTS_MAX, requests).await.into_iter().flatten();
    failed.map(|(group, error)| error.about(Subject::Group(group.as_str().into()))).collect()
}

fn commit_error(error: &kafka::Error, offsets: &GroupOffsets) -> Problem {
    let named = offsets
        .iter()
        .take(LISTED_MAX)
        .map(|(at, to)| format!("{}[{}] at {}", at.topic, at.partition, to.offset));
    let offsets = &named.collect::<Vec<_>>().join(", ");
    problems::of_request(Side::Destination, Request::CommitRestored { offsets }, error)
}
