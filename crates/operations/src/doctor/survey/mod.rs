//! Surveys two clusters for `lockstep check`.
//!
//! It registers them and their link in a fleet without a data plane, and then runs the plan of a dry run and the checks of
//! the doctor. `report` has the result, and `anonymous` the part of it without names. `existing` recognises the links that
//! already run, and `volume` estimates the traffic.

mod anonymous;
mod existing;
mod report;
mod volume;

use std::time::Duration;

use actors::lifecycle::auto_create::preview::{self, Preview};
use actors::sync::visibility;
use api_model::{ConfigEntry, CreateCluster, CreateLinkRequest, Selection, Severity};
use catalog::{Catalog, Link};
use data_path::config::auto_create::filters_of;
use futures_util::future::BoxFuture;
use kafka::Client;
use settings::selection::add_exclusions;
use settings::validate::{Dialect, SOURCE_CLUSTER};
use tokio::time::Instant;

use self::existing::Existing;
pub use self::report::{ExistingLink, Obstacle, Survey, SurveyedCluster};
pub use self::volume::Volume;
use super::facts::{ClusterFacts, LinkFacts, Planned, Scope};
use super::gather::{self, within};
use super::grants::{self, Coverage};
use super::reach::Target;
use super::{QUESTIONS_TIMEOUT, TRIAL_TIMEOUT, ask_clusters, checks, try_and_store};
use crate::actions::links::{self, CreateOptions};
use crate::actions::{ChangeOptions, clusters, link_access};
use crate::api::{Api, find_link};
pub use crate::views::fills::ASSUMED_BYTES_PER_SECOND;
use crate::views::fills::Preparing;
use crate::views::link_plan;

/// No HTTP request waits for this plan, so it gets ten times as long as that of a dry run.
const PLAN_TIMEOUT: Duration = Duration::from_secs(300);

pub struct Request {
    pub source: CreateCluster,
    pub destination: CreateCluster,
    pub link: String,
    pub selection: Selection,
    /// Tries the destination on a scratch topic. Nothing else changes a cluster.
    pub runs_trial: bool,
}

/// `api` must have an empty catalog and no data plane, as [`Api::in_memory`] has.
pub fn run(api: &Api, request: Request) -> BoxFuture<'_, Survey> {
    Box::pin(async move {
        let mut survey = Survey::default();
        survey.source = register(api, &request.source, Obstacle::Source, &mut survey).await;
        survey.destination = register(api, &request.destination, Obstacle::Destination, &mut survey).await;
        if survey.obstacles.is_empty()
            && let Err(why) = Box::pin(add_link(api, &request, &mut survey)).await
        {
            survey.obstacles.insert(Obstacle::Link, why);
        }
        survey
    })
}

async fn register(
    api: &Api,
    cluster: &CreateCluster,
    obstacle: Obstacle,
    survey: &mut Survey,
) -> Option<SurveyedCluster> {
    let options = ChangeOptions { validate_only: false, should_probe: true };
    match clusters::create(api, cluster.clone(), options).await {
        Ok(row) => Some(SurveyedCluster::of(&ClusterFacts {
            name: Some(cluster.name.clone()),
            capabilities: api.catalog().catalog.capabilities_of(&row.body.cluster_id).clone(),
            ..ClusterFacts::default()
        })),
        // The catalog has no other cluster than the source.
        Err(error) if error.code == api_model::error::EXISTS => {
            let message = "bootstrap.servers: the source and the destination lead to one Kafka cluster; correct one \
                 of the two addresses";
            survey.obstacles.insert(obstacle, message.to_owned());
            None
        }
        Err(error) => {
            survey.obstacles.insert(obstacle, error.message);
            None
        }
    }
}

