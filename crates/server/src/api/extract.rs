//! Extractors for a request's path, query and body.
//!
//! Invalid input gets an error response that names the field. Unknown fields and parameters are rejected.

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use operations::api::Api;
use operations::error::ApiError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use crate::api::response::{ErrorResponse, HttpResult};

/// The maximum size of a request body. A link with its filters needs a few KiB.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of a body with counted offsets. It leaves over 300 bytes for each of 100,000 partitions.
pub const LARGE_BODY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The shared state together with the caller of the request. A handler has no other way to get that state, so it cannot
/// act without its caller.
pub struct Authenticated(pub Api);

impl<S: Send + Sync> FromRequestParts<S> for Authenticated {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> HttpResult<Self> {
        let message = "the request was not authenticated, because its route lacks a layer; report this bug";
        let api = parts.extensions.get::<Api>().ok_or_else(|| ApiError::internal(message))?;
        Ok(Self(api.clone()))
    }
}

/// A JSON body.
pub struct ApiJson<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for ApiJson<T> {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, state: &S) -> HttpResult<Self> {
        read_body(request, state, BODY_BYTES_MAX).await.map(Self)
    }
}

/// A JSON body that may list offsets for every partition of a link.
pub struct LargeJson<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for LargeJson<T> {
    type Rejection = ErrorResponse;

    async fn from_request(mut request: Request, state: &S) -> HttpResult<Self> {
        DefaultBodyLimit::max(LARGE_BODY_BYTES_MAX).apply(&mut request);
        read_body(request, state, LARGE_BODY_BYTES_MAX).await.map(Self)
    }
}

/// `bytes_max` is the limit that applies to the request already. The error message names it.
async fn read_body<T: DeserializeOwned, S: Send + Sync>(
    request: Request,
    state: &S,
    bytes_max: usize,
) -> HttpResult<T> {
    let given = request.headers().get(header::CONTENT_TYPE).map(|v| v.to_str().unwrap_or_default());
    let essence = given.unwrap_or_default().split(';').next().unwrap_or_default().trim();
    if !essence.eq_ignore_ascii_case("application/json") {
        let message = format!(
            "Content-Type: must be application/json, not '{essence}'; send the header with the JSON body"
        );
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message).into());
    }
    let bytes =
        Bytes::from_request(request, state).await.map_err(|rejection| body_error(rejection, bytes_max))?;
    // The body is often a file that an editor has saved.
    let text = kafka::text::decode_exact(&bytes)
        .map_err(|error| ApiError::bad_request(format!("request body: {error}")))?;
    Ok(read_json(text.as_bytes())?)
}

fn body_error(rejection: BytesRejection, bytes_max: usize) -> ApiError {
    if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE {
        let message = format!("the request body is larger than {bytes_max} bytes; send a smaller request");
        return ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message);
    }
    ApiError::new(rejection.status(), format!("cannot read the request body: {}", rejection.body_text()))
}

fn read_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    if bytes.is_empty() {
        return Err(ApiError::bad_request("the request body is empty; send a JSON object"));
    }
    // serde would accept an array in place of an object and read its elements as the fields, in order.
    if bytes.trim_ascii_start().first().is_some_and(|first| *first != b'{') {
        return Err(ApiError::bad_request("request body: must be a JSON object"));
    }
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        let path = error.path().to_string();
        let message = without_value(&error.inner().to_string());
        match path.as_str() {
            "." => ApiError::bad_request(format!("request body: {message}")),
            field => ApiError::invalid(field, message),
        }
    })?;
    reader.end().map_err(|error| ApiError::bad_request(format!("request body: {error}")))?;
    Ok(value)
}

/// Removes the offending value from a serde error message, because the value may be a secret.
fn without_value(message: &str) -> String {
    let quotes = message.starts_with("invalid type:") || message.starts_with("invalid value:");
    match message.rsplit_once(", expected ") {
        Some((_, expected)) if quotes => format!("wrong type, expected {expected}"),
        _ => message.to_owned(),
    }
}

/// Query parameters.
pub struct ApiQuery<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for ApiQuery<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> HttpResult<Self> {
        let Query(value) = Query::try_from_uri(&parts.uri).map_err(|rejection| {
            let text = rejection.body_text();
            let reason = text.trim_start_matches("Failed to deserialize query string: ");
            ApiError::bad_request(format!("query: {}", reason.replace(" field ", " parameter ")))
        })?;
        Ok(Self(value))
    }
}

/// The query type of operations that take no query parameters.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoParameters {}

/// Path parameters.
pub struct ApiPath<T>(pub T);

/// The path parameters of a registered cluster.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ClusterPath {
    /// The cluster's registered name or Kafka cluster id.
    pub cluster: String,
}

/// The path parameters of a node.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct NodePath {
    /// The node's name or id.
    pub node: String,
}

/// The path parameters of a certificate authority.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct AuthorityPath {
    /// The SHA-256 fingerprint of the authority's certificate, in hexadecimal.
    pub authority: String,
}

/// The path parameters of a collection on a destination cluster.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct DestinationPath {
    /// The destination's registered name or Kafka cluster id. List operations accept `-` for all clusters.
    pub cluster: String,
}

/// The path parameters of a link.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct LinkPath {
    /// The destination's registered name or Kafka cluster id. List operations accept `-` for all clusters.
    pub cluster: String,
    /// The link's name. The list of mirror topics accepts `-` for all links.
    pub link: String,
}

/// The path parameters of one config key of a link.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct LinkConfigPath {
    /// The destination's registered name or Kafka cluster id.
    pub cluster: String,
    /// The link's name.
    pub link: String,
    /// The key, such as `metadata.max.age.ms`.
    pub name: String,
}

/// The path parameters of a mirror topic.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct MirrorPath {
    /// The destination's registered name or Kafka cluster id.
    pub cluster: String,
    /// The link's name.
    pub link: String,
    /// The mirror topic's name at the destination.
    pub topic: String,
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for ApiPath<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> HttpResult<Self> {
        match Path::from_request_parts(parts, state).await {
            Ok(Path(value)) => Ok(Self(value)),
            Err(rejection) => Err(ApiError::invalid("path", rejection.body_text()).into()),
        }
    }
}
