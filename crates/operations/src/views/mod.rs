//! Builds the rows of API responses from the catalog and the observed state.
//!
//! The functions are pure. A value that was not observed is reported as unknown.

// The simulation runs this module, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

mod audit;
pub(crate) mod capabilities;
pub(crate) mod clients;
mod copy_progress;
mod creation;
pub mod events;
pub mod fills;
pub(crate) mod gaps;
pub mod link_operation;
pub(crate) mod link_plan;
pub(crate) mod omissions;
mod partitions;
pub(crate) mod preparation;
pub(crate) mod relays;
pub(crate) mod rescue;
pub(crate) mod split;
pub mod stop_result;
#[cfg(test)]
mod tests;
pub(crate) mod topics;

use std::collections::BTreeMap;

use access_rules::settings::AclSettings;
use api_model::states::{
    self, ClusterState, LinkError, LinkState, MirrorTopicError, PartitionState, TaskState,
};
use api_model::text::capped;
use api_model::{
    CategoryCount, ClusterRow, ConfigEntry, ErrorRow, FilledOffsets, HealthCount, LagRow, LinkRow, MirrorRow,
    Problem, Resource, ResourceMetadata, TaskRow, TransitionErrorRow,
};
use assessment::health::{self, LinkHealth, MirrorHealth};
use assessment::protection::{self, Facts, Report};
use assessment::snapshot::{FleetSnapshot, ObservedLink, node_name};
use assessment::wording::{format_partitions, rfc3339};
use catalog::model::MirrorPartition;
use catalog::stop::RemarkSubject;
use catalog::{
    Capabilities, Catalog, Cluster, Link, LostOffsets, MirrorStatus, MirrorTopic, MissedDeletions,
};
use data_path::config::log_starts;
use offset_rules::settings::OffsetSettings;

use self::partitions::unobserved;

pub use self::partitions::observed;

/// The tasks that every link shows. The last one does not exist in Confluent's API.
pub const TASKS: [&str; 5] =
    ["ConsumerOffsetSync", "AclSync", "AutoCreateMirror", "TopicConfigsSync", LOG_START_SYNC];

/// Returns the tasks that this link shows, whether or not a node reports them.
pub fn task_names<'a>(link: &Link) -> Vec<&'a str> {
    TASKS.into_iter().chain(link.has_schema_task().then_some(SCHEMA_SYNC)).collect()
}

/// The maximum length of a list of errors, remarks or warnings.
const LIST_ITEMS_MAX: usize = 60;

/// Returns the state, errors and remarks of one of a link's tasks. A task that is not enabled is
/// `NOT_CONFIGURED`.
pub fn task(name: &str, link: &Link, observed: Option<&ObservedLink>) -> TaskRow {
    let is_reported = observed.is_some_and(|link| link.reported_tasks.contains(name));
    let problems = observed.into_iter().flat_map(|link| link.problems_of(name)).cloned().collect();
    let mut errors = Vec::new();
    let mut remarks = Vec::new();
    for problem in Problem::limit(problems, LIST_ITEMS_MAX) {
        match problem.kind.error_code() {
            Some(code) => errors.push(ErrorRow { error_code: code.into(), error_message: problem.message() }),
            None => remarks.push(problem.message()),
        }
    }
    let is_configured = match name {
        TOPIC_CONFIGS_SYNC => true,
        CONSUMER_OFFSET_SYNC => OffsetSettings::of(&link.configs).is_some(),
        ACL_SYNC => AclSettings::of(&link.configs).is_some(),
        AUTO_CREATE_MIRROR => link.auto_creates_mirrors(),
        LOG_START_SYNC => log_starts::is_enabled(&link.configs),
        SCHEMA_SYNC => link.has_schema_task(),
        _ => is_reported,
    };
    let state = match observed.map(|link| &link.state) {
        _ if !is_configured => TaskState::NotConfigured,
        Some(LinkState::Failed) => TaskState::LinkFailed,
        _ if link.is_paused() => TaskState::LinkPaused,
        Some(LinkState::Unavailable) => TaskState::LinkUnavailable,
        _ if !errors.is_empty() => TaskState::InError,
        _ if is_reported => TaskState::Active,
        // The task has not completed its first round.
        _ => TaskState::Undetermined,
    };
    TaskRow { task_name: name.to_owned(), state, errors, remarks }
}

/// Returns at most [`LIST_ITEMS_MAX`] items, followed by a summary item if more were omitted.
pub fn truncate_list<T>(all: impl Iterator<Item = T>, left_out: impl Fn(usize) -> T) -> Vec<T> {
    capped(all, LIST_ITEMS_MAX, left_out)
}

