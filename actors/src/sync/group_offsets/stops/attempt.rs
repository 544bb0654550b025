//! The requests of one attempt at the offsets of a set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::fetch::TopicPartition;
use kafka::net::connection::all_open;
use kafka::{Client, Metadata};
use offset_rules::owed::StoredOffsets;
use offset_rules::plan::{self, MirrorRange, OffsetSyncPolicy, Positions, Rules};
use offset_rules::settings::OffsetSettings;
use tokio::time::{Instant, sleep, timeout};

use super::outcome::{GroupOutcome, Hold, HoldCause, Outcomes};
use crate::sync::SyncWriter;
use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::ordered::OrderedOffsets;
use crate::sync::group_offsets::requests::commit::{
    self, GroupCommitError, GroupJob, GroupResult, GroupWork, MakeGate, StopWork,
};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::requests::{CLIENT_LIMIT, Requests, read};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;
use crate::sync::stop_set::StopSet;
use crate::sync::wait::Wait;

/// The pause between two comparisons of the link's mirrors with their sources, in which the mirrors can catch up.
const HELD_PAUSE: Duration = Duration::from_millis(500);
/// A comparison reads the catalog, and the metadata and log ends of both clusters, one after the other.
const READS_PER_COMPARISON: u32 = 5;

/// The mirror partitions of each source partition.
pub type Ranges = BTreeMap<TopicPartition, Vec<MirrorRange>>;
/// The key is the group's id at the destination.
pub type Stored = BTreeMap<String, StoredOffsets>;
pub type ErrorsByMirror = BTreeMap<Arc<str>, Problem>;

pub struct SourceOffsets {
    pub positions: Positions,
    /// The selected groups, by their ids at the source.
    pub listed: BTreeSet<String>,
    /// The selected share groups, if every broker has listed its groups.
    pub share_groups: Option<BTreeSet<String>>,
    started_at: Instant,
    /// True if every selected group was read.
    pub is_complete: bool,
    pub error: Option<String>,
    /// The mirrors whose source topic is missing or was recreated. `positions` has no offsets in those topics.
    pub topic_errors: ErrorsByMirror,
}

impl SourceOffsets {
    pub fn none() -> Self {
        Self {
            positions: Positions::new(),
            listed: BTreeSet::new(),
            share_groups: None,
            started_at: Instant::now(),
            is_complete: false,
            error: None,
            topic_errors: ErrorsByMirror::new(),
        }
    }

    pub fn failed(error: String) -> Self {
        Self { error: Some(error), ..Self::none() }
    }

    fn topics(&self) -> BTreeSet<&Arc<str>> {
        self.positions.values().flatten().map(|(at, _)| &at.topic).collect()
    }
}

/// The mirrors that have offsets to commit, and whose topic at the destination has the expected id.
#[derive(Default)]
pub struct Verified<'a> {
    pub mirrors: Vec<&'a Arc<MirrorTopic>>,
    pub metadata: Metadata,
    /// The mirrors whose topic the destination did not describe. The broker's metadata may be stale.
    pub undescribed: Vec<&'a Arc<MirrorTopic>>,
}

/// Returns the ranges and the stored offsets of these mirrors.
pub fn restrict(mirrors: &[&Arc<MirrorTopic>], mut ranges: Ranges, mut stored: Stored) -> (Ranges, Stored) {
    let topics: BTreeSet<_> = mirrors.iter().map(|mirror| &mirror.name).collect();
    ranges.values_mut().for_each(|mirrors| mirrors.retain(|range| topics.contains(&range.mirror.topic)));
    for group in stored.values_mut() {
        group.owed.retain(|at, _| topics.contains(&at.topic));
        group.restored.retain(|at, _| topics.contains(&at.topic));
    }
    (ranges, stored)
}

pub struct Attempt<'a> {
    set: StopSet<'a>,
    pub context: OffsetSyncContext,
    /// `None` if the link syncs no group.
    pub settings: Option<OffsetSettings>,
    source: Client,
    destination: Client,
}

impl<'a> Attempt<'a> {
    /// The promotion can still be cancelled, so its commits follow the rules of a round.
    pub fn before_fence(set: &StopSet<'a>) -> Self {
        Self::new(set, OffsetSyncContext::of_round(set.context))
    }

    pub fn after_fence(set: &StopSet<'a>) -> Self {
        let writer = SyncWriter::Stop(set.gate.clone());
        Self::new(set, OffsetSyncContext { writer, ..OffsetSyncContext::of_round(set.context) })
    }

    fn new(set: &StopSet<'a>, context: OffsetSyncContext) -> Self {
        // The shared connections close after their own timeout, which a slow broker may exceed.
        let client = |shared: &Client, cluster: &Client| match set.limit < shared.request_timeout() {
            true => shared.clone(),
            false => cluster.with_own_connections(set.limit),
        };
        let link = context.applied.catalog.links.get(&context.link);
        context.locks.commit_ledger().open(set.mirrors);
        Self {
            set: *set,
            settings: link
                .and_then(|link| OffsetSettings::of(&link.configs))
                .filter(|settings| !settings.filters.is_empty()),
            source: client(context.clusters.group_source(), context.clusters.source()),
            destination: client(context.clusters.group_destination(), context.clusters.destination()),
            context,
        }
    }

