//! Applies every status change of a mirror topic, from setup to deletion. The documentation has the full
//! state table, and a test checks the table against this code.

use std::sync::Arc;

use super::ApplyResult;
use crate::Feature;
use crate::command::{CommandError, Outcome};
use crate::cuts::{PARTIAL_FAILOVER, Verdict};
use crate::failback::FailbackMode;
use crate::fillers::FIRST_COPY;
use crate::model::{
    Catalog, Divergence, Failure, Link, MirrorKey, MirrorStatus, MirrorTopic, ProducerIdentity, TopicId,
};
use crate::stop::{Stop, StopKind, StoppedPartition};
use crate::whereabouts::Side;

impl Catalog {
    pub(super) fn mirror_ready(
        &mut self,
        key: &MirrorKey,
        topic_id: TopicId,
        producer: ProducerIdentity,
        at_ms: i64,
    ) -> ApplyResult {
        let has_first_copies =
            self.links.get(&key.link).is_some_and(|link| Link::fills_gaps_by(&link.configs, FIRST_COPY));
        let mirror = self.mirror_mut(key)?;
        // The producer identity is fixed for the life of the mirror. A late result of a second setup must not
        // replace it.
        if mirror.producer.is_some() {
            return Err(CommandError::Stale(format!("mirror topic '{}'", mirror.name)));
        }
        // A marker of a later attempt could otherwise reach the source when that is a mirror again.
        let skip = mirror.pending_skip().cloned();
        if skip.as_ref().is_some_and(|skip| !skip.unfenced.is_empty()) {
            return Err(CommandError::Stale(format!("mirror topic '{}'", mirror.name)));
        }
        mirror.end_preparation()?;
        mirror.destination_topic_id = topic_id;
        mirror.producer = Some(producer);
        mirror.reset_first_copy(has_first_copies);
        if mirror.status == MirrorStatus::PendingMirror {
            mirror.set_status(MirrorStatus::Active, at_ms);
        }
        self.forget_departures_ended_by(key);
        let mirror = self.mirror_mut(key)?;
        if std::mem::take(&mut mirror.is_reverting) {
            return self.finish_revert(key);
        }
        let Some(former) = mirror.former_source.clone() else { return Ok(Outcome::Done) };
        // A restore has deleted the old topic, so its description is no longer needed.
        mirror.former_source.take_if(|former| former.mode == FailbackMode::Restore);
        // A restored topic has a new id, and is no successor.
        if let Ok(forward) = self.link_mut(&former.stopped_mirror.link)
            && let Some(excluded) = forward.deleted_mirror_ids.get_mut(&key.topic)
        {
            *excluded = topic_id;
        }
        self.finish_failback(&former.stopped_mirror)?;
        skip.map_or(Ok(Outcome::Done), |skip| self.empty_partitions(key, &skip, at_ms))
    }

