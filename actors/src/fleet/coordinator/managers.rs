//! Names the managers of links. This loop does not wait for the placement of partitions, which can take many commands.

use std::time::Duration;

use catalog::manager::ManagerStep;
use catalog::placement::managers::{self, ManagerMove};
use catalog::placement::{NodeLiveness, PlacementInput};
use catalog::{Action, Catalog};
use consensus::SubmitError;
use data_path::config::timeouts::LEASE;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{Coordinator, PLAN_PAUSE, RETRY_WAIT};

/// The longest interval between two plans. Reachability changes without a change of the catalog.
const PLAN_EVERY: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Runs until consensus stops.
    pub(super) async fn name_managers(&self) {
        let mut applied = self.port.watch();
        let mut liveness = self.changed.subscribe();
        loop {
            liveness.mark_unchanged();
            let current = applied.borrow_and_update().clone();
            let moves = self.plan_managers(&current.catalog);
            let submitted =
                join_all(moves.into_iter().map(|planned| self.name(&current.catalog, planned))).await;
            drop(current);
            if let Some(error) = submitted.into_iter().find_map(Result::err) {
                tracing::warn!(%error, "the manager of a link was not named; planning again");
                sleep(RETRY_WAIT).await;
                // After a linearizable read, the command is either in the catalog or will never be applied.
                if self.port.read().await.is_err() {
                    *self.term.lock() = None;
                }
            }
            if let Some(term) = self.term.lock().as_mut() {
                term.losing_links.clear();
            }
            sleep(PLAN_PAUSE).await;
            tokio::select! {
                biased;
                changed = applied.changed() => if changed.is_err() { return },
                _ = liveness.changed() => {}
                () = sleep(PLAN_EVERY) => {}
            }
        }
    }

    /// The nodes that the plan treats as lost get no lease until its outcome is known.
    fn plan_managers(&self, catalog: &Catalog) -> Vec<ManagerMove> {
        let now = self.clock.now();
        let mut term = self.term.lock();
        let Some(term) = term.as_mut().filter(|term| now < term.valid_until) else { return Vec::new() };
        let nodes = term.liveness.update_members(now, catalog.nodes.keys().copied());
        let is_live = |node| matches!(nodes.get(&node), Some(NodeLiveness::Live { .. }));
        let unreachable = term.reachability.unreached(now, catalog, is_live);
        let slow = term.loads.slow().into_keys().collect();
        let destinations = self.registry.paths.map().destinations();
        let input = PlacementInput { now, nodes, unreachable, slow, destinations, ..Default::default() };
        let moves = managers::plan(catalog, &input);
        term.losing_links = moves.iter().flat_map(|planned| &planned.lost).copied().collect();
        moves
    }

    async fn name(&self, catalog: &Catalog, planned: ManagerMove) -> Result<(), SubmitError> {
        let ManagerMove { link, epoch, node, lost, reason } = planned;
        if lost.iter().any(|node| !catalog.nodes.contains_key(node)) {
            // A node without partitions can be removed while it runs and holds a lease.
            sleep(LEASE).await;
        }
        tracing::info!(link = %catalog.links[&link].name, node = %catalog.nodes[&node].name, reason = reason.name(), "naming the link's manager");
        match self
            .port
            .submit(Action::AdvanceManager { link, epoch, step: ManagerStep::Name { node, lost } })
            .await
        {
            // A refusal means that the plan was stale.
            Ok(_) | Err(SubmitError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
