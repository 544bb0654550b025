//! Copies the commits that clients make on a mirror to its source topic, for all groups with
//! `consumer.offset.sync.back.enable`, and otherwise for the shared groups of reversed waves.
//!
//! This step runs before each round and shares its ledger, so Lockstep's own commits are never sent back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::link_operation::OperationKind;
use catalog::risks::RiskKind;
use catalog::{Link, MirrorTopic};
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::support::concurrency::join_unordered;
use kafka::Error;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffsets;
use kafka::net::connection::Gate;
use offset_rules::back::{BackSyncStep, Position, may_write_source};
use offset_rules::kept::list;
use offset_rules::own_readers::copies_among;
use offset_rules::plan::{Author, original};
use offset_rules::settings::OffsetSettings;
use tokio::time::Instant;

use super::cache::RENEW_INTERVAL;
use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::findings::{Findings, GroupsByTopic};
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::requests::{REQUESTS_MAX, write};
use crate::sync::permit;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

const DETAIL: &str =
    "the offset sync cannot copy the positions of these groups from the mirror to the source topic";

/// The state between rounds.
#[derive(Default)]
pub struct BackSync {
    scan: GroupScan,
    coordinators: BTreeMap<String, i32>,
    renewed_at: Option<Instant>,
}

impl BackSync {
    pub(super) async fn run(
        &mut self,
        context: &OffsetSyncContext,
        (link, settings): (&Link, &OffsetSettings),
        mirrors: &[Arc<MirrorTopic>],
    ) -> Findings {
        let mut findings = Findings::default();
        let round = BackRound { context, link, settings };
        if !settings.syncs_back {
            round.observe_inherited(mirrors, &mut findings).await;
        }
        let carries_groups = settings.carries_groups(&context.applied.catalog, link);
        if !(settings.syncs_back || carries_groups) || mirrors.is_empty() {
            findings.set_risk(mirrors, RiskKind::GroupNotSyncedBack, DETAIL, &GroupsByTopic::new());
            return findings;
        }
        match round.run(self, mirrors, &mut findings).await {
            Ok(left) if findings.is_complete() => {
                findings.set_risk(mirrors, RiskKind::GroupNotSyncedBack, DETAIL, &left);
            }
            Ok(_) => {}
            Err(error) => findings.problems.push(error),
        }
        findings
    }
}

struct BackRound<'a> {
    context: &'a OffsetSyncContext,
    link: &'a Link,
    settings: &'a OffsetSettings,
}

