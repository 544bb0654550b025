//! Checks the connections to a cluster, and what the cluster can do.

use std::collections::BTreeMap;

use api_model::Finding;
use api_model::text::{counted, quote};
use catalog::{Capabilities, Capability, Catalog, Cluster};
use codes::doctor::{Check, Diagnosis};
use data_path::clusters::capabilities::weaker_guarantees;
use runtime::address::Address;

use super::{named, or_ok, relays};
use crate::actions::rebuilt_cluster;
use crate::doctor::facts::{ClusterFacts, LinkFacts, Scope};
use crate::doctor::reach::{Cause, Problem};
use crate::needs::{Condition, Needs, Requirement, Side, Step, Subject, TOPIC_DELETION_KEY};
use crate::shell::{self, flag};
use data_path::config::link::GapFill;

/// `update` returns the command that changes the cluster's client configs with the given flags.
pub fn connection(cluster: &ClusterFacts, update: impl Fn(&str) -> String) -> Vec<Finding> {
    let label = cluster.label();
    let mut nodes_by_problem: BTreeMap<&Problem, Vec<&str>> = BTreeMap::new();
    let mut findings = Vec::new();
    let mut passed = Vec::new();
    let mut brokers = 0;
    for (node, result) in &cluster.reach {
        match result {
            Ok(reach) if reach.problems.is_empty() => {
                passed.push(node);
                brokers = reach.brokers.len();
            }
            Ok(reach) => reach
                .problems
                .iter()
                .for_each(|problem| nodes_by_problem.entry(problem).or_default().push(node)),
            Err(why) => {
                findings.push(Check::Connection.not_checked(format!("from node '{node}' to {label}: {why}")))
            }
        }
    }
    for (problem, nodes) in nodes_by_problem {
        let verb = if problem.cause == Cause::Login { "log in to" } else { "reach" };
        let broker = problem.broker.as_ref().map(|(id, _)| format!("broker {id} of ")).unwrap_or_default();
        let mut message =
            format!("{} cannot {verb} {broker}{label}: {}", named("node", nodes), problem.message);
        let (diagnosis, command) = match (problem.cause, &problem.broker) {
            (Cause::Login | Cause::Settings, _) => {
                (Diagnosis::ClientConfigsWrong, Some(update(" --config client.properties")))
            }
            (Cause::WrongCluster, None) => {
                message
                    .extend(cluster.leads_to.iter().map(|other| format!("; its address leads to {other}")));
                (Diagnosis::AddressOfOtherCluster, Some(update(" --config bootstrap.servers=HOST:PORT")))
            }
            (Cause::Network, _) if cluster.relay.is_some() => {
                (Diagnosis::UnreachableThroughRelay, Some(relays::run_command(cluster)))
            }
            (_, Some((_, address))) => (Diagnosis::BrokerUnreachable, test_route(address)),
            (Cause::Network, None) => {
                let first = cluster.bootstrap.as_deref().and_then(|servers| servers.split(',').next());
                (Diagnosis::ClusterUnreachable, first.and_then(test_route))
            }
        };
        findings.push(diagnosis.finding(message).with_commands(command));
    }
    if !passed.is_empty() {
        let message =
            format!("{} can log in to {label} ({})", named("node", passed), counted(brokers, "broker"));
        findings.push(Check::Connection.passed(message));
    }
    findings.extend(fetches(cluster));
    findings
}

fn fetches(cluster: &ClusterFacts) -> Vec<Finding> {
    let label = cluster.label();
    let mut nodes_by_error: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, reach) in &cluster.reach {
        let Ok(reach) = reach else { continue };
        for error in reach.fetch_errors.iter().flatten() {
            nodes_by_error.entry(error).or_default().push(node);
        }
    }
    let mut findings = Vec::new();
    for ((broker, error), nodes) in nodes_by_error {
        let nodes = named("node", nodes);
        findings.push(
            Diagnosis::FetchFails
                .finding(format!("broker {broker} of {label} serves no Fetch for {nodes}: {error}")),
        );
    }
    findings
}

