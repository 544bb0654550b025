//! Checks a command against both clusters before it is submitted to the catalog.
//!
//! A preflight check returns a plan of what the command would do, or the reason why the command cannot run.
//! Submodules also plan a failback, read the records that only a former source has, and delete or fence a
//! topic after its mirror was deleted.

pub mod after_delete;
mod capabilities;
mod configs;
pub mod deleted_offsets;
pub(crate) mod drafts;
mod existing;
pub mod failback;
mod gap_fill;
mod kept_configs;
mod new_mirrors;
mod plan;
mod planner;
mod readers;
mod replicas;
pub mod rescue;
pub mod restored_topic;
mod schemas;
mod tiered;
pub mod wave;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Capabilities;
use data_path::clusters::capabilities::read_identified;
pub use data_path::clusters::preflight_error::PreflightError;
use data_path::config::topic::{HELD, overrides, retention};
use futures_util::future::BoxFuture;
use kafka::api::topics::{self, ConfigValue};
use kafka::client::{Client, Dial};
use kafka::{ClientConfig, Error, ErrorCode, Metadata, TopicMetadata};
use settings::cluster_keys::{SASL_JAAS_CONFIG, SASL_MECHANISM, SASL_PASSWORD, SECURITY_PROTOCOL};
use settings::link_keys::START_OFFSET;
use settings::topic::ALWAYS;

pub use capabilities::check_link;
pub use drafts::SET_MAX;
pub use existing::{Adoption, ExistingTopic, NAME_TAKEN_ADVICE};
pub(crate) use new_mirrors::NewMirrors;
pub use plan::MirrorPlan;
use plan::draft;
pub use planner::MirrorPlanner;

#[derive(Clone, Debug)]
pub struct MirrorRequest {
    pub source_topic: String,
    pub mirror_topic: String,
    pub replication_factor: Option<i16>,
    pub configs: BTreeMap<String, String>,
    /// Adopts an existing destination topic that has records, provided that they match the source's records.
    pub adopt: bool,
    /// Estimates the gaps of any topic, for a dry run. Otherwise only a compacted topic is sampled.
    pub estimates_gaps: bool,
}

impl MirrorRequest {
    /// Returns a request that takes all settings from the link.
    pub fn plain(source_topic: &str, mirror_topic: &str) -> Self {
        Self {
            source_topic: source_topic.to_owned(),
            mirror_topic: mirror_topic.to_owned(),
            replication_factor: None,
            configs: BTreeMap::new(),
            adopt: false,
            estimates_gaps: false,
        }
    }
}

#[derive(Clone, Debug)]
pub struct ProbedCluster {
    pub cluster_id: String,
    pub brokers: usize,
    /// The capabilities according to request versions alone.
    pub capabilities: Capabilities,
}

/// Connects to a cluster with the given client configs and returns its cluster id, broker count and capabilities.
///
/// # Errors
/// Returns [`PreflightError::Invalid`] with the name of an invalid config key,
/// [`PreflightError::LoginRefused`] or [`PreflightError::Unreachable`].
pub fn probe_cluster<'a>(
    dial: Arc<dyn Dial>,
    name: &'a str,
    configs: &'a BTreeMap<String, String>,
) -> BoxFuture<'a, Result<ProbedCluster, PreflightError>> {
    Box::pin(async move {
        let client = Client::new(ClientConfig::from_configs(configs)?, dial);
        let cluster = format!("cluster '{name}'");
        let metadata = client.metadata(Some(&[])).await.map_err(|error| match &error {
            Error::Authentication { reason, .. } => PreflightError::LoginRefused {
                cluster: cluster.clone(),
                key: login_key(configs, reason),
                message: error.to_string(),
            },
            _ => unreachable(&cluster, &error),
        })?;
        let cluster_id = metadata.cluster_id.ok_or_else(|| PreflightError::Unreachable {
            cluster: cluster.clone(),
            message: "its brokers report no cluster id, which Lockstep needs to identify a cluster".into(),
        })?;
        let capabilities = read_identified(&client, &cluster_id, &Capabilities::default()).await;
        let capabilities = capabilities.map_err(|e| unreachable(&cluster, &e))?;
        Ok(ProbedCluster { cluster_id, brokers: metadata.brokers.len(), capabilities })
    })
}

