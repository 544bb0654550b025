//! The task `DeletedTopics`, which retires the mirrors of deleted source topics and looks after their copies (ADR 30).
//!
//! A round plans from the link's cached metadata, which costs no request. If that plan has work, the round asks all
//! brokers about those topics, and does only the work that their responses call for too.

mod delete;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::deleted_topics::DeletionStep;
use catalog::{Action, Catalog, Link};
use consensus::Applied;
use data_path::clusters::kept_copy::{self, CopyContent};
use data_path::clusters::link_clusters::LinkTopics;
use data_path::config::timeouts::TAKEOVER_WAIT;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::concurrency::together;
use kafka::client::confirm::topics::{Presence, Quorum, presence};
use tokio::time::Instant;

pub use self::plan::is_gone;
use self::plan::{CleanUpPlan, CleanUpStep, Facts, Work};
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

/// The brokers must agree for this long that a topic is gone, because all of them learn of a new topic with a delay.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// Each refresh of the metadata starts a round too.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause before a copy that has not been deleted is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The number of steps in one round. Their topics fit into one request.
const WORK_MAX: usize = 1_000;
const UNCONFIRMED: &str =
    "the copy stays until every broker of the source confirms the deletion, and the destination responds";

/// Adds the topics without a mirror whose metadata the link's manager needs.
pub(crate) fn add_watched(topics: &mut LinkTopics, catalog: &Catalog, link: &Link) {
    for copy in link.kept_copies.values() {
        topics.source.insert(copy.source_topic.clone());
        topics.destination.insert(copy.name.clone());
    }
    topics.source.extend(plan::excluded(catalog, link).cloned());
    topics.destination.extend(plan::stopped(catalog, link).cloned());
}

#[derive(Default)]
pub(crate) struct DeletedTopics {
    confirmed_since: BTreeMap<Work, Instant>,
    /// The time at which this task first saw each copy, by its name and the time of its retirement.
    copies_since: BTreeMap<(Arc<str>, i64), Instant>,
    attempts: BTreeMap<Work, Attempt>,
    is_busy: bool,
}

struct Attempt {
    at: Instant,
    problem: Option<Problem>,
}

impl LinkTask for DeletedTopics {
    const NAME: &'static str = "DeletedTopics";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if !context.manages(link) || link.is_paused() {
            *self = Self::default();
            return Schedule::Off;
        }
        Schedule::Every(if self.is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL })
    }

    async fn requested(context: &LinkContext) {
        // The context holds the sender, so the wait cannot fail.
        let _ = context.clusters.watch_metadata().changed().await;
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let catalog = &applied.catalog;
        let cached = context.clusters.metadata();
        let CleanUpPlan { work, hold } = Facts {
            catalog,
            link,
            source: &|name| Presence::of(&cached.source, name),
            destination: &|name| Presence::of(&cached.destination, name),
            now_ms: context.clusters.now_ms(),
        }
        .plan();
        self.attempts.retain(|attempted, _| work.contains(attempted));
        let due = self.due(link, work);
        // The result of a deletion replaces this entry.
        for work in due.iter().filter(|work| matches!(work.step, CleanUpStep::Delete(_))) {
            let problem = Problem::of_topic(ProblemKind::Remark, &work.topic, UNCONFIRMED);
            self.attempts.insert(work.clone(), Attempt { at: Instant::now(), problem: Some(problem) });
        }
        let confirmed = if due.is_empty() { due } else { confirm(context, catalog, link, due).await };
        let ready = self.ready(confirmed);
        self.carry_out(context, link, ready).await;
        let problems = self.attempts.values().filter_map(|attempt| attempt.problem.clone());
        problems.chain(hold.map(|hold| Problem::of_link(ProblemKind::Misconfigured, hold))).collect()
    }
}

impl DeletedTopics {
    /// Leaves out the work that must wait. Retirements come first, because other topics wait for them.
    fn due(&mut self, link: &Link, mut work: BTreeSet<Work>) -> Vec<Work> {
        let before = std::mem::take(&mut self.copies_since);
        let mut unsettled = BTreeSet::new();
        for copy in link.kept_copies.values() {
            let key = (copy.name.clone(), copy.source_deletion.unwrap_or_default().at_ms);
            let since = before.get(&key).copied().unwrap_or_else(Instant::now);
            self.copies_since.insert(key, since);
            // A late batch or commit of the retired mirror must not reach the next topic of this name.
            if since.elapsed() < TAKEOVER_WAIT {
                unsettled.insert(&copy.name);
            }
        }
        work.retain(|work| {
            self.attempts.get(work).is_none_or(|attempt| attempt.at.elapsed() >= RECHECK_INTERVAL)
        });
        self.is_busy = !work.is_empty();
        work.retain(|work| {
            !unsettled.contains(&work.topic)
                || matches!(work.step, CleanUpStep::Record(DeletionStep::RecordSuccessor { .. }))
        });
        let mut due = Vec::from_iter(work);
        due.sort_by_key(|work| (self.attempts.get(work).map(|attempt| attempt.at), work.step));
        due.truncate(WORK_MAX);
        due
    }

