//! Operations on several mirror topics at once: `mirrors:pause`, `mirrors:resume`, `mirrors:promote` and
//! `mirrors:failover`.
//!
//! Each topic has its own result row. An error for one topic does not affect the others.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::{StatusCode, Uri};
use catalog::stop::StopKind;
use catalog::{Action, Catalog, Command, Link, MirrorKey, MirrorTopic};
use consensus::SubmitError;
use futures_util::future::join_all;
use regex::RegexBuilder;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::error::{ApiError, ApiResult, IN_DOUBT};
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, LinkPath};
use crate::api::types::{AlterMirrorRow, AlterMirrors, AlteredMirrors, PageMetadata, Resource};
use crate::api::{Api, find_link, stop_forecast, views};
use crate::protection::Facts;

/// The maximum number of topics in one request. Each topic needs one durable write, which takes a fraction of
/// a millisecond.
const TOPICS_MAX: usize = 1_000;
/// The maximum number of actions that a request proposes at once. Raft applies them in batches, which saves time
/// because a node scans all of the link's topics after each batch.
const CONCURRENT_PROPOSALS_MAX: usize = 128;
/// The maximum compiled size of a name pattern. Patterns for Kafka topic names need far less.
const PATTERN_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ActionQuery {
    /// Validates the request without changing anything.
    validate_only: bool,
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct PromoteQuery {
    /// Validates the request without changing anything.
    validate_only: bool,
    /// Cancels a promotion that is still catching up.
    cancel: bool,
}

pub(crate) type LinkTarget = ApiPath<LinkPath>;
pub(crate) type AlterMirrorsResult = ApiResult<Json<AlteredMirrors>>;

/// Pauses mirror topics. Each one continues from the same offsets when it is resumed.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:pause",
    operation_id = "pauseMirrors",
    tag = "mirrors",
    params(LinkPath, ActionQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn pause(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    alter(&api, &uri, target, query, &body, None, |mirror| Action::PauseMirror { mirror }).await
}

/// Resumes paused mirror topics, and retries failed ones.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:resume",
    operation_id = "resumeMirrors",
    tag = "mirrors",
    params(LinkPath, ActionQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn resume(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    alter(&api, &uri, target, query, &body, None, |mirror| Action::ResumeMirror { mirror }).await
}

/// Promotes mirror topics to ordinary topics, after each has caught up with a source that is no longer
/// written to.
///
/// A promotion cannot be canceled once the mirror has caught up and begins to stop.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:promote",
    operation_id = "promoteMirrors",
    tag = "mirrors",
    params(LinkPath, PromoteQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn promote(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(PromoteQuery { validate_only, cancel }): ApiQuery<PromoteQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    let query = ActionQuery { validate_only };
    let action = |mirror| match cancel {
        true => Action::CancelPromotion { mirror },
        false => Action::PromoteMirror { mirror },
    };
    alter(&api, &uri, target, query, &body, (!cancel).then_some(StopKind::Promote), action).await
}

/// Turns mirror topics into ordinary topics immediately, with the records that they have. The source need not
/// be reachable.
///
/// A failover cannot be undone.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:failover",
    operation_id = "failOverMirrors",
    tag = "mirrors",
    params(LinkPath, ActionQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn failover(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(query): ApiQuery<ActionQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    alter(&api, &uri, target, query, &body, Some(StopKind::FailOver), |mirror| Action::FailOverMirror {
        mirror,
    })
    .await
}

pub(super) async fn alter(
    api: &Api,
    uri: &Uri,
    ApiPath(LinkPath { cluster, link }): LinkTarget,
    query: ActionQuery,
    body: &AlterMirrors,
    stop: Option<StopKind>,
    action: impl Fn(MirrorKey) -> Action,
) -> AlterMirrorsResult {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, &cluster, &link)?;
    let topics = select_topics(link, body, query.validate_only)?;
    let mut rows = TopicResults::new(api, (&applied.catalog, link), query.validate_only, topics.len());
    let mut actions = topics.into_iter().map(|topic| {
        let action = match link.mirrors.contains_key(topic.as_str()) {
            true => Ok(action(link.key(&topic.as_str().into()))),
            false => Err(ApiError::no_mirror(&topic, &link.name)),
        };
        (topic, action)
    });
    // The first topic goes alone, so that a fleet without a leader refuses the whole request.
    while actions.len() > 0 {
        let count = rows.data.len().clamp(1, CONCURRENT_PROPOSALS_MAX);
        let together = actions.by_ref().take(count).collect();
        rows.submit_together(together).await?;
    }
    Ok(match stop {
        Some(kind) => rows.into_page_of_stop(uri, kind).await,
        None => rows.into_page(uri),
    })
}

/// Submits one action for each topic of a request and collects the result rows.
pub(crate) struct TopicResults<'a> {
    pub api: &'a Api,
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub validate_only: bool,
    pub data: Vec<Resource<AlterMirrorRow>>,
    /// True if the request covers only one topic.
    is_single_topic: bool,
    /// True if submitting an earlier topic's action failed without a decision from the catalog.
    has_submit_error: bool,
    given_up: bool,
    /// The copy of the catalog to which a dry run applies its actions.
    trial: Option<Catalog>,
}

impl<'a> TopicResults<'a> {
    /// Creates an empty result for a request that covers `topics` topics.
    pub fn new(
        api: &'a Api,
        (catalog, link): (&'a Catalog, &'a Link),
        validate_only: bool,
        topics: usize,
    ) -> Self {
        let is_alone = topics == 1;
        Self {
            api,
            catalog,
            link,
            validate_only,
            data: vec![],
            is_single_topic: is_alone,
            has_submit_error: false,
            given_up: false,
            trial: None,
        }
    }

    /// Proposes `action` and adds the topic's result row. With `validate_only`, only checks that the catalog
    /// would accept the action.
    ///
    /// # Errors
    /// Fails the whole request if consensus is unavailable and this is the only topic. Also fails if this is
    /// the first topic and its action was certainly not applied, so that the request can be repeated
    /// unchanged.
    pub async fn submit(&mut self, topic: String, action: ApiResult<Action>) -> ApiResult<()> {
        self.submit_together(vec![(topic, action)]).await
    }

    /// Works like [`Self::submit`] for several topics, whose actions are proposed concurrently.
    async fn submit_together(&mut self, actions: Vec<(String, ApiResult<Action>)>) -> ApiResult<()> {
        if self.validate_only || self.given_up {
            for (topic, action) in actions {
                let outcome = action.and_then(|action| self.without_proposing(action));
                self.add_row(topic, outcome.err());
            }
            return Ok(());
        }
        let (api, had_submit_error) = (self.api, self.has_submit_error);
        let propose = |(topic, action): (String, ApiResult<Action>)| async move {
            match action {
                Ok(action) => (topic, Ok(api.propose(action).await)),
                Err(error) => (topic, Err(error)),
            }
        };
        for (topic, outcome) in join_all(actions.into_iter().map(propose)).await {
            let refusal = match outcome {
                Ok(Ok(_)) => None,
                Ok(Err(SubmitError::Refused(refusal))) => Some(refusal.into()),
                Ok(Err(other)) => {
                    let error = ApiError::from(other);
                    let is_in_doubt = error.code == IN_DOUBT;
                    if self.is_single_topic || self.data.is_empty() && !is_in_doubt {
                        return Err(error);
                    }
                    // The first unknown outcomes may be due to a Raft election, so the next topics are still
                    // tried and wait for the new leader. If those fail too, or if there is no leader, the
                    // remaining topics are skipped.
                    self.given_up |= had_submit_error || !is_in_doubt;
                    self.has_submit_error = true;
                    Some(error)
                }
                Err(error) => Some(error),
            };
            self.add_row(topic, refusal);
        }
        Ok(())
    }

    /// Returns the outcome of an action in a dry run, or after the request has given up.
    fn without_proposing(&mut self, action: Action) -> ApiResult<()> {
        if self.given_up {
            return Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "not attempted: the fleet did not respond for the preceding topics; repeat the request",
            ));
        }
        // A copy for each topic would make the time grow with the square of their number.
        let trial = self.trial.get_or_insert_with(|| self.catalog.clone());
        trial.apply(Command { at_ms: self.api.clock.now_ms(), action })?;
        Ok(())
    }

    fn add_row(&mut self, topic: String, refusal: Option<ApiError>) {
        let path = views::mirror_path(self.link, &topic);
        let mirror = self.link.mirrors.get(topic.as_str());
        let (uncleaned_fillers, follower_fillers) =
            mirror.map(|mirror| views::gaps::fillers(mirror, self.api.clock.now_ms())).unwrap_or_default();
        let row = AlterMirrorRow {
            uncleaned_fillers,
            follower_fillers,
            mirror_topic_name: topic,
            error_code: refusal.as_ref().map(|e| e.code),
            error_message: refusal.map(|e| e.message),
            ..AlterMirrorRow::default()
        };
        self.data.push(views::resource("KafkaAlterMirrorData", path, row));
    }

    pub fn into_page(self, uri: &Uri) -> Json<AlteredMirrors> {
        let metadata = PageMetadata { path: uri.to_string(), next: None };
        Json(AlteredMirrors {
            kind: "KafkaAlterMirrorDataList".into(),
            metadata,
            data: self.data,
            protection: None,
        })
    }

    /// Works like [`Self::into_page`]. A dry run also gets the assessment of the stop.
    pub async fn into_page_of_stop(self, uri: &Uri, kind: StopKind) -> Json<AlteredMirrors> {
        let Self { api, catalog, link, validate_only, .. } = self;
        let mut page = self.into_page(uri);
        if validate_only {
            let (link, snapshot) =
                stop_forecast::gather(api, catalog, link, &mirrors_of(link, &page), kind).await;
            let facts = Facts { catalog, link: &link, snapshot: &snapshot };
            page.protection = Some(facts.of_stop(&mirrors_of(&link, &page), kind).to_row(&link));
            for row in &mut page.data {
                let mirror = link.mirrors.get(row.body.mirror_topic_name.as_str());
                row.body.protection =
                    mirror.map(|mirror| facts.of_mirror(mirror).stopped_by(kind).to_row(&link));
            }
        }
        page
    }
}

fn mirrors_of<'a>(link: &'a Link, page: &AlteredMirrors) -> Vec<&'a MirrorTopic> {
    page.data
        .iter()
        .filter_map(|row| Some(&**link.mirrors.get(row.body.mirror_topic_name.as_str())?))
        .collect()
}

