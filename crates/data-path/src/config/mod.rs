//! Derives what the engine needs from the configs of links and topics. The crate `settings` declares the keys.
//!
//! - [`link`] collects the settings that a link's data plane starts with.
//! - [`link_size`] scales time limits and default intervals with the number of partitions.
//! - [`topic`] lists the topic configs that Lockstep syncs or holds, and compares their values.
//! - [`fill_rates`] estimates how long each value of `gap.fill` takes.
//! - [`log_starts`] decides which mirrors follow the log start of their source.
//! - `auto_create` selects the source topics that a link's filters ask for.
//! - `client` builds the Kafka client configs of a link.
//! - `timeouts` has the fixed durations that make a change of owner safe.

pub mod auto_create;
pub mod client;
pub mod fill_rates;
pub mod link;
pub mod link_size;
pub mod log_starts;
pub mod timeouts;
pub mod topic;
