//! Checks the relay through which the nodes reach a cluster.

use api_model::text::counted;
use api_model::{Finding, RelayRow, RelayState};
use codes::doctor::{Check, Diagnosis};

use super::named;
use crate::doctor::facts::ClusterFacts;
use crate::shell::{self, flag};

pub fn relay(cluster: &ClusterFacts) -> Vec<Finding> {
    let Some(relay) = &cluster.relay else { return Vec::new() };
    let subject = format!("relay '{}' of {}", relay.name, cluster.label());
    if relay.state == RelayState::Deleted {
        let create = format!("{} > relay.token", shell::lockstep("relay create", &relay.name, ""));
        let finding = Diagnosis::RelayDeleted.finding(format!("{subject} does not exist"));
        return vec![finding.with_commands([create, run_command(cluster)])];
    }
    let mut findings = Vec::new();
    if !relay.not_listening.is_empty() {
        let message = format!(
            "{subject} cannot connect to {} without --relay-listen",
            named("node", &relay.not_listening)
        );
        findings.push(Diagnosis::NodesAcceptNoRelay.finding(message).with_commands([
            "lockstep server --relay-listen 0.0.0.0:7783 --relay-advertise HOST:7783".to_owned(),
        ]));
    }
    if !relay.missing_on.is_empty() {
        let diagnosis = match relay.processes.is_empty() {
            true => Diagnosis::RelayNotRunning,
            false => Diagnosis::RelayMissesNodes,
        };
        let message = format!("{subject} is not connected to {}", named("node", &relay.missing_on));
        findings.push(diagnosis.finding(message).with_commands([run_command(cluster)]));
    }
    if findings.is_empty() {
        findings.push(redundancy(cluster, relay, &subject));
    }
    findings
}

fn redundancy(cluster: &ClusterFacts, relay: &RelayRow, subject: &str) -> Finding {
    let nodes = || relay.processes.iter().flat_map(|process| &process.nodes);
    let mut with_one: Vec<&String> =
        nodes().filter(|node| nodes().filter(|other| other == node).count() == 1).collect();
    with_one.sort_unstable();
    if with_one.is_empty() {
        let copies = counted(relay.processes.len(), "running instance");
        return Check::Relay.passed(format!("{subject} has {copies}, and every responding node has several"));
    }
    let message = format!("only one process of {subject} is connected to {}", named("node", with_one));
    Diagnosis::RelayNotRedundant.finding(message).with_commands([run_command(cluster)])
}

/// Returns the command that runs the cluster's relay for the brokers that are known.
pub fn run_command(cluster: &ClusterFacts) -> String {
    let or = |list: Vec<&str>, placeholder: &str| {
        if list.is_empty() { placeholder.to_owned() } else { list.join(",") }
    };
    let connect = or(cluster.relay_addresses.iter().map(String::as_str).collect(), "NODE:PORT");
    // Without access to the cluster, the caller does not see its addresses.
    let known = cluster.bootstrap.iter().flat_map(|servers| {
        let advertised = cluster.reach.values().flatten().flat_map(|reach| &reach.addresses);
        servers.split(',').map(str::trim).chain(advertised.map(String::as_str))
    });
    let mut brokers: Vec<&str> = known.collect();
    brokers.sort_unstable();
    brokers.dedup();
    let allow = flag("allow", &or(brokers, "BROKER:PORT"));
    format!("lockstep relay run{} --token file:relay.token{allow}", flag("connect", &connect))
}
