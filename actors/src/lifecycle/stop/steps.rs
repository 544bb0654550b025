//! Makes one attempt at one step for a set of final stops.

use std::sync::Arc;

use access_rules::grants::Topics;
use catalog::Action;
use data_path::config::link_size::LinkSize;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::waits::Awaits;
use tokio::time::Instant;

use super::reports::StopReports;
use super::stopping::{Step, Stopping};
use super::{configs, fence, loss, record, sized_request_limit, stop_gate};
use crate::sync::context::LinkContext;
use crate::sync::stop_set::{ByTopic, StepOutcome, StopSet};
use crate::sync::wait::Wait;
use crate::sync::{acls, group_offsets};

/// Returns the topics with their progress. They must all be due for the same step.
pub(super) async fn attempt(
    context: &LinkContext,
    reports: &StopReports,
    mut topics: Vec<Stopping>,
) -> Vec<Stopping> {
    let Some(&Stopping { step, attempt, .. }) = topics.first() else { return topics };
    let mirrors: Vec<_> = topics.iter().map(|topic| topic.mirror.clone()).collect();
    let lease = context.clusters.lease();
    if step != Step::FenceDecision && lease.current_generation().is_none() {
        for mirror in &mirrors {
            context.registry.set_waiting(&context.key(&mirror.name), Some(Wait::Gate.to_string()));
        }
        lease.wait_until_held().await;
        // The mirrors may have another manager by now, so the loop plans again.
        return topics;
    }
    let gate = stop_gate(context, mirrors.clone());
    // A fence has its own limits, and a set for each topic.
    let size = if step == Step::Fence { LinkSize::SMALL } else { context.clusters.size() };
    let limit = sized_request_limit(attempt, size);
    let set = StopSet { context, mirrors: &mirrors, gate: &gate, limit, attempt };
    let mut results = match step {
        Step::Acknowledgements | Step::Done => return topics,
        Step::FenceDecision => Box::pin(request_fence_decisions(&set)).await,
        Step::Fence => Box::pin(end_mirrors(&set, &mut topics)).await,
        Step::Loss => Box::pin(loss::measure(&set, &mut topics)).await,
        Step::Offsets => {
            // Syncs start no write for a fenced mirror. Taking the lock waits for the writes that they started earlier.
            drop(context.locks.sync_writes().write().await);
            let ends =
                topics.iter().map(|topic| (topic.mirror.name.clone(), topic.fenced.ends.clone())).collect();
            Box::pin(group_offsets::stops::write(&set, &ends)).await
        }
        Step::Configs => Box::pin(configs::write(&set)).await,
        Step::Acls => Box::pin(acls::at_stop::write(&set, &drills(context, &topics))).await,
        Step::Record => Box::pin(record::stops(context, reports, &mut topics)).await,
    };
    let mut waits = results.iter().filter_map(|(topic, result)| Some((topic, result.as_ref().err()?)));
    if let Some((topic, wait)) = waits.next()
        && step != Step::FenceDecision
    {
        tracing::trace!(mark = "stop-retried");
        tracing::info!(%topic, others = waits.count(), "the mirror has not stopped yet: {wait}");
    }
    let now = Instant::now();
    for topic in &mut topics {
        let result = results.remove(&topic.mirror.name);
        topic.conclude(result.unwrap_or(Err(Wait::Step(step.phrase()))), now);
    }
    topics
}

fn drills(context: &LinkContext, topics: &[Stopping]) -> Topics {
    let catalog = &context.catalog.applied().catalog;
    let is_drill = |topic: &&Stopping| {
        let link = catalog.links.get(&context.link);
        link.is_some_and(|link| catalog.stops_as_drill(link, &topic.mirror, &topic.fenced.ends))
    };
    topics.iter().filter(is_drill).map(|topic| topic.mirror.name.clone()).collect()
}

/// The step ends only when the applied catalog shows the decision ([`catalog::writers`]).
async fn request_fence_decisions(set: &StopSet<'_>) -> ByTopic<StepOutcome> {
    let context = set.context;
    let mut actions = Vec::new();
    for mirror in set.mirrors {
        let Some(producer) = mirror.producer else { continue };
        actions.push(Action::DecideFence { mirror: context.key(&mirror.name), producer });
    }
    record::submit(context, actions).await;
    set.all(&Err(Wait::Step(Step::FenceDecision.phrase())))
}

async fn end_mirrors(set: &StopSet<'_>, topics: &mut [Stopping]) -> ByTopic<StepOutcome> {
    let mut results = ByTopic::new();
    for topic in topics {
        results.insert(topic.mirror.name.clone(), end_mirror(set, topic).await);
    }
    results
}

async fn end_mirror(set: &StopSet<'_>, topic: &mut Stopping) -> Result<StepOutcome, Wait> {
    let context = set.context;
    let key = context.key(&topic.mirror.name);
    topic.fence.follow(&context.catalog.destination_capabilities(&key));
    let registry = context.registry.clone();
    let shown_key = key.clone();
    let gate = set.gate.clone();
    topic.fence.show_wait = Some(Arc::new(move |wait| {
        if gate() {
            registry.set_stop_wait(&shown_key, wait.to_owned(), Awaits::Destination);
        }
    }));
    let destination = context.clusters.destination();
    let fenced = fence::end_mirror(destination, &key, &topic.mirror, set.gate, &mut topic.fence).await;
    topic.fenced = fenced.map_err(Wait::Fence)?;
    let remarks = topic.fenced.remarks.iter();
    let mut problems: Vec<Problem> =
        remarks.map(|remark| Problem::of_topic(ProblemKind::StopRemark, &key.topic, remark)).collect();
    let unread = topic.fenced.unread.iter();
    problems.extend(unread.map(|remark| Problem::of_topic(ProblemKind::UncountedLoss, &key.topic, remark)));
    Ok(StepOutcome { problems, ..StepOutcome::default() })
}
