//! Compares the committed offsets of a link's groups in both clusters, on request. The comparison commits
//! nothing, and a sync round may remove a reported difference a moment later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::{LISTED_MAX, MESSAGE_NAMES_MAX};
use api_model::text;
use catalog::positions::SavedPosition;
use catalog::risks::RiskKind;
use catalog::{Catalog, Link, MirrorTopic};
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::preflight_error::PreflightError;
use data_path::status::group_states::GroupStates;
use data_path::status::problem::Problem;
use futures_util::future::BoxFuture;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};
use offset_rules::kept;
use offset_rules::ledger::recorded_author;
use offset_rules::own_readers::Copies;
use offset_rules::plan::{self, Author, Rules, Targets};
use offset_rules::settings::OffsetSettings;
use offset_rules::stray::{self, StraySearch};

use crate::sync::group_offsets::comparison::{
    CommitsBelowStart, IN_SYNC_MAX, InSyncOffset, OffsetReport, OffsetState, OutOfSyncOffset, ROWS_MAX,
    mirrors, settings, unreachable,
};
use crate::sync::group_offsets::late_starts::LateStarts;
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::rounds::opposite;
use crate::sync::group_offsets::{obsolete, share_groups};
use crate::sync::problems;
use crate::sync::side::Side;

/// Compares every group that the link syncs. `owners` decides about the positions whose author the catalog does
/// not show, because they may be recent commits of Lockstep.
///
/// # Errors
/// Returns an error if a cluster does not respond, or if the link does not sync offsets.
pub fn compare<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
    owners: &'a GroupStates,
    now_ms: i64,
) -> BoxFuture<'a, Result<OffsetReport, PreflightError>> {
    Box::pin(async move {
        let settings = settings(link)?;
        let (source, destination) = clients.both(catalog, link)?;
        // No sync gives such a topic an offset until the operator continues, so a wait for it would be in vain.
        let (waiting, mirrors): (Vec<_>, Vec<_>) =
            mirrors(link).into_iter().partition(|mirror| mirror.awaits_preparation());
        let verified = read::verify_topics(&source, &destination, &mirrors).await;
        let (source_brokers, brokers, mirrors, topic_errors) =
            verified.map_err(|error| unreachable(link, error.detail))?;
        let source_topics = mirrors.iter().map(|mirror| mirror.source_topic.clone()).collect();
        let topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
        let [mut source_scan, mut scan, mut opposite_scan] = <[GroupScan; 3]>::default();
        let (groups, listed, opposite) = tokio::join!(
            source_scan.read(
                Side::Source,
                (&source, &source_brokers),
                |id| settings.filters.includes(id),
                source_topics
            ),
            scan.read(
                Side::Destination,
                (&destination, &brokers),
                |id| settings.at_source(id).is_some(),
                topics
            ),
            opposite::compare((&source, &destination), catalog, (link, &settings), &mut opposite_scan),
        );
        let by_source = by_source(&mirrors);
        let (mut targets, mut wanted) = (BTreeMap::new(), Wanted::new());
        let mut commits_below_start = CommitsBelowStart::new();
        let at_source = &mut settings.by_destination_group(groups.positions);
        Copies::take(link, at_source);
        for (group, offsets) in &*at_source {
            commits_below_start.insert(group.clone(), below_start(offsets, &by_source));
            let of_group = source_targets(offsets, &by_source);
            wanted.insert(group.clone(), of_group.keys().cloned().collect());
            targets.insert(group.clone(), of_group);
        }
        // After a failed read, it is not known which positions the source lacks.
        if groups.errors.is_empty() {
            for (group, offsets) in listed.positions {
                wanted.entry(group).or_default().extend(offsets.into_keys());
            }
        }
        let (current, errors) =
            read::named_groups((Side::Destination, &destination), &wanted, &mut BTreeMap::new()).await;
        let rules = Rules { policy: settings.policy, renews: false };
        let mut differences = Differences::default();
        let search = StraySearch { catalog, link, settings: &settings, at_source, listed: &groups.listed };
        for (group, current) in &current {
            let record =
                |at: &TopicPartition| catalog.saved_position(&link.key(&at.topic), group, at.partition);
            let comparison = Comparison {
                link,
                rules,
                syncs_back: settings.sends_back(catalog, link, group),
                follows_source: search.follows_source(group),
                owners,
                now_ms,
            };
            comparison.add(
                group,
                &targets.remove(group).unwrap_or_default(),
                current,
                record,
                &mut differences,
            );
        }
        let unconfirmed = confirm_obsolete(&source, link, &settings, &mut differences.rows).await;
        let hidden = link.risks.get(&RiskKind::GroupsHidden).map(|risk| &risk.observed.detail);
        let compared = Vec::from_iter(mirrors.iter().map(|mirror| &***mirror));
        let skipping = LateStarts::read((&source, &destination), &compared, at_source).await;
        let remarks = [
            skipping.map_or_else(Some, |skipping| skipping.remark()),
            hidden.map(|detail| format!("some groups may not have been compared, because {detail}")),
            waiting_remark(link, &waiting),
            moved_remark(&mirrors),
            opposite.remark(),
            kept::quoted(&differences.abandoned).map(obsolete::abandoned_remark),
            kept::quoted(&differences.only_at_destination).map(|groups| {
                format!(
                    "some offsets of {groups} exist only at the destination, so they were not compared; the source has no \
                     such group in these topics, or only an old copy. Sync a group's offsets back before it moves to the source"
                )
            }),
            // The sync itself does not need a destination that lists its groups.
            problems::first(listed.errors).map(|error| {
                format!("not all offsets that only the destination has were checked: {}", error.message())
            }),
        ];
        let errors =
            problems::merge([topic_errors, groups.errors, errors, unconfirmed, opposite.errors].concat());
        let mut errors = Problem::limit(errors, LISTED_MAX);
        errors.sort_by(|one, other| one.subject.cmp(&other.subject));
        let mut rows = differences.rows;
        rows.extend(opposite.rows);
        rows.sort_by(|a, b| (&a.group, &a.mirror).cmp(&(&b.group, &b.mirror)));
        let more = rows.len().saturating_sub(ROWS_MAX);
        rows.truncate(ROWS_MAX);
        let mut report = OffsetReport {
            groups: at_source.len(),
            out_of_sync: rows,
            more,
            in_sync: differences.in_sync,
            more_in_sync: differences.more_in_sync,
            commits_below_start,
            errors: errors.iter().map(Problem::message).collect(),
            remarks: remarks.into_iter().flatten().collect(),
        };
        let clients = (&source, &destination);
        share_groups::commands::add_to_report(
            &mut report,
            clients,
            (link, &mirrors),
            &groups.share_groups,
            owners,
        )
        .await;
        Ok(report)
    })
}

