//! Plays the node that runs a link's operation. It takes the steps that the catalog has made due.

use std::sync::Arc;

use catalog::failback::FailbackMode;
use catalog::link_operation::{
    OperationKind, OperationRequest, OperationStep, Phase, ReverseMirror, TopicFailback, TopicState,
};
use catalog::stop::{StopKind, StoppedPartition};
use catalog::{Action, Link, LinkId, MirrorStatus, MirrorTopic};
use kafka::api::groups::RETENTION_MS;
use offset_rules::kept_commits::KeptCommits;
use offset_rules::revert::{self, RevertFacts};
use operations::actions::link_operation::Decision;
use operations::error::ApiResult;

use crate::cluster::{Log, PARTITIONS};
use crate::events::Requests;
use crate::fleet::{destination, source};
use crate::judge::{Fault, Played};
use crate::mirrors::new_mirror;
use crate::offset_sync::Occasion;
use crate::world::{Place, World};

impl World {
    /// Shows the plan to the operator, and returns its request.
    pub fn accept(&mut self, link: &Link, decided: ApiResult<Decision>) -> Result<OperationRequest, Fault> {
        let Decision { plan, request } = decided.map_err(|error| Fault::Refused(error.message))?;
        if let Some(refusal) = plan.refusal() {
            return Err(Fault::Refused(refusal));
        }
        for warning in plan.warnings {
            self.note(|| format!("  the plan warns: {warning}"));
            self.judge.warnings.insert((source(link), warning));
        }
        Ok(request)
    }

    pub fn run(&mut self, id: &LinkId, request: OperationRequest) -> Played {
        self.apply(Action::RequestOperation { link: id.clone(), request })?;
        let operation = self.link(id).running_operation().cloned();
        let operation =
            operation.ok_or_else(|| Fault::Refused("the operation has not started".to_owned()))?;
        if operation.phase == Phase::Held {
            let topics = operation.topics.keys().cloned().collect();
            self.apply(Action::BlockQuietSources { link: id.clone(), topics })?;
            self.advance_blocks(id)?;
            self.advance(id, OperationStep::Release)?;
        }
        self.stop_mirrors(id)?;
        for (name, topic) in &operation.topics {
            let link = self.link(id);
            if self.fleet.catalog.topic_state(&link, &operation, name, topic) == TopicState::FailbackDue {
                let back = self.link(operation.receiving_link(&link).expect("a link for the new mirror"));
                self.turn(&link, name, &back, topic.failback == Some(TopicFailback::Mirror))?;
            }
        }
        // A revert ends only when the sync has given the groups their offsets back.
        if operation.kind == OperationKind::Revert {
            self.copy(&self.link(id));
            self.sync_offsets(id, Requests::Answered)?;
        }
        self.advance(id, OperationStep::End { unmirrored: None })
    }

    fn advance(&mut self, id: &LinkId, step: OperationStep) -> Played {
        let number = self.link(id).operations.number;
        self.apply(Action::AdvanceOperation { link: id.clone(), number, step })
    }

    fn stop_mirrors(&mut self, id: &LinkId) -> Played {
        let stopping = |link: &Link| {
            Vec::from_iter(
                link.mirrors.values().filter(|mirror| mirror.status == MirrorStatus::PendingStopped).cloned(),
            )
        };
        let mut is_promotion = false;
        for mirror in stopping(&self.link(id)) {
            let (key, stop) = (self.link(id).key(&mirror.name), mirror.stop.as_ref().expect("stopping"));
            self.assign(&key)?;
            if stop.kind == StopKind::Promote {
                is_promotion = true;
                let (producer, requested_at_ms) = (mirror.producer.expect("set up"), stop.requested_at_ms);
                self.apply(Action::FenceMirror { mirror: key, producer, requested_at_ms })?;
            }
        }
        let link = self.link(id);
        let mirrors = stopping(&link);
        if !mirrors.is_empty() {
            self.take_inventory(&link, false)?;
        }
        if is_promotion {
            self.sync_offsets_of(&link, &mirrors, Occasion::Final)?;
        }
        let topics =
            revert::records(&revert::awaiting_record(&link, self.now_ms), &self[destination(&link)].groups);
        if !topics.is_empty() {
            self.apply(Action::RecordStopOffsets { link: id.clone(), topics })?;
        }
        mirrors.iter().try_for_each(|mirror| self.stop(&link, mirror, is_promotion))?;
        self.create_patterns(&self.link(id))
    }

