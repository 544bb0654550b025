//! Receives the nodes' round trips to the destinations.

use std::time::Duration;

use catalog::NodeId;
use data_path::status::registry::DistancesMs;

use super::Coordinator;
use crate::fleet::heartbeat::{CoordinatorResponse, NoLeaseReason};

impl Coordinator {
    /// A link that the report leaves out keeps its distance, because its supervisor may only be restarting.
    pub fn on_distances(&self, from: NodeId, distances: DistancesMs) -> CoordinatorResponse {
        let applied = self.port.applied();
        let mut term = self.term.lock();
        let Some(term) = term.as_mut() else {
            return CoordinatorResponse::NoLease(NoLeaseReason::NotCoordinator);
        };
        for (link, ms) in distances {
            term.distances.entry(link).or_default().insert(from, Duration::from_millis(ms));
        }
        term.distances.retain(|link, nodes| {
            nodes.retain(|node, _| applied.catalog.nodes.contains_key(node));
            applied.catalog.links.contains_key(link)
        });
        CoordinatorResponse::Recorded
    }
}
