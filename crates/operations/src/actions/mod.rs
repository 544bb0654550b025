//! The operations on clusters, links, mirror topics and the fleet.
//!
//! An operation validates its arguments and translates them into catalog commands, which the catalog accepts or
//! refuses. It takes plain arguments and returns a typed result, so a route or another operation can call it.
//!
//! An operation acts for `api.caller`, and the audit trail records its commands under that name. It checks only the
//! permissions that depend on a request's body or on the catalog. The server's layers check the role,
//! and the cluster and link in the request's path. Code that passes any other cluster or link to an operation must
//! first check the caller's access to it.

// The simulation runs this module, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod authorities;
mod capabilities;
pub(crate) mod clients;
pub mod clusters;
mod connectors;
pub mod failback;
pub mod failover;
#[cfg(test)]
mod fixture;
mod following;
mod giving_up;
pub mod group_offsets;
pub mod kept_copies;
mod latest;
pub(crate) mod link_access;
pub mod link_configs;
pub mod link_deletion;
pub mod link_operation;
pub mod links;
pub mod mirror_actions;
pub mod mirror_deletion;
pub mod mirrors;
mod needs_check;
pub mod nodes;
pub mod preparation;
pub mod promotion;
pub mod promotion_checks;
mod read_only;
pub mod rebuilt_cluster;
pub mod recovery;
pub mod relays;
pub mod repair;
pub mod replay;
mod schema_sync;
pub mod secret_keys;
mod selection;
mod single_replicas;
mod staging_topics;
pub mod stop_forecast;
pub mod topic_deletion;
pub mod topic_results;

use std::time::Duration;

/// A cluster that does not respond within this time is shown as `UNAVAILABLE`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The options of a change to the configs of a cluster or link.
#[derive(Clone, Copy, Debug)]
pub struct ChangeOptions {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// Connects to the brokers to validate the client configs.
    pub should_probe: bool,
}
