//! Caches the state of groups between rounds. Losing the cache is harmless and only causes extra requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use catalog::risks::RiskKind;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Metadata;
use kafka::api::groups::GroupOffsets;
use offset_rules::kept;
use offset_rules::plan::{Author, KeptOffset, Positions, Targets};
use offset_rules::removal::Removals;
use tokio::time::Instant;

use crate::sync::group_offsets::findings::{Findings, GroupsByTopic, WITHOUT_OFFSET};
use crate::sync::group_offsets::late_starts::LateStarts;
use crate::sync::group_offsets::obsolete::ObsoleteOffsets;
use crate::sync::group_offsets::ordered::OrderedOffsets;
use crate::sync::group_offsets::requests::scan::{GroupScan, Topics};
use crate::sync::group_offsets::share_groups::sync::ShareSync;
use crate::sync::group_offsets::stray::StrayCommits;

/// The interval between full rounds. The other rounds read the destination only for the groups that have changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which unchanged offsets are committed again, for a broker that shortens the requested retention time.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The interval for a destination that applies its own retention time to commits, which may be only a day.
const SHORT_RENEW_INTERVAL: Duration = Duration::from_secs(3_600);

/// The delay before retrying a group that has members at the destination.
const IN_USE_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct GroupCache {
    pub groups: BTreeMap<String, CachedGroup>,
    pub coordinators: BTreeMap<String, i32>,
    pub scan: GroupScan,
    pub obsolete: ObsoleteOffsets,
    pub strays: StrayCommits,
    pub late_starts: LateStarts,
    pub removals: Removals,
    pub expiry_searched_at_ms: Option<i64>,
    pub ordered: OrderedOffsets,
    pub share_groups: ShareSync,
    /// The source's brokers, unless a request has failed since they were read.
    pub source_brokers: Option<Metadata>,
    /// The mirrors that had an error in the last round.
    pub failed_topics: Topics,
    /// The number of the source's positions at the last search for obsolete ones.
    pub position_count: usize,
    /// The groups in which another client's offset is above the source's.
    pub skipping: BTreeSet<String>,
    /// The factor by which a large link's full rounds are rarer. Zero works like one.
    pub slowdown: u32,
    full_round_at: Option<Instant>,
    /// The time at which the source's brokers and the mirrors' ends were last forgotten.
    refreshed_at: Option<Instant>,
}

#[derive(Default)]
pub struct CachedGroup {
    /// The targets that the destination matched at its last read.
    pub in_sync: Option<Targets>,
    /// The source's offsets for those targets, unless one of them waits for its mirror.
    pub settled: Option<GroupOffsets>,
    /// The time at which all of Lockstep's offsets for the group were last committed.
    pub committed_at: Option<Instant>,
    /// True if the group's coordinator does not let a commit set its retention time.
    pub expires_early: bool,
    /// The time at which the group was found to have members at the destination.
    pub in_use_at: Option<Instant>,
    /// The destination positions that differ from the source's and are not overwritten.
    pub kept: Vec<KeptOffset>,
    /// The commits of other clients that the policy keeps behind the source.
    pub behind: Vec<KeptOffset>,
    /// The mirror topics in which the group lacks a position, because it has members at the destination.
    pub missing: Topics,
}

impl GroupCache {
    /// Makes the next round a full one.
    pub fn invalidate(&mut self) {
        self.full_round_at = None;
    }

    /// Returns the time of the oldest read on which the round that began at `began` has relied.
    pub fn oldest_read(&self, began: Instant) -> Option<Instant> {
        let at_source = began.checked_sub(self.scan.delay_max()).unwrap_or(began);
        self.strays.is_checked().then_some(self.full_round_at?.min(at_source))
    }

