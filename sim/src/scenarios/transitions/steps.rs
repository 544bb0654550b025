//! Defines the externally visible steps of a transition: its start, each catalog entry, and each request from
//! a node to a broker. A repeated request counts as one step until something changes. The last read of log
//! ends before a catalog entry is an extra step, because the node's decision depends on it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use broker::{Caller, Stop};
use clap::ValueEnum;
use kafka::config::CLIENT_ID_DEFAULT;
use kafka_protocol::messages::ApiKey;
use parking_lot::{Mutex, MutexGuard};

use super::NODES;
use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::faults::fleet::{CutDirection, CutTarget};
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::{FaultKind, FleetFault};

/// The duration of a fault. It lets another node take over and finish the work in progress.
pub const LASTS: Duration = Duration::from_secs(8);
/// A duration that is too short for a takeover.
const BRIEFLY: Duration = Duration::from_secs(1);

/// The texts that precede a step, and the list of its possible faults, in the trace.
pub const STEP: &str = "sim: step ";
pub const OPEN_TO: &str = "; possible faults: ";

/// The write requests that nodes send whether or not a transition is in progress.
const ROUTINE: [ApiKey; 4] = [ApiKey::Produce, ApiKey::OffsetCommit, ApiKey::CreateAcls, ApiKey::DeleteAcls];
const READS: [ApiKey; 10] = [
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::DescribeProducers,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeAcls,
    ApiKey::FindCoordinator,
    ApiKey::ListGroups,
    ApiKey::OffsetFetch,
    ApiKey::OffsetForLeaderEpoch,
];

/// A fault to inject at a step. The owner is the node that manages the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StepFault {
    OwnerKilled,
    /// The owner is cut off from its peers but still reaches the brokers
    OwnerCutOff,
    /// The owner's next messages arrive after another node has taken over
    OwnerPaused,
    RaftLeaderKilled,
    /// All nodes lose power
    PowerCut,
    /// The request takes effect, but its response is lost
    AnswerLost,
    /// The request arrives long after its connection has closed
    RequestLate,
    /// The broker that has just received the request crashes
    BrokerCrash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultTarget {
    /// The step's number in the trace. Repeated requests are numbered too.
    pub step: u32,
    pub fault: StepFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Beginning,
    Entry,
    Request { side: Side, broker: i32, api: ApiKey },
}

/// Counts the steps of a transition and detects the target step. Clones share their state.
#[derive(Clone, Default)]
pub struct StepCounter(Arc<Mutex<CounterState>>);

#[derive(Default)]
struct CounterState {
    target: Option<FaultTarget>,
    is_counting: bool,
    count: u32,
    /// The requests seen since the last change.
    requested: Vec<(Side, ApiKey)>,
    /// The last read of log ends and its number, unless it was already traced as a step.
    last_read: Option<(u32, Step)>,
    /// The target step, from when it occurs until the world takes it.
    hit: Option<Step>,
    has_injected: bool,
}

impl Step {
    fn trace(self, number: u32) {
        let faults: Vec<String> = self.faults().iter().map(StepFault::to_string).collect();
        tracing::info!("step {number}: {self}{OPEN_TO}{}", faults.join(" "));
    }

    fn is_change(self) -> bool {
        !matches!(self, Self::Request { api, .. } if READS.contains(&api) || ROUTINE.contains(&api))
    }

    /// Returns the faults that apply to this step. A crash after a read would equal a crash after the previous step.
    fn faults(self) -> &'static [StepFault] {
        use StepFault::{AnswerLost, OwnerCutOff, OwnerKilled, OwnerPaused, PowerCut, RaftLeaderKilled};
        match self {
            Self::Beginning | Self::Entry => {
                &[OwnerKilled, OwnerCutOff, OwnerPaused, RaftLeaderKilled, PowerCut]
            }
            Self::Request { api, .. } if READS.contains(&api) => &[OwnerPaused, AnswerLost],
            Self::Request { .. } => StepFault::value_variants(),
        }
    }
}

impl StepFault {
    /// Returns the fault to inject, or `None` if it affects only the request. `owner` and `leader` are node slots.
    pub fn kind(self, step: Step, owner: u64, leader: u64) -> Option<FaultKind> {
        let killed = |which| FaultKind::Node { which, crash: Crash::Kill, changes: None, down_for: LASTS };
        let cut = |from, way| {
            FaultKind::Fleet(FleetFault::Cut { which: owner, from, direction: way, lasts: LASTS })
        };
        Some(match (self, step) {
            (Self::OwnerKilled, _) => killed(owner),
            (Self::OwnerCutOff, _) => cut(CutTarget::Peers, CutDirection::Both),
            (Self::OwnerPaused, _) => cut(CutTarget::Everyone, CutDirection::Held),
            (Self::RaftLeaderKilled, _) => killed(leader),
            (Self::PowerCut, _) => FaultKind::Fleet(FleetFault::Nodes {
                which: 0,
                count: NODES,
                crash: Crash::PowerCut,
                down_for: BRIEFLY,
            }),
            (Self::BrokerCrash, Step::Request { side, broker, .. }) => {
                FaultKind::Broker { side, broker, stop: Stop::Crash, down_for: BRIEFLY }
            }
            (Self::AnswerLost | Self::RequestLate | Self::BrokerCrash, _) => return None,
        })
    }
}

