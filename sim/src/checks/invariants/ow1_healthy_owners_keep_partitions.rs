//! OW-1: the loss of one node does not interrupt the partitions of another. A partition is reassigned without
//! its owner's release only if a fault affected that owner's process, disk or network.

use std::collections::BTreeSet;

use catalog::{Catalog, NodeId, PartitionKey};
use consensus::Applied;

use super::Invariant;
use crate::checks::checker::Observation;

/// The catalog at the highest index seen.
#[derive(Default)]
pub struct HealthyOwnersKeepPartitions(Option<Applied>);

impl Invariant for HealthyOwnersKeepPartitions {
    fn id(&self) -> &'static str {
        "OW-1"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let Observation::Owners(applied, healthy) = observation else { return Ok(()) };
        let before = self.0.replace(applied.clone());
        // A handover can begin and end between two observations, so only consecutive catalogs are compared.
        match before.filter(|before| before.index + 1 == applied.index) {
            Some(before) => check_no_forced_takeover(&before.catalog, &applied.catalog, healthy),
            None => Ok(()),
        }
    }
}

fn check_no_forced_takeover(
    before: &Catalog,
    after: &Catalog,
    healthy: &BTreeSet<NodeId>,
) -> Result<(), String> {
    for link in before.links.values() {
        for mirror in link.mirrors.values() {
            let key = link.key(&mirror.name);
            let Some(now) = after.mirror(&key) else { continue };
            for (partition, (was, is)) in (0..).zip(mirror.partitions.iter().zip(&now.partitions)) {
                let (Some(was), Some(is)) = (&was.assignment, &is.assignment) else { continue };
                let place = PartitionKey { mirror: key.clone(), partition };
                let is_handed_over = before.fleet.hand_overs.contains_key(&place);
                if was.node != is.node && !is_handed_over && healthy.contains(&was.node) {
                    let (topic, from, to) = (&mirror.name, was.node, is.node);
                    return Err(format!(
                        "{topic}[{partition}] was reassigned from the healthy node {from} to {to}"
                    ));
                }
            }
        }
    }
    Ok(())
}
