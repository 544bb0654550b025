//! The task `LinkOperation`, which continues the failover, promotion or failback of a whole link (ADR 23).
//!
//! The link's manager runs it, or the Raft leader until the link has one. The task keeps only timers, and the
//! catalog checks each of its steps, so a successor can take over at any point.
//!
//! - The loop in `stop::promotions` releases a held promotion.
//! - [`failback::whole_link`] plans the mirrors of the reverse link.
//! - `registry_mirrors` removes the failed mirror of a schema registry's topic.
//! - `revert` waits until the groups and ACLs of reverted topics are protected again.
//! - `source_activity` reports the clients that still use the source after a stop.

pub(crate) mod registry_mirrors;
mod revert;
pub(crate) mod source_activity;
mod stops_first;

use std::sync::Arc;
use std::time::Duration;

use catalog::link_operation::{LinkOperation, OperationStep, Phase, TopicState};
use catalog::risks::{Names, RiskKind};
use catalog::stop::total_lost;
use catalog::{Action, Catalog, Link, LinkId};
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::registry::StatusRegistry;
use tokio::time::{Instant, timeout};

use super::auto_create::forecast::unseen_topics;
use crate::lifecycle::preflight::failback;
use crate::sync::acls::write_block::{BlockWriter, has_due_step, has_unsettled};
use crate::sync::context::LinkContext;
use crate::sync::duty::Duty;
use crate::sync::runner;

/// The task's remark says what the operation waits for.
pub const TASK: &str = "LinkOperation";
/// The task that creates and deletes write blocks. It is listed only while it has an error.
pub const BLOCK_TASK: &str = "WriteBlock";
/// The interval at which a node checks whether it has to continue a running operation.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(200);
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

pub(crate) struct OperationRunner {
    pub context: LinkContext,
}

impl OperationRunner {
    /// Continues the link's operations until the task is aborted.
    pub async fn run(self) {
        while self.wait_for(|_, link| link.running_operation().is_some()).await {
            let mut changes = self.context.catalog.watch();
            while let Some(link) = self.led_link() {
                let Some(operation) = link.running_operation() else { break };
                // A round may wait for a silent source, and a failover that replaces the operation must not.
                let is_replaced = |_: &Catalog, now: &Link| now.operations.number != link.operations.number;
                let waiting = tokio::select! {
                    biased;
                    _ = self.wait_for(is_replaced) => break,
                    () = self.block_deadline(&link) => self.expire_block(&link).await.err(),
                    round = Box::pin(self.round(&link, operation)) => round.err(),
                };
                if waiting.is_some() {
                    self.set_remark(TASK, waiting);
                    let _ = timeout(WAIT_INTERVAL, self.wait_for(is_replaced)).await;
                    continue;
                }
                if operation.phase != Phase::Held {
                    self.set_remark(TASK, None);
                }
                if let Ok(Err(_)) = timeout(WAIT_INTERVAL, changes.changed()).await {
                    return;
                }
                if self.context.clusters.is_large() {
                    tokio::time::sleep(LARGE_LINK_PAUSE).await;
                }
            }
            self.set_remark(TASK, None);
            tokio::time::sleep(TAKEOVER_INTERVAL).await;
        }
    }

    /// Returns at the end of the promotion's block timeout, or never if it has none.
    async fn block_deadline(&self, link: &Link) {
        let Some(deadline_ms) = link.block_deadline_ms() else { return std::future::pending().await };
        if let Ok(left_ms @ 1..) = u64::try_from(deadline_ms - self.context.clusters.now_ms()) {
            tokio::time::sleep(Duration::from_millis(left_ms)).await;
        }
    }

    async fn expire_block(&self, link: &Link) -> Result<(), String> {
        self.submit(link, OperationStep::ExpireBlock).await?;
        tracing::warn!(link = %link.name, "the promotion has reached its block timeout, and is cancelled");
        Ok(())
    }

