//! The offset sync's work between rounds: saving the ledger in the catalog, and sweeping for legacy marks.

use std::time::Duration;

use catalog::{Action, Feature, Link};
use tokio::time::Instant;

use super::legacy_marks::{self, Remaining, Schedule};
use super::scan::GroupScan;
use super::{OffsetSync, OffsetSyncContext, TASK};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The shortest time between two saves, unless a rewind has made a record in the catalog wrong.
const SAVE_EVERY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Maintenance {
    checked_at: Option<Instant>,
    saved_at: Option<Instant>,
    sweeps: Schedule,
    /// The result of the last sweep.
    pub remaining_marks: Remaining,
}

impl Maintenance {
    /// Does the work that is due. Returns true after a sweep, which may have changed positions.
    pub async fn run(&mut self, sync: &OffsetSync) -> bool {
        let is_urgent = sync.locks.commit_ledger().has_urgent_update();
        if !is_urgent && self.checked_at.is_some_and(|at| at.elapsed() < CHECK_EVERY) {
            return false;
        }
        self.checked_at = Some(Instant::now());
        let context = sync.context();
        let Some(link) = context.applied.catalog.links.get(&sync.link) else { return false };
        let is_upgraded = context.applied.catalog.supports(Feature::SavedPositions);
        if is_urgent || self.saved_at.is_none_or(|at| at.elapsed() >= SAVE_EVERY) {
            let is_owned = |topic: &str| link.mirrors.get(topic).is_some_and(|m| m.is_managed_by(sync.node));
            sync.locks.commit_ledger().prune(is_owned, Instant::now());
            if is_upgraded {
                save(sync).await;
            }
            self.saved_at = Some(Instant::now());
        }
        is_upgraded && self.sweep(sync, &context, link).await
    }

    async fn sweep(&mut self, sync: &OffsetSync, context: &OffsetSyncContext, link: &Link) -> bool {
        let mirrors = legacy_marks::mirrors(link, sync.node);
        if mirrors.is_empty() {
            self.remaining_marks.clear();
        }
        if !self.sweeps.is_due(&mirrors, Instant::now()) {
            return false;
        }
        let remaining = legacy_marks::sweep(context, &mirrors, &mut GroupScan::default()).await.remaining;
        self.sweeps.swept(&mirrors, remaining.is_empty(), Instant::now());
        let new = remaining.iter().filter(|(group, _)| !self.remaining_marks.contains_key(*group));
        for (group, cause) in new.take(super::REPORTED_MAX) {
            tracing::warn!(link = %link.name, %group, %cause, "{TASK}: legacy commit metadata may remain");
        }
        self.remaining_marks = remaining;
        true
    }
}

/// Positions that are not saved now are part of the next save.
async fn save(sync: &OffsetSync) {
    let updates = sync.locks.commit_ledger().updates(Instant::now());
    if updates.is_empty() {
        return;
    }
    let action = Action::SavePositions { link: sync.link.clone(), updates: updates.clone() };
    match sync.catalog.submit(action).await {
        Ok(_) => sync.locks.commit_ledger().saved(&updates),
        Err(error) => tracing::info!(%error, "{TASK}: cannot save the synced positions in the catalog yet"),
    }
}
