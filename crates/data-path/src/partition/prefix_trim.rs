//! Watches the trim of a mirror's filler prefix until no broker can lose the trim, and until a compact-only
//! topic has its own cleanup policy back. Trims again if the fillers reappear. Writes no records.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, MirrorKey, Prefix};
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use tokio::time::Instant;

use crate::clusters::capabilities::TRIAL_TOPIC_PREFIX;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::temporary_cleanup_policy;
use crate::partition::arguments::PartitionArguments;
use crate::partition::context::ResumeContext;
use crate::partition::mirror_configs;
use crate::partition::prefix::{Feed, trim_offset};
use crate::partition::readers::risks::ReaderRisks;
use crate::partition::resume_point::ResumePoint;
use crate::partition::trim_age::{Trim, TrimAge};
use crate::pipeline::fetcher::{FetchOwner, FetchStopReason};
use crate::support::catalog_port::CatalogPort;
use crate::support::partition_locks::PartitionLocks;

/// How often a new trim is checked until it is settled.
const TRIM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a trim must hold before it is settled. Brokers checkpoint log start offsets every minute
/// (`log.flush.start.offset.checkpoint.interval.ms`), so a broker crash cannot undo an older trim.
pub const TRIM_SETTLES_AFTER: Duration = Duration::from_secs(70);

#[derive(Clone, Copy)]
struct Leader {
    broker: i32,
    leader_epoch: i32,
}

/// Keeps the mirror trimmed to its intended log start until the trim has held long enough, then settles the
/// prefix. Errors are retried. The task is aborted when the run ends.
async fn trim_until_settled(
    clusters: Arc<LinkClusters>,
    mirror: TopicPartition,
    leader: Leader,
    prefix: Prefix,
    catalog: Arc<dyn CatalogPort>,
    key: MirrorKey,
    age: Arc<TrimAge>,
) {
    let TopicPartition { topic, partition } = &mirror;
    let Leader { broker, leader_epoch } = leader;
    // Without leader epochs, a crash between two runs would go unnoticed.
    if leader_epoch < 0 {
        age.reset();
    }
    loop {
        tokio::time::sleep(TRIM_CHECK_INTERVAL).await;
        let Ok(connection) = clusters.destination().control(broker).await else { continue };
        let Ok(ends) = offsets::log_ends(&connection, topic, *partition, leader_epoch).await else {
            continue;
        };
        if let Some(log_start) = trim_offset(Feed::Source, ends, Some(prefix)) {
            age.reset();
            tracing::info!(%topic, partition, log_start, "trimming the fillers below the mirror's log start");
            if let Err(error) = offsets::delete_records(&connection, topic, *partition, log_start).await {
                tracing::warn!(%topic, partition, %error, "cannot trim the fillers, retrying");
            }
            continue;
        }
        if ends.start_offset >= prefix.log_start {
            let held_for = age.observe(Trim { log_start: prefix.log_start, leader_epoch }, Instant::now());
            let scratch_topic = || format!("{TRIAL_TOPIC_PREFIX}{}-{}", key.link.0, catalog.node().0);
            let is_durable = held_for >= TRIM_SETTLES_AFTER + clusters.limits().checkpoint_excess
                || (clusters.limits().has_one_checkpoint
                    && Box::pin(save_now(&clusters, &mirror, leader, prefix.log_start, scratch_topic()))
                        .await
                        .is_some());
            if is_durable
                && (ReaderRisks { catalog: &*catalog, mirror: &key }).fillers_are_gone().await.is_ok()
            {
                let settle = Action::SettlePrefix {
                    mirror: key,
                    partition: *partition as u32,
                    log_start: prefix.log_start,
                };
                let _ = catalog.submit_with_retry(settle).await;
                return;
            }
        }
    }
}

