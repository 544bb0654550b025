//! Derives the health of partitions, mirror topics and links.
//!
//! The API, the CLI and the metrics all use these pure functions. The result depends only on the catalog and
//! on the nodes' status responses, not on which node collected them.

mod partition;
pub mod slow_fill;

use std::collections::{BTreeMap, BTreeSet};

use api_model::LagRow;
use api_model::states::{Health, LinkState};
use catalog::model::MirrorPartition;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, NodeId, NodeState};

use super::snapshot::{FleetSnapshot, ObservedLink, node_name};
use crate::protection::{Facts, Report, is_stop_final, unfinished};
pub use partition::{crowded_out_at, fill_seconds, of_view};

/// Adds a reason to a health value.
trait Because {
    fn because(self, reason: impl Into<String>) -> Assessment;
}

impl Because for Health {
    fn because(self, reason: impl Into<String>) -> Assessment {
        Assessment { health: self, reason: Some(reason.into()) }
    }
}

/// A health value and its reason. OK and OFF have no reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    pub health: Health,
    pub reason: Option<String>,
}

const OK: Assessment = Assessment { health: Health::Ok, reason: None };
const OFF: Assessment = Assessment { health: Health::Off, reason: None };

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorHealth {
    pub topic: Assessment,
    /// One entry for each partition, in order.
    pub partitions: Vec<Assessment>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkHealth {
    pub link: Assessment,
    /// The number of mirror topics with each health value.
    pub counts: BTreeMap<Health, u64>,
}

/// Returns the health of a link, which is at least as urgent as the health of each of its mirror topics.
pub fn of_link(catalog: &Catalog, link: &Link, snapshot: &FleetSnapshot) -> LinkHealth {
    let report = Facts { catalog, link, snapshot }.report();
    let mirrors = link.mirrors.values().map(|m| (format!("'{}'", m.name), of_mirror(&report, m).topic));
    let mirrors: Vec<(String, Assessment)> = mirrors.collect();
    let mut counts = BTreeMap::new();
    for (_, mirror) in &mirrors {
        *counts.entry(mirror.health.clone()).or_default() += 1;
    }
    if let Err(taken) = link.check_owned() {
        return LinkHealth { link: Health::Failed.because(taken), counts };
    }
    let has_stopped =
        !link.mirrors.is_empty() && link.mirrors.values().all(|m| m.status == MirrorStatus::Stopped);
    let own = match snapshot.link_view(link) {
        Some((node, view)) if view.state == LinkState::Failed => outage(catalog, node, view).unwrap_or(OK),
        _ if link.is_paused() => OFF,
        // The opposite link uses the same clusters, and reports their outages.
        Some((_, view)) if catalog.routes().successor(link).is_some() => {
            match report.link_error().or_else(|| snapshot.failed_paths_message(catalog)) {
                Some(error) => Health::Degraded.because(error),
                None if view.state == LinkState::Active => OK,
                None => OFF,
            }
        }
        Some((node, view)) => outage(catalog, node, view)
            .or_else(|| degraded(catalog, link, snapshot))
            .or_else(|| Some(Health::Degraded.because(report.link_error()?)))
            .unwrap_or(if has_stopped { OFF } else { OK }),
        None => Health::Waiting.because("no node has checked the link's clusters yet"),
    };
    let worst = worst_of("mirror topic", mirrors.iter().map(|(name, mirror)| (name, mirror)));
    LinkHealth { link: more_urgent(own, worst), counts }
}

/// Returns the health of a mirror topic, which is at least as urgent as the health of each of its partitions.
pub fn of_mirror(report: &Report<'_>, mirror: &MirrorTopic) -> MirrorHealth {
    let Facts { catalog, link, snapshot } = report.facts;
    let reports = Reports::of(snapshot, link, mirror);
    let each = (0..).zip(&mirror.partitions);
    let each = each
        .map(|(index, partition)| of_partition(catalog, link, mirror, index, partition, snapshot, &reports));
    let partitions: Vec<Assessment> = each.collect();
    let mut topic = worst_of("partition", (0u32..).zip(&partitions));
    if is_in_transition(link, mirror) {
        let reason = snapshot
            .mirror_wait(catalog, link, mirror)
            .map(|condition| format!("the mirror waits for: {condition}"));
        let reason = reason.unwrap_or_else(|| format!("the mirror is {}", mirror.display_status()));
        topic = more_urgent(Health::Waiting.because(reason), topic);
    }
    if topic.health != Health::Off
        && let Some(degraded) = degraded(catalog, link, snapshot)
    {
        topic = more_urgent(topic, degraded);
    }
    if topic.health != Health::Off
        && !is_stop_final(mirror)
        && let Some(risk) = report.mirror_error(mirror)
    {
        topic = more_urgent(topic, Health::Degraded.because(risk));
    }
    if let Some(steps) = unfinished::of_topic(catalog, link, &mirror.name) {
        if let Some(refusal) = steps.refusals().next() {
            topic = Health::Degraded.because(refusal);
        } else if let Some(condition) = unfinished::waiting_for(steps) {
            topic = Health::Waiting.because(format!("the mirror waits for: {condition}"));
        }
    }
    MirrorHealth { topic, partitions }
}

/// The reports of one mirror topic's partitions, by reporting node and partition.
struct Reports<'a> {
    rows: BTreeMap<(NodeId, u32), &'a LagRow>,
    healthy: BTreeSet<(NodeId, u32)>,
}

