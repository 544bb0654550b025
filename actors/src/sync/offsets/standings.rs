//! Where a link's groups stand at both ends, for whoever asks. Moves none of them: that is the sync's, whose rounds may
//! have done it a moment later.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::positions::SAVED_FROM_LEVEL;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use kafka::client::{Client, Dial};
use kafka::fetch::TopicPartition;
use kafka::groups::{self, GroupOffset, GroupOffsets, Question};
use kafka::{Error, ErrorCode};

use super::ledger::recorded_author;
use super::plan::{self, Author, Plan, Rules, Targets};
use super::read::{self, GROUP_ID_NOT_FOUND, GROUPS_A_REQUEST, REQUESTS_MAX, Side, of_group, told};
use super::settings::{ENABLE, OffsetSettings};
use super::{TOLD_MAX, in_words};
use crate::many::all;
use crate::preflight::{PreflightError, client_configs};
use crate::sync::found::{Errors, Found};

/// Of groups that aren't in step so many partitions are named.
const ROWS_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standings {
    /// That are synced, and have positions in what is mirrored.
    pub groups: usize,
    /// Where one doesn't stand as it is to; the first 1,000.
    pub out_of_step: Vec<OutOfStep>,
    /// How many there are beyond those.
    pub more: usize,
    /// What can't be told, and why.
    pub errors: Vec<String>,
}

/// One group in one mirror partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutOfStep {
    pub group: String,
    pub mirror: TopicPartition,
    /// Where it stands at the source. The sync goes no further than the mirror has got.
    pub wanted: i64,
    /// None: it has no position there.
    pub found: Option<i64>,
    /// By a position of its own, which stays.
    pub is_ahead: bool,
    /// Only the mirror's owner can tell whether the position is ahead, because it may be a recent commit of that node.
    pub needs_owner: bool,
}

/// Looks at every group that the link syncs.
///
/// # Errors
/// When a cluster doesn't answer, or the link syncs no groups.
pub async fn look(dial: Arc<dyn Dial>, catalog: &Catalog, link: &Link) -> Result<Standings, PreflightError> {
    let settings = settings(link)?;
    let (source, destination) = clients(dial, catalog, link)?;
    let mirrors = mirrors(link);
    let looked = read::look(&source, &destination, &mirrors).await;
    let (at_source, _, mirrors, errors) = looked.map_err(|error| PreflightError::Unreachable {
        cluster: format!("source or destination of link '{}'", link.name),
        message: error.message,
    })?;
    let mut found = Found { errors, ..Found::default() };
    let is_meant = |group: &str| settings.filters.includes(group);
    let groups = read::groups(Side::Source, &source, &at_source, is_meant).await;
    found.add(groups.errors);
    let mut positions = groups.positions;
    read::keep_mirrored(&mut positions, &mirrors);
    let by_source = by_source(&mirrors);
    let wanted = positions
        .iter()
        .map(|(group, offsets)| (settings.at_destination(group), as_at_source(offsets, &by_source)));
    let (there, errors) = at_destination_of(&destination, wanted.collect()).await;
    found.add(errors);
    let mut standings = Standings { groups: positions.len(), ..Standings::default() };
    let rules =
        Rules { policy: settings.policy, renews: false, keeps_marks: catalog.level() < SAVED_FROM_LEVEL };
    let is_synced = |topic: &str| link.mirrors.get(topic).is_some_and(|mirror| link.mirrors_now(mirror));
    for (group, targets, there) in there {
        let plan = plan::plan(&targets, &there, rules, |at, found| {
            recorded_author(found, catalog.saved_position(&link.key(&at.topic), &group, at.partition))
        });
        standings.add(&group, &targets, &there, &plan, is_synced);
    }
    standings.out_of_step.sort_by(|a, b| (&a.group, &a.mirror).cmp(&(&b.group, &b.mirror)));
    standings.more = standings.out_of_step.len().saturating_sub(ROWS_MAX);
    standings.out_of_step.truncate(ROWS_MAX);
    standings.errors = found.bounded(TOLD_MAX).errors.into_iter().map(in_words).collect();
    Ok(standings)
}

