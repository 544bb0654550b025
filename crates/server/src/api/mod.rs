//! The HTTP API. A handler extracts the request, calls a function of the crate `operations`, and renders the result.
//!
//! - `routes` contains the handlers, and `openapi` generates their description.
//! - `confluent` serves the same operations to Confluent's own clients, and `console` serves the web console.
//! - [`auth`] identifies the caller and checks its permissions.
//! - `extract` parses requests, and `response` renders errors. The crate `api-model` defines all bodies.

// The simulation runs this module, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod auth;
mod confluent;
mod console;
pub(crate) mod extract;
pub mod openapi;
mod response;
pub(crate) mod routes;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, MatchedPath, Request};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::serve::Listener;
use operations::api::Api;
use operations::error::ApiError;
use tokio::sync::watch;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::auth::AccessControl;
use crate::api::extract::Authenticated;
use crate::api::response::{ErrorResponse, HttpResult};
use crate::metrics::Exporter;

/// The timeout for one round trip to the Raft leader and one from the leader to a majority.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns a router with only the probe and metrics endpoints. It is safe to expose on networks that must not
/// reach the API.
pub(crate) fn probes(api: Api, access: &AccessControl, exporter: Exporter) -> Router {
    finish(probe_routes().into(), api, access.without_keys(), exporter)
}

pub fn router(api: Api, access: AccessControl, exporter: Exporter) -> Router {
    let routes = Router::from(documented_routes()).merge(confluent::routes());
    let routes = routes.route_layer(middleware::from_fn(auth::middleware::authorize_link));
    let routes = routes.route_layer(middleware::from_fn(refuse_changes_during_upgrade));
    finish(
        routes.route_layer(middleware::from_fn(read_barrier)).merge(console::routes()),
        api,
        access,
        exporter,
    )
}

/// Waits until this node has applied all committed changes before it handles an API request.
///
/// A client therefore reads its own writes on any node, also through a load balancer. If no Raft leader
/// responds in time, the node uses its local catalog.
async fn read_barrier(Authenticated(api): Authenticated, request: Request, next: Next) -> Response {
    let is_probe =
        !["/kafka/", "/lockstep/", "/confluent/"].iter().any(|root| request.uri().path().starts_with(root));
    if !is_probe {
        let _ = tokio::time::timeout(READ_BARRIER_TIMEOUT, api.consensus.read()).await;
    }
    next.run(request).await
}

/// Refuses every change except the removal of a node while the fleet has an [outdated member](catalog::upgrade).
/// Consensus refuses the commands too, but some requests write to a cluster first or have no command.
async fn refuse_changes_during_upgrade(
    Authenticated(api): Authenticated,
    path: MatchedPath,
    request: Request,
    next: Next,
) -> HttpResult<Response> {
    let removes_node = request.method() == Method::DELETE && path.as_str() == "/lockstep/v1/nodes/{node}";
    if !request.method().is_safe()
        && !removes_node
        && let Some(notice) = api.catalog().catalog.upgrade_notice()
    {
        return Err(ApiError::conflict(notice).into());
    }
    Ok(next.run(request).await)
}

/// Serves requests until `stopping` becomes true, then completes the requests in flight.
pub async fn serve<L>(listener: L, router: Router, mut stopping: watch::Receiver<bool>)
where
    L: Listener,
    L::Addr: Debug,
{
    let stopped = async move {
        let _ = stopping.wait_for(|stopping| *stopping).await;
    };
    if let Err(error) = axum::serve(listener, router).with_graceful_shutdown(stopped).await {
        tracing::error!(%error, "the API server stopped with an error");
    }
}

fn probe_routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(routes::health::healthz))
        .routes(routes!(routes::health::readyz))
        .routes(routes!(routes::health::metrics))
}

