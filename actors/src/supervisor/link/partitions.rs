//! Starts, stops and restarts the actors of a link's partitions on this node, and removes the state of
//! partitions that are gone.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::command::ReleasedPartition;
use catalog::placement::HAND_OVER_MAX;
use catalog::{Catalog, Link, MirrorError};
use data_path::clusters::log::topic_partition;
use data_path::config::timeouts::{AMBIGUITY_WAIT, TAKEOVER_WAIT};
use data_path::partition::{
    InFlightExpiry, MESSAGE_BYTES_MAX_DEFAULT, PartitionArguments, PartitionMessage, PartitionMirror,
    ResumeContext,
};
use data_path::pipeline::append_queue::{BatchSizeLimits, COALESCED_BYTES_MAX, LateWrites};
use data_path::status::registry::{PartitionState, PartitionStats};
use data_path::support::supervision::{TaskLabel, describe_failure};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{LinkMessage, LinkSupervisorState, RunningPartition};
use crate::supervisor::in_doubt::InDoubtPartitions;
use crate::supervisor::plan::{AssignedPartition, LinkPartitionKey, keys_of};

impl LinkSupervisorState {
    pub(super) async fn start_partition(&mut self, myself: &ActorRef<LinkMessage>, start: AssignedPartition) {
        let AssignedPartition { key, assignment_epoch, .. } = start.clone();
        if self.backoffs.get(&key).is_some_and(|backoff| backoff.is_waiting(Instant::now())) {
            return;
        }
        let (topic, partition) = &key;
        let Some(mirror) = self.link.mirrors.get(topic).cloned() else { return };
        let Some(producer) = mirror.producer else { return };
        self.instances += 1;
        let mirror_key = self.link.key(topic);
        let context = ResumeContext {
            source: topic_partition(&mirror.source_topic, *partition),
            source_topic_id: mirror.source_topic_id,
            mirror: topic_partition(topic, *partition),
            destination_topic_id: mirror.destination_topic_id,
            staging_topic: mirror.cut.staging_topic.clone(),
            producer,
            in_flight_expiry: InFlightExpiry::At(Instant::now()),
            late_writes: LateWrites::NONE,
            late_writes_leader_epoch: -1,
            gap_fill: self.clusters.gap_fill().for_mirror(&mirror),
            has_used_cleaner: false,
            has_open_filler_range: false,
            capabilities: Default::default(),
            has_lease: false,
            checked_at: Duration::ZERO,
            prefix: mirror.partitions.get(*partition as usize).and_then(|p| p.prefix),
            is_compact_only: mirror.is_compact_only(),
            awaits_trim: false,
            fill: None,
            identity: None,
            backlog_end: None,
            is_in_backlog: false,
            needs_fill_method: false,
            mirrored: None,
            divergence: mirror.partitions.get(*partition as usize).and_then(|p| p.divergence),
            adopted_end: mirror.adopted_end(*partition),
            is_repaired: mirror.repaired_end(*partition).is_some(),
            batch_bytes: BatchSizeLimits {
                max: mirror
                    .configs
                    .get("max.message.bytes")
                    .and_then(|value| value.parse().ok())
                    .unwrap_or(MESSAGE_BYTES_MAX_DEFAULT),
                coalesced_max: if self.clusters.coalesces() { COALESCED_BYTES_MAX } else { 0 },
            },
            readers: Default::default(),
            over_limit: None,
            keyless: Default::default(),
            tombstones: Default::default(),
            displaced_at: None,
        };
        let stats = self.node_context.status_registry.register_partition(&mirror_key, &mirror, *partition);
        let unclean = self.in_doubt.take(&start);
        let arguments = Box::new(PartitionArguments {
            stats: stats.clone(),
            trim_age: Arc::default(),
            mirror: mirror_key,
            partition: *partition,
            assignment_epoch,
            instance: self.instances,
            unclean,
            wait: takeover_wait(&self.node_context.catalog.applied().catalog),
            context,
            clusters: self.clusters.clone(),
            pipeline: self.pipeline.clone(),
            locks: self.locks.partitions.clone(),
            metrics: self.node_context.status_registry.counters.of(&self.link, topic),
            catalog: self.node_context.catalog.clone(),
        });
        match Actor::spawn_linked(None, PartitionMirror, arguments, myself.get_cell()).await {
            Ok((actor, _)) => {
                let staging_topic = mirror.cut.staging_topic.clone();
                let running = RunningPartition {
                    actor,
                    stats,
                    assignment_epoch,
                    staging_topic,
                    stopping: false,
                    has_old_metadata: false,
                };
                self.partitions.insert(key, running);
            }
            Err(error) => {
                self.restart_later(myself, &key, &stats, &error);
                if unclean {
                    self.in_doubt.add(key);
                }
            }
        }
    }

