//! A producer id for markers lasts for 32,000 owners and doubts, far more than a seed has. So in some seeds an owner takes the last
//! producer epoch of a partition's first id, and whoever needs one next must go on under another id.

use std::time::Duration;

use catalog::fill::FILL_EPOCHS_MAX;
use catalog::{Action, Catalog, FillIdentity, NodeId};
use consensus::{Applied, Consensus};

const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Runs on a node, for its own partitions.
pub async fn use_up(consensus: Consensus) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let last = take_last(&consensus.watch().borrow().catalog, consensus.node_id());
        if let Some(last) = last
            && consensus.submit(last).await.is_ok()
        {
            tracing::info!("node: a producer id for markers is used up");
        }
    }
}

fn take_last(catalog: &Catalog, node: NodeId) -> Option<Action> {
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

/// Says so when one has given way to another.
pub fn look(before: Option<&Applied>, now: &Applied) {
    if before.is_some_and(|before| changed(&before.catalog) < changed(&now.catalog)) {
        tracing::info!("walked: gaps are filled under another producer id");
    }
}

fn changed(catalog: &Catalog) -> usize {
    let mirrors = catalog.links.values().flat_map(|link| link.mirrors.values());
    let fills = mirrors.flat_map(|mirror| &mirror.partitions).filter_map(|partition| partition.fill.as_ref());
    fills.map(|fill| fill.earlier.len()).sum()
}
