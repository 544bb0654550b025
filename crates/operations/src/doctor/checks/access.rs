//! Checks what Lockstep may do, and who else may write to its mirrors.

use std::collections::{BTreeMap, BTreeSet};

use access_rules::grants::Topics;
use access_rules::meaning::needs::covered;
use access_rules::{read_only, staging};
use api_model::Finding;
use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::counted;
use codes::doctor::{Check, Diagnosis, MissingPermission};
use kafka::ErrorCode;
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::inquiry::OPEN_KEY;
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Requester, Resource, concerns};

use super::or_ok;
use crate::doctor::facts::{ClusterFacts, LinkFacts, Scope};
use crate::doctor::grants::{self, Coverage};
use crate::needs::{Grants, Necessity, Reason, verdict};

/// The search for writers ends after this many, because each may be compared with every mirror.
const WRITERS_MAX: usize = 100;

pub fn permissions(cluster: &ClusterFacts) -> Vec<Finding> {
    let checked = cluster.needs.values().flat_map(BTreeMap::values).filter(|need| need.is_checked()).count();
    if checked == 0 {
        return Vec::new();
    }
    let label = cluster.label();
    if !cluster.is_reached {
        return vec![Check::Permissions.not_checked(format!("{label} cannot be asked"))];
    }
    let refusals = refusals(cluster, &cluster.needs);
    let mut findings: Vec<_> =
        refusals.iter().map(|refusal| lacks(cluster, &refusal.resources, &refusal.missing)).collect();
    findings.extend(unreported(cluster, &cluster.needs));
    let who = cluster.shown_principal().unwrap_or("Lockstep");
    or_ok(findings, Check::Permissions, format!("{who} has what it needs at {label} ({checked} checked)"))
}

/// Reports the permissions of both directions that a DENY overrides, or that are unknown.
pub fn beyond_grants(cluster: &ClusterFacts) -> Vec<Finding> {
    let needs = cluster.all_needs();
    let mut findings = Vec::new();
    for Refusal { resources, missing } in refusals(cluster, &needs) {
        let operations = Vec::from_iter(missing.iter().map(|(operation, _)| *operation));
        if !denies(cluster, &resources, &operations).is_empty() {
            findings.push(lacks(cluster, &resources, &missing));
        }
    }
    findings.extend(unreported(cluster, &needs));
    findings
}

/// All missing grants share one warning, because an operator may withhold them on purpose.
pub fn way_back(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut lacking = Vec::new();
    for cluster in [&facts.source, &facts.destination].into_iter().filter(|cluster| cluster.is_reached) {
        findings.extend(unreported(cluster, &cluster.way_back));
        if !cluster.answered(&cluster.way_back, Some(false)).is_empty() {
            lacking.push(cluster);
        }
    }
    if lacking.is_empty() {
        return findings;
    }
    let missing = &MissingPermission {
        deny: None,
        are_acls_known: false,
        includes_cluster_action: false,
        is_principal_known: lacking.iter().all(|cluster| cluster.shown_principal().is_some()),
    };
    let message = format!(
        "the way back needs more access at {}; only a write block, a reversal and a failback use it",
        Vec::from_iter(lacking.iter().map(|cluster| cluster.label())).join(" and ")
    );
    let grants = grants::printed_for_link(scope, facts, Coverage::Missing);
    let commands = grants.into_iter().flat_map(|grant| grant.commands);
    findings.push(Diagnosis::OptionalPermissionMissing { missing }.finding(message).with_commands(commands));
    findings
}

/// Resources of one type on which the same permissions are refused.
struct Refusal<'a> {
    resources: Vec<&'a Resource>,
    missing: Vec<(Operation, Reason)>,
}

fn refusals<'a>(cluster: &ClusterFacts, needs: &'a Grants) -> Vec<Refusal<'a>> {
    let mut alike: BTreeMap<_, Vec<&Resource>> = BTreeMap::new();
    for refused in cluster.answered(needs, Some(false)).chunk_by(|one, other| one.0 == other.0) {
        let (resource, ..) = refused[0];
        let missing = Vec::from_iter(refused.iter().map(|(_, operation, reason)| (*operation, *reason)));
        alike
            .entry((resource.kind, resource.pattern, resource.prefix().is_some(), missing))
            .or_default()
            .push(resource);
    }
    alike.into_iter().map(|((.., missing), resources)| Refusal { resources, missing }).collect()
}

