//! Finds settings that contradict the running nodes: the address of another member, and peers in another fleet.
//!
//! Both checks read the certificate of the node that listens at an address, so they find nothing in a fleet whose
//! certificates the operator provides.

use std::time::Duration;

use anyhow::bail;
use catalog::{Catalog, FleetId, NodeId};
use peers::address_book::Addresses;
use peers::dial::Dial;
use peers::tls::anonymous;

use super::dial::RacingDial;

/// The time limit of one probe, which equals that of a connection between members.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A peer that does not respond is probed for ten minutes, because an operator may be restarting it too.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBES_MAX: u32 = 60;

async fn listener_at(address: &str) -> Option<(FleetId, NodeId)> {
    let probe = async { anonymous::claimed_identity(RacingDial.dial(address.into()).await.ok()?).await };
    tokio::time::timeout(PROBE_TIMEOUT, probe).await.ok()?
}

/// Checks that no other member advertises `address` and listens there. The address of a member that is down is free,
/// because containers exchange their addresses. `saved` supplements a catalog that is not up to date yet.
pub async fn check_address(
    catalog: &Catalog,
    saved: &Addresses,
    node: NodeId,
    address: &str,
) -> anyhow::Result<()> {
    let listed = catalog.nodes.iter().filter_map(|(id, member)| Some((id, member.address.as_ref()?)));
    let owners: Vec<NodeId> = listed
        .chain(saved)
        .filter(|(id, other)| **id != node && ***other == *address)
        .map(|(id, _)| *id)
        .collect();
    if !owners.is_empty()
        && let Some((_, owner)) = listener_at(address).await
        && owners.contains(&owner)
    {
        let name =
            catalog.nodes.get(&owner).map_or_else(|| owner.to_string(), |member| member.name.to_string());
        bail!(
            "{address} is the address of the running node '{name}': set --advertise to the address at which the \
             other nodes reach this node"
        );
    }
    Ok(())
}

/// Logs a warning if the peer at `address` belongs to another fleet than `own`.
pub async fn warn_of_other_fleet(own: FleetId, address: String) {
    for _ in 0..PROBES_MAX {
        if let Some((fleet, _)) = listener_at(&address).await {
            if fleet != own {
                tracing::warn!(
                    "the peer {address} belongs to another fleet ({fleet}). This node stays in its fleet ({own}), \
                     because join and bootstrap apply only to the first start. To move it, save its links with \
                     'lockstep export', stop it, and start it with an empty data directory"
                );
            }
            return;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
