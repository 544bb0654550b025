//! The ACL step of the stop of a set of mirrors. It writes the withheld ACLs after the fence and before STOPPED.
//!
//! - `source`: reads the source's ACLs for promotions, and records them before the fence.
//! - `destination`: reads and writes the destination's ACLs for the whole set.
//! - `owed`: writes refused ACLs when the command is repeated.

mod destination;
mod owed;
mod source;

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::denied_writes::{has_risk, is_blanket_deny};
use access_rules::grants::{Topics, applying_to, grants_change, narrowed};
use access_rules::patterns::risk;
use access_rules::settings::AclSettings;
use access_rules::stop::denies::AtStop;
use access_rules::stop::topic::{
    SetInput, TopicAcls, TopicOutcome, listed, remark, stays_open, withheld_grants,
};
use catalog::acls::AclState;
use catalog::stop::StopKind;
use catalog::unfinished::Unfinished;
use catalog::{Catalog, Link, LinkId, MirrorTopic};
use data_path::config::link_size::LinkSize;
use data_path::status::problem::ProblemKind;
use kafka::Client;
use kafka::api::acls::{Acl, Permission};
use kafka::authorizer::{host, inquiry};
use settings::link_keys::ACL_SYNC_ENABLE;
use tokio::time::timeout;

use self::destination::Destination;
use super::attempt::{Attempt, Failure};
use super::denied_writes::read_blanket_denies;
use super::patterns::{self, Arrival};
use super::read::{connect, own_principals};
use super::read_only::{confirm_open, open_at_stop};
use super::{AclWrite, OPTIONAL_READ_LIMIT, read_back};
use crate::sync::context::LinkContext;
use crate::sync::side::Side;
use crate::sync::stop_set::{ByTopic, StepOutcome, StopSet};
use crate::sync::wait::Wait;

pub use self::owed::finish;
pub use self::source::read_before_fence;

/// Returns the link and its ACL settings, or `None` if the link does not sync ACLs.
fn link_and_settings(context: &LinkContext) -> Option<(Arc<Link>, AclSettings)> {
    let link = context.applied_link()?;
    let settings = AclSettings::of(&link.configs)?;
    Some((link, settings))
}

/// Makes one attempt to write the withheld ACLs of fenced mirrors. The call is idempotent. The mirrors must be ready for
/// producers, because a pattern that another set writes may open them from now on. `drills` has the topics whose clients are
/// still at the source.
pub async fn write(set: &StopSet<'_>, drills: &Topics) -> ByTopic<StepOutcome> {
    let topics: Topics = set.mirrors.iter().map(|mirror| mirror.name.clone()).collect();
    let still_closed = match Box::pin(open_at_stop(attempt_of(set), &topics, drills)).await {
        Ok(still_closed) => still_closed,
        Err(failure) => return set.all(&Err(failure.into_wait(Side::Destination))),
    };
    let mut results = write_withheld(set).await;
    name_denied_readers(set, drills, &mut results);
    // The grants are sent first, so that one lagging broker does not keep them from the others.
    let mut written = topics;
    written.retain(|topic| results.get(topic).is_some_and(Result::is_ok));
    let unconfirmed = match Box::pin(confirm_open(set.context, attempt_of(set), &written, &written)).await {
        Ok(unconfirmed) => unconfirmed,
        Err(failure) => return set.all(&Err(failure.into_wait(Side::Destination))),
    };
    for (topic, refusal) in still_closed.into_iter().chain(unconfirmed) {
        if let Some(Ok(outcome)) = results.get_mut(&topic) {
            owed::add_refusal(&mut outcome.unfinished, refusal);
        }
    }
    results
}

fn name_denied_readers(set: &StopSet<'_>, drills: &Topics, results: &mut ByTopic<StepOutcome>) {
    let Some(link) = set.context.applied_link() else { return };
    let denies = AtStop::of(&set.context.catalog.applied().catalog, &link, drills, drills);
    for mirror in set.mirrors {
        if let Some(Ok(outcome)) = results.get_mut(&mirror.name) {
            outcome.problems.extend(denies.remark(&mirror.name).map(|text| remark(mirror, text)));
        }
    }
}

