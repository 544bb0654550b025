//! Compact figures of each partition, and their sums for topics and links.
//!
//! A measure is about a twentieth of the size of a partition's full status row, so a node can collect the measures of
//! the whole fleet every few seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use api_model::LagSum;
use catalog::{Link, LinkId, MirrorKey, MirrorStatus, MirrorTopic, NodeId};
use data_path::status::flow::Budget;
use data_path::status::registry::StatusRegistry;
use serde::{Deserialize, Serialize};

/// A limit counts as active if it has held back a write within this time.
const THROTTLED_WITHIN: Duration = Duration::from_secs(10);
/// Short waits are normal under load. A limit is reported only while a partition is at least this far behind.
const THROTTLED_FROM_LAG_MS: i64 = 1_000;

/// The measures of the links that were requested from one node.
pub type NodeMeasures = BTreeMap<LinkId, LinkMeasures>;

/// One node's part of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkMeasures {
    /// The partitions of each mirror topic, in order.
    pub topics: BTreeMap<String, Vec<PartitionMeasure>>,
    /// The name of the limit that holds back the node's writes.
    pub throttled_by: Option<String>,
    pub budget_bytes_per_second: Option<u64>,
}

type Fields = (u32, Option<i64>, Option<i64>, Option<i64>, u64);

/// The figures of one partition. They travel as an array, without field names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Fields", into = "Fields")]
pub struct PartitionMeasure {
    pub partition: u32,
    pub lag: Option<i64>,
    pub lag_ms: Option<i64>,
    pub last_known_lag: Option<i64>,
    /// The bytes appended since the partition started on this node.
    pub bytes: u64,
}

impl From<Fields> for PartitionMeasure {
    fn from((partition, lag, lag_ms, last_known_lag, bytes): Fields) -> Self {
        Self { partition, lag, lag_ms, last_known_lag, bytes }
    }
}

impl From<PartitionMeasure> for Fields {
    fn from(measure: PartitionMeasure) -> Self {
        (measure.partition, measure.lag, measure.lag_ms, measure.last_known_lag, measure.bytes)
    }
}

/// Reads this node's part of these links.
pub fn read(registry: &StatusRegistry, links: &[LinkId]) -> NodeMeasures {
    let of_link = |id: &LinkId| {
        let pacer = registry.pacer(id);
        let reason = pacer.as_ref().and_then(|pacer| pacer.throttled_within(THROTTLED_WITHIN));
        let budget = match pacer.and_then(|pacer| pacer.governor_view()).map(|view| view.budget) {
            Some(Budget::Limited { bytes_per_second }) => Some(bytes_per_second),
            Some(Budget::Unlimited) | None => None,
        };
        let throttled_by = reason.map(|reason| reason.name().to_owned());
        (id.clone(), LinkMeasures { topics: BTreeMap::new(), throttled_by, budget_bytes_per_second: budget })
    };
    let mut measures: NodeMeasures = links.iter().map(of_link).collect();
    let mut appended: BTreeMap<MirrorKey, BTreeMap<u32, u64>> = BTreeMap::new();
    for (key, bytes) in registry.appended_bytes() {
        appended.entry(key.mirror).or_default().insert(key.partition, bytes);
    }
    for (mirror, bytes) in appended {
        let Some(link) = measures.get_mut(&mirror.link) else { continue };
        // A consuming iterator would reuse the allocation of the much larger views.
        let views = registry.partitions(&mirror);
        let partitions = views.iter().map(|view| PartitionMeasure {
            partition: view.partition,
            lag: view.lag,
            lag_ms: view.lag_ms,
            last_known_lag: view.last_known_lag,
            bytes: bytes.get(&view.partition).copied().unwrap_or_default(),
        });
        link.topics.insert(mirror.topic.to_string(), partitions.collect());
    }
    measures.values_mut().for_each(LinkMeasures::drop_harmless_limit);
    measures
}

impl LinkMeasures {
    fn drop_harmless_limit(&mut self) {
        let is_current = |one: &PartitionMeasure| one.lag_ms.is_some_and(|ms| ms < THROTTLED_FROM_LAG_MS);
        if self.topics.values().flatten().all(is_current) {
            self.throttled_by = None;
        }
    }
}

/// The measures of the nodes that sent theirs. A silent node sends none.
pub type FleetMeasures = BTreeMap<NodeId, NodeMeasures>;

/// Returns the lag of one mirror topic. Only the owner of a partition is believed. The lag of
/// a failed partition is unknown, because its mirror may differ from the source.
pub fn topic_lag(measures: &FleetMeasures, link: &Link, mirror: &MirrorTopic) -> LagSum {
    let each = (0u32..).zip(&mirror.partitions).map(|(index, partition)| {
        let owner = partition.assignment.as_ref().and_then(|assignment| measures.get(&assignment.node));
        let reported = owner.and_then(|node| node.get(&link.id)?.topics.get(&*mirror.name));
        let found =
            reported.and_then(|all| all.get(all.binary_search_by_key(&index, |one| one.partition).ok()?));
        partition_lag(found.copied().unwrap_or_default(), partition.failure.is_some())
    });
    each.fold(LagSum::NONE, LagSum::plus)
}

/// Returns the lag of all mirror topics that have not stopped.
pub fn link_lag(measures: &FleetMeasures, link: &Link) -> LagSum {
    let running = link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped);
    running.map(|mirror| topic_lag(measures, link, mirror)).fold(LagSum::NONE, LagSum::plus)
}

fn partition_lag(measure: PartitionMeasure, has_failed: bool) -> LagSum {
    let lag = if has_failed { None } else { measure.lag };
    LagSum {
        partitions: 1,
        partitions_unknown: u64::from(lag.is_none()),
        offsets: lag,
        offsets_min: measure.lag.or(measure.last_known_lag).unwrap_or(0),
        ms: lag.and(measure.lag_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_reported_only_if_a_partition_may_be_behind() {
        for (lag_ms, is_reported) in [(Some(999), false), (Some(1_000), true), (None, true)] {
            let partitions =
                [Some(0), lag_ms].map(|lag_ms| PartitionMeasure { lag_ms, ..Default::default() });
            let topics = BTreeMap::from([("orders".to_owned(), partitions.to_vec())]);
            let mut link = LinkMeasures { topics, throttled_by: Some("cap".into()), ..Default::default() };
            link.drop_harmless_limit();
            assert_eq!(link.throttled_by.is_some(), is_reported, "{lag_ms:?}");
        }
    }

    #[test]
    fn one_unknown_or_failed_partition_makes_the_sum_unknown() {
        let known = |lag, ms| PartitionMeasure::from((0, Some(lag), Some(ms), Some(lag), 0));
        let both = partition_lag(known(5, 100), false).plus(partition_lag(known(7, 40), false));
        assert_eq!((both.offsets, both.ms, both.partitions_unknown), (Some(12), Some(100), 0));
        let stale = PartitionMeasure { last_known_lag: Some(3), ..PartitionMeasure::default() };
        for other in [partition_lag(stale, false), partition_lag(known(3, 1), true)] {
            let sum = both.plus(other);
            assert_eq!((sum.offsets, sum.ms, sum.offsets_min, sum.partitions_unknown), (None, None, 15, 1));
        }
    }
}
