//! Closes the mirrors of a link with `mirror.read.only` to other writers, and opens them again (ADR 23).
//!
//! A mirror is first closed during its set-up, or before its write block ends. `task` follows later grants, and
//! deletes the ACLs that are no longer needed. `hiding` uses the same steps to keep readers away from fillers,
//! and `readers` to keep out those whom the source refuses.

pub(crate) mod hiding;
pub mod readers;
pub(crate) mod staging_readers;
pub(crate) mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use access_rules::grants::Topics;
use access_rules::other_links::own_denies;
use access_rules::read_only::{DenyPlan, Facts, declared_principals, deny, is_placed, needs, placed};
use access_rules::record::written;
use access_rules::stop::denies::AtStop;
use api_model::limits::MESSAGE_NAMES_MAX;
use catalog::read_only::{Denial, DeniedWriter, DenyState};
use catalog::{Action, Catalog, Link};
use futures_util::future::BoxFuture;
use kafka::api::acls::{Acl, Operation};
use kafka::api::authorized;
use kafka::authorizer::inquiry::Usage;
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error};
use settings::link_keys::ACL_DESTINATION_CLOSED;

use super::attempt::{Attempt, Failure, within};
use super::read::{connect, read_topics};
use super::{ACLS_PER_REQUEST, AclWrite, read_back};
use crate::sync::context::LinkContext;
use crate::sync::known_rules::KnownRules;
use crate::sync::permit;
use crate::sync::side::Side;

/// A plan is shown without this check if the destination is slower.
const PREVIEW_LIMIT: Duration = Duration::from_secs(10);

const ACCEPT: &str = "The link is not PROTECTED until you fix that, or set mirror.read.only=false";

async fn read_facts(
    destination: &Client,
    (catalog, link): (&Catalog, &Link),
    known: &KnownRules,
    topics: &Topics,
    broker: usize,
) -> Result<(Connection, Facts), Error> {
    let names: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
    let found = read_topics(destination, &names, broker).await?;
    let acls = found.described.acls;
    let mut rules = known.current(destination, &acls, Usage::Writing).await?;
    if ACL_DESTINATION_CLOSED.is_enabled(&link.configs) && rules.is_open().is_none() {
        rules.configured_open = Some(false);
    }
    let declared = declared_principals(catalog, link);
    Ok((found.connection, Facts { acls, rules, login: destination.principal().await?, declared }))
}

/// Returns the warnings for a plan that makes these topics read-only mirrors of the link.
pub fn preview<'a>(
    destination: &'a Client,
    catalog: &'a Catalog,
    link: &'a Link,
    topics: &'a Topics,
) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let read = async {
            let (connection, mut facts) =
                read_facts(destination, (catalog, link), &KnownRules::default(), topics, 0).await?;
            for block in own_denies(catalog, &link.destination_cluster_id) {
                facts.acls.remove(&block);
            }
            let mut warnings = facts.plan(topics, |_| false).warnings();
            if authorized::on_cluster(&connection)
                .await
                .is_some_and(|allowed| !allowed.allows(Operation::Alter))
            {
                warnings.push(stay_open(&Failure::Refused("it lacks ALTER on the cluster".into())));
            }
            warnings.extend(open_to_iam(destination));
            Ok(warnings)
        };
        let found = within(Side::Destination, PREVIEW_LIMIT, read).await;
        let warnings = found.unwrap_or_else(|failure| vec![stay_open(&failure)]);
        warnings.iter().map(|warning| format!("on '{}', {warning}. {ACCEPT}", link.destination)).collect()
    })
}

pub(crate) const IAM_IGNORES_ACLS: &str =
    "no ACL stops the producers that log in with AWS IAM, as Lockstep does";

/// The ACLs are still placed, because they stop the clients with other logins.
fn open_to_iam(destination: &Client) -> Option<String> {
    let why = IAM_IGNORES_ACLS;
    destination.config().security.uses_aws_iam().then(|| {
        stay_open(&Failure::Refused(format!("{why}; deny them kafka-cluster:WriteData until a failover")))
    })
}

fn stay_open(failure: &Failure) -> String {
    format!("Lockstep cannot close the mirrors to other writers ({}): {failure}", Link::READ_ONLY_KEY)
}

async fn close(attempt: Attempt<'_>, known: &KnownRules, topics: Topics) -> Result<DenyPlan, Failure> {
    Ok(place(attempt, known, Denial::Writes, topics).await?.0)
}

