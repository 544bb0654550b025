//! Registers, lists, updates and deletes Kafka clusters: `/lockstep/v1/clusters`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use catalog::relays::relay_of;
use catalog::{Action, Cluster};
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use utoipa::IntoParams;

use crate::api::error::{ApiError, ApiResult};
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, ClusterPath, NoParameters};
use crate::api::names::check_name;
use crate::api::paging::{self, PageQuery};
use crate::api::types::{ClusterRow, ConfigChange, CreateCluster, Page, Resource, UpdateCluster};
use crate::api::{Api, alter, find_cluster, keys, rebuilt_cluster, views};

/// A cluster that does not respond within this time is shown as `UNAVAILABLE`.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of concurrent probes. Each probe opens one or two connections.
const CONCURRENT_PROBES_MAX: usize = 32;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ChangeQuery {
    /// Validates the request without changing anything.
    validate_only: bool,
    /// Connects to the brokers to validate the configuration. The default is true.
    validate_cluster: Option<bool>,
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
    api: Api,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<CreateCluster>,
) -> ApiResult<Response> {
    check_name("name", &body.name)?;
    let mut checked = keys::check_cluster(&body.configs)?;
    api.check_secrets(&checked.configs, &BTreeMap::new()).await?;
    let should_probe = query.validate_cluster.unwrap_or(true);
    let (cluster_id, probed) = if should_probe {
        let info = api.preflight.probe(&body.name, &checked.configs).await.map_err(ApiError::from_probe)?;
        check_cluster_id("cluster_id", body.cluster_id.as_deref(), &info.cluster_id)?;
        (info.cluster_id, Some(info.capabilities))
    } else {
        let missing = || ApiError::invalid("cluster_id", "is required when validate_cluster is false");
        let given = body.cluster_id.ok_or_else(missing)?;
        check_name("cluster_id", &given)?;
        (given, None)
    };
    api.encrypt_secrets(&mut checked.configs, &BTreeMap::new(), query.validate_only).await?;
    let cluster = Cluster { name: body.name.into(), cluster_id: cluster_id.into(), configs: checked.configs };
    let Cluster { name, cluster_id, configs } = cluster.clone();
    api.submit(Action::CreateCluster { name, cluster_id, configs }, query.validate_only).await?;
    let capabilities = api.current_capabilities(&cluster.cluster_id, probed);
    let mut row = views::cluster(&cluster, &capabilities, state_after_change(should_probe), None);
    api.keep_capabilities(&cluster.cluster_id, capabilities, query.validate_only).await;
    row.body.warnings = checked.warnings;
    let status = if query.validate_only { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, Json(row)).into_response())
}

/// Returns the state to show after a change: `ACTIVE` if the brokers have just responded, `UNKNOWN` if they
/// were not contacted.
fn state_after_change(was_probed: bool) -> &'static str {
    if was_probed { "ACTIVE" } else { "UNKNOWN" }
}

