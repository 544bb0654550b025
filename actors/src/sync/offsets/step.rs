//! Some groups of one coordinator: looked at, decided on and committed in one go, so that what was seen is
//! fresh when it is acted on.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::MirrorKey;
use kafka::connection::Gate;
use kafka::fetch::TopicPartition;
use kafka::groups::{self, GroupOffset, GroupOffsets, Question};
use kafka::{Connection, Error, ErrorCode};
use tokio::time::Instant;

use super::Context;
use super::ledger::Answer;
use super::plan::{self, Kept, Plan, Rules, Targets};
use super::read::{self, GROUP_ID_NOT_FOUND, GROUPS_A_REQUEST, REQUESTS_MAX, Side, of_group, told};
use super::settings::FILTERS;
use crate::many::all;
use crate::observe::TaskError;
use crate::sync::Producers;
use crate::sync::found::Errors;

/// A commit by whoever is no member is refused with one of these while there are members: illegal generation,
/// unknown member, rebalance in progress, stale member epoch (KIP-848). And a look where a transaction is about
/// to move the group with unstable offset commit.
pub const IN_USE: [ErrorCode; 5] =
    [ErrorCode(22), ErrorCode(25), ErrorCode(27), ErrorCode(88), ErrorCode(113)];

const OFFSET_METADATA_TOO_LARGE: ErrorCode = ErrorCode(12);

/// A coordinator answers with one of these, or with one of [`IN_USE`], before it writes a commit. After any other
/// error the commit may still take effect.
const NOT_WRITTEN: [ErrorCode; 3] =
    [OFFSET_METADATA_TOO_LARGE, ErrorCode::GROUP_AUTHORIZATION_FAILED, ErrorCode::TOPIC_AUTHORIZATION_FAILED];

/// Makes the gate for a commit in these mirrors.
pub type MakeGate = Arc<dyn Fn(Producers) -> Gate + Send + Sync>;

struct Step {
    context: Context,
    gate: MakeGate,
    coordinator: i32,
    groups: Vec<Wanted>,
}

pub struct Wanted {
    pub group: String,
    pub work: Work,
}

pub enum Work {
    Follow(Targets, Rules),
    /// Replace the legacy marks that these partitions still have.
    ReplaceMarks(Vec<TopicPartition>),
}

/// What came of one group.
pub struct Stands {
    pub group: String,
    pub kept: Vec<Kept>,
    pub outcome: Result<(), Trouble>,
}

pub enum Trouble {
    InUse,
    /// It isn't ours to write any more, or not for the moment.
    NotSent,
    Failed(TaskError),
}

/// Does the work for each group at its coordinator. A group whose coordinator is not found is in the errors instead.
pub async fn take_all(
    context: &Context,
    gate: MakeGate,
    groups: Vec<Wanted>,
    coordinators: &mut BTreeMap<String, i32>,
) -> (Vec<Stands>, Errors) {
    let names: Vec<&str> = groups.iter().map(|wanted| wanted.group.as_str()).collect();
    let errors = read::find_coordinators(context.plane.group_destination(), &names, coordinators).await;
    let mut by_coordinator: BTreeMap<i32, Vec<Wanted>> = BTreeMap::new();
    for wanted in groups {
        if let Some(coordinator) = coordinators.get(&wanted.group) {
            by_coordinator.entry(*coordinator).or_default().push(wanted);
        }
    }
    let mut steps = Vec::new();
    for (coordinator, mut rest) in by_coordinator {
        while !rest.is_empty() {
            let groups = rest.split_off(rest.len().saturating_sub(GROUPS_A_REQUEST));
            steps.push(Step { context: context.clone(), gate: gate.clone(), coordinator, groups }.take());
        }
    }
    (all(REQUESTS_MAX, steps).await.into_iter().flatten().collect(), errors)
}

impl Step {
    async fn take(self) -> Vec<Stands> {
        let read = async {
            let connection = self.context.plane.group_destination().control(self.coordinator).await?;
            let questions: Vec<Question<'_>> = self.groups.iter().map(Wanted::question).collect();
            let found = groups::offsets(&connection, &questions, true).await?;
            Ok::<_, Error>((connection, found))
        };
        let (connection, mut found) = match read.await {
            Ok(read) => read,
            Err(error) => {
                let failed = || Err(Trouble::Failed(told(Side::Destination, &error)));
                return self.groups.iter().map(|wanted| wanted.stands(failed())).collect();
            }
        };
        let mut stands = Vec::with_capacity(self.groups.len());
        for wanted in &self.groups {
            let there = match found.remove(&wanted.group).unwrap_or(Err(GROUP_ID_NOT_FOUND)) {
                Ok(offsets) => offsets,
                Err(GROUP_ID_NOT_FOUND) => GroupOffsets::new(),
                Err(code) if IN_USE.contains(&code) => {
                    stands.push(wanted.stands(Err(Trouble::InUse)));
                    continue;
                }
                Err(code) => {
                    let trouble = Trouble::Failed(of_group(Side::Destination, code));
                    stands.push(wanted.stands(Err(trouble)));
                    continue;
                }
            };
            let plan = self.plan(wanted, &there);
            let outcome = match self.commit(&connection, &wanted.group, &plan).await {
                // The group is in step, and its members keep its positions from expiring.
                Err(Trouble::InUse) if plan.unclaimed.len() == plan.commits.len() => Ok(()),
                outcome => outcome,
            };
            stands.push(Stands { kept: plan.kept, ..wanted.stands(outcome) });
        }
        stands
    }