/// Names the way out for a cluster that was rebuilt behind its address.
pub fn rebuilt(catalog: &Catalog, cluster: &ClusterFacts) -> Vec<Finding> {
    if !cluster.is_another_cluster() || cluster.leads_to.is_some() {
        return Vec::new();
    }
    let message =
        format!("{} may have been rebuilt, and no mirror can continue with a new cluster", cluster.label());
    let name = if cluster.bootstrap.is_some() { cluster.name.as_ref() } else { None };
    let commands = name.map(|name| rebuilt_cluster::commands(catalog, name)).unwrap_or_default();
    vec![Diagnosis::ClusterRebuilt.finding(message).with_commands(commands)]
}

fn test_route(address: &str) -> Option<String> {
    let address = Address::parse(address)?;
    Some(format!("nc -vz -w 5 -- {} {}", quote(address.host()), address.port))
}

pub fn link_limit(cluster: &Cluster, links: usize) -> Vec<Finding> {
    if links < cluster.links_max() {
        return Vec::new();
    }
    let key = Cluster::LINKS_MAX_KEY;
    let command =
        shell::lockstep("cluster update", &cluster.name, &flag("config", &format!("{key}={}", links + 1)));
    let message =
        format!("the cluster is the destination of {}, and {key} allows no more", counted(links, "link"));
    vec![Diagnosis::LinkLimitReached.finding(message).with_commands([command])]
}

pub fn capabilities(
    cluster: &ClusterFacts,
    is_destination: bool,
    trial: Option<Result<(), String>>,
) -> Vec<Finding> {
    let required: &[Capability] =
        if is_destination { &Capability::REQUIRED_OF_DESTINATION } else { &Capability::REQUIRED_OF_SOURCE };
    let lacks = |capability| match required.contains(&capability) {
        true => lacks_required(cluster, capability),
        false => Some(Diagnosis::OptionalCapabilityMissing.finding(lack(cluster, capability)?)),
    };
    let mut findings: Vec<Finding> = Capability::ALL.into_iter().filter_map(lacks).collect();
    findings.extend(match trial {
        Some(Ok(())) => Some(Check::Capabilities.passed("the trial is complete, and its result is stored")),
        Some(Err(why)) => Some(
            Diagnosis::TrialFailed
                .finding(format!("the trial has no result: {why}"))
                .with_commands(trial_command(cluster)),
        ),
        None => unread(cluster).or_else(|| untried(cluster)),
    });
    or_ok(findings, Check::Capabilities, "no capability is known to be missing")
}

pub fn link_capabilities(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let source = &facts.source;
    let destination = &facts.destination;
    let mut findings: Vec<Finding> =
        [unread(source), unread(destination), untried(destination)].into_iter().flatten().collect();
    let subject = Subject::new(scope.link, &source.capabilities, &destination.capabilities);
    let needs = Needs::of(&[Step::Mirroring], &subject);
    for (side, cluster) in [(Side::Source, source), (Side::Destination, destination)] {
        for need in needs.at(side) {
            let Requirement::Capabilities(needed) = need.rule.requirement else { continue };
            findings.extend(needed.iter().filter_map(|capability| match need.rule.condition {
                Condition::Enabled(key) => {
                    let finding = Diagnosis::SyncLacksCapability.finding(lack(cluster, *capability)?);
                    Some(finding.with_commands([scope.set_command(key.name, "false")]))
                }
                _ => lacks_required(cluster, *capability),
            }));
        }
    }
    // The missing trial has its own finding.
    let tried = Capabilities { tried_at_ms: Some(0), ..destination.capabilities.clone() };
    findings.extend(
        weaker_guarantees(&source.capabilities, &tried)
            .into_iter()
            .map(|text| Diagnosis::WeakerGuarantee.finding(text)),
    );
    if destination.expires_offsets && settings::link_keys::OFFSET_SYNC_ENABLE.is_enabled(&scope.link.configs)
    {
        findings.push(Diagnosis::WeakerGuarantee.finding(format!(
            "{} lacks OffsetCommit below version 5, so synced offsets expire after its offsets.retention.minutes during \
             an outage or a pause, and after a stop; start each group within that time",
            destination.label()
        )));
    }
    or_ok(findings, Check::Capabilities, "no capability that the link needs is known to be missing")
}

