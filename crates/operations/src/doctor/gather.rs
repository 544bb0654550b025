//! Asks one cluster's brokers for facts. A question that fails or misses the deadline leaves its fact unknown.

use std::fmt::Display;
use std::time::Duration;

use assessment::snapshot::node_name;
use catalog::Catalog;
use catalog::relays::relay_of;
use data_path::clusters::capabilities;
use kafka::api::acls::{self, Operation};
use kafka::api::{authorized, groups, topics};
use kafka::authorizer::Resource;
use kafka::authorizer::inquiry::{self, Usage};
use kafka::{Client, Error, ErrorCode};
use tokio::time::{Instant, timeout_at};

use super::facts::{ClusterFacts, RECEIVE_BUFFER, REQUEST_BYTES, SEND_BUFFER};
use super::reach::{self, Target};
use crate::actions::relays;
use crate::api::Api;
use crate::needs::TOPIC_DELETION_KEY;
use crate::needs::probe::{self, Questions, TOPICS_PER_REQUEST};
use crate::views;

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
        uses_aws_iam: client.config().security.uses_aws_iam(),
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

/// Probes the permissions of both directions, and reads the topics and the limits. ACLs are read with `reads_acls`, or
/// if a permission is missing, because a DENY may be the cause.
pub async fn inspect(client: &Client, facts: &mut ClusterFacts, reads_acls: bool, deadline: Instant) {
    if !facts.is_reached {
        return;
    }
    let grants = Questions { grants: facts.all_needs(), asks_for_deletion: false };
    let evidence = probe::ask(client, &facts.capabilities, grants, deadline).await;
    facts.allowed = evidence.allowed;
    facts.topics = evidence.topics;
    facts.probe_failure = evidence.failure;
    let questions = async {
        // Each step is independent, and gets a new connection if the step before it lost one.
        let _ = read_broker(client, facts).await;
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

/// Reads one broker's configs. It also tries the permissions on the cluster that the brokers have not reported.
async fn read_broker(client: &Client, facts: &mut ClusterFacts) -> Result<(), Error> {
    let reached = facts.reach.values().flatten().find_map(|reach| reach.brokers.first().copied());
    let Some(broker) = reached else { return Ok(()) };
    facts.expires_offsets = !groups::commits_set_retention(&client.control(broker).await?);
    let configs = topics::broker_configs(
        client,
        broker,
        &[SEND_BUFFER, RECEIVE_BUFFER, REQUEST_BYTES, TOPIC_DELETION_KEY],
    )
    .await;
    let cluster = Resource::cluster();
    let needed = facts.all_needs().remove(&cluster).unwrap_or_default();
    let allowed = facts.allowed.entry(cluster).or_default();
    if needed.contains_key(&Operation::DescribeConfigs) {
        let answer = authorized::is_allowed(&configs, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        allowed.extend(answer.map(|is_allowed| (Operation::DescribeConfigs, is_allowed)));
    }
    if needed.contains_key(&Operation::ClusterAction) && !allowed.contains_key(&Operation::ClusterAction) {
        let answer = authorized::may_write_markers(&client.any_broker().await?).await;
        allowed.extend(answer.map(|is_allowed| (Operation::ClusterAction, is_allowed)));
    }
    let configs = configs?;
    facts.deletes_topics = configs.get(TOPIC_DELETION_KEY).and_then(|config| config.value.parse().ok());
    facts.broker_configs =
        configs.into_iter().filter_map(|(key, config)| Some((key, config.value.parse().ok()?))).collect();
    Ok(())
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
