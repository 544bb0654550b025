//! One pass over the selected share groups, for a round or a promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{Link, MirrorTopic};
use data_path::support::concurrency::join_unordered;
use kafka::api::fetch::TopicPartition;
use kafka::api::{group_configs, groups, share_groups};
use kafka::{Client, Error};
use offset_rules::arrivals::{ConfigReading, Standing};
use offset_rules::follow::Follower;
use offset_rules::late_start::{self, BelowStart};
use offset_rules::ledger::CommitResult;
use offset_rules::plan::{CommitPlan, KeptOffset, Limits, MirrorRange, Positions};
use offset_rules::repeats::Repeats;
use offset_rules::settings::OffsetSettings;
use offset_rules::share::{self, ShareGroup};
use tokio::time::Instant;

use super::cluster::{Cluster, Groups};
use super::records;
use super::unsynced::{Reason, Unsynced};
use crate::sync::ExpectedProducers;
use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::late_starts::LateStarts;
use crate::sync::group_offsets::ordered::OrderedOffsets;
use crate::sync::group_offsets::requests::commit::MakeGate;
use crate::sync::group_offsets::requests::{REQUESTS_MAX, read};
use crate::sync::side::Side;

/// The mirror partitions of each source partition.
pub type Ranges = BTreeMap<TopicPartition, Vec<MirrorRange>>;

pub(super) struct Pass<'a> {
    pub context: &'a OffsetSyncContext,
    pub link: &'a Link,
    pub settings: &'a OffsetSettings,
    pub mirrors: &'a [Arc<MirrorTopic>],
    pub source: &'a Client,
    pub destination: &'a Client,
    pub gate: MakeGate,
    /// The mirrored records of fenced mirrors, whose logs can end in markers.
    pub final_ranges: Option<&'a Ranges>,
}

/// The groups that use the mirrors' source topics.
pub struct SourceGroups {
    pub groups: Groups,
    pub unread: Unsynced,
    ends: BTreeMap<TopicPartition, i64>,
    started_at: Instant,
}

impl SourceGroups {
    fn positions(&self) -> Positions {
        self.groups.iter().map(|(id, group)| (id.clone(), share::positions(group))).collect()
    }
}

#[derive(Default)]
pub struct Outcome {
    pub unsynced: Unsynced,
    /// The groups whose newest starts wait for other mirrors.
    pub held: Vec<String>,
    /// The progress of other clients that the policy keeps behind the source.
    pub behind: BTreeMap<String, Vec<KeptOffset>>,
    pub is_clamped: bool,
    pub repeats: Repeats,
}

