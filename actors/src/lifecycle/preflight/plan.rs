//! The plan for creating a mirror, with estimates of how long its gaps take to fill.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use catalog::command::NewMirror;
use catalog::topic_checks::TopicLayout;
use catalog::{Action, Link, MirrorStatus, MirrorTopic, TopicId};
use data_path::clusters::gap_sample;
use data_path::config::fill_rates::{FillWork, GapCounts, GapEstimate, Placement};
use data_path::config::topic;
use data_path::config::topic::left_out::LeftOut;
use data_path::partition::TRIM_SETTLES_AFTER;
use settings::link_keys::START_OFFSET;

use super::{Adoption, ExistingTopic};
use crate::lifecycle::start_offset::SourceLog;

/// A description of what creating a mirror would do. A dry run shows the plan, and a real run records it in
/// the catalog.
#[derive(Clone, Debug, Default)]
pub struct MirrorPlan {
    pub source_topic: String,
    pub source_topic_id: TopicId,
    pub mirror_topic: String,
    pub partitions: u32,
    /// The factor that was requested for this mirror. The set-up applies the link's factor otherwise.
    pub replication_factor: Option<i16>,
    pub source_layout: TopicLayout,
    /// The layout that the mirror topic would have. `None` if the destination does not report its default factor.
    pub layout: Option<TopicLayout>,
    pub destination_brokers: usize,
    /// Configs the destination topic is created with.
    pub topic_configs: BTreeMap<String, String>,
    /// The source log of each partition, indexed by partition.
    pub source_logs: Vec<SourceLog>,
    /// The link's value of `gap.fill.markers.max`.
    pub markers_max: i64,
    /// True if the prefix gets markers because the topic has readers.
    pub has_marker_prefix: bool,
    /// The existing destination topic that the mirror would use, if there is one.
    pub existing: Option<ExistingTopic>,
    /// The synced and held configs that the destination refuses or ignores.
    pub left_out: Vec<LeftOut>,
    /// The gaps from the first mirrored offset on, according to a sample. `None` if no sample was read.
    pub gaps: Option<GapEstimate>,
    /// The guarantees that are weaker between these clusters than on Apache Kafka.
    pub weaker_guarantees: Vec<String>,
    pub warnings: Vec<String>,
}

impl MirrorPlan {
    pub(crate) async fn sample_gaps(&mut self, source: &kafka::Client, destination: &kafka::Client) {
        self.gaps = gap_sample::estimate(source, destination, &self.source_topic, self.backlogs()).await;
    }

    /// Returns the offsets to mirror, indexed by partition.
    pub(super) fn backlogs(&self) -> Vec<Range<i64>> {
        self.source_logs.iter().map(|log| log.first_offset..log.end_offset).collect()
    }

    /// Records the existing destination topic in the plan. An adopted topic continues from its log end and
    /// ignores the link's start offset spec.
    pub(super) fn set_existing(&mut self, existing: ExistingTopic) {
        if let ExistingTopic::Adopted(Adoption { ends, .. }) = &existing {
            self.topic_configs.remove(START_OFFSET.name);
            for (log, end) in self.source_logs.iter_mut().zip(ends.iter().chain(std::iter::repeat(&0))) {
                log.first_offset = log.start_offset.max(*end);
            }
        }
        self.existing = Some(existing);
    }

    pub fn adoption(&self) -> Option<&Adoption> {
        match &self.existing {
            Some(ExistingTopic::Adopted(adoption)) => Some(adoption),
            Some(ExistingTopic::Empty { .. }) | None => None,
        }
    }

    fn existing_ends(&self) -> &[i64] {
        match &self.existing {
            Some(ExistingTopic::Adopted(Adoption { ends, .. }) | ExistingTopic::Empty { ends }) => ends,
            None => &[],
        }
    }

    /// Returns true if the mirror would use an empty topic that starts above offset 0.
    pub(super) fn continues_empty_topic(&self) -> bool {
        self.adoption().is_none() && self.existing_ends().iter().any(|end| *end > 0)
    }

    /// Returns, for each partition, the number of offsets between the destination's log end and the first
    /// mirrored offset.
    pub fn offsets_to_fill(&self) -> impl Iterator<Item = i64> + Clone {
        let ends = self.existing_ends().iter().chain(std::iter::repeat(&0));
        self.source_logs.iter().zip(ends).map(|(log, end)| (log.first_offset - end).max(0))
    }

    /// Returns an estimate of the time until the first record is mirrored.
    pub fn prefix_fill_time(&self) -> Duration {
        self.prefix_work().time()
    }

