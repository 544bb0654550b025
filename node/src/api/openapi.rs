//! Serves the OpenAPI 3.1 description of the API: `/openapi.json`.
//!
//! Paths, parameters and bodies come from the annotations on the handlers and types. This module adds the
//! parts that they share.

use std::sync::LazyLock;

use axum::http::header;
use axum::response::IntoResponse;
use utoipa::OpenApi as _;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{ContentBuilder, OpenApi, PathItem, Ref, RefOr, ResponseBuilder};

use super::documented_routes;
use super::types::ErrorBody;

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Lockstep",
        description = "Manages cluster links and mirror topics. Paths under /kafka/v3 follow Confluent's REST API v3 \
             for cluster links. The cluster in those paths is the destination."
    ),
    components(schemas(ErrorBody))
)]
struct BaseDescription;

/// Returns the description without any routes.
pub fn base() -> OpenApi {
    BaseDescription::openapi()
}

static DESCRIPTION: LazyLock<String> = LazyLock::new(|| {
    describe().to_pretty_json().expect("the description contains only JSON-compatible values")
});

/// Returns the complete description.
pub fn describe() -> OpenApi {
    let mut description = documented_routes().into_openapi();
    let operations = description.paths.paths.values_mut().flat_map(operations);
    operations.for_each(add_error_response);
    description
}

fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut Operation> {
    let PathItem { get, put, post, delete, patch, .. } = item;
    [get, put, post, delete, patch].into_iter().flatten()
}

fn add_error_response(operation: &mut Operation) {
    let body = ContentBuilder::new().schema(Some(Ref::from_schema_name("ErrorBody"))).build();
    let response = ResponseBuilder::new()
        .description(
            "An error, with its cause and the next step. A 503 response has a Retry-After header. Its \
             error_code is 50301 if the change may have been applied despite the error.",
        )
        .content("application/json", body)
        .build();
    operation.responses.responses.insert("default".to_owned(), RefOr::T(response));
}

/// Returns this OpenAPI description.
#[utoipa::path(
    get,
    path = "/openapi.json",
    operation_id = "showDescription",
    tag = "probes",
    responses((status = 200, description = "The description in OpenAPI 3.1 format.", body = serde_json::Value))
)]
pub async fn show() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DESCRIPTION.as_str())
}
