//! Refuses a new link in the place of one whose fleet was lost. It would not know the ACLs and configs that the recorded
//! link has set, so it would never revoke or restore them.

use std::time::Duration;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::named;
use catalog::{Catalog, Link};
use data_path::clusters::recovery_store::topic_name;
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;
use tokio::time::timeout;

use super::records::Records;
use crate::api::preflight::no_response;
use crate::api::{Api, find_cluster};
use crate::error::{ApiError, ApiResult};

/// This is enough for some large records.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a warning if a record could not be read.
pub async fn check(api: &Api, catalog: &Catalog, new: &Link) -> ApiResult<Option<String>> {
    let records = Records::at(api, find_cluster(catalog, &new.destination)?)?;
    let reading = records.links_from(&new.source_cluster_id, |id| !catalog.links.contains_key(id));
    let (links, errors) = match timeout(TIMEOUT, reading).await {
        Ok(found) => found.unwrap_or_else(|error| (Vec::new(), vec![error.message])),
        Err(_) => (Vec::new(), vec![no_response(TIMEOUT)]),
    };
    match links.iter().find_map(|recorded| refusal(recorded, new)) {
        Some(message) => Err(ApiError::conflict(message)),
        None => Ok(errors
            .first()
            .map(|why| format!("Lockstep could not check whether another fleet has this link: {why}"))),
    }
}

fn refusal(recorded: &Link, new: &Link) -> Option<String> {
    let filters = AUTO_CREATE_FILTERS.configured(&new.configs).filter(|_| new.auto_creates_mirrors());
    let filters = filters.and_then(|json| Filters::parse_topics(json).ok()).unwrap_or_default();
    let shared = Vec::from_iter(recorded.mirrors.values().filter(|mirror| {
        !mirror.is_fenced()
            && filters.includes(&mirror.source_topic)
            && *mirror.name == *new.mirror_name(&mirror.source_topic)
    }));
    let relation = match shared.is_empty() {
        true => (recorded.name == new.name).then(|| "has the same name and source".to_owned())?,
        false => {
            format!("mirrors {}", named("topic", shared.iter().map(|mirror| &mirror.name), MESSAGE_NAMES_MAX))
        }
    };
    let (name, destination) = (&recorded.name, &new.destination);
    Some(format!(
        "'{destination}' has the recovery record of another fleet's link '{name}', which {relation}. If that fleet or its \
         data directory was lost, continue the link with 'lockstep link recover {name} --destination {destination}'. If it \
         still runs, use it, or choose another name and other topics. To abandon the recorded link, delete topic '{}'",
        topic_name(&recorded.id)
    ))
}
