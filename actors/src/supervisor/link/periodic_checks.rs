//! Starts the periodic checks of partitions that are not moving: the check for foreign writes to idle
//! partitions, and the lag check of paused, failed and throttled partitions.

use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use data_path::clusters::log::topic_partition;
use data_path::status::registry::PartitionState;
use data_path::support::supervision::TaskLabel;
use kafka::Metadata;

use super::{LinkSupervisorState, NodeContext, RunningPartition};
use crate::lifecycle::add_partitions;
use crate::supervisor::link::idle_check::{self, CheckRound, WatchedPartition};
use crate::supervisor::link::paused_lag::{self, InactivePartition, UnfetchedPartition};
use crate::supervisor::plan::LinkPartitionKey;

/// The upper limit of the pause between two lag checks. A measured lag becomes unknown after 15 s.
const LAG_CHECK_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The time without a fetch response after which a running partition needs the lag check. A partition that is
/// being fetched gets several responses per second.
const NO_FETCH_AFTER_MS: i64 = 3_000;

impl LinkSupervisorState {
    pub(super) fn start_idle_check(&mut self) {
        // A foreign write must be found soon on a large link too, so its pause at most doubles.
        let pause = (self.clusters.metadata_max_age() / 2).min(self.clusters.refresh_interval());
        if self.idle_check.as_ref().is_some_and(|round| round.delays_next(pause)) {
            return;
        }
        let watched = |((topic, partition), p): (&LinkPartitionKey, &RunningPartition)| WatchedPartition {
            mirror: topic_partition(topic, *partition),
            stats: p.stats.clone(),
            actor: p.actor.clone(),
        };
        let watched = self.partitions.iter().map(watched).collect();
        let label = TaskLabel::for_link("IdleCheck", &self.link.name);
        self.idle_check =
            Some(CheckRound::begin(label.run_round(idle_check::run(self.clusters.clone(), watched))));
    }

    pub(super) fn start_lag_check(&mut self) {
        let pause = (self.clusters.refresh_interval() / 2).min(LAG_CHECK_PAUSE_MAX);
        if self.lag_check.as_ref().is_some_and(|round| round.delays_next(pause)) {
            return;
        }
        let NodeContext { node, status_registry, .. } = &self.node_context;
        let keys = paused_lag::inactive_partitions(&self.link, *node).into_iter();
        let keys = keys.filter(|key| !self.partitions.contains_key(key));
        let inactive = keys.filter_map(|(topic, partition)| {
            let known = self.link.mirrors.get(&topic)?;
            let stats = status_registry.register_partition(&self.link.key(&topic), known, partition);
            stats.set_state(PartitionState::Stopped, self.clusters.now_ms());
            let source = (topic_partition(&known.source_topic, partition), known.source_topic_id);
            let mirror = (topic_partition(&topic, partition), known.destination_topic_id);
            let since_ms = stats.stopped_since()?;
            Some(InactivePartition { source, mirror, stats, since_ms })
        });
        let resting: Vec<InactivePartition> = inactive.collect();
        let unfetched = self.unfetched_partitions();
        let label = TaskLabel::for_link("LagCheck", &self.link.name);
        self.lag_check = (!resting.is_empty() || !unfetched.is_empty()).then(|| {
            let (clusters, catalog) = (self.clusters.clone(), self.node_context.catalog.clone());
            CheckRound::begin(label.run_round(paused_lag::check(
                clusters,
                catalog,
                self.link.clone(),
                resting,
                unfetched,
            )))
        });
        if self.lag_check.is_none() && self.clusters.is_large() {
            // The search above visits every partition, so the pause applies even if it has found none.
            self.lag_check = Some(CheckRound::begin(std::future::ready(())));
        }
    }

    fn unfetched_partitions(&self) -> Vec<UnfetchedPartition> {
        let since_ms = self.clusters.now_ms() - NO_FETCH_AFTER_MS;
        let stale =
            self.partitions.iter().filter(|(_, running)| running.stats.has_no_response_since(since_ms));
        let unfetched = stale.filter_map(|((topic, partition), running)| {
            let known = self.link.mirrors.get(topic)?;
            let source = (topic_partition(&known.source_topic, *partition), known.source_topic_id);
            Some(UnfetchedPartition { source, stats: running.stats.clone() })
        });
        unfetched.collect()
    }

    /// Reports in a paused mirror's status that its source has gained partitions, because no lag includes
    /// those partitions.
    pub(super) fn report_new_partitions_while_paused(&self, source: &Metadata) {
        let NodeContext { node, status_registry, .. } = &self.node_context;
        let is_paused = |m: &&Arc<MirrorTopic>| paused_lag::is_resumable(m) && !self.link.is_mirroring(m);
        for mirror in self.link.mirrors.values().filter(is_paused) {
            // A promotion sets its own wait reason.
            if mirror.stop.is_none() && mirror.is_managed_by(*node) {
                let wait_reason = add_partitions::target_partition_count(mirror, source).map(|partitions| {
                    format!(
                        "the mirror to be resumed: the source topic now has {partitions} partitions, and \
                         the lag does not include the new ones"
                    )
                });
                status_registry.set_waiting(&self.link.key(&mirror.name), wait_reason);
            }
        }
    }
}
