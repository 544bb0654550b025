//! Tests `link failover`, `link failback` and `link promote` on clusters with authorizers.

mod client_access;
mod cut_over;
mod defaults;
pub(crate) mod fixture;
mod hidden_names;
mod producer;
mod read_only;
mod refusals;
mod refused_clients;
mod refused_deletion;
mod revert;
mod round_trip;
mod skipped_history;
