//! Generates faults between nodes and faults that hit several nodes at once. They use their own random
//! stream, so they do not affect seeds with a single node.

use std::fmt;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::plan::{FaultKind, ScheduledFault, TriggeredFault};

const FAULTS_MAX: u64 = 10;
const DOWN_MS: std::ops::RangeInclusive<u64> = 1..=8_000;
/// Data that the network holds back arrives within the time that Lockstep assumes.
const HELD_MS: std::ops::RangeInclusive<u64> = 50..=12_000;
/// From less than a heartbeat up to longer than an unclean takeover of an unguarded partition takes.
const CUT_MS: [std::ops::RangeInclusive<u64>; 3] = [20..=1_500, 1_500..=8_000, 8_000..=45_000];
const FLAPS_MAX: u64 = 6;
/// An isolation outlasts the wait before other nodes resume the unguarded partitions of a silent node.
const ISOLATED_MS: std::ops::RangeInclusive<u64> = 32_000..=45_000;
const FULL_MS: std::ops::RangeInclusive<u64> = 500..=6_000;

const TRIGGERS_MAX: u64 = 4;
/// The delay is short, to hit the requests that an owner has in flight when it learns of a handover.
const TRIGGER_DELAY_MS: std::ops::RangeInclusive<u64> = 0..=10;
const HOLD_MS: std::ops::RangeInclusive<u64> = 100..=1_500;

/// The hosts from which a node is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutTarget {
    Node(u64),
    Peers,
    Cluster(Side),
    Everyone,
}

/// The direction in which a network cut blocks traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutDirection {
    Both,
    /// Traffic from the node is blocked.
    Out,
    /// Traffic to the node is blocked.
    In,
    /// Traffic is held in both directions and delivered when the cut ends.
    Held,
}

/// A fault of a fleet with several nodes. Its target is a random number, as in `FaultKind`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FleetFault {
    /// `count` nodes crash at once.
    Nodes {
        which: u64,
        count: u64,
        crash: Crash,
        down_for: Duration,
    },
    Cut {
        which: u64,
        from: CutTarget,
        direction: CutDirection,
        lasts: Duration,
    },
    /// A node shuts down gracefully, hands over its partitions and restarts.
    Leave {
        which: u64,
        down_for: Duration,
    },
    /// A node's disk rejects writes. When space returns, the node restarts.
    DiskFull {
        which: u64,
        lasts: Duration,
    },
    /// A node's disk is lost: it is removed, and another one joins on its host.
    DiskLost {
        which: u64,
        down_for: Duration,
    },
    /// A live member is drained and removed. It then stops and joins as a new member.
    Removed {
        which: u64,
    },
}

fn milliseconds(rng: &mut SeededRng, range: std::ops::RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.between(range))
}

impl FleetFault {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Nodes { .. } => "nodes crash",
            Self::Cut { direction: CutDirection::Held, from: CutTarget::Everyone, .. } => "node paused",
            Self::Cut { direction: CutDirection::Held, .. } => "network stalls",
            Self::Cut { direction: CutDirection::Both, .. } => "network split",
            Self::Cut { .. } => "network split one-way",
            Self::Leave { .. } => "node leaves",
            Self::DiskFull { .. } => "disk full",
            Self::DiskLost { .. } => "disk lost, another joins",
            Self::Removed { .. } => "node removed, another joins",
        }
    }

    fn random(rng: &mut SeededRng) -> Self {
        let which = rng.next();
        match rng.between(0..=99) {
            0..20 => Self::Nodes {
                which,
                count: *rng.pick(&[1, 1, 2, 2, 5]),
                crash: *rng.pick(&[Crash::Kill, Crash::PowerCut]),
                down_for: milliseconds(rng, DOWN_MS),
            },
            20..76 => Self::random_cut(rng, which),
            76..92 => Self::Leave { which, down_for: milliseconds(rng, DOWN_MS) },
            _ => Self::DiskFull { which, lasts: milliseconds(rng, FULL_MS) },
        }
    }

    fn random_cut(rng: &mut SeededRng, which: u64) -> Self {
        let side = if rng.percent(70) { Side::Destination } else { Side::Source };
        let from = match rng.between(0..=9) {
            0..3 => CutTarget::Node(rng.next()),
            3..6 => CutTarget::Peers,
            6..8 => CutTarget::Cluster(side),
            _ => CutTarget::Everyone,
        };
        let direction = match rng.between(0..=9) {
            0..4 => CutDirection::Both,
            4 | 5 => CutDirection::Out,
            6 | 7 => CutDirection::In,
            _ => CutDirection::Held,
        };
        let range = if direction == CutDirection::Held { HELD_MS } else { rng.pick(&CUT_MS).clone() };
        Self::Cut { which, from, direction, lasts: milliseconds(rng, range) }
    }

    /// Returns true if the cut lasts until other nodes resume unguarded partitions. Such a cut is most useful on a node
    /// that appends to one.
    pub fn is_isolation(from: CutTarget, lasts: Duration) -> bool {
        from == CutTarget::Peers && lasts >= Duration::from_millis(*ISOLATED_MS.start())
    }

    fn loses_a_disk(&self) -> bool {
        matches!(self, Self::DiskLost { .. })
    }

    /// May generate the loss of a member. A seed has at most one, so that the majority is not lost permanently.
    fn random_member_loss(rng: &mut SeededRng) -> Option<Self> {
        let which = rng.next();
        match rng.between(0..=9) {
            0..2 => Some(Self::DiskLost { which, down_for: milliseconds(rng, DOWN_MS) }),
            2..4 => Some(Self::Removed { which }),
            _ => None,
        }
    }
}

