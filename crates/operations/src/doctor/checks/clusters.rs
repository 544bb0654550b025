//! Checks the connections to a cluster, and what the cluster can do.

use std::collections::BTreeMap;

use api_model::Finding;
use api_model::Severity::{self, Error, NotChecked, Warning};
use api_model::text::quote;
use catalog::{Capabilities, Capability, Catalog, Cluster};
use data_path::clusters::capabilities::weaker_guarantees;
use settings::link_keys::{ACL_SYNC_ENABLE, LOG_START_SYNC_ENABLE, OFFSET_SYNC_ENABLE};

use super::{count, named, or_ok, relays};
use crate::actions::rebuilt_cluster;
use crate::doctor::facts::{ClusterFacts, LinkFacts, SEND_BUFFER, Scope};
use crate::doctor::reach::{Cause, Problem};
use crate::shell::{self, flag};

const CONNECTION: &str = "connection";
const CAPABILITIES: &str = "capabilities";
const NETWORK: &str = "network";

/// From this round trip on, Kafka's default buffer of 100 KiB holds a connection to about 10 MB/s.
const DISTANT_FROM_MS: u64 = 10;
/// A buffer that allows this rate on one connection is rarely the limit.
const ENOUGH_MB_PER_SECOND: f64 = 25.0;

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
                findings.push(NotChecked.of(CONNECTION, format!("from node '{node}' to {label}: {why}")))
            }
        }
    }
    for (problem, nodes) in nodes_by_problem {
        let verb = if problem.cause == Cause::Login { "log in to" } else { "reach" };
        let broker = problem.broker.as_ref().map(|(id, _)| format!("broker {id} of ")).unwrap_or_default();
        let finding = Error.of(
            CONNECTION,
            format!("{} cannot {verb} {broker}{label}: {}", named("node", nodes), problem.message),
        );
        findings.push(match (problem.cause, &problem.broker) {
            (Cause::Login | Cause::Settings, _) => finding.fix(
                "Correct the files and variables that the client configs refer to on these nodes, or put the right configs into client.properties and apply them.",
                [update(" --config client.properties")],
            ),
            (Cause::WrongCluster, None) => finding.fix(
                "The address leads to another cluster. If the cluster has only moved, put its address in place of HOST:PORT.",
                [update(" --config bootstrap.servers=HOST:PORT")],
            ),
            (Cause::Network, _) if cluster.relay.is_some() => finding.fix(
                "Check that the relay runs, that its --allow lists every broker, and that it can reach them.",
                [relays::run_command(cluster)],
            ),
            (_, Some((_, address))) => finding.fix(
                "Check the broker, its advertised.listeners, DNS and firewalls. Test the route on these nodes.",
                test_route(address),
            ),
            (Cause::Network, None) => finding.fix(
                "Check the brokers, security.protocol, DNS and firewalls. Test the route on these nodes.",
                cluster.bootstrap.as_deref().and_then(|servers| test_route(servers.split(',').next()?)),
            ),
        });
    }
    if !passed.is_empty() {
        let message =
            format!("{} can log in to {label} ({})", named("node", passed), count(brokers, "broker"));
        findings.push(Severity::Ok.of(CONNECTION, message));
    }
    findings
}

/// Names the way out for a cluster that was rebuilt behind its address.
pub fn rebuilt(catalog: &Catalog, cluster: &ClusterFacts) -> Vec<Finding> {
    if !cluster.is_another_cluster() {
        return Vec::new();
    }
    let message =
        format!("{} may have been rebuilt, and no mirror can continue with a new cluster", cluster.label());
    let name = if cluster.bootstrap.is_some() { cluster.name.as_ref() } else { None };
    vec![Error.of(CONNECTION, message).fix(
        "To fill a rebuilt source, fail over, run 'lockstep cluster update NAME --rebuilt' and fail back. Otherwise save the settings with 'lockstep export'. Delete each link from it with --failover-mirrors, each link to it with --abandon-mirrors, and then the cluster. Create the cluster, links and mirrors again.",
        name.map(|name| rebuilt_cluster::removal_commands(catalog, name)).unwrap_or_default(),
    )]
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
    let farthest = source.reach.values().flatten().filter_map(|reach| reach.round_trip_ms).max();
    let Some(round_trip_ms) = farthest.filter(|ms| *ms >= DISTANT_FROM_MS) else { return Vec::new() };
    let distance = format!("a round trip to {} takes {round_trip_ms} ms", source.label());
    let advice = format!(
        "Set {SEND_BUFFER}=-1 in each broker's server.properties, and restart the brokers one by one."
    );
    let Some(&bytes) = source.broker_configs.get(SEND_BUFFER) else {
        let message = format!(
            "{distance}, and its {SEND_BUFFER} cannot be read; Kafka's default is too small for that"
        );
        return vec![NotChecked.of(NETWORK, message).fix(advice, [])];
    };
    let mb_per_second = bytes as f64 / round_trip_ms as f64 / 1_000.0;
    if bytes < 0 || mb_per_second >= ENOUGH_MB_PER_SECOND {
        return vec![
            Severity::Ok.of(NETWORK, format!("{distance}, and its socket buffers are large enough")),
        ];
    }
    let message =
        format!("{distance}, so {SEND_BUFFER}={bytes} limits a partition to about {mb_per_second:.1} MB/s");
    vec![
        Warning
            .of(NETWORK, message)
            .fix(advice, [format!("printf '\\n{SEND_BUFFER}=-1\\n' >> server.properties")]),
    ]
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
    vec![Warning.of("limits", message).fix("Raise the limit if you need another link.", [command])]
}

