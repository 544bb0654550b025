//! Exhausts the producer epochs of the producer id that writes gap markers. One id lasts for about 32,000
//! owner changes and in-doubt requests, far more than a seed has. In some seeds an owner therefore takes the
//! last epoch of a partition's first id, which forces a switch to a new id.

use std::time::Duration;

use catalog::fill::FILL_EPOCHS_MAX;
use catalog::{Action, Catalog, FillIdentity, NodeId};
use consensus::{Applied, Consensus};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs on a node, for its own partitions.
pub async fn exhaust_epochs(consensus: Consensus) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let last = take_last_epoch(&consensus.watch().borrow().catalog, consensus.node_id());
        if let Some(last) = last
            && consensus.submit(last).await.is_ok()
        {
            tracing::info!("node: a producer id for markers is used up");
        }
    }
}

fn take_last_epoch(catalog: &Catalog, node: NodeId) -> Option<Action> {
    let mirrors =
        catalog.links.values().flat_map(|link| link.mirrors.values().map(move |mirror| (link, mirror)));
    mirrors.filter(|(_, mirror)| !mirror.is_fenced()).find_map(|(link, mirror)| {
        (0..).zip(&mirror.partitions).find_map(|(partition, known)| {
            let assignment_epoch = known.assignment.as_ref().filter(|a| a.node == node)?.epoch;
            let next = known.fill.as_ref().filter(|fill| fill.earlier.is_empty())?.next()?;
            let identity = FillIdentity { producer_epoch: FILL_EPOCHS_MAX - 1, ..next };
            Some(Action::BeginFill { mirror: link.key(&mirror.name), partition, assignment_epoch, identity })
        })
    })
}

/// Logs when a new producer id has replaced an exhausted one.
pub fn trace_id_changes(before: Option<&Applied>, now: &Applied) {
    if before.is_some_and(|before| changed_id_count(&before.catalog) < changed_id_count(&now.catalog)) {
        tracing::trace!(mark = "marker-producer-id-replaced");
    }
}

fn changed_id_count(catalog: &Catalog) -> usize {
    let mirrors = catalog.links.values().flat_map(|link| link.mirrors.values());
    let fills = mirrors.flat_map(|mirror| &mirror.partitions).filter_map(|partition| partition.fill.as_ref());
    fills.map(|fill| fill.earlier.len()).sum()
}
