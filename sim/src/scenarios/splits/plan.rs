//! Derives the placement, the Raft leader and the failed paths of a run from its seed.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{BETWEEN_HOSTS, BETWEEN_PLACES};
use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::model::places::Place::{self, East, Third, West};
use crate::model::places::{End, FailedPath, Failure, Network, PlacedNode};

const fn working(place: Place) -> PlacedNode {
    PlacedNode { place, is_drained: false }
}

const fn drained(place: Place) -> PlacedNode {
    PlacedNode { place, is_drained: true }
}

/// The placements of `docs/protect.md`. The working nodes come first.
const FIVE: &[PlacedNode] = &[working(West), working(West), drained(East), drained(East), drained(Third)];
const THREE: &[PlacedNode] = &[working(East), working(West), drained(Third)];
const ALL_IN_THIRD: &[PlacedNode] = &[working(Third); 3];
const ALL_IN_WEST: &[PlacedNode] = &[working(West); 3];
/// The recommended placement after a change of direction, if nobody has swapped the drains.
const REVERSED: &[PlacedNode] = &[working(East), working(East), drained(West), drained(West), drained(Third)];

/// Each placement with a Raft leader in each of its places. The nodes of one place are alike.
const LEADERS: [(&[PlacedNode], usize); 8] = [
    (THREE, 0),
    (THREE, 1),
    (THREE, 2),
    (FIVE, 2),
    (FIVE, 0),
    (FIVE, 4),
    (ALL_IN_THIRD, 0),
    (ALL_IN_WEST, 0),
];
const ROUTES: [[Place; 2]; 3] = [[East, West], [West, Third], [East, Third]];
const SETS_OF_ROUTES: u64 = 1 << ROUTES.len();
const RUNS_PER_ROUND: u64 = 2 * SETS_OF_ROUTES * LEADERS.len() as u64;

const FAILURES: [Failure; 4] = [Failure::Silent, Failure::Refused, Failure::Outwards, Failure::Inwards];
/// A path that flaps delivers its packets late, as TCP does. They arrive within the time that Lockstep assumes.
const FLAP_MS: RangeInclusive<u64> = 300..=12_000;
const FLAPS: RangeInclusive<u64> = 3..=6;
/// A node that is alone for this long misses a command.
const MISSES_COMMAND: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Shape {
    /// A drained leader loses only the working nodes.
    LeaderWithoutWorkers,
    /// Only the paths of one follower remain, so the leader keeps that follower but no majority.
    Star,
    /// The leader is gone, and the only voter with a majority lacks the last entries.
    StaleStar,
    /// The nodes form a chain. Only its far end reaches the destination, two voters away from the leader.
    Chain,
    /// The whole chain reaches the destination, and no voter reaches both of its ends. Two voters are equally good.
    ChainWithChoice,
    /// Only drained nodes reach the destination.
    WorkersWithoutDestination,
    /// The path between east and west fails while east's node owns partitions of a link with consistent cuts.
    Landing,
    Random,
    Flapping,
}

const AIMED: [Shape; 7] = [
    Shape::LeaderWithoutWorkers,
    Shape::Star,
    Shape::StaleStar,
    Shape::Chain,
    Shape::ChainWithChoice,
    Shape::WorkersWithoutDestination,
    Shape::Landing,
];
/// Each round has the aimed shapes, and then random ones.
const SHAPES_PER_ROUND: u64 = 20;

#[derive(Debug)]
pub struct Plan {
    /// The network once it is stable.
    pub network: Network,
    pub leader: usize,
    /// The failures before the network is stable, each with its duration.
    pub before: Vec<(Vec<FailedPath>, Duration)>,
    /// The node that gets the failover, if it must work on any.
    pub asked: Option<usize>,
    /// If false, the failover is sent at the moment of the last cut.
    pub waits: bool,
    pub has_cuts: bool,
    /// If false, the failover names the mirrors.
    pub stops_whole_link: bool,
}

