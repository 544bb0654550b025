//! The task `DelayedDeletions` notices the moves of the source's log starts that its retention does not explain, and lets
//! the mirrors follow after the link's delay (ADR 38).
//!
//! A round of an idle link costs one request for each source broker. No consumer group holds a trim back, because a
//! synced group that has ended would keep erased records for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api_model::text::counted;
use catalog::delay::{DelayUpdate, Delayed};
use catalog::{Action, Catalog, Link, MirrorTopic, TopicId};
use consensus::Applied;
use data_path::clusters::link_clusters::LinkMetadata;
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::clusters::log_sizes::TIERED;
use data_path::clusters::temporary_cleanup_policy::show_original_configs;
use data_path::config::log_starts::{follows_all, follows_purges};
use data_path::config::topic::{self, delay};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Error;
use kafka::api::fetch::TopicPartition;
use kafka::api::topics;
use offset_rules::history::Snapshot;

use super::{PartitionOffsets, TRIMS_PER_REQUEST, Trim, keep_trimmable, may_trim, purges, trim};
use crate::sync::context::LinkContext;
use crate::sync::early_deletions::decision::{self, Evidence, Retention};
use crate::sync::early_deletions::evidence::EvidenceReader;
use crate::sync::group_offsets::history;
use crate::sync::group_offsets::requests::read;
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::topic_configs::{Configs, TOPICS_PER_REQUEST};
use crate::sync::{is_checked_by, problems};

const INTERVAL: Duration = Duration::from_secs(10);
/// One round reads records of at most this many partitions. The other partitions wait for a later round.
const EXAMINED_MAX: usize = 500;
/// Topics share a command up to this many entries, which keeps it below a few hundred kB.
const ENTRIES_PER_COMMAND: usize = 5_000;

/// Returns true if the mirror's other trims must wait for this task.
pub(super) fn is_watched(link: &Link, mirror: &MirrorTopic) -> bool {
    let has_purges = !mirror.delayed.purges.is_empty();
    (link.deletion_delay_ms() > 0 || link.follows_early_deletions() || has_purges)
        && link.rescues.is_none()
        && !mirror.is_repartition_topic()
}

#[derive(Default)]
pub struct PurgeWatch {
    /// The source's log start that was last examined for each mirror partition, with the id of its source topic.
    examined: BTreeMap<TopicPartition, (TopicId, i64)>,
    /// The positions from before the last look that has left no move unexamined.
    positions: Option<Arc<Snapshot>>,
    began_at_ms: Option<i64>,
}

/// A topic that needs more than a look at its source's log starts.
struct Case {
    mirror: Arc<MirrorTopic>,
    /// The partitions that have moved, are due, or need their baseline.
    logs: Vec<PartitionOffsets>,
    delayed: Delayed,
    cause: Option<String>,
    /// The log starts that count as examined once the catalog has the record.
    examined: Vec<(TopicPartition, i64)>,
}

fn index(log: &PartitionOffsets) -> u32 {
    log.mirror.partition as u32
}

impl LinkTask for PurgeWatch {
    const NAME: &'static str = "DelayedDeletions";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if watched(context, link).next().is_some() {
            return Schedule::Every(INTERVAL * context.clusters.size().factor());
        }
        *self = Self::default();
        Schedule::Off
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        self.began_at_ms.get_or_insert_with(|| context.clusters.now_ms());
        let positions = context.locks.source_positions.lock().clone();
        let metadata = context.clusters.metadata();
        let (mut cases, mut is_complete) = self.find_cases(context, link, &metadata).await;
        let mut found = Vec::new();
        if !cases.is_empty() {
            is_complete &=
                Box::pin(self.examine(context, (&applied.catalog, link), &metadata, &mut cases)).await;
            is_complete &= Box::pin(self.conclude(context, link, cases, &mut found)).await;
        }
        if is_complete || self.positions.is_none() {
            self.positions = positions.filter(|_| is_complete);
        }
        self.publish(context);
        // The mirror's notice lasts while a trim fails, and a failover loses nothing through that.
        found.iter_mut().for_each(|problem| problem.kind = ProblemKind::Remark);
        problems::merge(found)
    }
}

fn watched<'a>(context: &LinkContext, link: &'a Link) -> impl Iterator<Item = &'a Arc<MirrorTopic>> {
    let node = context.node;
    link.mirrors.values().filter(move |mirror| {
        is_checked_by(link, mirror, node) && is_watched(link, mirror) && !mirror.may_have_recreated_source()
    })
}

impl PurgeWatch {
    fn known_start(&self, mirror: &MirrorTopic, at: &TopicPartition) -> i64 {
        let examined = self.examined.get(at).filter(|(id, _)| *id == mirror.source_topic_id);
        examined.map_or(0, |(_, start)| *start).max(purges::covered(mirror, at.partition as u32))
    }

