//! Creates, lists and describes links.

use std::collections::BTreeMap;
use std::sync::Arc;

use actors::lifecycle::preflight;
use api_model::names::check_name;
use api_model::{CreateLinkRequest, LinkRow, Resource};
use assessment::snapshot::FleetSnapshot;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use catalog::command::NewLink;
use catalog::relays::relay_of;
use catalog::{Action, Capabilities, Catalog, Cluster, Link, LinkId};
use futures_util::future::BoxFuture;
use settings::link_keys::{CONNECTION_MODE, OFFSET_SYNC_BACK_ENABLE, SCHEMA_SYNC_ENABLE};
use settings::validate::{self, Dialect, spelling};

use super::clusters::check_cluster_id;
use super::{latest, link_access, rebuilt_cluster, schema_sync, selection};
use crate::api::paging::{self, PageQuery, SelectedPage};
use crate::api::{Api, find_cluster, find_link, links_on};
use crate::error::{ApiError, ApiResult};
use crate::views;

#[derive(Clone, Copy, Debug)]
pub struct CreateOptions {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// Connects to the source, and checks the destination's id.
    pub should_probe: bool,
    /// Creates only this cluster's half of a BIDIRECTIONAL link.
    pub half: bool,
    /// True for the link of `check`, which describes a recorded link instead of being refused by it.
    pub is_survey: bool,
    pub dialect: Dialect,
}

/// Validates and submits a new link, and returns its row. A missing name is refused after the caller's permissions
/// have been checked.
pub fn create<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: Option<&'a str>,
    body: CreateLinkRequest,
    options: CreateOptions,
) -> BoxFuture<'a, ApiResult<Resource<LinkRow>>> {
    let wants_plan = options.validate_only || body.selection.is_some();
    let has_plan = wants_plan && options.should_probe && options.dialect == Dialect::Lockstep;
    submit(api, cluster, name, body, options, has_plan)
}

