//! Names the failed paths that this node knows of, and the nodes on which a failover still works.

use std::collections::{BTreeMap, BTreeSet};

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::{FailedPaths, FailoverNodes, Split, text};
use assessment::snapshot::node_name;
use catalog::placement::destination::Access;
use catalog::{Catalog, Link, NodeId};
use data_path::status::paths::{PathMap, PathReport, is_working};

pub struct SplitFacts<'a> {
    pub catalog: &'a Catalog,
    pub map: &'a PathMap,
    pub voters: &'a [NodeId],
    pub me: NodeId,
    /// The links that the caller may see.
    pub links: &'a [&'a Link],
}

impl SplitFacts<'_> {
    /// Returns `None` if no path is known to have failed.
    pub fn describe(&self) -> Option<Split> {
        let mut failed_paths: Vec<_> =
            self.reports().filter_map(|(node, report)| self.failed_from(node, report)).collect();
        if failed_paths.is_empty() {
            return None;
        }
        failed_paths.sort_by(|one, other| one.node.cmp(&other.node));
        let is_partial = !self.map.failed_between_running().is_empty();
        let (mut failovers, mut advice) = (Vec::new(), Vec::new());
        let by_destination: BTreeMap<_, _> =
            self.links.iter().map(|link| (&link.destination, link)).collect();
        for (cluster, link) in by_destination {
            let reaching =
                self.nodes().filter(|node| self.map.reaches_destination(self.catalog, *node, link));
            let able: Vec<_> = reaching.filter(|node| self.map.can_have_leader(*node, self.voters)).collect();
            if is_partial || !able.contains(&self.me) {
                advice.push(self.advice(cluster, &able));
            }
            failovers.push(FailoverNodes { cluster: cluster.to_string(), nodes: self.names(able) });
        }
        Some(Split { messages: messages(&failed_paths), advice, failed_paths, failovers })
    }

    fn reports(&self) -> impl Iterator<Item = (NodeId, &PathReport)> {
        self.map.running.iter().filter_map(|node| Some((*node, self.map.reports.get(node)?)))
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.reports().map(|(node, _)| node)
    }

    /// A cluster that no node reaches has an outage, which its links report. A drained node needs no cluster.
    fn failed_from(&self, node: NodeId, report: &PathReport) -> Option<FailedPaths> {
        let Self { catalog, map, .. } = *self;
        let mut clusters = BTreeSet::new();
        for link in self.links.iter().filter(|_| is_working(catalog, node)) {
            if report.without_source.contains(&link.id)
                && self.nodes().any(|other| map.reaches_source(catalog, other, link))
            {
                clusters.insert(link.source.as_ref().unwrap_or(&link.source_cluster_id).to_string());
            }
            if report.without_destination.contains(&link.id)
                && self.nodes().any(|other| map.reaches_destination(catalog, other, link))
            {
                clusters.insert(link.destination.to_string());
            }
        }
        let nodes = self.names(report.silent.iter().copied().filter(|peer| catalog.nodes.contains_key(peer)));
        let has_failed = !nodes.is_empty() || !clusters.is_empty();
        has_failed.then(|| FailedPaths {
            node: node_name(catalog, node),
            nodes,
            clusters: Vec::from_iter(clusters),
        })
    }

    fn advice(&self, cluster: &str, able: &[NodeId]) -> String {
        let is_pending = |report: &PathReport| {
            report.destinations.get(cluster).is_none_or(|access| *access == Access::Pending)
        };
        let recover =
            "recover the link on a new node beside that cluster; see 'lockstep link recover --help'";
        if able.contains(&self.me) {
            format!("A failover to '{cluster}' can be sent to this node.")
        } else if !able.is_empty() {
            format!("Send a failover to '{cluster}' to {}.", any_of(&self.names(able.iter().copied())))
        } else if self.map.cannot_have_leader(self.me, self.voters) {
            let others =
                self.names(self.voters.iter().copied().filter(|voter| self.map.has_failed(self.me, *voter)));
            format!(
                "This node cannot fail over to '{cluster}'. Ask {}, because a majority may still run there. If it runs but \
                 cannot reach '{cluster}', {recover}.",
                any_of(&others)
            )
        } else if self.reports().any(|(_, report)| is_pending(report)) {
            format!("The nodes are still checking which of them reach '{cluster}'.")
        } else {
            format!(
                "No node is known to reach both '{cluster}' and a majority, so a failover to it cannot end. Restore a path. \
                 If that takes too long, {recover}."
            )
        }
    }

    fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        let mut names: Vec<_> = nodes.into_iter().map(|node| node_name(self.catalog, node)).collect();
        names.sort_unstable();
        names
    }
}

