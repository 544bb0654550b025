//! Registers, lists, updates and deletes Kafka clusters: `/lockstep/v1/clusters`.

use api_model::{ClusterRow, CreateCluster, Page, Resource, UpdateCluster};
use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use operations::actions::{ChangeOptions, clusters};
use operations::api::paging::PageQuery;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, ClusterPath, NoParameters};
use crate::api::response::HttpResult;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ChangeQuery {
    /// Validates the request without changing anything.
    validate_only: bool,
    /// Connects to the brokers to validate the configuration. The default is true.
    validate_cluster: Option<bool>,
}

impl ChangeQuery {
    fn options(&self) -> ChangeOptions {
        ChangeOptions {
            validate_only: self.validate_only,
            should_probe: self.validate_cluster.unwrap_or(true),
        }
    }
}

/// Registers a Kafka cluster.
#[utoipa::path(
    post,
    path = "/lockstep/v1/clusters",
    operation_id = "createCluster",
    tag = "clusters",
    params(ChangeQuery),
    request_body = CreateCluster,
    responses((status = 201, description = "The cluster was registered.", body = Resource<ClusterRow>), (status = 200, description = "The request is valid (`validate_only`).", body = Resource<ClusterRow>))
)]
pub async fn create(
    Authenticated(api): Authenticated,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<CreateCluster>,
) -> HttpResult<Response> {
    let row = clusters::create(&api, body, query.options()).await?;
    let status = if query.validate_only { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, Json(row)).into_response())
}

/// Lists the registered clusters.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters",
    operation_id = "listClusters",
    tag = "clusters",
    params(PageQuery),
    responses((status = 200, description = "The registered clusters. Each one is contacted to determine its state.", body = Page<ClusterRow>))
)]
pub async fn list(
    Authenticated(api): Authenticated,
    uri: Uri,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> HttpResult<Json<Page<ClusterRow>>> {
    Ok(Json(clusters::list(&api, &query).await?.into_page("LockstepCluster", &uri, |row| row)))
}

/// Returns one registered cluster.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}",
    operation_id = "showCluster",
    tag = "clusters",
    params(ClusterPath),
    responses((status = 200, description = "The cluster.", body = Resource<ClusterRow>))
)]
pub async fn show(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster: name }): ApiPath<ClusterPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> HttpResult<Json<Resource<ClusterRow>>> {
    Ok(Json(clusters::describe(&api, &name).await?))
}

/// Changes a cluster's configuration. Links that use the cluster apply the change immediately.
#[utoipa::path(
    patch,
    path = "/lockstep/v1/clusters/{cluster}",
    operation_id = "updateCluster",
    tag = "clusters",
    params(ClusterPath, ChangeQuery),
    request_body = UpdateCluster,
    responses((status = 200, description = "The updated cluster.", body = Resource<ClusterRow>))
)]
pub async fn update(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster: name }): ApiPath<ClusterPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<UpdateCluster>,
) -> HttpResult<Json<Resource<ClusterRow>>> {
    Ok(Json(clusters::update(&api, &name, &body.configs, body.rebuilt, query.options()).await?))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct DeleteQuery {
    /// Validates the request without changing anything.
    validate_only: bool,
}

/// Unregisters a cluster that no link uses.
#[utoipa::path(
    delete,
    path = "/lockstep/v1/clusters/{cluster}",
    operation_id = "deleteCluster",
    tag = "clusters",
    params(ClusterPath, DeleteQuery),
    responses((status = 200, description = "The unregistered cluster.", body = Resource<ClusterRow>))
)]
pub async fn delete(
    Authenticated(api): Authenticated,
    ApiPath(ClusterPath { cluster: name }): ApiPath<ClusterPath>,
    ApiQuery(query): ApiQuery<DeleteQuery>,
) -> HttpResult<Json<Resource<ClusterRow>>> {
    Ok(Json(clusters::delete(&api, &name, query.validate_only).await?))
}
