//! Runs brokers and nodes in a private network whose links can be capped. It needs root.

pub mod brokers;
pub mod fleet;
pub mod network;
