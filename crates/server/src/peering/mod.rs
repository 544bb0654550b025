//! Connects this node to the other nodes of its fleet.
//!
//! - `membership` creates a fleet, joins one, or loads an existing membership.
//! - `search` asks the peers of a new node for their fleet.
//! - `conflicts` finds a taken address, and peers in another fleet.
//! - `dial` opens connections to other nodes.
//! - `join_handler` admits new nodes.
//! - `services` dispatches requests from other members.
//! - `trust` renews this node's certificate and tracks the trusted authorities.

pub(crate) mod conflicts;
pub mod dial;
pub mod join_handler;
pub(crate) mod membership;
pub(crate) mod search;
pub mod services;
pub mod trust;
