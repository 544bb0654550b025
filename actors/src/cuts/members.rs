//! Holds the mirrors with transactions once they have caught up, and deletes the staging topics of those that have left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::{CutStep, Hold};
use catalog::{Catalog, Link, MirrorTopic};
use data_path::clusters::high_watermarks;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::clusters::partition_leaders::CONCURRENT_REQUESTS_MAX;
use data_path::staging::leaders::Leaders;
use data_path::staging::{lasting, topics};
use data_path::support::concurrency::try_join_ordered;
use kafka::record::coordinator_logs::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tokio::time::Instant;

use super::context::{Context, Progress};
use super::scan::without_transaction_state;
use crate::sync::acls::read_only::staging_readers::exposure;
use crate::sync::context::LinkContext;

/// One node stages all partitions of a link, and every seal describes them.
const PARTITIONS_MAX: usize = 9_000;
/// A mirror has caught up if it reaches its source's high watermarks within this time, or within this time after
/// the open transactions below them have ended.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(10);
/// The interval at which the readers of the staging topics are compared with those of their mirrors.
const READERS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Members {
    /// The source's high watermarks that each mirror must reach, and the time from which it could.
    goals: BTreeMap<Arc<str>, (Vec<i64>, Instant)>,
    readers_checked_at: Option<Instant>,
}

impl Members {
    /// Holds the mirrors that are ready. An error says why some cannot be held.
    pub async fn hold_ready(&mut self, context: &Context, acls: &LinkContext) -> Result<(), String> {
        self.release_exposed(context, acls).await?;
        let (catalog, link) = (&context.catalog.applied().catalog, context.link());
        let waiting: Vec<_> = link.staged_mirrors().filter(|mirror| mirror.may_be_held()).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        let running = link.staged_mirrors().filter(|mirror| !mirror.is_fenced());
        let partitions = running.map(|mirror| mirror.partitions.len()).sum::<usize>();
        if partitions > PARTITIONS_MAX {
            return Err(lasting(&format!(
                "the topics with transactions have {partitions} partitions, and a cut can have at most \
                 {PARTITIONS_MAX}; use separate links for applications that share no topic"
            )));
        }
        let (mut candidates, mut result) = (Vec::new(), Ok(()));
        for mirror in waiting {
            match refusal(catalog, &link, mirror) {
                Some(refusal) => result = Err(lasting(&refusal)),
                None => candidates.push(mirror.clone()),
            }
        }
        let source = context.pipeline.clusters().source();
        let logs = Leaders::find("source", source, &[TRANSACTION_STATE, CONSUMER_OFFSETS]).await?;
        // A link of version 0.5.0 stages its topics before the source's first transaction has created that topic.
        if logs.topic(TRANSACTION_STATE).is_none() && !link.asks_for_cuts() {
            return Err(without_transaction_state());
        }
        logs.check_readable().await?;
        // A mirror that waits at its first transaction cannot catch up.
        let mut ready = Vec::from_iter(candidates.extract_if(.., |mirror| mirror.awaits_hold()));
        if let Some(new) = ready.iter().find(|mirror| mirror.facts.destination.is_none()) {
            return Err(format!("the replicas of mirror topic '{}' are not known yet", new.name));
        }
        if !candidates.is_empty() {
            ready.extend(self.caught_up(context, candidates).await?);
        }
        if !ready.is_empty() {
            let names = ready.iter().map(|mirror| (mirror.name.clone(), topics::name(&link, mirror).into()));
            // The ACL sync may still have to write its guards, so this is not a lasting failure.
            exposure(acls, &Vec::from_iter(names)).await?.map_or(Ok(()), Err)?;
            hold(context, &ready).await?;
        }
        result
    }

    /// Releases all mirrors if a change of the destination's ACLs has exposed a staging topic.
    async fn release_exposed(&mut self, context: &Context, acls: &LinkContext) -> Result<(), String> {
        let link = context.link();
        let held = link
            .held_mirrors()
            .filter_map(|mirror| Some((mirror.name.clone(), mirror.cut.staging_topic.clone()?)));
        let is_due = self.readers_checked_at.get_or_insert_with(Instant::now).elapsed() >= READERS_INTERVAL;
        if !is_due
            || !link.has_cut()
            || !link.tracks_transactions()
            || context.pipeline.clusters().has_outage()
        {
            return Ok(());
        }
        self.readers_checked_at = Some(Instant::now());
        let held = Vec::from_iter(held);
        // The next check repeats one that has failed, and the cut's rounds report an unreachable destination.
        let Ok(Some(reason)) = exposure(acls, &held).await else { return Ok(()) };
        Err(context
            .release(link.cuts.term, held.into_iter().map(|(mirror, _)| mirror).collect(), reason)
            .await)
    }

