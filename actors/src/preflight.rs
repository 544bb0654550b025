//! Questions put to both clusters before the catalog is asked to change: what would happen, and
//! why it can't. [`fail_back`]: what a mirror that has stopped and its source are now; [`divergent`]: what only the source
//! has. And what is done to a cluster after the catalog has changed: [`forgotten`].

mod configs;
pub mod divergent;
mod error;
mod existing;
pub mod fail_back;
pub mod forgotten;
mod parting;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{Catalog, Link, TopicId};
use kafka::client::{Client, Dial};
use kafka::topics::{self, ConfigValue, CreateError};
use kafka::{ClientConfig, ConfigError, Error, ErrorCode, TopicMetadata};

use crate::leaders;
use crate::settings;
use crate::setup;
use crate::start::{self, Start, borrowed};
use crate::sync::configs::ALWAYS;
use crate::topic_configs::{LeftOut, overrides, retention};

pub use error::PreflightError;
pub use existing::{Adoption, Existing};
pub use plan::MirrorPlan;
use plan::draft;

#[derive(Clone, Debug)]
pub struct MirrorRequest {
    pub source_topic: String,
    pub mirror_topic: String,
    pub replication_factor: Option<i16>,
    pub configs: BTreeMap<String, String>,
    /// A topic that is there with records is taken, if they prove to be the source's.
    pub adopt: bool,
}

#[derive(Clone, Debug)]
pub struct ClusterFacts {
    pub cluster_id: String,
    pub brokers: usize,
}

