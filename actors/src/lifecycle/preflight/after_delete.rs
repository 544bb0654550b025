//! Deletes or fences the destination topic after its mirror was removed from the catalog.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorTopic, TopicId};
use kafka::ErrorCode;
use kafka::api::topics::{self, TopicAdminError};
use kafka::client::{Client, Dial};
use kafka::net::connection::Gate;
use tokio::time::Instant;
use uuid::Uuid;

use super::PreflightError;
use crate::config::client::client_configs;
use crate::lifecycle::stop::fence::{self, FenceRetryState};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Deletes the destination topic. It succeeds if the topic no longer exists.
///
/// # Errors
/// Returns [`PreflightError::TopicNotDeleted`], or [`PreflightError::Invalid`] if the link's client configs
/// are invalid.
pub async fn delete_topic(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
    topic: &str,
    topic_id: TopicId,
) -> Result<(), PreflightError> {
    let destination = destination(dial, catalog, link)?;
    let not_deleted = |message: String| {
        let (topic, cluster) = (topic.to_owned(), format!("cluster '{}'", link.destination));
        PreflightError::TopicNotDeleted { topic, cluster, message }
    };
    // The metadata response verifies that these brokers belong to the expected cluster.
    destination.metadata(Some(&[])).await.map_err(|e| not_deleted(e.to_string()))?;
    match topics::delete_topic(&destination, Uuid::from_bytes(topic_id.0), None).await {
        Ok(()) | Err(TopicAdminError::Refused { code: ErrorCode::UNKNOWN_TOPIC_ID, .. }) => Ok(()),
        Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
            Err(not_deleted("grant DELETE on it, or delete it with Kafka's tools".into()))
        }
        Err(error) => Err(not_deleted(error.to_string())),
    }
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
pub async fn fence(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
    mirror: &MirrorTopic,
    (gate, limit): (Gate, Duration),
) -> Result<(), PreflightError> {
    let destination = destination(dial, catalog, link)?;
    let key = link.key(&mirror.name);
    let until = Instant::now() + limit;
    let mut attempts = FenceRetryState::default();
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
}

fn destination(dial: Arc<dyn Dial>, catalog: &Catalog, link: &Link) -> Result<Client, PreflightError> {
    let (_, destination) = client_configs(catalog, link)?;
    Ok(Client::for_cluster(destination, dial, link.destination_cluster_id.clone()))
}
