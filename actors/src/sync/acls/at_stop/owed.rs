//! Writes the ACLs that the destination refused or did not confirm at a stop, when an operator repeats the command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access_rules::deny_overlap::MissingDenies;
use access_rules::grants::Topics;
use access_rules::mirrors::is_mirrored;
use access_rules::record;
use access_rules::stop::topic::{IGNORED_RANGE, listed, owed, stays_open};
use catalog::unfinished::{Owed, Unfinished};
use kafka::api::acls::{Acl, Permission};
use kafka::authorizer::inquiry;
use kafka::net::connection::Gate;
use settings::link_keys::ACL_SYNC_ENABLE;

use super::destination::Destination;
use super::link_and_settings;
use crate::sync::acls::attempt::{Attempt, Failure};
use crate::sync::acls::{AclWrite, patterns, read_back, read_only};
use crate::sync::permit;
use crate::sync::side::Side;
use crate::sync::stop_set::FinishSet;
use crate::sync::wait::Wait;

type Pending = BTreeMap<Arc<str>, BTreeSet<Acl>>;

/// Opens former read-only mirrors, and creates the pending ACLs. It creates no ACL that the stop has written, so an
/// operator's later changes stay.
///
/// # Errors
/// Returns what the ACLs that are still pending wait for.
pub async fn finish(set: &mut FinishSet<'_>) -> Result<(), Wait> {
    let still_closed = Box::pin(open(set)).await.map_err(|failure| failure.into_wait(Side::Destination))?;
    let result = create_pending(set).await;
    for (topic, refusal) in still_closed {
        if let Some(steps) = set.topics.get_mut(&topic) {
            add_refusal(steps, refusal);
        }
    }
    result
}

/// Marks the ACL step as refused, even if it has no ACL to create.
pub(super) fn add_refusal(steps: &mut Unfinished, refusal: String) {
    let step = steps.acls.get_or_insert_with(|| Owed::pending(BTreeSet::new()));
    let joined = match &step.refusal {
        Some(earlier) => format!("{refusal}, and {earlier}"),
        None => refusal,
    };
    step.refusal = Some(joined.into());
}

/// Keeps the ACL step unfinished until a repeated command finds the topic's last `grant` at the brokers.
pub(super) fn add_unconfirmed(steps: &mut Unfinished, grant: &Acl, why: &str) {
    steps.acls.get_or_insert_with(|| Owed::pending(BTreeSet::new())).value.insert(record::binding(grant));
    add_refusal(steps, why.to_owned());
}

async fn open(set: &FinishSet<'_>) -> Result<BTreeMap<Arc<str>, String>, Failure> {
    let mut topics = BTreeSet::new();
    for (topic, steps) in &set.topics {
        if steps.acls.as_ref().is_some_and(|step| step.is_pending()) {
            topics.insert(topic.clone());
        }
    }
    let attempt = attempt_of(set, set.gate);
    let link = set.context.applied_link().ok_or(Failure::NotSent)?;
    let mut drills = topics.clone();
    drills.retain(|topic| link.mirrors.get(topic).is_some_and(|mirror| mirror.is_drilled()));
    let still_closed = read_only::open_at_stop(attempt, &topics, &drills).await?;
    let mut closed = read_only::confirm_open(set.context, attempt, &topics, &Topics::new()).await?;
    closed.extend(still_closed);
    Ok(closed)
}

fn attempt_of<'a, 'set: 'a>(set: &FinishSet<'set>, gate: &'a Gate) -> Attempt<'a> {
    let context = set.context;
    Attempt {
        catalog: &*context.catalog,
        link: &context.link,
        destination: context.clusters.destination(),
        gate,
        limit: set.limit,
        broker: set.attempt,
    }
}

async fn create_pending(set: &mut FinishSet<'_>) -> Result<(), Wait> {
    let syncing = link_and_settings(set.context);
    let applied = set.context.catalog.applied();
    let mut pending = Pending::new();
    for (topic, steps) in &mut set.topics {
        let Some(step) = steps.acls.as_ref().filter(|step| step.is_pending()) else { continue };
        let acls: BTreeSet<Acl> = step.value.iter().filter_map(record::from_binding).collect();
        match &syncing {
            _ if acls.is_empty() => steps.acls = None,
            // The topic's next stop writes its ACLs.
            Some((link, _)) if is_mirrored(&applied.catalog, link, topic) => steps.acls = None,
            Some(_) => drop(pending.insert(topic.clone(), acls)),
            None => {
                tracing::warn!(%topic, "{ACL_SYNC_ENABLE} is off, so these ACLs are not written: {}", listed(&acls));
                steps.acls = None;
            }
        }
    }
    match syncing {
        Some((link, _)) if !pending.is_empty() => {
            Box::pin(write(set, link, &pending)).await.map_err(|failure| failure.into_wait(Side::Destination))
        }
        _ => Ok(()),
    }
}

