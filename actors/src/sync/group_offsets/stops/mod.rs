//! The group offset steps of a stop (ADR 28). Each step reads the groups once for a whole set of topics, and sends one
//! commit for each group that has moved.
//!
//! - `attempt` reads the source and commits.
//! - `outcome` sorts the results of the groups by topic.
//! - `affected` finds the groups that a stop affects.
//! - [`ahead`] finds other clients' commits for the plan of a failover.
//! - `cut` reads and commits the offsets of consistent cuts.
//! - `revert` undoes the commits that groups have made at the destination since a stop.

pub(super) mod affected;
pub mod ahead;
mod attempt;
pub(crate) mod cut;
mod outcome;
pub(crate) mod revert;

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::MirrorTopic;
use catalog::restored_offsets::RestoredOffset;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::{StopKind, StoppedPartition};
use catalog::unfinished::{OwedOffset, Unfinished};
use data_path::clusters::log::topic_partition;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::readings::Check;
use futures_util::FutureExt;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use offset_rules::late_start::may_start_late;
use offset_rules::owed::owe;
use offset_rules::plan::{self, MirrorRange, OffsetSyncPolicy};
use offset_rules::settings::OffsetSettings;
use offset_rules::stray::StraySearch;
use tokio::time::Instant;

use self::attempt::{Attempt, Ranges, SourceOffsets, Stored, restrict};
use self::outcome::Outcomes;
use super::findings::Findings;
use super::late_starts::LateStarts;
use super::obsolete::ObsoleteOffsets;
use super::requests::read;
use super::share_groups;
use super::stray::StrayCommits;
use crate::sync::problems;
use crate::sync::side::Side;
use crate::sync::stop_set::{ByTopic, FinishSet, StepOutcome, StopSet};
use crate::sync::visibility::{self, List};
use crate::sync::wait::Wait;

pub(crate) use self::affected::{Backlog, backlogs, consumers_among};
pub use self::affected::{forecast, groups_below_start};

type Ends = BTreeMap<Arc<str>, Vec<StoppedPartition>>;

/// The number of repetitions after the fence for a step that depends on the source, which may never return.
const SOURCE_RETRIES_MAX: usize = 2;

/// Syncs the offsets of a promotion that is about to become final. Returns those that the destination did not take.
pub async fn read_before_fence(set: &StopSet<'_>) -> ByTopic<Unfinished> {
    sync_before_fence(set).boxed().await.unwrap_or_else(|wait| set.all(&Err(wait)))
}

async fn sync_before_fence(set: &StopSet<'_>) -> Result<ByTopic<Unfinished>, Wait> {
    let attempt = Attempt::before_fence(set);
    let Some(settings) = &attempt.settings else { return Ok(set.all(&Ok(Unfinished::default()))) };
    let mut source = attempt.read_source(settings).await;
    if let Some(error) = source.error {
        return Err(Wait::GroupSync(error));
    }
    let mut topic_errors = std::mem::take(&mut source.topic_errors);
    let verified = attempt.verify_destination(&source, &Stored::new(), &mut topic_errors).await?;
    let wanted = source.positions.values().flat_map(|offsets| offsets.keys()).collect();
    let (ranges, errors) =
        read::log_ends(attempt.destination().client, &verified.metadata, &verified.mirrors, &wanted).await;
    topic_errors.extend(problems::by_topic(&errors));

    attempt.context.locks.commit_ledger().supersede_rounds(set.mirrors, Instant::now());
    let mut outcomes = attempt.commit(&source, &ranges, &Stored::new(), &verified.metadata).await;
    attempt.context.locks.commit_ledger().request_reads(set.mirrors);

    let mut results = ByTopic::new();
    for mirror in set.mirrors {
        let outcome = outcomes.take(&mirror.name);
        let result = match topic_errors.remove(&mirror.name) {
            Some(error) => Err(Wait::GroupSync(error.detail)),
            None => outcome.before_fence(),
        };
        results.insert(mirror.name.clone(), result);
    }
    Ok(results)
}

/// Commits the last offsets of fenced mirrors. A topic without `ends` is gone, and gets no commit.
pub async fn write(set: &StopSet<'_>, ends: &Ends) -> ByTopic<StepOutcome> {
    write_after_fence(set, ends).boxed().await.unwrap_or_else(|wait| set.all(&Err(wait)))
}

