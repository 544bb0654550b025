//! Checks the mirrors that no round of the sync has checked lately: new and paused mirrors, and all mirrors while
//! rounds are rare or wait for the source. This loop writes to neither cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Feature, Link, MirrorTopic};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::check::TopicChecker;
use super::findings::NextStep;
use super::{ConfigSync, TOPICS_PER_REQUEST, read};
use crate::sync::is_checked_by;

/// The interval between two checks. It equals the default interval of the sync.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before the next read of the catalog. It merges the first checks of mirrors that are created together.
const PAUSE: Duration = Duration::from_millis(250);
/// The time after which a check goes on without the source.
const SOURCE_LIMIT: Duration = Duration::from_secs(5);

impl ConfigSync {
    /// Runs until the link is deleted. `last_round` is the time at which the last round of the sync ended.
    pub(super) async fn check_between_rounds(&self, last_round: &Mutex<Instant>) {
        let mut applied = self.catalog.watch();
        // `tried` holds the new mirrors of this interval, so that a failed first check waits for the next interval.
        let (mut due, mut tried) = (Instant::now() + CHECK_INTERVAL, BTreeSet::new());
        loop {
            let current = applied.borrow_and_update().clone();
            let Some(link) = current.catalog.links.get(&self.link) else { return };
            let is_due = Instant::now() >= due;
            let is_sync_late = last_round.lock().elapsed() >= 2 * CHECK_INTERVAL;
            let mut mirrors = Vec::new();
            for mirror in link.mirrors.values().filter(|mirror| is_checked_by(mirror, self.node)) {
                let is_new = mirror.facts.destination.is_none() && tried.insert(mirror.name.clone());
                if is_new || (is_due && (is_sync_late || !self.syncs(link, mirror))) {
                    mirrors.push(mirror);
                }
            }
            if current.catalog.supports(Feature::Risks) {
                for chunk in mirrors.chunks(TOPICS_PER_REQUEST) {
                    self.check(link, chunk).await;
                }
            }
            if is_due {
                (due, tried) = (Instant::now() + CHECK_INTERVAL, BTreeSet::new());
            }
            sleep(PAUSE).await;
            if let Ok(Err(_)) = timeout_at(due, applied.changed()).await {
                return;
            }
        }
    }

    async fn check(&self, link: &Link, mirrors: &[&Arc<MirrorTopic>]) {
        let checker = TopicChecker { clusters: &self.clusters, catalog: &*self.catalog, link: &self.link };
        let include = settings::topic::synced_topic_configs(&link.configs);
        let (mut mirrors, keys) = (checker.current(mirrors), read::keys(&include));
        mirrors.retain(|mirror| is_checked_by(mirror, self.node));
        if mirrors.is_empty() {
            return;
        }
        let sources = match self.clusters.metadata().source_error {
            None => {
                timeout(SOURCE_LIMIT, checker.read_sources(&mirrors, &keys)).await.ok().and_then(Result::ok)
            }
            Some(_) => None,
        };
        // The link's availability check reports a destination that does not respond.
        let Ok(destinations) = checker.read_mirrors(&mirrors, &keys).await else { return };
        let topics = read::pair(&mirrors, sources.as_deref().unwrap_or_default(), &destinations);
        checker.record(&topics, &include, NextStep::Nothing).await;
    }
}
