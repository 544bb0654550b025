//! Creates, lists and describes mirror topics: `/kafka/v3/clusters/{cluster}/links/{link}/mirrors`.

use std::collections::BTreeMap;

use actors::lifecycle::preflight::{MirrorPlan, MirrorRequest};
use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use catalog::command::NewMirror;
use catalog::{Action, Catalog, Link, MirrorTopic, TopicId};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::error::{ApiError, ApiResult};
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, LinkPath, MirrorPath};
use crate::api::names::check_topic;
use crate::api::routes::events;
use crate::api::types::{
    CreateMirror, MirrorPlanBody, MirrorRow, Page, PlannedAdoption, PlannedPartition, Resource,
};
use crate::api::{ALL, Api, find_link, keys, links_on, paging, views};
use crate::status::FleetSnapshot;

/// The valid values of the `mirror_status` filter.
pub const STATUSES: [&str; 12] = [
    "ACTIVE",
    "PAUSED",
    "LINK_PAUSED",
    "LINK_FAILED",
    "SOURCE_UNAVAILABLE",
    "PENDING_STOPPED",
    "STOPPED",
    "FAILED",
    "PENDING_MIRROR",
    "PENDING_SYNCHRONIZE",
    "PENDING_SETUP_FOR_RESTORE",
    "PENDING_RESTORE",
];

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct CreateQuery {
    /// Validates the request and returns the plan, without creating the mirror. A destination that needs a trial gets it.
    validate_only: bool,
}

/// Creates a mirror topic.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors",
    operation_id = "createMirror",
    tag = "mirrors",
    params(LinkPath, CreateQuery),
    request_body = CreateMirror,
    responses((status = 201, description = "The mirror topic was created.", body = Resource<MirrorRow>), (status = 200, description = "The plan for the mirror topic (`validate_only`).", body = MirrorPlanBody), (status = 204, description = "The mirror topic was created, but another request has already deleted it."))
)]
pub async fn create(
    api: Api,
    ApiPath(path): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<CreateQuery>,
    ApiJson(body): ApiJson<CreateMirror>,
) -> ApiResult<Response> {
    create_mirror(api, path, query, body).await.map(|(response, _)| response)
}

/// Creates or plans a mirror topic. Returns the response, and its warnings for a caller that sends no body.
pub async fn create_mirror(
    api: Api,
    LinkPath { cluster, link }: LinkPath,
    query: CreateQuery,
    body: CreateMirror,
) -> ApiResult<(Response, Vec<String>)> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let request = read_request(link, body, query.validate_only)?;
    // Check the catalog first. Its errors are more specific than the preflight error that the topic already
    // exists.
    api.dry_run(&applied.catalog, Action::CreateMirror(draft(link, &request)))?;
    api.preflight.prepare_destination(&api.consensus, link, api.clock.now_ms()).await?;
    let plan = api.preflight.plan(&api.catalog().catalog, link, &request).await?;
    let warnings = plan.warnings.clone();
    if query.validate_only {
        api.dry_run(&applied.catalog, plan.clone().into_action(link))?;
        return Ok((Json(plan_body(link, plan)).into_response(), warnings));
    }
    let key = link.key(&plan.mirror_topic.as_str().into());
    let estimated_gaps = plan.gaps.map(|gaps| views::gaps::estimated(link, &plan.topic_configs, gaps));
    api.submit(plan.into_action(link), false).await?;
    let applied = api.catalog();
    match applied.catalog.links.get(&key.link).zip(applied.catalog.mirror(&key)) {
        Some((link, mirror)) => {
            let mut created = row(&api, &applied.catalog, link, mirror).await;
            created.body.estimated_gaps = estimated_gaps;
            created.body.warnings.clone_from(&warnings);
            Ok(((StatusCode::CREATED, Json(created)).into_response(), warnings))
        }
        // Another request deleted the mirror right after it was created.
        None => Ok((StatusCode::NO_CONTENT.into_response(), warnings)),
    }
}

