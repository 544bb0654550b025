//! Starts a term from the last seal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::cuts::{SealedOffset, SealedPartition};
use catalog::{Link, MirrorTopic};
use data_path::clusters::high_watermarks::is_same_topic;
use data_path::clusters::link_clusters::LinkMetadata;
use data_path::clusters::log::idle_tail::{CONCURRENT_COMPARISONS_MAX, matches_source};
use data_path::config::timeouts::FORMER_OWNER_WRITE_WINDOW;
use data_path::config::topic::may_be_compacted;
use data_path::staging::leaders::{Ends, Leaders};
use data_path::staging::writer::Writer;
use data_path::staging::{lasting, topics};
use data_path::support::concurrency::try_join_ordered;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::record::coordinator_logs::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use offset_rules::settings::OffsetSettings;
use parking_lot::Mutex;
use settings::filters::Filters;

use super::{HeldPartition, HeldPartitions, Term, held_partitions};
use crate::cuts::context::Context;
use crate::cuts::plan::{Commit, Planner};
use crate::sync::group_offsets::stops::cut::stable_offsets;

impl HeldPartition {
    fn sealed(&self) -> Option<&SealedPartition> {
        self.topic.sealed_partition(self.mirror.partition as usize)
    }
}

pub async fn source_leaders(context: &Context, link: &Link) -> Result<Leaders, String> {
    let names: Vec<&str> = link
        .held_mirrors()
        .map(|mirror| &*mirror.source_topic)
        .chain([TRANSACTION_STATE, CONSUMER_OFFSETS])
        .collect();
    let mut source = Leaders::find("source", &context.source, &names).await?;
    for mirror in link.held_mirrors() {
        if source
            .topic(&mirror.source_topic)
            .is_some_and(|found| !is_same_topic(found, mirror.source_topic_id))
        {
            return Err(format!("topic '{}' at the source was recreated", mirror.source_topic));
        }
        source.keep_first(&mirror.source_topic, mirror.partitions.len())?;
    }
    source.sweep(|_| true).await?;
    Ok(source)
}

async fn destination_leaders(context: &Context, link: &Link) -> Result<Leaders, String> {
    let mut counts = BTreeMap::new();
    for mirror in link.held_mirrors() {
        counts.extend(
            mirror.cut.staging_topic.iter().chain([&mirror.name]).map(|name| (name, mirror.partitions.len())),
        );
    }
    let names: Vec<&str> = counts.keys().map(|name| &***name).collect();
    let found = Leaders::find("destination", &context.destination, &names).await;
    if found.is_err() && context.destination.metadata(Some(&[])).await.is_ok() {
        for mirror in link.mirrors.values() {
            if let Some(name) = &mirror.cut.staging_topic
                && topics::is_missing(&context.destination, name).await
            {
                let reason = format!("the staging topic '{name}' was deleted");
                return Err(context.release(link.cuts.term, vec![mirror.name.clone()], reason).await);
            }
        }
    }
    let mut destination = found?;
    counts.into_iter().try_for_each(|(name, count)| destination.keep_first(name, count))?;
    Ok(destination)
}

