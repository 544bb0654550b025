//! One round of the offset sync: reads the source's offsets, commits them at the destination and reports the
//! result. The caller schedules the rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::MirrorTopic;
use data_path::status::problem::{Problem, ProblemKind, Subject};
use kafka::Metadata;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffsets;
use offset_rules::history::Snapshot;
use offset_rules::own_readers::Copies;
use offset_rules::plan::{self, Author, Limits, MirrorRange, OffsetSyncPolicy, Positions, Rules, Targets};
use offset_rules::settings::OffsetSettings;
use offset_rules::stray::StraySearch;
use settings::link_keys;
use tokio::time::Instant;

use super::cache::GroupCache;
use super::removal;
use crate::sync::ExpectedProducers;
use crate::sync::group_errors::GROUP_ID_NOT_FOUND;
use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::findings::Findings;
use crate::sync::group_offsets::requests::commit::{self, GroupCommitError, GroupJob, GroupWork, MakeGate};
use crate::sync::group_offsets::requests::read::{self, ClusterGroups};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

pub struct RoundOutcome {
    pub found: Findings,
    /// The reason why promotions must wait. Errors of a single topic are excluded, because that topic's own
    /// promotion detects them.
    pub blocker: Option<String>,
}

/// Syncs every selected group once.
pub async fn round(
    context: &OffsetSyncContext,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    cache: &mut GroupCache,
) -> RoundOutcome {
    let mut found = Findings::default();
    let mut topic_errors = Vec::new();
    let mut blocker = None;
    if settings.filters.is_empty() {
        let message = format!(
            "no group filter is configured: set {} with 'lockstep link update LINK --groups GLOB,…'",
            link_keys::OFFSET_GROUP_FILTERS
        );
        found.problems.push(Problem::of_link(ProblemKind::Misconfigured, message));
    } else if mirrors.is_empty() {
        *cache = GroupCache::default();
    } else {
        let round = Round { context, mirrors, settings, started_at: Instant::now() };
        if let Err(error) = round.run(cache, &mut found, &mut topic_errors).await {
            found.problems.push(error);
            cache.invalidate();
        }
        found.states.skipping.clone_from(&cache.skipping);
        blocker = promotion_blocker(&found);
    }
    found.problems.extend(topic_errors);
    found.add_moves(context, mirrors, settings.policy == OffsetSyncPolicy::Source);
    let is_ordered = settings.is_ordered && !mirrors.is_empty();
    let held = is_ordered.then(|| cache.ordered.report(context, mirrors, &mut found)).flatten();
    RoundOutcome { found, blocker: blocker.or(held) }
}

/// Returns the first error that must delay a promotion. A promotion reads the source itself and stores what the
/// destination does not take, so it waits only for a sync that cannot work at all.
fn promotion_blocker(found: &Findings) -> Option<String> {
    let errors = problems::by_subject(found.errors().cloned().collect());
    errors.into_values().find(|error| error.kind == ProblemKind::Misconfigured).map(|error| error.message())
}

struct Round<'a> {
    context: &'a OffsetSyncContext,
    mirrors: &'a [Arc<MirrorTopic>],
    settings: &'a OffsetSettings,
    started_at: Instant,
}

/// The source's offsets, and the check of the topics in which they have changed.
#[derive(Default)]
struct Reading {
    groups: ClusterGroups,
    positions: Positions,
    copies: Copies,
    /// The groups that may need a commit.
    due: Positions,
    /// The mirrors whose topic ids were found unchanged, and their metadata.
    verified: Vec<Arc<MirrorTopic>>,
    destination: Metadata,
    topic_errors: Vec<Problem>,
    /// True if the source has other brokers than those that listed the groups.
    is_outdated: bool,
}