async fn add_link(api: &Api, request: &Request, survey: &mut Survey) -> Result<(), String> {
    let body = CreateLinkRequest {
        configs: vec![ConfigEntry { name: SOURCE_CLUSTER.to_owned(), value: request.source.name.clone() }],
        selection: Some(request.selection.clone()),
        ..CreateLinkRequest::default()
    };
    let options = CreateOptions {
        validate_only: false,
        should_probe: true,
        half: false,
        is_survey: true,
        dialect: Dialect::Lockstep,
    };
    let created =
        links::submit(api, &request.destination.name, Some(&request.link), body, options, false).await;
    survey.warnings = created.map_err(|error| error.message)?.body.warnings;
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = find_link(catalog, &request.destination.name, &request.link).map_err(|error| error.message)?;
    let (source, destination) =
        api.clients.separate().both(catalog, link).map_err(|error| error.to_string())?;
    let existing = Box::pin(Existing::read(api, catalog, link, &source, survey)).await;
    let mut link = Link::clone(link);
    if let Some(running) = existing.named(&request.link) {
        add_exclusions(&mut link.configs, &running.configs);
    }
    let link = &link;
    survey.link_configs = Some(link.own_configs());

    let mut facts = LinkFacts {
        source: gather::connect(api, catalog, Target::Cluster(request.source.name.clone()), &source).await,
        destination: gather::connect(
            api,
            catalog,
            Target::Cluster(request.destination.name.clone()),
            &destination,
        )
        .await,
        ..LinkFacts::default()
    };
    // The caller has supplied the logins, so their user names are no secret.
    facts.source.shows_principal = true;
    facts.destination.shows_principal = true;
    if request.runs_trial {
        let trial =
            Box::pin(try_and_store(api, &destination, &link.destination_cluster_id, &mut facts.destination));
        if let Err(why) = within(Instant::now() + TRIAL_TIMEOUT, trial).await {
            survey.obstacles.insert(Obstacle::Trial, format!("the trial has no result: {why}"));
        }
    }

    // The plan depends on the result of the trial.
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let mut planned = Planned { topics: Vec::new(), hidden: Vec::new(), wants_trial: request.runs_trial };
    match link_access::hidden(&source, link, Instant::now() + QUESTIONS_TIMEOUT).await {
        Ok(hidden) => planned.hidden = hidden,
        Err(why) => survey.add_unchecked(why),
    }
    survey.obstacles.extend(visibility::describe(&planned.hidden).map(|text| (Obstacle::Hidden, text)));
    planned.topics.extend(survey.existing_links.iter().flat_map(|link| link.topics.clone()));
    if let Some(preview) = Box::pin(add_plan(api, catalog, link, &existing, &destination, survey)).await {
        survey.volume = Some(volume::estimate(&source, &preview, api.clock.now_ms(), survey).await);
        planned.topics.extend(preview.mirrors.into_iter().map(|mirror| mirror.source_topic));
        planned.topics.extend(preview.refused.into_keys().chain(preview.not_checked.into_keys()));
    }
    let scope = Scope { planned: Some(planned), ..Scope::new(catalog, link, None) };
    Box::pin(ask_clusters(api, &scope, &source, &destination, &mut facts)).await;
    add_checks(&scope, &facts, survey);
    Ok(())
}

async fn add_plan(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    existing: &Existing,
    destination: &Client,
    survey: &mut Survey,
) -> Option<Preview> {
    let link = &existing.with_mirrors(link);
    let filters = filters_of(link).unwrap_or_default();
    let mut preview =
        match preview::read(&api.clients, catalog, link, &filters, Instant::now() + PLAN_TIMEOUT).await {
            Ok(preview) => preview,
            Err(why) => {
                survey.add_unchecked(format!("the source's topics could not be listed: {why}"));
                return None;
            }
        };
    if !preview.conflicts.is_empty() {
        existing.explain(&mut preview.conflicts, destination).await;
        survey
            .obstacles
            .insert(Obstacle::Conflicts, "the destination already has some of the topics".to_owned());
    }
    if !preview.refused.is_empty() {
        survey.obstacles.insert(Obstacle::Refused, "some topics cannot be mirrored".to_owned());
    }
    if !preview.not_checked.is_empty() {
        survey.add_unchecked("some topics were not checked".to_owned());
    }
    survey.plan = Some(link_plan::row(&preview, Preparing::Offered));
    Some(preview)
}

fn add_checks(scope: &Scope<'_>, facts: &LinkFacts, survey: &mut Survey) {
    survey.source = Some(SurveyedCluster::of(&facts.source));
    survey.destination = Some(SurveyedCluster::of(&facts.destination));
    survey.missing_grants = Some(grants::printed_for_link(scope, facts, Coverage::Missing));
    for cluster in [&facts.source, &facts.destination] {
        if cluster.lacks_essentials() {
            survey.obstacles.insert(Obstacle::Grants, "the link lacks grants".to_owned());
        }
        if let Some(why) = &cluster.probe_failure {
            survey.add_unchecked(format!("not all permissions at {} were checked: {why}", cluster.label()));
        }
    }
    survey.findings = checks::planned_link(scope, facts);
    for finding in &mut survey.findings {
        // Lockstep's own commands need a node and a link.
        finding.commands.retain(|command| !command.starts_with("lockstep "));
    }
    if survey.findings.iter().any(|finding| finding.severity == Severity::Error) {
        survey.obstacles.insert(Obstacle::Findings, "a check has found an error".to_owned());
    }
}