    /// Also returns false if the source has moved in a partition whose mirror cannot be read.
    async fn find_cases(
        &self,
        context: &LinkContext,
        link: &Link,
        metadata: &LinkMetadata,
    ) -> (Vec<Case>, bool) {
        let (clusters, now_ms) = (&context.clusters, context.clusters.now_ms());
        let mut all = Vec::new();
        for mirror in watched(context, link) {
            all.extend(
                (0..mirror.partitions.len() as u32)
                    .map(|index| (mirror, topic_partition(&mirror.source_topic, index))),
            );
        }
        let wanted = all.iter().map(|(_, at)| at).collect();
        let (source_starts, _) =
            log_offsets::list(clusters.source(), &metadata.source, &wanted, OffsetKind::LogStart).await;
        let mut moved = Vec::new();
        for of_topic in all.chunk_by(|one, other| one.0.name == other.0.name) {
            let mirror = of_topic[0].0;
            let needs_baseline = purges::needs_baseline(link, mirror);
            if needs_baseline && !of_topic.iter().all(|(_, at)| source_starts.contains_key(at)) {
                continue;
            }
            let due = purges::due_starts(link, &mirror.delayed, now_ms);
            for (at_source, &source_start) in
                of_topic.iter().filter_map(|(_, at)| source_starts.get_key_value(at))
            {
                let at = topic_partition(&mirror.name, at_source.partition as u32);
                let is_due = due.contains_key(&(at.partition as u32))
                    && link.is_mirroring(mirror)
                    && mirror.stop.is_none();
                if needs_baseline || is_due || source_start > self.known_start(mirror, &at) {
                    moved.push((mirror, at, source_start));
                }
            }
        }
        let wanted: BTreeSet<_> = moved.iter().map(|(_, at, _)| at).collect();
        let list = |kind| log_offsets::list(clusters.destination(), &metadata.destination, &wanted, kind);
        let ((starts, _), (ends, _)) =
            tokio::join!(biased; list(OffsetKind::LogStart), list(OffsetKind::HighWatermark));
        let (mut cases, mut is_complete) = (Vec::new(), true);
        for of_topic in moved.chunk_by(|one, other| one.0.name == other.0.name) {
            let log = |(topic, at, source_start): &(&Arc<MirrorTopic>, TopicPartition, i64)| {
                let (start, end) = (*starts.get(at)?, *ends.get(at)?);
                Some(PartitionOffsets {
                    topic: Arc::clone(topic),
                    mirror: at.clone(),
                    source_start: *source_start,
                    start,
                    end,
                })
            };
            let mirror = of_topic[0].0.clone();
            match of_topic.iter().map(log).collect() {
                Some(logs) => cases.push(Case {
                    delayed: Delayed::clone(&mirror.delayed),
                    mirror,
                    logs,
                    cause: None,
                    examined: Vec::new(),
                }),
                None => is_complete = false,
            }
        }
        (cases, is_complete)
    }

    /// Returns the offsets that the source has deleted since the last look, and that the mirror has.
    fn deleted(&self, log: &PartitionOffsets) -> Range<i64> {
        self.known_start(&log.topic, &log.mirror).max(log.start)..log.source_start.min(log.end)
    }

