//! Defines the faults and generates a seed's fault plan. The plan is fixed before the run, so it can be read
//! and reduced without running the seed.
//!
//! To add a kind of fault, add a `FaultKind` variant and handle it in `FaultKind::random` and in the
//! `FaultInjector`.

use std::fmt;
use std::time::Duration;

use broker::Stop;
use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::controller_loss::ControllerLoss;
pub use crate::faults::fleet::FleetFault;
use crate::faults::interceptor::{APIS, ERRORS_AFTER_APPEND, ERRORS_BEFORE_APPEND, RequestFault};
pub use crate::faults::machine::MachineFault;
use crate::faults::recreated_topic::RecreatedLogs;
use crate::faults::relay::RelayFault;

const FAULTS_MAX: u64 = 16;
/// From immediately up to longer than any timeout of consensus.
const DOWN_MS: std::ops::RangeInclusive<u64> = 1..=5_000;
/// The range covers several commits, each of about ten writes and a sync.
const CHANGES: std::ops::RangeInclusive<u64> = 0..=60;
/// The duration of a cluster fault.
const LASTS_MS: std::ops::RangeInclusive<u64> = 50..=12_000;
/// The delay of a late request. Lockstep assumes that a request arrives within the ambiguity wait (20 s) after it was
/// abandoned.
const LATE_MS: std::ops::RangeInclusive<u64> = 1..=12_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledFault {
    pub at: Duration,
    pub kind: FaultKind,
}

/// A kind of fault. Its target is a random number, which is mapped to a node or partition when the fault is
/// injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A node crashes and later restarts. With `changes`, it crashes mid-write, after that many disk changes.
    Node { which: u64, crash: Crash, changes: Option<u64>, down_for: Duration },
    /// A fault that needs a fleet of several nodes.
    Fleet(FleetFault),
    /// A fault of a node's clock or disk.
    Machine(MachineFault),
    /// A fault of the relay, in a run that has one.
    Relay(RelayFault),
    /// A broker stops and later restarts.
    Broker { side: Side, broker: i32, stop: Stop, down_for: Duration },
    /// A broker loses its controller and goes on answering.
    CutOff(ControllerLoss),
    /// A partition's leadership goes to another replica that is in sync.
    MoveLeader { side: Side, which: u64 },
    /// Leadership goes to an out-of-sync replica that lacks up to `lost` of the last offsets.
    UncleanElection { side: Side, which: u64, lost: u64 },
    /// A partition's followers stall after replicating `further` more offsets.
    StallFollowers { side: Side, which: u64, further: u64, held_for: Duration },
    /// A fault hits a percentage of the requests of one type.
    Requests { side: Side, api: ApiKey, request_fault: RequestFault, percent: u64, lasts: Duration },
    /// Nothing passes between a node and a broker; what is sent meanwhile arrives later or never.
    Network { which: u64, side: Side, broker: i32, arrives_later: bool, lasts: Duration },
    /// The source's log start advances over `percent` of the log. It passes unmirrored records only with
    /// `may_overtake`. If the partition has one replica, its broker may then crash, which undoes the deletion.
    DeleteRecords { which: u64, percent: u64, may_overtake: bool, is_undone: bool },
    /// A broker lists only some of the ACLs.
    AclsBehind { side: Side, broker: i32, lasts: Duration },
    /// Brokers report another cluster id, as if their addresses led elsewhere. The cluster's links become FAILED.
    WrongClusterId { side: Side, lasts: Duration },
    /// A source topic is deleted; another may take its name at once.
    DeleteTopic { which: u64, successor: Option<RecreatedLogs> },
    /// A source topic gets more partitions.
    AddPartitions { which: u64 },
}

/// The clusters in which faults may lose acknowledged records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UncleanElections {
    pub source: bool,
    pub destination: bool,
}

/// A fault that waits for a short event, such as a prefix fill, which randomly timed faults would rarely hit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TriggeredFault {
    /// The delay between the triggering event and the fault.
    pub after: Duration,
    pub kind: FaultKind,
}

