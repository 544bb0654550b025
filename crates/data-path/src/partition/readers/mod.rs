//! Keeps the fillers of a prefix from the consumers of the mirror topic.
//!
//! A short prefix gets markers. Before a longer one, `hiding` has a new topic hidden. A topic that has been open counts as
//! one with readers, because not all of them have a group.
//!
//! The resume check looks for groups before a fill. A task looks for them during the fill, and ends the run when it finds
//! one. The next resume check then trims the fillers and decides again.

pub mod decide;
pub(super) mod hiding;
pub(super) mod risks;

use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorError;
use ractor::ActorRef;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDrop;

use self::decide::{Choice, ReadPrefix, accepts_fillers};
use self::risks::ReaderRisks;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::readers::GroupSurvey;
use crate::partition::arguments::PartitionArguments;
use crate::partition::context::ResumeContext;
use crate::partition::error_policy::ErrorAction;
use crate::partition::machine::PartitionEvent;
use crate::partition::messages::PartitionMessage;
use crate::partition::prefix::{self, Feed};
use crate::partition::resume_error::{ResumeError, retry};
use crate::partition::resume_point::ResumePoint;
use crate::partition::tasks;

/// The interval between two searches for readers. A broker takes about two filler batches in this time.
const POLL: Duration = Duration::from_millis(100);
/// The time that consumers get to discover a new topic. Until then, a classic member with a pattern does not name it.
const DISCOVERY_MS: i64 = 3_000;
/// The longest wait for a rebalance or a broker. It covers the initial rebalance delay and a heartbeat interval.
const DOUBT_WAIT_MAX: Duration = Duration::from_secs(10);
/// The number of runs that end for a mere rebalance. On a large cluster, some group is always rebalancing.
const INTERRUPTIONS_MAX: u32 = 3;
/// The time after which denied markers are tried again, because the permission may have been granted.
const MARKERS_RETRY_WAIT: Duration = Duration::from_secs(30);

/// Returns the feed that the run may use, given the topic's readers.
///
/// # Errors
/// Parks the partition if only fillers could fill its prefix and a consumer could receive them.
pub(super) async fn permitted_feed(
    clusters: &LinkClusters,
    risks: ReaderRisks<'_>,
    context: &ResumeContext,
    point: &ResumePoint,
) -> Result<Feed, ResumeError> {
    let topic = &*context.mirror.topic;
    let position = point.queue_start.position;
    if point.had_readable_fillers || context.readers.fillers_from.is_some_and(|from| from < position) {
        risks.exposed(&clusters.readers.fresh(clusters.group_destination()).await.readers(topic)).await?;
    }
    let Feed::Filler { to } = point.feed else {
        if point.prefix.is_some_and(|prefix| !prefix.settled)
            && prefix::has_only_prefix(position, point.prefix)
        {
            risks.released().await?;
        }
        return Ok(point.feed);
    };
    let link = risks.catalog.applied().catalog.links.get(&risks.mirror.link).cloned();
    let link = link.ok_or_else(|| retry("the link was deleted"))?;
    let is_accepted = accepts_fillers(&link.configs);
    let denied_at = context.readers.markers_denied_at;
    let facts = ReadPrefix {
        link_configs: &link.configs,
        capabilities: &context.capabilities,
        gap_fill: context.gap_fill,
        is_compacted: point.is_compacted,
        offsets: to - position,
        are_markers_denied: denied_at.is_some_and(|at| at.elapsed() < MARKERS_RETRY_WAIT),
    };
    let partitions = link.mirrors.get(topic).map_or(1, |mirror| mirror.partitions.len());
    let is_short = facts.is_short(decide::link_partitions(&link, partitions));
    let was_open = link.mirrors.get(topic).is_some_and(|mirror| mirror.was_open());
    let survey = match link.mirrors.get(topic) {
        _ if is_short => Arc::default(),
        Some(mirror) if !is_accepted && !was_open => {
            conclusive_survey(clusters, topic, mirror.status_since_ms).await
        }
        _ => clusters.readers.fresh(clusters.group_destination()).await,
    };
    let readers = survey.readers(topic);
    match (is_short || was_open || !readers.is_empty()).then(|| facts.choose()) {
        None | Some(Choice::Fillers) => {
            risks.released().await?;
            risks.fillers_are_readable(&survey, &link.configs).await?;
            hiding::ensure(&risks).await?;
            Ok(point.feed)
        }
        Some(Choice::Markers) => {
            if denied_at.is_none() {
                risks.released().await?;
            }
            Ok(Feed::Markers { to })
        }
        Some(Choice::Hold(no_markers)) => {
            risks.held_for(&readers).await?;
            let message = decide::hold_reason(&readers, was_open, &no_markers);
            Err(ResumeError::Action(ErrorAction::Park { error: MirrorError::HeldForReaders, message }))
        }
    }
}

/// Repeats the survey, for a limited time, while a reader may be about to show itself.
pub(super) async fn conclusive_survey(
    clusters: &LinkClusters,
    topic: &str,
    ready_ms: i64,
) -> Arc<GroupSurvey> {
    let began_at = Instant::now();
    let discovery =
        Duration::from_millis((ready_ms + DISCOVERY_MS - clusters.now_ms()).clamp(0, DISCOVERY_MS) as u64);
    let mut survey = clusters.readers.fresh(clusters.group_destination()).await;
    while survey.readers(topic).is_empty()
        && began_at.elapsed() < DOUBT_WAIT_MAX
        && (survey.has_rebalance
            || survey.has_failed
            || (survey.has_consumers && began_at.elapsed() < discovery))
    {
        sleep(POLL).await;
        survey = clusters.readers.recent(clusters.group_destination(), POLL).await;
    }
    survey
}

/// Starts the task that ends a run of fillers when a group subscribes. A rebalance ends the run too, because the
/// fillers are then gone before a joining member can fetch.
pub(super) fn watch(
    arguments: &PartitionArguments,
    actor: &ActorRef<PartitionMessage>,
    run: u64,
) -> AbortOnDrop {
    let clusters = arguments.clusters.clone();
    let catalog = arguments.catalog.clone();
    let mirror = arguments.mirror.clone();
    let heeds_rebalances = arguments.context.readers.interruptions < INTERRUPTIONS_MAX;
    let partition = actor.clone();
    let task = async move {
        let mut has_reported = false;
        loop {
            sleep(POLL).await;
            if catalog
                .applied()
                .catalog
                .links
                .get(&mirror.link)
                .is_none_or(|link| accepts_fillers(&link.configs))
            {
                continue;
            }
            let survey = clusters.readers.recent(clusters.group_destination(), POLL).await;
            if !survey.readers(&mirror.topic).is_empty() || (heeds_rebalances && survey.has_rebalance) {
                // A partition that has stopped needs no report.
                let _ = partition.cast(PartitionMessage::Event(PartitionEvent::ReaderSuspected { run }));
                return;
            }
            if let Some(reason) = survey.blind_spot.as_ref()
                && !has_reported
            {
                has_reported =
                    ReaderRisks { catalog: &*catalog, mirror: &mirror }.unchecked(reason).await.is_ok();
            }
        }
    };
    AbortOnDrop::new(tasks::spawn("PrefixReaders", actor.clone(), task))
}
