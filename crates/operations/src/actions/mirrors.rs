//! Creates, lists and describes mirror topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actors::lifecycle::preflight::{MirrorPlan, MirrorRequest, PreflightError};
use api_model::names::check_topic;
use api_model::states::MirrorStatus;
use api_model::{
    CreateMirror, CreateMirrors, CreatedMirrorRow, CreatedMirrors, MirrorPlanBody, MirrorRow,
    PlannedAdoption, PlannedPartition, Resource,
};
use assessment::protection::Facts;
use assessment::snapshot::FleetSnapshot;
use catalog::command::NewMirror;
use catalog::{Action, Catalog, Link, MirrorTopic, TopicId};
use data_path::config::fill_rates::LONG_FILL;
use futures_util::future::{BoxFuture, join_all};
use settings::validate;
use tokio::time::Instant;

use crate::api::paging::{self, PageQuery, SelectedPage};
use crate::api::preflight::{CHECK_TIMEOUT, either_cluster_of, within};
use crate::api::{ALL, Api, find_link, links_on};
use crate::error::{ApiError, ApiResult};
use crate::views::{self, events};

/// The timeout for planning a set of new mirrors. The CLI waits ten minutes for that request.
const SET_TIMEOUT: Duration = Duration::from_secs(480);

/// The result of a request to create a mirror topic.
pub enum Creation {
    /// The request was a dry run.
    Planned(Box<MirrorPlanBody>),
    Created(Box<Resource<MirrorRow>>),
    /// Another request deleted the mirror right after it was created.
    AlreadyDeleted {
        warnings: Vec<String>,
    },
}

impl Creation {
    pub fn warnings(&self) -> &[String] {
        match self {
            Self::Planned(plan) => &plan.warnings,
            Self::Created(row) => &row.body.warnings,
            Self::AlreadyDeleted { warnings } => warnings,
        }
    }
}

/// Creates a mirror topic. With `validate_only`, returns its plan instead.
pub fn create<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    body: CreateMirror,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<Creation>> {
    Box::pin(async move {
        let applied = api.catalog();
        let link = find_link(&applied.catalog, cluster, link)?;
        let request = read_request(link, body, validate_only)?;
        check_name_is_free(api, &applied.catalog, link, &request)?;
        api.prepare_destination(link).await?;
        let with_trial = api.catalog();
        let plan = api.planner.plan(&api.clients, &with_trial.catalog, link, &request);
        let mut plan = within(CHECK_TIMEOUT, either_cluster_of(link), plan).await?;
        let topics = BTreeSet::from([plan.mirror_topic.as_str().into()]);
        plan.warnings.extend(super::read_only::reader_warnings(api, &applied.catalog, link, &topics).await);
        if link.is_read_only() {
            plan.warnings.extend(super::read_only::warnings(api, &applied.catalog, link, topics).await);
        }
        if validate_only {
            api.dry_run(&applied.catalog, plan.clone().into_action(link))?;
            return Ok(Creation::Planned(Box::new(plan_body(link, plan))));
        }
        let warnings = plan.warnings.clone();
        let key = link.key(&plan.mirror_topic.as_str().into());
        let estimated_gaps = plan.gaps.map(|gaps| views::gaps::estimated(link, &plan.topic_configs, gaps));
        api.submit(plan.into_action(link), false).await?;
        let applied = api.catalog();
        match applied.catalog.links.get(&key.link).zip(applied.catalog.mirror(&key)) {
            Some((link, mirror)) => {
                let mut created = row(api, &applied.catalog, link, mirror).await;
                created.body.estimated_gaps = estimated_gaps;
                created.body.warnings = warnings;
                Ok(Creation::Created(Box::new(created)))
            }
            None => Ok(Creation::AlreadyDeleted { warnings }),
        }
    })
}

