//! The offset sync's work between rounds: saving the ledger in the catalog, and sweeping for legacy marks.

use std::sync::Arc;
use std::time::Duration;

use api_model::limits::LISTED_MAX;
use catalog::positions::UPDATES_MAX;
use catalog::{Action, Catalog, Link};
use consensus::Applied;
use data_path::status::problem::Problem;
use settings::link_keys::OFFSET_SYNC_ENABLE;
use tokio::time::Instant;

use super::legacy_marks::{self, Remaining};
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::requests::Requests;
use crate::sync::group_offsets::{OffsetSyncContext, TASK};
use crate::sync::runner::{LinkTask, Schedule};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The shortest time between two saves, unless a rewind has made a record in the catalog wrong.
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// The saves go on for this long after the sync was turned off, so that they include its last commits.
const LAST_SAVES_TIME: Duration = Duration::from_secs(15);

/// Rounds and maintenance each hold this lock. Otherwise a sweep could undo a commit, and a save could miss a rewind.
pub type SharedMarks = Arc<tokio::sync::Mutex<Marks>>;

#[derive(Default)]
pub struct Marks {
    /// A sweep waits for such a round, which replaces marks with the source's metadata.
    pub has_round_replaced: bool,
    /// The result of the last sweep.
    pub remaining: Remaining,
}

#[derive(Default)]
pub struct Maintenance {
    marks: SharedMarks,
    saves_until: Option<Instant>,
    saved_at: Option<Instant>,
    sweeps: legacy_marks::Schedule,
}

impl LinkTask for Maintenance {
    const NAME: &'static str = "OffsetSyncMaintenance";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if OFFSET_SYNC_ENABLE.is_enabled(&link.configs) {
            self.saves_until = Some(Instant::now() + LAST_SAVES_TIME);
        }
        if self.saves_until > Some(Instant::now()) {
            return Schedule::After(CHECK_EVERY);
        }
        let mirrors = legacy_marks::mirrors(link, context.node);
        if mirrors.is_empty() {
            return Schedule::Off;
        }
        Schedule::After(self.sweeps.pause(&mirrors).max(CHECK_EVERY))
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, _: &Arc<Link>) -> Vec<Problem> {
        let mut marks = self.marks.clone().lock_owned().await;
        // The lock may have waited for a whole round of the sync.
        let applied = context.catalog.applied();
        let Some(link) = applied.catalog.links.get(&context.link) else { return Vec::new() };
        let is_urgent = context.locks.commit_ledger().has_urgent_update();
        if is_urgent || self.saved_at.is_none_or(|at| at.elapsed() >= SAVE_EVERY) {
            // A stopped topic that is owed offsets still needs the commits that got no response.
            let is_owned = |topic: &str| {
                // The assignment outlasts a handover, which saves the ledger.
                let manager = link.mirrors.get(topic).and_then(|mirror| mirror.manager_assignment());
                manager.is_some_and(|manager| manager.node == context.node)
                    || applied.catalog.unfinished_stop(&link.key(&topic.into())).is_some()
            };
            context.locks.commit_ledger().prune(is_owned, Instant::now());
            save(context).await;
            self.saved_at = Some(Instant::now());
        }
        self.sweep(context, &mut marks).await;
        Vec::new()
    }
}

impl Maintenance {
    pub fn new(marks: SharedMarks) -> Self {
        Self { marks, ..Self::default() }
    }

    async fn sweep(&mut self, link_context: &LinkContext, marks: &mut Marks) {
        let context = OffsetSyncContext::of_round(link_context);
        let Some(link) = context.applied.catalog.links.get(&context.link) else { return };
        let mirrors = legacy_marks::mirrors(link, link_context.node);
        if mirrors.is_empty() {
            marks.remaining.clear();
        }
        let awaits_round = OFFSET_SYNC_ENABLE.is_enabled(&link.configs) && !marks.has_round_replaced;
        if awaits_round || !self.sweeps.is_due(&mirrors, Instant::now()) {
            return;
        }
        let destination = Requests::of(context.clusters.group_destination());
        let remaining = legacy_marks::sweep(&context, destination, &mirrors).await.remaining();
        if remaining.is_empty() {
            mirrors.iter().for_each(|mirror| context.locks.commit_ledger().set_swept(&mirror.name));
        }
        self.sweeps.swept(&mirrors, remaining.is_empty(), Instant::now());
        let new = remaining.iter().filter(|(subject, _)| !marks.remaining.contains_key(*subject));
        for (subject, remark) in new.take(LISTED_MAX) {
            let group = subject.name().map_or("", |name| &**name);
            let cause = &remark.detail;
            tracing::warn!(link = %link.name, %group, %cause, "{TASK}: legacy commit metadata may remain");
        }
        marks.remaining = remaining;
    }
}

/// Positions that are not saved now are part of the next save.
pub async fn save(context: &LinkContext) {
    let due = context.locks.commit_ledger().updates(Instant::now());
    for updates in due.chunks(UPDATES_MAX) {
        let action = Action::SavePositions { link: context.link.clone(), updates: updates.to_vec() };
        if let Err(error) = context.catalog.submit(action).await {
            tracing::info!(%error, "{TASK}: cannot save the synced positions in the catalog yet");
            return;
        }
        context.locks.commit_ledger().saved(updates);
    }
}
