//! Records whom the destination would refuse (ADR 33). The comparison follows each round, and uses the round's lists.
//! During an outage of the source, the destination is compared with what this node has last read there.

use std::collections::BTreeSet;
use std::time::Duration;

use access_rules::after_move::{self, Comparison, Logins, Verdict};
use access_rules::link::AclLists;
use access_rules::meaning::AccessFacts;
use access_rules::scope::{Scope, Scopes};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Error;
use kafka::api::acls::{Acl, DescribedAcls};
use kafka::api::users::ScramUsers;
use tokio::time::Instant;

use super::after_move::{read_logins, with_destination};
use super::authorizers::is_probe;
use super::read::{read, read_both};
use crate::sync::context::LinkContext;

/// The pause before a list is requested again that a cluster has refused, or that exceeds its size limit. It is also the
/// longest time for which a small link misses a change of the ACLs outside its filters.
const SLOW_INTERVAL: Duration = Duration::from_secs(60);

const NOT_FOLLOWED: &str = "the comparison of the clients' access misses changes at the destination, because this node has \
     not read all ACLs of the source";

/// What a round leaves for the comparison.
pub(super) struct RoundView {
    /// `None` for a custom authorizer, which the round reports.
    pub comparison: Option<Comparison>,
    pub facts: AccessFacts,
    pub own_principals: BTreeSet<String>,
}

/// The source as the last comparison of whole lists has seen it.
struct KnownSource {
    acls: BTreeSet<Acl>,
    users: ScramUsers,
    facts: AccessFacts,
    own_principals: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct DifferenceWatch {
    source: Option<KnownSource>,
    /// The last verdict, with the fingerprint of its inputs.
    last: Option<(u64, Verdict)>,
    /// The same for the comparison with `source`.
    in_outage: Option<(u64, Verdict)>,
    compared_at: Option<Instant>,
    logins_refused_at: Option<Instant>,
    lists_refused_at: Option<Instant>,
}

fn is_recent(time: Option<Instant>, interval: Duration) -> bool {
    time.is_some_and(|time| time.elapsed() < interval)
}

impl DifferenceWatch {
    /// Returns true if the catalog has the differences of this round. Otherwise it keeps the last known ones.
    pub async fn run(&mut self, context: &LinkContext, view: RoundView, found: &mut Vec<Problem>) -> bool {
        let result = match self.verdict(context, view).await {
            Ok(verdict) => {
                found.extend(verdict.unjudged.iter().map(|text| Problem::of_link(ProblemKind::Remark, text)));
                record(context, &verdict).await
            }
            Err(why) => Err(why),
        };
        if let Err(why) = &result {
            let remark = format!("the comparison of the clients' access is not current, because {why}");
            found.push(Problem::of_link(ProblemKind::Remark, remark));
        }
        result.is_ok()
    }

    async fn verdict(&mut self, context: &LinkContext, view: RoundView) -> Result<Verdict, String> {
        let RoundView { comparison, facts, own_principals } = view;
        let Some(comparison) = comparison.filter(Comparison::has_mirrors) else {
            (self.last, self.source) = (None, None);
            return Ok(Verdict::default());
        };
        let logins = self.logins(context).await?;
        let fingerprint = comparison.fingerprint(&logins);
        let is_current = facts.has_all_acls
            || is_recent(self.compared_at, SLOW_INTERVAL * context.clusters.size().factor());
        if let Some((_, verdict)) = self.last.as_ref().filter(|(last, _)| *last == fingerprint && is_current)
        {
            return Ok(verdict.clone());
        }
        let whole = match facts.has_all_acls {
            true => None,
            false => self.whole_lists(context, facts.clone(), &own_principals).await?,
        };
        let applied = context.catalog.applied();
        let (verdict, acls, facts) = match whole.zip(applied.catalog.links.get(&context.link)) {
            Some((lists, link)) => {
                (after_move::judge(&applied.catalog, link, &lists, &logins), lists.source.acls, lists.facts)
            }
            None => (comparison.verdict(&logins), comparison.into_source_acls(), facts),
        };
        self.source =
            facts.has_all_acls.then_some(KnownSource { acls, users: logins.source, facts, own_principals });
        self.last = Some((fingerprint, verdict.clone()));
        self.compared_at = Some(Instant::now());
        Ok(verdict)
    }

