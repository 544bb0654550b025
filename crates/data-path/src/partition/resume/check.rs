//! Finds the resume point before a run. The check reads both logs to learn where the mirror ends, whether it
//! still matches the source, and which producer state the destination has.
//!
//! The destination's log end is the only checkpoint. No position is stored anywhere else.

use catalog::Prefix;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::api::producers::ProducerState;
use kafka::record::batch::RawBatch;
use kafka::record::filler_timestamp::{self, NO_TIMESTAMP};
use tokio::time::Instant;

use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::error::TailError;
use crate::clusters::log::{invisible_tail, tail_check};
use crate::partition::context::ResumeContext;
use crate::partition::divergence::LogPair;
use crate::partition::error_policy::ErrorAction;
use crate::partition::leader::{self, ConnectedLeader};
use crate::partition::prefix::{self, CleanupPolicy, Feed, PrefixFillOptions};
use crate::partition::resume::mirror_batches::{begins_with_records, own_tail, records_below};
use crate::partition::resume::producer_state;
use crate::partition::resume_error::{ResumeError, on_error, retry};
use crate::partition::resume_point::ResumePoint;
use crate::partition::{keyless, late_write, mirror_configs};
use crate::pipeline::append_queue::{AppendQueue, LateWrites, QueueStart};
use crate::pipeline::fetcher::Continuity;
use crate::support::partition_locks::PartitionLocks;

/// The bytes of the source's first batches that decide the timestamp of prefix fillers.
const FIRST_BATCHES_BYTES: i32 = 64 * 1024;

/// The facts that a resume check collects, whether or not it succeeds.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResumeFindings {
    /// The time after which no earlier request can arrive. Set at the partition leader's first response.
    pub in_flight_expires_at: Option<Instant>,
    /// The mirror's log end and the source's high watermark.
    pub ends: Option<(i64, i64)>,
    /// True if the destination has recent producer state for the mirror.
    pub guarded: bool,
}