    pub(super) fn running_of<'a>(
        &'a self,
        topics: &'a BTreeSet<Arc<str>>,
    ) -> impl Iterator<Item = (&'a LinkPartitionKey, &'a RunningPartition)> {
        topics.iter().flat_map(|topic| self.partitions.range(keys_of(topic)))
    }

    /// Returns the running partitions whose mirrors were held or released since they started.
    pub(super) fn with_outdated_feed(&self, topics: &BTreeSet<Arc<str>>) -> Vec<LinkPartitionKey> {
        let is_transactional = self.link.is_transactional();
        let outdated = self.running_of(topics).filter(|((topic, _), running)| {
            let mirror = is_transactional.then(|| self.link.mirrors.get(topic)).flatten();
            running.staging_topic.as_ref() != mirror.and_then(|mirror| mirror.cut.staging_topic.as_ref())
        });
        outdated.map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn stop_partition(&mut self, myself: &ActorRef<LinkMessage>, key: &LinkPartitionKey) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        if std::mem::replace(&mut partition.stopping, true) {
            return;
        }
        let (reply, stopped) = oneshot::channel();
        let (actor, key, assignment_epoch) =
            (partition.actor.clone(), key.clone(), partition.assignment_epoch);
        let (myself, stats) = (myself.clone(), partition.stats.clone());
        tokio::spawn(async move {
            let is_sent = actor.cast(PartitionMessage::Stop(reply)).is_ok();
            // If the actor is gone without a reply, the partition is in doubt.
            let in_doubt = !is_sent || wait_for_stop(stopped, &key, &stats).await;
            let _ = myself.cast(LinkMessage::PartitionStopped { key, assignment_epoch, in_doubt });
        });
    }

    pub(super) fn partition_failed(
        &mut self,
        myself: &ActorRef<LinkMessage>,
        cell: &ActorCell,
        error: &ActorProcessingErr,
    ) {
        let failed = self.partitions.iter().find(|(_, p)| p.actor.get_id() == cell.get_id());
        let Some((key, stats)) = failed.map(|(key, p)| (key.clone(), p.stats.clone())) else { return };
        self.partitions.remove(&key);
        self.worklist.add(&key.0);
        self.restart_later(myself, &key, &stats, error);
        self.in_doubt.add(key);
        // The partition may be due for a hand-over, which does not wait for the backoff.
        self.schedule_reconcile(myself);
    }

    /// Schedules the restart of a partition whose actor has failed. The partition is parked until then.
    fn restart_later(
        &mut self,
        myself: &ActorRef<LinkMessage>,
        key: &LinkPartitionKey,
        stats: &PartitionStats,
        error: &dyn Display,
    ) {
        let label = TaskLabel {
            partition: Some(key.1),
            ..TaskLabel::for_topic("PartitionMirror", &self.link.name, &key.0)
        };
        let backoff = self.backoffs.entry(key.clone()).or_default();
        let wait = backoff.failed(Instant::now());
        label.record_restart(error, Some(wait));
        let message = describe_failure(label.task, backoff.failures(), error);
        let now_ms = self.clusters.now_ms();
        let retry_at_ms = now_ms + wait.as_millis() as i64;
        stats.set_state(PartitionState::Parked { error: MirrorError::Unknown, message, retry_at_ms }, now_ms);
        myself.send_after(wait, || LinkMessage::Reconcile);
    }

    /// Removes the state of deleted mirrors and of partitions that other nodes own, once their actors have
    /// stopped. Paused, failed and restarting partitions keep their status rows.
    pub(super) fn remove_stale_state(&mut self, topics: &BTreeSet<Arc<str>>) {
        self.backoffs.retain(|_, backoff| !backoff.has_recovered(Instant::now()));
        let Self { link, partitions, in_doubt, node_context, clusters, .. } = self;
        let here = node_context.node;
        let owner = |topic: &Arc<str>, partition: u32| {
            let partition = link.mirrors.get(topic)?.partitions.get(partition as usize)?;
            Some(partition.assignment.as_ref().map(|a| a.node))
        };
        let runs = |topic: &Arc<str>, partition: u32| partitions.contains_key(&(topic.clone(), partition));
        let is_local = |topic: &Arc<str>, partition: u32| match owner(topic, partition) {
            Some(owner) => owner.is_none_or(|owner| owner == here) || runs(topic, partition),
            None => runs(topic, partition),
        };
        for topic in topics {
            node_context
                .status_registry
                .retain_partitions(&link.key(topic), |partition| is_local(topic, partition));
            in_doubt.forget_starts(topic, |partition| is_local(topic, partition));
        }
        in_doubt.forget_moved(Instant::now(), |topic, partition| {
            let elsewhere = owner(topic, partition).flatten().is_some_and(|owner| owner != here);
            elsewhere && !runs(topic, partition)
        });
        let is_managed = |topic: &Arc<str>| {
            let mirror = link.mirrors.get(topic);
            mirror
                .is_some_and(|mirror| mirror.manager_assignment().is_none_or(|manager| manager.node == here))
        };
        if !clusters.is_large() || !topics.iter().all(is_managed) {
            node_context.status_registry.retain_topics(&link.id, is_managed);
        }
    }
}

