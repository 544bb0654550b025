//! Begins and advances the first copies of `gap.fill=first-copy`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApplyResult, stale_partition};
use crate::command::Outcome;
use crate::fillers::{FIRST_COPY, FirstCopy};
use crate::model::{Catalog, Link, MirrorKey, MirrorTopic};

impl Catalog {
    pub(super) fn advance_first_copy(
        &mut self,
        key: &MirrorKey,
        index: u32,
        assignment_epoch: u64,
        from: FirstCopy,
        to: Option<FirstCopy>,
    ) -> ApplyResult {
        let partition = self.owned_partition(key, index, assignment_epoch)?;
        if partition.first_copy != Some(from) {
            return Err(stale_partition(key, index));
        }
        // A first copy ends only when the partition leader is clean.
        partition.first_copy = to.or(partition.has_leader_fillers().then_some(FirstCopy::Cleaning));
        Ok(Outcome::Done)
    }
}

impl Link {
    /// Follows a change of the link's `gap.fill`. Choosing the method also speeds up the mirrors that already run.
    pub(super) fn prepare_first_copies(&mut self, configs: &BTreeMap<String, String>) {
        let is_chosen = Self::fills_gaps_by(configs, FIRST_COPY);
        if is_chosen == Self::fills_gaps_by(&self.configs, FIRST_COPY) {
            return;
        }
        for mirror in self.mirrors.values_mut() {
            if !mirror.is_fenced() && !mirror.configs.contains_key(Self::GAP_FILL_KEY) {
                Arc::make_mut(mirror).reset_first_copy(is_chosen);
            }
        }
    }
}

impl MirrorTopic {
    pub(super) fn reset_first_copy(&mut self, is_chosen_by_link: bool) {
        let is_chosen = match self.configs.contains_key(Link::GAP_FILL_KEY) {
            true => Link::fills_gaps_by(&self.configs, FIRST_COPY),
            false => is_chosen_by_link,
        };
        let is_compacted =
            self.configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        for partition in &mut self.partitions {
            partition.first_copy = (is_chosen && is_compacted).then_some(FirstCopy::Undecided);
        }
    }

    /// Lets the partitions that fell back to markers choose their method again. Only a resume does this, because an
    /// automatic retry could write fillers while a consumer restarts.
    pub(super) fn retry_first_copy(&mut self) {
        for partition in &mut self.partitions {
            if matches!(partition.first_copy, Some(FirstCopy::Markers(_))) {
                partition.first_copy = Some(FirstCopy::Undecided);
            }
        }
    }
}
