//! Finds the part of each former source partition that the new source also has.

use std::time::Duration;

use data_path::clusters::log::topic_partition;
use data_path::support::concurrency;
use settings::link_keys::START_OFFSET;
use tokio::sync::Semaphore;

use super::Overlap;
use super::divergence_point::{ComparedPartition, PartitionPair, copied_end};
use super::draft::Draft;
use super::{FailbackRoute, FailbackSet};
use crate::lifecycle::preflight::PreflightError;

/// The number of partitions of one topic that are compared concurrently. Each comparison holds a batch of
/// both logs in memory, and dozens of topics are checked at a time.
const COMPARED_AT_ONCE: usize = 16;
/// The time limit of the comparison. It is below the API's limit for a topic, so that the user gets the error
/// that suggests `--skip-comparison`.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn read(
    set: &FailbackSet<'_>,
    topic: &Draft<'_>,
    is_compacted: bool,
    comparisons: &Semaphore,
) -> Result<Vec<Overlap>, PreflightError> {
    let _permit = comparisons.acquire().await;
    let partitions =
        (0..topic.old.logs.len()).map(|index| overlap(set, topic, index, is_compacted)).collect();
    let found = concurrency::try_join_ordered(COMPARED_AT_ONCE, partitions);
    let found = tokio::time::timeout(COMPARISON_TIMEOUT, found).await;
    let found = found
        .unwrap_or_else(|_| Err(format!("the two logs could not be compared within {COMPARISON_TIMEOUT:?}")));
    found.map_err(|why| not_compared(topic.route, &why))
}

async fn overlap(
    set: &FailbackSet<'_>,
    topic: &Draft<'_>,
    index: usize,
    is_compacted: bool,
) -> Result<Overlap, String> {
    let stopped = topic.route.stopped;
    let log = topic.old.logs[index];
    if topic.is_unrelated {
        return Ok(Overlap { log_start: log.start_offset, mirrored: 0..0 });
    }
    let ended = stopped.stop.as_ref().and_then(|stop| stop.ends.get(index));
    let mut mirrored = ended.zip(topic.new.logs.get(index)).map_or(0..0, |(ended, new)| {
        let end = match topic.route.is_revert() {
            // The gaps of a cut hold no record that the source lacks.
            true => ended.records_end.min(stopped.partitions[index].first_difference().unwrap_or(i64::MAX)),
            false => copied_end(stopped, index, ended),
        };
        new.start_offset.max(stopped.start_offset(index))..end.min(new.high_watermark)
    });
    let mut shared = mirrored.start.max(log.start_offset)..mirrored.end.min(log.end_offset);
    let side = |name, client, topic, at| ComparedPartition {
        name,
        client,
        topic,
        at: topic_partition(at, index as u32),
    };
    if topic.route.is_revert() && !shared.is_empty() && !stopped.left_out(index).is_empty() {
        // A cut can pass a transaction that is still open. The source does not show what is committed behind it, so
        // the destination's records there count as lost.
        let source = side("source", &set.clients.source, &topic.new.topic, &stopped.name);
        let stable = Box::pin(source.last_stable_offset()).await?;
        let own = side("destination", &set.clients.destination, &topic.old.topic, &stopped.source_topic);
        let hidden = Box::pin(own.first_record(stable.max(shared.start)..shared.end)).await?;
        if let Some(record) = hidden {
            shared.end = record.offset;
            mirrored.end = record.offset;
        }
    }
    if set.compare_logs && !shared.is_empty() {
        let pair = PartitionPair {
            former: side("former source", &set.clients.destination, &topic.old.topic, &stopped.source_topic),
            mirror: side("new source", &set.clients.source, &topic.new.topic, &stopped.name),
            shared,
            last_stable_offset: topic.last_stable_offsets[index],
            is_compacted,
        };
        mirrored.end = Box::pin(pair.divergence_point()).await?;
    }
    let mut log_start = log.start_offset;
    if topic.route.is_revert()
        && let Some(ended) = ended
    {
        // Neither a prefix nor a fence holds a record, so deleting them needs no consent.
        if stopped.existing_topic().is_none() {
            log_start = log_start.max(stopped.start_offset(index).min(mirrored.end));
        }
        let fence = ended.records_end.max(log_start)..ended.log_end.min(topic.last_stable_offsets[index]);
        let own = side("destination", &set.clients.destination, &topic.old.topic, &stopped.source_topic);
        if mirrored.end == ended.records_end && Box::pin(own.first_record(fence.clone())).await?.is_none() {
            mirrored.end = mirrored.end.max(fence.end);
        }
    }
    // Kafka Streams purges the records that it has processed, so the earlier records that the new source lacks are no
    // loss. That does not hold for records that a start offset has left out.
    if stopped.is_repartition_topic() && !stopped.configs.contains_key(START_OFFSET.name) {
        mirrored.start = mirrored.start.min(log.start_offset);
    }
    Ok(Overlap { log_start, mirrored })
}

pub(super) fn not_compared(route: FailbackRoute<'_>, why: &str) -> PreflightError {
    let fix = if route.is_revert() {
        "leave the topic out with --skip-topics"
    } else {
        "run 'lockstep mirror truncate-and-restore TOPIC --link LINK --skip-comparison', which counts from where \
         mirroring ended and misses records that the source wrote in place of records that it lost"
    };
    PreflightError::Unreachable {
        cluster: format!("source or destination of link '{}'", route.back.name),
        message: format!("{why}. If this persists, {fix}"),
    }
}
