//! Schedules triggered faults. Each waits for a short event that randomly timed faults would rarely hit, such
//! as a prefix fill, a gap fill, a handover or a stop.

use std::time::Duration;

use catalog::NodeId;

use super::World;
use crate::env::clusters::{DESTINATION, Side};
use crate::faults::plan::{ScheduledFault, TriggeredFault};
use crate::model::source_history::TopicPartition;
use crate::scenarios::options::SimOptions;

/// The minimum time between two triggers of one kind, so that one fault is often over before the next.
const TRIGGER_INTERVAL: Duration = Duration::from_millis(500);

/// Longer than a cut lasts, so that two cuts do not overlap.
const CUT_OFFS_EVERY: Duration = Duration::from_secs(25);

/// The triggered faults that have not been scheduled yet. The next one is last in each list.
pub struct PendingTriggers {
    fills: Vec<TriggeredFault>,
    fills_from: Duration,
    promotion: Option<TriggeredFault>,
    cut_offs: Vec<TriggeredFault>,
    cut_offs_from: Duration,
    stops: Vec<TriggeredFault>,
    gaps: Vec<TriggeredFault>,
    gaps_from: Duration,
    handovers: Vec<TriggeredFault>,
    handovers_from: Duration,
}

impl PendingTriggers {
    pub fn from_options(options: &SimOptions) -> Self {
        Self {
            fills: options.prefix_triggers.clone(),
            fills_from: Duration::ZERO,
            promotion: options.stops.loss.clone(),
            cut_offs: options.stops.cut_offs.clone(),
            cut_offs_from: Duration::ZERO,
            stops: options.stops.triggers.clone(),
            gaps: options.transactions.triggers.clone(),
            gaps_from: Duration::ZERO,
            handovers: options.handover_triggers.clone(),
            handovers_from: Duration::ZERO,
        }
    }
}

impl World<'_> {
    /// Schedules a fault when a prefix is about to be filled.
    pub(super) fn trigger_on_prefix_fill(&mut self) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let PendingTriggers { fills, fills_from: from, .. } = &mut self.triggers;
        if now < *from {
            return;
        }
        let Some(trigger) = fills.pop().filter(|trigger| now + trigger.after < last) else { return };
        tracing::trace!(mark = "fault-during-prefix-fill");
        tracing::info!("trigger: {trigger}");
        *from = now + TRIGGER_INTERVAL;
        self.insert(ScheduledFault { at: now + trigger.after, kind: trigger.kind });
    }

    /// Schedules a fault when a partition is about to change its owner.
    pub(super) fn trigger_on_handover(&mut self) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let PendingTriggers { handovers: hand_overs, handovers_from: from, .. } = &mut self.triggers;
        if now < *from {
            return;
        }
        let Some(trigger) = hand_overs.pop().filter(|of| now + of.after < last) else { return };
        *from = now + TRIGGER_INTERVAL;
        tracing::trace!(mark = "fault-during-hand-over");
        tracing::info!("trigger: {:?} after a hand-over begins, {}", trigger.after, trigger.kind);
        self.insert(ScheduledFault { at: now + trigger.after, kind: trigger.kind });
    }

    /// Schedules faults when a mirror of this topic begins to catch up for its promotion.
    pub(super) fn trigger_on_promotion(&mut self, source_topic: String) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let Some(place) = self.injector.selector_of(Side::Source, &(source_topic, 0)) else { return };
        self.trigger_controller_loss(place);
        let Some(mut trigger) = self.triggers.promotion.take_if(|of| now + of.after < last) else { return };
        trigger.kind.set_target_partition(place);
        tracing::info!("trigger: {:?} after a promotion begins, {}", trigger.after, trigger.kind);
        self.insert(ScheduledFault { at: now + trigger.after, kind: trigger.kind });
    }

    /// Cuts off the broker that leads the promoted mirror's source topic. `place` selects a partition of that topic.
    fn trigger_controller_loss(&mut self, place: u64) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let PendingTriggers { cut_offs, cut_offs_from: from, .. } = &mut self.triggers;
        let Some(mut trigger) = cut_offs.pop_if(|of| now >= *from && now + of.after < last) else { return };
        *from = now + CUT_OFFS_EVERY;
        trigger.kind.set_target_partition(place);
        tracing::info!("trigger: {:?} after a promotion begins, {}", trigger.after, trigger.kind);
        self.insert(ScheduledFault { at: now + trigger.after, kind: trigger.kind });
    }

    /// Schedules a fault when a mirror is about to be fenced.
    pub(super) fn trigger_on_stop(&mut self, topic: &str, owner: Option<NodeId>) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        if self.injector.is_disturbed() || self.fleet.is_any_down() {
            tracing::trace!(mark = "stop-begins-during-fault", topic);
        }
        let Some(mut trigger) = self.triggers.stops.pop().filter(|of| now + of.after < last) else { return };
        if let Some(place) = owner.and_then(|owner| self.fleet.slot_of(owner)) {
            trigger.kind.set_target_node(place);
        }
        tracing::trace!(mark = "fault-during-stop");
        tracing::info!("trigger: {:?} after a stop begins, {}", trigger.after, trigger.kind);
        self.insert(ScheduledFault { at: now + trigger.after, kind: trigger.kind });
    }

    /// Schedules faults when a failback begins.
    pub(super) fn trigger_on_failback(&mut self) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let all = self.options.failback.iter().flat_map(|trip| trip.triggers.clone());
        for TriggeredFault { after, kind } in all.filter(|of| now + of.after < last).collect::<Vec<_>>() {
            tracing::trace!(mark = "fault-during-failback");
            tracing::info!("trigger: {after:?} after a failback begins, {kind}");
            self.insert(ScheduledFault { at: now + after, kind });
        }
    }

    /// Schedules a fault when a node requests markers for the partition, or opens or closes a range of fillers.
    pub(super) fn trigger_on_gap_fill(&mut self, key: &TopicPartition) {
        let (now, last) = (self.sim.elapsed(), self.options.busy);
        let PendingTriggers { gaps, gaps_from: from, .. } = &mut self.triggers;
        if now < *from {
            return;
        }
        let Some(mut trigger) = gaps.pop().filter(|of| now + of.after < last) else { return };
        *from = now + TRIGGER_INTERVAL;
        if let Some(place) = self.owner_of(key).and_then(|owner| self.fleet.slot_of(owner)) {
            trigger.kind.set_target_node(place);
        }
        if let Some(place) = self.injector.selector_of(Side::Destination, key) {
            trigger.kind.set_target_partition(place);
        }
        tracing::trace!(mark = "fault-during-gap-fill");
        tracing::info!("trigger: {:?} after a gap fill begins, {}", trigger.after, trigger.kind);
        self.insert(ScheduledFault { at: now + trigger.after, kind: trigger.kind });
    }

    /// Returns the owner of a mirror partition in the newest catalog.
    fn owner_of(&self, (topic, partition): &TopicPartition) -> Option<NodeId> {
        let catalog = &self.fleet.applied.as_ref()?.catalog;
        let mut links = catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
        let mirror = links.find_map(|link| link.mirrors.get(topic.as_str()))?;
        let partition = mirror.partitions.get(usize::try_from(*partition).ok()?)?;
        partition.assignment.as_ref().map(|assignment| assignment.node)
    }
}