const TOPIC_CONFIGS_SYNC: &str = actors::sync::topic_configs::TASK;
const CONSUMER_OFFSET_SYNC: &str = actors::sync::group_offsets::TASK;
const ACL_SYNC: &str = actors::sync::acls::TASK;
const SCHEMA_SYNC: &str = actors::schemas::TASK;
const LOG_START_SYNC: &str = actors::sync::log_starts::TASK;
const AUTO_CREATE_MIRROR: &str = actors::lifecycle::auto_create::TASK;

pub fn resource<T>(kind: &str, path: String, body: T) -> Resource<T> {
    Resource { kind: kind.to_owned(), metadata: ResourceMetadata { path }, body }
}

pub fn cluster_path(cluster: &str) -> String {
    format!("/lockstep/v1/clusters/{cluster}")
}

pub fn link_path(link: &Link) -> String {
    format!("/kafka/v3/clusters/{}/links/{}", link.destination, link.name)
}

pub fn mirror_path(link: &Link, topic: &str) -> String {
    format!("{}/mirrors/{topic}", link_path(link))
}

/// Returns the configs with their secrets hidden.
pub fn redacted_configs(configs: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
    let entry = |(name, value): (&String, &String)| ConfigEntry {
        name: name.clone(),
        value: settings::secrets::redact(name, value),
    };
    configs.iter().map(entry).collect()
}

pub fn cluster(
    cluster: &Cluster,
    known: &Capabilities,
    state: ClusterState,
    state_message: Option<String>,
) -> Resource<ClusterRow> {
    let row = ClusterRow {
        name: cluster.name.to_string(),
        cluster_id: cluster.cluster_id.to_string(),
        state,
        state_message,
        configs: redacted_configs(&cluster.configs),
        capabilities: capabilities::rows(known),
        looks_like_apache_kafka: known.is_read().then_some(known.looks_like_apache_kafka),
        trial_time_ms: known.tried_at_ms,
        warnings: Vec::new(),
    };
    resource("LockstepCluster", cluster_path(&cluster.name), row)
}

pub fn link(
    catalog: &Catalog,
    link: &Link,
    snapshot: &FleetSnapshot,
    include_tasks: bool,
) -> Resource<LinkRow> {
    // The counts are listed in the order of their names.
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for mirror in link.listed_mirrors() {
        *counts.entry(status(link, snapshot, mirror).to_string()).or_default() += 1;
    }
    let LinkHealth { link: assessed, counts: health_counts } = health::of_link(catalog, link, snapshot);
    let health_count = |(health, count)| HealthCount { health, count };
    let observed = snapshot.link(link);
    let seen = observed.as_ref();
    let (error, message) =
        seen.map_or((LinkError::NoError, None), |seen| (seen.error.clone(), seen.error_message.clone()));
    let row = LinkRow {
        selected_configs: Vec::new(),
        plan: None,
        operation: link
            .operations
            .latest
            .as_ref()
            .map(|latest| link_operation::summary(catalog, link, latest)),
        last_switch: catalog.milestones.last_switch(link).map(|event| Box::new(events::row(event))),
        copy_progress: copy_progress::of(link, snapshot),
        manager: link.manager.named().map(|node| node_name(catalog, node)),
        auto_create_ended: link.operations.has_ended_auto_create,
        deletion_delay_ms: link.defaulted.as_ref().map(|_| link.deletion_delay_ms()),
        rescue_state: link.rescue.as_deref().map(rescue::state),
        active_active: catalog.routes().is_active_active(link),
        other_standbys: catalog
            .routes()
            .other_standbys(link)
            .into_iter()
            .filter(|other| snapshot.visible.has_link(other))
            .map(|other| other.name.to_string())
            .collect(),
        link_name: link.name.to_string(),
        cluster_link_id: link.id.to_string(),
        source_cluster: link.source.as_ref().map(ToString::to_string),
        source_cluster_id: link.source_cluster_id.to_string(),
        remote_cluster_id: link.source_cluster_id.to_string(),
        destination_cluster: link.destination.to_string(),
        destination_cluster_id: link.destination_cluster_id.to_string(),
        topic_names: link.listed_mirrors().map(|mirror| mirror.name.to_string()).collect(),
        link_state: link_state(link, seen),
        link_error: error,
        link_error_message: message,
        protection: Facts { catalog, link, snapshot }.of_link().to_row(link),
        health: assessed.health,
        health_reason: assessed.reason,
        health_counts: health_counts.into_iter().rev().map(health_count).collect(),
        tasks: if include_tasks {
            // A node reports an internal task only while that task waits or has an error.
            let reported = seen.into_iter().flat_map(|seen| &seen.reported_tasks).map(String::as_str);
            let internal = reported.filter(|name| !TASKS.contains(name) && *name != SCHEMA_SYNC);
            task_names(link).into_iter().chain(internal).map(|name| task(name, link, seen)).collect()
        } else {
            Vec::new()
        },
        category_counts: counts
            .into_iter()
            .map(|(status, count)| CategoryCount { state_category: status.as_str().into(), count })
            .collect(),
        warnings: Vec::new(),
    };
    resource("KafkaLinkData", link_path(link), row)
}

