//! The task `TopicConfigsSync`, which copies the synced topic configs from the source and resets the held
//! configs if a user has changed them.
//!
//! The link's manager runs the sync. A change is sent only while that node holds its lease
//! and the topic is still mirrored. The gate checks both when the request is sent. Nothing is changed if the
//! source could not be read, except for the configs that `cleaning` sets while a mirror holds fillers.
//!
//! The task also checks each topic for risks. `check` records the findings before any value is set back.

pub(crate) mod at_stop;
mod between_rounds;
pub(crate) mod check;
mod cleaning;
mod findings;
mod forecast;
mod held_at_source;
pub mod lacking;
mod outcome;
mod paused;
mod read;
mod retention_hold;
mod rolls;
mod stop_policies;
pub(crate) mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::replaced_configs::ReplacedConfigs;
use catalog::topic_checks::TopicLayout;
use catalog::{Link, LinkId, MirrorKey, MirrorTopic};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::clusters::temporary_cleanup_policy;
use data_path::clusters::topic_configs::alter::{self, Altered};
use data_path::config::topic::{self, Changes, POLICY, delay, durability, left_out, same};
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::status::readings::{Check, Reading};
use data_path::status::registry::TOPIC_CONFIGS_TASK;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::metric_table::TOPIC_CONFIG_UPDATES;
use futures_util::future::join_all;
use kafka::Error;
use kafka::api::topics::ConfigValue;
use settings::link_keys;
use settings::topic::{ALWAYS, OTHERS, SYNCED, is_synced_if_set};
use tokio::time::Instant;

use self::check::{TopicChecker, TopicState};
use self::findings::NextStep;
pub use self::forecast::forecast;
use self::outcome::ConfigSyncOutcome;
use self::read::{DescribedTopics, TopicResult, configs_of_topic, describe_topics};
use crate::sync::context::LinkContext;
use crate::sync::locks::SyncLocks;
use crate::sync::problems;
use crate::sync::{SyncWriter, is_synced_by};

/// The task name that users see.
pub const TASK: &str = TOPIC_CONFIGS_TASK;

/// The number of topics in one DescribeConfigs request. With the requested keys, the response stays far below
/// the frame size limit.
pub const TOPICS_PER_REQUEST: usize = 200;

pub(super) type Configs = BTreeMap<String, ConfigValue>;

pub struct ConfigSync {
    pub context: LinkContext,
}

impl ConfigSync {
    /// Runs one round and returns its errors.
    async fn round(&self, link: &Link) -> Vec<Problem> {
        let managed: Vec<&Arc<MirrorTopic>> =
            link.mirrors.values().filter(|mirror| self.syncs(link, mirror)).collect();
        let mut errors = Vec::new();
        let chunks = managed.chunks(TOPICS_PER_REQUEST);
        let chunk_count = chunks.len() as u32;
        for chunk in chunks {
            let began = Instant::now();
            let outcome = self.sync(link, chunk).await;
            // The other chunks and the pause come before these mirrors are read again.
            let interval = between_rounds::sync_interval(link) + began.elapsed() * chunk_count;
            let reading = Some(Reading::new(began, interval));
            let readings = outcome.left_out.keys().map(|topic| (topic, reading));
            self.context.registry.readings.set_mirrors(&link.id, Check::Configs, readings);
            errors.extend(outcome.errors);
        }
        problems::merge(errors)
    }

    fn syncs(&self, link: &Link, mirror: &MirrorTopic) -> bool {
        // Without topic ids, only a partition failure shows that the source topic was recreated. The new
        // topic's retention could delete the only copy of the records.
        is_synced_by(link, mirror, self.context.node)
            && (!mirror.source_topic_id.is_none() || mirror.first_failure().is_none())
    }

    fn writer(&self) -> SyncWriter {
        SyncWriter::Sync(self.context.clone())
    }

