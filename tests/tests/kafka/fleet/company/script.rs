//! Turns a seed into a company's past and its steps. The script does not depend on what happens in a run, and a step
//! that does not apply is skipped, so any subset of the steps can be replayed.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tests::support::scenario::OLDEST_AND_NEWEST;

use super::names::{CHANGING_GRANTS, CHANGING_TOPICS, CONFIGS, GROUPS, LASTING_TOPICS, NEW_USERS, Name};

/// A whole script has this many moves and rare days together. Each takes about a minute.
const DAYS: usize = 3;
/// The prefixes of the topics that can move without the shop.
const WAVES: [Name; 2] = ["pay.", "stock"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Authorizer {
    Closed,
    /// `allow.everyone.if.no.acl.found` is true.
    Open,
    /// The cluster is open and has no ACL, not even for Lockstep.
    WithoutAcls,
}

/// The role of the third cluster, south.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Third {
    /// A partner's cluster is mirrored to west with a prefix, from the start.
    HubSite,
    /// The standby is mirrored to south on the last day.
    ChainEnd,
}

/// The state of the company before it starts to use Lockstep.
#[derive(Clone, Debug)]
pub struct Past {
    pub brokers: u16,
    /// East comes first in each pair.
    pub versions: [Name; 2],
    pub authorizers: [Authorizer; 2],
    pub has_infrastructure: bool,
    pub excludes_local_topics: bool,
    pub wants_consistent_cuts: bool,
    /// Some topics start at offset 10^12, so the operator prepares the link and each failback.
    pub has_high_offsets: bool,
    /// The operator fails back with `--skip-history`.
    pub skips_history: bool,
    pub third: Option<Third>,
    pub topics: Vec<Name>,
    pub grants: Vec<Name>,
}

/// The clients use the active cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Active,
    Standby,
}

/// What happens to the source before a failover.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outage {
    None,
    Freeze,
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    /// Writes to every topic, and advances every group.
    Work,
    /// Creates a topic. An existing topic of that name is deleted first.
    Create {
        topic: Name,
        partitions: i32,
        is_empty: bool,
    },
    Delete(Name),
    Grow(Name),
    Purge(Name),
    Configure {
        topic: Name,
        config: Name,
    },
    Consume {
        group: Name,
        topic: Name,
    },
    ResetGroup(Name),
    DeleteGroup(Name),
    /// Creates the ACLs, or deletes them if they exist.
    ToggleGrant(Name),
    AddUser(Name),
    /// A producer that nobody has moved writes to the former source.
    StrayWrite(Name),
    StallBroker {
        role: Role,
        seconds: u64,
    },
    RestartBroker(Role),
    /// The node stays down until the operator needs it.
    KillNode,
    /// The link stays paused until the next check or promotion.
    Pause,
    /// Deletes the mirror of a deleted topic together with its copy.
    CleanUp(Name),
    /// Mirrors the archive again, with a retention that drops its old records.
    ShortenArchive,
    Failover(Outage),
    /// A slow producer stays at the source meanwhile.
    Promote {
        /// The block comes first, while the shop may still write. By default it comes last.
        blocks_writes: bool,
        reverses: bool,
    },
    Failback {
        exports: bool,
    },
    /// Fails back with an export, while forgotten producers use the former source.
    BlockingFailback,
    ReadOnly(bool),
    /// Fails over, tests the standby and reverts, while the clients stay.
    Drill {
        exports: bool,
    },
    Wave {
        prefix: Name,
        returns: bool,
    },
    /// Promotes and reverses the topics with this prefix, and later the others. The groups move last.
    ReversedWave(Name),
    /// Mirrors the standby to south, and fails that link over while the first one lags.
    Chain,
    /// Empties topics in different ways, and rescues them while the node is killed.
    Mistakes,
    /// A new fleet recovers the links, and fails over if the source is lost too. The old fleet then returns.
    LoseFleet {
        with_source: bool,
    },
    /// Waits until the link is PROTECTED and the judge agrees.
    Check,
}

