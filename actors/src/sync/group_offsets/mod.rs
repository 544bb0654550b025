//! The group offset sync (task `ConsumerOffsetSync`) copies the committed offsets of the groups that match
//! the link's filters to the destination. It never commits an offset beyond the mirror's end. In this module,
//! a position is a committed offset together with its metadata.
//!
//! Each node syncs the mirrors whose partition 0 it owns, because it is also the node that stops them. It
//! commits only while it holds a lease, and only for mirrors that are running. A promotion waits while groups
//! cannot be synced, and runs a final sync after its fence.
//!
//! The sync never joins a group. Brokers reject its commits for a group that has members, so such a group is
//! skipped and reported.
//!
//! - `plan`: decides which offsets to commit, without I/O.
//! - [`settings`]: the config keys.
//! - `round`: syncs all groups once.
//! - `ordered`: holds offsets back until the link's mirrors have passed them.
//! - `cut`: reads and commits the offsets of consistent cuts.
//! - `commit`: reads and commits a batch of groups at one coordinator.
//! - `read`: reads groups and log end offsets in bulk.
//! - `coordinators`: finds the broker to read each group from.
//! - `scan`, `survey`: limit what rounds and final syncs read from a cluster with many groups.
//! - `quiet`: shortens the rounds of a large link while no group commits.
//! - `share_groups`: the remark about groups that cannot be synced.
//! - `cache`: the state of groups between rounds.
//! - `ledger`: tracks who committed a position.
//! - [`kept`]: the remark about positions that are not overwritten.
//! - [`moved`]: reports positions that were moved forward over another client's commit.
//! - `obsolete`: finds synced positions that the source no longer has.
//! - `back`: copies clients' commits on a mirror to its source topic.
//! - `opposite`: finds positions on an opposite link's mirrors that do not reach the original.
//! - `unsynced`: finds offsets of the selected groups that no link syncs.
//! - `findings`: the remarks and risks of a round.
//! - [`at_stop`]: the groups that a stop affects.
//! - `final_batch`: one final sync for mirrors that stop together.
//! - `maintenance`: the work between rounds.
//! - `legacy_marks`: replaces the commit metadata of earlier versions.
//! - [`report`]: compares the offsets of both clusters on request.
//! - [`reset`]: makes a group that is ahead follow the source again.

pub mod at_stop;
mod back;
mod cache;
mod commit;
pub(crate) mod coordinators;
pub(crate) mod cut;
mod final_batch;
mod findings;
pub mod kept;
pub(crate) mod ledger;
mod legacy_marks;
mod maintenance;
pub mod moved;
mod obsolete;
mod opposite;
mod ordered;
pub(crate) mod plan;
mod quiet;
pub(crate) mod read;
pub mod report;
pub mod reset;
mod round;
mod scan;
pub mod settings;
pub mod share_groups;
pub(crate) mod survey;
mod unsynced;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::positions::SavedPosition;
use catalog::risks::RiskChange;
use catalog::{Feature, Link, LinkId, MirrorKey, MirrorStatus, MirrorTopic, NodeId};
use consensus::Applied;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use kafka::net::connection::Gate;
use tokio::time::Instant;

use self::back::BackSync;
use self::cache::{GroupCache, RENEW_INTERVAL};
use self::commit::MakeGate;
use self::findings::Findings;
use self::maintenance::Maintenance;
use self::opposite::OppositeWatch;
use self::plan::Author;
use self::read::Side;
use self::round::{RoundOutcome, round};
use self::scan::{GroupScan, Topics};
use self::settings::OffsetSettings;
use crate::clusters::link_clusters::LinkClusters;
use crate::status::group_states::GroupStates;
use crate::status::registry::{StatusRegistry, TaskError, TaskView};
use crate::status::task_rounds::{RoundResult, count_round};
use crate::support::catalog_port::CatalogPort;
use crate::sync::locks::SyncLocks;
use crate::sync::round_report::RoundReport;
use crate::sync::{ExpectedProducers, SyncWriter};

pub(super) use self::commit::IN_USE;

/// The task name that users see.
pub const TASK: &str = "ConsumerOffsetSync";

