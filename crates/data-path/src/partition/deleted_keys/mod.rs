//! Deletes the keys whose tombstones the source has removed before they were mirrored (ADR 13).
//!
//! A run ends at a [suspect gap](crate::pipeline::tombstone_guard). The resume check then asks for a `search` of both
//! logs, which `log` reads. That takes longer than a check may, so it runs between two checks.

mod log;
mod search;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::{Action, MirrorTopic, MissedDeletions};
use kafka::ErrorCode;
use kafka::api::offsets;
use kafka::record::filler_timestamp::NO_TIMESTAMP;
use kafka::record::split::RemovedOffsets;

use self::log::BrokerLog;
use self::search::{Found, Search};
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::topic_configs::source;
use crate::config::link::GapFill;
use crate::config::topic::{self, Values};
use crate::partition::arguments::OwnedPartition;
use crate::partition::context::ResumeContext;
use crate::partition::leader;
use crate::partition::prefix::Feed;
use crate::partition::resume_error::{ResumeError, on_error, retry};
use crate::partition::resume_point::ResumePoint;
use crate::pipeline::Pipeline;
use crate::pipeline::tombstone_guard::{Horizon, Plan, SharedGuardState, TombstoneGuard};
use crate::status::registry::PartitionStats;
use crate::support::catalog_port::CatalogPort;
use crate::support::metric_table::MISSED_DELETIONS;

/// The limit for each of a search's three collections. It holds about 140,000 short keys.
const COLLECTION_BYTES_MAX: usize = 16 << 20;
/// A search also holds one response and one decoded batch of each log.
const SEARCH_BYTES: u32 = 4 * COLLECTION_BYTES_MAX as u32;
/// After this many failed searches in a row, the partition reports the gap and goes on.
const ATTEMPTS_MAX: u32 = 5;
const WRITTEN_POLL: Duration = Duration::from_secs(1);

/// A suspect gap that no plan covers.
pub struct Suspect {
    gap: RemovedOffsets,
    horizon: Horizon,
    resume_point: ResumePoint,
}

/// Returns the guard of the next run, and the gap that needs a search before it. Only a partition that is compacted and
/// behind, or that has met a gap, sends a request.
pub(super) async fn guard(
    clusters: &LinkClusters,
    mirror: Option<&MirrorTopic>,
    context: &ResumeContext,
    resume_point: &ResumePoint,
) -> Result<(Option<TombstoneGuard>, Option<Box<Suspect>>), ResumeError> {
    let is_fetched = resume_point.feed == Feed::Source && context.staging_topic.is_none();
    let Some(mirror) = mirror.filter(|_| is_fetched && context.gap_fill != GapFill::Fail) else {
        return Ok((None, None));
    };
    let (state, start) = (context.tombstones.clone(), &resume_point.queue_start);
    let stopped_at = {
        let mut state = state.lock();
        state.plan.take_if(|plan| plan.source_leader_epoch != resume_point.source_leader_epoch);
        state.stopped_at
    };
    let mut guard = TombstoneGuard { state, horizon: None, batch_bytes_max: start.batch_bytes.max };
    let is_behind = start.position < resume_point.source_high_watermark;
    if stopped_at.is_none() && !(is_behind && topic::may_be_compacted(&mirror.configs)) {
        return Ok((Some(guard), None));
    }
    let configs = match source::read(clusters.source(), &context.source.topic).await {
        Ok(configs) => topic::values(&configs),
        // The config sync reports the missing grant.
        Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            (*mirror.configs).clone()
        }
        Err(error) => return Err(on_error(&error, "source")),
    };
    let horizon = horizon(mirror, &configs, clusters.now_ms());
    guard.horizon = Some(horizon);
    let gap = stopped_at.filter(|gap| horizon.is_suspect(*gap, horizon.read_at_ms));
    let Some(gap) = gap else {
        guard.state.lock().stopped_at = None;
        return Ok((Some(guard), None));
    };
    // The tombstones of an earlier owner must be in the log that is searched.
    if !start.is_end_read_after_expiry {
        return Err(ResumeError::AmbiguityWait { until: start.in_flight_expires_at });
    }
    Ok((Some(guard), Some(Box::new(Suspect { gap, horizon, resume_point: resume_point.clone() }))))
}

fn horizon(mirror: &MirrorTopic, source: &Values, now_ms: i64) -> Horizon {
    // Redpanda describes -1 if it never removes a tombstone.
    let kept_ms = source.get("delete.retention.ms").and_then(|value| value.trim().parse().ok());
    let created = mirror
        .history
        .front()
        .filter(|first| first.change.from.is_none() && mirror.existing_topic().is_none());
    Horizon {
        kept_ms: kept_ms.filter(|kept_ms| *kept_ms >= 0 && topic::is_compacted(source)),
        created_ms: created.map_or(0, |created| created.at_ms),
        read_at_ms: now_ms,
    }
}

