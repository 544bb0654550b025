//! Tracks which nodes can reach each link's clusters, from the nodes' own reports. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::placement::CutOffNodes;
use catalog::{Catalog, Link, LinkId, NodeId, NodeState};
use data_path::config::link::LinkSettings;
use data_path::status::registry::ReachableLinks;

/// The interval at which a node repeats an unchanged report, because a new coordinator may have missed it.
pub const REACHABILITY_REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum time that a change of reachability must last. A node loses its partitions only after a cluster
/// has been unreachable for this long, and receives partitions again only after the cluster has been
/// reachable for this long. Broker restarts and flapping networks therefore move nothing.
pub const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// The reachability reports that the coordinator has received, by node and link.
#[derive(Debug, Default)]
pub struct ReachabilityTracker(BTreeMap<NodeId, BTreeMap<LinkId, LinkReachability>>);

#[derive(Clone, Copy, Debug)]
struct LinkReachability {
    is_reachable: bool,
    since: Duration,
    /// The start of the current outage. A period of reachability that is shorter than the settling time does
    /// not end the outage.
    cut_off_since: Option<Duration>,
}

impl LinkReachability {
    fn first(now: Duration, reached: bool) -> Self {
        Self { is_reachable: reached, since: now, cut_off_since: (!reached).then_some(now) }
    }

    fn next(self, now: Duration, reached: bool, settled_after: Duration) -> Self {
        if reached == self.is_reachable {
            return self;
        }
        let cut_off_since = if self.is_stable(now, settled_after) { None } else { self.cut_off_since };
        Self {
            is_reachable: reached,
            since: now,
            cut_off_since: cut_off_since.or_else(|| (!reached).then_some(now)),
        }
    }

    fn is_stable(self, now: Duration, settled_after: Duration) -> bool {
        self.is_reachable && (self.cut_off_since.is_none() || now >= self.since + settled_after)
    }

    fn is_cut_off(self, now: Duration, settled_after: Duration) -> bool {
        !self.is_stable(now, settled_after)
            && self.cut_off_since.is_some_and(|since| now >= since + settled_after)
    }
}

impl ReachabilityTracker {
    /// Records a node's complete report. A link that is missing from the report is not being checked on that
    /// node at the moment. If such a link was unreachable, it stays unreachable.
    pub fn record(&mut self, now: Duration, catalog: &Catalog, node: NodeId, reached: ReachableLinks) {
        let links = self.0.entry(node).or_default();
        links.retain(|id, state| {
            catalog.links.contains_key(id) && (reached.contains_key(id) || !state.is_reachable)
        });
        for (id, reached) in reached {
            let Some(link) = catalog.links.get(&id) else { continue };
            let word = match links.get(&id) {
                Some(word) => word.next(now, reached, settled_after(link)),
                None => LinkReachability::first(now, reached),
            };
            links.insert(id, word);
        }
    }

    /// Returns, for each link, the nodes that accept partitions but cannot reach the link's clusters. If no
    /// such node can reach them, the clusters themselves are down, and no node has to give up partitions.
    pub fn unreached(
        &mut self,
        now: Duration,
        catalog: &Catalog,
        is_live: impl Fn(NodeId) -> bool,
    ) -> BTreeMap<LinkId, CutOffNodes> {
        self.0.retain(|node, _| catalog.nodes.contains_key(node));
        let accepts_partitions =
            |node: &NodeId| catalog.nodes[node].state == NodeState::Active && is_live(*node);
        let candidates: Vec<_> = self.0.iter().filter(|(node, _)| accepts_partitions(node)).collect();
        let of_link = |(id, link): (&LinkId, &std::sync::Arc<Link>)| {
            let settled = settled_after(link);
            let links = || candidates.iter().filter_map(|(node, words)| Some((**node, *words.get(id)?)));
            let by: BTreeSet<NodeId> =
                links().filter(|(_, state)| !state.is_stable(now, settled)).map(|(node, _)| node).collect();
            let is_reachable_by_some = links().count() > by.len();
            let leave = links().filter(|(_, word)| is_reachable_by_some && word.is_cut_off(now, settled));
            let leave = leave.map(|(node, _)| node).collect();
            (!by.is_empty()).then(|| (id.clone(), CutOffNodes { nodes: by, must_hand_over: leave }))
        };
        catalog.links.iter().filter_map(of_link).collect()
    }
}

