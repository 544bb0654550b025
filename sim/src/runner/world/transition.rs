//! Connects a transition scenario to the world. It makes the destination reject requests and injects the
//! fault at the target step.

use anyhow::{Context as _, Result, anyhow, ensure};
use catalog::{Catalog, NodeId};

use super::World;
use crate::env::clusters::Side;
use crate::faults::inject::FaultInjector;
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::ScheduledFault;
use crate::runner::sweep::OUTCOME;
use crate::scenarios::transitions::TransitionScenario;
use crate::scenarios::transitions::driver::{self, ForcedError, TransitionDriver};
use crate::scenarios::transitions::steps::{LASTS, StepCounter};

pub struct ActiveTransition {
    scenario: TransitionScenario,
    pub driver: TransitionDriver,
    steps: StepCounter,
    /// The applied index of the last catalog seen.
    index: u64,
    /// The mirror's most recent owner.
    owner: Option<NodeId>,
    /// The active forced error and the number that ends it in the interceptor.
    forced_error: Option<(ForcedError, u64)>,
}

impl ActiveTransition {
    pub fn install(injector: &FaultInjector, scenario: TransitionScenario) -> Self {
        let steps = StepCounter::new(scenario.target);
        for side in Side::BOTH {
            let steps = steps.clone();
            injector.side(side).interceptor.set_override_hook(move |caller| steps.request(side, caller));
        }
        Self {
            scenario,
            driver: TransitionDriver::new(scenario.transition),
            steps,
            index: 0,
            owner: None,
            forced_error: None,
        }
    }

    /// # Errors
    /// Returns an error if the target step never occurred.
    pub fn end(&self, catalog: &Catalog) -> Result<()> {
        ensure!(
            self.scenario.target.is_some() == self.steps.has_injected(),
            "{} has no such step, or the fault does not apply to it",
            self.scenario.transition
        );
        tracing::info!("{OUTCOME}{}", driver::outcome(catalog));
        Ok(())
    }
}

impl World<'_> {
    /// # Errors
    /// Returns an error if the scenario does not proceed as expected.
    pub(super) fn advance_transition(&mut self) -> Result<()> {
        let (Some(staged), Some(applied)) = (&mut self.transition, &self.fleet.applied) else {
            return Ok(());
        };
        let ActiveTransition { driver, steps, owner, forced_error: refusal, .. } = staged;
        let now = self.sim.elapsed();
        if std::mem::replace(&mut staged.index, applied.index) != applied.index {
            steps.entry();
        }
        driver.advance(&applied.catalog, now, steps.has_injected()).map_err(|why| anyhow!(why))?;
        steps.set_counting(driver.is_in_progress());
        *owner = driver::owner(&applied.catalog).or(*owner);
        let (wanted, interceptor) = (driver.forced_error(), &self.injector.destination.interceptor);
        if refusal.map(|(refusal, _)| refusal) != wanted {
            refusal.iter().for_each(|(_, number)| interceptor.end(*number));
            *refusal = wanted
                .map(|(api, code)| ((api, code), interceptor.begin(api, RequestFault::Reject(code), 100)));
        }
        let Some((step, fault)) = steps.take_hit() else { return Ok(()) };
        ensure!(now + LASTS <= self.options.busy, "the scene is too short for a fault at {now:?}");
        let leader = self.fleet.leader_slot().context("no Raft leader, and no fault yet")?;
        // The Raft leader manages the mirror until it has an owner.
        let owner = owner.and_then(|owner| self.fleet.slot_of(owner)).unwrap_or(leader);
        if let Some(kind) = fault.kind(step, owner, leader) {
            self.insert(ScheduledFault { at: now, kind });
        }
        Ok(())
    }
}
