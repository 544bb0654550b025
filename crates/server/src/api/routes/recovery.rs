//! The records from which a new fleet rebuilds links: `/lockstep/v1/clusters/{cluster}/recovery-records`.

use api_model::{RecoverLink, RecoveryPlan, RecoveryRecords};
use axum::Json;
use operations::actions::recovery;

use super::mirror_actions::ActionQuery;
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, ClusterPath, NoParameters};
use crate::api::response::HttpResult;

/// Lists the recovery records that links of any fleet keep in a cluster.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/recovery-records",
    operation_id = "listRecoveryRecords",
    tag = "links",
    params(ClusterPath),
    responses((status = 200, description = "The records, including the damaged ones.", body = RecoveryRecords))
)]
pub async fn list(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster }): ApiPath<ClusterPath>,
    _: ApiQuery<NoParameters>,
) -> HttpResult<Json<RecoveryRecords>> {
    Ok(Json(recovery::list(&api, &cluster).await?))
}

/// Rebuilds a link and its source's registration from a recovery record. The link is paused.
///
/// Check the plan of a dry run, and pass its `consent`. The response takes at least the plan's `wait_seconds`, in which
/// the link's former fleet loses it. You can repeat an interrupted request.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/recovery-records:recover",
    operation_id = "recoverLink",
    tag = "links",
    params(ClusterPath, ActionQuery),
    request_body = RecoverLink,
    responses((status = 200, description = "The plan, and whether this fleet has the link.", body = RecoveryPlan))
)]
pub async fn recover(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster }): ApiPath<ClusterPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<RecoverLink>,
) -> HttpResult<Json<RecoveryPlan>> {
    Ok(Json(recovery::recover(&api, &cluster, body, query.validate_only).await?))
}
