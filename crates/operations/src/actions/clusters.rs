//! Registers, probes, updates and deletes Kafka clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_model::names::check_name;
use api_model::states::ClusterState;
use api_model::{ClusterRow, ConfigChange, CreateCluster, Resource};
use catalog::relays::relay_of;
use catalog::{Action, Cluster};
use futures_util::future::BoxFuture;
use settings::validate;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::{ChangeOptions, PROBE_TIMEOUT, rebuilt_cluster, schema_sync};
use crate::api::paging::{self, PageQuery, SelectedPage};
use crate::api::{Api, alter, find_cluster};
use crate::error::{ApiError, ApiResult};
use crate::views;

/// The maximum number of concurrent probes. Each probe opens one or two connections.
const CONCURRENT_PROBES_MAX: usize = 32;

/// Registers a cluster.
pub fn create(
    api: &Api,
    body: CreateCluster,
    options: ChangeOptions,
) -> BoxFuture<'_, ApiResult<Resource<ClusterRow>>> {
    Box::pin(async move {
        check_name("name", &body.name)?;
        let mut checked = validate::check_cluster(&body.configs)?;
        api.check_secrets(&checked.configs, &BTreeMap::new()).await?;
        let ChangeOptions { validate_only, should_probe } = options;
        let (cluster_id, probed) = if should_probe {
            let info = api.probe(&body.name, &checked.configs).await.map_err(ApiError::from_probe)?;
            check_cluster_id("cluster_id", body.cluster_id.as_deref(), &info.cluster_id)?;
            (info.cluster_id, Some(info.capabilities))
        } else {
            let missing = || ApiError::invalid("cluster_id", "is required when validate_cluster is false");
            let given = body.cluster_id.ok_or_else(missing)?;
            check_name("cluster_id", &given)?;
            (given, None)
        };
        if !api.catalog().catalog.clusters.contains_key(body.name.as_str())
            && let Some(other) = rebuilt_cluster::registered_label(api, &cluster_id)
        {
            return Err(already_registered(format!(
                "Kafka cluster '{cluster_id}' already exists as {other}; use that one, or correct the address of '{}'",
                body.name
            )));
        }
        api.encrypt_secrets(&mut checked.configs, &BTreeMap::new(), validate_only).await?;
        let cluster =
            Cluster { name: body.name.into(), cluster_id: cluster_id.into(), configs: checked.configs };
        let Cluster { name, cluster_id, configs } = cluster.clone();
        api.submit(Action::CreateCluster { name, cluster_id, configs }, validate_only).await?;
        let capabilities = api.current_capabilities(&cluster.cluster_id, probed);
        let mut row = views::cluster(&cluster, &capabilities, state_after_change(should_probe), None);
        api.keep_capabilities(&cluster.cluster_id, capabilities, validate_only).await;
        row.body.warnings = checked.warnings;
        Ok(row)
    })
}

fn already_registered(message: String) -> ApiError {
    ApiError { code: api_model::error::EXISTS, ..ApiError::conflict(message) }
}

/// Changes a cluster's configs.
pub fn update<'a>(
    api: &'a Api,
    name: &'a str,
    changes: &'a [ConfigChange],
    is_rebuilt: bool,
    options: ChangeOptions,
) -> BoxFuture<'a, ApiResult<Resource<ClusterRow>>> {
    Box::pin(async move {
        let mut changes = changes.to_vec();
        let left_out = api.caller.leave_out_tolerated(&mut changes, ConfigChange::name_and_value);
        api.caller.require_inline_values(changes.iter().map(ConfigChange::name_and_value))?;
        let applied = api.catalog();
        let cluster = find_cluster(&applied.catalog, name)?;
        let mut checked = match is_rebuilt && changes.is_empty() {
            true => alter::unchanged_cluster(cluster)?,
            false => alter::cluster(cluster, &changes)?,
        };
        checked.warnings.extend(left_out);
        applied.catalog.check_relay_of(&cluster.name, &checked.configs)?;
        api.check_secrets(&checked.configs, &cluster.configs).await?;
        let ChangeOptions { validate_only, should_probe } = options;
        if is_rebuilt && !should_probe {
            return Err(ApiError::invalid(
                "rebuilt",
                "needs the brokers' cluster id, so validate_cluster must be true",
            ));
        }
        let mut cluster_id = cluster.cluster_id.clone();
        let mut replacement = None;
        let mut probed = None;
        if should_probe {
            let info = api.probe(&cluster.name, &checked.configs).await.map_err(ApiError::from_probe)?;
            if is_rebuilt && info.cluster_id != *cluster.cluster_id {
                if rebuilt_cluster::registered_label(api, &info.cluster_id).is_some() {
                    return Err(already_registered(rebuilt_cluster::explain(api, cluster, &info.cluster_id)));
                }
                let action = rebuilt_cluster::replacement(&applied.catalog, cluster, &info.cluster_id)?;
                api.submit(action.clone(), true).await?;
                replacement = Some(action);
                cluster_id = info.cluster_id.as_str().into();
                checked.warnings.push(rebuilt_cluster::DISOWNED_ACLS.to_owned());
            } else if info.cluster_id != *cluster.cluster_id {
                return Err(ApiError::invalid(
                    "bootstrap.servers",
                    rebuilt_cluster::explain(api, cluster, &info.cluster_id),
                ));
            }
            probed = Some(info.capabilities);
        }
        api.encrypt_secrets(&mut checked.configs, &cluster.configs, validate_only).await?;
        let action = Action::UpdateCluster {
            name: cluster.name.clone(),
            expected: cluster.configs.clone(),
            configs: checked.configs.clone(),
        };
        let updated = Cluster { cluster_id, configs: checked.configs, ..Cluster::clone(cluster) };
        checked.warnings.extend(schema_sync::check_cluster(api, &applied.catalog, &updated)?);
        api.submit(action, validate_only).await?;
        if let Some(replacement) = replacement {
            api.submit(replacement, validate_only).await?;
        }
        let capabilities = api.current_capabilities(&updated.cluster_id, probed);
        let mut row = views::cluster(&updated, &capabilities, state_after_change(should_probe), None);
        api.keep_capabilities(&updated.cluster_id, capabilities, validate_only).await;
        row.body.warnings = checked.warnings;
        Ok(row)
    })
}