/// Plans a set of mirrors together, and creates those that have a plan.
pub fn create_all<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    body: CreateMirrors,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<CreatedMirrors>> {
    Box::pin(async move {
        let applied = api.catalog();
        let link = find_link(&applied.catalog, cluster, link)?;
        if !(1..=CreateMirrors::MAX).contains(&body.mirrors.len()) {
            return Err(ApiError::invalid(
                "mirrors",
                format!("must have 1 to {} entries", CreateMirrors::MAX),
            ));
        }
        let mut rows = vec![CreatedMirrorRow::default(); body.mirrors.len()];
        let mut names = BTreeSet::new();
        let mut requests = Vec::new();
        let mut open = Vec::new();
        for (index, (mirror, row)) in body.mirrors.into_iter().zip(&mut rows).enumerate() {
            row.mirror_topic_name = mirror
                .mirror_topic_name
                .clone()
                .unwrap_or_else(|| link.mirror_name(&mirror.source_topic_name));
            let request = read_request(link, mirror, false).map_err(|mut error| {
                error.message = format!("mirrors[{index}]: {}", error.message);
                error
            })?;
            let checked = if names.insert(request.mirror_topic.clone()) {
                check_name_is_free(api, &applied.catalog, link, &request)
            } else {
                Err(ApiError::invalid("mirror_topic_name", "an earlier entry has the same name"))
            };
            match checked {
                Ok(()) => {
                    requests.push(request);
                    open.push(row);
                }
                Err(error) => set_error(row, error),
            }
        }
        api.prepare_destination(link).await?;
        let deadline = Some(Instant::now() + SET_TIMEOUT);
        let plans =
            api.planner.plan_all(&api.clients, &api.catalog().catalog, link, &requests, deadline).await?;
        let mut submissions = Vec::new();
        for ((row, request), plan) in open.into_iter().zip(&requests).zip(plans) {
            match plan {
                Ok(plan) if plan.existing.is_some() && !request.adopt => {
                    row.has_empty_topic = true;
                    let cluster = format!("cluster '{}'", link.destination);
                    let message = "it is empty; set adopt to use it".to_owned();
                    set_error(
                        row,
                        PreflightError::TopicExists { topic: plan.mirror_topic, cluster, message }.into(),
                    );
                }
                Ok(plan) => submissions.push(async move {
                    row.warnings.clone_from(&plan.warnings);
                    row.weaker_guarantees.clone_from(&plan.weaker_guarantees);
                    if let Err(error) = api.submit(plan.into_action(link), validate_only).await {
                        set_error(row, error);
                    }
                }),
                Err(error) => set_error(row, error.into()),
            }
        }
        join_all(submissions).await;
        Ok(CreatedMirrors { data: rows })
    })
}

fn set_error(row: &mut CreatedMirrorRow, error: ApiError) {
    row.error_code = Some(error.code);
    row.error_message = Some(error.message);
}

/// The catalog's errors are more specific than the preflight error that the topic already exists.
fn check_name_is_free(api: &Api, catalog: &Catalog, link: &Link, request: &MirrorRequest) -> ApiResult<()> {
    if catalog.links.values().any(|link| link.mirrors.contains_key(request.mirror_topic.as_str())) {
        api.dry_run(catalog, Action::CreateMirror(draft(link, request)))?;
    }
    Ok(())
}

fn read_request(link: &Link, body: CreateMirror, is_dry_run: bool) -> ApiResult<MirrorRequest> {
    check_topic("source_topic_name", &body.source_topic_name)?;
    let mirror_topic = body.mirror_topic_name.unwrap_or_else(|| link.mirror_name(&body.source_topic_name));
    check_topic("mirror_topic_name", &mirror_topic)?;
    if !mirror_topic.starts_with(link.prefix()) {
        let message = format!(
            "mirror topics of link '{}' must begin with '{}' (its {}); omit the name to use '{}'",
            link.name,
            link.prefix(),
            Link::PREFIX_KEY,
            link.mirror_name(&body.source_topic_name)
        );
        return Err(ApiError::invalid("mirror_topic_name", message));
    }
    if body.replication_factor.is_some_and(|factor| factor < 1) {
        let message = "must be at least 1; omit it to use the destination's default";
        return Err(ApiError::invalid("replication_factor", message));
    }
    Ok(MirrorRequest {
        source_topic: body.source_topic_name,
        mirror_topic,
        replication_factor: body.replication_factor,
        configs: validate::to_map(&body.configs)?,
        adopt: body.adopt,
        estimates_gaps: is_dry_run,
    })
}

/// Returns a placeholder mirror, used only to check that the catalog accepts this name on this link.
fn draft(link: &Link, request: &MirrorRequest) -> NewMirror {
    NewMirror {
        mirror: link.key(&request.mirror_topic.as_str().into()),
        source_topic: request.source_topic.as_str().into(),
        source_topic_id: TopicId::NONE,
        partitions: 1,
        replication_factor: request.replication_factor,
        configs: BTreeMap::new(),
    }
}

