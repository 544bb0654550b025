//! What the commands say about read-only mirrors.

use std::time::Duration;

use access_rules::grants::Topics;
use access_rules::read_only::placed;
use actors::sync::acls::read_only;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::{Catalog, Link};

use crate::api::Api;

/// The link's task needs about a second to delete the ACLs of a deleted mirror.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Names those of the topics that the link could not close to other writers.
pub(super) async fn warnings(api: &Api, catalog: &Catalog, link: &Link, topics: Topics) -> Vec<String> {
    let destination = match api.clients.destination(catalog, link) {
        Ok(destination) => destination,
        Err(error) => return vec![format!("{} was not checked: {error}", Link::READ_ONLY_KEY)],
    };
    read_only::preview(&destination, catalog, link, &topics).await
}

/// Names the readers whom new mirrors of these names would deny, and the mirrors that would wait because no DENY can do that.
pub(super) async fn reader_warnings(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    topics: &Topics,
) -> Vec<String> {
    match api.clients.both(catalog, link) {
        Ok((source, destination)) => {
            Box::pin(read_only::readers::preview(&source, &destination, catalog, link, topics)).await
        }
        Err(error) => vec![format!("the readers of the mirrors were not checked: {error}")],
    }
}

/// Waits for the removal of the ACLs that only this link knows of, and names those that stay.
pub(super) async fn before_link_deletion(api: &Api, link: &Link) -> Option<String> {
    let is_drilled = |topic: &str| link.mirrors.get(topic).is_some_and(|mirror| mirror.is_drilled());
    let left =
        |catalog: &Catalog| placed(catalog, link, |topic| !link.keeps_closed(topic) && !is_drilled(topic));
    let mut watch = api.consensus.watch();
    // The warning reports a timeout.
    let _ =
        tokio::time::timeout(REMOVAL_TIMEOUT, watch.wait_for(|applied| left(&applied.catalog).is_empty()))
            .await;
    let catalog = &api.catalog().catalog;
    let of_copies = placed(catalog, link, |topic| link.guards_copy(topic) || is_drilled(topic));
    let topics: Topics = left(catalog).into_iter().chain(of_copies).map(|writer| writer.topic).collect();
    (!topics.is_empty()).then(|| {
        format!(
            "the DENY ACLs of former mirrors stay on {}; remove them with kafka-acls",
            text::named("topic", topics.iter(), MESSAGE_NAMES_MAX)
        )
    })
}
