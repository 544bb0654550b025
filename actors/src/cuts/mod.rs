//! The task `ConsistentCut`, which stages a link's transactions and seals the cuts of `failover.consistency=transactional`
//! (ADR 26). The link's manager runs it.
//!
//! - `members` decides which mirrors are held.
//! - `term` runs the rounds, and `scan` hands their batches to `plan`, which computes the cuts. `early` does the same for
//!   the transactions from before a term.
//! - `context` reaches the clusters and the catalog.
//! - [`data_path::staging`] writes the staging topics, from which the mirrors read.
//!
//! `lifecycle::stop` lands a failover on the last cut.

mod context;
mod early;
mod members;
mod plan;
mod scan;
mod term;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::Link;
use catalog::cuts::CutStep;
use data_path::pipeline::Pipeline;
use data_path::staging::is_lasting;
use data_path::status::problem::{Problem, ProblemKind};
use runtime::backoff::ExponentialBackoff;
use tokio::time::{Instant, sleep, timeout};

use self::context::{Context, Progress};
use self::members::Members;
use crate::sync::context::LinkContext;
use crate::sync::runner;

/// The task is listed only while it cannot hold a mirror or delete a staging topic.
pub const TASK: &str = "ConsistentCut";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TERM_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(3) };
/// The cause of a missing seal is recorded after this time.
const OBSTACLE_AFTER: Duration = Duration::from_secs(10);
/// Mirrors read the source again if they fail to get their first cut for this long.
const FIRST_CUT_MAX: Duration = Duration::from_secs(60);
/// The same holds for any cut if no retry can end the failure, and for a first transaction whose mirror cannot be held.
const LASTING_FAILURE_MAX: Duration = Duration::from_secs(15);
/// The time for which those mirrors stay outside the cut. Each attempt delays them, so the attempts become rare.
const HOLD_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(60), max: Duration::from_secs(3_600) };

pub(crate) struct CutTask {
    pub link: LinkContext,
    pub pipeline: Arc<Pipeline>,
}

/// Returns true if the link needs the task.
pub(crate) fn is_needed(link: &Link) -> bool {
    link.uses_cut() || !link.cuts.staging_topics.is_empty()
}

fn seals_cuts(link: &Link) -> bool {
    !link.is_paused() && link.held_mirrors().next().is_some() && !awaits_hold(link)
}

/// No cut is sealed meanwhile, because it could have another part of the transaction at which a mirror waits.
fn awaits_hold(link: &Link) -> bool {
    link.staged_mirrors().any(|mirror| mirror.awaits_hold())
}

impl CutTask {
    /// Runs until the task is aborted.
    pub async fn run(self) {
        let context = &Context::new(self.link.link.clone(), self.link.catalog.clone(), self.pipeline.clone());
        loop {
            if self.runs_here(&context.link()) {
                *context.progress.lock() = Progress::new();
                tokio::select! {
                    biased;
                    () = context.wait_for(|link| !self.runs_here(link)) => {}
                    () = Box::pin(run_terms(context)) => {}
                    () = Box::pin(self.manage_members(context)) => {}
                    () = report_obstacles(context) => {}
                }
                self.link.registry.clear_task(&self.link.link, TASK);
            }
            sleep(POLL_INTERVAL / 4).await;
        }
    }

    fn runs_here(&self, link: &Link) -> bool {
        !link.is_landing() && link.manager.node() == Some(self.link.catalog.node())
    }

    async fn manage_members(&self, context: &Context) {
        let (mut members, mut failing_since) = (Members::default(), None);
        let mut pause: Option<Pause> = None;
        loop {
            let (mut result, link) = (members::delete_unused(context).await, context.link());
            pause.take_if(|pause| link.configs != pause.configs || link.has_consistent_cut());
            if let Some(pause) = pause.as_ref().filter(|pause| Instant::now() < pause.until) {
                if awaits_hold(&link) {
                    _ = context.submit(link.cuts.term, CutStep::Admit(pause.reason.as_str().into())).await;
                }
            } else if link.is_transactional() && !link.is_paused() {
                // A staging topic that cannot be deleted must not keep a first transaction waiting.
                result = members.hold_ready(context, &self.link).await.and(result);
            }
            if let Some(reason) = release_stuck(context).await {
                let count = pause.map_or(0, |pause| pause.count + 1);
                let until = Instant::now() + HOLD_BACKOFF.delay(count);
                pause = Some(Pause { until, count, reason, configs: link.configs.clone() });
            }
            let is_failing = result.is_err() && !context.pipeline.clusters().has_outage();
            failing_since = is_failing.then(|| failing_since.unwrap_or_else(Instant::now));
            let is_overdue =
                failing_since.is_some_and(|since: Instant| since.elapsed() >= LASTING_FAILURE_MAX);
            match result {
                Ok(()) => self.link.registry.clear_task(&link.id, TASK),
                Err(error) if awaits_hold(&link) && (is_overdue || is_lasting(&error)) => {
                    tracing::warn!(link = %link.name, "{TASK}: transactions are mirrored without a cut, because {error}");
                    _ = context.submit(link.cuts.term, CutStep::Admit(error.into())).await;
                }
                Err(error) if !link.has_cut() && link.staged_mirrors().any(|mirror| mirror.may_be_held()) => {
                    if !awaits_hold(&link) {
                        record_obstacle(context, error).await;
                    }
                }
                Err(error) => {
                    let problems = vec![Problem::of_link(ProblemKind::Failed, error)];
                    runner::show(&self.link.registry, &link.id, TASK, problems);
                }
            }
            let is_new_wait = |now: &Link| awaits_hold(now) && !awaits_hold(&link);
            _ = timeout(POLL_INTERVAL, context.wait_for(is_new_wait)).await;
        }
    }
}

