//! What this node knows about the network paths of its fleet (ADR 35). It decides where work can run and what operators
//! read, but never who may write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::placement::destination::Access;
use catalog::{Catalog, Link, LinkId, NodeId, NodeState};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// One node's own observations. Nodes exchange this type in a positional encoding, so its fields never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathReport {
    /// The members that have responded to their last probe.
    pub responding: BTreeSet<NodeId>,
    /// The members whose probes have failed for seconds.
    pub silent: BTreeSet<NodeId>,
    /// The links whose source is unavailable to the node. A drained node runs no link, and so reports none.
    pub without_source: BTreeSet<LinkId>,
    pub without_destination: BTreeSet<LinkId>,
    /// The destinations that the node probes at the moment, by their registered names.
    pub destinations: BTreeMap<Arc<str>, Access>,
    /// The destinations of the failovers that operators have recently sent to the node.
    pub failovers: BTreeSet<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathMap {
    /// The recent reports, including this node's. A node that is starting has none.
    pub reports: BTreeMap<NodeId, PathReport>,
    /// This node, and those to which it has had a chain of paths for seconds.
    pub running: BTreeSet<NodeId>,
}

impl PathMap {
    pub fn has_failed(&self, one: NodeId, other: NodeId) -> bool {
        self.ends(one, other).any(|(report, peer)| report.silent.contains(&peer))
    }

    /// Returns true if the last probes of the path have succeeded. A path can be neither working nor failed.
    pub fn works(&self, one: NodeId, other: NodeId) -> bool {
        one == other
            || self.ends(one, other).map(|(report, peer)| report.responding.contains(&peer)).min()
                == Some(true)
    }

    fn ends(&self, one: NodeId, other: NodeId) -> impl Iterator<Item = (&PathReport, NodeId)> {
        [(one, other), (other, one)]
            .into_iter()
            .filter_map(|(node, peer)| Some((self.reports.get(&node)?, peer)))
    }

    /// Returns the failed paths that no stopped node explains.
    pub fn failed_between_running(&self) -> BTreeSet<(NodeId, NodeId)> {
        let reports = self.reports.iter().filter(|(node, _)| self.running.contains(node));
        let paths = reports.flat_map(|(node, report)| {
            report.silent.intersection(&self.running).map(move |peer| (*node.min(peer), *node.max(peer)))
        });
        paths.collect()
    }

    /// Returns true if the node has a working path to a voter with working paths to a majority.
    pub fn can_have_leader(&self, node: NodeId, voters: &[NodeId]) -> bool {
        voters
            .iter()
            .any(|voter| self.works(node, *voter) && is_majority(voters, |other| self.works(*voter, other)))
    }

    /// Returns true if failed paths separate the node from every voter that could lead.
    pub fn cannot_have_leader(&self, node: NodeId, voters: &[NodeId]) -> bool {
        voters.iter().all(|voter| self.has_failed(node, *voter) || self.has_lost_majority(*voter, voters))
    }

    pub fn has_lost_majority(&self, node: NodeId, voters: &[NodeId]) -> bool {
        !is_majority(voters, |voter| !self.has_failed(node, voter))
    }

    /// A probe decides, or else the availability check that every working node runs.
    pub fn reaches_destination(&self, catalog: &Catalog, node: NodeId, link: &Link) -> bool {
        let Some(report) = self.reports.get(&node) else { return false };
        match report.destinations.get(&link.destination) {
            Some(access) => access.has_responded(),
            None => is_working(catalog, node) && !report.without_destination.contains(&link.id),
        }
    }

    pub fn reaches_source(&self, catalog: &Catalog, node: NodeId, link: &Link) -> bool {
        is_working(catalog, node)
            && self.reports.get(&node).is_some_and(|report| !report.without_source.contains(&link.id))
    }

    /// Returns the results of all probes, by destination.
    pub fn destinations(&self) -> BTreeMap<Arc<str>, BTreeMap<NodeId, Access>> {
        let mut all: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (node, report) in &self.reports {
            for (cluster, access) in &report.destinations {
                all.entry(cluster.clone()).or_default().insert(*node, *access);
            }
        }
        all
    }
}

pub fn is_majority(voters: &[NodeId], counts: impl Fn(NodeId) -> bool) -> bool {
    voters.iter().filter(|voter| counts(**voter)).count() > voters.len() / 2
}

/// Returns true if the node is a member that is neither drained nor stopping.
pub fn is_working(catalog: &Catalog, node: NodeId) -> bool {
    catalog.nodes.get(&node).is_some_and(|node| node.state == NodeState::Active)
}

/// Connects the task that probes the paths with the coordinator and the API.
#[derive(Default)]
pub struct PathStatus {
    map: Mutex<Arc<PathMap>>,
    failovers: Mutex<BTreeSet<Arc<str>>>,
}

impl PathStatus {
    pub fn map(&self) -> Arc<PathMap> {
        self.map.lock().clone()
    }

    pub fn set_map(&self, map: PathMap) {
        *self.map.lock() = Arc::new(map);
    }

    /// Asks the fleet for a Raft leader that reaches this node, because it has a failover to `destination`.
    pub fn announce_failover(&self, destination: &Arc<str>) {
        self.failovers.lock().insert(destination.clone());
    }

    pub fn take_failovers(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.failovers.lock())
    }
}
