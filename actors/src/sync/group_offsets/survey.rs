//! One read of all groups of a large cluster, shared by the promotions that wait for it.
//!
//! A final sync must find every group of its topic, and cannot rely on what a round saw before the fence. It uses a
//! survey that began after it asked, and then reads only the groups that have offsets in the link's topics.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kafka::Client;
use tokio::time::Instant;

use super::read::{MANY_GROUPS, Side};
use super::scan::{GroupScan, Topics, Unrelated};

/// The time limit of a survey is the base time plus the time for each group. It allows for a broker 50 ms away
/// that takes only one group in a request.
const TIME_BASE: Duration = Duration::from_secs(10);
const TIME_PER_GROUP: Duration = Duration::from_millis(4);

#[derive(Default)]
pub struct Survey {
    /// The number of selected groups in the cluster, as last seen.
    groups: AtomicUsize,
    /// The start and the result of the latest survey. The lock is held during a survey.
    latest: tokio::sync::Mutex<Option<(Instant, Unrelated)>>,
}

impl Survey {
    pub(super) fn note_size(&self, scan: &GroupScan) {
        self.groups.store(scan.selected, Ordering::Relaxed);
    }

    pub(super) fn is_needed(&self) -> bool {
        self.groups.load(Ordering::Relaxed) > MANY_GROUPS
    }

    /// Returns a scan that skips the groups that were found unrelated to `topics` after `since`. On a small
    /// cluster, and after a failed survey, the scan skips nothing.
    pub(super) async fn scan(
        &self,
        (side, client): (Side, &Client),
        is_selected: impl Fn(&str) -> bool,
        topics: impl FnOnce() -> Topics,
        since: Instant,
    ) -> GroupScan {
        if !self.is_needed() {
            return GroupScan::default();
        }
        let mut latest = self.latest.lock().await;
        if let Some((_, unrelated)) = latest.as_ref().filter(|(started, _)| *started > since) {
            return GroupScan::knowing(unrelated.clone());
        }
        let (started, mut scan) = (Instant::now(), GroupScan::default());
        if let Ok(metadata) = client.metadata(Some(&[])).await {
            let limit = TIME_BASE + TIME_PER_GROUP * self.groups.load(Ordering::Relaxed) as u32;
            let _ = tokio::time::timeout(limit, scan.read(side, (client, &metadata), is_selected, topics()))
                .await;
        }
        *latest = Some((started, scan.unrelated.clone()));
        GroupScan::knowing(scan.unrelated)
    }
}
