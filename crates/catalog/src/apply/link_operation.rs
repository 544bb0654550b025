//! Starts, advances and ends the operations on a whole link. They apply the commands of single mirrors.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use crate::Feature;
use crate::command::{Action, CommandError, Outcome};
use crate::link_operation::{
    BlockTimeout, LinkOperation, OperationKind, OperationRequest, OperationStep, OperationTopic, Phase,
    ReverseLink, ReverseMirror, TopicFailback, TopicState,
};
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorStatus, MirrorTopic, is_enabled};
use crate::relays::write_refused;
use crate::risks::{Names, RiskKind};
use crate::whereabouts::Side;
use crate::write_blocks::{BlockState, Blocking};

type Topics = crate::PersistentMap<Arc<str>, OperationTopic>;

impl Catalog {
    pub(super) fn request_operation(
        &mut self,
        id: &LinkId,
        request: OperationRequest,
        cause: &Cause,
    ) -> ApplyResult {
        let link = self.link_before_change(id)?;
        // Work on a copy, so that all topics change or none. The clone copies only pointers.
        let mut changed = self.clone();
        let outcome = changed.apply_request(&link, request, cause)?;
        *self = changed;
        Ok(outcome)
    }

    pub(super) fn apply_request(
        &mut self,
        link: &Link,
        request: OperationRequest,
        cause: &Cause,
    ) -> ApplyResult {
        match request {
            OperationRequest::FailOver => self.fail_over_link(link, cause),
            OperationRequest::FailOverAndBlock => {
                let outcome = self.fail_over_link(link, cause)?;
                if outcome == Outcome::Done {
                    self.expect_return(link);
                }
                Ok(outcome)
            }
            OperationRequest::Promote { blocks_writes, back } => self.promote_link(
                link,
                if blocks_writes { Blocking::First } else { Blocking::Never },
                back,
                cause,
            ),
            OperationRequest::PromoteWhenQuiet { back } => {
                self.promote_link(link, Blocking::WhenQuiet, back, cause)
            }
            OperationRequest::PromoteWithin { block_timeout_ms, back } => {
                let outcome = self.promote_link(link, Blocking::First, back, cause)?;
                if outcome == Outcome::Done {
                    self.operation_mut(link)?.block_timeout =
                        Some(BlockTimeout { ms: block_timeout_ms, has_expired: false });
                }
                Ok(outcome)
            }
            OperationRequest::PreparedFailback { back, topics } => {
                let back_id = back.id().clone();
                let outcome = self.failback_link(link, back, topics, cause)?;
                if outcome == Outcome::Done {
                    self.link_mut(&back_id)?.is_preparing = true;
                }
                Ok(outcome)
            }
            OperationRequest::Revert { topics, prepares } => self.revert_link(link, topics, prepares, cause),
            OperationRequest::CancelPromotion => self.cancel_link_promotion(link, cause),
            OperationRequest::Failback { back, topics } => self.failback_link(link, back, topics, cause),
            OperationRequest::Wave { topics, request } => self.promote_wave(link, &topics, *request, cause),
            OperationRequest::Carrying { groups, request } => {
                self.carry_groups(link, groups, *request, cause)
            }
            OperationRequest::Awaiting { topics, request } => {
                self.await_topics(link, &topics, *request, cause)
            }
            OperationRequest::Skipping { topics, request } => {
                let outcome = self.apply_request(&link.skipping(&topics)?, *request, cause)?;
                if outcome == Outcome::Done {
                    if self.operation_mut(link)?.kind == OperationKind::Failback {
                        self.keep_at_destination(link, &topics);
                    }
                    self.operation_mut(link)?.skipped = topics;
                }
                Ok(outcome)
            }
        }
    }

