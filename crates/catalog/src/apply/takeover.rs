//! Gives up a link that another fleet has taken, or that has moved on since a backup (ADR 31).

use std::sync::Arc;

use super::{ApplyResult, replace};
use crate::command::{Action, CommandError, Outcome};
use crate::model::{Catalog, Link, LinkId};
use crate::ownership::{Outdated, RecordStamps, Takeover};

impl Catalog {
    pub(super) fn record_takeover(&mut self, id: &LinkId, takeover: Takeover) -> ApplyResult {
        let link = self.link_mut(id)?;
        // This fleet may have recovered the link again since a node read the claim.
        if link.is_taken() || takeover.generation <= link.ownership.generation {
            return Ok(Outcome::Unchanged);
        }
        Ok(replace(&mut link.ownership.taken, Some(takeover)))
    }

    pub(super) fn stamp_record(&mut self, id: &LinkId, generation: u64, stamp_ms: i64) -> ApplyResult {
        let link = self.link_mut(id)?;
        if link.is_taken() || link.ownership.generation != generation || !link.keeps_record() {
            return Err(CommandError::Stale(format!("link '{}'", link.name)));
        }
        let last_ms = link.stamps.last_ms.max(stamp_ms);
        Ok(replace(&mut link.stamps, RecordStamps { last_ms, expects_record: true, outdated: None }))
    }

    /// A node that only lags behind its fleet sees the same evidence, so the verdict is made in the order of the log.
    pub(super) fn record_outdated(
        &mut self,
        id: &LinkId,
        generation: u64,
        evidence: Outdated,
    ) -> ApplyResult {
        let link = self.link_mut(id)?;
        if link.is_taken() || link.ownership.generation != generation || !link.is_contradicted_by(evidence) {
            return Ok(Outcome::Unchanged);
        }
        Ok(replace(&mut link.stamps.outdated, Some(evidence)))
    }

    pub(super) fn confirm_link(&mut self, id: &LinkId, at_ms: i64) -> ApplyResult {
        let link = self.link_mut(id)?;
        let Some(Outdated::WrittenMirror(batch)) = link.stamps.outdated else {
            return Ok(Outcome::Unchanged);
        };
        let last_ms = link.stamps.last_ms.max(at_ms).max(batch.process_started_ms);
        link.stamps = RecordStamps { last_ms, outdated: None, ..link.stamps };
        Ok(Outcome::Done)
    }

    /// Refuses a request for a taken link, because no node would carry it out.
    pub(super) fn check_link_is_owned(&self, action: &Action) -> Result<(), CommandError> {
        let id = match action {
            Action::AlterLinkConfigs { link, configs, .. }
                if self.links.get(link).is_some_and(|link| {
                    link.stamps.outdated == Some(Outdated::RemovedRecord)
                        && !link.with_own_configs(configs.clone()).keeps_record()
                }) =>
            {
                return Ok(());
            }
            Action::AlterLinkConfigs { link, .. }
            | Action::SetOwnKeys { link, .. }
            | Action::RequestOperation { link, .. }
            | Action::RequestPreparation { link, .. }
            | Action::RetryUnfinished { link, .. }
            | Action::BlockSources { link, .. }
            | Action::SetDeletionBlocks { link, .. }
            | Action::LandOnCut { link } => link,
            Action::PauseMirror { mirror }
            | Action::ResumeMirror { mirror }
            | Action::PromoteMirror { mirror }
            | Action::CancelPromotion { mirror }
            | Action::FailOverMirror { mirror }
            | Action::DeleteMirror { mirror }
            | Action::RepairPartitions { mirror, .. }
            | Action::ClearOverrides { mirror, .. } => &mirror.link,
            Action::CreateMirror(new) => &new.mirror.link,
            _ => return Ok(()),
        };
        self.links.get(id).map_or(Ok(()), |link| link.check_owned().map_err(CommandError::Illegal))
    }

    /// Forgets what the stops of a taken link's mirrors would have cleared. Its write blocks belong to the other fleet.
    pub(super) fn forget_taken_mirrors(&mut self, link: &Link) -> Result<(), CommandError> {
        for topic in link.mirrors.keys() {
            let key = link.key(topic);
            self.unassign_all(&key)?;
            self.restored_offsets.remove(&key);
        }
        self.write_blocks.retain(|_, blocks| {
            Arc::make_mut(blocks).retain(|_, block| block.link != link.id);
            !blocks.is_empty()
        });
        Ok(())
    }
}