fn unreported(cluster: &ClusterFacts, needs: &Grants) -> Option<Finding> {
    let unknown = cluster.answered(needs, None);
    let (resource, operation, _) = unknown.first().filter(|_| !cluster.has_no_authorizer())?;
    Some(Check::Permissions.not_checked(format!(
        "{} did not report {}, such as {operation} on {}",
        cluster.label(),
        counted(unknown.len(), "permission"),
        describe(&[resource])
    )))
}

fn lacks(cluster: &ClusterFacts, resources: &[&Resource], missing: &[(Operation, Reason)]) -> Finding {
    let operations: Vec<Operation> = missing.iter().map(|(operation, _)| *operation).collect();
    let names: Vec<&str> = operations.iter().map(|operation| operation.name()).collect();
    let necessity = missing.iter().map(|(_, need)| need.necessity).max();
    let purposes: BTreeSet<&str> = missing
        .iter()
        .filter(|(_, need)| Some(need.necessity) == necessity)
        .map(|(_, need)| need.purpose)
        .collect();
    let message = format!(
        "{} lacks {} on {} at {}, so it cannot {}",
        cluster.shown_principal().unwrap_or("Lockstep"),
        names.join(", "),
        describe(resources),
        cluster.label(),
        Vec::from_iter(purposes).join(" or "),
    );
    let denies = denies(cluster, resources, &operations);
    let missing = &MissingPermission {
        deny: denies.first().map(ToString::to_string),
        are_acls_known: shown_acls(cluster).is_some(),
        includes_cluster_action: operations.contains(&Operation::ClusterAction),
        is_principal_known: cluster.shown_principal().is_some(),
    };
    let diagnosis = match necessity {
        Some(Necessity::Required) => Diagnosis::RequiredPermissionMissing { missing },
        _ => Diagnosis::OptionalPermissionMissing { missing },
    };
    let commands =
        denies.iter().map(|deny| cluster.revoke(deny)).chain(cluster.grant(resources, &operations));
    diagnosis.finding(message).with_commands(commands)
}

/// A caller without access to the cluster does not see its ACLs.
fn shown_acls(cluster: &ClusterFacts) -> Option<&BTreeSet<Acl>> {
    cluster.listed_acls().filter(|_| cluster.bootstrap.is_some())
}

/// Returns the ACLs that override a grant of these permissions.
fn denies<'a>(cluster: &'a ClusterFacts, resources: &[&Resource], operations: &[Operation]) -> Vec<&'a Acl> {
    let is_cause = |acl: &&Acl| {
        acl.permission == Permission::Deny
            && (cluster.is_own(&acl.principal) || &*acl.principal == EVERY_PRINCIPAL)
            && operations.iter().any(|operation| concerns(acl, *operation))
            && {
                let denied = Resource::of(acl);
                resources.iter().any(|resource| denied.covers(resource))
            }
    };
    shown_acls(cluster).into_iter().flatten().filter(is_cause).collect()
}

fn describe(resources: &[&Resource]) -> String {
    verdict::describe(resources, SUMMARY_NAMES_MAX)
}