    async fn caught_up(
        &mut self,
        context: &Context,
        mut mirrors: Vec<Arc<MirrorTopic>>,
    ) -> Result<Vec<Arc<MirrorTopic>>, String> {
        let clusters = context.pipeline.clusters();
        let sources: BTreeMap<_, _> =
            mirrors.iter().map(|mirror| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
        let stable = log_offsets::read(clusters.source(), &sources, OffsetKind::LastStable)
            .await
            .map_err(|error| format!("the source: {error}"))?;
        let sources = high_watermarks::of_topics(clusters.source(), sources)
            .await
            .map_err(|error| format!("the source: {error}"))?;
        let ends = mirrors.iter().map(|mirror| (mirror.name.clone(), mirror.destination_topic_id)).collect();
        let ends = high_watermarks::of_topics(clusters.destination(), ends)
            .await
            .map_err(|error| format!("the destination: {error}"))?;
        self.goals.retain(|_, (_, read_at)| read_at.elapsed() <= CAUGHT_UP_WITHIN);
        mirrors.retain(|mirror| {
            let Some((source, ends)) = sources.get(&mirror.source_topic).zip(ends.get(&mirror.name)) else {
                return false;
            };
            let (goal, since) =
                self.goals.entry(mirror.name.clone()).or_insert_with(|| (source.clone(), Instant::now()));
            if let Some(Ok(stable)) = stable.get(&mirror.source_topic)
                && (0..)
                    .zip(ends.iter().zip(&*goal))
                    .all(|(index, (end, goal))| end >= stable.offsets.get(&index).unwrap_or(goal).min(goal))
            {
                *since = Instant::now();
            }
            // The staging topic copies the mirror's replicas, which the first check of the topic records.
            mirror.facts.destination.is_some() && ends.iter().zip(goal).all(|(end, goal)| end >= goal)
        });
        Ok(mirrors)
    }
}

fn refusal(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<String> {
    let source = &mirror.source_topic;
    if catalog.routes().previous_hop(link, source).is_some() {
        return Some(format!("the source topic '{source}' is itself a mirror, which keeps no transactions"));
    }
    let twin = link
        .mirrors
        .values()
        .find(|other| other.source_topic == *source && other.name != mirror.name && !other.is_fenced())?;
    Some(format!(
        "'{}' and '{}' mirror the same topic, and a cut can have only one of them",
        mirror.name, twin.name
    ))
}

async fn hold(context: &Context, mirrors: &[Arc<MirrorTopic>]) -> Result<(), String> {
    let link = &context.link();
    let client = context.pipeline.clusters().destination();
    let names: Vec<Arc<str>> = mirrors.iter().map(|mirror| topics::name(link, mirror).into()).collect();
    // A name that Lockstep may not create could not be deleted either, and would stay in the catalog.
    topics::create(client, link, &names[0], &mirrors[0], true).await?;
    if !names.iter().all(|name| link.cuts.staging_topics.contains(name)) {
        context.submit(link.cuts.term, CutStep::Reserve(names.clone())).await?;
    }
    let mut creations = Vec::new();
    for (mirror, staging_topic) in mirrors.iter().zip(names) {
        creations.push(async move {
            topics::create(client, link, &staging_topic, mirror, false).await?;
            topics::check_usable(client, &staging_topic).await?;
            let partitions = mirror.partitions.len() as u32;
            Ok::<_, String>(Hold {
                topic: mirror.name.clone(),
                producer: mirror.producer,
                partitions,
                staging_topic,
            })
        });
    }
    let holds = try_join_ordered(CONCURRENT_REQUESTS_MAX, creations).await?;
    context.submit(link.cuts.term, CutStep::Hold(holds)).await?;
    *context.progress.lock() = Progress::new();
    tracing::info!(link = %link.name, mirrors = mirrors.len(), "mirrors are joining the link's cut");
    Ok(())
}

/// Deletes the staging topics of earlier terms that no mirror reads. No late command can hold a mirror with those.
pub async fn delete_unused(context: &Context) -> Result<(), String> {
    let link = context.link();
    let (mut unused, current) = (link.cuts.staging_topics.clone(), topics::prefix(&link));
    for name in link.mirrors.values().filter_map(|mirror| mirror.cut.staging_topic.as_ref()) {
        unused.remove(name);
    }
    let is_reserved = |name: &Arc<str>| name.starts_with(&current);
    if unused.iter().any(is_reserved) && !link.staged_mirrors().any(|mirror| mirror.may_be_held()) {
        return context.submit(link.cuts.term, CutStep::Begin).await;
    }
    unused.retain(|name| !is_reserved(name));
    if unused.is_empty() {
        return Ok(());
    }
    for name in &unused {
        topics::delete_staging_topic(context.pipeline.clusters().destination(), name).await?;
    }
    context.submit(context.link().cuts.term, CutStep::Forget(unused.into_iter().collect())).await
}
