//! Compares and resets the committed offsets of the consumer groups that a link syncs:
//! `/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets`.
//!
//! The link's offset sync task copies the offsets. It leaves a group alone that is ahead because of its own
//! commits at the destination. A reset makes the task sync that group again.

use std::collections::BTreeMap;

use actors::sync::group_offsets::report::{OffsetReport, OutOfSyncOffset};
use actors::sync::group_offsets::{TASK, kept};
use axum::Json;
use axum::http::StatusCode;
use catalog::Action;
use catalog::audit::Change;
use catalog::events::LinkName;
use catalog::positions::UPDATES_MAX;

use crate::api::error::ApiResult;
use crate::api::extract::{ApiJson, ApiPath, LinkPath};
use crate::api::types::{GroupOffsetRow, GroupOffsets, ResetGroup};
use crate::api::{Api, find_link};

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
    let OffsetReport { groups, out_of_sync: mut out_of_step, more, errors, remarks } =
        api.preflight.compare_group_offsets(&applied.catalog, link).await?;
    if out_of_step.iter().any(|row| row.needs_owner) {
        let snapshot = api.fleet.links(&applied.catalog, std::iter::once(link)).await;
        let remarks = snapshot.links.get(&link.id).and_then(|link| link.remarks.get(TASK));
        for row in out_of_step.iter_mut().filter(|row| row.needs_owner) {
            row.is_ahead = remarks.is_some_and(|remarks| is_reported_ahead(remarks, &row.group));
        }
    }
    Ok(Json(GroupOffsets {
        consumer_groups: groups,
        out_of_step: out_of_step.into_iter().map(row).collect(),
        more_out_of_step: more,
        errors,
        remarks,
    }))
}

/// Makes a group follow the source again after its own commits at the destination put it ahead.
///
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
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let positions = api.preflight.reset_group(&applied.catalog, link, &body.consumer_group_id).await?;
    let mut note =
        Some(Change::GroupReset { link: LinkName::of(link), group: body.consumer_group_id.into() });
    for updates in positions.chunks(UPDATES_MAX) {
        let action = Action::SavePositions { link: link.id.clone(), updates: updates.to_vec() };
        api.submit_with(action, note.take(), false).await?;
    }
    if let Some(change) = note {
        api.record_change(change).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Returns true if a partition owner reports that the group is ahead, or if an owner's list of remarks was
/// truncated.
fn is_reported_ahead(remarks: &BTreeMap<String, String>, group: &str) -> bool {
    remarks.get(group).is_some_and(|remark| remark.starts_with(kept::AHEAD))
        || remarks.get("").is_some_and(|remark| remark.ends_with("remarks more"))
}

fn row(OutOfSyncOffset { group, mirror, wanted, found, is_ahead, .. }: OutOfSyncOffset) -> GroupOffsetRow {
    GroupOffsetRow {
        consumer_group_id: group,
        mirror_topic_name: mirror.topic.to_string(),
        partition: mirror.partition,
        source_offset: wanted,
        destination_offset: found,
        state: if is_ahead { "AHEAD" } else { "PENDING" }.to_owned(),
    }
}
