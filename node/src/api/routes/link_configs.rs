//! Reads and changes a link's configuration: `/kafka/v3/clusters/{cluster}/links/{link}/configs`. Changes
//! apply without a restart.

use std::collections::BTreeMap;

use actors::config::link_keys;
use axum::Json;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use catalog::{Action, Link};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::error::{ApiError, ApiResult};
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, LinkConfigPath, LinkPath, NoParameters};
use crate::api::keys::{self, Dialect, ValidatedConfigs, spelling};
use crate::api::routes::clusters::check_cluster_id;
use crate::api::types::{
    AlterConfigsRequest, AlteredConfigs, ConfigChange, ConfigOperation, LinkConfigRow, Page, PageMetadata,
    Resource, SetConfig,
};
use crate::api::{Api, alter, find_link, paging, secrets, views};

const KIND: &str = "KafkaLinkConfigData";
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
    api: Api,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<Page<LinkConfigRow>>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let rows = config_rows(link).into_iter().map(|row| (row.body.name.clone(), row));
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
    api: Api,
    ApiPath(LinkConfigPath { cluster, link, name }): ApiPath<LinkConfigPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<Resource<LinkConfigRow>>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    if let Some(row) = config_rows(link).into_iter().find(|row| row.body.name == name) {
        return Ok(Json(row));
    }
    let unknown = |error: ApiError| ApiError::new(StatusCode::NOT_FOUND, error.message);
    keys::link_key(&name).map_err(unknown)?;
    let message = format!("'{name}' is not set on link '{}' and has no default", link.name);
    Err(ApiError::new(StatusCode::NOT_FOUND, message))
}

/// Returns the keys that were set, and the defaults of the other link keys.
pub fn config_rows(link: &Link) -> Vec<Resource<LinkConfigRow>> {
    let defaults: Vec<_> = link_keys::all().filter_map(|key| Some((key.name, key.default_text()?))).collect();
    let mut values: BTreeMap<&str, (&str, bool)> = BTreeMap::new();
    values.extend(defaults.iter().map(|(name, default)| (*name, (default.as_str(), false))));
    values.extend(link.source.as_deref().map(|source| (keys::SOURCE_CLUSTER, (source, true))));
    let set = link.configs.iter().filter(|(key, _)| !spelling::is_spelling(key));
    values.extend(set.map(|(key, value)| (key.as_str(), (value.as_str(), true))));
    values.into_iter().map(|(name, (value, was_set))| config_row(link, name, value, was_set)).collect()
}

pub fn config_row(link: &Link, name: &str, value: &str, was_set: bool) -> Resource<LinkConfigRow> {
    let (read_only, value) = (link_keys::is_immutable(name), secrets::redact(name, value));
    let sensitive = secrets::is_sensitive(name) || value == secrets::HIDDEN;
    let row = LinkConfigRow {
        cluster_id: link.destination_cluster_id.to_string(),
        link_name: link.name.to_string(),
        name: name.to_owned(),
        value,
        read_only,
        sensitive,
        is_default: !was_set,
        is_read_only: read_only,
        is_sensitive: sensitive,
        source: if was_set { "DYNAMIC_CLUSTER_LINK_CONFIG" } else { "DEFAULT_CONFIG" }.to_owned(),
        synonyms: Vec::new(),
    };
    views::resource(KIND, format!("{}/configs/{name}", views::link_path(link)), row)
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
    api: Api,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<AlterConfigsRequest>,
) -> ApiResult<Json<AlteredConfigs>> {
    let query = query.with_body(&body);
    let (link, checked) = change(&api, (&cluster, &link), &query, &body.data, Dialect::Lockstep).await?;
    let altered = Link { configs: checked.configs, ..link };
    let named = |row: &Resource<LinkConfigRow>| {
        body.data.iter().any(|change| keys::lookup::canonical_name(&change.name) == row.body.name)
    };
    Ok(Json(AlteredConfigs {
        kind: format!("{KIND}List"),
        metadata: PageMetadata { path: uri.to_string(), next: None },
        data: config_rows(&altered).into_iter().filter(named).collect(),
        warnings: checked.warnings,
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
    api: Api,
    ApiPath(LinkConfigPath { cluster, link, name }): ApiPath<LinkConfigPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<SetConfig>,
) -> ApiResult<(StatusCode, HeaderMap)> {
    let change = ConfigChange { name, value: Some(body.value), operation: ConfigOperation::Set };
    change_one(&api, (&cluster, &link), &query, change).await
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
    api: Api,
    ApiPath(LinkConfigPath { cluster, link, name }): ApiPath<LinkConfigPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
) -> ApiResult<(StatusCode, HeaderMap)> {
    let change = ConfigChange { name, value: None, operation: ConfigOperation::Delete };
    change_one(&api, (&cluster, &link), &query, change).await
}

async fn change_one(
    api: &Api,
    target: (&str, &str),
    query: &ChangeQuery,
    change: ConfigChange,
) -> ApiResult<(StatusCode, HeaderMap)> {
    if keys::link_key(&change.name)?.is_none() {
        return Err(ApiError::invalid(&change.name, "has no effect in Lockstep"));
    }
    let (_, checked) = self::change(api, target, query, &[change], Dialect::Lockstep).await?;
    Ok((StatusCode::NO_CONTENT, warning_headers(&checked.warnings)))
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

/// Validates and submits `changes`. Returns the link before the change, and its new configs.
pub async fn change(
    api: &Api,
    (cluster, link): (&str, &str),
    query: &ChangeQuery,
    changes: &[ConfigChange],
    dialect: Dialect,
) -> ApiResult<(Link, ValidatedConfigs)> {
    api.caller.require_link_keys(changes.iter().map(|change| change.name.as_str()))?;
    api.caller.require_inline_values(changes.iter().map(ConfigChange::name_and_value))?;
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, link)?;
    let mut checked = alter::link(link, changes)?;
    keys::check_level(&checked.configs, applied.catalog.level())?;
    // The filters decide which groups receive commits at the source.
    if changes.iter().any(|change| link_keys::OFFSET_SYNC_KEYS.contains(&change.name))
        && super::links::check_sync_back(&applied.catalog, link.source.as_deref(), &checked.configs)?
    {
        api.caller.require_source(&applied.catalog, link)?;
    }
    api.check_secrets(&checked.configs, &link.configs).await?;
    let changes_client_keys = changes.iter().any(|change| keys::is_client_key(&change.name));
    if changes_client_keys && query.validate_link.unwrap_or(true) {
        let info = api.preflight.probe("source", &checked.configs).await.map_err(ApiError::from_probe)?;
        check_cluster_id("bootstrap.servers", Some(&link.source_cluster_id), &info.cluster_id)?;
    }
    api.encrypt_secrets(&mut checked.configs, &link.configs, query.validate_only).await?;
    if dialect == Dialect::Confluent {
        let sent = changes.iter().map(|change| (change.name.as_str(), change.value.as_deref()));
        spelling::remember(&mut checked.configs, sent);
    }
    let action = Action::AlterLinkConfigs {
        link: link.id.clone(),
        expected: link.configs.clone(),
        configs: checked.configs.clone(),
    };
    api.submit(action, query.validate_only).await?;
    if query.validate_only && changes.iter().any(|change| link_keys::ACL_SYNC_KEYS.contains(&change.name)) {
        let altered = Link { configs: checked.configs.clone(), ..Link::clone(link) };
        checked.warnings.extend(api.preflight.preview_acl_sync(&applied.catalog, &altered).await);
    }
    Ok((Link::clone(link), checked))
}
