//! Replaces a write pattern with literal grants before it would cover a mirror again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access_rules::grants::{Topics, covers_any, grants_write, is_lockstep_topic, matching, narrowed};
use access_rules::mirrors::DestinationMirrors;
use access_rules::patterns::{created, is_blocked_for_good};
use access_rules::scope::Scope;
use access_rules::settings::AclSettings;
use api_model::limits::EXAMPLES_MAX;
use catalog::acls::AclState;
use catalog::{Catalog, Link, LinkId};
use data_path::support::catalog_port::CatalogPort;
use kafka::Client;
use kafka::api::acls::Acl;
use kafka::net::connection::Gate;

use super::topic_names;
use crate::sync::acls::TASK;
use crate::sync::acls::attempt::{Attempt, Failure};
use crate::sync::acls::read::{own_principals, read, read_topics};
use crate::sync::permit;

/// A broker lists an ACL shortly after the controller has accepted it. An attempt waits for about two seconds.
const READS_MAX: usize = 10;
const READ_PAUSE: Duration = Duration::from_millis(200);

/// Withdraws the patterns that would let clients write to `topics`, which a set-up is about to create or take over.
/// It sends no request if there is no such pattern.
///
/// # Errors
/// Returns the reason for a retry. A refusal is no error, because a set-up needs no permission on ACLs. The sync of the
/// link that created the pattern then withdraws it, or reports an error.
pub async fn withdraw_before_mirroring(
    catalog: &dyn CatalogPort,
    destination: &Client,
    link: &LinkId,
    topics: &Topics,
    gate: &Gate,
) -> Result<(), String> {
    let attempt =
        Attempt { catalog, link, destination, gate, limit: destination.request_timeout(), broker: 0 };
    let mut result = withdraw_for_all_links(attempt, topics).await;
    if matches!(result, Err(Failure::Retriable(_))) {
        result = withdraw_for_all_links(Attempt { broker: 1, ..attempt }, topics).await;
    }
    match result {
        Err(Failure::Refused(why)) => {
            tracing::warn!("{TASK}: a pattern still allows writes to new mirrors: {why}")
        }
        Err(failure) => {
            return Err(failure.to_string());
        }
        Ok(()) => {}
    }
    Ok(())
}

/// Withdraws the patterns of every link to the destination that cover a running mirror or one of the `closing` topics.
pub async fn withdraw_for_all_links(attempt: Attempt<'_>, closing: &Topics) -> Result<(), Failure> {
    let applied = attempt.catalog.applied();
    let Some(link) = applied.catalog.links.get(attempt.link) else { return Ok(()) };
    let is_concerned =
        |link: &&Link| created(&applied.catalog, link).iter().any(|acl| covers_any(acl, closing));
    let links: Vec<&Link> =
        applied.catalog.routes().arriving_at(&link.destination_cluster_id).filter(is_concerned).collect();
    for link in links {
        Box::pin(withdraw(Attempt { link: &link.id, ..attempt }, closing)).await?;
    }
    Ok(())
}

