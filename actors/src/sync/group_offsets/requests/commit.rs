//! Reads, plans and commits the offsets of groups at the destination.
//!
//! A bulk read finds the groups of a coordinator that need a commit. They are committed a few at a time, and read again
//! if that takes long, so that each commit is based on a fresh read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use data_path::config::timeouts::AMBIGUITY_WAIT;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::concurrency::join_unordered;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffset, GroupOffsets, OffsetQuery};
use kafka::net::connection::Gate;
use kafka::{Connection, Error, ErrorCode};
use offset_rules::follow::Follower;
use offset_rules::ledger::CommitResult;
use offset_rules::plan::{self, CommitPlan, Rules, Targets};
use settings::link_keys::OFFSET_GROUP_FILTERS;
use tokio::time::Instant;

use super::read::{self, group_error};
use super::{Fetched, GROUPS_PER_REQUEST, REQUESTS_MAX, Requests, write};
use crate::sync::group_errors::IN_USE;
use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;
use crate::sync::{ExpectedProducers, SyncWriter};

pub use super::job::{GroupCommitError, GroupJob, GroupResult, GroupWork, StopWork};

const OFFSET_METADATA_TOO_LARGE: ErrorCode = ErrorCode(12);

/// A coordinator returns one of these codes, or one of [`IN_USE`], before it writes a commit. After any other
/// error the commit may still take effect.
const NOT_WRITTEN: [ErrorCode; 3] =
    [OFFSET_METADATA_TOO_LARGE, ErrorCode::GROUP_AUTHORIZATION_FAILED, ErrorCode::TOPIC_AUTHORIZATION_FAILED];

/// An older read starts no commit, because a client may have committed meanwhile.
const READ_AGE_MAX: Duration = Duration::from_secs(1);

/// Makes the gate for a commit in these mirrors.
pub type MakeGate = Arc<dyn Fn(ExpectedProducers) -> Gate + Send + Sync>;

struct Coordinator<'a> {
    context: &'a OffsetSyncContext,
    requests: Requests<'a>,
    gate: MakeGate,
    broker: i32,
}

/// A job and its result so far.
struct Progress {
    job: GroupJob,
    result: GroupResult,
    is_done: bool,
}

impl Progress {
    fn end(&mut self, outcome: Result<(), GroupCommitError>) {
        self.result.outcome = outcome;
        self.is_done = true;
    }
}

/// Does the work for each group at its coordinator. A group whose coordinator is not found is in the errors instead.
pub async fn run_all(
    context: &OffsetSyncContext,
    gate: MakeGate,
    groups: Vec<GroupJob>,
    coordinators: &mut BTreeMap<String, i32>,
) -> (Vec<GroupResult>, Vec<Problem>) {
    run_within(context, Requests::of(context.clusters.group_destination()), gate, groups, coordinators).await
}

pub async fn run_within(
    context: &OffsetSyncContext,
    requests: Requests<'_>,
    gate: MakeGate,
    groups: Vec<GroupJob>,
    coordinators: &mut BTreeMap<String, i32>,
) -> (Vec<GroupResult>, Vec<Problem>) {
    let names: Vec<&str> = groups.iter().map(|job| job.group.as_str()).collect();
    let errors = read::find_coordinators_within(Side::Destination, requests, &names, coordinators).await;
    let mut by_coordinator: BTreeMap<i32, Vec<Progress>> = BTreeMap::new();
    for job in groups {
        if let Some(broker) = coordinators.get(&job.group) {
            let result = GroupResult::unread(&job.group, GroupCommitError::NotSent);
            by_coordinator.entry(*broker).or_default().push(Progress { job, result, is_done: false });
        }
    }
    let mut runs = Vec::new();
    for (broker, groups) in by_coordinator {
        runs.push(Coordinator { context, requests, gate: gate.clone(), broker }.run(groups));
    }
    (join_unordered(REQUESTS_MAX, runs).await.into_iter().flatten().collect(), errors)
}