    /// Forgets what is outdated, including the groups of the source topics `to_read`. Returns true for a full round.
    pub fn begin_round(&mut self, to_read: &Topics, now: Instant) -> bool {
        let is_full = self.full_round_at.is_none_or(|at| now - at >= RECHECK_INTERVAL * self.slowdown.max(1));
        self.strays.begin_round(is_full, !to_read.is_empty());
        // Commits rely on these two, so they expire equally soon on a link of any size.
        if is_full || self.refreshed_at.is_none_or(|at| now - at >= RECHECK_INTERVAL) {
            self.refreshed_at = Some(now);
            self.source_brokers = None;
            self.ordered.forget_ends();
        }
        if is_full {
            self.full_round_at = Some(now);
        } else if to_read.is_empty() {
            return false;
        }
        for group in self.groups.values_mut() {
            if is_full
                || group
                    .settled
                    .as_ref()
                    .is_none_or(|offsets| offsets.keys().any(|at| to_read.contains(&at.topic)))
            {
                group.in_sync = None;
                group.settled = None;
            }
        }
        is_full
    }

    /// A group that could not be read keeps its state, because a failover needs the warning when the source is lost.
    pub fn update_skipping(&mut self, at_source: &Positions, is_source_read: bool) {
        let before = std::mem::take(&mut self.skipping);
        for (group, known) in &self.groups {
            // An offset of unknown author is a recorded risk of its mirror.
            let is_ahead =
                known.kept.iter().any(|kept| kept.author != Author::Unknown && !kept.is_metadata_only);
            if is_ahead && (at_source.contains_key(group) || (!is_source_read && before.contains(group))) {
                self.skipping.insert(group.clone());
            }
        }
    }

    pub fn retain(&mut self, is_known: impl Fn(&str) -> bool) {
        self.groups.retain(|group, _| is_known(group));
        self.coordinators.retain(|group, _| is_known(group));
    }
}

impl CachedGroup {
    /// Returns true if a round must work out the targets for these offsets of the source.
    pub fn is_due(&self, at_source: &GroupOffsets, now: Instant) -> bool {
        self.settled.as_ref() != Some(at_source) && self.in_use_at.is_none_or(|at| now - at >= IN_USE_WAIT)
    }

    pub fn needs_check(&mut self, targets: &Targets, now: Instant) -> bool {
        if targets.is_empty() {
            // The group has no offsets left that this node syncs.
            (self.in_use_at, self.kept) = (None, Vec::new());
            (self.behind, self.missing) = Default::default();
            return false;
        }
        self.in_sync.as_ref() != Some(targets) || self.needs_renewal(now)
    }

    /// Returns true if the offsets must be committed again, which is the case on the first round and then at
    /// each renewal interval.
    pub fn needs_renewal(&self, now: Instant) -> bool {
        let interval = if self.expires_early { SHORT_RENEW_INTERVAL } else { RENEW_INTERVAL };
        self.committed_at.is_none_or(|at| now - at >= interval)
    }

    pub fn mark_in_sync(&mut self, targets: Targets, now: Instant) {
        self.in_use_at = None;
        if self.needs_renewal(now) {
            self.committed_at = Some(now);
        }
        self.in_sync = Some(targets);
    }
}

impl Findings {
    /// Adds the groups that the source has. `mirrors` are those that were read, and may therefore lose their risk.
    pub fn add_groups<'a>(
        &mut self,
        groups: impl Iterator<Item = (&'a String, &'a CachedGroup)>,
        mirrors: &[&Arc<MirrorTopic>],
    ) {
        let mut missing = GroupsByTopic::new();
        for (group, known) in groups {
            if let Some(remark) = kept::remark(&known.kept) {
                self.add_remark(group, remark);
                self.states.ahead.insert(group.clone());
            }
            for kept in &known.kept {
                if kept.author == Author::Unknown && !kept.is_metadata_only {
                    self.unknown_ahead.entry(kept.partition.topic.clone()).or_default().insert(group.clone());
                }
            }
            if let Some(remark) = kept::behind(&known.behind) {
                self.add_remark(group, remark);
                self.states.behind.insert(group.clone());
            }
            if known.in_use_at.is_some() {
                let message = "has members at the destination, so its offsets are not synced: stop those consumers, or \
                     exclude the group to let it continue from its current offsets";
                self.problems.push(Problem::of_group(ProblemKind::GroupInUse, group, message));
            }
            for topic in &known.missing {
                missing.entry(topic.clone()).or_default().insert(group.clone());
            }
        }
        let is_complete = self.is_complete();
        let known =
            mirrors.iter().copied().filter(|mirror| is_complete || missing.contains_key(&mirror.name));
        self.set_risk(known, RiskKind::GroupWithoutOffset, WITHOUT_OFFSET, &missing);
    }
}

