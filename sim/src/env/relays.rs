//! The name, hosts and addresses of the relay through which some runs reach the source.

use crate::env::clusters::{BROKER_PORT, SOURCE};

/// The relay's name in the catalog. No host name contains it, so a message that does names the relay.
pub const NAME: &str = "basement";
/// A run has one or two relay processes, which share a token.
pub const HOSTS: [&str; 2] = ["relay-1", "relay-2"];
/// The port on which every node listens for relays.
pub const PORT: u16 = 7401;
/// The cluster config that selects a relay.
pub const CONFIG_KEY: &str = "connection.relay";

/// Returns the address at which relays reach the node on `host`.
pub fn node_address(host: &str) -> String {
    format!("{host}:{PORT}")
}

/// Returns the relay's allow list, which holds the brokers of the source.
pub fn allowed_addresses() -> Vec<String> {
    SOURCE.hosts.iter().map(|host| format!("{host}:{BROKER_PORT}")).collect()
}