impl<'a> Reports<'a> {
    fn of(snapshot: &'a FleetSnapshot, link: &Link, mirror: &MirrorTopic) -> Self {
        let mut reports = Self { rows: BTreeMap::new(), healthy: BTreeSet::new() };
        for (node, report) in snapshot.mirrors.get(&link.key(&mirror.name)).into_iter().flatten() {
            reports.rows.extend(report.partitions.iter().map(|row| ((*node, row.partition), row)));
            reports.healthy.extend(report.healthy.iter().map(|index| (*node, *index)));
        }
        reports
    }
}

fn of_partition(
    catalog: &Catalog,
    link: &Link,
    mirror: &MirrorTopic,
    index: u32,
    partition: &MirrorPartition,
    snapshot: &FleetSnapshot,
    reports: &Reports<'_>,
) -> Assessment {
    if mirror.status == MirrorStatus::Stopped {
        return OFF;
    }
    // A failover is the usual remedy for a failure or a source outage, and neither delays the failover.
    let is_final = mirror.status == MirrorStatus::PendingStopped && is_stop_final(mirror);
    if let Some(failure) = partition.failure.as_ref()
        && !is_final
    {
        let error = failure.error.name();
        let offset = failure.offset;
        return Health::Failed.because(format!("{error} at offset {offset}: {}", failure.message));
    }
    let is_mirrored = link.is_mirroring(mirror);
    if !is_mirrored && !is_in_transition(link, mirror) {
        return OFF;
    }
    let owner = partition.assignment.as_ref().map(|assignment| assignment.node);
    if let Some(owner_error) = owner.and_then(|owner| snapshot.unresponsive_message(catalog, owner)) {
        return Health::Undetermined.because(owner_error);
    }
    let view = match owner {
        Some(owner) => snapshot.node_view(&link.id, owner).map(|view| (owner, view)),
        None => snapshot.link_view(link),
    };
    let outage = view.and_then(|(node, view)| outage(catalog, node, view));
    if let Some(outage) = outage.filter(|outage| !is_final || outage.health != Health::SourceUnavailable) {
        return outage;
    }
    let Some(owner) = owner else { return unassigned(catalog, snapshot) };
    if snapshot.starting.contains(&owner) {
        let node = node_name(catalog, owner);
        let cause = catalog.upgrade_notice().map(|notice| format!(": {notice}")).unwrap_or_default();
        return Health::Undetermined
            .because(format!("node {node} is starting and does not run mirrors yet{cause}"));
    }
    if !is_mirrored {
        return Health::Waiting.because(format!("the mirror is {}", mirror.display_status()));
    }
    match reports.rows.get(&(owner, index)) {
        Some(row) => {
            let mut found = partition::of_row(row);
            if let Some(reason) = found.reason.as_mut()
                && partition::has_slow_fill(row)
            {
                *reason += &format!("; {}", slow_fill::advice(link, mirror, partition, row));
            }
            found
        }
        None if reports.healthy.contains(&(owner, index)) => OK,
        None => Health::Waiting.because(format!("node {} has not started it yet", node_name(catalog, owner))),
    }
}

