//! Defines and generates the faults of relays. Only the runs with a relay have them.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::env::rng::SeededRng;
use crate::faults::fleet::CutDirection;
use crate::faults::plan::{FaultKind, ScheduledFault};

const FAULTS: RangeInclusive<u64> = 2..=6;
/// Most faults wait until the first mirrors run.
const SETUP_MS: u64 = 6_000;
const DURING_SETUP_PERCENT: u64 = 10;
/// From less than a heartbeat to far beyond the ambiguity wait, which does not cover a relay.
const LASTS_MS: [RangeInclusive<u64>; 3] = [20..=1_500, 1_500..=8_000, 8_000..=60_000];

/// The relay processes that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Processes {
    One(u64),
    All,
}

/// The hosts from which a relay is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayCutTarget {
    Node(u64),
    Nodes,
    /// The relay keeps sending heartbeats and accepting requests.
    Source,
    Everyone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayFault {
    Kill {
        processes: Processes,
        down_for: Duration,
    },
    /// A cut from everyone that holds all data is a freeze.
    Cut {
        processes: Processes,
        from: RelayCutTarget,
        direction: CutDirection,
        lasts: Duration,
    },
    /// The operator deletes the relay and creates it again. The processes keep the old token for a while.
    Replace,
}

impl Processes {
    pub fn select<T>(self, all: &[T]) -> &[T] {
        match self {
            Self::One(which) => std::slice::from_ref(&all[(which % all.len() as u64) as usize]),
            Self::All => all,
        }
    }
}

impl RelayFault {
    pub fn freeze(processes: Processes, lasts: Duration) -> Self {
        Self::Cut { processes, from: RelayCutTarget::Everyone, direction: CutDirection::Held, lasts }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Kill { .. } => "relay killed",
            Self::Cut { from: RelayCutTarget::Everyone, direction: CutDirection::Held, .. } => "relay frozen",
            Self::Cut { direction: CutDirection::Held, .. } => "relay holds data",
            Self::Cut { .. } => "relay cut off",
            Self::Replace => "relay replaced",
        }
    }

    fn random(rng: &mut SeededRng) -> Self {
        let processes = if rng.percent(70) { Processes::One(rng.next()) } else { Processes::All };
        let range = rng.pick(&LASTS_MS).clone();
        let lasts = Duration::from_millis(rng.between(range));
        let cut = |from, direction| Self::Cut { processes, from, direction, lasts };
        let direction =
            *rng.pick(&[CutDirection::Both, CutDirection::Out, CutDirection::In, CutDirection::Held]);
        match rng.between(0..=99) {
            0..25 => Self::Kill { processes, down_for: lasts },
            25..45 => Self::freeze(processes, lasts),
            45..55 => cut(RelayCutTarget::Source, CutDirection::Held),
            55..72 => cut(RelayCutTarget::Node(rng.next()), direction),
            72..85 => cut(RelayCutTarget::Nodes, direction),
            _ => Self::Replace,
        }
    }
}

pub fn random_faults(rng: &mut SeededRng, busy: Duration) -> Vec<ScheduledFault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let count = rng.between(FAULTS);
    let draw = |_| {
        let range = if rng.percent(DURING_SETUP_PERCENT) { 1..=SETUP_MS } else { SETUP_MS..=last_ms };
        let at = Duration::from_millis(rng.between(range));
        ScheduledFault { at, kind: FaultKind::Relay(RelayFault::random(rng)) }
    };
    (0..count).map(draw).collect()
}

impl fmt::Display for Processes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One(_) => "a relay process",
            Self::All => "every relay process",
        })
    }
}

impl fmt::Display for RelayFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill { processes, down_for } => write!(f, "{processes} is killed, back {down_for:?} later"),
            Self::Cut { processes, from, direction, lasts } => {
                let from = match from {
                    RelayCutTarget::Node(_) => "a node",
                    RelayCutTarget::Nodes => "all nodes",
                    RelayCutTarget::Source => "the source",
                    RelayCutTarget::Everyone => "everyone",
                };
                write!(f, "{processes} is cut off from {from} ({direction:?}) for {lasts:?}")
            }
            Self::Replace => f.write_str("the relay is deleted and created again"),
        }
    }
}