const TRIGGERS_MAX: u64 = 3;
/// A fill lasts some round trips.
const TRIGGER_DELAY_MS: std::ops::RangeInclusive<u64> = 0..=200;
/// A stall can outlast a produce request's wait for followers, so that it also affects the next read of the log.
const HELD_MS: std::ops::RangeInclusive<u64> = 50..=25_000;

fn milliseconds(rng: &mut SeededRng, range: std::ops::RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.between(range))
}

impl FaultKind {
    fn random(rng: &mut SeededRng, unclean: UncleanElections) -> Self {
        // Faults prefer the destination, where they can do more harm.
        let side = if rng.percent(60) { Side::Destination } else { Side::Source };
        let which = rng.next();
        match rng.between(0..=99) {
            0..20 => Self::random_node_crash(rng),
            20..32 => Self::random_broker_stop(rng, side),
            32..42 => Self::MoveLeader { side, which },
            42..45 if unclean.source => Self::random_unclean_election(rng, Side::Source),
            45..48 if unclean.destination => Self::random_unclean_election(rng, Side::Destination),
            42..54 => Self::StallFollowers { side, which, further: 0, held_for: milliseconds(rng, HELD_MS) },
            54..84 => Self::random_request_fault(rng, side),
            84..90 => Self::Network {
                which: 0,
                side,
                broker: rng.between(1..=3) as i32,
                arrives_later: rng.percent(50),
                lasts: milliseconds(rng, LASTS_MS),
            },
            90..97 => Self::DeleteRecords {
                which,
                percent: rng.between(1..=100),
                may_overtake: rng.percent(40),
                is_undone: rng.percent(50),
            },
            _ => Self::AddPartitions { which },
        }
    }

    pub fn random_unclean_election(rng: &mut SeededRng, side: Side) -> Self {
        Self::UncleanElection { side, which: rng.next(), lost: rng.between(1..=200) }
    }

    pub fn targets_a_node(&self) -> bool {
        matches!(self, Self::Node { .. } | Self::Fleet(_) | Self::Machine(_))
    }

    fn random_node_crash(rng: &mut SeededRng) -> Self {
        let crash = *rng.pick(&[Crash::Kill, Crash::PowerCut]);
        let changes = rng.percent(40).then(|| rng.between(CHANGES));
        Self::Node { which: 0, crash, changes, down_for: milliseconds(rng, DOWN_MS) }
    }

    pub fn random_broker_stop(rng: &mut SeededRng, side: Side) -> Self {
        let broker = rng.between(1..=3) as i32;
        let stop = *rng.pick(&[Stop::Clean, Stop::Crash]);
        Self::Broker { side, broker, stop, down_for: milliseconds(rng, DOWN_MS) }
    }

    /// Returns a fault that holds every destination request of one type until the most harmful moment.
    pub fn hold_until_read(api: ApiKey, lasts: Duration) -> Self {
        Self::Requests {
            side: Side::Destination,
            api,
            request_fault: RequestFault::HoldUntilRead,
            percent: 100,
            lasts,
        }
    }

    fn random_request_fault(rng: &mut SeededRng, side: Side) -> Self {
        // Produce requests are preferred, because they leave writes in doubt.
        let api = if rng.percent(60) { ApiKey::Produce } else { *rng.pick(&APIS) };
        let request_fault = match rng.between(0..=6) {
            0 => RequestFault::Delay(milliseconds(rng, LATE_MS)),
            1 => RequestFault::DelayAfterDisconnect(milliseconds(rng, LATE_MS)),
            2 => RequestFault::Drop,
            3 => RequestFault::LoseResponse,
            4 => RequestFault::ErrorAfterEffect(*rng.pick(&ERRORS_AFTER_APPEND)),
            _ => RequestFault::Reject(*rng.pick(&ERRORS_BEFORE_APPEND)),
        };
        let percent = *rng.pick(&[5, 20, 50, 100]);
        Self::Requests { side, api, request_fault, percent, lasts: milliseconds(rng, LASTS_MS) }
    }
}

