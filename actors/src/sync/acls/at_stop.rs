//! Writes the ACLs that were withheld for a mirror, after its fence and before it becomes STOPPED. A
//! promotion uses the source's current ACLs, and a failover uses the recorded ones. The writes are retried
//! across brokers until the destination accepts or refuses them. A refusal is reported to the operator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::acls::AclState;
use catalog::stop::StopKind;
use catalog::{Catalog, CommandError, Link, MirrorKey};
use consensus::SubmitError;
use kafka::api::acls::{Acl, AclError, Permission};
use kafka::authorizer::host;
use kafka::authorizer::inquiry::{self, OPEN_KEY, Usage};
use kafka::net::connection::Gate;
use kafka::{Connection, Error, ErrorCode};
use runtime::backoff::ExponentialBackoff;
use settings::link_keys;
use tokio::time::Instant;

use super::access::facts::{knows_ranges, probe_acl};
use super::denied_writes::{BlanketDenies, has_risk, is_blanket_deny};
use super::mirrors::{grants_write, narrowed, owner};
use super::plan::RecordedAcls;
use super::read::{is_former_source, own_principals, topic_acls_from_destination};
use super::settings::AclSettings;
use super::stop_plan::StopPlanInput;
use super::stop_read::Attempts;
use super::{ACLS_PER_REQUEST, AclWrite, log_outcomes, record};
use crate::clusters::link_clusters::LinkClusters;
use crate::support::catalog_port::CatalogPort;
use crate::sync::group_offsets::read::Side;
use crate::sync::locks::SyncLocks;

/// The time to wait for one broker before trying the next.
const BROKER_LIMIT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRY: ExponentialBackoff = ExponentialBackoff { first: RETRY_DELAY, max: Duration::from_secs(5) };
/// The time for one attempt to write. It starts short, to get past a frozen broker, and grows until a slow one fits.
const ATTEMPT_LIMIT: ExponentialBackoff =
    ExponentialBackoff { first: BROKER_LIMIT, max: Duration::from_secs(300) };

/// The maximum number of ACLs that a stop lists in its remarks.
const NAMED_MAX: usize = 20;

/// The error codes that a retry cannot fix: CLUSTER_AUTHORIZATION_FAILED (31), INVALID_REQUEST (42),
/// POLICY_VIOLATION (44) and SECURITY_DISABLED (54).
const NON_RETRIABLE: [i16; 4] = [31, 42, 44, 54];

/// The ACL step of one mirror's stop.
pub struct StopAclWriter<'a> {
    pub clusters: &'a Arc<LinkClusters>,
    pub locks: &'a SyncLocks,
    pub catalog: &'a Arc<dyn CatalogPort>,
    pub key: &'a MirrorKey,
    pub gate: &'a Gate,
    /// The source's ACLs, as returned by [`final_source_read`].
    pub at_source: Option<&'a BTreeSet<Acl>>,
}

/// Returns the mirror's link and its ACL settings, or `None` if the link does not sync ACLs.
fn link_and_settings(catalog: &Catalog, key: &MirrorKey) -> Option<(Arc<Link>, AclSettings)> {
    let link = catalog.links.get(&key.link)?;
    Some((link.clone(), AclSettings::of(&link.configs)?))
}