fn plan_body(link: &Link, mut plan: MirrorPlan) -> MirrorPlanBody {
    plan.topic_configs.remove(data_path::config::topic::overrides::KEY);
    let partitions = (0..).zip(&plan.source_logs).map(|(partition, log)| PlannedPartition {
        partition,
        source_start_offset: log.start_offset,
        source_end_offset: log.end_offset,
        first_offset: log.first_offset,
    });
    let fill_takes = plan.prefix_fill_time();
    let holes_take = plan.gap_fill_time_max();
    let offsets_to_fill = plan.offsets_to_fill().sum();
    let adoption = plan.adoption().map(|adoption| PlannedAdoption {
        offsets_to_compare: adoption.to_compare,
        offsets_unproven: adoption.unproven,
        offsets_missing: adoption.missing,
    });
    MirrorPlanBody {
        link_name: link.name.to_string(),
        destination_cluster: link.destination.to_string(),
        source_topic_name: plan.source_topic,
        mirror_topic_name: plan.mirror_topic,
        num_partitions: plan.partitions,
        replication_factor: plan.replication_factor,
        source_layout: Some(views::topics::layout(plan.source_layout)),
        mirror_layout: plan.layout.map(views::topics::layout),
        configs: views::redacted_configs(&plan.topic_configs),
        configs_left_out: plan.left_out.iter().map(views::topics::left_out).collect(),
        weaker_guarantees: plan.weaker_guarantees,
        warnings: plan.warnings,
        partitions: partitions.collect(),
        offsets_to_fill,
        fill_seconds: fill_takes.as_secs(),
        awaits_preparation: link.is_preparing && adoption.is_none() && fill_takes > LONG_FILL,
        holes_seconds_max: holes_take.as_secs(),
        estimated_gaps: plan.gaps.map(|gaps| views::gaps::estimated(link, &plan.topic_configs, gaps)),
        offsets_to_mirror: plan.source_logs.iter().map(|log| log.end_offset - log.first_offset).sum(),
        adopts_existing: plan.existing.is_some(),
        adoption,
    }
}

pub async fn row(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Resource<MirrorRow> {
    let snapshot = api.fleet.mirrors(catalog, &[(link, mirror)]).await;
    views::mirror(&Facts { catalog, link, snapshot: &snapshot }.report(), mirror)
}

/// Returns one page of the mirror topics of a link, or of all of the caller's links.
pub async fn list(
    api: &Api,
    cluster: &str,
    link: &str,
    status: Option<MirrorStatus>,
    page: &PageQuery,
) -> ApiResult<SelectedPage<Resource<MirrorRow>>> {
    let applied = api.catalog();
    let links = if link == ALL {
        links_on(&applied.catalog, &api.caller, cluster)?
    } else {
        vec![find_link(&applied.catalog, cluster, link)?]
    };
    // The status filter needs the state of the links, because a mirror's status depends on it.
    let snapshot = match status {
        Some(_) => api.fleet.links(&applied.catalog, links.iter().copied()).await,
        None => FleetSnapshot::default(),
    };
    let mirrors = links.into_iter().flat_map(|link| {
        let seen = &snapshot;
        link.listed_mirrors().map(move |mirror| (link, mirror, views::status(link, seen, mirror)))
    });
    let wanted =
        mirrors.filter(|(_, _, mirror_status)| status.as_ref().is_none_or(|wanted| wanted == mirror_status));
    let keyed = wanted.map(|(link, mirror, _)| {
        (format!("{} {} {}", link.name, link.destination, mirror.name), (&**link, &**mirror))
    });
    let page = paging::select(keyed, page.page_size, page.page_token.as_deref())?;
    let seen = api.fleet.mirrors(&applied.catalog, page.items()).await;
    let mut reports = BTreeMap::new();
    Ok(page.map(|(link, mirror)| {
        let facts = Facts { catalog: &applied.catalog, link, snapshot: &seen };
        views::mirror(reports.entry(&link.id).or_insert_with(|| facts.report()), mirror)
    }))
}

/// Returns the row of one mirror topic, optionally with the failures from its history.
pub async fn describe(
    api: &Api,
    cluster: &str,
    link: &str,
    topic: &str,
    include_failures: bool,
) -> ApiResult<Resource<MirrorRow>> {
    let applied = api.catalog();
    let (link, mirror) = find_mirror(&applied.catalog, cluster, link, topic)?;
    let mut described = row(api, &applied.catalog, link, mirror).await;
    if include_failures {
        described.body.mirror_state_transition_errors.extend(events::failures(&mirror.history));
    }
    Ok(described)
}

pub fn find_mirror<'a>(
    catalog: &'a Catalog,
    cluster: &str,
    link: &str,
    topic: &str,
) -> ApiResult<(&'a Link, &'a MirrorTopic)> {
    let link = find_link(catalog, cluster, link)?;
    let mirror = link.mirror_or_copy(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    Ok((link, mirror))
}