pub(super) async fn start<'a>(
    context: &'a Context,
    link: &Link,
    source: Leaders,
) -> Result<Term<'a>, String> {
    let (number, held) = (link.cuts.term, held_partitions(link));
    if link.held_mirrors().any(|mirror| mirror.cut.sealed.is_none()) {
        // The first cut must contain whatever an owner fetches from the source before it learns of the hold.
        tokio::time::sleep(FORMER_OWNER_WRITE_WINDOW).await;
    }
    let age_ms = context.pipeline.clusters().now_ms() - link.cuts.as_of_ms;
    let overtaken: Vec<_> = link
        .held_mirrors()
        .filter(|mirror| may_miss_tombstones(mirror, age_ms))
        .map(|mirror| mirror.name.clone())
        .collect();
    if let Some(reason) = overtaken
        .first()
        .map(|topic| format!("the last cut was older than the delete.retention.ms of topic '{topic}'"))
    {
        return Err(context.release(number, overtaken, reason).await);
    }
    let destination = destination_leaders(context, link).await?;
    let ends = destination.sweep(|_| true).await?;
    check_limits(context, link, &ends).await?;
    check_logs(context, number, &held, (&source, &destination), &ends).await?;

    let first_states = source.sweep(|at| &*at.topic == TRANSACTION_STATE).await?;
    let mut positions = first_states.clone();
    positions.extend(source.sweep(|at| &*at.topic == CONSUMER_OFFSETS).await?);
    let groups = OffsetSettings::of(&link.configs).map(|settings| settings.filters).unwrap_or_default();
    let baseline = baseline(context, &source, &groups, &held).await?;
    let mut staged_from = Ends::new();
    let mut sealed_ends = Ends::new();
    let mut terms = BTreeMap::new();
    for (at, partition) in &held {
        let mirrored = ends[&partition.mirror];
        let position = partition.sealed().map_or(mirrored, SealedPartition::limit);
        let mut served = partition.sealed().map(|sealed| sealed.terms.clone()).unwrap_or_default();
        served.insert(position, number);
        let first_needed = served.range(..mirrored).next_back().map_or(0, |(from, _)| *from);
        terms.insert(at.clone(), served.split_off(&first_needed));
        positions.insert(at.clone(), position);
        staged_from.insert(partition.staging.clone(), position);
        sealed_ends
            .insert(partition.staging.clone(), partition.sealed().map_or(0, |sealed| sealed.staging_end));
    }
    let mut uncovered = link.cuts.uncovered.clone();
    uncovered.groups.retain(|group| !groups.includes(group));
    uncovered.topics.retain(|topic| {
        let last = source.topic(topic).and_then(|found| found.partitions.keys().next_back());
        last.is_none_or(|&partition| !held.contains_key(&TopicPartition { topic: topic.clone(), partition }))
    });
    let writer = Writer::open(
        number,
        context.pipeline.clone(),
        destination,
        context.producer.clone(),
        staged_from,
        sealed_ends,
    )
    .await?;
    let mut planner = Planner::new(positions, baseline, uncovered);
    for (at, partition) in &held {
        if let Some(outcomes) = partition.topic.cut_outcomes.get(&(at.partition as u32)) {
            planner.inherit_outcomes(at, outcomes);
        }
    }
    planner.companions = link.transactions.companions.clone();
    let staged = BTreeSet::from_iter(link.staged_mirrors().map(|mirror| &*mirror.source_topic));
    planner.companions.retain(|topic| staged.contains(topic));
    let planner = Mutex::new(planner);
    let (connections, unstaged_ends) = Default::default();
    Ok(Term {
        context,
        number,
        held,
        groups,
        source,
        writer,
        planner,
        first_states,
        terms,
        connections,
        unstaged_ends,
    })
}

/// Such a mirror must catch up outside the cut, because the check for missed tombstones needs the source.
fn may_miss_tombstones(mirror: &MirrorTopic, cut_age_ms: i64) -> bool {
    const DEFAULT_MS: i64 = 86_400_000;
    /// A shorter retention would release the mirror at every change of leader.
    const AGE_MIN_MS: i64 = 60_000;
    let retention_ms =
        mirror.configs.get("delete.retention.ms").and_then(|ms| ms.parse().ok()).unwrap_or(DEFAULT_MS);
    mirror.cut.sealed.is_some()
        && may_be_compacted(&mirror.configs)
        && cut_age_ms > retention_ms.max(AGE_MIN_MS)
}

/// Releases a mirror that ends beyond its limit. The link must be at least as new as `ends`.
pub async fn check_limits(context: &Context, link: &Link, ends: &Ends) -> Result<(), String> {
    for held in held_partitions(link).into_values() {
        let (TopicPartition { topic, partition }, end) = (&held.mirror, ends[&held.mirror]);
        if let Some(limit) = held.sealed().map(SealedPartition::limit).filter(|limit| end > *limit) {
            let reason =
                format!("{topic}[{partition}] has reached offset {end}, and the cut allows only {limit}");
            return Err(context.release(link.cuts.term, vec![topic.clone()], reason).await);
        }
    }
    Ok(())
}

