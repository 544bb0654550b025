//! Lets the stops of a link on this node see which other stops could share a write pattern with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, MirrorStatus, MirrorTopic};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The link's fenced mirrors whose stop on this node has reached its grants.
#[derive(Default)]
pub struct ReadyMirrors(Mutex<BTreeMap<Arc<str>, Ready>>);

#[derive(Clone, Copy)]
pub struct Ready {
    /// This time distinguishes the stop from a later stop of the same topic.
    fenced_at_ms: i64,
    pub since: Instant,
}

pub fn fenced_at_ms(mirror: &MirrorTopic) -> Option<i64> {
    if mirror.status == MirrorStatus::Stopped { None } else { mirror.stop.as_ref()?.fenced_at_ms }
}

impl ReadyMirrors {
    /// Adds the mirrors, and returns all that are ready.
    pub fn add(&self, link: &Link, mirrors: &[&MirrorTopic]) -> BTreeMap<Arc<str>, Ready> {
        let mut all = self.0.lock();
        all.retain(|name, ready| {
            link.mirrors.get(name).and_then(|mirror| fenced_at_ms(mirror)) == Some(ready.fenced_at_ms)
        });
        for mirror in mirrors {
            if let Some(fenced_at_ms) = fenced_at_ms(mirror) {
                all.entry(mirror.name.clone()).or_insert(Ready { fenced_at_ms, since: Instant::now() });
            }
        }
        all.clone()
    }
}
