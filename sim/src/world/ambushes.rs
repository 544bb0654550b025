//! Faults that wait for what lasts so short that few others fall into it: a prefix or a gap that is being filled, a
//! mirror that is being stopped.

use std::time::Duration;

use catalog::NodeId;

use super::World;
use crate::clusters::{DESTINATION, Side};
use crate::faults::{Ambush, Fault};
use crate::history::Key;
use crate::options::Options;

/// Between two of a kind: one fault's effects are over before the next, as often as not.
const EVERY: Duration = Duration::from_millis(500);

/// Longer than a cut lasts, so that two cuts do not overlap.
const CUT_OFFS_EVERY: Duration = Duration::from_secs(25);

/// Not yet laid; the next one last.
pub struct Ambushes {
    fills: Vec<Ambush>,
    fills_from: Duration,
    promotion: Option<Ambush>,
    cut_offs: Vec<Ambush>,
    cut_offs_from: Duration,
    stops: Vec<Ambush>,
    gaps: Vec<Ambush>,
    gaps_from: Duration,
    hand_overs: Vec<Ambush>,
    hand_overs_from: Duration,
}

impl Ambushes {
    pub fn of(options: &Options) -> Self {
        Self {
            fills: options.ambushes.clone(),
            fills_from: Duration::ZERO,
            promotion: options.stops.loss.clone(),
            cut_offs: options.stops.cut_offs.clone(),
            cut_offs_from: Duration::ZERO,
            stops: options.stops.ambushes.clone(),
            gaps: options.transactions.ambushes.clone(),
            gaps_from: Duration::ZERO,
            hand_overs: options.hand_overs.clone(),
            hand_overs_from: Duration::ZERO,
        }
    }
}

impl World<'_> {
    /// A prefix is about to be filled.
    pub(super) fn lay_ambush(&mut self) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let Ambushes { fills, fills_from: from, .. } = &mut self.ambushes;
        if now < *from {
            return;
        }
        let Some(ambush) = fills.pop().filter(|ambush| now + ambush.after < last) else { return };
        tracing::info!("ambush: {ambush}");
        *from = now + EVERY;
        self.insert(Fault { at: now + ambush.after, kind: ambush.kind });
    }

    /// A partition is about to change hands.
    pub(super) fn lay_ambush_of_hand_over(&mut self) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let Ambushes { hand_overs, hand_overs_from: from, .. } = &mut self.ambushes;
        if now < *from {
            return;
        }
        let Some(ambush) = hand_overs.pop().filter(|of| now + of.after < last) else { return };
        *from = now + EVERY;
        tracing::info!("ambush of a hand-over: {:?} later {}", ambush.after, ambush.kind);
        self.insert(Fault { at: now + ambush.after, kind: ambush.kind });
    }

    /// A mirror of this topic begins to catch up for its promotion.
    pub(super) fn lay_ambush_of_promotion(&mut self, source_topic: String) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let Some(place) = self.field.place_of(Side::Source, &(source_topic, 0)) else { return };
        self.lay_cut_off(place);
        let Some(mut ambush) = self.ambushes.promotion.take_if(|of| now + of.after < last) else { return };
        ambush.kind.aim_at_partition(place);
        tracing::info!("ambush of a promotion: {:?} later {}", ambush.after, ambush.kind);
        self.insert(Fault { at: now + ambush.after, kind: ambush.kind });
    }

    /// Cuts off the broker that leads the promoted mirror's source topic. `place` selects a partition of that topic.
    fn lay_cut_off(&mut self, place: u64) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let Ambushes { cut_offs, cut_offs_from: from, .. } = &mut self.ambushes;
        let Some(mut ambush) = cut_offs.pop_if(|of| now >= *from && now + of.after < last) else { return };
        *from = now + CUT_OFFS_EVERY;
        ambush.kind.aim_at_partition(place);
        tracing::info!("ambush of a promotion: {:?} later {}", ambush.after, ambush.kind);
        self.insert(Fault { at: now + ambush.after, kind: ambush.kind });
    }

    /// A mirror is about to be fenced.
    pub(super) fn lay_ambush_of_stop(&mut self, topic: &str, owner: Option<NodeId>) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        if self.field.is_disturbed() || self.fleet.is_any_down() {
            tracing::info!("walked: {topic} is to stop while faults last");
        }
        let Some(mut ambush) = self.ambushes.stops.pop().filter(|of| now + of.after < last) else { return };
        if let Some(place) = owner.and_then(|owner| self.fleet.place_of(owner)) {
            ambush.kind.aim(place);
        }
        tracing::info!("ambush of a stop: {:?} later {}", ambush.after, ambush.kind);
        self.insert(Fault { at: now + ambush.after, kind: ambush.kind });
    }

    /// A topic is taken back.
    pub(super) fn lay_ambushes_of_the_way_back(&mut self) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let all = self.options.round_trip.iter().flat_map(|trip| trip.ambushes.clone());
        for Ambush { after, kind } in all.filter(|of| now + of.after < last).collect::<Vec<_>>() {
            tracing::info!("ambush of a way back: {after:?} later {kind}");
            self.insert(Fault { at: now + after, kind });
        }
    }

    /// Somebody asks for markers there.
    pub(super) fn lay_ambush_of_gap(&mut self, key: &Key) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let Ambushes { gaps, gaps_from: from, .. } = &mut self.ambushes;
        if now < *from {
            return;
        }
        let Some(mut ambush) = gaps.pop().filter(|of| now + of.after < last) else { return };
        *from = now + EVERY;
        if let Some(place) = self.owner_of(key).and_then(|owner| self.fleet.place_of(owner)) {
            ambush.kind.aim(place);
        }
        if let Some(place) = self.field.place_of(Side::Destination, key) {
            ambush.kind.aim_at_partition(place);
        }
        tracing::info!("ambush of a gap: {:?} later {}", ambush.after, ambush.kind);
        self.insert(Fault { at: now + ambush.after, kind: ambush.kind });
    }

    /// Of a mirror partition, as the furthest catalog has it.
    fn owner_of(&self, (topic, partition): &Key) -> Option<NodeId> {
        let catalog = &self.fleet.applied.as_ref()?.catalog;
        let mut links = catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
        let mirror = links.find_map(|link| link.mirrors.get(topic.as_str()))?;
        let partition = mirror.partitions.get(usize::try_from(*partition).ok()?)?;
        partition.assignment.as_ref().map(|assignment| assignment.node)
    }
}
