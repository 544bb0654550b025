//! Creates the write patterns that cover no mirror any more.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access_rules::deny_overlap::MissingDenies;
use access_rules::grants::{Topics, covers_any, is_literal_for, matching};
use access_rules::inventory::is_known_as_used;
use access_rules::mirrors::DestinationMirrors;
use access_rules::patterns::{Obstacle, Obstacles, PatternInput, closed_mirrors, risk, unwritten};
use access_rules::scope::Scope;
use access_rules::settings::{AclSettings, AclSyncMode};
use access_rules::{record, recovery_topics};
use catalog::risks::RiskChange;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use kafka::api::acls::Acl;
use kafka::api::topics;
use kafka::authorizer::{Authorizer, host, inquiry};
use kafka::net::connection::Gate;
use kafka::{Client, Connection};

use super::topic_names;
use crate::sync::acls::attempt::{Attempt, Failure, within};
use crate::sync::acls::read::read;
use crate::sync::acls::{ACLS_PER_REQUEST, OPTIONAL_READ_LIMIT};
use crate::sync::context::LinkContext;
use crate::sync::known_rules::KnownRules;
use crate::sync::permit;
use crate::sync::ready_mirrors::fenced_at_ms;
use crate::sync::side::Side;

/// A topic waits at most this long for other fenced mirrors, and only if that saves more than one request full of
/// literal copies. Writing those would take about as long.
const SHARED_WAIT_MAX: Duration = Duration::from_secs(3);

pub struct Wanted<'a> {
    pub patterns: BTreeSet<Acl>,
    /// The source's DENY ACLs that the destination may lack.
    pub denies: BTreeSet<Acl>,
    /// The source, if it may be asked for its topics.
    pub source: Option<&'a Client>,
}

#[derive(Default)]
pub struct Arrival {
    /// The patterns that the destination has now, and that need no literal copies.
    pub arrived: BTreeSet<Acl>,
    pub obstacles: Obstacles,
    /// The topics that wait for a pattern instead of getting copies of it.
    pub waiting: Topics,
}

/// Creates the patterns that only these mirrors, and others that are as far in their stop, have kept withheld.
pub async fn create_at_stop(
    context: &LinkContext,
    attempt: Attempt<'_>,
    mut wanted: Wanted<'_>,
    mirrors: &[&MirrorTopic],
) -> Result<Arrival, Failure> {
    let applied = context.catalog.applied();
    let catalog = &applied.catalog;
    let Some(link) = catalog.links.get(&context.link) else { return Err(Failure::NotSent) };
    let times = context.locks.ready_for_acls.add(link, mirrors);
    let ready: Topics = times.keys().cloned().collect();
    let closed = closed_mirrors(catalog, link, &ready);
    let mut withheld: Vec<Acl> = wanted.patterns.extract_if(.., |acl| covers_any(acl, &closed)).collect();
    let mut arrival = create(context, attempt, catalog, link, &wanted, &ready).await?;

    let will_be_ready = |topic: &Arc<str>| {
        link.mirrors.get(topic).is_some_and(|mirror| mirror.is_fenced() && mirror.is_managed_by(context.node))
    };
    withheld.retain(|acl| matching(&closed, acl).all(will_be_ready));
    let stopping: Topics = link
        .mirrors
        .values()
        .filter(|mirror| fenced_at_ms(mirror).is_some())
        .map(|mirror| mirror.name.clone())
        .collect();
    let copies: usize = withheld.iter().map(|acl| matching(&stopping, acl).count()).sum();
    if copies > ACLS_PER_REQUEST {
        let covered = withheld.iter().flat_map(|acl| matching(&ready, acl));
        arrival.waiting =
            covered.filter(|topic| times[*topic].since.elapsed() < SHARED_WAIT_MAX).cloned().collect();
    }
    Ok(arrival)
}

