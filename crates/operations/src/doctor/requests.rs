//! The doctor's entry points. They limit how many checks run at once.

use std::collections::BTreeSet;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use api_model::names::check_topic;
use api_model::{DoctorReport, UnmirroredTopic, UnmirroredTopics};
use catalog::audit::Change;
use futures_util::future::{BoxFuture, join};
use kafka::api::topics;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::checks::mirrors::why_unmirrored;
use super::facts::Scope;
use super::gather::within;
use crate::api::{Api, find_cluster, find_link};
use crate::error::{ApiError, ApiResult};

/// A check holds up to two of the eight status calls that may be in flight to a peer. The others must stay free.
static RUNNING: Semaphore = Semaphore::const_new(3);
/// A check of healthy clusters ends well within this time.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);

const UNMIRRORED_MAX: usize = 10_000;
const SOURCE_TIMEOUT: Duration = Duration::from_secs(15);

async fn permit() -> ApiResult<SemaphorePermit<'static>> {
    let permit = tokio::time::timeout(QUEUE_TIMEOUT, RUNNING.acquire()).await.ok().and_then(Result::ok);
    permit
        .ok_or_else(|| ApiError::busy("this node is running too many checks; try again, or ask another node"))
}

/// Checks a link, or only what concerns `topic`.
pub fn check_link<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    topic: Option<&'a str>,
) -> BoxFuture<'a, ApiResult<DoctorReport>> {
    Box::pin(async move {
        let applied = api.catalog();
        let link = find_link(&applied.catalog, cluster, link)?;
        if let Some(topic) = topic {
            check_topic("topic", topic)?;
        }
        let _permit = permit().await?;
        super::link(api, &applied.catalog, link, topic).await
    })
}

/// Checks a cluster. With `runs_trial`, it also tries the cluster and records that in the audit trail.
pub fn check_cluster<'a>(
    api: &'a Api,
    name: &'a str,
    runs_trial: bool,
) -> BoxFuture<'a, ApiResult<DoctorReport>> {
    Box::pin(async move {
        let applied = api.catalog();
        let cluster = find_cluster(&applied.catalog, name)?;
        if runs_trial {
            cluster.check_is_direct("tried on a scratch topic")?;
        }
        let _permit = permit().await?;
        if runs_trial {
            api.record_change(Change::TrialRequested { cluster: cluster.name.clone() }).await?;
        }
        super::cluster(api, &applied.catalog, cluster, runs_trial).await
    })
}

/// Lists the topics of a link's source that have no mirror on the link, each with the reason.
pub fn unmirrored_topics<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
) -> BoxFuture<'a, ApiResult<UnmirroredTopics>> {
    Box::pin(async move {
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, link)?;
        let source = api.clients.source(catalog, link).map_err(PreflightError::from)?;
        let _permit = permit().await?;
        let listing = within(Instant::now() + SOURCE_TIMEOUT, Box::pin(topics::all_names(&source)));
        let (names, snapshot) = join(listing, api.fleet.links(catalog, std::iter::once(link))).await;
        let cluster = format!("the source of link '{}'", link.name);
        let mut names = names.map_err(|message| PreflightError::Unreachable { cluster, message })?;
        let mirrored: BTreeSet<&str> = link.mirrors.values().map(|mirror| &*mirror.source_topic).collect();
        names.retain(|name| !mirrored.contains(name.as_str()));
        let more = names.len().saturating_sub(UNMIRRORED_MAX) as u64;
        let filters = Scope::new(catalog, link, None).topic_filters();
        let observed = snapshot.link(link);
        let row = |name: String| UnmirroredTopic {
            reason: why_unmirrored(link, filters.as_ref(), observed.as_ref(), &name),
            reversed: catalog.routes().is_mirrored_back(link, &name),
            source_topic_name: name,
        };
        Ok(UnmirroredTopics { topics: names.into_iter().take(UNMIRRORED_MAX).map(row).collect(), more })
    })
}
