//! Blocks the writers of a failover's source when it returns, so that no forgotten producer strands records (ADR 36).
//!
//! A wrong block is an outage of production. The task therefore decides once, when the source first responds in full,
//! and blocks nothing in doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::write_blocks::ReturnBlock;
use catalog::{Action, Catalog, Link, MirrorStatus, MirrorTopic};
use consensus::Applied;
use data_path::clusters::high_watermarks;
use data_path::clusters::log_offsets::{self, OffsetKind, Readings, TopicOffsets, Unreadable};
use data_path::status::problem::Problem;
use futures_util::future::try_join_all;
use kafka::api::acls::Operation;
use kafka::api::fetch::TopicPartition;
use kafka::api::{authorized, offsets};
use kafka::{Client, Connection, ErrorCode};

use crate::sync::acls::write_block;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

const INTERVAL: Duration = Duration::from_secs(2);
const TOPICS_PER_COMMAND: usize = 500;
/// The number of partitions that are searched for a record from after the failover.
const SEARCHED_MAX: usize = 32;
/// A partition that has had more leaders since that record has been running for too long to judge.
const LATER_LEADERS_MAX: usize = 8;

/// A stopped mirror, and the leader epochs of its source before the failover.
type Watched<'a> = (&'a MirrorTopic, &'a [i32]);

pub(crate) struct ReturnWatch;

fn watched(link: &Link) -> impl Iterator<Item = Watched<'_>> {
    link.mirrors.values().filter_map(|mirror| match &mirror.return_block {
        Some(ReturnBlock::Watching(epochs)) if mirror.status == MirrorStatus::Stopped => {
            Some((&**mirror, &**epochs))
        }
        _ => None,
    })
}

impl LinkTask for ReturnWatch {
    const NAME: &'static str = "SourceReturn";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        // One verdict covers all topics of the failover.
        let lacks_epochs =
            || link.mirrors.values().any(|mirror| mirror.return_block == Some(ReturnBlock::Due));
        if context.manages(link) && watched(link).next().is_some() && !lacks_epochs() {
            Schedule::After(INTERVAL * context.clusters.size().factor())
        } else {
            Schedule::Off
        }
    }

    /// The next round repeats what has failed.
    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let verdicts = Box::pin(judge(context, link)).await.unwrap_or_else(|why| {
            tracing::debug!(link = %link.name, why, "the source of the failover has not returned");
            Vec::new()
        });
        let parts = verdicts.chunks(TOPICS_PER_COMMAND);
        let actions =
            parts.map(|part| Action::EndSourceWatch { link: link.id.clone(), verdicts: part.to_vec() });
        context.catalog.submit_together(actions.collect()).await;
        Vec::new()
    }
}

/// Says for each watched topic whether to block it, or why the decision must wait.
async fn judge(context: &LinkContext, link: &Link) -> Result<Vec<(Arc<str>, bool)>, String> {
    let watched = Vec::from_iter(watched(link));
    let blocked = Box::pin(topics_to_block(context, &watched)).await?;
    if !blocked.is_empty() {
        tracing::warn!(link = %link.name, topics = blocked.len(), "the source has returned, so its failed-over topics are blocked");
    }
    Ok(watched.iter().map(|(mirror, _)| (mirror.name.clone(), blocked.contains(&mirror.name))).collect())
}

