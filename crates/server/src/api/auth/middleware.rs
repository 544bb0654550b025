//! The layers that every request passes.

use axum::extract::{Extension, FromRequestParts, MatchedPath, RawPathParams, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use operations::api::audit::{self, Refusal};
use operations::api::{ALL, Api, find_link};
use operations::caller::Caller;
use operations::error::ApiError;

use super::permissions::{self, Permission};
use super::{AccessControl, Denial, Peer};
use crate::api::extract::Authenticated;
use crate::api::response::{ErrorResponse, HttpResult};
use crate::metrics::table;

/// The statuses of refused requests, each with its label in the metric.
const REFUSALS: [(StatusCode, &str); 3] = [
    (StatusCode::UNAUTHORIZED, "unauthenticated"),
    (StatusCode::FORBIDDEN, "forbidden"),
    (StatusCode::TOO_MANY_REQUESTS, "rate_limited"),
];

/// The header that marks the requests of the web console. It grants nothing.
const CONSOLE_HEADER: &str = "x-lockstep-console";

/// Creates each series with the value 0, so that Prometheus sees the first refusal as an increase.
pub(super) fn register_metrics() {
    for (_, reason) in REFUSALS {
        table::API_REFUSED.series([reason]).increment(0);
    }
}

/// Identifies the caller, records refusals and adds the security headers. This is the outermost layer. It also
/// covers unknown paths and methods.
pub async fn authenticate(
    State(api): State<Api>,
    Extension(access): Extension<AccessControl>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let method = parts.method.clone();
    let uri = parts.uri.clone();
    let peer = parts.extensions.get::<Peer>().map(|peer| peer.address);
    let is_console = parts.headers.contains_key(CONSOLE_HEADER);
    let has_credentials = parts.headers.contains_key(header::AUTHORIZATION);
    let caller = identify(&access, &parts).await;
    let (key, subject, mut response) = match caller {
        Ok(caller) => {
            let (key, subject) = (caller.name.clone(), caller.subject.clone());
            parts.extensions.insert(api.for_request(caller));
            (key, subject, next.run(Request::from_parts(parts, body)).await)
        }
        Err(Denial { name, subject, error }) => (name, subject, ErrorResponse(error).into_response()),
    };
    let status = response.status();
    if let Some((_, reason)) = REFUSALS.into_iter().find(|(refusal, _)| *refusal == status) {
        table::API_REFUSED.series([reason]).increment(1);
        if !method.is_safe() {
            let path = uri.path().to_owned();
            audit::record_refusal(&api, Refusal { key, subject, method, path, status, peer });
        }
    }
    let headers = response.headers_mut();
    if is_console && status == StatusCode::UNAUTHORIZED {
        // A Basic challenge would open the browser's own password prompt over the console's sign-in page.
        // The error (RFC 6750) shows the console that a proxy has added a token.
        let challenge = match has_credentials {
            true => r#"Bearer realm="Lockstep", error="invalid_token""#,
            false => r#"Bearer realm="Lockstep""#,
        };
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn identify(access: &AccessControl, parts: &Parts) -> Result<Caller, Denial> {
    access.browser.check(&parts.method, &parts.headers)?;
    let path = parts.extensions.get::<MatchedPath>();
    if path.and_then(|path| permissions::of(&parts.method, path.as_str())) == Some(Permission::Public) {
        return Ok(Caller::anonymous());
    }
    access.identify(&parts.headers, parts.extensions.get()).await
}

/// Checks the route's permission. This layer covers only the routes that exist.
pub async fn authorize(
    Authenticated(api): Authenticated,
    path: MatchedPath,
    request: Request,
    next: Next,
) -> HttpResult<Response> {
    let (mut parts, body) = request.into_parts();
    // A path that cannot be decoded names no cluster, so a limited key is refused.
    let parameters = RawPathParams::from_request_parts(&mut parts, &()).await.ok();
    let cluster = parameters.iter().flatten().find(|(name, _)| *name == "cluster").map(|(_, value)| value);
    permissions::check(&api.caller, &api.catalog().catalog, &parts.method, path.as_str(), cluster)?;
    Ok(next.run(Request::from_parts(parts, body)).await)
}

/// Checks the source of the `{link}` in the path, for a key that is limited to sources. This layer follows the read
/// barrier and refuses an unknown link itself, because the link may exist by the time that the handler looks for it.
pub async fn authorize_link(
    Authenticated(api): Authenticated,
    request: Request,
    next: Next,
) -> HttpResult<Response> {
    let (mut parts, body) = request.into_parts();
    if api.caller.sources.is_some() {
        let parameters = RawPathParams::from_request_parts(&mut parts, &()).await;
        let parameters = parameters.map_err(|error| ApiError::bad_request(format!("path: {error}")))?;
        let value =
            |wanted: &str| parameters.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        if let Some(link) = value("link").filter(|link| *link != ALL) {
            let catalog = &api.catalog().catalog;
            api.caller.require_link(catalog, find_link(catalog, value("cluster").unwrap_or(ALL), link)?)?;
        }
    }
    Ok(next.run(Request::from_parts(parts, body)).await)
}