pub struct Generator {
    rng: StdRng,
    pub past: Past,
    /// The changing topics that exist if every step applies.
    existing: BTreeSet<Name>,
    /// The number of moves in the whole script.
    moves: usize,
    reverses_a_wave: bool,
    makes_mistakes: bool,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        use Authorizer::{Closed, Open, WithoutAcls};
        let mut rng = StdRng::seed_from_u64(seed);
        let mut past = Past {
            brokers: if seed.is_multiple_of(6) { 3 } else { 1 },
            versions: [pick(&mut rng, &OLDEST_AND_NEWEST), pick(&mut rng, &OLDEST_AND_NEWEST)],
            authorizers: [
                pick(&mut rng, &[Closed, Open]),
                pick(&mut rng, &[Closed, Closed, Open, WithoutAcls]),
            ],
            has_infrastructure: rng.random_bool(0.6),
            excludes_local_topics: rng.random_bool(0.7),
            wants_consistent_cuts: rng.random_bool(0.2),
            has_high_offsets: seed % 4 == 2,
            skips_history: seed % 7 >= 4,
            third: match seed % 6 {
                1 => Some(Third::HubSite),
                3 => Some(Third::ChainEnd),
                _ => None,
            },
            topics: CHANGING_TOPICS.sample(&mut rng, 3).copied().collect(),
            grants: CHANGING_GRANTS.sample(&mut rng, 3).copied().collect(),
        };
        if past.third == Some(Third::HubSite) {
            // A hub keeps its sites apart, and its own topics to itself.
            past.authorizers[1] = Closed;
            past.excludes_local_topics = true;
        }
        let moves = match seed % 5 {
            0 => DAYS,
            4 => DAYS - 2,
            _ => DAYS - 1,
        };
        Self {
            rng,
            existing: past.topics.iter().copied().collect(),
            past,
            moves,
            reverses_a_wave: seed % 3 == 2,
            makes_mistakes: seed % 3 == 1,
        }
    }

    /// Returns the seed's moves, followed by its rare days.
    pub fn whole_script(&mut self) -> Vec<Step> {
        let mut steps = self.script(self.moves);
        steps.extend(self.rare_days(DAYS - self.moves));
        if self.reverses_a_wave {
            steps.extend([Step::ReversedWave(pick(&mut self.rng, &WAVES)), Step::Check]);
        }
        if self.makes_mistakes {
            steps.extend([Step::Mistakes, Step::Check]);
        }
        if self.past.third == Some(Third::ChainEnd) {
            steps.push(Step::Chain);
        }
        steps
    }

    /// Returns a script in which the clients move this many times. A shorter script is the start of a longer one.
    pub fn script(&mut self, moves: usize) -> Vec<Step> {
        let mut steps = Vec::new();
        for _ in 0..moves {
            steps.extend(self.events(7));
            steps.push(Step::Check);
            // The move meets changes that Lockstep has had no time to notice.
            let late_events = self.rng.random_range(0..4);
            steps.extend(self.events(late_events));
            let stop = self.stop();
            steps.push(stop);
            if !matches!(stop, Step::Promote { reverses: true, .. }) {
                steps.extend(self.events(3));
                if self.rng.random() {
                    steps.push(Step::StrayWrite(self.topic()));
                }
                steps.push(Step::Failback { exports: self.rng.random_bool(0.75) });
            }
            steps.push(Step::Check);
        }
        steps
    }

    /// Returns this many of a drill, a wave and the loss of the fleet.
    fn rare_days(&mut self, count: usize) -> Vec<Step> {
        let rng = &mut self.rng;
        let days = [
            Step::Drill { exports: rng.random() },
            Step::Wave { prefix: pick(rng, &WAVES), returns: rng.random() },
            Step::LoseFleet { with_source: rng.random_bool(0.7) },
        ];
        let chosen: Vec<Step> = days.sample(rng, count).copied().collect();
        let mut steps = Vec::new();
        for day in chosen {
            steps.push(Step::ReadOnly(self.rng.random_bool(0.7)));
            steps.extend(self.events(3));
            steps.push(day);
            // This step applies only if the clients have moved.
            steps.push(pick(&mut self.rng, &[Step::BlockingFailback, Step::Failback { exports: true }]));
            steps.push(Step::Check);
        }
        steps
    }

    pub fn events(&mut self, count: usize) -> Vec<Step> {
        let mut steps: Vec<_> = (0..count).flat_map(|_| self.event()).collect();
        steps.push(Step::Work);
        steps
    }

    fn stop(&mut self) -> Step {
        if self.rng.random() {
            return Step::Promote { blocks_writes: self.rng.random(), reverses: self.rng.random_bool(0.7) };
        }
        Step::Failover(pick(&mut self.rng, &[Outage::None, Outage::Freeze, Outage::Freeze, Outage::Crash]))
    }

    fn event(&mut self) -> Vec<Step> {
        let topic = self.topic();
        let rng = &mut self.rng;
        let group = pick(rng, &GROUPS);
        let role = pick(rng, &[Role::Active, Role::Standby]);
        let changing = pick(rng, &CHANGING_TOPICS);
        let create = Step::Create {
            topic: changing,
            partitions: rng.random_range(1..=3),
            is_empty: rng.random_bool(0.2),
        };
        let deletions = u32::from(self.existing.contains(changing));
        let weighted: &[(u32, &[Step])] = &[
            (4, &[Step::Work]),
            (10, &[create]),
            (10 * deletions, &[Step::Delete(changing)]),
            (2 * deletions, &[Step::Delete(changing), Step::CleanUp(changing)]),
            (3 * deletions, &[Step::Delete(changing), Step::CleanUp(changing), create]),
            (5, &[Step::Grow(topic)]),
            (5, &[Step::Purge(topic)]),
            (4, &[Step::Configure { topic, config: pick(rng, &CONFIGS) }]),
            (8, &[Step::Consume { group, topic }]),
            (4, &[Step::ResetGroup(group)]),
            (4, &[Step::DeleteGroup(group)]),
            (9, &[Step::ToggleGrant(pick(rng, &CHANGING_GRANTS))]),
            (2, &[Step::AddUser(pick(rng, &NEW_USERS))]),
            (2, &[Step::StallBroker { role, seconds: rng.random_range(2..12) }]),
            (1, &[Step::RestartBroker(role)]),
            (1, &[Step::KillNode]),
            (1, &[Step::Pause]),
            (2, &[Step::ShortenArchive]),
        ];
        let steps = weighted.choose_weighted(rng, |choice| choice.0).expect("a weight is positive").1;
        for step in steps {
            match step {
                Step::Create { topic, .. } => self.existing.insert(topic),
                Step::Delete(topic) => self.existing.remove(topic),
                _ => continue,
            };
        }
        steps.to_vec()
    }

    fn topic(&mut self) -> Name {
        let topics: Vec<_> = self.existing.iter().copied().chain(LASTING_TOPICS).collect();
        pick(&mut self.rng, &topics)
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("the list is not empty")
}

