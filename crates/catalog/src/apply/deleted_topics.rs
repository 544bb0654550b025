//! Retires the mirrors of deleted source topics, and changes the records of their copies (ADR 30).

use std::sync::Arc;

use super::{ApplyResult, replace};
use crate::deleted_topics::{DeletionStep, KEPT_COPIES_MAX, SourceDeletion};
use crate::link_operation::{Phase, TopicFailback, TopicState};
use crate::model::{Link, is_enabled};
use crate::ordering::MirrorOrdering;
use crate::whereabouts::Side;
use crate::{
    Catalog, CommandError, Failure, LinkId, MirrorError, MirrorKey, MirrorStatus, MirrorTopic, Outcome,
    ProducerIdentity, TopicId,
};

impl Catalog {
    pub fn kept_copy(&self, key: &MirrorKey) -> Option<&Arc<MirrorTopic>> {
        self.links.get(&key.link)?.kept_copies.get(&key.topic)
    }

    pub fn mirror_or_copy(&self, key: &MirrorKey) -> Option<&Arc<MirrorTopic>> {
        self.links.get(&key.link)?.mirror_or_copy(&key.topic)
    }

    pub(super) fn advance_deletion(
        &mut self,
        key: &MirrorKey,
        source_topic_id: TopicId,
        producer: Option<ProducerIdentity>,
        step: DeletionStep,
        at_ms: i64,
    ) -> ApplyResult {
        let found = match step {
            DeletionStep::Retire { .. } => self.mirror(key),
            _ => self.kept_copy(key),
        };
        let found =
            found.filter(|found| found.source_topic_id == source_topic_id && found.producer == producer);
        let mirror = found.cloned().ok_or_else(|| stale(key))?;
        let mut deletion = mirror.source_deletion.unwrap_or_default();
        match step {
            DeletionStep::Retire { is_routine, has_successor } => {
                return self.retire(
                    key,
                    &mirror,
                    SourceDeletion { at_ms, is_routine, has_successor, ..deletion },
                );
            }
            DeletionStep::Revive => return self.resume_mirror(key, at_ms),
            DeletionStep::Forget => return self.delete_mirror(key),
            DeletionStep::RecordSuccessor { exists } => {
                self.note_successor(key, exists, at_ms)?;
                deletion.has_successor = exists;
                deletion.is_replacement_requested &= exists;
            }
            DeletionStep::RecordForeignRecords => deletion.has_foreign_records = true,
            DeletionStep::RequestReplacement if !deletion.has_successor => return Err(stale(key)),
            DeletionStep::RequestReplacement => {
                self.check_copy_is_deletable(key, &mirror)?;
                deletion.is_replacement_requested = true;
            }
            DeletionStep::BeginDeleting => {
                self.check_copy_is_deletable(key, &mirror)?;
                deletion.is_deleting = true;
            }
            DeletionStep::CancelDeleting => deletion.is_deleting = false,
        }
        Ok(replace(&mut self.mirror_or_copy_mut(key)?.source_deletion, Some(deletion)))
    }

    /// The delay of a recreated topic counts from the appearance of its successor.
    fn note_successor(&mut self, key: &MirrorKey, exists: bool, at_ms: i64) -> Result<(), CommandError> {
        let has_delay = self.links.get(&key.link).is_some_and(|link| link.defaulted.is_some());
        let mirror = self.mirror_or_copy_mut(key)?;
        if has_delay && exists != mirror.delayed.recreated_at_ms.is_some() {
            mirror.change_delayed().recreated_at_ms = exists.then_some(at_ms);
        }
        Ok(())
    }

    pub(super) fn mirror_or_copy_mut(&mut self, key: &MirrorKey) -> Result<&mut MirrorTopic, CommandError> {
        let link = self.link_mut(&key.link)?;
        let found = link.mirrors.get_mut(&key.topic).or(link.kept_copies.get_mut(&key.topic));
        found.map(Arc::make_mut).ok_or_else(|| CommandError::not_found("mirror topic", &key.topic))
    }

    fn check_copy_is_deletable(&self, key: &MirrorKey, copy: &MirrorTopic) -> Result<(), CommandError> {
        if !self.links.get(&key.link).is_some_and(|link| link.may_delete_copies()) {
            return Err(copy.illegal("is kept, because its link is paused or stopped"));
        }
        if self.links[&key.link].is_rescuing(&key.topic) {
            return Err(copy.illegal("is kept, because it is being rescued"));
        }
        copy.reason_to_keep().map_or(Ok(()), |why| Err(copy.illegal(&format!("is kept, because {why}"))))
    }