/// The interval at which the task rereads the link's configs and checks whether a round is due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The longest interval between rounds during a promotion. A promotion relies on the result of the latest
/// round, so a round must fall within its quiet period. It also applies to ordered offsets, which a later round releases.
const FREQUENT_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of errors and remarks that are reported. The rest are only counted.
const REPORTED_MAX: usize = 50;

/// The time limit for a promotion's final sync.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
const FINAL_SYNC_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The longest time that a final sync waits for its permit. After that it runs concurrently with the others.
const FINAL_SYNC_PERMIT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct OffsetSync {
    pub link: LinkId,
    pub node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub locks: Arc<SyncLocks>,
    pub catalog: Arc<dyn CatalogPort>,
    pub registry: Arc<StatusRegistry>,
}

/// The dependencies of one round or one sweep.
#[derive(Clone)]
struct OffsetSyncContext {
    clusters: Arc<LinkClusters>,
    locks: Arc<SyncLocks>,
    writer: SyncWriter,
    catalog: Arc<dyn CatalogPort>,
    link: LinkId,
    /// The catalog before any position was read.
    applied: Arc<Applied>,
}

impl OffsetSyncContext {
    fn record(&self, group: &str, at: &TopicPartition) -> Option<SavedPosition> {
        let key = MirrorKey { link: self.link.clone(), topic: at.topic.clone() };
        self.applied.catalog.saved_position(&key, group, at.partition)
    }

    /// Returns the author of a position that was just read at the destination.
    fn author(&self, group: &str, at: &TopicPartition, found: &GroupOffset) -> Author {
        self.locks.commit_ledger().observe(group, at, found, self.record(group, at), Instant::now())
    }

    fn producers<'a>(&self, partitions: impl Iterator<Item = &'a TopicPartition>) -> ExpectedProducers {
        let link = self.applied.catalog.links.get(&self.link);
        let producer = |topic: &str| link?.mirrors.get(topic)?.producer;
        partitions.map(|at| (at.topic.clone(), producer(&at.topic))).collect()
    }

    /// Returns a factory for gates that also close when the settings change. A group that was just excluded
    /// belongs to its consumers at the destination.
    fn gate(&self, settings: &OffsetSettings) -> MakeGate {
        let (Self { clusters, writer, .. }, settings) = (self.clone(), settings.clone());
        Arc::new(move |mirrors| {
            let settings = settings.clone();
            let is_wanted = move |link: &Link| OffsetSettings::of(&link.configs).as_ref() == Some(&settings);
            writer.gate(&clusters, mirrors, is_wanted)
        })
    }

    /// Returns one topic name for each of the link's mirrors.
    fn topics(&self, name: fn(&MirrorTopic) -> &Arc<str>) -> Topics {
        let mirrors =
            self.applied.catalog.links.get(&self.link).into_iter().flat_map(|link| link.mirrors.values());
        mirrors.map(|mirror| name(mirror).clone()).collect()
    }
}

impl OffsetSync {
    fn context(&self) -> OffsetSyncContext {
        let (catalog, link, node) = (self.catalog.clone(), self.link.clone(), self.node);
        let writer = SyncWriter::Sync { catalog, link: link.clone(), node };
        OffsetSyncContext {
            clusters: self.clusters.clone(),
            locks: self.locks.clone(),
            writer,
            link,
            catalog: self.catalog.clone(),
            applied: self.catalog.applied(),
        }
    }

    /// Runs until the task is aborted.
    pub async fn run(self) {
        tokio::join!(Box::pin(self.run_rounds()), Box::pin(unsynced::watch(&self)));
    }

