//! Recognises the links that already connect the two clusters, by their recovery records at the destination.

use std::time::Duration;

use actors::lifecycle::auto_create::preview::{Reasons, has_held_configs};
use actors::lifecycle::preflight::NAME_TAKEN_ADVICE;
use api_model::limits::DETAILED_MAX;
use catalog::{Catalog, Link, MirrorTopic, TopicId};
use data_path::support::concurrency::together;
use kafka::{Client, Metadata};
use tokio::time::{Instant, timeout};

use super::{ExistingLink, Survey};
use crate::actions::recovery::records::Records;
use crate::api::{Api, find_cluster};
use crate::doctor::gather::within;

/// This is enough for some large records. Without them, the survey reports the mirrors as conflicts.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A connection allows 64 requests in flight.
const REQUESTS_IN_FLIGHT: usize = 32;

/// The recorded links, with only the mirrors that have their source topic's name and whose topics still exist.
#[derive(Default)]
pub struct Existing(Vec<Link>);

impl Existing {
    /// `planned` is the link that the survey checks. A record that cannot be read gives a warning.
    pub async fn read(
        api: &Api,
        catalog: &Catalog,
        planned: &Link,
        source: &Client,
        survey: &mut Survey,
    ) -> Self {
        let reading = async {
            let records =
                find_cluster(catalog, &planned.destination).and_then(|cluster| Records::at(api, cluster));
            let records = records.map_err(|error| error.message)?;
            let (mut links, errors) = records
                .links_from(&planned.source_cluster_id, |_| true)
                .await
                .map_err(|error| error.message)?;
            links.retain(|link| link.prefix().is_empty());
            if !links.is_empty() {
                let at_source = source.metadata(None).await.map_err(|error| error.to_string())?;
                let at_destination =
                    records.client.metadata(None).await.map_err(|error| error.to_string())?;
                for link in &mut links {
                    link.mirrors.retain(|_, mirror| exists(mirror, &at_source, &at_destination));
                }
            }
            Ok::<_, String>((links, errors))
        };
        let found = within(Instant::now() + TIMEOUT, Box::pin(reading)).await;
        let (links, errors) = found.unwrap_or_else(|why| (Vec::new(), vec![why]));
        survey
            .warnings
            .extend(errors.first().map(|why| format!("an existing link may not be recognised: {why}")));
        for link in &links {
            let running = link.mirrors.values().filter(|mirror| !mirror.is_fenced());
            let topics = Vec::from_iter(running.map(|mirror| mirror.name.to_string()));
            if !topics.is_empty() || link.mirrors.is_empty() {
                survey.existing_links.push(ExistingLink { name: link.name.to_string(), topics });
            }
        }
        Self(links)
    }

    pub fn named(&self, name: &str) -> Option<&Link> {
        self.0.iter().find(|link| *link.name == *name)
    }

    /// Returns `planned` with the running mirrors, so that its plan leaves their topics alone.
    pub fn with_mirrors(&self, planned: &Link) -> Link {
        let mirrors =
            self.0.iter().flat_map(|link| link.mirrors.values()).filter(|mirror| !mirror.is_fenced());
        Link {
            mirrors: mirrors.map(|mirror| (mirror.name.clone(), mirror.clone())).collect(),
            ..planned.clone()
        }
    }

    /// Says which conflicts are mirrors, and removes the advice that needs a node from the others.
    pub async fn explain(&self, conflicts: &mut Reasons, destination: &Client) {
        for reason in conflicts.values_mut() {
            if let Some(advice) = reason.find(&format!("; {NAME_TAKEN_ADVICE}")) {
                reason.truncate(advice);
            }
        }
        let topics = Vec::from_iter(conflicts.keys().take(DETAILED_MAX).cloned());
        for set in topics.chunks(REQUESTS_IN_FLIGHT) {
            let mut reads = Vec::new();
            for topic in set {
                reads.push(has_held_configs(destination, topic));
            }
            // The topics stay conflicts in any case.
            let Ok(results) = timeout(TIMEOUT, together(reads)).await else { break };
            for (topic, result) in set.iter().zip(results) {
                if result == Ok(true) {
                    let reason = "the destination's topic has the configs of a mirror, but no recovery record names its \
                         link; if that link runs, use 'lockstep doctor --link LINK' instead";
                    conflicts.insert(topic.clone(), reason.to_owned());
                }
            }
        }
        for link in &self.0 {
            for mirror in link.mirrors.values() {
                if let Some(reason) = conflicts.get_mut(&*mirror.name) {
                    *reason = format!(
                        "the mirror has been promoted or failed over; run 'lockstep link describe {}' for the way back",
                        link.name
                    );
                }
            }
        }
    }
}

fn exists(mirror: &MirrorTopic, source: &Metadata, destination: &Metadata) -> bool {
    let has = |cluster: &Metadata, id: TopicId| match cluster.topics.get(&*mirror.name) {
        Some(Ok(topic)) => id.may_match(topic.topic_id.as_bytes()),
        _ => false,
    };
    mirror.name == mirror.source_topic
        && has(source, mirror.source_topic_id)
        && has(destination, mirror.destination_topic_id)
}
