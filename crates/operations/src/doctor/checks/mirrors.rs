//! Explains why a topic has no mirror, or why a mirror makes no progress.

use std::collections::BTreeMap;

use actors::lifecycle::auto_create;
use actors::lifecycle::preflight::PreflightError;
use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::states::{Health, MirrorStatus};
use api_model::text::counted;
use api_model::{Finding, MirrorRow, ProblemKind, Subject};
use assessment::protection::{BEHIND_FROM_MS, is_stop_final};
use assessment::snapshot::ObservedLink;
use catalog::{MirrorError, MirrorTopic, NodeState};
use codes::doctor::{self, Check, Diagnosis};
use data_path::config::auto_create::{describe_owner, needs_exact_name, parallel_mirror};
use kafka::PartitionMetadata;
use settings::filters::Filters;

use super::{named, or_ok};
use crate::doctor::facts::{ClusterFacts, LinkFacts, REQUEST_BYTES, Scope};
use crate::shell::flag;

/// Returns why a link has no mirror for a source topic. `filters` is `None` unless the link creates mirrors automatically.
pub fn why_unmirrored(
    link: &catalog::Link,
    filters: Option<&Filters>,
    observed: Option<&ObservedLink>,
    topic: &str,
) -> String {
    let problems = || observed.into_iter().flat_map(|link| link.problems_of(auto_create::TASK));
    let subject = Subject::Topic(topic.into());
    let remark = problems().find(|problem| problem.subject == subject && !problem.is_error());
    let error = problems().find(|problem| problem.subject == subject && problem.is_error());
    match (filters, remark) {
        _ if topic.starts_with(catalog::cuts::STAGING_PREFIX) => {
            "staging topics are never mirrored".to_owned()
        }
        _ if topic.starts_with(catalog::ownership::RECORD_PREFIX) => {
            "recovery topics are never mirrored".to_owned()
        }
        (None, _) => "the link does not create mirrors automatically".to_owned(),
        (Some(filters), _) if !filters.includes(topic) => {
            "the link's topic filters do not select it".to_owned()
        }
        (_, Some(remark)) => format!("it {}", remark.detail),
        (Some(filters), _)
            if needs_exact_name(link, topic) && !filters.literal_names().any(|name| name == topic) =>
        {
            "the link's patterns skip this name, so only a LITERAL filter selects it".to_owned()
        }
        _ => {
            let cause = match error {
                _ if link.is_paused() => "the link is paused".to_owned(),
                Some(error) => format!("its mirror cannot be created: {}", error.detail),
                None if problems().any(|problem| problem.is_error() && problem.subject.name().is_none()) => {
                    "auto-create has errors; run 'lockstep doctor' with the topic's name".to_owned()
                }
                _ => "the link has not created it yet".to_owned(),
            };
            format!("the link's topic filters select it, but {cause}")
        }
    }
}

pub fn unmirrored(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let Some(topic) = scope.unmirrored() else { return Vec::new() };
    if let Some((other, mirror)) = parallel_mirror(scope.catalog, scope.link, topic) {
        let command = Scope::new(scope.catalog, other, None).topic_command("doctor", topic, "");
        let message = format!("topic '{topic}' {}", describe_owner(other, mirror));
        return vec![Diagnosis::TopicOnOtherLink.finding(message).with_commands([command])];
    }
    let why = why_unmirrored(scope.link, scope.topic_filters().as_ref(), facts.observed.as_ref(), topic);
    let message = |why: &str| format!("topic '{topic}' has no mirror: {why}");
    let create = |flags| [scope.topic_command("mirror create", topic, flags)];
    let error = match &facts.dry_run {
        _ if settings::tool_topics::is_never_mirrored(topic) => {
            return vec![
                Diagnosis::MirrorRefused.finding(message("Lockstep never mirrors this internal topic")),
            ];
        }
        None => {
            let finding = Diagnosis::UnmirroredWithoutDryRun.finding(message(&why));
            return vec![finding.with_commands(create(" --dry-run"))];
        }
        Some(Ok(plan)) => {
            let left_out =
                plan.left_out.iter().map(|config| data_path::config::topic::left_out::explain([config]));
            let warnings = plan.warnings.iter().cloned().chain(left_out);
            let ready = Diagnosis::UnmirroredButReady.finding(message(&why)).with_commands(create(""));
            return warnings.map(|text| Diagnosis::DryRunWarns.finding(text)).chain([ready]).collect();
        }
        Some(Err(error)) => error,
    };
    let (diagnosis, commands) = match error {
        PreflightError::TopicNotFound { .. } => {
            (Diagnosis::SourceTopicNotFound, [facts.source.tool("kafka-topics", " --list")])
        }
        PreflightError::TopicExists { .. } => (Diagnosis::MirrorNameTaken, create(" --adopt --dry-run")),
        PreflightError::Unauthorized { .. } => (Diagnosis::MirrorNotAuthorized, create("")),
        _ => (Diagnosis::MirrorRefused, create("")),
    };
    vec![diagnosis.finding(message(&error.to_string())).with_commands(commands)]
}

