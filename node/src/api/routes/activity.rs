//! Summaries that are small enough to poll: the lag of all links, and a link's history and topics.

use std::collections::BTreeSet;
use std::time::Duration;

use actors::config::client::client_configs;
use actors::lifecycle::preflight::PreflightError;
use axum::Json;
use catalog::{MirrorStatus, MirrorTopic};
use futures_util::future::join;
use kafka::Client;
use tokio::time::Instant;

use crate::api::error::ApiResult;
use crate::api::extract::{ApiPath, ApiQuery, LinkPath, NoParameters};
use crate::api::types::{
    LinkHistory, LinkLag, LinkLags, LinkTopics, NodeThrottle, TopicSummary, UnmirroredTopic, UnmirroredTopics,
};
use crate::api::{Api, find_link, views, visible_links};
use crate::doctor::{self, Scope};
use crate::protection::Facts;
use crate::status::snapshot::node_name;
use crate::status::{health, history, measures};

const RECENT_SAMPLES: usize = 60;
const UNMIRRORED_MAX: usize = 10_000;
const SOURCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the lag of each link.
#[utoipa::path(
    get,
    path = "/lockstep/v1/lags",
    operation_id = "listLinkLags",
    tag = "links",
    responses((status = 200, description = "The lag of each link.", body = LinkLags))
)]
pub async fn lags(api: Api, ApiQuery(NoParameters {}): ApiQuery<NoParameters>) -> Json<LinkLags> {
    let applied = api.catalog();
    let links = visible_links(&applied.catalog, &api.caller);
    let ids = links.iter().map(|link| link.id.clone()).collect();
    let measured = api.fleet.measures(&applied.catalog, ids).await;
    let rows = links.into_iter().map(|link| LinkLag {
        cluster_link_id: link.id.to_string(),
        lag: measures::link_lag(&measured, link),
        samples: api.fleet.history.samples(&link.id, RECENT_SAMPLES),
    });
    Json(LinkLags { links: rows.collect() })
}

/// Returns a link's throughput and lag during the last hour, as this node has sampled them.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/history",
    operation_id = "showLinkHistory",
    tag = "links",
    params(LinkPath),
    responses((status = 200, description = "The samples.", body = LinkHistory))
)]
pub async fn show_history(
    api: Api,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<LinkHistory>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    Ok(Json(LinkHistory {
        interval_ms: history::interval(&applied.catalog).as_secs() * 1_000,
        samples: api.fleet.history.samples(&link.id, usize::MAX),
    }))
}

/// Summarizes all mirror topics of a link, without their partitions.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/topics",
    operation_id = "listLinkTopics",
    tag = "links",
    params(LinkPath),
    responses((status = 200, description = "The mirror topics, and the write limits of each node.", body = LinkTopics))
)]
pub async fn topics(
    api: Api,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<LinkTopics>> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = find_link(catalog, &cluster, &link)?;
    let overview = api.fleet.overview(catalog, std::iter::once(link));
    let (snapshot, measured) = join(overview, api.fleet.measures(catalog, vec![link.id.clone()])).await;
    let summary = |mirror: &MirrorTopic| {
        let assessed = health::of_mirror(catalog, link, mirror, &snapshot).topic;
        TopicSummary {
            mirror_topic_name: mirror.name.to_string(),
            source_topic_name: mirror.source_topic.to_string(),
            num_partitions: mirror.partitions.len() as u32,
            mirror_status: views::status(link, &snapshot, mirror).to_owned(),
            health: assessed.health.name().to_owned(),
            health_reason: assessed.reason,
            protection_level: Facts { catalog, link, snapshot: &snapshot }.of_mirror(mirror).level(),
            lag: (mirror.status != MirrorStatus::Stopped)
                .then(|| measures::topic_lag(&measured, link, mirror)),
            stop_summary: views::stop_result::of(mirror).map(|result| result.summary),
        }
    };
    let throttles = measured.iter().filter_map(|(node, links)| {
        let own = links.get(&link.id)?;
        Some(NodeThrottle {
            node: node_name(catalog, *node),
            throttled_by: own.throttled_by.clone(),
            budget_bytes_per_second: own.budget_bytes_per_second,
        })
    });
    Ok(Json(LinkTopics {
        lag: measures::link_lag(&measured, link),
        topics: link.mirrors.values().map(|mirror| summary(mirror)).collect(),
        throttles: throttles.collect(),
    }))
}

/// Lists the topics of a link's source that have no mirror on the link, each with the reason.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/unmirrored-topics",
    operation_id = "listUnmirroredTopics",
    tag = "links",
    params(LinkPath),
    responses((status = 200, description = "The topics that the source lists, without internal topics.", body = UnmirroredTopics))
)]
pub async fn unmirrored(
    api: Api,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<UnmirroredTopics>> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = find_link(catalog, &cluster, &link)?;
    let (source, _) = client_configs(catalog, link).map_err(PreflightError::from)?;
    let source = Client::for_cluster(source, api.preflight.dial(), link.source_cluster_id.clone());
    let _permit = super::doctor::permit().await?;
    let listing = doctor::within(Instant::now() + SOURCE_TIMEOUT, Box::pin(doctor::list_topics(&source)));
    let (names, snapshot) = join(listing, api.fleet.links(catalog, std::iter::once(link))).await;
    let cluster = format!("the source of link '{}'", link.name);
    let mut names = names.map_err(|message| PreflightError::Unreachable { cluster, message })?;
    let mirrored: BTreeSet<&str> = link.mirrors.values().map(|mirror| &*mirror.source_topic).collect();
    names.retain(|name| !mirrored.contains(name.as_str()));
    let more = names.len().saturating_sub(UNMIRRORED_MAX) as u64;
    let (filters, observed) = (Scope::new(catalog, link, None).topic_filters(), snapshot.link(link));
    let row = |name: String| UnmirroredTopic {
        reason: doctor::why_unmirrored(link, filters.as_ref(), observed.as_ref(), &name),
        source_topic_name: name,
    };
    Ok(Json(UnmirroredTopics { topics: names.into_iter().take(UNMIRRORED_MAX).map(row).collect(), more }))
}
