//! One round of the offset sync: reads the source's offsets, commits them at the destination and reports the
//! result. The caller schedules the rounds.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::MirrorTopic;
use settings::{filters, link_keys};
use tokio::time::Instant;

use super::cache::GroupCache;
use super::commit::{self, GroupCommitError, GroupJob, GroupWork};
use super::findings::Findings;
use super::plan::{self, Author, Limits, OffsetSyncPolicy, Rules, Targets};
use super::quiet::QuietRound;
use super::read::{self, Side};
use super::settings::OffsetSettings;
use super::{OffsetSyncContext, share_groups};
use crate::status::registry::TaskError;
use crate::sync::SyncWriter;
use crate::sync::round_report::RoundReport;

pub struct RoundOutcome {
    pub found: Findings,
    /// An error that kept a group from being synced, which makes promotions wait. Errors of a single topic
    /// are excluded, because that topic's own promotion detects them and other promotions need not wait.
    pub blocker: Option<String>,
}

/// Syncs every selected group once. For `keeps_marks`, see [`Rules::keeps_marks`].
pub async fn round(
    context: &OffsetSyncContext,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    cache: &mut GroupCache,
    keeps_marks: bool,
) -> RoundOutcome {
    let mut topic_errors = RoundReport::default();
    context.locks.commit_ledger().open(mirrors);
    let mut found = all_groups(context, mirrors, settings, cache, keeps_marks, &mut topic_errors).await;
    // Without filters, no group is meant to be synced.
    let blocker = promotion_blocker(&found.report).filter(|_| !settings.filters.is_empty());
    found.report.add(topic_errors.errors);
    found.add_moves(context, mirrors, settings.policy == OffsetSyncPolicy::Source);
    let is_ordered = settings.is_ordered && !mirrors.is_empty();
    let held = is_ordered.then(|| cache.ordered.report(context, mirrors, &mut found)).flatten();
    RoundOutcome { found, blocker: blocker.or(held) }
}

/// Returns the first error that must delay a promotion. A group with members at the destination does not
/// count, because it has already migrated.
fn promotion_blocker(found: &RoundReport) -> Option<String> {
    let (group, error) = found.errors.iter().find(|(_, error)| !error.is_group_in_use())?;
    Some(super::format_error((group.clone(), error.clone())))
}

