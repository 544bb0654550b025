//! Independent records of what the clusters and the catalog should contain, and the batch codec that reads
//! the logs. The checks compare Lockstep's behaviour with them.

pub(crate) mod batches;
pub(crate) mod expected_failures;
pub(crate) mod failback;
pub(crate) mod group_offsets;
pub(crate) mod intent;
pub(crate) mod lifecycle;
pub(crate) mod mirrors;
pub(crate) mod oracle;
pub(crate) mod source_history;
pub(crate) mod state_table;
