//! This node's part in a change of a link's manager ([`catalog::manager`]). The reconciler does it, because a link
//! whose supervisor cannot start must be released too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::manager::ManagerStep;
use catalog::{Action, Catalog, Link, LinkId};
use data_path::config::timeouts::TAKEOVER_WAIT;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::supervision::{TaskLabel, TaskSpec, Tasks};
use ractor::ActorCell;
use tokio::time::{Instant, timeout};

use crate::sync::locks::SyncLocks;

/// The time for which a release waits for writes in flight. Nothing is synced meanwhile, so the release then tells the
/// successor that they are in doubt.
const WRITES_WAIT: Duration = Duration::from_secs(3);

pub(super) struct ManagerChanges {
    /// The releases in progress, by link and manager epoch.
    pub releases: Tasks<(LinkId, u64)>,
    /// The time at which this node first saw each of its assignments that followed a manager in doubt.
    takeovers: BTreeMap<(LinkId, u64), Instant>,
}

impl ManagerChanges {
    pub fn new(supervisor: ActorCell) -> Self {
        Self { releases: Tasks::new(supervisor), takeovers: BTreeMap::new() }
    }

    /// `locks_of` returns the locks of a link that has a supervisor.
    pub fn follow(
        &mut self,
        port: &Arc<dyn CatalogPort>,
        catalog: &Catalog,
        locks_of: impl Fn(&LinkId) -> Option<Arc<SyncLocks>>,
    ) {
        let node = port.node();
        let is_current =
            |key: &(LinkId, u64)| catalog.links.get(&key.0).is_some_and(|link| link.manager.epoch() == key.1);
        self.releases.retain(is_current);
        self.takeovers.retain(|key, _| is_current(key));
        for link in catalog.links.values().filter(|link| link.manager.involves(node)) {
            let key = (link.id.clone(), link.manager.epoch());
            let locks = locks_of(&link.id);
            if link.manager.assignment.as_ref().is_some_and(|own| own.node == node && own.unclean) {
                let since = *self.takeovers.entry(key.clone()).or_insert_with(Instant::now);
                if let Some(locks) = &locks {
                    locks.take_over(link.manager.epoch(), TAKEOVER_WAIT.saturating_sub(since.elapsed()));
                }
            }
            if link.manager.awaits(node) && !self.releases.contains(&key) {
                let label = TaskLabel::for_link("LinkRelease", &link.name);
                let port = port.clone();
                let link = link.clone();
                self.releases.start(
                    key,
                    TaskSpec::new(label, move || release(port.clone(), link.clone(), locks.clone())),
                );
            }
        }
    }
}

/// Waits for the writes in flight, saves the positions that this node has committed, and releases the link. The
/// handover has already closed the gates, because they read the applied catalog.
async fn release(port: Arc<dyn CatalogPort>, link: Arc<Link>, locks: Option<Arc<SyncLocks>>) {
    let node = port.node();
    let in_doubt = match locks {
        Some(locks) => {
            let is_writing = timeout(WRITES_WAIT, locks.sync_writes().write()).await.is_err();
            let updates = locks.commit_ledger().unsaved(tokio::time::Instant::now());
            let save =
                |updates: &[_]| Action::SavePositions { link: link.id.clone(), updates: updates.to_vec() };
            for updates in updates.chunks(catalog::positions::UPDATES_MAX) {
                if let Err(refusal) = port.submit_with_retry(save(updates)).await {
                    tracing::warn!(link = %link.name, %refusal, "cannot save the synced offsets for the next manager");
                }
            }
            is_writing || locks.has_commits_in_doubt(&link)
        }
        // The supervisor may have ended in the middle of a write.
        None => link
            .mirrors
            .values()
            .filter_map(|mirror| mirror.manager_assignment())
            .any(|former| former.node == node),
    };
    let step = ManagerStep::Release { node, in_doubt };
    let action = Action::AdvanceManager { link: link.id.clone(), epoch: link.manager.epoch(), step };
    if let Err(refusal) = port.submit_with_retry(action).await {
        tracing::info!(link = %link.name, %refusal, "the link has another manager already");
    }
    // The task ends with the handover. Otherwise it would start again until this node has applied the release.
    std::future::pending().await
}
