//! Sets and restores the configs that make the destination's log cleaner remove fillers.
//!
//! This part of the sync has its own rounds and reads only the destination, so an unavailable source does not delay it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::replaced_configs::ReplacedConfigs;
use catalog::{Action, Catalog, Link, MirrorKey, MirrorTopic};
use consensus::Applied;
use data_path::clusters::topic_configs::alter::Altered;
use data_path::config::topic::cleaning::{self, CleaningPlan, Limits, SEGMENT_MS};
use data_path::config::topic::{self, Changes};
use data_path::status::problem::{Problem, Subject};
use data_path::status::registry::FILLER_CONFIGS_TASK;
use tokio::time::Instant;

use super::outcome::ConfigSyncOutcome;
use super::rolls::TopicRolls;
use super::{
    ConfigSync, ConfigSyncRound, Configs, DescribedTopics, TOPICS_PER_REQUEST, configs_of_topic,
    describe_topics,
};
use crate::sync::context::LinkContext;
use crate::sync::is_synced_by;
use crate::sync::problems::{self, Request};
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;

/// The pause before the next look at the catalog. It merges the updates of a topic's partitions into one round.
const PAUSE: Duration = Duration::from_millis(250);
/// The interval at which unchanged limits are checked again, to retry a failed request or to undo a late one.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct FillerConfigs<'a> {
    sync: &'a ConfigSync,
    /// The limits that were last applied, and the errors of that attempt.
    checked: BTreeMap<Arc<str>, Limits>,
    errors: Vec<Problem>,
    /// The time at which unchanged limits are applied again.
    due: Instant,
    /// The time from the end of the last round until the next, unless the catalog changes.
    pause_max: Duration,
    rolls: BTreeMap<Arc<str>, TopicRolls>,
}

impl LinkTask for FillerConfigs<'_> {
    const NAME: &'static str = FILLER_CONFIGS_TASK;
    const IS_LISTED: bool = false;
    /// Each mirror's status shows its own error.
    const LISTED_MAX: usize = usize::MAX;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, _: &Link) -> Schedule {
        Schedule::OnChange { pause: PAUSE, pause_max: self.pause_max }
    }

    fn collection_time(_: &LinkContext) -> Duration {
        PAUSE
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let mut wanted = self.sync.wanted_limits(link);
        self.sync.end_segment_limits(link, &mut wanted, &mut self.rolls);
        if wanted != self.checked || (!wanted.is_empty() && Instant::now() >= self.due) {
            self.apply(context, link, wanted).await;
        }
        self.pause_max = if self.checked.is_empty() {
            RECHECK_INTERVAL
        } else {
            self.due.saturating_duration_since(Instant::now()) + PAUSE
        };
        self.errors.clone()
    }
}

impl<'a> FillerConfigs<'a> {
    pub fn new(sync: &'a ConfigSync) -> Self {
        Self {
            sync,
            checked: BTreeMap::new(),
            errors: Vec::new(),
            due: Instant::now(),
            pause_max: RECHECK_INTERVAL,
            rolls: BTreeMap::new(),
        }
    }

    async fn apply(&mut self, context: &LinkContext, link: &Link, wanted: BTreeMap<Arc<str>, Limits>) {
        let (include, writer) = (Default::default(), self.sync.writer());
        let errors = self.sync.new_round(&include, &writer).apply_limits(link, &wanted).await;
        let failed = problems::by_topic(&errors);
        let has_link_error = problems::has_link_error(&errors);
        for (name, rolls) in &mut self.rolls {
            let is_set = !has_link_error && !failed.contains_key(name);
            if let Some(limit_ms) = wanted[name].get(SEGMENT_MS).filter(|_| is_set) {
                rolls.read(&context.clusters, &link.mirrors[name], *limit_ms).await;
            }
        }
        self.checked = wanted;
        self.errors = errors;
        self.due = Instant::now() + RECHECK_INTERVAL;
    }
}

