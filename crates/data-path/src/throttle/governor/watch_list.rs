//! Decides which partitions of a large cluster a traffic poll asks for, without I/O.
//!
//! All partitions are polled at a limited rate. The polls in between ask only for the mirrors, and for the
//! partitions whose size differed in the last two full polls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka::api::fetch::TopicPartition;

use super::log_growth::{PartitionSizes, SizeUnit};

/// Up to this many partitions, every poll is full, because a watch list would save little and notice a new writer late.
const FULL_POLL_PARTITIONS_MAX: usize = 1_000;
/// The time between polls grows by one step for every this many partitions, or the polls would load a large cluster.
pub const PARTITIONS_PER_STEP: usize = 5_000;
/// Full polls are at least this far apart, or they would leave no room for the cheaper ones between them.
const FULL_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The partitions of one poll. `None` stands for all partitions.
pub type Watched = Option<Arc<BTreeSet<TopicPartition>>>;

#[derive(Default)]
pub struct WatchList {
    last_full: Option<(SizeUnit, PartitionSizes)>,
    watched: Watched,
    next_full_at: Duration,
}

impl WatchList {
    pub fn due(&self, now: Duration) -> Watched {
        if now < self.next_full_at { self.watched.clone() } else { None }
    }

    pub fn record_full_poll(
        &mut self,
        now: Duration,
        unit: SizeUnit,
        sizes: &PartitionSizes,
        mirrors: &BTreeSet<Arc<str>>,
    ) {
        let previous = std::mem::take(self).last_full.filter(|(of, _)| *of == unit);
        if sizes.len() <= FULL_POLL_PARTITIONS_MAX {
            return;
        }
        self.watched = previous.map(|(_, before)| {
            let changed = sizes
                .iter()
                .filter(|(at, size)| before.get(*at) != Some(*size) || mirrors.contains(&at.topic));
            Arc::new(changed.map(|(at, _)| at.clone()).collect())
        });
        self.last_full = Some((unit, sizes.clone()));
        self.next_full_at =
            now + FULL_INTERVAL_MIN + Duration::from_secs((sizes.len() / PARTITIONS_PER_STEP) as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.into(), partition }
    }

    /// Returns the list after two full polls, between which one partition has grown.
    fn after_two_polls(partitions: i32) -> WatchList {
        let mut sizes: PartitionSizes = (0..partitions).map(|n| (at("other", n), 0)).collect();
        sizes.insert(at("mirror", 0), 0);
        let mut list = WatchList::default();
        for size in [1, 2] {
            assert_eq!(list.due(Duration::ZERO), None);
            sizes.insert(at("other", 7), size);
            list.record_full_poll(Duration::ZERO, SizeUnit::Bytes, &sizes, &["mirror".into()].into());
        }
        list
    }

    #[test]
    fn a_small_cluster_is_always_polled_in_full() {
        assert_eq!(after_two_polls(500).due(Duration::ZERO), None);
    }

    #[test]
    fn only_mirrors_and_growing_partitions_are_polled_between_full_polls() {
        let list = after_two_polls(200_000);
        assert_eq!(
            list.due(Duration::from_secs(41)),
            Some(Arc::new([at("mirror", 0), at("other", 7)].into()))
        );
        assert_eq!(list.due(Duration::from_secs(42)), None);
    }
}
