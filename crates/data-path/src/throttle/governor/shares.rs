//! Works out one node's part of the fleet's traffic to or from a cluster, so that more nodes do not take more.

use std::collections::BTreeMap;

use catalog::{Link, MirrorTopic, NodeId};

/// A node without partitions gets everything, which is harmless because it sends nothing.
#[derive(Clone, Debug)]
pub struct Shares {
    pub of_cluster: f64,
    /// The shares of the brokers that are known to lead a partition of this node.
    by_broker: BTreeMap<i32, f64>,
    /// The links' running partitions on all nodes.
    partitions: usize,
}

#[derive(Clone, Copy, Default)]
struct Partitions {
    own: usize,
    all: usize,
}

impl Partitions {
    fn add(&mut self, is_own: bool) {
        self.own += usize::from(is_own);
        self.all += 1;
    }

    fn share(self) -> Option<f64> {
        (self.own > 0).then(|| self.own as f64 / self.all as f64)
    }
}

impl Shares {
    /// Counts the links' running partitions. `leader_of` returns a partition's broker, if it is known.
    pub fn by_partitions<'a>(
        links: impl Iterator<Item = &'a Link>,
        node: NodeId,
        leader_of: impl Fn(&MirrorTopic, i32) -> Option<i32>,
    ) -> Self {
        let mut of_cluster = Partitions::default();
        let mut by_broker: BTreeMap<i32, Partitions> = BTreeMap::new();
        let mirrors = links.flat_map(|link| link.mirrors.values().filter(|mirror| link.is_mirroring(mirror)));
        for mirror in mirrors {
            let running =
                (0..).zip(mirror.partitions.iter()).filter(|(_, partition)| partition.failure.is_none());
            for (index, partition) in running {
                let Some(assignment) = &partition.assignment else { continue };
                let is_own = assignment.node == node;
                of_cluster.add(is_own);
                if let Some(broker) = leader_of(mirror, index) {
                    by_broker.entry(broker).or_default().add(is_own);
                }
            }
        }
        let by_broker =
            by_broker.into_iter().filter_map(|(broker, counted)| Some((broker, counted.share()?)));
        Self {
            of_cluster: of_cluster.share().unwrap_or(1.0),
            by_broker: by_broker.collect(),
            partitions: of_cluster.all,
        }
    }

    /// Takes into account that this node wrote `sent` of the `mirrored` bytes.
    pub fn raise_to_sent(&mut self, sent: u64, mirrored: Option<i64>) {
        self.of_cluster = self.of_cluster.max(sent_fraction(sent, mirrored));
    }

    /// Returns the part that these links have of the partitions of `all` links.
    pub fn part_of(&self, all: &Self) -> f64 {
        Partitions { own: self.partitions, all: all.partitions }.share().unwrap_or(1.0)
    }

    pub fn of_broker(&self, broker: i32) -> f64 {
        self.by_broker.get(&broker).copied().unwrap_or(self.of_cluster)
    }
}

/// Returns this node's fraction of the bytes written to the fleet's mirror topics. This lets a busy node use
/// the share of nodes that have nothing to mirror.
fn sent_fraction(sent: u64, mirrored: Option<i64>) -> f64 {
    mirrored.filter(|bytes| *bytes > 0).map_or(0.0, |bytes| (sent as f64 / bytes as f64).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::flow::{Budget, ClientActivity};
    use crate::support::fixture::{self, HERE};
    use crate::throttle::governor::capacity;

    #[test]
    fn a_nodes_share_follows_its_partition_count() {
        let (other, third) = (NodeId(9), NodeId(8));
        let owned = |node| fixture::owned_by(node, false);
        let one = fixture::link(&[("orders", vec![owned(other), owned(other), owned(other)])]);
        let two = fixture::link(&[("prices", vec![owned(other), owned(HERE)])]);
        let share = |links: &[&Link], node| {
            Shares::by_partitions(links.iter().copied(), node, |_, _| None).of_cluster
        };
        assert_eq!([HERE, other, third].map(|node| share(&[&one, &two], node)), [0.2, 0.8, 1.0]);
        assert_eq!(share(&[&one], other), 1.0);
    }

    #[test]
    fn a_node_that_alone_writes_to_a_broker_has_all_of_it() {
        let owned = [HERE, NodeId(9), HERE, NodeId(9), NodeId(9), NodeId(9)]
            .map(|node| fixture::owned_by(node, false));
        let link = fixture::link(&[("orders", owned.into())]);
        let leader = |_: &MirrorTopic, partition: i32| {
            [Some(1), Some(2), Some(2), Some(3), None, None][partition as usize]
        };
        let shares = Shares::by_partitions([&link].into_iter(), HERE, leader);
        assert_eq!([1, 2, 3].map(|broker| shares.of_broker(broker)), [1.0, 0.5, 1.0 / 3.0]);
    }

    #[test]
    fn busy_nodes_split_the_capacity_and_a_single_busy_node_gets_all_of_it() {
        let other = NodeId(9);
        let owned = [HERE, other, other, other].map(|node| fixture::owned_by(node, false));
        let link = fixture::link(&[("orders", owned.into())]);
        let budgets = |sent: [u64; 2]| {
            [(HERE, sent[0]), (other, sent[1])].map(|(node, own)| {
                let mut shares = Shares::by_partitions([&link].into_iter(), node, |_, _| None);
                shares.raise_to_sent(own, Some((sent[0] + sent[1]) as i64));
                let share = shares.of_cluster;
                capacity::spare_budget(Some(100_000_000), ClientActivity::Writing(Some(20_000_000.0)), share)
            })
        };
        let mb = |millions: u64| Budget::Limited { bytes_per_second: millions * 1_000_000 };
        assert_eq!(budgets([1, 3]), [mb(20), mb(60)]);
        assert_eq!(budgets([1, 0])[0], mb(80));
    }

    #[test]
    fn the_sent_fraction_is_between_zero_and_one() {
        let parts = [(900, Some(900)), (300, Some(1_200)), (1_000, Some(900)), (5, Some(0)), (5, None)];
        assert_eq!(parts.map(|(sent, mirrored)| sent_fraction(sent, mirrored)), [1.0, 0.25, 1.0, 0.0, 0.0]);
    }
}
