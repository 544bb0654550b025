//! The steps of a transition, as they are seen from outside: its beginning, each entry of the catalog, each request of a node
//! that a broker gets. What a node asks again and again is one step until something has changed, and
//! its last look at log ends before an entry is one more: it has decided by that.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use broker::{Caller, Stop};
use clap::ValueEnum;
use kafka::config::CLIENT_ID_DEFAULT;
use kafka_protocol::messages::ApiKey;

use super::NODES;
use crate::clusters::Side;
use crate::disk::Crash;
use crate::faults::{Kind, OfFleet};
use crate::fleet_faults::{From, Way};
use crate::mischief::Trick;

/// Long enough for another node to take over, and to finish what was begun.
pub const LASTS: Duration = Duration::from_secs(8);
/// Too short for that.
const BRIEFLY: Duration = Duration::from_secs(1);

/// In the trace: before a step, and behind it before the faults that may strike there.
pub const STEP: &str = "sim: step ";
pub const OPEN_TO: &str = "; open to ";

/// Whatever they change, they come whether or not a transition is under way.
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

/// What strikes at a step. The owner is the node that sees to the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StepFault {
    OwnerKilled,
    /// From its peers: it still reaches brokers
    OwnerCutOff,
    /// What it sends next arrives when another has taken over
    OwnerPaused,
    RaftLeaderKilled,
    /// Of all nodes
    PowerCut,
    /// The request takes effect
    AnswerLost,
    /// Long after its connection has ended
    RequestLate,
    /// The one that has just got the request
    BrokerCrash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aim {
    /// Its number in the trace. What is asked again has numbers, too.
    pub step: u32,
    pub fault: StepFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Beginning,
    Entry,
    Request { side: Side, broker: i32, api: ApiKey },
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Steps(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    aim: Option<Aim>,
    is_counting: bool,
    count: u32,
    /// Since the last change.
    asked: Vec<(Side, ApiKey)>,
    /// With its number, unless it was told as a step.
    last_look: Option<(u32, Step)>,
    /// The step that was aimed at, until the world has heard of it.
    hit: Option<Step>,
    has_struck: bool,
}

impl Step {
    fn tell(self, number: u32) {
        let faults: Vec<String> = self.faults().iter().map(StepFault::to_string).collect();
        tracing::info!("step {number}: {self}{OPEN_TO}{}", faults.join(" "));
    }

    fn is_change(self) -> bool {
        !matches!(self, Self::Request { api, .. } if READS.contains(&api) || ROUTINE.contains(&api))
    }

    /// A node that ends behind a read leaves what it left behind the step before.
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
    /// With the places of the two nodes. None where it is the request's own fate.
    pub fn kind(self, step: Step, owner: u64, leader: u64) -> Option<Kind> {
        let killed = |which| Kind::Node { which, crash: Crash::Kill, changes: None, down_for: LASTS };
        let cut = |from, way| Kind::Fleet(OfFleet::Cut { which: owner, from, way, lasts: LASTS });
        Some(match (self, step) {
            (Self::OwnerKilled, _) => killed(owner),
            (Self::OwnerCutOff, _) => cut(From::Peers, Way::Both),
            (Self::OwnerPaused, _) => cut(From::Everyone, Way::Held),
            (Self::RaftLeaderKilled, _) => killed(leader),
            (Self::PowerCut, _) => Kind::Fleet(OfFleet::Nodes {
                which: 0,
                count: NODES,
                crash: Crash::PowerCut,
                down_for: BRIEFLY,
            }),
            (Self::BrokerCrash, Step::Request { side, broker, .. }) => {
                Kind::Broker { side, broker, stop: Stop::Crash, down_for: BRIEFLY }
            }
            (Self::AnswerLost | Self::RequestLate | Self::BrokerCrash, _) => return None,
        })
    }
}

impl Steps {
    pub fn of(aim: Option<Aim>) -> Self {
        Self(Arc::new(Mutex::new(State { aim, ..State::default() })))
    }

    /// From now on, or no longer.
    pub fn count(&self, is_counting: bool) {
        let mut state = self.state();
        if !std::mem::replace(&mut state.is_counting, is_counting) {
            state.take(Step::Beginning);
        }
    }

    pub fn entry(&self) {
        self.state().take(Step::Entry);
    }

    /// What becomes of it.
    pub fn request(&self, side: Side, caller: &Caller) -> Option<Trick> {
        if !caller.client_id.starts_with(CLIENT_ID_DEFAULT) {
            return None;
        }
        match self.state().take(Step::Request { side, broker: caller.broker, api: caller.api })? {
            StepFault::AnswerLost => Some(Trick::LoseAnswer),
            StepFault::RequestLate => Some(Trick::Overdue(LASTS)),
            _ => None,
        }
    }

    /// Once, when the step that was aimed at has come.
    pub fn take_hit(&self) -> Option<(Step, StepFault)> {
        let mut state = self.state();
        state.has_struck |= state.hit.is_some();
        state.hit.take().zip(state.aim.map(|aim| aim.fault))
    }

    pub fn has_struck(&self) -> bool {
        self.state().has_struck
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The fault that strikes at it, if it is the one that is aimed at.
    fn take(&mut self, step: Step) -> Option<StepFault> {
        if !self.is_counting {
            return None;
        }
        self.count += 1;
        match step {
            Step::Request { side, api, .. } if self.asked.contains(&(side, api)) => {
                if api == ApiKey::ListOffsets {
                    self.last_look = Some((self.count, step));
                }
            }
            Step::Request { side, api, .. } if !step.is_change() => {
                self.asked.push((side, api));
                step.tell(self.count);
            }
            _ => {
                self.asked.clear();
                if let (Some((number, look)), Step::Entry) = (self.last_look.take(), step) {
                    look.tell(number);
                }
                step.tell(self.count);
            }
        }
        let aim = self.aim.filter(|aim| aim.step == self.count && step.faults().contains(&aim.fault))?;
        self.hit = Some(step);
        Some(aim.fault)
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

    fn ask(steps: &Steps, client_id: &str, api: ApiKey) -> Option<Trick> {
        let caller = Caller { broker: 1, connection: 0, client_id: client_id.to_owned(), api, version: 0 };
        steps.request(Side::Destination, &caller)
    }

    #[test]
    fn a_fault_strikes_once_and_only_requests_of_nodes_count() {
        let steps = Steps::of(Some(Aim { step: 5, fault: StepFault::AnswerLost }));
        assert_eq!(ask(&steps, CLIENT_ID_DEFAULT, ApiKey::EndTxn), None, "before the beginning");
        steps.count(true);
        for (client_id, api) in [
            (CLIENT_ID_DEFAULT, ApiKey::ListOffsets),
            (CLIENT_ID_DEFAULT, ApiKey::ListOffsets),
            ("producer", ApiKey::Produce),
            (CLIENT_ID_DEFAULT, ApiKey::EndTxn),
        ] {
            assert_eq!(ask(&steps, client_id, api), None, "{api:?}");
        }
        assert_eq!(ask(&steps, CLIENT_ID_DEFAULT, ApiKey::ListOffsets), Some(Trick::LoseAnswer));
        assert!(steps.take_hit().is_some() && steps.has_struck());
        steps.entry();
        assert_eq!(steps.take_hit(), None);
    }
}
