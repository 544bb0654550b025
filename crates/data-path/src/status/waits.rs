//! Adds the cause to the wait of a stop. A step learns of a silent broker only when its request times out, so the
//! cause is looked up when somebody asks.

use catalog::MirrorKey;

use crate::status::registry::StatusRegistry;

/// What the current step of a stop depends on. Every step depends on the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaits {
    Fleet,
    Destination,
    BothClusters,
}

impl StatusRegistry {
    /// Works like [`Self::set_waiting`] for a step of a stop.
    pub fn set_stop_wait(&self, mirror: &MirrorKey, waits_for: String, awaits: Awaits) {
        self.inner.lock().waiting.insert(mirror.clone(), (waits_for, Some(awaits)));
    }

    /// Describes what is overdue among the things on which the mirror's stop depends now.
    pub fn stop_delay(&self, mirror: &MirrorKey) -> Option<String> {
        let (awaits, (source, destination)) = {
            let inner = self.inner.lock();
            (inner.waiting.get(mirror)?.1?, inner.clients.get(&mirror.link)?.clone())
        };
        let mut delays = Vec::new();
        if self.lease.expired_for().is_some() {
            delays.push("the link's manager has no lease from a Raft leader".to_owned());
        }
        if awaits != Awaits::Fleet {
            delays.extend(destination.longest_delay().map(|delay| format!("at the destination, {delay}")));
        }
        if awaits == Awaits::BothClusters {
            delays.extend(source.longest_delay().map(|delay| format!("at the source, {delay}")));
        }
        (!delays.is_empty()).then(|| delays.join("; "))
    }
}
