//! The replay of exported records: `/lockstep/v1/clusters/{cluster}/records`.

use api_model::{DigestRecords, RecordDigests, ReplayRecords, ReplayedRecords};
use axum::Json;
use operations::actions::replay;

use super::mirror_actions::ActionQuery;
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, ClusterPath, LargeJson, NoParameters};
use crate::api::response::HttpResult;

/// Appends exported records to their partition, unless it has them already.
///
/// It skips aborted and undecided records, fillers, and records whose compacted key has a newer value. A mirror that has
/// not stopped is refused. You can repeat a request, also after an error.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/records:replay",
    operation_id = "replayRecords",
    tag = "clusters",
    params(ClusterPath, ActionQuery),
    request_body = ReplayRecords,
    responses((status = 200, description = "What became of the records.", body = ReplayedRecords))
)]
pub async fn replay(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster }): ApiPath<ClusterPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    LargeJson(body): LargeJson<ReplayRecords>,
) -> HttpResult<Json<ReplayedRecords>> {
    Ok(Json(replay::replay(&api, &cluster, body, query.validate_only).await?))
}

/// Returns the digests of a partition's records, with which a large export is compared before its replay.
///
/// It changes nothing. The CLI uses it to read a partition once, and not once for each request of a replay.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/records:digest",
    operation_id = "digestRecords",
    tag = "clusters",
    params(ClusterPath),
    request_body = DigestRecords,
    responses((status = 200, description = "One page of digests, and the topic's limits.", body = RecordDigests))
)]
pub async fn digest(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster }): ApiPath<ClusterPath>,
    _: ApiQuery<NoParameters>,
    ApiJson(body): ApiJson<DigestRecords>,
) -> HttpResult<Json<RecordDigests>> {
    Ok(Json(replay::digests(&api, &cluster, body).await?))
}
