//! Checks a promotion or reversal of single mirrors as the plan of a whole link does. Each topic gets its own refusal.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::TopicOutcome;
use catalog::link_operation::OperationKind;
use catalog::{Catalog, Link};

use super::{history, plan};
use crate::api::Api;
use crate::error::ApiResult;
use crate::needs::verdict::Verdict;
use crate::views::link_operation::OperationPlan;

/// Returns the refusals and warnings for a promotion of `topics`. A mirror whose stop has begun is not checked again.
pub(in crate::actions) async fn plan<'a>(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    topics: impl Iterator<Item = &'a str>,
    needs: &Verdict,
) -> ApiResult<OperationPlan> {
    let running = link.mirrors.values().filter(|mirror| mirror.stop.is_none());
    let running = BTreeSet::from_iter(running.map(|mirror| &mirror.name));
    let selected = BTreeSet::from_iter(topics.map(Arc::from).filter(|topic| running.contains(topic)));
    let promoted = link.only(&selected);
    let history = Box::pin(history::read(api, catalog, &promoted)).await?;
    let mut plan = OperationPlan::new(OperationKind::Promotion { blocks_writes: false });
    plan::check_mirrors(&mut plan, catalog, &promoted, needs, history.as_ref());
    // The topics that would stop without the others are a wave.
    if (selected.len() < running.len() || plan.refusal().is_some())
        && let Err(error) = link.check_allows_waves()
    {
        for topic in &selected {
            plan.topics.set(topic, TopicOutcome::Failed, error.to_string());
        }
    }
    Ok(plan)
}