async fn write_withheld(set: &StopSet<'_>) -> ByTopic<StepOutcome> {
    let Some((link, settings)) = link_and_settings(set.context) else { return without_sync(set).await };
    let result = Box::pin(with_sync(set, &link, &settings)).await;
    result.unwrap_or_else(|failure| set.all(&Err(failure.into_wait(Side::Destination))))
}

async fn with_sync(
    set: &StopSet<'_>,
    link: &Link,
    settings: &AclSettings,
) -> Result<ByTopic<StepOutcome>, Failure> {
    let clusters = &set.context.clusters;
    let is_promotion =
        set.mirrors.iter().flat_map(|mirror| &mirror.stop).all(|stop| stop.kind == StopKind::Promote);
    // A last look adds what the source has changed since the fence.
    let mut last_look = None;
    if is_promotion && !link.is_paused() {
        let limit = OPTIONAL_READ_LIMIT * LinkSize::of(link).factor();
        let read = timeout(limit, source::current_acls(set, settings)).await;
        match read.unwrap_or_else(|_| Err(Failure::Retriable("the source is slow".into()))) {
            // The second attempt asks another broker.
            Err(failure @ Failure::Retriable(_)) if set.attempt == 0 => {
                return Ok(set.all(&Err(failure.into_wait(Side::Source))));
            }
            result => last_look = Some(result),
        }
    }
    let mut at_source = last_look.as_ref().and_then(|result| result.as_ref().ok());
    let mut own = principals(set, clusters.source(), settings).await;
    // The source's credentials may be lost with it. The record has no ACL of Lockstep's principal there.
    if own.is_err() {
        at_source = None;
        own = principals(set, clusters.destination(), settings).await;
    }
    let applied = set.context.catalog.applied();
    let catalog = &applied.catalog;
    let own_principals = own.as_ref().unwrap_or(&settings.own_principals);
    let input = SetInput { catalog, link, settings, at_source, own_principals };
    let mut results = write_topics(set, input, own.as_ref().err()).await?;

    let has_record = catalog.acls.get(&link.id).is_some_and(|record| !record.acls.is_empty());
    let origin = match &last_look {
        Some(Err(why)) => {
            format!(
                "the final ACL sync could not read the source's ACLs ({why}), so the recorded ACLs are used"
            )
        }
        _ if !is_promotion && has_record => catalog::stop::RECORDED_ACLS.to_owned(),
        _ => return Ok(results),
    };
    for mirror in set.mirrors {
        if let Some(Ok(outcome)) = results.get_mut(&mirror.name)
            && (is_promotion || outcome.unfinished.is_empty())
        {
            outcome.problems.push(remark(mirror, format!("{origin}{}", age(catalog, &link.id, mirror))));
        }
    }
    Ok(results)
}

