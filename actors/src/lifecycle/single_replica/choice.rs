//! Decides whether a single replica is worth its risk. A plan and the task use the same rule.

use std::time::Duration;

use catalog::Link;
use data_path::config::fill_rates::{GapCounts, GapEstimate};
use data_path::config::link::GapFill;
use data_path::config::topic::is_compacted;
use kafka::Client;
use settings::link_keys::GAP_FILL_SINGLE_REPLICA_MS;

use crate::lifecycle::preflight::MirrorPlan;

/// Returns the time that a single replica must save, or `None` if the link never uses one.
pub(super) fn saving_min(link: &Link) -> Option<Duration> {
    u64::try_from(GAP_FILL_SINGLE_REPLICA_MS.number(&link.configs)).ok().map(Duration::from_millis)
}

impl MirrorPlan {
    fn saves_enough(&self, link: &Link, gaps: &GapEstimate) -> bool {
        let method = GapFill::from_configs(&link.configs).overridden_by(&self.topic_configs);
        let is_compacted = is_compacted(&self.topic_configs);
        let uses_markers =
            method.uses_markers(is_compacted) && !(is_compacted && method == GapFill::FirstCopy);
        let replicas = self.layout.map_or(1, |layout| layout.replicas);
        self.existing.is_none()
            && uses_markers
            && replicas > 1
            && gaps.gaps > 0
            && saving_min(link).is_some_and(|min| gaps.follower_time(replicas) >= min)
    }

    /// Returns true if the backlog is long enough that a sample of its gaps is needed.
    pub(crate) fn may_want_single_replica(&self, link: &Link) -> bool {
        let all_gaps = self
            .source_logs
            .iter()
            .map(|log| GapCounts::of_gap(1).times((log.end_offset - log.first_offset).max(0) as f64));
        self.saves_enough(link, &GapEstimate::new(all_gaps, self.destination_brokers))
    }

    /// Returns true if the sampled gaps are worth a single replica.
    pub fn wants_single_replica(&self, link: &Link) -> bool {
        self.gaps.is_some_and(|gaps| self.saves_enough(link, &gaps))
    }

    /// Takes the sample that [`Self::wants_single_replica`] needs, if the plan has none.
    pub(crate) async fn sample_for_single_replica(
        &mut self,
        link: &Link,
        source: &Client,
        destination: &Client,
    ) {
        if self.gaps.is_none() && self.may_want_single_replica(link) {
            Box::pin(self.sample_gaps(source, destination)).await;
        }
    }
}

/// Announces the single replica of `topics`, which is a noun phrase.
pub fn announce(topics: &str) -> String {
    format!(
        "the first copy of {topics} will have only one replica, which fills the gaps several times as fast; the link is not \
         PROTECTED until the other replicas have caught up, and a lost disk means a new copy; this needs ALTER and \
         ALTER_CONFIGS on the destination cluster, and {GAP_FILL_SINGLE_REPLICA_MS}=-1 prevents it"
    )
}
