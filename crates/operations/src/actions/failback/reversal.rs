//! Swaps the roles of single mirrors and their source topics, which keep their records.

use api_model::AlterMirrors;
use catalog::failback::{Failback, FailbackMode};
use catalog::stop::StopKind;
use catalog::write_blocks::Blocking;
use catalog::{Action, Catalog, Link};
use futures_util::future::BoxFuture;

use super::mirrors::{self, FactsByTopic, MirrorDecision, Reading};
use crate::actions::promotion_checks::{self, block};
use crate::actions::topic_results::{TopicOutcomes, select_topics};
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::needs::verdict::Verdict;

#[derive(Clone, Copy, Debug, Default)]
pub struct ReverseOptions<'a> {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// The name of the reverse link, if there are several.
    pub back_link: Option<&'a str>,
    /// Creates the new mirrors in the paused state.
    pub is_paused: bool,
    /// `Some(false)` leaves the source topics open during their promotion.
    pub block_writes: Option<bool>,
}

/// Swaps the roles of the selected mirror topics and their source topics. A running mirror is promoted first.
pub fn reverse<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    selection: &'a AlterMirrors,
    options: ReverseOptions<'a>,
) -> BoxFuture<'a, ApiResult<TopicOutcomes>> {
    Box::pin(async move {
        let ReverseOptions { validate_only, back_link, is_paused, block_writes } = options;
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, link)?;
        api.caller.require_source(catalog, link)?;
        let topics = select_topics(link, selection, false)?;
        let reading = Reading { mode: FailbackMode::Reverse, compare_logs: false, back_link };
        let (mut facts, mut warnings) = mirrors::read_facts(api, catalog, link, topics, reading).await;
        let blocks = block::choose(catalog, link, block_writes) != Blocking::Never;
        warnings.extend(check_promotions(api, catalog, link, blocks, &mut facts).await?);
        let decisions = Reversal { is_paused, blocks }.decide(catalog, link, facts);
        let rows = mirrors::submit(api, catalog, link, decisions, validate_only).await?;
        let mut outcomes = rows.finish_stop(StopKind::Promote).await;
        outcomes.warn(warnings);
        Ok(outcomes)
    })
}

/// A reversal first promotes each mirror that still runs. Refuses those that must not be promoted, and returns warnings.
async fn check_promotions(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    blocks: bool,
    facts: &mut FactsByTopic<'_>,
) -> ApiResult<Vec<String>> {
    let planned = facts.iter().filter(|(_, found)| found.as_ref().is_ok_and(|found| found.plan.is_ok()));
    let topics = Vec::from_iter(planned.map(|(topic, _)| topic.as_str()));
    // The needs of a reversal include those of its promotion.
    let plan = promotion_checks::of_single_mirrors(
        api,
        catalog,
        link,
        topics.into_iter(),
        &Verdict::default(),
        blocks,
    )
    .await?;
    for (topic, found) in facts {
        if let Some(why) = plan.topics.failure(topic) {
            *found = Err(ApiError::conflict(why));
        }
    }
    Ok(plan.warnings)
}

pub(super) struct Reversal {
    pub is_paused: bool,
    /// True if the promotion of a running mirror blocks its source topic.
    pub blocks: bool,
}

impl Reversal {
    pub fn decide(&self, catalog: &Catalog, link: &Link, facts: FactsByTopic<'_>) -> Vec<MirrorDecision> {
        mirrors::decide(catalog, link, facts, |mirror, plan, _| {
            let reversal = Failback { is_paused: self.is_paused, ..plan.command };
            Ok(match self.blocks && mirror.stop.is_none() {
                true => {
                    Action::PromoteAndBlock { mirror: reversal.stopped.clone(), reversal: Some(reversal) }
                }
                false => Action::Failback(reversal),
            })
        })
    }
}
