//! The checks that every promotion must pass, whether it is of a link, a wave or single mirrors, and whether it reverses.

pub mod block;
pub mod history;

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::TopicOutcome;
use catalog::link_operation::OperationKind;
use catalog::{Action, Catalog, Command, Link};

use self::history::HistoryFacts;
use super::needs_check;
use crate::api::Api;
use crate::error::ApiResult;
use crate::needs::verdict::Verdict;
use crate::views::link_operation::{OperationPlan, source_name};

/// Returns the refusals and warnings for a promotion of `topics`. A mirror whose stop has begun is not checked again.
pub(super) async fn of_single_mirrors<'a>(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    topics: impl Iterator<Item = &'a str>,
    needs: &Verdict,
    blocks: bool,
) -> ApiResult<OperationPlan> {
    let running = link.mirrors.values().filter(|mirror| mirror.stop.is_none());
    let running = BTreeSet::from_iter(running.map(|mirror| &mirror.name));
    let selected = BTreeSet::from_iter(topics.map(Arc::from).filter(|topic| running.contains(topic)));
    let promoted = link.only(&selected);
    let history = Box::pin(history::read(api, catalog, &promoted)).await?;
    let mut plan = OperationPlan::new(OperationKind::Promotion { blocks_writes: false });
    check_mirrors(&mut plan, catalog, &promoted, needs, history.as_ref());
    if blocks && !selected.is_empty() && plan.refusal().is_none() {
        block::check_route(api, catalog, link)?;
        let without_acl = block::read_without_acl(api, catalog, &promoted).await?;
        let mirrors = Vec::from_iter(promoted.mirrors.values().map(|mirror| &**mirror));
        needs_check::add_to(&mut plan, &needs_check::of_block(api, catalog, link, &mirrors).await);
        block::add_refusals(&mut plan, catalog, &promoted, &without_acl);
        plan.warnings.push(block::notice(catalog, link));
    }
    // The topics that would stop without the others are a wave.
    let stopping = selected.iter().filter(|topic| plan.topics.failure(topic).is_none()).cloned().collect();
    if (selected.len() < running.len() || plan.refusal().is_some())
        && let Err(error) = link.check_wave(&stopping)
    {
        for topic in &selected {
            plan.topics.set(topic, TopicOutcome::Failed, error.to_string());
        }
    }
    Ok(plan)
}

/// Adds the refusals of the mirrors in `promoted` to the plan.
pub(super) fn check_mirrors(
    plan: &mut OperationPlan,
    catalog: &Catalog,
    promoted: &Link,
    needs: &Verdict,
    history: Option<&HistoryFacts>,
) {
    check_catalog(plan, catalog, promoted);
    needs_check::add_to(plan, needs);
    if let Some(history) = history {
        history.add_to(plan, promoted, &source_name(catalog, promoted));
    }
}

/// Refuses each mirror whose promotion the catalog would reject.
fn check_catalog(plan: &mut OperationPlan, catalog: &Catalog, link: &Link) {
    let mut trial = catalog.clone();
    for name in link.mirrors.keys() {
        let action = Action::PromoteMirror { mirror: link.key(name) };
        if let Err(error) = trial.apply(Command { at_ms: 0, action }) {
            plan.topics.set(name, TopicOutcome::Failed, error.to_string());
        }
    }
}