impl Coordinator<'_> {
    async fn run(self, mut groups: Vec<Progress>) -> Vec<GroupResult> {
        if let Err(error) = self.sync(&mut groups).await {
            let problem = problems::of_request(Side::Destination, Request::Read, &error);
            for group in groups.iter_mut().filter(|group| !group.is_done) {
                group.end(Err(GroupCommitError::Failed(problem.clone())));
            }
        }
        groups.into_iter().map(|group| group.result).collect()
    }

    /// Ends at the first request that gets no response.
    async fn sync(&self, groups: &mut [Progress]) -> Result<(), Error> {
        let read_at = self.read(groups).await?;
        let connection = self.requests.connect(self.broker).await?;
        let expires_early = !groups::commits_set_retention(&connection);
        groups.iter_mut().for_each(|group| group.result.expires_early = expires_early);
        groups.sort_by_key(|group| group.is_done);
        let moved = groups.partition_point(|group| !group.is_done);
        for some in groups[..moved].chunks_mut(GROUPS_PER_REQUEST) {
            if read_at.elapsed() > READ_AGE_MAX {
                self.read(some).await?;
            }
            let _guard = self.context.writer.write_guard(&self.context.locks).await;
            let mut commits = Vec::new();
            for group in some.iter_mut().filter(|group| !group.is_done) {
                commits.push(self.commit(&connection, group));
            }
            let sent = self.requests.pipeline("OffsetCommit", REQUESTS_MAX, commits, drop).await;
            if sent.is_err() {
                self.context.clusters.metrics().group_commits_failed.increment(1);
                if matches!(self.context.writer, SyncWriter::Sync(_)) {
                    self.context.locks.doubt_commits(AMBIGUITY_WAIT);
                }
            }
            sent?;
        }
        Ok(())
    }

    /// Reads and plans the groups, and ends those that need no commit. Returns the time of the first response.
    async fn read(&self, groups: &mut [Progress]) -> Result<Instant, Error> {
        let queries: Vec<OffsetQuery<'_>> = groups.iter().map(|group| group.job.query()).collect();
        let mut fetched = Fetched::new();
        let mut read_at = None;
        let take = |some: Fetched| {
            read_at.get_or_insert_with(Instant::now);
            fetched.extend(some);
        };
        self.requests.offsets(self.broker, &queries, true, take).await?;
        for group in groups {
            match fetched.remove(&group.job.group).unwrap_or(Err(ErrorCode::NOT_COORDINATOR)) {
                Ok(found) => {
                    let plan = self.plan(&group.job, &found);
                    if plan.commits.is_empty() {
                        group.end(Ok(()));
                    }
                    group.result.plan = Some(plan);
                    group.result.found = found;
                }
                Err(code) if IN_USE.contains(&code) => group.end(Err(GroupCommitError::InUse)),
                Err(code) => {
                    group.result.rejection = Some(code);
                    let error = group_error(Side::Destination, &group.job.group, code);
                    group.end(Err(GroupCommitError::Failed(error)));
                }
            }
        }
        Ok(read_at.unwrap_or_else(Instant::now))
    }

    fn plan(&self, GroupJob { group, work }: &GroupJob, current: &GroupOffsets) -> CommitPlan {
        match work {
            GroupWork::Follow(targets, rules, limits) => {
                self.follow(group, targets, rules, current).limited(limits, current)
            }
            GroupWork::Remove(positions) => plan::remove(positions, current),
            GroupWork::Stop(StopWork { targets, rules, limits, stored }) => {
                let mut plan = self.follow(group, targets, rules, current).limited(limits, current);
                let ledger = self.context.locks.commit_ledger();
                stored.add_to(&mut plan, targets, current, |at, found| ledger.has_sent(group, at, found));
                plan
            }
        }
    }

    fn follow(&self, group: &str, targets: &Targets, rules: &Rules, current: &GroupOffsets) -> CommitPlan {
        let catalog = &self.context.applied.catalog;
        let Some(link) = catalog.links.get(&self.context.link) else { return CommitPlan::default() };
        let is_final = matches!(self.context.writer, SyncWriter::Stop(_));
        let follower = Follower { catalog, link, is_final, now: Instant::now() };
        follower.plan(&mut self.context.locks.commit_ledger(), group, targets, *rules, current)
    }

    /// Commits the plan. Metadata that is too large blocks only its own partition.
    async fn commit(&self, connection: &Connection, progress: &mut Progress) -> Result<(), Error> {
        let GroupResult { group, plan: Some(plan), committed, rejection, .. } = &mut progress.result else {
            return Ok(());
        };
        let mut outcome = Ok(());
        for batch in groups::batches(&plan.commits) {
            let rejections = match self.send(connection, group, &batch, plan).await {
                Err(Error::NotSent { .. }) => {
                    outcome = Err(GroupCommitError::NotSent);
                    break;
                }
                sent => sent?,
            };
            committed.extend(batch.keys().filter(|at| !rejections.contains_key(*at)).cloned());
            if let Some((at, code)) = rejections.iter().find(|(_, code)| **code != OFFSET_METADATA_TOO_LARGE)
            {
                *rejection = Some(*code);
                outcome = Err(classify(groups::commit_error(group, at, *code)));
                break;
            }
            let refused = batch.iter().filter(|(at, _)| rejections.contains_key(*at));
            if let Some((at, position)) = refused.max_by_key(|(_, position)| position.metadata.len()) {
                *rejection = Some(OFFSET_METADATA_TOO_LARGE);
                outcome = Err(GroupCommitError::Failed(too_large(at, position)));
            }
        }
        let metrics = self.context.clusters.metrics();
        match outcome {
            Ok(()) => metrics.group_commits.increment(1),
            Err(_) => metrics.group_commits_failed.increment(1),
        }
        // Such a group is in sync, and its members keep its positions from expiring.
        if matches!(outcome, Err(GroupCommitError::InUse))
            && plan.unclaimed.len() + plan.taken_over == plan.commits.len()
        {
            outcome = Ok(());
        }
        progress.end(outcome);
        Ok(())
    }

    /// Sends one request. The commit is recorded in the ledger first, because the response may never arrive.
    async fn send(
        &self,
        connection: &Connection,
        group: &str,
        batch: &GroupOffsets,
        plan: &CommitPlan,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, Error> {
        let locks = &self.context.locks;
        let claimed: Vec<_> = batch.iter().filter(|(at, _)| !plan.unclaimed.contains(*at)).collect();
        for (at, position) in &claimed {
            locks.commit_ledger().on_send(group, at, position, Instant::now());
        }
        let sent = write::commit_batch(connection, group, batch, self.gate_for(batch)).await;
        for (at, position) in claimed {
            let result = match sent.as_ref().map(|rejections| rejections.get(at)) {
                Ok(None) => CommitResult::Committed,
                Ok(Some(code)) if IN_USE.contains(code) || NOT_WRITTEN.contains(code) => {
                    CommitResult::Rejected
                }
                Err(Error::NotSent { .. }) => CommitResult::Rejected,
                _ => continue,
            };
            locks.commit_ledger().on_response(group, at, position, result, Instant::now());
        }
        sent
    }

    fn gate_for(&self, offsets: &GroupOffsets) -> Gate {
        (self.gate)(self.context.producers(offsets.keys()))
    }
}

fn classify(error: Error) -> GroupCommitError {
    match error {
        error if error.code().is_some_and(|code| IN_USE.contains(&code)) => GroupCommitError::InUse,
        error => {
            GroupCommitError::Failed(problems::of_request(Side::Destination, Request::CommitOffsets, &error))
        }
    }
}

fn too_large(at: &TopicPartition, position: &GroupOffset) -> Problem {
    let (TopicPartition { topic, partition }, bytes) = (at, position.metadata.len());
    let detail = format!(
        "offset {} of {topic}[{partition}] is not synced: the destination refuses its {bytes} bytes of metadata \
         (OFFSET_METADATA_TOO_LARGE). Raise offset.metadata.max.bytes on the destination's brokers to the source's \
         value, or exclude the group in {OFFSET_GROUP_FILTERS}",
        position.offset
    );
    Problem::of_link(ProblemKind::Failed, detail)
}
