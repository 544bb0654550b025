//! Says in a plan what the reverse link carries home besides the mirrors, and what it leaves.

use actors::lifecycle::preflight::PreflightError;
use actors::sync::acls::way_back::cargo;
use api_model::limits::REVIEW_NAMES_MAX;
use api_model::text;
use catalog::homes::WayBack;
use catalog::link_operation::OperationKind;
use catalog::{Catalog, Link};
use data_path::config::auto_create::filters_of;

use super::facts::FailbackScope;
use crate::api::Api;
use crate::api::preflight::{CHECK_TIMEOUT, either_cluster_of, within};

pub(super) async fn warnings(
    api: &Api,
    catalog: &Catalog,
    scope: FailbackScope<'_>,
    back: &Link,
) -> Vec<String> {
    let link = scope.link;
    let is_going_home = link.homes.way_back == Some(WayBack::Of(back.id.clone()));
    if scope.kind == OperationKind::Revert || is_going_home {
        return Vec::new();
    }
    let read = async {
        let (source, destination) = api.clients.both(catalog, back)?;
        let unreachable = |message| PreflightError::Unreachable { cluster: either_cluster_of(back), message };
        cargo(&source, &destination, catalog, back).await.map_err(unreachable)
    };
    let mut lines = match within(CHECK_TIMEOUT, either_cluster_of(back), read).await {
        Ok(cargo) => cargo.describe(&link.destination, &back.destination),
        Err(error) => vec![format!("it is not known which ACLs '{}' will get: {error}", back.destination)],
    };
    // A failback has a row for each topic.
    if scope.kind.stops_mirrors() {
        lines.extend(left_topics(catalog, link, back));
    }
    lines
}

fn left_topics(catalog: &Catalog, link: &Link, back: &Link) -> Option<String> {
    // The reverse link's auto-create waits for the operation, so only its configs count.
    let filters = filters_of(&Link { configs: back.configs.clone(), ..Link::default() })?;
    let Some(before) = catalog.routes().left_behind(back) else {
        return Some(format!(
            "it is not recorded what '{}' has of its own, so '{}' gets a mirror of each topic there that the filters select",
            link.destination, back.destination
        ));
    };
    let named = Vec::from_iter(filters.literal_names());
    let mut left = before
        .topics
        .keys()
        .filter(|topic| filters.includes(topic) && !named.contains(&&***topic))
        .peekable();
    left.peek()?;
    Some(format!(
        "'{}' keeps its own {} to itself",
        link.destination,
        text::named("topic", left, REVIEW_NAMES_MAX)
    ))
}