/// Works like [`create`]. The source's topics are planned only with `has_plan`.
pub(crate) fn submit<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: Option<&'a str>,
    mut body: CreateLinkRequest,
    options: CreateOptions,
    has_plan: bool,
) -> BoxFuture<'a, ApiResult<Resource<LinkRow>>> {
    Box::pin(async move {
        let CreateOptions { validate_only, should_probe, half, is_survey, dialect } = options;
        let left_out =
            api.caller.leave_out_tolerated(&mut body.configs, |entry| (&*entry.name, &*entry.value));
        api.caller.require_link_keys(body.configs.iter().map(|entry| entry.name.as_str()))?;
        api.caller.require_inline_values(body.configs.iter().map(|entry| (&*entry.name, &*entry.value)))?;
        let missing =
            || ApiError::invalid("link_name", "is required; pass the new link's name as a query parameter");
        let name = name.ok_or_else(missing)?;
        check_name("link_name", name)?;
        let applied = api.catalog();
        let destination = find_cluster(&applied.catalog, cluster)?;
        let mut selected = selection::add_to_creation(&applied.catalog, &mut body)?;
        let is_half = half || dialect == Dialect::Confluent;
        let (mut checked, source) = if is_half {
            validate::check_half_link(&body.configs)?
        } else {
            validate::check_link(&body.configs)?
        };
        let creates_both_halves = !is_half && validate::is_bidirectional(&checked.configs);
        check_cluster_id(
            "destination_cluster_id",
            body.destination_cluster_id.as_deref(),
            &destination.cluster_id,
        )?;
        if body.cluster_link_id.is_some() {
            checked.warnings.push("cluster_link_id: was ignored, because Lockstep chooses the id".to_owned());
        }
        let syncs_back = check_sync_back(&applied.catalog, source.as_deref(), &checked.configs)?;
        if let Some(source) = source.as_deref()
            && (creates_both_halves || syncs_back)
        {
            // The source is the destination of the second link, or receives commits.
            api.caller.require_cluster(&applied.catalog, source)?;
            api.caller.require_readable(&applied.catalog, &destination.name)?;
        }
        if let Some(source) = &source {
            api.caller.require_readable(&applied.catalog, source)?;
        }
        check_route(&applied.catalog, destination, source.as_deref(), &checked.configs, is_half)?;
        api.check_secrets(&checked.configs, &BTreeMap::new()).await?;
        let LinkSource { cluster_id: source_cluster_id, name: source, probed } = {
            let given = expected_source(&body)?;
            match source {
                Some(name) => registered_source(api, &applied.catalog, &name, given, should_probe).await?,
                None => inline_source(api, &checked.configs, given, should_probe).await?,
            }
        };
        api.caller.require_readable_id(
            &applied.catalog,
            &source_cluster_id,
            "read from the cluster at bootstrap.servers",
        )?;
        if should_probe && let Some(problem) = rebuilt_cluster::problem(api, destination).await {
            return Err(ApiError::invalid("destination", problem));
        }
        let at_source = api.current_capabilities(&source_cluster_id, probed);
        preflight::check_link(
            &at_source,
            applied.catalog.capabilities_of(&destination.cluster_id),
            &destination.name,
        )?;
        api.encrypt_secrets(&mut checked.configs, &BTreeMap::new(), validate_only).await?;
        if dialect == Dialect::Confluent {
            let sent = body.configs.iter().map(|entry| (entry.name.as_str(), Some(entry.value.as_str())));
            spelling::remember(&mut checked.configs, sent);
        }
        let mut new = NewLink {
            id: new_link_id(api),
            name: name.into(),
            destination: destination.name.clone(),
            source,
            source_cluster_id: source_cluster_id.into(),
            configs: checked.configs,
        };
        let draft = applied.catalog.draft_link(new.clone(), destination.cluster_id.clone());
        let mut link = Link { is_preparing: body.prepare, ..draft };
        selection::check_acl_sync(api, &applied.catalog, &mut link, &mut selected, should_probe).await;
        if body.selection.as_ref().is_some_and(|selection| selection.all) {
            schema_sync::select(api, &applied.catalog, &mut link, &mut selected);
        }
        selected
            .warnings
            .extend(schema_sync::check_link(api, &applied.catalog, None, &link, should_probe).await?);
        if should_probe && !is_survey && link.keeps_record() {
            selected
                .warnings
                .extend(Box::pin(super::recovery::predecessor::check(api, &applied.catalog, &link)).await?);
        }
        if should_probe {
            selected.warnings.extend(super::recovery::creation_warning(api, &applied.catalog, &link).await);
        }
        new.configs = link.own_configs();
        let mut row = views::link(&applied.catalog, &link, &FleetSnapshot::default(), false);
        row.body.warnings = [left_out, checked.warnings, selected.warnings].concat();
        row.body.selected_configs = selected.configs;
        let mut lists = Vec::new();
        if should_probe || !validate_only {
            lists.extend(latest::record(api, &applied.catalog, &link).await?);
        }
        if has_plan {
            row.body.plan = selection::plan(api, &applied.catalog, &link, validate_only).await;
        }
        if has_plan && validate_only {
            Box::pin(link_access::add_to(&mut row.body, api, &applied.catalog, &link, &at_source)).await;
        }
        if should_probe {
            let planned = row.body.plan.iter().flat_map(|plan| &plan.mirrored);
            let topics = planned.map(|mirror| Arc::from(mirror.mirror_topic_name.as_str())).collect();
            row.body
                .warnings
                .extend(super::read_only::reader_warnings(api, &applied.catalog, &link, &topics).await);
            if link.is_read_only() {
                row.body
                    .warnings
                    .extend(super::read_only::warnings(api, &applied.catalog, &link, topics).await);
            }
        }
        let action = match new.source.clone() {
            Some(source) if creates_both_halves => {
                row.body.warnings.push(format!(
                    "the link is bidirectional: an independent link '{}' with the same configuration also \
                     exists on cluster '{source}'; use --cluster to select one of the two",
                    new.name
                ));
                let mut back = NewLink {
                    id: new_link_id(api),
                    name: new.name.clone(),
                    destination: source,
                    source: Some(new.destination.clone()),
                    source_cluster_id: destination.cluster_id.clone(),
                    configs: new.configs.clone(),
                };
                if link.syncs_schemas() {
                    back.configs.remove(SCHEMA_SYNC_ENABLE.name);
                    row.body.warnings.push(format!("only the link to '{}' syncs schemas", new.destination));
                }
                if !lists.is_empty() {
                    let draft = applied.catalog.draft_link(back.clone(), link.source_cluster_id.clone());
                    lists.extend(latest::record(api, &applied.catalog, &draft).await?);
                }
                match body.prepare {
                    true => Action::CreatePreparingLink { forward: new, reverse: Some(back) },
                    false => Action::CreateBidirectionalLink { forward: new, reverse: back },
                }
            }
            _ if body.prepare => Action::CreatePreparingLink { forward: new, reverse: None },
            _ => Action::CreateLink(new),
        };
        api.submit(action, validate_only).await?;
        for list in lists.into_iter().filter(|_| !validate_only) {
            api.submit(list, false).await?;
        }
        api.keep_capabilities(&link.source_cluster_id, at_source, validate_only).await;
        Ok(row)
    })
}