    fn stop(&mut self, link: &Link, mirror: &MirrorTopic, is_promotion: bool) -> Played {
        let stream = self[destination(link)].topics[&mirror.name].stream;
        self.judge.has_lived_at.insert((stream, destination(link)));
        let ends = self[destination(link)].topics[&mirror.name].ends();
        let original =
            self[source(link)].topics.get(&mirror.source_topic).filter(|_| self.is_up(source(link)));
        let source_ends = original.map(Log::ends);
        let ended = |index: usize| StoppedPartition {
            records_end: ends[index],
            log_end: ends[index],
            source_end: source_ends.as_ref().map(|ends| ends[index]),
        };
        let ends: Vec<_> = PARTITIONS.map(ended).into();
        let is_drill = self.fleet.catalog.stops_as_drill(link, mirror, &ends);
        self.open_mirror(link, &mirror.name, is_drill)?;
        self.write_acls_at_stop(link, mirror, is_promotion)?;
        self.apply(Action::MirrorStopped {
            mirror: link.key(&mirror.name),
            producer: mirror.producer.expect("set up"),
            assignment_epoch: mirror.manager_assignment().expect("assigned").epoch,
            ends,
            remarks: Vec::new(),
        })
    }

    /// Sets up the mirror on `back` that the operation has planned for the link's topic.
    fn turn(&mut self, link: &Link, name: &Arc<str>, back: &Link, is_new: bool) -> Played {
        if is_new {
            let new = new_mirror(back.key(name), name, &self[source(back)].topics[name]);
            self.submit_mirror(link, name, ReverseMirror::New(new))?;
            return self.set_up_new(&back.key(name));
        }
        if back.id == link.id {
            self.undo_commits(link, &link.mirrors[name]);
        }
        let plan = self.compare_logs(link, &link.mirrors[name], back);
        let (key, mode) = (plan.command.mirror.mirror.clone(), plan.command.mode);
        let stream = self[source(back)].topics[&plan.command.mirror.source_topic].stream;
        self.submit_mirror(link, name, plan.into_reverse_mirror())?;
        self.pad(&key)?;
        if mode == FailbackMode::Restore {
            self.advance_blocks(&back.id)?;
            self.write_before_deletion(&Place(destination(back), key.topic.clone()))?;
            self[destination(back)].delete_topic(&key.topic);
            self.create_topic(&Place(destination(back), key.topic.clone()), stream);
        }
        self.advance_blocks(&back.id)?;
        self.set_up(&key)?;
        self.trim(&key)?;
        self.advance_blocks(&back.id)?;
        // An empty topic would look unused to the other links.
        if mode == FailbackMode::Restore {
            self.copy(&self.link(&back.id));
        }
        Ok(())
    }

    fn submit_mirror(&mut self, link: &Link, name: &Arc<str>, mirror: ReverseMirror) -> Played {
        self.advance(&link.id, OperationStep::Failback(vec![(name.clone(), mirror)]))?;
        match self.link(&link.id).running_operation().map(|operation| &operation.topics[name].state) {
            Some(TopicState::Failed(why)) => Err(Fault::Refused(why.to_string())),
            _ => Ok(()),
        }
    }

    fn undo_commits(&mut self, link: &Link, mirror: &MirrorTopic) {
        let mut facts = RevertFacts {
            at_destination: self[destination(link)].positions_in(&[&mirror.name].into()),
            at_source: self[source(link)].positions_in(&[&mirror.source_topic].into()),
        };
        let kept = KeptCommits::take(&self.fleet.catalog, link, &mut facts);
        let mut plan = facts.plan(link);
        kept.add_to(&mut plan);
        for (site, positions) in [(source(link), kept.at_source), (destination(link), plan.commits)] {
            for (group, commits) in positions {
                self.commit(site, &group, &commits, Some(RETENTION_MS));
            }
        }
    }
}
