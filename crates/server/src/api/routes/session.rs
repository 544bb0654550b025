//! Tells the caller who it is: `/lockstep/v1/session`.

use axum::Json;
use operations::caller::Role;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::extract::{ApiQuery, Authenticated, NoParameters};

/// The caller of a request.
#[derive(Debug, Serialize, ToSchema)]
pub struct SessionBody {
    /// The name of the API key, or `oidc:NAME` for a token. Null if the node requires neither.
    #[schema(required = true)]
    name: Option<String>,
    role: Role,
    /// The destination clusters to which the key is limited. Null if the key is valid for all clusters.
    #[schema(required = true)]
    clusters: Option<Vec<String>>,
    /// The source clusters to which the key is limited. Absent if the key may read from every source.
    #[serde(skip_serializing_if = "Option::is_none")]
    sources: Option<Vec<String>>,
    /// The links that the caller may see. Absent if there is none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    links: Vec<SessionLink>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct SessionLink {
    link_name: String,
    destination_cluster: String,
}

/// Returns the name, role, clusters and links of the caller's API key or token.
#[utoipa::path(
    get,
    path = "/lockstep/v1/session",
    operation_id = "showSession",
    tag = "fleet",
    responses((status = 200, description = "The caller. On a node without API keys, every caller is an admin.", body = SessionBody))
)]
pub async fn show(
    Authenticated(api): Authenticated,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> Json<SessionBody> {
    Json(SessionBody {
        name: api.caller.name.as_deref().map(str::to_owned),
        role: api.caller.role,
        clusters: api.caller.clusters.as_deref().map(<[String]>::to_vec),
        sources: api.caller.sources.as_deref().map(<[String]>::to_vec),
        links: Vec::from_iter(
            operations::api::visible_links(&api.catalog().catalog, &api.caller).iter().map(|link| {
                SessionLink {
                    link_name: link.name.to_string(),
                    destination_cluster: link.destination.to_string(),
                }
            }),
        ),
    })
}