/// Gives the topics the DENY ACLs that they need. Also returns the last one that it has created.
async fn place(
    attempt: Attempt<'_>,
    known: &KnownRules,
    denial: Denial,
    mut topics: Topics,
) -> Result<(DenyPlan, Option<Acl>), Failure> {
    let before = attempt.catalog.applied();
    let link = before.catalog.links.get(attempt.link).ok_or(Failure::NotSent)?;
    topics.retain(|topic| link.may_deny(denial, topic));
    if topics.is_empty() {
        return Ok(Default::default());
    }
    let (connection, mut facts) = attempt
        .ask(read_facts(attempt.destination, (&before.catalog, link), known, &topics, attempt.broker))
        .await?;
    let applied = attempt.catalog.applied();
    if denial == Denial::Everything {
        // The sync records a grant before it creates it, so these include the grants that are on their way.
        facts.acls.extend(written(&applied.catalog, &link.id).into_iter().filter(|acl| needs(denial, acl)));
    }
    let recorded = |writer: &DeniedWriter| applied.catalog.deny(&link.destination_cluster_id, writer);
    let plan = facts.plan_denial(denial, &topics, |writer| recorded(writer).is_some());
    let mut missing = Vec::from_iter(plan.denied.iter().cloned());
    missing
        .retain(|writer| !is_placed(&applied.catalog, link, writer) || !facts.acls.contains(&deny(writer)));
    create(attempt, &connection, &missing).await?;
    let mut harmful = placed(&applied.catalog, link, |topic| topics.contains(topic));
    harmful.retain(|writer| {
        writer.denial == denial && facts.acls.contains(&deny(writer)) && !plan.denied.contains(writer)
    });
    lift(attempt, &harmful).await?;
    Ok((plan, missing.last().map(deny)))
}

/// Records and creates the ACLs.
async fn create(
    attempt: Attempt<'_>,
    connection: &Connection,
    missing: &[DeniedWriter],
) -> Result<(), Failure> {
    let applied = attempt.catalog.applied();
    let link = applied.catalog.links.get(attempt.link).ok_or(Failure::NotSent)?;
    for writers in missing.chunks(ACLS_PER_REQUEST) {
        let mut new = writers.to_vec();
        new.retain(|writer| !is_placed(&applied.catalog, link, writer));
        record(attempt, &new, Some(DenyState::Placed)).await?;
        let denies = Vec::from_iter(writers.iter().map(deny));
        let gate = while_link(attempt, writers, |link, denied| link.may_deny(denied.denial, &denied.topic));
        attempt.check_all(&Attempt { gate: &gate, ..attempt }.send_creations(connection, &denies).await?)?;
    }
    Ok(())
}

