//! `mirrors:truncate-and-restore`, which Confluent's clients send to the cluster whose topic is cut.
//!
//! That cluster is the former source. The operation takes the request at the other cluster, where
//! the stopped mirror is. The link in this path is therefore the operation's `back_link`.

use std::collections::BTreeMap;

use api_model::{AlterMirrorRow, AlterMirrors, Page, RestoreMirrors};
use axum::Json;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use operations::actions::failback::restore::{self, RestoreOptions};
use operations::actions::topic_results::select_names;
use operations::api::find_link;
use operations::error::{ApiError, ApiResult};
use operations::views;
use serde::Deserialize;

use super::address::Address;
use super::mirrors::with_lags;
use super::rows::ActionResult;
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, Authenticated, LinkPath};
use crate::api::response::HttpResult;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Query {
    validate_only: bool,
    include_partition_level_truncation_data: bool,
}

/// The stopped mirrors at the remote cluster, by the name of their source topic on this cluster.
type StoppedMirrors<'a> = BTreeMap<&'a str, Vec<(&'a Link, &'a MirrorTopic)>>;

pub async fn truncate_and_restore(
    Authenticated(api): Authenticated,
    address: Address,
    ApiPath(LinkPath { cluster, link }): ApiPath<LinkPath>,
    ApiQuery(query): ApiQuery<Query>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> HttpResult<Json<Page<ActionResult>>> {
    let applied = api.catalog();
    let back = find_link(&applied.catalog, &cluster, &link)?;
    // The path has not shown that the caller may act on the cluster with the stopped mirrors.
    api.caller.require_source(&applied.catalog, back)?;
    let stopped = stopped_mirrors(&applied.catalog, back);
    let mut results: BTreeMap<String, ApiResult<AlterMirrorRow>> = BTreeMap::new();
    // The topics on this cluster, by the link and the name of their stopped mirror.
    let mut requests: BTreeMap<(&str, &str), BTreeMap<String, String>> = BTreeMap::new();
    for topic in select_names(stopped.keys().copied(), &body, false)? {
        match choose_mirror(&stopped, back, &topic) {
            Ok((forward, mirror)) => {
                let topics = requests.entry((&*forward.destination, &*forward.name)).or_default();
                topics.insert(mirror.name.to_string(), topic);
            }
            Err(error) => {
                results.insert(topic, Err(error));
            }
        }
    }
    let options = RestoreOptions {
        validate_only: query.validate_only,
        back_link: Some(&link),
        reports_partitions: query.include_partition_level_truncation_data,
    };
    let is_only_request = requests.len() == 1;
    for ((cluster, forward), mut topics) in requests {
        let mirror_topic_names = Some(topics.keys().cloned().collect());
        let body = RestoreMirrors { mirror_topic_names, ..RestoreMirrors::default() };
        match restore::truncate_and_restore(&api, cluster, forward, body, options).await {
            Ok(outcomes) => {
                for row in outcomes.rows {
                    results.extend(
                        topics.remove(&row.body.mirror_topic_name).map(|topic| (topic, Ok(row.body))),
                    );
                }
            }
            Err(error) if is_only_request => return Err(error.into()),
            Err(error) => results.extend(topics.into_values().map(|topic| (topic, Err(error.clone())))),
        }
    }
    let rows = results.into_iter().map(|(topic, result)| {
        let row = result.unwrap_or_else(|error| AlterMirrorRow {
            error_code: Some(error.code),
            error_message: Some(error.message),
            ..AlterMirrorRow::default()
        });
        let path = views::mirror_path(back, &topic);
        views::resource("KafkaAlterMirrorData", path, AlterMirrorRow { mirror_topic_name: topic, ..row })
    });
    let rows = rows.collect();
    Ok(Json(with_lags(&api, &address, &link, rows).await))
}

/// Returns the stopped mirrors of the links that lead in the opposite direction of `back`.
fn stopped_mirrors<'a>(catalog: &'a Catalog, back: &Link) -> StoppedMirrors<'a> {
    let mut stopped = StoppedMirrors::new();
    for link in catalog.routes().opposite(back) {
        for mirror in link.mirrors.values().filter(|mirror| mirror.status == MirrorStatus::Stopped) {
            stopped.entry(&*mirror.source_topic).or_default().push((link, &**mirror));
        }
    }
    stopped
}

/// Returns the stopped mirror from which `topic` is restored. The other half of a bidirectional link goes first.
fn choose_mirror<'a>(
    stopped: &StoppedMirrors<'a>,
    back: &Link,
    topic: &str,
) -> ApiResult<(&'a Link, &'a MirrorTopic)> {
    let mut candidates = stopped.get(topic).cloned().unwrap_or_default();
    if candidates.iter().any(|(link, _)| link.name == back.name) {
        candidates.retain(|(link, _)| link.name == back.name);
    }
    match candidates[..] {
        [only] => Ok(only),
        [] => Err(ApiError::no_topic(format!(
            "the source of link '{}' has no STOPPED mirror of topic '{topic}'; fail the mirror over first, and send \
             this request to the cluster that was its source",
            back.name
        ))),
        _ => {
            let message = format!(
                "the source of link '{}' has several STOPPED mirrors of topic '{topic}'; choose one with 'lockstep \
                 mirror truncate-and-restore'",
                back.name
            );
            Err(ApiError::conflict(message))
        }
    }
}
