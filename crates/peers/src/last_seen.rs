//! Records when a frame was last received from each node, on an inbound or outbound connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The maximum number of tracked nodes. The node with the oldest contact is evicted first.
const NODES_MAX: usize = 1_000;

/// The time of the last contact with each node. Clones are cheap and share their state.
#[derive(Clone, Default)]
pub struct LastSeen(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl LastSeen {
    fn times(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.0.lock()
    }

    /// Returns the time since the last contact with the node, or `None` if there has been none since this
    /// process started.
    pub fn since(&self, node: NodeId) -> Option<Duration> {
        self.times().get(&node).map(Instant::elapsed)
    }

    /// Records contact with the node at the current time.
    pub fn mark(&self, node: NodeId) {
        let mut times = self.times();
        times.insert(node, Instant::now());
        if times.len() > NODES_MAX
            && let Some((&oldest, _)) = times.iter().min_by_key(|(_, at)| **at)
        {
            times.remove(&oldest);
        }
    }

    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.times().retain(|node, _| keep(*node));
    }
}
