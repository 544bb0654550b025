//! Decides when the topic config sync runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::clusters::temporary_cleanup_policy::needs_delete;
use data_path::config::topic::size_limit;
use data_path::status::problem::Problem;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::between_rounds::{self, ConfigChecks};
use super::cleaning::FillerConfigs;
use super::{ConfigSync, TASK};
use crate::sync::context::LinkContext;
use crate::sync::problems;
use crate::sync::runner::{self, LinkTask, Schedule};

/// The pause before a round for which a partition waits.
const URGENT_PAUSE: Duration = Duration::from_secs(1);
/// An error that outlasts this many urgent rounds is left to the regular rounds.
const URGENT_RETRIES_MAX: u32 = 30;

/// Runs the sync and its two companions until the task is aborted.
pub(crate) async fn run(context: LinkContext) {
    let sync = ConfigSync { context: context.clone() };
    let last_round = Mutex::new(Instant::now());
    let rounds = Rounds { sync: &sync, last_round: &last_round, awaited: BTreeSet::new(), retries: 0 };
    tokio::join!(
        runner::run(context.clone(), rounds),
        runner::run(context.clone(), ConfigChecks::new(&sync, &last_round)),
        runner::run(context, FillerConfigs::new(&sync)),
    );
}

struct Rounds<'a> {
    sync: &'a ConfigSync,
    last_round: &'a Mutex<Instant>,
    /// The mirrors to which the last round gave the temporary cleanup policy, or whose size limit it began to hold.
    awaited: BTreeSet<Arc<str>>,
    retries: u32,
}

impl Rounds<'_> {
    fn awaited(&self, link: &Link) -> BTreeSet<Arc<str>> {
        let applied = self.sync.context.catalog.applied();
        let awaited = link.mirrors.values().filter(|mirror| {
            (needs_delete(mirror) && mirror.is_compact_only())
                || size_limit::is_awaited(&applied.catalog, link, mirror)
        });
        awaited.filter(|mirror| self.sync.syncs(link, mirror)).map(|mirror| mirror.name.clone()).collect()
    }
}

impl LinkTask for Rounds<'_> {
    const NAME: &'static str = TASK;
    /// Each mirror's status shows its own error.
    const LISTED_MAX: usize = usize::MAX;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let interval = between_rounds::sync_interval(link);
        // A partition that waits for a config may run on another node, and cannot request a round there.
        let is_awaited = self.awaited(link) != self.awaited;
        Schedule::After(if is_awaited { interval.min(URGENT_PAUSE) } else { interval })
    }

    async fn round(&mut self, _: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let errors = self.sync.round(link).await;
        let awaited = self.awaited(link);
        let failed = problems::by_topic(&errors);
        let has_failed = awaited.symmetric_difference(&self.awaited).any(|topic| failed.contains_key(topic));
        let is_retried = (has_failed || problems::has_link_error(&errors)) && awaited != self.awaited;
        if is_retried && self.retries < URGENT_RETRIES_MAX {
            self.retries += 1;
        } else {
            self.awaited = awaited;
            self.retries = 0;
        }
        *self.last_round.lock() = Instant::now();
        errors
    }

    async fn requested(context: &LinkContext) {
        context.locks.config_sync_requests().notified().await;
    }
}