/// Writes the DENY ACLs, then the patterns, and then the literal grants.
async fn write_topics(
    set: &StopSet<'_>,
    input: SetInput<'_>,
    unknown_principal: Option<&Failure>,
) -> Result<ByTopic<StepOutcome>, Failure> {
    let attempt = attempt_of(set);
    let mut results = set.all(&Ok(StepOutcome::default()));
    let mut topics: Vec<TopicAcls<'_>> = set.mirrors.iter().map(|mirror| input.topic(mirror)).collect();
    if input.at_source.is_none() {
        topics.retain(|topic| may_be_denied(topic) || gets_acls(topic));
    }
    if topics.is_empty() {
        return Ok(results);
    }
    let mut destination = match unknown_principal {
        None => read_destination(set, input, &topics).await?,
        Some(Failure::Refused(why)) => Destination::refusing(why.clone()),
        Some(failure) => return Err(failure.clone()),
    };
    for topic in topics
        .extract_if(.., |topic| destination.known.must_stay_open(&topic.mirror.name) && gets_acls(topic))
    {
        let named = listed(&topic.plan().wanted(&BTreeSet::new()));
        let problems =
            vec![remark(topic.mirror, format!("{}, and then create these ACLs: {named}", stays_open()))];
        results.insert(topic.mirror.name.clone(), Ok(StepOutcome { problems, ..StepOutcome::default() }));
    }

    let mut present = Vec::new();
    let mut denies = BTreeSet::new();
    let mut wanted_patterns = BTreeSet::new();
    let mut grants = BTreeSet::new();
    for topic in &topics {
        let in_effect = topic.in_effect(&destination.known);
        // An earlier attempt may have created these grants, and only one broker has listed them.
        for (acl, state) in &topic.recorded {
            if *state != AclState::Withheld && grants_change(acl) && in_effect.contains(acl) {
                grants.insert(acl.clone());
            }
        }
        wanted_patterns.extend(topic.plan().write_patterns());
        for acl in topic.plan().wanted(&in_effect) {
            if in_effect.contains(&acl) {
                present.push(acl);
            } else if acl.permission == Permission::Deny && !destination.known.ignores(&acl) {
                denies.insert(acl);
            }
        }
    }
    attempt.confirm(present).await?;
    destination.create(attempt, denies).await?;

    let mut arrival = Arrival::default();
    if destination.connection.is_ok() && !wanted_patterns.is_empty() {
        let mirrors: Vec<&MirrorTopic> = topics.iter().map(|topic| topic.mirror).collect();
        let mut denies = input.denies_limiting(&wanted_patterns);
        denies.retain(|acl| !destination.known.acls.contains(acl) || host::is_range(&acl.host));
        let wanted = patterns::Wanted {
            denies,
            patterns: wanted_patterns,
            source: input.at_source.map(|_| set.context.clusters.source()),
        };
        arrival = Box::pin(patterns::create_at_stop(set.context, attempt, wanted, &mirrors)).await?;
        // The obstacle may be a list that exceeded its size limit, which closes the connection.
        if !arrival.obstacles.is_empty() {
            let (connection, _) = attempt.ask(connect(attempt.destination, attempt.broker)).await?;
            destination.connection = Ok(connection);
        }
    }
    for topic in topics.extract_if(.., |topic| arrival.waiting.contains(&topic.mirror.name)) {
        results.insert(topic.mirror.name.clone(), Err(Wait::SharedAclPatterns));
    }
    let mut allows: BTreeSet<Acl> =
        topics.iter().flat_map(|topic| topic.allows(&destination.known, &arrival.arrived)).collect();
    destination.create(attempt, allows.clone()).await?;
    allows.retain(|acl| destination.known.acls.contains(acl));
    let new_patterns = &arrival.arrived - &destination.known.acls;
    let last = allows.last().or(new_patterns.last()).or(grants.last()).cloned();
    grants.extend(allows.into_iter().chain(new_patterns));
    let mut unconfirmed = None;
    if let Some(last) = last.filter(|_| !topics.is_empty()) {
        let names: Topics = topics.iter().map(|topic| topic.mirror.name.clone()).collect();
        match Box::pin(read_back::wait(set.context, attempt, &last, AclWrite::Create, &names)).await {
            Err(Failure::Refused(why)) => unconfirmed = Some(why),
            result => result?,
        }
    }
    for topic in &topics {
        let TopicOutcome { problems, risks, owed } = topic.outcome(&destination.known, &arrival.arrived);
        let mut outcome =
            StepOutcome { problems, risks, unfinished: Unfinished { acls: owed, ..Unfinished::default() } };
        outcome.risks.extend(risk(&arrival.obstacles, topic.mirror));
        if let Some(why) = &unconfirmed
            && let Some(grant) = applying_to(&grants, &topic.mirror.name).pop_last()
        {
            // A repeated command must not create a pattern, which may cover a new mirror by then.
            let literal = narrowed(&grant, &topic.mirror.name).unwrap_or(grant);
            owed::add_unconfirmed(&mut outcome.unfinished, &literal, why);
        }
        results.insert(topic.mirror.name.clone(), Ok(outcome));
    }
    Ok(results)
}