/// Parses a list such as `1-4,9`. The steps are numbered from 1 to `count`.
pub fn parse_numbers(list: &str, count: usize) -> Result<BTreeSet<usize>> {
    let mut numbers = BTreeSet::new();
    for part in list.split(',') {
        let parse = |text: &str| text.parse::<usize>().with_context(|| format!("{part:?} names no steps"));
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = parse(first)?..=parse(last)?;
        ensure!(
            !range.is_empty() && *range.start() >= 1 && *range.end() <= count,
            "{part:?} is no range of the steps 1 to {count}"
        );
        numbers.extend(range);
    }
    Ok(numbers)
}

#[test]
fn a_list_names_only_steps_that_exist() {
    assert_eq!(parse_numbers("2-4,9", 9).unwrap(), [2, 3, 4, 9].into());
    for list in ["", "0", "10", "4-2", "1-", "x"] {
        assert!(parse_numbers(list, 9).is_err(), "{list}");
    }
}

#[test]
fn a_short_script_is_the_start_of_the_long_one() {
    assert!(Generator::new(7).script(3).starts_with(&Generator::new(7).script(1)));
    assert_ne!(Generator::new(7).script(1), Generator::new(8).script(1));
}

/// With `--nocapture`, this test prints a short replay in which a group needs the history that a failback skips.
#[test]
fn a_seed_needs_the_skipped_history() {
    let replay = (1..5_000).find_map(|seed| {
        let mut generator = Generator::new(seed);
        let mut steps = (1..).zip(generator.whole_script());
        let mut next = |wanted: fn(&Step) -> bool| Some(steps.find(|(_, step)| wanted(step))?.0.to_string());
        let numbers = [
            next(|step| *step == Step::Failover(Outage::None))?,
            next(|step| *step == Step::StrayWrite(super::names::ORDERS))?,
            next(|step| matches!(step, Step::Failback { .. }))?,
            next(|step| *step == Step::Check)?,
            next(|step| matches!(step, Step::Promote { reverses: true, .. }))?,
        ];
        let fits =
            generator.past.skips_history && generator.past.brokers == 1 && generator.past.third.is_none();
        fits.then(|| format!("--seed {seed} --steps {}", numbers.join(",")))
    });
    eprintln!("{}", replay.expect("no seed has these steps"));
}

