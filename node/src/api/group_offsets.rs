//! Where groups stand that a link syncs: `/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets`. It moves none:
//! the link's task does, unless a group is ahead by a position of its own, which can be given back to it here.

use std::collections::BTreeMap;

use actors::sync::offsets::standings::{OutOfStep, Standings};
use actors::sync::offsets::{TASK, kept};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use catalog::Action;
use catalog::positions::UPDATES_MAX;

use super::error::ApiResult;
use super::extract::{ApiJson, ApiPath, LinkPath};
use super::types::{GroupOffsetRow, GroupOffsets, ResetGroup};
use super::{Api, find_link};

/// Which groups don't stand at the destination where they are to.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets",
    operation_id = "listConsumerOffsets",
    tag = "links",
    params(LinkPath),
    responses((status = 200, description = "as both clusters tell it now", body = GroupOffsets))
)]
pub async fn show(
    State(api): State<Api>,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
) -> ApiResult<Json<GroupOffsets>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let Standings { groups, mut out_of_step, more, errors } =
        api.preflight.groups(&applied.catalog, link).await?;
    if out_of_step.iter().any(|row| row.needs_owner) {
        let seen = api.fleet.links(&applied.catalog, std::iter::once(link)).await;
        let remarks = seen.links.get(&link.id).and_then(|link| link.remarks.get(TASK));
        for row in out_of_step.iter_mut().filter(|row| row.needs_owner) {
            row.is_ahead = remarks.is_some_and(|remarks| is_reported_ahead(remarks, &row.group));
        }
    }
    Ok(Json(GroupOffsets {
        consumer_groups: groups,
        out_of_step: out_of_step.into_iter().map(row).collect(),
        more_out_of_step: more,
        errors,
    }))
}

/// Has a group follow the source again that is ahead by a position of its own; it may have no members at the destination.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:reset",
    operation_id = "resetConsumerOffsets",
    tag = "links",
    params(LinkPath),
    request_body = ResetGroup,
    responses((status = 204, description = "the link's task puts it where it stands at the source"))
)]
pub async fn reset(
    State(api): State<Api>,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiJson(body): ApiJson<ResetGroup>,
) -> ApiResult<StatusCode> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let positions = api.preflight.give_back(&applied.catalog, link, &body.consumer_group_id).await?;
    for updates in positions.chunks(UPDATES_MAX) {
        api.submit(Action::SavePositions { link: link.id.clone(), updates: updates.to_vec() }, false).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Returns true if an owner keeps a position of the group, or if an owner's list of remarks was cut short.
fn is_reported_ahead(remarks: &BTreeMap<String, String>, group: &str) -> bool {
    remarks.get(group).is_some_and(|remark| remark.starts_with(kept::AHEAD))
        || remarks.get("").is_some_and(|remark| remark.ends_with("remarks more"))
}

fn row(OutOfStep { group, mirror, wanted, found, is_ahead, .. }: OutOfStep) -> GroupOffsetRow {
    GroupOffsetRow {
        consumer_group_id: group,
        mirror_topic_name: mirror.topic.to_string(),
        partition: mirror.partition,
        source_offset: wanted,
        destination_offset: found,
        state: if is_ahead { "AHEAD" } else { "PENDING" }.to_owned(),
    }
}
