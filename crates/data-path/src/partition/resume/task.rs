//! Runs a partition's resume check as a task, and sends the result to the actor as a message.

use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::{Action, Prefix};
use ractor::ActorRef;
use tokio::task::AbortHandle;

use crate::clusters::temporary_cleanup_policy;
use crate::lease::LeaseGeneration;
use crate::partition::arguments::{OwnedPartition, PartitionArguments};
use crate::partition::context::ResumeContext;
use crate::partition::error_policy::ErrorAction;
use crate::partition::machine::{InFlightExpiry, PartitionEvent};
use crate::partition::messages::{Feeder, PartitionMessage, Resumed};
use crate::partition::prefix::Feed;
use crate::partition::readers::risks::ReaderRisks;
use crate::partition::resume::check::{self, ResumeFindings};
use crate::partition::resume::held;
use crate::partition::resume_error::ResumeError;
use crate::partition::resume_point::ResumePoint;
use crate::partition::{
    cleaning, deleted_keys, first_transaction, gaps, keyless, message_size, readers, tasks,
};
use crate::pipeline::Pipeline;
use crate::pipeline::fetch_group::FetchGroup;
use crate::pipeline::fetcher;
use crate::support::catalog_port::CatalogPort;
use crate::support::partition_locks::PartitionLocks;

/// The time limit of a resume check, which is about six requests. After a timeout, the check restarts with
/// newer metadata. All of its steps are safe to repeat.
const RESUME_CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// The resume check in progress, with its run number.
#[derive(Default)]
pub struct ResumeTask(Option<(u64, AbortHandle)>);

impl ResumeTask {
    pub fn begin(&mut self, run: u64, task: AbortHandle) {
        self.0 = Some((run, task));
    }

    /// Drops the task handle when the result for `run` arrives. The handle keeps the task's allocation alive,
    /// and that is larger than all other state of an idle partition.
    pub fn on_result(&mut self, run: u64) {
        self.0.take_if(|(task_run, _)| *task_run == run);
    }

    pub fn stop(&self) {
        self.0.iter().for_each(|(_, task)| task.abort());
    }
}

