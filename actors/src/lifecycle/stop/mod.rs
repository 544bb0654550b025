//! Stops a mirror topic. A promotion first catches up with the source, and a failover does not. The stop is
//! then final, which the catalog calls "fenced". Fence markers are written only if a node may still write.
//!
//! The owner of partition 0 runs the stop, as it runs the set-up. The next owner can repeat every step, and
//! two nodes can safely run the stop at the same time. Lockstep writes nothing for the topic once it is
//! STOPPED.
//!
//! - `promotions` is the loop that takes all promotions of a link to their fence.
//! - `promotion` and [`catch_up`] decide when one of them may proceed, and `wait` says why it may not.
//! - `source_producers` names the producers that still write to the source.
//! - `confirm` checks that other brokers agree on the leaders and coordinators that were read.
//! - `schema_pass` holds a promotion for the last pass of the schema sync.
//! - `landing` completes a consistent cut before the fence of a failover.
//! - `fence_decision` waits for the catalog to decide whether a fence is needed.
//! - [`fence`] keeps late writes out.
//! - `log_ends` reads the log ends of both topics.
//! - `log_starts` checks whether the topic lacks records at its start, and `last_records` whether it ends in others.
//! - `risks` records what the stop has observed.
//! - [`configs`] restores the configs that were held while mirroring.
//! - [`reports`] ensures that a result reaches the catalog before a restarted job fences again.

pub mod catch_up;
pub mod configs;
mod confirm;
pub mod fence;
mod fence_decision;
pub(crate) mod hold;
mod landing;
mod last_records;
mod log_ends;
mod log_starts;
mod promotion;
pub(crate) mod promotions;
pub mod reports;
mod risks;
mod schema_pass;
mod source_producers;
pub(crate) mod unread;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::{StopKind, StoppedPartition, total_lost};
use catalog::writers::FenceDecision;
use catalog::{Action, Link, MirrorKey, MirrorStatus, MirrorTopic, NodeId, ProducerIdentity};
use kafka::net::connection::Gate;
use runtime::backoff::ExponentialBackoff;

use crate::clusters::link_clusters::LinkClusters;
use crate::status::registry::StatusRegistry;
use crate::support::catalog_port::CatalogPort;
use crate::sync;
use crate::sync::acls::at_stop;
use crate::sync::locks::SyncLocks;
use crate::sync::topic_configs::check::TopicChecker;
use reports::StopReports;

const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

/// The time limit for a promotion's final topic config sync. The final group offset sync has its own limit.
const LAST_CONFIGS_MAX: Duration = Duration::from_secs(10);

/// The time limit for a request to the source. A failover asks only once for the source's log ends, because
/// the source may be lost.
const SOURCE_LIMIT: Duration = Duration::from_secs(2);

/// The job that completes the stop of one mirror, with the services that it needs.
#[derive(Clone)]
pub struct StopJob {
    pub context: sync::context::LinkContext,
    pub clusters: Arc<LinkClusters>,
    pub locks: Arc<SyncLocks>,
    pub catalog: Arc<dyn CatalogPort>,
    pub node_status: Arc<StatusRegistry>,
    pub reports: StopReports,
    pub key: MirrorKey,
}

impl StopJob {
    /// Returns the mirror if this node is responsible for stopping it and its fenced state equals
    /// `is_fenced`.
    fn mirror(&self, is_fenced: bool) -> Option<Arc<MirrorTopic>> {
        let watch = self.catalog.watch();
        let applied = watch.borrow();
        let mirror = applied.catalog.mirror(&self.key)?;
        (is_stopped_by(mirror, self.catalog.node()) && mirror.is_fenced() == is_fenced)
            .then(|| mirror.clone())
    }

