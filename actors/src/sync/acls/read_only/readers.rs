//! Denies a mirror to the readers whom its source refuses (ADR 10).
//!
//! A set-up does that before the first record. Afterwards, each round of an ACL sync that reads all ACLs follows the changes.
//! The task `MirrorReaders` follows them for the other links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use access_rules::grants::{Topics, is_topic_pattern};
use access_rules::other_links::read_only_denies;
use access_rules::read_only::{declared_principals, deny};
use access_rules::readers::{self, Mirrors, ReaderInput, ReaderPlan, describe_open, grants_read};
use access_rules::record::RecordedAcls;
use access_rules::scope::{Scope, Scopes};
use access_rules::settings::AclSettings;
use access_rules::upgrade;
use access_rules::upstream::origin_acls;
use catalog::read_only::Denial;
use catalog::{Action, Catalog, Link, MirrorTopic};
use consensus::Applied;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::{self, Acl, AclQuery, ResourceType};
use kafka::authorizer::inquiry::Usage;
use kafka::authorizer::{Authorizer, Rules};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error, ErrorCode};
use settings::link_keys::ACL_ACCEPTED_READERS;

use super::{PREVIEW_LIMIT, attempt_of, create, lift};
use crate::sync::acl_listing::AclListing;
use crate::sync::acls::attempt::{Attempt, Failure, within};
use crate::sync::acls::authorizers::Clusters;
use crate::sync::acls::read::{connect, read_topics};
use crate::sync::acls::{AclWrite, read_back};
use crate::sync::context::LinkContext;
use crate::sync::known_rules::{KnownRules, ProbeMemory};
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;

/// The interval of a small link.
const INTERVAL: Duration = Duration::from_secs(30);

const HIDDEN: &str = "it cannot list the source's ACLs, which needs DESCRIBE on that cluster";

/// The ACLs on some topics of one cluster.
pub(super) struct Listing {
    pub acls: BTreeSet<Acl>,
    pub rules: Rules,
    /// A cluster without an authorizer has none.
    connection: Option<Connection>,
}

/// Returns `None` if the cluster keeps its ACLs to itself.
pub(super) async fn list(
    cluster: &Client,
    (known, usage): (&KnownRules, Usage),
    listing: &AclListing,
    topics: &[&str],
) -> Result<Option<Listing>, Error> {
    if !listing.is_due() {
        return Ok(None);
    }
    let found = read_topics(cluster, topics, 0).await;
    listing.note(&found);
    match found {
        Ok(found) => {
            let rules = known.current(cluster, &found.described.acls, usage).await?;
            Ok(Some(Listing { acls: found.described.acls, rules, connection: Some(found.connection) }))
        }
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            let rules =
                Rules { configured_open: Some(true), admits_without_acl: Some(true), ..Rules::default() };
            Ok(Some(Listing { acls: BTreeSet::new(), rules, connection: None }))
        }
        Err(error) if error.is_beyond_limits() || error.code().is_some_and(|code| !code.is_retriable()) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// What a comparison of the readers needs besides the catalog.
#[derive(Clone, Copy)]
struct Survey<'a> {
    clusters: Clusters<'a>,
    memory: &'a ProbeMemory,
    destination_rules: &'a KnownRules,
}

impl<'a> Survey<'a> {
    fn of(context: &'a LinkContext) -> Self {
        let clusters =
            Clusters { source: context.clusters.source(), destination: context.clusters.destination() };
        Self {
            clusters,
            memory: &context.locks.probes,
            destination_rules: &context.locks.authorizers.destination,
        }
    }

