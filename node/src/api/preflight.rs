//! What the API asks of Kafka clusters, mostly before it asks the catalog to change: a seam, so that
//! the API is tested without brokers.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use actors::preflight::divergent::{self, KeptRecords};
use actors::preflight::fail_back::{self, Planned, Sides, Wish};
use actors::preflight::forgotten;
use actors::preflight::{self, ClusterFacts, MirrorPlan, MirrorRequest, PreflightError};
use actors::sync::acls::preview::preview;
use actors::sync::offsets::reset;
use actors::sync::offsets::standings::{self, Standings};
use catalog::positions::PositionUpdate;
use catalog::{Catalog, Link, MirrorTopic, TopicId};
use futures_util::{StreamExt, stream};
use kafka::client::Dial;
use kafka::connection::Gate;
use tokio::time::Instant;

/// Shorter than what the CLI waits for an answer, so that the reason arrives.
const LIMIT: Duration = Duration::from_secs(20);

/// A thousand topics take some seconds, of clusters that are a tenth of a second away.
const PLANS_AT_ONCE: usize = 64;
/// For all of them: as [`LIMIT`], but they are many.
const PLANS_LIMIT: Duration = Duration::from_secs(40);

/// A destination that is away for longer keeps out nobody.
pub const FENCE_LIMIT: Duration = Duration::from_secs(60);

pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, PreflightError>> + Send + 'a>>;

pub type Plans<'a> = Pin<Box<dyn Future<Output = Vec<Result<Planned, PreflightError>>> + Send + 'a>>;

pub type Lines<'a> = Pin<Box<dyn Future<Output = Vec<String>> + Send + 'a>>;

pub trait Preflight: Send + Sync {
    /// Asks the cluster with these client keys who it is.
    fn probe<'a>(&'a self, name: &'a str, configs: &'a BTreeMap<String, String>) -> Answer<'a, ClusterFacts>;

    /// What creating this mirror topic would do.
    fn plan<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        request: &'a MirrorRequest,
    ) -> Answer<'a, MirrorPlan>;

    /// What would be asked of the catalog, for mirrors that have stopped and their sources to change places; of each in
    /// its place.
    fn fail_back<'a>(&'a self, catalog: &'a Catalog, mirrors: Vec<Sides<'a>>, wish: Wish) -> Plans<'a>;

    /// Records of a partition of the former source, from an offset on.
    fn divergent<'a>(
        &'a self,
        catalog: &'a Catalog,
        sides: Sides<'a>,
        partition: u32,
        offset: i64,
    ) -> Answer<'a, KeptRecords>;

    /// Deletes the destination topic of a mirror that was forgotten.
    fn delete_topic<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        topic: &'a str,
        topic_id: TopicId,
    ) -> Answer<'a, ()>;

    /// Fences the topic of a mirror that was forgotten, each request only while the gate is open.
    fn fence<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        mirror: &'a MirrorTopic,
        gate: Gate,
    ) -> Answer<'a, ()>;

    /// Where the groups that the link syncs stand at both ends.
    fn groups<'a>(&'a self, catalog: &'a Catalog, link: &'a Link) -> Answer<'a, Standings>;

    /// Returns the positions to save in the catalog, so that a group that is ahead follows the source again.
    fn give_back<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        group: &'a str,
    ) -> Answer<'a, Vec<PositionUpdate>>;

    /// What the ACL sync would do with these configs of a link, a line each; also why that isn't known.
    fn acls<'a>(&'a self, catalog: &'a Catalog, link: &'a Link) -> Lines<'a>;
}

/// Asks the clusters themselves, over connections that this makes.
pub struct LivePreflight(pub Arc<dyn Dial>);

