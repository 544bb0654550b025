//! Typed Kafka requests, grouped by subject. Each module encodes its requests, lists the versions that
//! Lockstep supports and converts the responses. The caller decides whether to retry.

pub mod acls;
mod alter_configs;
pub mod authorized;
pub mod create_topics;
mod delete_topics;
pub mod fetch;
pub mod group_configs;
pub mod groups;
mod list_offsets;
pub mod log_dirs;
pub mod offsets;
pub mod produce;
pub mod producers;
pub mod reassignments;
pub mod share_groups;
pub mod shared_fetch;
mod streams_groups;
pub mod subscriptions;
pub mod topics;
pub mod transactions;
pub mod trial;
pub mod users;
pub mod versions;
