//! Recognises a registered cluster whose address now leads to another Kafka cluster, and names the way out.

use catalog::{Action, Catalog, Cluster};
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
        .map(|id| explain(cluster, &id))
}

pub fn explain(cluster: &Cluster, found: &str) -> String {
    let Cluster { name, cluster_id, .. } = cluster;
    format!(
        "the brokers belong to Kafka cluster '{found}', not '{cluster_id}'. If cluster '{name}' has moved, correct \
         its address. If it is a rebuilt source, fail its links over, run 'lockstep cluster update {name} --rebuilt', \
         and fail back. Otherwise delete each link to it with 'lockstep link delete LINK --abandon-mirrors' \
         and each link from it with --failover-mirrors, run 'lockstep cluster delete {name}', and create the \
         cluster, links and mirrors again"
    )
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

/// Returns the commands that remove a rebuilt cluster. Links from it are left out, because the caller may not see them.
pub fn removal_commands(catalog: &Catalog, name: &str) -> Vec<String> {
    let flags = flag("cluster", name) + " --abandon-mirrors";
    let links = catalog.links.values().filter(|link| *link.destination == *name);
    links
        .map(|link| lockstep("link delete", &link.name, &flags))
        .chain([lockstep("cluster delete", name, "")])
        .collect()
}
