//! Applies a revert: a new mirror takes the place of a stopped one, and is set up as in a failback (ADR 15).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use super::link_operation::new_topic;
use crate::Feature;
use crate::command::{CommandError, Outcome};
use crate::failback::{Failback, FailbackMode, FormerSource};
use crate::link_operation::{LinkOperation, OperationKind, OperationTopic, TopicFailback, TopicState};
use crate::model::{Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use crate::risks::RiskKind;
use crate::transactions::Transactions;

impl Catalog {
    /// Checks that a mirror may follow its source again.
    ///
    /// # Errors
    /// Fails if the mirror has not stopped, or if its source is about to follow it.
    pub fn check_revert(&self, link: &Link, mirror: &MirrorTopic) -> Result<(), CommandError> {
        mirror.stopped()?;
        for back in self.routes().opposite(link) {
            if let Some(opposite) = back.mirrors.get(&mirror.source_topic)
                && opposite.source_topic == mirror.name
                && opposite.status != MirrorStatus::Stopped
            {
                return Err(mirror.illegal(&format!(
                    "is the source of a mirror on link '{}': finish that failback, or delete that mirror",
                    back.name
                )));
            }
        }
        Ok(())
    }

    pub(super) fn revert_link(
        &mut self,
        link: &Link,
        planned: BTreeMap<Arc<str>, TopicFailback>,
        prepares: bool,
        cause: &Cause,
    ) -> ApplyResult {
        if let Some(running) = link.running_operation()
            && running.kind == OperationKind::Revert
            && planned.keys().all(|name| running.topics.contains_key(name))
        {
            return Ok(Outcome::Unchanged);
        }
        self.check_operation_start(link, OperationKind::Revert)?;
        self.resume_recovered(link, cause)?;
        let mut topics = crate::PersistentMap::new();
        // A topic that has failed after its set-up is checked again.
        let earlier = link.operations.latest.iter().filter(|latest| latest.kind == OperationKind::Revert);
        for (name, topic) in earlier.flat_map(|latest| &latest.topics) {
            if matches!(topic.state, TopicState::Failed(_))
                && link.mirrors.get(name).is_some_and(|mirror| mirror.stop.is_none())
            {
                topics.insert(
                    name.clone(),
                    new_topic(&topic.source_topic, topic.failback.clone(), TopicState::SettingUp),
                );
            }
        }
        for (name, method) in planned {
            let mirror =
                link.mirrors.get(&name).ok_or_else(|| CommandError::not_found("mirror topic", &name))?;
            self.check_revert(link, mirror)?;
            topics.insert(name, new_topic(&mirror.source_topic, Some(method), TopicState::FailbackDue));
        }
        self.start_operation(link, OperationKind::Revert, None, topics, cause)?;
        let started = self.link_mut(&link.id)?;
        started.operations.has_ended_auto_create = link.operations.has_ended_auto_create;
        started.is_preparing = prepares;
        Ok(Outcome::Done)
    }

    pub(super) fn revert_mirror(&mut self, request: Failback, at_ms: i64) -> ApplyResult {
        let Failback { stopped: key, producer, mode, topic_id, ends, mirror: new, .. } = request;
        let stale = || CommandError::Stale(format!("mirror topic '{}'", key.topic));
        let stopped =
            self.mirror(&key).filter(|mirror| mirror.producer == producer).cloned().ok_or_else(stale)?;
        self.check_revert(&self.links[&key.link], &stopped)?;
        let keeps_records = mode == FailbackMode::Reverse;
        if keeps_records && stopped.stopped()?.difference(&ends).is_some() {
            return Err(
                stopped.illegal("has changed since the plan, so nothing was deleted; repeat the revert")
            );
        }
        self.check_new_mirror(&new, true)?;
        // A refusal must change nothing, so every check belongs above this line.
        self.link_mut(&key.link)?.mirrors.remove(&key.topic);
        self.forget_exclusion(&key.link, &stopped.source_topic);
        self.create_mirror(new, at_ms)?;
        let topic = self.existing_topic(topic_id, ends);
        let keeps_starts = keeps_records && self.supports(Feature::Homes);
        let mirror = self.mirror_mut(&key)?;
        mirror.former_source =
            Some(Arc::new(FormerSource { mode, stopped_mirror: key.clone(), topic, remarks: Vec::new() }));
        mirror.history = stopped.history.clone();
        if keeps_records {
            mirror.inherit_omissions(&stopped);
        }
        // The records that a drill has deleted are missing in the next failover too.
        if keeps_starts {
            let indexes = 0..stopped.partitions.len() as u32;
            mirror.kept_starts =
                indexes.filter_map(|index| Some((index, stopped.first_held(index)?))).collect();
        }
        mirror.is_reverting = true;
        if stopped.transactions != Transactions::Unseen {
            mirror.transactions = Transactions::Copied;
        }
        Ok(Outcome::Done)
    }

    /// Completes the set-up of a mirror that has replaced a stopped one.
    pub(super) fn finish_revert(&mut self, key: &MirrorKey) -> ApplyResult {
        let stopped = self.reverted_topic(key)?.promoted.take();
        let mirror = self.mirror_mut(key)?;
        let kept = mirror.existing_topic().cloned();
        // The syncs trust the ACLs and offsets of a former source, so a revert does not make a topic one.
        if kept.is_none() || stopped.is_none_or(|stopped| stopped.former_source.is_none()) {
            mirror.former_source = None;
            mirror.adopted = kept.map(Arc::new);
        }
        let source_topic = mirror.source_topic.clone();
        if self.link_mut(&key.link)?.syncs_schemas() {
            self.resume_schemas(&key.link, &source_topic)?;
        }
        Ok(Outcome::Done)
    }

    /// Puts the stopped mirror back, so that the operator can choose between a revert and a failback again.
    pub(super) fn abandon_revert(&mut self, key: &MirrorKey, why: &str) -> ApplyResult {
        self.unassign_all(key)?;
        self.restored_offsets.remove(key);
        let topic = self.reverted_topic(key)?;
        topic.state = TopicState::Failed(why.into());
        if let Some(stopped) = topic.promoted.take() {
            let mirror = self.mirror_mut(key)?;
            *mirror = MirrorTopic { history: mirror.history.clone(), ..Arc::unwrap_or_clone(stopped) };
        }
        Ok(Outcome::Done)
    }

    /// A revert runs for as long as one of its mirrors is not set up, so it has this topic.
    fn reverted_topic(&mut self, key: &MirrorKey) -> Result<&mut OperationTopic, CommandError> {
        let operation = self.link_mut(&key.link)?.operations.latest.as_mut().map(Arc::make_mut);
        let topic = operation.and_then(|operation| operation.topics.get_mut(&key.topic));
        topic.ok_or_else(|| CommandError::not_found("reverted topic", &key.topic))
    }

    /// Opens the source topics that are mirrored again. Auto-create resumes once no stopped mirror is left.
    pub(super) fn end_revert(&mut self, link: &Link, operation: &LinkOperation) -> Result<(), CommandError> {
        for name in operation.topics.keys() {
            if link.mirrors.get(name).is_some_and(|mirror| mirror.stop.is_none()) {
                self.release_block(&link.key(name));
            }
        }
        let ended = self.link_mut(&link.id)?;
        ended.is_preparing = false;
        if link
            .mirrors
            .values()
            .all(|mirror| mirror.stop.is_none() || operation.skipped.contains(&mirror.name))
        {
            ended.operations.has_ended_auto_create = false;
            ended.risks.remove(&RiskKind::ActiveAtSource);
            // No set-up has resumed the sync if the revert had no topic to mirror.
            if link.syncs_schemas() && link.schemas.phase.has_ended() {
                self.resume_schemas(&link.id, "")?;
            }
        }
        Ok(())
    }
}

impl MirrorTopic {
    /// A topic that keeps its records still lacks what its earlier mirror has left out.
    fn inherit_omissions(&mut self, stopped: &MirrorTopic) {
        for (partition, before) in self.partitions.iter_mut().zip(stopped.partitions.to_vec()) {
            partition.prefix = before.prefix;
            partition.lost = before.lost;
            partition.keyless = before.keyless;
            partition.missed_deletions = before.missed_deletions;
            partition.deleted_early = before.deleted_early;
            partition.fillers_revision = before.fillers_revision;
        }
        self.history_skip = stopped.history_skip.clone();
        self.delayed = stopped.delayed.clone();
        self.risks = stopped.risks.clone();
        self.risks.retain(|kind, _| *kind == RiskKind::ForeignConfig);
    }
}