    /// Adds the purges to the cases. Returns true if it has examined every move.
    async fn examine(
        &self,
        context: &LinkContext,
        (catalog, link): (&Catalog, &Link),
        metadata: &LinkMetadata,
        cases: &mut [Case],
    ) -> bool {
        let (clusters, now_ms) = (&context.clusters, context.clusters.now_ms());
        let has_deleted = |case: &&Case| {
            !purges::needs_baseline(link, &case.mirror)
                && case.logs.iter().any(|log| !self.deleted(log).is_empty())
        };
        let names = Vec::from_iter(cases.iter().filter(has_deleted).map(|case| &*case.mirror.source_topic));
        let mut configs = read_configs(context, &names).await;
        let mut source = EvidenceReader::new(clusters.source(), &metadata.source);
        let destination = EvidenceReader::new(clusters.destination(), &metadata.destination);
        let (mut budget, mut is_complete, mut before) = (EXAMINED_MAX, true, None);
        for case in cases {
            let (mirror, mut ranges) = (&*case.mirror, BTreeMap::new());
            if purges::needs_baseline(link, mirror) {
                let longer = case.logs.iter().filter(|log| log.start < log.source_start);
                case.delayed.settled_starts =
                    Some(longer.map(|log| (index(log), log.source_start)).collect());
                case.examined.extend(case.logs.iter().map(|log| (log.mirror.clone(), log.source_start)));
                continue;
            }
            let (mut retention, mut follows_at_once) = (None, false);
            if let Some(configs) = configs.get_mut(&*mirror.source_topic) {
                show_original_configs(catalog, link, &mirror.source_topic, configs);
                let mut values = topic::values(configs);
                delay::Observed { delayed: case.delayed, cause: case.cause } =
                    delay::observe(link, mirror, &values, now_ms);
                values.extend(delay::most_generous(link, mirror, &values));
                retention = Some(Retention::from_values(&values));
                follows_at_once = follows_all(&link.configs) && case.delayed.config_changes.is_empty();
            }
            for log in &case.logs {
                let deleted = self.deleted(log);
                let is_purge = match retention {
                    _ if deleted.is_empty() || follows_at_once => Some(false),
                    Some(retention) if budget > 0 => {
                        budget -= 1;
                        is_unexplained((&mut source, &destination), log, &deleted, retention, now_ms)
                            .await
                            .ok()
                    }
                    _ => None,
                };
                is_complete &= is_purge.is_some();
                case.examined.extend(is_purge.map(|_| (log.mirror.clone(), log.source_start)));
                ranges.extend((is_purge == Some(true)).then(|| (index(log), deleted)));
            }
            if ranges.is_empty() {
                continue;
            }
            if case.delayed.since_ms().is_none() {
                let offsets: i64 = ranges.values().map(|range| range.end - range.start).sum();
                case.cause = Some(format!(
                    "the source has deleted {} that its retention keeps",
                    counted(offsets, "offset")
                ));
            }
            if before.is_none() {
                before = Some(self.positions_before(context, link).await);
            }
            purges::add(
                (link, mirror),
                &mut case.delayed,
                ranges,
                &before.clone().unwrap_or_default(),
                now_ms,
            );
        }
        is_complete
    }

    /// The purge may be older than this task. Without a history, the groups that have not moved since are still found.
    async fn positions_before(&self, context: &LinkContext, link: &Link) -> Arc<Snapshot> {
        if let Some(positions) = &self.positions {
            return positions.clone();
        }
        if let Some(at_ms) = self.began_at_ms.filter(|_| history::is_kept(link))
            && let Ok(Some(stored)) = history::read(context.clusters.destination(), &link.id, at_ms).await
        {
            return Arc::new(stored);
        }
        context.locks.source_positions.lock().clone().unwrap_or_default()
    }

    /// Trims what is due, and records the cases. Returns true if the catalog has them all.
    async fn conclude(
        &mut self,
        context: &LinkContext,
        link: &Link,
        mut cases: Vec<Case>,
        found: &mut Vec<Problem>,
    ) -> bool {
        // The log starts may have come from a topic that was recreated in the meantime.
        let mirrors = Vec::from_iter(cases.iter().map(|case| case.mirror.clone()));
        let clusters = &context.clusters;
        let Ok((_, metadata, same, _)) =
            read::verify_topics(clusters.source(), clusters.destination(), &mirrors).await
        else {
            return false;
        };
        let same = BTreeSet::from_iter(same.into_iter().map(|mirror| &mirror.name));
        cases.retain(|case| same.contains(&case.mirror.name));
        Box::pin(follow(context, link, &metadata, &mut cases, found)).await;
        let changed = cases.iter().filter(|case| case.delayed != *case.mirror.delayed);
        let updates = changed.map(|case| case.mirror.delay_update(case.delayed.clone(), case.cause.clone()));
        let mut batches: Vec<Vec<DelayUpdate>> = Vec::new();
        let mut entries = 0;
        for update in updates {
            let own = purges::entries(&update.delayed);
            entries += own;
            match batches.last_mut().filter(|_| entries <= ENTRIES_PER_COMMAND) {
                Some(batch) => batch.push(update),
                None => {
                    batches.push(vec![update]);
                    entries = own;
                }
            }
        }
        let actions =
            batches.into_iter().map(|updates| Action::RecordDelays { link: link.id.clone(), updates });
        // The next round finds what the catalog lacks.
        context.catalog.submit_all(actions.collect()).await;
        let Some(link) = context.applied_link() else { return false };
        let mut is_complete = true;
        for Case { mirror, delayed, examined, .. } in cases {
            let is_recorded = link
                .mirrors
                .get(&mirror.name)
                .is_some_and(|now| *now.delayed == Delayed { revision: now.delayed.revision, ..delayed });
            is_complete &= is_recorded;
            self.examined.extend(
                examined
                    .into_iter()
                    .filter(|_| is_recorded)
                    .map(|(at, start)| (at, (mirror.source_topic_id, start))),
            );
        }
        is_complete
    }

