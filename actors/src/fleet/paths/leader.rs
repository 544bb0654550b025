//! Decides whether the Raft leader should yield to a voter with better paths. This module does no I/O.
//!
//! The leader counts each of its own paths until it has failed, and those of another voter only while they work. It yields
//! only to a voter that is strictly better, so the leadership comes to rest on a stable network.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::{Catalog, NodeId, NodeState};
use data_path::status::paths::{PathMap, is_majority, is_working};

/// Another voter must be better for this long. The reports about one event arrive within this time.
const BETTER_FOR: Duration = Duration::from_secs(3);
/// A transfer that only adds nodes waits this long after a change of the leader, because it pauses all leases.
const TERM_MIN: Duration = Duration::from_secs(30);

/// What a fleet can do under one leader. An earlier field outweighs all later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Abilities {
    has_majority: bool,
    /// The failovers that operators have sent to the leader's nodes, and that one of these nodes can complete.
    failovers: usize,
    stoppable_links: usize,
    mirrored_links: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    abilities: Abilities,
    working_nodes: usize,
    nodes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    to: NodeId,
    /// True if the fleet gains an ability, and not only nodes.
    is_urgent: bool,
}

pub fn choose(catalog: &Catalog, map: &PathMap, voters: &[NodeId], leader: NodeId) -> Option<Transfer> {
    if !catalog.nodes.keys().any(|node| map.has_failed(leader, *node)) {
        return None;
    }
    let own = rank(catalog, map, voters, |node| !map.has_failed(leader, node));
    let stays =
        |voter: &NodeId| catalog.nodes.get(voter).is_some_and(|node| node.state != NodeState::Stopping);
    let others = voters
        .iter()
        .copied()
        .filter(|voter| *voter != leader && stays(voter) && map.reports.contains_key(voter));
    let ranked = others.map(|voter| (rank(catalog, map, voters, |node| map.works(voter, node)), voter));
    let (near, far): (Vec<_>, Vec<_>) = ranked
        .filter(|(rank, _)| rank.abilities.has_majority)
        .partition(|(_, voter)| map.works(leader, *voter));
    let (best, to) = *near.iter().max()?;
    // Only a follower has the leader's log. Two majorities overlap, so one follower can pass the leadership on.
    if let Some((_, goal)) = far.iter().filter(|(rank, _)| rank.abilities > own.max(best).abilities).max()
        && let Some((_, between)) = near.iter().filter(|(_, voter)| map.works(*voter, *goal)).max()
    {
        return Some(Transfer { to: *between, is_urgent: true });
    }
    (best > own).then_some(Transfer { to, is_urgent: best.abilities > own.abilities })
}

fn rank(catalog: &Catalog, map: &PathMap, voters: &[NodeId], reaches: impl Fn(NodeId) -> bool) -> Rank {
    let nodes: Vec<NodeId> = catalog.nodes.keys().copied().filter(|node| reaches(*node)).collect();
    let mut abilities = Abilities {
        has_majority: is_majority(voters, reaches),
        failovers: 0,
        stoppable_links: 0,
        mirrored_links: 0,
    };
    let mut destinations = BTreeSet::new();
    for link in catalog.links.values() {
        let mut writers =
            nodes.iter().filter(|node| map.reaches_destination(catalog, **node, link)).peekable();
        if writers.peek().is_some() {
            destinations.insert(&link.destination);
            abilities.stoppable_links += 1;
            abilities.mirrored_links +=
                usize::from(writers.any(|node| map.reaches_source(catalog, *node, link)));
        }
    }
    let failovers =
        nodes.iter().filter_map(|node| map.reports.get(node)).flat_map(|report| &report.failovers);
    abilities.failovers = failovers.filter(|cluster| destinations.contains(cluster)).count();
    Rank {
        abilities,
        working_nodes: nodes.iter().filter(|node| is_working(catalog, **node)).count(),
        nodes: nodes.len(),
    }
}

/// Delays transfers. It runs on every node, so a new leader knows when its term began.
#[derive(Default)]
pub struct TransferTimer {
    term: Option<u64>,
    term_began: Option<Duration>,
    wanted_since: Option<Duration>,
}

