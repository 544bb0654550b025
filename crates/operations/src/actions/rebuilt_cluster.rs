//! Recognises a registered cluster whose address now leads to another Kafka cluster, and names the way out.

use catalog::{Action, Catalog, Cluster, Link};
use settings::link_keys::{ACL_SYNC_ENABLE, ACL_SYNC_MODE};

use super::PROBE_TIMEOUT;
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::shell::{flag, lockstep};

/// Returns the Kafka cluster id that the brokers at the cluster's address report, if they respond in time.
pub async fn reported_id(api: &Api, cluster: &Cluster) -> Option<String> {
    let probe = api.probe(&cluster.name, &cluster.configs);
    Some(tokio::time::timeout(PROBE_TIMEOUT, probe).await.ok()?.ok()?.cluster_id)
}

/// Returns the problem and its fix, if another cluster responds at the cluster's address.
pub async fn problem(api: &Api, cluster: &Cluster) -> Option<String> {
    reported_id(api, cluster)
        .await
        .filter(|found| **found != *cluster.cluster_id)
        .map(|id| explain(api, cluster, &id))
}

/// Names the registered cluster with this Kafka cluster id, as far as the caller may know it.
pub fn registered_label(api: &Api, cluster_id: &str) -> Option<String> {
    let catalog = &api.catalog().catalog;
    let name = &catalog.clusters.values().find(|cluster| *cluster.cluster_id == *cluster_id)?.name;
    Some(match api.caller.has_cluster(catalog, name) {
        true => format!("the registered cluster '{name}'"),
        false => "another registered cluster".to_owned(),
    })
}

/// Describes the cluster id `found` at the cluster's address, with only the cures that fit the catalog.
pub fn explain(api: &Api, cluster: &Cluster, found: &str) -> String {
    let Cluster { name, cluster_id, .. } = cluster;
    let mismatch = format!("the brokers belong to Kafka cluster '{found}', not '{cluster_id}'");
    if let Some(other) = registered_label(api, found) {
        return format!(
            "{mismatch}: this address of '{name}' leads to {other}. Give '{name}' an address that never moves, with \
             'lockstep cluster update {name} --config bootstrap.servers=HOST:PORT'"
        );
    }
    let cure = cure_after_rebuild(&api.catalog().catalog, cluster);
    format!("{mismatch}. If cluster '{name}' has moved, correct its address. If it was rebuilt, {cure}")
}

/// Leaves out the standby links, which hold nothing that a rebuild could have lost.
fn links_in_use(catalog: &Catalog) -> impl Iterator<Item = &Link> {
    let links = catalog.links.values().map(|link| &**link);
    links.filter(|link| !link.mirrors.is_empty() || link.auto_creates_mirrors())
}

fn cure_after_rebuild(catalog: &Catalog, cluster: &Cluster) -> String {
    let name = &cluster.name;
    let is_source = links_in_use(catalog).any(|link| link.source_cluster_id == cluster.cluster_id);
    let is_destination = links_in_use(catalog).any(|link| link.destination == *name);
    let accept = format!("run 'lockstep cluster update {name} --rebuilt'");
    let abandon = "delete each link to it with 'lockstep link delete LINK --abandon-mirrors'";
    match (is_source, is_destination) {
        (false, false) => accept,
        (true, false) => format!("fail its links over, {accept}, and fail back"),
        (false, true) => format!("{abandon}, {accept}, and create those links and their mirrors again"),
        (true, true) => format!("fail over each link from it, {abandon}, {accept}, and fail back"),
    }
}

pub const DISOWNED_ACLS: &str = "the ACLs that links have copied from the former cluster now belong to their \
    destinations; a failback copies them back, and after the return you revoke the write grants there yourself";

/// Returns the command that gives the cluster the id `found`.
pub fn replacement(catalog: &Catalog, cluster: &Cluster, found: &str) -> ApiResult<Action> {
    for link in catalog.links.values().filter(|link| link.source_cluster_id == cluster.cluster_id) {
        if ACL_SYNC_ENABLE.is_enabled(&link.configs) && ACL_SYNC_MODE.keyword(&link.configs) == "mirror" {
            return Err(ApiError::conflict(format!(
                "link '{}' would delete the ACLs that the new cluster lacks; set its {ACL_SYNC_MODE} to owned first",
                link.name
            )));
        }
    }
    Ok(Action::ReplaceCluster {
        name: cluster.name.clone(),
        expected_id: cluster.cluster_id.clone(),
        cluster_id: found.into(),
    })
}

/// Returns the commands that accept a rebuilt source, or remove a rebuilt destination. Links from it are left out, because
/// the caller may not see them.
pub fn commands(catalog: &Catalog, name: &str) -> Vec<String> {
    if links_in_use(catalog).all(|link| *link.destination != *name) {
        return vec![lockstep("cluster update", name, " --rebuilt")];
    }
    let flags = flag("cluster", name) + " --abandon-mirrors";
    let links = catalog.links.values().filter(|link| *link.destination == *name);
    links
        .map(|link| lockstep("link delete", &link.name, &flags))
        .chain([lockstep("cluster delete", name, "")])
        .collect()
}