pub fn progress(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if scope.link.is_paused() {
        findings.push(
            Diagnosis::LinkPaused
                .finding("the link is paused")
                .with_commands([scope.link_command("resume", "")]),
        );
    }
    if let Some(other) = scope.catalog.routes().successor(scope.link) {
        return or_ok(
            findings,
            Check::Mirrors,
            format!("the link is on standby while link '{}' mirrors its topics", other.name),
        );
    }
    if facts.mirrors.is_empty() {
        findings.extend(match scope.topic {
            None => Some(
                Diagnosis::NoRunningMirror
                    .finding("the link has no running mirror")
                    .with_commands([scope.topic_command("doctor", "TOPIC", "")]),
            ),
            Some(_) => scope.mirrors.first().map(|mirror| {
                let message = format!(
                    "mirror '{}' was promoted or failed over, and is an ordinary topic now",
                    mirror.name
                );
                Diagnosis::MirrorStopped.finding(message).with_commands([scope.topic_command(
                    "mirror describe",
                    &mirror.name,
                    "",
                )])
            }),
        });
        return findings;
    }
    let mut alike: BTreeMap<_, Vec<&MirrorRow>> = BTreeMap::new();
    for row in &facts.mirrors {
        let health = row.health.reported();
        if health > Health::Ok || row.mirror_status == MirrorStatus::Paused {
            let worst = row
                .mirror_lags
                .iter()
                .filter(|lag| lag.health == row.health)
                .find_map(|lag| lag.error.as_deref());
            let error = MirrorError::ALL.into_iter().find(|error| Some(error.name()) == worst);
            let is_stuck = matches!(health, Health::Failed | Health::Parked) && !row.set_up_failed;
            let error = error.filter(|error| is_stuck && *error != MirrorError::Unknown);
            alike.entry((health, error)).or_default().push(row);
        }
    }
    findings.splice(
        0..0,
        alike.iter().rev().map(|((health, error), rows)| unhealthy(scope, health.clone(), *error, rows)),
    );
    if facts.source.is_another_cluster() || facts.destination.is_another_cluster() {
        return findings.into_iter().map(doctor::after_connection).collect();
    }
    // Owners need some seconds to notice an outage, so their silence proves nothing then.
    if !facts.source.is_reached || !facts.destination.is_reached {
        return findings;
    }
    or_ok(findings, Check::Mirrors, format!("nothing holds back {}", counted(facts.mirrors.len(), "mirror")))
}

