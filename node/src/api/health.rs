//! Probes: `/healthz`, `/readyz`, `/metrics`.

use std::time::Duration;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use serde::Deserialize;
use utoipa::IntoParams;

use super::error::ApiError;
use super::extract::ApiQuery;
use super::{Api, gauges};

/// A round trip to the Raft leader and one from there to a majority, on a busy machine. Kubernetes' probes may
/// wait for one second by default.
const LEADER_WITHIN: Duration = Duration::from_millis(800);

/// The process is alive.
#[utoipa::path(
    get,
    path = "/healthz",
    operation_id = "healthz",
    tag = "probes",
    responses((status = 200, description = "alive", body = String))
)]
pub async fn healthz() -> &'static str {
    "ok\n"
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ReadyQuery {
    /// Only once the node is back in its fleet, too: it takes part in mirroring, and a Raft leader with a majority
    /// answers it. Whoever stops nodes one after the other waits for this.
    member: bool,
}

/// Store open and catalog loaded, with or without a Raft leader: both are so before the first
/// request is answered.
#[utoipa::path(
    get,
    path = "/readyz",
    operation_id = "readyz",
    tag = "probes",
    params(ReadyQuery),
    responses((status = 200, description = "ready", body = String))
)]
pub async fn readyz(
    State(api): State<Api>,
    ApiQuery(query): ApiQuery<ReadyQuery>,
) -> Result<&'static str, ApiError> {
    let not_yet = |message: String| Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message));
    if let Some(reason) = api.consensus.status().stopped {
        return not_yet(format!("consensus on this node no longer runs: {reason}; restart the node"));
    }
    if query.member && api.observatory().is_none() {
        return not_yet("this node has started, and isn't back in its fleet yet".to_owned());
    }
    if query.member && !matches!(tokio::time::timeout(LEADER_WITHIN, api.consensus.read()).await, Ok(Ok(_))) {
        return not_yet("no Raft leader with a majority answers this node".to_owned());
    }
    Ok("ready\n")
}

/// Counters of the data plane, then gauges of the state as it is now.
#[utoipa::path(
    get,
    path = "/metrics",
    operation_id = "metrics",
    tag = "probes",
    responses((status = 200, description = "Prometheus' text format", body = String))
)]
pub async fn metrics(State(api): State<Api>) -> impl IntoResponse {
    let mut text = api.metrics.render();
    let applied = api.catalog();
    let seen = api.fleet.overview(&applied.catalog, applied.catalog.links.values()).await;
    gauges::render(&mut text, &applied.catalog, &api.consensus.status(), &seen, api.observatory());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}