/// Returns `Some` once every replica has saved the trim, without a wait for the brokers' own checkpoint.
async fn save_now(
    clusters: &LinkClusters,
    TopicPartition { topic, partition }: &TopicPartition,
    Leader { broker, leader_epoch }: Leader,
    log_start: i64,
    scratch_topic: String,
) -> Option<()> {
    let connection = clusters.destination().control(broker).await.ok().filter(|_| leader_epoch >= 0)?;
    // The response waits until all live replicas have the log start.
    offsets::delete_records(&connection, topic, *partition, log_start).await.ok()?;
    let saved_by = clusters.log_start_saves.save(clusters.destination(), scratch_topic).await?;
    // A crash of the leader meanwhile has changed the epoch.
    let ends = offsets::log_ends(&connection, topic, *partition, leader_epoch).await.ok()?;
    let metadata = clusters.metadata().destination;
    let known = metadata.topics.get(&**topic)?.as_ref().ok()?.partitions.get(partition)?;
    let has_saved = |replica| saved_by.contains(replica) && known.in_sync_replicas.contains(replica);
    (ends.start_offset >= log_start
        && known.leader_epoch == leader_epoch
        && known.replicas.iter().all(has_saved))
    .then_some(())
}

/// How often to check whether the mirror topic has its own cleanup policy back.
const POLICY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for the policy before the next resume check. The source topic may have been recreated in
/// the meantime.
const POLICY_WAIT_MAX: Duration = Duration::from_secs(30);

/// Waits until the mirror topic no longer deletes records that its source keeps, or until the next resume
/// check is due.
///
/// Returns `PolicyNotRestored` if the policy is overdue, which probably needs an operator.
async fn wait_for_restored_policy(
    clusters: &LinkClusters,
    locks: &PartitionLocks,
    context: &ResumeContext,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
) -> FetchStopReason {
    let started_at = Instant::now();
    let mut due_since = None;
    while started_at.elapsed() < POLICY_WAIT_MAX {
        // The policy is not due while another partition's trim can still be lost.
        let is_due = catalog
            .applied()
            .catalog
            .mirror(key)
            .is_some_and(|mirror| !temporary_cleanup_policy::needs_delete(mirror));
        if is_due {
            let may_lose = async {
                let policy = mirror_configs::policy(clusters, &context.mirror).await?;
                mirror_configs::deletes_more_than_source(clusters, context, policy).await
            };
            if !matches!(may_lose.await, Ok(true)) {
                return FetchStopReason::Filled;
            }
            due_since.get_or_insert_with(Instant::now);
            locks.config_sync_requests().notify_one();
        }
        tokio::time::sleep(POLICY_CHECK_INTERVAL).await;
    }
    // Restoring the policy usually takes one or two rounds of the topic config sync.
    match due_since.is_some_and(|since| since.elapsed() >= POLICY_WAIT_MAX / 2) {
        true => FetchStopReason::PolicyNotRestored,
        false => FetchStopReason::Filled,
    }
}

/// Returns the task that maintains the trim, or `None` if there is no unsettled prefix.
pub fn maintain_trim(
    arguments: &PartitionArguments,
    resume_point: &ResumePoint,
) -> Option<impl Future<Output = ()> + Send + use<>> {
    let prefix = resume_point.prefix.filter(|p| !p.settled)?;
    let PartitionArguments { clusters, context, mirror, catalog, .. } = arguments;
    let leader = Leader {
        broker: resume_point.destination_leader,
        leader_epoch: resume_point.destination_leader_epoch,
    };
    let clusters = clusters.clone();
    let catalog = catalog.clone();
    let age = arguments.trim_age.clone();
    Some(trim_until_settled(clusters, context.mirror.clone(), leader, prefix, catalog, mirror.clone(), age))
}

/// Returns a task that keeps the mirror free of source records and ends the run once they may be appended.
pub fn keep_empty(
    arguments: &PartitionArguments,
    resume_point: &ResumePoint,
    mut owner: FetchOwner,
) -> impl Future<Output = ()> + Send + use<> {
    // If the source has deleted more in the meantime, the next resume check fills those offsets first.
    let is_filled =
        resume_point.prefix.is_none_or(|prefix| resume_point.queue_start.position >= prefix.log_start);
    let trim = if is_filled { maintain_trim(arguments, resume_point) } else { None };
    let PartitionArguments { clusters, locks, context, mirror, catalog, .. } = arguments;
    let clusters = clusters.clone();
    let locks = locks.clone();
    let context = context.clone();
    let mirror = mirror.clone();
    let catalog = catalog.clone();
    async move {
        if let Some(cut) = trim {
            cut.await;
        }
        owner.report(&wait_for_restored_policy(&clusters, &locks, &context, &*catalog, &mirror).await);
    }
}