/// Asks a cluster with these client keys who it is.
///
/// # Errors
/// [`PreflightError::Invalid`] naming the key, or [`PreflightError::Unreachable`].
pub async fn probe_cluster(
    dial: Arc<dyn Dial>,
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<ClusterFacts, PreflightError> {
    let client = Client::new(ClientConfig::from_configs(configs)?, dial);
    let cluster = format!("cluster '{name}'");
    let metadata = client.metadata(Some(&[])).await.map_err(|e| unreachable(&cluster, &e))?;
    let cluster_id = metadata.cluster_id.ok_or_else(|| PreflightError::Unreachable {
        cluster,
        message: "its brokers don't tell a cluster id; lockstep needs one to know clusters apart".into(),
    })?;
    Ok(ClusterFacts { cluster_id, brokers: metadata.brokers.len() })
}

/// Client settings of a link's source and destination.
///
/// # Errors
/// [`ConfigError`] for a key that can't be used, or a cluster that isn't registered.
pub fn client_configs(catalog: &Catalog, link: &Link) -> Result<(ClientConfig, ClientConfig), ConfigError> {
    let registered = |name: &str| {
        catalog.clusters.get(name).map(|c| &c.configs).ok_or_else(|| ConfigError {
            key: "source.cluster".into(),
            message: format!("cluster '{name}' isn't registered"),
        })
    };
    let source = match &link.source {
        Some(name) => registered(name)?,
        None => &link.configs,
    };
    Ok((ClientConfig::from_configs(source)?, ClientConfig::from_configs(registered(&link.destination)?)?))
}

/// Plans one mirror topic on a link: checks source and destination, changes nothing.
///
/// # Errors
/// [`PreflightError`]: what stands in the way.
pub async fn plan_mirror(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
    request: &MirrorRequest,
) -> Result<MirrorPlan, PreflightError> {
    let (source, destination) = client_configs(catalog, link)?;
    let client = |config, cluster_id: &Arc<str>| Client::of_cluster(config, dial.clone(), cluster_id.clone());
    let source = client(source, &link.source_cluster_id);
    let destination = client(destination, &link.destination_cluster_id);
    plan_between(&source, &destination, (catalog, link), request).await
}

/// The same, by these clients of the link's two clusters.
///
/// # Errors
/// [`PreflightError`]: what stands in the way.
pub async fn plan_between(
    source: &Client,
    destination: &Client,
    (catalog, link): (&Catalog, &Link),
    request: &MirrorRequest,
) -> Result<MirrorPlan, PreflightError> {
    let source_name = format!("the source of link '{}'", link.name);
    let destination_name = format!("cluster '{}'", link.destination);

    let partitions = source_topic(source, &source_name, &request.source_topic).await?.partitions.len();
    let synced = settings::synced_topic_configs(&link.configs);
    let mut found = configs_of(source, &source_name, &request.source_topic).await?;
    start::upstream::with_its_own(catalog, link, &request.source_topic, &mut found);
    let mut topic_configs = topic_configs(&found, request, &synced)?;
    configs::check_level(&topic_configs, catalog.level())?;
    let start = start_of(link, request)?;
    if start != Start::Earliest {
        topic_configs.insert(start::KEY.to_owned(), start.to_string());
    }
    let read_source = leaders::once_known(|| async {
        let topic = leaders::topic(source, &request.source_topic).await?;
        let of = (&*request.source_topic, topic.topic_id);
        let logs = start::look(source, of, &topic.partitions, &topic_configs).await?;
        Ok((topic, logs))
    });
    // Reading many partitions takes enough round trips to connect to the destination meanwhile.
    let read = match partitions > leaders::AT_ONCE {
        true => while_connecting(destination, read_source).await,
        false => read_source.await,
    };
    let (topic, logs) = read.map_err(|e| unreachable(&source_name, &e))?;
    let mut plan = MirrorPlan {
        source_topic: request.source_topic.clone(),
        source_topic_id: TopicId(*topic.topic_id.as_bytes()),
        mirror_topic: request.mirror_topic.clone(),
        partitions: topic.partitions.len() as u32,
        replication_factor: request.replication_factor,
        topic_configs,
        source_logs: logs.into_values().collect(),
        markers_max: borrowed::markers_max(&link.configs),
        existing: None,
        left_out: Vec::new(),
    };
    let left_out = if let Some(left_out) =
        try_destination(destination, &destination_name, request, &plan, &synced).await?
    {
        left_out
    } else {
        let way_on = fail_back::instead_of(catalog, link, &plan).unwrap_or_else(|| match request.adopt {
            true => "delete it or choose another name".to_owned(),
            false => "delete it or choose another name; 'mirror create --adopt' takes it if it holds the source's records".to_owned(),
        });
        plan.meet(existing::look(destination, (&destination_name, &way_on), request, &plan).await?);
        configs::of_existing_topic(destination, &destination_name, &plan.mirror_topic, &plan.topic_configs)
            .await?
    };
    configs::accept(&mut plan, request, &destination_name, left_out)?;
    Ok(plan)
}

/// Runs `work` while `client` opens its connections. The client's next request reports a connection that fails.
async fn while_connecting<T>(client: &Client, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        biased;
        done = &mut work => done,
        _ = client.metadata(Some(&[])) => work.await,
    }
}

fn unreachable(cluster: &str, error: &Error) -> PreflightError {
    unusable(cluster, error.code(), error.to_string())
}

fn unusable(cluster: &str, code: Option<ErrorCode>, message: String) -> PreflightError {
    let cluster = cluster.to_owned();
    match code {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            PreflightError::Unauthorized { cluster, message }
        }
        _ => PreflightError::Unreachable { cluster, message },
    }
}

/// It is there, and no internal one.
async fn source_topic(source: &Client, name: &str, topic: &str) -> Result<TopicMetadata, PreflightError> {
    let metadata = source.metadata(Some(&[topic])).await.map_err(|e| unreachable(name, &e))?;
    let found = match metadata.topics.get(topic) {
        Some(Ok(found)) => found,
        None | Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => {
            return Err(PreflightError::TopicNotFound { topic: topic.to_owned(), cluster: name.to_owned() });
        }
        Some(Err(code)) => {
            return Err(unusable(name, Some(*code), format!("topic '{topic}': {code}")));
        }
    };
    if found.is_internal {
        let message = format!("'{topic}' is an internal topic of the source; those are never mirrored");
        return Err(PreflightError::Invalid { field: "source_topic_name".into(), message });
    }
    Ok(found.clone())
}