impl Standings {
    fn add(
        &mut self,
        group: &str,
        targets: &Targets,
        there: &GroupOffsets,
        plan: &Plan,
        is_synced: impl Fn(&str) -> bool,
    ) {
        let row = |mirror: &TopicPartition, is_ahead| OutOfStep {
            group: group.to_owned(),
            mirror: mirror.clone(),
            wanted: targets[mirror].offset,
            found: there.get(mirror).map(|found| found.offset),
            is_ahead,
            needs_owner: false,
        };
        self.out_of_step.extend(plan.commits.keys().map(|mirror| row(mirror, false)));
        self.out_of_step.extend(plan.kept.iter().map(|kept| OutOfStep {
            needs_owner: kept.author == Author::Unknown && is_synced(&kept.partition.topic),
            ..row(&kept.partition, true)
        }));
    }
}

pub(super) fn settings(link: &Link) -> Result<OffsetSettings, PreflightError> {
    OffsetSettings::of(&link.configs).ok_or_else(|| PreflightError::Invalid {
        field: ENABLE.into(),
        message: format!("link '{}' doesn't sync group offsets; set it to true", link.name),
    })
}

pub(super) fn clients(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
) -> Result<(Client, Client), PreflightError> {
    let (source, destination) = client_configs(catalog, link)?;
    let source = Client::of_cluster(source, dial.clone(), link.source_cluster_id.clone());
    Ok((source, Client::of_cluster(destination, dial, link.destination_cluster_id.clone())))
}

/// Also those that are paused, have failed or aren't set up: groups don't stand as at the source there, which is to be
/// told.
pub(super) fn mirrors(link: &Link) -> Vec<Arc<MirrorTopic>> {
    link.mirrors
        .values()
        .filter(|mirror| mirror.status != MirrorStatus::Stopped && !mirror.is_unproven())
        .cloned()
        .collect()
}

type BySource<'a> = BTreeMap<&'a Arc<str>, Vec<&'a Arc<MirrorTopic>>>;

fn by_source<'a>(mirrors: &[&'a Arc<MirrorTopic>]) -> BySource<'a> {
    let mut by_source = BySource::new();
    for mirror in mirrors {
        by_source.entry(&mirror.source_topic).or_default().push(*mirror);
    }
    by_source
}

fn as_at_source(offsets: &GroupOffsets, mirrors: &BySource<'_>) -> Targets {
    let of = |(at, position): (&TopicPartition, &GroupOffset)| {
        let partition = at.partition;
        let row = move |mirror: &&Arc<MirrorTopic>| {
            (
                TopicPartition { topic: mirror.name.clone(), partition },
                plan::target(position, mirror.begins(partition as usize), i64::MAX),
            )
        };
        mirrors.get(&at.topic).into_iter().flatten().map(row).collect::<Vec<_>>()
    };
    offsets.iter().flat_map(of).collect()
}

type There = Vec<(String, Targets, GroupOffsets)>;

/// Where groups stand in what they are to stand in.
async fn at_destination_of(client: &Client, targets: BTreeMap<String, Targets>) -> (There, Errors) {
    let names: Vec<&str> = targets.keys().map(String::as_str).collect();
    let mut coordinators = BTreeMap::new();
    let mut found = Found {
        errors: read::find_coordinators(client, &names, &mut coordinators).await,
        ..Found::default()
    };
    let mut by_coordinator: BTreeMap<i32, Vec<(String, Targets)>> = BTreeMap::new();
    for (group, targets) in targets {
        if let Some(coordinator) = coordinators.get(&group) {
            by_coordinator.entry(*coordinator).or_default().push((group, targets));
        }
    }
    let some = by_coordinator.into_iter().flat_map(|(coordinator, groups)| {
        let chunks: Vec<_> = groups.chunks(GROUPS_A_REQUEST).map(<[_]>::to_vec).collect();
        chunks.into_iter().map(move |some| positions(client.clone(), coordinator, some))
    });
    let mut there = There::new();
    for answer in all(REQUESTS_MAX, some.collect()).await {
        let groups = match answer {
            Ok(groups) => groups,
            Err(error) => {
                found.tell(told(Side::Destination, &error));
                continue;
            }
        };
        for (group, targets, offsets) in groups {
            match offsets {
                Ok(offsets) => there.push((group, targets, offsets)),
                Err(GROUP_ID_NOT_FOUND) => there.push((group, targets, GroupOffsets::new())),
                Err(code) => drop(found.errors.insert(group.into(), of_group(Side::Destination, code))),
            }
        }
    }
    (there, found.errors)
}

