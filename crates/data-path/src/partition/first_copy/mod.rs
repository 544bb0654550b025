//! Chooses between cleaner fillers and markers for a partition with `gap.fill=first-copy` (ADR 20).
//!
//! The resume check chooses the method for the backlog, and records it as a phase in the catalog. `watch` ends the
//! phase when the partition has caught up or a group subscribes. `cleaning` has the fillers removed.

pub mod decide;
mod watch;

use catalog::{Action, CommandError, FirstCopy, Link, MirrorTopic};
use kafka::api::topics;

pub(super) use self::watch::start;
use crate::clusters::gap_sample;
use crate::clusters::link_clusters::LinkClusters;
use crate::config::fill_rates::{GapCounts, GapEstimate};
use crate::partition::arguments::OwnedPartition;
use crate::partition::context::ResumeContext;
use crate::partition::prefix::Feed;
use crate::partition::readers::risks::ReaderRisks;
use crate::partition::resume_error::{ResumeError, retry};
use crate::partition::resume_point::ResumePoint;
use crate::partition::{mirror_configs, readers};
use crate::pipeline::Pipeline;
use crate::support::catalog_port::CatalogPort;

/// The broker configs that turn the log cleaner off.
const CLEANER_OFF: [(&str, &str); 2] = [("log.cleaner.enable", "false"), ("log.cleaner.threads", "0")];

/// Returns true if the next run fills its gaps with cleaner fillers.
pub(super) async fn uses_fillers(
    pipeline: &Pipeline,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    point: &ResumePoint,
    owned: &OwnedPartition<'_>,
) -> Result<bool, ResumeError> {
    let link = catalog.applied().catalog.links.get(&owned.mirror.link).cloned();
    let link = link.ok_or_else(|| retry("the link was deleted"))?;
    let mirror = link.mirrors.get(&owned.mirror.topic).ok_or_else(|| retry("the mirror was deleted"))?;
    let phase = mirror.partitions.get(owned.partition as usize).and_then(|found| found.first_copy.clone());
    let (Feed::Source, Some(from @ (FirstCopy::Undecided | FirstCopy::Fillers))) = (point.feed, phase) else {
        return Ok(false);
    };
    if !context.has_lease {
        return Err(ResumeError::NoLease);
    }
    let has_backlog = point.queue_start.position < point.source_high_watermark;
    let is_wanted =
        has_backlog && (from == FirstCopy::Fillers || are_markers_slow(pipeline, &link, mirror, point).await);
    let risks = ReaderRisks { catalog, mirror: owned.mirror };
    let to = match is_wanted {
        true => permitted_phase(pipeline.clusters(), risks, &link, mirror, context, point).await?,
        false => None,
    };
    let uses_fillers = to == Some(FirstCopy::Fillers);
    if to.as_ref() != Some(&from) {
        advance(catalog, owned, from, to).await.map_err(|error| retry(error.to_string()))?;
    }
    Ok(uses_fillers)
}

/// Samples the backlog, and assumes that the topic's other partitions are alike. Without a sample, it assumes that every
/// second offset is a gap.
async fn are_markers_slow(
    pipeline: &Pipeline,
    link: &Link,
    mirror: &MirrorTopic,
    point: &ResumePoint,
) -> bool {
    let metadata = pipeline.clusters().metadata();
    let partitions = mirror.partitions.len();
    let position = point.queue_start.position;
    let offsets = position.max(point.first_offset)..point.source_high_watermark;
    let skipped = GapCounts::of_gap(offsets.start - position);
    let length = (offsets.end - offsets.start).max(0);
    let is_slow = |counts: GapCounts| {
        let each = std::iter::repeat_n(counts.plus(skipped), partitions);
        decide::are_markers_slow(
            &GapEstimate::new(each, metadata.destination.brokers.len()),
            partitions,
            &link.configs,
        )
    };
    // A short backlog needs no sample.
    if !is_slow(GapCounts::of_gap(1).times(length as f64)) {
        return false;
    }
    let sample = match metadata.source.topics.get(&*point.source.topic) {
        Some(Ok(topic)) if length > 0 => {
            let _turn = pipeline.filler_scans().acquire().await;
            let source = pipeline.clusters().source();
            let partition = point.source.partition as u32;
            gap_sample::of_partition(source, &point.source.topic, topic, partition, offsets).await
        }
        _ => None,
    };
    is_slow(sample.unwrap_or(GapCounts::alternating(length)))
}

/// Returns the phase for a backlog with many gaps.
async fn permitted_phase(
    clusters: &LinkClusters,
    risks: ReaderRisks<'_>,
    link: &Link,
    mirror: &MirrorTopic,
    context: &ResumeContext,
    point: &ResumePoint,
) -> Result<Option<FirstCopy>, ResumeError> {
    let configs = mirror_configs::configs(clusters, &context.mirror).await?;
    if !mirror_configs::compacts(&configs) {
        return Ok(None);
    }
    let without_cleaner = disabled_cleaner(clusters, point.destination_leader).await;
    let obstacle = decide::cleaning_obstacle(&context.capabilities, &configs)
        .or(without_cleaner)
        .or_else(|| decide::open_topic_obstacle(mirror.was_open(), &link.configs));
    if let Some(obstacle) = obstacle {
        return Ok(Some(FirstCopy::Markers(obstacle.into())));
    }
    let survey = readers::conclusive_survey(clusters, &mirror.name, mirror.status_since_ms).await;
    if let Some(obstacle) = decide::reader_obstacle(&survey.readers(&mirror.name), &link.configs) {
        return Ok(Some(FirstCopy::Markers(obstacle.into())));
    }
    risks.fillers_are_readable(&survey, &link.configs).await?;
    readers::hiding::ensure(&risks).await?;
    Ok(Some(FirstCopy::Fillers))
}

/// Names the config that turns the broker's log cleaner off. Returns `None` if the configs cannot be read. A disabled
/// cleaner then shows in the mirror's health.
async fn disabled_cleaner(clusters: &LinkClusters, broker: i32) -> Option<String> {
    let keys = CLEANER_OFF.map(|(key, _)| key);
    let configs = topics::broker_configs(clusters.destination(), broker, &keys).await.ok()?;
    let (key, value) = CLEANER_OFF
        .into_iter()
        .find(|(key, off)| configs.get(*key).is_some_and(|found| found.value == *off))?;
    Some(format!("destination broker {broker} has {key}={value}, so it would not remove fillers"))
}

async fn advance(
    catalog: &dyn CatalogPort,
    &OwnedPartition { mirror, partition, assignment_epoch }: &OwnedPartition<'_>,
    from: FirstCopy,
    to: Option<FirstCopy>,
) -> Result<(), CommandError> {
    if let Some(FirstCopy::Markers(reason)) = &to {
        tracing::warn!(topic = %mirror.topic, partition, reason = &**reason, "the first copy uses markers, which are slow");
    }
    let action = Action::AdvanceFirstCopy { mirror: mirror.clone(), partition, assignment_epoch, from, to };
    catalog.submit_with_retry(action).await.map(drop)
}
