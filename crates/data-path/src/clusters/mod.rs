//! Reads and changes the two Kafka clusters of a link. The link supervisor creates one `LinkClusters` for each
//! link. `lifecycle`, `partition`, `sync` and `pipeline` reach the brokers through it.
//!
//! - `link_clusters` holds the clients, the `shared_metadata`, its `refresh_pace` and the `broker_limits`.
//! - `capabilities` finds out what a cluster can do.
//! - `partition_leaders` queries the leaders of a topic's partitions, and `topic_id` detects a recreated topic.
//! - `gap_sample` estimates the gaps of a source topic.
//! - `high_watermarks` reads the ends of many topics at once, and `log_sizes` their sizes.
//! - `log` reads and compares logs. `sequences` has the rules for producer sequence numbers.
//! - `topic_configs` sets configs on a destination that may refuse some of them.
//! - `temporary_cleanup_policy` lets a compacted mirror be trimmed.
//! - `readers` finds the groups that subscribe to a topic.
//! - `registry_topic` recognises the storage of a schema registry, and `mirror_maker_topic` that of MirrorMaker 2.
//! - `recovery_store` keeps a link's recovery record, and `ownership` holds its changes back once another fleet has it.
//!   `last_writers` stands in for a record that is missing.
//! - `source_probe` lets stops wait for a lost source only once.
//! - `link_clients` holds the clients of one API request, and `preflight_error` is the error of its checks.

pub(crate) mod broker_limits;
pub mod capabilities;
pub mod connect_offsets;
pub mod gap_sample;
pub mod high_watermarks;
pub mod kept_copy;
pub mod known_stamps;
mod last_writers;
pub mod link_clients;
pub mod link_clusters;
pub mod log;
pub mod log_offsets;
pub mod log_sizes;
pub mod log_start_saves;
pub mod mirror_maker_topic;
pub mod ownership;
pub mod partition_leaders;
pub mod preflight_error;
pub mod readers;
pub mod recovery_store;
mod refresh_pace;
pub mod registry_topic;
pub(crate) mod sequences;
pub mod shared_metadata;
mod source_probe;
pub mod temporary_cleanup_policy;
pub mod topic_configs;
pub mod topic_id;