fn unhealthy(scope: &Scope<'_>, health: Health, error: Option<MirrorError>, rows: &[&MirrorRow]) -> Finding {
    let names = Vec::from_iter(rows.iter().map(|row| row.mirror_topic_name.as_str()));
    let subject = format!("{} {}", named("mirror", &names), if rows.len() == 1 { "is" } else { "are" });
    let reason = rows.first().and_then(|row| row.health_reason.as_deref()).unwrap_or_default();
    let message = match health {
        Health::Off => format!("{subject} paused"),
        _ if rows.len() == 1 => format!("{subject} {}: {reason}", health.name()),
        _ => format!("{subject} {}; the first: {reason}", health.name()),
    };
    let link = &*scope.link.name;
    let topic = names.first().copied().filter(|_| names.len() == 1);
    let diagnosis = match (&health, error) {
        (Health::Off, _) => Diagnosis::MirrorPaused,
        (Health::Failed, Some(error)) => Diagnosis::MirrorFailed { error, link, topic },
        (Health::Parked, Some(error)) => Diagnosis::MirrorParked { error, link, topic },
        (Health::Failed | Health::Parked, None) => Diagnosis::MirrorStuck,
        (Health::SourceUnavailable | Health::DestinationUnavailable, _) => Diagnosis::MirrorWithoutCluster,
        (Health::Stalled, _) => Diagnosis::MirrorStalled,
        (Health::Undetermined, _) => Diagnosis::MirrorHealthUnknown,
        _ => Diagnosis::MirrorHeldBack,
    };
    let mut finding = diagnosis.finding(message).with_commands(next_steps(scope, &health, error, &names));
    finding.caused_by = match health {
        Health::SourceUnavailable => Some(ProblemKind::SourceUnavailable.code().to_owned()),
        Health::DestinationUnavailable => Some(ProblemKind::ClusterUnusable.code().to_owned()),
        _ => None,
    };
    finding
}

/// Returns the commands for mirrors that have the same health and the same error.
fn next_steps(scope: &Scope<'_>, health: &Health, error: Option<MirrorError>, names: &[&str]) -> Vec<String> {
    use MirrorError::*;
    let each = |verb| names.iter().map(|name| scope.topic_command(verb, name, "")).collect::<Vec<_>>();
    match (health, error) {
        (Health::SourceUnavailable | Health::DestinationUnavailable, _) => Vec::new(),
        (Health::Undetermined, _) => vec!["lockstep node list".to_owned()],
        (
            _,
            Some(
                SourceTopicIdChanged
                | SourcePartitionsDecreased
                | UnexpectedTruncation
                | UnsupportedMessageFormat
                | DestinationLogDiverged,
            ),
        ) => each("mirror failover"),
        (_, Some(ForeignWrite)) => {
            names.iter().map(|name| scope.topic_command("mirror repair", name, " --dry-run")).collect()
        }
        (_, Some(SourceTopicMayBeDeleted | DestinationTopicChanged)) => each("mirror delete"),
        (Health::Failed, Some(RetentionGap | GapFillRefused)) => {
            [vec![scope.set_command("gap.fill", "auto")], each("mirror resume")].concat()
        }
        (_, Some(HeldForReaders)) => vec![scope.set_command("gap.fill.prefix", "record")],
        (Health::Off | Health::Failed | Health::Parked, _) => each("mirror resume"),
        _ => each("mirror describe").into_iter().take(1).collect(),
    }
}

/// Returns the topics with a partition that has no leader or too few replicas in sync.
pub fn unavailable<'a>(cluster: &ClusterFacts, topics: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let is_unavailable = |name: &&str| {
        let min = cluster.min_in_sync.get(*name).copied().unwrap_or(0);
        // Newer brokers cap the minimum at the replication factor.
        let is_down = |p: &PartitionMetadata| {
            p.leader.is_none() || p.in_sync_replicas.len() < min.min(p.replicas.len())
        };
        cluster.topic(name).is_some_and(|topic| topic.partitions.values().any(is_down))
    };
    topics.filter(is_unavailable).collect()
}

/// Returns the number of source partitions that the mirror does not have.
fn missing_partitions(facts: &LinkFacts, mirror: &MirrorTopic) -> usize {
    let at_source = facts.source.topic(&mirror.source_topic).map_or(0, |topic| topic.partitions.len());
    at_source.saturating_sub(mirror.partitions.len())
}