    /// Creates and deletes the link's write blocks at both clusters until the task is aborted.
    pub async fn write_blocks(self) {
        let mut writers: [BlockWriter; 2] = Default::default();
        while self.wait_for(has_unsettled).await {
            let mut problems = Vec::new();
            let mut pause = WAIT_INTERVAL;
            let mut is_idle = false;
            if let Some(link) = self.led_link() {
                is_idle = !has_due_step(&self.context.catalog.applied().catalog, &link);
                let gate = self.context.permit([Duty::Operation], |_, _| true);
                let sides = [
                    ("source", (&link.source_cluster_id, self.context.clusters.source())),
                    ("destination", (&link.destination_cluster_id, self.context.clusters.destination())),
                ];
                for (writer, (side, cluster)) in writers.iter_mut().zip(sides) {
                    match writer.round(&*self.context.catalog, &self.context.link, cluster, &gate).await {
                        Ok(wanted) => pause = pause.min(wanted),
                        Err(why) => {
                            let message = format!("the write block at the {side} cannot be changed: {why}");
                            problems.push(Problem::of_link(ProblemKind::Failed, message));
                        }
                    }
                }
            } else {
                writers = Default::default();
            }
            if problems.is_empty() {
                self.context.registry.clear_task(&self.context.link, BLOCK_TASK);
            } else {
                runner::show(&self.context.registry, &self.context.link, BLOCK_TASK, problems);
            }
            let has_changed = |catalog: &Catalog, link: &Link| {
                !has_unsettled(catalog, link) || (is_idle && has_due_step(catalog, link))
            };
            match timeout(pause, self.wait_for(has_changed)).await {
                Ok(true) => self.context.registry.clear_task(&self.context.link, BLOCK_TASK),
                Ok(false) => return,
                Err(_) => {}
            }
        }
    }

    /// Takes the operation's next steps. The error says what the operation waits for.
    async fn round(&self, link: &Link, operation: &LinkOperation) -> Result<(), String> {
        let applied = self.context.catalog.applied();
        let catalog = &applied.catalog;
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
                Box::pin(self.finish_revert(link, operation)).await?;
            }
            let unmirrored = self.list_unmirrored(catalog, link, operation).await;
            self.submit(link, OperationStep::End { unmirrored }).await?;
            tracing::info!(link = %link.name, kind = operation.kind.name(), "the operation on the link has ended");
            return Ok(());
        }
        if stops_first::has_many_stops(link, self.context.clusters.now_ms()) {
            return Ok(());
        }
        let due: Vec<_> = states
            .iter()
            .filter(|(_, state)| *state == TopicState::FailbackDue)
            .map(|(name, _)| *name)
            .collect();
        failback::whole_link::advance(&*self.context.catalog, self.context.dial.clone(), catalog, link, &due)
            .await
    }

    /// Lists the selected source topics that have no mirror, unless the source has not responded to the stop.
    async fn list_unmirrored(
        &self,
        catalog: &Catalog,
        link: &Link,
        operation: &LinkOperation,
    ) -> Option<Names> {
        let mut stops = link.mirrors_with_source().filter_map(|mirror| mirror.stop.as_ref());
        if !operation.may_miss_topics || stops.any(|stop| total_lost(&stop.ends).is_none()) {
            return None;
        }
        let selecting = Link { operations: Default::default(), risks: Default::default(), ..link.clone() };
        let clients = (self.context.clusters.source(), self.context.clusters.destination());
        match unseen_topics(clients, (catalog, &selecting), Instant::now() + LIST_TIMEOUT).await {
            Some(change) if change.kind == RiskKind::NotChecked => None,
            change => Some(change.and_then(|change| change.observed).unwrap_or_default().topics),
        }
    }

    async fn submit(&self, link: &Link, step: OperationStep) -> Result<(), String> {
        let action = Action::AdvanceOperation { link: link.id.clone(), number: link.operations.number, step };
        self.context.catalog.submit(action).await.map(drop).map_err(|error| format!("the catalog: {error}"))
    }

    /// Waits until the link meets the condition. Returns false if consensus has stopped.
    async fn wait_for(&self, condition: impl Fn(&Catalog, &Link) -> bool) -> bool {
        let mut watch = self.context.catalog.watch();
        watch
            .wait_for(|now| {
                now.catalog.links.get(&self.context.link).is_some_and(|link| condition(&now.catalog, link))
            })
            .await
            .is_ok()
    }

    /// Returns the link if this node runs its operations.
    fn led_link(&self) -> Option<Arc<Link>> {
        let catalog = &self.context.catalog.applied().catalog;
        catalog
            .links
            .get(&self.context.link)
            .filter(|link| Duty::Operation.is_here(&*self.context.catalog, catalog, link))
            .cloned()
    }

    fn set_remark(&self, name: &'static str, remark: Option<String>) {
        set_remark(&self.context.registry, &self.context.link, name, remark);
    }
}
