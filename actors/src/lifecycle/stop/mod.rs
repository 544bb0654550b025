//! Stops a mirror topic. A promotion first catches up with the source, and a failover does not. The stop is
//! then final, which the catalog calls "fenced". Fence markers are written only if a node may still write.
//!
//! The owner of partition 0 runs the stop, as it runs the set-up. The next owner can repeat every step, and
//! two nodes can safely run the stop at the same time. Lockstep writes nothing for the topic once it is
//! STOPPED.
//!
//! - [`catch_up`] decides when a promotion may proceed.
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
mod landing;
mod last_records;
mod log_ends;
mod log_starts;
pub mod reports;
mod risks;
mod schema_pass;
mod source_producers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::{StopKind, StoppedPartition, total_lost};
use catalog::writers::FenceDecision;
use catalog::{Action, Link, MirrorKey, MirrorStatus, MirrorTopic, NodeId, ProducerIdentity};
use kafka::api::acls::Acl;
use kafka::net::connection::Gate;
use runtime::backoff::ExponentialBackoff;
use settings::link_keys::{OFFSET_GROUP_FILTERS, OFFSET_SYNC_ENABLE};
use tokio::time::Instant;

use crate::clusters::link_clusters::LinkClusters;
use crate::status::fillers;
use crate::status::registry::StatusRegistry;
use crate::support::catalog_port::CatalogPort;
use crate::sync;
use crate::sync::acls::at_stop::{self, StopAclWriter};
use crate::sync::group_offsets::settings::OffsetSettings;
use crate::sync::locks::SyncLocks;
use crate::sync::topic_configs::check::TopicChecker;
use catch_up::{CatchUp, CatchUpProgress};
use reports::StopReports;
use source_producers::SourceProducers;

/// The interval between two catch-up checks of a promotion.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

/// The time limit for a promotion's final topic config sync. The final group offset sync has its own limit.
const LAST_CONFIGS_MAX: Duration = Duration::from_secs(10);

/// The time limit for a request to the source. A failover asks only once for the source's log ends, because
/// the source may be lost.
const SOURCE_LIMIT: Duration = Duration::from_secs(2);

/// The job that stops one mirror, with the services that it needs.
#[derive(Clone)]
pub struct StopJob {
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

