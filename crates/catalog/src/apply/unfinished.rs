//! Applies the changes to what stops still owe their topics.

use std::sync::Arc;

use super::ApplyResult;
use crate::risks::{RiskKind, Risks};
use crate::unfinished::{LINK_BYTES_MAX, TOPIC_BYTES_MAX, Unfinished, UnfinishedStop};
use crate::{Catalog, CommandError, LinkId, MirrorKey, MirrorStatus, MirrorTopic, Outcome, ProducerIdentity};

impl Catalog {
    pub(super) fn record_unfinished(
        &mut self,
        key: &MirrorKey,
        producer: ProducerIdentity,
        assignment_epoch: u64,
        steps: Unfinished,
    ) -> ApplyResult {
        let mirror = self.mirror_with_producer(key, producer)?;
        let has_epoch = mirror.manager_assignment().is_some_and(|first| first.epoch == assignment_epoch);
        if mirror.status != MirrorStatus::PendingStopped || !has_epoch {
            return Err(stale(key));
        }
        let topic_id = mirror.destination_topic_id;
        let replaced = self.unfinished_stop(key).map_or(0, |stop| stop.steps.bytes());
        let others = self.unfinished.get(&key.link).map_or(0, |stops| stops.bytes.saturating_sub(replaced));
        let room = LINK_BYTES_MAX.saturating_sub(others).min(TOPIC_BYTES_MAX);
        if !steps.is_empty() && steps.bytes() > room {
            let message =
                format!("the unfinished steps take {} bytes, and only {room} are free", steps.bytes());
            return Err(CommandError::Invalid { field: "steps".into(), message });
        }
        self.store_unfinished(key, UnfinishedStop { topic_id, has_stopped: false, revision: 0, steps });
        Ok(Outcome::Done)
    }

    pub(super) fn advance_unfinished(
        &mut self,
        key: &MirrorKey,
        revision: u64,
        steps: Unfinished,
        repaired_groups: &[String],
    ) -> ApplyResult {
        let known = self.unfinished_stop(key).filter(|stop| stop.has_stopped && stop.revision == revision);
        let known = known.ok_or_else(|| stale(key))?;
        self.store_unfinished(key, UnfinishedStop { steps, ..**known });
        if !repaired_groups.is_empty()
            && let Some(stopped) = self.stopped_mirror_mut(key)
        {
            remove_repaired(&mut stopped.risks, repaired_groups);
        }
        Ok(Outcome::Done)
    }

    /// Returns the stopped mirror, or the copy of it that the link's operation keeps after a reversal.
    fn stopped_mirror_mut(&mut self, key: &MirrorKey) -> Option<&mut MirrorTopic> {
        let link = self.link_mut(&key.link).ok()?;
        if let Some(mirror) = link.mirrors.get_mut(&key.topic) {
            return Some(Arc::make_mut(mirror));
        }
        let operation = Arc::make_mut(link.operations.latest.as_mut()?);
        operation.topics.get_mut(&key.topic)?.promoted.as_mut().map(Arc::make_mut)
    }

    pub(super) fn retry_unfinished(&mut self, link: &LinkId, topic: Option<Arc<str>>) -> Outcome {
        let topics = match topic {
            Some(topic) => vec![topic],
            None => self.unfinished_stops(link).map(|(topic, _)| topic.clone()).collect(),
        };
        let mut outcome = Outcome::Unchanged;
        for topic in topics {
            let key = MirrorKey { link: link.clone(), topic };
            let Some(known) = self.unfinished_stop(&key) else { continue };
            if known.has_stopped && known.steps.refusals().next().is_some() {
                let mut stop = UnfinishedStop::clone(known);
                stop.steps.set_refusals(None);
                self.store_unfinished(&key, stop);
                outcome = Outcome::Done;
            }
        }
        outcome
    }

    pub(super) fn mark_unfinished_as_stopped(&mut self, key: &MirrorKey) {
        if let Some(known) = self.unfinished_stop(key) {
            self.store_unfinished(key, UnfinishedStop { has_stopped: true, ..UnfinishedStop::clone(known) });
        }
    }

    pub(super) fn forget_unfinished(&mut self, key: &MirrorKey) {
        if let Some(known) = self.unfinished_stop(key) {
            self.store_unfinished(key, UnfinishedStop { steps: Unfinished::default(), ..**known });
        }
    }

    /// A topic that becomes a mirror again is owed nothing, whichever link has stopped it.
    pub(super) fn forget_unfinished_of_topic(&mut self, key: &MirrorKey) {
        let destination = |link: &LinkId| self.links.get(link).map(|link| &link.destination_cluster_id);
        let links = self.unfinished.keys().filter(|link| destination(link) == destination(&key.link));
        for link in links.cloned().collect::<Vec<_>>() {
            self.forget_unfinished(&MirrorKey { link, topic: key.topic.clone() });
        }
    }

    pub(super) fn store_unfinished(&mut self, key: &MirrorKey, mut stop: UnfinishedStop) {
        let stops = Arc::make_mut(self.unfinished.entry(key.link.clone()).or_default());
        if let Some(replaced) = stops.topics.remove(&key.topic) {
            stops.bytes = stops.bytes.saturating_sub(replaced.steps.bytes());
        }
        if !stop.steps.is_empty() {
            stops.last_revision += 1;
            stop.revision = stops.last_revision;
            stops.bytes += stop.steps.bytes();
            stops.topics.insert(key.topic.clone(), Arc::new(stop));
        }
    }
}

/// Takes the groups out of the risk of missing offsets. A group that the risk only counts stays in it.
fn remove_repaired(risks: &mut Risks, groups: &[String]) {
    let Some(risk) = risks.get_mut(&RiskKind::GroupWithoutOffset) else { return };
    let names = &mut Arc::make_mut(risk).observed.groups;
    let removed = names.first.extract_if(.., |name| groups.iter().any(|group| **group == **name)).count();
    names.count = names.count.saturating_sub(removed as u64);
    if names.count == 0 {
        risks.remove(&RiskKind::GroupWithoutOffset);
    }
}

fn stale(key: &MirrorKey) -> CommandError {
    CommandError::Stale(format!("the stop of topic '{}'", key.topic))
}