async fn write_after_fence(set: &StopSet<'_>, ends: &Ends) -> Result<ByTopic<StepOutcome>, Wait> {
    let attempt = Attempt::after_fence(set);
    let may_retry = set.attempt < SOURCE_RETRIES_MAX;
    let mut found = Findings::default();
    let source = last_read(&attempt, set, ends, &mut found).boxed().await;
    // One failed read is repeated, because the source may have commits from after the fence.
    if let Some(error) = &source.error
        && set.attempt == 0
    {
        return Err(Wait::GroupOffsets(error.clone()));
    }

    let ranges = final_ranges(set, ends);
    let stored = stored_offsets(&attempt, set, ends);
    let mut topic_errors = source.topic_errors.clone();
    let verified = attempt.verify_destination(&source, &stored, &mut topic_errors).await?;
    if !verified.mirrors.is_empty() {
        // Taking the lock waits for the commits that the tasks started before the fence.
        drop(set.context.locks.sync_writes().write().await);
    }
    let mut outcomes = Outcomes::default();
    if !verified.undescribed.is_empty() {
        let (ranges, stored) = restrict(&verified.undescribed, ranges.clone(), stored.clone());
        outcomes = attempt.postpone(&source, &ranges, &stored);
        for mirror in &verified.undescribed {
            topic_errors.remove(&mirror.name);
        }
    }
    let (ranges, stored) = restrict(&verified.mirrors, ranges, stored);
    outcomes.extend(attempt.commit(&source, &ranges, &stored, &verified.metadata).await);
    let ranges = final_ranges(set, ends);
    let (share_groups, repeats) =
        share_groups::stop::sync(&attempt.context, set, source.share_groups.as_ref(), &ranges).await;
    found.risks.extend(set.mirrors.iter().filter_map(|mirror| repeats.risk(mirror)));
    add_risks(&attempt, set, &source, &outcomes, &mut found).await;

    let mut results = ByTopic::new();
    for mirror in set.mirrors {
        let topic = &mirror.name;
        let mut outcome = outcomes.take(topic);
        outcome.remarks.extend(source.error.iter().map(|error| {
            format!(
                "commits that reached the source since the promotion became final may be missing: {error}"
            )
        }));
        outcome.remarks.extend(topic_errors.remove(topic).map(|error| error.detail));
        let mut result = outcome.after_fence(topic, may_retry);
        if let (Ok(step), Some(remark)) = (&mut result, &share_groups) {
            step.problems.push(Problem::of_topic(ProblemKind::ShareGroupsNotSynced, topic, remark));
        }
        results.insert(topic.clone(), result);
    }
    for risk in found.risks {
        if let Some(Ok(step)) = risk.mirror.as_ref().and_then(|(topic, _)| results.get_mut(topic)) {
            step.risks.push(risk);
        }
    }
    Ok(results)
}

fn is_promotion(set: &StopSet<'_>) -> bool {
    set.mirrors.iter().filter_map(|mirror| mirror.stop.as_ref()).any(|stop| stop.kind == StopKind::Promote)
}

fn has_source_responded(set: &StopSet<'_>, ends: &Ends) -> bool {
    let mut partitions = set.mirrors.iter().filter_map(|mirror| ends.get(&mirror.name)).flatten();
    partitions.any(|partition| partition.source_end.is_some())
}

/// Reads the source's consumers and, for a promotion, then its offsets. They include the last commit of each group
/// that had left.
async fn last_read(
    attempt: &Attempt<'_>,
    set: &StopSet<'_>,
    ends: &Ends,
    found: &mut Findings,
) -> SourceOffsets {
    let Some(settings) = &attempt.settings else { return SourceOffsets::none() };
    // A failover must not wait a second time for a source that has not responded.
    if !is_promotion(set) && !has_source_responded(set, ends) {
        return SourceOffsets::none();
    }
    let started = Instant::now();
    let consumers = affected::consumer_risks(attempt.source(), settings, set.mirrors);
    let (consumers, ()) = tokio::join!(consumers, confirm_list(set));
    found.risks.extend(consumers);
    for mirror in set.mirrors {
        // Positions on a stopped topic are not meant to reach the source.
        found.risks.push(RiskChange::of_mirror(mirror, RiskKind::GroupNotSyncedBack, None));
    }
    if !is_promotion(set) {
        SourceOffsets::none()
    } else if set.context.applied_link().is_some_and(|link| link.is_paused()) {
        SourceOffsets::failed("the link is paused".into())
    } else if started.elapsed() >= set.limit && !has_source_responded(set, ends) {
        SourceOffsets::failed("the source did not respond".into())
    } else {
        attempt.read_source(settings).await
    }
}

