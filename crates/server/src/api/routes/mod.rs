//! The HTTP handlers, with one module for each resource or group of operations. The router in the parent
//! module registers them.

pub(crate) mod activity;
pub(crate) mod assignments;
pub(crate) mod authorities;
pub(crate) mod clusters;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod explanations;
pub(crate) mod failback;
pub(crate) mod fleet;
pub(crate) mod foreign_configs;
pub(crate) mod group_offsets;
pub(crate) mod health;
pub(crate) mod kept_copies;
pub(crate) mod link_configs;
pub(crate) mod link_deletion;
pub(crate) mod link_operation;
pub(crate) mod links;
pub(crate) mod mirror_actions;
pub(crate) mod mirror_deletion;
pub(crate) mod mirrors;
pub(crate) mod nodes;
pub(crate) mod overrides;
pub(crate) mod preparation;
pub(crate) mod recovery;
pub(crate) mod relays;
pub(crate) mod repair;
pub(crate) mod replay;
pub(crate) mod rescue;
pub(crate) mod secret_keys;
pub(crate) mod session;
pub(crate) mod topics;