/// Waits for a partition to stop, and returns true if it is in doubt. A partition that takes too long is
/// shown as stuck.
async fn wait_for_stop(
    mut stopped: oneshot::Receiver<bool>,
    key: &LinkPartitionKey,
    stats: &PartitionStats,
) -> bool {
    if let Ok(in_doubt) = tokio::time::timeout(HAND_OVER_MAX, &mut stopped).await {
        return in_doubt.unwrap_or(true);
    }
    let (topic, partition) = key;
    tracing::error!(%topic, partition, "a partition has not stopped within {HAND_OVER_MAX:?}");
    stats.is_stop_overdue.store(true, Ordering::Relaxed);
    let in_doubt = stopped.await.unwrap_or(true);
    stats.is_stop_overdue.store(false, Ordering::Relaxed);
    in_doubt
}

/// Builds the release of a partition that has stopped, or that never ran on this node.
pub fn released(link: &Link, owned: &AssignedPartition, in_doubt: &InDoubtPartitions) -> ReleasedPartition {
    let AssignedPartition { key: (topic, partition), assignment_epoch, .. } = owned;
    let key = catalog::PartitionKey { mirror: link.key(topic), partition: *partition };
    ReleasedPartition { key, assignment_epoch: *assignment_epoch, in_doubt: in_doubt.must_wait(owned) }
}

/// Returns how long a new owner must allow for the requests of a previous owner that did not confirm a clean
/// stop.
///
/// The catalog does not record where the previous owner ran. It certainly ran on this node only if the fleet
/// has never had another member. In other fleets, even a restart may inherit an unfinished wait from an
/// earlier takeover.
fn takeover_wait(catalog: &Catalog) -> Duration {
    let only_one = catalog.nodes.len() <= 1 && catalog.fleet.removed.is_empty();
    if only_one { AMBIGUITY_WAIT } else { TAKEOVER_WAIT }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_partition_that_is_slow_to_stop_shows_an_error_until_it_stops() {
        let stats = Arc::new(PartitionStats::default());
        let (reply, stopped) = oneshot::channel();
        let waits = tokio::spawn({
            let stats = stats.clone();
            async move { wait_for_stop(stopped, &("orders".into(), 3), &stats).await }
        });
        tokio::time::sleep(HAND_OVER_MAX - Duration::from_millis(1)).await;
        assert_eq!(stats.view(3, 0).error, None);
        tokio::time::sleep(Duration::from_millis(2)).await;
        assert!(stats.view(3, 0).error.is_some_and(|(_, message)| message.contains("has not stopped")));
        reply.send(false).expect("the receiver is alive");
        assert!(!waits.await.expect("no panic"));
        assert_eq!(stats.view(3, 0).error, None);
    }
}
