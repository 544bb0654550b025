//! Tests with several nodes: membership, handovers, node failures, network partitions and upgrades.

pub(crate) mod company;
mod drained_voter;
pub(crate) mod fleet_acls;
pub(crate) mod fleet_changes;
pub(crate) mod fleet_cuts;
mod fleet_founding;
pub(crate) mod fleet_gaps;
pub(crate) mod fleet_losses;
pub(crate) mod fleet_majority;
pub(crate) mod fleet_markers;
pub(crate) mod fleet_members;
pub(crate) mod fleet_promotions;
pub(crate) mod fleet_stops;
pub(crate) mod fleet_upgrade;
pub(crate) mod fleet_zombies;
pub(crate) mod helm_chart;
mod machines;
pub(crate) mod soak;
