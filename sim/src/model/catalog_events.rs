//! The events that the models find in the catalog during one step.

use catalog::NodeId;

use crate::model::source_history::TopicPartition;

/// The catalog changes that triggered faults wait for.
#[derive(Default)]
pub struct CatalogEvents {
    /// A prefix is about to be filled.
    pub has_prefix: bool,
    /// A partition of a link between the clusters with data is about to change its owner.
    pub has_handover: bool,
    pub has_failback: bool,
    /// The partitions whose range of fillers was opened or closed.
    pub fillers_changed: Vec<TopicPartition>,
    /// Source topics of mirrors whose promotion begins to catch up.
    pub promoted: Vec<String>,
    /// The mirrors that are stopping permanently, each with the node that manages the stop.
    pub to_stop: Vec<(String, Option<NodeId>)>,
}