fn read_request(link: &Link, body: CreateMirror, is_dry_run: bool) -> ApiResult<MirrorRequest> {
    check_topic("source_topic_name", &body.source_topic_name)?;
    let mirror_topic = body.mirror_topic_name.unwrap_or_else(|| link.mirror_name(&body.source_topic_name));
    check_topic("mirror_topic_name", &mirror_topic)?;
    if !mirror_topic.starts_with(link.prefix()) {
        let message = format!(
            "mirror topics of link '{}' must begin with '{}' (its {}); omit the name to use '{}'",
            link.name,
            link.prefix(),
            Link::PREFIX_KEY,
            link.mirror_name(&body.source_topic_name)
        );
        return Err(ApiError::invalid("mirror_topic_name", message));
    }
    if body.replication_factor.is_some_and(|factor| factor < 1) {
        let message = "must be at least 1; omit it to use the destination's default";
        return Err(ApiError::invalid("replication_factor", message));
    }
    Ok(MirrorRequest {
        source_topic: body.source_topic_name,
        mirror_topic,
        replication_factor: body.replication_factor,
        configs: keys::to_map(&body.configs)?,
        adopt: body.adopt,
        estimates_gaps: is_dry_run,
    })
}

/// Returns a placeholder mirror, used only to check that the catalog accepts this name on this link.
fn draft(link: &Link, request: &MirrorRequest) -> NewMirror {
    NewMirror {
        mirror: link.key(&request.mirror_topic.as_str().into()),
        source_topic: request.source_topic.as_str().into(),
        source_topic_id: TopicId::NONE,
        partitions: 1,
        replication_factor: request.replication_factor,
        configs: BTreeMap::new(),
    }
}

fn plan_body(link: &Link, mut plan: MirrorPlan) -> MirrorPlanBody {
    plan.topic_configs.remove(actors::config::topic::overrides::KEY);
    let partitions = (0..).zip(&plan.source_logs).map(|(partition, log)| PlannedPartition {
        partition,
        source_start_offset: log.start_offset,
        source_end_offset: log.end_offset,
        first_offset: log.first_offset,
    });
    let (fill_takes, holes_take) = (plan.prefix_fill_time(), plan.gap_fill_time_max());
    let offsets_to_fill = plan.offsets_to_fill().sum();
    let adoption = plan.adoption().map(|adoption| PlannedAdoption {
        offsets_to_compare: adoption.to_compare,
        offsets_unproven: adoption.unproven,
        offsets_missing: adoption.missing,
    });
    MirrorPlanBody {
        link_name: link.name.to_string(),
        destination_cluster: link.destination.to_string(),
        source_topic_name: plan.source_topic,
        mirror_topic_name: plan.mirror_topic,
        num_partitions: plan.partitions,
        replication_factor: plan.replication_factor,
        source_layout: Some(plan.source_layout.into()),
        mirror_layout: plan.layout.map(Into::into),
        configs: views::redacted_configs(&plan.topic_configs),
        configs_left_out: plan.left_out.iter().map(Into::into).collect(),
        weaker_guarantees: plan.weaker_guarantees,
        warnings: plan.warnings,
        partitions: partitions.collect(),
        offsets_to_fill,
        fill_seconds: fill_takes.as_secs(),
        holes_seconds_max: holes_take.as_secs(),
        estimated_gaps: plan.gaps.map(|gaps| views::gaps::estimated(link, &plan.topic_configs, gaps)),
        offsets_to_mirror: plan.source_logs.iter().map(|log| log.end_offset - log.first_offset).sum(),
        adopts_existing: plan.existing.is_some(),
        adoption,
    }
}