/// Returns the link state that the API reports.
pub fn link_state(link: &Link, observed: Option<&ObservedLink>) -> LinkState {
    match observed.map(|seen| seen.state.clone()) {
        Some(LinkState::Failed) => LinkState::Failed,
        _ if link.is_paused() => LinkState::Paused,
        state => state.unwrap_or(LinkState::Undetermined),
    }
}

/// Returns the mirror status that the API reports.
///
/// This is the status in the catalog, unless the mirror is active and its link has failed, is paused or
/// cannot reach the source.
pub fn status(link: &Link, snapshot: &FleetSnapshot, mirror: &MirrorTopic) -> states::MirrorStatus {
    match (mirror.status == MirrorStatus::Active).then(|| snapshot.mirror_view(link, mirror)).flatten() {
        Some(view) if view.state == LinkState::Failed => states::MirrorStatus::LinkFailed,
        _ if mirror.status == MirrorStatus::Active && link.is_paused() => states::MirrorStatus::LinkPaused,
        Some(seen) if !seen.source_available => states::MirrorStatus::SourceUnavailable,
        _ => mirror.display_status().into(),
    }
}

pub fn mirror(report: &Report<'_>, mirror: &MirrorTopic) -> Resource<MirrorRow> {
    let Facts { catalog, link, snapshot } = report.facts;
    let mut observed = snapshot.partitions(link, mirror);
    let MirrorHealth { topic: assessed, partitions } = health::of_mirror(report, mirror);
    let lags = (0..).zip(&mirror.partitions).zip(partitions).map(|((index, partition), assessed)| {
        let owner = partition.assignment.as_ref().map(|a| a.node);
        let node = owner.and_then(|owner| catalog.nodes.get(&owner));
        let mut row = observed.remove(&index).unwrap_or_else(|| {
            let owner_error = owner.and_then(|owner| snapshot.unresponsive_message(catalog, owner));
            unobserved(index, mirror.status, link.is_paused(), owner.is_some(), owner_error)
        });
        (row.lag, row.last_known_lag) = protection::lags_without_foreign_records(partition, &row);
        let end = mirror.stop.as_ref().and_then(|stop| stop.ends.get(index as usize));
        if let Some(end) = end {
            row.lag = partition
                .lacking_at(end)
                .map(|lost| lost + protection::left_out_offsets(mirror, index as usize));
            row.source_end_offset = end.source_end;
            row.mirror_end_offset = Some(end.records_end);
        }
        if (end.is_some() || row.last_known_lag.is_none())
            && let Some((lag, at_ms)) = protection::last_known_lag(partition, row.mirror_end_offset)
        {
            row.last_known_lag = Some(lag);
            row.last_known_at = rfc3339(at_ms);
        }
        let is_paused = mirror.status == MirrorStatus::Paused || (link.is_paused() && mirror.is_mirrored());
        if row.state == PartitionState::Stopped && is_paused {
            row.state = PartitionState::Paused;
        }
        row.health = assessed.health;
        row.health_reason = assessed.reason;
        row.node = node.map(|node| node.name.to_string());
        row.unclean = partition.assignment.as_ref().is_some_and(|a| a.unclean);
        if let Some(failure) = &partition.failure {
            row.state = PartitionState::Failed;
            row.error = Some(failure.error.name().to_owned());
            row.error_message = Some(format!("at offset {}: {}", failure.offset, failure.message));
            row.since = rfc3339(failure.at_ms);
            row.retry_at = None;
        }
        gaps::offer_cleaner(link, mirror, &mut row);
        row
    });
    let lags: Vec<LagRow> = lags.collect();
    let status = status(link, snapshot, mirror);
    // A status that replaces ACTIVE starts when the link entered its current state. ACTIVE starts again when
    // the link leaves that state.
    let link_since_ms = match status {
        states::MirrorStatus::LinkFailed | states::MirrorStatus::SourceUnavailable => {
            snapshot.mirror_view(link, mirror).map(|link| link.since_ms)
        }
        states::MirrorStatus::LinkPaused => events::paused_at(catalog, link),
        states::MirrorStatus::Active => events::resumed_at(catalog, link),
        _ => None,
    };
    let failure = mirror.first_failure();
    let waits = matches!(mirror.status, MirrorStatus::PendingMirror | MirrorStatus::PendingStopped)
        || (actors::supervisor::link::paused_lag::is_resumable(mirror) && !link.is_mirroring(mirror));
    let waiting_for = if waits { snapshot.mirror_wait(catalog, link, mirror) } else { None };
    let mut unfinished_stop = protection::unfinished::row(catalog, link, mirror);
    if let Some(unfinished) = &mut unfinished_stop {
        unfinished.waiting_for =
            unfinished.waiting_for.take().map(|wait| snapshot.explain_owed_steps(link, wait));
    }
    let pending_steps = match &unfinished_stop {
        Some(unfinished) if mirror.status == MirrorStatus::Stopped => unfinished.waiting_for.clone(),
        _ => None,
    };
    let reversal = mirror.stop.as_ref().and_then(|stop| stop.reversal.as_ref());
    let (uncleaned_fillers, follower_fillers) = gaps::fillers(mirror, snapshot.taken_at_ms);
    let start_offsets = (0..mirror.partitions.len()).map(|partition| mirror.start_offset(partition));
    let row = MirrorRow {
        link_name: link.name.to_string(),
        destination_cluster: link.destination.to_string(),
        mirror_topic_name: mirror.name.to_string(),
        source_topic_name: mirror.source_topic.to_string(),
        num_partitions: mirror.partitions.len() as u32,
        configs_left_out: snapshot.configs_left_out(link, mirror),
        config_overrides: redacted_configs(&data_path::config::topic::overrides::shown(&mirror.configs)),
        replication_factor: mirror.replication_factor,
        source_layout: mirror.facts.source.map(topics::layout),
        mirror_layout: topics::mirror_layout(link, mirror),
        creation_configs: creation::configs(link, mirror),
        start_offsets: if start_offsets.clone().any(|start| start > 0) {
            start_offsets.collect()
        } else {
            Vec::new()
        },
        gap_fill: gaps::method(link, mirror).name().into(),
        first_copy: gaps::first_copy(mirror),
        uncleaned_fillers,
        follower_fillers,
        compacted_early: mirror.has_had_fillers(),
        estimated_gaps: None,
        weaker_guarantees: capabilities::weaker_guarantees(catalog, link, mirror),
        warnings: Vec::new(),
        gap_offsets_filled: filled(&lags),
        timestamp_lookups: timestamp_lookups(mirror),
        missed_deletions: missed_deletions(mirror),
        lost_to_retention: if mirror.is_repartition_topic() { None } else { lost_to_retention(mirror) },
        deleted_early: omissions::deleted_early(mirror),
        keyless_records_skipped: omissions::keyless_records(mirror),
        source_without_topic_id: mirror.source_topic_id.is_none(),
        waiting_for: waiting_for.map(|reason| with_blocking_error(reason, &lags)).or(pending_steps),
        promotion_waits: (mirror.status == MirrorStatus::PendingStopped)
            .then(|| !protection::is_stop_final(mirror)),
        reversed_mirror: reversal.and_then(|reversal| mirror_path_by_key(catalog, &reversal.mirror.mirror)),
        mirror_lags: lags,
        mirror_status: status,
        protection: report.of_mirror(mirror).to_mirror_row(link, &mirror.name),
        health: assessed.health,
        health_reason: assessed.reason,
        mirror_topic_error: failure.map_or(MirrorTopicError::NoError, |(_, f)| f.error.name().into()),
        mirror_topic_error_message: failure.map(|(index, f)| match mirror.producer {
            Some(_) => format!("partition {index} at offset {}: {}", f.offset, f.message),
            // A setup failure belongs to the whole topic, not to one partition.
            None => f.message.clone(),
        }),
        set_up_failed: failure.is_some() && mirror.producer.is_none(),
        state_time_ms: mirror.status_since_ms.max(link_since_ms.unwrap_or_default()),
        mirror_state_transition_errors: transition_errors(mirror, unfinished_stop.as_ref()),
        unfinished_stop,
        stop_result: stop_result::of(catalog, link, mirror),
    };
    resource("KafkaMirrorData", mirror_path(link, &mirror.name), row)
}