/// Finds the other principals that an ACL allows to write to a mirror topic.
pub fn writers(scope: &Scope<'_>, cluster: &ClusterFacts) -> Vec<Finding> {
    let mirrors = scope.running().filter(|mirror| !mirror.is_fenced());
    let topics: BTreeSet<Resource> =
        mirrors.map(|mirror| Resource::literal(ResourceType::Topic, &mirror.name)).collect();
    if topics.is_empty() {
        return Vec::new();
    }
    let Some(acls) = cluster.listed_acls() else { return vec![writers_unknown(cluster)] };
    if cluster.principal.is_none() && cluster.own_principals.is_empty() {
        let finding = Diagnosis::OwnPrincipalUnknown.finding(
            "Lockstep cannot tell its own ACLs from others, because the login does not show its principal",
        );
        return vec![finding.with_commands([scope.set_command("acl.sync.own.principals", "User:NAME")])];
    }
    let authorizer = Authorizer::new(&cluster.rules, acls);
    let allows =
        acls.iter().filter(|acl| acl.permission == Permission::Allow && concerns(acl, Operation::Write));
    let mut by_principal: BTreeMap<&str, (Vec<&Acl>, BTreeSet<&Resource>)> = BTreeMap::new();
    for allow in allows.filter(|acl| !cluster.is_own(&acl.principal)) {
        let who = &*allow.principal;
        let may_write = |topic: &&Resource| {
            authorizer.allows(Requester::of(allow), Operation::Write, topic) == Some(true)
        };
        let open: Vec<_> = covered(&topics, &Resource::of(allow)).filter(may_write).collect();
        if !open.is_empty() {
            let (acls, topics) = by_principal.entry(who).or_default();
            acls.push(allow);
            topics.extend(open);
        }
        if by_principal.len() == WRITERS_MAX {
            break;
        }
    }
    let needs_own_principal = !by_principal.is_empty() && needs_own_principal(scope, cluster, acls, &topics);
    let findings = by_principal.into_iter().map(|(who, (acls, topics))| {
        let finding = writer(cluster, who, &acls, &Vec::from_iter(topics));
        if !needs_own_principal || who == EVERY_PRINCIPAL {
            return finding;
        }
        // The brokers may map the login to another name, and a wrong name would lock Lockstep out.
        let command = scope.set_command("acl.sync.own.principals", "User:NAME");
        Diagnosis::WriterMayBeLockstep.finding(finding.message).with_commands([command])
    });
    let staging = scope.link.expects_staging().then(staging::topics);
    let findings = findings
        .chain(without_acl(cluster, &authorizer, topics.iter()))
        .chain(without_acl(cluster, &authorizer, staging.iter()))
        .chain(cluster.rules.custom_class.iter().map(|class| {
            Check::Writers.not_checked(format!(
                "{} has the custom authorizer {class}, which may admit other writers",
                cluster.label()
            ))
        }));
    or_ok(findings.collect(), Check::Writers, "no ACL allows another principal to write to a mirror")
}

/// Returns true if read-only mirrors stay open because Lockstep cannot tell its principal from a writer's.
fn needs_own_principal(
    scope: &Scope<'_>,
    cluster: &ClusterFacts,
    acls: &BTreeSet<Acl>,
    topics: &BTreeSet<Resource>,
) -> bool {
    let names = topics.iter().map(|topic| topic.name.as_str());
    let closed: Topics = names.filter(|name| scope.link.keeps_closed(name)).map(Into::into).collect();
    if closed.is_empty() {
        return false;
    }
    let facts = read_only::Facts {
        acls: acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic).cloned().collect(),
        rules: cluster.rules.clone(),
        login: cluster.principal.clone(),
        declared: read_only::declared_principals(scope.catalog, scope.link),
    };
    facts.plan(&closed, |_| false).needs_own_principal()
}

/// Reports the topics that may be open to every user, because no ACL covers them.
fn without_acl<'a>(
    cluster: &ClusterFacts,
    authorizer: &Authorizer<'_>,
    topics: impl Iterator<Item = &'a Resource>,
) -> Option<Finding> {
    let open: Vec<&Resource> = topics.filter(|topic| authorizer.may_be_open(topic)).collect();
    open.first()?;
    let message = format!("no ACL covers {}, so every user may read and write there", describe(&open));
    Some(match cluster.rules.is_open() {
        None => Check::Writers
            .not_checked(format!("{message} if {} sets {OPEN_KEY}, which its brokers hide", cluster.label())),
        Some(_) => Diagnosis::TopicsWithoutAcl.finding(message),
    })
}

fn writer(cluster: &ClusterFacts, who: &str, acls: &[&Acl], topics: &[&Resource]) -> Finding {
    let message =
        format!("{who} may write to mirror {}, and one write would fail a partition", describe(topics));
    let revoke = acls.iter().map(|acl| cluster.revoke(acl));
    if who == EVERY_PRINCIPAL {
        Diagnosis::EveryoneMayWrite.finding(message).with_commands(revoke)
    } else if acls.iter().all(|acl| acl.operation == Operation::Write && Resource::of(acl).prefix().is_none())
    {
        Diagnosis::WriterWithNarrowAcls.finding(message).with_commands(revoke)
    } else {
        Diagnosis::WriterWithWideAcls.finding(message).with_commands(cluster.deny_writes(who, topics))
    }
}

fn writers_unknown(cluster: &ClusterFacts) -> Finding {
    let label = cluster.label();
    if cluster.has_no_authorizer() {
        return Diagnosis::NoAuthorizer
            .finding(format!("{label} has no authorizer, so any client may write to a mirror"));
    }
    let why = match &cluster.acls {
        Some(Err(error)) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            " without DESCRIBE on the cluster".to_owned()
        }
        Some(Err(error)) => format!(": {error}"),
        _ => String::new(),
    };
    Check::Writers.not_checked(format!("the ACLs of {label} could not be read{why}"))
}