/// Probes the source's list of groups. A failover is urgent, so it relies on a recent probe if there is one.
async fn confirm_list(set: &StopSet<'_>) {
    let Some(link) = set.context.applied_link() else { return };
    let is_recent = set.context.registry.readings.link_ages(&link.id).contains_key(&Check::GroupProbe);
    if is_promotion(set) || !is_recent {
        // If this leaves the link without a recent reading, the stop records that as a risk.
        let _ = tokio::time::timeout(set.limit, List::Groups.confirm(set.context, &link, set.attempt)).await;
    }
}

/// Returns the offsets of the mirrored records. A failed partition is left out, as in a round.
fn final_ranges(set: &StopSet<'_>, ends: &Ends) -> Ranges {
    let mut ranges = Ranges::new();
    for mirror in set.mirrors {
        let partitions = mirror.partitions.iter().zip(ends.get(&mirror.name).into_iter().flatten());
        for (index, (_, end)) in
            partitions.enumerate().filter(|(_, (partition, _))| partition.failure.is_none())
        {
            ranges.entry(topic_partition(&mirror.source_topic, index as u32)).or_default().push(
                MirrorRange {
                    mirror: topic_partition(&mirror.name, index as u32),
                    start_offset: mirror.start_offset(index),
                    log_end: Some(end.records_end),
                },
            );
        }
    }
    ranges
}

/// Returns the offsets that a promotion or a restore has saved in the catalog, limited to the mirrored records.
fn stored_offsets(attempt: &Attempt<'_>, set: &StopSet<'_>, ends: &Ends) -> Stored {
    let catalog = &attempt.context.applied.catalog;
    let is_synced =
        |group: &str| attempt.settings.as_ref().is_some_and(|settings| settings.at_source(group).is_some());
    let mut stored = Stored::new();
    for mirror in set.mirrors {
        let key = set.context.key(&mirror.name);
        let place = |partition: i32, offset: i64, metadata: &str| {
            let end = ends.get(&mirror.name)?.get(partition as usize)?.records_end;
            let position = plan::target(
                &GroupOffset::new(offset, metadata),
                mirror.start_offset(partition as usize),
                end,
            );
            Some((TopicPartition { topic: mirror.name.clone(), partition }, position))
        };
        let owed = catalog.unfinished_stop(&key).into_iter().flat_map(|stop| &stop.steps.groups);
        // A group that was excluded since belongs to its consumers.
        for (group, offsets) in owed.filter(|(group, _)| is_synced(group)) {
            for (partition, OwedOffset { offset, metadata, replaces, .. }) in &offsets.value {
                let Some((at, position)) = place(*partition, *offset, metadata) else { continue };
                stored.entry(group.clone()).or_default().owed.insert(at, owe(&position, *replaces));
            }
        }
        for (group, offsets) in catalog.restored_offsets.get(&key).into_iter().flat_map(|saved| saved.iter())
        {
            for (partition, saved) in offsets {
                let Some((at, position)) = place(*partition, saved.offset, &saved.metadata) else { continue };
                let GroupOffset { offset, metadata, .. } = position;
                let of_group = stored.entry(group.clone()).or_default();
                of_group.is_synced = is_synced(group);
                of_group
                    .restored
                    .insert(at, RestoredOffset { offset, metadata, former_offset: saved.former_offset });
            }
        }
    }
    stored
}

