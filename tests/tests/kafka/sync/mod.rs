//! Tests of the sync tasks: ACLs, topic configs, committed offsets, log start offsets and missed tombstones.

mod access_rule;
mod acl_access;
pub(crate) mod acl_failback;
pub(crate) mod acl_sync;
pub(crate) mod config_sync;
mod consistent_cuts;
pub(crate) mod group_risks;
mod large_clusters;
pub(crate) mod log_starts;
pub(crate) mod missed_deletions;
pub(crate) mod offset_metadata;
pub(crate) mod offset_sync;
pub(crate) mod offsets_kept;
mod ordered_offsets;
mod share_groups;
mod stray_commits;
mod topic_risks;
