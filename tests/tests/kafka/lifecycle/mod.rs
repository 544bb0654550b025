//! Tests that create, change, monitor, stop and reverse links and mirrors.

pub(crate) mod adoption;
pub(crate) mod another_cluster;
pub(crate) mod apply_changes;
pub(crate) mod auto_create;
mod dead_letters;
mod deleted_topics;
pub(crate) mod failback;
pub(crate) mod health;
mod kept_configs;
pub(crate) mod links_as_code;
pub(crate) mod node_alone;
pub(crate) mod operations;
pub(crate) mod partitions_added;
pub(crate) mod protection;
mod recovery;
mod replay;
mod stop_results;
pub(crate) mod stops;
mod tool_topics;
pub(crate) mod topic_policies;
pub(crate) mod topics_gone;
pub(crate) mod way_back;
pub(crate) mod whole_link;