/// Returns true while a mirror is being set up or stopped. A paused link still completes a final stop.
fn is_in_transition(link: &Link, mirror: &MirrorTopic) -> bool {
    match mirror.status {
        MirrorStatus::PendingMirror => !link.is_paused(),
        MirrorStatus::PendingStopped => !link.is_paused() || is_stop_final(mirror),
        _ => false,
    }
}

fn unassigned(catalog: &Catalog, snapshot: &FleetSnapshot) -> Assessment {
    let mut nodes = catalog.nodes.iter();
    match nodes.any(|(id, node)| node.state == NodeState::Active && !snapshot.unresponsive.contains_key(id)) {
        true => Health::Waiting.because("no node is assigned yet"),
        false => {
            Health::Stalled.because("no node can take it, because every node is drained or does not respond")
        }
    }
}

/// Returns the outage that `node` sees. The destination comes first, because `mirror_status` already shows the source.
fn outage(catalog: &Catalog, node: NodeId, view: &ObservedLink) -> Option<Assessment> {
    let health = match view.state {
        LinkState::Failed => Health::Failed,
        // If the link is unavailable although the source responds, the destination is the cause.
        LinkState::Unavailable if view.destination_error.is_some() || view.source_available => {
            Health::DestinationUnavailable
        }
        LinkState::Unavailable => Health::SourceUnavailable,
        _ => return None,
    };
    let mut errors = view.error_message.clone().unwrap_or_else(|| view.error.to_string());
    // The link's own error can be that of the destination.
    if let Some(clause) = view.destination_error.as_ref().map(|error| format!("destination: {error}"))
        && !errors.contains(&clause)
    {
        errors = format!("{errors}; {clause}");
    }
    Some(health.because(format!("node {} cannot use the link: {errors}", node_name(catalog, node))))
}

/// Returns DEGRADED if any node cannot use the link or reach a running node. It may be unable to take over the link's
/// partitions.
fn degraded(catalog: &Catalog, link: &Link, snapshot: &FleetSnapshot) -> Option<Assessment> {
    let views = snapshot.link_views.get(&link.id).into_iter().flatten();
    let outages = views.filter_map(|(node, view)| outage(catalog, *node, view)?.reason);
    let reasons: Vec<String> = outages.chain(snapshot.failed_paths_message(catalog)).collect();
    (!reasons.is_empty()).then(|| Health::Degraded.because(reasons.join("; ")))
}

/// Returns the first of the most urgent assessments. Its reason names the item and counts the others like it.
fn worst_of<'a, N: std::fmt::Display>(
    kind: &str,
    all: impl Iterator<Item = (N, &'a Assessment)>,
) -> Assessment {
    let all: Vec<(N, &Assessment)> = all.collect();
    let health = all.iter().map(|(_, one)| &one.health).max().cloned().unwrap_or(Health::Off);
    let mut worst = all.iter().filter(|(_, one)| one.health == health);
    let Some((name, Assessment { reason: Some(reason), .. })) = worst.next() else {
        return Assessment { health, reason: None };
    };
    match worst.count() {
        0 => health.because(format!("{kind} {name}: {reason}")),
        more => health.because(format!("{kind} {name} (and {more} more): {reason}")),
    }
}

/// Returns `first` unless `second` is more urgent.
fn more_urgent(first: Assessment, second: Assessment) -> Assessment {
    if second.health > first.health { second } else { first }
}
