//! Applies the commands that track filler records.

use std::collections::BTreeMap;

use super::{ApplyResult, stale_partition};
use crate::command::Outcome;
use crate::fillers::Fillers;
use crate::model::{Catalog, Link, MirrorKey};
use crate::replaced_configs::ReplacedConfigs;

impl Catalog {
    pub(super) fn set_fillers(
        &mut self,
        key: &MirrorKey,
        index: u32,
        assignment_epoch: u64,
        revision: u64,
        fillers: Option<Fillers>,
    ) -> ApplyResult {
        // A promotion is fenced only without fillers on a leader, so no owner may begin to write any afterwards.
        if self.mirror(key).is_some_and(|mirror| mirror.is_fenced()) {
            return Err(stale_partition(key, index));
        }
        let partition = self.owned_partition(key, index, assignment_epoch)?;
        if partition.fillers_revision != revision {
            return Err(stale_partition(key, index));
        }
        partition.fillers = fillers;
        partition.fillers_revision = revision.wrapping_add(1);
        Ok(Outcome::Done)
    }

    pub(super) fn record_replaced_configs(
        &mut self,
        key: &MirrorKey,
        assignment_epoch: u64,
        configs: ReplacedConfigs,
    ) -> ApplyResult {
        let mirror = self.managed_mirror(key, assignment_epoch)?;
        // A stop restores only the configs that were recorded when it became final.
        if mirror.is_fenced() {
            return Err(stale_partition(key, 0));
        }
        for (name, mut config) in configs {
            config
                .temporary
                .extend(mirror.replaced_configs.remove(&name).into_iter().flat_map(|known| known.temporary));
            mirror.replaced_configs.insert(name, config);
        }
        Ok(Outcome::Done)
    }
}

/// Returns true if a change of a link's configs replaces a `gap.fill` method that writes records.
pub(super) fn replaces_record_method(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> bool {
    ["record", "cleaner"]
        .iter()
        .any(|method| Link::fills_gaps_by(old, method) && !Link::fills_gaps_by(new, method))
}
