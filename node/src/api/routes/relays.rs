//! Creates, lists and deletes relays: `/lockstep/v1/relays`.

use axum::Json;
use axum::http::{StatusCode, Uri};
use catalog::{Action, Catalog};
use relay::Token;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::Api;
use crate::api::error::ApiResult;
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, NoParameters};
use crate::api::names::check_name;
use crate::api::paging::{self, PageQuery};
use crate::api::types::{CreateRelay, CreatedRelay, Page, RelayRow, RelayState, Resource};
use crate::api::views::{self, resource};

const KIND: &str = "LockstepRelay";

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RelayPath {
    /// The name of the relay.
    relay: String,
}

/// Returns the relays that the caller may see. The nodes are asked only if there is one.
pub(crate) async fn collect_rows(api: &Api, catalog: &Catalog) -> Vec<RelayRow> {
    let rows = views::relays::registered(catalog, &api.caller);
    if rows.is_empty() {
        return rows;
    }
    let snapshot = api.fleet.relay_hubs(catalog).await;
    rows.into_iter().map(|row| views::relays::observed(row, catalog, &snapshot)).collect()
}

fn relay_path(name: &str) -> String {
    format!("/lockstep/v1/relays/{name}")
}

/// Lists the relays, their processes and the nodes to which these are connected.
#[utoipa::path(
    get,
    path = "/lockstep/v1/relays",
    operation_id = "listRelays",
    tag = "relays",
    params(PageQuery),
    responses((status = 200, description = "The relays.", body = Page<RelayRow>))
)]
pub async fn list(
    api: Api,
    uri: Uri,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> ApiResult<Json<Page<RelayRow>>> {
    let rows =
        collect_rows(&api, &api.catalog().catalog).await.into_iter().map(|row| (row.name.clone(), row));
    let page = paging::select(rows, query.page_size, query.page_token.as_deref())?;
    Ok(Json(page.into_page(KIND, &uri, |row| resource(KIND, relay_path(&row.name), row))))
}

/// Creates a relay and returns its token.
#[utoipa::path(
    post,
    path = "/lockstep/v1/relays",
    operation_id = "createRelay",
    tag = "relays",
    request_body = CreateRelay,
    responses((status = 201, description = "The relay was created.", body = Resource<CreatedRelay>))
)]
pub async fn create(
    api: Api,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
    ApiJson(CreateRelay { name }): ApiJson<CreateRelay>,
) -> ApiResult<(StatusCode, Json<Resource<CreatedRelay>>)> {
    check_name("name", &name)?;
    let token = Token::new(name.as_str().into(), api.entropy.bytes());
    api.submit(Action::CreateRelay { name: token.name.clone(), keys: token.keys() }, false).await?;
    let applied = api.catalog();
    let addresses = &applied.catalog.relays.node_addresses;
    let silent = applied.catalog.nodes.iter().filter(|(id, _)| !addresses.contains_key(id));
    let warn = |node: &str| {
        format!(
            "node '{node}' announces no address for relays; start it with --relay-listen, and with \
             --relay-advertise if that is a wildcard address"
        )
    };
    let created = CreatedRelay {
        token: token.reveal(),
        addresses: addresses.values().map(ToString::to_string).collect(),
        warnings: silent.map(|(_, node)| warn(&node.name)).collect(),
        name,
    };
    Ok((StatusCode::CREATED, Json(resource(KIND, relay_path(&created.name), created))))
}

/// Deletes a relay and closes its connections, even if links use it. Those links resume when a relay of the same
/// name connects.
#[utoipa::path(
    delete,
    path = "/lockstep/v1/relays/{relay}",
    operation_id = "deleteRelay",
    tag = "relays",
    params(RelayPath),
    responses((status = 200, description = "The deleted relay, with the clusters and links that still name it.", body = Resource<RelayRow>))
)]
pub async fn delete(
    api: Api,
    ApiPath(RelayPath { relay: name }): ApiPath<RelayPath>,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> ApiResult<Json<Resource<RelayRow>>> {
    api.submit(Action::DeleteRelay { name: name.as_str().into() }, false).await?;
    let users = views::relays::registered(&api.catalog().catalog, &api.caller)
        .into_iter()
        .find(|row| row.name == name);
    let row = RelayRow { name, state: RelayState::Deleted, ..users.unwrap_or_default() };
    Ok(Json(resource(KIND, relay_path(&row.name), row)))
}