impl ConfigSync {
    /// Removes the limit on `segment.ms` from the topics whose fillers need no more rolls.
    fn end_segment_limits(
        &self,
        link: &Link,
        wanted: &mut BTreeMap<Arc<str>, Limits>,
        rolls: &mut BTreeMap<Arc<str>, TopicRolls>,
    ) {
        rolls.retain(|name, _| wanted.get(name).is_some_and(|limits| limits.contains_key(SEGMENT_MS)));
        for (name, limits) in wanted.iter_mut().filter(|(_, limits)| limits.contains_key(SEGMENT_MS)) {
            if !rolls
                .entry(name.clone())
                .or_default()
                .needs_limit(&self.context.clusters, &link.mirrors[name])
            {
                limits.remove(SEGMENT_MS);
            }
        }
    }

    /// Returns the limits of this node's mirrors that need any, or that have had any.
    fn wanted_limits(&self, link: &Link) -> BTreeMap<Arc<str>, Limits> {
        let managed = link.mirrors.values().filter(|mirror| is_synced_by(link, mirror, self.context.node));
        managed
            .map(|mirror| (mirror, cleaning::limits(link, mirror)))
            .filter(|(mirror, limits)| {
                !limits.is_empty() || cleaning::has_had_limits(&mirror.replaced_configs)
            })
            .map(|(mirror, limits)| (mirror.name.clone(), limits))
            .collect()
    }
}

impl ConfigSyncRound<'_> {
    async fn apply_limits(&self, link: &Link, wanted: &BTreeMap<Arc<str>, Limits>) -> Vec<Problem> {
        let mut outcome = ConfigSyncOutcome::default();
        let names: Vec<&str> = wanted.keys().map(|name| &**name).collect();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let described = match describe_topics(self.clusters.destination(), names, &cleaning::KEYS).await {
                Ok(described) => described,
                Err(error) => {
                    outcome.errors.push(problems::of_request(Side::Destination, Request::Other, &error));
                    break;
                }
            };
            let mut altered = BTreeMap::new();
            for &name in names {
                match self.limit_topic(&link.mirrors[name], &wanted[name], &described).await {
                    Ok(done) => altered.extend(done.map(|done| (name.to_owned(), done))),
                    Err(error) => outcome.errors.push(error.about(Subject::Topic(name.into()))),
                }
            }
            self.read_back(&altered, BTreeMap::new(), &mut outcome).await;
        }
        let mut errors = problems::merge(outcome.errors);
        for error in &mut errors {
            error.detail = format!("the configs for removing fillers (gap.fill=cleaner): {}", error.detail);
        }
        errors
    }

    async fn limit_topic(
        &self,
        mirror: &MirrorTopic,
        limits: &Limits,
        described: &DescribedTopics,
    ) -> Result<Option<Altered>, Problem> {
        let (actual, _) =
            configs_of_topic(described, &mirror.name, mirror.destination_topic_id, "destination")?;
        let CleaningPlan { record, changes } = cleaning::plan(limits, &mirror.replaced_configs, &actual);
        if changes.is_empty() || !self.record_replaced(mirror, record).await {
            return Ok(None);
        }
        self.alter(mirror, topic::values(&actual), changes).await
    }

    /// Keeps a round that copies the source's configs from lifting the limits. The source's values are recorded
    /// instead, as the values to restore.
    pub(super) async fn respect_limits(
        &self,
        mirror: &MirrorTopic,
        source: &Configs,
        actual: &Configs,
        changes: &mut Changes,
    ) {
        // A limit may have been set since the round began.
        let applied = self.catalog.applied();
        let Some(link) = applied.catalog.links.get(self.link) else { return };
        let Some(current) = link.mirrors.get(&mirror.name) else { return };
        let replaced = &current.replaced_configs;
        cleaning::keep_limits(&cleaning::limits(link, current), replaced, actual, changes);
        let changed = cleaning::changed_at_source(replaced, self.synced(), source);
        self.record_replaced(mirror, changed).await;
    }

    /// Returns true once the catalog has these entries. Otherwise the next round, or the next owner, tries again.
    pub(super) async fn record_replaced(&self, mirror: &MirrorTopic, configs: ReplacedConfigs) -> bool {
        let Some(assignment_epoch) = mirror.manager_assignment().map(|owner| owner.epoch) else {
            return false;
        };
        let mirror = MirrorKey { link: self.link.clone(), topic: mirror.name.clone() };
        configs.is_empty()
            || self
                .catalog
                .submit(Action::RecordReplacedConfigs { mirror, assignment_epoch, configs })
                .await
                .is_ok()
    }
}
