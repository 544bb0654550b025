//! Gives the topics of a deleted link the replicas that their first copy still lacks.

use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::lifecycle::single_replica::{THROTTLED_REPLICAS, moves};
use catalog::single_replica::SingleReplica;
use catalog::{Catalog, Link};
use data_path::clusters::high_watermarks::is_same_topic;
use data_path::clusters::partition_leaders;
use data_path::config::topic::durability::MIN_IN_SYNC;
use kafka::api::reassignments::reassign;
use tokio::time::{Instant, timeout_at};

use crate::api::Api;
use crate::views;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a warning for each topic. No task is left to wait for its replicas, and to restore its minimum then.
pub async fn add(api: &Api, catalog: &Catalog, link: &Link) -> Vec<String> {
    let (deadline, mut warnings) = (Instant::now() + TIMEOUT, Vec::new());
    for (name, single) in &link.single_replicas {
        let added = timeout_at(deadline, add_to(api, catalog, link, name, single)).await;
        let step = match added.unwrap_or_else(|_| Err("no response".into())) {
            Ok(()) => "the others are catching up".to_owned(),
            Err(why) => format!("raise that to {} with kafka-reassign-partitions ({why})", single.factor()),
        };
        warnings.push(format!(
            "topic '{name}' on '{}' had one replica for its first copy, and {step}; then set {MIN_IN_SYNC}={} on it, and delete \
             its {THROTTLED_REPLICAS}",
            link.destination, single.min_in_sync
        ));
    }
    views::truncate_list(warnings.into_iter(), |more| format!("and {more} more topics with one replica"))
}

async fn add_to(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    name: &str,
    single: &SingleReplica,
) -> Result<(), String> {
    let client = api.clients.destination_for_changes(catalog, link);
    let client = client.map_err(|error| PreflightError::from(error).to_string())?;
    let topic = partition_leaders::topic(&client, name).await.map_err(|error| error.to_string())?;
    if !is_same_topic(&topic, single.topic_id) {
        return Err("another topic has its name".into());
    }
    reassign(&client, name, &moves::all(single, &topic), None).await.map_err(|error| error.to_string())
}
