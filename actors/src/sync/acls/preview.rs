//! Describes what the ACL sync would do with a link's configs, so that an operator can review them before
//! they apply. The preview writes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::findings::AccessFindings;
use access_rules::link::AclLists;
use access_rules::plan::AclPlan;
use access_rules::scope::Scopes;
use access_rules::settings::{AclSettings, AclSyncMode};
use access_rules::{deny_overlap, own_groups, record};
use api_model::limits::DETAILED_MAX;
use api_model::text::capped;
use catalog::{Catalog, Link};
use data_path::clusters::link_clients::LinkClients;
use data_path::status::problem::{Problem, ProblemKind};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::acls::{Acl, Permission};
use kafka::api::groups;
use kafka::client::Dial;

use super::authorizers::Clusters;
use super::read::{own_principals, plan_with_local, principals_of_others, read_with_rules};
use crate::sync::known_rules::LinkRules;

const NO_DELETION: &str = "AclSync would delete nothing now";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPreview {
    /// One line for each change or remark.
    pub lines: Vec<String>,
    /// The first line that announces the creation or deletion of an ACL.
    pub first_change: Option<String>,
    pub findings: AccessFindings,
}

/// Returns the preview, which is empty if the link does not sync ACLs.
///
/// # Errors
/// Returns a message if a cluster's ACLs or Lockstep's principals cannot be determined.
pub fn preview<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
) -> BoxFuture<'a, Result<AclPreview, String>> {
    Box::pin(async move {
        let Some(settings) = AclSettings::of(&link.configs) else { return Ok(AclPreview::default()) };
        let (source, destination) = clients.both(catalog, link).map_err(|error| error.to_string())?;
        let clusters = Clusters { source: &source, destination: &destination };
        let planned = Box::pin(plan_now(&clients.dial(), clusters, catalog, link, &settings)).await;
        let (_, mut plan) = planned.map_err(|error| error.detail)?;
        plan.findings.notes.extend(Box::pin(opened_groups(&destination, catalog, link, &plan)).await);
        let guard_message = plan.guard_mass_deletion(&settings);
        let described = describe(&plan, settings.mode);
        Ok(AclPreview { lines: guard_message.into_iter().chain(described.lines).collect(), ..described })
    })
}

/// Names the destination's own groups that the plan opens. Before the first mirror, all its groups are its own.
async fn opened_groups(destination: &Client, catalog: &Catalog, link: &Link, plan: &AclPlan) -> Vec<String> {
    let grants: BTreeSet<Acl> =
        plan.create.iter().filter(|acl| own_groups::is_group_grant(acl)).cloned().collect();
    let own = match link.mirrors.is_empty() && link.operations.number == 0 {
        _ if grants.is_empty() => return Vec::new(),
        true => groups::all_ids(destination).await,
        false => super::own_groups::read(destination, catalog, link, &grants).await,
    };
    match own {
        Ok(own) => own_groups::describe(&grants, &own),
        Err(error) => vec![super::own_groups::unknown(error)],
    }
}

/// Reads both clusters, and returns their ACLs with the plan of a round.
pub(super) async fn plan_now(
    dial: &Arc<dyn Dial>,
    clusters: Clusters<'_>,
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
) -> Result<(AclLists, AclPlan), Problem> {
    let mut own = own_principals(clusters.source, clusters.destination, settings).await?;
    own.extend(principals_of_others(dial, catalog, link, settings.mode).await?);
    let scopes = Scopes::of(settings, &record::recorded(catalog, &link.id));
    let rules = LinkRules::default();
    // This runs only on request, so it can afford the whole lists, which show every reader.
    let mut snapshot = match Box::pin(read_with_rules(clusters, &rules, settings, &Scopes::ALL, &own)).await {
        Err(error) if error.kind == ProblemKind::Misconfigured => {
            Box::pin(read_with_rules(clusters, &rules, settings, &scopes, &own)).await?
        }
        whole => whole?,
    };
    let plan = plan_with_local(clusters, catalog, link, settings, &mut snapshot.lists).await?;
    Ok((snapshot.lists, plan))
}

fn describe(plan: &AclPlan, mode: AclSyncMode) -> AclPreview {
    let mut lines = plan.findings.warnings();
    let mut add =
        |all: Vec<String>| lines.extend(capped(all, DETAILED_MAX, |more| format!("and {more} more")));
    let deletions: Vec<String> =
        plan.deletions().iter().map(|acl| format!("AclSync would delete {acl}")).collect();
    let denies = plan.creations(Permission::Deny);
    let blocked = plan.blocked(&denies);
    let created = plan.create.iter().filter(|acl| !blocked.contains_key(*acl));
    let creations: Vec<String> = created.map(|acl| format!("AclSync would create {acl}")).collect();
    let first_change = deletions.first().or(creations.first()).cloned();
    add(deletions);
    add(creations);
    add(blocked
        .iter()
        .map(|(acl, deny)| format!("AclSync would leave {acl}: {}", deny_overlap::blocked_remark(deny)))
        .collect());
    add(plan.errors.iter().map(|(acl, why)| format!("AclSync would leave {acl}: {why}")).collect());
    add(plan.remarks.iter().map(|(acl, why)| format!("AclSync would leave {acl}: {why}")).collect());
    if mode == AclSyncMode::Mirror && plan.delete.is_empty() {
        lines.push(NO_DELETION.to_owned());
    }
    AclPreview { lines, first_change, findings: plan.findings.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use access_rules::fixture::{acl, acls};

    const READ: &str = "ALLOW User:a READ TOPIC LITERAL orders *";

    #[test]
    fn deletions_are_listed_first_and_the_output_is_bounded() {
        let mut plan = AclPlan { create: acls(&[READ]), delete: acls(&[READ]), ..AclPlan::default() };
        plan.remarks.insert(acl(READ), "why".into());
        let words = "ALLOW User:a READ on TOPIC LITERAL 'orders' from *";
        let expected = [
            format!("AclSync would delete {words}"),
            format!("AclSync would create {words}"),
            format!("AclSync would leave {words}: why"),
        ];
        assert_eq!(describe(&plan, AclSyncMode::Mirror).lines, expected);
        assert_eq!(describe(&plan, AclSyncMode::Mirror).first_change.as_ref(), expected.first());
        assert_eq!(describe(&AclPlan::default(), AclSyncMode::Mirror).first_change, None);
        assert_eq!(
            describe(&AclPlan::default(), AclSyncMode::Mirror).lines,
            ["AclSync would delete nothing now"]
        );
        assert!(describe(&AclPlan::default(), AclSyncMode::Owned).lines.is_empty());
        let many: Vec<String> = (0..150).map(|i| format!("ALLOW User:a READ TOPIC LITERAL t{i} *")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        let lines =
            describe(&AclPlan { create: acls(&many), ..AclPlan::default() }, AclSyncMode::Owned).lines;
        assert_eq!((lines.len(), lines[100].as_str()), (101, "and 50 more"));
    }
}
