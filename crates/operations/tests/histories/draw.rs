//! Draws layouts, inhabitants and events from a seed.

use std::collections::BTreeSet;

use crate::events::{
    Edge, Event, Group, Kind, Mishap, Reader, Requests, Rule, SITES, Site, Stream, Topic, Via, Writers,
};
use crate::world::{Phase, World};

/// A generator of the kind SplitMix64.
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// Returns one graph for each way to link up to three clusters, apart from the names of the clusters.
pub fn graphs_of_three() -> Vec<Vec<Edge>> {
    const PAIRS: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
    const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    let mut graphs = BTreeSet::new();
    for number in 1..3_usize.pow(6) {
        let named = |order: [usize; 3]| {
            let edges = (0..).zip(PAIRS).filter_map(|(digit, (from, to))| {
                let kind = [None, Some(Kind::Plain), Some(Kind::Prefixed)][number / 3_usize.pow(digit) % 3]?;
                Some(Edge(SITES[order[from]], SITES[order[to]], kind))
            });
            Vec::from_iter(BTreeSet::from_iter(edges))
        };
        graphs.extend(ORDERS.map(named).into_iter().min());
    }
    Vec::from_iter(graphs)
}

/// Returns a tree that joins four clusters, with up to two further links.
pub fn graph_of_four(dice: &mut Dice) -> Vec<Edge> {
    let mut pairs = BTreeSet::new();
    for (index, site) in SITES.into_iter().enumerate().skip(1) {
        let other = SITES[dice.below(index)];
        pairs.insert(dice.one_of(&[(site, other), (other, site), (other, site)]));
    }
    for _ in 0..dice.below(3) {
        pairs.insert((dice.one_of(&SITES), dice.one_of(&SITES)));
    }
    let pairs = pairs.into_iter().filter(|(from, to)| from != to);
    pairs.map(|(from, to)| Edge(from, to, dice.one_of(&[Kind::Plain, Kind::Plain, Kind::Prefixed]))).collect()
}

/// Returns the events with which each cluster has lived before the links. The more links there are, the more each
/// inhabitant costs, so there are fewer.
pub fn inhabitants(dice: &mut Dice, world: &World) -> Vec<Event> {
    let mut events = Vec::new();
    let scale = 100 + 30 * (world.edges.len() - 1);
    for &site in &world.sites {
        let [a, b, audit] = [Topic::A, Topic::B, Topic::Audit].map(|topic| Stream(site, topic));
        let other = dice.one_of(&Vec::from_iter(world.sites.iter().copied().filter(|other| *other != site)));
        let group = |reader| Group(site, reader);
        // A standby may also be empty.
        if world.edges.iter().all(|edge| edge.0 != site) && dice.below(5) == 0 {
            continue;
        }
        events.push(Event::Create(a));
        let percentages = [
            (80, Event::Create(b)),
            (60, Event::Create(audit)),
            (60, Event::Grant(Rule::Read(a))),
            (50, Event::Grant(Rule::Write(a))),
            (40, Event::Grant(Rule::Join(a))),
            (40, Event::Grant(dice.one_of(&[Rule::Read(audit), Rule::Write(audit), Rule::Join(audit)]))),
            (25, Event::Grant(Rule::ReadFamily(site))),
            (25, Event::Grant(Rule::Hide(b))),
            (15, Event::Grant(Rule::WriteFamily(site))),
            (15, Event::Grant(Rule::ReadAll(site))),
            (20, Event::Grant(Rule::Admin(site))),
            (25, Event::Grant(Rule::Distrust(site, Stream(other, Topic::A)))),
            (20, Event::Prepare(a, other)),
            (8, Event::Reserve(b, other)),
            (80, Event::Consume(group(Reader::Shared))),
            (40, Event::Consume(group(Reader::Clerk))),
            (40, Event::Configure(group(Reader::Queue))),
            (20, Event::Consume(group(Reader::Queue))),
            (15, Event::Configure(group(Reader::Inbox))),
            (20, Event::Consume(group(Reader::Inbox))),
        ];
        events.extend(
            percentages
                .into_iter()
                .filter(|(percent, _)| dice.below(scale) < *percent)
                .map(|(_, event)| event),
        );
    }
    events
}

/// Returns the next events. Most of them concern the `focus` site, so that they meet each other.
pub fn events(dice: &mut Dice, world: &World, focus: Site) -> Vec<Event> {
    let mut ways = world.vias();
    ways.retain(|via| via.0 == focus && world.is_possible(Event::Switch(*via, Writers::Unasked)));
    if !ways.is_empty() && world.skips_history && dice.below(4) == 0 {
        let way = dice.one_of(&ways);
        return diverging_trip(dice, way);
    }
    if !ways.is_empty() && dice.below(12) == 0 {
        let way = dice.one_of(&ways);
        return round_trip(dice, world, way);
    }
    loop {
        let event = any_event(dice, world, focus);
        if world.is_possible(event) {
            return vec![event];
        }
    }
}

fn writers(dice: &mut Dice, world: &World) -> Writers {
    let chosen = dice.one_of(&[Writers::Trusted, Writers::Trusted, Writers::Blocked]);
    if world.chooses_blocks { chosen } else { Writers::Unasked }
}

