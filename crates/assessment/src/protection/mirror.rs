//! Finds the risks of one mirror topic.

use api_model::LeftOutConfig;
use api_model::ProblemKind::{self, *};
use catalog::hiding::Hiding;
use catalog::model::MirrorPartition;
use catalog::risks::RiskKind;
use catalog::single_replica::ReplicaPhase;
use catalog::stop::{RemarkSubject, Stop, StopKind, total_lost};
use catalog::writers::{FenceDecision, FenceReason};
use catalog::{Feature, Link, MirrorError, MirrorStatus, MirrorTopic};
use data_path::config::topic::{is_compacted, overrides};
use data_path::partition::readers::decide::accepts_fillers;
use data_path::status::fillers::CURE;
use settings::link_keys::GAP_FILL_CLEANER_SEGMENT_MS;
use settings::start_offset::StartOffsetSpec;

use super::checks::{self, Outcome};
use super::finding::Finding;
use super::{BEHIND_FROM_MS, Facts, applications, causes, completed_stop, cut, loss, transactions};
use crate::snapshot::{FleetSnapshot, LinkEnd};
use crate::wording::format_partition_list;

/// A working ACL sync confirms its record every minute, unless its interval is longer.
const ACLS_STALE_FROM_MS: i64 = 300_000;

/// Returns the risks of a mirror that has not stopped.
pub(super) fn of_running(facts: Facts<'_>, mirror: &MirrorTopic) -> Vec<Finding> {
    let Facts { link, snapshot, .. } = facts;
    // The lag check records a divergence during a pause. A partition that runs again compares the logs itself.
    let mut found = recorded(mirror, |kind| kind != LogsDiverged || !link.is_mirroring(mirror));
    found.extend(missing_records(mirror));
    // A topic that waits is missing or empty.
    if !mirror.awaits_preparation() {
        found.extend(fillers(mirror));
    }
    found.extend(applications::of_mirror(mirror));
    found.extend(partitions_where(mirror, has_diverged).map(|named| {
        Finding::new(LogsDiverged, format!("the last records of {named} are not the source's"))
    }));
    found.extend(failure(link, mirror, snapshot));
    found.extend(crowded_out(link, mirror, snapshot));
    if mirror.awaits_preparation() {
        found.push(Finding::new(
            AwaitsPreparation,
            "the topic is not protected while it waits for prepared directories",
        ));
    } else if mirror.producer.is_none() {
        found.push(Finding::new(MirrorNotReady, "the mirror is not set up, so it cannot be failed over"));
    }
    if mirror.status == MirrorStatus::Paused || link.is_paused() {
        found.push(Finding::new(Paused, "mirroring is paused"));
    }
    if !mirror.awaits_preparation()
        && mirror.partitions.iter().any(|p| p.prefix.is_some_and(|prefix| !prefix.settled))
        && (mirror.history_skip.is_some() || may_have_prefix_fillers(facts, mirror))
    {
        let detail = if mirror.history_skip.is_some() {
            "consumers may read the former records of the emptied partitions until their deletion is durable"
        } else {
            "consumers may read any filler records below the first record until their deletion is durable"
        };
        found.push(Finding::new(FillersReadable, detail));
    }
    let own_limits = overrides::values(&mirror.configs);
    if is_compacted(&own_limits)
        || own_limits.iter().any(|(key, value)| key.starts_with("retention.") && value != "-1")
    {
        found.push(Finding::new(
            LateStart,
            "the mirror's own retention may delete records that the source keeps",
        ));
    }
    let refused = snapshot.configs_left_out(link, mirror).into_iter().flatten().rev();
    found.extend(
        refused
            .filter(LeftOutConfig::needs_attention)
            .map(|config| Finding::new(RefusedConfig, config.message)),
    );
    found
}

pub(super) fn single_replica(link: &Link, mirror: &MirrorTopic) -> Option<Finding> {
    let single = link.single_replicas.get(&mirror.name)?;
    let (factor, is_adding) = (single.factor(), single.phase == ReplicaPhase::Adding || mirror.is_fenced());
    let detail = match is_adding {
        true => format!(
            "the first copy had one replica, and Lockstep is adding the others until {factor} are in sync"
        ),
        false => format!(
            "the first copy has one replica, and Lockstep raises that to {factor} when it has caught up"
        ),
    };
    let mut finding = Finding::new(FewerReplicas, detail);
    finding.circumstances.is_first_copy = true;
    Some(finding)
}

