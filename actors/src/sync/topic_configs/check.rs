//! Checks mirror topics against their sources and records the findings, before a sync or a stop changes a config.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::delay::DelayUpdate;
use catalog::risks::RiskKind;
use catalog::topic_checks::{TopicCheck, TopicLayout};
use catalog::{Action, Catalog, Link, LinkId, MirrorTopic};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::config::topic::{self, delay, overrides, values_at_stop};
use data_path::support::catalog_port::CatalogPort;

use super::Configs;
use super::findings::{self, NextStep, Reading};

/// The time limit for reading log starts. A failover can wait for it, and a later check tries again.
const LOG_STARTS_LIMIT: Duration = Duration::from_secs(2);

pub(super) type TopicState = (Configs, TopicLayout);

/// The topics of one mirror, as they were read.
pub(super) struct ReadTopics<'a> {
    /// The catalog's entry from before the topics were read.
    pub mirror: &'a MirrorTopic,
    pub source: Option<&'a TopicState>,
    pub destination: &'a TopicState,
}

impl ReadTopics<'_> {
    pub(super) fn reading(
        &self,
        (catalog, link): (&Catalog, &Link),
        has_intact_starts: bool,
        at_ms: i64,
    ) -> Reading {
        let ReadTopics { mirror, source, destination: (actual, layout) } = *self;
        let wanted = |(configs, layout): &TopicState| {
            let mut values = topic::values(configs);
            values.extend(delay::kept(link, mirror, &values));
            values.extend(overrides::values(&mirror.configs));
            (values, *layout)
        };
        let held_after_stop = match source {
            Some((configs, _)) => catalog
                .routes()
                .holder_of_configs(link, &mirror.source_topic)
                .map(|holder| holder.overridden_source_configs.clone())
                .unwrap_or_else(|| values_at_stop(configs)),
            None => mirror.overridden_source_configs.clone(),
        };
        Reading {
            source: source.map(wanted),
            destination: (topic::values(actual), *layout),
            held_after_stop,
            has_intact_starts,
            at_ms,
        }
    }
}

/// Begins and ends the delays of a mirror's configs. None ends while the mirror is paused or stops.
fn delay_update(
    link: &Link,
    ReadTopics { mirror, source, .. }: &ReadTopics<'_>,
    now_ms: i64,
) -> Option<DelayUpdate> {
    let (configs, _) = source.filter(|_| link.defaulted.is_some())?;
    let delay::Observed { mut delayed, cause } =
        delay::observe(link, mirror, &topic::values(configs), now_ms);
    if link.is_mirroring(mirror) && mirror.stop.is_none() {
        delay::expire(link, &mut delayed, now_ms);
    }
    (delayed != *mirror.delayed).then(|| mirror.delay_update(delayed, cause))
}

#[derive(Clone, Copy)]
pub(crate) struct TopicChecker<'a> {
    pub clusters: &'a LinkClusters,
    pub catalog: &'a dyn CatalogPort,
    pub link: &'a LinkId,
}