/// Returns the API path of a mirror topic, which need not exist yet. Returns `None` if its link does not
/// exist.
pub fn mirror_path_by_key(catalog: &Catalog, key: &catalog::MirrorKey) -> Option<String> {
    Some(mirror_path(catalog.links.get(&key.link)?, &key.topic))
}

/// Appends the first partition error that delays the mirror to the text of what the mirror waits for.
fn with_blocking_error(waits_for: String, lags: &[LagRow]) -> String {
    let partition_error =
        |lag: &LagRow| Some((lag.partition, lag.error.clone()?, lag.error_message.clone()?));
    // A failed partition does not block a failover.
    match lags.iter().filter(|lag| lag.state != PartitionState::Failed).find_map(partition_error) {
        Some((partition, error, message)) => {
            format!("{waits_for}; partition {partition}: {error}: {message}")
        }
        None => waits_for,
    }
}

fn filled(lags: &[LagRow]) -> Option<FilledOffsets> {
    lags.iter().try_fold(FilledOffsets::default(), |sum, lag| {
        let FilledOffsets { prefix, control, record } = lag.gap_offsets_filled?;
        let prefix = sum.prefix + prefix;
        let control = sum.control + control;
        let record = sum.record + record;
        Some(FilledOffsets { prefix, control, record })
    })
}

