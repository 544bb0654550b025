//! Compares and resets the committed offsets of the consumer groups that a link syncs:
//! `/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets`.

use actors::sync::group_offsets::report::{OffsetReport, OutOfSyncOffset};
use actors::sync::group_offsets::reset::NO_OFFSET;
use api_model::{GroupOffsetRow, GroupOffsets, ResetGroup};
use axum::Json;
use axum::http::StatusCode;

use crate::api::error::ApiResult;
use crate::api::extract::{ApiJson, ApiPath, LinkPath};
use crate::api::{Api, find_link};
use crate::operations::group_offsets;

/// Lists the committed offsets that differ between the source and the destination.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets",
    operation_id = "listConsumerOffsets",
    tag = "links",
    params(LinkPath),
    responses((status = 200, description = "The differences between the offsets that both clusters currently report.", body = GroupOffsets))
)]
pub async fn show(
    api: Api,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
) -> ApiResult<Json<GroupOffsets>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let OffsetReport { groups, out_of_sync: out_of_step, more, errors, remarks } =
        group_offsets::compare(&api, &applied.catalog, link).await?;
    Ok(Json(GroupOffsets {
        consumer_groups: groups,
        out_of_step: out_of_step.into_iter().map(row).collect(),
        more_out_of_step: more,
        errors,
        remarks,
    }))
}

/// Makes a group follow the source again after its own commits at the destination.
///
/// It also removes synced offsets that the source no longer has, and ends the report that the group was moved forward.
/// The group must have no members at the destination.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:reset",
    operation_id = "resetConsumerOffsets",
    tag = "links",
    params(LinkPath),
    request_body = ResetGroup,
    responses((status = 204, description = "The group was reset. The link's offset sync task will copy its offsets from the source."))
)]
pub async fn reset(
    api: Api,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiJson(body): ApiJson<ResetGroup>,
) -> ApiResult<StatusCode> {
    group_offsets::reset(&api, &cluster, &link, &body.consumer_group_id).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn row(OutOfSyncOffset { group, mirror, wanted, found, state }: OutOfSyncOffset) -> GroupOffsetRow {
    GroupOffsetRow {
        consumer_group_id: group,
        mirror_topic_name: mirror.topic.to_string(),
        partition: mirror.partition,
        source_offset: wanted.unwrap_or(NO_OFFSET),
        destination_offset: found,
        state: state.name().into(),
    }
}
