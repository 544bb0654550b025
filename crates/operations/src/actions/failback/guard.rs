//! Closes the topics that the failback or revert of a link deletes, between its plans.
//!
//! Only a plan shows which topics are deleted, and only a plan behind their blocks has the final count. A request therefore
//! plans until it finds no topic that is still open.

use std::sync::Arc;

use api_model::{LinkOperationRow, OperationState, OperationSummary, TopicOutcome, text};
use catalog::whereabouts::Side;
use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link};
use futures_util::future::BoxFuture;

use super::block::Blocker;
use super::closing::{Closing, Obstacles, Topics};
use super::facts::WriteAccess;
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views::link_operation::{OperationPlan, source_name};

/// A topic that was to keep its records can get a new one during each plan, and must then be closed too.
const CLOSINGS_MAX: usize = 3;

#[derive(Clone, Copy)]
pub(super) struct GuardedRequest {
    /// The side on which the request deletes topics.
    pub side: Side,
    pub block_writes: Option<bool>,
    pub block_only: bool,
    /// Only lifts the blocks of a command that has not started.
    pub cancel: bool,
    /// True if the request gives up any records.
    pub has_consent: bool,
    pub validate_only: bool,
}

pub(super) struct Guard<'a> {
    api: &'a Api,
    address: (&'a str, &'a str),
    request: GuardedRequest,
    closings: usize,
    /// The topics that this request has blocked or found quiet.
    closed: Topics,
    warnings: Vec<String>,
}

/// Repeats `attempt` until it has a result. An attempt returns `None` if it has closed topics, which must then be planned
/// again.
pub(super) async fn run<'a>(
    api: &'a Api,
    address: (&'a str, &'a str),
    request: GuardedRequest,
    attempt: impl for<'g> Fn(&'g mut Guard<'a>) -> BoxFuture<'g, ApiResult<Option<LinkOperationRow>>>,
) -> ApiResult<LinkOperationRow> {
    let mut guard = Guard { api, address, request, closings: 0, closed: Topics::new(), warnings: Vec::new() };
    guard.link(&api.catalog().catalog)?;
    if request.cancel {
        return guard.cancel().await;
    }
    loop {
        if let Some(result) = attempt(&mut guard).await.transpose() {
            return guard.finish(result).await;
        }
    }
}