/// Returns a warning if control batches fill gaps in any partition. They carry the time at which they were
/// written, which affects lookups by timestamp.
fn timestamp_lookups(mirror: &MirrorTopic) -> Option<String> {
    let filled = format_matching_partitions(mirror, |partition| partition.fill.is_some())?;
    Some(format!(
        "unreliable in {filled}: gap markers carry the time at which they were written, so a lookup can \
         return the first marker of a gap, far from the intended record. Look up the timestamp at the \
         source and use that offset here, or use the group's synced offsets"
    ))
}

fn missed_deletions(mirror: &MirrorTopic) -> Option<String> {
    let all = format_matching_partitions(mirror, |partition| partition.missed_deletions.is_some())?;
    let mut each =
        (0..).zip(&mirror.partitions).filter_map(|(index, p): (u32, _)| Some((index, p.missed_deletions?)));
    let (first, MissedDeletions { offset, behind_ms, delete_retention_ms: kept_ms, at_ms }) = each.next()?;
    Some(format!(
        "{all} may contain keys that were deleted at the source: partition {first} was {} s behind at \
         offset {offset} ({}), and the source keeps tombstones for {} s (delete.retention.ms); for an exact \
         copy, mirror the source under another name, or recreate the mirror",
        behind_ms / 1_000,
        rfc3339(at_ms).unwrap_or_default(),
        kept_ms / 1_000
    ))
}

fn lost_to_retention(mirror: &MirrorTopic) -> Option<String> {
    let affected = format_matching_partitions(mirror, |partition| partition.lost.is_some())?;
    let lost = || mirror.partitions.iter().filter_map(|partition| partition.lost);
    let count: u64 = lost().map(|lost| lost.count).sum();
    let LostOffsets { at_ms, .. } = lost().max_by_key(|lost| lost.at_ms)?;
    Some(format!(
        "{count} offsets of {affected} were deleted at the source before they were mirrored (last detected \
         at {}); increase the source topic's retention, or fix what slows the mirror",
        rfc3339(at_ms).unwrap_or_default()
    ))
}

/// Returns text such as `partitions 0, 3` for the matching partitions, or `None` if there are none.
fn format_matching_partitions(
    mirror: &MirrorTopic,
    is_match: impl Fn(&MirrorPartition) -> bool,
) -> Option<String> {
    let indexes = (0..).zip(&mirror.partitions).filter(|(_, partition)| is_match(partition));
    format_partitions(&indexes.map(|(index, _)| index).collect::<Vec<u32>>())
}

/// Returns the problems that Lockstep could not fix when it stopped the mirror.
fn transition_errors(
    mirror: &MirrorTopic,
    unfinished: Option<&api_model::UnfinishedStop>,
) -> Vec<TransitionErrorRow> {
    let remarks = mirror.stop.iter().flat_map(|stop| &stop.remarks);
    let remarks = remarks.filter(|remark| RemarkSubject::of(remark) != Some(RemarkSubject::ShareGroups));
    // A reversed mirror shows the problems of the preceding promotion until it is stopped itself.
    let former = if mirror.stop.is_none() { mirror.former_source.as_ref() } else { None };
    let remarks = remarks.chain(former.into_iter().flat_map(|former| &former.remarks));
    let row = |remark: &str| TransitionErrorRow {
        error_code: "INTERNAL_ERROR".into(),
        error_message: remark.to_string(),
        time_ms: mirror.status_since_ms,
    };
    let refusals = unfinished.into_iter().flat_map(|unfinished| &unfinished.refusals).map(String::as_str);
    refusals.chain(remarks.map(|remark| &**remark)).map(row).collect()
}
