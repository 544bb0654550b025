//! Creates and withdraws the prefixed and wildcard ACLs that allow writes to stopped topics (ADR 10). Neither step
//! changes who may write to a topic that has stopped, and neither needs the source.
//!
//! - `arrival`: creates the patterns, and forecasts their obstacles for a dry run.
//! - `withdrawal`: replaces them with literal grants.

mod arrival;
mod withdrawal;

use std::collections::BTreeSet;
use std::time::Duration;

use access_rules::grants::Topics;
use access_rules::patterns::{Obstacle, Obstacles, needless_parts, of_stopped_topics, risk};
use access_rules::record;
use access_rules::settings::AclSettings;
use catalog::acls::AclState;
use catalog::risks::{RiskChange, RiskKind};
use catalog::{Catalog, Link};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use kafka::api::acls::Acl;
use kafka::api::topics;
use kafka::net::connection::Gate;
use tokio::time::Instant;

use super::attempt::{Attempt, Failure, within};
use super::read::connect;
use super::writer::record_changes;
use crate::sync::context::LinkContext;
use crate::sync::side::Side;

pub use self::arrival::forecast;
pub(super) use self::arrival::{Arrival, Wanted, create_at_stop, failover_remarks};
pub(super) use self::withdrawal::withdraw_for_all_links;
pub use self::withdrawal::{kept_grants_warning, withdraw_before_mirroring};

/// The interval at which obstacles are checked again. A check lists the topics of both clusters.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

async fn topic_names(destination: &Client, limit: Duration) -> Result<Topics, Failure> {
    let names = within(Side::Destination, limit, topics::all_names(destination)).await?;
    Ok(names.into_iter().map(Into::into).collect())
}

/// Creates those of the patterns that have no obstacle, and updates the risks of their stopped mirrors.
async fn create_after_stop(
    context: &LinkContext,
    attempt: Attempt<'_>,
    catalog: &Catalog,
    link: &Link,
    patterns: BTreeSet<Acl>,
) -> Result<Obstacles, Failure> {
    let wanted = Wanted {
        patterns,
        denies: record::denies(catalog, &link.id),
        source: Some(context.clusters.source()),
    };
    let obstacles =
        arrival::create(context, attempt, catalog, link, &wanted, &Topics::new()).await?.obstacles;
    let mut changes = Vec::new();
    let mut unreported = obstacles.clone();
    for mirror in link.mirrors.values().filter(|mirror| mirror.risks.contains_key(&RiskKind::AccessNotCopied))
    {
        if wanted.patterns.iter().any(|acl| acl.covers(&mirror.name)) {
            let ended = || RiskChange::of_mirror(mirror, RiskKind::AccessNotCopied, None);
            changes.push(risk(&obstacles, mirror).unwrap_or_else(ended));
            unreported.retain(|acl, _| !acl.covers(&mirror.name));
        }
    }
    // An unfinished stop reports the grants that it still owes.
    if catalog.unfinished_stops(&link.id).next().is_some() {
        unreported.retain(|_, obstacle| !matches!(obstacle, Obstacle::StoppedTopic(_)));
    }
    // Simultaneous stops leave a shared pattern to each other, so neither records its obstacle.
    changes.extend(link.mirrors.values().filter_map(|mirror| risk(&unreported, mirror)));
    // No later attempt sees a pattern that has arrived, so the changes must not be lost.
    context.catalog.submit_all(context.catalog.risk_commands(&link.id, changes)).await;
    Ok(obstacles)
}

/// Creates the patterns that a refused stop has left out, once the destination lists the `repaired` literal grants.
/// They must arrive before the command returns, because a topic that a client creates afterwards is an obstacle.
pub(super) async fn create_after_repair(
    context: &LinkContext,
    attempt: Attempt<'_>,
    link: &Link,
    repaired: &BTreeSet<Acl>,
) -> Result<(), Failure> {
    let applied = context.catalog.applied();
    let patterns = of_stopped_topics(&applied.catalog, link);
    if patterns.is_empty() {
        return Ok(());
    }
    withdrawal::read_back(attempt, repaired).await?;
    create_after_stop(context, attempt, &applied.catalog, link, patterns).await.map(drop)
}