    /// Returns a gate that is open while this node keeps its current lease and its applied catalog says that
    /// it must fence the mirror. A node that was isolated or paused therefore writes nothing after another
    /// node has finished the stop.
    fn gate(&self, producer: ProducerIdentity) -> Gate {
        let lease = self.clusters.lease().gate(self.clusters.lease().current_generation(), Duration::ZERO);
        let (applied, key, node) = (self.catalog.watch(), self.key.clone(), self.catalog.node());
        Arc::new(move || {
            let applied = applied.borrow();
            let is_managed_here = |m: &Arc<MirrorTopic>| {
                m.producer == Some(producer) && m.is_fenced() && is_stopped_by(m, node)
            };
            lease() && applied.catalog.mirror(&key).is_some_and(is_managed_here)
        })
    }

    /// Returns the link as this node has applied it. A deleted link is empty.
    fn link(&self) -> Arc<Link> {
        self.catalog.applied().catalog.links.get(&self.key.link).cloned().unwrap_or_default()
    }

    /// Completes a final stop, with fence markers if they are needed. Runs until the mirror is STOPPED or
    /// this node is no longer responsible for the stop.
    pub async fn fence(self) {
        // The wait for a silent source overlaps with the fence.
        self.clusters.probe_source();
        self.reports.wait_until_idle().await;
        self.await_fence_decision().await;
        let mut back_off = RETRY.first;
        let mut retry_state = fence::FenceRetryState::default();
        // A completed fence is not repeated, because each fence uses an offset in every partition.
        let mut fenced = None;
        loop {
            if self.clusters.lease().current_generation().is_none() {
                self.set_waiting("its node to hold a lease: the Raft leader does not respond".into());
                self.clusters.lease().wait_until_held().await;
            }
            let Some(mirror) = self.mirror(true) else { break };
            let (Some(producer), Some(stop)) = (mirror.producer, &mirror.stop) else { break };
            let Some(assignment_epoch) = mirror.first_assignment().map(|assignment| assignment.epoch) else {
                break;
            };
            retry_state.follow(&self.catalog.destination_capabilities(&self.key));
            let gate = self.gate(producer);
            match self.try_to_stop(&mirror, &gate, &mut retry_state, &mut fenced).await {
                Ok((ends, remarks)) => {
                    let kind = match stop.kind {
                        StopKind::Promote => "promoted",
                        StopKind::FailOver => "failed over",
                    };
                    tracing::trace!(mark = "mirror-stopped", kind = ?stop.kind);
                    let (topic, fence) = (&self.key.topic, &mirror.writers.fence);
                    match fence {
                        FenceDecision::Needed(reason) if retry_state.waits() => {
                            tracing::info!(%topic, %reason, "mirror topic {kind} after a wait for former owners");
                        }
                        FenceDecision::Needed(reason) => {
                            tracing::trace!(mark = "stop-with-fence");
                            tracing::info!(%topic, %reason, "mirror topic {kind} with a fence");
                        }
                        _ => {
                            tracing::trace!(mark = "stop-without-fence");
                            tracing::info!(%topic, "mirror topic {kind} without a fence");
                        }
                    }
                    // A reversal replaces the stopped mirror at once, and only its remarks stay visible.
                    let notice = fence.notice(&ends).filter(|_| stop.reversal.is_some());
                    let remarks = remarks.into_iter().chain(notice).map(Into::into).collect();
                    let mirror = self.key.clone();
                    let action = Action::MirrorStopped { mirror, producer, assignment_epoch, ends, remarks };
                    let catalog = self.catalog.clone();
                    let report = async move { catalog.submit_with_retry(action).await };
                    if let Some(Err(refusal)) = self.reports.run(report).await {
                        tracing::info!(topic = %self.key.topic, %refusal, "the catalog rejected the mirror's stop");
                    }
                    break;
                }
                Err(waits_for) => {
                    tracing::trace!(mark = "stop-retried");
                    tracing::info!(topic = %self.key.topic, "the mirror has not stopped yet: {waits_for}");
                    self.set_waiting(waits_for);
                    tokio::time::sleep(back_off).await;
                    back_off = RETRY.after(back_off);
                }
            }
        }
        self.node_status.set_waiting(&self.key, None);
    }