/// Single events would rarely add up to several round trips with work in both clusters.
fn round_trip(dice: &mut Dice, world: &World, out @ Via(home, standby, _): Via) -> Vec<Event> {
    let writers = writers(dice, world);
    let readers = [Reader::Shared, Reader::Job, Reader::Late, Reader::Queue];
    let mut work = vec![Event::Produce(Stream(home, Topic::A), dice.below(2))];
    work.extend(
        readers.into_iter().filter(|_| dice.below(3) > 0).map(|reader| Event::Consume(Group(home, reader))),
    );
    let leaves = dice.one_of(&[Event::Switch(out, writers), Event::Failover(out)]);
    [&[leaves], &work[..], &[Event::Resume, Event::Switch(Via(standby, home, 0), writers)], &work[..]]
        .concat()
}

/// The failover loses records, and the standby then takes fewer or more.
fn diverging_trip(dice: &mut Dice, out @ Via(home, standby, _): Via) -> Vec<Event> {
    let produce = |dice: &mut Dice, count: usize| {
        Vec::from_iter((0..count).map(|_| Event::Produce(Stream(home, Topic::A), dice.below(2))))
    };
    let counts = [1 + dice.below(3), dice.below(4)];
    let [lost, taken] = counts.map(|count| produce(dice, count));
    let go_home = Event::Switch(Via(standby, home, 0), Writers::Unasked);
    let readers = [Reader::Shared, Reader::Job, Reader::Late, Reader::Queue];
    let mut reads = Vec::from(readers.map(|reader| Event::Consume(Group(home, reader))));
    reads.retain(|_| dice.below(4) > 0);
    [&lost[..], &[Event::Failover(out)], &taken[..], &[Event::Resume, go_home], &reads[..], &[go_home]]
        .concat()
}

fn any_event(dice: &mut Dice, world: &World, focus: Site) -> Event {
    let site = if dice.below(4) > 0 { focus } else { dice.one_of(&world.sites) };
    let stream = Stream(
        site,
        dice.one_of(&[Topic::A, Topic::A, Topic::A, Topic::B, Topic::B, Topic::New, Topic::Audit]),
    );
    let visitor = Group(dice.one_of(&world.sites), Reader::Visitor(site));
    let reader =
        dice.one_of(&[Reader::Shared, Reader::Shared, Reader::Job, Reader::Job, Reader::Late, Reader::Queue]);
    let local = dice.one_of(&[visitor, visitor, Group(site, Reader::Clerk), Group(site, Reader::Inbox)]);
    let group = if dice.below(5) > 0 { Group(site, reader) } else { local };
    let vias = world.vias();
    if vias.is_empty() {
        return dice.one_of(&[Event::Consume(group), Event::Weeks, Event::Settle]);
    }
    let via = dice.one_of(&vias);
    let requests =
        dice.one_of(&[Requests::Answered, Requests::Answered, Requests::Lost, Requests::Unanswered]);
    let writers = writers(dice, world);
    let wide = dice.one_of(&[
        Rule::Admin(site),
        Rule::ReadFamily(site),
        Rule::WriteFamily(site),
        Rule::ReadAll(site),
    ]);
    let rules = [Rule::Read(stream), Rule::Write(stream), Rule::Join(stream), Rule::Hide(stream), wide];
    let made = Vec::from_iter(world.judge.rules.keys().copied().chain([Rule::Read(stream)]));
    let weighted = [
        (12, Event::Produce(stream, dice.below(2))),
        (16, Event::Consume(group)),
        (3, Event::Forgotten(stream)),
        (1, Event::StrayWrite(via)),
        (1, Event::Reset(group)),
        (2, Event::Create(Stream(site, Topic::New))),
        (7, Event::Grant(dice.one_of(&rules))),
        (5, Event::Revoke(dice.one_of(&made))),
        (3, Event::SelectLate),
        (1, Event::ToggleNew),
        (3, Event::Copy(via)),
        (3, Event::SyncAcls(via, requests)),
        (3, Event::SyncOffsets(via, requests)),
        (4, Event::Settle),
        (1, Event::Restart),
        (2, Event::Weeks),
        (3, Event::Trial(via, dice.one_of(&[Mishap::Deny(stream), Mishap::Stray(group), Mishap::Departure]))),
        (4, Event::Drill(via, group)),
        (6, Event::Failover(via)),
        (2, Event::Recover(via)),
        (3, Event::Rebuild),
        (10, Event::Resume),
        (10, Event::Wave(via, stream, writers)),
        (12, Event::Switch(via, writers)),
        (if world.edges[0].2 == Kind::Split { 10 } else { 1 }, Event::Migrate(via, writers)),
        (12, Event::Dismantle(via)),
    ];
    let mut ticket = dice.below(weighted.iter().map(|(weight, _)| weight).sum());
    for (weight, event) in weighted {
        match ticket.checked_sub(weight) {
            Some(rest) => ticket = rest,
            None => return event,
        }
    }
    Event::Settle
}

/// Returns the next of the events that end every history. They show what it has left in the clusters.
pub fn last_event(dice: &mut Dice, world: &World) -> Option<Event> {
    if !matches!(world.phase, Phase::Normal | Phase::Ended) {
        return Some(Event::Resume);
    }
    if world.phase == Phase::Normal && !world.is_data_settled() && dice.below(4) > 0 {
        return Some(Event::Settle);
    }
    let mut events = Vec::from_iter(world.vias().into_iter().map(Event::Leave));
    events.retain(|event| world.is_possible(*event));
    (!events.is_empty()).then(|| dice.one_of(&events))
}
