//! Starts, advances and ends a rescue (ADR 38). It applies the commands of single mirrors on the rescue link.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use crate::delay::Delayed;
use crate::deleted_topics::SourceDeletion;
use crate::events::truncate_message;
use crate::failback::{FailbackMode, FormerSource};
use crate::rescue::{
    PositionKey, Rescue, RescueCommand, RescueRequest, RescueState, RescueStep, RescuedPositions,
    RescuedTopic, TopicRescue,
};
use crate::restored_offsets::{FLEET_BYTES_MAX, RestoredGroup, group_bytes};
use crate::{Action, Catalog, CommandError, Link, LinkId, MirrorKey, MirrorStatus, Outcome};

impl Catalog {
    /// # Errors
    /// Returns the reason why the link can rescue nothing now.
    pub fn check_rescue_start(&self, link: &Link) -> Result<(), CommandError> {
        link.check_owned().map_err(CommandError::Illegal)?;
        let why = if link.rescues.is_some() {
            "exists only for the rescue of another link".to_owned()
        } else if link.is_paused() {
            "is paused: resume it first".to_owned()
        } else if let Some(running) = link.running_operation() {
            format!("has a running {}: wait until it ends", running.kind.name())
        } else {
            return Ok(());
        };
        Err(CommandError::Illegal(format!("link '{}' {why}", link.name)))
    }

    pub(super) fn request_rescue(
        &mut self,
        id: &LinkId,
        command: RescueCommand,
        cause: &Cause,
    ) -> ApplyResult {
        let link = self.link_before_change(id)?;
        // Work on a copy, so that all topics change or none. The clone copies only pointers.
        let mut changed = self.clone();
        match command {
            RescueCommand::Block(topics) => {
                self.check_rescue_start(&link)?;
                for topic in topics.iter().filter(|topic| !link.is_rescuing(topic)) {
                    let mirror =
                        link.mirror_or_copy(topic).ok_or_else(|| CommandError::not_found("mirror", topic))?;
                    changed.block_before_deletion(&link, &link.source_cluster_id, &mirror.source_topic);
                }
            }
            RescueCommand::Start(request) => changed.start_rescue(&link, *request, cause)?,
            RescueCommand::Cancel => {
                let Some(rescue) = link.running_rescue() else { return Ok(Outcome::Unchanged) };
                for (topic, _) in rescue.running_topics() {
                    changed.fail_rescue_of(&link.key(topic), "the rescue was cancelled")?;
                }
                let rescue = changed.rescue_mut(id)?;
                rescue.dropped_positions += std::mem::take(&mut rescue.positions).len() as u64;
            }
        }
        *self = changed;
        Ok(Outcome::Done)
    }

    fn start_rescue(
        &mut self,
        link: &Link,
        request: RescueRequest,
        cause: &Cause,
    ) -> Result<(), CommandError> {
        let RescueRequest { back: new_link, prepares, topics, refused, positions } = request;
        self.check_rescue_start(link)?;
        let number = link.rescue.as_ref().map_or(0, |latest| latest.number) + 1;
        let fresh = || Rescue { number, started_at_ms: cause.at_ms, ..Rescue::default() };
        let mut rescue = link.running_rescue().cloned().unwrap_or_else(fresh);
        if !topics.is_empty() && rescue.back.as_ref().is_none_or(|back| !self.links.contains_key(back)) {
            let back = new_link.id.clone();
            self.apply_part(Action::CreateLink(new_link), cause)?;
            let created = self.link_mut(&back)?;
            (created.rescues, created.is_preparing) = (Some(link.id.clone()), prepares);
            rescue.back = Some(back);
        }
        for (topic, why) in refused {
            if let Some(mirror) = link.mirror_or_copy(&topic).filter(|_| !rescue.is_rescuing(&topic)) {
                let state = RescueState::Failed(truncate_message(&why));
                rescue
                    .topics
                    .insert(topic, RescuedTopic { source_topic: mirror.source_topic.clone(), state });
            }
        }
        for mut topic in topics {
            let name = topic.mirror.source_topic.clone();
            if let Some(back) = rescue.back.as_ref().filter(|_| !rescue.is_rescuing(&name)) {
                topic.mirror.mirror.link = back.clone();
                let source_topic = topic.mirror.mirror.topic.clone();
                self.restore_from_copy(link, topic, cause)?;
                rescue.topics.insert(name, RescuedTopic { source_topic, state: RescueState::Running });
            }
        }
        add_positions(&mut rescue, positions)?;
        self.link_mut(&link.id)?.rescue = Some(Arc::new(rescue));
        Ok(())
    }

