//! Deletes or fences the destination topic, or restores its configs, after its mirror was removed from the catalog.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorTopic, TopicId};
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::topic_id;
use data_path::config::topic::cleaning;
use futures_util::future::BoxFuture;
use kafka::api::topics::{self, ConfigValue, TopicAdminError};
use kafka::net::connection::Gate;
use kafka::{Client, ErrorCode};
use tokio::time::Instant;
use uuid::Uuid;

use super::PreflightError;
use crate::lifecycle::stop::configs;
use crate::lifecycle::stop::fence::{self, FenceRetryState};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Deletes the destination topic. It succeeds if the topic no longer exists.
///
/// # Errors
/// Returns [`PreflightError::TopicNotDeleted`], or [`PreflightError::Invalid`] if the link's client configs
/// are invalid.
pub fn delete_topic<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
    topic: &'a str,
    topic_id: TopicId,
) -> BoxFuture<'a, Result<(), PreflightError>> {
    Box::pin(async move {
        let destination = clients.destination_for_changes(catalog, link)?;
        let not_deleted = |message: String| {
            let (topic, cluster) = (topic.to_owned(), format!("cluster '{}'", link.destination));
            PreflightError::TopicNotDeleted { topic, cluster, message }
        };
        // The metadata response verifies that these brokers belong to the expected cluster.
        destination.metadata(Some(&[])).await.map_err(|e| not_deleted(e.to_string()))?;
        match topics::delete_topic(&destination, topic, Uuid::from_bytes(topic_id.0), None).await {
            Ok(()) | Err(TopicAdminError::Refused { code: ErrorCode::UNKNOWN_TOPIC_ID, .. }) => Ok(()),
            Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
                Err(not_deleted("grant DELETE on it, or delete it with Kafka's tools".into()))
            }
            Err(error) => Err(not_deleted(error.to_string())),
        }
    })
}

/// Fences the mirror's producer in a topic that is kept, as a stop does.
///
/// An isolated owner that has not learned of the deletion can then no longer write to the topic. A topic that
/// no longer exists needs no fence. Requests are sent only while `gate` is open, and no attempt starts after
/// `limit`.
///
/// # Errors
/// Returns [`PreflightError::NotFenced`], or [`PreflightError::Invalid`] if the link's client configs are
/// invalid.
pub fn fence<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
    mirror: &'a MirrorTopic,
    (gate, limit): (Gate, Duration),
) -> BoxFuture<'a, Result<(), PreflightError>> {
    Box::pin(async move {
        let destination = clients.destination_for_changes(catalog, link)?;
        let key = link.key(&mirror.name);
        let until = Instant::now() + limit;
        let mut attempts = FenceRetryState::new(catalog.capabilities_of(&link.destination_cluster_id));
        loop {
            let result = match fence::fence_producer(&destination, &key, mirror, &gate, &mut attempts).await {
                Ok(Some(target)) => target.wait_until_replicated().await,
                Ok(None) => Ok(()),
                Err(waits_for) => Err(waits_for),
            };
            let Err(waits_for) = result else { return Ok(()) };
            if Instant::now() >= until {
                let (topic, cluster) = (mirror.name.to_string(), format!("cluster '{}'", link.destination));
                let message = format!("the fence still waits for {waits_for}");
                return Err(PreflightError::NotFenced { topic, cluster, message });
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    })
}

/// Restores the configs that were changed for removing fillers. A topic that no longer exists needs nothing.
/// A task of the link passes its permit as `gate`.
///
/// # Errors
/// Returns the reason why the configs could not be read or set.
pub fn restore_configs<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
    mirror: &'a MirrorTopic,
    gate: Option<Gate>,
) -> BoxFuture<'a, Result<(), PreflightError>> {
    Box::pin(async move {
        let (destination, topic) = (clients.destination_for_changes(catalog, link)?, &*mirror.name);
        let cluster = format!("cluster '{}'", link.destination);
        let Some(actual) = read_configs(&destination, link, mirror).await? else { return Ok(()) };
        let seen = cleaning::restore(&mirror.replaced_configs, &actual);
        let unseen = cleaning::restore_unseen(&mirror.replaced_configs, &actual);
        for (changes, is_seen) in [(seen, true), (unseen, false)] {
            if changes.is_empty() {
                continue;
            }
            match topics::alter_topic_configs(&destination, topic, &changes, gate.clone()).await {
                Ok(()) => {}
                // This write is only a precaution. A policy that refuses it has also refused the temporary value.
                Err(TopicAdminError::Refused { .. }) if !is_seen => {}
                Err(error) => {
                    return Err(PreflightError::Unreachable { cluster, message: error.to_string() });
                }
            }
        }
        Ok(())
    })
}

/// Gives the topic the values that a stop gives the held configs. Returns a sentence for each refusal.
///
/// # Errors
/// Returns the reason why the configs could not be read or set.
pub fn release_held_configs<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
    mirror: &'a MirrorTopic,
    gate: Gate,
) -> BoxFuture<'a, Result<Vec<String>, PreflightError>> {
    Box::pin(async move {
        let destination = clients.destination_for_changes(catalog, link)?;
        let Some(actual) = read_configs(&destination, link, mirror).await? else { return Ok(Vec::new()) };
        let released = configs::release_after_deletion(&destination, (link, mirror), &actual, &gate).await;
        released.map_err(|error| super::unreachable(&format!("cluster '{}'", link.destination), &error))
    })
}

/// Returns `None` if the mirror's topic no longer exists.
async fn read_configs(
    destination: &Client,
    link: &Link,
    mirror: &MirrorTopic,
) -> Result<Option<BTreeMap<String, ConfigValue>>, PreflightError> {
    let read = async {
        let actual = topics::topic_configs(destination, &mirror.name).await?;
        let is_recreated =
            topic_id::has_changed(destination, &mirror.name, mirror.destination_topic_id).await?;
        Ok::<_, kafka::Error>((!is_recreated).then_some(actual))
    };
    match read.await {
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(None),
        read => read.map_err(|error| super::unreachable(&format!("cluster '{}'", link.destination), &error)),
    }
}