/// Creates those of the patterns that have no obstacle. They must cover no mirror except the `ready` ones.
pub(super) async fn create(
    context: &LinkContext,
    attempt: Attempt<'_>,
    catalog: &Catalog,
    link: &Link,
    wanted: &Wanted<'_>,
    ready: &Topics,
) -> Result<Arrival, Failure> {
    if wanted.patterns.is_empty() {
        return Ok(Arrival::default());
    }
    let Attempt { destination, limit, broker, .. } = attempt;
    let check =
        Check { catalog, link, destination, rules: &context.locks.authorizers.destination, limit, broker };
    let Checked { connection, present, mut obstacles } = match check.run(wanted, ready).await {
        Err(Failure::Refused(why)) => {
            return Ok(Arrival {
                obstacles: for_all(&wanted.patterns, &Obstacle::Refused(why)),
                ..Arrival::default()
            });
        }
        result => result?,
    };
    let mut missing = &wanted.patterns - &present;
    missing.retain(|acl| !obstacles.contains_key(acl));
    attempt.confirm(Vec::from_iter(present)).await?;
    let gate = while_no_mirror_is_covered(context, attempt.gate.clone(), missing.clone(), ready.clone());
    let refusals = Attempt { gate: &gate, ..attempt }.create(&connection, &missing).await?;
    obstacles.extend(refusals.into_iter().map(|(acl, why)| (acl, Obstacle::Refused(why))));
    let arrived = wanted.patterns.iter().filter(|acl| !obstacles.contains_key(*acl)).cloned().collect();
    Ok(Arrival { arrived, obstacles, waiting: Topics::new() })
}

fn while_no_mirror_is_covered(
    context: &LinkContext,
    gate: Gate,
    patterns: BTreeSet<Acl>,
    ready: Topics,
) -> Gate {
    let id = context.link.clone();
    permit::narrow(gate, &*context.catalog, move |catalog| {
        let Some(link) = catalog.links.get(&id) else { return false };
        let mut ready = ready.clone();
        ready.retain(|topic| link.mirrors.get(topic).is_some_and(|mirror| fenced_at_ms(mirror).is_some()));
        let closed = closed_mirrors(catalog, link, &ready);
        !patterns.iter().any(|acl| covers_any(acl, &closed))
    })
}

fn for_all(patterns: &BTreeSet<Acl>, obstacle: &Obstacle) -> Obstacles {
    patterns.iter().map(|acl| (acl.clone(), obstacle.clone())).collect()
}

/// Returns the risks of the recorded patterns that a stop of these mirrors would leave expanded, or the reason why the
/// destination cannot be read within `limit`. A failover passes no source.
pub async fn forecast(
    source: Option<&Client>,
    destination: &Client,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    limit: Duration,
) -> Result<Vec<RiskChange>, String> {
    let ready: Topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
    let check = Check { catalog, link, destination, rules: &KnownRules::default(), limit, broker: 0 };
    let obstacles = tokio::time::timeout(limit, check.forecast(source, &ready)).await;
    let obstacles = obstacles.map_err(|_| "no response in time")?.map_err(|failure| failure.to_string())?;
    Ok(mirrors.iter().filter_map(|mirror| risk(&obstacles, mirror)).collect())
}

/// Returns a remark for each recorded pattern that a failover of the whole link would leave expanded.
pub async fn failover_remarks(
    context: &LinkContext,
    catalog: &Catalog,
    link: &Link,
) -> Result<Vec<String>, Failure> {
    let running = link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped);
    let ready: Topics = running.map(|mirror| mirror.name.clone()).collect();
    let destination = context.clusters.destination();
    let rules = &context.locks.authorizers.destination;
    let check = Check { catalog, link, destination, rules, limit: destination.request_timeout(), broker: 0 };
    let mut obstacles = check.forecast(None, &ready).await?;
    let latest = context.catalog.applied();
    obstacles.retain(|_, obstacle| match obstacle {
        Obstacle::StagingTopic => false,
        // The link may have created the topic during the check.
        Obstacle::UnknownTopic(topic) => latest.catalog.mirror(&link.key(topic)).is_none(),
        _ => true,
    });
    Ok(obstacles
        .iter()
        .map(|(pattern, obstacle)| {
            format!("a failover would not grant {pattern} on new topics, because {obstacle}")
        })
        .collect())
}

/// Reads what the decision about the patterns depends on.
struct Check<'a> {
    catalog: &'a Catalog,
    link: &'a Link,
    destination: &'a Client,
    rules: &'a KnownRules,
    limit: Duration,
    broker: usize,
}