    /// Retires the standby's mirror, if it still runs, and creates the mirror that restores its source topic.
    fn restore_from_copy(
        &mut self,
        link: &Link,
        topic: TopicRescue,
        cause: &Cause,
    ) -> Result<(), CommandError> {
        let TopicRescue { mirror: new, producer, topic_id, ends } = topic;
        let key = link.key(&new.source_topic);
        let is_planned = |found: &&Arc<crate::MirrorTopic>| {
            producer.is_some()
                && found.producer == producer
                && found.source_topic == new.mirror.topic
                && found.stop.is_none()
        };
        let standby = link.mirror_or_copy(&key.topic).filter(is_planned).ok_or_else(|| stale(link))?;
        super::deleted_topics::check_is_not_deleting(standby)?;
        if standby.source_deletion.is_none() {
            let is_routine =
                link.auto_creates_mirrors() && *standby.name == link.mirror_name(&standby.source_topic);
            let deletion = SourceDeletion { at_ms: cause.at_ms, is_routine, ..SourceDeletion::default() };
            self.retire(&key, standby, deletion)?;
        }
        let (restored, former) = (new.mirror.clone(), self.existing_topic(topic_id, ends));
        self.apply_part(Action::CreateMirror(new), cause)?;
        // The set-up removes the stopped mirror of this key, and the standby may stop in a failover.
        let stopped_mirror = restored.clone();
        let former =
            FormerSource { mode: FailbackMode::Restore, stopped_mirror, topic: former, remarks: Vec::new() };
        self.mirror_mut(&restored)?.former_source = Some(Arc::new(former));
        Ok(())
    }

    pub(super) fn advance_rescue(
        &mut self,
        id: &LinkId,
        number: u64,
        step: RescueStep,
        at_ms: i64,
    ) -> ApplyResult {
        let link = self.link_before_change(id)?;
        let rescue =
            link.running_rescue().filter(|rescue| rescue.number == number).ok_or_else(|| stale(&link))?;
        let cause = Cause::of_link(at_ms);
        // A failover may have taken the copy.
        let restored = |topic: &Arc<str>| {
            let copy = link.kept_copies.get(topic).filter(|_| rescue.is_rescuing(topic));
            let key = |(back, copy): (&LinkId, &Arc<crate::MirrorTopic>)| MirrorKey {
                link: back.clone(),
                topic: copy.source_topic.clone(),
            };
            rescue.back.as_ref().zip(copy).map(key).ok_or_else(|| stale(&link))
        };
        match step {
            RescueStep::Committed(keys) => {
                let positions = &mut self.rescue_mut(id)?.positions;
                for key in keys {
                    positions
                        .get_mut(&key)
                        .into_iter()
                        .for_each(|saved| Arc::make_mut(saved).is_committed = true);
                }
            }
            RescueStep::Confirmed(keys) => {
                let rescue = self.rescue_mut(id)?;
                for key in keys {
                    if rescue.positions.get(&key).is_some_and(|saved| saved.is_committed) {
                        rescue.positions.remove(&key);
                        rescue.restored_positions += 1;
                    }
                }
            }
            RescueStep::Open(topic) => {
                return self.apply_part(Action::PromoteMirror { mirror: restored(&topic)? }, &cause);
            }
            RescueStep::Finish(topic) => {
                self.finish_rescue_of(&link.key(&topic), &restored(&topic)?, &cause)?
            }
            RescueStep::Fail(topic, why) if rescue.is_rescuing(&topic) => {
                self.fail_rescue_of(&link.key(&topic), &why)?
            }
            RescueStep::End if rescue.running_topics().next().is_none() && rescue.positions.is_empty() => {
                if let Some(back) = rescue.back.clone().filter(|back| self.links.contains_key(back)) {
                    self.apply_part(Action::DeleteLink { link: back }, &cause)?;
                }
                self.rescue_mut(id)?.ended_at_ms = Some(at_ms);
            }
            RescueStep::Fail(..) | RescueStep::End => return Err(stale(&link)),
        }
        Ok(Outcome::Done)
    }