    fn new_round<'a>(&'a self, include: &'a BTreeSet<String>, writer: &'a SyncWriter) -> ConfigSyncRound<'a> {
        let LinkContext { clusters, locks, catalog, link, .. } = &self.context;
        ConfigSyncRound { clusters, locks, catalog: &**catalog, link, include, writer }
    }

    /// Syncs these mirrors and publishes the configs that each of them did not get.
    async fn sync(&self, link: &Link, mirrors: &[&Arc<MirrorTopic>]) -> ConfigSyncOutcome {
        let include = settings::topic::synced_topic_configs(&link.configs);
        let outcome = self.new_round(&include, &self.writer()).run(mirrors).await;
        if !outcome.postponed.is_empty() {
            self.context.locks.config_sync_requests().notify_one();
        }
        for (topic, left_out) in &outcome.left_out {
            self.context.registry.set_left_out(&link.key(topic), left_out.clone());
        }
        outcome
    }

    /// Syncs one mirror now, so that partitions that are added to it start with the source's current
    /// retention.
    ///
    /// A config that the destination refuses does not hold the partitions back. The mirror shows that config,
    /// as it does for the partitions that already run.
    ///
    /// # Errors
    /// Returns the reason why the configs cannot be read or set at the moment.
    pub(crate) async fn sync_before_adding_partitions(&self, key: &MirrorKey) -> Result<(), Problem> {
        let applied = self.context.catalog.applied();
        let found = applied.catalog.links.get(&key.link).zip(applied.catalog.mirror(key));
        let Some((link, mirror)) = found.filter(|(link, mirror)| self.syncs(link, mirror)) else {
            return Ok(());
        };
        let ConfigSyncOutcome { errors, left_out, .. } = self.sync(link, &[mirror]).await;
        let waits = |config: &left_out::LeftOut| config.blocks_first_record() && config.reason.is_retriable();
        if left_out.get(&key.topic).is_some_and(|left_out| !left_out.iter().any(waits)) {
            return Ok(());
        }
        // The topic's own error follows that of the link.
        let error = problems::merge(errors).pop();
        let error = error
            .unwrap_or_else(|| Problem::of_link(ProblemKind::Failed, "the configs could not be set yet"));
        Err(Problem {
            detail: format!("new partitions wait for the topic's configs: {}", error.detail),
            ..error
        })
    }
}

/// One round of the sync: it reads the configs of some mirrors and applies the differences.
struct ConfigSyncRound<'a> {
    clusters: &'a LinkClusters,
    locks: &'a SyncLocks,
    catalog: &'a dyn CatalogPort,
    link: &'a LinkId,
    include: &'a BTreeSet<String>,
    writer: &'a SyncWriter,
}