/// Spawns the resume check, so that the actor can keep handling messages.
pub fn start(
    arguments: &PartitionArguments,
    myself: &ActorRef<PartitionMessage>,
    run: u64,
    in_flight_expiry: InFlightExpiry,
) -> AbortHandle {
    // Read the lease before the catalog. A lease holder's catalog already shows every partition that was
    // taken from the node before the lease was granted.
    let lease = arguments.clusters.lease();
    let checked_at = lease.now();
    let lease_generation = lease.current_generation();
    let has_lease = lease_generation.is_some();
    let fill = arguments.catalog.fill(&arguments.mirror, arguments.partition);
    let mut context =
        ResumeContext { in_flight_expiry, has_lease, checked_at, fill, ..arguments.context.clone() };
    context.keyless.counted_to =
        keyless::counted_to(&*arguments.catalog, &arguments.mirror, arguments.partition);
    context.capabilities = arguments.catalog.destination_capabilities(&arguments.mirror);
    let recorded = cleaning::recorded(&*arguments.catalog, &arguments.mirror, arguments.partition);
    context.has_used_cleaner = recorded.revision > 0;
    context.has_open_filler_range = recorded.fillers.is_some_and(|fillers| fillers.to.is_none());
    if context.is_compact_only {
        let applied = arguments.catalog.applied();
        context.awaits_trim = applied
            .catalog
            .mirror(&arguments.mirror)
            .is_some_and(|m| temporary_cleanup_policy::needs_delete(m));
    }
    if let Some(prefix) = &mut context.prefix {
        prefix.settled |=
            arguments.catalog.is_settled(&arguments.mirror, arguments.partition, prefix.log_start);
    }
    if let Some(mirrored) = &mut context.mirrored {
        mirrored.end = mirrored.end.max(arguments.stats.fetch_offset.load(Ordering::Relaxed));
    }
    let PartitionArguments { clusters, catalog, stats, mirror, partition, assignment_epoch, .. } = arguments;
    let clusters = clusters.clone();
    let catalog = catalog.clone();
    let stats = stats.clone();
    let myself = myself.clone();
    let pipeline = arguments.pipeline.clone();
    let locks = arguments.locks.clone();
    let mirror = mirror.clone();
    let partition = *partition;
    let assignment_epoch = *assignment_epoch;
    tasks::spawn("PartitionCheck", myself.clone(), async move {
        let mut findings = ResumeFindings::default();
        let mut suspect = None;
        let check = async {
            let mirror = &mirror;
            if !catalog.owns(mirror, partition, assignment_epoch) {
                let message = "this node no longer owns the partition under this assignment epoch".into();
                return Err(ResumeError::Action(ErrorAction::Retry { message }));
            }
            Box::pin(first_transaction::pass(
                &*catalog,
                (mirror, context.producer),
                &stats,
                clusters.now_ms(),
            ))
            .await?;
            // A held partition reads its staging topic, also after the loss of the source.
            let source_topic = context.staging_topic.is_none().then_some(&*context.source.topic);
            clusters.first_metadata(source_topic, &context.mirror.topic).await;
            let owned = OwnedPartition { mirror, partition, assignment_epoch };
            let mut resumed = resume_and_connect(
                &pipeline,
                &locks,
                &*catalog,
                &owned,
                &context,
                &mut findings,
                lease_generation,
            )
            .await?;
            record_skip(&*catalog, &owned, &resumed.resume_point).await?;
            let risks = ReaderRisks { catalog: &*catalog, mirror };
            resumed.resume_point.feed =
                readers::permitted_feed(&clusters, risks, &context, &resumed.resume_point).await?;
            let ResumePoint { queue_start, source_log_start, .. } = &resumed.resume_point;
            if let Some(bytes) = context.oversized_batch_bytes(queue_start.position.max(*source_log_start)) {
                message_size::raise_limit(&clusters, &locks, &catalog, &context.mirror, &owned, bytes)
                    .await?;
            }
            let topic = catalog
                .applied()
                .catalog
                .links
                .get(&mirror.link)
                .and_then(|link| link.mirrors.get(&mirror.topic).cloned());
            (resumed.resume_point.tombstone_guard, suspect) =
                Box::pin(deleted_keys::guard(&clusters, topic.as_deref(), &context, &resumed.resume_point))
                    .await?;
            if suspect.is_some() {
                return Err(ResumeError::Action(ErrorAction::Proceed));
            }
            resumed.resume_point.keyless_below =
                keyless::skip_below(&clusters, &*catalog, &context, &resumed.resume_point, &owned).await?;
            resumed.resume_point.queue_start.fill_method =
                gaps::acquire_fill_method(&pipeline, &*catalog, &context, &resumed.resume_point, owned)
                    .await?;
            let owned = OwnedPartition { mirror, partition, assignment_epoch };
            resumed.resume_point.queue_start.backlog_end =
                Box::pin(gaps::backlog_end(&*catalog, &context, &resumed.resume_point, owned)).await?;
            resumed.resume_point.queue_start.early_fill =
                gaps::early_fill(&catalog.applied().catalog, mirror, &context, &resumed.resume_point);
            Ok(resumed)
        };
        let mut found = tokio::time::timeout(RESUME_CHECK_TIMEOUT, check).await.unwrap_or_else(|_| {
            let message = format!("cannot read the source and mirror logs within {RESUME_CHECK_TIMEOUT:?}");
            Err(ResumeError::Action(ErrorAction::Retry { message }))
        });
        let ResumeFindings { in_flight_expires_at, ends, guarded } = findings;
        // Publish the offsets even if the partition has to wait.
        if let Some((mirror_end, source_high_watermark)) = ends {
            stats.record_log_ends(mirror_end, source_high_watermark, clusters.now_ms());
            stats.guarded.store(guarded, Ordering::Relaxed);
        }
        if let Some(suspect) = suspect {
            let reason = "it searches both logs for keys whose tombstones the source may have removed";
            stats.causes().record_slowness(&reason.into(), clusters.now_ms());
            let owned = OwnedPartition { mirror: &mirror, partition, assignment_epoch };
            found = Box::pin(deleted_keys::plan(&pipeline, &*catalog, &context, &owned, &suspect))
                .await
                .and(found);
        }
        let message = match found {
            Ok(resumed) => {
                PartitionMessage::Resumed { run, resumed: Box::new(resumed), in_flight_expires_at }
            }
            Err(error) => {
                clusters.request_refresh_for(&context.source.topic, &context.mirror.topic);
                if let ResumeError::Action(ErrorAction::Retry { message }) = &error {
                    stats.causes().record_fault(&message.as_str().into(), clusters.now_ms());
                }
                PartitionMessage::Event(PartitionEvent::ResumeFailed { run, error, in_flight_expires_at })
            }
        };
        let _ = myself.cast(message);
    })
}

