//! Estimates the write traffic of a cluster's clients from the growth of its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka::api::fetch::TopicPartition;

use super::End;
use super::usage::Traffic;
use crate::status::flow::ClientActivity;

/// The size of each partition, in log bytes or in offsets.
pub type PartitionSizes = BTreeMap<TopicPartition, i64>;

/// The brokers that have a replica of each partition. The map is empty if a poll does not say.
pub type Replicas = BTreeMap<TopicPartition, Vec<i32>>;

/// Internal topics do not count at a destination, or Lockstep's own commits and transactions would pass for clients.
const INTERNAL_TOPIC_PREFIX: &str = "__";

/// The writes to a cluster between two polls.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedWrites {
    pub clients: ClientActivity,
    /// The bytes written to the fleet's mirror topics, if sizes are available in bytes.
    pub mirrored: Option<i64>,
    /// The bytes for each broker of a destination, if sizes are available in bytes. The sizes do not name the partition
    /// leader, so the replicas of a partition count as sharing its growth.
    pub by_broker: Option<BTreeMap<i32, Traffic>>,
}

/// Measures the growth of partitions between two polls.
#[derive(Clone, Debug)]
pub struct LogGrowth {
    end: End,
    /// The time, unit and sizes of the previous poll.
    last: Option<(Duration, SizeUnit, PartitionSizes)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeUnit {
    Bytes,
    Offsets,
}

impl LogGrowth {
    pub fn new(end: End) -> Self {
        Self { end, last: None }
    }

    /// Records a poll, and returns the growth of `mirrors` and of all other topics since the previous poll.
    ///
    /// A partition that was missing from the previous poll counts only from now on, because its broker may
    /// just have failed to respond. Returns `None` if there is no previous poll in the same unit.
    pub fn record(
        &mut self,
        now: Duration,
        unit: SizeUnit,
        sizes: PartitionSizes,
        replicas: &Replicas,
        mirrors: &BTreeSet<Arc<str>>,
    ) -> Option<ObservedWrites> {
        let previous = self.last.take().filter(|(at, of, _)| *of == unit && *at < now);
        let writes = previous.map(|(at, _, before)| {
            let mut all = Traffic::default();
            let mut by_broker: BTreeMap<i32, Traffic> = BTreeMap::new();
            for (partition, size) in &sizes {
                let grown = before.get(partition).map_or(0, |before| size.saturating_sub(*before));
                if grown <= 0 {
                    continue;
                }
                let traffic = self.traffic_of(&partition.topic, grown as f64, mirrors);
                all.add(traffic, 1.0);
                let brokers = replicas.get(partition).map_or(&[][..], Vec::as_slice);
                for broker in brokers {
                    by_broker.entry(*broker).or_default().add(traffic, 1.0 / brokers.len() as f64);
                }
            }
            let has_bytes = unit == SizeUnit::Bytes && self.end == End::Destination;
            ObservedWrites {
                clients: activity_from_rate(all.client_bytes / (now - at).as_secs_f64(), unit),
                mirrored: has_bytes.then_some(all.mirror_bytes as i64),
                by_broker: has_bytes.then_some(by_broker),
            }
        });
        self.last = Some((now, unit, sizes));
        writes
    }

    /// At a source, the internal topics reveal consumers.
    fn traffic_of(&self, topic: &Arc<str>, bytes: f64, mirrors: &BTreeSet<Arc<str>>) -> Traffic {
        if mirrors.contains(topic) {
            Traffic { client_bytes: 0.0, mirror_bytes: bytes }
        } else if self.end == End::Destination && topic.starts_with(INTERNAL_TOPIC_PREFIX) {
            Traffic::default()
        } else {
            Traffic { client_bytes: bytes, mirror_bytes: 0.0 }
        }
    }

    /// Discards the previous poll, so that the next poll starts a new measurement.
    pub fn reset(&mut self) {
        self.last = None;
    }
}

/// Converts growth per second into client activity. Growth in offsets shows that clients write, but not how
/// many bytes.
fn activity_from_rate(rate: f64, unit: SizeUnit) -> ClientActivity {
    match rate > 0.0 {
        true => ClientActivity::Writing((unit == SizeUnit::Bytes).then_some(rate)),
        false => ClientActivity::Idle,
    }
}

#[cfg(test)]
mod tests {
    use super::SizeUnit::{Bytes, Offsets};
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn sizes<const N: usize>(of: [(&str, i32, i64); N]) -> PartitionSizes {
        of.into_iter()
            .map(|(topic, partition, size)| (TopicPartition { topic: topic.into(), partition }, size))
            .collect()
    }

    fn written(bytes_per_second: f64) -> ClientActivity {
        ClientActivity::Writing(Some(bytes_per_second))
    }