impl Pass<'_> {
    pub async fn read_source(&self, ids_at_source: &BTreeSet<String>) -> SourceGroups {
        let started_at = Instant::now();
        let ids: Vec<String> = ids_at_source.iter().map(|id| self.settings.at_destination(id)).collect();
        let mut source = Cluster::source(self.source, self.link);
        let mut unread = Unsynced::default();
        let mut groups = source.read(&ids, &source.topics(self.mirrors), &mut unread).await;
        groups.retain(|_, partitions| !partitions.is_empty());
        SourceGroups { groups, unread, ends: source.ends, started_at }
    }

    pub async fn sync(&self, at_source: &SourceGroups, ordered: &mut OrderedOffsets) -> Outcome {
        let mut outcome = Outcome { unsynced: at_source.unread.clone(), ..Outcome::default() };
        if !at_source.groups.is_empty()
            && let Err(reason) = Box::pin(self.try_sync(at_source, ordered, &mut outcome)).await
        {
            outcome.unsynced.add_all(at_source.groups.keys(), &reason);
        }
        outcome
    }

    async fn try_sync(
        &self,
        at_source: &SourceGroups,
        ordered: &mut OrderedOffsets,
        outcome: &mut Outcome,
    ) -> Result<(), Reason> {
        let ids: Vec<String> = at_source.groups.keys().cloned().collect();
        // The starts matter more than the configs, so they are written in any case, and their reasons come first.
        let mut config_failures = Unsynced::default();
        let configs = Cluster::source(self.source, self.link).configs(&ids, &mut config_failures).await;
        let (ranges, mut limits) = Box::pin(self.bounds(at_source, ordered)).await?;
        let mut destination = Cluster::destination(self.destination);
        let found = destination.read(&ids, &destination.topics(self.mirrors), &mut outcome.unsynced).await;

        let catalog = &self.context.applied.catalog;
        let is_final = self.final_ranges.is_some();
        let follower = Follower { catalog, link: self.link, is_final, now: Instant::now() };
        let mut plans = BTreeMap::new();
        for (id, at_destination) in &found {
            let group = ShareGroup {
                id,
                at_source: &at_source.groups[id],
                at_destination,
                source_ends: &at_source.ends,
                configs: configs.get(id),
            };
            let limits = limits.remove(id).unwrap_or_default();
            let plan = records::update(self.context, id, |record| {
                let memory = (&mut *self.context.locks.commit_ledger(), &mut record.aims);
                group.plan(follower, memory, self.settings.policy, &ranges, &limits)
            });
            outcome.add(id, &plan);
            plans.insert(id.clone(), plan.starts);
        }
        // The next manager needs the aim of each start that it finds.
        records::save(self.context).await;
        let ids: Vec<String> = found.into_keys().collect();
        let mut writes = Vec::new();
        for groups in destination.by_coordinator(&ids).into_values() {
            writes.push(self.write_groups(&destination, groups, &plans));
        }
        for failed in join_unordered(REQUESTS_MAX, writes).await {
            outcome.unsynced.0.extend(failed.0);
        }

        for (id, current) in destination.configs(&ids, &mut config_failures).await {
            let Some((wanted, partitions)) = configs.get(&id).zip(at_source.groups.get(&id)) else {
                continue;
            };
            let mirrors =
                partitions.keys().filter_map(|at| ranges.get(at)).flatten().map(|range| &range.mirror);
            let topics = destination.used_topics.get(&id).cloned().unwrap_or_default();
            let standing = Standing::of_started(catalog, self.link, &topics);
            let reading = ConfigReading { at_source: wanted, at_destination: &current };
            match self.copy_configs(&id, reading, standing, self.context.producers(mirrors)).await {
                Ok(()) => {}
                Err(reason) if reason.is_retriable() => return Err(reason),
                Err(reason) => config_failures.add(&id, reason),
            }
        }
        let below_start = self.below_start(at_source).await.map_err(Reason::Failed)?;
        for (id, offsets) in below_start.by_group() {
            outcome.unsynced.add(id, Reason::BelowStart(late_start::at_most(offsets)));
        }
        for (id, reason) in config_failures.0 {
            outcome.unsynced.add(&id, reason);
        }
        records::save(self.context).await;
        Ok(())
    }

    /// Returns the groups that need records from before a mirror's start.
    async fn below_start(&self, at_source: &SourceGroups) -> Result<BelowStart, String> {
        let positions = at_source.positions();
        let mirrors = Vec::from_iter(self.mirrors.iter().map(|mirror| &**mirror));
        LateStarts::read((self.source, self.destination), &mirrors, &positions).await
    }

    /// Returns the mirrors' ranges and, on an ordered link, how far each group may move.
    async fn bounds(
        &self,
        at_source: &SourceGroups,
        ordered: &mut OrderedOffsets,
    ) -> Result<(Ranges, BTreeMap<String, Limits>), Reason> {
        let positions = at_source.positions();
        if self.settings.is_ordered {
            let is_complete = at_source.unread.0.is_empty();
            ordered.advance(self.context, &[], (&positions, is_complete), at_source.started_at).await;
        }
        let wanted: BTreeSet<&TopicPartition> = at_source.groups.values().flat_map(BTreeMap::keys).collect();
        let topics: BTreeSet<&Arc<str>> = wanted.iter().map(|at| &at.topic).collect();
        let mut mirrors: Vec<_> =
            self.mirrors.iter().filter(|mirror| topics.contains(&mirror.source_topic)).collect();
        let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.name).collect();
        let metadata = self.destination.metadata(Some(&names)).await;
        let metadata = metadata.map_err(|error| Reason::of_error(Side::Destination, "DESCRIBE", &error))?;
        let mut ranges = match self.final_ranges {
            Some(ranges) => ranges.clone(),
            None => read::log_ends(self.destination, &metadata, &mirrors, &wanted).await.0,
        };
        // Starts are written by the topic's name, so a missing or recreated topic must get none.
        mirrors.retain(|mirror| {
            read::topic_mismatch(&metadata, &mirror.name, mirror.destination_topic_id, Side::Destination)
                .is_none()
        });
        let verified: BTreeSet<&Arc<str>> = mirrors.iter().map(|mirror| &mirror.name).collect();
        for range in ranges.values_mut().flatten().filter(|range| !verified.contains(&range.mirror.topic)) {
            range.log_end = None;
        }
        let limits = match self.settings.is_ordered {
            true => {
                ordered
                    .limits((self.destination, &metadata), (&mirrors, self.settings), &positions, &ranges)
                    .await
            }
            false => BTreeMap::new(),
        };
        Ok((ranges, limits))
    }

    /// Writes the groups of one coordinator. It ends at the first request without a response.
    async fn write_groups(
        &self,
        destination: &Cluster<'_>,
        mut groups: Vec<String>,
        plans: &BTreeMap<String, CommitPlan>,
    ) -> Unsynced {
        let metrics = self.context.clusters.metrics();
        let mut failed = Unsynced::default();
        groups.retain(|group| !plans[group].commits.is_empty());
        for (index, group) in groups.iter().enumerate() {
            match self.write(destination, group, &plans[group]).await {
                Ok(None) => metrics.group_commits.increment(1),
                Ok(Some(reason)) => {
                    metrics.group_commits_failed.increment(1);
                    failed.add(group, reason);
                }
                Err(error) => {
                    metrics.group_commits_failed.increment(1);
                    failed.add_all(&groups[index..], &write_failure(&error));
                    break;
                }
            }
        }
        failed
    }

    /// Returns the reason for a rejection. The ledger gets each write first, because the response may never arrive.
    async fn write(
        &self,
        destination: &Cluster<'_>,
        group: &str,
        plan: &CommitPlan,
    ) -> Result<Option<Reason>, Error> {
        let locks = &self.context.locks;
        let connection = destination.connect(group).await?;
        let mut rejection = None;
        for batch in groups::batches(&plan.commits) {
            let _guard = self.context.writer.write_guard(locks).await;
            for (at, start) in &batch {
                locks.commit_ledger().on_send(group, at, start, Instant::now());
            }
            let gate = (self.gate)(self.context.producers(batch.keys()));
            let rejected = share_groups::set_starts(&connection, group, &batch, Some(gate)).await?;
            for (at, start) in &batch {
                let reason = rejected.get(at).map(|code| Reason::of_code(Side::Destination, "READ", *code));
                // After any other error, the write may still take effect.
                if !reason.as_ref().is_some_and(Reason::is_retriable) {
                    let result =
                        if reason.is_none() { CommitResult::Committed } else { CommitResult::Rejected };
                    locks.commit_ledger().on_response(group, at, start, result, Instant::now());
                }
                rejection = rejection.or(reason);
            }
        }
        // The group is in sync if the writes would only have made its starts Lockstep's own.
        Ok(rejection.filter(|reason| *reason != Reason::InUse || plan.taken_over < plan.commits.len()))
    }

    /// Gives the destination's group the source's configs, while `mirrors` are synced.
    pub async fn copy_configs(
        &self,
        group: &str,
        reading: ConfigReading<'_>,
        standing: Standing,
        mirrors: ExpectedProducers,
    ) -> Result<(), Reason> {
        if mirrors.is_empty() {
            return Ok(());
        }
        let can_return = reading.at_source != reading.at_destination
            && share::can_return(&self.context.applied.catalog, self.link);
        let plan = records::update(self.context, group, |record| {
            reading.plan(&mut record.configs, standing, can_return)
        });
        let result = plan.obstacle.map_or(Ok(()), |obstacle| Err(obstacle.into()));
        if plan.changes.is_empty() {
            return result;
        }
        // The next manager must know the value as a copy, even if the source has deleted it by then.
        records::save(self.context).await;
        let failed = |error| Reason::of_error(Side::Destination, "ALTER_CONFIGS", &error);
        let gate = (self.gate)(mirrors);
        let connection = self.destination.any_broker().await.map_err(failed)?;
        let _guard = self.context.writer.write_guard(&self.context.locks).await;
        group_configs::alter(&connection, group, &plan.changes, gate).await.map_err(failed)?;
        records::update(self.context, group, |record| reading.on_written(&mut record.configs, plan.changes));
        result
    }
}