/// Returns all routes together with their OpenAPI description, so that no route can be undocumented. Each
/// route also needs an entry in [`auth::permissions`].
fn documented_routes() -> OpenApiRouter {
    OpenApiRouter::with_openapi(openapi::base())
        .merge(probe_routes())
        .routes(routes!(openapi::show))
        .routes(routes!(routes::session::show))
        .routes(routes!(routes::explanations::show))
        .routes(routes!(routes::fleet::show))
        .routes(routes!(routes::assignments::list))
        .routes(routes!(routes::events::list))
        .routes(routes!(routes::nodes::list))
        .routes(routes!(routes::nodes::show, routes::nodes::change, routes::nodes::remove))
        .routes(routes!(routes::nodes::create_token))
        .routes(routes!(routes::authorities::list, routes::authorities::rotate))
        .routes(routes!(routes::authorities::remove))
        .routes(routes!(routes::secret_keys::list, routes::secret_keys::rotate))
        .routes(routes!(routes::relays::list, routes::relays::create))
        .routes(routes!(routes::relays::delete))
        .routes(routes!(routes::clusters::list, routes::clusters::create))
        .routes(routes!(routes::clusters::show, routes::clusters::update, routes::clusters::delete))
        .routes(routes!(routes::links::list, routes::links::create))
        .routes(routes!(routes::links::show, routes::link_deletion::delete))
        .routes(routes!(routes::link_configs::list))
        .routes(routes!(routes::link_configs::show, routes::link_configs::set, routes::link_configs::delete))
        .routes(routes!(routes::link_configs::alter))
        .routes(routes!(routes::link_operation::show))
        .routes(routes!(routes::link_operation::fail_over))
        .routes(routes!(routes::link_operation::promote))
        .routes(routes!(routes::link_operation::failback))
        .routes(routes!(routes::link_operation::revert))
        .routes(routes!(routes::kept_copies::replace))
        .routes(routes!(routes::rescue::start, routes::rescue::get))
        .routes(routes!(routes::recovery::list))
        .routes(routes!(routes::recovery::recover))
        .routes(routes!(routes::replay::replay))
        .routes(routes!(routes::replay::digest))
        .routes(routes!(routes::preparation::show, routes::preparation::advance))
        .routes(routes!(routes::activity::lags))
        .routes(routes!(routes::activity::show_history))
        .routes(routes!(routes::activity::topics))
        .routes(routes!(routes::activity::unmirrored))
        .routes(routes!(routes::doctor::link))
        .routes(routes!(routes::doctor::cluster))
        .routes(routes!(routes::doctor::trial))
        .routes(routes!(routes::group_offsets::show))
        .routes(routes!(routes::group_offsets::reset))
        .routes(routes!(routes::group_offsets::sync_late))
        .routes(routes!(routes::mirrors::list, routes::mirrors::create))
        .routes(routes!(routes::mirrors::create_all))
        .routes(routes!(routes::mirrors::show, routes::mirror_deletion::delete))
        .routes(routes!(routes::topics::show_cluster))
        .routes(routes!(routes::topics::delete))
        .routes(routes!(routes::mirror_actions::pause))
        .routes(routes!(routes::mirror_actions::resume))
        .routes(routes!(routes::mirror_actions::promote))
        .routes(routes!(routes::mirror_actions::failover))
        .routes(routes!(routes::foreign_configs::dismiss))
        .routes(routes!(routes::overrides::clear))
        .routes(routes!(routes::failback::reverse_and_start))
        .routes(routes!(routes::failback::reverse_and_pause))
        .routes(routes!(routes::failback::restore::truncate_and_restore))
        .routes(routes!(routes::failback::restore::divergent_records))
        .routes(routes!(routes::repair::repair))
}

/// Adds the fallbacks and the shared layers. A request passes the last layer first.
fn finish(routes: Router, api: Api, access: AccessControl, exporter: Exporter) -> Router {
    routes
        .route_layer(middleware::from_fn(auth::middleware::authorize))
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(DefaultBodyLimit::max(extract::BODY_BYTES_MAX))
        .layer(middleware::from_fn_with_state(api, auth::middleware::authenticate))
        .layer((Extension(access), Extension(exporter)))
        // This builds the layers once. Otherwise axum would build them for each request.
        .with_state(())
}

async fn no_such_path(uri: Uri) -> ErrorResponse {
    let message = format!("unknown path {}; see /openapi.json for the available paths", uri.path());
    ApiError::new(StatusCode::NOT_FOUND, message).into()
}

async fn no_such_method(method: Method, uri: Uri) -> ErrorResponse {
    let message = format!(
        "method {method} is not allowed for {}; the Allow header lists the allowed methods",
        uri.path()
    );
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, message).into()
}