async fn all_groups(
    context: &OffsetSyncContext,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    cache: &mut GroupCache,
    keeps_marks: bool,
    topic_errors: &mut RoundReport,
) -> Findings {
    let clusters = &context.clusters;
    let mut found = Findings::default();
    if settings.filters.is_empty() {
        let message = format!(
            "no group filter is configured: set {} to, for example, {}",
            link_keys::OFFSET_GROUP_FILTERS,
            filters::EVERY_GROUP
        );
        found.report.errors.insert("".into(), TaskError::misconfiguration(message));
        return found;
    }
    if mirrors.is_empty() {
        *cache = GroupCache::default();
        return found;
    }
    let (source, last_quiet, started_at) = (clusters.group_source(), cache.quiet.take(), Instant::now());
    let brokers = match source.metadata(Some(&[])).await {
        Ok(brokers) => brokers,
        Err(error) => {
            found.report.errors.insert("".into(), read::cluster_error(Side::Source, &error));
            return found;
        }
    };
    let topics = mirrors.iter().map(|mirror| mirror.source_topic.clone()).collect();
    let is_selected = |group: &str| settings.filters.includes(group);
    let at_source = cache.scan.read(Side::Source, (source, &brokers), is_selected, topics).await;
    let is_source_read = at_source.is_complete && at_source.errors.is_empty();
    if is_source_read
        && let Some(found) = last_quiet.as_ref().and_then(|last| last.repeat(mirrors, &at_source.positions))
    {
        cache.quiet = last_quiet;
        cache.ordered.confirm(started_at);
        return found;
    }
    let quiet = QuietRound::begin(mirrors, &at_source.positions);
    // Check the topic ids after reading the offsets. If a topic was recreated in between, the offsets may
    // belong to the new topic.
    let verified = read::verify_topics(source, clusters.group_destination(), mirrors).await;
    let (_, destination, mirrors, errors) = match verified {
        Ok(read) => read,
        Err(error) => {
            found.report.errors.insert("".into(), error);
            return found;
        }
    };
    // A fenced broker may still respond as the coordinator.
    cache.coordinators.retain(|_, broker| destination.brokers.contains_key(broker));
    topic_errors.add(errors);
    found.report.add(at_source.errors);
    let mut positions = at_source.positions;
    read::keep_mirrored(&mut positions, &mirrors);
    let positions: BTreeMap<_, _> =
        positions.into_iter().map(|(group, offsets)| (settings.at_destination(&group), offsets)).collect();
    // If the listing is incomplete, keep the cached groups, because they may still exist.
    let is_known = |group: &str| {
        settings
            .at_source(group)
            .is_some_and(|group| !at_source.is_complete || at_source.listed.contains(group))
    };
    cache.retain(is_known);
    if at_source.is_complete {
        context.locks.source_groups.note_size(&cache.scan);
        let remark = share_groups::remark(&at_source.share_groups);
        context.locks.share_group_remark.lock().clone_from(&remark);
        found.report.remarks.extend(remark.map(|remark| ("".into(), remark)));
        let is_listed =
            |group: &str| at_source.listed.contains(group) || at_source.share_groups.contains(group);
        // Brokers silently omit the groups that Lockstep may not describe.
        for group in settings.filters.literal_names().filter(|group| !is_listed(group)) {
            let remark = "is not listed by the source: either it does not exist yet, or Lockstep needs DESCRIBE on \
                 it there";
            found.report.remarks.insert(group.into(), remark.into());
        }
    }
    match settings.is_ordered {
        true => cache.ordered.advance(context, &mirrors, (&positions, is_source_read), started_at).await,
        false => cache.ordered = Default::default(),
    }
    let wanted = positions.values().flat_map(|offsets| offsets.keys()).collect();
    let (ends, errors) = read::log_ends(clusters.group_destination(), &destination, &mirrors, &wanted).await;
    topic_errors.add(errors);
    let limits = match settings.is_ordered {
        true => {
            cache
                .ordered
                .limits((clusters.group_destination(), &destination), (&mirrors, settings), &positions, &ends)
                .await
        }
        false => BTreeMap::new(),
    };
    let now = Instant::now();
    let mut groups = BTreeMap::new();
    for (group, offsets) in &positions {
        let targets = plan::targets(offsets, &ends);
        let cached = cache.groups.entry(group.clone()).or_default();
        if cached.needs_check(&targets, now) {
            let rules = Rules { policy: settings.policy, renews: cached.needs_renewal(now), keeps_marks };
            groups.insert(group.clone(), (targets, rules));
        }
    }
    // An offset beyond the mirror's end is committed again when the mirror grows.
    let is_in_sync = groups.is_empty()
        && !cache.ordered.is_busy
        && positions.values().flatten().all(|(at, position)| {
            ends.get(at)
                .into_iter()
                .flatten()
                .all(|range| range.log_end >= Some(position.offset.max(range.start_offset)))
        });
    let round = Round { context, settings, limits, now };
    round.sync_groups(groups, cache, &mut found).await;
    let checked: Vec<_> =
        mirrors.iter().copied().filter(|m| !topic_errors.errors.contains_key(&m.name)).collect();
    found.add_groups(cache.groups.iter().filter(|(group, _)| positions.contains_key(*group)), &checked);
    if is_source_read && matches!(context.writer, SyncWriter::Stop(_)) {
        let by_topic = found.source_groups.insert(BTreeMap::new());
        for (group, offsets) in &positions {
            for at in offsets.keys() {
                by_topic.entry(at.topic.clone()).or_default().insert(group.clone());
            }
        }
    }
    if is_source_read {
        cache.obsolete.update(context, settings, &mirrors, &positions).await;
        found.add_obsolete(&cache.obsolete, &mirrors);
        let has_errors = !(found.report.errors.is_empty() && topic_errors.errors.is_empty());
        cache.quiet = quiet.filter(|_| is_in_sync && !has_errors).map(|quiet| quiet.finish(&found));
    }
    found
}