    async fn run_rounds(&self) {
        let mut cache = GroupCache::default();
        let mut reverse = <(BackSync, OppositeWatch)>::default();
        let mut last: Option<(Instant, OffsetSettings)> = None;
        let mut logged = BTreeMap::new();
        let mut took = Duration::ZERO;
        let (mut upkeep, started) = (Maintenance::default(), Instant::now());
        // The value of `keeps_marks` in the previous iteration. A round runs before the first sweep, because
        // a round can replace a mark with the source's metadata.
        let mut kept_marks = None;
        loop {
            if kept_marks.is_some() && upkeep.run(self).await {
                cache.invalidate();
            }
            let wait = last
                .as_ref()
                .map(|(at, settings)| round_period(settings.interval, took).saturating_sub(at.elapsed()));
            tokio::time::sleep(wait.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL)).await;
            let context = self.context();
            // A marked position cannot be renewed without replacing its mark, and it must not expire.
            let keeps_marks = !context.applied.catalog.supports(Feature::SavedPositions)
                && started.elapsed() < RENEW_INTERVAL;
            let is_new_rule = kept_marks.replace(keeps_marks) != Some(keeps_marks);
            let link = context.applied.catalog.links.get(&self.link).cloned();
            let enabled =
                link.and_then(|link| OffsetSettings::of(&link.configs).map(|settings| (link, settings)));
            if enabled.as_ref().is_none_or(|(_, settings)| settings.filters.is_empty())
                && let Some(link) = context.applied.catalog.links.get(&self.link)
            {
                self.record(findings::clear_risks(link)).await;
            }
            let Some((link, settings)) = enabled else {
                self.registry.set_group_states(&self.link, GroupStates::default());
                (cache, last) = (GroupCache::default(), None);
                self.locks.group_sync_error().send_replace(None);
                self.locks.share_group_remark.lock().take();
                self.registry.clear_task(&self.link, TASK);
                count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Skipped);
                continue;
            };
            let is_changed = is_new_rule || last.as_ref().is_none_or(|(_, known)| *known != settings);
            if is_changed {
                (cache.scan, reverse) = (GroupScan::default(), Default::default());
                cache.invalidate();
            } else if last.as_ref().is_some_and(|(at, _)| {
                at.elapsed() < round_period(effective_interval(settings.interval, &link), took)
            }) {
                continue;
            }
            last = Some((Instant::now(), settings.clone()));
            let begun = Instant::now();
            let RoundOutcome { found: Findings { report: mut found, states, risks, .. }, blocker } = self
                .both_directions(&context, (&link, &settings), &mut cache, &mut reverse, keeps_marks)
                .await;
            for (group, cause) in &upkeep.remaining_marks {
                found.remarks.entry(group.clone()).or_insert_with(|| cause.clone());
            }
            took = begun.elapsed();
            self.locks.group_sync_error().send_replace(blocker);
            let RoundReport { errors, remarks } = found.bounded(REPORTED_MAX);
            let loggable = errors.iter().filter(|_| !self.clusters.has_outage());
            for (group, error) in loggable.filter(|(group, error)| logged.get(*group) != Some(*error)) {
                tracing::warn!(%group, "{TASK}: {}", error.message);
            }
            logged = errors.clone();
            self.registry.set_task(&self.link, TaskView { name: TASK, errors, remarks });
            self.registry.set_group_states(&self.link, states);
            self.record(risks).await;
            count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Completed);
        }
    }

    /// Runs one round for this node's mirrors. Positions are synced back first, so that the round finds them at the
    /// source. An error in that direction does not delay a promotion.
    async fn both_directions(
        &self,
        context: &OffsetSyncContext,
        (link, settings): (&Link, &OffsetSettings),
        cache: &mut GroupCache,
        (back, opposite): &mut (BackSync, OppositeWatch),
        keeps_marks: bool,
    ) -> RoundOutcome {
        let owned = link.mirrors.values().filter(|m| super::is_synced_by(link, m, self.node));
        let mirrors: Vec<Arc<MirrorTopic>> = owned.cloned().collect();
        self.locks.commit_ledger().open(&mirrors);
        if self.locks.commit_ledger().take_new_mirror() {
            cache.invalidate();
        }
        let sent_back = back.run(self, context, (link, settings), &mirrors).await;
        let RoundOutcome { mut found, blocker } =
            round(context, &mirrors, settings, cache, keeps_marks).await;
        if blocker.is_none() && sent_back.is_complete() && !found.report.errors.contains_key("") {
            for mirror in mirrors.iter().filter(|mirror| !found.report.errors.contains_key(&mirror.name)) {
                self.locks.commit_ledger().set_watched(&mirror.name);
            }
        }
        found.merge(sent_back);
        if !link.is_paused() && super::link_task_owner(&context.applied.catalog, link) == Some(self.node) {
            opposite.run(context, (link, settings), &mut found).await;
        }
        RoundOutcome { found, blocker }
    }

    /// Records the risks of a round. A later round finds them again if that fails.
    async fn record(&self, mut risks: Vec<RiskChange>) {
        let applied = self.catalog.applied();
        let Some(link) = applied.catalog.links.get(&self.link) else { return };
        // The stop of a mirror that was fenced during the round has newer observations.
        let is_fenced = |topic: &str| link.mirrors.get(topic).is_some_and(|mirror| mirror.is_fenced());
        risks.retain(|change| change.mirror.as_ref().is_none_or(|(topic, _)| !is_fenced(topic)));
        if let Err(error) = self.catalog.record_risks(&self.link, risks).await {
            tracing::info!(%error, "{TASK}: cannot record the risks of groups in the catalog yet");
        }
    }
}