    fn is_final(&self) -> bool {
        matches!(self.context.writer, SyncWriter::Stop(_))
    }

    /// Before the fence, a short limit would gain nothing, because every coordinator of the source must respond.
    pub fn source(&self) -> Requests<'_> {
        Requests { client: &self.source, limit: if self.is_final() { self.set.limit } else { CLIENT_LIMIT } }
    }

    pub fn destination(&self) -> Requests<'_> {
        Requests { client: &self.destination, limit: self.set.limit }
    }

    /// Reads every selected group, because a group may have begun to read these topics since the last round.
    pub async fn read_source(&self, settings: &OffsetSettings) -> SourceOffsets {
        let read = Box::pin(self.try_read_source(settings)).await;
        read.unwrap_or_else(|error| {
            SourceOffsets::failed(problems::of_request(Side::Source, Request::Read, &error).detail)
        })
    }

    async fn try_read_source(&self, settings: &OffsetSettings) -> Result<SourceOffsets, kafka::Error> {
        let mut found = SourceOffsets::none();
        let brokers = self.source().metadata(&[]).await?;
        let topics = self.set.mirrors.iter().map(|mirror| mirror.source_topic.clone()).collect();
        let is_selected = |group: &str| settings.filters.includes(group);
        let mut scan = GroupScan::within(self.source().limit);
        let groups = scan.read(Side::Source, (&self.source, &brokers), is_selected, topics).await;
        found.listed = groups.listed;
        found.share_groups = groups.is_complete.then_some(groups.share_groups);
        found.error = problems::first(groups.errors).map(|error| error.message());
        found.is_complete = found.error.is_none();
        found.positions = settings.by_destination_group(groups.positions);
        self.context.take_copies(&mut found.positions);

        // The ids are checked after the offsets, which may belong to a topic that was recreated in between.
        let topics = found.topics();
        let mut mirrors: Vec<_> =
            self.set.mirrors.iter().filter(|mirror| topics.contains(&mirror.source_topic)).collect();
        if mirrors.is_empty() {
            return Ok(found);
        }
        let names: Vec<&str> = topics.iter().map(|topic| &***topic).collect();
        let metadata = self.source().metadata(&names).await?;
        for mirror in &mirrors {
            found
                .topic_errors
                .extend(read::source_mismatch(&metadata, mirror).map(|error| (mirror.name.clone(), error)));
        }
        mirrors.retain(|mirror| !found.topic_errors.contains_key(&mirror.name));
        read::keep_mirrored(&mut found.positions, &mirrors);
        Ok(found)
    }

    pub async fn verify_destination(
        &self,
        source: &SourceOffsets,
        stored: &Stored,
        topic_errors: &mut ErrorsByMirror,
    ) -> Result<Verified<'a>, Wait> {
        let at_source = source.topics();
        let in_catalog: BTreeSet<_> =
            stored.values().flat_map(StoredOffsets::partitions).map(|at| &at.topic).collect();
        let has_offsets = |mirror: &&Arc<MirrorTopic>| {
            in_catalog.contains(&mirror.name)
                || (at_source.contains(&mirror.source_topic) && !topic_errors.contains_key(&mirror.name))
        };
        let candidates: Vec<_> = self.set.mirrors.iter().filter(has_offsets).collect();
        if candidates.is_empty() {
            return Ok(Verified::default());
        }
        let names: Vec<&str> = candidates.iter().map(|mirror| &*mirror.name).collect();
        let metadata = self
            .destination()
            .metadata(&names)
            .await
            .map_err(|error| Wait::for_cluster(Side::Destination, error))?;
        let mut mirrors = Vec::new();
        let mut undescribed = Vec::new();
        for mirror in candidates {
            let Some(error) =
                read::topic_mismatch(&metadata, &mirror.name, mirror.destination_topic_id, Side::Destination)
            else {
                mirrors.push(mirror);
                continue;
            };
            if !matches!(metadata.topics.get(&*mirror.name), Some(Ok(_))) {
                undescribed.push(mirror);
            }
            topic_errors.insert(mirror.name.clone(), error);
        }
        Ok(Verified { mirrors, metadata, undescribed })
    }

    /// Leaves the offsets pending, because their topics could not be verified. It sends no request.
    pub fn postpone(&self, source: &SourceOffsets, ranges: &Ranges, stored: &Stored) -> Outcomes {
        const CAUSE: &str = "the destination did not describe the topic";
        let ledger = self.context.locks.commit_ledger();
        let mut groups = BTreeMap::new();
        for (group, work) in self.work(source, ranges, stored) {
            let result = GroupResult::unread(
                &group,
                GroupCommitError::Failed(Problem::of_link(ProblemKind::Failed, CAUSE)),
            );
            groups.insert(group, GroupOutcome::of(&work, result, &ledger));
        }
        Outcomes::of(groups, Some(&Hold { message: CAUSE.into(), cause: HoldCause::Unreleased }))
    }

    /// Commits the offsets. On an ordered link, the mirrors are compared with their sources only if a group has to move
    /// forward.
    pub async fn commit(
        &self,
        source: &SourceOffsets,
        ranges: &Ranges,
        stored: &Stored,
        destination: &Metadata,
    ) -> Outcomes {
        let mut work = self.work(source, ranges, stored);
        let mut coordinators = BTreeMap::new();
        let mut groups = self.run(&work, &mut coordinators).await;
        let mut ordered = OrderedOffsets::default();
        let mut hold = None;
        let deadline = Instant::now() + self.set.limit;
        while let Some(settings) = &self.settings {
            work.retain(|group, _| groups.get(group).is_some_and(|outcome| !outcome.held.is_empty()));
            if work.is_empty() || (hold.is_some() && Instant::now() > deadline) {
                break;
            }
            if hold.is_some() {
                sleep(HELD_PAUSE).await;
            }
            // The catalog may have a newer cut than the set has.
            let link = self.set.context.applied_link().unwrap_or_default();
            let mirrors: Vec<_> = self
                .set
                .mirrors
                .iter()
                .map(|mirror| link.mirrors.get(&mirror.name).unwrap_or(mirror))
                .collect();
            let comparison = async {
                ordered.advance(&self.context, &[], (&source.positions, false), source.started_at).await;
                ordered
                    .limits((&self.destination, destination), (&mirrors, settings), &source.positions, ranges)
                    .await
            };
            let limits = timeout(self.set.limit * READS_PER_COMPARISON, Box::pin(comparison)).await;
            // A limit is missing if the destination did not return the mirror's log start.
            let lacks_log_starts = match &limits {
                Ok(limits) => limits.values().flatten().any(|(_, limit)| limit.is_none()),
                Err(_) => ordered.has_released(),
            };
            let cause = if ordered.lacks_destination || lacks_log_starts {
                HoldCause::Destination
            } else if ordered.has_released() {
                HoldCause::Cut
            } else {
                HoldCause::Unreleased
            };
            hold = Some(Hold { message: ordered.hold_message(&self.context), cause });
            let Ok(mut limits) = limits else { break };
            for (group, work) in &mut work {
                work.raise_limits(limits.remove(group).unwrap_or_default());
            }
            groups.extend(self.run(&work, &mut coordinators).await);
        }
        Outcomes::of(groups, hold.as_ref())
    }

    fn work(&self, source: &SourceOffsets, ranges: &Ranges, stored: &Stored) -> BTreeMap<String, StopWork> {
        let rules = Rules {
            policy: self.settings.as_ref().map_or(OffsetSyncPolicy::NoRewind, |settings| settings.policy),
            renews: false,
        };
        let is_ordered = self.settings.as_ref().is_some_and(|settings| settings.is_ordered);
        let mut work = BTreeMap::new();
        for group in source.positions.keys().chain(stored.keys()) {
            let targets =
                source.positions.get(group).map(|offsets| plan::targets(offsets, ranges)).unwrap_or_default();
            let stored = stored.get(group).cloned().unwrap_or_default();
            let mut limits = plan::Limits::new();
            if is_ordered {
                limits.extend(targets.keys().map(|at| (at.clone(), stored.released(at))));
            }
            if !targets.is_empty() || stored.partitions().next().is_some() {
                work.insert(group.clone(), StopWork { targets, rules, limits, stored });
            }
        }
        work
    }

    async fn run(
        &self,
        work: &BTreeMap<String, StopWork>,
        coordinators: &mut BTreeMap<String, i32>,
    ) -> BTreeMap<String, GroupOutcome> {
        let jobs = work
            .iter()
            .map(|(group, work)| GroupJob { group: group.clone(), work: GroupWork::Stop(work.clone()) });
        let jobs = jobs.collect();
        let (results, lookup_errors) =
            Box::pin(commit::run_within(&self.context, self.destination(), self.gate(), jobs, coordinators))
                .await;
        let lookup_errors = problems::by_subject(lookup_errors);
        let mut results: BTreeMap<_, _> =
            results.into_iter().map(|result| (result.group.clone(), result)).collect();
        let ledger = self.context.locks.commit_ledger();
        let mut outcomes = BTreeMap::new();
        for (group, work) in work {
            let result = results.remove(group).unwrap_or_else(|| {
                let error = problems::of_group(&lookup_errors, group).cloned();
                let error = error.unwrap_or_else(|| {
                    Problem::of_link(ProblemKind::Failed, "the destination named no coordinator")
                });
                GroupResult::unread(group, GroupCommitError::Failed(error))
            });
            outcomes.insert(group.clone(), GroupOutcome::of(work, result, &ledger));
        }
        outcomes
    }

    fn gate(&self) -> MakeGate {
        let of_set = self.set.gate.clone();
        match &self.settings {
            Some(settings) if !self.is_final() => {
                let of_round = self.context.gate(settings);
                Arc::new(move |mirrors| all_open([of_set.clone(), of_round(mirrors)]))
            }
            _ => Arc::new(move |_| of_set.clone()),
        }
    }
}
