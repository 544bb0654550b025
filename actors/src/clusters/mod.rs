//! Reads and changes the two Kafka clusters of a link: clients, metadata, broker limits, logs and topic
//! configs.

pub(crate) mod broker_limits;
pub mod chained_source;
pub mod link_clusters;
pub(crate) mod log;
pub(crate) mod partition_leaders;
pub mod temporary_cleanup_policy;
pub mod topic_configs;
pub(crate) mod topic_id;