    /// Follows the changes at the destination while no round can read the source. An operator may be removing a DENY.
    pub async fn run_in_outage(&mut self, context: &LinkContext, found: &mut Vec<Problem>) {
        if self.source.is_none() {
            found.push(Problem::of_link(ProblemKind::Remark, NOT_FOLLOWED));
        }
        let result = match self.verdict_in_outage(context).await {
            Ok(Some(verdict)) => record(context, &verdict).await,
            Ok(None) => Ok(()),
            Err(error) => Err(error.to_string()),
        };
        // The link reports the outage, which may be the destination's.
        if let Err(error) = result {
            tracing::debug!(%error, "the differences in access stay the last known ones");
        }
    }

    async fn verdict_in_outage(&mut self, context: &LinkContext) -> Result<Option<Verdict>, Error> {
        let Some(source) = &self.source else { return Ok(None) };
        let destination = context.clusters.destination();
        let mut listed = read(destination, &Scope::All, 0).await?.described;
        listed.acls.retain(|acl| !is_probe(acl));
        let logins = with_destination(source.users.clone(), destination).await?;
        let lists = AclLists {
            source: DescribedAcls { acls: source.acls.clone(), unknown: 0 },
            destination: listed,
            own_principals: source.own_principals.clone(),
            facts: source.facts.clone(),
        };
        let catalog = &context.catalog.applied().catalog;
        let link = catalog.links.get(&context.link);
        let Some(comparison) = link.and_then(|link| Comparison::without_round(catalog, link, &lists)) else {
            return Ok(None);
        };
        if !comparison.has_mirrors() {
            (self.last, self.source) = (None, None);
        }
        let fingerprint = comparison.fingerprint(&logins);
        let known = self.in_outage.take().filter(|(last, _)| *last == fingerprint);
        let (_, verdict) =
            self.in_outage.insert(known.unwrap_or_else(|| (fingerprint, comparison.verdict(&logins))));
        Ok(Some(verdict.clone()))
    }

    async fn logins(&mut self, context: &LinkContext) -> Result<Logins, String> {
        if is_recent(self.logins_refused_at, SLOW_INTERVAL) {
            return Ok(Logins::default());
        }
        match Box::pin(read_logins(context.clusters.source(), context.clusters.destination())).await {
            Ok(logins) => Ok(logins),
            // The verdict then names the users whose logins it cannot judge.
            Err(failure) if failure.is_lasting() => {
                self.logins_refused_at = Some(Instant::now());
                Ok(Logins::default())
            }
            Err(failure) => {
                Err(format!("the {} has not listed its SCRAM users: {}", failure.side, failure.error))
            }
        }
    }

    /// Narrow filters give a round only a part of the grants, and a client needs the others too. Returns `None` if the
    /// whole lists are too large.
    async fn whole_lists(
        &mut self,
        context: &LinkContext,
        facts: AccessFacts,
        own_principals: &BTreeSet<String>,
    ) -> Result<Option<AclLists>, String> {
        if is_recent(self.lists_refused_at, SLOW_INTERVAL) {
            return Ok(None);
        }
        let (source, destination) = (context.clusters.source(), context.clusters.destination());
        match Box::pin(read_both(source, destination, &Scopes::ALL, own_principals, 0)).await {
            Ok(whole) => {
                Ok(Some(AclLists { facts: AccessFacts { has_all_acls: true, ..facts }, ..whole.lists }))
            }
            Err(problem) if problem.kind == ProblemKind::Misconfigured => {
                self.lists_refused_at = Some(Instant::now());
                Ok(None)
            }
            Err(problem) => Err(problem.detail),
        }
    }
}

/// Submits a command only if the catalog has other differences.
pub(super) async fn record(context: &LinkContext, verdict: &Verdict) -> Result<(), String> {
    let applied = context.catalog.applied();
    let link = applied.catalog.links.get(&context.link).filter(|link| context.manages(link));
    let Some(command) = link.and_then(|link| verdict.command(link)) else { return Ok(()) };
    let submitted = context.catalog.submit(command).await;
    submitted.map(drop).map_err(|error| format!("the catalog has not recorded it: {error}"))
}