#[cfg(test)]
mod tests {
    use kafka::api::fetch::TopicPartition;
    use kafka::api::groups::GroupOffset;

    use super::*;

    fn targets(offset: i64) -> Targets {
        [(TopicPartition { topic: "orders".into(), partition: 0 }, GroupOffset::new(offset, ""))].into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_in_sync_is_rechecked_rarely_and_renewed_in_time() {
        let mut group = CachedGroup::default();
        let started = Instant::now();
        assert!(
            group.needs_check(&targets(5), started) && group.needs_renewal(started),
            "a new group is checked and renewed"
        );
        group.mark_in_sync(targets(5), started);
        assert!(!group.needs_check(&targets(5), started + RECHECK_INTERVAL / 2));
        assert!(group.needs_check(&targets(6), started + RECHECK_INTERVAL / 2), "the source has moved");
        let day = started + RENEW_INTERVAL;
        group.mark_in_sync(targets(5), day - RECHECK_INTERVAL / 2);
        assert!(group.needs_renewal(day) && group.needs_check(&targets(5), day), "a check is not a renewal");
        group.mark_in_sync(targets(5), day);
        assert!(!group.needs_renewal(day + RENEW_INTERVAL / 2));
        group.expires_early = true;
        assert!(group.needs_renewal(day + SHORT_RENEW_INTERVAL));
    }

    #[test]
    fn a_large_link_has_fewer_full_rounds_but_reads_its_brokers_as_often() {
        let mut cache = GroupCache { slowdown: 8, ..GroupCache::default() };
        let started = Instant::now();
        assert!(cache.begin_round(&Topics::new(), started));
        cache.source_brokers = Some(Metadata::default());
        assert!(!cache.begin_round(&Topics::new(), started + RECHECK_INTERVAL));
        assert!(cache.source_brokers.is_none());
        assert!(cache.begin_round(&Topics::new(), started + RECHECK_INTERVAL * 8));
    }

    #[test]
    fn a_settled_group_is_due_in_a_full_round_and_when_its_topic_must_be_read() {
        let mut cache = GroupCache::default();
        let started = Instant::now();
        let mut is_due = |topic: &str, now| {
            cache.groups.entry("app".into()).or_default().settled = Some(targets(5));
            cache.begin_round(&[topic.into()].into(), now);
            cache.groups["app"].is_due(&targets(5), now)
        };
        assert!(is_due("other", started));
        assert!(!is_due("other", started + RECHECK_INTERVAL / 2));
        assert!(is_due("orders", started + RECHECK_INTERVAL / 2));
        assert!(is_due("other", started + RECHECK_INTERVAL));
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_with_members_is_left_alone_for_a_while() {
        let now = Instant::now();
        let group = CachedGroup { in_use_at: Some(now), ..CachedGroup::default() };
        assert!(!group.is_due(&targets(5), now + IN_USE_WAIT / 2));
        assert!(group.is_due(&targets(5), now + IN_USE_WAIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_without_targets_has_its_problems_cleared() {
        let now = Instant::now();
        let partition = TopicPartition { topic: "orders".into(), partition: 0 };
        let kept = vec![KeptOffset { partition, offset: 7, author: Author::Other, is_metadata_only: false }];
        let mut group = CachedGroup { in_use_at: Some(now), kept, ..CachedGroup::default() };
        assert!(!group.needs_check(&Targets::new(), now));
        assert_eq!((group.in_use_at, group.kept), (None, Vec::new()));
    }
}
