//! Independent records of what the clusters and the catalog should contain, and the batch decoder that reads
//! the logs. The checks compare Lockstep's behaviour with them. The folder also holds the plain descriptions
//! of topics, limits and API requests that the folders above share.

pub(crate) mod batches;
pub(crate) mod catalog_events;
pub(crate) mod cleaned_log;
pub(crate) mod expected_failures;
pub(crate) mod failback_topic;
pub(crate) mod group_offsets;
pub(crate) mod intent;
pub(crate) mod journal;
pub(crate) mod lifecycle;
pub(crate) mod memory_limits;
pub(crate) mod mirrors;
pub(crate) mod oracle;
pub(crate) mod places;
pub(crate) mod relay;
pub(crate) mod requests;
pub(crate) mod source_history;
pub(crate) mod source_topic;
pub(crate) mod state_table;
pub(crate) mod stopped_topics;
pub(crate) mod topology;