/// Generates faults for prefix fills. They hit the destination or the node, as a fill does not use the source.
pub fn random_prefix_triggers(rng: &mut SeededRng) -> Vec<TriggeredFault> {
    (0..rng.between(0..=TRIGGERS_MAX))
        .map(|_| {
            let (side, which) = (Side::Destination, rng.next());
            let kind = match rng.between(0..=9) {
                0..3 => FaultKind::random_node_crash(rng),
                3..5 => FaultKind::random_broker_stop(rng, side),
                5 => FaultKind::MoveLeader { side, which },
                6 => FaultKind::StallFollowers {
                    side,
                    which,
                    further: 0,
                    held_for: milliseconds(rng, HELD_MS),
                },
                _ => FaultKind::random_request_fault(rng, side),
            };
            TriggeredFault { after: milliseconds(rng, TRIGGER_DELAY_MS), kind }
        })
        .collect()
}

const HOLDS_MAX: u64 = 16;
const HOLD_LASTS_MS: std::ops::RangeInclusive<u64> = 20..=400;

/// Generates faults that deliver an in-doubt request between an owner's read and the write that depends on it.
pub fn random_held_requests(rng: &mut SeededRng, busy: Duration) -> Vec<ScheduledFault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let draw = |_| {
        let (at, lasts) = (milliseconds(rng, 1..=last_ms), milliseconds(rng, HOLD_LASTS_MS));
        ScheduledFault { at, kind: FaultKind::hold_until_read(ApiKey::Produce, lasts) }
    };
    (0..HOLDS_MAX).map(draw).collect()
}

/// Generates faults at any millisecond of the busy period, including a node's first start.
pub fn random_faults(rng: &mut SeededRng, busy: Duration, unclean: UncleanElections) -> Vec<ScheduledFault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let mut faults: Vec<ScheduledFault> = (0..rng.between(0..=FAULTS_MAX))
        .map(|_| {
            // Starts are short, and much can go wrong in them.
            let last_ms = if rng.percent(10) { last_ms.min(20) } else { last_ms };
            let at = Duration::from_millis(rng.between(1..=last_ms));
            ScheduledFault { at, kind: FaultKind::random(rng, unclean) }
        })
        .collect();
    // A cluster that may have unclean elections always gets one, late enough that it has records to lose.
    for side in [(unclean.source, Side::Source), (unclean.destination, Side::Destination)] {
        if let (true, side) = side {
            let at = Duration::from_millis(rng.between(last_ms / 4..=last_ms));
            faults.push(ScheduledFault { at, kind: FaultKind::random_unclean_election(rng, side) });
        }
    }
    faults.sort_by_key(|fault| fault.at);
    faults
}

impl FaultKind {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Node { .. } => "node crashes",
            Self::Fleet(fault) => fault.name(),
            Self::Machine(fault) => fault.name(),
            Self::Relay(fault) => fault.name(),
            Self::Broker { .. } => "broker stops",
            Self::CutOff(_) => "broker loses its controller",
            Self::MoveLeader { .. } => "partition leader moves",
            Self::UncleanElection { .. } => "unclean election",
            Self::StallFollowers { .. } => "followers stall",
            Self::Requests { request_fault, .. } => request_fault.name(),
            Self::Network { .. } => "network to a broker",
            Self::DeleteRecords { .. } => "records deleted",
            Self::AclsBehind { .. } => "ACL list incomplete",
            Self::WrongClusterId { .. } => "wrong cluster id",
            Self::DeleteTopic { .. } => "topic deleted",
            Self::AddPartitions { .. } => "topic grows",
        }
    }

    /// Emits the coverage mark of this fault, if it has one.
    pub fn mark(&self) {
        match self {
            Self::Network { .. } => tracing::trace!(mark = "network-to-broker-cut"),
            Self::CutOff(_) => tracing::trace!(mark = "broker-loses-controller"),
            Self::Fleet(FleetFault::DiskFull { .. }) => tracing::trace!(mark = "disk-full"),
            Self::Machine(MachineFault::DamagedDisk { .. }) => tracing::trace!(mark = "disk-damaged"),
            Self::Machine(MachineFault::ClockSet { ahead_ms: 1.., .. }) => {
                tracing::trace!(mark = "clock-set-ahead")
            }
            Self::Machine(MachineFault::ClockSet { ahead_ms: ..=-1, .. }) => {
                tracing::trace!(mark = "clock-set-back")
            }
            _ => {}
        }
    }

    /// Sets the target node, if the fault has one.
    pub fn set_target_node(&mut self, at: u64) {
        if let Self::Node { which, .. } | Self::Network { which, .. } = self {
            *which = at;
        }
    }

    /// Sets the target partition, if the fault has one.
    pub fn set_target_partition(&mut self, at: u64) {
        if let Self::CutOff(cut) = self {
            cut.leads = Some(at);
        }
        if let Self::MoveLeader { which, .. }
        | Self::UncleanElection { which, .. }
        | Self::StallFollowers { which, .. } = self
        {
            *which = at;
        }
    }
}

