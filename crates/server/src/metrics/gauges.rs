//! Renders the gauges that describe the state at the time of the scrape, and the counters of the mirror topics.
//!
//! These gauges are not kept in a metrics registry, because a series must disappear when its object is
//! deleted or its value is unknown.
//!
//! States and health describe the whole fleet, so every node exports the same values. Lag covers this node's
//! partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use api_model::states::{LinkState, MirrorStatus};
use api_model::{LagRow, MirrorRow, ProblemKind, Protection, ProtectionLevel};
use assessment::health;
use assessment::protection::{Assessment, Facts};
use assessment::snapshot::{FleetSnapshot, node_name};
use catalog::risks::RiskKind;
use catalog::{Catalog, Link};
use consensus::Status;
use data_path::status::flow::{Budget, ClientActivity, PacerStatus, ThrottleReason};
use data_path::status::registry::StatusRegistry;
use operations::views;
use relay::hub::HubStatus;
use runtime::declared_metric::{Declared, Gauge, Metric};

use crate::metrics::{process, table};

/// The samples of one scrape, keyed by metric name and then by label text.
#[derive(Default)]
struct Gauges(BTreeMap<&'static str, (Metric, BTreeMap<String, f64>)>);

impl Gauges {
    fn add<H, const N: usize>(&mut self, declared: Declared<H, N>, labels: [&str; N], value: f64) {
        *self.sample(declared.metric, &labels) += value;
    }

    fn set<const N: usize>(&mut self, declared: Declared<Gauge, N>, labels: [&str; N], value: f64) {
        *self.sample(declared.metric, &labels) = value;
    }

    fn sample(&mut self, metric: Metric, values: &[&str]) -> &mut f64 {
        let mut text = String::new();
        for (index, (label, value)) in metric.labels.iter().zip(values).enumerate() {
            let separator = if index == 0 { "" } else { "," };
            // Node names are not validated like other names, so label values need escaping.
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let _ = write!(text, "{separator}{label}=\"{value}\"");
        }
        let (_, samples) = self.0.entry(metric.name).or_insert_with(|| (metric, BTreeMap::new()));
        samples.entry(text).or_default()
    }
}

/// The state and the settings of the scraped node.
pub struct NodeFacts {
    pub raft: Status,
    /// True if the node has just reached a Raft leader that has a majority.
    pub reaches_majority: bool,
    pub hub: HubStatus,
    pub partition_metrics: bool,
    pub fleet_metrics: bool,
}

pub fn render(
    out: &mut String,
    catalog: &Catalog,
    snapshot: &FleetSnapshot,
    registry: Option<&StatusRegistry>,
    node: &NodeFacts,
) {
    let mut gauges = Gauges::default();
    relays(&mut gauges, &node.hub);
    raft(&mut gauges, node);
    gauges.add(table::MEMORY_IN_USE, [], 0.0);
    for id in catalog.nodes.values() {
        gauges.add(table::ASSIGNMENTS, [&id.name], 0.0);
    }
    for link in catalog.links.values() {
        let observed = snapshot.link(link);
        let state = views::link_state(link, observed.as_ref());
        gauges.add(table::LINK_COUNT, [state.name()], 1.0);
        // Links on different destinations can have the same name.
        let labels = [&*link.name, &*link.destination];
        link_health(&mut gauges, labels, catalog, link, snapshot);
        let assessed = Facts { catalog, link, snapshot }.of_link();
        protection(&mut gauges, labels, &assessed.to_row(link));
        schemas(&mut gauges, link, &assessed);
        let missing =
            assessed.findings.iter().filter(|finding| finding.kind == ProblemKind::SourceTopicMissing);
        for topic in missing.flat_map(|finding| &finding.topics.first) {
            gauges.set(table::SOURCE_TOPIC_MISSING, [labels[0], labels[1], topic], 1.0);
        }
        for mirror in link.mirrors.values().chain(link.kept_copies.values()) {
            // A copy outlasts its delay, and a running mirror keeps its series until it has followed.
            let is_waiting =
                |deadline_ms: &i64| mirror.source_deletion.is_none() || *deadline_ms > snapshot.taken_at_ms;
            if let Some(deadline_ms) = link.deletion_deadline_ms(mirror).filter(is_waiting) {
                gauges.set(
                    table::DELETION_DEADLINE,
                    [labels[0], labels[1], &mirror.name],
                    deadline_ms as f64 / 1_000.0,
                );
            }
        }
        for task in views::task_names(link) {
            let state = views::task(task, link, observed.as_ref()).state;
            let labels = [labels[0], labels[1], task, state.name()];
            gauges.add(table::LINK_TASK_COUNT, labels, 1.0);
        }
        if let Some(bytes) = registry.and_then(|o| o.credit_in_use_bytes(&link.id)) {
            gauges.add(table::CREDIT_IN_USE, labels, bytes as f64);
            gauges.add(table::MEMORY_IN_USE, [], bytes as f64);
        }
        if let Some(pace) = registry.and_then(|o| o.pacer(&link.id)) {
            throttle(&mut gauges, labels, &*pace);
        }
        let report = Facts { catalog, link, snapshot }.report();
        for mirror in link.listed_mirrors() {
            for assignment in mirror.partitions.iter().filter_map(|p| p.assignment.as_ref()) {
                let node = catalog.nodes.get(&assignment.node).map_or("", |node| &*node.name);
                gauges.add(table::ASSIGNMENTS, [node], 1.0);
            }
            let status = views::status(link, snapshot, mirror);
            gauges.add(table::TOPIC_COUNT, [labels[0], labels[1], status.name()], 1.0);
            // A stopped mirror has no owner and no lag, and its row can take a pass over the whole link.
            if status != MirrorStatus::Stopped {
                let row = views::mirror(&report, mirror).body;
                mirror_topic(&mut gauges, labels, &row, node);
            }
        }
    }
    if let Some(registry) = registry {
        registry
            .counters
            .for_each_series(|metric, labels, value| *gauges.sample(metric, labels) = value as f64);
    }
    for (metric, value) in process::read() {
        *gauges.sample(metric, &[]) = value;
    }
    write(out, &gauges);
}

fn link_health(
    gauges: &mut Gauges,
    labels: [&str; 2],
    catalog: &Catalog,
    link: &Link,
    snapshot: &FleetSnapshot,
) {
    let health = health::of_link(catalog, link, snapshot).link.health;
    gauges.set(table::LINK_HEALTH, [labels[0], labels[1], health.name()], 1.0);
    gauges.set(table::LINK_HEALTHY, labels, f64::from(u8::from(!health.needs_attention())));
    for (node, view) in snapshot.link_views.get(&link.id).into_iter().flatten() {
        let node = node_name(catalog, *node);
        let labels = [labels[0], labels[1], node.as_str()];
        gauges.set(table::LINK_NODE_AVAILABLE, labels, f64::from(u8::from(view.state == LinkState::Active)));
    }
}

fn protection(gauges: &mut Gauges, [link, cluster]: [&str; 2], assessed: &Protection) {
    gauges.set(table::LINK_PROTECTION, [link, cluster, assessed.level.name()], 1.0);
    for risk in &assessed.risks {
        gauges.set(table::LINK_RISK, [link, cluster, &risk.kind, risk.severity.name()], 1.0);
        let task = risk.task.as_deref().unwrap_or_default();
        let cause = risk.caused_by.as_deref().unwrap_or_default();
        gauges.set(
            table::LINK_PROBLEM,
            [link, cluster, &risk.kind, &risk.code, risk.severity.name(), task, cause],
            1.0,
        );
    }
    gauges.set(table::LINK_STANDBY, [link, cluster], f64::from(u8::from(assessed.standby_for.is_some())));
    let cut = if assessed.level == ProtectionLevel::Unprotected { None } else { assessed.cut.as_ref() };
    if let Some(cut) = cut {
        gauges.set(table::LINK_CUT_CONSISTENT, [link, cluster], f64::from(u8::from(cut.consistent)));
    }
    for (gauge, age_ms) in [
        (table::LINK_CUT_AGE, cut.and_then(|cut| cut.age_ms)),
        (table::LINK_OFFSETS_AGE, assessed.offsets_age_ms),
    ] {
        if let Some(age_ms) = age_ms {
            gauges.set(gauge, [link, cluster], age_ms as f64 / 1_000.0);
        }
    }
    gauges.set(table::LINK_LOSS_MIN, [link, cluster], assessed.loss.offsets_min as f64);
    if let Some(offsets) = assessed.loss.offsets {
        gauges.set(table::LINK_LOSS, [link, cluster], offsets as f64);
    }
}

fn schemas(gauges: &mut Gauges, link: &Link, assessed: &Assessment) {
    if !link.has_schema_task() {
        return;
    }
    let Some(row) = &assessed.schemas else { return };
    let labels = [&*link.name, &*link.destination];
    gauges.set(table::LINK_SCHEMA_SYNC, [labels[0], labels[1], row.state.name()], 1.0);
    if !link.schemas.phase.has_ended() || assessed.level() != ProtectionLevel::Unprotected {
        let is_synced = !assessed.has(RiskKind::SchemasNotSynced);
        gauges.set(table::LINK_SCHEMAS_SYNCED, labels, f64::from(u8::from(is_synced)));
    }
    if let Some((versions, age_ms)) = row.versions.zip(row.age_ms) {
        gauges.set(table::LINK_SCHEMA_VERSIONS, labels, versions as f64);
        gauges.set(table::LINK_SCHEMA_CONFLICTS, labels, row.conflict_count as f64);
        gauges.set(table::LINK_SCHEMAS_AGE, labels, age_ms as f64 / 1_000.0);
    }
}

fn relays(gauges: &mut Gauges, hub: &HubStatus) {
    if hub.is_listening {
        gauges.add(table::RELAY_REFUSED, [], hub.refused_connections as f64);
    }
    for (name, relay) in &hub.relays {
        let connections: u64 = relay.processes.values().map(|process| process.connections).sum();
        gauges.set(table::RELAY_PROCESSES, [name], relay.processes.len() as f64);
        gauges.set(table::RELAY_CONNECTIONS, [name], connections as f64);
        gauges.add(table::RELAY_BYTES, [name, "in"], relay.bytes_in as f64);
        gauges.add(table::RELAY_BYTES, [name, "out"], relay.bytes_out as f64);
        gauges.add(table::RELAY_FAILED_DIALS, [name], relay.failed_dials as f64);
    }
}

fn raft(gauges: &mut Gauges, NodeFacts { raft: status, reaches_majority, .. }: &NodeFacts) {
    let node = [status.node_name.as_str()];
    gauges.add(table::RAFT_MAJORITY_REACHABLE, node, f64::from(u8::from(*reaches_majority)));
    gauges.add(table::RAFT_LEADER, node, f64::from(u8::from(status.is_leader)));
    gauges.add(table::RAFT_TERM, node, status.term as f64);
    gauges.add(table::RAFT_COMMIT_INDEX, node, status.last_applied as f64);
}

/// Adds the gauges for this node's throttling of a link and for client traffic at the destination.
fn throttle(gauges: &mut Gauges, labels: [&str; 2], pace: &dyn PacerStatus) {
    for reason in ThrottleReason::ALL {
        let labels = [labels[0], labels[1], reason.name()];
        gauges.add(table::THROTTLE_SECONDS, labels, pace.throttled_time(reason).as_secs_f64());
    }
    let Some(governor) = pace.governor_view() else { return };
    // An unlimited budget has no series.
    if let Budget::Limited { bytes_per_second } = governor.budget {
        gauges.add(table::THROTTLE_BUDGET, labels, bytes_per_second as f64);
    }
    let written = match governor.clients {
        ClientActivity::Writing(bytes_per_second) => bytes_per_second,
        ClientActivity::Idle => Some(0.0),
        ClientActivity::Unknown => None,
    };
    if let Some(written) = written {
        // The value belongs to the cluster. Every link to that cluster sets the same series.
        gauges.set(table::CLIENT_WRITE_RATE, [labels[1]], written);
    }
}

/// Adds the gauges for a mirror topic. Partition gauges cover the partitions that this node owns and those
/// without an owner.
fn mirror_topic(gauges: &mut Gauges, [link, cluster]: [&str; 2], row: &MirrorRow, node: &NodeFacts) {
    let topic = [link, cluster, row.mirror_topic_name.as_str()];
    // Without a majority there may be no Raft leader, and the alerts still need these series.
    let reports_fleet = node.fleet_metrics || node.raft.is_leader || !node.reaches_majority;
    if reports_fleet {
        let health = row.health.reported();
        gauges.set(table::TOPIC_HEALTH, [link, cluster, topic[2], health.name()], 1.0);
        gauges.set(table::TOPIC_HEALTHY, topic, f64::from(u8::from(!health.needs_attention())));
        gauges.set(table::TOPIC_PARTITIONS, topic, f64::from(row.num_partitions));
    }
    let local: Vec<&LagRow> = row
        .mirror_lags
        .iter()
        .filter(|lag| lag.node.as_deref().is_none_or(|owner| owner == node.raft.node_name))
        .collect();
    if local.is_empty() && !reports_fleet {
        return;
    }
    for lag in &local {
        gauges.add(table::PARTITION_COUNT, [link, cluster, lag.state.name()], 1.0);
        if !node.partition_metrics {
            continue;
        }
        let index = lag.partition.to_string();
        let labels = [topic[0], topic[1], topic[2], index.as_str()];
        gauges.add(table::LAG_KNOWN, labels, f64::from(u8::from(lag.lag.is_some())));
        if let Some(lag) = lag.lag {
            gauges.add(table::LAG_RECORDS, labels, lag as f64);
        }
    }
    let known: Vec<i64> = local.iter().filter_map(|lag| lag.lag).collect();
    gauges.set(table::TOPIC_LAG_KNOWN_PARTITIONS, topic, known.len() as f64);
    if !known.is_empty() && known.len() == local.len() {
        gauges.set(table::TOPIC_LAG_RECORDS, topic, known.iter().sum::<i64>() as f64);
    }
    let partitions: BTreeSet<u32> = local.iter().map(|lag| lag.partition).collect();
    omissions(gauges, topic, row, &partitions);
    if row.compacted_early {
        let uncleaned =
            row.uncleaned_fillers.iter().filter(|fillers| partitions.contains(&fillers.partition));
        gauges.set(table::FILLER_PARTITIONS, topic, uncleaned.count() as f64);
    }
    // The topic's lag is that of its slowest partition. If any partition's lag is unknown, the topic has no
    // series.
    let lags: Option<Vec<i64>> = local.iter().map(|lag| lag.lag_ms).collect();
    if let Some(slowest) = lags.unwrap_or_default().into_iter().max() {
        gauges.add(table::LAG_SECONDS, topic, slowest as f64 / 1_000.0);
    }
}

/// Counts what the source has and these partitions of the mirror lack. A topic that lacks nothing has no series.
fn omissions(gauges: &mut Gauges, topic: [&str; 3], row: &MirrorRow, partitions: &BTreeSet<u32>) {
    for deleted in row.deleted_early.iter().filter(|deleted| partitions.contains(&deleted.partition)) {
        let offsets = deleted.last_offset + 1 - deleted.first_offset;
        gauges.add(table::DELETED_EARLY, topic, offsets as f64);
    }
    for skipped in
        row.keyless_records_skipped.iter().filter(|skipped| partitions.contains(&skipped.partition))
    {
        gauges.add(table::KEYLESS_SKIPPED, topic, skipped.count as f64);
    }
}

fn write(out: &mut String, gauges: &Gauges) {
    for (name, (metric, samples)) in &gauges.0 {
        out.push_str(&metric.header());
        for (labels, value) in samples {
            let _ = match labels.as_str() {
                "" => writeln!(out, "{name} {value}"),
                labels => writeln!(out, "{name}{{{labels}}} {value}"),
            };
        }
    }
}
