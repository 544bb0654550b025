//! Summaries that are small enough to poll: the lag of all links, and a link's history and topics.

use api_model::{LinkHistory, LinkLag, LinkLags, LinkTopics, NodeThrottle, TopicSummary, UnmirroredTopics};
use assessment::protection::Facts;
use assessment::snapshot::node_name;
use assessment::{health, measures};
use axum::Json;
use catalog::{MirrorStatus, MirrorTopic};
use futures_util::future::join;
use operations::api::{find_link, visible_links};
use operations::doctor::requests;
use operations::status::history;
use operations::views;

use crate::api::extract::{ApiPath, ApiQuery, Authenticated, LinkPath, NoParameters};
use crate::api::response::HttpResult;

const RECENT_SAMPLES: usize = 60;

/// Returns the lag of each link.
#[utoipa::path(
    get,
    path = "/lockstep/v1/lags",
    operation_id = "listLinkLags",
    tag = "links",
    responses((status = 200, description = "The lag of each link.", body = LinkLags))
)]
pub async fn lags(
    Authenticated(api): Authenticated,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> Json<LinkLags> {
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
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> HttpResult<Json<LinkHistory>> {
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
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> HttpResult<Json<LinkTopics>> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = find_link(catalog, &cluster, &link)?;
    let overview = api.fleet.overview(catalog, std::iter::once(link));
    let (snapshot, measured) = join(overview, api.fleet.measures(catalog, vec![link.id.clone()])).await;
    let report = Facts { catalog, link, snapshot: &snapshot }.report();
    let summary = |mirror: &MirrorTopic| {
        let assessed = health::of_mirror(&report, mirror).topic;
        TopicSummary {
            mirror_topic_name: mirror.name.to_string(),
            source_topic_name: mirror.source_topic.to_string(),
            num_partitions: mirror.partitions.len() as u32,
            mirror_status: views::status(link, &snapshot, mirror),
            health: assessed.health,
            health_reason: assessed.reason,
            protection_level: report.of_mirror(mirror).level(),
            lag: (mirror.status != MirrorStatus::Stopped)
                .then(|| measures::topic_lag(&measured, link, mirror)),
            stop_summary: views::stop_result::of(catalog, link, mirror).map(|result| result.summary),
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
        topics: link.listed_mirrors().map(|mirror| summary(mirror)).collect(),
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
    Authenticated(api): Authenticated,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> HttpResult<Json<UnmirroredTopics>> {
    Ok(Json(requests::unmirrored_topics(&api, &cluster, &link).await?))
}
