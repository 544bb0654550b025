//! Finds the copies of subjects that the source no longer lists.

use std::collections::BTreeSet;

use crate::import::Importer;
use crate::mode::imports;
use crate::{KEPT_IDS_SUBJECT, Result};

/// A small registry can lose most of its subjects in an ordinary clean-up.
const ORDINARY_LOSS_MAX: usize = 10;

/// Returns true if the source has more likely lost its storage than deleted these subjects.
pub(crate) fn is_suspicious(vanished: usize, remaining: usize) -> bool {
    vanished > remaining && (remaining == 0 || vanished > ORDINARY_LOSS_MAX)
}

impl Importer {
    /// Returns the live subjects and the aliases for which `is_missing` holds, except the destination's own.
    pub async fn find_vanished(
        &self,
        is_missing: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<BTreeSet<String>> {
        let mut heads = self.destination.heads(is_missing).await?;
        if heads.is_empty() {
            return Ok(BTreeSet::new());
        }
        if heads.remove(KEPT_IDS_SUBJECT).is_some() {
            self.hide_kept_ids().await?;
        }
        for alias in self.destination.list_aliases().await? {
            heads.entry(alias).or_default().is_alias = true;
        }
        heads.retain(|name, head| is_missing(name) && (head.is_alias || head.latest.is_some()));
        if !heads.is_empty() {
            self.read_ranges().await?;
        }
        let mut vanished = BTreeSet::new();
        for (name, head) in heads {
            let is_copy = match head.latest {
                _ if self.rules.is_by_topic => imports(&self.destination, &name).await?,
                Some(latest) => self.ranges.lock().is_imported(latest.id),
                None => self.ranges.lock().is_all_imported(),
            };
            if is_copy {
                vanished.insert(name);
            }
        }
        Ok(vanished)
    }

    /// An interrupted pass can leave a kept id live, which would prevent the soft deletion of what it references.
    async fn hide_kept_ids(&self) -> Result<()> {
        for id in self.destination.versions(KEPT_IDS_SUBJECT).await?.live {
            match self.destination.soft_delete(KEPT_IDS_SUBJECT, id, id).await {
                // A live version references it, and it does no harm until that one is deleted.
                Err(error) if error.is_refusal() => {}
                result => result?,
            }
        }
        Ok(())
    }
}
