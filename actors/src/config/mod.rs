//! The config keys of links and topics, with their defaults.

pub mod defaults;
pub mod link;
