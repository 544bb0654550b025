//! Records the deletions that mirrors delay, and the jumps of groups (ADR 38).

use std::sync::Arc;

use super::ApplyResult;
use crate::audit::Change;
use crate::delay::{DelayUpdate, Delayed};
use crate::events::{LinkName, truncate_message};
use crate::{Catalog, LinkId, MirrorTopic, Outcome};

impl Catalog {
    /// Skips the updates that are outdated.
    pub(super) fn record_delays(
        &mut self,
        id: &LinkId,
        updates: Vec<DelayUpdate>,
        at_ms: i64,
    ) -> ApplyResult {
        let link = LinkName::of(&*self.link_before_change(id)?);
        let mut outcome = Outcome::Unchanged;
        for DelayUpdate { topic, producer, source_topic_id, delayed, cause } in updates {
            let key = self.links[id].key(&topic);
            let is_current = |mirror: &&mut MirrorTopic| {
                (mirror.producer, mirror.source_topic_id) == (producer, source_topic_id)
                    && mirror.delayed.revision + 1 == delayed.revision
            };
            let Some(mirror) = self.mirror_or_copy_mut(&key).ok().filter(is_current) else { continue };
            let has_ended = mirror.delayed.since_ms().is_some() && delayed.since_ms().is_none();
            mirror.delayed = Arc::new(delayed);
            outcome = Outcome::Done;
            let link = link.clone();
            if let Some(cause) = cause {
                self.record_own_change(
                    Change::DeletionDelayed { link, topic, cause: truncate_message(&cause) },
                    at_ms,
                );
            } else if has_ended {
                self.record_own_change(Change::DelayEnded { link, topic }, at_ms);
            }
        }
        Ok(outcome)
    }

    pub(super) fn record_jumps(&mut self, id: &LinkId, jumps: Vec<Arc<str>>, at_ms: i64) -> ApplyResult {
        let link = LinkName::of(&*self.link_before_change(id)?);
        for jump in jumps {
            self.record_own_change(
                Change::GroupJumped { link: link.clone(), description: truncate_message(&jump) },
                at_ms,
            );
        }
        Ok(Outcome::Done)
    }
}

impl MirrorTopic {
    /// Lets the delayed deletions follow now. Returns false if there is none.
    pub(super) fn accept_deletions(&mut self) -> bool {
        if self.delayed.since_ms().is_none() {
            return false;
        }
        let delayed = self.change_delayed();
        delayed.config_changes.clear();
        delayed.purges.iter_mut().for_each(|purge| purge.is_accepted = true);
        true
    }

    /// Returns the record for a change that outdates every update in flight.
    pub(super) fn change_delayed(&mut self) -> &mut Delayed {
        let delayed = Arc::make_mut(&mut self.delayed);
        delayed.revision += 1;
        delayed
    }
}