impl Preflight for LivePreflight {
    fn probe<'a>(&'a self, name: &'a str, configs: &'a BTreeMap<String, String>) -> Answer<'a, ClusterFacts> {
        let cluster = format!("cluster '{name}'");
        Box::pin(limited(cluster, preflight::probe_cluster(self.0.clone(), name, configs)))
    }

    fn plan<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        request: &'a MirrorRequest,
    ) -> Answer<'a, MirrorPlan> {
        let clusters = format!("source or destination of link '{}'", link.name);
        Box::pin(limited(clusters, preflight::plan_mirror(self.0.clone(), catalog, link, request)))
    }

    fn fail_back<'a>(&'a self, catalog: &'a Catalog, mirrors: Vec<Sides<'a>>, wish: Wish) -> Plans<'a> {
        let mut links_back = BTreeMap::new();
        for Sides { back, .. } in &mirrors {
            let clusters = || Arc::new(fail_back::Clusters::new(self.0.clone(), catalog, back));
            links_back.entry(&back.id).or_insert_with(clusters);
        }
        let deadline = Instant::now() + PLANS_LIMIT;
        let plan = |(place, sides): (usize, Sides<'a>)| {
            let clusters = links_back[&sides.back.id].clone();
            async move {
                let names = format!("source or destination of link '{}'", sides.back.name);
                let limit = LIMIT.min(deadline.saturating_duration_since(Instant::now()));
                let planned = match &*clusters {
                    Err(error) => Err(error.clone().into()),
                    Ok(_) if limit.is_zero() => {
                        let message =
                            "it took too long for the topics before this one: ask for fewer at once";
                        Err(PreflightError::Unreachable { cluster: names, message: message.into() })
                    }
                    Ok(clusters) => within(limit, names, fail_back::plan(clusters, sides, wish)).await,
                };
                (place, planned)
            }
        };
        let plans: Vec<_> = mirrors.into_iter().enumerate().map(plan).collect();
        Box::pin(async {
            // As they end: one that waits for its cluster holds up no other.
            let plans = stream::iter(plans).buffer_unordered(PLANS_AT_ONCE);
            plans.collect::<Vec<_>>().await.into_iter().collect::<BTreeMap<_, _>>().into_values().collect()
        })
    }

    fn divergent<'a>(
        &'a self,
        catalog: &'a Catalog,
        sides: Sides<'a>,
        partition: u32,
        offset: i64,
    ) -> Answer<'a, KeptRecords> {
        let cluster = format!("cluster '{}'", sides.back.destination);
        Box::pin(limited(cluster, divergent::read(self.0.clone(), catalog, sides, partition, offset)))
    }

    fn delete_topic<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        topic: &'a str,
        topic_id: TopicId,
    ) -> Answer<'a, ()> {
        let cluster = format!("cluster '{}'", link.destination);
        Box::pin(limited(cluster, forgotten::delete_topic(self.0.clone(), catalog, link, topic, topic_id)))
    }

    fn fence<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        mirror: &'a MirrorTopic,
        gate: Gate,
    ) -> Answer<'a, ()> {
        Box::pin(forgotten::fence(self.0.clone(), catalog, link, mirror, (gate, FENCE_LIMIT)))
    }

    fn groups<'a>(&'a self, catalog: &'a Catalog, link: &'a Link) -> Answer<'a, Standings> {
        let clusters = format!("source or destination of link '{}'", link.name);
        Box::pin(limited(clusters, standings::look(self.0.clone(), catalog, link)))
    }

    fn give_back<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        group: &'a str,
    ) -> Answer<'a, Vec<PositionUpdate>> {
        let cluster = format!("cluster '{}'", link.destination);
        Box::pin(limited(cluster, reset::reset(self.0.clone(), catalog, link, group)))
    }

    fn acls<'a>(&'a self, catalog: &'a Catalog, link: &'a Link) -> Lines<'a> {
        Box::pin(async move {
            let told = tokio::time::timeout(LIMIT, preview(self.0.clone(), catalog, link)).await;
            let told = told.unwrap_or_else(|_| Err(format!("no answer within {} s", LIMIT.as_secs())));
            told.unwrap_or_else(|why| vec![format!("what AclSync would do isn't known: {why}")])
        })
    }
}

async fn limited<T>(
    cluster: String,
    question: impl Future<Output = Result<T, PreflightError>>,
) -> Result<T, PreflightError> {
    within(LIMIT, cluster, question).await
}

async fn within<T>(
    limit: Duration,
    cluster: String,
    question: impl Future<Output = Result<T, PreflightError>>,
) -> Result<T, PreflightError> {
    tokio::time::timeout(limit, question).await.unwrap_or_else(|_| {
        let message = format!("no answer within {} s", limit.as_secs());
        Err(PreflightError::Unreachable { cluster, message })
    })
}