/// Closes topics that are about to lose their write block. A refusal does not keep the block, which would leave the
/// topics without a mirror. The task reports it.
pub(super) async fn close_before_unblocking(
    attempt: Attempt<'_>,
    known: &KnownRules,
    topics: &Topics,
) -> Result<(), Failure> {
    match Box::pin(close(attempt, known, topics.clone())).await {
        Ok(_) | Err(Failure::Refused(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}

/// Closes new mirrors during their set-up. After a failure the set-up goes on, and the task retries and reports.
pub(crate) async fn close_before_mirroring(context: &LinkContext, topics: Topics, gate: &Gate) {
    let known = &context.locks.authorizers.destination;
    match Box::pin(close(attempt_of(context, gate, 0), known, topics)).await {
        Ok(plan) if plan.open.is_empty() && open_to_iam(context.clusters.destination()).is_none() => return,
        Ok(_) => {}
        Err(failure) => tracing::warn!(link = %context.link_name, "{}", stay_open(&failure)),
    }
    context.locks.has_open_mirror.store(true, Ordering::Relaxed);
}

/// Opens fenced mirrors, except to the readers whom `drills` deny. Returns the refusal for each topic that stays closed.
pub(super) async fn open_at_stop(
    attempt: Attempt<'_>,
    topics: &Topics,
    drills: &Topics,
) -> Result<BTreeMap<Arc<str>, String>, Failure> {
    let remaining = || {
        let applied = attempt.catalog.applied();
        let link = applied.catalog.links.get(attempt.link);
        link.map(|link| AtStop::of(&applied.catalog, link, topics, drills).ending).unwrap_or_default()
    };
    let why = match lift(attempt, &remaining()).await {
        Err(Failure::Refused(why)) => why,
        result => return result.map(|()| BTreeMap::new()),
    };
    let describe = |writers: &[DeniedWriter]| {
        let names = api_model::text::named(
            "principal",
            writers.iter().map(|writer| &writer.principal),
            MESSAGE_NAMES_MAX,
        );
        let refusal = format!("the mirror's DENY for {names} was not deleted ({why})");
        (writers[0].topic.clone(), refusal)
    };
    Ok(remaining().chunk_by(|one, other| one.topic == other.topic).map(describe).collect())
}

/// Deletes the ACLs, except those that an ACL sync has copied too, and records that.
async fn lift(attempt: Attempt<'_>, writers: &[DeniedWriter]) -> Result<(), Failure> {
    if writers.is_empty() {
        return Ok(());
    }
    let (connection, _) = attempt.ask(connect(attempt.destination, attempt.broker)).await?;
    let applied = attempt.catalog.applied();
    let link = applied.catalog.links.get(attempt.link).ok_or(Failure::NotSent)?;
    let is_own =
        |writer: &&DeniedWriter| applied.catalog.is_read_only_deny(&link.destination_cluster_id, writer);
    let mut denies = Vec::from_iter(writers.iter().filter(is_own).map(deny));
    if let Err(failure) = attempt.check_all(&attempt.send_deletions(&connection, &denies).await?) {
        // A destination that refuses the deletion may also have refused the creation.
        let listed = attempt.ask(list_denies(attempt)).await?;
        denies.retain(|acl| listed.contains(acl));
        if !denies.is_empty() || !matches!(failure, Failure::Refused(_)) {
            return Err(failure);
        }
    }
    record(attempt, writers, Some(DenyState::Lifted)).await
}

/// Waits until the brokers apply the deletions of [`open_at_stop`]. Returns the reason for each topic that may still be
/// closed. The record names the deleted ACLs, so a later attempt waits for them too.
pub(super) async fn confirm_open(
    context: &LinkContext,
    attempt: Attempt<'_>,
    topics: &Topics,
    stopping: &Topics,
) -> Result<BTreeMap<Arc<str>, String>, Failure> {
    let applied = attempt.catalog.applied();
    let link = applied.catalog.links.get(attempt.link).ok_or(Failure::NotSent)?;
    let mut lifted = BTreeSet::new();
    for (writer, state) in applied.catalog.denied_writers(link) {
        if state == DenyState::Lifted
            && topics.contains(&writer.topic)
            && applied.catalog.is_read_only_deny(&link.destination_cluster_id, writer)
        {
            lifted.insert(deny(writer));
        }
    }
    let Some(last) = lifted.last() else { return Ok(BTreeMap::new()) };
    match Box::pin(read_back::wait(context, attempt, last, AclWrite::Delete, stopping)).await {
        Err(Failure::Refused(why)) => {
            Ok(lifted.iter().map(|acl| (acl.resource_name.clone(), why.clone())).collect())
        }
        result => result.map(|()| BTreeMap::new()),
    }
}

async fn list_denies(attempt: Attempt<'_>) -> Result<BTreeSet<Acl>, Error> {
    Ok(read_topics(attempt.destination, &[], attempt.broker).await?.described.acls)
}

async fn record(
    attempt: Attempt<'_>,
    writers: &[DeniedWriter],
    state: Option<DenyState>,
) -> Result<(), Failure> {
    for writers in writers.chunks(ACLS_PER_REQUEST) {
        let action = Action::record_denies(attempt.link.clone(), writers, state);
        attempt.catalog.submit(action).await?;
    }
    Ok(())
}

/// Narrows the attempt's gate to the time in which the condition holds for each writer.
fn while_link(
    attempt: Attempt<'_>,
    writers: &[DeniedWriter],
    condition: fn(&Link, &DeniedWriter) -> bool,
) -> Gate {
    let id = attempt.link.clone();
    let writers = writers.to_vec();
    permit::narrow(attempt.gate.clone(), attempt.catalog, move |catalog| {
        catalog.links.get(&id).is_some_and(|link| writers.iter().all(|writer| condition(link, writer)))
    })
}

fn attempt_of<'a>(context: &'a LinkContext, gate: &'a Gate, broker: usize) -> Attempt<'a> {
    let destination = context.clusters.destination();
    let limit = destination.request_timeout();
    Attempt { catalog: &*context.catalog, link: &context.link, destination, gate, limit, broker }
}
