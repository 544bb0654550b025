//! Finds or drafts the link over which the source of a mirror or of a whole link follows its destination.

use std::sync::Arc;

use actors::lifecycle::preflight::failback::FailbackRoute;
use api_model::names::check_name;
use catalog::command::NewLink;
use catalog::failback::FailbackMode;
use catalog::link_operation::ReverseLink;
use catalog::relays::write_refused;
use catalog::{Action, Catalog, Cluster, Command, Link, LinkId, MirrorTopic};
use kafka::api::acls::{self, AclQuery, ResourceType};
use kafka::{Client, Error, ErrorCode};
use settings::link_keys::{MIRROR_READ_ONLY, PROMOTION_BLOCK_WRITES};
use tokio::time::timeout;

use crate::actions::failback::reverse_syncs;
use crate::actions::links;
use crate::actions::recovery::records::Records;
use crate::api::Api;
use crate::api::preflight::CHECK_TIMEOUT;
use crate::error::{ApiError, ApiResult};
use crate::shell;

/// Returns the link named `wanted`, or else the only link that leads back. A missing link is drafted.
pub async fn choose(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    wanted: Option<&str>,
) -> ApiResult<ReverseLink> {
    let mut back = choose_with(catalog, link, wanted, || links::new_link_id(api))?;
    if let ReverseLink::New(new) = &mut back {
        new.configs.extend(Box::pin(opt_outs(api, catalog, link)).await);
    }
    if matches!(back, ReverseLink::New(_)) && wanted.is_none() && link.ownership.generation > 0 {
        Box::pin(check_recorded(api, catalog, link)).await?;
    }
    Ok(back)
}

/// Fails if the lost fleet had a reverse link. A new one would not know whose topics and ACLs that link has carried.
async fn check_recorded(api: &Api, catalog: &Catalog, link: &Link) -> ApiResult<()> {
    let source = writable_source(catalog, link)?;
    let (recorded, _) = Records::at(api, source)?.links_from(&link.destination_cluster_id, |_| true).await?;
    let Some(back) =
        recorded.iter().find(|back| back.prefix().is_empty() && !catalog.links.contains_key(&back.id))
    else {
        return Ok(());
    };
    let command = shell::lockstep("link recover", &back.name, &shell::flag("destination", &source.name));
    Err(ApiError::conflict(format!(
        "'{}' holds the recovery record of the reverse link '{}', which this fleet lacks; run '{command}', and resume it. \
         If that link must not be used, name a new one with --back-link",
        source.name, back.name
    )))
}

/// Works like [`choose`], without reading a cluster. A drafted link gets its id from `new_id`.
pub fn choose_with(
    catalog: &Catalog,
    link: &Link,
    wanted: Option<&str>,
    new_id: impl FnOnce() -> LinkId,
) -> ApiResult<ReverseLink> {
    let source = writable_source(catalog, link)?;
    let all: Vec<_> = catalog.routes().opposite(link).filter(|back| back.prefix().is_empty()).collect();
    let used = |from: &Link, to: &Link| {
        from.operations.latest.as_ref().is_some_and(|latest| latest.back.as_ref() == Some(&to.id))
    };
    let default_name = link.default_reverse_name();
    let partner = all.iter().find(|back| used(back, link) || used(link, back));
    let partner =
        partner.or_else(|| all.iter().find(|back| back.name == link.name || *back.name == default_name));
    // A drill replaces a link's latest operation, but not the record of the link that it follows.
    let follows =
        |from: &Link, to: &Link| catalog.original_of(from).is_some_and(|(original, _)| original.id == to.id);
    let has_ended = |back: &Link| back.mirrors.values().any(|mirror| mirror.is_fenced());
    let is_related = |back: &&&Link| (follows(link, back) || follows(back, link)) && !has_ended(back);
    let related = Vec::from_iter(all.iter().filter(is_related));
    let partner = partner.or_else(|| related.first().copied().filter(|_| related.len() == 1));
    // The reverse link of another link has that link's filters and syncs. So may one that somebody made for a few topics.
    let is_free = |back: &&&Link| {
        !reverse_syncs::is_weaker(link, back)
            && back.operations.latest.is_none()
            && !catalog.links.values().any(|other| used(other, back))
    };
    let free: Vec<_> = all.iter().filter(is_free).collect();
    let name = match (wanted, partner, &free[..]) {
        (Some(name), ..) => name,
        (None, Some(back), _) | (None, None, &[back]) => &back.name,
        (None, None, []) => &default_name,
        (None, None, several) => {
            let names: Vec<&str> = several.iter().map(|back| &*back.name).collect();
            return Err(ApiError::invalid(
                "back_link",
                format!(
                    "there are several reverse links; specify one of {}, or a new name",
                    names.join(", ")
                ),
            ));
        }
    };
    match catalog.link_on(&source.name, name) {
        Some(back) if all.iter().any(|known| known.id == back.id) => {
            Ok(ReverseLink::Existing(back.id.clone()))
        }
        Some(_) => Err(ApiError::invalid(
            "back_link",
            format!(
                "link '{name}' has a prefix or another source than '{}'; choose another name",
                link.destination
            ),
        )),
        None => {
            check_name("back_link", name)?;
            Ok(ReverseLink::New(NewLink {
                id: new_id(),
                name: name.into(),
                destination: source.name.clone(),
                source: Some(link.destination.clone()),
                source_cluster_id: link.destination_cluster_id.clone(),
                configs: reverse_syncs::configs(catalog, link),
            }))
        }
    }
}