    /// Leaves out the work that the brokers have not called for long enough.
    fn ready(&mut self, mut confirmed: Vec<Work>) -> Vec<Work> {
        let before = std::mem::take(&mut self.confirmed_since);
        confirmed.retain(|work| {
            let since = before.get(work).copied().unwrap_or_else(Instant::now);
            let is_first_sign = matches!(
                work.step,
                CleanUpStep::Record(DeletionStep::Retire { .. })
                    | CleanUpStep::ForgetExcluded
                    | CleanUpStep::ForgetStopped
            );
            let must_wait = is_first_sign && since.elapsed() < CONFIRMATION_TIME;
            if must_wait {
                self.confirmed_since.insert(work.clone(), since);
            }
            !must_wait
        });
        confirmed
    }

    async fn carry_out(&mut self, context: &LinkContext, link: &Link, ready: Vec<Work>) {
        let mut actions = Box::pin(check_former_sources(context, link, &ready)).await;
        let mut deletions = BTreeMap::new();
        let mut excluded = Vec::new();
        let mut stopped = Vec::new();
        for Work { topic, step } in ready {
            match step {
                CleanUpStep::Record(step) => {
                    tracing::trace!(mark = "deleted-topic-recorded");
                    tracing::info!(link = %link.name, %topic, ?step, "recording the state of a deleted source topic");
                    actions.extend(
                        link.mirror_or_copy(&topic).map(|mirror| link.deletion_command(mirror, step)),
                    );
                }
                CleanUpStep::Delete(reason) => {
                    deletions.insert(topic, reason);
                }
                CleanUpStep::ForgetExcluded => excluded.push((topic.clone(), link.deleted_mirror_id(&topic))),
                CleanUpStep::ForgetStopped => stopped.push(topic),
            }
        }
        if !excluded.is_empty() || !stopped.is_empty() {
            actions.push(Action::ForgetTopics { link: link.id.clone(), excluded, stopped });
        }
        // A refusal means that the catalog has changed, and the next round plans from the new state.
        context.catalog.submit_all(actions).await;
        if deletions.is_empty() {
            return;
        }
        let problems = Box::pin(delete::copies(context, link, &deletions)).await;
        for (topic, reason) in deletions {
            let problem = problems.iter().find(|problem| problem.subject.name() == Some(&topic)).cloned();
            self.attempts.insert(
                Work { topic, step: CleanUpStep::Delete(reason) },
                Attempt { at: Instant::now(), problem },
            );
        }
    }
}

/// Looks for unmirrored records before a successor is reported, so that the first advice is right. A deletion checks again.
async fn check_former_sources(context: &LinkContext, link: &Link, ready: &[Work]) -> Vec<Action> {
    let mut copies = Vec::new();
    let mut reads = Vec::new();
    for work in ready {
        if work.step == CleanUpStep::Record(DeletionStep::RecordSuccessor { exists: true })
            && let Some(copy) = link.kept_copies.get(&work.topic)
            && copy.is_kept_former_source()
        {
            copies.push(copy);
            reads.push(Box::pin(kept_copy::read(context.clusters.destination(), copy)));
        }
    }
    let contents = together(reads).await;
    let foreign =
        copies.into_iter().zip(contents).filter(|(_, content)| *content == Ok(CopyContent::Foreign));
    foreign.map(|(copy, _)| link.deletion_command(copy, DeletionStep::RecordForeignRecords)).collect()
}

/// Returns the work that also follows from what the brokers agree on now.
async fn confirm(context: &LinkContext, catalog: &Catalog, link: &Link, mut due: Vec<Work>) -> Vec<Work> {
    let mut by_majority = Vec::new();
    let mut by_all = Vec::new();
    let mut at_destination = Vec::new();
    for Work { topic, step } in &due {
        let source_topic = link.mirror_or_copy(topic).map(|mirror| &*mirror.source_topic);
        match step {
            CleanUpStep::Delete(_) => by_all.extend(source_topic),
            CleanUpStep::Record(_) => by_majority.extend(source_topic),
            CleanUpStep::ForgetExcluded => by_majority.push(&**topic),
            CleanUpStep::ForgetStopped => {}
        }
        if *step == CleanUpStep::ForgetStopped || link.kept_copies.contains_key(topic) {
            at_destination.push(&**topic);
        }
    }
    // Two mirrors can have the same source topic.
    by_majority.retain(|topic| !by_all.contains(topic));
    let clusters = &context.clusters;
    let mut source = presence(clusters.source(), &by_majority, Quorum::Majority).await;
    let unanimous = presence(clusters.source(), &by_all, Quorum::All).await;
    source.extend(unanimous);
    let destination = presence(clusters.destination(), &at_destination, Quorum::Majority).await;
    let confirmed = Facts {
        catalog,
        link,
        source: &|name| source.get(name).copied(),
        destination: &|name| destination.get(name).copied(),
        now_ms: clusters.now_ms(),
    }
    .plan();
    due.retain(|work| confirmed.work.contains(work));
    due
}