fn named(noun: &str, names: &[String]) -> String {
    text::named(noun, names.iter(), SUMMARY_NAMES_MAX)
}

fn any_of(nodes: &[String]) -> String {
    format!("{}{}", if nodes.len() > 1 { "one of the " } else { "" }, named("node", nodes))
}

/// The nodes of one place lose the same paths, so they share a line.
fn messages(rows: &[FailedPaths]) -> Vec<String> {
    let mut by_targets: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in rows {
        let kinds = [("node", &row.nodes), ("cluster", &row.clusters)]
            .into_iter()
            .filter(|(_, names)| !names.is_empty());
        let targets = Vec::from_iter(kinds.map(|(noun, names)| named(noun, names))).join(" or ");
        by_targets.entry(targets).or_default().push(row.node.clone());
    }
    let lines =
        by_targets.iter().map(|(targets, nodes)| format!("{} cannot reach {targets}", named("node", nodes)));
    Vec::from_iter(lines.collect::<BTreeSet<_>>())
}

#[cfg(test)]
mod tests {
    use catalog::Node;

    use super::*;

    const NAMES: [&str; 3] = ["e", "w", "t"];

    /// Only node `w` reaches the destination.
    fn described(me: u64, running: &[u64], failed: &[[u64; 2]]) -> Option<Split> {
        let link = Link { destination: "west".into(), ..Link::default() };
        let voters = [0, 1, 2].map(NodeId);
        let nodes =
            voters.map(|id| (id, Node { name: NAMES[id.0 as usize].into(), ..Node::default() })).into();
        let mut map =
            PathMap { running: running.iter().copied().map(NodeId).collect(), ..PathMap::default() };
        for &node in running {
            let (silent, responding) =
                voters.into_iter().partition(|peer| failed.contains(&[node.min(peer.0), node.max(peer.0)]));
            let destinations =
                [("west".into(), if node == 1 { Access::Works } else { Access::Failed })].into();
            map.reports.insert(
                NodeId(node),
                PathReport { silent, responding, destinations, ..PathReport::default() },
            );
        }
        let catalog = Catalog { nodes, ..Catalog::default() };
        SplitFacts { catalog: &catalog, map: &map, voters: &voters, me: NodeId(me), links: &[&link] }
            .describe()
    }

    #[test]
    fn each_side_of_a_split_learns_where_to_fail_over() {
        assert_eq!(described(0, &[0, 1, 2], &[]), None);
        let [east, west] = [0, 1].map(|me| described(me, &[0, 1, 2], &[[0, 1]]).unwrap());
        assert_eq!(east.messages, ["node 'e' cannot reach node 'w'", "node 'w' cannot reach node 'e'"]);
        assert_eq!(east.advice, ["Send a failover to 'west' to node 'w'."]);
        assert_eq!(west.advice, ["A failover to 'west' can be sent to this node."]);
    }

    #[test]
    fn both_sides_of_an_isolated_destination_learn_how_to_recover() {
        for (running, start) in
            [(&[0, 2][..], "No node is known to reach"), (&[1], "This node cannot fail over")]
        {
            let advice = described(running[0], running, &[[0, 1], [1, 2]]).unwrap().advice.concat();
            assert!(advice.starts_with(start) && advice.contains("lockstep link recover"), "{advice}");
        }
    }
}