/// Searches the logs, and leaves the plan for the next run. The catalog learns of keys that may stay before any gap is
/// filled.
///
/// # Errors
/// Retries if a log cannot be read or the catalog is unavailable.
pub(super) async fn plan(
    pipeline: &Pipeline,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    &OwnedPartition { mirror, partition, assignment_epoch }: &OwnedPartition<'_>,
    suspect: &Suspect,
) -> Result<(), ResumeError> {
    let (state, topic) = (&context.tombstones, &mirror.topic);
    let Suspect { gap, horizon, resume_point } = suspect;
    state.lock().plan = None;
    let memory = pipeline.tombstone_memory().acquire_many_owned(SEARCH_BYTES).await;
    let mut memory = memory.map_err(|error| retry(error.to_string()))?;
    let (found, is_exact) = match search(pipeline.clusters(), context, suspect).await {
        Ok(found) => {
            let is_exact = found.left == 0;
            (found, is_exact)
        }
        Err(why) => {
            let mut state = state.lock();
            state.failed_searches += 1;
            if state.failed_searches < ATTEMPTS_MAX {
                return Err(retry(format!("cannot search for deleted keys: {why}")));
            }
            tracing::warn!(%topic, partition, "cannot search for deleted keys: {why}");
            (Found { covered_to: resume_point.source_high_watermark, ..Found::default() }, false)
        }
    };
    let Found { covered_to, deleted, left, .. } = found;
    if deleted > 0 {
        tracing::info!(%topic, partition, deleted, "deleting keys whose tombstones the source has removed");
    }
    if !is_exact {
        let (offset, at_ms) = (gap.from, horizon.read_at_ms);
        let (behind_ms, delete_retention_ms) =
            (horizon.behind_ms(*gap, at_ms), horizon.kept_ms.unwrap_or_default());
        let missed = MissedDeletions { offset, behind_ms, delete_retention_ms, at_ms };
        let action =
            Action::RecordMissedDeletions { mirror: mirror.clone(), partition, assignment_epoch, missed };
        catalog.submit_with_retry(action).await.map_err(|refusal| retry(refusal.to_string()))?;
        MISSED_DELETIONS.series([]).increment(1);
        tracing::warn!(%topic, partition, offset, known_keys = left, "keys that are deleted at the source may remain in the mirror");
    }
    let memory = memory.split(found.bytes().min(SEARCH_BYTES as usize));
    let source_leader_epoch = resume_point.source_leader_epoch;
    let plan = Plan { covered_to, tombstones: found.tombstones, source_leader_epoch, memory };
    let mut state = state.lock();
    (state.plan, state.stopped_at, state.failed_searches) = (Some(Box::new(plan)), None, 0);
    Ok(())
}

async fn search(
    clusters: &LinkClusters,
    context: &ResumeContext,
    suspect: &Suspect,
) -> Result<Found, String> {
    let Suspect { gap, horizon, resume_point } = suspect;
    let (source, destination) =
        leader::connect_both(clusters, context).await.map_err(|_| "a partition leader is gone")?;
    let (from, to) = (&context.source, &context.mirror);
    let (source_ends, mirror_ends) = tokio::try_join!(
        offsets::log_ends(&source.connection, &from.topic, from.partition, resume_point.source_leader_epoch),
        offsets::log_ends(&destination.connection, &to.topic, to.partition, destination.epoch)
    )
    .map_err(|error| error.to_string())?;
    let search = Search {
        start: source_ends
            .start_offset
            .max(mirror_ends.start_offset)
            .max(resume_point.prefix.map_or(0, |p| p.log_start)),
        position: resume_point.queue_start.position,
        adopted_end: context.adopted_end,
        // With a later time, the next owner would not suspect the rest of the gap.
        timestamp_ms: gap.after_ms.unwrap_or(NO_TIMESTAMP),
        bytes_max: COLLECTION_BYTES_MAX,
    };
    tracing::info!(topic = %to.topic, partition = to.partition, offset = gap.from, delete_retention_ms = horizon.kept_ms, "searching both logs for keys whose tombstones the source may have removed");
    let mut source =
        BrokerLog::new(source.connection, from.clone(), source.topic_id, resume_point.source_leader_epoch);
    let mut mirror =
        BrokerLog::new(destination.connection, to.clone(), destination.topic_id, destination.epoch);
    search.run(&mut source, &mut mirror).await
}

/// Returns the task that frees the planned tombstones once the mirror has passed them, if there are any.
pub(super) fn free_when_written(
    state: &SharedGuardState,
    stats: &Arc<PartitionStats>,
) -> Option<impl Future<Output = ()> + use<>> {
    let last = *state.lock().plan.as_ref()?.tombstones.last_key_value()?.0;
    let (state, stats) = (state.clone(), stats.clone());
    Some(async move {
        while stats.mirror_end.load(Ordering::Relaxed) <= last {
            tokio::time::sleep(WRITTEN_POLL).await;
        }
        if let Some(plan) = &mut state.lock().plan {
            plan.tombstones.clear();
            plan.memory = None;
        }
    })
}