/// Returns the key that the reason for a failed login refers to, or else the one with the credentials.
fn login_key(configs: &BTreeMap<String, String>, reason: &str) -> &'static str {
    let named = [SASL_MECHANISM.name, SECURITY_PROTOCOL.name].into_iter().find(|key| reason.ends_with(*key));
    let mut credentials = [SASL_JAAS_CONFIG.name, SASL_PASSWORD.name].into_iter();
    named.or_else(|| credentials.find(|key| configs.contains_key(*key))).unwrap_or(SASL_MECHANISM.name)
}

fn unreachable(cluster: &str, error: &Error) -> PreflightError {
    match error {
        Error::Unsupported { .. } => {
            PreflightError::MissingCapability(format!("{cluster} cannot be used: {error}"))
        }
        _ => cluster_error(cluster, error.code(), error.to_string()),
    }
}

fn cluster_error(cluster: &str, code: Option<ErrorCode>, message: String) -> PreflightError {
    let cluster = cluster.to_owned();
    match code {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            PreflightError::Unauthorized { cluster, message }
        }
        _ => PreflightError::Unreachable { cluster, message },
    }
}

/// Returns the metadata of a source topic. Fails if the topic does not exist or is internal.
async fn source_topic(source: &Client, name: &str, topic: &str) -> Result<TopicMetadata, PreflightError> {
    pick_topic(&read_metadata(source, name, &[topic]).await?, name, topic)
}

async fn read_metadata(cluster: &Client, name: &str, topics: &[&str]) -> Result<Metadata, PreflightError> {
    cluster.metadata(Some(topics)).await.map_err(|e| unreachable(name, &e))
}

fn pick_topic(metadata: &Metadata, name: &str, topic: &str) -> Result<TopicMetadata, PreflightError> {
    let found = match metadata.topics.get(topic) {
        Some(Ok(found)) => found,
        None | Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => {
            return Err(PreflightError::TopicNotFound { topic: topic.to_owned(), cluster: name.to_owned() });
        }
        Some(Err(code)) => {
            return Err(cluster_error(name, Some(*code), format!("topic '{topic}': {code}")));
        }
    };
    if found.is_internal {
        let message =
            format!("'{topic}' is an internal topic of the source, and internal topics are never mirrored");
        return Err(PreflightError::Invalid { field: "source_topic_name".into(), message });
    }
    Ok(found.clone())
}

async fn describe_configs(
    cluster: &Client,
    name: &str,
    topic: &str,
) -> Result<BTreeMap<String, ConfigValue>, PreflightError> {
    topics::topic_configs(cluster, topic).await.map_err(|e| unreachable(name, &e))
}

/// Returns the configs of the mirror topic: the source's values of the synced keys, the user's values, and
/// the held configs.
fn topic_configs(
    found: &BTreeMap<String, ConfigValue>,
    request: &MirrorRequest,
    include: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>, PreflightError> {
    let mut found = found.clone();
    data_path::config::topic::drop_unset(include, &mut found, &BTreeMap::new());
    let synced = ALWAYS.into_iter().chain(include.iter().map(String::as_str));
    let synced = synced.filter_map(|key| Some((key.to_owned(), found.get(key)?.value.clone())));
    let mut configs: BTreeMap<String, String> = synced.collect();
    for (key, value) in request.configs.iter().filter(|(key, _)| *key != START_OFFSET.name) {
        let why = if HELD.iter().any(|(held, _)| held == key) {
            Some("an exact copy requires Lockstep's value")
        } else if ALWAYS.contains(&key.as_str()) {
            Some("it always follows the source")
        } else if key == overrides::KEY || key == data_path::config::topic::inherited::KEY {
            Some("Lockstep manages this key")
        } else if retention::LIMITS.contains(&key.as_str()) || settings::topic::is_synced_if_set(include, key)
        {
            if include.contains(key) {
                overrides::add(&mut configs, key);
            }
            None
        } else {
            let follows = "it follows the source; remove it from the link's topic.config.sync.include first";
            include.contains(key).then_some(follows)
        };
        if let Some(why) = why {
            let message = format!("'{key}' cannot be set on a mirror topic: {why}");
            return Err(PreflightError::Invalid { field: "configs".into(), message });
        }
        configs.insert(key.clone(), value.clone());
    }
    configs.extend(HELD.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    Ok(configs)
}
