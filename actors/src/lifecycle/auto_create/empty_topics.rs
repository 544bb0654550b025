//! Keeps auto-create from filling an empty topic whose own ACLs would give the records to a new reader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access_rules::empty_topic::EmptyTopic;
use access_rules::settings::AclSettings;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::{Acl, ResourceType};
use kafka::authorizer::inquiry::{self, Usage};
use kafka::authorizer::{Authorizer, Resource, Rules};
use kafka::{Client, ErrorCode};
use settings::link_keys::ACL_ACCEPTED_READERS;

use crate::lifecycle::preflight::{ExistingTopic, MirrorPlan, NewMirrors, PreflightError};
use crate::sync::acls::read::{own_principals, read_topics};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// Returns a problem for each source topic whose plan must not be carried out. It sends no request unless the link syncs
/// ACLs and a plan uses an empty topic.
pub async fn check(
    mirrors: NewMirrors<'_>,
    plans: &[Result<MirrorPlan, PreflightError>],
) -> BTreeMap<String, Problem> {
    let empty = Vec::from_iter(
        plans.iter().flatten().filter(|plan| matches!(plan.existing, Some(ExistingTopic::Empty { .. }))),
    );
    let settings = AclSettings::of(&mirrors.link.configs);
    let Some(settings) = settings.filter(|settings| !empty.is_empty() && !settings.accepts_everybody())
    else {
        return BTreeMap::new();
    };
    match Box::pin(new_readers(mirrors, &settings, &empty)).await {
        Ok(found) => found.into_iter().map(|(topic, readers)| (topic, conflict(mirrors, &readers))).collect(),
        Err(error) => {
            let detail =
                format!("cannot check who may read the empty topic at the destination: {}", error.detail);
            let problem = Problem { detail, ..error };
            empty.iter().map(|plan| (plan.source_topic.clone(), problem.clone())).collect()
        }
    }
}

fn conflict(mirrors: NewMirrors<'_>, readers: &BTreeSet<Arc<str>>) -> Problem {
    let detail = format!(
        "cluster '{}' has an empty topic of the mirror's name, whose ACLs would give the records to {}, unlike those of \
         the source; if the topic belongs to that cluster, exclude it in the filters; otherwise delete those ACLs, \
         or accept the readers in {ACL_ACCEPTED_READERS}",
        mirrors.link.destination,
        text::named("reader", readers.iter(), MESSAGE_NAMES_MAX)
    );
    Problem::of_link(ProblemKind::TopicExists, detail)
}

async fn new_readers(
    NewMirrors { source, destination, catalog, link, .. }: NewMirrors<'_>,
    settings: &AclSettings,
    plans: &[&MirrorPlan],
) -> Result<BTreeMap<String, BTreeSet<Arc<str>>>, Problem> {
    let mut found = BTreeMap::new();
    let names = Vec::from_iter(plans.iter().map(|plan| plan.mirror_topic.as_str()));
    let Some(listed) = list(Side::Destination, destination, &names).await? else { return Ok(found) };
    // The destination's default decides nothing about a topic that has a grant.
    let rules = Rules::default();
    let at_destination = &Authorizer::new(&rules, &listed);
    let mut topics = Vec::new();
    for plan in plans {
        topics.push(EmptyTopic { catalog, link, source_topic: &plan.source_topic, at_destination });
    }
    topics.retain(|topic| !topic.own_grants(settings).is_empty());
    if topics.is_empty() {
        return Ok(found);
    }
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_topic));
    let Some(listed) = list(Side::Source, source, &names).await? else { return Ok(found) };
    let rules = inquiry::rules(source, &listed, Usage::Reading).await;
    let rules = rules.map_err(|error| problems::of_request(Side::Source, Request::Acls, &error))?;
    let at_source = Authorizer::new(&rules, &listed);
    for topic in topics {
        let resource = Resource::literal(ResourceType::Topic, topic.source_topic);
        let readers = topic.new_readers(settings, &rules, &Vec::from_iter(at_source.applying(&resource)));
        found.insert(topic.source_topic.to_owned(), readers);
    }
    if found.values().any(|readers| !readers.is_empty()) {
        let own = own_principals(source, destination, settings).await?;
        found.values_mut().for_each(|readers| readers.retain(|reader| !own.contains(&**reader)));
    }
    found.retain(|_, readers| !readers.is_empty());
    Ok(found)
}

/// Returns `None` for a cluster without an authorizer, where no ACL decides who reads.
async fn list(side: Side, client: &Client, topics: &[&str]) -> Result<Option<BTreeSet<Acl>>, Problem> {
    match read_topics(client, topics, 0).await {
        Ok(found) => Ok(Some(found.described.acls)),
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
        Err(error) => Err(problems::of_request(side, Request::Acls, &error)),
    }
}
