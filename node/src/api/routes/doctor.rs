//! Checks a link or a cluster: `/lockstep/v1/clusters/{cluster}/doctor` and `…/links/{link}/doctor`.

use std::time::Duration;

use axum::Json;
use catalog::audit::Change;
use serde::Deserialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use utoipa::IntoParams;

use crate::api::error::{ApiError, ApiResult};
use crate::api::extract::{ApiPath, ApiQuery, ClusterPath, LinkPath};
use crate::api::names::check_topic;
use crate::api::types::DoctorReport;
use crate::api::{Api, find_cluster, find_link};
use crate::doctor;

/// A check holds up to two of the eight status calls that may be in flight to a peer. The others must stay free.
static RUNNING: Semaphore = Semaphore::const_new(3);
/// A check of healthy clusters ends well within this time.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn permit() -> ApiResult<SemaphorePermit<'static>> {
    let permit = tokio::time::timeout(QUEUE_TIMEOUT, RUNNING.acquire()).await.ok().and_then(Result::ok);
    permit
        .ok_or_else(|| ApiError::busy("this node is running too many checks; try again, or ask another node"))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct LinkQuery {
    /// Checks only this mirror topic or source topic. A topic without a mirror gets a dry run.
    topic: Option<String>,
}

/// Checks a link, and whether a failover would work now. It changes nothing.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/doctor",
    operation_id = "checkLink",
    tag = "links",
    params(LinkPath, LinkQuery),
    responses((status = 200, description = "The report, also if it has errors.", body = DoctorReport))
)]
pub async fn link(
    api: Api,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<LinkQuery>,
) -> ApiResult<Json<DoctorReport>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    if let Some(topic) = &query.topic {
        check_topic("topic", topic)?;
    }
    let _permit = permit().await?;
    Box::pin(doctor::link(&api, &applied.catalog, link, query.topic.as_deref())).await.map(Json)
}

/// Checks a cluster from every node. It changes nothing.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/doctor",
    operation_id = "checkCluster",
    tag = "clusters",
    params(ClusterPath),
    responses((status = 200, description = "The report, also if it has errors.", body = DoctorReport))
)]
pub async fn cluster(api: Api, ApiPath(path): ApiPath<ClusterPath>) -> ApiResult<Json<DoctorReport>> {
    check_cluster(&api, &path.cluster, false).await
}

/// Tries a cluster's behaviour on a scratch topic, stores the result, and checks the cluster.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/doctor:trial",
    operation_id = "tryCluster",
    tag = "clusters",
    params(ClusterPath),
    responses((status = 200, description = "The report. A trial without a result is an error finding.", body = DoctorReport))
)]
pub async fn trial(api: Api, ApiPath(path): ApiPath<ClusterPath>) -> ApiResult<Json<DoctorReport>> {
    check_cluster(&api, &path.cluster, true).await
}

async fn check_cluster(api: &Api, name: &str, runs_trial: bool) -> ApiResult<Json<DoctorReport>> {
    let applied = api.catalog();
    let cluster = find_cluster(&applied.catalog, name)?;
    if runs_trial {
        cluster.check_is_direct("tried on a scratch topic")?;
    }
    let _permit = permit().await?;
    if runs_trial {
        api.record_change(Change::TrialRequested { cluster: cluster.name.clone() }).await?;
    }
    Box::pin(doctor::cluster(api, &applied.catalog, cluster, runs_trial)).await.map(Json)
}
