//! Checks the connections to a cluster, and what the cluster can do.

use std::collections::BTreeMap;

use api_model::Finding;
use api_model::text::quote;
use assessment::snapshot::{FleetSnapshot, node_name};
use catalog::{Capabilities, Capability, Catalog, Cluster};
use codes::doctor::{Check, Diagnosis};
use data_path::clusters::capabilities::weaker_guarantees;

use super::{count, named, or_ok, relays};
use crate::actions::rebuilt_cluster;
use crate::doctor::facts::{ClusterFacts, LinkFacts, SEND_BUFFER, Scope};
use crate::doctor::reach::{Cause, Problem};
use crate::needs::{Condition, Needs, Requirement, Side, Step, Subject, TOPIC_DELETION_KEY};
use crate::shell::{self, flag};

/// From this round trip on, Kafka's default buffer of 100 KiB holds a connection to about 10 MB/s.
const DISTANT_FROM_MS: u64 = 10;
/// A buffer that allows this rate on one connection is rarely the limit.
const ENOUGH_MB_PER_SECOND: f64 = 25.0;
/// A round trip of this many times that of the nearest node is a property of the node, and not of the cluster.
const DISTANT_NODE_FACTOR: u64 = 4;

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
            format!("{} can log in to {label} ({})", named("node", passed), count(brokers, "broker"));
        findings.push(Check::Connection.passed(message));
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
    let (host, port) = address.rsplit_once(':')?;
    Some(format!("nc -vz -w 5 -- {} {}", quote(host.trim_matches(['[', ']'])), quote(port)))
}

/// A connection carries about one send buffer in each round trip.
pub fn socket_buffers(source: &ClusterFacts) -> Vec<Finding> {
    // A broker's connection ends at the nearby relay, whose buffers grow with the distance.
    if source.relay.is_some() {
        return Vec::new();
    }
    let round_trips =
        source.reach.iter().filter_map(|(node, reach)| Some((node, reach.as_ref().ok()?.round_trip_ms?)));
    let nearest_ms = round_trips.clone().map(|(_, ms)| ms).min().unwrap_or_default();
    let distant_from_ms = DISTANT_FROM_MS.max(nearest_ms * DISTANT_NODE_FACTOR);
    let (distant, usual): (BTreeMap<_, _>, BTreeMap<_, _>) =
        round_trips.partition(|(_, ms)| *ms >= distant_from_ms);
    let mut findings = send_buffer(source, usual.into_values().max().unwrap_or_default());
    if let Some(&farthest_ms) = distant.values().max()
        && !source.broker_configs.get(SEND_BUFFER).is_some_and(|bytes| is_enough(*bytes, farthest_ms))
    {
        findings.push(Diagnosis::NodeDistant.finding(format!(
            "a round trip to {} takes up to {farthest_ms} ms from {}, but {nearest_ms} ms from the nearest node",
            source.label(),
            named("node", distant.keys())
        )));
    }
    findings
}

fn mb_per_second(buffer_bytes: i64, round_trip_ms: u64) -> f64 {
    buffer_bytes as f64 / round_trip_ms as f64 / 1_000.0
}

fn is_enough(buffer_bytes: i64, round_trip_ms: u64) -> bool {
    buffer_bytes < 0 || mb_per_second(buffer_bytes, round_trip_ms) >= ENOUGH_MB_PER_SECOND
}

fn send_buffer(source: &ClusterFacts, round_trip_ms: u64) -> Vec<Finding> {
    if round_trip_ms < DISTANT_FROM_MS {
        return Vec::new();
    }
    let distance = format!("a round trip to {} takes {round_trip_ms} ms", source.label());
    let Some(&bytes) = source.broker_configs.get(SEND_BUFFER) else {
        let message = format!(
            "{distance}, and its {SEND_BUFFER} cannot be read; Kafka's default is too small for that"
        );
        return vec![Diagnosis::SendBufferUnknown.finding(message)];
    };
    let mb_per_second = mb_per_second(bytes, round_trip_ms);
    if is_enough(bytes, round_trip_ms) {
        return vec![Check::Network.passed(format!("{distance}, and its socket buffers are large enough"))];
    }
    let message =
        format!("{distance}, so {SEND_BUFFER}={bytes} limits a partition to about {mb_per_second:.1} MB/s");
    vec![
        Diagnosis::SendBufferSmall
            .finding(message)
            .with_commands([format!("printf '\\n{SEND_BUFFER}=-1\\n' >> server.properties")]),
    ]
}

pub fn slow_nodes(catalog: &Catalog, snapshot: &FleetSnapshot) -> Vec<Finding> {
    let findings = snapshot.slow_nodes.iter().map(|(node, description)| {
        let name = node_name(catalog, *node);
        Diagnosis::NodeSlow
            .finding(format!("node '{name}' is slow: {description}"))
            .with_commands([shell::lockstep("node drain", &name, "")])
    });
    findings.collect()
}

pub fn link_limit(cluster: &Cluster, links: usize) -> Vec<Finding> {
    if links < cluster.links_max() {
        return Vec::new();
    }
    let key = Cluster::LINKS_MAX_KEY;
    let command =
        shell::lockstep("cluster update", &cluster.name, &flag("config", &format!("{key}={}", links + 1)));
    let message =
        format!("the cluster is the destination of {}, and {key} allows no more", count(links, "link"));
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
    or_ok(findings, Check::Capabilities, "no capability that the link needs is known to be missing")
}

/// Describes the lack of a capability, if the cluster is known to lack it.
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
