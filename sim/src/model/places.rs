//! Nodes and clusters in three places, and the failed paths between them. From these alone, the model derives what the
//! fleet must still be able to do (LV-4). Every node is a voter.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::env::clusters::Side;

/// The source is in east, and the destination is in west.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    East,
    West,
    Third,
}

impl Place {
    /// Returns half of a round trip between continents, or one step of the simulation within a place.
    pub fn delay_to(self, other: Self) -> Duration {
        Duration::from_millis(match (self.min(other), self.max(other)) {
            (Self::East, Self::West) => 40,
            (Self::East, Self::Third) => 75,
            (Self::West, Self::Third) => 35,
            _ => 5,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacedNode {
    pub place: Place,
    pub is_drained: bool,
}

/// One end of a path. A node is an index into [`Network::nodes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Node(usize),
    Cluster(Side),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Nothing arrives, and an attempt to connect hangs.
    Silent,
    /// Nothing arrives, and an attempt to connect fails at once.
    Refused,
    /// Only the packets from the node are lost.
    Outwards,
    /// Only the packets to the node are lost.
    Inwards,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedPath {
    pub node: usize,
    pub to: End,
    pub failure: Failure,
}

#[derive(Clone, Debug)]
pub struct Network {
    pub nodes: Vec<PlacedNode>,
    pub failed: Vec<FailedPath>,
}

impl Network {
    /// Returns each path from a node once.
    pub fn paths(&self) -> Vec<(usize, End)> {
        let ends = |node| (node + 1..self.nodes.len()).map(End::Node).chain(Side::BOTH.map(End::Cluster));
        self.all().flat_map(|node| ends(node).map(move |end| (node, end))).collect()
    }

    pub fn all(&self) -> std::ops::Range<usize> {
        0..self.nodes.len()
    }

    pub fn place_of(&self, end: End) -> Place {
        match end {
            End::Node(node) => self.nodes[node].place,
            End::Cluster(Side::Source) => Place::East,
            End::Cluster(Side::Destination) => Place::West,
        }
    }

    /// Returns true if messages pass in both directions.
    pub fn works(&self, node: usize, end: End) -> bool {
        let ends = [(End::Node(node), end), (end, End::Node(node))];
        !self.failed.iter().any(|path| ends.contains(&(End::Node(path.node), path.to)))
    }

    /// Returns the node itself and those with which it exchanges messages.
    fn neighbours(&self, node: usize) -> impl Iterator<Item = usize> {
        self.all().filter(move |other| self.works(node, End::Node(*other)))
    }

    /// Returns the nodes from which news can reach this node, also through others.
    pub fn connected_to(&self, node: usize) -> BTreeSet<usize> {
        let widen =
            |found: BTreeSet<usize>, _| found.iter().flat_map(|node| self.neighbours(*node)).collect();
        self.all().fold([node].into(), widen)
    }

    /// Returns true if the node exchanges messages with a voter that does so with a majority.
    pub fn can_have_leader(&self, node: usize) -> bool {
        self.neighbours(node).any(|voter| 2 * self.neighbours(voter).count() > self.nodes.len())
    }

    pub fn must_fail_over(&self, node: usize) -> bool {
        self.can_have_leader(node) && self.works(node, End::Cluster(Side::Destination))
    }

    pub fn must_mirror(&self) -> bool {
        let mut working = self.all().filter(|node| !self.nodes[*node].is_drained);
        working.any(|node| self.must_fail_over(node) && self.works(node, End::Cluster(Side::Source)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_needs_the_destination_and_a_neighbour_with_a_majority() {
        let nodes = vec![PlacedNode { place: Place::West, is_drained: false }; 5];
        let mut network = Network { nodes, failed: Vec::new() };
        let destination = End::Cluster(Side::Destination);
        let kept =
            [(0, End::Node(1)), (1, End::Node(2)), (3, End::Node(4)), (2, destination), (3, destination)];
        let failed = network.paths().into_iter().filter(|path| !kept.contains(path));
        network.failed =
            failed.map(|(node, to)| FailedPath { node, to, failure: Failure::Inwards }).collect();
        assert_eq!(Vec::from_iter(network.all().filter(|node| network.must_fail_over(*node))), [2]);
        assert_eq!(network.connected_to(2), [0, 1, 2].into());
        assert!(!network.must_mirror());
        network.failed.retain(|path| path.to != End::Cluster(Side::Source));
        assert!(network.must_mirror());
        network.nodes[2].is_drained = true;
        assert!(!network.must_mirror());
    }
}