/// The Kafka cluster id that a request expects of the source.
pub struct ExpectedSource<'a> {
    /// The request's field for the id.
    pub field: &'static str,
    pub id: Option<&'a str>,
}

pub fn expected_source(body: &CreateLinkRequest) -> ApiResult<ExpectedSource<'_>> {
    match (body.source_cluster_id.as_deref(), body.remote_cluster_id.as_deref()) {
        (Some(source), Some(remote)) if source != remote => Err(ApiError::invalid(
            "remote_cluster_id",
            "differs from source_cluster_id; give only one of the two",
        )),
        (None, Some(remote)) => Ok(ExpectedSource { field: "remote_cluster_id", id: Some(remote) }),
        (source, _) => Ok(ExpectedSource { field: "source_cluster_id", id: source }),
    }
}

/// Checks that the link would write through no relay, and that `connection.mode` fits its source. This needs no
/// broker, so it also works while the relay is down.
fn check_route(
    catalog: &Catalog,
    destination: &Cluster,
    source: Option<&str>,
    configs: &BTreeMap<String, String>,
    is_half: bool,
) -> ApiResult<()> {
    destination.check_is_direct("a destination")?;
    let source_configs = match source.map(|name| catalog.cluster(name)) {
        // The caller reports the unknown name.
        Some(None) => return Ok(()),
        Some(Some(source)) if validate::is_bidirectional(configs) => {
            source.check_is_direct("part of a BIDIRECTIONAL link")?;
            &source.configs
        }
        Some(Some(source)) => &source.configs,
        None if validate::is_bidirectional(configs) && relay_of(configs).is_some() => {
            let message = "a source that is reached through a relay cannot be part of a BIDIRECTIONAL link";
            return Err(ApiError::invalid(Link::MODE_KEY, message));
        }
        None => configs,
    };
    // Confluent's clients mark one half of a bidirectional link as INBOUND. Its source needs no relay.
    let is_half = is_half && validate::is_bidirectional(configs);
    if CONNECTION_MODE.keyword(configs) == "INBOUND" && relay_of(source_configs).is_none() && !is_half {
        let message = "INBOUND needs a source that is reached through a relay; create one with \
             'lockstep relay create NAME' and register the source with --relay NAME, or omit the key";
        return Err(ApiError::invalid(CONNECTION_MODE.name, message));
    }
    Ok(())
}

/// Returns true if a link with these configs commits offsets at its source, which needs a direct route.
pub(super) fn check_sync_back(
    catalog: &Catalog,
    source: Option<&str>,
    configs: &BTreeMap<String, String>,
) -> ApiResult<bool> {
    let syncs_back = OFFSET_SYNC_BACK_ENABLE.is_enabled(configs);
    let source_configs =
        source.and_then(|name| catalog.cluster(name)).map_or(configs, |source| &source.configs);
    if syncs_back && relay_of(source_configs).is_some() {
        let message = "Lockstep never writes through a relay; give the nodes a direct route to the source, or \
             omit the key";
        return Err(ApiError::invalid(OFFSET_SYNC_BACK_ENABLE.name, message));
    }
    Ok(syncs_back)
}