    /// The source is read only if the destination admits somebody. A destination that keeps its ACLs to itself has no
    /// read-only mirrors either, which its link reports.
    async fn plan(self, catalog: &Catalog, link: &Link, mirrors: &Mirrors<'_>) -> Result<ReaderPlan, Error> {
        let Clusters { source, destination } = self.clusters;
        let settings = &AclSettings::configured(&link.configs);
        let has_denies = readers::recorded(catalog, link, mirrors).next().is_some();
        if mirrors.is_empty() || (settings.accepts_everybody() && !has_denies) {
            return Ok(ReaderPlan::default());
        }
        let names = Vec::from_iter(mirrors.keys().copied());
        let rules = (self.destination_rules, Usage::Writing);
        let Some(mut there) = list(destination, rules, &self.memory.destination_acls, &names).await? else {
            return Ok(ReaderPlan::default());
        };
        let mut own_principals = declared_principals(catalog, link);
        own_principals.extend(destination.principal().await?);
        let has_reader =
            there.acls.iter().any(|acl| grants_read(acl) && !own_principals.contains(&*acl.principal));
        let admits_strangers = there.rules.is_open() == Some(true) || there.rules.custom_class.is_some();
        if !has_reader && !has_denies && !admits_strangers {
            return Ok(ReaderPlan::default());
        }
        let namesakes = names.iter().filter_map(|name| settings.prefix.topic_at_source(name));
        let origins =
            BTreeSet::from_iter(mirrors.values().map(|mirror| &*mirror.source_topic).chain(namesakes));
        let rules = (&self.memory.rules, Usage::Reading);
        let Some(here) = list(source, rules, &self.memory.source_acls, &Vec::from_iter(origins)).await?
        else {
            // A grant on exactly one mirror names its reader.
            let is_wide = |acl: &Acl| {
                grants_read(acl) && is_topic_pattern(acl) && !own_principals.contains(&*acl.principal)
            };
            let is_open_question =
                (admits_strangers || there.acls.iter().any(is_wide)) && !settings.accepts_everybody();
            return Ok(ReaderPlan {
                unknown: is_open_question.then(|| HIDDEN.to_owned()),
                ..ReaderPlan::default()
            });
        };
        if let Some(connection) = there.connection.as_ref().filter(|_| has_reader) {
            let query = AclQuery { resource_type: Some(ResourceType::Cluster), ..AclQuery::default() };
            there.acls.extend(acls::describe_matching(connection, &query).await?.acls);
        }
        let at_origin = origin_acls(catalog, link, &here.acls).acls;
        let own_denies = read_only_denies(catalog, &link.destination_cluster_id, None);
        let input = ReaderInput {
            catalog,
            link,
            settings,
            own_principals: &own_principals,
            source: &Authorizer::new(&here.rules, &*at_origin),
            destination: &Authorizer::new(&there.rules, there.acls.difference(&own_denies)),
            listed: &there.acls,
        };
        Ok(input.plan(mirrors))
    }
}

fn running(link: &Link, selects: impl Fn(&MirrorTopic) -> bool) -> Mirrors<'_> {
    let mirrors =
        link.mirrors.values().filter(|mirror| selects(mirror) && link.may_deny(Denial::Reads, &mirror.name));
    mirrors.map(|mirror| (&*mirror.name, &**mirror)).collect()
}

async fn apply(attempt: Attempt<'_>, plan: &ReaderPlan) -> Result<(), Failure> {
    if !plan.missing.is_empty() {
        let (connection, _) = attempt.ask(connect(attempt.destination, attempt.broker)).await?;
        create(attempt, &connection, &plan.missing).await?;
    }
    lift(attempt, &plan.obsolete).await
}

fn not_denied(failure: &Failure) -> String {
    let text = format!("Lockstep cannot deny the mirrors to the readers whom the source refuses: {failure}");
    match failure {
        Failure::Refused(_) => {
            format!(
                "{text}. Grant it ALTER on the destination's cluster, or list the readers in {ACL_ACCEPTED_READERS}"
            )
        }
        Failure::Retriable(_) | Failure::NotSent => text,
    }
}

/// A round calls this before it creates a grant.
pub(in crate::sync::acls) async fn apply_in_round(
    context: &LinkContext,
    gate: &Gate,
    plan: &ReaderPlan,
) -> Result<(), Problem> {
    apply(attempt_of(context, gate, 0), plan)
        .await
        .map_err(|failure| Problem::of_link(ProblemKind::Failed, not_denied(&failure)))
}

/// Closes new mirrors to the readers whom the source refuses. Returns the reason for each one that must not get a record yet.
///
/// # Errors
/// Returns the reason for a retry of all.
pub(crate) async fn before_mirroring(
    context: &LinkContext,
    topics: &Topics,
    gate: &Gate,
) -> Result<BTreeMap<Arc<str>, String>, String> {
    let applied = context.catalog.applied();
    let Some(link) = applied.catalog.links.get(&context.link) else { return Ok(BTreeMap::new()) };
    let mirrors = running(link, |mirror| topics.contains(&mirror.name));
    let attempt = attempt_of(context, gate, 0);
    let plan = attempt.ask(Survey::of(context).plan(&applied.catalog, link, &mirrors)).await;
    let plan = plan.map_err(|failure| failure.to_string())?;
    let mut waiting = BTreeMap::new();
    for (why, open) in &plan.open {
        waiting.extend(open.iter().map(|topic| (topic.clone(), describe_open("the topic", why))));
    }
    let mut result = apply(attempt, &plan).await;
    // An earlier attempt may have created the ACLs, and failed before the brokers showed them.
    if let Some(last) = plan.missing.last().or(plan.denied.last()).filter(|_| result.is_ok()) {
        result =
            Box::pin(read_back::wait(context, attempt, &deny(last), AclWrite::Create, &Topics::new())).await;
    }
    if let Err(failure) = result {
        waiting.extend(plan.denied.iter().map(|denied| (denied.topic.clone(), not_denied(&failure))));
    }
    // Such a topic has had the records already, and its clients need the way back.
    waiting.retain(|topic, _| {
        mirrors
            .get(&**topic)
            .is_some_and(|mirror| !applied.catalog.routes().leads_home(link, mirror) && !mirror.is_reverting)
    });
    Ok(waiting)
}

