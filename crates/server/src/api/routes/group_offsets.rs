//! Compares and resets the committed offsets of the consumer groups that a link syncs:
//! `/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets`.

use actors::sync::group_offsets::comparison::{
    CommitsBelowStart, InSyncOffset, OffsetReport, OutOfSyncOffset,
};
use api_model::{
    GroupOffsetRow, GroupOffsets, InStepOffsetRow, LateOffsets, ResetGroup, ResetResult, SyncLateGroup,
};
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use offset_rules::plan::NO_OFFSET;
use operations::actions::group_offsets;
use operations::api::find_link;
use serde::Deserialize;
use utoipa::IntoParams;

use super::mirror_actions::ActionQuery;
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, LinkPath};
use crate::api::response::HttpResult;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct OffsetsQuery {
    /// Also lists the committed offsets that need no sync.
    #[serde(default)]
    include_in_step: bool,
    /// Compares nothing, and lists the destination's offsets in the topics of stopped mirrors. This needs no source.
    #[serde(default)]
    stopped: bool,
}

/// Lists the committed offsets that differ between the source and the destination.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets",
    operation_id = "listConsumerOffsets",
    tag = "links",
    params(LinkPath, OffsetsQuery),
    responses((status = 200, description = "The differences between the offsets that both clusters currently report.", body = GroupOffsets))
)]
pub async fn show(
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(OffsetsQuery { include_in_step, stopped }): ApiQuery<OffsetsQuery>,
) -> HttpResult<Json<GroupOffsets>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    if stopped {
        return Ok(Json(group_offsets::of_stopped(&api, &applied.catalog, link).await?));
    }
    let OffsetReport {
        groups,
        out_of_sync: out_of_step,
        more,
        in_sync,
        more_in_sync,
        commits_below_start,
        errors,
        remarks,
    } = group_offsets::compare(&api, &applied.catalog, link).await?;
    let promoted = link.mirrors.values().filter(|mirror| mirror.is_promoted()).count();
    Ok(Json(GroupOffsets {
        promoted_topics: (promoted > 0).then_some(promoted),
        consumer_groups: groups,
        out_of_step: out_of_step.into_iter().map(|found| row(found, &commits_below_start)).collect(),
        more_out_of_step: more,
        in_step: if include_in_step {
            in_sync.into_iter().map(|found| in_step_row(found, &commits_below_start)).collect()
        } else {
            Vec::new()
        },
        more_in_step: include_in_step.then_some(more_in_sync),
        errors,
        remarks,
        ..GroupOffsets::default()
    }))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ResetQuery {
    /// Responds with 200 and the numbers of the offsets that were found and removed.
    #[serde(default)]
    include_result: bool,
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
    params(LinkPath, ResetQuery),
    request_body = ResetGroup,
    responses(
        (status = 200, description = "The result, if the request asks for it.", body = ResetResult),
        (status = 204, description = "The group was reset. The link's offset sync task will copy its offsets from the source.")
    )
)]
pub async fn reset(
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ResetQuery>,
    ApiJson(body): ApiJson<ResetGroup>,
) -> HttpResult<Response> {
    let result = group_offsets::reset(&api, &cluster, &link, &body.consumer_group_id).await?;
    Ok(match query.include_result {
        true => Json(result).into_response(),
        false => StatusCode::NO_CONTENT.into_response(),
    })
}

/// Copies the offsets that a group has committed at the source since its topics were promoted.
///
/// The group's own commits at the destination stay. The group must have no members there.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:sync-late",
    operation_id = "syncLateOffsets",
    tag = "links",
    params(LinkPath, ActionQuery),
    request_body = SyncLateGroup,
    responses((status = 200, description = "The outcome in each promoted partition in which the source has an offset.", body = LateOffsets))
)]
pub async fn sync_late(
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<SyncLateGroup>,
) -> HttpResult<Json<LateOffsets>> {
    Ok(Json(
        group_offsets::sync_late(&api, &cluster, &link, &body.consumer_group_id, query.validate_only).await?,
    ))
}

fn in_step_row(
    InSyncOffset { group, mirror, offset }: InSyncOffset,
    commits: &CommitsBelowStart,
) -> InStepOffsetRow {
    InStepOffsetRow {
        source_commit: commits.get(&group).and_then(|commits| commits.get(&mirror)).copied(),
        consumer_group_id: group,
        mirror_topic_name: mirror.topic.to_string(),
        partition: mirror.partition,
        offset,
    }
}

fn row(
    OutOfSyncOffset { group, mirror, wanted, found, state }: OutOfSyncOffset,
    commits: &CommitsBelowStart,
) -> GroupOffsetRow {
    GroupOffsetRow {
        source_commit: commits.get(&group).and_then(|commits| commits.get(&mirror)).copied(),
        consumer_group_id: group,
        mirror_topic_name: mirror.topic.to_string(),
        partition: mirror.partition,
        source_offset: wanted.unwrap_or(NO_OFFSET),
        destination_offset: found,
        state: state.name().into(),
    }
}