impl ConfigSyncRound<'_> {
    async fn run(&self, mirrors: &[&Arc<MirrorTopic>]) -> ConfigSyncOutcome {
        let mut outcome = ConfigSyncOutcome::default();
        let checker = TopicChecker { clusters: self.clusters, catalog: self.catalog, link: self.link };
        let mut mirrors = checker.current(mirrors);
        mirrors.retain(|mirror| !mirror.is_fenced());
        if mirrors.is_empty() {
            return outcome;
        }
        let errors = &mut outcome.errors;
        let (mut altered, mut by_default) = (BTreeMap::new(), BTreeMap::new());
        match self.read_and_check(checker, &mirrors, &mut outcome.postponed).await {
            Ok(found) => {
                let one = found.iter().find_map(|(_, found)| found.as_ref().ok());
                let unknown =
                    one.and_then(|found| unknown_keys_error(self.include, &found.source, &found.destination));
                errors.extend(unknown);
                let mut changes = Vec::new();
                for (mirror, found) in found {
                    let more =
                        found.as_ref().ok().and_then(|found| extra_partitions_error(found.partitions()));
                    errors.extend(more.map(|error| error.about(Subject::Topic(mirror.name.clone()))));
                    if let Ok(ConfigPair {
                        source: source_configs, destination: destination_configs, ..
                    }) = &found
                    {
                        by_default.insert(
                            mirror.name.to_string(),
                            self.left_to_defaults(mirror, source_configs, destination_configs),
                        );
                    }
                    changes.push(async move { (mirror, self.apply_differences(mirror, found).await) });
                }
                // Concurrent changes share their requests.
                for (mirror, result) in join_all(changes).await {
                    match result {
                        Ok(done) => altered.extend(done.map(|done| (mirror.name.to_string(), done))),
                        Err(error) => errors.push(error.about(Subject::Topic(mirror.name.clone()))),
                    }
                }
            }
            Err(message) => outcome.interrupt(message),
        }
        self.read_back(&altered, by_default, &mut outcome).await;
        outcome
    }

    /// Reads and checks each mirror's topics. A mirror that cannot be read has an error in place of its configs. A
    /// mirror whose check is not recorded yet goes to `postponed` instead.
    async fn read_and_check<'a>(
        &self,
        checker: TopicChecker<'_>,
        mirrors: &'a [Arc<MirrorTopic>],
        postponed: &mut BTreeSet<Arc<str>>,
    ) -> Result<Vec<(&'a MirrorTopic, Result<ConfigPair, Problem>)>, String> {
        let keys = read::keys(self.include);
        let (sources, destinations) =
            tokio::join!(checker.read_sources(mirrors, &keys), checker.read_mirrors(mirrors, &keys));
        let topics = read::pair(
            mirrors,
            sources.as_deref().unwrap_or_default(),
            destinations.as_deref().unwrap_or_default(),
        );
        *postponed = checker.record(&topics, self.include, NextStep::Sync).await;
        let both = |(mirror, (source, destination)): (&'a Arc<MirrorTopic>, (TopicResult, TopicResult))| {
            let pair = source.and_then(|source| {
                Ok(ConfigPair::new(self.include, &mirror.replaced_configs, source, destination?))
            });
            (&**mirror, pair)
        };
        let found = mirrors.iter().zip(sources?.into_iter().zip(destinations?)).map(both);
        Ok(found.filter(|(mirror, _)| !postponed.contains(&mirror.name)).collect())
    }

    /// Returns the keys that follow the source.
    fn synced(&self) -> impl Iterator<Item = &str> {
        let include = self.include.iter().map(|key| key.as_str());
        ALWAYS.iter().copied().chain(include)
    }

    async fn apply_differences(
        &self,
        mirror: &MirrorTopic,
        found: Result<ConfigPair, Problem>,
    ) -> Result<Option<Altered>, Problem> {
        let ConfigPair { source: mut source_configs, destination: destination_configs, layouts } = found?;
        self.record_held_at_source(mirror, &source_configs).await;
        let Some(link) = self.catalog.applied().catalog.links.get(self.link).cloned() else {
            return Ok(None);
        };
        delay::apply(&link, mirror, &mut source_configs);
        let mut changes = changes(self.synced(), &source_configs, &destination_configs);
        let minimum = durability::raised_minimum(self.include, mirror, layouts[0], layouts[1]);
        let minimum = minimum.filter(|_| !link.single_replicas.contains_key(&mirror.name));
        changes.extend(minimum.map(|raised| (durability::MIN_IN_SYNC.to_owned(), Some(raised.to_string()))));
        let is_sync = matches!(self.writer, SyncWriter::Sync(_));
        if is_sync {
            changes.retain(|key, value| !lowers_limit(key, value.as_deref(), &destination_configs));
            self.respect_limits(mirror, &source_configs, &destination_configs, &mut changes).await;
        }
        let lifted = self.hold_retention(mirror, &source_configs, &destination_configs, &mut changes).await;
        adjust_for_temporary_policy(mirror, &source_configs, &destination_configs, is_sync, &mut changes);
        let before = topic::values(&destination_configs);
        if changes.is_empty() {
            return Ok(Some(Altered { before, ..Altered::default() }));
        }
        let altered = self.alter(mirror, before, changes).await?;
        if let Some(altered) = &altered {
            self.follow_refused_holds(mirror, lifted, altered).await?;
        }
        Ok(altered)
    }

    /// Returns `None` if this node may not write to the topic now.
    async fn alter(
        &self,
        mirror: &MirrorTopic,
        before: topic::Values,
        changes: Changes,
    ) -> Result<Option<Altered>, Problem> {
        let keys = changes.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let _turn = self.writer.write_guard(self.locks).await;
        let gate = self.writer.gate([(mirror.name.clone(), mirror.producer)].into(), |_| true);
        match alter::apply(self.clusters.destination(), &mirror.name, before, changes, Some(&gate)).await {
            // The gate is closed: this node may not write to the topic at the moment.
            Err(Error::NotSent { .. }) => Ok(None),
            Err(error) => {
                Err(Problem::of_link(ProblemKind::Failed, format!("{keys} cannot be set: {error}")))
            }
            Ok(altered) => {
                let shown: Vec<String> = altered
                    .accepted()
                    .iter()
                    .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("")))
                    .collect();
                if !shown.is_empty() {
                    tracing::info!(topic = %mirror.name, "{TASK}: set {}", shown.join(", "));
                    TOPIC_CONFIG_UPDATES.series([]).increment(shown.len() as u64);
                }
                Ok(Some(altered))
            }
        }
    }
}

/// The configs and layouts of a mirror's source topic and destination topic.
struct ConfigPair {
    source: Configs,
    destination: Configs,
    /// The layouts at the source and at the destination.
    layouts: [TopicLayout; 2],
}

impl ConfigPair {
    fn new(
        include: &BTreeSet<String>,
        replaced: &ReplacedConfigs,
        (mut source, at_source): TopicState,
        (destination, at_destination): TopicState,
    ) -> Self {
        // A temporary value for fillers does not make the mirror set its key.
        let mut own = destination.clone();
        topic::cleaning::show_originals(replaced, &mut own);
        topic::drop_unset(include, &mut source, &own);
        Self { source, destination, layouts: [at_source, at_destination] }
    }