    fn fail_over_link(&mut self, link: &Link, cause: &Cause) -> ApplyResult {
        if link.has_operation(OperationKind::Failover, false) {
            return Ok(Outcome::Unchanged);
        }
        let mut topics = match link.running_operation() {
            // A reversal cannot end without the source. An older node refuses the failover once all mirrors have stopped.
            Some(running) if running.kind.stops_mirrors() && self.supports(Feature::UnfinishedStops) => {
                reversed_topics(running)
            }
            _ => {
                self.check_is_not_reversed(link)?;
                Topics::new()
            }
        };
        // Clients now move to this link's destination, so no failback may go on deleting topics there.
        while let Some(other) = self.failing_back_over(link).cloned() {
            let interrupted = TopicState::Failed("the reverse link has failed over".into());
            for (name, topic) in other.operations.latest.iter().flat_map(|operation| &operation.topics) {
                if matches!(topic.failback, Some(TopicFailback::LeaveOut(_))) {
                    continue;
                }
                self.unblock_destination(&link.key(&topic.source_topic));
                let had_topic = topic.failback != Some(TopicFailback::Mirror);
                topics.insert(
                    topic.source_topic.clone(),
                    new_topic(name, None, TopicState::Lost { had_topic }),
                );
            }
            self.end_operation(&other, Phase::Ended { at_ms: cause.at_ms }, &interrupted)?;
            self.record_operation_end(&other.id);
        }
        self.land_on_cut(&link.id, cause)?;
        for (name, mirror) in &link.mirrors {
            let state = if mirror.producer.is_some() {
                self.apply_part(Action::FailOverMirror { mirror: link.key(name) }, cause)?;
                TopicState::Stopping
            } else if mirror.is_reverting {
                self.abandon_revert(&link.key(name), "the link has failed over")?;
                TopicState::Lost { had_topic: true }
            } else {
                // No operator has deleted this mirror, so auto-create may create it again after a failback.
                let deleted = self.deleted_mirrors.remove(&link.id);
                self.apply_part(Action::DeleteMirror { mirror: link.key(name) }, cause)?;
                self.deleted_mirrors.remove(&link.id);
                self.deleted_mirrors.extend(deleted.map(|topics| (link.id.clone(), topics)));
                self.link_mut(&link.id)?.deleted_mirror_ids = link.deleted_mirror_ids.clone();
                TopicState::Lost { had_topic: mirror.former_source.is_some() || mirror.adopted.is_some() }
            };
            topics.insert(name.clone(), new_topic(&mirror.source_topic, None, state));
        }
        for copy in link.copies_to_fail_over() {
            self.apply_part(Action::FailOverMirror { mirror: link.key(&copy.name) }, cause)?;
            topics.insert(copy.name.clone(), new_topic(&copy.source_topic, None, TopicState::Stopping));
        }
        self.start_operation(link, OperationKind::Failover, None, topics, cause)
    }

    fn promote_link(
        &mut self,
        link: &Link,
        blocking: Blocking,
        back: Option<ReverseLink>,
        cause: &Cause,
    ) -> ApplyResult {
        let kind = OperationKind::Promotion { blocks_writes: blocking != Blocking::Never };
        if link.has_operation(kind, back.is_some()) {
            return Ok(Outcome::Unchanged);
        }
        self.check_operation_start(link, kind)?;
        // After the last wave, a promotion of the whole link still has to end auto-create.
        let ends_waves = link.latest_wave().is_some() && link.auto_creates_mirrors();
        if !ends_waves && (back.is_none() || link.mirrors.is_empty()) {
            self.check_is_not_reversed(link)?;
        }
        let mut topics = Topics::new();
        for (name, mirror) in &link.mirrors {
            self.apply_part(Action::PromoteMirror { mirror: link.key(name) }, cause)?;
            match blocking {
                Blocking::First if mirror.status != MirrorStatus::Stopped => {
                    self.request_block(&link.key(name))
                }
                Blocking::WhenQuiet => self.expect_block(&link.key(name)),
                Blocking::First | Blocking::Never => {}
            }
            let failback = back.as_ref().map(|_| TopicFailback::Reverse);
            topics.insert(name.clone(), new_topic(&mirror.source_topic, failback, TopicState::Stopping));
        }
        self.start_operation(link, kind, back, topics, cause)
    }