pub fn capabilities(
    cluster: &ClusterFacts,
    is_destination: bool,
    trial: Option<Result<(), String>>,
) -> Vec<Finding> {
    let required: &[Capability] =
        if is_destination { &Capability::REQUIRED_OF_DESTINATION } else { &Capability::REQUIRED_OF_SOURCE };
    let lacks = |capability| {
        lacking(cluster, capability, if required.contains(&capability) { Error } else { Warning })
    };
    let mut findings: Vec<Finding> = Capability::ALL.into_iter().filter_map(lacks).collect();
    findings.extend(match trial {
        Some(Ok(())) => {
            Some(Severity::Ok.of(CAPABILITIES, "the trial is complete, and its result is stored"))
        }
        Some(Err(why)) => Some(
            Error
                .of(CAPABILITIES, format!("the trial has no result: {why}"))
                .fix("Fix the cause, and repeat the trial.", trial_command(cluster)),
        ),
        None => unread(cluster).or_else(|| untried(cluster)),
    });
    or_ok(findings, CAPABILITIES, "no capability is known to be missing")
}

pub fn link_capabilities(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let source = &facts.source;
    let destination = &facts.destination;
    let mut findings: Vec<Finding> =
        [unread(source), unread(destination), untried(destination)].into_iter().flatten().collect();
    findings.extend(
        Capability::REQUIRED_OF_SOURCE.into_iter().filter_map(|required| lacking(source, required, Error)),
    );
    findings.extend(
        Capability::REQUIRED_OF_DESTINATION
            .into_iter()
            .filter_map(|required| lacking(destination, required, Error)),
    );
    for (key, capability, clusters) in [
        (&OFFSET_SYNC_ENABLE, Capability::GroupOffsets, &[source, destination][..]),
        (&ACL_SYNC_ENABLE, Capability::Acls, &[source, destination][..]),
        (&LOG_START_SYNC_ENABLE, Capability::DeleteRecords, &[destination][..]),
    ] {
        let found = clusters.iter().find_map(|cluster| lacking(cluster, capability, Error));
        let found = if key.is_enabled(&scope.link.configs) { found } else { None };
        findings.extend(
            found.map(|finding| finding.fix("Turn this sync off.", [scope.set_command(key.name, "false")])),
        );
    }
    // The missing trial has its own finding.
    let tried = Capabilities { tried_at_ms: Some(0), ..destination.capabilities.clone() };
    findings.extend(
        weaker_guarantees(&source.capabilities, &tried)
            .into_iter()
            .map(|text| Warning.of(CAPABILITIES, text)),
    );
    or_ok(findings, CAPABILITIES, "no capability that the link needs is known to be missing")
}

fn lacking(cluster: &ClusterFacts, capability: Capability, severity: Severity) -> Option<Finding> {
    let finding = severity.of(CAPABILITIES, cluster.capabilities.explain(&cluster.label(), capability)?);
    Some(match severity {
        Error => finding
            .fix("Upgrade or reconfigure the brokers, and then try them again.", trial_command(cluster)),
        _ => finding,
    })
}

fn unread(cluster: &ClusterFacts) -> Option<Finding> {
    (!cluster.capabilities.is_read())
        .then(|| NotChecked.of(CAPABILITIES, format!("{} cannot be asked", cluster.label())))
}

fn untried(cluster: &ClusterFacts) -> Option<Finding> {
    (cluster.capabilities.needs_trial() && cluster.relay.is_none()).then(|| {
        let message = format!(
            "{} does not look like Apache Kafka, and has not been tried as a destination",
            cluster.label()
        );
        Warning.of(CAPABILITIES, message).fix("Try it on a scratch topic.", trial_command(cluster))
    })
}

fn trial_command(cluster: &ClusterFacts) -> Option<String> {
    let trial = if cluster.relay.is_none() { " --trial" } else { "" };
    Some(format!("lockstep doctor{}{trial}", flag("cluster", cluster.name.as_ref()?)))
}
