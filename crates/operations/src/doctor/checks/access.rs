//! Checks what Lockstep may do, and who else may write to its mirrors.

use std::collections::{BTreeMap, BTreeSet};

use access_rules::grants::Topics;
use access_rules::meaning::needs::covered;
use access_rules::{read_only, staging};
use api_model::Finding;
use api_model::limits::SUMMARY_NAMES_MAX;
use codes::doctor::{Check, Diagnosis, MissingPermission};
use kafka::ErrorCode;
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::inquiry::OPEN_KEY;
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Requester, Resource, concerns};

use super::{count, or_ok};
use crate::doctor::facts::{ClusterFacts, Scope};
use crate::needs::{Necessity, Reason, verdict};

/// The search for writers ends after this many, because each may be compared with every mirror.
const WRITERS_MAX: usize = 100;

pub fn permissions(cluster: &ClusterFacts) -> Vec<Finding> {
    let mut alike: BTreeMap<_, Vec<&Resource>> = BTreeMap::new();
    let mut checked = 0;
    let mut unknown = Vec::new();
    for (resource, needs) in &cluster.needs {
        let mut missing = Vec::new();
        for (operation, need) in needs.iter().filter(|(_, need)| need.is_checked()) {
            checked += 1;
            match cluster.is_allowed(resource, *operation) {
                Some(false) => missing.push((*operation, *need)),
                None if !cluster.has_no_authorizer() => unknown.push((resource, operation)),
                _ => {}
            }
        }
        if !missing.is_empty() {
            alike
                .entry((resource.kind, resource.pattern, resource.prefix().is_some(), missing))
                .or_default()
                .push(resource);
        }
    }
    if checked == 0 {
        return Vec::new();
    }
    let label = cluster.label();
    if !cluster.is_reached {
        return vec![Check::Permissions.not_checked(format!("{label} cannot be asked"))];
    }
    let mut findings: Vec<_> =
        alike.iter().map(|((.., missing), resources)| lacks(cluster, resources, missing)).collect();
    findings.extend(unknown.first().map(|(resource, operation)| {
        let number = count(unknown.len(), "permission");
        let example = describe(&[resource]);
        Check::Permissions
            .not_checked(format!("{label} did not report {number}, such as {operation} on {example}"))
    }));
    let who = cluster.shown_principal().unwrap_or("Lockstep");
    or_ok(findings, Check::Permissions, format!("{who} has what it needs at {label} ({checked} checked)"))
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
    let is_cause = |acl: &&Acl| {
        acl.permission == Permission::Deny
            && (cluster.is_own(&acl.principal) || &*acl.principal == EVERY_PRINCIPAL)
            && operations.iter().any(|operation| concerns(acl, *operation))
            && {
                let denied = Resource::of(acl);
                resources.iter().any(|resource| denied.covers(resource))
            }
    };
    // A caller without access to the cluster does not see its ACLs.
    let acls = if cluster.bootstrap.is_some() { cluster.listed_acls() } else { None };
    let denies: Vec<&Acl> = acls.into_iter().flatten().filter(is_cause).collect();
    let missing = &MissingPermission {
        deny: denies.first().map(ToString::to_string),
        are_acls_known: acls.is_some(),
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
    let staging = scope.link.is_transactional().then(staging::topics);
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
