//! Replaces the legacy mark, which earlier versions wrote as the metadata of every commit
//! (`docs/adr/0009-group-offsets.md`).
//!
//! A sync round replaces the marks of the groups that it syncs. A sweep finds all other marks by listing the
//! destination's groups. These marks belong to groups that are excluded or no longer exist at the source, and
//! to paused or failed mirrors. A sweep changes no offset and sends no request to the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, MirrorStatus, MirrorTopic, NodeId};
use data_path::status::problem::{Problem, ProblemKind, Subject};
use kafka::api::fetch::TopicPartition;
use offset_rules::plan::{LEGACY_MARK, is_marked};
use offset_rules::settings::OffsetSettings;
use runtime::backoff::ExponentialBackoff;
use settings::link_keys::{OFFSET_GROUP_FILTERS, OFFSET_SYNC_ENABLE};
use tokio::time::Instant;

use crate::sync::SyncWriter;
use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::requests::commit::{self, GroupCommitError, GroupJob, GroupWork, MakeGate};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::requests::{Requests, read};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The shortest time between two sweeps. It doubles after each sweep that leaves work.
const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(5), max: Duration::from_secs(60) };
/// A sweep is repeated after this long, because a commit of an earlier version can arrive late, and because the
/// destination lists only the groups that Lockstep may describe.
const REPEAT: Duration = Duration::from_secs(3_600);

/// The remarks that say why marks may remain.
pub type Remaining = BTreeMap<Subject, Problem>;

#[derive(Default)]
pub struct SweepResult {
    /// The reads that failed. They concern every mirror.
    pub unchecked: Remaining,
    /// The marks that were found and not replaced, by mirror topic.
    marked: BTreeMap<Arc<str>, Remaining>,
}

impl SweepResult {
    pub fn remaining(self) -> Remaining {
        self.marked.into_values().flatten().chain(self.unchecked).collect()
    }

    /// Returns the remarks of a promotion. A failed read does not matter if an earlier sweep has left no mark.
    pub fn remarks(&self, topic: &str, was_swept: bool) -> Vec<String> {
        let unchecked = if was_swept { None } else { self.unchecked.first_key_value() };
        let causes = self.marked.get(topic).into_iter().flatten().chain(unchecked);
        causes.map(|(_, remark)| remark.message()).collect()
    }
}

/// Returns true if a sweep may replace marks in this mirror. Once a mirror is fenced, only the final sync of
/// its promotion commits offsets for it.
fn may_sweep(mirror: &MirrorTopic) -> bool {
    let is_running = mirror.producer.is_some() && mirror.status != MirrorStatus::Stopped;
    is_running && !mirror.is_fenced()
}

/// Returns the mirrors that `node` sweeps. A link that was never configured to sync offsets has no marks.
pub fn mirrors(link: &Link, node: NodeId) -> Vec<Arc<MirrorTopic>> {
    if ![OFFSET_SYNC_ENABLE.name, OFFSET_GROUP_FILTERS.name].iter().any(|key| link.configs.contains_key(*key))
    {
        return Vec::new();
    }
    link.mirrors.values().filter(|mirror| may_sweep(mirror) && mirror.is_managed_by(node)).cloned().collect()
}

/// Decides when the next sweep is due.
#[derive(Default)]
pub struct Schedule {
    /// The mirrors in which the last sweep left no mark.
    clean: BTreeSet<Arc<str>>,
    /// The end of the last sweep, and the shortest time until the next.
    last: Option<(Instant, Duration)>,
}

impl Schedule {
    /// Returns the time between the last sweep and the next.
    pub fn pause(&self, mirrors: &[Arc<MirrorTopic>]) -> Duration {
        let has_work = mirrors.iter().any(|mirror| !self.clean.contains(&mirror.name));
        self.last.map_or(Duration::ZERO, |(_, wait)| if has_work { wait } else { REPEAT })
    }

    pub fn is_due(&self, mirrors: &[Arc<MirrorTopic>], now: Instant) -> bool {
        !mirrors.is_empty() && self.last.is_none_or(|(at, _)| now - at >= self.pause(mirrors))
    }

    pub fn swept(&mut self, mirrors: &[Arc<MirrorTopic>], is_clean: bool, now: Instant) {
        self.clean = mirrors.iter().filter(|_| is_clean).map(|mirror| mirror.name.clone()).collect();
        let longer = self.last.filter(|_| !is_clean).map(|(_, wait)| RETRY.after(wait));
        self.last = Some((now, longer.unwrap_or(RETRY.first)));
    }
}

