//! The task `ConsistentCut`, which stages a link's records and seals the cuts of `failover.consistency=transactional`
//! (ADR 26). The link's manager runs it.
//!
//! - `members` decides which mirrors are held.
//! - `term` runs the rounds, and `scan` hands their batches to `plan`, which computes the cuts.
//! - `context` reaches the clusters and the catalog.
//! - [`data_path::staging`] writes the staging topics, from which the mirrors read.
//!
//! `lifecycle::stop` lands a failover on the last cut.

mod context;
mod members;
mod plan;
mod scan;
mod term;

use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::CutStep;
use catalog::{Link, LinkId};
use data_path::pipeline::Pipeline;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use runtime::backoff::ExponentialBackoff;
use tokio::time::{Instant, sleep};

use self::context::{Context, Progress};
use self::members::Members;
use crate::sync::runner;

/// The task is listed only while it cannot hold a mirror or delete a staging topic.
pub const TASK: &str = "ConsistentCut";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TERM_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(3) };
/// The cause of a missing seal is recorded after this time.
const OBSTACLE_AFTER: Duration = Duration::from_secs(10);
/// Mirrors that fail to get their first cut for this long read the source again, for as long.
const FIRST_CUT_MAX: Duration = Duration::from_secs(60);

pub(crate) struct CutTask {
    pub link: LinkId,
    pub catalog: Arc<dyn CatalogPort>,
    pub pipeline: Arc<Pipeline>,
    pub registry: Arc<StatusRegistry>,
}

/// Returns true if the link needs the task.
pub(crate) fn is_needed(link: &Link) -> bool {
    link.is_transactional() || !link.cuts.staging_topics.is_empty()
}

fn seals_cuts(link: &Link) -> bool {
    link.is_transactional() && !link.is_paused() && link.held_mirrors().next().is_some()
}

impl CutTask {
    /// Runs until the task is aborted.
    pub async fn run(self) {
        let context = &Context::new(self.link.clone(), self.catalog.clone(), self.pipeline.clone());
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
                self.registry.clear_task(&self.link, TASK);
            }
            sleep(POLL_INTERVAL / 4).await;
        }
    }

    fn runs_here(&self, link: &Link) -> bool {
        !link.is_landing() && link.manager.node() == Some(self.catalog.node())
    }

    async fn manage_members(&self, context: &Context) {
        let (mut members, mut holds_from) = (Members::default(), Instant::now());
        loop {
            let (mut result, link) = (members::delete_unused(context).await, context.link());
            if result.is_ok() && link.is_transactional() && !link.is_paused() && Instant::now() >= holds_from
            {
                result = members.hold_ready(context).await;
            }
            if release_unsealed(context).await {
                holds_from = Instant::now() + FIRST_CUT_MAX;
            }
            match result {
                Ok(()) => self.registry.clear_task(&self.link, TASK),
                Err(error)
                    if link.is_transactional()
                        && !link.has_cut()
                        && link.mirrors.values().any(|mirror| mirror.may_be_held()) =>
                {
                    record_obstacle(context, error).await;
                }
                Err(error) => {
                    runner::show(
                        &self.registry,
                        &self.link,
                        TASK,
                        vec![Problem::of_link(ProblemKind::Failed, error)],
                    );
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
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

/// Releases the mirrors that cannot get their first cut, so that they go on mirroring. Returns true if there were any.
async fn release_unsealed(context: &Context) -> bool {
    let link = context.link();
    let unsealed: Vec<_> = link
        .held_mirrors()
        .filter(|mirror| mirror.cut.sealed.is_none())
        .map(|mirror| mirror.name.clone())
        .collect();
    let overdue =
        |progress: &Progress| progress.failure.clone().filter(|_| progress.since.elapsed() >= FIRST_CUT_MAX);
    let Some(failure) = overdue(&context.progress.lock()).filter(|_| !unsealed.is_empty()) else {
        return false;
    };
    context.release(link.cuts.term, unsealed, failure).await;
    true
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