async fn topics_to_block(
    context: &LinkContext,
    watched: &[Watched<'_>],
) -> Result<BTreeSet<Arc<str>>, String> {
    let ends =
        |mirror: &MirrorTopic| mirror.stop.iter().flat_map(|stop| stop.ends.clone()).collect::<Vec<_>>();
    if watched.iter().all(|(mirror, _)| ends(mirror).iter().all(|end| end.source_end.is_some())) {
        return Ok(BTreeSet::new());
    }
    let source = context.clusters.group_source();
    let topics =
        watched.iter().map(|(mirror, _)| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
    let readings =
        log_offsets::read(source, &topics, OffsetKind::HighWatermark).await.map_err(|e| e.to_string())?;
    let returned = returned(watched, &readings)?;
    if !has_only_new_leaders(&returned) || took_writes_after_failover(source, &returned).await? {
        return Ok(BTreeSet::new());
    }
    let topics =
        returned.iter().map(|((mirror, _), _)| (mirror.name.clone(), mirror.destination_topic_id)).collect();
    let now = high_watermarks::of_topics(context.clusters.destination(), topics)
        .await
        .map_err(|e| e.to_string())?;
    let is_written = |mirror: &MirrorTopic| {
        let mut pairs = now.get(&mirror.name).into_iter().flatten().zip(ends(mirror));
        pairs.any(|(now, end)| *now > end.log_end)
    };
    let mirrors = returned.iter().map(|((mirror, _), _)| *mirror);
    let written =
        BTreeSet::from_iter(mirrors.filter(|mirror| is_written(mirror)).map(|mirror| mirror.name.clone()));
    if written.is_empty() {
        return Ok(written);
    }
    if source.config().security.uses_aws_iam() {
        return Ok(give_up(context, crate::sync::acls::read_only::IAM_IGNORES_ACLS));
    }
    let without_acl = match write_block::open_topics(source, &written).await {
        Ok(without_acl) => without_acl,
        Err(error) if error.code().is_some() || error.is_beyond_limits() => {
            return Ok(give_up(context, &error.to_string()));
        }
        Err(error) => return Err(error.to_string()),
    };
    let connection = source.any_broker().await.map_err(|error| error.to_string())?;
    if authorized::on_cluster(&connection).await.is_some_and(|may| !may.allows(Operation::Alter)) {
        return Ok(give_up(context, "it lacks ALTER there"));
    }
    Ok(&written - &without_acl)
}

fn give_up(context: &LinkContext, why: &str) -> BTreeSet<Arc<str>> {
    tracing::warn!(link = %context.link_name, why, "the source has returned, and Lockstep cannot block its writers");
    BTreeSet::new()
}

/// Returns the topics that still exist, once all of their partitions respond.
fn returned<'a>(
    watched: &[Watched<'a>],
    readings: &'a Readings,
) -> Result<Vec<(Watched<'a>, &'a TopicOffsets)>, String> {
    let mut returned = Vec::new();
    for &(mirror, epochs) in watched {
        match readings.get(&mirror.source_topic) {
            Some(Ok(found)) if found.offsets.len() == found.metadata.partitions.len() => {
                returned.push(((mirror, epochs), found));
            }
            Some(Err(
                Unreadable::Recreated
                | Unreadable::Refused(
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ),
            )) => {}
            _ => return Err(format!("topic '{}' does not respond in full", mirror.source_topic)),
        }
    }
    Ok(returned)
}

/// Every partition of a cluster that was down has had an election. Behind a cut path, they keep their leaders.
fn has_only_new_leaders(returned: &[(Watched<'_>, &TopicOffsets)]) -> bool {
    returned.iter().all(|((_, epochs), found)| {
        epochs.iter().zip(found.metadata.partitions.values()).all(|(before, now)| now.leader_epoch > *before)
    })
}

/// Returns true if an earlier leader has accepted a record after the failover. The elections then come from a restart
/// of a cluster that was only out of reach.
async fn took_writes_after_failover(
    source: &Client,
    returned: &[(Watched<'_>, &TopicOffsets)],
) -> Result<bool, String> {
    let mut by_growth = BTreeMap::new();
    for ((mirror, epochs), found) in returned {
        let Some(stop) = &mirror.stop else { continue };
        let partitions = found.metadata.partitions.iter().zip(found.offsets.values());
        for (((&partition, now), end), (&epoch, stopped)) in partitions.zip(epochs.iter().zip(&stop.ends)) {
            if let Some(leader) = now.leader.filter(|_| *end > stopped.records_end) {
                let at = TopicPartition { topic: mirror.source_topic.clone(), partition };
                by_growth.insert(
                    (end - stopped.records_end, at),
                    (leader, now.leader_epoch, epoch, stop.requested_at_ms),
                );
            }
        }
    }
    let searches = by_growth.into_iter().rev().take(SEARCHED_MAX);
    let searches = searches.map(|((_, at), (leader, current, earlier, failover_ms))| async move {
        let connection = source.control(leader).await?;
        match offsets::offset_at(&connection, &at.topic, at.partition, current, failover_ms).await? {
            Some(first) => is_of_earlier_leader(&connection, &at, first, earlier, current).await,
            None => Ok(false),
        }
    });
    let found = try_join_all(Vec::from_iter(searches)).await;
    Ok(found.map_err(|error| error.to_string())?.contains(&true))
}

/// Returns true if the leader that accepted the record at `offset` had led before the failover, or in doubt. The `known`
/// epoch may be outdated, so a later leader counts too if it has accepted the previous record, which is from before.
async fn is_of_earlier_leader(
    connection: &Connection,
    at: &TopicPartition,
    offset: i64,
    known: i32,
    current: i32,
) -> Result<bool, kafka::Error> {
    let mut epoch = current;
    for _ in 0..LATER_LEADERS_MAX {
        if epoch <= known {
            break;
        }
        let Some(before) = offsets::epoch_end(connection, at, current, epoch - 1).await? else { break };
        if before.end_offset <= offset {
            return Ok(before.end_offset < offset);
        }
        epoch = before.leader_epoch;
    }
    Ok(true)
}
