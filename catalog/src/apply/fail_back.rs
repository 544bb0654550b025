//! A mirror and its source change places, once it has stopped.

use std::sync::Arc;

use super::Applied;
use crate::command::{Action, Command, Outcome, Refusal};
use crate::fail_back::{FailBack, FormerSource, Way};
use crate::model::{Catalog, MirrorKey, MirrorStatus, MirrorTopic};
use crate::stop::{Stop, StopKind};

/// Builds before it remember a failover also when its topic has come back.
const SETTLED_FROM_LEVEL: u32 = 15;
/// Builds before it reverse only a mirror that has stopped.
const PROMOTES_FROM_LEVEL: u32 = 16;

impl MirrorTopic {
    /// How it stopped.
    ///
    /// # Errors
    /// It hasn't.
    pub fn stopped(&self) -> Result<&Stop, Refusal> {
        let stop = self.stop.as_ref().filter(|_| self.status == MirrorStatus::Stopped);
        stop.ok_or_else(|| self.illegal("hasn't stopped: promote it first, or fail it over"))
    }
}

impl Catalog {
    pub(super) fn fail_back(&mut self, asked: FailBack, at_ms: i64) -> Applied {
        // Several changes, each of which may be refused. A copy is one of pointers.
        let mut changed = self.clone();
        match self.promotes_first(&asked) {
            true => changed.promote_to_reverse(asked, at_ms)?,
            false => changed.try_to_fail_back(asked, at_ms)?,
        }
        *self = changed;
        Ok(Outcome::Done)
    }

    pub(super) fn promotes_first(&self, asked: &FailBack) -> bool {
        let runs = self.mirror(&asked.stopped).is_some_and(|mirror| mirror.status != MirrorStatus::Stopped);
        runs && asked.way == Way::Reverse && self.level() >= PROMOTES_FROM_LEVEL
    }

    fn promote_to_reverse(&mut self, asked: FailBack, at_ms: i64) -> Result<(), Refusal> {
        self.promote(&asked.stopped, at_ms)?;
        // What is known to be in the way is told now, before anything is final.
        self.check_leads_back(&asked)?;
        if let Some(back) = self.links.get(&asked.mirror.mirror.link).filter(|back| back.is_paused()) {
            let message = format!(
                "link '{}' on '{}', which leads back, is paused: resume it first",
                back.name, back.destination
            );
            return Err(Refusal::Illegal(message));
        }
        self.clone().create_mirror(asked.mirror.clone(), at_ms)?;
        if let Some(stop) = &mut self.mirror_mut(&asked.stopped)?.stop {
            stop.reversal = Some(Arc::new(asked));
        }
        Ok(())
    }

    /// The mirror has stopped. Where it was to be reversed and can't be any more, it stays so, and says why.
    pub(super) fn go_on_with_reversal(&mut self, key: &MirrorKey, at_ms: i64) {
        let Some(stop) = self.stop_mut(key) else { return };
        let Some(mut asked) = stop.reversal.take().map(Arc::unwrap_or_clone) else { return };
        // The set-up looks whether the source ends there, also where that didn't answer now.
        asked.ends = stop.ends.iter().map(|end| end.source_end.unwrap_or(end.records_end)).collect();
        asked.mirror.partitions = asked.ends.len() as u32;
        let (new, remarks) = (asked.mirror.mirror.clone(), stop.remarks.clone());
        if let Err(refusal) = self.apply(Command { at_ms, action: Action::FailBack(asked) }) {
            let remark = format!("it was promoted, but not reversed: {refusal}");
            self.stop_mut(key).into_iter().for_each(|stop| stop.remarks.push(remark.as_str().into()));
        } else if let Some(former) = self.mirror_mut(&new).ok().and_then(|mirror| mirror.former.as_mut()) {
            Arc::make_mut(former).remarks = remarks;
        }
    }

    fn stop_mut(&mut self, key: &MirrorKey) -> Option<&mut Stop> {
        self.mirror_mut(key).ok()?.stop.as_mut()
    }

    /// It is the mirror that was looked at, and the new one would be its source.
    fn check_leads_back(&self, asked: &FailBack) -> Result<(), Refusal> {
        let FailBack { stopped: of, mirror: new, .. } = asked;
        let changed = || Refusal::Stale(format!("mirror topic '{}'", of.topic));
        let mirror =
            self.mirror(of).filter(|mirror| mirror.producer == asked.producer).ok_or_else(changed)?;
        let there = self.links.get(&of.link).ok_or_else(changed)?;
        let back = self.links.get(&new.mirror.link);
        let back = back
            .ok_or_else(|| mirror.illegal("has lost the link that leads back: create one, and ask again"))?;
        let leads_back = back.source_cluster_id == there.destination_cluster_id
            && back.destination_cluster_id == there.source_cluster_id;
        if !leads_back || new.mirror.topic != mirror.source_topic || new.source_topic != of.topic {
            return Err(mirror.illegal(&format!("isn't what link '{}' would bring back", back.name)));
        }
        Ok(())
    }

    fn try_to_fail_back(&mut self, asked: FailBack, at_ms: i64) -> Result<(), Refusal> {
        let stopped = self.mirror(&asked.stopped).cloned();
        let stopped = stopped.ok_or_else(|| Refusal::not_found("mirror topic", &asked.stopped.topic))?;
        let stop = stopped.stopped()?;
        self.check_leads_back(&asked)?;
        let FailBack { stopped: of, way, topic_id, ends, mirror: new, is_paused, .. } = asked;
        if way == Way::Reverse
            && let Some(difference) = stop.difference(&ends)
        {
            return Err(stopped.illegal(&format!(
                "can't be reversed, its source has changed since: {difference}; truncate-and-restore shows them, \
                 exports them, and mirrors the topic anew"
            )));
        }
        let key = new.mirror.clone();
        if self.mirror(&key).is_some_and(|before| is_given_up(before, &of)) {
            self.take_away(&key)?;
            self.link_mut(&key.link)?.mirrors.remove(&key.topic);
        }
        self.forget(&of.link, stopped.source_topic.clone())?;
        self.create_mirror(new, at_ms)?;
        let topic = self.found_topic(topic_id, ends);
        let mirror = self.mirror_mut(&key)?;
        mirror.former = Some(Arc::new(FormerSource { way, of, topic, remarks: Vec::new() }));
        mirror.history = stopped.history.clone();
        if is_paused {
            mirror.status = MirrorStatus::Paused;
        }
        Ok(())
    }

    /// The topic is a mirror again: the one that it was the source of is none any more, nor has it stopped.
    pub(super) fn change_places(&mut self, of: &MirrorKey) -> Result<(), Refusal> {
        let Some(stopped) = self.mirror(of).filter(|mirror| mirror.status == MirrorStatus::Stopped) else {
            return Ok(());
        };
        // Both ends agree again, as after a promotion: nothing is left of a failover that should keep ACLs from being deleted.
        let kind = match self.level() >= SETTLED_FROM_LEVEL {
            true => StopKind::Promote,
            false => stopped.stopped()?.kind,
        };
        self.link_mut(&of.link)?.mirrors.remove(&of.topic);
        self.remember_stopped(of, kind);
        Ok(())
    }
}

/// An earlier try to bring the same topic back, which has failed.
fn is_given_up(before: &MirrorTopic, of: &MirrorKey) -> bool {
    let is_same = before.former.as_ref().is_some_and(|former| former.of == *of);
    is_same && before.producer.is_none() && before.status == MirrorStatus::Failed
}