/// Returns the safeguards that `link` does without, and that its reverse link could not have either.
async fn opt_outs(api: &Api, catalog: &Catalog, link: &Link) -> Vec<(String, String)> {
    let Ok((source, destination)) = api.clients.both(catalog, link) else { return Vec::new() };
    let mut configs = Vec::new();
    for (key, cluster) in [(MIRROR_READ_ONLY, source), (PROMOTION_BLOCK_WRITES, destination)] {
        let is_off = key.configured(&link.configs).is_some() && !key.is_enabled(&link.configs);
        if is_off && timeout(CHECK_TIMEOUT, lacks_authorizer(&cluster)).await == Ok(true) {
            configs.push((key.name.to_owned(), "false".to_owned()));
        }
    }
    configs
}

/// Brokers without an authorizer still offer the requests for ACLs, so the cluster's capabilities do not tell.
async fn lacks_authorizer(cluster: &Client) -> bool {
    // The response has few ACLs, however many the cluster has.
    let query = AclQuery { resource_type: Some(ResourceType::Cluster), ..AclQuery::default() };
    let listed = async { acls::describe_matching(&cluster.any_broker().await?, &query).await }.await;
    listed.is_err_and(|error| {
        error.code() == Some(ErrorCode::SECURITY_DISABLED) || matches!(error, Error::Unsupported { .. })
    })
}

/// Returns the only link that leads back, or else one with the configs of a new reverse link. `link` need not be in the
/// catalog.
pub fn expected(catalog: &Catalog, link: &Link) -> Link {
    let all: Vec<_> = catalog.routes().opposite(link).filter(|back| back.prefix().is_empty()).collect();
    match all[..] {
        [only] => only.clone(),
        _ => {
            catalog.with_defaults(Link { configs: reverse_syncs::configs(catalog, link), ..Link::default() })
        }
    }
}

/// Returns the link's source if it can become a destination.
pub fn writable_source<'a>(catalog: &'a Catalog, link: &Link) -> ApiResult<&'a Arc<Cluster>> {
    let source = format!("the source of link '{}'", link.name);
    if let Some(relay) = catalog.source_relay(link) {
        return Err(write_refused(&source, relay, "the target of a failback").into());
    }
    catalog.cluster(&link.source_cluster_id).ok_or_else(|| {
        ApiError::conflict(format!(
            "{source} is not a registered cluster, so it cannot become a destination; register it with \
             'lockstep cluster create'"
        ))
    })
}

