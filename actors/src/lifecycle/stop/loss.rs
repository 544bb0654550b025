//! Reads the sources of fenced mirrors, to count what the mirrors lack. A source that does not respond leaves the loss
//! unknown, because no topic stays closed for a count.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::stop::total_lost;
use catalog::{MirrorTopic, TopicId};
use data_path::clusters::log_offsets::{self, OffsetKind, Readings, TopicOffsets};
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::concurrency::together;

use super::stopping::{Step, Stopping, is_promotion};
use super::{confirm, last_records, log_starts, origin, record};
use crate::sync::side::Side;
use crate::sync::stop_set::{ByTopic, StepOutcome, StopSet};
use crate::sync::wait::Wait;

/// The time limit of a request to the source. A failover asks only once, because the source may be lost.
const FAILOVER_LIMIT: Duration = Duration::from_secs(2);
/// The source of a promotion has just responded, so it is more likely slow than lost.
const PROMOTION_LIMIT: Duration = Duration::from_secs(10);

/// Returns the time that the source has for one request of this set, or `None` if it is silent. Only a source that
/// has responded gets more time for a large link, so a lost one delays no failover further.
pub(super) async fn source_limit(set: &StopSet<'_>) -> Option<Duration> {
    let has_promotions = set.mirrors.iter().any(|mirror| is_promotion(mirror));
    let limit = if has_promotions { PROMOTION_LIMIT } else { FAILOVER_LIMIT };
    let factor = set.context.clusters.size().urgent_factor();
    set.context.clusters.source_responds_within(limit).await.then_some(limit * factor)
}

pub(super) async fn measure(set: &StopSet<'_>, topics: &mut [Stopping]) -> ByTopic<StepOutcome> {
    let (mut results, origins) =
        tokio::join!(biased; compare_with_sources(set, topics), origin::read(set, FAILOVER_LIMIT));
    for Stopping { mirror, fenced, .. } in topics {
        if let Some(remark) = origins.get(&mirror.name).and_then(|origin| origin.remark(&fenced.ends))
            && let Some(Ok(outcome)) = results.get_mut(&mirror.name)
        {
            outcome.problems.push(Problem::of_topic(ProblemKind::UncountedLoss, &mirror.name, remark));
        }
    }
    results
}

async fn compare_with_sources(set: &StopSet<'_>, topics: &mut [Stopping]) -> ByTopic<StepOutcome> {
    let mut results = set.all(&Ok(StepOutcome::default()));
    let Some(full_limit) = source_limit(set).await else { return results };
    let factor = set.context.clusters.size().urgent_factor();
    // The first attempt is brief, so that only the topics of a slow leader wait for it.
    let limit = if set.attempt == 0 { FAILOVER_LIMIT * factor } else { full_limit };
    let source = set.context.clusters.source();
    // Two mirrors may follow different topics of one name, so each checks the id for itself.
    let names = set.mirrors.iter().map(|mirror| (mirror.source_topic.clone(), TopicId::NONE)).collect();
    let ends = log_offsets::read_within(source, &names, OffsetKind::LogEnd, limit).await.unwrap_or_default();
    let mut responding = names;
    responding.retain(|name, _| ends.get(name).is_some_and(Result::is_ok));
    let mut confirmations = Vec::new();
    for mirror in set.mirrors {
        let found = of_source(&ends, mirror);
        confirmations.push(async move {
            let Some(found) = found else { return BTreeMap::new() };
            // The confirmation also checks that the name still belongs to this topic id.
            confirm::keep_confirmed(
                source,
                &mirror.source_topic,
                &found.metadata,
                found.offsets.clone(),
                factor,
            )
            .await
        });
    }
    let read_starts = async {
        if responding.is_empty() {
            return Readings::new();
        }
        let limit = full_limit.max(log_starts::LIMIT);
        log_offsets::read_within(source, &responding, OffsetKind::LogStart, limit).await.unwrap_or_default()
    };
    let (confirmed, starts) = tokio::join!(together(confirmations), read_starts);

    let mut remarks = Vec::new();
    let mut commands = Vec::new();
    let mut to_compare = Vec::new();
    for (topic, source_ends) in topics.iter_mut().zip(confirmed) {
        let name = topic.mirror.name.clone();
        for (partition, end) in (0..).zip(&mut topic.fenced.ends) {
            end.source_end = source_ends.get(&partition).copied();
        }
        let source_starts = of_source(&starts, &topic.mirror).map(|found| &found.offsets);
        // The starts are read after the ends, so they can lie beyond them.
        let unmirrored = (0u32..).zip(&topic.fenced.ends).filter_map(|(index, end)| {
            Some((index, end.records_end..end.source_end?.min(*source_starts?.get(&index)?)))
        });
        commands.extend(set.context.catalog.source_starts_command(
            set.context.key(&name),
            &topic.mirror,
            unmirrored,
        ));
        remarks
            .push((name.clone(), never_mirrored(topic.mirror.partitions.len(), source_starts, &source_ends)));
        if total_lost(&topic.fenced.ends).is_none() {
            if limit < full_limit {
                results.insert(name, Err(Wait::Slow { side: Side::Source, step: Step::Loss.phrase() }));
            }
        } else if !topic.fenced.is_gone {
            // The log ends give an exact loss only if the topic has the source's records below them.
            remarks.push((
                name,
                log_starts::missing_offsets(&topic.mirror, &topic.fenced.starts, source_starts),
            ));
            // The partitions of a promotion have been running, and have compared their logs.
            if !is_promotion(&topic.mirror) && topic.fenced.unread.is_none() {
                to_compare.push(&*topic);
            }
        }
    }
    record::submit(set.context, commands).await;
    remarks.extend(last_records::differences(&set.context.clusters, &to_compare, factor).await);
    for (name, remark) in remarks {
        if let Some(remark) = remark
            && let Some(Ok(outcome)) = results.get_mut(&name)
        {
            outcome.problems.push(Problem::of_topic(ProblemKind::UncountedLoss, &name, remark));
        }
    }
    results
}

fn of_source<'a>(readings: &'a Readings, mirror: &MirrorTopic) -> Option<&'a TopicOffsets> {
    let found = readings.get(&mirror.source_topic)?.as_ref().ok()?;
    mirror.source_topic_id.may_match(found.metadata.topic_id.as_bytes()).then_some(found)
}

/// Returns a remark about source partitions that the mirror does not have. The log ends of the other
/// partitions do not show that loss.
fn never_mirrored(
    partitions: usize,
    source_starts: Option<&BTreeMap<u32, i64>>,
    source_ends: &BTreeMap<u32, i64>,
) -> Option<String> {
    let unmirrored = source_ends.range(partitions as u32..);
    let more = unmirrored.clone().count();
    let start = |index: &u32| source_starts.and_then(|starts| starts.get(index)).copied().unwrap_or(0);
    let offsets: i64 = unmirrored.map(|(index, end)| (end - start(index)).max(0)).sum();
    (more > 0).then(|| {
        format!(
            "but the source has {more} more partitions, with {offsets} offsets, of which nothing was mirrored"
        )
    })
}