/// Reads the topic's source ACLs for a promotion and translates them to destination names. Returns no ACLs
/// if the link does not sync them or if the read fails. A failed read also returns a remark for the operator.
pub async fn final_source_read(
    clusters: &LinkClusters,
    locks: &SyncLocks,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
) -> (Option<BTreeSet<Acl>>, Option<String>) {
    let Some((_, settings)) = link_and_settings(&catalog.applied().catalog, key) else { return (None, None) };
    let (mut why, mut found) = (timeout_message(), None::<BTreeSet<Acl>>);
    let (source, topic) = ((Side::Source, clusters.source()), settings.prefix.topic_at_source(&key.topic));
    let mut attempts = Attempts::begin(locks).await;
    while Instant::now() < attempts.deadline {
        let deadline = attempts.deadline.min(Instant::now() + BROKER_LIMIT);
        let read = async {
            let mut response = attempts.read(source, topic).await?;
            // A range that the source ignores must not come into effect at the destination.
            if inquiry::has_ranges(&response.described.acls)
                && !inquiry::knows_ranges(&response.connection).await?
                && knows_ranges(clusters.destination()).await?
            {
                response.described.acls.retain(|acl| !host::is_range(&acl.host));
            }
            Ok::<_, Error>(response)
        };
        match tokio::time::timeout_at(deadline, read).await {
            Ok(Ok(response)) => {
                let acls = settings.prefix.at_destination(&response.described.acls);
                // This broker's view may be stale, so read from a second broker and merge the results.
                let needs_second =
                    found.is_none() && response.brokers > 1 && lacks_withheld(catalog, key, &acls);
                found.get_or_insert_default().extend(acls);
                if !needs_second {
                    break;
                }
            }
            Ok(Err(error)) => {
                why = error.to_string();
                if is_non_retriable(error.code()) || error.is_beyond_limits() {
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(_) => why = timeout_message(),
        }
        attempts.advance().await;
    }
    let remark = found.is_none().then(|| {
        let age = age(&catalog.applied().catalog, key);
        format!(
            "the final ACL sync could not read the source's ACLs ({why}), so the recorded ACLs are used{age}"
        )
    });
    (found, remark)
}

/// Returns true if `list` lacks a withheld ACL that can affect the topic.
fn lacks_withheld(catalog: &dyn CatalogPort, key: &MirrorKey, list: &BTreeSet<Acl>) -> bool {
    let recorded = record::recorded_for(&catalog.applied().catalog, &key.link, &key.topic);
    let mut waiting = recorded.iter().filter(|(_, state)| **state == AclState::Withheld);
    waiting.any(|(acl, _)| !list.contains(acl))
}

/// Returns a clause that describes the age of the recorded ACLs.
fn age(catalog: &Catalog, key: &MirrorKey) -> String {
    let as_of_ms = catalog.acls.get(&key.link).map_or(0, |record| record.as_of_ms);
    let requested_at_ms =
        catalog.mirror(key).and_then(|mirror| mirror.stop.as_ref()).map(|stop| stop.requested_at_ms);
    match requested_at_ms {
        Some(asked_at_ms) if as_of_ms > 0 => {
            let seconds = (asked_at_ms - as_of_ms).max(0) / 1_000;
            format!(", as read from the source {seconds} s before this stop was requested")
        }
        _ => ", and their age is unknown".to_owned(),
    }
}

fn is_non_retriable(code: Option<ErrorCode>) -> bool {
    code.is_some_and(|code| NON_RETRIABLE.contains(&code.0))
}

/// Formats up to [`NAMED_MAX`] ACLs and a count of the rest. Returns `None` for an empty set.
fn listed(acls: &BTreeSet<Acl>) -> Option<String> {
    let mut named: Vec<String> = acls.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    if acls.len() > NAMED_MAX {
        named.push(format!("{} more", acls.len() - NAMED_MAX));
    }
    (!named.is_empty()).then(|| named.join(", "))
}

fn timeout_message() -> String {
    format!("no response within {} s", BROKER_LIMIT.as_secs())
}

/// The reason why one attempt to write the ACLs failed.
#[derive(Debug)]
enum AttemptError {
    /// A retry on another broker, or at a later time, may succeed.
    Retriable(String),
    /// The gate was closed, because this node may not stop the mirror at the moment.
    NotSent,
    Permanent(String),
}

impl StopAclWriter<'_> {
    /// Writes the withheld ACLs and returns remarks for the operator, such as the ACLs that could not be
    /// written. The call is idempotent, and passes the reason for each retry to `show_wait`.
    ///
    /// # Errors
    /// Returns a description of what the stop is waiting for, if the gate kept a request from being sent.
    pub async fn write(&self, show_wait: impl Fn(String)) -> Result<Vec<String>, String> {
        let catalog = self.catalog.applied();
        if link_and_settings(&catalog.catalog, self.key).is_none() {
            if self.may_be_denied(&RecordedAcls::new())
                && tokio::time::timeout(BROKER_LIMIT, self.recheck_denied_writes()).await != Ok(true)
            {
                tracing::warn!(
                    "cannot check whether a DENY still refuses writes; the mirror keeps that risk"
                );
            }
            return Ok(self.left_withheld(&catalog.catalog).into_iter().collect());
        }
        let mut attempts = Attempts::shared(self.locks);
        let mut in_doubt = false;
        let mut limit = ATTEMPT_LIMIT.first;
        let mut pause = RETRY.first;
        loop {
            let why = match tokio::time::timeout(limit, self.attempt(&attempts, &mut in_doubt)).await {
                Ok(Ok(mut left)) => {
                    left.extend(self.failover_age());
                    return Ok(left);
                }
                Ok(Err(AttemptError::Permanent(why))) => {
                    return Ok(self.manual_action_remark(&why, in_doubt).into_iter().collect());
                }
                Ok(Err(AttemptError::NotSent)) => break,
                Ok(Err(AttemptError::Retriable(why))) => why,
                Err(_) => {
                    limit = ATTEMPT_LIMIT.after(limit);
                    "the destination is slow".to_owned()
                }
            };
            show_wait(format!(
                "its ACLs to be written: {why}; to stop without them, turn {} off",
                link_keys::ACL_SYNC_ENABLE
            ));
            tokio::time::sleep(pause).await;
            pause = RETRY.after(pause);
            attempts.next_broker();
            if !(self.gate)() {
                break;
            }
        }
        Err("this node to be allowed to write the mirror's ACLs".into())
    }

    /// Returns true if a round has found or written a DENY that refuses all writes to the topic.
    fn may_be_denied(&self, recorded: &RecordedAcls) -> bool {
        self.catalog.applied().catalog.mirror(self.key).is_some_and(|mirror| has_risk(mirror))
            || recorded.keys().any(|acl| is_blanket_deny(acl) && acl.covers(&self.key.topic))
    }

    /// Updates the risk on a link whose sync is off, and returns true if that succeeded.
    async fn recheck_denied_writes(&self) -> bool {
        let Ok(denies) = BlanketDenies::read(self.clusters.destination()).await else { return false };
        self.record_denied_writes(&denies).await.is_ok()
    }

    async fn record_denied_writes(&self, denies: &BlanketDenies) -> Result<(), SubmitError> {
        // A DENY that kept the mirror read-only has no such purpose after the stop.
        let change =
            self.catalog.applied().catalog.mirror(self.key).map(|mirror| denies.risk(mirror, |_| false));
        self.catalog.record_risks(&self.key.link, change.into_iter().collect()).await
    }

    /// Returns a remark that lists the topic's withheld ACLs, which are not written because the sync has been
    /// disabled.
    fn left_withheld(&self, catalog: &Catalog) -> Option<String> {
        let recorded = record::recorded_for(catalog, &self.key.link, &self.key.topic);
        let withheld = recorded.iter().filter(|(_, state)| **state != AclState::Written);
        let for_topic: BTreeSet<Acl> =
            withheld.filter_map(|(acl, _)| narrowed(acl, &self.key.topic)).collect();
        let named = listed(&for_topic)?;
        Some(format!(
            "{} is off, so withheld ACLs were not written; create those that clients need manually: {named}",
            link_keys::ACL_SYNC_ENABLE
        ))
    }

    /// Returns a remark with the age of the recorded ACLs, if the stop is a failover and any ACLs are
    /// recorded.
    fn failover_age(&self) -> Option<String> {
        let applied = self.catalog.applied();
        let stop = applied.catalog.mirror(self.key)?.stop.as_ref()?;
        let record = applied.catalog.acls.get(&self.key.link)?;
        let is_relevant = stop.kind == StopKind::FailOver && !record.acls.is_empty();
        is_relevant.then(|| {
            format!("ACLs were written from the catalog's record{}", age(&applied.catalog, self.key))
        })
    }

    async fn attempt(
        &self,
        attempts: &Attempts<'_>,
        in_doubt: &mut bool,
    ) -> Result<Vec<String>, AttemptError> {
        let applied = self.catalog.applied();
        let Some((link, settings)) = link_and_settings(&applied.catalog, self.key) else {
            return Ok(self.left_withheld(&applied.catalog).into_iter().collect());
        };
        let (source, destination) = (self.clusters.source(), self.clusters.destination());
        let mut own = own_principals(source, destination, &settings).await;
        // The source's credentials may be lost with it. The record has no ACL of Lockstep's principal there.
        if own.is_err() && self.at_source.is_none() {
            own = own_principals(destination, destination, &settings).await;
        }
        let own = own.map_err(|error| match error.is_misconfiguration() {
            true => AttemptError::Permanent(error.message),
            false => AttemptError::Retriable(error.message),
        })?;
        let recorded = record::recorded_for(&applied.catalog, &self.key.link, &self.key.topic);
        let facts = StopPlanInput {
            topic: &self.key.topic,
            at_source: self.at_source,
            recorded: &recorded,
            settings: &settings,
            own_principals: &own,
            from_destination: &topic_acls_from_destination(&applied.catalog, &link, &self.key.topic),
            is_former_source: is_former_source(&applied.catalog, &link, &self.key.topic),
        };
        if facts.wanted(&BTreeSet::new()).is_empty()
            && self.at_source.is_none()
            && !self.may_be_denied(&recorded)
        {
            return Ok(Vec::new());
        }
        let response = attempts.read((Side::Destination, destination), Some(&self.key.topic)).await;
        let response = response.map_err(|error| attempt_error(&error))?;
        let mut at_destination = response.described.acls;
        let mut wanted = facts.wanted(&at_destination);
        if let Some(named) = listed(&wanted)
            && record::applying_to(&at_destination, &self.key.topic).is_empty()
            && self
                .relies_on_open_default(&link, &response.connection)
                .await
                .map_err(|error| attempt_error(&error))?
        {
            return Ok(vec![format!(
                "the topic stays open to every user, because its first ACL would lock Lockstep out ({OPEN_KEY}); \
                 grant Lockstep its access, and then create these ACLs: {named}"
            )]);
        }
        let mut left = Vec::new();
        if inquiry::has_ranges(wanted.iter().chain(recorded.keys()))
            && !inquiry::knows_ranges(&response.connection).await.map_err(|error| attempt_error(&error))?
        {
            // The destination would ignore such a DENY, so it counts as missing and holds its grants back.
            let ignored = wanted.extract_if(.., |acl| host::is_range(&acl.host));
            left.extend(
                ignored
                    .map(|acl| format!("{acl} was not written: the destination ignores its address range")),
            );
            at_destination
                .retain(|acl| !host::is_range(&acl.host) || recorded.get(acl) != Some(&AclState::Withheld));
        }
        let mut writes =
            StopWrites { stop: self, connection: response.connection, recorded: recorded.clone(), in_doubt };
        // An earlier attempt may have written these ACLs without receiving a response.
        let known = wanted.iter().filter(|acl| at_destination.contains(*acl));
        let known = known.filter(|acl| recorded.get(*acl) == Some(&AclState::Intended));
        writes.record(known.map(|acl| (acl.clone(), Some(AclState::Written))).collect()).await?;
        let mut denies = wanted.clone();
        denies.retain(|acl| acl.permission == Permission::Deny && !at_destination.contains(acl));
        at_destination.extend(writes.create(denies, &mut left).await?);
        let (allows, held) = facts.allows(&at_destination);
        writes.create(&allows & &wanted, &mut left).await?;
        *writes.in_doubt = false;
        let blocking = held.keys().any(grants_write).then(|| facts.missing_denies(&at_destination));
        let denies = BlanketDenies::new(&at_destination, blocking.iter().flatten());
        self.record_denied_writes(&denies)
            .await
            .map_err(|error| AttemptError::Retriable(error.to_string()))?;
        left.extend(
            held.iter().map(|(acl, why)| format!("{acl} was not written: {why}; create both manually")),
        );
        let revoked = facts.revoked(&at_destination);
        left.extend(
            revoked.iter().map(|acl| {
                format!("{acl} remains at the destination, although the source has just revoked it")
            }),
        );
        let withdrawn = facts.withdrawn();
        left.extend(
            withdrawn.iter().map(|acl| format!("{acl} was not written: the source no longer has it")),
        );
        left.extend(facts.not_copied_back(&at_destination).iter().map(|acl| {
            format!(
                "{acl} was not copied back, because this cluster has revoked the ACL that it came from; create it \
                 manually if clients need it"
            )
        }));
        let more = left.len().saturating_sub(NAMED_MAX);
        left.truncate(NAMED_MAX);
        left.extend((more > 0).then(|| format!("and {more} more ACLs")));
        Ok(left)
    }

    /// Returns true if the destination admits Lockstep to a topic only for as long as the topic has no ACL.
    async fn relies_on_open_default(&self, link: &Link, connection: &Connection) -> Result<bool, Error> {
        let known = &self.locks.authorizers.destination;
        let mut rules = match known.last() {
            Some(rules) => rules,
            None => known.current(self.clusters.destination(), &BTreeSet::new(), Usage::Writing).await?,
        };
        if rules.may_be_open()
            && let Some(node) = link.mirrors.get(&self.key.topic).and_then(|mirror| owner(mirror))
        {
            rules = Box::pin(known.probe(connection, &probe_acl(link, node), self.gate)).await?;
        }
        Ok(rules.is_open() == Some(true) && rules.is_super_user == Some(false))
    }

    /// Returns a remark that lists the ACLs to create manually, because nothing retries them once the mirror
    /// is STOPPED.
    fn manual_action_remark(&self, why: &str, in_doubt: bool) -> Option<String> {
        let applied = self.catalog.applied();
        let (link, settings) = link_and_settings(&applied.catalog, self.key)?;
        let facts = StopPlanInput {
            topic: &self.key.topic,
            at_source: self.at_source,
            recorded: &record::recorded_for(&applied.catalog, &self.key.link, &self.key.topic),
            settings: &settings,
            own_principals: &settings.own_principals,
            from_destination: &topic_acls_from_destination(&applied.catalog, &link, &self.key.topic),
            is_former_source: false,
        };
        let wanted = facts.wanted(&BTreeSet::new());
        if wanted.is_empty() && !in_doubt {
            return None;
        }
        let doubt = if in_doubt { "; a request without a response may still take effect" } else { "" };
        let named = listed(&wanted).unwrap_or_default();
        Some(format!(
            "withheld ACLs may not have been written ({why}{doubt}); create the missing ones manually: \
             {named}"
        ))
    }
}

struct StopWrites<'a> {
    stop: &'a StopAclWriter<'a>,
    connection: Connection,
    recorded: RecordedAcls,
    /// True if a request was sent and its outcome is unknown.
    in_doubt: &'a mut bool,
}

