//! The loop that takes the final stops of one link to STOPPED. Its sets run side by side, so that no topic waits for
//! another topic's retry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, MirrorTopic, NodeId};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::reports::StopReports;
use super::stopping::{self, Step, Stopping};
use super::{is_same_stop, is_stopped_by, steps};
use crate::sync::context::LinkContext;
use crate::sync::wait::Wait;

/// The loop collects results and catalog changes for this long before it looks at all topics again.
const PASS_PAUSE: Duration = Duration::from_millis(10);
/// The passes share a task with the steps, and leave them most of its time.
const PAUSE_PER_PASS_TIME: u32 = 4;
const PASS_PAUSE_MAX: Duration = Duration::from_millis(300);

/// Returns true if the mirror's stop is final and `node` must complete it.
pub(crate) fn is_due(mirror: &MirrorTopic, node: NodeId) -> bool {
    is_stopped_by(mirror, node) && mirror.is_fenced()
}

struct FinalStops<'a> {
    context: &'a LinkContext,
    idle: BTreeMap<Arc<str>, Stopping>,
    /// The topics that are in a running set, each with its result of [`Stopping::will_soon_be_fenced`].
    busy: BTreeMap<Arc<str>, bool>,
}

/// Runs until the link is deleted, consensus stops or the caller drops the future.
pub(crate) async fn run(context: LinkContext, reports: StopReports) {
    reports.wait_until_idle().await;
    let mut changes = context.catalog.watch();
    let mut stops = FinalStops { context: &context, idle: BTreeMap::new(), busy: BTreeMap::new() };
    let mut running = FuturesUnordered::new();
    loop {
        let applied = changes.borrow_and_update().clone();
        let Some(link) = applied.catalog.links.get(&context.link) else { return };
        let now = Instant::now();
        stops.observe(link, now);
        let plan = stopping::plan(stops.idle.values(), stops.expects_more(), now);
        for names in &plan.sets {
            running.push(steps::attempt(&context, &reports, stops.take(names)));
        }
        let pause = (PASS_PAUSE * context.clusters.size().factor()).max(now.elapsed() * PAUSE_PER_PASS_TIME);
        tokio::select! {
            biased;
            // Tokio's budget would split the requests of the fences into small batches.
            Some(set) = unconstrained(running.next()) => stops.put_back(set),
            () = sleep_until(plan.next_due_at.unwrap_or(now)), if plan.next_due_at.is_some() => {}
            changed = changes.changed() => if changed.is_err() { return },
        }
        let deadline = Instant::now() + pause.min(PASS_PAUSE_MAX);
        while let Ok(Some(set)) = timeout_at(deadline, unconstrained(running.next())).await {
            stops.put_back(set);
        }
    }
}

impl FinalStops<'_> {
    /// Follows the catalog. A stop starts again from its first step if it has a new assignment.
    fn observe(&mut self, link: &Link, now: Instant) {
        let size = self.context.clusters.size();
        let mut earlier = std::mem::take(&mut self.idle);
        for mirror in link.mirrors.values().filter(|mirror| mirror.is_fenced()) {
            if !is_stopped_by(mirror, self.context.node) || self.busy.contains_key(&mirror.name) {
                continue;
            }
            let known = earlier.remove(&mirror.name).filter(|known| is_same_stop(&known.mirror, mirror));
            let has_changed = known.as_ref().is_none_or(|known| !Arc::ptr_eq(&known.mirror, mirror));
            let mut topic = known.unwrap_or_else(|| {
                // The wait for a silent source overlaps with the fence.
                self.context.clusters.probe_source();
                Stopping::new(mirror.clone(), size, now)
            });
            topic.observe(mirror, now);
            if has_changed && topic.step == Step::Acknowledgements {
                self.show(&topic, &self.missing_acknowledgements(mirror));
            }
            self.idle.insert(mirror.name.clone(), topic);
        }
    }

    fn expects_more(&self) -> bool {
        self.busy.values().any(|is_expected| *is_expected)
            || self.idle.values().any(Stopping::will_soon_be_fenced)
    }

    fn take(&mut self, names: &[Arc<str>]) -> Vec<Stopping> {
        let set: Vec<Stopping> = names.iter().filter_map(|name| self.idle.remove(name)).collect();
        for topic in &set {
            self.busy.insert(topic.mirror.name.clone(), topic.will_soon_be_fenced());
            if topic.wait.is_none() {
                self.show(topic, &Wait::Step(topic.step.phrase()));
            }
        }
        set
    }

    fn put_back(&mut self, set: Vec<Stopping>) {
        for topic in set {
            if let Some(wait) = &topic.wait {
                self.show(&topic, wait);
            }
            self.busy.remove(&topic.mirror.name);
            self.idle.insert(topic.mirror.name.clone(), topic);
        }
    }

    fn missing_acknowledgements(&self, mirror: &MirrorTopic) -> Wait {
        let applied = self.context.catalog.applied();
        let name = |id: NodeId| {
            applied.catalog.nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.to_string())
        };
        Wait::Acknowledgements(mirror.unacknowledged().into_iter().map(name).collect())
    }

    fn show(&self, topic: &Stopping, wait: &Wait) {
        let key = self.context.key(&topic.mirror.name);
        let applied = self.context.catalog.applied();
        if applied.catalog.mirror(&key).is_some_and(|current| is_due(current, self.context.node)) {
            let awaits = topic.step.awaits(stopping::is_promotion(&topic.mirror));
            self.context.registry.set_stop_wait(&key, wait.to_string(), awaits);
        }
    }
}
