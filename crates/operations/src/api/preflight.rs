//! The checks against Kafka clusters that several operations run, and the time limit of a check.

use std::collections::BTreeMap;
use std::time::Duration;

use actors::lifecycle::preflight::{PreflightError, ProbedCluster, probe_cluster};
use catalog::Link;
use data_path::clusters::capabilities;

use super::Api;

/// The timeout of one check. It is shorter than the CLI's timeout, so that the CLI receives the cause of a failure.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for a trial and the storing of its result. With the plan that follows, it is below the CLI's timeout.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(25);

impl Api {
    /// Connects to a cluster with these client configs and returns its identity. The probe has its own connection,
    /// because the request's clients accept only the cluster id that the catalog has.
    pub(crate) async fn probe(
        &self,
        name: &str,
        configs: &BTreeMap<String, String>,
    ) -> Result<ProbedCluster, PreflightError> {
        let probe = probe_cluster(self.clients.dial(), name, configs);
        within(CHECK_TIMEOUT, format!("cluster '{name}'"), probe).await
    }

    /// Reads, tries and stores the capabilities of the link's destination, as far as that has not been done.
    pub(crate) async fn prepare_destination(&self, link: &Link) -> Result<(), PreflightError> {
        let destination = self.clients.destination_for_changes(&self.catalog().catalog, link)?;
        let trial =
            capabilities::prepare_destination(&destination, &self.consensus, link, self.clock.now_ms());
        within(TRIAL_TIMEOUT, destination_of(link), trial).await
    }
}

/// Runs a check, and reports `cluster` as unreachable if the check takes longer than `limit`.
pub async fn within<T>(
    limit: Duration,
    cluster: String,
    check: impl Future<Output = Result<T, PreflightError>>,
) -> Result<T, PreflightError> {
    let result = tokio::time::timeout(limit, check).await;
    result.unwrap_or_else(|_| Err(PreflightError::Unreachable { cluster, message: no_response(limit) }))
}

pub fn no_response(limit: Duration) -> String {
    format!("no response within {} s", limit.as_secs())
}

/// Names the cluster in the error of a check that asks only the link's destination.
pub fn destination_of(link: &Link) -> String {
    format!("cluster '{}'", link.destination)
}

/// Names the cluster in the error of a check that asks both of the link's clusters.
pub fn either_cluster_of(link: &Link) -> String {
    format!("source or destination of link '{}'", link.name)
}
