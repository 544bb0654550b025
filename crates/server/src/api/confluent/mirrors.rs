//! Mirror topics and the actions on them.

use api_model::{AlterMirrorRow, AlterMirrors, CreateMirror, Page, Resource};
use assessment::protection::Facts;
use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use catalog::{Link, MirrorTopic};
use operations::actions::failback::{self, ReverseOptions};
use operations::actions::mirror_actions::{self, MirrorAction};
use operations::actions::mirrors;
use operations::actions::topic_results::TopicOutcomes;
use operations::api::paging::PageQuery;
use operations::api::{Api, find_link};
use operations::error::{ApiError, ApiResult};
use operations::views;
use serde::Deserialize;

use super::address::Address;
use super::rows::{ActionResult, Lag, Mirror};
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, LinkPath, MirrorPath};
use crate::api::response::HttpResult;
use crate::api::routes::failback::FailbackQuery;
use crate::api::routes::link_configs::warning_headers;
use crate::api::routes::mirror_actions::{ActionQuery, PromoteQuery};
use crate::api::routes::mirrors::{CreateQuery, ShowQuery, parse_status};

pub async fn create(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(path): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<CreateQuery>,
    ApiJson(body): ApiJson<CreateMirror>,
) -> HttpResult<(StatusCode, HeaderMap)> {
    if address.is_terraform {
        require_prefixed_name(find_link(&api.catalog().catalog, &path.cluster, &path.link)?, &body)?;
    }
    let creation = mirrors::create(&api, &path.cluster, &path.link, body, query.validate_only).await?;
    Ok((StatusCode::NO_CONTENT, warning_headers(creation.warnings())))
}

/// Without `mirror_topic_name`, the provider reads the mirror back under the source's name. With a prefix, its
/// apply would fail and leave the mirror behind.
fn require_prefixed_name(link: &Link, body: &CreateMirror) -> ApiResult<()> {
    if body.mirror_topic_name.is_some() || link.prefix().is_empty() {
        return Ok(());
    }
    let key = Link::PREFIX_KEY;
    let name = link.mirror_name(&body.source_topic_name);
    let message =
        format!("Terraform needs this field, because link '{}' has a {key}; set it to '{name}'", link.name);
    Err(ApiError::invalid("mirror_topic_name", message))
}

/// The provider ignores warnings, so it would wait five minutes for a mirror of a paused link to become ACTIVE.
fn require_unpaused(link: &Link) -> ApiResult<()> {
    match mirror_actions::describe_paused_link(link) {
        Some(message) => Err(ApiError::invalid("status", message)),
        None => Ok(()),
    }
}

/// Turns the first refused topic into an error. The provider acts on one topic and ignores the rows, so it would poll
/// for five minutes and name no cause. The status is never 404, which means a deleted resource to the provider.
fn require_accepted(results: &[Resource<AlterMirrorRow>]) -> ApiResult<()> {
    let Some((row, code)) = results.iter().find_map(|row| Some((&row.body, row.body.error_code?))) else {
        return Ok(());
    };
    let mut error =
        ApiError::invalid(&row.mirror_topic_name, row.error_message.as_deref().unwrap_or_default());
    error.code = code;
    Err(error)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    mirror_status: Option<String>,
}

/// Lists mirror topics. The filter applies to the status that the client sees.
pub async fn list(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ListQuery>,
) -> HttpResult<Json<Page<Mirror>>> {
    let wanted = query.mirror_status.as_deref().map(parse_status).transpose()?;
    let page = mirrors::list(&api, &cluster, &link, None, &PageQuery::default()).await?;
    let rows =
        page.items.into_iter().map(|row| address.resource(row, |row| Mirror::of(row, address.statuses)));
    let rows = rows.filter(|row| wanted.as_ref().is_none_or(|wanted| row.body.mirror_status == *wanted));
    Ok(Json(address.list("KafkaMirrorDataList", rows.collect())))
}

pub async fn show(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(MirrorPath { cluster, link, topic }): ApiPath<MirrorPath>,
    ApiQuery(query): ApiQuery<ShowQuery>,
) -> HttpResult<Json<Resource<Mirror>>> {
    let row = mirrors::describe(&api, &cluster, &link, &topic, query.include_state_transition_errors).await?;
    Ok(Json(address.resource(row, |row| Mirror::of(row, address.statuses))))
}

pub async fn pause(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    let outcomes =
        mirror_actions::apply(&api, &cluster, &link, &body, MirrorAction::Pause, query.validate_only).await?;
    respond(&api, &address, &link, outcomes).await
}

pub async fn resume(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    if address.is_terraform {
        require_unpaused(find_link(&api.catalog().catalog, &cluster, &link)?)?;
    }
    let outcomes =
        mirror_actions::apply(&api, &cluster, &link, &body, MirrorAction::Resume, query.validate_only)
            .await?;
    respond(&api, &address, &link, outcomes).await
}

pub async fn promote(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<PromoteQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    let outcomes =
        mirror_actions::apply(&api, &cluster, &link, &body, query.action(), query.validate_only).await?;
    respond(&api, &address, &link, outcomes).await
}

pub async fn failover(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    let outcomes =
        mirror_actions::apply(&api, &cluster, &link, &body, MirrorAction::FailOver, query.validate_only)
            .await?;
    respond(&api, &address, &link, outcomes).await
}

pub async fn reverse_and_start(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<FailbackQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    let options = query.options();
    let outcomes = failback::reverse(&api, &cluster, &link, &body, options).await?;
    respond(&api, &address, &link, outcomes).await
}

pub async fn reverse_and_pause(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<FailbackQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    let options = ReverseOptions { is_paused: true, ..query.options() };
    let outcomes = failback::reverse(&api, &cluster, &link, &body, options).await?;
    respond(&api, &address, &link, outcomes).await
}

async fn respond(
    api: &Api,
    address: &Address,
    link: &str,
    outcomes: TopicOutcomes,
) -> HttpResult<Json<Page<ActionResult>>> {
    if address.is_terraform {
        require_accepted(&outcomes.rows)?;
    }
    Ok(Json(with_lags(api, address, link, outcomes.rows).await))
}

/// Translates the results of an action on the mirror topics of `link`, and adds their current lags.
pub async fn with_lags(
    api: &Api,
    address: &Address,
    link: &str,
    results: Vec<Resource<AlterMirrorRow>>,
) -> Page<ActionResult> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = catalog.link_on(&address.cluster.name, link).map(|link| &**link);
    let find = |topic: &str| link.and_then(|link| Some((link, &**link.mirror_or_copy(topic)?)));
    let found: Vec<(&Link, &MirrorTopic)> =
        results.iter().filter_map(|row| find(&row.body.mirror_topic_name)).collect();
    let snapshot = api.fleet.mirrors(catalog, &found).await;
    let report = link.map(|link| Facts { catalog, link, snapshot: &snapshot }.report());
    let translate = |row: AlterMirrorRow| {
        let lags: Vec<Lag> = match report.as_ref().zip(find(&row.mirror_topic_name)) {
            Some((report, (_, mirror))) => {
                views::mirror(report, mirror).body.mirror_lags.iter().map(Lag::of).collect()
            }
            // The preview of a restore has partitions, but no mirror yet.
            None => {
                row.source_partitions.iter().flatten().map(|source| Lag::unknown(source.partition)).collect()
            }
        };
        ActionResult::of(row, lags)
    };
    let rows = results.into_iter().map(|row| address.resource(row, translate));
    address.list("KafkaAlterMirrorDataList", rows.collect())
}
