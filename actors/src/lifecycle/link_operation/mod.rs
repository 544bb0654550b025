//! The task `LinkOperation`, which continues the failover, promotion or failback of a whole link (ADR 23).
//!
//! The link's manager runs it. The task keeps only timers, and the catalog checks each of its steps, so a successor can
//! take over at any point.
//!
//! - The loop in `stop::promotions` releases a held promotion.
//! - [`failback::whole_link`] plans the mirrors of the reverse link.
//! - `write_blocks` creates and deletes the ACLs that block writers.
//! - `registry_mirrors` removes the failed mirror of a schema registry's topic.
//! - `emptying` waits for the trims of a failback that skips history.
//! - `revert` waits until the groups and ACLs of reverted topics are protected again.
//! - `source_activity` reports the clients that still use the source after a stop.
//! - `source_return` blocks the source of a failover when it returns, and `source_epochs` records the evidence for that.
//! - `whereabouts` records whether the clients have followed a stop, for the other standbys of its origin.

mod emptying;
pub(crate) mod registry_mirrors;
mod revert;
pub(crate) mod source_activity;
pub(crate) mod source_epochs;
pub(crate) mod source_return;
mod stops_first;
pub(crate) mod whereabouts;
pub(crate) mod write_blocks;

use std::sync::Arc;
use std::time::Duration;

use catalog::link_operation::{LinkOperation, OperationStep, Phase, TopicState};
use catalog::risks::{Names, RiskKind};
use catalog::stop::total_lost;
use catalog::{Action, Catalog, Link, LinkId};
use consensus::Applied;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::registry::StatusRegistry;
use tokio::time::{Instant, sleep};

use super::auto_create::forecast::unseen_topics;
use crate::lifecycle::preflight::failback;
use crate::sync::context::LinkContext;
use crate::sync::runner::{self, LinkTask, Schedule};
use crate::sync::visibility::List;

/// The task's remark says what the operation waits for.
pub const TASK: &str = "LinkOperation";
/// The task that creates and deletes write blocks. It is listed only while it has an error.
pub const BLOCK_TASK: &str = "WriteBlock";
/// The interval between rounds that wait for a cluster or its clients.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// A round visits every topic, so a large link collects the changes of the catalog for this long.
const LARGE_LINK_PAUSE: Duration = Duration::from_millis(400);
/// The time limit for listing the source's topics after a stop.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Lists a task for as long as it has a remark.
pub(crate) fn set_remark(
    registry: &StatusRegistry,
    link: &LinkId,
    name: &'static str,
    remark: Option<String>,
) {
    match remark {
        Some(remark) => {
            runner::show(registry, link, name, vec![Problem::of_link(ProblemKind::Remark, remark)])
        }
        None => registry.clear_task(link, name),
    }
}

#[derive(Default)]
pub(crate) struct OperationTask {
    /// The number of the operation in the last round.
    number: Option<u64>,
    /// True if the last round has ended with a reason to wait.
    is_waiting: bool,
}

impl LinkTask for OperationTask {
    const NAME: &'static str = TASK;
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let Some(operation) = link.running_operation() else { return Schedule::Off };
        if !context.manages(link) {
            *self = Self::default();
            return Schedule::Off;
        }
        // The promotions' loop shows in this task's row what a held promotion waits for, and a round would clear that.
        if operation.phase == Phase::Held {
            match block_time_left(context, link) {
                None => return Schedule::Off,
                Some(Duration::ZERO) => {}
                Some(left) => return Schedule::Standby(left.min(WAIT_INTERVAL)),
            }
        }
        if self.number != Some(link.operations.number) {
            return Schedule::After(Duration::ZERO);
        }
        if self.is_waiting {
            return Schedule::After(WAIT_INTERVAL);
        }
        let pause = if context.clusters.is_large() { LARGE_LINK_PAUSE } else { Duration::ZERO };
        Schedule::OnChange { pause, pause_max: pause + WAIT_INTERVAL }
    }

    /// An operator waits for each step.
    fn collection_time(_: &LinkContext) -> Duration {
        Duration::ZERO
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let Some(operation) = link.running_operation() else { return Vec::new() };
        let result = tokio::select! {
            biased;
            // A round may wait for a silent source, and a failover that replaces the operation must not.
            () = replacement(context, link) => Ok(()),
            () = block_deadline(context, link) => expire_block(context, link).await,
            result = Box::pin(advance(context, &applied.catalog, link, operation)) => result,
        };
        self.number = Some(link.operations.number);
        self.is_waiting = result.is_err();
        Vec::from_iter(result.err().map(|reason| Problem::of_link(ProblemKind::Remark, reason)))
    }
}

