//! Tests every documented mirror state transition with faults at every step. A scenario brings one mirror to
//! a status and triggers the event, with no other faults. A first run lists the steps. Each later run is
//! identical up to one step and injects a fault there.
//!
//! - `driver` moves the mirror to the status and through the transition.
//! - `steps` defines the steps and the faults that apply to each.
//!
//! `runner::sweep` runs all combinations, each in its own process.

pub mod driver;
pub mod steps;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use self::steps::FaultTarget;
use crate::model::failback_topic;
use crate::model::source_topic::SourceTopic;
use crate::model::state_table::{self, StateTableCell};
use crate::scenarios::options::SimOptions;
use crate::workload::acl_admin::AclPlan;
use crate::workload::promotions::StopPlan;

const NODES: u64 = 3;
const LATENCY_MAX: Duration = Duration::from_millis(10);
/// The timeout is shorter than a fault, so a node abandons a request and continues before it arrives.
const REQUEST_TIMEOUT_MS: u64 = 5_000;
/// The time at which the producers stop, if the transition needs a quiet source.
const QUIET_FROM: Duration = Duration::from_secs(8);
/// The average time between a producer's bursts.
const PAUSE: Duration = Duration::from_millis(800);
/// The time by which the producers have finished their last pause and burst.
const WRITTEN_BY: Duration = Duration::from_secs(11);
/// The busy periods without and with a promotion's quiet time. Each covers the last step and a fault at it.
const BUSY: Duration = Duration::from_secs(20);
const BUSY_WITH_QUIET: Duration = Duration::from_secs(36);

/// The transitions of the state table that have no scenario.
const LEFT_OUT: [(&str, &str); 3] = [
    // No partition runs before its mirror is set up.
    ("PENDING_MIRROR", "failed"),
    // The status stays, and nothing is to be done.
    ("PAUSED", "failed"),
    ("FAILED", "failed"),
];

/// An event, which is a column of the state table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorEvent {
    Ready,
    Failed,
    SetUpFailed,
    Pause,
    Resume,
    Promote,
    Cancel,
    FailOver,
    CaughtUp,
    Fenced,
    Delete,
    Reverse,
    Restore,
    Abandon,
}

impl MirrorEvent {
    /// # Panics
    /// Panics if the table has a new column, which needs a scenario.
    fn from_column(column: &str) -> Self {
        match column {
            "ready" => Self::Ready,
            "failed" => Self::Failed,
            "set-up failed" => Self::SetUpFailed,
            "pause" => Self::Pause,
            "resume" => Self::Resume,
            "promote" => Self::Promote,
            "cancel" => Self::Cancel,
            "fail over" => Self::FailOver,
            "caught up" => Self::CaughtUp,
            "fenced" => Self::Fenced,
            "delete" => Self::Delete,
            "reverse" => Self::Reverse,
            "restore" => Self::Restore,
            "abandon" => Self::Abandon,
            other => panic!("no command causes the event '{other}'"),
        }
    }

    /// Returns true if the event needs neither a command nor a fault.
    fn is_automatic(self) -> bool {
        matches!(self, Self::Ready | Self::CaughtUp | Self::Fenced)
    }

    fn is_failback(self) -> bool {
        matches!(self, Self::Reverse | Self::Restore)
    }
}

/// A cell of the state table. Its name is `status:event`, such as `paused:fail-over`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transition(StateTableCell);

impl Transition {
    pub fn all() -> impl Iterator<Item = Self> {
        state_table::cells()
            .filter(|cell| cell.is_transition() && !LEFT_OUT.contains(&(cell.status, cell.event)))
            .map(Self)
    }

    fn event(self) -> MirrorEvent {
        MirrorEvent::from_column(self.0.event)
    }

    /// Returns the events that lead a new mirror to and through this transition.
    fn event_path(self) -> Vec<MirrorEvent> {
        use MirrorEvent::{CaughtUp, FailOver, Failed, Fenced, Pause, Promote, Ready, Restore};
        let before: &[MirrorEvent] = match (self.0.status, self.event()) {
            ("PENDING_MIRROR", _) => &[],
            ("ACTIVE", _) => &[Ready],
            ("PAUSED", _) => &[Ready, Pause],
            ("FAILED", _) => &[Ready, Failed],
            ("PENDING_STOPPED", _) => &[Ready, Promote],
            (state_table::FENCED, _) => &[Ready, Promote, CaughtUp],
            (state_table::FAILED_OVER, _) => &[Ready, FailOver],
            // A failover leaves the source with records that the mirror lacks.
            ("STOPPED", Restore) => &[Ready, FailOver, Fenced],
            ("STOPPED", _) => &[Ready, Promote, CaughtUp, Fenced],
            (other, _) => panic!("no sequence of events brings a mirror to {other}"),
        };
        [before, &[self.event()]].concat()
    }

