//! The demand of each partition, as the coordinator knows it from heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::{Catalog, NodeId, PartitionKey, PersistentMap};

/// How long a new coordinator collects rates before it balances by them.
pub const RATE_COLLECTION_TIME: Duration = Duration::from_secs(20);

/// The rates that the coordinator has received, each with the node that reported it.
#[derive(Debug, Default)]
pub struct ReportedRates(BTreeMap<PartitionKey, (NodeId, u64)>);

impl ReportedRates {
    /// Stores the rates of the partitions that `node` owns. The stored keys share their strings with the
    /// catalog.
    pub fn record(&mut self, catalog: &Catalog, node: NodeId, rates: Vec<(PartitionKey, u64)>) {
        for (key, rate) in rates {
            if catalog.owner(&key) != Some(node) {
                continue;
            }
            let Some(link) = catalog.links.get(&key.mirror.link) else { continue };
            let Some(mirror) = link.mirrors.get(&key.mirror.topic) else { continue };
            let key = PartitionKey { mirror: link.key(&mirror.name), partition: key.partition };
            if rate == 0 {
                self.0.remove(&key);
            } else {
                self.0.insert(key, (node, rate));
            }
        }
    }

    /// Returns the current rates. `moved` holds the partitions that recently changed their owner. Such a
    /// partition keeps its old rate only while the new owner measures it, because the new owner never reports
    /// an insignificant rate.
    pub fn rates(
        &mut self,
        catalog: &Catalog,
        moved: &PersistentMap<PartitionKey, Duration>,
    ) -> BTreeMap<PartitionKey, u64> {
        self.0.retain(|key, (reporter, _)| {
            catalog.owner(key).is_some_and(|owner| owner == *reporter || moved.contains_key(key))
        });
        self.0.iter().map(|(key, (_, rate))| (key.clone(), *rate)).collect()
    }
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture;

    use super::*;

    fn key(partition: u32) -> PartitionKey {
        let link = fixture::link(&[]);
        PartitionKey { mirror: link.key(&"orders".into()), partition }
    }

    #[test]
    fn only_the_owners_rate_is_stored() {
        let link = fixture::link(&[("orders", vec![fixture::owned_by(NodeId(1), false)])]);
        let mut catalog = Catalog::default();
        catalog.links.insert(link.id.clone(), std::sync::Arc::new(link));
        let mut reported = ReportedRates::default();
        reported.record(&catalog, NodeId(2), vec![(key(0), 9)]);
        reported.record(&catalog, NodeId(1), vec![(key(0), 5), (key(7), 5)]);
        let none = PersistentMap::new();
        assert_eq!(reported.rates(&catalog, &none), BTreeMap::from([(key(0), 5)]));
        reported.record(&catalog, NodeId(1), vec![(key(0), 0)]);
        assert_eq!(reported.rates(&catalog, &none), BTreeMap::new());
    }

    #[test]
    fn the_previous_owners_rate_counts_only_while_the_new_owner_measures() {
        let owned_by = |node| {
            let link = fixture::link(&[("orders", vec![fixture::owned_by(NodeId(node), false)])]);
            let mut catalog = Catalog::default();
            catalog.links.insert(link.id.clone(), std::sync::Arc::new(link));
            catalog
        };
        let mut reported = ReportedRates::default();
        reported.record(&owned_by(1), NodeId(1), vec![(key(0), 5)]);
        let moved = PersistentMap::from([(key(0), Duration::ZERO)]);
        assert_eq!(reported.rates(&owned_by(2), &moved), BTreeMap::from([(key(0), 5)]));
        assert_eq!(
            reported.rates(&owned_by(2), &PersistentMap::new()),
            BTreeMap::new(),
            "the partition became idle when it moved"
        );
    }
}