/// Keeps an obsolete offset only if the source confirms by name that it is gone. Returns the errors of that read.
async fn confirm_obsolete(
    source: &kafka::Client,
    link: &Link,
    settings: &OffsetSettings,
    rows: &mut Vec<OutOfSyncOffset>,
) -> Vec<Problem> {
    let original = |row: &OutOfSyncOffset| {
        let group = settings.at_source(&row.group).filter(|_| row.state == OffsetState::Obsolete)?;
        Some((group.to_owned(), plan::original(link, &row.mirror)?))
    };
    let mut wanted = Wanted::new();
    for (group, at) in rows.iter().filter_map(original) {
        wanted.entry(group).or_default().insert(at);
    }
    let (found, errors) = read::named_groups((Side::Source, source), &wanted, &mut BTreeMap::new()).await;
    rows.retain_mut(|row| {
        let Some((group, at)) = original(row) else { return true };
        let Some(offsets) = found.get(&group) else { return false };
        if let Some(position) = offsets.get(&at) {
            row.wanted = Some(position.offset);
            row.state = OffsetState::Pending;
        }
        row.wanted != row.found
    });
    errors
}

fn waiting_remark(link: &Link, waiting: &[Arc<MirrorTopic>]) -> Option<String> {
    (!waiting.is_empty()).then(|| {
        format!(
            "the offsets in {} were not compared, and are synced only after the preparation; run 'lockstep link prepare {}'",
            text::named("topic", waiting.iter().map(|mirror| &mirror.name), MESSAGE_NAMES_MAX),
            link.name
        )
    })
}

fn moved_remark(mirrors: &[&Arc<MirrorTopic>]) -> Option<String> {
    let risks = mirrors.iter().filter_map(|mirror| mirror.risks.get(&RiskKind::GroupMovedForward));
    let groups: BTreeSet<_> = risks.flat_map(|risk| &risk.observed.groups.first).collect();
    kept::quoted(groups).map(|groups| {
        format!(
            "the sync has moved {groups} forward over another client's commits, so consumers may skip records"
        )
    })
}

struct Comparison<'a> {
    link: &'a Link,
    rules: Rules,
    syncs_back: bool,
    /// True if an offset that only the destination has is stray.
    follows_source: bool,
    owners: &'a GroupStates,
    now_ms: i64,
}

#[derive(Default)]
struct Differences {
    rows: Vec<OutOfSyncOffset>,
    in_sync: Vec<InSyncOffset>,
    more_in_sync: usize,
    abandoned: BTreeSet<String>,
    only_at_destination: BTreeSet<String>,
}

