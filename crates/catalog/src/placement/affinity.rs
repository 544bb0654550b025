//! Keeps the partitions of one source broker on few nodes.
//!
//! A node has a fetch session for each pair of brokers that its partitions connect, so scattered partitions cost
//! sessions for nodes times pairs. These rules only choose among moves that are needed anyway. A change of leaders
//! therefore moves nothing. A busy partition is placed by its rate.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::limits;
use super::view::{FleetView, Partition};
use crate::model::NodeId;

/// A source broker of one link. Links share no connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourceBroker {
    pub link_position: usize,
    pub id: i32,
}

/// Returns the node that has the most partitions of the same broker, among those that keep the counts balanced once
/// the `later` partitions are placed too.
pub(super) fn preferred_node(
    view: &FleetView<'_>,
    partition: &Partition<'_>,
    later: usize,
) -> Option<NodeId> {
    let broker = partition.affinity()?;
    let suits = view.suits(partition);
    let nodes = Vec::from_iter(view.receivers().filter(|(id, _)| suits(*id)));
    let counts = || nodes.iter().map(|(_, load)| load.count);
    let most = counts().max()?;
    let total = counts().sum::<usize>() + 1 + later;
    // Handovers are followed by a rebalance, which tolerates a difference of only one.
    let is_strict = view.is_rebalancing || partition.owner().is_some();
    let spread = if is_strict { 1 } else { limits::count_spread(total, nodes.len()) - 1 };
    let keeps_balance = |count: usize| {
        let floor = most.max(count + 1).saturating_sub(spread);
        let missing: usize = counts().map(|other| floor.saturating_sub(other)).sum();
        missing <= later || count < floor.min(total.div_ceil(nodes.len()))
    };
    let any_warm = nodes.iter().any(|(_, load)| !load.is_in_slow_start(view.now));
    let ready = nodes.iter().filter(|(_, load)| !any_warm || !load.is_in_slow_start(view.now));
    let allowed = ready.filter(|(_, load)| keeps_balance(load.count));
    allowed
        .min_by_key(|(id, load)| (Reverse(load.count_of(broker)), load.count, load.rate, *id))
        .map(|(id, _)| *id)
}

/// The movable partitions that are not busy, by owner and broker.
#[derive(Default)]
pub(super) struct MovableByBroker(BTreeMap<(NodeId, SourceBroker), Vec<usize>>);

impl MovableByBroker {
    pub fn add(&mut self, index: usize, partition: &Partition<'_>) {
        if let Some(key) = partition.owner().zip(partition.affinity()) {
            self.0.entry(key).or_default().push(index);
        }
    }

    /// Takes the best partition for the node `to`, and returns it with its owner.
    ///
    /// The node continues with a broker that it has. Otherwise it starts with the smallest part of a broker that no
    /// other node below `mean_count` is collecting.
    pub fn take(
        &mut self,
        view: &FleetView<'_>,
        to: NodeId,
        mean_count: usize,
        may_give: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, usize)> {
        let offers = || self.0.keys().copied().filter(|(from, _)| may_give(*from));
        let count = |node: NodeId, broker| view.nodes.get(&node).map_or(0, |load| load.count_of(broker));
        let is_collected =
            |broker| view.receivers().any(|(_, load)| load.count < mean_count && load.count_of(broker) > 0);
        let continued = offers().filter(|(_, broker)| count(to, *broker) > 0);
        let key = continued
            .min_by_key(|&(from, broker)| (Reverse(count(to, broker)), count(from, broker)))
            .or_else(|| {
            // A node that already gives a broker away may have no partitions to spare afterwards.
            offers().min_by_key(|&(from, broker)| {
                (
                    is_collected(broker),
                    Reverse(view.nodes.get(&from).map(|load| load.count)),
                    count(from, broker),
                )
            })
        })?;
        let indexes = self.0.get_mut(&key)?;
        let index = indexes.pop()?;
        if indexes.is_empty() {
            self.0.remove(&key);
        }
        Some((key.0, index))
    }
}