    fn finish_rescue_of(
        &mut self,
        key: &MirrorKey,
        restored: &MirrorKey,
        cause: &Cause,
    ) -> Result<(), CommandError> {
        let stopped = self.mirror(restored).filter(|mirror| mirror.status == MirrorStatus::Stopped);
        let stopped =
            stopped.ok_or_else(|| CommandError::Stale(format!("mirror topic '{}'", restored.topic)))?;
        let (topic_id, configs) = (stopped.destination_topic_id, stopped.configs.clone());
        self.apply_part(Action::ResumeMirror { mirror: key.clone() }, cause)?;
        let mirror = self.mirror_mut(key)?;
        mirror.source_topic_id = topic_id;
        mirror.source_epochs = Arc::default();
        let delayed = mirror.change_delayed();
        // The values of the restored topic are no new change.
        let mut source_configs = delayed.source_configs.take();
        for (key, known) in source_configs.iter_mut().flatten() {
            configs.get(key).into_iter().for_each(|restored| known.clone_from(restored));
        }
        *delayed = Delayed { revision: delayed.revision, source_configs, ..Delayed::default() };
        self.set_rescue_state(key, RescueState::Done)
    }

    /// The standby's copy stays, and so does whatever the source has by now.
    fn fail_rescue_of(&mut self, key: &MirrorKey, why: &str) -> Result<(), CommandError> {
        let rescue = self.rescue_mut(&key.link)?;
        let before = rescue.positions.len();
        rescue.positions.retain(|position, _| position.topic != key.topic);
        rescue.dropped_positions += (before - rescue.positions.len()) as u64;
        let source_topic = rescue.topics.get(&key.topic).map(|topic| topic.source_topic.clone());
        let restored = rescue.back.clone().zip(source_topic).map(|(link, topic)| MirrorKey { link, topic });
        // A final stop goes on, and opens a complete topic.
        if let Some(restored) =
            restored.filter(|restored| self.mirror(restored).is_some_and(|mirror| !mirror.is_fenced()))
        {
            self.take_out_of_link(&restored)?;
        }
        self.set_rescue_state(key, RescueState::Failed(truncate_message(why)))
    }

    fn set_rescue_state(&mut self, key: &MirrorKey, state: RescueState) -> Result<(), CommandError> {
        if let Some(topic) = self.rescue_mut(&key.link)?.topics.get_mut(&key.topic) {
            topic.state = state;
        }
        Ok(())
    }

    fn rescue_mut(&mut self, id: &LinkId) -> Result<&mut Rescue, CommandError> {
        self.link_mut(id)?
            .rescue
            .as_mut()
            .map(Arc::make_mut)
            .ok_or_else(|| CommandError::not_found("rescue", &id.0))
    }
}

impl Link {
    pub(super) fn check_has_no_rescue(&self) -> Result<(), CommandError> {
        let refusal = |_| {
            CommandError::Illegal(format!(
                "link '{0}' has a running rescue: wait until it ends, or run 'lockstep link rescue {0} --cancel'",
                self.name
            ))
        };
        self.running_rescue().map(refusal).map_or(Ok(()), Err)
    }
}

fn add_positions(
    rescue: &mut Rescue,
    positions: BTreeMap<PositionKey, RestoredGroup>,
) -> Result<(), CommandError> {
    for (key, offsets) in positions {
        rescue.positions.insert(key, Arc::new(RescuedPositions { offsets, is_committed: false }));
    }
    let bytes: usize =
        rescue.positions.iter().map(|(key, saved)| group_bytes(&key.group, &saved.offsets)).sum();
    if bytes > FLEET_BYTES_MAX {
        return Err(CommandError::Illegal(
            "the rescue cannot hold more committed offsets; select fewer topics or groups at a time".into(),
        ));
    }
    Ok(())
}

fn stale(link: &Link) -> CommandError {
    CommandError::Stale(format!("the rescue of link '{}'", link.name))
}