pub fn partitions(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (cluster, topics) in [
        (&facts.source, unavailable(&facts.source, scope.running().map(|mirror| &*mirror.source_topic))),
        (&facts.destination, unavailable(&facts.destination, scope.running().map(|mirror| &*mirror.name))),
    ] {
        let Some(first) = topics.first() else { continue };
        let message = format!(
            "partitions of {} at {} have no leader, or fewer in-sync replicas than min.insync.replicas",
            named("topic", &topics),
            cluster.label()
        );
        let command = cluster.tool("kafka-topics", &format!(" --describe{}", flag("topic", first)));
        findings.push(Diagnosis::PartitionsUnavailable.finding(message).with_commands([command]));
    }
    let short: Vec<_> = scope
        .running()
        .filter(|mirror| !is_stop_final(mirror) && missing_partitions(facts, mirror) > 0)
        .collect();
    if !short.is_empty() {
        let missing =
            counted(short.iter().map(|mirror| missing_partitions(facts, mirror)).sum::<usize>(), "partition");
        let message = format!(
            "the source has {missing} more than {}",
            named("mirror", short.iter().map(|mirror| &mirror.name))
        );
        findings.push(
            Diagnosis::PartitionsMissing.finding(message).with_commands(
                short
                    .iter()
                    .take(SUMMARY_NAMES_MAX)
                    .map(|mirror| scope.topic_command("mirror describe", &mirror.name, "")),
            ),
        );
    }
    findings.extend(too_few_for_nodes(scope, facts));
    let is_unknown = |mirror: &MirrorTopic| {
        facts.source.topic(&mirror.source_topic).is_none() || facts.destination.topic(&mirror.name).is_none()
    };
    let unknown: Vec<_> =
        scope.running().filter(|mirror| is_unknown(mirror)).map(|mirror| &mirror.name).collect();
    if !unknown.is_empty() {
        findings.push(
            Check::Partitions.not_checked(format!("a cluster did not describe {}", named("topic", unknown))),
        );
    }
    match facts.mirrors.is_empty() {
        true => findings,
        false => or_ok(
            findings,
            Check::Partitions,
            "every source partition has a mirror partition, and both have a leader",
        ),
    }
}

/// A partition uses one node and one connection, so more nodes do not help a topic with few partitions.
fn too_few_for_nodes(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let nodes = scope.catalog.nodes.values().filter(|node| node.state == NodeState::Active).count();
    let is_limited = |row: &&MirrorRow| {
        (row.num_partitions as usize) < nodes
            && row.health == Health::Ok
            && row.mirror_lags.iter().any(|lag| lag.lag_ms >= Some(BEHIND_FROM_MS))
    };
    let finding = |row: &MirrorRow| {
        let name = &row.mirror_topic_name;
        let partitions = counted(row.num_partitions as usize, "partition");
        let flags = format!(" --alter{} --partitions {nodes}", flag("topic", &row.source_topic_name));
        let message = format!(
            "mirror '{name}' is over a minute behind, and with {partitions} it cannot use all {nodes} nodes"
        );
        Diagnosis::FewerPartitionsThanNodes
            .finding(message)
            .with_commands([facts.source.tool("kafka-topics", &flags)])
    };
    facts.mirrors.iter().filter(is_limited).map(finding).collect()
}

/// Reports the destination's limits and policies that affect existing mirrors.
pub fn limits(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let mut by_message: BTreeMap<(bool, &str), Vec<&str>> = BTreeMap::new();
    for row in &facts.mirrors {
        for config in
            row.configs_left_out.iter().flatten().filter(|config| config.value != config.wanted_value)
        {
            by_message
                .entry((config.needs_attention(), &config.message))
                .or_default()
                .push(&row.mirror_topic_name);
        }
    }
    let mut findings = Vec::new();
    for ((is_serious, message), topics) in by_message {
        let message = format!("{}: {message}", named("mirror", topics));
        let diagnosis = if is_serious { Diagnosis::NeededConfigRefused } else { Diagnosis::ConfigLeftOut };
        findings.push(diagnosis.finding(message));
    }
    let batch_bytes = |mirror: &MirrorTopic| mirror.configs.get("max.message.bytes")?.parse::<i64>().ok();
    let largest = scope.running().filter_map(|mirror| Some((batch_bytes(mirror)?, &mirror.name))).max();
    if let Some(((bytes, name), limit)) = largest.zip(facts.destination.broker_configs.get(REQUEST_BYTES))
        && bytes > *limit
    {
        let message = format!(
            "mirror '{name}' allows records of {bytes} bytes, and the destination has {REQUEST_BYTES}={limit}"
        );
        findings.push(Diagnosis::RequestLimitBelowRecords.finding(message));
    }
    findings
}