/// Unregisters a cluster that no link uses.
pub async fn delete(api: &Api, name: &str, validate_only: bool) -> ApiResult<Resource<ClusterRow>> {
    let applied = api.catalog();
    let cluster = find_cluster(&applied.catalog, name)?;
    api.submit(Action::DeleteCluster { name: cluster.name.clone() }, validate_only).await?;
    Ok(views::cluster(
        cluster,
        applied.catalog.capabilities_of(&cluster.cluster_id),
        ClusterState::Undetermined,
        None,
    ))
}

/// Returns the state to show after a change: `ACTIVE` if the brokers have just responded, `UNKNOWN` if they
/// were not contacted.
fn state_after_change(was_probed: bool) -> ClusterState {
    if was_probed { ClusterState::Active } else { ClusterState::Undetermined }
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

/// Probes one page of the caller's clusters, and returns their rows.
pub async fn list(api: &Api, page: &PageQuery) -> ApiResult<SelectedPage<Resource<ClusterRow>>> {
    let applied = api.catalog();
    let visible =
        applied.catalog.clusters.iter().filter(|(name, _)| api.caller.has_cluster(&applied.catalog, name));
    let clusters = visible.map(|(name, cluster)| (name.to_string(), cluster));
    let page = paging::select(clusters, page.page_size, page.page_token.as_deref())?;
    let mut rows = probe_all(api, page.items.iter().map(|cluster| (*cluster).clone())).await;
    Ok(page.map(|cluster| {
        rows.remove(&cluster.name).unwrap_or_else(|| {
            views::cluster(
                cluster,
                applied.catalog.capabilities_of(&cluster.cluster_id),
                ClusterState::Undetermined,
                None,
            )
        })
    }))
}

/// Probes a cluster, and returns its row.
pub async fn describe(api: &Api, name: &str) -> ApiResult<Resource<ClusterRow>> {
    let applied = api.catalog();
    let cluster = find_cluster(&applied.catalog, name)?;
    Ok(probe_one(api, cluster, &Semaphore::new(1)).await)
}

async fn probe_all(
    api: &Api,
    clusters: impl Iterator<Item = Arc<Cluster>>,
) -> BTreeMap<Arc<str>, Resource<ClusterRow>> {
    let permits = Arc::new(Semaphore::new(CONCURRENT_PROBES_MAX));
    let mut probes = JoinSet::new();
    for cluster in clusters {
        let api = api.clone();
        let turns = permits.clone();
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

async fn probe_one(api: &Api, cluster: &Cluster, permits: &Semaphore) -> Resource<ClusterRow> {
    let probe = async {
        let _permit = permits.acquire().await;
        api.probe(&cluster.name, &cluster.configs).await
    };
    let mut probed = None;
    let (state, message) = match tokio::time::timeout(PROBE_TIMEOUT, probe).await {
        Ok(Ok(info)) if info.cluster_id == *cluster.cluster_id => {
            probed = Some(info.capabilities);
            (ClusterState::Active, None)
        }
        Ok(Ok(facts)) => {
            (ClusterState::Failed, Some(rebuilt_cluster::explain(api, cluster, &facts.cluster_id)))
        }
        Ok(Err(error)) => (ClusterState::Unavailable, Some(error.to_string())),
        Err(_) => {
            let route = relay_of(&cluster.configs)
                .map(|relay| format!(" through relay '{relay}'"))
                .unwrap_or_default();
            (
                ClusterState::Unavailable,
                Some(format!("no response{route} within {} s", PROBE_TIMEOUT.as_secs())),
            )
        }
    };
    views::cluster(cluster, &api.current_capabilities(&cluster.cluster_id, probed), state, message)
}