/// Returns the settling time of a link. Two nodes may notice the same outage up to two availability checks
/// apart.
fn settled_after(link: &Link) -> Duration {
    SETTLED_AFTER.max(LinkSettings::from_configs(&link.configs).availability_check * 2)
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture;

    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    struct Fixture {
        reach: ReachabilityTracker,
        catalog: Catalog,
        link: LinkId,
    }

    impl Fixture {
        fn new() -> Self {
            let (mut catalog, link) = (Catalog::default(), fixture::link(&[]));
            for node in [A, B] {
                catalog.nodes.insert(node, catalog::Node::of_level_1("n".into(), 1));
            }
            let id = link.id.clone();
            catalog.links.insert(id.clone(), link.into());
            Self { reach: ReachabilityTracker::default(), catalog, link: id }
        }

        fn report(&mut self, at_s: u64, node: NodeId, reached: bool) {
            let report = [(self.link.clone(), reached)].into();
            self.reach.record(Duration::from_secs(at_s), &self.catalog, node, report);
        }

        /// Returns the nodes that receive no partitions, and the nodes that must give up their partitions.
        fn at(&mut self, at_s: u64) -> (Vec<NodeId>, Vec<NodeId>) {
            let mut found = self.reach.unreached(Duration::from_secs(at_s), &self.catalog, |_| true);
            let found = found.remove(&self.link).unwrap_or_default();
            (found.nodes.into_iter().collect(), found.must_hand_over.into_iter().collect())
        }
    }

    #[test]
    fn a_cut_off_node_gets_no_partitions_and_loses_its_own_after_ten_seconds() {
        let mut fleet = Fixture::new();
        fleet.report(0, A, true);
        fleet.report(5, B, false);
        assert_eq!(fleet.at(5), (vec![B], vec![]));
        fleet.report(14, B, false);
        assert_eq!(fleet.at(14), (vec![B], vec![]));
        assert_eq!(fleet.at(15), (vec![B], vec![B]), "a repeated report does not restart the timer");
    }

    #[test]
    fn no_node_loses_partitions_if_no_node_reaches_the_clusters() {
        let mut fleet = Fixture::new();
        fleet.report(0, A, false);
        fleet.report(0, B, false);
        assert_eq!(fleet.at(60), (vec![A, B], vec![]));
        fleet.report(60, A, true);
        assert_eq!(fleet.at(69), (vec![A, B], vec![]));
        assert_eq!(fleet.at(70), (vec![B], vec![B]));
    }

    #[test]
    fn a_flapping_node_gets_no_partitions_until_it_is_stable_for_ten_seconds() {
        let mut fleet = Fixture::new();
        fleet.report(0, A, true);
        for at in (0..30).step_by(6) {
            fleet.report(at, B, false);
            fleet.report(at + 3, B, true);
        }
        assert_eq!(fleet.at(30), (vec![B], vec![B]));
        assert_eq!(fleet.at(37), (vec![], vec![]));
        fleet.report(38, B, false);
        assert_eq!(fleet.at(38), (vec![B], vec![]), "this outage has just begun");
    }

    #[test]
    fn the_first_report_counts_immediately_and_an_omitted_link_stays_unreachable() {
        let mut fleet = Fixture::new();
        fleet.report(0, A, true);
        assert_eq!(fleet.at(0), (vec![], vec![]));
        fleet.report(0, B, false);
        fleet.reach.record(Duration::from_secs(1), &fleet.catalog, A, ReachableLinks::new());
        fleet.reach.record(Duration::from_secs(1), &fleet.catalog, B, ReachableLinks::new());
        assert_eq!(fleet.at(20), (vec![B], vec![]), "no node reports the clusters as reachable any more");
    }

    #[test]
    fn a_long_check_interval_extends_the_settling_time() {
        let mut fleet = Fixture::new();
        let mut link = fixture::link(&[]);
        link.configs.insert("availability.check.ms".to_owned(), "60000".to_owned());
        fleet.catalog.links.insert(link.id.clone(), link.into());
        fleet.report(0, A, true);
        fleet.report(0, B, false);
        assert_eq!(fleet.at(119), (vec![B], vec![]));
        assert_eq!(fleet.at(120), (vec![B], vec![B]));
    }
}