async fn write(set: &mut FinishSet<'_>, link: Arc<catalog::Link>, pending: &Pending) -> Result<(), Failure> {
    let context = set.context;
    let gate = while_stopped(set, link.clone(), pending.keys().cloned().collect());
    let attempt = attempt_of(set, &gate);
    let topics: Vec<&str> = pending.keys().map(|topic| &**topic).collect();
    let has_ranges = inquiry::has_ranges(pending.values().flatten());
    let mut destination = Destination::read(context, attempt, &link, &topics, &topics, has_ranges).await?;
    let absent: BTreeSet<Acl> = pending.values().flat_map(|acls| acls - &destination.known.acls).collect();
    let mut result = create_missing(attempt, &mut destination, pending).await;
    let repaired: BTreeSet<Acl> = pending.values().flat_map(|acls| acls & &destination.known.acls).collect();
    let mut unconfirmed = None;
    // The new ALLOW ACLs were sent last.
    let last = repaired.iter().max_by_key(|acl| (absent.contains(*acl), acl.permission == Permission::Allow));
    if let Some(last) = last {
        match Box::pin(read_back::wait(context, attempt, last, AclWrite::Create, &Topics::new())).await {
            Err(Failure::Refused(why)) => unconfirmed = Some(why),
            confirmed => confirmed?,
        }
    }
    if result.is_ok() && unconfirmed.is_none() && destination.connection.is_ok() {
        result = match Box::pin(patterns::create_after_repair(context, attempt, &link, &repaired)).await {
            // The mirrors keep the risk that names the pattern.
            Err(Failure::Refused(_)) => Ok(()),
            created => created,
        };
    }
    // An ACL that exists is no longer owed, even if others must be retried.
    for (topic, steps) in &mut set.topics {
        let Some(acls) = pending.get(topic) else { continue };
        let missing = acls - &destination.known.acls;
        if result.is_ok() {
            steps.acls = owed(&missing, &destination.known.refusals);
        } else if let Some(step) = &mut steps.acls {
            step.value = missing.iter().map(record::binding).collect();
        }
        if let Some(why) = &unconfirmed
            && let Some(grant) = acls.intersection(&repaired).last()
        {
            add_unconfirmed(steps, grant, why);
        }
    }
    result
}

async fn create_missing(
    attempt: Attempt<'_>,
    destination: &mut Destination,
    pending: &Pending,
) -> Result<(), Failure> {
    let mut present = Vec::new();
    let mut denies = BTreeSet::new();
    for acl in pending.values().flatten().cloned() {
        if destination.known.acls.contains(&acl) {
            present.push(acl);
        } else if destination.known.must_stay_open(&acl.resource_name) {
            destination.known.refusals.insert(acl, stays_open());
        } else if destination.known.ignores(&acl) {
            destination.known.refusals.insert(acl, IGNORED_RANGE.into());
        } else if acl.permission == Permission::Deny {
            denies.insert(acl);
        }
    }
    attempt.confirm(present).await?;
    destination.create(attempt, denies).await?;
    let mut allows = BTreeSet::new();
    for acls in pending.values() {
        let missing = acls - &destination.known.acls;
        let denies: MissingDenies<'_> =
            missing.iter().filter(|acl| acl.permission == Permission::Deny).collect();
        let untried = missing.iter().filter(|acl| !destination.known.refusals.contains_key(*acl));
        allows.extend(untried.filter(|acl| denies.limiting(acl).next().is_none()).cloned());
    }
    destination.create(attempt, allows).await
}

/// Narrows the set's gate, so that it closes when one of the topics becomes a mirror again.
fn while_stopped(set: &FinishSet<'_>, link: Arc<catalog::Link>, topics: Vec<Arc<str>>) -> Gate {
    permit::narrow(set.gate.clone(), &*set.context.catalog, move |catalog| {
        !topics.iter().any(|topic| is_mirrored(catalog, &link, topic))
    })
}
