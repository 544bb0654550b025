//! A mirror that has stopped and its source change places.

use std::sync::Arc;

use super::Applied;
use crate::command::{Outcome, Refusal};
use crate::fail_back::{FailBack, FormerSource, Way};
use crate::model::{Catalog, MirrorKey, MirrorStatus, MirrorTopic};
use crate::stop::{Stop, StopKind};

/// Builds before it remember a failover also when its topic has come back.
const SETTLED_FROM_LEVEL: u32 = 15;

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
        changed.try_to_fail_back(asked, at_ms)?;
        *self = changed;
        Ok(Outcome::Done)
    }

    fn try_to_fail_back(&mut self, asked: FailBack, at_ms: i64) -> Result<(), Refusal> {
        let FailBack { stopped: of, producer, way, topic_id, ends, mirror: new, is_paused } = asked;
        let stopped = self.mirror(&of).ok_or_else(|| Refusal::not_found("mirror topic", &of.topic))?.clone();
        let stop = stopped.stopped()?;
        let changed = || Refusal::Stale(format!("mirror topic '{}'", of.topic));
        if stopped.producer != producer {
            return Err(changed());
        }
        let (there, back) = (self.links.get(&of.link), self.links.get(&new.mirror.link));
        let (there, back) = there.zip(back).ok_or_else(changed)?;
        let leads_back = back.source_cluster_id == there.destination_cluster_id
            && back.destination_cluster_id == there.source_cluster_id;
        if !leads_back || new.mirror.topic != stopped.source_topic || new.source_topic != of.topic {
            return Err(stopped.illegal(&format!("isn't what link '{}' would bring back", back.name)));
        }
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
        // Whoever owned it as a mirror before had an assignment epoch up to this one.
        let round = self.fleet.deleted_epoch_max;
        let mirror = self.mirror_mut(&key)?;
        mirror.former = Some(Arc::new(FormerSource { way, of, topic_id, ends, round }));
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