/// Says before a disaster which cluster could not restore a topic.
pub fn restores(facts: &LinkFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (cluster, operation) in [(&facts.source, "a failback"), (&facts.destination, "a revert")] {
        // A cluster behind a relay never becomes a destination.
        if !cluster.is_reached || cluster.relay.is_some() {
            continue;
        }
        findings.extend(deletion_disabled(cluster, operation));
        if cluster.deletes_topics.is_none() && cluster.capabilities.is_read() {
            findings.push(Check::Capabilities.not_checked(format!(
                "{} does not show {TOPIC_DELETION_KEY}, which {operation} may need",
                cluster.label()
            )));
        }
    }
    findings
}

/// Says before a disaster what the source could not do as the destination of the way back.
pub fn way_back(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let source = &facts.source;
    if source.relay.is_some() || !source.capabilities.is_read() {
        return Vec::new();
    }
    let (known, label) = (&source.capabilities, source.label());
    let mut limits = Vec::new();
    if known.needs_trial() {
        limits.push(format!(
            "{label} differs from Apache Kafka and has not been tried, so it is not known whether a failback works; check \
             the two clusters in the opposite roles, with --trial"
        ));
    }
    if let Some(lacking) = known.marker_obstacle()
        && GapFill::from_configs(&scope.link.configs) != GapFill::Record
    {
        limits.push(format!(
            "{label} lacks {}, so neither a failback nor a rescue can copy a topic with a fence, transactions or compaction; \
             before those, set gap.fill=record on this link, whose empty records consumers see",
            lacking.name()
        ));
    }
    if known.lacks(Capability::DeleteRecords) {
        limits.push(format!(
            "{label} lacks delete_records, so neither a failback nor a rescue can restore a topic whose first records have \
             expired; copy such a topic back with a Kafka client"
        ));
    }
    limits.into_iter().map(|text| Diagnosis::WeakerGuarantee.finding(text)).collect()
}

pub fn deletion_disabled(cluster: &ClusterFacts, operation: &str) -> Option<Finding> {
    (cluster.deletes_topics == Some(false) && cluster.relay.is_none()).then(|| {
        Diagnosis::TopicDeletionDisabled.finding(format!(
            "{} has {TOPIC_DELETION_KEY}=false, so {operation} cannot restore a topic that has diverged there",
            cluster.label()
        ))
    })
}

fn lack(cluster: &ClusterFacts, capability: Capability) -> Option<String> {
    cluster.capabilities.explain(&cluster.label(), capability)
}

fn lacks_required(cluster: &ClusterFacts, capability: Capability) -> Option<Finding> {
    let finding = Diagnosis::RequiredCapabilityMissing.finding(lack(cluster, capability)?);
    Some(finding.with_commands(trial_command(cluster)))
}

fn unread(cluster: &ClusterFacts) -> Option<Finding> {
    (!cluster.capabilities.is_read())
        .then(|| Check::Capabilities.not_checked(format!("{} cannot be asked", cluster.label())))
}

fn untried(cluster: &ClusterFacts) -> Option<Finding> {
    (cluster.capabilities.needs_trial() && cluster.relay.is_none()).then(|| {
        let message = format!(
            "{} does not look like Apache Kafka, and has not been tried as a destination",
            cluster.label()
        );
        Diagnosis::DestinationUntried.finding(message).with_commands(trial_command(cluster))
    })
}

fn trial_command(cluster: &ClusterFacts) -> Option<String> {
    let trial = if cluster.relay.is_none() { " --trial" } else { "" };
    Some(format!("lockstep doctor{}{trial}", flag("cluster", cluster.name.as_ref()?)))
}
