//! Failback after a disaster: `mirrors:truncate-and-restore`.

use api_model::{AlteredMirrors, DivergentRecords, RestoreMirrors};
use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use operations::actions::failback::restore::{self, RestoreOptions};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::extract::{ApiPath, ApiQuery, Authenticated, LargeJson, LinkPath, MirrorPath};
use crate::api::response::HttpResult;
use crate::api::routes::mirror_actions::{AlterMirrorsResult, page_of};

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct RestoreQuery {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// The name of the reverse link. It is required if there are several reverse links and none has the same
    /// name as this link.
    pub back_link: Option<String>,
    /// Fills `partition_level_truncation_data` in the response.
    pub include_partition_level_truncation_data: bool,
}

/// Deletes the source topics of stopped mirrors and recreates them as mirror topics in the reverse direction.
///
/// Records that exist only in the source topics are lost. Committed offsets are saved and put back.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:truncate-and-restore",
    operation_id = "truncateAndRestoreMirrors",
    tag = "mirrors",
    params(LinkPath, RestoreQuery),
    request_body = RestoreMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn truncate_and_restore(
    Authenticated(api): Authenticated,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<RestoreQuery>,
    LargeJson(body): LargeJson<RestoreMirrors>,
) -> AlterMirrorsResult {
    let options = RestoreOptions {
        validate_only: query.validate_only,
        back_link: query.back_link.as_deref(),
        reports_partitions: query.include_partition_level_truncation_data,
    };
    Ok(page_of(&uri, restore::truncate_and_restore(&api, &cluster, &link, body, options).await?))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DivergentQuery {
    partition: u32,
    /// The first offset to read.
    offset: i64,
    /// The name of the reverse link, as in `mirrors:truncate-and-restore`.
    #[serde(default)]
    back_link: Option<String>,
    /// Reads the destination's topic instead. Of a failed mirror, it returns what the source may lack.
    #[serde(default)]
    destination: bool,
}

/// Reads records from either topic of a stopped mirror, or from a failed mirror, a few megabytes per request.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/divergent-records",
    operation_id = "listDivergentRecords",
    tag = "mirrors",
    params(MirrorPath, DivergentQuery),
    responses((status = 200, description = "The records, and the offset for the next request.", body = DivergentRecords))
)]
pub async fn divergent_records(
    Authenticated(api): Authenticated,
    ApiPath(MirrorPath { cluster, link, topic }): ApiPath<MirrorPath>,
    ApiQuery(DivergentQuery { partition, offset, back_link, destination }): ApiQuery<DivergentQuery>,
) -> HttpResult<impl IntoResponse> {
    let back_link = back_link.as_deref();
    let json = match destination {
        true => restore::destination_records(&api, &cluster, &link, &topic, partition, offset).await?,
        false => {
            restore::divergent_records(&api, &cluster, &link, &topic, back_link, partition, offset).await?
        }
    };
    Ok(([(CONTENT_TYPE, "application/json")], json))
}