/// Checks that the source and the staging topics still have what the mirrors and the last seal rest on.
async fn check_logs(
    context: &Context,
    term: u64,
    held: &HeldPartitions,
    (source, destination): (&Leaders, &Leaders),
    ends: &Ends,
) -> Result<(), String> {
    let metadata = &LinkMetadata {
        source: Arc::new(source.metadata().clone()),
        destination: Arc::new(destination.metadata().clone()),
        ..LinkMetadata::default()
    };
    let mut checks = Vec::new();
    for (at, held) in held {
        let TopicPartition { topic, partition } = &held.mirror;
        checks.push(async move {
            let release = |reason| context.release(term, vec![topic.clone()], reason);
            if let Some(sealed) = held.sealed() {
                if ends[&held.staging] < sealed.staging_end {
                    destination.confirm().await?;
                    return Err(release(format!(
                        "the destination has lost staged records of {topic}[{partition}]"
                    ))
                    .await);
                }
                if has_sealed_epoch(source, at, sealed).await? {
                    return Ok(());
                }
            }
            let (clusters, end) = (context.pipeline.clusters(), ends[&held.mirror]);
            let differs = format!("the last records of {topic}[{partition}] differ from the source's");
            match matches_source(clusters, metadata, &held.topic, *partition as u32, end).await {
                Some(true) => Ok(()),
                Some(false) if held.sealed().is_some() => Err(differs),
                Some(false) => Err(release(differs).await),
                None => Err(format!("{topic}[{partition}] cannot be compared with its source")),
            }
        });
    }
    try_join_ordered(CONCURRENT_COMPARISONS_MAX, checks).await.map(drop)
}

/// Returns true if the sealed leader epoch proves that the source has the cut's records, and fails if it has lost some.
/// The cut may be all that is left of those, so its mirror is not released.
async fn has_sealed_epoch(
    source: &Leaders,
    at: &TopicPartition,
    sealed: &SealedPartition,
) -> Result<bool, String> {
    let (TopicPartition { topic, partition }, leader_epoch) = (at, source.leader_epoch(at));
    if leader_epoch < sealed.leader_epoch {
        return Err(format!("the source names a former leader of {topic}[{partition}]"));
    }
    let agreed = offsets::epoch_end(&source.connect(at).await?, at, leader_epoch, sealed.leader_epoch).await;
    match agreed.map_err(|error| source.describe(&error))? {
        Some(agreed) if agreed.end_offset < sealed.end => Err(format!(
            "the source has lost offsets {} to {} of {topic}[{partition}], which the cut contains",
            agreed.end_offset,
            sealed.end - 1
        )),
        agreed => Ok(agreed.is_some_and(|agreed| agreed.leader_epoch == sealed.leader_epoch)),
    }
}

async fn baseline(
    context: &Context,
    source: &Leaders,
    groups: &Filters,
    held: &HeldPartitions,
) -> Result<Vec<Commit>, String> {
    let partitions: Vec<TopicPartition> = held.keys().cloned().collect();
    let mut commits = Vec::new();
    for (group, offsets) in stable_offsets((&context.source, source.metadata()), groups, &partitions).await? {
        let group: Arc<str> = group.into();
        commits.extend(offsets.into_iter().map(|(partition, found)| {
            let committed = Some(SealedOffset { offset: found.offset, metadata: found.metadata.into() });
            Commit { group: group.clone(), partition, position: -1, committed }
        }));
    }
    if !commits.is_empty() && source.topic(CONSUMER_OFFSETS).is_none() {
        return Err(lasting(&format!(
            "the source has groups but no topic {CONSUMER_OFFSETS}, and cuts need Apache Kafka"
        )));
    }
    Ok(commits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_compacted_mirror_whose_cut_has_outlasted_its_tombstones_may_miss_some() {
        let cases = [("compact", 90_000), ("compact", 90_001), ("delete", 90_001)].map(|(policy, age_ms)| {
            let configs = [("cleanup.policy", policy), ("delete.retention.ms", "90000")];
            let mut mirror = MirrorTopic {
                configs: configs.map(|(key, value)| (key.into(), value.into())).into_iter().collect(),
                ..MirrorTopic::default()
            };
            mirror.cut.sealed = Some(Arc::default());
            may_miss_tombstones(&mirror, age_ms)
        });
        assert_eq!(cases, [false, true, false]);
    }
}