impl StepCounter {
    pub fn new(target: Option<FaultTarget>) -> Self {
        Self(Arc::new(Mutex::new(CounterState { target, ..CounterState::default() })))
    }

    /// Starts or stops counting steps.
    pub fn set_counting(&self, is_counting: bool) {
        let mut state = self.state();
        if !std::mem::replace(&mut state.is_counting, is_counting) {
            state.take(Step::Beginning);
        }
    }

    pub fn entry(&self) {
        self.state().take(Step::Entry);
    }

    /// Counts a node's request, and returns the fault to apply to it, if any.
    pub fn request(&self, side: Side, caller: &Caller) -> Option<RequestFault> {
        if !caller.client_id.starts_with(CLIENT_ID_DEFAULT) {
            return None;
        }
        match self.state().take(Step::Request { side, broker: caller.broker, api: caller.api })? {
            StepFault::AnswerLost => Some(RequestFault::LoseResponse),
            StepFault::RequestLate => Some(RequestFault::DelayAfterDisconnect(LASTS)),
            _ => None,
        }
    }

    /// Returns the target step and its fault once, after the step has occurred.
    pub fn take_hit(&self) -> Option<(Step, StepFault)> {
        let mut state = self.state();
        state.has_injected |= state.hit.is_some();
        state.hit.take().zip(state.target.map(|target| target.fault))
    }

    pub fn has_injected(&self) -> bool {
        self.state().has_injected
    }

    fn state(&self) -> MutexGuard<'_, CounterState> {
        self.0.lock()
    }
}

impl CounterState {
    /// Counts a step, and returns the fault if it is the target step.
    fn take(&mut self, step: Step) -> Option<StepFault> {
        if !self.is_counting {
            return None;
        }
        self.count += 1;
        match step {
            Step::Request { side, api, .. } if self.requested.contains(&(side, api)) => {
                if api == ApiKey::ListOffsets {
                    self.last_read = Some((self.count, step));
                }
            }
            Step::Request { side, api, .. } if !step.is_change() => {
                self.requested.push((side, api));
                step.trace(self.count);
            }
            _ => {
                self.requested.clear();
                if let (Some((number, read)), Step::Entry) = (self.last_read.take(), step) {
                    read.trace(number);
                }
                step.trace(self.count);
            }
        }
        let target =
            self.target.filter(|aim| aim.step == self.count && step.faults().contains(&aim.fault))?;
        self.hit = Some(step);
        Some(target.fault)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Beginning => f.write_str("the beginning"),
            Self::Entry => f.write_str("an entry of the catalog"),
            Self::Request { side, broker, api } => write!(f, "{api:?} at {}", side.host(*broker)),
        }
    }
}

impl fmt::Display for StepFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(steps: &StepCounter, client_id: &str, api: ApiKey) -> Option<RequestFault> {
        let caller = Caller { broker: 1, connection: 0, client_id: client_id.to_owned(), api, version: 0 };
        steps.request(Side::Destination, &caller)
    }

    #[test]
    fn fault_is_injected_once_and_only_node_requests_count() {
        let steps = StepCounter::new(Some(FaultTarget { step: 5, fault: StepFault::AnswerLost }));
        assert_eq!(send(&steps, CLIENT_ID_DEFAULT, ApiKey::EndTxn), None, "before the beginning");
        steps.set_counting(true);
        for (client_id, api) in [
            (CLIENT_ID_DEFAULT, ApiKey::ListOffsets),
            (CLIENT_ID_DEFAULT, ApiKey::ListOffsets),
            ("producer", ApiKey::Produce),
            (CLIENT_ID_DEFAULT, ApiKey::EndTxn),
        ] {
            assert_eq!(send(&steps, client_id, api), None, "{api:?}");
        }
        assert_eq!(send(&steps, CLIENT_ID_DEFAULT, ApiKey::ListOffsets), Some(RequestFault::LoseResponse));
        assert!(steps.take_hit().is_some() && steps.has_injected());
        steps.entry();
        assert_eq!(steps.take_hit(), None);
    }
}