/// Returns when the link has a newer operation, or consensus has stopped.
async fn replacement(context: &LinkContext, link: &Link) {
    let is_replaced = |now: &Arc<Applied>| {
        now.catalog.links.get(&link.id).is_some_and(|now| now.operations.number != link.operations.number)
    };
    let _ = context.catalog.watch().wait_for(is_replaced).await;
}

/// Returns the rest of the promotion's block timeout, if it has one.
fn block_time_left(context: &LinkContext, link: &Link) -> Option<Duration> {
    let left_ms = link.block_deadline_ms()? - context.clusters.now_ms();
    Some(Duration::from_millis(left_ms.max(0).unsigned_abs()))
}

/// Returns at the end of the promotion's block timeout, or never if it has none.
async fn block_deadline(context: &LinkContext, link: &Link) {
    match block_time_left(context, link) {
        None => std::future::pending().await,
        Some(Duration::ZERO) => {}
        Some(left) => sleep(left).await,
    }
}

async fn expire_block(context: &LinkContext, link: &Link) -> Result<(), String> {
    submit(context, link, OperationStep::ExpireBlock).await?;
    tracing::warn!(link = %link.name, "the promotion has reached its block timeout, and is cancelled");
    Ok(())
}

/// Takes the operation's next steps. The error says what the operation waits for.
async fn advance(
    context: &LinkContext,
    catalog: &Catalog,
    link: &Link,
    operation: &LinkOperation,
) -> Result<(), String> {
    if operation.phase == Phase::Held {
        return Ok(());
    }
    let states: Vec<_> = operation
        .topics
        .iter()
        .map(|(name, topic)| (name, catalog.topic_state(link, operation, name, topic)))
        .collect();
    if !states.iter().any(|(_, state)| state.is_pending()) {
        if catalog.is_finishing_revert(link) {
            Box::pin(revert::finish(context, link, operation)).await?;
        }
        Box::pin(emptying::finish(context.clusters.source(), catalog, link, operation)).await?;
        let unmirrored = list_unmirrored(context, catalog, link, operation).await;
        submit(context, link, OperationStep::End { unmirrored }).await?;
        tracing::info!(link = %link.name, kind = operation.kind.name(), "the operation on the link has ended");
        return Ok(());
    }
    if stops_first::has_many_stops(link, context.clusters.now_ms()) {
        return Ok(());
    }
    let due: Vec<_> =
        states.iter().filter(|(_, state)| *state == TopicState::FailbackDue).map(|(name, _)| *name).collect();
    failback::whole_link::advance(&*context.catalog, context.dial.clone(), catalog, link, &due).await
}

/// Lists the selected source topics that have no mirror, unless the source has not responded to the stop.
async fn list_unmirrored(
    context: &LinkContext,
    catalog: &Catalog,
    link: &Link,
    operation: &LinkOperation,
) -> Option<Names> {
    let mut stops = link.mirrors_with_source().filter_map(|mirror| mirror.stop.as_ref());
    if !operation.may_miss_topics || stops.any(|stop| total_lost(&stop.ends).is_none()) {
        return None;
    }
    let selecting = Link { operations: Default::default(), risks: Default::default(), ..link.clone() };
    let clients = (context.clusters.source(), context.clusters.destination());
    let deadline = Instant::now() + LIST_TIMEOUT;
    let (unseen, probed) = tokio::join!(
        unseen_topics(clients, (catalog, &selecting), deadline),
        tokio::time::timeout_at(deadline, List::Topics.confirm(context, &selecting, 0)),
    );
    let is_probed = matches!(probed, Ok(Some(_)));
    match unseen {
        None if !is_probed => None,
        Some(change) if change.kind == RiskKind::NotChecked => None,
        change => Some(change.and_then(|change| change.observed).unwrap_or_default().topics),
    }
}

async fn submit(context: &LinkContext, link: &Link, step: OperationStep) -> Result<(), String> {
    let action = Action::AdvanceOperation { link: link.id.clone(), number: link.operations.number, step };
    context.catalog.submit(action).await.map(drop).map_err(|error| format!("the catalog: {error}"))
}
