//! Names the topics that a revert leaves at the destination, such as those that a drill has created.

use std::collections::BTreeSet;

use actors::lifecycle::preflight::PreflightError;
use api_model::limits::REVIEW_NAMES_MAX;
use api_model::text;
use catalog::{Catalog, Link};
use data_path::config::auto_create::filters_of;
use kafka::api::topics;
use settings::tool_topics;

use crate::api::Api;
use crate::api::preflight::{CHECK_TIMEOUT, either_cluster_of, within};

/// Only the selected topics that are new since the stop are named.
pub(super) async fn warning(api: &Api, catalog: &Catalog, link: &Link) -> Option<String> {
    // The stop has ended the link's auto-create, so only its configs count.
    let filters = filters_of(&Link { configs: link.configs.clone(), ..Link::default() })?;
    if !link.prefix().is_empty() {
        return None;
    }
    let destination = &link.destination;
    let listing = Box::pin(only_at_destination(api, catalog, link));
    let mut names = match within(CHECK_TIMEOUT, either_cluster_of(link), listing).await {
        Ok(names) => names,
        Err(error) => {
            return Some(format!("it is not known whether '{destination}' has new topics: {error}"));
        }
    };
    names.retain(|name| {
        let is_copy = link.kept_copies.contains_key(name.as_str())
            || catalog.routes().mirrors_at(&link.destination_cluster_id, name).next().is_some();
        let was_there = link.homes.own.as_ref().is_some_and(|own| own.topics.contains_key(name.as_str()));
        filters.includes(name) && tool_topics::owner(name).is_none() && !is_copy && !was_there
    });
    (!names.is_empty()).then(|| {
        format!(
            "only '{destination}' has {}, which the revert keeps as that cluster's own; delete what a drill has created",
            text::named("topic", names.iter(), REVIEW_NAMES_MAX),
        )
    })
}

async fn only_at_destination(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
) -> Result<Vec<String>, PreflightError> {
    let (source, destination) = api.clients.both(catalog, link)?;
    let (at_source, at_destination) =
        tokio::join!(biased; topics::all_names(&source), topics::all_names(&destination));
    let unreachable = |error: kafka::Error| PreflightError::Unreachable {
        cluster: either_cluster_of(link),
        message: error.to_string(),
    };
    let at_source = BTreeSet::from_iter(at_source.map_err(unreachable)?);
    Ok(at_destination.map_err(unreachable)?.into_iter().filter(|name| !at_source.contains(name)).collect())
}