/// Checks that the expected cluster id, if there is one, equals the id that the brokers reported.
pub fn check_cluster_id(field: &str, given: Option<&str>, found: &str) -> ApiResult<()> {
    match given {
        Some(given) if given != found => {
            let message = format!("the brokers belong to Kafka cluster '{found}', not '{given}'");
            Err(ApiError::invalid(field, message))
        }
        _ => Ok(()),
    }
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
    api: Api,
    uri: Uri,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> ApiResult<Json<Page<ClusterRow>>> {
    let applied = api.catalog();
    let visible =
        applied.catalog.clusters.iter().filter(|(name, _)| api.caller.has_cluster(&applied.catalog, name));
    let clusters = visible.map(|(name, cluster)| (name.to_string(), cluster));
    let page = paging::select(clusters, query.page_size, query.page_token.as_deref())?;
    let mut rows = probe_all(&api, page.items.iter().map(|cluster| (*cluster).clone())).await;
    Ok(Json(page.into_page("LockstepCluster", &uri, |cluster| {
        rows.remove(&cluster.name).unwrap_or_else(|| {
            views::cluster(cluster, applied.catalog.capabilities_of(&cluster.cluster_id), "UNKNOWN", None)
        })
    })))
}

async fn probe_all(
    api: &Api,
    clusters: impl Iterator<Item = Arc<Cluster>>,
) -> BTreeMap<Arc<str>, Resource<ClusterRow>> {
    let permits = Arc::new(Semaphore::new(CONCURRENT_PROBES_MAX));
    let mut probes = JoinSet::new();
    for cluster in clusters {
        let (api, turns) = (api.clone(), permits.clone());
        probes.spawn(async move {
            let row = probe_one(&api, &cluster, &turns).await;
            (cluster.name.clone(), row)
        });
    }
    let mut rows = BTreeMap::new();
    while let Some(result) = probes.join_next().await {
        rows.extend(result.ok());
    }
    rows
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
    api: Api,
    ApiPath(ClusterPath { cluster: name }): ApiPath<ClusterPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<Resource<ClusterRow>>> {
    let applied = api.catalog();
    let cluster = find_cluster(&applied.catalog, &name)?;
    Ok(Json(probe_one(&api, cluster, &Semaphore::new(1)).await))
}

async fn probe_one(api: &Api, cluster: &Cluster, permits: &Semaphore) -> Resource<ClusterRow> {
    let probe = async {
        let _permit = permits.acquire().await;
        api.preflight.probe(&cluster.name, &cluster.configs).await
    };
    let mut probed = None;
    let (state, message) = match tokio::time::timeout(PROBE_TIMEOUT, probe).await {
        Ok(Ok(info)) if info.cluster_id == *cluster.cluster_id => {
            probed = Some(info.capabilities);
            ("ACTIVE", None)
        }
        Ok(Ok(facts)) => ("FAILED", Some(rebuilt_cluster::explain(cluster, &facts.cluster_id))),
        Ok(Err(error)) => ("UNAVAILABLE", Some(error.to_string())),
        Err(_) => {
            let route = relay_of(&cluster.configs)
                .map(|relay| format!(" through relay '{relay}'"))
                .unwrap_or_default();
            ("UNAVAILABLE", Some(format!("no response{route} within {} s", PROBE_TIMEOUT.as_secs())))
        }
    };
    views::cluster(cluster, &api.current_capabilities(&cluster.cluster_id, probed), state, message)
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
    api: Api,
    ApiPath(ClusterPath { cluster: name }): ApiPath<ClusterPath>,
    ApiQuery(query): ApiQuery<ChangeQuery>,
    ApiJson(body): ApiJson<UpdateCluster>,
) -> ApiResult<Json<Resource<ClusterRow>>> {
    api.caller.require_inline_values(body.configs.iter().map(ConfigChange::name_and_value))?;
    let applied = api.catalog();
    let cluster = find_cluster(&applied.catalog, &name)?;
    let mut checked = alter::cluster(cluster, &body.configs)?;
    applied.catalog.check_relay_of(&cluster.name, &checked.configs)?;
    api.check_secrets(&checked.configs, &cluster.configs).await?;
    let should_probe = query.validate_cluster.unwrap_or(true);
    let mut probed = None;
    if should_probe {
        let info =
            api.preflight.probe(&cluster.name, &checked.configs).await.map_err(ApiError::from_probe)?;
        if info.cluster_id != *cluster.cluster_id {
            return Err(ApiError::invalid(
                "bootstrap.servers",
                rebuilt_cluster::explain(cluster, &info.cluster_id),
            ));
        }
        probed = Some(info.capabilities);
    }
    api.encrypt_secrets(&mut checked.configs, &cluster.configs, query.validate_only).await?;
    let action = Action::UpdateCluster {
        name: cluster.name.clone(),
        expected: cluster.configs.clone(),
        configs: checked.configs.clone(),
    };
    api.submit(action, query.validate_only).await?;
    let updated = Cluster { configs: checked.configs, ..Cluster::clone(cluster) };
    let capabilities = api.current_capabilities(&cluster.cluster_id, probed);
    let mut row = views::cluster(&updated, &capabilities, state_after_change(should_probe), None);
    api.keep_capabilities(&cluster.cluster_id, capabilities, query.validate_only).await;
    row.body.warnings = checked.warnings;
    Ok(Json(row))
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
    api: Api,
    ApiPath(ClusterPath { cluster: name }): ApiPath<ClusterPath>,
    ApiQuery(query): ApiQuery<DeleteQuery>,
) -> ApiResult<Json<Resource<ClusterRow>>> {
    let applied = api.catalog();
    let cluster = find_cluster(&applied.catalog, &name)?;
    api.submit(Action::DeleteCluster { name: cluster.name.clone() }, query.validate_only).await?;
    Ok(Json(views::cluster(cluster, applied.catalog.capabilities_of(&cluster.cluster_id), "UNKNOWN", None)))
}