    /// Runs until every partition has caught up with its source, or until the caller drops the future.
    pub async fn catch_up(self) {
        let (mut state, mut source_producers) = (CatchUp::default(), SourceProducers::default());
        let mut schema_pass = None;
        while let Some(mirror) = self.mirror(false) {
            let progress = match self.read_log_ends(&mirror).await {
                Ok(reading) => match state.update(reading.requested_at, Instant::now(), &reading.ends) {
                    CatchUpProgress::Waiting { message, partition } => {
                        let writers =
                            source_producers.describe(&self.clusters, &self.locks, &mirror, partition).await;
                        let is_compacted = crate::config::topic::is_compacted(&mirror.configs);
                        let advice = state.stall_advice(Instant::now(), is_compacted);
                        CatchUpProgress::Waiting { message: message + writers + &advice, partition }
                    }
                    CatchUpProgress::Done => match self.confirm(&mirror, &reading, &mut state).await {
                        CatchUpProgress::Done => {
                            let schemas =
                                self.wait_for_schemas(&mut schema_pass, state.source_ends_sum()).await;
                            self.check_group_sync().and_wait_for(schemas)
                        }
                        waits @ CatchUpProgress::Waiting { .. } => waits,
                    },
                },
                Err(waits_for) => {
                    // The source may have received records in the meantime, so the quiet time restarts.
                    state = CatchUp::default();
                    CatchUpProgress::Waiting { message: waits_for, partition: 0 }
                }
            };
            // This copy of the catalog may be stale, so the catalog also rejects the fence while fillers remain.
            let progress = progress.and_wait_for(fillers::wait_reason(&mirror, self.clusters.now_ms()));
            let progress = progress.and_wait_for(self.wait_for_current_cut(&mirror));
            let is_held = self.link().holds_promotion(&self.key.topic);
            let progress =
                progress.and_wait_for(is_held.then(|| "the other topics and the groups of the link".into()));
            match (progress, mirror.producer, &mirror.stop) {
                (CatchUpProgress::Done, Some(producer), Some(stop)) => {
                    let reverses = stop.reversal.is_some();
                    tracing::trace!(mark = "promotion-caught-up", reverses);
                    tracing::info!(topic = %self.key.topic, reverses, "promotion: the mirror has caught up with a quiet source");
                    let asked_at_ms = stop.requested_at_ms;
                    let action = Action::FenceMirror {
                        mirror: self.key.clone(),
                        producer,
                        requested_at_ms: asked_at_ms,
                    };
                    // The action is submitted only once, because the reading would be stale at a retry.
                    if let Err(error) = self.catalog.submit(action).await {
                        tracing::info!(topic = %self.key.topic, %error, "the promotion's fence is not recorded in the catalog yet");
                        state = CatchUp::default();
                    }
                }
                (CatchUpProgress::Done, ..) => break,
                (CatchUpProgress::Waiting { message, .. }, ..) => self.set_waiting(message),
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        self.node_status.set_waiting(&self.key, None);
    }

    /// Returns `Waiting` while the group offset sync has an error. After the fence, a stop can neither wait
    /// long nor be undone, so a promotion waits beforehand for anything that would fail the final sync.
    fn check_group_sync(&self) -> CatchUpProgress {
        let Some(why) = self.locks.group_sync_error().borrow().clone() else { return CatchUpProgress::Done };
        let message = format!(
            "consumer groups to be synced: {why}; to proceed without them, narrow {OFFSET_GROUP_FILTERS} or turn \
             {OFFSET_SYNC_ENABLE} off"
        );
        CatchUpProgress::Waiting { message, partition: 0 }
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
        fenced: &mut Option<(fence::FenceResult, Option<BTreeSet<Acl>>)>,
    ) -> Result<(Vec<StoppedPartition>, Vec<String>), String> {
        let (result, acls) = match fenced {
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
                // A failover must not wait a second time for a source that has not responded. The consumers are read
                // before the final sync, which then copies the last commit of each group that had left.
                if is_promotion || !ends.is_empty() {
                    Box::pin(self.record_source_consumers(mirror)).await;
                }
                let mut acls = None;
                if is_promotion && !ended.is_gone {
                    let (left, found) = Box::pin(self.final_sync(mirror, gate)).await;
                    ended.remarks.extend(left);
                    acls = found;
                }
                ended.remarks.extend(self.locks.share_group_remark.lock().clone());
                if !ended.is_gone {
                    let (shared, of) = ((&*self.clusters, &*self.locks), (&self.key, &**mirror));
                    let left =
                        sync::restored_offsets::at_stop(shared, &*self.catalog, of, &ended.ends, gate).await;
                    ended.remarks.extend(left);
                }
                fenced.insert((ended, acls))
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
            let Self { clusters, locks, catalog, key, .. } = self;
            // The ACLs come last, because they admit producers, and a DENY among them may apply to Lockstep.
            let destination = clusters.destination();
            remarks.extend(configs::release_held(destination, mirror, source.as_ref(), gate).await?);
            remarks.extend(
                StopAclWriter { clusters, locks, catalog, key, gate, at_source: acls.as_ref() }
                    .write()
                    .await?,
            );
        }
        let uncounted = result.uncounted_loss.as_ref().map(ObservedRisk::new);
        self.record_risks(vec![RiskChange::of_mirror(mirror, RiskKind::StopProblem, uncounted)]).await;
        Ok((result.ends.clone(), remarks))
    }

    /// Runs the final sync of topic configs and group offsets. Returns remarks about what could not be
    /// synced, and the source's current ACLs.
    async fn final_sync(
        &self,
        mirror: &Arc<MirrorTopic>,
        gate: &Gate,
    ) -> (Vec<String>, Option<BTreeSet<Acl>>) {
        let link = self.catalog.watch().borrow().catalog.links.get(&self.key.link).cloned();
        let Some(link) = link else { return (Vec::new(), None) };
        if link.is_paused() {
            const REMARK: &str =
                "the link was paused, so the final sync of topic configs, group offsets and ACLs was skipped";
            return (vec![REMARK.into()], None);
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
        if let Some(settings) = OffsetSettings::of(&link.configs) {
            self.set_waiting("the final sync of its consumer group offsets".into());
            let (offsets, risks) = sync::group_offsets::final_sync(
                &self.clusters,
                &self.locks,
                &self.catalog,
                &link.id,
                mirror,
                &settings,
                gate,
            )
            .await;
            self.record_risks(risks).await;
            remarks.extend(offsets.into_iter().map(|why| format!("the last sync of group offsets: {why}")));
        }
        self.set_waiting("the final read of the source's ACLs".into());
        let (acls, remark) =
            at_stop::final_source_read(&self.clusters, &self.locks, &*self.catalog, &self.key).await;
        remarks.extend(remark);
        (remarks, acls)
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
