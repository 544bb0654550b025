//! Runs the rounds of a link's tasks. A task says when it is due and returns its problems. The runner waits, logs,
//! counts the rounds and keeps the task's row in the task list.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api_model::limits::LISTED_MAX;
use catalog::{Catalog, Link, LinkId};
use consensus::Applied;
use data_path::status::problem::Problem;
use data_path::status::registry::{StatusRegistry, TaskView};
use data_path::status::task_rounds::{RoundResult, count_round};
use tokio::time::{Instant, sleep, sleep_until};

use super::context::LinkContext;

/// The time for which changes of the catalog are collected before a task looks at them. It is also the shortest time
/// between the starts of two rounds.
const PAUSE: Duration = Duration::from_millis(50);
/// A task spends at most one in this many parts of its time on looking at a changed catalog.
const COLLECTION_PER_SCHEDULE_TIME: u32 = 100;
const COLLECTION_TIME_MAX: Duration = Duration::from_secs(2);
/// On a large link, a periodic sync rests this many times as long as its round took, so that it leaves time for
/// set-ups and stops. The limit keeps a timeout from delaying the next attempt much.
const REST_PER_ROUND_TIME: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(20);
/// The shortest pause before a round that was requested early.
const REQUESTED_PAUSE: Duration = Duration::from_secs(1);

/// When the next round of a task is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// The task has nothing to do on this node. It has no row and no timer.
    Off,
    Now,
    /// The time between the starts of two rounds. The first round starts at once.
    Every(Duration),
    /// The pause before each round, including the first.
    After(Duration),
    /// Works like `After(pause)` if the catalog has changed since the last round began, and otherwise like
    /// `After(pause_max)`. The first round starts at once.
    OnChange {
        pause: Duration,
        pause_max: Duration,
    },
    /// The task is shown as off, but runs rounds at this interval to remove what it has recorded.
    CleanUp(Duration),
    /// The task is off, but may become due without a change of the catalog. The runner asks again after this time.
    Standby(Duration),
}

pub trait LinkTask: Send {
    /// The name that users see.
    const NAME: &'static str;
    /// False for a task that has a row only while it has problems, and whose rounds are not counted.
    const IS_LISTED: bool = true;
    /// The number of errors, and of remarks, that the row names.
    const LISTED_MAX: usize = LISTED_MAX;

    /// The runner calls this before and after each round, and after changes of the catalog.
    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule;

    /// Gets the catalog and the link for which [`Self::schedule`] has just asked for a round. Both are stale after an
    /// `await`.
    fn round(
        &mut self,
        context: &LinkContext,
        applied: &Applied,
        link: &Arc<Link>,
    ) -> impl Future<Output = Vec<Problem>> + Send;

    /// Returns the time for which changes of the catalog are collected. Most tasks visit every mirror to find their
    /// schedule, so it grows with the link.
    fn collection_time(context: &LinkContext) -> Duration {
        PAUSE * context.clusters.size().factor()
    }

    /// Returns when something on this node asks for an early round.
    fn requested(_context: &LinkContext) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// Returns the shortest pause after a round of a large link.
pub(crate) fn rest_after(round_time: Duration) -> Duration {
    (round_time * REST_PER_ROUND_TIME).min(REST_MAX)
}

/// The times from which the next round follows.
struct Timer {
    round_began: Option<Instant>,
    idle_since: Instant,
    is_requested: bool,
    /// True if the catalog has changed since the last round began.
    has_changed: bool,
}

impl Timer {
    fn new(round_began: Option<Instant>) -> Self {
        Self { round_began, idle_since: Instant::now(), is_requested: false, has_changed: false }
    }