/// Updates the risks that the rounds have recorded. A risk stays as it is if the attempt could not check it.
async fn add_risks(
    attempt: &Attempt<'_>,
    set: &StopSet<'_>,
    source: &SourceOffsets,
    outcomes: &Outcomes,
    found: &mut Findings,
) {
    let Some(settings) = &attempt.settings else { return };
    found.add_moves(&attempt.context, set.mirrors, settings.policy == OffsetSyncPolicy::Source);
    if !source.is_complete {
        return;
    }
    let read: Vec<_> =
        set.mirrors.iter().filter(|mirror| !source.topic_errors.contains_key(&mirror.name)).collect();
    let mirrors = Vec::from_iter(read.iter().map(|mirror| &***mirror));
    let clients = (attempt.source().client, attempt.destination().client);
    let below_start = LateStarts::read(clients, &mirrors, &source.positions);
    let below_start = tokio::time::timeout(set.limit, below_start).await.ok().and_then(Result::ok);
    let is_checked = |mirror: &&&MirrorTopic| below_start.is_some() || !may_start_late(mirror);
    found
        .risks
        .extend(mirrors.iter().filter(is_checked).filter_map(|mirror| outcomes.missing_offsets(mirror)));
    below_start.unwrap_or_default().add_risks(&mirrors, &mut found.risks);
    let mut obsolete = ObsoleteOffsets::default();
    let check = Box::pin(obsolete.update(&attempt.context, settings, &read, &source.positions));
    let catalog = &attempt.context.applied.catalog;
    let Some(link) = catalog.links.get(&attempt.context.link) else { return };
    let search =
        StraySearch { catalog, link, settings, at_source: &source.positions, listed: &source.listed };
    let mut strays = StrayCommits::default();
    let search = Box::pin(strays.update(&attempt.context, attempt.destination().client, search, &read));
    // If the search does not end in time, the result of the last round stands.
    let (checked, _) =
        tokio::join!(tokio::time::timeout(set.limit, check), tokio::time::timeout(set.limit, search));
    if checked.is_ok() {
        found.add_obsolete(&obsolete, &strays, &read);
        if let Some(detail) = visibility::describe(&obsolete.hidden) {
            let risk = Some(ObservedRisk::new(detail));
            for mirror in &read {
                found.risks.push(RiskChange::of_mirror(mirror, RiskKind::GroupsHidden, risk.clone()));
            }
        }
    }
}

/// A group that the link no longer syncs belongs to its consumers.
fn forget_excluded_groups(set: &mut FinishSet<'_>) {
    let Some(link) = set.context.applied_link() else { return };
    let settings = OffsetSettings::of(&link.configs);
    for steps in set.topics.values_mut() {
        steps.groups.retain(|group, owed| {
            let is_synced = settings.as_ref().is_some_and(|settings| settings.at_source(group).is_some());
            owed.value.retain(|_, offset| is_synced || offset.is_restored);
            !owed.value.is_empty()
        });
    }
}

/// Commits the pending offsets of stopped topics, unless a group or an operator has changed the position since.
/// `repaired` receives the groups of each topic that now have all their offsets.
///
/// # Errors
/// Returns what the offsets that stay pending wait for.
pub async fn finish(
    set: &mut FinishSet<'_>,
    repaired: &mut BTreeMap<Arc<str>, Vec<String>>,
) -> Result<(), Wait> {
    forget_excluded_groups(set);
    let mut stored = Stored::new();
    for (topic, steps) in &set.topics {
        for (group, owed) in steps.groups.iter().filter(|(_, owed)| owed.is_pending()) {
            for (&partition, offset) in &owed.value {
                let at = TopicPartition { topic: topic.clone(), partition };
                stored.entry(group.clone()).or_default().owed.insert(at, offset.clone());
            }
        }
    }
    if stored.is_empty() {
        return Ok(());
    }
    let stop_set = StopSet {
        context: set.context,
        mirrors: &[],
        gate: set.gate,
        limit: set.limit,
        attempt: set.attempt,
    };
    let attempt = Attempt::after_fence(&stop_set);
    // This read makes the client look up coordinators at a broker that responds.
    let brokers = attempt
        .destination()
        .metadata(&[])
        .await
        .map_err(|error| Wait::for_cluster(Side::Destination, error))?;
    let mut outcomes =
        attempt.commit(&SourceOffsets::none(), &Ranges::new(), &stored, &brokers).boxed().await;
    let mut wait = None;
    for (topic, steps) in &mut set.topics {
        let outcome = outcomes.take(topic);
        wait = wait.or(outcome.pending_wait());
        repaired.insert(topic.clone(), outcome.settle(steps));
    }
    wait.map_or(Ok(()), Err)
}
