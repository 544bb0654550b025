//! Deletes the staging topics of a deleted link, whose task can no longer do so.

use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use catalog::{Catalog, Link};
use data_path::staging::topics::delete_staging_topic;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::api::Api;
use crate::views;

const TIMEOUT: Duration = Duration::from_secs(10);
const DELETIONS_AT_ONCE: usize = 64;

/// Returns a warning for each topic that may remain.
pub async fn delete(api: &Api, catalog: &Catalog, link: &Link) -> Vec<String> {
    let topics = Vec::from_iter(link.cuts.staging_topics.iter().cloned());
    if topics.is_empty() {
        return Vec::new();
    }
    let client = &api
        .clients
        .destination_for_changes(catalog, link)
        .map_err(|error| PreflightError::from(error).to_string());
    let deadline = Instant::now() + TIMEOUT;
    let delete = |topic: std::sync::Arc<str>| async move {
        let deletion = async { delete_staging_topic(client.as_ref().map_err(String::clone)?, &topic).await };
        let why = timeout_at(deadline, deletion).await.unwrap_or_else(|_| Err("no response".into())).err()?;
        Some(format!(
            "staging topic '{topic}' may remain on '{}' ({why}); delete it with kafka-topics",
            link.destination
        ))
    };
    let mut warnings = Vec::new();
    for some in topics.chunks(DELETIONS_AT_ONCE) {
        warnings.extend(join_all(some.iter().cloned().map(delete)).await.into_iter().flatten());
    }
    views::truncate_list(warnings.into_iter(), |more| format!("and {more} more staging topics"))
}
