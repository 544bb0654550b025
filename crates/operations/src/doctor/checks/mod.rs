//! Derives a report from facts. Causes come before their symptoms, and similar problems share one finding.
//!
//! A check supplies messages and commands. Every severity and all advice come from `codes::doctor`.

mod access;
mod clients;
mod clusters;
mod failover;
pub(super) mod mirrors;
mod network;
mod paths;
mod problems;
mod relays;
mod revocations;
mod schemas;
mod services;
mod syncs;

use std::cmp::Reverse;
use std::fmt::Display;

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::counted;
use api_model::{AclGrant, DoctorReport, Finding, Split, text};
use assessment::protection::Facts;
use catalog::stop::StopKind;
use catalog::{Catalog, Cluster};
use codes::doctor::{self, Check};

use super::facts::{ClusterFacts, LinkFacts, Scope};
use super::grants::{self, Coverage};
use crate::{shell, views};

/// The number of findings that one check reports. More would not be read.
const FINDINGS_MAX: usize = 12;

pub fn link(scope: &Scope<'_>, facts: &LinkFacts) -> DoctorReport {
    let source = &facts.source;
    let destination = &facts.destination;
    let update = |cluster: &ClusterFacts, flags: &str| match &cluster.name {
        Some(name) => shell::lockstep("cluster update", name, flags),
        None => scope.link_command("update", flags),
    };
    let assessed = Facts { catalog: scope.catalog, link: scope.link, snapshot: &facts.snapshot }
        .of_stop(&scope.mirrors, StopKind::FailOver);
    let protection = assessed.to_row(scope.link);
    let failover = failover::forecast(scope, facts, &assessed, &protection);
    let mut findings = vec![
        paths::failed(facts.split.as_ref()),
        relays::relay(source),
        clusters::connection(source, |flags| update(source, flags)),
        clusters::connection(destination, |flags| update(destination, flags)),
        clusters::rebuilt(scope.catalog, source),
        clusters::rebuilt(scope.catalog, destination),
        access::permissions(source),
        access::permissions(destination),
        access::way_back(scope, facts),
        clusters::link_capabilities(scope, facts),
        clusters::restores(facts),
        clusters::way_back(scope, facts),
        network::destination_distance(scope.catalog, destination, scope.running()),
        network::slow_nodes(scope.catalog, facts),
        network::socket_buffers(source),
        mirrors::limits(scope, facts),
        mirrors::partitions(scope, facts),
        syncs::filters(scope, facts),
        mirrors::unmirrored(scope, facts),
        mirrors::progress(scope, facts),
        access::writers(scope, destination),
        schemas::registries(scope, facts),
        schemas::conflicts(scope),
        problems::tasks(scope, facts),
        syncs::groups(scope, facts),
        syncs::acls(scope, facts),
        revocations::findings(scope, source),
        clients::findings(facts),
    ];
    findings.push(problems::remaining(scope, source, &assessed, &findings));
    findings.push(failover::majority(facts));
    let acl_grants = grants::printed_for_link(scope, facts, Coverage::All);
    let topic = scope.topic.map(|topic| format!("topic '{topic}' on ")).unwrap_or_default();
    DoctorReport {
        subject: format!(
            "{topic}link '{}' from {} to {}",
            scope.link.name,
            source.label(),
            destination.label()
        ),
        findings: ordered(findings),
        protection: Some(protection),
        failover,
        clients: facts.clients.clone(),
        capabilities: Vec::new(),
        acl_commands: commands(&acl_grants),
        acl_grants,
    }
}

/// Returns the findings that apply before a link runs. The caller reports the permissions that a grant would give.
pub fn planned_link(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for cluster in [&facts.source, &facts.destination] {
        findings.push(clusters::connection(cluster, |flags| scope.link_command("update", flags)));
        findings.push(access::beyond_grants(cluster));
    }
    findings.push(clusters::link_capabilities(scope, facts));
    findings.push(services::limits(facts));
    findings.push(network::socket_buffers(&facts.source));
    // Without its grants, a link cannot read what these checks need.
    if !facts.source.lacks_essentials() && !facts.destination.lacks_essentials() {
        findings.push(clusters::restores(facts));
        findings.push(clusters::way_back(scope, facts));
        // Their advice is about the filters of an existing link.
        let filters = syncs::filters(scope, facts).into_iter();
        findings.push(filters.map(|finding| Finding { advice: None, ..finding }).collect());
    }
    if let Some(Ok(preview)) = &facts.acl_preview {
        findings.push(Vec::from_iter(syncs::needed_grants(&facts.destination, &preview.findings)));
    }
    findings.push(schemas::registries(scope, facts));
    ordered(findings)
}

pub fn cluster(
    catalog: &Catalog,
    cluster: &Cluster,
    facts: &ClusterFacts,
    trial: Option<Result<(), String>>,
    split: Option<&Split>,
) -> DoctorReport {
    let links = || catalog.links.values().filter(|link| link.destination == cluster.name);
    let links_to = links().count();
    let mirrors = links().flat_map(|link| link.mirrors.values()).map(|mirror| &**mirror);
    let is_source = catalog.links.values().any(|link| link.source_cluster_id == cluster.cluster_id);
    let findings = [
        paths::failed(split),
        relays::relay(facts),
        clusters::connection(facts, |flags| shell::lockstep("cluster update", &cluster.name, flags)),
        clusters::rebuilt(catalog, facts),
        access::permissions(facts),
        clusters::capabilities(facts, links_to > 0, trial),
        clusters::link_limit(cluster, links_to),
        Vec::from_iter(clusters::deletion_disabled(facts, "a failback or a revert")),
        if links_to > 0 { network::destination_distance(catalog, facts, mirrors) } else { Vec::new() },
        if is_source || links_to == 0 { network::socket_buffers(facts) } else { Vec::new() },
    ];
    let acl_grants = grants::printed_for_cluster(facts);
    DoctorReport {
        subject: facts.label(),
        findings: ordered(findings),
        protection: None,
        failover: None,
        clients: None,
        capabilities: views::capabilities::rows(&facts.capabilities),
        acl_commands: commands(&acl_grants),
        acl_grants,
    }
}

fn commands(grants: &[AclGrant]) -> Vec<String> {
    grants.iter().flat_map(|grant| grant.commands.clone()).collect()
}

/// Limits the findings of each check, and puts the most severe first.
fn ordered(checks: impl IntoIterator<Item = Vec<Finding>>) -> Vec<Finding> {
    let mut all = Vec::new();
    for mut findings in checks {
        findings.sort_by_key(|finding| Reverse(finding.severity));
        let rest = findings.split_off(FINDINGS_MAX.min(findings.len()));
        all.extend(findings);
        all.extend(
            rest.first()
                .map(|worst| doctor::left_out(worst, format!("and {}", counted(rest.len(), "more finding")))),
        );
    }
    all.sort_by_key(|finding| Reverse(finding.severity));
    all
}

/// Returns the findings, or one that says that the check passed.
fn or_ok(findings: Vec<Finding>, check: Check, message: impl Into<String>) -> Vec<Finding> {
    if findings.is_empty() { vec![check.passed(message)] } else { findings }
}

/// Returns text such as `topics 'a', 'b' and 7 more`.
fn named(noun: &str, names: impl IntoIterator<Item = impl Display>) -> String {
    text::named(noun, names.into_iter(), SUMMARY_NAMES_MAX)
}