/// Returns a copy of the catalog that has the reverse link, and that link.
pub fn with_link(catalog: &Catalog, back: &ReverseLink) -> ApiResult<(Catalog, Arc<Link>)> {
    let mut catalog = catalog.clone();
    if let ReverseLink::New(new) = back {
        catalog.apply(Command { at_ms: 0, action: Action::CreateLink(new.clone()) })?;
    }
    let link = catalog.links.get(back.id()).cloned();
    Ok((catalog, link.ok_or_else(|| ApiError::conflict("the reverse link was deleted; repeat the request"))?))
}

/// Works like [`with_link`], with the configs that the reverse link has once an operation of `link` has started.
pub fn for_operation(catalog: &Catalog, link: &Link, back: &ReverseLink) -> ApiResult<(Catalog, Arc<Link>)> {
    let mut catalog = catalog.clone();
    if let ReverseLink::Existing(id) = back
        && catalog.links.contains_key(id)
    {
        catalog.follow_for_trip(id, link, 0)?;
    }
    with_link(&catalog, back)
}

/// Returns the config that makes a link's mirrors read-only.
pub fn read_only_config() -> (String, String) {
    (Link::READ_ONLY_KEY.to_owned(), "true".to_owned())
}

pub async fn set_read_only(api: &Api, back: LinkId) -> ApiResult<()> {
    let (_, link) = with_link(&api.catalog().catalog, &ReverseLink::Existing(back))?;
    if link.is_read_only() {
        return Ok(());
    }
    let mut configs = link.own_configs();
    configs.extend([read_only_config()]);
    let action = Action::AlterLinkConfigs { link: link.id.clone(), expected: link.own_configs(), configs };
    api.submit(action, false).await
}

/// Returns the mirror topic and its reverse link. For a restore, the mirror must have stopped.
pub fn route<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
    topic: &str,
    back_link: Option<&str>,
    mode: FailbackMode,
) -> ApiResult<FailbackRoute<'a>> {
    let stopped = link.mirrors.get(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    if let Some(relay) = catalog.source_relay(link) {
        let source = format!("the source of link '{}'", link.name);
        return Err(write_refused(&source, relay, "the target of a failback").into());
    }
    if mode == FailbackMode::Restore {
        stopped.stopped()?;
    }
    Ok(FailbackRoute { link, stopped, back: find_reverse_link(catalog, link, stopped, back_link)? })
}

fn find_reverse_link<'a>(
    catalog: &'a Catalog,
    link: &Link,
    stopped: &MirrorTopic,
    wanted: Option<&str>,
) -> ApiResult<&'a Arc<Link>> {
    let allows_name = |back: &&Link| stopped.source_topic.starts_with(back.prefix());
    let opposite = catalog.routes().opposite(link).filter(allows_name);
    let all: Vec<&Arc<Link>> = opposite.map(|back| &catalog.links[&back.id]).collect();
    let named = |name: &str| all.iter().copied().find(|back| &*back.name == name);
    let conflict = |message: String| Err(ApiError::conflict(message));
    let source = catalog.cluster(&link.source_cluster_id).map(|cluster| cluster.name.clone());
    match (wanted, &all[..], source) {
        (Some(name), ..) => named(name).ok_or_else(|| {
            let message =
                format!("link '{name}' is not a reverse link to the source of link '{}'", link.name);
            ApiError::invalid("back_link", message)
        }),
        (None, [only], _) => Ok(only),
        (None, [], Some(source)) => conflict(format!(
            "no reverse link can hold mirror topic '{}'; create one with: lockstep link create \
             {source}-back --source {} --destination {source}{}",
            stopped.source_topic,
            link.destination,
            reverse_syncs::create_flags(link)
        )),
        (None, [], None) => conflict(format!(
            "the source of link '{}' is not a registered cluster, so it cannot become a destination; \
             register it with 'lockstep cluster create', then create the reverse link with: lockstep \
             link create NAME --source {} --destination CLUSTER{}",
            link.name,
            link.destination,
            reverse_syncs::create_flags(link)
        )),
        (None, several, _) => named(&link.name).ok_or_else(|| {
            let mut names: Vec<&str> = several.iter().map(|back| &*back.name).collect();
            names.sort_unstable();
            ApiError::invalid(
                "back_link",
                format!("there are several reverse links; specify one of {}", names.join(", ")),
            )
        }),
    }
}
