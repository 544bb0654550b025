//! The liveness, readiness and metrics endpoints: `/healthz`, `/readyz` and `/metrics`.

use std::time::Duration;

use axum::Extension;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use operations::api::Api;
use operations::error::ApiError;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::extract::{ApiQuery, Authenticated};
use crate::api::response::{ErrorResponse, HttpResult};
use crate::metrics::{Exporter, gauges};

/// The timeout for one round trip to the Raft leader and one from the leader to a majority, on a busy
/// machine. Kubernetes probes time out after one second by default.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_millis(800);

/// Reports that the process is alive, and that neither its coordinator nor its data plane is stuck.
#[utoipa::path(
    get,
    path = "/healthz",
    operation_id = "healthz",
    tag = "probes",
    responses((status = 200, description = "The process is alive.", body = String))
)]
pub async fn healthz(Authenticated(api): Authenticated) -> HttpResult<&'static str> {
    match api.status_registry().and_then(|registry| registry.fitness.stuck_part()) {
        Some(part) => {
            let message = format!("the {part} of this node is stuck; restart the node");
            Err(ErrorResponse(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)))
        }
        None => Ok("ok\n"),
    }
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ReadyQuery {
    /// Also requires that the node has rejoined its fleet: it takes part in mirroring, and it can reach a
    /// Raft leader that has a majority. A rolling restart should wait for this check before it stops the next
    /// node. A node that waits for the upgrade of other members also passes, and the body names them.
    member: bool,
}

/// Reports that the node is ready to serve requests.
///
/// The store is open and the catalog is loaded before the node serves its first request. A Raft leader is
/// required only with `member=true`.
#[utoipa::path(
    get,
    path = "/readyz",
    operation_id = "readyz",
    tag = "probes",
    params(ReadyQuery),
    responses((status = 200, description = "The node is ready.", body = String))
)]
pub async fn readyz(
    Authenticated(api): Authenticated,
    ApiQuery(query): ApiQuery<ReadyQuery>,
) -> HttpResult<String> {
    let not_ready =
        |message: String| Err(ErrorResponse(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)));
    if let Some(reason) = api.consensus.status().stopped {
        return not_ready(format!("consensus has stopped on this node: {reason}; restart the node"));
    }
    // A node that waits for outdated members must pass, or a rolling update would never reach them.
    let catalog = &api.catalog().catalog;
    let is_upgraded = catalog.nodes.get(&api.consensus.node_id()).is_some_and(|node| !node.is_outdated());
    let upgrade_notice = catalog.upgrade_notice().filter(|_| is_upgraded);
    if query.member && api.status_registry().is_none() && upgrade_notice.is_none() {
        return not_ready("this node has started but has not rejoined its fleet yet".to_owned());
    }
    if query.member && !reaches_majority(&api).await {
        return not_ready("this node cannot reach a Raft leader that has a majority".to_owned());
    }
    Ok(upgrade_notice.map_or_else(|| "ready\n".to_owned(), |notice| format!("ready, but {notice}\n")))
}

async fn reaches_majority(api: &Api) -> bool {
    matches!(tokio::time::timeout(LEADER_CHECK_TIMEOUT, api.consensus.read()).await, Ok(Ok(_)))
}

/// Returns the data plane's counters, followed by gauges of the current state.
#[utoipa::path(
    get,
    path = "/metrics",
    operation_id = "metrics",
    tag = "probes",
    responses((status = 200, description = "The metrics in the Prometheus text format.", body = String))
)]
pub async fn metrics(
    Authenticated(api): Authenticated,
    Extension(exporter): Extension<Exporter>,
) -> impl IntoResponse {
    let mut text = exporter.recorder.render();
    let applied = api.catalog();
    let overview = api.fleet.overview(&applied.catalog, applied.catalog.links.values());
    let (snapshot, reaches_majority) = tokio::join!(overview, reaches_majority(&api));
    let raft = api.consensus.status();
    let hub = api.fleet.relays.status();
    let node = gauges::NodeFacts {
        raft,
        reaches_majority,
        hub,
        partition_metrics: exporter.partition_metrics,
        fleet_metrics: exporter.fleet_metrics,
    };
    gauges::render(&mut text, &applied.catalog, &snapshot, api.status_registry(), &node);
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}
