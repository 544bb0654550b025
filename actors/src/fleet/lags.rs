//! Records lags in the catalog, so that they survive a restart or a change of owner.
//!
//! A node records since when its partitions have been far behind, and the last known end offset of each
//! unavailable source. It records nothing while mirrors keep up with their sources.

use std::sync::Arc;
use std::time::Duration;

use catalog::Action;
use catalog::command::LAGS_MAX;
use consensus::SubmitError;
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;

/// The interval between two rounds. It is short because nodes are often restarted soon after a source outage.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Long lags change slowly. They are recorded in every sixth round.
const ROUNDS_PER_LONG_LAGS: u64 = 6;

/// Runs until consensus stops.
pub async fn run(port: Arc<dyn CatalogPort>, status_registry: Arc<StatusRegistry>) {
    let (node, watch) = (port.node(), port.watch());
    let mut round: u64 = 0;
    while watch.has_changed().is_ok() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        round += 1;
        let applied = port.applied();
        let ends = status_registry.source_ends_of_outages(&applied.catalog, node);
        let mut actions: Vec<Action> =
            ends.chunks(LAGS_MAX).map(|ends| Action::RecordSourceEnds { ends: ends.to_vec() }).collect();
        if round.is_multiple_of(ROUNDS_PER_LONG_LAGS) {
            let lags = status_registry.long_lags(&applied.catalog, node);
            actions
                .extend(lags.chunks(LAGS_MAX).map(|lags| Action::RecordLags { node, lags: lags.to_vec() }));
        }
        for action in actions {
            match port.submit(action).await {
                Ok(_) => {}
                Err(SubmitError::Stopped) => return,
                Err(error) => {
                    tracing::debug!(%error, "the lags of this node's partitions are not recorded yet");
                    break;
                }
            }
        }
    }
}