/// Where the mirror is to begin: as asked for, or as the link has it now.
fn start_of(link: &Link, request: &MirrorRequest) -> Result<Start, PreflightError> {
    let Some(asked) = request.configs.get(start::KEY) else { return Ok(Start::of(&link.configs)) };
    Start::parse(asked).map_err(|problem| PreflightError::Invalid {
        field: "configs".into(),
        message: format!("{}={asked}: {problem}", start::KEY),
    })
}

async fn configs_of(
    cluster: &Client,
    name: &str,
    topic: &str,
) -> Result<BTreeMap<String, ConfigValue>, PreflightError> {
    topics::topic_configs(cluster, topic).await.map_err(|e| unreachable(name, &e))
}

/// The source's values of what is synced, what exact bytes need, and what the user asked for.
fn topic_configs(
    found: &BTreeMap<String, ConfigValue>,
    request: &MirrorRequest,
    include: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>, PreflightError> {
    let synced = ALWAYS.into_iter().chain(include.iter().map(String::as_str));
    let synced = synced.filter_map(|key| Some((key.to_owned(), found.get(key)?.value.clone())));
    let mut configs: BTreeMap<String, String> = synced.collect();
    for (key, value) in request.configs.iter().filter(|(key, _)| *key != start::KEY) {
        let why = if setup::HELD.iter().any(|(held, _)| held == key) {
            Some("exact bytes need lockstep's value")
        } else if ALWAYS.contains(&key.as_str()) {
            Some("it always follows the source")
        } else if key == overrides::KEY {
            Some("lockstep sets it itself")
        } else if retention::LIMITS.contains(&key.as_str()) {
            if include.contains(key) {
                overrides::add(&mut configs, key);
            }
            None
        } else {
            let follows = "it follows the source; leave it out of the link's topic.config.sync.include first";
            include.contains(key).then_some(follows)
        };
        if let Some(why) = why {
            let message = format!("'{key}' can't be set on a mirror topic: {why}");
            return Err(PreflightError::Invalid { field: "configs".into(), message });
        }
        configs.insert(key.clone(), value.clone());
    }
    configs.extend(setup::HELD.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    Ok(configs)
}

/// Asks the destination whether it would create the topic. Returns the configs that the topic would not get, or `None` if a
/// topic of that name exists.
async fn try_destination(
    destination: &Client,
    name: &str,
    request: &MirrorRequest,
    plan: &MirrorPlan,
    include: &BTreeSet<String>,
) -> Result<Option<Vec<LeftOut>>, PreflightError> {
    match setup::configs::create(destination, &draft(plan), include, true).await {
        Ok((refused, effective)) => {
            Ok(Some(configs::of_new_topic(&plan.topic_configs, include, refused, &effective)))
        }
        Err(CreateError::Refused { code: ErrorCode::TOPIC_ALREADY_EXISTS, .. }) => Ok(None),
        Err(CreateError::Refused { code, message }) => {
            Err(on_create_refused(code, &configs::with_next_step(code, message, request), name))
        }
        Err(CreateError::Failed(error)) => {
            Err(PreflightError::Unreachable { cluster: name.to_owned(), message: error.to_string() })
        }
    }
}

/// The field of the request that is to blame, or the cluster. `cluster` names the destination.
fn on_create_refused(code: ErrorCode, message: &str, cluster: &str) -> PreflightError {
    let field = match code.0 {
        17 => "mirror_topic_name",
        38 => "replication_factor",
        40 | 44 => "configs",
        _ => return unusable(cluster, Some(code), format!("{code}: {message}")),
    };
    PreflightError::Invalid { field: field.into(), message: format!("{cluster}: {code}: {message}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_of_a_dry_run_names_the_field_or_the_cluster() {
        for code in ErrorCode::every() {
            let text = on_create_refused(code, "why", "cluster 'west'").to_string();
            let begins = match code.0 {
                17 => "mirror_topic_name: cluster 'west': ",
                38 => "replication_factor: cluster 'west': ",
                40 | 44 => "configs: cluster 'west': ",
                29 | 31 => "cluster 'west' doesn't permit it: ",
                _ => "cluster 'west' can't be used: ",
            };
            assert_eq!(text, format!("{begins}{code}: why"));
        }
    }
}
