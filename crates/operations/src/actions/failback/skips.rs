//! Completes the plans that skip history, or that could: it checks their needs, and reads the sizes of their sources.

use std::collections::BTreeMap;
use std::time::Duration;

use actors::lifecycle::preflight::failback::FailbackOptions;
use actors::lifecycle::preflight::failback::skip::SkipPlan;
use actors::lifecycle::preflight::failback::whole_link::FailbackPlanner;
use catalog::{Catalog, Link, MirrorTopic};
use futures_util::future::try_join_all;
use kafka::api::fetch::TopicPartition;
use kafka::api::log_dirs;
use kafka::{Client, Error};
use tokio::time::timeout;

use super::facts::MirrorFacts;
use super::read;
use crate::actions::needs_check::{NeedsCheck, Work};
use crate::api::Api;
use crate::needs::{Step, Topic};

/// The sizes serve only an estimate, so they must not hold the plan up.
const SIZES_TIMEOUT: Duration = Duration::from_secs(5);

/// Plans a restore for each topic that lacks a need of skipping its history.
pub(super) async fn restore_lacking(
    api: &Api,
    catalog: &Catalog,
    (link, back): (&Link, &Link),
    planner: &FailbackPlanner<'_>,
    mirrors: &mut [MirrorFacts<'_>],
) {
    let mut emptied = Work::new(&[Step::Reversal, Step::Emptying], Vec::new());
    let mut padded = Work::new(&[Step::Padding], Vec::new());
    for facts in mirrors.iter() {
        let Some(skip) = facts.plan.as_ref().ok().and_then(|plan| plan.skip.as_ref()) else { continue };
        let topic = Topic::of(facts.mirror).reversed();
        padded.topics.extend(skip.markers().any(|markers| markers > 0).then(|| topic.clone()));
        emptied.topics.push(topic);
    }
    if emptied.topics.is_empty() {
        return;
    }
    let mut check = NeedsCheck::new(api, catalog, link);
    check.add(back, vec![emptied, padded]).await;
    let mut lacking = Vec::new();
    let mut restored: Vec<&MirrorTopic> = Vec::new();
    for (index, facts) in mirrors.iter().enumerate() {
        if let Some(lack) = check.verdict.refusal(&facts.mirror.name) {
            lacking.push((index, lack));
            restored.push(facts.mirror);
        }
    }
    let restores = read::mirrors(planner, &restored, FailbackOptions::WHOLE_LINK).await;
    for ((index, lack), mut restore) in lacking.into_iter().zip(restores) {
        if let Ok(plan) = &mut restore.plan {
            plan.possible_skip = None;
            plan.config_warnings.push(format!("the topic cannot skip its history, and is restored. {lack}"));
        }
        mirrors[index] = restore;
    }
}

/// Adds the sizes of the new source's logs, and the time at which its retention has passed.
pub(super) async fn estimate(api: &Api, catalog: &Catalog, back: &Link, mirrors: &mut [MirrorFacts<'_>]) {
    let mut skips: Vec<(&MirrorTopic, &mut SkipPlan)> = Vec::new();
    for MirrorFacts { mirror, plan, .. } in mirrors {
        if let Ok(plan) = plan
            && let Some(skip) = plan.skip.as_mut().or(plan.possible_skip.as_mut())
        {
            skips.push((*mirror, skip));
        }
    }
    if skips.is_empty() {
        return;
    }
    let sizes = match api.clients.source(catalog, back) {
        Ok(source) => timeout(SIZES_TIMEOUT, Box::pin(read_sizes(&source))).await.ok().and_then(Result::ok),
        Err(_) => None,
    };
    for (mirror, skip) in skips {
        skip.expires_at_ms = skip.retention_ms.map(|ms| api.clock.now_ms().saturating_add(ms));
        let sizes = sizes.as_ref().filter(|_| !skip.is_tiered);
        for (partition, planned) in (0..).zip(&mut skip.partitions) {
            let at = TopicPartition { topic: mirror.name.clone(), partition };
            planned.source_bytes = sizes.and_then(|sizes| sizes.get(&at).copied());
        }
    }
}

/// Returns the size of each partition's largest replica.
async fn read_sizes(client: &Client) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let mut reads = Vec::new();
    for broker in client.metadata(Some(&[])).await?.brokers.keys().copied() {
        reads.push(async move { log_dirs::sizes(&client.control(broker).await?).await });
    }
    let mut sizes: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    for (at, size) in try_join_all(reads).await?.into_iter().flatten() {
        let known = sizes.entry(at).or_default();
        *known = size.max(*known);
    }
    Ok(sizes)
}
