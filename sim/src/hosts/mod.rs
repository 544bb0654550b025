//! The simulated Lockstep nodes and relays, and the handles that observe them. The runner creates and steps them.

pub(crate) mod fleet;
pub(crate) mod node;
pub(crate) mod node_api;
pub(crate) mod node_handle;
pub(crate) mod node_relays;
pub(crate) mod node_snapshot;
pub(crate) mod relay;
