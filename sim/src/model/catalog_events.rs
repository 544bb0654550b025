//! The events that the models find in the catalog during one step.

use catalog::NodeId;

use crate::model::source_history::TopicPartition;

/// The catalog changes that triggered faults wait for.
#[derive(Default)]
pub struct CatalogEvents {
    /// A prefix is about to be filled.
    pub has_prefix: bool,
    /// A partition between the clusters with data is to change hands.
    pub has_handover: bool,
    pub has_failback: bool,
    /// The partitions whose range of fillers was opened or closed.
    pub fillers_changed: Vec<TopicPartition>,
    /// Source topics of mirrors whose promotion begins to catch up.
    pub promoted: Vec<String>,
    /// Mirrors that are to stop for good, and who sees to it.
    pub to_stop: Vec<(String, Option<NodeId>)>,
}