/// Returns the time from the start of one round to the start of the next.
///
/// An offset that changes just after a round starts must be synced by the end of the next round, within
/// `every`. A quarter of `every` is held in reserve, because a round takes longer when many offsets have
/// changed. The result is at least half of `every`, however long the rounds take.
fn round_period(every: Duration, took: Duration) -> Duration {
    every.saturating_sub(took + every / 4).max(every / 2)
}

fn effective_interval(wanted: Duration, link: &Link) -> Duration {
    let is_promoting = || link.mirrors.values().any(|mirror| mirror.status == MirrorStatus::PendingStopped);
    if wanted > FREQUENT_INTERVAL && (link.orders_offsets() || is_promoting()) {
        FREQUENT_INTERVAL
    } else {
        wanted
    }
}

/// Runs the final sync of a stopping mirror, for a limited time. Returns remarks about anything that was not
/// synced, and the mirror's risks.
pub async fn final_sync(
    clusters: &Arc<LinkClusters>,
    locks: &Arc<SyncLocks>,
    catalog: &Arc<dyn CatalogPort>,
    link: &LinkId,
    mirror: &Arc<MirrorTopic>,
    settings: &OffsetSettings,
    gate: &Gate,
) -> (Vec<String>, Vec<RiskChange>) {
    let writer = SyncWriter::Stop(gate.clone());
    let context = OffsetSyncContext {
        clusters: clusters.clone(),
        locks: locks.clone(),
        writer,
        link: link.clone(),
        catalog: catalog.clone(),
        applied: catalog.applied(),
    };
    final_batch::join(context, mirror, settings, gate).await
}

/// Runs the final sync of one mirror, with retries. `risks` has the findings of an earlier attempt.
async fn final_sync_alone(
    context: OffsetSyncContext,
    mirror: &Arc<MirrorTopic>,
    settings: &OffsetSettings,
    since: Instant,
    mut risks: Vec<RiskChange>,
) -> (Vec<String>, Vec<RiskChange>) {
    let locks = &context.locks;
    let _permit = tokio::time::timeout(FINAL_SYNC_PERMIT_TIMEOUT, locks.final_syncs().acquire()).await;
    let mirrors = std::slice::from_ref(mirror);
    let was_surveyed = locks.source_groups.is_needed();
    let mut left = final_rounds(&context, mirrors, settings, since, &mut risks).await;
    // A node that has just taken over learns the size of the cluster only from this attempt.
    if !left.is_empty() && !was_surveyed && locks.source_groups.is_needed() {
        left = final_rounds(&context, mirrors, settings, since, &mut risks).await;
    }
    left.extend(final_sweeps(&context, mirrors, since).await);
    (left, risks)
}