/// The source of a new link.
struct LinkSource {
    cluster_id: String,
    /// The registered name, unless the link's own client keys define the source.
    name: Option<Arc<str>>,
    probed: Option<Capabilities>,
}

/// Validates the registered cluster that `source.cluster` names.
async fn registered_source(
    api: &Api,
    catalog: &Catalog,
    name: &str,
    ExpectedSource { field, id: given }: ExpectedSource<'_>,
    should_probe: bool,
) -> ApiResult<LinkSource> {
    let unknown = || {
        ApiError::invalid(
            validate::SOURCE_CLUSTER,
            format!("cluster '{name}' is not registered; register it first"),
        )
    };
    let source = catalog.cluster(name).ok_or_else(unknown)?;
    check_cluster_id(field, given, &source.cluster_id)?;
    let mut probed = None;
    if should_probe {
        let info = api.probe(&source.name, &source.configs).await;
        let facts = info.map_err(|e| ApiError::invalid(validate::SOURCE_CLUSTER, e))?;
        if facts.cluster_id != *source.cluster_id {
            let problem = rebuilt_cluster::explain(api, source, &facts.cluster_id);
            return Err(ApiError::invalid(validate::SOURCE_CLUSTER, problem));
        }
        probed = Some(facts.capabilities);
    }
    Ok(LinkSource { cluster_id: source.cluster_id.to_string(), name: Some(source.name.clone()), probed })
}

/// Validates a source that is defined by the link's own client keys.
async fn inline_source(
    api: &Api,
    configs: &BTreeMap<String, String>,
    ExpectedSource { field, id: given }: ExpectedSource<'_>,
    should_probe: bool,
) -> ApiResult<LinkSource> {
    if should_probe {
        let info = api.probe("source", configs).await.map_err(ApiError::from_probe)?;
        check_cluster_id(field, given, &info.cluster_id)?;
        return Ok(LinkSource { cluster_id: info.cluster_id, name: None, probed: Some(info.capabilities) });
    }
    let missing = || ApiError::invalid(field, "is required when validate_link is false");
    let given = given.ok_or_else(missing)?;
    check_name(field, given)?;
    Ok(LinkSource { cluster_id: given.to_owned(), name: None, probed: None })
}

/// Returns a new link id: 16 random bytes in URL-safe base64, which is Kafka's format for ids.
pub(super) fn new_link_id(api: &Api) -> LinkId {
    LinkId(URL_SAFE_NO_PAD.encode(api.entropy.bytes::<16>()).into())
}

/// Returns one page of the caller's links on a cluster, or on all clusters.
pub async fn list(api: &Api, cluster: &str, page: &PageQuery) -> ApiResult<SelectedPage<Resource<LinkRow>>> {
    let applied = api.catalog();
    let links = links_on(&applied.catalog, &api.caller, cluster)?.into_iter();
    let links = links.map(|link| (format!("{} {}", link.name, link.destination), link));
    let page = paging::select(links, page.page_size, page.page_token.as_deref())?;
    let snapshot = api.fleet.overview(&applied.catalog, page.items().iter().copied()).await;
    Ok(page.map(|link| views::link(&applied.catalog, link, &snapshot, false)))
}

/// Returns the row of one link.
pub async fn describe(
    api: &Api,
    cluster: &str,
    link: &str,
    include_tasks: bool,
) -> ApiResult<Resource<LinkRow>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, link)?;
    Ok(row(api, &applied.catalog, link, include_tasks).await)
}

pub async fn row(api: &Api, catalog: &Catalog, link: &Arc<Link>, include_tasks: bool) -> Resource<LinkRow> {
    let snapshot = api.fleet.overview(catalog, std::iter::once(link)).await;
    views::link(catalog, link, &snapshot, include_tasks)
}
