//! Reads and changes a link's configuration: `/kafka/v3/clusters/{cluster}/links/{link}/configs`. Changes
//! apply without a restart.

use api_model::{
    AlterConfigsRequest, AlteredConfigs, ConfigChange, ConfigOperation, LinkConfigRow, Page, PageMetadata,
    Resource, SetConfig,
};
use axum::Json;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use operations::actions::ChangeOptions;
use operations::actions::link_configs::{self, KIND, config_rows};
use operations::api::{find_link, paging};
use serde::Deserialize;
use settings::validate::{self, Dialect};
use utoipa::IntoParams;

use crate::api::extract::{
    ApiJson, ApiPath, ApiQuery, Authenticated, LinkConfigPath, LinkPath, NoParameters,
};
use crate::api::response::HttpResult;

/// Proxies limit the size of a response's headers.
const WARNING_HEADERS_MAX: usize = 10;

/// Lists a link's configs: the keys that were set, and the defaults of the other link keys.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/configs",
    operation_id = "listLinkConfigs",
    tag = "link configuration",
    params(LinkPath),
    responses((status = 200, description = "All keys that have a value.", body = Page<LinkConfigRow>))
)]
pub async fn list(
    Authenticated(api): Authenticated,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> HttpResult<Json<Page<LinkConfigRow>>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let rows = link_configs::config_rows_with_origins(&applied.catalog, link);
    let rows = rows.into_iter().map(|row| (row.body.name.clone(), row));
    Ok(Json(paging::select(rows, None, None)?.into_page(KIND, &uri, |row| row)))
}

/// Returns one config of a link.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/configs/{name}",
    operation_id = "showLinkConfig",
    tag = "link configuration",
    params(LinkConfigPath),
    responses((status = 200, description = "The config.", body = Resource<LinkConfigRow>))
)]
pub async fn show(
    Authenticated(api): Authenticated,
    ApiPath(LinkConfigPath { cluster, link, name }): ApiPath<LinkConfigPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> HttpResult<Json<Resource<LinkConfigRow>>> {
    Ok(Json(link_configs::describe(&api, &cluster, &link, &name)?))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ChangeQuery {
    /// Validates the request without changing anything.
    validate_only: bool,
    /// Connects to the source to validate changed client keys. The default is true.
    validate_link: Option<bool>,
}

impl ChangeQuery {
    pub fn options(&self) -> ChangeOptions {
        ChangeOptions { validate_only: self.validate_only, should_probe: self.validate_link.unwrap_or(true) }
    }

    /// Adds the body's `validate_only`.
    pub fn with_body(self, body: &AlterConfigsRequest) -> Self {
        Self { validate_only: self.validate_only || body.validate_only == Some(true), ..self }
    }
}

/// Changes several configs of a link atomically.
#[utoipa::path(
    put,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/configs:alter",
    operation_id = "alterLinkConfigs",
    tag = "link configuration",
    params(LinkPath, ChangeQuery),
    request_body = AlterConfigsRequest,
    responses((status = 200, description = "The altered keys with their new values.", body = AlteredConfigs))
)]
pub async fn alter(
    Authenticated(api): Authenticated,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<AlterConfigsRequest>,
) -> HttpResult<Json<AlteredConfigs>> {
    let options = query.with_body(&body).options();
    let altered = link_configs::change(
        &api,
        &cluster,
        &link,
        body.data,
        body.selection.as_ref(),
        options,
        Dialect::Lockstep,
    )
    .await?;
    let named = |row: &Resource<LinkConfigRow>| {
        altered.changes.iter().any(|change| validate::lookup::canonical_name(&change.name) == row.body.name)
    };
    Ok(Json(AlteredConfigs {
        kind: format!("{KIND}List"),
        metadata: PageMetadata { path: uri.to_string(), next: None },
        data: config_rows(&altered.link).into_iter().filter(named).collect(),
        warnings: altered.warnings,
    }))
}

/// Sets one config of a link.
#[utoipa::path(
    put,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/configs/{name}",
    operation_id = "setLinkConfig",
    tag = "link configuration",
    params(LinkConfigPath, ChangeQuery),
    request_body = SetConfig,
    responses((status = 204, description = "The key was set. Each warning about the value is in a `Warning` header."))
)]
pub async fn set(
    Authenticated(api): Authenticated,
    ApiPath(LinkConfigPath { cluster, link, name }): ApiPath<LinkConfigPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<SetConfig>,
) -> HttpResult<(StatusCode, HeaderMap)> {
    let change = ConfigChange { name, value: Some(body.value), operation: ConfigOperation::Set };
    let altered = link_configs::change_one(&api, &cluster, &link, change, query.options()).await?;
    Ok((StatusCode::NO_CONTENT, warning_headers(&altered.warnings)))
}

/// Resets one config of a link to its default.
#[utoipa::path(
    delete,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/configs/{name}",
    operation_id = "deleteLinkConfig",
    tag = "link configuration",
    params(LinkConfigPath, ChangeQuery),
    responses((status = 204, description = "The key was reset to its default."))
)]
pub async fn delete(
    Authenticated(api): Authenticated,
    ApiPath(LinkConfigPath { cluster, link, name }): ApiPath<LinkConfigPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
) -> HttpResult<(StatusCode, HeaderMap)> {
    let change = ConfigChange { name, value: None, operation: ConfigOperation::Delete };
    let altered = link_configs::change_one(&api, &cluster, &link, change, query.options()).await?;
    Ok((StatusCode::NO_CONTENT, warning_headers(&altered.warnings)))
}

/// Returns the `Warning` headers for a response without a body.
pub fn warning_headers(warnings: &[String]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for warning in warnings.iter().take(WARNING_HEADERS_MAX) {
        if let Ok(value) = HeaderValue::try_from(format!("299 - \"{}\"", warning.replace(['"', '\\'], "'"))) {
            headers.append(header::WARNING, value);
        }
    }
    headers
}
