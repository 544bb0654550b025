//! Reads, plans and commits the offsets of a batch of groups at one coordinator. The steps run back to back,
//! so that each commit is based on a fresh read.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffset, GroupOffsets, OffsetQuery};
use kafka::net::connection::Gate;
use kafka::{Connection, Error, ErrorCode};
use settings::link_keys::OFFSET_GROUP_FILTERS;
use tokio::time::Instant;

use super::OffsetSyncContext;
use super::ledger::CommitResult;
use super::plan::{self, Author, CommitPlan, Limits, OffsetSyncPolicy, Rules, Targets};
use super::read::{
    self, GROUP_ID_NOT_FOUND, GROUPS_PER_REQUEST, REQUESTS_MAX, Side, cluster_error, group_error,
};
use crate::config::timeouts::AMBIGUITY_WAIT;
use crate::status::registry::TaskError;
use crate::support::concurrency::join_unordered;
use crate::sync::round_report::Errors;
use crate::sync::{ExpectedProducers, SyncWriter};

/// The error codes that show that a group is in use. While a group has members, a commit by a non-member gets
/// ILLEGAL_GENERATION (22), UNKNOWN_MEMBER_ID (25), REBALANCE_IN_PROGRESS (27) or STALE_MEMBER_EPOCH (113,
/// KIP-848). A read gets UNSTABLE_OFFSET_COMMIT (88) while a transaction is about to commit offsets for the
/// group.
pub const IN_USE: [ErrorCode; 5] =
    [ErrorCode(22), ErrorCode(25), ErrorCode(27), ErrorCode(88), ErrorCode(113)];

const OFFSET_METADATA_TOO_LARGE: ErrorCode = ErrorCode(12);

/// A coordinator returns one of these codes, or one of [`IN_USE`], before it writes a commit. After any other
/// error the commit may still take effect.
const NOT_WRITTEN: [ErrorCode; 3] =
    [OFFSET_METADATA_TOO_LARGE, ErrorCode::GROUP_AUTHORIZATION_FAILED, ErrorCode::TOPIC_AUTHORIZATION_FAILED];

/// Makes the gate for a commit in these mirrors.
pub type MakeGate = Arc<dyn Fn(ExpectedProducers) -> Gate + Send + Sync>;

struct GroupBatch {
    context: OffsetSyncContext,
    gate: MakeGate,
    coordinator: i32,
    groups: Vec<GroupJob>,
}

pub struct GroupJob {
    pub group: String,
    pub work: GroupWork,
}

pub enum GroupWork {
    Follow(Targets, Rules, Limits),
    /// Replace the legacy marks that these partitions still have.
    ReplaceMarks(Vec<TopicPartition>),
}

/// The result for one group.
pub struct GroupResult {
    pub group: String,
    /// `None` if the group's positions could not be read.
    pub plan: Option<CommitPlan>,
    /// True if the coordinator does not let a commit set its retention time.
    pub expires_early: bool,
    pub outcome: Result<(), GroupCommitError>,
}

pub enum GroupCommitError {
    InUse,
    /// The gate was closed, because this node may not commit for the mirror at the moment.
    NotSent,
    Failed(TaskError),
}

/// Does the work for each group at its coordinator. A group whose coordinator is not found is in the errors instead.
pub async fn run_all(
    context: &OffsetSyncContext,
    gate: MakeGate,
    groups: Vec<GroupJob>,
    coordinators: &mut BTreeMap<String, i32>,
) -> (Vec<GroupResult>, Errors) {
    let names: Vec<&str> = groups.iter().map(|job| job.group.as_str()).collect();
    let destination = (Side::Destination, context.clusters.group_destination());
    let errors = read::find_coordinators(destination, &names, coordinators).await;
    let mut by_coordinator: BTreeMap<i32, Vec<GroupJob>> = BTreeMap::new();
    for wanted in groups {
        if let Some(coordinator) = coordinators.get(&wanted.group) {
            by_coordinator.entry(*coordinator).or_default().push(wanted);
        }
    }
    let mut batches = Vec::new();
    for (coordinator, mut rest) in by_coordinator {
        while !rest.is_empty() {
            let groups = rest.split_off(rest.len().saturating_sub(GROUPS_PER_REQUEST));
            batches
                .push(GroupBatch { context: context.clone(), gate: gate.clone(), coordinator, groups }.run());
        }
    }
    (join_unordered(REQUESTS_MAX, batches).await.into_iter().flatten().collect(), errors)
}

impl GroupBatch {
    async fn run(self) -> Vec<GroupResult> {
        let read = async {
            let connection = self.context.clusters.group_destination().control(self.coordinator).await?;
            let queries: Vec<OffsetQuery<'_>> = self.groups.iter().map(GroupJob::query).collect();
            let found = groups::offsets(&connection, &queries, true).await?;
            Ok::<_, Error>((connection, found))
        };
        let (connection, mut found) = match read.await {
            Ok(read) => read,
            Err(error) => {
                let failed = || Err(GroupCommitError::Failed(cluster_error(Side::Destination, &error)));
                return self.groups.iter().map(|job| job.result(failed())).collect();
            }
        };
        let mut results = Vec::with_capacity(self.groups.len());
        for wanted in &self.groups {
            let current = match found.remove(&wanted.group).unwrap_or(Err(GROUP_ID_NOT_FOUND)) {
                Ok(offsets) => offsets,
                Err(GROUP_ID_NOT_FOUND) => GroupOffsets::new(),
                Err(code) if IN_USE.contains(&code) => {
                    results.push(wanted.result(Err(GroupCommitError::InUse)));
                    continue;
                }
                Err(code) => {
                    let commit_error = GroupCommitError::Failed(group_error(Side::Destination, code));
                    results.push(wanted.result(Err(commit_error)));
                    continue;
                }
            };
            let plan = self.plan(wanted, &current);
            let outcome = match self.commit(&connection, &wanted.group, &plan).await {
                // The group is in sync, and its members keep its positions from expiring.
                Err(GroupCommitError::InUse) if plan.unclaimed.len() == plan.commits.len() => Ok(()),
                outcome => outcome,
            };
            let expires_early = !groups::commits_set_retention(&connection);
            results.push(GroupResult { plan: Some(plan), expires_early, ..wanted.result(outcome) });
        }
        results
    }

