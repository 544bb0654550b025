//! Transactions at the source: which topics of a seed have them, who writes them, how the source's coordinators end
//! them, and what is in the way, there and where a mirror keeps the offsets that nobody sees. All from streams of
//! their own, so that seeds without transactions are what they were.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker::{State, Status};
use kafka_protocol::messages::ApiKey;

use crate::chance::Chance;
use crate::clusters::Side;
use crate::disk::Crash;
use crate::faults::{Ambush, Fault, Kind};
use crate::history::Key;
use crate::mischief::{LIES, Trick};

/// In so many seeds of a hundred there are transactions.
const PERCENT: u64 = 35;
/// Of a hundred topics of those seeds so many have them; one at least.
const TOPIC_PERCENT: u64 = 60;
/// And of these so many are written to by nobody else.
const ALONE_PERCENT: u64 = 40;
const PRODUCERS_MAX: u64 = 3;
/// `transaction.timeout.ms`. A coordinator looks for what is over it every ten seconds.
const TIMEOUT_MS: [i32; 3] = [2_000, 5_000, 15_000];
const PAUSE_MS: RangeInclusive<u64> = 20..=1_500;
/// Between its answer to EndTxn and a coordinator's markers.
const MARKER_DELAY_MS: [i64; 4] = [5, 5, 100, 2_000];
/// Markers that a coordinator writes for one end. Nothing holds it to one.
const MARKER_COPIES: [u32; 6] = [1, 1, 1, 1, 2, 6];

/// `gap.fill` of the link; none: the default, `auto`.
const GAP_FILL: &str = "gap.fill";
const WAYS_TO_FILL: [Option<&str>; 5] = [None, None, Some("control"), Some("control"), Some("record")];

/// Of a hundred seeds with transactions.
const USES_UP_FILL_IDS_PERCENT: u64 = 30;

const SOURCE_FAULTS_MAX: u64 = 4;
const DESTINATION_FAULTS_MAX: u64 = 3;
const AMBUSHES_MAX: u64 = 6;
/// A gap is filled in some round trips.
const AMBUSH_AFTER_MS: RangeInclusive<u64> = 0..=400;
const DOWN_MS: RangeInclusive<u64> = 1..=5_000;
const LASTS_MS: RangeInclusive<u64> = 50..=8_000;
const LATE_MS: RangeInclusive<u64> = 1..=12_000;
/// Markers that come late into what is filled anew, and for how long those that are written do.
const LURKS_MAX: u64 = 3;
const LURK_MS: RangeInclusive<u64> = 50..=500;
/// Markers that are written, which nobody is told, and for how long.
const DOUBTS_MAX: u64 = 3;
const DOUBTED_MS: RangeInclusive<u64> = 500..=5_000;
/// Followers may stand still in the middle of what is about to be written, and longer than anybody waits for them.
const FURTHER_MAX: u64 = 4;
const HELD_MS: RangeInclusive<u64> = 50..=25_000;

/// What a transactional producer asks for.
const SOURCE_APIS: [ApiKey; 7] = [
    ApiKey::Produce,
    ApiKey::Produce,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::EndTxn,
    ApiKey::EndTxn,
    ApiKey::FindCoordinator,
];
/// Not coordinator, concurrent transactions, timed out, coordinator loading, unknown.
const SOURCE_CODES: [i16; 5] = [16, 51, 7, 14, -1];
/// What a fill asks for, markers most of all.
const FILL_APIS: [ApiKey; 7] = [
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteTxnMarkers,
    ApiKey::ListOffsets,
    ApiKey::DescribeProducers,
    ApiKey::InitProducerId,
];
/// Unknown partition, not leader, timed out, not enough replicas, the same after the append, an epoch that is past,
/// a disk that failed, unknown.
const FILL_CODES: [i16; 8] = [3, 6, 7, 19, 20, 47, 56, -1];
/// And one that only a person can mend: who asks isn't allowed to.
const NOT_ALLOWED: i16 = 31;
const NOT_ALLOWED_PERCENT: u64 = 5;

/// How a cluster's coordinators end transactions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Markers {
    pub delay_ms: i64,
    pub copies: u32,
}