struct Checked {
    connection: Connection,
    present: BTreeSet<Acl>,
    obstacles: Obstacles,
}

impl Check<'_> {
    /// Returns the obstacles of the recorded patterns at a stop of the `ready` mirrors.
    async fn forecast(&self, source: Option<&Client>, ready: &Topics) -> Result<Obstacles, Failure> {
        let mut patterns = unwritten(self.catalog, self.link, ready);
        patterns.retain(|acl| covers_any(acl, ready));
        if patterns.is_empty() {
            return Ok(Obstacles::new());
        }
        let settings = AclSettings::configured(&self.link.configs);
        let mut denies = record::denies(self.catalog, &self.link.id);
        // The stop writes these before the patterns.
        denies.retain(|acl| {
            !(is_literal_for(acl, &acl.resource_name) && covers_any(acl, ready) && settings.selects(acl))
        });
        let wanted = Wanted { patterns, denies, source };
        Ok(Box::pin(self.run(&wanted, ready)).await?.obstacles)
    }

    async fn run(&self, wanted: &Wanted<'_>, ready: &Topics) -> Result<Checked, Failure> {
        let settings = AclSettings::of(&self.link.configs).ok_or(Failure::NotSent)?;
        let response =
            within(Side::Destination, self.limit, read(self.destination, &Scope::Topics, self.broker))
                .await?;
        let connection = response.connection;
        let acls = response.described.acls;
        let present = &wanted.patterns & &acls;
        let missing = &wanted.patterns - &acls;
        if missing.is_empty() || settings.mode == AclSyncMode::Additive {
            return Ok(Checked { connection, present, obstacles: for_all(&missing, &Obstacle::Additive) });
        }
        let mut rules =
            within(Side::Destination, self.limit, self.rules.last_or_current(self.destination)).await?;
        if settings.is_destination_closed && rules.is_open().is_none() {
            rules.configured_open = Some(false);
        }
        if inquiry::has_ranges(missing.iter().chain(&wanted.denies)) {
            rules.knows_ranges =
                within(Side::Destination, self.limit, inquiry::knows_ranges(&connection)).await?;
        }
        let mut other_topics = &topic_names(self.destination, self.limit).await? - ready;
        // The pattern covered these topics at the source too.
        other_topics.retain(|topic| !self.link.kept_copies.contains_key(topic));
        let is_missing =
            |deny: &&Acl| !acls.contains(*deny) || (host::is_range(&deny.host) && !rules.knows_ranges);
        let mirrors = DestinationMirrors::of(self.catalog, self.link);
        other_topics.retain(|topic| !mirrors.created_by_clients.contains(topic));
        let mut denies = wanted.denies.clone();
        if mirrors.has_records {
            // A promotion can find a pattern that no round has guarded yet.
            denies.extend(missing.iter().flat_map(recovery_topics::guards));
        }
        let missing_denies: MissingDenies<'_> = denies.iter().filter(is_missing).collect();
        let input = PatternInput {
            destination: &Authorizer::new(&rules, &acls),
            other_topics: &other_topics,
            stopped: &mirrors.stopped,
            at_source: None,
            missing_denies: &missing_denies,
        };
        let mut obstacles = input.obstacles(&missing);
        if let Some(source) = wanted.source
            && obstacles.values().any(|obstacle| matches!(obstacle, Obstacle::UnknownTopic(_)))
            && let Ok(names) = within(Side::Source, OPTIONAL_READ_LIMIT, topics::all_names(source)).await
        {
            // A reverse link's copy of the destination's own topic does not make that topic the source's.
            let own = names.iter().filter(|name| self.catalog.routes().reversal(self.link, name).is_none());
            // Neither does an equal name.
            let renamed = own.map(|name| self.link.mirror_name(name));
            let at_source =
                renamed.filter(|name| !is_known_as_used(self.link, name)).map(Into::into).collect();
            obstacles = PatternInput { at_source: Some(&at_source), ..input }.obstacles(&missing);
        }
        Ok(Checked { connection, present, obstacles })
    }
}