impl BackRound<'_> {
    /// Enters the positions from before a reversal, a revert or a recovery into the ledger. A round reads only those that
    /// the source has too, so any other would later count as a new commit, and would stay ahead of the source.
    async fn observe_inherited(&self, mirrors: &[Arc<MirrorTopic>], findings: &mut Findings) {
        let latest = self.link.operations.latest.as_ref();
        let has_lost_authors = self.link.ownership.generation > 0
            || latest.is_some_and(|operation| operation.kind == OperationKind::Revert);
        let is_unread = |mirror: &&Arc<MirrorTopic>| {
            (has_lost_authors || mirror.former_source.is_some())
                && !self.context.locks.commit_ledger().is_watched(&mirror.name)
        };
        let unread: Vec<_> = mirrors.iter().filter(is_unread).cloned().collect();
        if unread.is_empty() {
            return;
        }
        if let Err(error) = self.read_mirrors(&mut BackSync::default(), &unread, |_| true, findings).await {
            findings.problems.push(error);
        }
    }

    /// Returns the groups whose positions were refused.
    async fn run(
        &self,
        state: &mut BackSync,
        mirrors: &[Arc<MirrorTopic>],
        findings: &mut Findings,
    ) -> Result<GroupsByTopic, Problem> {
        let Self { context, link, settings, .. } = *self;
        let (source, destination) = (context.clusters.group_source(), context.clusters.group_destination());
        let positions = self
            .read_mirrors(
                state,
                mirrors,
                |group| settings.sends_back(&context.applied.catalog, link, group),
                findings,
            )
            .await?;
        let mut left = GroupsByTopic::new();
        if positions.is_empty() {
            return Ok(left);
        }
        let mut wanted = Wanted::new();
        for (group, positions) in &positions {
            wanted
                .insert(group.clone(), positions.iter().map(|position| position.original.clone()).collect());
        }
        // The round that follows reports the errors of topics.
        let (brokers, metadata, verified, _) = read::verify_topics(source, destination, mirrors).await?;
        let partitions: BTreeSet<&TopicPartition> = wanted.values().flatten().collect();
        let (ranges, _) = read::log_ends(destination, &metadata, &verified, &partitions).await;
        state.coordinators.retain(|_, broker| brokers.brokers.contains_key(broker));
        let (at_source, errors) =
            read::named_groups((Side::Source, source), &wanted, &mut state.coordinators).await;
        findings.problems.extend(errors);
        let mut commits = Vec::new();
        for (id, positions) in &positions {
            let Some((at_source, broker)) = at_source.get(id).zip(state.coordinators.get(id)) else {
                continue;
            };
            let (group, mut due, mut refused) = (settings.at_destination(id), Vec::new(), Vec::new());
            let copies = copies_among(link, &group, at_source);
            for position in positions {
                let Position { mirror, original, found, .. } = position;
                let range = ranges.get(original).into_iter().flatten().find(|range| range.mirror == *mirror);
                let Some(offsets) = range.and_then(|of| Some((of.start_offset, of.log_end?))) else {
                    continue;
                };
                let may_write =
                    || may_write_source(&context.applied.catalog, link, &link.mirrors[&mirror.topic]);
                let step = match copies.contains_key(original) {
                    true => position.step_over_copy(offsets),
                    false => position.step(at_source.get(original), offsets),
                };
                let step = match step {
                    BackSyncStep::Commit if !may_write() => {
                        BackSyncStep::Refuse("the source topic is a STOPPED mirror")
                    }
                    step => step,
                };
                match step {
                    BackSyncStep::Nothing => {}
                    BackSyncStep::Confirm => self.confirm(&group, position),
                    BackSyncStep::Commit => due.push(position),
                    BackSyncStep::Refuse(why) => {
                        left.entry(mirror.topic.clone()).or_default().insert(group.clone());
                        refused.push(format!(
                            "{}[{}] at {} ({why})",
                            mirror.topic, mirror.partition, found.offset
                        ));
                    }
                }
            }
            if let Some(refused) = list(refused.into_iter()) {
                findings.add_remark(&group, format!("not synced back: {refused}"));
            }
            if !due.is_empty() {
                commits.push(self.commit(id, *broker, due));
            }
        }
        let failed = join_unordered(REQUESTS_MAX, commits).await.into_iter().flatten();
        findings.problems.extend(failed);
        Ok(left)
    }

    /// Returns the positions that may need a commit, by the groups' ids at the source.
    async fn read_mirrors(
        &self,
        state: &mut BackSync,
        mirrors: &[Arc<MirrorTopic>],
        is_wanted: impl Fn(&str) -> bool,
        findings: &mut Findings,
    ) -> Result<BTreeMap<String, Vec<Position>>, Problem> {
        let Self { context, link, settings, .. } = *self;
        let client = context.clusters.group_destination();
        let brokers = client.metadata(Some(&[])).await;
        let brokers =
            brokers.map_err(|error| problems::of_request(Side::Destination, Request::Read, &error))?;
        let topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
        let is_selected = |group: &str| settings.at_source(group).is_some() && is_wanted(group);
        let groups = state.scan.read(Side::Destination, (client, &brokers), is_selected, topics).await;
        findings.problems.extend(groups.errors);
        let renews = state.renewed_at.is_none_or(|at| at.elapsed() >= RENEW_INTERVAL);
        if renews {
            state.renewed_at = Some(Instant::now());
        }
        let mut positions: BTreeMap<String, Vec<Position>> = BTreeMap::new();
        for (group, offsets) in groups.positions {
            let Some(id) = settings.at_source(&group) else { continue };
            for (mirror, found) in offsets {
                let Some(original) = original(link, &mirror) else { continue };
                let author = context.author(&group, &mirror, &found);
                if author != Author::Lockstep && (renews || author != Author::SyncedBack) {
                    let last_synced_back = context.locks.commit_ledger().last_synced_back(&group, &mirror);
                    let awaits_wave = settings.awaits_wave(&context.applied.catalog, link, &group);
                    let position =
                        Position { mirror, original, found, author, last_synced_back, awaits_wave };
                    positions.entry(id.to_owned()).or_default().push(position);
                }
            }
        }
        Ok(positions)
    }

    fn confirm(&self, group: &str, Position { mirror, found, .. }: &Position) {
        self.context.locks.commit_ledger().set_synced_back(group, mirror, found, Instant::now());
    }

    /// Commits one group's positions at the source, and returns its error. The next round repeats a failed commit.
    async fn commit(&self, id: &str, broker: i32, due: Vec<&Position>) -> Option<Problem> {
        let offsets: GroupOffsets = due.iter().map(|due| (due.original.clone(), due.found.clone())).collect();
        let sent = async {
            let connection = self.context.clusters.group_source().group_connection(broker).await?;
            // This commit holds no write guard, because a failover must not wait for a lost source.
            write::commit(&connection, id, &offsets, self.gate(&due)).await
        };
        let group = self.settings.at_destination(id);
        let error = match sent.await {
            Ok(()) => {
                due.iter().for_each(|position| self.confirm(&group, position));
                return None;
            }
            Err(Error::NotSent { .. }) => return None,
            Err(error) => error,
        };
        let problem = problems::of_request(Side::Source, Request::CommitBack, &error);
        // Members keep a position from expiring, so a refused renewal is no error.
        let is_renewal = due.iter().all(|due| due.author == Author::SyncedBack);
        if problem.kind == ProblemKind::GroupInUse && is_renewal {
            return None;
        }
        Some(problem.about(Subject::Group(group.into())))
    }

    /// Returns the gate of the sync, which also closes when a source topic stops as a mirror.
    fn gate(&self, due: &[&Position]) -> Gate {
        let mirrors = self.context.producers(due.iter().map(|position| &position.mirror));
        let may_sync = self.context.gate(self.settings)(mirrors.clone());
        let id = self.link.id.clone();
        permit::narrow(may_sync, &*self.context.catalog, move |catalog| {
            let Some(link) = catalog.links.get(&id) else { return false };
            let mut mirrors = mirrors.keys().filter_map(|topic| link.mirrors.get(topic));
            mirrors.all(|mirror| may_write_source(catalog, link, mirror))
        })
    }
}
