//! The rescue of a link: `/lockstep/v1/clusters/{cluster}/links/{link}/rescue`.

use api_model::{RescueLink, RescueRow};
use axum::Json;
use operations::actions::failback::rescue;

use super::mirror_actions::ActionQuery;
use crate::api::extract::{ApiPath, ApiQuery, Authenticated, LargeJson, LinkPath, NoParameters};
use crate::api::response::HttpResult;

/// Brings topics and the positions of groups back to the link's source, with equal offsets.
///
/// It deletes and creates the source's topics, and changes nothing at the destination. The rescue runs after the
/// response. A request during a rescue adds to it.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/rescue",
    operation_id = "rescueLink",
    tag = "links",
    params(LinkPath, ActionQuery),
    request_body = RescueLink,
    responses((status = 200, description = "The plan, or the rescue that has started.", body = RescueRow))
)]
pub async fn start(
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    LargeJson(body): LargeJson<RescueLink>,
) -> HttpResult<Json<RescueRow>> {
    Ok(Json(rescue::request(&api, &cluster, &link, body, query.validate_only).await?))
}

/// Returns the link's running or latest rescue.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/rescue",
    operation_id = "showRescue",
    tag = "links",
    params(LinkPath),
    responses((status = 200, description = "The state of the rescue and of each topic.", body = RescueRow))
)]
pub async fn get(
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    _: ApiQuery<NoParameters>,
) -> HttpResult<Json<RescueRow>> {
    Ok(Json(rescue::describe(&api, &cluster, &link).await?))
}
