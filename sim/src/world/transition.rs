//! The world's part in the scene of a transition: what the destination refuses, and the fault at a step.

use anyhow::{Context as _, Result, anyhow, ensure};
use catalog::{Catalog, NodeId};

use super::World;
use crate::clusters::Side;
use crate::faults::Fault;
use crate::mischief::Trick;
use crate::strike::Field;
use crate::transitions::Scene;
use crate::transitions::play::{self, Play, Refusal};
use crate::transitions::steps::{LASTS, Steps};
use crate::transitions::sweep::OUTCOME;

pub struct Staged {
    scene: Scene,
    pub play: Play,
    steps: Steps,
    /// Of the catalog that was seen last.
    index: u64,
    /// The last that there was.
    owner: Option<NodeId>,
    /// With the number that ends it.
    refusal: Option<(Refusal, u64)>,
}

impl Staged {
    pub fn on(field: &Field, scene: Scene) -> Self {
        let steps = Steps::of(scene.aim);
        for side in Side::BOTH {
            let steps = steps.clone();
            field.side(side).mischief.ask_first(move |caller| steps.request(side, caller));
        }
        Self { scene, play: Play::of(scene.transition), steps, index: 0, owner: None, refusal: None }
    }

    /// # Errors
    /// The step that was aimed at never came.
    pub fn end(&self, catalog: &Catalog) -> Result<()> {
        ensure!(
            self.scene.aim.is_some() == self.steps.has_struck(),
            "{} has no such step, or none that is open to that fault",
            self.scene.transition
        );
        tracing::info!("{OUTCOME}{}", play::outcome(catalog));
        Ok(())
    }
}

impl World<'_> {
    /// # Errors
    /// The scene isn't what it should be.
    pub(super) fn look_at_transition(&mut self) -> Result<()> {
        let (Some(staged), Some(applied)) = (&mut self.staged, &self.fleet.applied) else { return Ok(()) };
        let Staged { play, steps, owner, refusal, .. } = staged;
        let now = self.sim.elapsed();
        if std::mem::replace(&mut staged.index, applied.index) != applied.index {
            steps.entry();
        }
        play.look(&applied.catalog, now, steps.has_struck()).map_err(|why| anyhow!(why))?;
        steps.count(play.is_under_way());
        *owner = play::owner(&applied.catalog).or(*owner);
        let (wanted, mischief) = (play.refusal(), &self.field.destination.mischief);
        if refusal.map(|(refusal, _)| refusal) != wanted {
            refusal.iter().for_each(|(_, number)| mischief.end(*number));
            *refusal = wanted.map(|(api, code)| ((api, code), mischief.begin(api, Trick::Refuse(code), 100)));
        }
        let Some((step, fault)) = steps.take_hit() else { return Ok(()) };
        ensure!(now + LASTS <= self.options.busy, "the scene is too short for a fault at {now:?}");
        let leader = self.fleet.place_of_leader().context("no Raft leader, and no fault yet")?;
        // Before there was any owner the Raft leader sees to the mirror.
        let owner = owner.and_then(|owner| self.fleet.place_of(owner)).unwrap_or(leader);
        if let Some(kind) = fault.kind(step, owner, leader) {
            self.insert(Fault { at: now, kind });
        }
        Ok(())
    }
}