    pub(super) fn retire(
        &mut self,
        key: &MirrorKey,
        before: &MirrorTopic,
        deletion: SourceDeletion,
    ) -> ApplyResult {
        if before.is_fenced() || before.is_landing() {
            return Err(stale(key));
        }
        if deletion.has_successor {
            // The promotion of the link would leave the successor's records behind.
            self.on_promotion_dropped(key, deletion.at_ms)?;
        }
        self.release_block(key);
        self.note_successor(key, deletion.has_successor, deletion.at_ms)?;
        let mirror = self.mirror_mut(key)?;
        let failure = failure_of(mirror, deletion.has_successor, deletion.at_ms);
        for partition in &mut mirror.partitions {
            partition.failure.get_or_insert_with(|| failure.clone());
        }
        mirror.set_failed(deletion.at_ms);
        mirror.release();
        mirror.ordering.membership = Default::default();
        // Nothing tracks the former owners from now on, so a later stop fences the topic.
        mirror.writers = Default::default();
        if mirror.producer.is_some() || !(deletion.is_routine || mirror.is_pending_failback()) {
            mirror.source_deletion = Some(deletion);
        }
        self.take_out_of_link(key)?;
        self.forget_exclusion(&key.link, &before.source_topic);
        self.take_out_of_promotion(key)?;
        let opposite = self.routes().opposite(&self.links[&key.link]).map(|other| other.id.clone());
        for opposite in Vec::from_iter(opposite) {
            self.end_failback_of(&opposite, &key.link, before, deletion.at_ms)?;
        }
        Ok(Outcome::Done)
    }

    /// Removes a mirror without excluding its name from anything. The link keeps the copy of a deleted source topic.
    pub(super) fn take_out_of_link(&mut self, key: &MirrorKey) -> Result<(), CommandError> {
        self.release_block(key);
        self.spare_topics(key, &[Side::Source, Side::Destination]);
        self.unassign_all(key)?;
        self.restored_offsets.remove(key);
        self.forget_unfinished(key);
        let link = self.link_mut(&key.link)?;
        link.before_removal(&key.topic);
        if let Some(copy) = link.mirrors.remove(&key.topic).filter(|mirror| mirror.source_deletion.is_some())
        {
            keep_copy(link, copy);
        }
        Ok(())
    }

    /// Removes a stopped mirror that a failback or revert leaves out. If the `receiving` link would mirror a successor, it
    /// keeps track of the topic that stays at its destination.
    pub(super) fn leave_out(
        &mut self,
        key: &MirrorKey,
        receiving: &LinkId,
        at_ms: i64,
    ) -> Result<(), CommandError> {
        let Some(stopped) = self.mirror(key).cloned() else { return Ok(()) };
        self.take_out_of_link(key)?;
        let copy = if *receiving == key.link {
            let deletion = SourceDeletion { at_ms, is_routine: true, ..SourceDeletion::default() };
            Some(MirrorTopic { source_deletion: Some(deletion), ..MirrorTopic::clone(&stopped) })
        } else {
            // The topic's clients have left, so it must not hold back the ACLs of that link's mirrors.
            self.forget_stopped(&MirrorKey { link: receiving.clone(), topic: stopped.source_topic.clone() });
            stopped.source_as_copy(at_ms)
        };
        if let Some(copy) = copy
            && let Ok(link) = self.link_mut(receiving)
            && is_enabled(&link.configs, Link::AUTO_CREATE_KEY)
            && *copy.name == link.mirror_name(&copy.source_topic)
            && link.mirror_or_copy(&copy.name).is_none()
        {
            keep_copy(link, Arc::new(copy));
        }
        Ok(())
    }

    fn take_out_of_promotion(&mut self, key: &MirrorKey) -> Result<(), CommandError> {
        let link = self.link_mut(&key.link)?;
        if let Some(running) = link.operations.latest.as_mut().filter(|latest| latest.is_running()) {
            let running = Arc::make_mut(running);
            if running.kind != crate::link_operation::OperationKind::Revert {
                running.topics.remove(&key.topic);
            } else if let Some(topic) = running.topics.get_mut(&key.topic) {
                let why = "the source has deleted the topic during the revert; check what the destination still has";
                topic.state = TopicState::Failed(why.into());
            }
            // No mirror may be left to release a held promotion.
            if link.mirrors.values().all(|mirror| mirror.is_fenced()) {
                running.phase = Phase::Running;
            }
        }
        Ok(())
    }