/// A change of the generator changes every script. With `--nocapture`, this test prints the replays that then show
/// the known faults of 0.2.0.
#[test]
fn early_seeds_reach_the_known_faults() {
    type Wanted = fn(&Step) -> bool;
    let deletion: Wanted = |step| *step == Step::Delete("jobs");
    let failover: Wanted = |step| *step == Step::Failover(Outage::None);
    let faults: [(&str, Authorizer, &[Wanted]); 5] = [
        (
            "A failback deletes history",
            Authorizer::Closed,
            &[
                |step| *step == Step::ShortenArchive,
                |step| *step == Step::Check,
                failover,
                |step| *step == Step::Failback { exports: true },
            ],
        ),
        (
            "A deleted topic holds back all offsets",
            Authorizer::Closed,
            &[deletion, |step| *step == Step::Work],
        ),
        (
            "A successor gets no mirror",
            Authorizer::Closed,
            &[
                deletion,
                |step| *step == Step::CleanUp("jobs"),
                |step| matches!(step, Step::Create { topic: "jobs", is_empty: false, .. }),
            ],
        ),
        ("A prefixed write grant never arrives", Authorizer::Closed, &[failover]),
        ("The ACL sync closes an open cluster", Authorizer::WithoutAcls, &[|step| *step == Step::Check]),
    ];
    for (fault, west, wanted) in faults {
        let replay = (1..300).find_map(|seed| {
            let mut generator = Generator::new(seed);
            let mut steps = (1..).zip(generator.whole_script());
            let numbers =
                wanted.iter().map(|wanted| Some(steps.find(|(_, step)| wanted(step))?.0.to_string()));
            let numbers = numbers.collect::<Option<Vec<_>>>()?.join(",");
            let past = generator.past;
            let is_plain = past.brokers == 1
                && !past.has_high_offsets
                && !past.skips_history
                && past.third != Some(Third::HubSite)
                && !past.has_infrastructure
                && !past.wants_consistent_cuts;
            let fits = is_plain && past.authorizers[1] == west && past.topics.contains(&"jobs");
            fits.then(|| format!("--seed {seed} --steps {numbers}"))
        });
        eprintln!("{fault}: {}", replay.expect(fault));
    }
}
