//! The way back after a disaster: `mirrors:truncate-and-restore`. The former source has what its mirror never got; it is
//! deleted and mirrored anew. What only it has can be read before.

use actors::preflight::divergent::KeptRecord;
use actors::preflight::fail_back::{Overlap, Planned, Wish};
use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use catalog::Action;
use catalog::fail_back::Way;
use serde::Deserialize;
use utoipa::IntoParams;

use super::error::{ApiError, ApiResult};
use super::extract::{ApiJson, ApiPath, ApiQuery, LinkPath, MirrorPath};
use super::fail_back::{FailBackQuery, look, sides};
use super::mirror_actions::{Answer, Rows, Target, topics};
use super::rows::path_of;
use super::types::{
    AlterMirrorRow, AlterMirrors, DivergentPartition, DivergentRecords, Page, RecordHeader, RecordRow,
    RestoreMirrors,
};
use super::{Api, find_link};

/// Deletes the topics that were the sources of mirrors that have stopped, with what only they have, and mirrors them anew.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:truncate-and-restore",
    operation_id = "truncateAndRestoreMirrors",
    tag = "mirrors",
    params(LinkPath, FailBackQuery),
    request_body = RestoreMirrors,
    responses((status = 200, description = "a row per topic, with its own error", body = Page<AlterMirrorRow>))
)]
pub async fn truncate_and_restore(
    State(api): State<Api>,
    uri: Uri,
    ApiPath(LinkPath { cluster, link }): Target,
    ApiQuery(query): ApiQuery<FailBackQuery>,
    ApiJson(body): ApiJson<RestoreMirrors>,
) -> Answer {
    let RestoreMirrors { mirror_topic_names, mirror_topic_name_pattern, source_log_ends, skip_comparison } =
        body;
    let applied = api.catalog();
    let (catalog, validate_only) = (&applied.catalog, query.validate_only);
    let link = find_link(catalog, &cluster, &link)?;
    let topics = topics(link, &AlterMirrors { mirror_topic_names, mirror_topic_name_pattern }, false)?;
    let mut rows = Rows::new(&api, (catalog, link), validate_only, topics.len());
    let wish = Wish { way: Way::Restore, compares: !skip_comparison };
    for (topic, asked) in look(&api, catalog, link, topics, query.back_link.as_deref(), wish).await {
        let shown = asked.as_ref().ok().map(partitions);
        let new_mirror =
            asked.as_ref().ok().and_then(|planned| path_of(catalog, &planned.asked.mirror.mirror));
        let asked = asked.and_then(|Planned { asked, .. }| match source_log_ends.get(&topic) {
            Some(ends) if *ends != asked.ends => Err(ApiError::new(
                StatusCode::CONFLICT,
                format!("the source of mirror topic '{topic}' was written to meanwhile: look again at what would go"),
            )),
            _ => Ok(asked),
        });
        rows.carry_out(topic, asked.map(Action::FailBack)).await?;
        if let Some(row) = rows.data.last_mut() {
            row.body.source_partitions = shown;
            row.body.reversed_mirror = new_mirror.filter(|_| row.body.error_code.is_none());
        }
    }
    Ok(rows.into_page(&uri))
}

fn partitions(Planned { asked, overlaps }: &Planned) -> Vec<DivergentPartition> {
    let partition = |(partition, (overlap, end)): (u32, (&Overlap, &i64))| DivergentPartition {
        partition,
        log_start_offset: overlap.log_start,
        mirrored_start_offset: overlap.mirrored.start,
        mirrored_end_offset: overlap.mirrored.end,
        log_end_offset: *end,
    };
    (0..).zip(overlaps.iter().zip(&asked.ends)).map(partition).collect()
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DivergentQuery {
    partition: u32,
    /// From this one on.
    offset: i64,
    /// As for a restore.
    #[serde(default)]
    back_link: Option<String>,
}

/// Records of a topic that was the source of a mirror that has stopped: some megabytes at a time.
#[utoipa::path(
    get,
    path = "/lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/divergent-records",
    operation_id = "listDivergentRecords",
    tag = "mirrors",
    params(MirrorPath, DivergentQuery),
    responses((status = 200, description = "the next records", body = DivergentRecords))
)]
pub async fn divergent_records(
    State(api): State<Api>,
    ApiPath(MirrorPath { cluster, link, topic }): ApiPath<MirrorPath>,
    ApiQuery(DivergentQuery { partition, offset, back_link }): ApiQuery<DivergentQuery>,
) -> ApiResult<Json<DivergentRecords>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let sides = sides(&applied.catalog, link, &topic, back_link.as_deref(), Way::Restore)?;
    let found = api.preflight.divergent(&applied.catalog, sides, partition, offset).await?;
    let records = found.records.into_iter().map(|record| row(partition, record)).collect();
    Ok(Json(DivergentRecords { records, next_offset: found.next_offset }))
}

fn row(partition: u32, record: KeptRecord) -> RecordRow {
    let KeptRecord { offset, timestamp_ms, key, value, headers, is_transactional } = record;
    let text = |bytes: Vec<u8>| STANDARD.encode(bytes);
    let header = |(key, value): (Vec<u8>, Option<Vec<u8>>)| RecordHeader {
        key: String::from_utf8_lossy(&key).into_owned(),
        value: value.map(text),
    };
    RecordRow {
        partition,
        offset,
        timestamp_ms,
        key: key.map(text),
        value: value.map(text),
        headers: headers.into_iter().map(header).collect(),
        transactional: is_transactional,
    }
}