/// Withdraws the patterns of one link. A round deletes those that no stopped topic has depended on.
pub(super) async fn withdraw(attempt: Attempt<'_>, closing: &Topics) -> Result<(), Failure> {
    let applied = attempt.catalog.applied();
    let catalog = &applied.catalog;
    let Some(link) = catalog.links.get(attempt.link) else { return Ok(()) };
    let mut patterns = created(catalog, link);
    if patterns.is_empty() {
        return Ok(());
    }
    let mirrors = DestinationMirrors::of(catalog, link);
    let closed = &(&mirrors.mirrored - &mirrors.stopped) | closing;
    patterns.retain(|acl| mirrors.has_served_clients(acl) && covers_any(acl, &closed));
    if patterns.is_empty() {
        return Ok(());
    }
    let response = attempt.ask(read(attempt.destination, &Scope::Topics, attempt.broker)).await?;
    let mut listed = response.described.acls;
    // A pattern that an operator has deleted gets no copies. One broker's list is no proof of that.
    if response.brokers > 1 && !patterns.iter().all(|acl| listed.contains(acl)) {
        let second = attempt.ask(read(attempt.destination, &Scope::Topics, attempt.broker + 1)).await?;
        listed.extend(patterns.iter().filter(|acl| second.described.acls.contains(*acl)).cloned());
    }
    let mut writable = &topic_names(attempt.destination, attempt.limit).await? - &closed;
    // A failback may still be abandoned. A round deletes these copies once it has taken the topic over.
    writable.extend(closing.intersection(&mirrors.pending_failbacks).cloned());
    writable
        .retain(|topic| !is_lockstep_topic(topic) && !is_blocked_for_good(catalog, link, &mirrors, topic));
    // The link on which the clients return from a third cluster would not create these grants.
    writable.extend(mirrors.moved_on.iter().cloned());
    let mut copies = BTreeSet::new();
    for pattern in patterns.iter().filter(|acl| listed.contains(*acl)) {
        copies.extend(matching(&writable, pattern).filter_map(|topic| narrowed(pattern, topic)));
    }
    attempt.confirm(Vec::from_iter(&copies & &listed)).await?;
    let missing = &copies - &listed;
    if let Some((acl, why)) = attempt.create(&response.connection, &missing).await?.pop_first() {
        return Err(Failure::Refused(format!("{acl} must replace it, and was not written: {why}")));
    }
    read_back(attempt, &missing).await?;

    let gate = while_none_is_fenced(attempt, link.clone(), closed);
    attempt.check_all(
        &Attempt { gate: &gate, ..attempt }.send_deletions(&response.connection, &patterns).await?,
    )?;
    attempt.record(&patterns, AclState::Withheld).await
}

pub(super) async fn read_back(attempt: Attempt<'_>, created: &BTreeSet<Acl>) -> Result<(), Failure> {
    if created.is_empty() {
        return Ok(());
    }
    for _ in 0..READS_MAX {
        let response = attempt.ask(read(attempt.destination, &Scope::Topics, attempt.broker)).await?;
        if created.is_subset(&response.described.acls) {
            return Ok(());
        }
        tokio::time::sleep(READ_PAUSE).await;
    }
    Err(Failure::Retriable("the destination does not list the literal grants that replace it yet".into()))
}

/// A mirror that is fenced in the meantime may rely on the pattern, and has got no copy of it.
fn while_none_is_fenced(attempt: Attempt<'_>, link: Arc<Link>, closed: Topics) -> Gate {
    permit::narrow(attempt.gate.clone(), attempt.catalog, move |catalog| {
        let is_fenced = |topic: &Arc<str>| {
            let mut mirrors = catalog
                .routes()
                .arriving_at(&link.destination_cluster_id)
                .filter_map(|link| link.mirrors.get(topic))
                .peekable();
            mirrors.peek().is_some() && mirrors.all(|mirror| mirror.is_fenced())
        };
        !closed.iter().any(is_fenced)
    })
}

/// Returns a warning if ACLs that no set-up withdraws would let clients write to these new mirrors of `link`.
///
/// # Errors
/// Returns the reason why the destination's ACLs or Lockstep's principals cannot be read.
pub async fn kept_grants_warning(
    source: &Client,
    destination: &Client,
    catalog: &Catalog,
    link: &Link,
    topics: &Topics,
) -> Result<Option<String>, String> {
    let settings = AclSettings::configured(&link.configs);
    let own = own_principals(source, destination, &settings).await.map_err(|error| error.detail)?;
    let names: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
    let listed = read_topics(destination, &names, 0).await.map_err(|error| error.to_string())?;
    let withdrawn: BTreeSet<Acl> = catalog
        .routes()
        .arriving_at(&link.destination_cluster_id)
        .flat_map(|link| created(catalog, link))
        .collect();
    let mut grants = &listed.described.acls - &withdrawn;
    grants.retain(|acl| grants_write(acl) && covers_any(acl, topics) && !own.contains(&*acl.principal));
    let Some(example) = grants.first() else { return Ok(None) };
    let opened: BTreeSet<&Arc<str>> = grants.iter().flat_map(|acl| matching(topics, acl)).collect();
    Ok(Some(format!(
        "clients could write to the new mirrors of {} on '{}' through its own ACLs, such as {example}, and a write fails \
         a mirror",
        api_model::text::named("topic", opened.iter(), EXAMPLES_MAX),
        link.destination
    )))
}