impl StopWrites<'_> {
    /// Creates the ACLs and returns those that were written. Adds a remark to `left` for each rejected ACL.
    async fn create(
        &mut self,
        acls: BTreeSet<Acl>,
        left: &mut Vec<String>,
    ) -> Result<Vec<Acl>, AttemptError> {
        let acls: Vec<Acl> = acls.into_iter().collect();
        let mut written = Vec::new();
        for chunk in acls.chunks(ACLS_PER_REQUEST) {
            self.record(chunk.iter().map(|acl| (acl.clone(), Some(AclState::Intended))).collect()).await?;
            let before = std::mem::replace(self.in_doubt, true);
            let outcomes = kafka::api::acls::create(&self.connection, chunk, self.stop.gate.clone()).await;
            let outcomes = match outcomes {
                Ok(outcomes) => outcomes,
                Err(error) => {
                    *self.in_doubt = before || !matches!(error, Error::NotSent { .. });
                    return Err(attempt_error(&error));
                }
            };
            *self.in_doubt = before;
            let rejected = log_outcomes(&outcomes, AclWrite::Create);
            let retriable = rejected.iter().find(|(_, error)| !is_non_retriable(Some(error.code)));
            let done = outcomes.iter().filter_map(|(acl, outcome)| match outcome {
                Ok(()) => Some((acl.clone(), Some(AclState::Written))),
                Err(AclError { code, .. }) if is_non_retriable(Some(*code)) => {
                    // The ACL stays withheld, so the final attempt tries it again and reports it.
                    Some((acl.clone(), Some(AclState::Withheld)))
                }
                Err(_) => None,
            });
            self.record(done.collect()).await?;
            if let Some((acl, error)) = retriable {
                return Err(AttemptError::Retriable(format!("the destination: {acl}: {error}")));
            }
            left.extend(rejected.iter().map(|(acl, error)| format!("{acl} was not written: {error}")));
            written.extend(outcomes.into_iter().filter(|(_, outcome)| outcome.is_ok()).map(|(acl, _)| acl));
        }
        Ok(written)
    }

    async fn record(&mut self, states: Vec<(Acl, Option<AclState>)>) -> Result<(), AttemptError> {
        let changes = record::changes(&self.recorded, states.iter().cloned());
        let recorded = record::record(&**self.stop.catalog, &self.stop.key.link, changes).await;
        recorded.map_err(|error| match error {
            SubmitError::Refused(CommandError::Invalid { message, .. }) => AttemptError::Permanent(message),
            error => AttemptError::Retriable(error.to_string()),
        })?;
        for (acl, state) in states {
            match state {
                Some(state) => drop(self.recorded.insert(acl, state)),
                None => drop(self.recorded.remove(&acl)),
            }
        }
        Ok(())
    }
}

fn attempt_error(error: &Error) -> AttemptError {
    match error {
        Error::NotSent { .. } => AttemptError::NotSent,
        error
            if is_non_retriable(error.code())
                || error.is_beyond_limits()
                || matches!(error, Error::Unsupported { .. }) =>
        {
            AttemptError::Permanent(format!("the destination: {error}"))
        }
        error => AttemptError::Retriable(format!("the destination: {error}")),
    }
}
