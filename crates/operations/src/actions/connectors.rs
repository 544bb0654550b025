//! Names the source connectors whose positions a failover takes back to what the destination has.

use std::time::Duration;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use assessment::protection::may_hold_connect_offsets;
use catalog::{Catalog, Link, MirrorTopic};
use data_path::clusters::connect_offsets;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::api::Api;

/// The plan of a failover must not wait long for a warning.
const TIME_LIMIT: Duration = Duration::from_secs(3);
const TOPICS_MAX: usize = 8;

pub(super) async fn warnings(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
) -> Vec<String> {
    let topics =
        mirrors.iter().filter(|mirror| mirror.producer.is_some() && may_hold_connect_offsets(mirror));
    let warn = async |mirror: &&MirrorTopic| {
        let read = async {
            let destination = api.clients.destination(catalog, link).map_err(|error| error.to_string())?;
            connect_offsets::connectors(&destination, &mirror.name).await
        };
        let connectors = match timeout(TIME_LIMIT, read).await {
            Ok(Ok(found)) if found.is_empty() => return None,
            Ok(Ok(found)) => text::named("source connector", found.iter(), MESSAGE_NAMES_MAX),
            _ => "any source connectors, whose names could not be read,".to_owned(),
        };
        Some(format!(
            "the failover rewinds the positions of {connectors} to what topic '{}' has on '{}'. A connector that \
             acknowledges records to its system, such as Debezium, can lose those in between \
             (docs/change-data-capture.md)",
            mirror.name, link.destination
        ))
    };
    join_all(topics.take(TOPICS_MAX).map(warn)).await.into_iter().flatten().collect()
}
