//! The two routes of Confluent's API outside of links that its clients need: the description of a cluster, and
//! the deletion of a topic. That API has no other way to delete a mirror.

use std::time::Duration;

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use catalog::{Action, Catalog, Cluster, MirrorKey, MirrorStatus};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::{IntoParams, ToSchema};

use crate::api::error::{ApiError, ApiResult};
use crate::api::extract::{ApiPath, ApiQuery, ClusterPath, MirrorPath, NoParameters};
use crate::api::routes::link_configs::warning_headers;
use crate::api::routes::mirror_deletion::{self, DeleteQuery};
use crate::api::types::Resource;
use crate::api::{Api, find_cluster, views};

/// The time to wait for a stop that can no longer be canceled. It takes seconds if the destination responds.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A Kafka cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct KafkaClusterRow {
    pub cluster_id: String,
}

pub fn cluster_row(cluster: &Cluster) -> Resource<KafkaClusterRow> {
    let row = KafkaClusterRow { cluster_id: cluster.cluster_id.to_string() };
    views::resource("KafkaCluster", format!("/kafka/v3/clusters/{}", cluster.name), row)
}

/// Returns the Kafka cluster id of a registered cluster.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}",
    operation_id = "showKafkaCluster",
    tag = "clusters",
    params(ClusterPath),
    responses((status = 200, description = "The cluster.", body = Resource<KafkaClusterRow>))
)]
pub async fn show_cluster(
    api: Api,
    ApiPath(ClusterPath { cluster }): ApiPath<ClusterPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<Resource<KafkaClusterRow>>> {
    Ok(Json(cluster_row(find_cluster(&api.catalog().catalog, &cluster)?)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct TopicPath {
    /// The destination's registered name or Kafka cluster id.
    cluster: String,
    /// The mirror topic's name at the destination.
    topic: String,
}

/// Deletes a mirror together with its topic, records and committed offsets, in any status, also STOPPED. A topic
/// that is not a mirror is refused.
#[utoipa::path(
    delete,
    path = "/kafka/v3/clusters/{cluster}/topics/{topic}",
    operation_id = "deleteMirrorTopic",
    tag = "mirrors",
    params(TopicPath),
    responses((status = 204, description = "The mirror and its topic were deleted. A Warning header names the groups that had offsets in it."))
)]
pub async fn delete(
    api: Api,
    ApiPath(TopicPath { cluster, topic }): ApiPath<TopicPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<(StatusCode, HeaderMap)> {
    let (link, key) = find_link_of(&api, &cluster, &topic)?;
    settle_stop(&api, &key).await?;
    // A mirror that is not set up has no topic of its own. A topic with its name belongs to somebody else.
    let applied = api.catalog();
    let has_topic = applied.catalog.mirror(&key).is_some_and(|mirror| mirror_deletion::has_topic(mirror));
    let query = DeleteQuery { delete_topic: has_topic, ..DeleteQuery::default() };
    let path = MirrorPath { cluster, link, topic };
    let deleted = mirror_deletion::delete(api, ApiPath(path), ApiQuery(query)).await?;
    match deleted.0.body.error_message {
        Some(cause) => {
            Err(ApiError::new(StatusCode::CONFLICT, format!("the mirror was deleted, but {cause}")))
        }
        None => Ok((StatusCode::NO_CONTENT, warning_headers(&deleted.0.body.mirror.warnings))),
    }
}

/// Returns the name of the link that has the mirror topic, and the mirror's key.
fn find_link_of(api: &Api, cluster: &str, topic: &str) -> ApiResult<(String, MirrorKey)> {
    let catalog = &api.catalog().catalog;
    let cluster = find_cluster(catalog, cluster)?;
    let mut links = catalog.links.values().filter(|link| link.destination == cluster.name);
    let link = links.find(|link| link.mirrors.contains_key(topic)).ok_or_else(|| {
        ApiError::no_topic(format!(
            "topic '{topic}' is not a mirror topic on cluster '{}'; Lockstep deletes only mirror topics, so use \
             Kafka's tools",
            cluster.name
        ))
    })?;
    api.caller.require_link(catalog, link)?;
    Ok((link.name.to_string(), link.key(&topic.into())))
}

/// Cancels a promotion that is catching up, or waits for a stop that is final. The catalog deletes no mirror that
/// is PENDING_STOPPED.
async fn settle_stop(api: &Api, key: &MirrorKey) -> ApiResult<()> {
    let stopping = |catalog: &Catalog| {
        catalog.mirror(key).filter(|mirror| mirror.status == MirrorStatus::PendingStopped).cloned()
    };
    let Some(mirror) = stopping(&api.catalog().catalog) else { return Ok(()) };
    if !mirror.is_fenced() {
        return api.submit(Action::CancelPromotion { mirror: key.clone() }, false).await;
    }
    let mut watch = api.consensus.watch();
    let stopped = watch.wait_for(|applied| stopping(&applied.catalog).is_none());
    timeout(STOP_TIMEOUT, stopped).await.map(drop).map_err(|_| {
        ApiError::still_stopping(format!(
            "topic '{}' was not deleted, because its mirror is still stopping; repeat the request",
            key.topic
        ))
    })
}