/// Returns the warnings for a plan that makes these topics mirrors of the link. An ACL sync has its own preview.
pub async fn preview(
    source: &Client,
    destination: &Client,
    catalog: &Catalog,
    link: &Link,
    topics: &Topics,
) -> Vec<String> {
    let planned = |name: &Arc<str>| MirrorTopic {
        name: name.clone(),
        source_topic: name.strip_prefix(link.prefix()).unwrap_or(name).into(),
        ..MirrorTopic::default()
    };
    let planned = Vec::from_iter(topics.iter().map(planned));
    let mirrors = planned.iter().map(|mirror| (&*mirror.name, mirror)).collect();
    let survey = Survey {
        clusters: Clusters { source, destination },
        memory: &ProbeMemory::default(),
        destination_rules: &KnownRules::default(),
    };
    match within(Side::Destination, PREVIEW_LIMIT, survey.plan(catalog, link, &mirrors)).await {
        Ok(mut plan) => {
            if AclSettings::of(&link.configs).is_some() {
                // The sync may give the topics their first ACLs.
                plan.open.retain(|why, _| !why.starts_with(readers::WITHOUT_ACL));
            }
            plan.kept.clear();
            let waiting =
                plan.exposures().into_iter().map(|text| format!("{text}. No record is copied until then"));
            waiting.chain(plan.doubt()).chain(plan.note()).collect()
        }
        Err(failure) => {
            vec![format!("the readers of the mirrors were not compared with the source's: {failure}")]
        }
    }
}

#[derive(Default)]
pub(crate) struct ReaderTask {
    /// The accepted readers of the last round.
    accepted: Option<Option<String>>,
}

fn is_compared_in_rounds(link: &Link) -> bool {
    AclSettings::of(&link.configs).is_some_and(|settings| {
        !link.is_paused() && Scopes::of(&settings, &RecordedAcls::new()).source == Scope::All
    })
}

impl LinkTask for ReaderTask {
    const NAME: &'static str = "MirrorReaders";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        let has_work = upgrade::lacks_kept_users(catalog, link)
            || (link.mirrors.values().any(|mirror| mirror.producer.is_some() && !mirror.is_fenced())
                && !is_compared_in_rounds(link));
        if !has_work || !context.manages(link) {
            Schedule::Off
        } else if self
            .accepted
            .as_ref()
            .is_some_and(|known| known.as_ref() != link.configs.get(ACL_ACCEPTED_READERS.name))
        {
            Schedule::Now
        } else {
            Schedule::Every(INTERVAL * context.clusters.size().factor())
        }
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        self.accepted = Some(link.configs.get(ACL_ACCEPTED_READERS.name).cloned());
        // The link reports an outage, in which nobody can say whom the source admits.
        if context.clusters.has_outage() {
            return Vec::new();
        }
        let gate = context.permit(|_, _| true);
        let attempt = attempt_of(context, &gate, 0);
        let mirrors = running(link, |mirror| mirror.producer.is_some());
        let plan = match attempt.ask(Survey::of(context).plan(&applied.catalog, link, &mirrors)).await {
            Ok(plan) => plan,
            Err(failure) => {
                let remark =
                    format!("the readers of the mirrors were not compared with the source's: {failure}");
                return vec![Problem::of_link(ProblemKind::Remark, remark)];
            }
        };
        if upgrade::lacks_kept_users(&applied.catalog, link) {
            let users = upgrade::kept_users(&applied.catalog, link, &plan);
            if let Err(error) =
                context.catalog.submit(Action::KeepUsers { link: link.id.clone(), users }).await
            {
                tracing::debug!(%error, "the users who keep their access are not recorded yet");
            }
        }
        let mut errors = plan.exposures();
        errors.extend(plan.doubt());
        match Box::pin(apply(attempt, &plan)).await {
            Ok(()) | Err(Failure::NotSent) => {}
            Err(failure) => errors.push(not_denied(&failure)),
        }
        let errors = errors.into_iter().map(|text| Problem::of_link(ProblemKind::Misconfigured, text));
        errors.chain(plan.note().map(|text| Problem::of_link(ProblemKind::Remark, text))).collect()
    }
}