    fn due(&self, schedule: Schedule) -> Option<Instant> {
        let every =
            |interval: Duration| self.round_began.map_or(self.idle_since, |at| at + interval.max(PAUSE));
        let due = match schedule {
            Schedule::Off | Schedule::Standby(_) => return None,
            Schedule::Now => every(PAUSE),
            Schedule::Every(interval) | Schedule::CleanUp(interval) => every(interval),
            Schedule::OnChange { .. } if self.round_began.is_none() => self.idle_since,
            Schedule::OnChange { pause_max, .. } if !self.has_changed => self.idle_since + pause_max,
            Schedule::After(pause) | Schedule::OnChange { pause, .. } => self.idle_since + pause,
        };
        Some(if self.is_requested { due.min(self.idle_since + REQUESTED_PAUSE) } else { due })
    }
}

/// Runs the task until the future is dropped or consensus stops.
pub async fn run<T: LinkTask>(context: LinkContext, mut task: T) {
    let mut changes = context.catalog.watch();
    let mut reporter = Reporter::new(T::NAME, T::LISTED_MAX);
    let mut timer = Timer::new(None);
    let mut was_on = None;
    let mut index_of_round = 0;
    let count = |result| {
        if T::IS_LISTED {
            count_round(&context.catalog.applied().catalog, &context.link, T::NAME, result);
        }
    };
    loop {
        changes.mark_unchanged();
        let applied = context.catalog.applied();
        let link = applied.catalog.links.get(&context.link);
        let looked_at = Instant::now();
        let schedule = link.map_or(Schedule::Off, |link| task.schedule(&context, &applied.catalog, link));
        let is_on = !matches!(schedule, Schedule::Off | Schedule::CleanUp(_) | Schedule::Standby(_));
        if was_on.replace(is_on) != Some(is_on) {
            timer = Timer::new(None);
            if !is_on {
                reporter.clear(&context);
                count(RoundResult::Skipped);
            }
        }
        timer.has_changed = applied.index != index_of_round;
        let due = timer.due(schedule);
        let now = Instant::now();
        if let Some(link) = link
            && due.is_some_and(|due| due <= now)
        {
            let problems = Box::pin(task.round(&context, &applied, link)).await;
            timer = Timer::new(Some(now));
            index_of_round = applied.index;
            if is_on && (T::IS_LISTED || !problems.is_empty()) {
                reporter.report(&context, problems);
                count(RoundResult::Completed);
            } else {
                reporter.clear(&context);
            }
            continue;
        }
        drop(applied);
        let wake_at = match schedule {
            Schedule::Standby(pause) => Some(now + pause),
            _ => due,
        };
        let mut collection_time = T::collection_time(&context);
        if context.clusters.is_large() && !collection_time.is_zero() {
            let for_cost = (now - looked_at) * COLLECTION_PER_SCHEDULE_TIME;
            collection_time = collection_time.max(for_cost.min(COLLECTION_TIME_MAX));
        }
        let changed = async {
            let result = changes.changed().await;
            sleep(collection_time).await;
            result
        };
        tokio::select! {
            biased;
            () = async { sleep_until(wake_at.unwrap_or(now)).await }, if wake_at.is_some() => {}
            () = T::requested(&context), if is_on => timer.is_requested = true,
            () = context.clusters.availability_checked.notified(), if !is_on => count(RoundResult::Skipped),
            result = changed => if result.is_err() { return },
        }
    }
}

/// Publishes the problems of one task, and logs each error once.
pub(crate) struct Reporter {
    name: &'static str,
    listed_max: usize,
    logged: BTreeSet<Problem>,
}

impl Reporter {
    pub fn new(name: &'static str, listed_max: usize) -> Self {
        Self { name, listed_max, logged: BTreeSet::new() }
    }

    pub fn report(&mut self, context: &LinkContext, problems: Vec<Problem>) {
        let view = TaskView::of(self.name, problems, self.listed_max);
        // The link logs an outage once for all its tasks.
        if !context.clusters.has_outage() {
            for error in view.errors().filter(|error| !self.logged.contains(*error)) {
                let subject = error.subject.name().map_or("", |name| &**name);
                tracing::warn!(link = %context.link_name, %subject, "{}: {}", self.name, error.detail);
            }
            self.logged = view.errors().cloned().collect();
        }
        publish(&context.registry, &context.link, view);
    }

    pub fn clear(&mut self, context: &LinkContext) {
        self.logged.clear();
        context.registry.clear_task(&context.link, self.name);
    }
}

/// Publishes the row of a long job, which has no rounds and writes its own log.
pub(crate) fn show(registry: &StatusRegistry, link: &LinkId, name: &'static str, problems: Vec<Problem>) {
    publish(registry, link, TaskView::of(name, problems, LISTED_MAX));
}

fn publish(registry: &StatusRegistry, link: &LinkId, view: TaskView) {
    registry.set_task(link, view);
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_next_round_follows_from_the_current_schedule() {
        let began = Instant::now();
        let mut timer = Timer {
            round_began: Some(began),
            idle_since: began + 2 * SECOND,
            is_requested: false,
            has_changed: false,
        };
        assert_eq!(timer.due(Schedule::Now), Some(began + PAUSE));
        assert_eq!(timer.due(Schedule::Every(10 * SECOND)), Some(began + 10 * SECOND));
        assert_eq!(timer.due(Schedule::After(10 * SECOND)), Some(began + 12 * SECOND));
        timer.is_requested = true;
        assert_eq!(timer.due(Schedule::After(10 * SECOND)), Some(began + 3 * SECOND));
        assert_eq!(timer.due(Schedule::Off), None);
    }

    #[test]
    fn a_change_of_the_catalog_shortens_the_pause() {
        let schedule = Schedule::OnChange { pause: SECOND, pause_max: 10 * SECOND };
        let first = Timer::new(None);
        assert_eq!(first.due(schedule), Some(first.idle_since));
        let mut timer = Timer::new(Some(Instant::now()));
        assert_eq!(timer.due(schedule), Some(timer.idle_since + 10 * SECOND));
        timer.has_changed = true;
        assert_eq!(timer.due(schedule), Some(timer.idle_since + SECOND));
        assert_eq!(timer.due(Schedule::Standby(SECOND)), None);
    }

    #[test]
    fn only_a_pause_delays_the_first_round() {
        let timer = Timer::new(None);
        assert_eq!(timer.due(Schedule::Every(SECOND)), Some(timer.idle_since));
        assert_eq!(timer.due(Schedule::After(SECOND)), Some(timer.idle_since + SECOND));
    }
}