impl Markers {
    pub fn draw(chance: &mut Chance) -> Self {
        Self { delay_ms: *chance.pick(&MARKER_DELAY_MS), copies: *chance.pick(&MARKER_COPIES) }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Transactions {
    pub topics: BTreeMap<String, Mix>,
    pub producers: Vec<Transactional>,
    /// None: as a cluster's coordinators do it by themselves.
    pub markers: Option<Markers>,
    /// For the link, if it is to be set.
    pub gap_fill: Option<&'static str>,
    /// See [`crate::fill_ids`].
    pub uses_up_fill_ids: bool,
    pub faults: Vec<Fault>,
    /// Each waits for a gap that is being filled.
    pub ambushes: Vec<Ambush>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    Alone,
    WithOthers,
}

#[derive(Clone, Debug)]
pub struct Transactional {
    /// It writes to any of their partitions, as often as not to several at once.
    pub topics: Vec<String>,
    pub timeout_ms: i32,
    /// Between two transactions, on average.
    pub pause: Duration,
}

impl Transactions {
    pub fn of(seed: u64, busy: Duration, topics: &[String]) -> Self {
        let mut chance = Chance::of(seed, "transactions");
        if !chance.percent(PERCENT) {
            return Self::default();
        }
        let one = chance.pick(topics).clone();
        let mut with = BTreeMap::new();
        for topic in topics {
            let (has, alone) = (chance.percent(TOPIC_PERCENT), chance.percent(ALONE_PERCENT));
            if has || *topic == one {
                with.insert(topic.clone(), if alone { Mix::Alone } else { Mix::WithOthers });
            }
        }
        let names: Vec<String> = with.keys().cloned().collect();
        let producers =
            (0..chance.between(1..=PRODUCERS_MAX)).map(|_| producer(&names, &mut chance)).collect();
        let mut faults = Chance::of(seed, "transactions' faults");
        Self {
            topics: with,
            producers,
            markers: Some(Markers::draw(&mut chance)),
            gap_fill: *chance.pick(&WAYS_TO_FILL),
            uses_up_fill_ids: Chance::of(seed, "fill ids").percent(USES_UP_FILL_IDS_PERCENT),
            faults: draw_faults(&mut faults, busy),
            ambushes: draw_ambushes(&mut faults, &mut Chance::of(seed, "markers that lurk")),
        }
    }

    pub fn configure(&self, link_configs: &mut BTreeMap<String, String>) {
        link_configs.extend(self.gap_fill.map(|value| (GAP_FILL.to_owned(), value.to_owned())));
    }

    pub fn are_in(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Whether nobody writes to it but in transactions.
    pub fn are_alone_in(&self, topic: &str) -> bool {
        self.topics.get(topic) == Some(&Mix::Alone)
    }
}

/// No coordinator is about to write a marker, nor will be for a transaction that is open. One whose partition takes
/// nothing, for want of replicas in sync, is waited for in vain.
pub fn are_over(source: &State) -> bool {
    let takes_nothing = |key: &Key| {
        let Some(topic) = source.topic(&key.0) else { return true };
        let partition = usize::try_from(key.1).ok().and_then(|index| topic.partitions.get(index));
        partition.is_none_or(|p| {
            p.leader.is_none() || p.in_sync.len() < topic.configs.in_sync_min(p.replicas.len())
        })
    };
    source.transactions.iter().all(|(_, transaction)| match transaction.status {
        Status::Empty | Status::CompleteCommit | Status::CompleteAbort => true,
        Status::PrepareCommit | Status::PrepareAbort => transaction.partitions.iter().all(takes_nothing),
        _ => false,
    })
}

fn producer(names: &[String], chance: &mut Chance) -> Transactional {
    let mut topics = BTreeSet::from([chance.pick(names).clone()]);
    topics.extend(names.iter().filter(|_| chance.percent(50)).cloned());
    Transactional {
        topics: topics.into_iter().collect(),
        timeout_ms: *chance.pick(&TIMEOUT_MS),
        pause: milliseconds(chance, PAUSE_MS),
    }
}

fn milliseconds(chance: &mut Chance, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(chance.between(range))
}

fn draw_faults(chance: &mut Chance, busy: Duration) -> Vec<Fault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let mut faults = Vec::new();
    for _ in 0..chance.between(0..=SOURCE_FAULTS_MAX) {
        let at = milliseconds(chance, 1..=last_ms);
        let (side, api) = (Side::Source, *chance.pick(&SOURCE_APIS));
        faults.push(Fault { at, kind: requests(chance, side, api, &SOURCE_CODES) });
    }
    for _ in 0..chance.between(0..=DESTINATION_FAULTS_MAX) {
        let at = milliseconds(chance, 1..=last_ms);
        faults.push(Fault { at, kind: of_fill(chance) });
    }
    faults
}

fn of_fill(chance: &mut Chance) -> Kind {
    let api = *chance.pick(&FILL_APIS);
    let lasts = api == ApiKey::WriteTxnMarkers && chance.percent(NOT_ALLOWED_PERCENT);
    let codes: &[i16] = if lasts { &[NOT_ALLOWED] } else { &FILL_CODES };
    requests(chance, Side::Destination, api, codes)
}

fn requests(chance: &mut Chance, side: Side, api: ApiKey, codes: &[i16]) -> Kind {
    let code = *chance.pick(codes);
    let trick = match chance.between(0..=6) {
        0 => Trick::Delay(milliseconds(chance, LATE_MS)),
        1 | 2 => Trick::Overdue(milliseconds(chance, LATE_MS)),
        3 => Trick::Drop,
        4 => Trick::LoseAnswer,
        5 => Trick::Lie(*chance.pick(&LIES)),
        _ => Trick::Refuse(code),
    };
    // What a person must see to is only so where nothing was done.
    let trick = if code == NOT_ALLOWED { Trick::Refuse(code) } else { trick };
    let percent = *chance.pick(&[20, 50, 100]);
    Kind::Requests { side, api, trick, percent, lasts: milliseconds(chance, LASTS_MS) }
}

fn draw_ambushes(chance: &mut Chance, later: &mut Chance) -> Vec<Ambush> {
    let mut ambushes: Vec<_> = (0..chance.between(0..=AMBUSHES_MAX)).map(|_| ambush(chance)).collect();
    for _ in 0..later.between(0..=LURKS_MAX) {
        let kind = Kind::lurk(ApiKey::WriteTxnMarkers, milliseconds(later, LURK_MS));
        let place = later.between(0..=ambushes.len() as u64) as usize;
        ambushes.insert(place, Ambush { after: Duration::ZERO, kind });
    }
    for _ in 0..later.between(0..=DOUBTS_MAX) {
        let trick = match later.between(0..=2) {
            0 => Trick::Lie(*later.pick(&LIES)),
            1 => Trick::LoseAnswer,
            _ => Trick::Overdue(milliseconds(later, LATE_MS)),
        };
        let (side, api, lasts) =
            (Side::Destination, ApiKey::WriteTxnMarkers, milliseconds(later, DOUBTED_MS));
        let place = later.between(0..=ambushes.len() as u64) as usize;
        let kind = Kind::Requests { side, api, trick, percent: 100, lasts };
        ambushes.insert(place, Ambush { after: Duration::ZERO, kind });
    }
    ambushes
}

/// All are for the destination or the node that fills.
fn ambush(chance: &mut Chance) -> Ambush {
    let (side, which) = (Side::Destination, 0);
    let kind = match chance.between(0..=13) {
        0..3 => Kind::Node {
            which,
            crash: *chance.pick(&[Crash::Kill, Crash::PowerCut]),
            changes: None,
            down_for: milliseconds(chance, DOWN_MS),
        },
        3 => Kind::draw_broker(chance, side),
        4 => Kind::Lead { side, which },
        5 | 6 => {
            let further = chance.between(0..=FURTHER_MAX);
            Kind::Followers { side, which, further, held_for: milliseconds(chance, HELD_MS) }
        }
        7 => Kind::Network {
            which,
            side,
            broker: chance.between(1..=3) as i32,
            arrives_later: chance.percent(50),
            lasts: milliseconds(chance, LASTS_MS),
        },
        _ => of_fill(chance),
    };
    Ambush { after: milliseconds(chance, AMBUSH_AFTER_MS), kind }
}

impl fmt::Display for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.topics.is_empty() {
            return Ok(());
        }
        let Markers { delay_ms, copies } = self.markers.unwrap_or_default();
        writeln!(
            f,
            "  transactions in {:?}; {copies} markers each, {delay_ms} ms after the answer; gaps are filled by {:?}",
            self.topics, self.gap_fill
        )?;
        if self.uses_up_fill_ids {
            writeln!(f, "    producer ids for markers are used up")?;
        }
        for Transactional { topics, timeout_ms, pause } in &self.producers {
            writeln!(
                f,
                "    a producer in {topics:?} that pauses for {pause:?}, may be open for {timeout_ms} ms"
            )?;
        }
        self.ambushes.iter().try_for_each(|Ambush { after, kind }| {
            writeln!(f, "  {after:?} after a gap is being filled {kind}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(seed: u64) -> Transactions {
        let topics = ["a", "b"].map(str::to_owned);
        Transactions::of(seed, Duration::from_secs(30), &topics)
    }

    #[test]
    fn a_third_of_all_seeds_have_them_and_others_have_nothing_of_it() {
        let all: Vec<Transactions> = (1..=400).map(drawn).collect();
        let (with, without): (Vec<_>, Vec<_>) = all.into_iter().partition(|drawn| !drawn.topics.is_empty());
        assert!((100..=180).contains(&with.len()), "{}", with.len());
        assert!(without.iter().all(|drawn| drawn.faults.is_empty() && drawn.ambushes.is_empty()));
        assert!(with.iter().all(|drawn| !drawn.producers.is_empty()));
        let topics = |mix| with.iter().filter(|drawn| drawn.topics.values().any(|of| *of == mix)).count();
        assert!(topics(Mix::Alone) > 0 && topics(Mix::WithOthers) > 0);
        let marker_faults = with.iter().flat_map(|drawn| &drawn.faults).filter(|fault| {
            matches!(fault.kind, Kind::Requests { api: ApiKey::WriteTxnMarkers, side: Side::Destination, .. })
        });
        assert!(marker_faults.count() > 50);
    }

    #[test]
    fn who_is_not_allowed_has_written_nothing() {
        let faults = (1..=400).flat_map(|seed| drawn(seed).faults);
        let mut count = 0;
        for fault in faults {
            let Kind::Requests { trick, .. } = fault.kind else { continue };
            assert!(!matches!(trick, Trick::Lie(code) if !LIES.contains(&code)));
            count += usize::from(trick == Trick::Refuse(NOT_ALLOWED));
        }
        assert!(count > 0);
    }
}