    /// Removes what the link `forward` has recorded about the failback that created the retired mirror.
    fn end_failback_of(
        &mut self,
        forward: &LinkId,
        back: &LinkId,
        retired: &MirrorTopic,
        at_ms: i64,
    ) -> Result<(), CommandError> {
        self.forget_exclusion(forward, &retired.name);
        let stopped = MirrorKey { link: forward.clone(), topic: retired.source_topic.clone() };
        if retired.is_pending_failback()
            && self.mirror(&stopped).is_some_and(|mirror| mirror.status == MirrorStatus::Stopped)
        {
            self.leave_out(&stopped, back, at_ms)?;
        }
        let running = self.link_mut(forward)?.operations.latest.as_mut().filter(|latest| latest.is_running());
        if let Some(topic) = running.and_then(|running| Arc::make_mut(running).topics.get_mut(&stopped.topic))
            && topic.state == TopicState::SettingUp
        {
            topic.state = TopicState::Done;
            topic.failback =
                Some(TopicFailback::LeaveOut("the topic was deleted during the operation".into()));
        }
        Ok(())
    }

    /// Makes a kept copy a failed mirror of its link again, so that it can be failed over or resumed.
    pub(super) fn reinstate(&mut self, key: &MirrorKey) -> Result<(), CommandError> {
        let Some(copy) = self.kept_copy(key).cloned() else { return Ok(()) };
        if copy.producer.is_none() || copy.stop.is_some() {
            return Err(copy.illegal("has no source topic, and has stopped or was never set up"));
        }
        check_is_not_deleting(&copy)?;
        let mirror =
            MirrorTopic { manager: self.manager_of_new_mirror(&key.link), ..MirrorTopic::clone(&copy) };
        let link = self.link_mut(&key.link)?;
        link.kept_copies.remove(&key.topic);
        link.mirrors.insert(key.topic.clone(), Arc::new(mirror));
        Ok(())
    }

    /// Undoes a retirement. The mirror is retired again if its source topic is still missing.
    pub(super) fn revive(&mut self, key: &MirrorKey) -> Result<(), CommandError> {
        if self.kept_copy(key).is_some() {
            self.reinstate(key)?;
            self.note_successor(key, false, 0)?;
            let ordering = MirrorOrdering::new(self.link_mut(&key.link)?.orders_offsets());
            let mirror = self.mirror_mut(key)?;
            mirror.source_deletion = None;
            mirror.ordering =
                MirrorOrdering { revision: mirror.ordering.revision.wrapping_add(1), ..ordering };
        }
        Ok(())
    }

    /// Returns the kept copies that a new mirror takes as its topic, or mirrors back.
    pub(super) fn copies_used_by(&self, new: &crate::command::NewMirror) -> Vec<MirrorKey> {
        let Some(link) = self.links.get(&new.mirror.link) else { return Vec::new() };
        let mut keys = Vec::new();
        for other in self.links.values() {
            if other.destination == link.destination {
                keys.push(other.key(&new.mirror.topic));
            } else if other.is_reverse_of(link) && link.rescues.is_none() {
                keys.push(other.key(&new.source_topic));
            }
        }
        keys.retain(|key| self.kept_copy(key).is_some());
        keys
    }

    pub(super) fn forget_topics(
        &mut self,
        id: &LinkId,
        excluded: &[(Arc<str>, TopicId)],
        stopped: &[Arc<str>],
    ) -> Outcome {
        for (topic, topic_id) in excluded {
            if self.links.get(id).is_some_and(|link| link.deleted_mirror_id(topic) == *topic_id) {
                self.forget_exclusion(id, topic);
            }
        }
        for topic in stopped {
            self.forget_stopped(&MirrorKey { link: id.clone(), topic: topic.clone() });
        }
        Outcome::Done
    }
}

fn keep_copy(link: &mut Link, copy: Arc<MirrorTopic>) {
    link.kept_copies.insert(copy.name.clone(), copy);
    if link.kept_copies.len() > KEPT_COPIES_MAX {
        let oldest =
            link.kept_copies.values().min_by_key(|copy| copy.source_deletion.map(|deletion| deletion.at_ms));
        if let Some(name) = oldest.map(|copy| copy.name.clone()) {
            link.kept_copies.remove(&name);
        }
    }
}

pub(super) fn check_is_not_deleting(copy: &MirrorTopic) -> Result<(), CommandError> {
    match copy.source_deletion {
        Some(deletion) if deletion.is_deleting => {
            Err(copy.illegal("is being deleted, because the source has deleted its topic"))
        }
        _ => Ok(()),
    }
}

pub(super) fn failure_of(mirror: &MirrorTopic, has_successor: bool, at_ms: i64) -> Failure {
    let topic = &mirror.source_topic;
    let (error, message) = match has_successor {
        true => (MirrorError::SourceTopicIdChanged, format!("topic '{topic}' at the source was recreated")),
        false => (
            MirrorError::SourceTopicMayBeDeleted,
            format!("there is no topic '{topic}' at the source, whose brokers confirm the deletion"),
        ),
    };
    Failure { error, offset: 0, message, at_ms }
}

fn stale(key: &MirrorKey) -> CommandError {
    CommandError::Stale(format!("mirror topic '{}'", key.topic))
}