/// Reads both logs and returns the point at which the next run starts. `record` stores a prefix in the
/// catalog before any filler is written for it.
///
/// # Errors
/// Returns what the partition must do instead of starting a run.
pub async fn find_resume_point(
    clusters: &LinkClusters,
    locks: &PartitionLocks,
    context: &ResumeContext,
    findings: &mut ResumeFindings,
    record: impl AsyncFnOnce(Prefix) -> Result<catalog::Outcome, String>,
) -> Result<ResumePoint, ResumeError> {
    let (source, destination) = leader::connect_both(clusters, context).await?;
    let started_at = Instant::now();
    let (mirror_ends, producers) = producer_state::read(&destination, context).await?;
    let in_flight_expires_at = context.in_flight_expiry.on_response(Instant::now());
    findings.in_flight_expires_at = Some(in_flight_expires_at);
    // Read the source's offsets after the mirror's, so that they cover everything that another owner has
    // mirrored by then.
    let TopicPartition { topic: source_topic, partition: source_partition } = &context.source;
    let source_ends =
        offsets::log_ends(&source.connection, source_topic, *source_partition, source.epoch).await;
    let source_ends = source_ends.map_err(|e| on_error(&e, "source"))?;
    let position = replicated_end(mirror_ends)?;
    findings.ends = Some((position, source_ends.high_watermark));

    // Check the last writer first, because a foreign write also makes the log end and the producer state
    // disagree.
    let tail = own_tail(&destination, context, mirror_ends, &producers).await?;
    let queue_start =
        permitted_start(clusters, context, findings, position, &producers, started_at, in_flight_expires_at)?;
    let is_unsettled = context.prefix.is_some_and(|prefix| !prefix.settled);
    let must_keep_all = context.is_compact_only && prefix::has_only_prefix(position, context.prefix);
    let first_batch = match must_keep_all && is_unsettled {
        // The mirror is trimmed at this offset before any record is appended.
        true => prefix::first_offset(position, source_ends, context.prefix),
        false => first_batch(&source, &context.source, source_ends, position, context.prefix).await?,
    };
    let needs_policy = must_keep_all
        || prefix::needs_fill(position, source_ends, context.prefix)
        || prefix::trim_offset(Feed::Source, mirror_ends, context.prefix).is_some();
    let policy =
        if needs_policy { checked_policy(clusters, locks, context).await? } else { CleanupPolicy::DELETE };
    let options = PrefixFillOptions { gap_fill: context.gap_fill, policy };
    let logs = LogPair { source: &source, destination: &destination, context, source_ends, mirror_ends };
    let compared = compare(clusters, &logs, position, first_batch, options, tail.as_ref()).await;
    if first_batch.max(source_ends.start_offset) > position
        || matches!(compared, Err(ResumeError::Action(ErrorAction::Fail { .. })))
    {
        leader::confirm_source(clusters, context).await?;
    }
    if matches!(compared, Err(ResumeError::Action(ErrorAction::Fail { .. }))) {
        leader::confirm_both(clusters, context, &source, &destination).await?;
    }
    let (feed, records) = match compared {
        Ok(compared) => compared,
        Err(failure) => {
            return Err(late_write::explain(
                &destination,
                context,
                mirror_ends.start_offset,
                tail.as_ref(),
                failure,
            )
            .await);
        }
    };
    let prefix = prefix::to_record(position, source_ends, context.prefix, options);
    if let Some(prefix) = prefix.filter(|p| Some(*p) != context.prefix) {
        record(prefix).await.map_err(retry)?;
    }
    let trim_to = if prefix::is_trimmed(prefix, policy) {
        prefix::trim_offset(feed, mirror_ends, prefix)
    } else {
        None
    };
    let had_readable_fillers = is_unsettled
        && prefix::has_only_prefix(position, context.prefix)
        && tail.as_ref().is_some_and(|tail| {
            tail.header.has_data() && tail.header.producer_id == context.producer.producer_id
        });
    // DeleteRecords at the current log start deletes nothing. It checks that trimming is allowed before the
    // first filler becomes visible. An interrupted fill loses its fillers, because a reader may have interrupted it.
    // A partition that a failback empties loses its former records before the fill, too.
    let has_former_records = is_unsettled && position == context.adopted_end;
    let begins_to_fill = feed != Feed::Source
        && (position == mirror_ends.start_offset || had_readable_fillers || has_former_records);
    if let Some(log_start) = trim_to.or(begins_to_fill.then_some(position)) {
        trim_prefix(&destination, &context.mirror, log_start, trim_to.is_some()).await?;
    }
    let has_own_policy = !must_keep_all
        || !context.awaits_trim
            && !mirror_configs::deletes_more_than_source(clusters, context, policy).await?;
    let is_filled = !is_unsettled || feed == Feed::Source;
    let feed = if is_filled && !has_own_policy { Feed::Nothing } else { feed };

    let first_offset = prefix::first_offset(position, source_ends, prefix);
    let last_records = if prefix::has_only_prefix(position, prefix) { None } else { records.or(tail) };
    let has_mirrored = has_mirrored(mirror_ends, last_records.as_ref())
        || (source_ends.start_offset > position
            && !had_readable_fillers
            && begins_with_records(&destination, context, mirror_ends).await?);
    let filler_timestamp_ms = match feed {
        Feed::Filler { .. } if first_offset < source_ends.high_watermark => {
            let connection = &source.connection;
            let at = &context.source;
            let first =
                tail_check::read_some(connection, at, source.topic_id, first_offset, FIRST_BATCHES_BYTES)
                    .await;
            filler_timestamp::prefix_timestamp(&first.map_err(|e| on_error(&e, "source"))?)
        }
        _ => NO_TIMESTAMP,
    };
    let records_end = context.proven_records_end(last_records.as_ref(), destination.epoch);
    Ok(ResumePoint {
        feed,
        prefix,
        source_log_start: source_ends.start_offset,
        first_offset,
        is_trimmed_at_first_offset: prefix::is_trimmed(prefix, policy)
            && prefix.is_some_and(|p| p.log_start >= first_offset),
        is_compacted: policy.is_compacted,
        filler_timestamp_ms,
        keyless_below: 0,
        tombstone_guard: None,
        queue_start: with_late_writes(queue_start, started_at, records_end),
        marker_epoch: producer_state::marker_epoch(context, &producers),
        source: context.source.clone(),
        source_topic_id: source.topic_id,
        continuity: Continuity::if_needed(&source.connection, source.topic_id, last_records.as_ref()),
        source_leader: source.broker,
        source_leader_epoch: source.epoch,
        destination_leader: destination.broker,
        destination_leader_epoch: destination.epoch,
        source_high_watermark: source_ends.high_watermark,
        newest_ms: last_records.map(|batch| batch.header.max_timestamp),
        has_mirrored,
        had_readable_fillers,
    })
}