/// A prefix gets only markers until its mirror asks to be hidden, unless the link or an older node does without that.
fn may_have_prefix_fillers(facts: Facts<'_>, mirror: &MirrorTopic) -> bool {
    mirror.hiding.as_ref().is_some_and(|hiding| *hiding != Hiding::Over)
        || accepts_fillers(&facts.link.configs)
        || !facts.catalog.supports(Feature::SafeDefaults)
}

pub(super) fn behind(facts: Facts<'_>, mirror: &MirrorTopic) -> Option<Finding> {
    let Facts { link, snapshot, .. } = facts;
    let lag_ms = loss::of_running(link, mirror, snapshot, false).ms.filter(|ms| *ms >= BEHIND_FROM_MS)?;
    // A mirror that waits for an old cut does not compare itself with the source.
    let has_old_cut = cut::holds(mirror) && cut::delay(facts).is_some_and(|delay| delay.kind == CutOld);
    if !link.is_mirroring(mirror) || has_old_cut || transactions::explain_lag(facts, mirror) {
        return None;
    }
    let is_independent = causes::precedes_outage(link, snapshot, lag_ms);
    Some(Finding { is_independent, ..Finding::new(Behind, "the mirror is more than a minute behind") })
}

fn crowded_out(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> Option<Finding> {
    let reports = snapshot.mirrors.get(&link.key(&mirror.name)).filter(|_| link.is_mirroring(mirror))?;
    let cluster = match reports.values().filter_map(|report| report.crowded_out_at).max()? {
        LinkEnd::Source => "source",
        LinkEnd::Destination => "destination",
    };
    let detail = format!("the mirror keeps falling behind while it yields to the {cluster}'s own clients");
    Some(Finding::new(CrowdedOut, detail))
}

fn has_diverged(partition: &MirrorPartition) -> bool {
    partition.divergence.is_some()
        || partition.failure.as_ref().is_some_and(|failure| failure.error == MirrorError::ForeignWrite)
}

/// Returns the failure of a mirror. A partition without its source topic is parked for some minutes before it fails,
/// and has the same problem throughout.
pub(super) fn failure(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> Option<Finding> {
    const MISSING: MirrorError = MirrorError::SourceTopicMayBeDeleted;
    if let Some(failure) =
        mirror.partitions.iter().filter(|p| !has_diverged(p)).find_map(|p| p.failure.as_ref())
    {
        let kind = if failure.error == MISSING { SourceTopicMissing } else { MirrorFailed };
        let error = failure.error.name();
        return Some(Finding::new(
            kind,
            format!("the mirror failed with {error}, and may differ from the source"),
        ));
    }
    let reports = snapshot.mirrors.get(&link.key(&mirror.name))?;
    let rows = reports.values().flat_map(|report| &report.partitions);
    // While a parked partition retries, only its reason names the error.
    let mut errors = rows.filter_map(|row| row.error.as_ref().or(row.health_reason.as_ref()));
    let is_missing = link.is_mirroring(mirror) && errors.any(|text| text.starts_with(MISSING.name()));
    is_missing.then(|| {
        let mut detail = "the source does not have the topic, so it may have been deleted".to_owned();
        if mirror.ordering.holds_offsets() {
            detail.push_str(
                "; the mirror holds back the synced offsets of all groups until the brokers confirm that",
            );
        }
        Finding::new(SourceTopicMissing, detail)
    })
}

/// The result of a link has only a notice for a topic that the source had deleted.
pub(super) fn of_result(facts: Facts<'_>, Outcome { stopped, operation }: Outcome<'_>) -> Vec<Finding> {
    let mirrors = stopped.iter().filter(|mirror| operation.is_none() || !mirror.is_routinely_deleted());
    let own = |mirror: &&MirrorTopic| {
        let mut found = of_stopped(mirror, completed_stop(mirror)?);
        found.extend(single_replica(facts.link, mirror));
        Some(checks::of_topic(&mirror.name, found))
    };
    mirrors.filter_map(own).flatten().collect()
}

/// Returns the risks that a mirror's stop has left.
pub(super) fn of_stopped(mirror: &MirrorTopic, stop: &Stop) -> Vec<Finding> {
    let is_failover = stop.kind == StopKind::FailOver;
    let mut found = missing_records(mirror);
    found.extend(unverified(mirror, stop));
    found.extend(recorded(mirror, |kind| {
        !matches!(kind, HeldForReaders | StopRemark)
            && (!matches!(kind, LogsDiverged | OffsetsNotOrdered) || is_failover)
    }));
    // Another mirror has withdrawn the promise, so this topic's log ends say nothing about its groups.
    for finding in found.iter_mut().filter(|finding| finding.kind == OffsetsNotOrdered) {
        finding.kind = StoppedWithoutOrder;
    }
    let indexes = 0..mirror.partitions.len() as u32;
    let with_gaps: Vec<u32> =
        indexes.filter(|index| loss::left_out_offsets(mirror, *index as usize) > 0).collect();
    found.extend(format_partition_list(&with_gaps).map(|named| {
        Finding::new(
            RecordsLeftOut,
            format!("records of transactions after the cut were left out of {named}"),
        )
    }));
    found.extend(fillers(mirror));
    if is_failover {
        found.extend(applications::of_mirror(mirror));
    }
    found
        .extend(stop.remarks.iter().map(|remark| Finding::new(remark_kind(mirror, stop, remark), &**remark)));
    found
}

fn remark_kind(mirror: &MirrorTopic, stop: &Stop, remark: &str) -> ProblemKind {
    // An older version neither checks a mirror's layout nor records whether a problem concerns the records.
    let hides_loss = mirror.risks.contains_key(&RiskKind::StopProblem) || mirror.facts.destination.is_none();
    // Every failover uses the recorded ACLs, and it uses the recorded configs if its source does not respond.
    let subject = RemarkSubject::of(remark);
    let is_routine = match subject {
        Some(RemarkSubject::RecordedAcls) => mirror
            .acls_as_of_ms
            .is_some_and(|as_of_ms| as_of_ms > 0 && !has_stale_acls(mirror, stop, as_of_ms)),
        Some(RemarkSubject::RecordedConfigs) => total_lost(&stop.ends).is_none(),
        Some(RemarkSubject::ShareGroups) | None => false,
    };
    if subject == Some(RemarkSubject::ShareGroups) {
        ShareGroupsNotSynced
    } else if stop.kind == StopKind::FailOver && is_routine {
        StopNote
    } else if hides_loss {
        UncountedLoss
    } else {
        StopRemark
    }
}

/// Returns true if the recorded ACLs were already old at the last contact with the source.
fn has_stale_acls(mirror: &MirrorTopic, stop: &Stop, as_of_ms: i64) -> bool {
    let last_seen_ms =
        mirror.partitions.iter().filter_map(|partition| Some(partition.last_seen?.at_ms)).max();
    let contact_ms = match last_seen_ms {
        Some(at_ms) if total_lost(&stop.ends).is_none() => at_ms,
        _ => stop.requested_at_ms,
    };
    contact_ms - as_of_ms >= ACLS_STALE_FROM_MS
}

fn recorded(mirror: &MirrorTopic, applies: impl Fn(ProblemKind) -> bool) -> Vec<Finding> {
    let all = mirror.risks.iter().map(|(kind, risk)| Finding::recorded(*kind, risk));
    all.filter(|finding| applies(finding.kind)).collect()
}

fn partitions_where(mirror: &MirrorTopic, is_match: impl Fn(&MirrorPartition) -> bool) -> Option<String> {
    let matching = (0..).zip(&mirror.partitions).filter(|(_, partition)| is_match(partition));
    format_partition_list(&matching.map(|(index, _)| index).collect::<Vec<_>>())
}

/// Returns each difference between the mirror and its source before the end of the log.
pub(super) fn missing_records(mirror: &MirrorTopic) -> Vec<Finding> {
    let mut found = Vec::new();
    // Nobody can recover these records, so an error would leave the mirror DEGRADED permanently.
    let lasting = |detail: String| Finding::new(RecordsSkipped, detail);
    match loss::expired(mirror) + loss::expired_at_stop(mirror) {
        0 => {}
        _ if mirror.is_repartition_topic() => found.push(Finding::new(
            RepartitionPurged,
            "Kafka Streams purged records that it had consumed before they were mirrored",
        )),
        count => found
            .push(lasting(format!("{count} offsets were deleted at the source before they were mirrored"))),
    }
    let deleted = (0u32..).zip(&mirror.partitions).find_map(|(index, p)| Some((index, p.deleted_early?)));
    found.extend(deleted.map(|(index, deleted)| {
        let count = loss::deleted_early(mirror);
        let first = deleted.from;
        let last = deleted.to - 1;
        let detail = format!(
            "the topic deleted {count} offsets earlier than the source: partition {index} has deleted offsets \
             {first} to {last}, which the source still has"
        );
        Finding::new(RecordsMissing, detail)
    }));
    let keyless = loss::keyless(mirror);
    found.extend((keyless > 0).then(|| lasting(format!("{keyless} records without a key were left out"))));
    let start = StartOffsetSpec::from_configs(&mirror.configs);
    if start != StartOffsetSpec::Earliest && mirror.partitions.iter().any(|p| p.prefix.is_some()) {
        found.push(Finding::new(
            LateStart,
            format!("the topic has no records from before its start offset ({start})"),
        ));
    }
    if mirror.partitions.iter().any(|p| p.missed_deletions.is_some()) {
        found.push(Finding::new(
            MissedDeletions,
            "the topic may contain keys that were deleted at the source",
        ));
    }
    found
}

/// Returns one risk for the cleaner fillers on partition leaders, and one for those that only followers hold.
fn fillers(mirror: &MirrorTopic) -> impl Iterator<Item = Finding> {
    let named = |is_on_leader| {
        partitions_where(mirror, |p| {
            p.fillers.as_ref().is_some_and(|fillers| fillers.is_on_leader() == is_on_leader)
        })
    };
    let on_leaders = named(true).map(|named| {
        format!("{named} may hold fillers, which consumers read as tombstones until the topic is compacted")
    });
    let on_followers = named(false).map(|named| {
        format!(
            "followers of {named} may hold fillers, which a new leader serves until it has compacted its log"
        )
    });
    let on_followers = on_followers.map(|detail| match mirror.is_fenced() {
        true => detail,
        false => format!("{detail}; they are removed once the source has a record that is {GAP_FILL_CLEANER_SEGMENT_MS} newer"),
    });
    let cure = if mirror.is_fenced() { format!("; {CURE}") } else { String::new() };
    on_leaders
        .into_iter()
        .chain(on_followers)
        .map(move |detail| Finding::new(FillersReadable, detail + &cure))
}

/// Returns each reason why the log ends of a stop do not prove what the topic holds.
fn unverified(mirror: &MirrorTopic, stop: &Stop) -> impl Iterator<Item = Finding> {
    let ahead: Vec<u32> =
        (0..).zip(&stop.ends).filter(|(_, end)| end.is_ahead()).map(|(index, _)| index).collect();
    let ahead = format_partition_list(&ahead).map(|named| {
        let detail = format!(
            "the source ends before the topic in {named}, so it has lost records and its last ones may differ"
        );
        Finding::new(LogsDiverged, detail)
    });
    let failed = partitions_where(mirror, |p| p.failure.is_some() || p.divergence.is_some()).map(|named| {
        let detail =
            format!("mirroring had failed in {named}, so the last records may differ from the source's");
        Finding::new(MirrorFailed, detail)
    });
    // Nodes acknowledge a stop only from command level 18 on. An older version compares no log starts.
    let may_be_old_stop = mirror.writers.fence == FenceDecision::Needed(FenceReason::WritersUnknown)
        && mirror.writers.acknowledged.is_empty();
    let old = (may_be_old_stop && total_lost(&stop.ends).is_some()).then(|| {
        Finding::new(
            LossNotChecked,
            "an older version may have run the stop, without comparing the log starts",
        )
    });
    [ahead, failed, old].into_iter().flatten()
}