    fn needs_quiet(self) -> bool {
        self.event_path().iter().any(|event| *event == MirrorEvent::CaughtUp || event.is_failback())
    }
}

impl fmt::Display for Transition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StateTableCell { status, event, .. } = self.0;
        let status = status.rsplit(", ").next().unwrap_or(status);
        f.pad(&format!("{status}:{event}").to_lowercase().replace([' ', '_'], "-"))
    }
}

impl FromStr for Transition {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::all().find(|transition| transition.to_string() == name).ok_or_else(|| {
            let all: Vec<String> = Self::all().map(|transition| transition.to_string()).collect();
            format!("no such transition; there are {}", all.join(", "))
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub struct TransitionScenario {
    pub transition: Transition,
    /// The fault and its step, or `None` in the run that lists the steps.
    pub target: Option<FaultTarget>,
}

impl TransitionScenario {
    /// The seed decides the network's delays, the records, and what consumers and an administrator do.
    pub fn to_options(self, seed: u64) -> SimOptions {
        let topic = |name| SourceTopic {
            partitions: NODES as i32,
            replication: 3,
            in_sync_min: 2,
            is_idempotent: true,
            preloaded_max: 3,
            ..SourceTopic::plain(name, PAUSE)
        };
        let needs_quiet = self.transition.needs_quiet();
        let quiet_from = needs_quiet.then(|| (failback_topic::TOPIC.to_owned(), QUIET_FROM));
        // This topic is mirrored after the transition, to show that the link still works.
        let other = SourceTopic { partitions: 1, ..topic("topic-1") };
        let acls = AclPlan::synced(Duration::from_secs(3), 30, 5_000, "owned");
        let mut options = SimOptions {
            nodes: NODES,
            clock_rates: Vec::new(),
            busy: if needs_quiet { BUSY_WITH_QUIET } else { BUSY },
            latency_max: LATENCY_MAX,
            request_timeout_ms: REQUEST_TIMEOUT_MS,
            topics: vec![topic(failback_topic::TOPIC), other],
            stops: StopPlan {
                quiet_from: BTreeMap::from_iter(quiet_from),
                has_clients: true,
                ..StopPlan::default()
            },
            link_configs: acls.configs.clone(),
            acls: Some(acls),
            transition: Some(self),
            ..SimOptions::from_seed(seed).minimal()
        };
        // Consumer groups are not checked on a topic that fails back.
        if !self.transition.event().is_failback() {
            options.sync_groups(vec![failback_topic::TOPIC.to_owned()]);
        }
        options
    }

    /// Returns true if the failed-back topic must hold every acknowledged record.
    pub fn failback_is_lossless(self) -> bool {
        self.transition.event() == MirrorEvent::Reverse
    }
}

impl fmt::Display for TransitionScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.transition)?;
        self.target
            .iter()
            .try_for_each(|FaultTarget { step, fault }| write!(f, " --step {step} --fault {fault}"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn path_to_each_transition_follows_the_table() {
        let names: BTreeSet<String> = Transition::all().map(|transition| transition.to_string()).collect();
        assert_eq!(
            names.len() + LEFT_OUT.len(),
            state_table::cells().filter(StateTableCell::is_transition).count()
        );
        for transition in Transition::all() {
            let mut way = transition.event_path();
            way.pop();
            let reached = way.into_iter().try_fold("PENDING_MIRROR", |status, event| {
                let is_it = |cell: &StateTableCell| {
                    cell.status == status && MirrorEvent::from_column(cell.event) == event
                };
                state_table::cells().find(is_it).map(|cell| cell.result)
            });
            assert_eq!(reached, Some(transition.0.status), "{transition}");
            assert_eq!(transition.to_string().parse(), Ok(transition));
        }
    }
}