    fn failback_link(
        &mut self,
        link: &Link,
        back: ReverseLink,
        planned: BTreeMap<Arc<str>, TopicFailback>,
        cause: &Cause,
    ) -> ApplyResult {
        if link.has_operation(OperationKind::Failback, true) {
            return Ok(Outcome::Unchanged);
        }
        self.check_operation_start(link, OperationKind::Failback)?;
        self.resume_recovered(link, cause)?;
        for (name, mirror) in &link.mirrors {
            mirror.stopped()?;
            if planned.get(name).is_none_or(|failback| *failback == TopicFailback::Mirror) {
                return Err(stale(link));
            }
        }
        let topic = |(name, failback): (Arc<str>, TopicFailback)| {
            let source_topic = link.mirrors.get(&name).map_or(&name, |mirror| &mirror.source_topic);
            (name.clone(), new_topic(source_topic, Some(failback), TopicState::FailbackDue))
        };
        self.start_operation(
            link,
            OperationKind::Failback,
            Some(back),
            planned.into_iter().map(topic).collect(),
            cause,
        )
    }

    /// Checks the conditions of a promotion or failback that concern no single topic.
    ///
    /// # Errors
    /// Returns the reason why the operation cannot start now.
    pub fn check_operation_start(&self, link: &Link, kind: OperationKind) -> Result<(), CommandError> {
        link.check_has_no_rescue()?;
        if let Some(running) = link.running_operation() {
            return Err(illegal(
                link,
                &format!("has a running {}: wait until it ends{}", running.kind.name(), self.way_out(link)),
            ));
        }
        if let Some(other) = self.failing_back_over(link) {
            return Err(illegal(
                link,
                &format!(
                    "is still receiving the topics of link '{}': wait until that operation ends{}",
                    other.name,
                    self.way_out(other)
                ),
            ));
        }
        match (kind, self.source_relay(link)) {
            (OperationKind::Promotion { .. }, _) if link.is_paused() => {
                Err(illegal(link, "is paused and cannot catch up: resume it, or fail it over"))
            }
            (OperationKind::Promotion { blocks_writes: true }, Some(relay)) => Err(write_refused(
                &format!("the source of link '{}'", link.name),
                relay,
                "blocked for writes",
            )),
            (OperationKind::Revert, _) if link.is_paused() && link.ownership.generation == 0 => {
                Err(illegal(link, "is paused: resume it first"))
            }
            (OperationKind::Failback, _) if link.mirrors.is_empty() && link.operations.latest.is_none() => {
                Err(illegal(link, "has no stopped mirror: promote it first, or fail it over"))
            }
            _ => Ok(()),
        }
    }

    /// Names the alternative to waiting for the link's running operation, if it has one.
    fn way_out(&self, link: &Link) -> String {
        let Some(running) = link.running_operation() else { return String::new() };
        if running.phase == Phase::Held {
            return ", or cancel it".to_owned();
        }
        let Some(receiving) = running.receiving_link(link).and_then(|id| self.links.get(id)) else {
            return String::new();
        };
        let mut pending = receiving.mirrors.values().filter(|mirror| mirror.is_pending_failback());
        match pending.find(|mirror| mirror.first_failure().is_none()) {
            Some(mirror) => format!(
                ". It is setting up topic '{0}'; if that cannot finish, give the topic up with \
                 'lockstep mirror delete {0} --link {1} --cluster {2}'",
                mirror.name, receiving.name, receiving.destination
            ),
            None => String::new(),
        }
    }

