//! Stores the capabilities of the clusters that are registered or linked.

use std::sync::Arc;

use super::{ApplyResult, replace};
use crate::capabilities::Capabilities;
use crate::command::CommandError;
use crate::model::Catalog;

impl Catalog {
    pub(super) fn record_capabilities(
        &mut self,
        cluster_id: Arc<str>,
        capabilities: Capabilities,
    ) -> ApplyResult {
        if !self.uses_cluster(&cluster_id) {
            return Err(CommandError::not_found("cluster", &cluster_id));
        }
        // A read of request versions that began before a trial must not discard the trial's results.
        if capabilities.tried_at_ms < self.capabilities_of(&cluster_id).tried_at_ms {
            return Err(CommandError::Stale(format!("the capabilities of cluster '{cluster_id}'")));
        }
        Ok(replace(self.capabilities.entry(cluster_id).or_default(), Arc::new(capabilities)))
    }

    pub(super) fn forget_unused_clusters(&mut self) {
        let mut all = std::mem::take(&mut self.capabilities);
        all.retain(|cluster_id, _| self.uses_cluster(cluster_id));
        self.capabilities = all;
        let mut blocks = std::mem::take(&mut self.write_blocks);
        blocks.retain(|cluster_id, _| self.uses_cluster(cluster_id));
        self.write_blocks = blocks;
    }

    fn uses_cluster(&self, cluster_id: &Arc<str>) -> bool {
        self.clusters.values().any(|cluster| cluster.cluster_id == *cluster_id)
            || self.links.values().any(|link| link.source_cluster_id == *cluster_id)
    }
}