    pub fn prefix_work(&self) -> FillWork {
        let replicas = self.layout.unwrap_or(self.source_layout).replicas as usize;
        let placement = Placement { brokers: self.destination_brokers, replicas };
        let fillers = FillWork::of_fillers(self.offsets_to_fill(), placement);
        match topic::can_trim(&self.topic_configs) && !self.has_marker_prefix {
            true => fillers,
            false if self.offsets_to_fill().any(|offsets| offsets > self.markers_max) => {
                fillers.followed_by(TRIM_SETTLES_AFTER)
            }
            false => FillWork::of_markers(self.offsets_to_fill(), placement),
        }
    }

    /// Returns an upper estimate of the time to fill the gaps that compaction has left. It assumes that every
    /// second offset is a gap, because only a read of the whole log gives the real number.
    pub fn gap_fill_time_max(&self) -> Duration {
        match topic::is_compacted(&self.topic_configs) {
            true => {
                let offsets = self.source_logs.iter().map(|log| log.end_offset - log.first_offset);
                GapEstimate::new(offsets.map(GapCounts::alternating), 1).marker_time
            }
            false => Duration::ZERO,
        }
    }

    /// Returns the catalog action that creates or adopts the mirror at a user's request.
    pub fn into_action(mut self, link: &Link) -> Action {
        match (self.existing.take(), self.into_new_mirror(link)) {
            (Some(ExistingTopic::Adopted(Adoption { topic_id, ends, .. })), new) => Action::AdoptTopic {
                mirror: NewMirror { partitions: ends.len() as u32, ..new },
                topic_id,
                ends,
            },
            (Some(ExistingTopic::Empty { .. }) | None, new) => Action::CreateMirror(new),
        }
    }

    /// Returns the mirror to record in the catalog.
    pub fn into_new_mirror(self, link: &Link) -> NewMirror {
        NewMirror {
            mirror: link.key(&self.mirror_topic.as_str().into()),
            source_topic: self.source_topic.as_str().into(),
            source_topic_id: self.source_topic_id,
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.topic_configs,
        }
    }
}

/// The mirror topic as it would be recorded.
pub(super) fn draft(plan: &MirrorPlan) -> MirrorTopic {
    MirrorTopic {
        transactions: Default::default(),
        name: plan.mirror_topic.as_str().into(),
        source_topic: plan.source_topic.as_str().into(),
        source_topic_id: plan.source_topic_id,
        destination_topic_id: TopicId::NONE,
        replication_factor: plan.replication_factor,
        configs: plan.topic_configs.clone().into(),
        status: MirrorStatus::PendingMirror,
        status_since_ms: 0,
        late_block: None,
        has_rebuilt_source: false,
        return_block: None,
        hiding: None,
        source_epochs: Default::default(),
        delayed: Default::default(),
        producer: None,
        stop: None,
        offsets_at_stop: None,
        acls_as_of_ms: None,
        kept_starts: Default::default(),
        history_skip: None,
        whereabouts: Default::default(),
        partitions: vec![Default::default(); plan.partitions as usize].into(),
        history: Default::default(),
        former_source: None,
        is_reverting: false,
        adopted: None,
        overridden_source_configs: BTreeMap::new(),
        replaced_configs: Default::default(),
        risks: Default::default(),
        facts: Default::default(),
        ordering: Default::default(),
        cut: Default::default(),
        manager: Default::default(),
        cut_outcomes: Default::default(),
        source_deletion: None,
        preparation: None,
        writers: Default::default(),
    }
}

#[cfg(test)]
mod tests {
    use data_path::config::fill_rates;

    use super::*;

    #[test]
    fn fill_estimates_allow_for_the_gaps_of_a_compacted_topic() {
        let plan = |policy: &str, first_offset| MirrorPlan {
            source_topic: "orders".into(),
            source_topic_id: TopicId::NONE,
            mirror_topic: "orders".into(),
            partitions: 4,
            replication_factor: None,
            topic_configs: [("cleanup.policy".to_owned(), policy.to_owned())].into(),
            source_logs: vec![SourceLog { start_offset: 0, end_offset: 3_000_000, first_offset }; 4],
            markers_max: 1_000_000,
            ..MirrorPlan::default()
        };
        assert_eq!(plan("delete", 0).gap_fill_time_max(), Duration::ZERO);
        let alternating = GapEstimate::new([GapCounts::of_gap(1).times(1_500_000.0); 4], 1);
        assert_eq!(plan("compact", 0).gap_fill_time_max(), alternating.marker_time);
        let fill_takes = |policy, first_offset| plan(policy, first_offset).prefix_fill_time().as_secs();
        assert_eq!(
            fill_takes("compact", 900_000),
            (3_600_000.0 / fill_rates::MARKERS_PER_SECOND) as u64,
            "markers, at the rate of one broker"
        );
        assert_eq!(
            fill_takes("compact", 3_000_000),
            72,
            "filler records, plus the wait for the trim to become durable"
        );
        assert_eq!(fill_takes("compact,delete", 3_000_000), 2);
    }
}