impl fmt::Display for ScheduledFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {:?} {}", self.at, self.kind)
    }
}

impl fmt::Display for TriggeredFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} after a prefix fill begins, {}", self.after, self.kind)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fleet(fault) => fault.fmt(f),
            Self::Machine(fault) => fault.fmt(f),
            Self::Relay(fault) => fault.fmt(f),
            Self::CutOff(fault) => fault.fmt(f),
            Self::Node { crash, changes, down_for, .. } => {
                let crash = match crash {
                    Crash::Kill => "is killed",
                    Crash::PowerCut => "loses power",
                };
                let after = |changes| format!(" after {changes} more changes of its disk");
                let when = changes.map(after).unwrap_or_default();
                write!(f, "a node {crash}{when}, back {down_for:?} later")
            }
            Self::Broker { side, broker, stop, down_for } => {
                let how = match stop {
                    Stop::Clean => "stops",
                    Stop::Crash => "crashes",
                };
                write!(f, "{} {how}, back {down_for:?} later", side.host(*broker))
            }
            Self::MoveLeader { side, .. } => write!(f, "a leader at {side} moves"),
            Self::UncleanElection { side, lost, .. } => {
                write!(f, "a leader at {side} moves to a replica that lacks up to {lost} offsets")
            }
            Self::StallFollowers { side, further, held_for, .. } => {
                let from =
                    if *further > 0 { format!(" after {further} more offsets") } else { String::new() };
                write!(f, "a partition's followers at {side} stall{from} for {held_for:?}")
            }
            Self::Requests { side, api, request_fault, percent, lasts } => {
                write!(f, "{percent}% of {api:?} requests to {side} {request_fault} for {lasts:?}")
            }
            Self::Network { side, broker, arrives_later, lasts, .. } => {
                let how = if *arrives_later { "waits" } else { "is lost" };
                write!(f, "traffic between a node and {} {how} for {lasts:?}", side.host(*broker))
            }
            Self::DeleteRecords { percent, may_overtake, is_undone, .. } => {
                let how = if *may_overtake { ", mirrored or not" } else { "" };
                let then = if *is_undone { ", and a sole replica crashes" } else { "" };
                write!(f, "{percent}% of a source partition's records are deleted{how}{then}")
            }
            Self::AclsBehind { side, broker, lasts } => {
                write!(f, "{} lists only some ACLs for {lasts:?}", side.host(*broker))
            }
            Self::WrongClusterId { side, lasts } => {
                write!(f, "{side} reports another cluster id for {lasts:?}")
            }
            Self::DeleteTopic { successor: Some(logs), .. } => {
                write!(f, "a source topic is recreated: {logs:?}")
            }
            Self::DeleteTopic { .. } => f.write_str("a source topic is deleted"),
            Self::AddPartitions { .. } => f.write_str("a source topic gets another partition"),
        }
    }
}
