//! The steps of requests that depend on the paths between the nodes (ADR 35).

use std::sync::Arc;
use std::time::Duration;

use api_model::Split;
use catalog::{Catalog, Link};
use consensus::SubmitError;
use tokio::time::Instant;

use super::Api;
use crate::error::ApiResult;
use crate::views::split::SplitFacts;

/// The leadership moves within this time. One more read and the command still end within the CLI's 60 s.
const LEADER_WAIT: Duration = Duration::from_secs(28);

impl Api {
    /// Describes the failed paths between the nodes, and those to the clusters of `links`.
    pub fn split(&self, catalog: &Catalog, links: &[&Link]) -> Option<Split> {
        let status = self.consensus.status();
        SplitFacts {
            catalog,
            map: &self.fleet.paths(),
            voters: &status.settled_voters,
            me: status.node_id,
            links,
        }
        .describe()
    }

    /// Returns true if this node has lost paths to running nodes, but still reaches a voter with a majority. Nobody must
    /// then be advised to recover the fleet.
    pub fn has_majority_despite_split(&self) -> bool {
        let (map, status) = (self.fleet.paths(), self.consensus.status());
        map.running.iter().any(|node| map.has_failed(status.node_id, *node))
            && map.can_have_leader(status.node_id, &status.settled_voters)
    }

    /// Asks the fleet for a Raft leader that reaches this node, and waits for it unless the paths allow none. The applied
    /// catalog can be much newer afterwards.
    pub(crate) async fn await_leader_for_failover(&self, destination: &Arc<str>) -> ApiResult<()> {
        let Some(registry) = self.status_registry().filter(|_| self.catalog().catalog.nodes.len() > 1) else {
            return Ok(());
        };
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            registry.paths.announce_failover(destination);
            // The command itself meets and reports any other error.
            let Err(error @ SubmitError::NoLeader { .. }) = self.consensus.read().await else {
                return Ok(());
            };
            let status = self.consensus.status();
            if Instant::now() >= deadline
                || self.fleet.paths().cannot_have_leader(status.node_id, &status.voters)
            {
                return Err(self.explain(error).await);
            }
        }
    }
}