/// Stands in for the round during an outage, so that an operator who revokes a grant of ALL leaves no READ behind.
async fn delete_parts(attempt: Attempt<'_>, originals: &BTreeSet<Acl>) -> Result<(), Failure> {
    let applied = attempt.catalog.applied();
    let Some(link) = applied.catalog.links.get(attempt.link) else { return Ok(()) };
    let parts = needless_parts(&applied.catalog, link, originals);
    if parts.is_empty() {
        return Ok(());
    }
    let (connection, _) = attempt.ask(connect(attempt.destination, attempt.broker)).await?;
    attempt.check_all(&attempt.send_deletions(&connection, &parts).await?)?;
    let written = parts.iter().map(|acl| (acl.clone(), AclState::Written)).collect();
    let changes = record::changes(&written, parts.into_iter().map(|acl| (acl, None)));
    Ok(record_changes(attempt.catalog, attempt.link, changes).await?)
}

/// The first step of each round. It completes what no stop or set-up has done, for example because the last mirror
/// under a pattern was deleted or belonged to another link.
#[derive(Default)]
pub(super) struct PatternUpkeep {
    obstacles: Obstacles,
    checked_at: Option<Instant>,
    unfinished_stops: usize,
    /// Each failure moves the next attempt to another broker.
    failures: usize,
    /// `None` until a round on this node has read the source.
    pub original_parts: Option<BTreeSet<Acl>>,
}

impl PatternUpkeep {
    pub async fn run(&mut self, context: &LinkContext, found: &mut Vec<Problem>) {
        let gate = owner_gate(context);
        if !gate() {
            return;
        }
        let destination = context.clusters.destination();
        let limit = destination.request_timeout();
        let attempt = Attempt {
            catalog: &*context.catalog,
            link: &context.link,
            destination,
            gate: &gate,
            limit,
            broker: self.failures,
        };
        let withdrawn = withdrawal::withdraw(attempt, &Topics::new()).await;
        self.report(withdrawn, "a prefixed or wildcard ACL still allows writes to a mirror topic", found);
        let created = self.create(context, attempt).await;
        self.report(created, "the prefixed and wildcard ACLs of stopped topics are not created yet", found);
        if let Some(originals) = self.original_parts.as_ref().filter(|_| context.clusters.has_outage()) {
            let deleted = Box::pin(delete_parts(attempt, originals)).await;
            self.report(
                deleted,
                "the parts of grants that a stop has created whole are not deleted yet",
                found,
            );
        }
        for (pattern, obstacle) in &self.obstacles {
            let remark = format!(
                "is not granted on new topics, because {obstacle}: create it manually if it is needed"
            );
            found.push(Problem::new(ProblemKind::Remark, super::subject(pattern), remark));
        }
    }

    fn report(&mut self, result: Result<(), Failure>, what: &str, found: &mut Vec<Problem>) {
        let error = match result {
            Ok(()) | Err(Failure::NotSent) => return,
            Err(Failure::Refused(why)) => {
                Problem::of_link(ProblemKind::Misconfigured, format!("{what}: {why}"))
            }
            Err(Failure::Retriable(why)) => Problem::of_link(ProblemKind::Failed, format!("{what}: {why}")),
        };
        self.failures += 1;
        found.push(error);
    }

    async fn create(&mut self, context: &LinkContext, attempt: Attempt<'_>) -> Result<(), Failure> {
        let applied = context.catalog.applied();
        let catalog = &applied.catalog;
        let Some(link) = catalog.links.get(&context.link) else { return Ok(()) };
        let patterns = of_stopped_topics(catalog, link);
        self.obstacles.retain(|acl, _| patterns.contains(acl));
        let unfinished_stops = catalog.unfinished_stops(&link.id).count();
        let is_unchanged =
            self.obstacles.len() == patterns.len() && self.unfinished_stops == unfinished_stops;
        if patterns.is_empty()
            || (is_unchanged && self.checked_at.is_some_and(|at| at.elapsed() < RECHECK_INTERVAL))
        {
            return Ok(());
        }
        self.obstacles = create_after_stop(context, attempt, catalog, link, patterns).await?;
        self.checked_at = Some(Instant::now());
        self.unfinished_stops = unfinished_stops;
        Ok(())
    }
}

/// Returns a gate that is open while this node runs the link's tasks under its current lease and ACL settings.
fn owner_gate(context: &LinkContext) -> Gate {
    let settings = context.applied_link().and_then(|link| AclSettings::of(&link.configs));
    context.permit(move |_, link| !link.is_paused() && AclSettings::of(&link.configs) == settings)
}