impl Comparison<'_> {
    fn add(
        &self,
        group: &str,
        targets: &Targets,
        current: &GroupOffsets,
        record: impl Fn(&TopicPartition) -> Option<SavedPosition>,
        differences: &mut Differences,
    ) {
        let Self { link, owners, .. } = *self;
        let mut in_sync: BTreeMap<_, _> = targets.iter().collect();
        let mut add = |mirror: &TopicPartition, state| {
            in_sync.remove(mirror);
            let (wanted, found) =
                (targets.get(mirror).map(|at| at.offset), current.get(mirror).map(|at| at.offset));
            let (group, mirror) = (group.to_owned(), mirror.clone());
            differences.rows.push(OutOfSyncOffset { group, mirror, wanted, found, state });
        };
        let plan = plan::plan(targets, current, self.rules, |at, found| recorded_author(found, record(at)));
        for at in plan.commits.keys() {
            let is_kept = current.get(at).is_some_and(|found| {
                owners.behind.contains(group) && recorded_author(found, record(at)) == Author::Unknown
            });
            add(at, if is_kept { OffsetState::Behind } else { OffsetState::Pending });
        }
        plan.behind.iter().for_each(|kept| add(&kept.partition, OffsetState::Behind));
        for kept in &plan.kept {
            let is_synced = link.mirrors.get(&kept.partition.topic).is_some_and(|m| link.is_mirroring(m));
            let state = match kept.author {
                _ if !is_synced || owners.is_ahead(group) => OffsetState::Ahead,
                Author::Other | Author::Unknown if self.syncs_back => OffsetState::PendingBack,
                Author::Unknown => OffsetState::Pending,
                _ => OffsetState::Ahead,
            };
            add(&kept.partition, state);
        }
        for (at, found) in current.iter().filter(|(at, _)| !targets.contains_key(*at)) {
            match recorded_author(found, record(at)) {
                Author::Lockstep
                    if plan::is_marked(found) || obsolete::is_abandoned(found, record(at), self.now_ms) =>
                {
                    differences.abandoned.insert(group.to_owned());
                }
                Author::Lockstep => add(at, OffsetState::Obsolete),
                Author::Unknown if owners.obsolete.contains(group) => add(at, OffsetState::Obsolete),
                Author::Other | Author::Unknown if self.syncs_back => add(at, OffsetState::PendingBack),
                _ if self.follows_source && !stray::can_skip(link, at, found) => {}
                _ if self.follows_source => add(at, OffsetState::Obsolete),
                _ => drop(differences.only_at_destination.insert(group.to_owned())),
            }
        }
        let room = IN_SYNC_MAX - differences.in_sync.len();
        differences.more_in_sync += in_sync.len().saturating_sub(room);
        differences.in_sync.extend(in_sync.into_iter().take(room).map(|(mirror, position)| InSyncOffset {
            group: group.to_owned(),
            mirror: mirror.clone(),
            offset: position.offset,
        }));
    }
}

type BySource<'a> = BTreeMap<&'a Arc<str>, Vec<&'a Arc<MirrorTopic>>>;

fn by_source<'a>(mirrors: &[&'a Arc<MirrorTopic>]) -> BySource<'a> {
    let mut by_source = BySource::new();
    for mirror in mirrors {
        by_source.entry(&mirror.source_topic).or_default().push(*mirror);
    }
    by_source
}

fn below_start(offsets: &GroupOffsets, mirrors: &BySource<'_>) -> BTreeMap<TopicPartition, i64> {
    let mut found = BTreeMap::new();
    for (at, position) in offsets {
        for mirror in mirrors.get(&at.topic).into_iter().flatten() {
            if position.offset < mirror.start_offset(at.partition as usize) {
                found.insert(
                    TopicPartition { topic: mirror.name.clone(), partition: at.partition },
                    position.offset,
                );
            }
        }
    }
    found
}

