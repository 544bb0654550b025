//! What would keep this node or its fleet from carrying out a failover, beside the state of the links.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use catalog::NodeId;
use parking_lot::Mutex;

pub const PULSE_INTERVAL: Duration = Duration::from_secs(1);

/// Shows that a task or a runtime is still being polled.
#[derive(Default)]
pub struct Pulse {
    beats: AtomicU64,
    is_stuck: AtomicBool,
}

impl Pulse {
    /// Never returns.
    pub async fn keep(&self) {
        loop {
            self.beats.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PULSE_INTERVAL).await;
        }
    }

    pub fn beats(&self) -> u64 {
        self.beats.load(Ordering::Relaxed)
    }

    /// Returns the verdict of the node's watchdog.
    pub fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    pub fn set_stuck(&self, is_stuck: bool) {
        self.is_stuck.store(is_stuck, Ordering::Relaxed);
    }
}

/// Each observer replaces only its own defects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Observer {
    Watchdog,
    Resources,
}

#[derive(Default)]
pub struct Fitness {
    /// The task that sends the heartbeats and coordinates the fleet.
    pub coordinator: Pulse,
    pub data_plane: Pulse,
    defects: Mutex<BTreeMap<Observer, Vec<(NodeId, String)>>>,
}

impl Fitness {
    /// Names the part of this node that is stuck.
    pub fn stuck_part(&self) -> Option<&'static str> {
        let parts = [(&self.coordinator, "coordinator"), (&self.data_plane, "data plane")];
        parts.into_iter().find_map(|(pulse, name)| pulse.is_stuck().then_some(name))
    }

    /// Each text continues a sentence about its node.
    pub fn defects(&self) -> Vec<(NodeId, String)> {
        self.defects.lock().values().flatten().cloned().collect()
    }

    /// Logs the defects that are new.
    pub fn set_defects(&self, observer: Observer, defects: Vec<(NodeId, String)>) {
        let before = self.defects.lock().insert(observer, defects.clone()).unwrap_or_default();
        for (node, why) in defects.iter().filter(|defect| !before.contains(defect)) {
            tracing::error!("node {node} {why}");
        }
    }
}