/// Returns the topics that the request selects. The limit on their number does not apply with
/// `validate_only`.
pub(crate) fn select_topics(
    link: &Link,
    body: &AlterMirrors,
    validate_only: bool,
) -> ApiResult<BTreeSet<String>> {
    select_names(link.mirrors.keys().map(|name| &**name), body, validate_only)
}

/// Works like [`select_topics`]. A pattern selects among `candidates`.
pub(crate) fn select_names<'a>(
    candidates: impl Iterator<Item = &'a str>,
    body: &AlterMirrors,
    validate_only: bool,
) -> ApiResult<BTreeSet<String>> {
    let topics: BTreeSet<String> = match (&body.mirror_topic_names, &body.mirror_topic_name_pattern) {
        (Some(names), None) if names.is_empty() => {
            return Err(ApiError::invalid("mirror_topic_names", "must contain at least one mirror topic"));
        }
        (Some(names), None) => names.iter().cloned().collect(),
        (None, Some(pattern)) => {
            let invalid = |e: regex::Error| ApiError::invalid("mirror_topic_name_pattern", e);
            // Compile the pattern without anchors first. An invalid pattern such as `a)|(b` would become
            // valid inside the group.
            let build = |text: &str| RegexBuilder::new(text).size_limit(PATTERN_BYTES_MAX).build();
            build(pattern).map_err(invalid)?;
            let anchored = build(&format!("^(?:{pattern})$")).map_err(invalid)?;
            let names = candidates.filter(|name| anchored.is_match(name));
            names.map(ToString::to_string).collect()
        }
        _ => {
            let message = "specify exactly one of mirror_topic_names and mirror_topic_name_pattern";
            return Err(ApiError::invalid("mirror_topic_names", message));
        }
    };
    if topics.len() > TOPICS_MAX && !validate_only {
        let message = format!(
            "the request selects {} topics, but the limit is {TOPICS_MAX}; list the topics by name in \
             several requests",
            topics.len()
        );
        return Err(ApiError::invalid("mirror_topic_names", message));
    }
    Ok(topics)
}