/// Records the offsets that the run will skip, if the link orders its offsets. The promise of ADR 25 must be withdrawn
/// before the gap is filled, because the next owner could not tell that it held records.
async fn record_skip(
    catalog: &dyn CatalogPort,
    &OwnedPartition { mirror, partition, assignment_epoch }: &OwnedPartition<'_>,
    resume_point: &ResumePoint,
) -> Result<(), ResumeError> {
    let Some(offsets) = resume_point.lost_to_retention() else { return Ok(()) };
    let is_ordered =
        catalog.applied().catalog.links.get(&mirror.link).is_some_and(|link| link.orders_offsets());
    if !is_ordered {
        return Ok(());
    }
    let action = Action::RecordLostOffsets { mirror: mirror.clone(), partition, assignment_epoch, offsets };
    let recorded = Box::pin(catalog.submit_with_retry(action)).await;
    recorded.map(drop).map_err(|error| ResumeError::Action(ErrorAction::Retry { message: error.to_string() }))
}

async fn resume_and_connect(
    pipeline: &Pipeline,
    locks: &PartitionLocks,
    catalog: &dyn CatalogPort,
    &OwnedPartition { mirror, partition, assignment_epoch }: &OwnedPartition<'_>,
    context: &ResumeContext,
    findings: &mut ResumeFindings,
    lease_generation: Option<LeaseGeneration>,
) -> Result<Resumed, ResumeError> {
    let clusters = pipeline.clusters();
    let retry = |e: kafka::Error| ResumeError::Action(ErrorAction::Retry { message: e.to_string() });
    let record = async |Prefix { log_start, .. }| {
        let action = Action::SetPrefix { mirror: mirror.clone(), partition, assignment_epoch, log_start };
        catalog.submit_with_retry(action).await.map_err(|e| e.to_string())
    };
    if let Some(staging_topic) = &context.staging_topic {
        let resume_point =
            Box::pin(held::find_resume_point(clusters, catalog, mirror, context, findings)).await?;
        // Only the source can show that surplus markers have displaced no record. The staged records may begin after those
        // offsets, and the outcomes of transactions are forgotten once the mirror's end has passed them.
        if context.displaced_at.is_some() {
            Box::pin(check::find_resume_point(clusters, locks, context, findings, record)).await?;
        }
        let appender = pipeline.appender(resume_point.destination_leader).await.map_err(retry)?;
        return Ok(Resumed {
            resume_point,
            feeder: Feeder::Staged(staging_topic.clone(), None),
            appender,
            lease_generation,
        });
    }
    let resume_point = check::find_resume_point(clusters, locks, context, findings, record).await?;
    let appender = pipeline.appender(resume_point.destination_leader).await.map_err(retry)?;
    let feeder = match resume_point.feed {
        Feed::Source => {
            let source = resume_point.source_leader;
            let destination = resume_point.destination_leader;
            let round_trip = clusters.source().control(source).await.map_err(retry)?.round_trip();
            let group_count =
                fetcher::fetch_group_count(round_trip, clusters.metadata().destination.brokers.len());
            let group = FetchGroup::new(source, destination, &context.mirror, group_count);
            Feeder::Fetcher(
                pipeline
                    .fetcher(group, &resume_point.source, resume_point.source_leader_epoch)
                    .await
                    .map_err(retry)?,
            )
        }
        Feed::Filler { .. } | Feed::Markers { .. } | Feed::Nothing => Feeder::Filler(None),
    };
    Ok(Resumed { resume_point, feeder, appender, lease_generation })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_resume_task_can_be_stopped_until_its_own_result_arrives() {
        let mut resume_task = ResumeTask::default();
        let task = tokio::spawn(std::future::pending::<()>());
        resume_task.begin(2, task.abort_handle());
        resume_task.on_result(1);
        assert!(resume_task.0.is_some(), "the result belongs to the previous run");
        resume_task.stop();
        assert!(task.await.expect_err("stopped").is_cancelled());
        resume_task.on_result(2);
        assert!(resume_task.0.is_none(), "the handle is dropped");
        resume_task.stop();
    }
}