    fn plan(&self, Wanted { group, work }: &Wanted, there: &GroupOffsets) -> Plan {
        let Work::Follow(targets, rules) = work else { return plan::replace_marks(there) };
        let Context { plane, applied, link, .. } = &self.context;
        let (mut ledger, now) = (plane.commit_ledger(), Instant::now());
        plan::plan(targets, there, *rules, |at, found| {
            let key = MirrorKey { link: link.clone(), topic: at.topic.clone() };
            ledger.observe(group, at, found, applied.catalog.saved_position(&key, group, at.partition), now)
        })
    }

    /// Metadata that is too large holds up only its own partition.
    async fn commit(&self, connection: &Connection, group: &str, plan: &Plan) -> Result<(), Trouble> {
        if plan.commits.is_empty() {
            return Ok(());
        }
        let plane = &self.context.plane;
        let _turn = self.context.writer.turn(plane).await;
        let mut outcome = Ok(());
        for batch in groups::batches(&plan.commits) {
            let refusals = match self.send(connection, group, &batch, plan).await {
                Ok(refusals) => refusals,
                Err(error) => {
                    outcome = Err(trouble(error));
                    break;
                }
            };
            if let Some((at, code)) = refusals.iter().find(|(_, code)| **code != OFFSET_METADATA_TOO_LARGE) {
                outcome = Err(trouble(groups::refusal(group, at, *code)));
                break;
            }
            let refused = batch.iter().filter(|(at, _)| refusals.contains_key(*at));
            if let Some((at, position)) = refused.max_by_key(|(_, position)| position.metadata.len()) {
                outcome = Err(Trouble::Failed(too_large(at, position)));
            }
        }
        match outcome {
            Ok(()) => plane.meters().group_commits.increment(1),
            Err(_) => plane.meters().group_commits_failed.increment(1),
        }
        outcome
    }

    /// Sends one request. The ledger has the commit first, because the response may never arrive.
    async fn send(
        &self,
        connection: &Connection,
        group: &str,
        batch: &GroupOffsets,
        plan: &Plan,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, Error> {
        let plane = &self.context.plane;
        let claimed: Vec<_> = batch.iter().filter(|(at, _)| !plan.unclaimed.contains(*at)).collect();
        for (at, position) in &claimed {
            plane.commit_ledger().sending(group, at, position, Instant::now());
        }
        let sent = groups::commit_batch(connection, group, batch, Some(self.gate_for(batch))).await;
        for (at, position) in claimed {
            let answer = match sent.as_ref().map(|refusals| refusals.get(at)) {
                Ok(None) => Answer::Committed,
                Ok(Some(code)) if IN_USE.contains(code) || NOT_WRITTEN.contains(code) => Answer::Refused,
                Err(Error::NotSent { .. }) => Answer::Refused,
                _ => continue,
            };
            plane.commit_ledger().answered(group, at, position, answer, Instant::now());
        }
        sent
    }

    fn gate_for(&self, offsets: &GroupOffsets) -> Gate {
        let link = self.context.applied.catalog.links.get(&self.context.link);
        let producer = |topic: &str| link?.mirrors.get(topic)?.producer;
        (self.gate)(offsets.keys().map(|at| (at.topic.clone(), producer(&at.topic))).collect())
    }
}

impl Wanted {
    fn question(&self) -> Question<'_> {
        let partitions = match &self.work {
            Work::Follow(targets, _) => targets.keys().collect(),
            Work::ReplaceMarks(partitions) => partitions.iter().collect(),
        };
        Question { group: &self.group, partitions: Some(partitions) }
    }

    fn stands(&self, outcome: Result<(), Trouble>) -> Stands {
        Stands { group: self.group.clone(), kept: Vec::new(), outcome }
    }
}

fn trouble(error: Error) -> Trouble {
    match error {
        Error::NotSent { .. } => Trouble::NotSent,
        error if error.code().is_some_and(|code| IN_USE.contains(&code)) => Trouble::InUse,
        error => Trouble::Failed(refused(&error)),
    }
}

fn too_large(at: &TopicPartition, position: &GroupOffset) -> TaskError {
    let (TopicPartition { topic, partition }, bytes) = (at, position.metadata.len());
    TaskError::internal(format!(
        "offset {} of {topic}[{partition}] is not synced: the destination refuses its {bytes} bytes of metadata \
         (OFFSET_METADATA_TOO_LARGE). Raise offset.metadata.max.bytes on the destination's brokers to the source's \
         value, or exclude the group in {FILTERS}",
        position.offset
    ))
}

fn refused(error: &Error) -> TaskError {
    match error.code() {
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => {
            TaskError::authorization(format!("{error}; grant READ on the group at the destination"))
        }
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            TaskError::authorization(format!("{error}; grant READ on the mirror topic at the destination"))
        }
        _ => TaskError::internal(error.to_string()),
    }
}