fn attempt_of<'a>(set: &StopSet<'a>) -> Attempt<'a> {
    Attempt {
        catalog: &*set.context.catalog,
        link: &set.context.link,
        destination: set.context.clusters.destination(),
        gate: set.gate,
        limit: set.limit,
        broker: set.attempt,
    }
}

async fn read_destination(
    set: &StopSet<'_>,
    input: SetInput<'_>,
    topics: &[TopicAcls<'_>],
) -> Result<Destination, Failure> {
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.mirror.name).collect();
    let getting_acls: Vec<&str> =
        topics.iter().filter(|topic| gets_acls(topic)).map(|topic| &*topic.mirror.name).collect();
    let has_ranges = input.at_source.is_some_and(inquiry::has_ranges)
        || topics.iter().any(|topic| inquiry::has_ranges(topic.recorded.keys()));
    Destination::read(set.context, attempt_of(set), input.link, &names, &getting_acls, has_ranges).await
}

fn gets_acls(topic: &TopicAcls<'_>) -> bool {
    !topic.plan().wanted(&BTreeSet::new()).is_empty()
}

/// Returns true if a round has found or written a DENY that refuses all writes to the topic.
fn may_be_denied(topic: &TopicAcls<'_>) -> bool {
    has_risk(topic.mirror) || topic.recorded.keys().any(is_blanket_deny)
}

async fn principals(
    set: &StopSet<'_>,
    source: &Client,
    settings: &AclSettings,
) -> Result<BTreeSet<String>, Failure> {
    match timeout(set.limit, own_principals(source, set.context.clusters.destination(), settings)).await {
        Ok(Ok(own)) => Ok(own),
        Ok(Err(error)) if error.kind == ProblemKind::Misconfigured => Err(Failure::Refused(error.detail)),
        Ok(Err(error)) => Err(Failure::Retriable(error.detail)),
        Err(_) => Err(Failure::Retriable("Lockstep's credentials are slow to load".into())),
    }
}

/// Names the withheld ACLs of a link whose sync is off, and checks whether a known DENY still refuses writes.
async fn without_sync(set: &StopSet<'_>) -> ByTopic<StepOutcome> {
    let mut denies = None;
    if set.mirrors.iter().any(|mirror| has_risk(mirror)) {
        match attempt_of(set).ask(read_blanket_denies(set.context.clusters.destination())).await {
            Ok(found) => denies = Some(found),
            Err(error) => {
                tracing::warn!(%error, "cannot check whether a DENY still refuses writes; the mirrors keep that risk")
            }
        }
    }
    let applied = set.context.catalog.applied();
    // A parallel link withholds the grants of this link's mirrors too, and leaves stopped topics alone.
    let mut links = vec![&set.context.link];
    if let Some(link) = applied.catalog.links.get(&set.context.link) {
        links.extend(applied.catalog.routes().parallel(link).map(|other| &other.id));
    }
    let outcome = |mirror: &MirrorTopic| {
        let mut outcome = StepOutcome::default();
        outcome.risks.extend(denies.iter().map(|denies| denies.risk(mirror, |_| false)));
        let withheld: BTreeSet<Acl> =
            links.iter().flat_map(|link| withheld_grants(&applied.catalog, link, &mirror.name)).collect();
        if !withheld.is_empty() {
            let text = format!(
                "{ACL_SYNC_ENABLE} is off, so withheld ACLs were not written; create those that clients need manually: {}",
                listed(&withheld)
            );
            outcome.problems.push(remark(mirror, text));
        }
        outcome
    };
    set.mirrors.iter().map(|mirror| (mirror.name.clone(), Ok(outcome(mirror)))).collect()
}

/// Returns a clause that describes the age of the recorded ACLs.
fn age(catalog: &Catalog, link: &LinkId, mirror: &MirrorTopic) -> String {
    let as_of_ms = catalog.acls.get(link).map_or(0, |record| record.as_of_ms);
    match &mirror.stop {
        Some(stop) if as_of_ms > 0 => {
            let seconds = (stop.requested_at_ms - as_of_ms).max(0) / 1_000;
            format!(", as read from the source {seconds} s before this stop was requested")
        }
        _ => ", and their age is unknown".to_owned(),
    }
}