fn source_targets(offsets: &GroupOffsets, mirrors: &BySource<'_>) -> Targets {
    let of = |(at, position): (&TopicPartition, &GroupOffset)| {
        let partition = at.partition;
        let row = move |mirror: &&Arc<MirrorTopic>| {
            (
                TopicPartition { topic: mirror.name.clone(), partition },
                plan::target(position, mirror.start_offset(partition as usize), i64::MAX),
            )
        };
        mirrors.get(&at.topic).into_iter().flatten().map(row).collect::<Vec<_>>()
    };
    offsets.iter().flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    use catalog::Prefix;
    use catalog::model::MirrorPartition;
    use data_path::support::fixture;

    use super::*;
    use offset_rules::plan::{LEGACY_MARK, OffsetSyncPolicy};

    #[test]
    fn targets_are_not_clamped_to_the_mirrors_end() {
        let source: Arc<str> = "orders".into();
        let at = |topic: &str| TopicPartition { topic: topic.into(), partition: 1 };
        let offsets = [(at(&source), GroupOffset::new(500, "m"))].into();
        let later = Some(Prefix { log_start: 700, settled: true });
        let partitions = |prefix| vec![MirrorPartition { prefix, ..MirrorPartition::default() }; 2];
        let link = fixture::link(&[("a", partitions(None)), ("b", partitions(later))]);
        let mirrors = BySource::from([(&source, link.mirrors.values().collect())]);
        assert_eq!(below_start(&offsets, &mirrors), [(at("b"), 500)].into());
        assert_eq!(
            source_targets(&offsets, &mirrors),
            [(at("a"), GroupOffset::new(500, "m")), (at("b"), GroupOffset::new(700, ""))].into()
        );
    }

    fn at(partition: i32) -> TopicPartition {
        TopicPartition { topic: "orders".into(), partition }
    }

    #[test]
    fn an_out_of_sync_partition_is_reported_with_both_offsets() {
        use OffsetState::{Ahead, Pending};
        let (offset, link) = (GroupOffset::new, fixture::link(&[("orders", vec![])]));
        let targets: Targets = (0..).zip([40, 50, 60, 70]).map(|(p, to)| (at(p), offset(to, ""))).collect();
        let current =
            [(at(0), offset(40, "")), (at(1), offset(90, "")), (at(2), offset(61, LEGACY_MARK))].into();
        let rows = |policy, ahead: &str| {
            let owners = GroupStates { ahead: [ahead.to_owned()].into(), ..GroupStates::default() };
            let (rules, mut found) = (Rules { policy, renews: false }, Differences::default());
            let comparison = Comparison {
                link: &link,
                rules,
                syncs_back: false,
                follows_source: false,
                owners: &owners,
                now_ms: 0,
            };
            comparison.add("app", &targets, &current, |_| None, &mut found);
            assert_eq!(found.in_sync, [InSyncOffset { group: "app".into(), mirror: at(0), offset: 40 }]);
            found.rows.iter().map(|row| (row.wanted, row.found, row.state)).collect::<Vec<_>>()
        };
        let (marked, missing) = ((Some(60), Some(61), Pending), (Some(70), None, Pending));
        let unknown = |state| (Some(50), Some(90), state);
        assert_eq!(rows(OffsetSyncPolicy::NoRewind, "app"), [marked, missing, unknown(Ahead)]);
        assert_eq!(rows(OffsetSyncPolicy::NoRewind, "other"), [marked, missing, unknown(Pending)]);
        assert_eq!(rows(OffsetSyncPolicy::Source, "app"), [unknown(Pending), marked, missing]);
    }

    #[test]
    fn in_sync_positions_beyond_the_limit_are_only_counted() {
        let (link, owners) = (fixture::link(&[("orders", vec![])]), GroupStates::default());
        let rules = Rules { policy: OffsetSyncPolicy::NoRewind, renews: false };
        let comparison = Comparison {
            link: &link,
            rules,
            syncs_back: false,
            follows_source: false,
            owners: &owners,
            now_ms: 0,
        };
        let offsets: Targets = (0..6_000).map(|partition| (at(partition), GroupOffset::new(7, ""))).collect();
        let mut found = Differences::default();
        for group in ["a", "b", "c"] {
            comparison.add(group, &offsets, &offsets, |_| None, &mut found);
        }
        assert_eq!((found.in_sync.len(), found.more_in_sync), (IN_SYNC_MAX, 8_000));
    }

    #[test]
    fn a_position_that_the_source_lacks_differs_only_if_lockstep_synced_it_recently() {
        let (link, owners) = (fixture::link(&[("orders", vec![])]), GroupStates::default());
        let rules = Rules { policy: OffsetSyncPolicy::NoRewind, renews: false };
        let now_ms = 7 * 24 * 3_600_000;
        let comparison = Comparison {
            link: &link,
            rules,
            syncs_back: false,
            follows_source: false,
            owners: &owners,
            now_ms,
        };
        let (current, mut found) = ([(at(0), GroupOffset::new(900, ""))].into(), Differences::default());
        for (group, saved_at_ms) in [("deleted", Some(now_ms)), ("expired", Some(0)), ("local", None)] {
            let fingerprint = catalog::positions::Fingerprint::new(900, "");
            let record = saved_at_ms.map(|saved_at_ms| SavedPosition { fingerprint, saved_at_ms });
            comparison.add(group, &Targets::new(), &current, |_| record, &mut found);
        }
        let rows: Vec<_> = found.rows.iter().map(|row| (row.group.as_str(), row.state)).collect();
        assert_eq!(rows, [("deleted", OffsetState::Obsolete)]);
        assert_eq!(Vec::from_iter(found.abandoned), ["expired"]);
        assert_eq!(Vec::from_iter(found.only_at_destination), ["local"]);
    }
}