impl TopicChecker<'_> {
    /// Returns the catalog's current entries of these mirrors.
    pub(super) fn current(&self, mirrors: &[&Arc<MirrorTopic>]) -> Vec<Arc<MirrorTopic>> {
        let applied = self.catalog.applied();
        let Some(link) = applied.catalog.links.get(self.link) else { return Vec::new() };
        let current =
            |old: &&Arc<MirrorTopic>| link.mirrors.get(&old.name).filter(|new| new.producer == old.producer);
        mirrors.iter().filter_map(current).cloned().collect()
    }

    /// Records what follows from the topics. Returns the mirrors whose findings the catalog lacks, because it is
    /// unavailable or another check came first. Their configs must not be changed yet.
    pub(super) async fn record(
        &self,
        topics: &[ReadTopics<'_>],
        include: &BTreeSet<String>,
        next: NextStep,
    ) -> BTreeSet<Arc<str>> {
        let intact =
            tokio::time::timeout(LOG_STARTS_LIMIT, self.intact_starts(topics)).await.unwrap_or_default();
        let (mut checks, mut unrecorded) = (Vec::new(), BTreeSet::new());
        let applied = self.catalog.applied();
        let Some(link) = applied.catalog.links.get(self.link) else { return unrecorded };
        for read in topics {
            let version = |mirror: &MirrorTopic| (mirror.producer, mirror.facts.revision, mirror.is_fenced());
            let name = &read.mirror.name;
            match link.mirrors.get(name).filter(|current| version(current) == version(read.mirror)) {
                Some(mirror) => {
                    let reading =
                        read.reading((&applied.catalog, link), intact.contains(name), self.clusters.now_ms());
                    checks.extend(findings::check((link, mirror), include, &reading, next));
                }
                None => drop(unrecorded.insert(name.clone())),
            }
        }
        // A change that is not recorded waits all the same, so a failure holds nothing back.
        let now_ms = self.clusters.now_ms();
        let updates = Vec::from_iter(topics.iter().filter_map(|read| delay_update(link, read, now_ms)));
        if !updates.is_empty()
            && let Err(error) =
                self.catalog.submit(Action::RecordDelays { link: self.link.clone(), updates }).await
        {
            tracing::info!(%error, "cannot record the delayed configs yet");
        }
        if !checks.is_empty() {
            unrecorded.extend(self.submit(checks).await);
        }
        unrecorded
    }

    /// Returns the topics whose checks the catalog has not applied.
    async fn submit(&self, checks: Vec<TopicCheck>) -> Vec<Arc<str>> {
        let action = Action::RecordTopicChecks { link: self.link.clone(), checks: checks.clone() };
        if let Err(error) = self.catalog.submit(action).await {
            tracing::info!(%error, "cannot record the checks of mirror topics yet");
        }
        let applied = self.catalog.applied();
        let mut unrecorded = Vec::new();
        for TopicCheck { topic, facts, risks, .. } in checks {
            let link = applied.catalog.links.get(self.link).filter(|link| {
                link.mirrors.get(&topic).is_some_and(|mirror| *mirror.facts == facts)
                    && !risks.iter().any(|change| change.changes(link))
            });
            let Some(link) = link else {
                unrecorded.push(topic);
                continue;
            };
            for risk in risks.into_iter().filter_map(|change| change.observed).filter(|risk| !risk.is_chosen)
            {
                tracing::warn!(link = %link.name, %topic, risk = %risk.detail, "a mirror topic is at risk");
            }
        }
        unrecorded
    }

    /// Returns the mirrors that had a foreign retention, and that have deleted no offset that their source has.
    async fn intact_starts(&self, topics: &[ReadTopics<'_>]) -> BTreeSet<Arc<str>> {
        let (mut intact, mut partitions) = (BTreeSet::new(), Vec::new());
        for ReadTopics { mirror, source, .. } in topics {
            if mirror.facts.is_foreign_retention_only && mirror.risks.contains_key(&RiskKind::ForeignConfig) {
                intact.insert(mirror.name.clone());
                for index in 0..mirror.partitions.len() {
                    let at_source = source.map(|_| topic_partition(&mirror.source_topic, index as u32));
                    partitions.push((
                        topic_partition(&mirror.name, index as u32),
                        at_source,
                        mirror.start_offset(index),
                    ));
                }
            }
        }
        let (clusters, metadata) = (self.clusters, self.clusters.metadata());
        // The mirrors are read first. If both clusters delete a segment meanwhile, the source's start is the later one.
        let mirrors = partitions.iter().map(|(at, ..)| at).collect();
        let (starts, _) =
            log_offsets::list(clusters.destination(), &metadata.destination, &mirrors, OffsetKind::LogStart)
                .await;
        let sources = partitions.iter().filter_map(|(_, at, _)| at.as_ref()).collect();
        let (source_starts, _) =
            log_offsets::list(clusters.source(), &metadata.source, &sources, OffsetKind::LogStart).await;
        for (at, at_source, first_wanted) in &partitions {
            let source_start =
                at_source.as_ref().and_then(|at| source_starts.get(at)).unwrap_or(first_wanted);
            if starts.get(at).is_none_or(|start| start > source_start.max(first_wanted)) {
                intact.remove(&at.topic);
            }
        }
        intact
    }
}