    /// Keeps an operator from stopping the empty link of a pair, and taking that for a success.
    fn check_is_not_reversed(&self, link: &Link) -> Result<(), CommandError> {
        let back = link.operations.latest.as_ref().and_then(|latest| self.links.get(latest.back.as_ref()?));
        let has_stopped = || link.mirrors.values().all(|mirror| mirror.status == MirrorStatus::Stopped);
        match back {
            Some(back) if has_stopped() => Err(illegal(
                link,
                &format!(
                    "has no running mirror, because its direction was reversed; to move clients to '{}', use link '{}'",
                    back.destination, back.name
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Returns a link whose running operation has `back` as its reverse link.
    fn failing_back_over(&self, back: &Link) -> Option<&Arc<Link>> {
        self.links.values().find(|link| {
            link.running_operation().is_some_and(|running| running.back.as_ref() == Some(&back.id))
        })
    }

    pub(super) fn start_operation(
        &mut self,
        link: &Link,
        kind: OperationKind,
        back: Option<ReverseLink>,
        topics: Topics,
        cause: &Cause,
    ) -> ApplyResult {
        let operation = LinkOperation {
            kind,
            phase: if matches!(kind, OperationKind::Promotion { .. }) { Phase::Held } else { Phase::Running },
            started_at_ms: cause.at_ms,
            back: back.map(|back| self.prepare_reverse_link(link, back, cause)).transpose()?,
            topics,
            unmirrored: if kind == OperationKind::Failover {
                known_unmirrored(link)
            } else {
                Names::default()
            },
            may_miss_topics: kind.stops_mirrors() && is_enabled(&link.configs, Link::AUTO_CREATE_KEY),
            had_ended_auto_create: link.operations.has_ended_auto_create,
            block_timeout: None,
            skipped: Default::default(),
            is_wave: false,
        };
        // The clients belong on the side that the operation keeps, even if an earlier command was about to delete it.
        for (side, deleting) in
            [(Side::Source, OperationKind::Failback), (Side::Destination, OperationKind::Revert)]
        {
            self.lift_deletion_blocks(link, side, |_| kind != deleting);
        }
        // A late block is the default, so it does not override an operator's choice for the reverse link.
        let blocks_late = operation.topics.keys().any(|name| self.lacks_late_block(&link.key(name)));
        if kind == (OperationKind::Promotion { blocks_writes: true })
            && self.supports(Feature::ReadOnlyMirrors)
            && let Some(back) = &operation.back
            && !(blocks_late && self.links[back].configs.contains_key(Link::READ_ONLY_KEY))
        {
            self.link_mut(back)?.configs.insert(Link::READ_ONLY_KEY.to_owned(), "true".to_owned());
        }
        // A later failback over this link must wait only if it asks to.
        self.link_mut(&link.id)?.is_preparing = false;
        let operations = &mut self.link_mut(&link.id)?.operations;
        operations.number += 1;
        operations.latest = Some(Arc::new(operation));
        operations.has_ended_auto_create = true;
        Ok(Outcome::Done)
    }

    fn prepare_reverse_link(
        &mut self,
        link: &Link,
        back: ReverseLink,
        cause: &Cause,
    ) -> Result<LinkId, CommandError> {
        let id = back.id().clone();
        if let ReverseLink::New(new) = back {
            self.apply_part(Action::CreateLink(new), cause)?;
            // Auto-create would report each topic that the operation has not reached yet.
            self.link_mut(&id)?.operations.has_ended_auto_create = true;
            self.begin_following(&id, link)?;
        } else {
            self.follow_for_trip(&id, link, cause.at_ms)?;
        }
        let back = self.link_before_change(&id)?;
        if !back.is_reverse_of(link) {
            return Err(illegal(&back, &format!("does not lead back to the source of link '{}'", link.name)));
        }
        if back.is_paused() {
            return Err(illegal(&back, "is the reverse link, and is paused: resume it first"));
        }
        if back.running_operation().is_some() {
            return Err(illegal(
                &back,
                "is the reverse link, and has a running operation: wait until it ends",
            ));
        }
        self.mark_way_back(&link.id, &id);
        // The groups of an earlier migration have long moved.
        if back.mirrors.is_empty() {
            let back = self.link_mut(&id)?;
            (back.carried_groups, back.awaited_topics) = Default::default();
        }
        Ok(id)
    }

    fn cancel_link_promotion(&mut self, link: &Link, cause: &Cause) -> ApplyResult {
        let latest = link.operations.latest.as_ref();
        let promotion = latest.filter(|latest| matches!(latest.kind, OperationKind::Promotion { .. }));
        let promotion = promotion.ok_or_else(|| illegal(link, "is not being promoted as a whole"))?;
        let waiting: Vec<_> = promotion.cancellable_mirrors(link).collect();
        match promotion.phase {
            Phase::Cancelled { .. } => return Ok(Outcome::Unchanged),
            Phase::Held => {
                self.end_operation(link, Phase::Cancelled { at_ms: cause.at_ms }, &TopicState::Unchanged)?;
                self.record_operation_end(&link.id);
                self.link_mut(&link.id)?.operations.has_ended_auto_create = promotion.had_ended_auto_create;
            }
            // Other mirrors may have stopped. The operation completes those, and reports the cancelled ones.
            Phase::Running if !waiting.is_empty() => {}
            _ => {
                return Err(illegal(
                    link,
                    "has stopped its mirrors, which cannot be cancelled: revert the link, or fail back",
                ));
            }
        }
        for mirror in waiting {
            self.apply_part(Action::CancelPromotion { mirror: link.key(&mirror.name) }, cause)?;
        }
        Ok(Outcome::Done)
    }

    /// Reacts to a mirror whose promotion has failed or was cancelled. A held promotion is cancelled for all topics.
    pub(super) fn on_promotion_dropped(&mut self, key: &MirrorKey, at_ms: i64) -> ApplyResult {
        self.release_block(key);
        let link = self.link_before_change(&key.link)?;
        match link.holds_promotion(&key.topic) {
            true => self.cancel_link_promotion(&link, &Cause::of_link(at_ms)),
            false => Ok(Outcome::Done),
        }
    }

    pub(super) fn advance_operation(
        &mut self,
        id: &LinkId,
        number: u64,
        step: OperationStep,
        at_ms: i64,
    ) -> ApplyResult {
        let link = self.link_before_change(id)?;
        if link.operations.number != number {
            return Err(stale(&link));
        }
        let operation = link.running_operation().ok_or_else(|| stale(&link))?;
        let is_pending = |(name, topic)| self.topic_state(&link, operation, name, topic).is_pending();
        match (operation.phase, step) {
            (Phase::Held, OperationStep::Release)
                if self.count_blocks(&link, &[BlockState::Requested, BlockState::Intended]) == 0
                    && !operation.topics.keys().any(|name| self.lacks_late_block(&link.key(name))) =>
            {
                self.operation_mut(&link)?.phase = Phase::Running;
            }
            (_, OperationStep::ExpireBlock)
                if link.block_deadline_ms().is_some_and(|deadline_ms| deadline_ms <= at_ms) =>
            {
                // No stop is final, so even a released promotion can be cancelled as a whole.
                let expired = self.operation_mut(&link)?;
                expired.phase = Phase::Held;
                expired.block_timeout =
                    expired.block_timeout.map(|timeout| BlockTimeout { has_expired: true, ..timeout });
                let held = self.link_before_change(id)?;
                self.cancel_link_promotion(&held, &Cause::of_link(at_ms))?;
            }
            (Phase::Running, OperationStep::Failback(mirrors)) => {
                let mut saved_bytes = self.saved_offset_bytes();
                for (name, mirror) in mirrors {
                    let topic = operation.topics.get_key_value(&name);
                    if topic.is_some_and(|(name, topic)| {
                        self.topic_state(&link, operation, name, topic) == TopicState::FailbackDue
                    }) {
                        self.create_reverse_mirror(&link, &name, mirror, &mut saved_bytes, at_ms)?;
                    } else if operation.kind == OperationKind::Revert
                        && link.mirrors.get(&name).is_some_and(|reverted| !reverted.is_reverting)
                        && let ReverseMirror::Impossible(why) = mirror
                        && let Some(topic) = self.operation_mut(&link)?.topics.get_mut(&name)
                    {
                        topic.state = TopicState::Failed(why);
                    }
                }
            }
            (Phase::Running, OperationStep::End { unmirrored })
                if !operation.topics.iter().any(is_pending) =>
            {
                let ended = self.end_operation(&link, Phase::Ended { at_ms }, &TopicState::Unchanged)?;
                if let Some(unmirrored) = unmirrored {
                    ended.unmirrored = unmirrored;
                    let is_left_out = |topic: &str| {
                        let failback = operation
                            .topics
                            .get(&*link.mirror_name(topic))
                            .and_then(|topic| topic.failback.as_ref());
                        matches!(failback, Some(TopicFailback::LeaveOut(_)))
                    };
                    ended
                        .unmirrored
                        .retain(|topic| !operation.skipped.contains(topic) && !is_left_out(topic));
                    ended.may_miss_topics = false;
                }
                self.record_operation_end(id);
                if link.mirrors.is_empty() {
                    self.link_mut(id)?.risks.remove(&RiskKind::ActiveAtSource);
                }
                if operation.is_wave {
                    self.end_way_back(&link, operation.back.as_ref())?;
                }
                if let Some(back) = &operation.back {
                    self.activate_reverse_link(back, operation);
                }
                if operation.kind == OperationKind::Revert {
                    self.end_revert(&link, operation)?;
                }
            }
            _ => return Err(stale(&link)),
        }
        Ok(Outcome::Done)
    }

    fn create_reverse_mirror(
        &mut self,
        link: &Link,
        name: &Arc<str>,
        mirror: ReverseMirror,
        saved_bytes: &mut usize,
        at_ms: i64,
    ) -> Result<(), CommandError> {
        let cause = Cause::of_link(at_ms);
        let describe = |error: CommandError| Arc::<str>::from(error.to_string());
        let lacks_former_source = matches!(&mirror, ReverseMirror::Swap(request, _) if request.ends.is_empty())
            && self.supports(Feature::DeletedTopics);
        let mut left_out = None;
        let created = match mirror {
            ReverseMirror::Swap(request, offsets) => {
                self.failback_part(*request, None, offsets, saved_bytes, &cause).map_err(describe)
            }
            ReverseMirror::Empty(request, diverged, offsets) => {
                self.failback_part(*request, Some(&diverged), offsets, saved_bytes, &cause).map_err(describe)
            }
            ReverseMirror::New(mirror) => {
                self.apply_part(Action::CreateMirror(mirror), &cause).map_err(describe)
            }
            ReverseMirror::LeaveOut(why) => {
                let receiving = link.running_operation().and_then(|running| running.receiving_link(link));
                self.leave_out(&link.key(name), receiving.ok_or_else(|| stale(link))?, at_ms)?;
                left_out = Some(TopicFailback::LeaveOut(why));
                Ok(Outcome::Done)
            }
            ReverseMirror::Impossible(why) => Err(why),
        };
        let operation = self.operation_mut(link)?;
        let promoted = if operation.kind == OperationKind::Failback { None } else { link.mirrors.get(name) };
        if let Some(topic) = operation.topics.get_mut(name) {
            topic.state = created.map_or_else(TopicState::Failed, |_| TopicState::SettingUp);
            if left_out.is_some() {
                topic.state = TopicState::Done;
                topic.failback = left_out;
            } else if lacks_former_source {
                topic.failback = Some(TopicFailback::Restore { ends: Vec::new(), lost: 0 });
            }
            topic.promoted = promoted.map(|mirror| {
                Arc::new(MirrorTopic { history: Default::default(), ..MirrorTopic::clone(mirror) })
            });
        }
        Ok(())
    }

    /// Lets a reverse link protect its topics as it did before it was stopped.
    fn activate_reverse_link(&mut self, id: &LinkId, operation: &LinkOperation) {
        let Some(back) = self.links.get_mut(id).map(Arc::make_mut) else { return };
        back.operations.latest = None;
        back.is_preparing = false;
        // After a wave, new topics still go in the forward direction.
        back.operations.has_ended_auto_create &= operation.is_wave;
        if let Some(deleted) = self.deleted_mirrors.get_mut(id).map(Arc::make_mut) {
            for mirror in back.mirrors.values() {
                deleted.remove(&mirror.source_topic);
                back.deleted_mirror_ids.remove(&mirror.source_topic);
            }
        }
    }

    /// Records the state of every topic. The topics that are still pending get the state `unfinished`.
    fn end_operation(
        &mut self,
        link: &Link,
        phase: Phase,
        unfinished: &TopicState,
    ) -> Result<&mut LinkOperation, CommandError> {
        let before = link.running_operation().ok_or_else(|| stale(link))?;
        let states: Vec<_> =
            before.topics.iter().map(|(name, topic)| self.topic_state(link, before, name, topic)).collect();
        for side in [Side::Source, Side::Destination] {
            self.lift_deletion_blocks(link, side, |_| !before.kind.stops_mirrors());
        }
        let operation = self.operation_mut(link)?;
        operation.phase = phase;
        for (topic, state) in operation.topics.values_mut().zip(states) {
            topic.state = if state.is_pending() { unfinished.clone() } else { state };
        }
        Ok(operation)
    }

    pub(super) fn operation_mut(&mut self, link: &Link) -> Result<&mut LinkOperation, CommandError> {
        self.link_mut(&link.id)?.operations.latest.as_mut().map(Arc::make_mut).ok_or_else(|| stale(link))
    }

    pub(super) fn link_before_change(&self, id: &LinkId) -> Result<Arc<Link>, CommandError> {
        self.links.get(id).cloned().ok_or_else(|| CommandError::not_found("link", &id.0))
    }
}

pub(super) fn new_topic(
    source_topic: &Arc<str>,
    failback: Option<TopicFailback>,
    state: TopicState,
) -> OperationTopic {
    OperationTopic { source_topic: source_topic.clone(), failback, state, promoted: None }
}

/// Returns the topics whose promoted mirrors have left the link, so that a failover can report their stops.
fn reversed_topics(promotion: &LinkOperation) -> Topics {
    let reversed = promotion.topics.iter().filter(|(_, topic)| topic.promoted.is_some());
    reversed
        .map(|(name, topic)| {
            (name.clone(), OperationTopic { failback: None, state: TopicState::Done, ..topic.clone() })
        })
        .collect()
}

/// Returns the selected topics for which auto-create has reported no mirror, and that still have none.
fn known_unmirrored(link: &Link) -> Names {
    let Some(risk) = link.risks.get(&RiskKind::TopicNotMirrored) else { return Names::default() };
    let Names { first, count } = &risk.observed.topics;
    let (mirrored, first): (Vec<_>, _) = first.iter().cloned().partition(|topic| {
        link.mirrors.contains_key(&*link.mirror_name(topic)) && link.copy_in_place_of(topic).is_none()
    });
    Names { first, count: count.saturating_sub(mirrored.len() as u64) }
}

fn illegal(link: &Link, why: &str) -> CommandError {
    CommandError::Illegal(format!("link '{}' {why}", link.name))
}

fn stale(link: &Link) -> CommandError {
    CommandError::Stale(format!("the operation of link '{}'", link.name))
}
