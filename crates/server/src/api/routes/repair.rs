//! Lets an operator empty the partitions of a mirror that differ from their source.

use api_model::{RepairPartitions, RepairedPartitions};
use axum::Json;
use operations::actions;

use super::mirror_actions::ActionQuery;
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, MirrorPath};
use crate::api::response::HttpResult;

/// Deletes all records of the failed partitions that differ from the source, and mirrors them from their ends.
///
/// First save the records that only the mirror has, with `divergent-records`.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/partitions:repair",
    operation_id = "repairPartitions",
    tag = "mirrors",
    params(MirrorPath, ActionQuery),
    request_body = RepairPartitions,
    responses((status = 200, description = "The partitions that differ.", body = RepairedPartitions))
)]
pub async fn repair(
    Authenticated(api): Authenticated,
    ApiPath(MirrorPath { cluster, link, topic }): ApiPath<MirrorPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<RepairPartitions>,
) -> HttpResult<Json<RepairedPartitions>> {
    Ok(Json(actions::repair::repair(&api, &cluster, &link, &topic, body, query.validate_only).await?))
}
