//! Creates, lists and describes links: `/kafka/v3/clusters/{cluster}/links`.

use api_model::{CreateLinkRequest, LinkRow, Page, Resource};
use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use operations::actions::links::{self, CreateOptions};
use operations::api::paging::PageQuery;
use serde::Deserialize;
use settings::validate::Dialect;
use utoipa::IntoParams;

use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, DestinationPath, LinkPath};
use crate::api::response::HttpResult;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct CreateQuery {
    /// The name of the new link.
    #[param(required = true, pattern = "^[a-zA-Z0-9._-]{1,200}$")]
    pub link_name: Option<String>,
    /// Validates the request without changing anything.
    validate_only: bool,
    /// Connects to the source to validate the configuration, and checks the destination's id. The default is true.
    validate_link: Option<bool>,
    /// Creates only this cluster's half of a BIDIRECTIONAL link. Each half can then have its own settings.
    half: bool,
}

impl CreateQuery {
    pub fn options(&self, dialect: Dialect) -> CreateOptions {
        let should_probe = self.validate_link.unwrap_or(true);
        CreateOptions {
            validate_only: self.validate_only,
            should_probe,
            half: self.half,
            is_survey: false,
            dialect,
        }
    }
}

/// Creates a link.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links",
    operation_id = "createLink",
    tag = "links",
    params(DestinationPath, CreateQuery),
    request_body = CreateLinkRequest,
    responses((status = 201, description = "The link was created.", body = Resource<LinkRow>), (status = 200, description = "The request is valid (`validate_only`).", body = Resource<LinkRow>))
)]
pub async fn create(
    Authenticated(api): Authenticated,
    ApiPath(DestinationPath { cluster }): ApiPath<DestinationPath>,
    ApiQuery(query): ApiQuery<CreateQuery>,
    ApiJson(body): ApiJson<CreateLinkRequest>,
) -> HttpResult<Response> {
    let options = query.options(Dialect::Lockstep);
    let row = links::create(&api, &cluster, query.link_name.as_deref(), body, options).await?;
    let status = if query.validate_only { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, Json(row)).into_response())
}

/// Lists the links on a destination cluster.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}/links",
    operation_id = "listLinks",
    tag = "links",
    params(DestinationPath, PageQuery),
    responses((status = 200, description = "The links on the cluster, or on all clusters.", body = Page<LinkRow>))
)]
pub async fn list(
    Authenticated(api): Authenticated,
    uri: Uri,
    ApiPath(DestinationPath { cluster }): ApiPath<DestinationPath>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> HttpResult<Json<Page<LinkRow>>> {
    Ok(Json(links::list(&api, &cluster, &query).await?.into_page("KafkaLinkData", &uri, |row| row)))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ShowQuery {
    /// Includes the link's tasks in the response.
    pub include_tasks: bool,
}

/// Returns one link.
#[utoipa::path(
    get,
    path = "/kafka/v3/clusters/{cluster}/links/{link}",
    operation_id = "showLink",
    tag = "links",
    params(LinkPath, ShowQuery),
    responses((status = 200, description = "The link.", body = Resource<LinkRow>))
)]
pub async fn show(
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<ShowQuery>,
) -> HttpResult<Json<Resource<LinkRow>>> {
    Ok(Json(links::describe(&api, &cluster, &link, query.include_tasks).await?))
}