/// Generates the faults of a fleet with several nodes.
pub fn random_faults(rng: &mut SeededRng, busy: Duration, nodes: u64) -> Vec<ScheduledFault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let mut faults = Vec::new();
    for _ in 0..rng.between(0..=FAULTS_MAX) {
        let (mut at, fault) = (milliseconds(rng, 1..=last_ms), FleetFault::random(rng));
        let flaps = match fault {
            FleetFault::Cut { direction, .. } if direction != CutDirection::Held && rng.percent(20) => {
                rng.between(1..=FLAPS_MAX)
            }
            _ => 0,
        };
        for _ in 0..=flaps {
            faults.push(ScheduledFault { at, kind: FaultKind::Fleet(fault.clone()) });
            let FleetFault::Cut { lasts, .. } = fault else { break };
            at += lasts + milliseconds(rng, CUT_MS[0].clone());
        }
    }
    // In a fleet of two, the lost disk may belong to the only voter.
    if let Some(once) = FleetFault::random_member_loss(rng).filter(|once| nodes > 2 || !once.loses_a_disk()) {
        faults.push(ScheduledFault {
            at: milliseconds(rng, last_ms / 5..=last_ms),
            kind: FaultKind::Fleet(once),
        });
    }
    faults.retain(|fault| fault.at <= busy);
    faults
}

/// Generates a long cut between a node and its peers, if the busy period has room. The node still reaches both
/// clusters.
pub fn random_isolation(rng: &mut SeededRng, busy: Duration) -> Option<ScheduledFault> {
    let (which, lasts) = (rng.next(), milliseconds(rng, ISOLATED_MS));
    let last_ms = u64::try_from(busy.checked_sub(lasts)?.as_millis()).unwrap_or(u64::MAX);
    let kind = FaultKind::Fleet(FleetFault::Cut {
        which,
        from: CutTarget::Peers,
        direction: CutDirection::Both,
        lasts,
    });
    Some(ScheduledFault { at: milliseconds(rng, 0..=last_ms), kind })
}

/// Generates faults for handovers. The old owner's in-doubt requests arrive after the new owner has read the log.
pub fn random_handover_triggers(rng: &mut SeededRng) -> Vec<TriggeredFault> {
    let draw = |_| {
        let api = *rng.pick(&[ApiKey::Produce, ApiKey::Produce, ApiKey::Produce, ApiKey::WriteTxnMarkers]);
        let after = milliseconds(rng, TRIGGER_DELAY_MS);
        TriggeredFault { after, kind: FaultKind::hold_until_read(api, milliseconds(rng, HOLD_MS)) }
    };
    (0..TRIGGERS_MAX).map(draw).collect()
}

impl fmt::Display for CutTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(_) => f.write_str("another"),
            Self::Peers => f.write_str("its peers"),
            Self::Cluster(side) => side.fmt(f),
            Self::Everyone => f.write_str("everyone"),
        }
    }
}

impl fmt::Display for FleetFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes { count, crash, down_for, .. } => {
                write!(f, "{count} nodes crash ({crash:?}), back {down_for:?} later")
            }
            Self::Cut { from, direction: CutDirection::Held, lasts, .. } => {
                write!(f, "traffic between a node and {from} is held for {lasts:?}")
            }
            Self::Cut { from, direction, lasts, .. } => {
                let way = match direction {
                    CutDirection::Out => ", outwards",
                    CutDirection::In => ", inwards",
                    CutDirection::Both | CutDirection::Held => "",
                };
                write!(f, "a node is cut off from {from}{way} for {lasts:?}")
            }
            Self::Leave { down_for, .. } => write!(f, "a node leaves, back {down_for:?} later"),
            Self::DiskFull { lasts, .. } => write!(f, "a node's disk is full for {lasts:?}"),
            Self::DiskLost { down_for, .. } => {
                write!(f, "a node's disk is lost, and another node joins {down_for:?} later")
            }
            Self::Removed { .. } => f.write_str("a node is drained and removed, and joins as a new node"),
        }
    }
}
