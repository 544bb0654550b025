//! Serves the OpenAPI 3.1 description of the API: `/openapi.json`.
//!
//! Paths, parameters and bodies come from the annotations on the handlers and types. This module adds the
//! parts that they share.

use std::sync::LazyLock;

use api_model::ErrorBody;
use axum::http::{Method, header};
use axum::response::IntoResponse;
use operations::caller::Role;
use utoipa::OpenApi as _;
use utoipa::openapi::path::Operation;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{ContentBuilder, OpenApi, PathItem, Ref, RefOr, ResponseBuilder};

use super::auth::permissions::{self, Permission};
use super::documented_routes;

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Lockstep",
        description = "Manages cluster links and mirror topics. Paths under /kafka/v3 follow Confluent's REST API v3 \
             for cluster links. The cluster in those paths is the destination. Confluent's own clients use \
             the address /confluent/{cluster}, which Confluent's description covers. A list is whole unless the \
             request has page_size. A later version may add fields to responses, and words to enumerations."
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

/// The security schemes, each with its name and description.
const SCHEMES: [(&str, HttpAuthScheme, &str); 2] = [
    ("basic", HttpAuthScheme::Basic, "The name of an API key as the user, and its secret as the password."),
    (
        "bearer",
        HttpAuthScheme::Bearer,
        "An API key as NAME:SECRET, only its secret, or a token of the node's OIDC issuer.",
    ),
];

const ANY_ERROR: &str = "An error, with its cause and the next step. A 503 response has a Retry-After header. Its \
     error_code is 50301 if the change may have been applied despite the error.";

/// The responses that every route that needs a key can have.
const REFUSALS: [(&str, &str); 3] = [
    ("401", "The node requires an API key or a token, and the request has no valid one."),
    ("403", "The key's role or clusters do not permit the request, or a foreign web page sent it."),
    ("429", "The key is invalid, and the client has sent too many invalid keys. See the Retry-After header."),
];

/// Returns the complete description.
pub fn describe() -> OpenApi {
    let mut description = documented_routes().into_openapi();
    let components = description.components.get_or_insert_with(Default::default);
    for (name, scheme, text) in SCHEMES {
        let http = HttpBuilder::new().scheme(scheme).description(Some(text)).build();
        components.add_security_scheme(name, SecurityScheme::Http(http));
    }
    for (path, item) in &mut description.paths.paths {
        for (method, operation) in operations(item) {
            add_error_response(operation, "default", ANY_ERROR);
            if let Some(Permission::Key(role, _)) = permissions::of(&method, path) {
                add_security(operation, role);
            }
        }
    }
    description
}

fn operations(item: &mut PathItem) -> impl Iterator<Item = (Method, &mut Operation)> {
    let PathItem { get, put, post, delete, patch, .. } = item;
    let methods = [Method::GET, Method::PUT, Method::POST, Method::DELETE, Method::PATCH];
    let all = methods.into_iter().zip([get, put, post, delete, patch]);
    all.filter_map(|(method, operation)| Some((method, operation.as_mut()?)))
}

/// Describes an operation that needs a key. OpenAPI 3.1 lets a requirement name the role that it needs.
fn add_security(operation: &mut Operation, role: Role) {
    let requirements = SCHEMES.map(|(name, ..)| SecurityRequirement::new(name, [role.name()]));
    operation.security = Some(requirements.into());
    for (status, text) in REFUSALS {
        add_error_response(operation, status, text);
    }
}

fn add_error_response(operation: &mut Operation, status: &str, text: &str) {
    let body = ContentBuilder::new().schema(Some(Ref::from_schema_name("ErrorBody"))).build();
    let response = ResponseBuilder::new().description(text).content("application/json", body).build();
    operation.responses.responses.insert(status.to_owned(), RefOr::T(response));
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
