//! Lets an operator dismiss the risk `FOREIGN_CONFIG` of a mirror topic.

use axum::http::Uri;
use catalog::Action;

use super::mirror_actions::{ActionQuery, AlterMirrorsResult, LinkTarget, alter};
use crate::api::Api;
use crate::api::extract::{ApiJson, ApiQuery, LinkPath};
use crate::api::types::{AlterMirrors, AlteredMirrors};

/// Removes the risk `FOREIGN_CONFIG` from mirror topics, after you have compared their records or accepted the loss.
///
/// The risk returns if a topic still has the foreign value. A stopped mirror keeps its risks.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:dismiss-foreign-config",
    operation_id = "dismissForeignConfigs",
    tag = "mirrors",
    params(LinkPath, ActionQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn dismiss(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    alter(&api, &uri, target, query, &body, None, |mirror| Action::DismissForeignConfig { mirror }).await
}
