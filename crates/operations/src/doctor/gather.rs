//! Asks one cluster's brokers for facts. A question that fails or misses the deadline leaves its fact unknown.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use assessment::snapshot::node_name;
use catalog::Catalog;
use catalog::relays::relay_of;
use data_path::clusters::capabilities;
use futures_util::future::join_all;
use kafka::api::acls::{self, Operation, ResourceType};
use kafka::api::topics::{self, TopicAdminError};
use kafka::api::{authorized, create_topics};
use kafka::authorizer::Resource;
use kafka::authorizer::inquiry::{self, Usage};
use kafka::client::coordinator;
use kafka::{Client, Connection, Error, ErrorCode};
use tokio::time::{Instant, timeout_at};

use super::facts::{ClusterFacts, REQUEST_BYTES, SEND_BUFFER};
use super::reach::{self, Target};
use crate::actions::relays;
use crate::api::Api;
use crate::views;

/// This keeps a response far below its size limit, and 10,000 mirrors take 20 round trips.
const TOPICS_PER_REQUEST: usize = 500;
/// A connection allows 64 requests in flight.
const PROBES_IN_FLIGHT: usize = 32;
/// The limit for reading a user name from a file, and request versions from an open connection.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);
const MIN_IN_SYNC: &str = "min.insync.replicas";

pub async fn within<T, E: Display>(
    deadline: Instant,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    let result = timeout_at(deadline, work).await.map_err(|_| "the time limit was reached")?;
    result.map_err(|error| error.to_string())
}

/// Names the registered cluster that responds in place of the client's own.
async fn registered_at_address(api: &Api, client: &Client) -> Option<String> {
    match tokio::time::timeout(IDENTITY_TIMEOUT, client.metadata(Some(&[]))).await {
        Ok(Err(kafka::Error::WrongCluster { found, .. })) => {
            crate::actions::rebuilt_cluster::registered_label(api, &found)
        }
        _ => None,
    }
}

/// Checks the connections of all nodes, and reads Lockstep's principal and the cluster's capabilities.
pub async fn connect(api: &Api, catalog: &Catalog, target: Target, client: &Client) -> ClusterFacts {
    let Some(found) = target.find(catalog) else { return ClusterFacts::default() };
    let relay = async {
        let name = relay_of(found.configs)?;
        relays::collect_rows(api, catalog).await.into_iter().find(|row| row.name == name)
    };
    let (own, mut results, relay) =
        tokio::join!(reach::check(client), reach::ask_others(&api.fleet, catalog, target), relay);
    let is_reached = !own.brokers.is_empty();
    let is_another_cluster = own.problems.iter().any(|problem| problem.cause == reach::Cause::WrongCluster);
    let leads_to = if is_another_cluster { registered_at_address(api, client).await } else { None };
    results.push((api.fleet.node_id, Ok(own)));
    let deadline = Instant::now() + IDENTITY_TIMEOUT;
    let principal = within(deadline, client.principal()).await.ok().flatten();
    let mut known = catalog.capabilities_of(found.cluster_id).clone();
    if is_reached && let Ok(read) = within(deadline, capabilities::read(client, &known)).await {
        known = read;
    }
    let has_access = found.name.is_none_or(|name| api.caller.has_cluster(catalog, name));
    // A user name from a file, a variable or a hidden config is not shown anywhere else.
    let is_public = |user: &str| {
        user == "ANONYMOUS"
            || views::redacted_configs(found.configs).iter().any(|config| config.value == user)
    };
    ClusterFacts {
        name: found.name.map(str::to_owned),
        bootstrap: has_access.then(|| client.bootstrap()),
        shows_principal: has_access
            && principal.as_ref().and_then(|name| name.strip_prefix("User:")).is_some_and(is_public),
        principal,
        reach: results.into_iter().map(|(node, result)| (node_name(catalog, node), result)).collect(),
        leads_to,
        relay,
        relay_addresses: catalog.relays.node_addresses.values().map(ToString::to_string).collect(),
        is_reached,
        capabilities: known,
        ..ClusterFacts::default()
    }
}

/// Probes the permissions in `facts.needs`, and reads the topics and the limits. ACLs are read with `reads_acls`, or
/// if a permission is missing, because a DENY may be the cause.
pub async fn inspect(client: &Client, facts: &mut ClusterFacts, reads_acls: bool, deadline: Instant) {
    if !facts.is_reached {
        return;
    }
    let questions = async {
        // Each step is independent, and gets a new connection if the step before it lost one.
        let _ = probe_topics(client, facts).await;
        let _ = probe_cluster(client, facts).await;
        let _ = probe_others(client, facts).await;
        let _ = read_min_in_sync(client, facts).await;
        let is_denied = facts.allowed.values().any(|operations| operations.values().any(|allowed| !allowed));
        if (reads_acls || is_denied)
            && let Ok(connection) = client.any_broker().await
        {
            facts.acls = Some(acls::describe(&connection).await.map(|described| described.acls));
        }
        if let Some(acls) = facts.listed_acls() {
            facts.rules = inquiry::rules(client, acls, Usage::Reading).await.unwrap_or_default();
        }
    };
    let _ = timeout_at(deadline, Box::pin(questions)).await;
}

/// Returns the resources of one type on which a permission is to be checked, each with the name to ask about.
fn to_probe(facts: &ClusterFacts, kind: ResourceType) -> Vec<(Resource, String)> {
    let checked = facts
        .needs
        .iter()
        .filter(|(resource, needs)| resource.kind == kind && needs.values().any(|need| need.is_checked()));
    checked.map(|(resource, _)| (resource.clone(), resource.example())).collect()
}