/// The time after a release in which no mirror is held. A change of the link's configs ends it.
struct Pause {
    until: Instant,
    /// The number of earlier releases since the link last had a consistent cut.
    count: u32,
    reason: String,
    configs: BTreeMap<String, String>,
}

async fn run_terms(context: &Context) {
    let mut failures = 0;
    loop {
        if !seals_cuts(&context.link()) {
            context.wait_for(seals_cuts).await;
            *context.progress.lock() = Progress::new();
        }
        let ended = tokio::select! {
            biased;
            () = context.wait_for(|link| !seals_cuts(link)) => continue,
            ended = term::run(context) => ended,
        };
        context.progress.lock().wait = None;
        context.progress.lock().transaction = None;
        let Err(error) = ended else { continue };
        let previous = context.progress.lock().failure.replace(error.clone());
        if previous.as_ref() != Some(&error) && !context.pipeline.clusters().has_outage() {
            tracing::info!(link = %context.link().name, "{TASK}: starting again from the last cut: {error}");
        }
        failures = if previous.is_some() { failures + 1 } else { 0 };
        sleep(TERM_BACKOFF.delay(failures)).await;
    }
}

/// Releases the mirrors that cannot get a cut, so that they go on mirroring. Returns the reason if there were any.
async fn release_stuck(context: &Context) -> Option<String> {
    let (failure, waited) = {
        let progress = context.progress.lock();
        (progress.failure.clone()?, progress.since.elapsed())
    };
    let link = context.link();
    let is_for_all = is_lasting(&failure) && waited >= LASTING_FAILURE_MAX;
    let stuck = link
        .held_mirrors()
        .filter(|mirror| is_for_all || (mirror.cut.sealed.is_none() && waited >= FIRST_CUT_MAX));
    let topics = Vec::from_iter(stuck.map(|mirror| mirror.name.clone()));
    if topics.is_empty() {
        return None;
    }
    Some(context.release(link.cuts.term, topics, failure).await)
}

async fn report_obstacles(context: &Context) {
    let overdue = |Progress { since, failure, wait, transaction }: &Progress| {
        // The rounds after a transaction's end get the usual time for their seal.
        let transaction = transaction.as_ref().filter(|(_, open_at)| open_at.elapsed() < OBSTACLE_AFTER);
        let cause = wait
            .as_ref()
            .or(transaction.map(|(description, _)| description))
            .or(failure.as_ref())
            .map_or("a round is still staging the source's records", String::as_str);
        (since.elapsed() >= OBSTACLE_AFTER).then(|| cause.to_owned())
    };
    loop {
        sleep(POLL_INTERVAL).await;
        let cause = overdue(&context.progress.lock());
        if let Some(cause) = cause.filter(|_| seals_cuts(&context.link())) {
            record_obstacle(context, cause).await;
        }
    }
}

/// Records a new cause, and then pauses so that a changing text causes few Raft entries. The caller repeats a failed attempt.
async fn record_obstacle(context: &Context, cause: String) {
    let link = context.link();
    if link.cuts.obstacle.as_deref() != Some(&cause)
        && context.submit(link.cuts.term, CutStep::Obstacle(cause.as_str().into())).await.is_ok()
    {
        if context.link().cuts.transaction_wait().is_some() {
            tracing::info!(link = %link.name, "{TASK}: the next cut waits, because {cause}");
        } else {
            tracing::warn!(link = %link.name, "{TASK}: no cut is sealed, because {cause}");
        }
        sleep(OBSTACLE_AFTER / 2).await;
    }
}