fn write_failure(error: &Error) -> Reason {
    match error {
        // With its defaults, a cluster of fewer than three brokers cannot create this topic.
        Error::Deadline { .. } => Reason::Failed(
            "the destination did not store the start in time; check its topic __share_group_state".into(),
        ),
        _ => Reason::of_error(Side::Destination, "READ", error),
    }
}

impl Outcome {
    fn add(&mut self, group: &str, plan: &share::SharePlan) {
        self.is_clamped |= plan.is_clamped;
        if plan.is_ahead {
            self.unsynced.add(group, Reason::Ahead);
        }
        if plan.has_unknown_start {
            self.unsynced.add(group, Reason::UnknownStart);
        }
        for (at, records) in &plan.repeats {
            self.repeats.add(group, &at.topic, *records);
        }
        if plan.lacks_log_end {
            self.unsynced.add(group, Reason::Failed("the end of a mirror is unknown".into()));
        }
        if plan.lacks_start {
            self.unsynced.add(group, Reason::Failed("the log start of a mirror is unknown".into()));
        }
        if !plan.starts.held.is_empty() {
            self.held.push(group.to_owned());
        }
        if !plan.starts.behind.is_empty() {
            self.behind.insert(group.to_owned(), plan.starts.behind.clone());
        }
    }
}