pub(super) fn replicated_end(mirror_ends: offsets::LogEnds) -> Result<i64, ResumeError> {
    mirror_ends.known_end().ok_or_else(|| {
        tracing::trace!(mark = "log-end-not-replicated");
        let end = mirror_ends.end_offset;
        let high_watermark = mirror_ends.high_watermark;
        retry(format!("the mirror's log end {end} is not replicated yet (high watermark {high_watermark})"))
    })
}

/// Returns the start of the append queue, unless an unguarded partition must wait.
pub(super) fn permitted_start(
    clusters: &LinkClusters,
    context: &ResumeContext,
    findings: &mut ResumeFindings,
    position: i64,
    producers: &[ProducerState],
    started_at: Instant,
    in_flight_expires_at: Instant,
) -> Result<QueueStart, ResumeError> {
    let queue_start = producer_state::build_queue_start(
        context,
        position,
        producers,
        clusters.limits(),
        in_flight_expires_at,
    )?;
    let queue_start =
        QueueStart { is_end_read_after_expiry: started_at >= in_flight_expires_at, ..queue_start };
    findings.guarded = AppendQueue::new(queue_start).is_guarded(clusters.now_ms());
    // For a new mirror, the append queue decides whether the first batch may be sent.
    let is_unguarded = !queue_start.is_new() && !findings.guarded;
    if is_unguarded && !context.has_lease {
        return Err(ResumeError::NoLease);
    }
    if is_unguarded && Instant::now() < in_flight_expires_at {
        return Err(ResumeError::AmbiguityWait { until: in_flight_expires_at });
    }
    Ok(queue_start)
}

/// Rules out the late writes that a read of the log, which began at `started_at`, shows to be impossible.
pub(super) fn with_late_writes(
    queue_start: QueueStart,
    started_at: Instant,
    records_end: Option<i64>,
) -> QueueStart {
    let late_writes = match queue_start.is_end_read_after_expiry {
        true => LateWrites::NONE,
        false => queue_start.late_writes.after_read(started_at, queue_start.position, records_end),
    };
    QueueStart { late_writes, ..queue_start }
}

/// Returns true if the mirror has held source records. A mirror emptied by its own retention has, and a
/// mirror with only markers has not.
fn has_mirrored(mirror: offsets::LogEnds, last: Option<&RawBatch>) -> bool {
    let is_emptied = mirror.start_offset > 0 && mirror.start_offset == mirror.end_offset;
    is_emptied || last.is_some_and(invisible_tail::has_records)
}

/// Returns the mirror topic's cleanup policy. Retries if the prefix is unsettled and the policy does not
/// allow a trim.
async fn checked_policy(
    clusters: &LinkClusters,
    locks: &PartitionLocks,
    context: &ResumeContext,
) -> Result<CleanupPolicy, ResumeError> {
    let policy = mirror_configs::policy(clusters, &context.mirror).await?;
    if context.prefix.is_some_and(|prefix| !prefix.settled) && !policy.deletes {
        locks.config_sync_requests().notify_one();
        return Err(retry(
            "the mirror topic's cleanup.policy does not include delete, which is required until its \
             fillers are trimmed",
        ));
    }
    Ok(policy)
}