    fn plan(&self, GroupJob { group, work }: &GroupJob, current: &GroupOffsets) -> CommitPlan {
        let GroupWork::Follow(targets, rules, limits) = work else { return plan::replace_marks(current) };
        plan::plan(targets, current, *rules, |at, found| {
            let author = self.context.author(group, at, found);
            if author == Author::Other && rules.policy == OffsetSyncPolicy::KeepDestination {
                self.context.locks.commit_ledger().set_foreign(group, at, Instant::now());
            }
            let is_inherited = matches!(author, Author::BeforeMirror | Author::Unknown);
            if is_inherited && self.rewinds_inherited(at) { Author::Lockstep } else { author }
        })
        .limited(limits, current)
    }

    /// Returns true for a reversed topic of a transactional link. It keeps the offsets of the transactions that the failover
    /// has lost, while the failback has removed their results from the other topics.
    fn rewinds_inherited(&self, at: &TopicPartition) -> bool {
        let link = self.context.applied.catalog.links.get(&self.context.link);
        let mirror = link.filter(|link| link.is_transactional()).and_then(|link| link.mirrors.get(&at.topic));
        mirror.is_some_and(|mirror| mirror.former_source.is_some())
    }

    /// Commits the plan. Metadata that is too large blocks only its own partition.
    async fn commit(
        &self,
        connection: &Connection,
        group: &str,
        plan: &CommitPlan,
    ) -> Result<(), GroupCommitError> {
        if plan.commits.is_empty() {
            return Ok(());
        }
        let OffsetSyncContext { clusters, locks, .. } = &self.context;
        let _guard = self.context.writer.write_guard(locks).await;
        let mut outcome = Ok(());
        for batch in groups::batches(&plan.commits) {
            let rejections = match self.send(connection, group, &batch, plan).await {
                Ok(refusals) => refusals,
                Err(error) => {
                    outcome = Err(classify(error));
                    break;
                }
            };
            if let Some((at, code)) = rejections.iter().find(|(_, code)| **code != OFFSET_METADATA_TOO_LARGE)
            {
                outcome = Err(classify(groups::commit_error(group, at, *code)));
                break;
            }
            let refused = batch.iter().filter(|(at, _)| rejections.contains_key(*at));
            if let Some((at, position)) = refused.max_by_key(|(_, position)| position.metadata.len()) {
                outcome = Err(GroupCommitError::Failed(too_large(at, position)));
            }
        }
        match outcome {
            Ok(()) => clusters.metrics().group_commits.increment(1),
            Err(_) => clusters.metrics().group_commits_failed.increment(1),
        }
        outcome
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
        let sent = groups::commit_batch(connection, group, batch, Some(self.gate_for(batch))).await;
        if matches!(self.context.writer, SyncWriter::Sync { .. })
            && !matches!(sent, Ok(_) | Err(Error::NotSent { .. }))
        {
            locks.doubt_commits(AMBIGUITY_WAIT);
        }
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

impl GroupJob {
    fn query(&self) -> OffsetQuery<'_> {
        let partitions = match &self.work {
            GroupWork::Follow(targets, ..) => targets.keys().collect(),
            GroupWork::ReplaceMarks(partitions) => partitions.iter().collect(),
        };
        OffsetQuery { group: &self.group, partitions: Some(partitions) }
    }

    fn result(&self, outcome: Result<(), GroupCommitError>) -> GroupResult {
        GroupResult { group: self.group.clone(), plan: None, expires_early: false, outcome }
    }
}

fn classify(error: Error) -> GroupCommitError {
    match error {
        Error::NotSent { .. } => GroupCommitError::NotSent,
        error if error.code().is_some_and(|code| IN_USE.contains(&code)) => GroupCommitError::InUse,
        error => GroupCommitError::Failed(task_error(&error)),
    }
}

fn too_large(at: &TopicPartition, position: &GroupOffset) -> TaskError {
    let (TopicPartition { topic, partition }, bytes) = (at, position.metadata.len());
    TaskError::internal(format!(
        "offset {} of {topic}[{partition}] is not synced: the destination refuses its {bytes} bytes of metadata \
         (OFFSET_METADATA_TOO_LARGE). Raise offset.metadata.max.bytes on the destination's brokers to the source's \
         value, or exclude the group in {OFFSET_GROUP_FILTERS}",
        position.offset
    ))
}

fn task_error(error: &Error) -> TaskError {
    match error.code() {
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => {
            TaskError::authorization(format!("{error}; grant READ on the group at the destination"))
        }
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            TaskError::authorization(format!("{error}; grant READ on the mirror topic at the destination"))
        }
        _ if error.is_beyond_limits() => cluster_error(Side::Destination, error),
        _ => TaskError::internal(error.to_string()),
    }
}