pub async fn row(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Resource<MirrorRow> {
    let snapshot = api.fleet.mirrors(catalog, &[(link, mirror)]).await;
    views::mirror(catalog, link, mirror, &snapshot)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ListQuery {
    /// Returns only the mirror topics with this status. Letter case is ignored.
    #[param(value_type = Option<crate::api::types::vocabulary::MirrorStatus>)]
    mirror_status: Option<String>,
    /// The number of rows per page, from 1 to 1000. Without it, the response has the whole list.
    #[param(minimum = 1, maximum = 1000)]
    page_size: Option<usize>,
    /// The page token from `metadata.next` of the previous page.
    page_token: Option<String>,
}

/// Lists the mirror topics of a link.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors",
    operation_id = "listMirrors",
    tag = "mirrors",
    params(LinkPath, ListQuery),
    responses((status = 200, description = "The mirror topics of the link, or of all links.", body = Page<MirrorRow>))
)]
pub async fn list(
    api: Api,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ListQuery>,
) -> ApiResult<Json<Page<MirrorRow>>> {
    let status = query.mirror_status.as_deref().map(parse_status).transpose()?;
    let applied = api.catalog();
    let links = if link == ALL {
        links_on(&applied.catalog, &api.caller, &cluster)?
    } else {
        vec![find_link(&applied.catalog, &cluster, &link)?]
    };
    // The status filter needs the state of the links, because a mirror's status depends on it.
    let snapshot = match status {
        Some(_) => api.fleet.links(&applied.catalog, links.iter().copied()).await,
        None => FleetSnapshot::default(),
    };
    let mirrors = links.into_iter().flat_map(|link| {
        let seen = &snapshot;
        link.mirrors.values().map(move |mirror| (link, mirror, views::status(link, seen, mirror)))
    });
    let wanted = mirrors.filter(|(_, _, mirror_status)| status.is_none_or(|wanted| wanted == *mirror_status));
    let keyed = wanted.map(|(link, mirror, _)| {
        (format!("{} {} {}", link.name, link.destination, mirror.name), (&**link, &**mirror))
    });
    let page = paging::select(keyed, query.page_size, query.page_token.as_deref())?;
    let seen = api.fleet.mirrors(&applied.catalog, page.items()).await;
    Ok(Json(page.into_page("KafkaMirrorData", &uri, |(link, mirror)| {
        views::mirror(&applied.catalog, link, mirror, &seen)
    })))
}

/// Parses the `mirror_status` filter.
pub fn parse_status(text: &str) -> ApiResult<&'static str> {
    let status = text.to_ascii_uppercase();
    STATUSES.into_iter().find(|known| *known == status).ok_or_else(|| {
        let message = format!("'{status}' is not a mirror status; use one of {}", STATUSES.join(", "));
        ApiError::invalid("mirror_status", message)
    })
}

pub fn find_mirror<'a>(
    catalog: &'a Catalog,
    cluster: &str,
    link: &str,
    topic: &str,
) -> ApiResult<(&'a Link, &'a MirrorTopic)> {
    let link = find_link(catalog, cluster, link)?;
    let mirror = link.mirrors.get(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    Ok((link, mirror))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ShowQuery {
    /// Includes the failures from the mirror topic's history.
    include_state_transition_errors: bool,
}

/// Returns one mirror topic and its partitions.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}",
    operation_id = "showMirror",
    tag = "mirrors",
    params(MirrorPath, ShowQuery),
    responses((status = 200, description = "The mirror topic.", body = Resource<MirrorRow>))
)]
pub async fn show(
    api: Api,
    ApiPath(MirrorPath { cluster, link, topic }): ApiPath<MirrorPath>,
    ApiQuery(query): ApiQuery<ShowQuery>,
) -> ApiResult<Json<Resource<MirrorRow>>> {
    let applied = api.catalog();
    let (link, mirror) = find_mirror(&applied.catalog, &cluster, &link, &topic)?;
    let mut response = row(&api, &applied.catalog, link, mirror).await;
    if query.include_state_transition_errors {
        response.body.mirror_state_transition_errors.extend(events::failures(&mirror.history));
    }
    Ok(Json(response))
}
