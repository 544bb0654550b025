//! Receives the nodes' load reports, and publishes which nodes are slow.

use std::collections::BTreeMap;

use catalog::placement::NodeLiveness;
use catalog::{NodeId, NodeState};

use super::Coordinator;
use crate::fleet::heartbeat::{CoordinatorResponse, NoLeaseReason};
use crate::fleet::load::report::{LoadReport, Standing};

impl Coordinator {
    pub fn on_load(&self, from: NodeId, report: LoadReport, known: Standing) -> CoordinatorResponse {
        let applied = self.port.applied();
        let now = self.clock.now();
        let mut term = self.term.lock();
        let Some(term) = term.as_mut().filter(|term| now < term.valid_until) else {
            return CoordinatorResponse::NoLease(NoLeaseReason::NotCoordinator);
        };
        let Some(node) = applied.catalog.nodes.get(&from) else {
            return CoordinatorResponse::NoLease(NoLeaseReason::NotMember(from));
        };
        tracing::debug!(node = %node.name, total = ?report.total, limit = ?known.limit, "load report");
        CoordinatorResponse::Standing(term.loads.record(now, from, node.starts, report, known))
    }

    /// Updates the limits of the nodes. A node that is not the coordinator shows no slow nodes.
    pub(super) fn judge_loads(&self) {
        let applied = self.port.applied();
        let catalog = &applied.catalog;
        let now = self.clock.now();
        let mut slow = BTreeMap::new();
        if let Some(term) = self.term.lock().as_mut() {
            let is_live = |node| matches!(term.liveness.liveness_of(now, node), NodeLiveness::Live { .. });
            if term.loads.update(now, catalog, is_live) {
                self.changed.send_replace(());
            }
            slow = term.loads.slow();
        }
        // A drained node delays nothing.
        slow.retain(|id, _| catalog.nodes[id].state == NodeState::Active);
        let shown = self.registry.slow_nodes();
        for (id, description) in slow.iter().filter(|(id, _)| !shown.contains_key(*id)) {
            tracing::warn!(node = %catalog.nodes[id].name, "a node is slow: {description}");
        }
        self.registry.set_slow_nodes(slow);
    }
}
