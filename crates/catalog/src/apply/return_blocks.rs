//! Blocks the source topics of a failover when their cluster returns (ADR 36).

use std::sync::Arc;

use super::ApplyResult;
use crate::command::Outcome;
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorStatus};
use crate::write_blocks::ReturnBlock;

impl Catalog {
    /// Marks the mirrors that the failover of `link` has just begun to stop. A mirror with another name than its source
    /// topic shares no clients with it.
    pub(super) fn expect_return(&mut self, link: &Link) {
        for (name, before) in &link.mirrors {
            if !before.is_fenced()
                && before.source_topic == *name
                && let Ok(mirror) = self.mirror_mut(&link.key(name))
                && mirror.stop.is_some()
            {
                mirror.return_block = Some(ReturnBlock::Due);
            }
        }
    }

    /// Begins the watch of each failed-over mirror. One without epochs gets no block.
    pub(super) fn record_source_epochs(
        &mut self,
        id: &LinkId,
        epochs: Vec<(Arc<str>, Arc<[i32]>)>,
    ) -> ApplyResult {
        for (topic, seen) in epochs {
            let Ok(mirror) = self.mirror_mut(&MirrorKey { link: id.clone(), topic }) else { continue };
            let epochs = mirror.source_epochs_with(&seen);
            if mirror.return_block == Some(ReturnBlock::Due) {
                mirror.return_block = (!epochs.is_empty()).then_some(ReturnBlock::Watching(epochs));
            } else if !mirror.is_fenced() {
                mirror.source_epochs = epochs;
            }
        }
        Ok(Outcome::Done)
    }

    /// Ends the watch of each topic, and blocks those with `true`.
    pub(super) fn end_source_watch(&mut self, id: &LinkId, verdicts: &[(Arc<str>, bool)]) -> ApplyResult {
        for (topic, is_to_block) in verdicts {
            let key = MirrorKey { link: id.clone(), topic: topic.clone() };
            let Some((link, mirror)) = self.links.get(id).zip(self.mirror(&key)) else { continue };
            if mirror.return_block.is_none() {
                continue;
            }
            // A block would stop the link that writes the source topic.
            let may_block = mirror.status == MirrorStatus::Stopped
                && self.source_relay(link).is_none()
                && self.routes().previous_hop(link, &mirror.source_topic).is_none();
            self.mirror_mut(&key)?.return_block = None;
            if *is_to_block && may_block {
                self.request_block(&key);
            }
        }
        Ok(Outcome::Done)
    }

    /// Ends the watch of a topic that becomes a mirror, because its clients may return to it.
    pub(super) fn forget_returns_of(&mut self, cluster_id: &str, topic: &Arc<str>) {
        let watches = |link: &&Arc<Link>| {
            &*link.source_cluster_id == cluster_id
                && link.mirrors.get(topic).is_some_and(|mirror| mirror.return_block.is_some())
        };
        for key in Vec::from_iter(self.links.values().filter(watches).map(|link| link.key(topic))) {
            if let Ok(mirror) = self.mirror_mut(&key) {
                mirror.return_block = None;
            }
        }
    }
}