impl Guard<'_> {
    pub fn link<'c>(&self, catalog: &'c Catalog) -> ApiResult<&'c Arc<Link>> {
        let link = find_link(catalog, self.address.0, self.address.1)?;
        self.api.caller.require_source(catalog, link)?;
        Ok(link)
    }

    fn blocks_all(&self) -> bool {
        self.request.block_writes == Some(true)
    }

    pub fn is_dry_run(&self) -> bool {
        self.request.validate_only
    }

    /// Returns true if the request starts no operation.
    pub fn only_plans(&self) -> bool {
        self.request.validate_only || self.request.block_only
    }

    /// Returns the access for the next plan.
    pub fn access(&self) -> WriteAccess {
        match (self.blocks_all(), self.closings) {
            (true, 0) => WriteAccess::ClosedAfterPlan,
            (true, _) => WriteAccess::Closed,
            (false, 0) => WriteAccess::DoomedClosedAfterPlan,
            (false, _) => WriteAccess::Open,
        }
    }

    /// Completes the plan, which was made on `catalog`. Returns what must be closed before the request plans again.
    pub async fn plan(
        &mut self,
        catalog: &Catalog,
        link: &Link,
        plan: &mut OperationPlan,
    ) -> ApiResult<Option<Closing>> {
        let blocker = Blocker::new(self.api, catalog, link, self.request.side);
        let mut closing = Closing::default();
        if plan.refusal().is_none() {
            closing = Box::pin(self.decide(&blocker, catalog, link, plan)).await?;
        }
        for (topic, why) in plan.doomed.iter().filter(|(topic, _)| closing.watched.contains(*topic)) {
            why.iter().for_each(|why| plan.topics.set(topic, TopicOutcome::Failed, why));
        }
        if let Some(refusal) = plan.refusal() {
            return if self.is_dry_run() { Ok(None) } else { Err(ApiError::conflict(refusal)) };
        }
        if self.is_dry_run() {
            plan.warnings.extend(closing.notices(&blocker.cluster, &blocker.cancellation()));
            plan.blocked_topics = closing.blocked.iter().map(ToString::to_string).collect();
            return Ok(None);
        }
        let is_busy = |topic: &str| plan.doomed.get(topic).is_some_and(Option::is_some);
        let may_block_busy = self.request.block_only || self.request.has_consent || self.blocks_all();
        if let Some(why) = plan.doomed.values().flatten().next().filter(|_| !may_block_busy) {
            return Err(ApiError::conflict(format!(
                "{why}. To block its writers and delete it, pass --export DIR (block_only) or --discard (discard)"
            )));
        }
        // The request that follows an export watches the topics that stay open.
        if self.request.block_only {
            closing.watched.retain(|topic| closing.blocked.contains(topic));
        }
        // An earlier request has blocked these topics for an export, so this plan has their final count.
        if !self.blocks_all() {
            closing.retain(|topic| is_busy(topic) || blocker.state(topic) != Some(BlockState::Placed));
        }
        plan.warnings.extend(self.warnings.iter().cloned());
        Ok(Some(closing).filter(|closing| !closing.is_empty()))
    }

    async fn decide(
        &self,
        blocker: &Blocker<'_>,
        catalog: &Catalog,
        link: &Link,
        plan: &OperationPlan,
    ) -> ApiResult<Closing> {
        let mut topics = Topics::from_iter(plan.doomed.keys().cloned());
        if self.blocks_all() {
            let groups = plan.topics.groups().into_iter();
            let changed = groups
                .filter(|group| group.outcome != TopicOutcome::Unchanged)
                .flat_map(|group| group.topics);
            topics.extend(changed.filter(|topic| link.mirrors.contains_key(topic.as_str())).map(Into::into));
        }
        topics.retain(|topic| !self.closed.contains(topic));
        if topics.is_empty() {
            return Ok(Closing::default());
        }
        let known = match self.request.block_writes {
            None => blocker.obstacle_of_fleet(),
            Some(false) => Some("the request asks for that".to_owned()),
            Some(true) => None,
        };
        let obstacles = match known {
            Some(why) => Obstacles { of_cluster: Some(why), ..Obstacles::default() },
            None => blocker.read_obstacles(&topics).await?,
        };
        if self.blocks_all() {
            if let Some(why) = &obstacles.of_cluster {
                return Err(ApiError::conflict(format!(
                    "writes cannot be blocked on '{}': {why}. Fix that, or stop the producers and fail back without \
                     --block-writes",
                    blocker.cluster
                )));
            }
            // A topic that keeps its records need not be quiet, and the plan already says that it stays open.
            topics.retain(|topic| plan.doomed.contains_key(topic) || !obstacles.without_acl.contains(topic));
            return Ok(Closing::decide(&topics, |_| false, &obstacles));
        }
        let (overwritten, kept) = match self.request.side {
            Side::Source => (&plan.written.source, &plan.written.destination),
            Side::Destination => (&plan.written.destination, &plan.written.source),
        };
        // The source topics of such a link keep their clients, even if others write to the destination.
        let keeps_clients = self.request.side == Side::Source
            && (!link.prefix().is_empty() || catalog.routes().is_active_active(link));
        let has_clients_elsewhere = !kept.is_empty() && !keeps_clients;
        let grown = Topics::from_iter(overwritten.iter().map(|topic| topic.as_str().into()));
        let has_grown =
            |topic: &str| grown.contains(topic) || plan.doomed.get(topic).is_some_and(Option::is_some);
        Ok(Closing::decide(&topics, |topic| !has_clients_elsewhere && has_grown(topic), &obstacles))
    }

    pub async fn close(&mut self, catalog: &Catalog, link: &Link, closing: Closing) -> ApiResult<()> {
        let blocker = Blocker::new(self.api, catalog, link, self.request.side);
        self.closings += 1;
        if self.closings > CLOSINGS_MAX {
            return Err(ApiError::conflict(format!(
                "further topics on '{}' keep getting records; stop their producers, and repeat the command",
                blocker.cluster
            )));
        }
        blocker.require_quiet(&closing.watched).await?;
        self.warnings.extend(Box::pin(blocker.block(&closing.blocked, self.blocks_all())).await?);
        self.closed.extend(closing.blocked.into_iter().chain(closing.watched));
        Ok(())
    }

    /// Lifts the blocks if the request has failed, unless the operator has asked for them.
    async fn finish(self, result: ApiResult<LinkOperationRow>) -> ApiResult<LinkOperationRow> {
        let mut error = match result {
            Err(error) if !self.is_dry_run() => error,
            result => return result,
        };
        let applied = self.api.catalog();
        let link = self.link(&applied.catalog)?;
        let blocker = Blocker::new(self.api, &applied.catalog, link, self.request.side);
        let sentence = if self.blocks_all() {
            (self.closings > 0).then(|| {
                format!(
                    "The write block on '{}' stays until a failback, a revert or --cancel",
                    blocker.cluster
                )
            })
        } else if link.running_operation().is_none() {
            Box::pin(blocker.give_up(&link.mirrors.keys().cloned().collect())).await
        } else {
            None
        };
        error.message.extend(sentence.map(|sentence| format!(". {sentence}")));
        Err(error)
    }

    async fn cancel(self) -> ApiResult<LinkOperationRow> {
        let applied = self.api.catalog();
        let link = self.link(&applied.catalog)?;
        let blocker = Blocker::new(self.api, &applied.catalog, link, self.request.side);
        let mut topics = Topics::from_iter(link.mirrors.keys().cloned());
        topics.retain(|topic| blocker.state(topic).is_some());
        let (state, verb) = match self.is_dry_run() {
            true => (OperationState::Planned, "would lift"),
            false => {
                blocker.await_lifted(&blocker.lift(&topics).await?).await?;
                (OperationState::Cancelled, "has lifted")
            }
        };
        let kind = match self.request.side {
            Side::Source => api_model::OperationKind::Failback,
            Side::Destination => api_model::OperationKind::Revert,
        };
        Ok(LinkOperationRow {
            operation: OperationSummary { kind, state, ..OperationSummary::default() },
            source_cluster: source_name(&applied.catalog, link),
            destination_cluster: link.destination.to_string(),
            topics_total: topics.len() as u64,
            total: format!(
                "The cancellation {verb} the write block of {} on '{}'.",
                text::counted(topics.len(), "topic"),
                blocker.cluster
            ),
            ..LinkOperationRow::default()
        })
    }
}