struct Round<'a> {
    context: &'a OffsetSyncContext,
    settings: &'a OffsetSettings,
    limits: BTreeMap<String, Limits>,
    now: Instant,
}

impl Round<'_> {
    async fn sync_groups(
        &self,
        mut groups: BTreeMap<String, (Targets, Rules)>,
        cache: &mut GroupCache,
        Findings { report: found, held, .. }: &mut Findings,
    ) {
        let wanted = groups.iter().map(|(group, (targets, rules))| GroupJob {
            group: group.clone(),
            work: GroupWork::Follow(
                targets.clone(),
                *rules,
                self.limits.get(group).cloned().unwrap_or_default(),
            ),
        });
        let wanted: Vec<GroupJob> = wanted.collect();
        let (results, errors) =
            commit::run_all(self.context, self.context.gate(self.settings), wanted, &mut cache.coordinators)
                .await;
        found.add(errors);
        for result in results {
            let Some((targets, _)) = groups.remove(&result.group) else { continue };
            let cached = cache.groups.entry(result.group.clone()).or_default();
            let held_topics = result.plan.as_ref().map(|plan| plan.held.clone()).unwrap_or_default();
            if let Some(mut plan) = result.plan {
                // A client's commit is ahead only until the next round has synced it back.
                plan.kept.retain(|kept| {
                    !self.settings.syncs_back || kept.author != Author::Other || kept.is_metadata_only
                });
                (cached.kept, cached.behind) = (plan.kept, plan.behind);
                let is_in_use = matches!(result.outcome, Err(GroupCommitError::InUse));
                cached.missing = if is_in_use { plan.missing } else { Default::default() };
            }
            match result.outcome {
                Ok(()) => {
                    cached.mark_in_sync(targets, self.now);
                    cached.expires_early = result.expires_early;
                    for topic in held_topics {
                        cached.in_sync = None;
                        held.entry(topic).or_default().insert(result.group.clone());
                    }
                }
                Err(GroupCommitError::InUse) => cached.in_use_at = Some(self.now),
                Err(GroupCommitError::NotSent) => {
                    if let SyncWriter::Stop(_) = self.context.writer {
                        let message = "the commit was not sent: this node currently holds no lease";
                        found.errors.insert(result.group.into(), TaskError::internal(message.into()));
                    }
                }
                Err(GroupCommitError::Failed(error)) => {
                    cache.coordinators.remove(&result.group);
                    found.errors.insert(result.group.into(), error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsynced_group_blocks_a_promotion() {
        let mut found = RoundReport::default();
        found.errors.insert("moved".into(), TaskError::group_in_use("has members".into()));
        assert_eq!(promotion_blocker(&found), None);
        found.errors.insert("readers".into(), TaskError::authorization("grant READ".into()));
        assert_eq!(promotion_blocker(&found).as_deref(), Some("'readers': grant READ"));
        found.errors.insert("".into(), TaskError::misconfiguration("no ListGroups".into()));
        assert_eq!(promotion_blocker(&found).as_deref(), Some("no ListGroups"));
    }

    #[test]
    fn errors_without_a_group_are_joined_and_deduplicated() {
        let mut found = RoundReport::default();
        for message in ["the source: a", "the source: b", "the source: b"] {
            found.add([("".into(), TaskError::internal(message.into()))].into());
        }
        assert_eq!(found.errors[""].message, "the source: a; the source: b");
    }
}