    pub(super) fn fail_partition(
        &mut self,
        key: &MirrorKey,
        index: u32,
        epoch: u64,
        failure: Failure,
        at_ms: i64,
    ) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        let is_fenced = mirror.is_fenced();
        let stale = CommandError::Stale(format!("mirror topic '{}' partition {index}", key.topic));
        let Some(partition) = mirror.partitions.get_mut(index as usize) else { return Err(stale) };
        if partition.assignment.as_ref().is_none_or(|a| a.epoch != epoch) {
            return Err(stale);
        }
        // Once the mirror is fenced, appends are expected to fail.
        if partition.failure.is_some() || is_fenced {
            return Ok(Outcome::Unchanged);
        }
        partition.divergence = Divergence::from_failure(&failure).or(partition.divergence);
        partition.failure = Some(failure);
        if mirror.is_landing() {
            return Ok(Outcome::Done);
        }
        mirror.release();
        let was_promoting = mirror.stop.is_some();
        mirror.set_failed(at_ms);
        self.forget_unfinished(key);
        if was_promoting { self.on_promotion_dropped(key, at_ms) } else { Ok(Outcome::Done) }
    }

    /// Fails a mirror that cannot be set up. After setup, only individual partitions fail. The command is
    /// then rejected, because it comes from a node that stalled in a setup that another node has since
    /// completed.
    pub(super) fn fail_mirror(&mut self, key: &MirrorKey, failure: Failure, at_ms: i64) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        if mirror.producer.is_some() {
            return Err(CommandError::Stale(format!("mirror topic '{}'", key.topic)));
        }
        if mirror.is_reverting {
            self.abandon_revert(key, &failure.message)?;
            // The next plan must not try to keep a log that the set-up has found to differ.
            if failure.error == crate::MirrorError::DestinationLogDiverged {
                self.mirror_mut(key)?.partitions[0].failure.get_or_insert(failure);
            }
            return Ok(Outcome::Done);
        }
        for partition in &mut mirror.partitions {
            partition.failure.get_or_insert_with(|| failure.clone());
        }
        mirror.set_failed(at_ms);
        Ok(Outcome::Done)
    }

    pub(super) fn pause_mirror(&mut self, key: &MirrorKey, at_ms: i64) -> ApplyResult {
        let mirror = self.mirror_or_copy_mut(key)?;
        match mirror.status {
            MirrorStatus::Paused => Ok(Outcome::Unchanged),
            MirrorStatus::Active | MirrorStatus::PendingMirror => {
                mirror.set_status(MirrorStatus::Paused, at_ms);
                mirror.release();
                Ok(Outcome::Done)
            }
            MirrorStatus::Failed => {
                Err(mirror.illegal("is FAILED: fix the cause and resume it, or delete it"))
            }
            MirrorStatus::PendingStopped | MirrorStatus::Stopped => Err(mirror.illegal(mirror.stop_hint())),
        }
    }

    pub(super) fn resume_mirror(&mut self, key: &MirrorKey, at_ms: i64) -> ApplyResult {
        self.revive(key)?;
        let mirror = self.mirror_mut(key)?;
        // Do not retry a rejected adoption. The source may have deleted the differing records since, and a
        // second check would then pass.
        if mirror.is_unverified_adoption() && mirror.first_failure().is_some() {
            return Err(mirror.illegal(
                "could not be adopted: delete the mirror, which keeps the topic, and request the \
                     adoption again",
            ));
        }
        match mirror.status {
            MirrorStatus::Paused | MirrorStatus::Failed => {}
            MirrorStatus::PendingMirror | MirrorStatus::Active => return Ok(Outcome::Unchanged),
            MirrorStatus::PendingStopped | MirrorStatus::Stopped => {
                return Err(mirror.illegal(mirror.stop_hint()));
            }
        }
        mirror.retry_first_copy();
        mirror.partitions.iter_mut().for_each(|partition| partition.retry());
        let ready = mirror.producer.is_some();
        mirror.set_status(if ready { MirrorStatus::Active } else { MirrorStatus::PendingMirror }, at_ms);
        Ok(Outcome::Done)
    }

    /// During a rescue, the standby's topic may be the only one that has the records.
    pub(super) fn check_is_not_rescued(&self, key: &MirrorKey) -> Result<(), CommandError> {
        let link = self.links.get(&key.link).filter(|link| link.is_rescuing(&key.topic));
        match link.and_then(|link| Some((&link.name, link.mirror_or_copy(&key.topic)?))) {
            Some((link, mirror)) => Err(mirror.illegal(&format!(
                "is being rescued; wait for that, or run 'lockstep link rescue {link} --cancel' first"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn delete_mirror(&mut self, key: &MirrorKey) -> ApplyResult {
        if self.link_mut(&key.link)?.kept_copies.remove(&key.topic).is_some() {
            self.remember_former_mirror(key);
            return Ok(Outcome::Done);
        }
        let mirror = self.mirror_mut(key)?;
        if mirror.status == MirrorStatus::PendingStopped {
            let last_resort = if mirror.is_fenced() { ABANDON } else { "" };
            return Err(mirror.illegal(&format!("{}{last_resort}", mirror.stop_hint())));
        }
        self.remove_mirror(key)
    }

    pub(super) fn abandon_mirror(&mut self, key: &MirrorKey) -> ApplyResult {
        let mirror = self.mirror_or_copy_mut(key)?;
        if mirror.status != MirrorStatus::PendingStopped || !mirror.is_fenced() {
            return Err(mirror.illegal("is not waiting for its fence, so there is no stop to abandon"));
        }
        self.remove_mirror(key)
    }

    fn remove_mirror(&mut self, key: &MirrorKey) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        let stopped = mirror.stop.as_ref().map(|stop| stop.kind);
        let is_pending_failback = mirror.is_pending_failback();
        let source_topic = mirror.source_topic.clone();
        let source_topic_id = mirror.source_topic_id;
        if mirror.source_deletion.is_none() {
            self.check_deleted_mirrors(&key.link, &source_topic)?;
            self.exclude_from_auto_create(&key.link, source_topic, source_topic_id);
        }
        self.unassign_all(key)?;
        self.spare_topics(key, &[Side::Source, Side::Destination]);
        self.pass_on_departure(key);
        let link = self.link_mut(&key.link)?;
        link.before_removal(&key.topic);
        link.mirrors.remove(&key.topic);
        self.restored_offsets.remove(key);
        self.forget_unfinished(key);
        self.remember_former_mirror(key);
        if let Some(kind) = stopped {
            self.remember_stopped(key, kind);
        } else if is_pending_failback {
            self.remember_abandoned_failback(key);
        }
        Ok(Outcome::Done)
    }

    /// Removes all assignments and handovers of the mirror. Any later owner gets a higher assignment epoch.
    pub(super) fn unassign_all(&mut self, key: &MirrorKey) -> Result<(), CommandError> {
        let mirror = self.mirror_mut(key)?;
        let taken = mirror.partitions.iter_mut().filter_map(|partition| partition.assignment.take());
        let manager = std::mem::take(&mut mirror.manager).assignment;
        let highest = taken.chain(manager).map(|assignment| assignment.epoch).max().unwrap_or_default();
        self.fleet.deleted_epoch_max = self.fleet.deleted_epoch_max.max(highest);
        self.fleet.hand_overs.retain(|hand_over, _| hand_over.mirror != *key);
        Ok(())
    }

    pub(super) fn promote(&mut self, key: &MirrorKey, at_ms: i64) -> ApplyResult {
        if let Some(copy) = self.kept_copy(key) {
            return Err(copy.illegal("has no source topic and cannot catch up: fail it over, or delete it"));
        }
        let mirror = self.mirror_mut(key)?;
        match (mirror.status, &mirror.stop) {
            (MirrorStatus::Stopped, _)
            | (MirrorStatus::PendingStopped, Some(Stop { kind: StopKind::Promote, .. })) => {
                Ok(Outcome::Unchanged)
            }
            (MirrorStatus::PendingStopped, _) => Err(mirror.illegal("is already being failed over")),
            (MirrorStatus::Failed, _) => Err(mirror.illegal(FAILED_PARTITION)),
            _ if mirror.awaits_preparation() => Err(mirror.illegal(NOT_PREPARED)),
            _ if mirror.producer.is_none() => Err(mirror.illegal(NOT_SET_UP)),
            // A paused mirror can also have a failed partition.
            _ if mirror.first_failure().is_some() => Err(mirror.illegal(FAILED_PARTITION)),
            _ => {
                mirror.begin_stop(StopKind::Promote, at_ms);
                Ok(Outcome::Done)
            }
        }
    }

    pub(super) fn cancel_promotion(&mut self, key: &MirrorKey, at_ms: i64) -> ApplyResult {
        let mirror = self.mirror_or_copy_mut(key)?;
        match &mirror.stop {
            Some(Stop { kind: StopKind::Promote, fenced_at_ms: None, before, .. }) => {
                let before = *before;
                mirror.stop = None;
                mirror.set_status(before, at_ms);
                self.forget_unfinished(key);
                self.on_promotion_dropped(key, at_ms)
            }
            Some(_) if mirror.status == MirrorStatus::Stopped => {
                Err(mirror.illegal("has STOPPED, which only a revert of its link can undo"))
            }
            Some(_) => Err(mirror.illegal("is already being fenced, so the stop cannot be cancelled")),
            None => Err(mirror.illegal("is not being promoted")),
        }
    }

    pub(super) fn fail_over(&mut self, key: &MirrorKey, at_ms: i64) -> ApplyResult {
        self.reinstate(key)?;
        let found = self.links.get(&key.link).zip(self.mirror(key));
        let needs_cut = found.is_some_and(|(link, mirror)| link.needs_cut(mirror));
        let mirror = self.mirror_mut(key)?;
        if mirror.status == MirrorStatus::Stopped || mirror.is_fenced() || mirror.is_landing() {
            return Ok(Outcome::Unchanged);
        }
        match &mut mirror.stop {
            Some(stop) => {
                stop.kind = StopKind::FailOver;
                stop.requested_at_ms = at_ms;
                stop.fenced_at_ms = Some(at_ms);
                stop.reversal = None;
            }
            None if mirror.producer.is_none() => return Err(mirror.illegal(NOT_SET_UP)),
            None => mirror.begin_stop(StopKind::FailOver, at_ms),
        }
        mirror.release();
        let needs_cut = needs_cut && mirror.source_deletion.is_none();
        mirror.cut.verdict = needs_cut.then(|| Verdict::Inconsistent(PARTIAL_FAILOVER.into()));
        Ok(Outcome::Done)
    }

    /// Records that the promotion has caught up. No more records are appended from now on.
    pub(super) fn fence(
        &mut self,
        key: &MirrorKey,
        producer: ProducerIdentity,
        requested_at_ms: i64,
        at_ms: i64,
    ) -> ApplyResult {
        if self.links.get(&key.link).is_some_and(|link| link.holds_promotion(&key.topic))
            || self.lacks_late_block(key)
        {
            return Err(CommandError::Stale(format!("mirror topic '{}'", key.topic)));
        }
        let mirror = self.mirror_with_producer(key, producer)?;
        let has_fillers = mirror.leader_fillers().next().is_some();
        match &mut mirror.stop {
            // The command refers to a different promotion, so the current one may not have caught up.
            Some(stop) if stop.requested_at_ms != requested_at_ms => {
                Err(CommandError::Stale(format!("mirror topic '{}'", key.topic)))
            }
            Some(Stop { fenced_at_ms: Some(_), .. }) => Ok(Outcome::Unchanged),
            // The proposer's copy of the catalog did not show these fillers, or this failover, yet.
            Some(stop) if has_fillers || stop.kind == StopKind::FailOver => {
                Err(CommandError::Stale(format!("mirror topic '{}'", key.topic)))
            }
            Some(stop) => {
                stop.fenced_at_ms = Some(at_ms);
                mirror.release();
                Ok(Outcome::Done)
            }
            // The promotion was cancelled, or a partition has failed.
            None => Err(CommandError::Stale(format!("mirror topic '{}'", key.topic))),
        }
    }

    pub(super) fn complete_stop(
        &mut self,
        key: &MirrorKey,
        producer: ProducerIdentity,
        epoch: u64,
        ends: Vec<StoppedPartition>,
        remarks: Vec<Arc<str>>,
        at_ms: i64,
    ) -> ApplyResult {
        let stale = || CommandError::Stale(format!("mirror topic '{}'", key.topic));
        let record = self.acls.get(&key.link).filter(|_| self.supports(Feature::Homes));
        let acls_as_of_ms = record.map(|record| record.as_of_ms);
        let mirror = self.mirror_with_producer(key, producer)?;
        if mirror.status == MirrorStatus::Stopped {
            return Ok(Outcome::Unchanged);
        }
        let first = mirror.manager_assignment();
        if first.is_none_or(|assignment| assignment.epoch != epoch) {
            return Err(stale());
        }
        let partitions = mirror.partitions.len();
        let stop = mirror.stop.as_mut().filter(|stop| stop.fenced_at_ms.is_some()).ok_or_else(stale)?;
        if ends.len() != partitions {
            return Err(stale());
        }
        stop.ends = ends;
        stop.remarks = remarks;
        mirror.acls_as_of_ms = acls_as_of_ms.filter(|_| stop.kind == StopKind::FailOver);
        mirror.set_status(MirrorStatus::Stopped, at_ms);
        self.link_mut(&key.link)?.check_landed_ends(&key.topic);
        self.mark_unfinished_as_stopped(key);
        self.unassign_all(key)?;
        Ok(Outcome::Done)
    }

    /// Returns the mirror if it still has this producer identity. A recreated mirror with the same name has a
    /// different identity.
    pub(super) fn mirror_with_producer(
        &mut self,
        key: &MirrorKey,
        producer: ProducerIdentity,
    ) -> Result<&mut MirrorTopic, CommandError> {
        let mirror = self.mirror_mut(key)?;
        match mirror.producer == Some(producer) {
            true => Ok(mirror),
            false => Err(CommandError::Stale(format!("mirror topic '{}'", key.topic))),
        }
    }
}

const FAILED_PARTITION: &str = "has a failed partition and cannot catch up: fix the cause and resume it, or fail it over with the \
     records that it has";

const ABANDON: &str = "; if its destination is permanently lost, delete it with --abandon";

const NOT_PREPARED: &str = "waits for 'lockstep link prepare', and has no records yet: finish that first";

const NOT_SET_UP: &str = "is not set up yet, so there is nothing to stop: delete it instead";

impl MirrorTopic {
    pub(super) fn illegal(&self, why: &str) -> CommandError {
        CommandError::Illegal(format!("mirror topic '{}' {why}", self.name))
    }

    /// Returns the error text for a command that is not allowed because the mirror is stopping or has
    /// stopped.
    fn stop_hint(&self) -> &'static str {
        match &self.stop {
            Some(_) if self.status == MirrorStatus::Stopped => {
                "has STOPPED: its topic is now an ordinary topic"
            }
            Some(Stop { kind: StopKind::Promote, fenced_at_ms: None, .. }) => {
                "is being promoted: cancel the promotion first, or fail it over"
            }
            _ => "is stopping, and the stop cannot be cancelled",
        }
    }

    fn begin_stop(&mut self, kind: StopKind, at_ms: i64) {
        let fenced_at_ms = (kind == StopKind::FailOver).then_some(at_ms);
        let before = self.status;
        self.late_block = None;
        self.return_block = None;
        self.stop = Some(Stop {
            kind,
            requested_at_ms: at_ms,
            before,
            fenced_at_ms,
            ends: Vec::new(),
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        });
        self.set_status(MirrorStatus::PendingStopped, at_ms);
    }

    /// Sets the status to FAILED and cancels a promotion in progress, which can no longer catch up. A paused
    /// mirror stays PAUSED, because FAILED would restart its healthy partitions.
    pub(super) fn set_failed(&mut self, at_ms: i64) {
        if self.status != MirrorStatus::Paused {
            self.stop = None;
            self.set_status(MirrorStatus::Failed, at_ms);
        }
    }

    pub(super) fn set_status(&mut self, status: MirrorStatus, at_ms: i64) {
        if self.status != status {
            self.status = status;
            self.status_since_ms = at_ms;
        }
    }
}
