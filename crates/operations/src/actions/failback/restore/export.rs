//! Reads the records that a restore or a revert would delete, for their export.

use actors::lifecycle::preflight::failback::divergent::{self, ExportedRecordPage};
use actors::lifecycle::preflight::failback::{FailbackRoute, revert};
use catalog::failback::FailbackMode;
use catalog::{Catalog, Link};

use super::page_json;
use crate::actions::failback::rescue::may_have_more;
use crate::actions::failback::reverse_link;
use crate::api::preflight::{CHECK_TIMEOUT, destination_of, within};
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};

/// Reads records from the source topic of a stopped mirror, or of one that a rescue can take, starting at `offset`.
/// Returns the JSON of [`api_model::DivergentRecords`], as [`destination_records`] does.
pub async fn divergent_records(
    api: &Api,
    cluster: &str,
    link: &str,
    topic: &str,
    back_link: Option<&str>,
    partition: u32,
    offset: i64,
) -> ApiResult<String> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, link)?;
    api.caller.require_source(&applied.catalog, link)?;
    let stopped = link.mirror_or_copy(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    let source = reverse_link::writable_source(&applied.catalog, link)?;
    // A rescue exports too.
    if stopped.source_deletion.is_none() && !may_have_more(stopped) {
        stopped.stopped()?;
    }
    // The read needs only the registered source, so an export can precede the creation of the reverse link.
    let back = &Link {
        source: Some(link.destination.clone()),
        destination: source.name.clone(),
        destination_cluster_id: source.cluster_id.clone(),
        ..Link::default()
    };
    let route = match back_link.filter(|name| applied.catalog.link_on(&source.name, name).is_some()) {
        Some(_) => reverse_link::route(&applied.catalog, link, topic, back_link, FailbackMode::Restore)?,
        None => FailbackRoute { link, stopped, back },
    };
    let found = read_page(api, &applied.catalog, route, partition, offset).await?;
    Ok(page_json::write(partition, &found, None))
}

/// Reads records from the destination topic of a stopped or failed mirror, or from a kept copy.
///
/// Of a failed mirror, it returns only the failed partitions, from the first difference if that is known.
pub async fn destination_records(
    api: &Api,
    cluster: &str,
    link: &str,
    topic: &str,
    partition: u32,
    offset: i64,
) -> ApiResult<String> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, link)?;
    api.caller.require_source(&applied.catalog, link)?;
    let mirror = link.mirror_or_copy(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    let has_ended = mirror.stopped().is_ok() || mirror.source_deletion.is_some();
    // A topic whose set-up has failed may be unrelated to the link.
    if mirror.producer.is_none() || !(has_ended || mirror.first_failure().is_some()) {
        return Err(ApiError::conflict(format!(
            "mirror topic '{topic}' has neither stopped nor failed while mirroring, so it has nothing to export"
        )));
    }
    let running = if has_ended { None } else { mirror.partitions.get(partition as usize) };
    let is_healthy = running.is_some_and(|known| known.failure.is_none());
    let first =
        if is_healthy { i64::MAX } else { running.and_then(|known| known.first_difference()).unwrap_or(0) };
    let offset = offset.max(first);
    let stopped = &revert::inverted(mirror);
    let route = FailbackRoute { link, stopped, back: link };
    let found = read_page(api, &applied.catalog, route, partition, offset).await?;
    Ok(page_json::write(partition, &found, Some(if is_healthy { 0 } else { found.high_watermark })))
}

/// Reads records from a partition of the route's former source, starting at `offset`.
async fn read_page(
    api: &Api,
    catalog: &Catalog,
    route: FailbackRoute<'_>,
    partition: u32,
    offset: i64,
) -> ApiResult<ExportedRecordPage> {
    let page = divergent::read(&api.clients, catalog, route, partition, offset);
    Ok(within(CHECK_TIMEOUT, destination_of(route.back), page).await?)
}