impl Plan {
    pub fn of(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed, "failed paths");
        let mut plan = match seed.checked_sub(BETWEEN_HOSTS) {
            Some(run) => Self::between_hosts(run / 2, &mut rng),
            None => Self::between_places((seed - BETWEEN_PLACES) / 2),
        };
        plan.waits = seed % 2 == 1;
        plan.stops_whole_link = rng.percent(75);
        let able: Vec<_> = plan.network.all().filter(|node| plan.network.must_fail_over(*node)).collect();
        // The first round between places asks a node beside the destination, as most operators would.
        if seed < BETWEEN_PLACES + RUNS_PER_ROUND {
            plan.asked = able.iter().copied().find(|node| plan.network.nodes[*node].place == West);
        }
        plan.asked = plan.asked.or_else(|| (!able.is_empty()).then(|| *rng.pick(&able)));
        plan
    }

    fn new(nodes: &[PlacedNode], leader: usize) -> Self {
        Self {
            network: Network { nodes: nodes.to_vec(), failed: Vec::new() },
            leader,
            before: Vec::new(),
            asked: None,
            waits: false,
            has_cuts: false,
            stops_whole_link: true,
        }
    }

    fn between_places(case: u64) -> Self {
        let (nodes, leader) = LEADERS[case as usize % LEADERS.len()];
        // The set without a failure comes last.
        Self::new(nodes, leader).without_routes((case / LEADERS.len() as u64 + 1) % SETS_OF_ROUTES)
    }

    /// `set` has one bit for each of [`ROUTES`].
    fn without_routes(mut self, set: u64) -> Self {
        self.network.failed = self.silence(|node, end| {
            let mut places = [End::Node(node), end].map(|end| self.network.place_of(end));
            places.sort_unstable();
            ROUTES.iter().position(|route| *route == places).is_some_and(|bit| set >> bit & 1 == 1)
        });
        self
    }

    fn between_hosts(case: u64, rng: &mut SeededRng) -> Self {
        let random = if case.is_multiple_of(3) { Shape::Flapping } else { Shape::Random };
        let shape = AIMED.get((case % SHAPES_PER_ROUND) as usize).copied().unwrap_or(random);
        let mut plan = Self::new(FIVE, 3);
        let is_destination = |end| end == End::Cluster(Side::Destination);
        let avoids = |centre, node, end| matches!(end, End::Node(other) if node != centre && other != centre);
        let touches = |one, node, end| matches!(end, End::Node(other) if node == one || other == one);
        let leaves_chain = |node, end| matches!(end, End::Node(other) if other != node + 1);
        plan.network.failed = match shape {
            Shape::LeaderWithoutWorkers => {
                plan.silence(|node, end| node < 2 && end == End::Node(plan.leader))
            }
            Shape::Star => plan.silence(|node, end| avoids(4, node, end)),
            Shape::StaleStar => {
                plan.before = vec![(plan.silence(|node, end| touches(4, node, end)), MISSES_COMMAND)];
                plan.silence(|node, end| avoids(4, node, end) || touches(plan.leader, node, end))
            }
            Shape::Chain => {
                plan.leader = 1;
                plan.silence(|node, end| leaves_chain(node, end) || node < 4 && is_destination(end))
            }
            Shape::ChainWithChoice => {
                plan.leader = 1;
                plan.asked = Some(4);
                plan.network.nodes.swap(0, 2);
                plan.silence(leaves_chain)
            }
            Shape::WorkersWithoutDestination => plan.silence(|node, end| node < 4 && is_destination(end)),
            Shape::Landing => {
                return Self {
                    has_cuts: true,
                    ..Self::new(THREE, rng.between(0..=2) as usize).without_routes(1)
                };
            }
            Shape::Random | Shape::Flapping => {
                let nodes = *rng.pick(&[FIVE, FIVE, THREE, REVERSED]);
                plan = Self::new(nodes, rng.next() as usize % nodes.len());
                if matches!(shape, Shape::Flapping) {
                    plan.flap(rng);
                }
                let percent = rng.between(10..=55);
                let failed = plan.silence(|_, _| rng.percent(percent)).into_iter();
                failed.map(|path| FailedPath { failure: *rng.pick(&FAILURES), ..path }).collect()
            }
        };
        plan
    }

    /// Lets two sets without a common path fail in turn. All paths work in between.
    fn flap(&mut self, rng: &mut SeededRng) {
        let sets: (Vec<_>, Vec<_>) =
            self.silence(|_, _| rng.percent(50)).into_iter().partition(|_| rng.percent(50));
        for turn in 0..rng.between(FLAPS) {
            let failed = if turn % 2 == 0 { &sets.0 } else { &sets.1 };
            self.before.push((failed.clone(), Duration::from_millis(rng.between(FLAP_MS))));
            self.before.push((Vec::new(), Duration::from_millis(rng.between(FLAP_MS) / 4)));
        }
    }

    fn silence(&self, mut fails: impl FnMut(usize, End) -> bool) -> Vec<FailedPath> {
        let paths = self.network.paths().into_iter().filter(|(node, end)| fails(*node, *end));
        paths.map(|(node, to)| FailedPath { node, to, failure: Failure::Silent }).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn one_round_has_every_set_of_routes_with_every_leader_at_both_times() {
        let plans = (0..128).map(|run| Plan::of(BETWEEN_PLACES + run));
        let spread = plans.filter(|plan| [THREE, FIVE].contains(&&plan.network.nodes[..]));
        let cases: BTreeSet<_> =
            spread.map(|plan| format!("{:?}", (plan.network, plan.leader, plan.waits))).collect();
        assert_eq!(cases.len(), 2 * 3 * 8 * 2);
    }
}