type Asked = Vec<(String, Targets, Result<GroupOffsets, ErrorCode>)>;

async fn positions(client: Client, coordinator: i32, groups: Vec<(String, Targets)>) -> Result<Asked, Error> {
    let questions =
        groups.iter().map(|(group, targets)| Question { group, partitions: Some(targets.keys().collect()) });
    let questions: Vec<Question<'_>> = questions.collect();
    let mut found = groups::offsets(&client.control(coordinator).await?, &questions, false).await?;
    let answered = groups.into_iter().map(|(group, targets)| {
        let offsets = found.remove(&group).unwrap_or(Err(GROUP_ID_NOT_FOUND));
        (group, targets, offsets)
    });
    Ok(answered.collect())
}

#[cfg(test)]
mod tests {
    use catalog::Prefix;
    use catalog::model::MirrorPartition;

    use super::super::plan::{LEGACY_MARK, Policy};
    use super::*;
    use crate::fixture;

    #[test]
    fn a_group_is_to_stand_in_each_mirror_where_it_stands_at_the_source_however_far_that_has_got() {
        let source: Arc<str> = "orders".into();
        let at = |topic: &str| TopicPartition { topic: topic.into(), partition: 1 };
        let offsets = [(at(&source), GroupOffset::new(500, "m"))].into();
        let later = Some(Prefix { log_start: 700, settled: true });
        let partitions = |prefix| vec![MirrorPartition { prefix, ..MirrorPartition::default() }; 2];
        let link = fixture::link(&[("a", partitions(None)), ("b", partitions(later))]);
        let mirrors = BySource::from([(&source, link.mirrors.values().collect())]);
        assert_eq!(
            as_at_source(&offsets, &mirrors),
            [(at("a"), GroupOffset::new(500, "m")), (at("b"), GroupOffset::new(700, ""))].into()
        );
    }

    #[test]
    fn who_does_not_stand_as_it_is_to_is_told_with_both_positions() {
        let at = |partition| TopicPartition { topic: "orders".into(), partition };
        let offset = GroupOffset::new;
        let targets: Targets = (0..).zip([40, 50, 60, 70]).map(|(p, to)| (at(p), offset(to, ""))).collect();
        let there =
            [(at(0), offset(40, "")), (at(1), offset(90, "")), (at(2), offset(61, LEGACY_MARK))].into();
        let told = |policy| {
            let mut standings = Standings::default();
            let rules = Rules { policy, renews: false, keeps_marks: false };
            let plan = plan::plan(&targets, &there, rules, |_, found| recorded_author(found, None));
            standings.add("app", &targets, &there, &plan, |_| true);
            assert!(standings.out_of_step.iter().all(|row| row.needs_owner == row.is_ahead));
            let row = |row: &OutOfStep| (row.mirror.partition, row.wanted, row.found, row.is_ahead);
            standings.out_of_step.iter().map(row).collect::<Vec<_>>()
        };
        assert_eq!(
            told(Policy::NoRewind),
            [(2, 60, Some(61), false), (3, 70, None, false), (1, 50, Some(90), true)]
        );
        assert_eq!(
            told(Policy::Source),
            [(1, 50, Some(90), false), (2, 60, Some(61), false), (3, 70, None, false)]
        );
    }
}