    /// Tells the other trims how far they may go.
    fn publish(&mut self, context: &LinkContext) {
        let Some(link) = context.applied_link() else { return };
        self.examined.retain(|at, (id, _)| {
            link.mirrors.get(&at.topic).is_some_and(|mirror| mirror.source_topic_id == *id)
        });
        let mut cleared = BTreeMap::new();
        for mirror in watched(context, &link) {
            for index in 0..mirror.partitions.len() as u32 {
                let at = topic_partition(&mirror.name, index);
                let start = purges::first_delayed(&mirror.delayed, index)
                    .unwrap_or_else(|| self.known_start(mirror, &at));
                cleared.extend((start > 0).then_some((at, start)));
            }
        }
        *context.locks.cleared_starts.lock() = cleared;
    }
}

/// A topic that cannot be read is left out, and the config sync reports it.
async fn read_configs(context: &LinkContext, names: &[&str]) -> BTreeMap<String, Configs> {
    let (keys, mut found) = (Vec::from_iter(delay::keys().chain([TIERED])), BTreeMap::new());
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let Ok(described) = topics::topics_configs(context.clusters.source(), names, &keys).await else {
            break;
        };
        found.extend(
            described.into_iter().filter_map(|(name, configs)| Some((name, topic::portable(configs.ok()?)))),
        );
    }
    found
}

/// Applies the rule for early deletions to the source. Only the mirror still has the records.
async fn is_unexplained(
    (source, destination): (&mut EvidenceReader<'_>, &EvidenceReader<'_>),
    log: &PartitionOffsets,
    deleted: &Range<i64>,
    retention: Retention,
    now_ms: i64,
) -> Result<bool, Error> {
    let ages = destination.ages((&log.topic, &log.mirror), deleted, retention, now_ms).await?;
    let source_bytes = match retention.bytes {
        // A size limit never empties a log.
        Some(_) if log.source_start >= log.end => Some(0),
        Some(_) if !retention.is_tiered => {
            source.log_bytes(&topic_partition(&log.topic.source_topic, index(log))).await?
        }
        _ => None,
    };
    // Only the source's brokers know the age of a record without a timestamp.
    Ok(decision::is_early(retention, &Evidence { has_undated_record: false, source_bytes, ..ages }))
}

/// Ends the delays that are over. A purge that is trimmed now ends in the next round, which sees the new log start.
async fn follow(
    context: &LinkContext,
    link: &Link,
    metadata: &kafka::Metadata,
    cases: &mut [Case],
    found: &mut Vec<Problem>,
) {
    let can_delete = !context
        .catalog
        .applied()
        .catalog
        .capabilities_of(&link.destination_cluster_id)
        .lacks(catalog::Capability::DeleteRecords);
    let mut due = Vec::new();
    for case in cases.iter().filter(|case| link.is_mirroring(&case.mirror) && case.mirror.stop.is_none()) {
        let starts = purges::due_starts(link, &case.mirror.delayed, context.clusters.now_ms());
        let log = |log: &PartitionOffsets| {
            Some(PartitionOffsets { source_start: *starts.get(&index(log))?, ..log.clone() })
        };
        // The source cannot provide the records of a failed partition again.
        due.extend(case.logs.iter().filter_map(log).filter(|log| may_trim(&log.topic, index(log))));
    }
    let behind = due
        .iter()
        .filter(|log| can_delete && log.start < log.source_start && follows_purges(link, &log.topic));
    let errors = found.len();
    let trimmed = keep_trimmable(context, behind.cloned().collect(), found).await;
    if found.len() > errors {
        return;
    }
    let mut by_leader: BTreeMap<i32, Vec<Trim<'_>>> = BTreeMap::new();
    for log in &trimmed {
        let topic = metadata.topics.get(&*log.mirror.topic).and_then(|topic| topic.as_ref().ok());
        if let Some(leader) = topic.and_then(|topic| topic.partitions.get(&log.mirror.partition)?.leader) {
            by_leader.entry(leader).or_default().push(Trim { log, to: log.source_start });
        }
    }
    for (leader, trims) in &by_leader {
        for trims in trims.chunks(TRIMS_PER_REQUEST) {
            found.extend(trim(context, *leader, trims, follows_purges).await);
        }
    }
    let trimmed = BTreeSet::from_iter(trimmed.iter().map(|log| &log.mirror));
    let mut by_topic = BTreeMap::from_iter(cases.iter_mut().map(|case| (case.mirror.name.clone(), case)));
    for log in due.iter().filter(|log| !trimmed.contains(&log.mirror)) {
        if let Some(case) = by_topic.get_mut(&log.mirror.topic) {
            purges::end(&mut case.delayed, index(log), log.source_start);
        }
    }
}