    fn partitions(&self) -> [u32; 2] {
        self.layouts.map(|layout| layout.partitions)
    }
}

/// Returns an error if a user has added partitions to the mirror topic. Nothing is mirrored to them, and
/// after the stop, producers would map keys to different partitions than at the source.
fn extra_partitions_error([at_source, at_destination]: [u32; 2]) -> Option<Problem> {
    (at_destination > at_source).then(|| {
        let detail = format!(
            "the mirror topic has {at_destination} partitions and its source has {at_source}: add the same \
             number to the source or, unless another link mirrors the topic, delete it and mirror it again"
        );
        Problem::of_link(ProblemKind::Misconfigured, detail)
    })
}

/// Returns an error that names the included keys that one of the clusters does not know. Such keys are not
/// synced.
fn unknown_keys_error(
    include: &BTreeSet<String>,
    source_configs: &Configs,
    destination_configs: &Configs,
) -> Option<Problem> {
    // Many other brokers have no size limit and no segment or compaction configs, and the user has not asked for the default keys.
    let is_dispensable = |key: &str| {
        (SYNCED.contains(&key) && key != "retention.ms") || key == OTHERS || is_synced_if_set(include, key)
    };
    let unknown = |(side, configs): (&str, &Configs)| {
        let keys = include.iter().filter(|key| !configs.contains_key(*key) && !is_dispensable(key));
        let keys: Vec<&str> = keys.map(String::as_str).collect();
        (!keys.is_empty()).then(|| format!("the {side}'s brokers know no topic config {}", keys.join(", ")))
    };
    let messages: Vec<String> = [("source", source_configs), ("destination", destination_configs)]
        .into_iter()
        .filter_map(unknown)
        .collect();
    let message = format!("{}: {}", link_keys::TOPIC_CONFIG_SYNC_INCLUDE, messages.join("; "));
    (!messages.is_empty()).then(|| Problem::of_link(ProblemKind::Misconfigured, message))
}

/// Returns the changes that give the destination the source's synced values and the held values. A key that
/// either cluster does not know is skipped.
pub fn changes<'a>(
    synced: impl Iterator<Item = &'a str>,
    source_configs: &Configs,
    destination_configs: &Configs,
) -> BTreeMap<String, Option<String>> {
    let follows = synced.filter(|key| !topic::is_held(key)).filter_map(|key| {
        let (source_value, destination_value) = (source_configs.get(key)?, destination_configs.get(key)?);
        (!same(key, &source_value.value, &destination_value.value))
            .then(|| (key.to_owned(), Some(source_value.value.clone())))
    });
    follows.chain(topic::held_difference(&topic::values(destination_configs))).collect()
}

/// Adjusts `changes` for a mirror of a topic that is only compacted. The topic keeps the temporary cleanup
/// policy and unlimited retention until its prefix is trimmed, and then gets its own configs back.
fn adjust_for_temporary_policy(
    mirror: &MirrorTopic,
    source_configs: &Configs,
    destination_configs: &Configs,
    is_sync: bool,
    changes: &mut BTreeMap<String, Option<String>>,
) {
    let deletes = source_configs.get(POLICY).is_none_or(|policy| policy.value.contains("delete"));
    if is_sync && !deletes && temporary_cleanup_policy::needs_delete(mirror) {
        for (key, value) in temporary_cleanup_policy::configs_of(mirror) {
            match destination_configs.get(key).is_some_and(|config| same(key, &config.value, value)) {
                true => drop(changes.remove(key)),
                false => drop(changes.insert(key.to_owned(), Some(value.to_owned()))),
            }
        }
    } else if !deletes && temporary_cleanup_policy::is_in_effect(mirror, destination_configs) {
        // If the source has changed a synced retention since the creation, `changes` has its value and keeps it.
        for (key, value) in temporary_cleanup_policy::original_retention(mirror) {
            if changes.get(&key).is_none_or(|synced| synced.as_ref() == mirror.configs.get(&key)) {
                changes.insert(key, value);
            }
        }
    }
}

/// Returns true if the change lowers `max.message.bytes`. The source may still hold batches that it accepted
/// under a higher limit, so the mirror's limit is lowered only when it stops.
fn lowers_limit(key: &str, to: Option<&str>, destination_configs: &Configs) -> bool {
    let number = |value: &str| value.parse::<u64>().ok();
    let now = destination_configs.get(key).and_then(|config| number(&config.value));
    key == "max.message.bytes" && to.and_then(number) < now
}

#[cfg(test)]
mod tests;
