//! Keeps a link's list of the topics and ACLs that its destination has of its own (ADR 32).
//!
//! The task needs only the destination, so the list is also current after a long outage of the source. It reads once more
//! when a stop begins. No stop waits for that reading, and the catalog ignores it once a mirror has stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access_rules::inventory::{self, Reading};
use access_rules::record;
use access_rules::scope::{Scope, Scopes};
use access_rules::settings::AclSettings;
use catalog::homes::OwnTopic;
use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::Acl;
use kafka::{Client, Error};
use tokio::time::timeout;

use super::OPTIONAL_READ_LIMIT;
use super::authorizers::is_probe;
use super::own_topics::TopicReading;
use super::read::read;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

/// The interval of a small link. A reading lists all topics and ACLs of the destination.
const INTERVAL: Duration = Duration::from_secs(30);
/// The interval while the link has no list. A new link can fail over within seconds.
const FIRST_INTERVAL: Duration = Duration::from_secs(5);
/// A link with more mirrors than this collects changes of the catalog, because each look visits all of them.
const FEW_MIRRORS: usize = 100;
const COLLECTION_TIME: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(crate) struct OwnResourceWatch {
    /// What the last round has seen of the link. A change calls for another reading.
    seen: Option<Occasion>,
}

#[derive(PartialEq, Eq)]
struct Occasion {
    is_stopping: bool,
    acl_settings: Option<AclSettings>,
}

impl Occasion {
    fn of(link: &Link) -> Self {
        let is_stopping = link.mirrors.values().any(|mirror| mirror.stop.is_some());
        Self { is_stopping, acl_settings: AclSettings::of(&link.configs) }
    }
}

impl LinkTask for OwnResourceWatch {
    const NAME: &'static str = "OwnResourceWatch";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        if !context.manages(link) || !inventory::is_kept(catalog, link) {
            return Schedule::Off;
        }
        let occasion = Occasion::of(link);
        if link.is_paused() && !occasion.is_stopping {
            Schedule::Off
        } else if self.seen.as_ref() != Some(&occasion) {
            Schedule::Now
        } else if link.homes.own.is_none() {
            Schedule::Every(FIRST_INTERVAL * context.clusters.size().factor())
        } else {
            Schedule::Every(INTERVAL * context.clusters.size().factor())
        }
    }

    /// The last reading competes with the stop, so it starts at once. The stop of many mirrors takes long enough anyway.
    fn collection_time(context: &LinkContext) -> Duration {
        let has_many = context.applied_link().is_some_and(|link| link.mirrors.len() > FEW_MIRRORS);
        if has_many { COLLECTION_TIME } else { Duration::ZERO }
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let occasion = Occasion::of(link);
        let reading = read_clusters(context, &applied.catalog, link, &occasion).await;
        self.seen = Some(occasion);
        let reading = match reading {
            Ok(reading) => reading,
            // The link's other tasks report an outage.
            Err(_) if context.clusters.has_outage() => return Vec::new(),
            Err(error) => {
                let remark = format!(
                    "the destination's own topics and ACLs cannot be listed, so a way back may carry them: {error}"
                );
                return vec![Problem::of_link(ProblemKind::Remark, remark)];
            }
        };
        let applied = context.catalog.applied();
        let Some(link) = applied.catalog.links.get(&context.link) else { return Vec::new() };
        for command in reading.commands(&applied.catalog, link) {
            if let Err(error) = context.catalog.submit(command).await {
                tracing::debug!(%error, "the destination's own topics and ACLs are not recorded yet");
                break;
            }
        }
        Vec::new()
    }
}

async fn read_clusters(
    context: &LinkContext,
    catalog: &Catalog,
    link: &Link,
    occasion: &Occasion,
) -> Result<Reading, Error> {
    let destination = context.clusters.destination();
    // The list may be large, and must not delay other requests.
    let listed = destination.with_own_connections(destination.request_timeout()).metadata(None).await?;
    let needs_offsets =
        |topic: &str| inventory::is_listed(catalog, link, topic) && !inventory::is_known_as_used(link, topic);
    let mut topics = TopicReading::default();
    topics.add(destination, &listed, needs_offsets).await;
    let mut reading = Reading { topics: topics.topics, ..Reading::default() };
    for topic in topics.unknown {
        let is_used = inventory::is_known_as_used(link, &topic);
        reading.topics.insert(topic, if is_used { OwnTopic::Used } else { OwnTopic::Empty });
    }
    let Some(settings) = &occasion.acl_settings else { return Ok(reading) };
    let scopes = Scopes::of(settings, &record::recorded(catalog, &link.id));
    reading.acls = read_acls(destination, &scopes.destination).await?;
    if !occasion.is_stopping && !context.clusters.has_outage() {
        let limit = OPTIONAL_READ_LIMIT * context.clusters.size().factor();
        let at_source = timeout(limit, read_acls(context.clusters.source(), &scopes.source)).await;
        reading.source_acls = at_source.ok().and_then(Result::ok);
    }
    Ok(reading)
}

/// Reads all ACLs if possible, because the filters of a way back can be wider than the link's.
async fn read_acls(cluster: &Client, selected: &Scope) -> Result<BTreeSet<Acl>, Error> {
    let found = match read(cluster, &Scope::All, 0).await {
        Err(Error::ListTooLarge { .. }) => read(cluster, selected, 0).await?,
        whole => whole?,
    };
    Ok(found.described.acls.into_iter().filter(|acl| !is_probe(acl)).collect())
}
