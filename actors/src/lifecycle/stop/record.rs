//! Stores the results of stops in the catalog: their risks, what they still owe their topics, and then STOPPED.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::positions::UPDATES_MAX;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::unfinished::Unfinished;
use catalog::writers::FenceDecision;
use catalog::{Action, MirrorTopic};
use data_path::status::problem::{Problem, ProblemKind};

use super::reports::StopReports;
use super::stopping::{Step, Stopping, is_promotion};
use super::{assignment_epoch, evidence};
use crate::sync::context::LinkContext;
use crate::sync::stop_set::{ByTopic, StepOutcome};
use crate::sync::wait::Wait;

pub(super) async fn stops(
    context: &LinkContext,
    reports: &StopReports,
    topics: &mut [Stopping],
) -> ByTopic<StepOutcome> {
    let changes = topics.iter().flat_map(|topic| [risks(topic), evidence::risks(context, topic)].concat());
    let mut findings = context.catalog.risk_commands(&context.link, changes.collect());
    findings.extend(last_positions(context, topics));
    submit(context, findings).await;
    let owed = topics.iter().map(|topic| (topic.mirror.clone(), unfinished(topic))).collect();
    let unstored = store_unfinished(context, owed).await;
    let mut results = ByTopic::new();
    let mut actions = Vec::new();
    for topic in topics {
        let name = topic.mirror.name.clone();
        if unstored.contains(&name) {
            results.insert(name, Err(go_on_without_record(topic)));
        } else {
            log(topic);
            actions.extend(stopped(context, topic));
            results.insert(name, Ok(StepOutcome::default()));
        }
    }
    let context = context.clone();
    match reports.run(async move { submit(&context, actions).await }).await {
        Some(()) => results,
        None => ByTopic::new(),
    }
}

/// Saves the last commits of promotions, because a late group's offsets replace only a position that is known as Lockstep's.
fn last_positions(context: &LinkContext, topics: &[Stopping]) -> Vec<Action> {
    let promoted: BTreeSet<&str> =
        topics.iter().filter(|topic| is_promotion(&topic.mirror)).map(|topic| &*topic.mirror.name).collect();
    if promoted.is_empty() {
        return Vec::new();
    }
    let unsaved = context.locks.commit_ledger().unsaved_at_stop(&promoted, tokio::time::Instant::now());
    unsaved
        .chunks(UPDATES_MAX)
        .map(|updates| Action::SavePositions { link: context.link.clone(), updates: updates.to_vec() })
        .collect()
}

/// Waits until the catalog has accepted or rejected each command. A stop could not end without the catalog either.
pub(super) async fn submit(context: &LinkContext, actions: Vec<Action>) {
    let mut refusals = context.catalog.submit_all(actions).await.into_iter().filter_map(Result::err);
    if let Some(refusal) = refusals.next() {
        tracing::info!(%refusal, others = refusals.count(), "the catalog rejected a step of a stop");
    }
}

/// Makes the catalog's records equal to `owed`, and returns the topics for which that failed.
pub(super) async fn store_unfinished(
    context: &LinkContext,
    mut owed: Vec<(Arc<MirrorTopic>, Unfinished)>,
) -> BTreeSet<Arc<str>> {
    let applied = context.catalog.applied();
    owed.retain(|(mirror, steps)| match applied.catalog.unfinished_stop(&context.key(&mirror.name)) {
        Some(stored) => stored.steps != *steps,
        None => !steps.is_empty(),
    });
    let mut unstored: BTreeSet<Arc<str>> = owed.iter().map(|(mirror, _)| mirror.name.clone()).collect();
    let mut names = Vec::new();
    let mut actions = Vec::new();
    for (mirror, steps) in owed {
        let Some((producer, assignment_epoch)) = mirror.producer.zip(assignment_epoch(&mirror)) else {
            continue;
        };
        names.push(mirror.name.clone());
        actions.push(Action::RecordUnfinished {
            mirror: context.key(&mirror.name),
            producer,
            assignment_epoch,
            steps,
        });
    }
    for (name, result) in names.iter().zip(context.catalog.submit_all(actions).await) {
        if result.is_ok() {
            unstored.remove(name);
        }
    }
    unstored
}

/// The catalog is full. The stop then retries pending offsets itself, and keeps each refusal as a remark.
fn go_on_without_record(topic: &mut Stopping) -> Wait {
    if unfinished(topic).has_pending() {
        topic.step = Step::Offsets;
        return Wait::Step(topic.step.phrase());
    }
    for outcome in topic.outcomes.values_mut() {
        for refusal in std::mem::take(&mut outcome.unfinished).refusals() {
            let remark = format!("{refusal} (a repeated command cannot finish this step, so do it manually)");
            outcome.problems.push(Problem::of_topic(ProblemKind::StopRemark, &topic.mirror.name, remark));
        }
    }
    Wait::Step(topic.step.phrase())
}

fn unfinished(topic: &Stopping) -> Unfinished {
    let mut all = Unfinished::default();
    for outcome in topic.outcomes.values() {
        all.extend(outcome.unfinished.clone());
    }
    all
}

fn problems(topic: &Stopping) -> impl Iterator<Item = &Problem> {
    topic.outcomes.values().flat_map(|outcome| &outcome.problems)
}

fn risks(topic: &Stopping) -> Vec<RiskChange> {
    let uncounted = problems(topic).find(|problem| problem.kind == ProblemKind::UncountedLoss);
    let uncounted = uncounted.map(|problem| ObservedRisk::new(&problem.detail));
    let mut risks: Vec<RiskChange> =
        topic.outcomes.values().flat_map(|outcome| outcome.risks.clone()).collect();
    risks.push(RiskChange::of_mirror(&topic.mirror, RiskKind::StopProblem, uncounted));
    risks
}

fn stopped(context: &LinkContext, topic: &Stopping) -> Option<Action> {
    let mirror = &topic.mirror;
    let ends = topic.fenced.ends.clone();
    let mut remarks: Vec<Arc<str>> = problems(topic).map(|problem| problem.detail.as_str().into()).collect();
    // A reversal replaces the stopped mirror at once, and only its remarks stay visible.
    if mirror.stop.as_ref()?.reversal.is_some() {
        remarks.extend(mirror.writers.fence.notice(&ends).map(Arc::from));
    }
    Some(Action::MirrorStopped {
        mirror: context.key(&mirror.name),
        producer: mirror.producer?,
        assignment_epoch: assignment_epoch(mirror)?,
        ends,
        remarks,
    })
}

fn log(stopping: &Stopping) {
    let mirror = &stopping.mirror;
    let Some(stop) = &mirror.stop else { return };
    let topic = &mirror.name;
    let kind = if is_promotion(mirror) { "promoted" } else { "failed over" };
    tracing::trace!(mark = "mirror-stopped", kind = ?stop.kind);
    match &mirror.writers.fence {
        FenceDecision::Needed(reason) if stopping.fence.waits() => {
            tracing::info!(%topic, %reason, "mirror topic {kind} after a wait for former owners");
        }
        FenceDecision::Needed(reason) => {
            tracing::trace!(mark = "stop-with-fence");
            tracing::info!(%topic, %reason, "mirror topic {kind} with a fence");
        }
        _ => {
            tracing::trace!(mark = "stop-without-fence");
            tracing::info!(%topic, "mirror topic {kind} without a fence");
        }
    }
}