/// Compares the ends of both logs. If they match, returns the next feed and, if the tail has no records, the
/// last batch with records below it.
async fn compare(
    clusters: &LinkClusters,
    logs: &LogPair<'_>,
    position: i64,
    first_batch: i64,
    options: PrefixFillOptions,
    tail: Option<&RawBatch>,
) -> Result<(Feed, Option<RawBatch>), ResumeError> {
    let LogPair { source, destination, context, source_ends, mirror_ends } = *logs;
    let has_only_prefix = prefix::has_only_prefix(position, context.prefix);
    if !has_only_prefix {
        logs.check_no_divergence().await?;
    }
    let records = records_below(destination, context, mirror_ends, tail).await?;
    let compared = async {
        let feed = prefix::feed(position, source_ends, first_batch, context.prefix, options)?;
        // A mirror that holds only its prefix has no source records to compare.
        let batches = if has_only_prefix { [None, None] } else { [tail, records.as_ref()] };
        for batch in batches.into_iter().flatten() {
            let checked = tail_check::verify(
                clusters.source(),
                &source.connection,
                &context.source,
                source.topic_id,
                source_ends,
                first_batch,
                Some(batch),
            );
            match checked.await {
                // Source replicas compact independently. A new leader may still have a record that the
                // previous leader had already removed.
                Err(failure)
                    if tail_check::lacks_a_record(batch, &failure)
                        && mirror_configs::is_either_compacted(clusters, context).await? => {}
                Err(why) if is_keyless_gap(clusters, logs, batch, &why).await? => {}
                checked => checked?,
            }
        }
        late_write::check_displaced_markers(logs, position, first_batch).await?;
        Ok(feed)
    };
    match compared.await {
        Err(why) if !has_only_prefix => Err(logs.locate_divergence(why).await),
        compared => compared.map(|feed| (feed, records)),
    }
}

/// Returns whether the tail check failed only because of a record without a key that was left out: by this mirror, or
/// by the opposite mirror before a reversal.
async fn is_keyless_gap(
    clusters: &LinkClusters,
    LogPair { source, context, .. }: &LogPair<'_>,
    tail: &RawBatch,
    failure: &TailError,
) -> Result<bool, ResumeError> {
    let last = tail.header.last_offset();
    let may_be_left_out = last < context.keyless.counted_to
        || (last < context.adopted_end && mirror_configs::is_either_compacted(clusters, context).await?);
    if !may_be_left_out {
        return Ok(false);
    }
    let explained =
        keyless::explains(failure, &source.connection, &context.source, source.topic_id, tail).await;
    explained.map_err(|e| on_error(&e, "source"))
}

async fn trim_prefix(
    destination: &ConnectedLeader,
    mirror: &TopicPartition,
    log_start: i64,
    should_log: bool,
) -> Result<(), ResumeError> {
    let TopicPartition { topic, partition } = mirror;
    if should_log {
        tracing::trace!(mark = "prefix-trimmed");
        tracing::info!(%topic, partition, log_start, "trimming the fillers below the mirror's log start");
    }
    let result = offsets::delete_records(&destination.connection, topic, *partition, log_start).await;
    result.map_err(|e| prefix::on_trim_error(&e))
}

/// Returns the base offset of the first batch to mirror. The source is read only if a prefix must be filled
/// up to that batch.
async fn first_batch(
    source: &ConnectedLeader,
    partition: &TopicPartition,
    ends: offsets::LogEnds,
    position: i64,
    prefix: Option<Prefix>,
) -> Result<i64, ResumeError> {
    let start = prefix::first_offset(position, ends, prefix);
    if !prefix::has_only_prefix(position, prefix) || start <= position || start >= ends.high_watermark {
        return Ok(start);
    }
    let batch = tail_check::read_at(&source.connection, partition, source.topic_id, start).await;
    let batch = batch.map_err(|e| on_error(&e, "source"))?;
    Ok(batch.map_or(start, |b| b.header.base_offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mirror_that_has_held_records_can_lose_any() {
        let ends = |start_offset| offsets::LogEnds { start_offset, high_watermark: 20, end_offset: 20 };
        let batch = |attributes| {
            let bytes: bytes::Bytes =
                crate::clusters::log::batch_compare::tests::batch_bytes(attributes, 10, 9).into();
            kafka::record::batch::at_or_after(&bytes, 10).expect("a batch")
        };
        const CONTROL: i16 = 0x30;
        assert!(has_mirrored(ends(0), Some(&batch(0))));
        assert!(!has_mirrored(ends(0), Some(&batch(CONTROL))), "the mirror has only markers");
        assert!(has_mirrored(ends(20), None), "emptied by its own retention");
        assert!(!has_mirrored(offsets::LogEnds { start_offset: 0, high_watermark: 0, end_offset: 0 }, None));
    }
}
