//! Records lags in the catalog, so that they survive a restart or a change of owner.
//!
//! A node records since when its partitions have been far behind, and the last known end of each source that is
//! unavailable. It records nothing while mirrors follow their sources.

use std::sync::Arc;
use std::time::Duration;

use catalog::Action;
use catalog::command::LAGS_MAX;
use consensus::SubmitError;

use crate::catalog_port::CatalogPort;
use crate::observe::Observatory;

/// An outage of a source is often followed by restarts of nodes, so its ends are recorded soon.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Long lags change slowly. They are recorded in every sixth round.
const ROUNDS_PER_LONG_LAGS: u64 = 6;

/// Runs until consensus stops.
pub async fn run(port: Arc<dyn CatalogPort>, observatory: Arc<Observatory>) {
    let (node, watch) = (port.node(), port.watch());
    let mut round: u64 = 0;
    while watch.has_changed().is_ok() {
        tokio::time::sleep(CHECK_EVERY).await;
        round += 1;
        let applied = port.applied();
        let ends = observatory.source_ends_of_outages(&applied.catalog, node);
        let mut actions: Vec<Action> =
            ends.chunks(LAGS_MAX).map(|ends| Action::RecordSourceEnds { ends: ends.to_vec() }).collect();
        if round.is_multiple_of(ROUNDS_PER_LONG_LAGS) {
            let lags = observatory.long_lags(&applied.catalog, node);
            actions
                .extend(lags.chunks(LAGS_MAX).map(|lags| Action::RecordLags { node, lags: lags.to_vec() }));
        }
        actions.retain(|action| action.level() <= applied.catalog.level());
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
