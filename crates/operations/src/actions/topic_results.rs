//! Selects the topics of an operation, submits an action for each, and collects the results.
//!
//! Each topic has its own result row. An error for one topic does not affect the others.

use std::collections::BTreeSet;

use api_model::error::IN_DOUBT;
use api_model::{AlterMirrorRow, AlterMirrors, Protection, Resource};
use assessment::protection::{Facts, RESTART_ADVICE, lands_on_cut, split_warning};
use catalog::stop::StopKind;
use catalog::{Action, Catalog, Command, Link, MirrorTopic};
use consensus::SubmitError;
use futures_util::future::join_all;
use regex::RegexBuilder;

use super::clients::{self, ClientFacts};
use super::stop_forecast;
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views;

/// The maximum number of topics in a request that checks each topic against the clusters before it responds.
const TOPICS_MAX: usize = 1_000;
/// The maximum compiled size of a name pattern. Patterns for Kafka topic names need far less.
const PATTERN_BYTES_MAX: usize = 1024 * 1024;

/// The result of an operation on several mirror topics.
pub struct TopicOutcomes {
    /// One row for each topic, with its own error.
    pub rows: Vec<Resource<AlterMirrorRow>>,
    /// In the dry run of a stop, the assessment of all selected topics.
    pub protection: Option<Protection>,
}

/// Submits one action for each topic of a request and collects the result rows.
pub struct TopicResults<'a> {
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
        catalog: &'a Catalog,
        link: &'a Link,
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
    pub async fn submit_together(&mut self, actions: Vec<(String, ApiResult<Action>)>) -> ApiResult<()> {
        if self.validate_only || self.given_up {
            for (topic, action) in actions {
                let outcome = action.and_then(|action| self.without_proposing(action));
                self.add_row(topic, outcome.err());
            }
            return Ok(());
        }
        let api = self.api;
        let had_submit_error = self.has_submit_error;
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
                    let error = ApiError::from(other.clone());
                    let is_in_doubt = error.code == IN_DOUBT;
                    if self.is_single_topic || self.data.is_empty() && !is_in_doubt {
                        return Err(self.api.explain(other).await);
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
            return Err(ApiError::not_attempted(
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

    pub fn finish(self) -> TopicOutcomes {
        TopicOutcomes { rows: self.data, protection: None }
    }

    /// Works like [`Self::finish`]. A dry run also gets the assessment of the stop.
    pub async fn finish_stop(self, kind: StopKind) -> TopicOutcomes {
        let Self { api, catalog, link, validate_only, .. } = self;
        let mut outcomes = self.finish();
        if validate_only {
            let (mut link, snapshot) =
                stop_forecast::gather(api, catalog, link, &mirrors_of(link, &outcomes), kind).await;
            let facts = Facts { catalog, link: &link, snapshot: &snapshot };
            let mirrors = mirrors_of(&link, &outcomes);
            let clients = match outcomes.rows.iter().any(|row| row.body.error_code.is_none()) {
                true => clients::before_stop(api, facts, &mirrors, kind).await,
                false => ClientFacts::default(),
            };
            clients.update(&mut link, api.clock.now_ms());
            let mirrors = mirrors_of(&link, &outcomes);
            outcomes.add_forecast(
                Facts { catalog, link: &link, snapshot: &snapshot },
                &mirrors,
                kind,
                clients,
            );
        }
        outcomes
    }
}

impl TopicOutcomes {
    /// Adds warnings that concern all topics, so one row carries them.
    pub(super) fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        if let Some(row) = self.rows.iter_mut().find(|row| row.body.error_code.is_none()) {
            row.body.warnings.extend(warnings);
        }
    }

    /// Adds the assessment of the stop. It comes from the same facts as the plan of a whole link's stop.
    fn add_forecast(
        &mut self,
        facts: Facts<'_>,
        mirrors: &[&MirrorTopic],
        kind: StopKind,
        clients: ClientFacts,
    ) {
        let link = facts.link;
        let lands =
            kind == StopKind::FailOver && lands_on_cut(link, mirrors.iter().map(|mirror| &*mirror.name));
        let whole = facts.of_stop(mirrors, kind);
        self.protection = Some(whole.to_row(link));
        let report = facts.report();
        for row in &mut self.rows {
            let mirror = link.mirror_or_copy(row.body.mirror_topic_name.as_str());
            row.body.protection = mirror.map(|mirror| {
                report.of_mirror_in_stop(mirror, lands, whole.cut.clone()).stopped_by(kind).to_row(link)
            });
            let failing = mirror.filter(|_| kind == StopKind::FailOver).map(|mirror| &**mirror);
            row.body.warnings.extend(split_warning(facts.catalog, link, failing));
            row.body.warnings.extend(whole.cut.is_some().then(|| RESTART_ADVICE.to_owned()));
        }
        self.warn(clients.warnings);
        self.warn(clients.comparison.iter().flat_map(views::clients::routine_warnings));
    }
}

fn mirrors_of<'a>(link: &'a Link, outcomes: &TopicOutcomes) -> Vec<&'a MirrorTopic> {
    outcomes
        .rows
        .iter()
        .filter_map(|row| Some(&**link.mirror_or_copy(row.body.mirror_topic_name.as_str())?))
        .collect()
}

/// Returns the topics that the request selects. The limit on their number does not apply with
/// `is_unlimited`.
pub fn select_topics(link: &Link, body: &AlterMirrors, is_unlimited: bool) -> ApiResult<BTreeSet<String>> {
    select_names(link.listed_mirrors().map(|mirror| &*mirror.name), body, is_unlimited)
}

/// Works like [`select_topics`]. A pattern selects among `candidates`.
pub fn select_names<'a>(
    candidates: impl Iterator<Item = &'a str>,
    body: &AlterMirrors,
    is_unlimited: bool,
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
    if topics.len() > TOPICS_MAX && !is_unlimited {
        let message = format!(
            "the request selects {} topics, but the limit is {TOPICS_MAX}; list the topics by name in \
             several requests",
            topics.len()
        );
        return Err(ApiError::invalid("mirror_topic_names", message));
    }
    Ok(topics)
}