/// Replaces every mark in these mirrors by empty metadata.
pub async fn sweep(
    context: &OffsetSyncContext,
    destination: Requests<'_>,
    mirrors: &[Arc<MirrorTopic>],
) -> SweepResult {
    context.locks.commit_ledger().open(mirrors);
    let (marked, mut errors) = find(destination, mirrors).await;
    let link = context.applied.catalog.links.get(&context.link);
    if let Some(settings) = link.and_then(|link| OffsetSettings::of(&link.configs)) {
        // With DESCRIBE on the cluster, the list also has groups for which the link needs no grant.
        let is_unselected = |group: &Arc<str>| settings.at_source(group).is_none();
        errors.retain(|error| {
            error.kind != ProblemKind::NotAuthorized || !error.subject.name().is_some_and(is_unselected)
        });
    }
    if !marked.is_empty() && matches!(context.writer, SyncWriter::Stop(_)) {
        // Taking the lock waits for the commits that a round started before the fence.
        drop(context.locks.sync_writes().write().await);
    }
    if !marked.is_empty() {
        context.locks.commit_ledger().request_reads(mirrors);
    }
    let mut jobs = Vec::new();
    for (group, partitions) in &marked {
        jobs.push(GroupJob { group: group.clone(), work: GroupWork::ReplaceMarks(partitions.clone()) });
    }
    let (results, lookup_errors) =
        commit::run_within(context, destination, gate(context), jobs, &mut BTreeMap::new()).await;
    errors.extend(lookup_errors);
    let unchecked = problems::by_subject(errors).into_values().map(|Problem { subject, detail, .. }| {
        let remark =
            format!("cannot check for the commit metadata '{LEGACY_MARK}' of an earlier version: {detail}");
        (subject.clone(), Problem::new(ProblemKind::Remark, subject, remark))
    });
    let mut swept = SweepResult { unchecked: unchecked.collect(), ..SweepResult::default() };
    for result in results {
        let cause = match result.outcome {
            Ok(()) => continue,
            Err(GroupCommitError::InUse) => "the group has members at the destination".to_owned(),
            Err(GroupCommitError::NotSent) => {
                "this node may not write for the mirror at the moment".to_owned()
            }
            Err(GroupCommitError::Failed(error)) => error.detail,
        };
        let message =
            format!("cannot replace the commit metadata '{LEGACY_MARK}' of an earlier version: {cause}");
        let remark = Problem::of_group(ProblemKind::Remark, &result.group, message);
        for at in marked.get(&result.group).into_iter().flatten() {
            swept.marked.entry(at.topic.clone()).or_default().insert(remark.subject.clone(), remark.clone());
        }
    }
    swept
}

/// Returns the groups that have marks in these mirrors.
async fn find(
    destination: Requests<'_>,
    mirrors: &[Arc<MirrorTopic>],
) -> (BTreeMap<String, Vec<TopicPartition>>, Vec<Problem>) {
    let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.name).collect();
    let mut found = Vec::new();
    let metadata = match destination.metadata(&names).await {
        Ok(metadata) => metadata,
        Err(error) => {
            found.push(problems::of_request(Side::Destination, Request::Read, &error));
            return (BTreeMap::new(), found);
        }
    };
    let topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
    let groups = GroupScan::within(destination.limit)
        .read(Side::Destination, (destination.client, &metadata), |_| true, topics)
        .await;
    found.extend(groups.errors);
    let by_name: BTreeMap<&str, &Arc<MirrorTopic>> = names.iter().copied().zip(mirrors).collect();
    let mut marked = BTreeMap::new();
    for (group, offsets) in groups.positions {
        let mut partitions = Vec::new();
        for (at, _) in offsets.into_iter().filter(|(_, position)| is_marked(position)) {
            let Some(mirror) = by_name.get(&*at.topic) else { continue };
            match read::topic_mismatch(
                &metadata,
                &mirror.name,
                mirror.destination_topic_id,
                Side::Destination,
            ) {
                Some(error) => found.push(error.about(Subject::Group(group.as_str().into()))),
                None => partitions.push(at),
            }
        }
        if !partitions.is_empty() {
            marked.insert(group, partitions);
        }
    }
    (marked, found)
}

/// Unlike the gate of a round, this gate is also open for a paused mirror and a paused link.
fn gate(context: &OffsetSyncContext) -> MakeGate {
    let writer = context.writer.clone();
    Arc::new(move |mirrors| writer.gate_while(mirrors, |_, mirror| may_sweep(mirror), |_| true))
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture::{self, HERE};

    use super::*;

    fn link(topics: &[&str]) -> Link {
        let topics: Vec<_> =
            topics.iter().map(|name| (*name, vec![fixture::owned_by(HERE, false)])).collect();
        let mut link = fixture::managed(fixture::link(&topics));
        link.configs.insert(OFFSET_SYNC_ENABLE.name.into(), "false".into());
        link
    }

    #[test]
    fn paused_and_failed_mirrors_are_swept_and_stopped_mirrors_are_not() {
        let is_swept = |status| {
            let mut link = link(&["orders"]);
            link.mirrors.values_mut().for_each(|mirror| Arc::make_mut(mirror).status = status);
            !mirrors(&link, HERE).is_empty()
        };
        let statuses =
            [MirrorStatus::Active, MirrorStatus::Paused, MirrorStatus::Failed, MirrorStatus::Stopped];
        assert_eq!(statuses.map(is_swept), [true, true, true, false]);
        assert!(mirrors(&link(&["orders"]), NodeId(2)).is_empty(), "another node manages the mirror");
    }

    #[tokio::test(start_paused = true)]
    async fn a_sweep_is_due_for_a_new_mirror_and_after_a_failure() {
        let (one, two) = (mirrors(&link(&["a"]), HERE), mirrors(&link(&["a", "b"]), HERE));
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        assert!(schedule.is_due(&one, now) && !schedule.is_due(&[], now));
        schedule.swept(&one, true, now);
        assert!(!schedule.is_due(&one, now + RETRY.max) && schedule.is_due(&one, now + REPEAT));
        assert!(!schedule.is_due(&two, now) && schedule.is_due(&two, now + RETRY.first));
        (0..10).for_each(|_| schedule.swept(&one, false, now));
        assert!(!schedule.is_due(&one, now + RETRY.max / 2) && schedule.is_due(&one, now + RETRY.max));
    }
}