fn note(facts: &mut ClusterFacts, resource: &Resource, operation: Operation, allowed: Option<bool>) {
    if let Some(allowed) = allowed
        && is_needed(facts, resource, operation)
    {
        facts.allowed.entry(resource.clone()).or_default().insert(operation, allowed);
    }
}

fn is_needed(facts: &ClusterFacts, resource: &Resource, operation: Operation) -> bool {
    facts.needs.get(resource).and_then(|needs| needs.get(&operation)).is_some_and(|need| need.is_checked())
}

async fn probe_topics(client: &Client, facts: &mut ClusterFacts) -> Result<(), Error> {
    let connection = client.any_broker().await?;
    let all = to_probe(facts, ResourceType::Topic);
    for chunk in all.chunks(TOPICS_PER_REQUEST) {
        let names: Vec<&str> = chunk.iter().map(|(_, name)| name.as_str()).collect();
        let (metadata, operations) = authorized::on_topics(&connection, &names).await?;
        facts.topics.extend(metadata.topics);
        for (resource, name) in chunk {
            for operation in Operation::EVERY {
                note(facts, resource, *operation, operations.get(name).map(|found| found.allows(*operation)));
            }
        }
    }
    // CREATE on the cluster allows every topic, and the operations of a topic do not show it.
    let denied =
        all.iter().find(|(resource, _)| facts.is_allowed(resource, Operation::Create) == Some(false));
    let Some((_, name)) = denied else { return Ok(()) };
    match create_topics::create_topic(client, name, 1, None, &BTreeMap::new(), true).await {
        Err(TopicAdminError::Failed(error)) => return Err(error),
        Err(TopicAdminError::Refused {
            code: ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ..
        }) => {}
        _ => all.iter().for_each(|(resource, _)| note(facts, resource, Operation::Create, Some(true))),
    }
    Ok(())
}

async fn probe_cluster(client: &Client, facts: &mut ClusterFacts) -> Result<(), Error> {
    let connection = client.any_broker().await?;
    let cluster = Resource::cluster();
    let operations = authorized::on_cluster(&connection).await;
    for operation in [Operation::Describe, Operation::Alter] {
        note(facts, &cluster, operation, operations.map(|found| found.allows(operation)));
    }
    if is_needed(facts, &cluster, Operation::ClusterAction) {
        note(facts, &cluster, Operation::ClusterAction, authorized::may_write_markers(&connection).await);
    }
    let reached = facts.reach.values().flatten().find_map(|reach| reach.brokers.first().copied());
    let Some(broker) = reached else { return Ok(()) };
    let configs = topics::broker_configs(client, broker, &[SEND_BUFFER, REQUEST_BYTES]).await;
    note(
        facts,
        &cluster,
        Operation::DescribeConfigs,
        authorized::is_allowed(&configs, ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
    );
    facts.broker_configs =
        configs?.into_iter().filter_map(|(key, config)| Some((key, config.value.parse().ok()?))).collect();
    Ok(())
}

/// Probes transactional ids and groups.
async fn probe_others(client: &Client, facts: &mut ClusterFacts) -> Result<(), Error> {
    let connection = client.any_broker().await?;
    for (resource, id) in to_probe(facts, ResourceType::TransactionalId) {
        note(
            facts,
            &resource,
            Operation::Write,
            authorized::may_use_transactional_id(&connection, &id).await,
        );
    }
    for chunk in to_probe(facts, ResourceType::Group).chunks(PROBES_IN_FLIGHT) {
        let names: Vec<&str> = chunk.iter().map(|(_, name)| name.as_str()).collect();
        let found = coordinator::find_for_groups(client, &names).await?;
        for (resource, name) in chunk {
            let allowed = found.get(name).map(|found| *found != Err(ErrorCode::GROUP_AUTHORIZATION_FAILED));
            note(facts, resource, Operation::Describe, allowed);
        }
        // Another broker might create the group for a commit that it refuses.
        if facts.capabilities.looks_like_apache_kafka {
            probe_commits(&connection, facts, chunk).await;
        }
    }
    Ok(())
}

async fn probe_commits(connection: &Connection, facts: &mut ClusterFacts, groups: &[(Resource, String)]) {
    let groups: Vec<_> =
        groups.iter().filter(|(resource, _)| is_needed(facts, resource, Operation::Read)).collect();
    let probes: Vec<_> = groups.iter().map(|(_, name)| authorized::may_commit(connection, name)).collect();
    let results = join_all(probes).await;
    for ((resource, _), allowed) in groups.into_iter().zip(results) {
        note(facts, resource, Operation::Read, allowed);
    }
}

async fn read_min_in_sync(client: &Client, facts: &mut ClusterFacts) -> Result<(), Error> {
    let existing = facts.topics.iter().filter(|(_, topic)| topic.is_ok());
    let names: Vec<&str> = existing.map(|(name, _)| name.as_str()).collect();
    for chunk in names.chunks(TOPICS_PER_REQUEST) {
        for (topic, configs) in topics::topics_configs(client, chunk, &[MIN_IN_SYNC]).await? {
            let value =
                configs.ok().and_then(|configs| configs.get(MIN_IN_SYNC)?.value.parse::<usize>().ok());
            facts.min_in_sync.extend(value.map(|value| (topic, value)));
        }
    }
    Ok(())
}