impl Round<'_> {
    async fn run(
        &self,
        cache: &mut GroupCache,
        found: &mut Findings,
        topic_errors: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        let Self { context, settings, .. } = *self;
        let to_read = context.locks.commit_ledger().take_topics_to_read();
        let is_full = cache.begin_round(&to_read, self.started_at);
        let mut reading = Box::pin(self.read(cache, is_full)).await?;
        if reading.is_outdated {
            reading = Box::pin(self.read(cache, is_full)).await?;
        }
        let is_source_read = reading.groups.is_complete && reading.groups.errors.is_empty();
        found.problems.append(&mut reading.groups.errors);
        topic_errors.append(&mut reading.topic_errors);
        self.follow_listing(&reading.groups, cache, found);

        let positions = &reading.positions;
        let unchanged = self.mirrors_without(topic_errors);
        match settings.is_ordered {
            true => {
                cache.ordered.advance(context, &unchanged, (positions, is_source_read), self.started_at).await
            }
            false => cache.ordered = Default::default(),
        }
        topic_errors.extend(Box::pin(self.sync_due(&reading, cache, found)).await);
        if reading.groups.is_complete {
            cache
                .share_groups
                .round(context, settings, self.mirrors, &reading.groups.share_groups, found)
                .await;
        }
        cache.failed_topics = problems::by_topic(topic_errors).into_keys().collect();
        cache.update_skipping(positions, is_source_read);
        let groups = cache.groups.iter().filter(|(group, _)| positions.contains_key(*group));
        found.add_groups(groups, &self.mirrors_without(topic_errors));
        if is_source_read {
            let clients = (context.clusters.group_source(), context.clusters.group_destination());
            let mirrors = Vec::from_iter(unchanged.iter().map(|mirror| &***mirror));
            topic_errors
                .extend(Box::pin(cache.late_starts.update(clients, &mirrors, positions, is_full)).await);
            cache.late_starts.left_out.needed_by(positions).add_risks(&mirrors, &mut found.risks);
            let count = positions.values().map(GroupOffsets::len).sum();
            let has_changed =
                std::mem::replace(&mut cache.position_count, count) != count || !reading.due.is_empty();
            if is_full || has_changed || cache.obsolete.has_findings() {
                cache.obsolete.update(context, settings, &unchanged, positions).await;
            }
            let catalog = &context.applied.catalog;
            if let Some(link) = catalog.links.get(&context.link) {
                let search = StraySearch {
                    catalog,
                    link,
                    settings,
                    at_source: positions,
                    listed: &reading.groups.listed,
                };
                let (destination, mirrors) =
                    (context.clusters.group_destination(), Vec::from_iter(self.mirrors));
                Box::pin(cache.strays.update(context, destination, search, &mirrors)).await;
                Box::pin(cache.strays.record_own_readers(context, search, &mirrors, &reading.copies)).await;
            }
            found.add_obsolete(&cache.obsolete, &cache.strays, &unchanged);
            // An incomplete result would look like the end of a mass loss.
            if cache.obsolete.errors.is_empty()
                && let Some(link) = context.applied.catalog.links.get(&context.link)
            {
                let due = cache.removals.take_due(link, &cache.obsolete.deleted, positions, Instant::now());
                Box::pin(removal::remove(context, link, self.gate(), due)).await;
                let (abandoned, searched_at_ms) =
                    (&cache.obsolete.abandoned, &mut cache.expiry_searched_at_ms);
                let mut due =
                    Box::pin(removal::expired(context, (link, &unchanged), abandoned, searched_at_ms)).await;
                // A check of many groups is older than this round's read.
                for (group, offsets) in &mut due {
                    let is_back = |at| positions.get(group).is_some_and(|listed| listed.contains_key(&at));
                    offsets.retain(|at, _| !plan::original(link, at).is_some_and(is_back));
                }
                Box::pin(removal::remove(context, link, self.gate(), due)).await;
            }
        }
        if reading.groups.is_complete {
            self.publish(reading.positions, cache);
        }
        Ok(())
    }

    /// Leaves out the topics with an error, whose positions may belong to a recreated topic.
    fn publish(&self, positions: Positions, cache: &GroupCache) {
        let read = self.mirrors.iter().filter(|mirror| !cache.failed_topics.contains(&mirror.name));
        let topics = read.map(|mirror| (mirror.source_topic.clone(), mirror.destination_topic_id)).collect();
        let snapshot = Snapshot { at_ms: self.context.clusters.now_ms(), positions, topics };
        *self.context.locks.source_positions.lock() = Some(Arc::new(snapshot));
    }

    fn mirrors_without(&self, topic_errors: &[Problem]) -> Vec<&Arc<MirrorTopic>> {
        let failed = problems::by_topic(topic_errors);
        self.mirrors.iter().filter(|mirror| !failed.contains_key(&mirror.name)).collect()
    }

    async fn read(&self, cache: &mut GroupCache, is_full: bool) -> Result<Reading, Problem> {
        let source = self.context.clusters.group_source();
        let brokers = match cache.source_brokers.take() {
            Some(brokers) => brokers,
            None => source
                .metadata(Some(&[]))
                .await
                .map_err(|error| problems::of_request(Side::Source, Request::Read, &error))?,
        };
        let topics = self.mirrors.iter().map(|mirror| mirror.source_topic.clone()).collect();
        let is_selected = |group: &str| self.settings.filters.includes(group);
        let mut groups = cache.scan.read(Side::Source, (source, &brokers), is_selected, topics).await;
        let mut positions = self.settings.by_destination_group(std::mem::take(&mut groups.positions));
        let copies = self.context.take_copies(&mut positions);
        let mut due = Positions::new();
        for (group, offsets) in &positions {
            if cache.groups.get(group).is_none_or(|known| known.is_due(offsets, Instant::now())) {
                due.insert(group.clone(), offsets.clone());
            }
        }
        let changed: BTreeSet<&Arc<str>> = due.values().flatten().map(|(at, _)| &at.topic).collect();
        // A group can vanish with its topic, or move to a broker that this round does not know.
        let has_lost_positions = groups.errors.is_empty()
            && positions.values().map(GroupOffsets::len).sum::<usize>() < cache.position_count;
        let needs_check = |mirror: &&Arc<MirrorTopic>| {
            is_full
                || has_lost_positions
                || changed.contains(&mirror.source_topic)
                || cache.failed_topics.contains(&mirror.name)
        };
        let mirrors: Vec<_> = self.mirrors.iter().filter(needs_check).cloned().collect();
        let mut reading = Reading { groups, positions, copies, due, ..Reading::default() };
        if !mirrors.is_empty() {
            // Check the topic ids after reading the offsets. If a topic was recreated in between, the offsets may
            // belong to the new topic.
            let (at_source, destination, verified, errors) =
                read::verify_topics(source, self.context.clusters.group_destination(), &mirrors).await?;
            // A fenced broker may still respond as the coordinator.
            cache.coordinators.retain(|_, broker| destination.brokers.contains_key(broker));
            reading.is_outdated = at_source.brokers != brokers.brokers;
            reading.verified = verified.into_iter().cloned().collect();
            reading.destination = destination;
            reading.topic_errors = errors;
        }
        if !reading.is_outdated && reading.groups.errors.is_empty() {
            cache.source_brokers = Some(brokers);
        }
        Ok(reading)
    }

    /// Forgets the groups that the source no longer lists, and remarks on those that cannot be synced.
    fn follow_listing(&self, at_source: &ClusterGroups, cache: &mut GroupCache, found: &mut Findings) {
        // If the listing is incomplete, keep the cached groups, because they may still exist.
        cache.retain(|group| {
            self.settings
                .at_source(group)
                .is_some_and(|group| !at_source.is_complete || at_source.listed.contains(group))
        });
        if !at_source.is_complete {
            return;
        }
        let is_listed =
            |group: &str| at_source.listed.contains(group) || at_source.share_groups.contains(group);
        // Brokers silently omit the groups that Lockstep may not describe.
        for group in self.settings.filters.literal_names().filter(|group| !is_listed(group)) {
            let remark = "is not listed by the source: either it does not exist yet, or Lockstep needs DESCRIBE on \
                 it there";
            found.add_remark(group, remark.into());
        }
    }

    /// Returns the errors that must not delay a promotion. Without a due group, it sends no request.
    async fn sync_due(
        &self,
        reading: &Reading,
        cache: &mut GroupCache,
        found: &mut Findings,
    ) -> Vec<Problem> {
        let Reading { due, destination, .. } = reading;
        let client = self.context.clusters.group_destination();
        let mirrors: Vec<_> = reading.verified.iter().collect();
        let wanted = due.values().flat_map(|offsets| offsets.keys()).collect();
        let (ranges, mut errors) = read::log_ends(client, destination, &mirrors, &wanted).await;
        let limits = match self.settings.is_ordered {
            true => {
                cache.ordered.limits((client, destination), (&mirrors, self.settings), due, &ranges).await
            }
            false => BTreeMap::new(),
        };
        let now = Instant::now();
        let mut groups = BTreeMap::new();
        for (group, offsets) in due {
            let targets = plan::targets(offsets, &ranges);
            let cached = cache.groups.entry(group.clone()).or_default();
            if cached.needs_check(&targets, now) {
                cached.in_sync = None;
                let rules = Rules { policy: self.settings.policy, renews: cached.needs_renewal(now) };
                groups.insert(group.clone(), (targets, rules));
            }
        }
        errors.extend(self.sync_groups(groups, limits, cache, found).await);
        for (group, offsets) in due {
            let cached = cache.groups.entry(group.clone()).or_default();
            let is_settled = cached.in_sync.is_some() && have_mirrors_reached(offsets, &ranges);
            cached.settled = is_settled.then(|| offsets.clone());
        }
        errors
    }

    /// Returns a factory for gates that also close once a promotion has read newer offsets than this round.
    fn gate(&self) -> MakeGate {
        let make_gate = self.context.gate(self.settings);
        let locks = self.context.locks.clone();
        let started_at = self.started_at;
        Arc::new(move |mirrors: ExpectedProducers| {
            let may_sync = make_gate(mirrors.clone());
            let locks = locks.clone();
            Arc::new(move || {
                may_sync()
                    && !mirrors.keys().any(|topic| locks.commit_ledger().is_superseded(topic, started_at))
            })
        })
    }

    /// Returns the errors of the groups whose id another type of group has at the destination.
    async fn sync_groups(
        &self,
        mut groups: BTreeMap<String, (Targets, Rules)>,
        mut limits: BTreeMap<String, Limits>,
        cache: &mut GroupCache,
        Findings { problems: found, held, .. }: &mut Findings,
    ) -> Vec<Problem> {
        let now = Instant::now();
        let (mut jobs, mut taken_ids) = (Vec::new(), Vec::new());
        for (group, (targets, rules)) in &groups {
            let work = GroupWork::Follow(targets.clone(), *rules, limits.remove(group).unwrap_or_default());
            jobs.push(GroupJob { group: group.clone(), work });
        }
        let (results, errors) =
            commit::run_all(self.context, self.gate(), jobs, &mut cache.coordinators).await;
        found.extend(errors);
        for result in results {
            let Some((targets, _)) = groups.remove(&result.group) else { continue };
            let cached = cache.groups.entry(result.group.clone()).or_default();
            let held_topics = result.plan.as_ref().map(|plan| plan.held.clone()).unwrap_or_default();
            if let Some(mut plan) = result.plan {
                // A client's commit is ahead only until the next round has synced it back.
                let catalog = &self.context.applied.catalog;
                let link = catalog.links.get(&self.context.link);
                let goes_back =
                    link.is_some_and(|link| self.settings.sends_back(catalog, link, &result.group));
                plan.kept.retain(|kept| !goes_back || kept.author != Author::Other || kept.is_metadata_only);
                (cached.kept, cached.behind) = (plan.kept, plan.behind);
                let is_in_use = matches!(result.outcome, Err(GroupCommitError::InUse));
                cached.missing = if is_in_use { plan.missing } else { Default::default() };
            }
            match result.outcome {
                Ok(()) => {
                    cached.mark_in_sync(targets, now);
                    cached.expires_early = result.expires_early;
                    for topic in held_topics {
                        cached.in_sync = None;
                        held.entry(topic).or_default().insert(result.group.clone());
                    }
                }
                Err(GroupCommitError::InUse) => cached.in_use_at = Some(now),
                Err(GroupCommitError::NotSent) => {}
                Err(GroupCommitError::Failed(error)) => {
                    cache.coordinators.remove(&result.group);
                    let is_taken = result.rejection == Some(GROUP_ID_NOT_FOUND);
                    let errors = if is_taken { &mut taken_ids } else { &mut *found };
                    errors.push(error.about(Subject::Group(result.group.into())));
                }
            }
        }
        taken_ids
    }
}

/// Returns false if an offset must be committed again when its mirror grows or recovers.
fn have_mirrors_reached(offsets: &GroupOffsets, ranges: &BTreeMap<TopicPartition, Vec<MirrorRange>>) -> bool {
    offsets.iter().all(|(at, position)| {
        let has_reached =
            |range: &MirrorRange| range.log_end >= Some(position.offset.max(range.start_offset));
        ranges.get(at).is_some_and(|mirrors| mirrors.iter().all(has_reached))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sync_that_cannot_work_blocks_a_promotion() {
        let mut found = Findings::default();
        found.add_remark("ahead", "is ahead".into());
        found.problems.push(Problem::of_group(ProblemKind::GroupInUse, "moved", "has members"));
        found.problems.push(Problem::of_group(ProblemKind::NotAuthorized, "readers", "grant READ"));
        assert_eq!(promotion_blocker(&found), None);
        found.problems.push(Problem::of_link(ProblemKind::Misconfigured, "no ListGroups"));
        assert_eq!(promotion_blocker(&found).as_deref(), Some("no ListGroups"));
    }
}