    async fn try_to_stop(
        &self,
        mirror: &Arc<MirrorTopic>,
        gate: &Gate,
        retry_state: &mut fence::FenceRetryState,
        fenced: &mut Option<fence::FenceResult>,
    ) -> Result<(Vec<StoppedPartition>, Vec<String>), String> {
        let result = match fenced {
            Some(fenced) => fenced,
            None => {
                if retry_state.waits() && mirror.writers.fence != FenceDecision::NotNeeded {
                    self.set_waiting("the leases and requests of its former owners to expire".into());
                }
                let mut ended =
                    fence::end_mirror(self.clusters.destination(), &self.key, mirror, gate, retry_state)
                        .await?;
                let ends =
                    self.clusters.read_source_at_stop(mirror, SOURCE_LIMIT, self.source_ends(mirror)).await;
                let ends = ends.unwrap_or_default();
                for (partition, end) in (0..).zip(&mut ended.ends) {
                    end.source_end = ends.get(&partition).copied();
                }
                let fence_remarks = ended.remarks.len();
                ended.remarks.extend(never_mirrored(mirror.partitions.len(), &ends));
                let is_promotion = mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::Promote);
                // The log ends give an exact loss only if the topic has the source's records below them.
                if !ended.is_gone && total_lost(&ended.ends).is_some() {
                    ended.remarks.extend(log_starts::missing_offsets(&self.clusters, mirror).await);
                    // The partitions of a promotion have been running, and have compared their logs.
                    if !is_promotion {
                        ended
                            .remarks
                            .extend(last_records::difference(&self.clusters, mirror, &ended.ends).await);
                    }
                }
                ended.uncounted_loss = ended.remarks.get(fence_remarks).cloned();
                if is_promotion && !ended.is_gone {
                    let left = Box::pin(self.final_sync(mirror, gate)).await;
                    ended.remarks.extend(left);
                }
                ended.remarks.extend(Box::pin(self.write_offsets(mirror, &ended.ends, gate)).await?);
                fenced.insert(ended)
            }
        };
        let mut remarks = result.remarks.clone();
        if !result.is_gone {
            let checker =
                TopicChecker { clusters: &self.clusters, catalog: &*self.catalog, link: &self.key.link };
            let source = checker.check_at_stop(mirror, SOURCE_LIMIT).await?;
            self.set_waiting("its ACLs and topic configs to be written".into());
            // Syncs start no write for a fenced mirror, so the lock need not be kept.
            drop(self.locks.sync_writes().write().await);
            // The ACLs come last, because they admit producers, and a DENY among them may apply to Lockstep.
            let destination = self.clusters.destination();
            remarks.extend(configs::release_held(destination, mirror, source.as_ref(), gate).await?);
            remarks.extend(self.write_acls(mirror, gate).await?);
        }
        let uncounted = result.uncounted_loss.as_ref().map(ObservedRisk::new);
        self.record_risks(vec![RiskChange::of_mirror(mirror, RiskKind::StopProblem, uncounted)]).await;
        Ok((result.ends.clone(), remarks))
    }

    /// Runs the final sync of topic configs and group offsets. Returns remarks about what could not be
    /// synced.
    async fn final_sync(&self, mirror: &Arc<MirrorTopic>, gate: &Gate) -> Vec<String> {
        let link = self.catalog.watch().borrow().catalog.links.get(&self.key.link).cloned();
        let Some(link) = link else { return Vec::new() };
        if link.is_paused() {
            const REMARK: &str =
                "the link was paused, so the final sync of topic configs, group offsets and ACLs was skipped";
            return vec![REMARK.into()];
        }
        // Syncs start no write for a fenced mirror. Taking the lock waits for the writes that they started
        // earlier.
        drop(self.locks.sync_writes().write().await);
        let include = settings::topic::synced_topic_configs(&link.configs);
        self.set_waiting("the final sync of its topic configs".into());
        let configs = sync::topic_configs::final_sync(
            &self.clusters,
            &self.locks,
            &*self.catalog,
            &link.id,
            mirror,
            &include,
            gate,
        );
        let permit = self.locks.timed_steps.acquire().await;
        let configs = tokio::time::timeout(LAST_CONFIGS_MAX, configs).await;
        drop(permit);
        let configs = configs.unwrap_or_else(|_| vec!["it timed out".into()]);
        let mut remarks: Vec<String> =
            configs.into_iter().map(|why| format!("the last sync of topic configs: {why}")).collect();
        remarks
    }

    /// Repeats the ACL step while the gate is open, and returns its remarks.
    async fn write_acls(&self, mirror: &Arc<MirrorTopic>, gate: &Gate) -> Result<Vec<String>, String> {
        const LIMIT: ExponentialBackoff =
            ExponentialBackoff { first: Duration::from_secs(3), max: Duration::from_secs(300) };
        let mirrors = std::slice::from_ref(mirror);
        let mut set =
            sync::stop_set::StopSet { context: &self.context, mirrors, gate, limit: LIMIT.first, attempt: 0 };
        let mut pause = RETRY.first;
        loop {
            match at_stop::write(&set).await[&mirror.name].clone() {
                Ok(outcome) => {
                    self.record_risks(outcome.risks).await;
                    let remarks = outcome.problems.into_iter().map(|problem| problem.detail);
                    return Ok(outcome.unfinished.refusals().map(str::to_owned).chain(remarks).collect());
                }
                Err(wait) if !gate() => return Err(wait.to_string()),
                Err(wait) => self.set_waiting(wait.to_string()),
            }
            tokio::time::sleep(pause).await;
            pause = RETRY.after(pause);
            set.limit = LIMIT.after(set.limit);
            set.attempt += 1;
        }
    }

    /// Repeats the step of the group offsets until none is pending. Returns its remarks.
    async fn write_offsets(
        &self,
        mirror: &Arc<MirrorTopic>,
        ends: &[StoppedPartition],
        gate: &Gate,
    ) -> Result<Vec<String>, String> {
        let ends = [(mirror.name.clone(), ends.to_vec())].into();
        let mirrors = std::slice::from_ref(mirror);
        let mut set = sync::stop_set::StopSet {
            context: &self.context,
            mirrors,
            gate,
            limit: SOURCE_LIMIT,
            attempt: 0,
        };
        while gate() {
            if let Some(Ok(outcome)) =
                sync::group_offsets::at_stop::write(&set, &ends).await.remove(&mirror.name)
                && !outcome.unfinished.has_pending()
            {
                self.record_risks(outcome.risks).await;
                let problems = outcome.problems.into_iter().map(|problem| problem.detail);
                return Ok(problems.chain(outcome.unfinished.refusals().map(str::to_owned)).collect());
            }
            self.set_waiting("the final sync of its consumer group offsets".into());
            tokio::time::sleep(RETRY.first).await;
            set.attempt += 1;
            set.limit = LAST_CONFIGS_MAX;
        }
        Err(sync::wait::Wait::Gate.to_string())
    }

    fn set_waiting(&self, message: String) {
        self.node_status.set_waiting(&self.key, Some(message));
    }
}

/// Returns a remark about source partitions that the mirror does not have. The log ends of the other
/// partitions do not show that loss.
fn never_mirrored(partitions: usize, source_ends: &BTreeMap<u32, i64>) -> Option<String> {
    let more = || source_ends.iter().filter(|(partition, _)| **partition as usize >= partitions);
    let offsets: i64 = more().map(|(_, end)| end).sum();
    (more().count() > 0).then(|| {
        let more = more().count();
        format!(
            "but the source has {more} more partitions, with {offsets} offsets, of which nothing was mirrored"
        )
    })
}

/// Returns true if the mirror is PENDING_STOPPED and `node` is responsible for stopping it.
fn is_stopped_by(mirror: &MirrorTopic, node: NodeId) -> bool {
    mirror.status == MirrorStatus::PendingStopped && mirror.is_managed_by(node)
}