    fn clients(writes: Option<ObservedWrites>) -> Option<ClientActivity> {
        writes.map(|came| came.clients)
    }

    #[test]
    fn growth_of_other_topics_counts_as_client_traffic() {
        let mut growth = LogGrowth::new(End::Destination);
        let mirrors = BTreeSet::from(["mirror".into()]);
        let of = |orders, mirror, internal| {
            sizes([("orders", 0, orders), ("mirror", 0, mirror), ("__consumer_offsets", 7, internal)])
        };
        let mut poll =
            |at_s, sizes, mirrors| growth.record(at(at_s), Bytes, sizes, &Replicas::new(), mirrors);
        let writes = |clients, mirrored| {
            Some(ObservedWrites { clients, mirrored: Some(mirrored), by_broker: Some(BTreeMap::new()) })
        };
        assert_eq!(poll(0, of(1_000, 0, 0), &mirrors), None);
        assert_eq!(poll(1, of(1_000, 5_000, 90), &mirrors), writes(ClientActivity::Idle, 5_000));
        assert_eq!(poll(3, of(1_500, 9_000, 180), &mirrors), writes(written(250.0), 4_000));
        // A mirror that was stopped is an ordinary topic.
        assert_eq!(poll(4, of(1_500, 9_100, 180), &BTreeSet::new()), writes(written(100.0), 0));
    }

    #[test]
    fn the_replicas_of_a_partition_share_its_growth() {
        let mut growth = LogGrowth::new(End::Destination);
        let of = |size| sizes([("mirror", 0, size), ("orders", 0, size)]);
        let replicas = of(0).into_keys().zip([vec![1], vec![1, 2]]).collect();
        let mut poll =
            |at_s, size| growth.record(at(at_s), Bytes, of(size), &replicas, &["mirror".into()].into());
        poll(0, 0);
        let traffic = |client_bytes, mirror_bytes| Traffic { client_bytes, mirror_bytes };
        let by_broker = poll(1, 100).and_then(|writes| writes.by_broker);
        assert_eq!(by_broker, Some([(1, traffic(50.0, 100.0)), (2, traffic(50.0, 0.0))].into()));
    }

    #[test]
    fn committed_offsets_reveal_the_consumers_of_a_source() {
        let mut growth = LogGrowth::new(End::Source);
        let mut poll = |at_s, size| {
            let sizes = sizes([("__consumer_offsets", 7, size)]);
            clients(growth.record(at(at_s), Bytes, sizes, &Replicas::new(), &BTreeSet::new()))
        };
        assert_eq!([poll(0, 0), poll(1, 90)], [None, Some(written(90.0))]);
    }

    #[test]
    fn retention_does_not_reduce_the_measured_traffic() {
        let mut growth = LogGrowth::new(End::Destination);
        growth.record(
            at(0),
            Bytes,
            sizes([("a", 0, 1_000), ("a", 1, 1_000)]),
            &Replicas::new(),
            &BTreeSet::new(),
        );
        let poll = growth.record(
            at(1),
            Bytes,
            sizes([("a", 0, 100), ("a", 1, 1_300)]),
            &Replicas::new(),
            &BTreeSet::new(),
        );
        assert_eq!(clients(poll), Some(written(300.0)));
    }

    #[test]
    fn a_partition_missing_from_one_poll_does_not_count_as_growth() {
        let mut growth = LogGrowth::new(End::Destination);
        let both = || sizes([("a", 0, 1_000), ("a", 1, 1_000)]);
        growth.record(at(0), Bytes, both(), &Replicas::new(), &BTreeSet::new());
        growth.record(at(1), Bytes, sizes([("a", 0, 1_000)]), &Replicas::new(), &BTreeSet::new());
        assert_eq!(
            clients(growth.record(at(2), Bytes, both(), &Replicas::new(), &BTreeSet::new())),
            Some(ClientActivity::Idle)
        );
    }

    /// The unit changes when the permission to read log sizes is granted or revoked.
    #[test]
    fn bytes_are_not_compared_with_offsets() {
        let mut growth = LogGrowth::new(End::Destination);
        let mut poll = |at_s, unit, size| {
            clients(growth.record(
                at(at_s),
                unit,
                sizes([("a", 0, size)]),
                &Replicas::new(),
                &BTreeSet::new(),
            ))
        };
        assert_eq!(poll(0, Offsets, 10), None);
        assert_eq!(poll(1, Offsets, 12), Some(ClientActivity::Writing(None)), "offsets give no byte rate");
        assert_eq!(poll(2, Bytes, 1_000_000), None);
        assert_eq!(poll(3, Bytes, 1_000_000), Some(ClientActivity::Idle));
        assert_eq!(poll(4, Offsets, 2_000_000), None);
    }
}
