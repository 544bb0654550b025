//! Tests that mirrors have the same records and offsets as their sources, for all kinds of topics and through
//! faults.

pub(crate) mod broker_faults;
pub(crate) mod cleaner_failover;
pub(crate) mod cleaner_fill;
pub(crate) mod cleaner_kills;
pub(crate) mod cleaner_waits;
pub(crate) mod clients_first;
pub(crate) mod early_deletions;
pub(crate) mod empty_logs;
pub(crate) mod every_topic;
pub(crate) mod extremes;
pub(crate) mod filler_readers;
pub(crate) mod first_copy;
pub(crate) mod forecasts;
pub(crate) mod foreign_write;
mod incomplete_copies;
pub(crate) mod keyless_records;
pub(crate) mod long_mute;
pub(crate) mod mirror_survives_kills;
pub(crate) mod old_records;
pub(crate) mod prefix_fill;
pub(crate) mod prepared_topics;
mod single_replica;
mod size_limits;
pub(crate) mod small_batches;
pub(crate) mod source_truncated;
pub(crate) mod stale_broker;
pub(crate) mod streams;
pub(crate) mod topic_matrix;
pub(crate) mod two_owners;
pub(crate) mod unclean_election;
mod user_quotas;
pub(crate) mod verify;