impl TransferTimer {
    /// Returns the successor once the transfer is due.
    pub fn update(&mut self, now: Duration, term: u64, wanted: Option<Transfer>) -> Option<NodeId> {
        if self.term.replace(term).is_some_and(|last| last != term) {
            self.term_began = Some(now);
        }
        let is_term_new = self.term_began.is_some_and(|began| now < began + TERM_MIN);
        let wanted = wanted.filter(|transfer| transfer.is_urgent || !is_term_new);
        self.wanted_since = wanted.map(|_| self.wanted_since.unwrap_or(now));
        // An attempt that fails has blocked the commands for a moment, so the next one waits again.
        self.wanted_since.take_if(|since| now >= *since + BETTER_FOR)?;
        wanted.map(|transfer| transfer.to)
    }
}

#[cfg(test)]
mod tests {
    use catalog::Node;
    use catalog::placement::destination::Access;
    use data_path::support::fixture;

    use super::*;

    const VOTERS: [NodeId; 5] = [NodeId(0), NodeId(1), NodeId(2), NodeId(3), NodeId(4)];

    /// Each bit of `failed` is one of the ten paths. Only node 0 reaches the destination.
    fn fleet(failed: u32) -> (Catalog, PathMap) {
        let link = fixture::link(&[]);
        let mut map = PathMap::default();
        let paths = (0..5).flat_map(|one| (one + 1..5).map(move |other| (NodeId(one), NodeId(other))));
        for (bit, (one, other)) in paths.enumerate() {
            for (node, peer) in [(one, other), (other, one)] {
                let report = map.reports.entry(node).or_default();
                let access = if node == VOTERS[0] { Access::Works } else { Access::Failed };
                report.destinations.insert(link.destination.clone(), access);
                let set = if failed >> bit & 1 == 1 { &mut report.silent } else { &mut report.responding };
                set.insert(peer);
            }
        }
        let nodes = VOTERS.map(|id| (id, Node::default())).into();
        let mut catalog = Catalog { nodes, ..Catalog::default() };
        catalog.links.insert(link.id.clone(), link.into());
        (catalog, map)
    }

    #[test]
    fn on_every_network_of_five_voters_the_leadership_comes_to_rest_where_a_failover_works() {
        for (failed, first) in (0..1 << 10).flat_map(|failed| VOTERS.map(|leader| (failed, leader))) {
            let (catalog, map) = fleet(failed);
            let next = |leader: &NodeId| choose(&catalog, &map, &VOTERS, *leader).map(|transfer| transfer.to);
            let leaders: Vec<_> = std::iter::successors(Some(first), next).take(5).collect();
            assert!(leaders.len() < 5, "{failed:010b}: {leaders:?}");
            // Otherwise the voters with a majority do not follow the first leader, and elect one of their own.
            if map.can_have_leader(first, &VOTERS) && map.can_have_leader(VOTERS[0], &VOTERS) {
                let last = leaders[leaders.len() - 1];
                assert!(
                    map.works(last, VOTERS[0]) && !map.has_lost_majority(last, &VOTERS),
                    "{failed:010b}: {leaders:?}"
                );
            }
        }
    }

    #[test]
    fn a_stopped_node_moves_nothing_even_if_the_leader_misses_it_first() {
        let (catalog, mut map) = fleet(0b1);
        assert!(choose(&catalog, &map, &VOTERS, VOTERS[1]).is_some());
        map.reports.values_mut().for_each(|report| report.responding.retain(|node| *node != VOTERS[0]));
        assert_eq!(choose(&catalog, &map, &VOTERS, VOTERS[1]), None);
    }

    #[test]
    fn a_transfer_waits_for_a_lasting_gain_and_a_minor_one_for_an_old_term() {
        let first_due = |wanted: fn(u64) -> Option<bool>| {
            let mut timer = TransferTimer::default();
            timer.update(Duration::ZERO, 1, None);
            (0..100).find(|second| {
                let wanted = wanted(*second).map(|is_urgent| Transfer { to: VOTERS[0], is_urgent });
                timer.update(Duration::from_secs(*second), 2, wanted).is_some()
            })
        };
        assert_eq!(first_due(|_| Some(true)), Some(3));
        assert_eq!(first_due(|_| Some(false)), Some(33));
        assert_eq!(first_due(|second| (second % 4 > 0).then_some(true)), None);
    }
}