async fn final_rounds(
    context: &OffsetSyncContext,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    since: Instant,
    risks: &mut Vec<RiskChange>,
) -> Vec<String> {
    let (survey, source) = (&context.locks.source_groups, (Side::Source, context.clusters.group_source()));
    let topics = || context.topics(|mirror| &mirror.source_topic);
    let scan = survey.scan(source, |group| settings.filters.includes(group), topics, since).await;
    let (mut cache, mut left) = (GroupCache { scan, ..GroupCache::default() }, None);
    let attempts = async {
        loop {
            let RoundOutcome { found, .. } = round(context, mirrors, settings, &mut cache, false).await;
            let is_done = found.is_complete();
            risks.retain(|earlier| found.risks.iter().all(|change| change.kind != earlier.kind));
            risks.extend(found.risks);
            left = Some(found.report.bounded(REPORTED_MAX).errors);
            if is_done {
                return;
            }
            tokio::time::sleep(FINAL_SYNC_RETRY_DELAY).await;
        }
    };
    let in_time = tokio::time::timeout(FINAL_SYNC_TIMEOUT, attempts).await.is_ok();
    survey.note_size(&cache.scan);
    let mut left: Vec<String> = match left {
        Some(left) if in_time || !left.is_empty() => left.into_iter().map(format_error).collect(),
        _ => vec![format!("the sync did not finish within {} s", FINAL_SYNC_TIMEOUT.as_secs())],
    };
    let unknown =
        cache.groups.iter().filter_map(|(group, known)| Some((group, kept::after_promotion(&known.kept)?)));
    left.extend(listed(unknown.map(|(group, remark)| with_group(group, remark))));
    left
}

/// Replaces the remaining marks, even if some nodes are not upgraded yet. After the stop, no node needs the
/// marks and no node may replace them.
async fn final_sweeps(
    context: &OffsetSyncContext,
    mirrors: &[Arc<MirrorTopic>],
    since: Instant,
) -> Vec<String> {
    let destination = (Side::Destination, context.clusters.group_destination());
    let topics = || context.topics(|mirror| &mirror.name);
    let mut scan = context.locks.destination_groups.scan(destination, |_| true, topics, since).await;
    let unchecked = format!(
        "the check for the commit metadata '{}' of an earlier version did not end within {} s",
        plan::LEGACY_MARK,
        FINAL_SYNC_TIMEOUT.as_secs()
    );
    let mut left = vec![unchecked];
    let attempts = async {
        loop {
            let legacy_marks::SweepResult { remaining, is_retriable } =
                legacy_marks::sweep(context, mirrors, &mut scan).await;
            left = listed(remaining.into_iter().map(|(group, cause)| with_group(&group, cause)));
            if !is_retriable {
                return;
            }
            tokio::time::sleep(FINAL_SYNC_RETRY_DELAY).await;
        }
    };
    // After a timeout, `left` holds the result of the last complete sweep.
    let _ = tokio::time::timeout(FINAL_SYNC_TIMEOUT, attempts).await;
    left
}

/// Returns the first [`REPORTED_MAX`] remarks and a count of the rest.
fn listed(mut remarks: impl Iterator<Item = String>) -> Vec<String> {
    let mut first: Vec<String> = remarks.by_ref().take(REPORTED_MAX).collect();
    first
        .extend(Some(remarks.count()).filter(|more| *more > 0).map(|more| format!("and {more} more groups")));
    first
}

fn with_group(group: &str, text: String) -> String {
    if group.is_empty() { text } else { format!("'{group}': {text}") }
}

fn format_error((group, error): (Arc<str>, TaskError)) -> String {
    with_group(&group, error.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_come_sooner_while_a_mirror_is_promoted() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        let mut link = crate::support::fixture::link(&[("orders", vec![])]);
        assert_eq!(effective_interval(hour, &link), hour);
        link.mirrors
            .values_mut()
            .for_each(|mirror| Arc::make_mut(mirror).status = MirrorStatus::PendingStopped);
        assert_eq!(
            [effective_interval(second, &link), effective_interval(hour, &link)],
            [second, FREQUENT_INTERVAL]
        );
    }

    #[test]
    fn rounds_begin_early_enough_to_end_in_time() {
        let ms = Duration::from_millis;
        assert_eq!([0, 200, 900].map(|took| round_period(ms(1_000), ms(took))), [750, 550, 500].map(ms));
    }
}
