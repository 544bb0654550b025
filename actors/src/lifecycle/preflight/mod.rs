//! Checks a command against both clusters before it is submitted to the catalog.
//!
//! A preflight check returns a plan of what the command would do, or the reason why the command cannot run.
//! Submodules also plan a failback, read the records that only a former source has, and delete or fence a
//! topic after its mirror was deleted.

pub mod after_delete;
mod capabilities;
mod configs;
pub mod deleted_offsets;
mod divergence_point;
pub mod divergent;
mod existing;
pub mod fail_back;
mod gap_fill;
mod kept_configs;
mod plan;
mod planner;
mod readers;
mod replicas;
mod schemas;
mod tiered;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::cuts::STAGING_PREFIX;
use catalog::topic_checks::TopicLayout;
use catalog::{Capabilities, Catalog, Link, MirrorTopic, TopicId};
use kafka::api::topics::{self, ConfigValue, TopicAdminError};
use kafka::client::{Client, Dial};
use kafka::{ClientConfig, Error, ErrorCode, TopicMetadata};
use settings::link_keys::{REPLICATION_FACTOR, START_OFFSET};
use settings::start_offset::StartOffsetSpec;
use settings::topic::ALWAYS;

use crate::clusters::capabilities::{read_identified, weaker_guarantees};
pub use crate::clusters::preflight_error::PreflightError;
use crate::clusters::{partition_leaders, temporary_cleanup_policy};
use crate::config::client::client_configs;
use crate::config::link;
use crate::config::topic::left_out::LeftOut;
use crate::config::topic::{HELD, durability, overrides, retention, values};
use crate::lifecycle::{create, start_offset};
pub use capabilities::check_link;
pub use existing::{Adoption, ExistingTopic};
pub use plan::MirrorPlan;
use plan::draft;
pub use planner::MirrorPlanner;

const INVALID_REPLICATION_FACTOR: ErrorCode = ErrorCode(38);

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
/// Returns [`PreflightError::Invalid`] with the name of an invalid config key, or
/// [`PreflightError::Unreachable`].
pub async fn probe_cluster(
    dial: Arc<dyn Dial>,
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<ProbedCluster, PreflightError> {
    let client = Client::new(ClientConfig::from_configs(configs)?, dial);
    let cluster = format!("cluster '{name}'");
    let metadata = client.metadata(Some(&[])).await.map_err(|e| unreachable(&cluster, &e))?;
    let cluster_id = metadata.cluster_id.ok_or_else(|| PreflightError::Unreachable {
        cluster: cluster.clone(),
        message: "its brokers report no cluster id, which Lockstep needs to identify a cluster".into(),
    })?;
    let capabilities = read_identified(&client, &cluster_id, &Capabilities::default()).await;
    let capabilities = capabilities.map_err(|e| unreachable(&cluster, &e))?;
    Ok(ProbedCluster { cluster_id, brokers: metadata.brokers.len(), capabilities })
}

/// Returns a new client for a link's destination.
///
/// # Errors
/// Returns an error if the link's client configs are invalid.
pub fn destination_client(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
) -> Result<Client, PreflightError> {
    let (_, destination) = client_configs(catalog, link)?;
    Ok(Client::for_cluster(destination, dial, link.destination_cluster_id.clone()))
}

/// Plans one mirror topic like [`MirrorPlanner::plan`], using existing clients of the link's two clusters. It estimates
/// gaps only if the destination cannot fill them with markers.
///
/// # Errors
/// Returns a [`PreflightError`] that says why the mirror cannot be created.
pub async fn plan_mirror_with_clients(
    source: &Client,
    destination: &Client,
    (catalog, link): (&Catalog, &Link),
    request: &MirrorRequest,
) -> Result<MirrorPlan, PreflightError> {
    let source_name = format!("the source of link '{}'", link.name);
    let destination_name = format!("cluster '{}'", link.destination);

    for (field, topic) in
        [("source_topic_name", &request.source_topic), ("mirror_topic_name", &request.mirror_topic)]
    {
        if topic.starts_with(STAGING_PREFIX) {
            let message =
                format!("'{topic}' is the name of a staging topic, and staging topics are never mirrored");
            return Err(PreflightError::Invalid { field: field.into(), message });
        }
    }
    let partitions = source_topic(source, &source_name, &request.source_topic).await?.partitions.len();
    let synced = settings::topic::synced_topic_configs(&link.configs);
    let at_source = capabilities::read_source(source, catalog, link).await?;
    let found = crate::clusters::topic_configs::source::read(source, &request.source_topic).await;
    let mut found = found.map_err(|e| unreachable(&source_name, &e))?;
    crate::clusters::chained_source::undo_temporary_configs(catalog, link, &request.source_topic, &mut found);
    let mut topic_configs = topic_configs(&found, request, &synced)?;
    configs::check_level(&topic_configs, catalog.level())?;
    gap_fill::check(&mut topic_configs, catalog.level())?;
    let start = start_offset_spec(link, request)?;
    if start != StartOffsetSpec::Earliest {
        topic_configs.insert(START_OFFSET.name.to_owned(), start.to_string());
    }
    let read_source = partition_leaders::retry_until_known(|| async {
        let topic = partition_leaders::topic(source, &request.source_topic).await?;
        let of = (&*request.source_topic, topic.topic_id);
        let logs = start_offset::read_source_logs(source, of, &topic.partitions, &topic_configs).await?;
        Ok((topic, logs))
    });
    // Reading many partitions takes several round trips, so the destination connections are opened in the
    // meantime.
    let read = match partitions > partition_leaders::CONCURRENT_REQUESTS_MAX {
        true => while_connecting(destination, read_source).await,
        false => read_source.await,
    };
    let (topic, logs) = read.map_err(|e| unreachable(&source_name, &e))?;
    let known = catalog.capabilities_of(&link.destination_cluster_id);
    let at_destination = capabilities::Destination::read(destination, known, link).await?;
    let mut plan = MirrorPlan {
        weaker_guarantees: weaker_guarantees(&at_source, &at_destination.capabilities),
        warnings: tiered::warning(&values(&found), &topic_configs)
            .into_iter()
            .chain(schemas::warning(&request.source_topic))
            .collect(),
        source_topic: request.source_topic.clone(),
        source_topic_id: TopicId(*topic.topic_id.as_bytes()),
        mirror_topic: request.mirror_topic.clone(),
        partitions: topic.partitions.len() as u32,
        replication_factor: request.replication_factor,
        source_layout: durability::layout(&topic, &values(&found)),
        layout: None,
        topic_configs,
        source_logs: logs.into_values().collect(),
        markers_max: temporary_cleanup_policy::markers_max(&link.configs),
        has_marker_prefix: false,
        existing: None,
        left_out: Vec::new(),
        gaps: None,
    };
    let factor = replicas::factor(
        link,
        request.replication_factor,
        (source, &request.source_topic),
        (destination, &request.mirror_topic),
    )
    .await?;
    let left_out = if let Some(left_out) =
        validate_creation(destination, &destination_name, request, &mut plan, factor, &synced).await?
    {
        left_out
    } else {
        let mut advice = "choose another name for the mirror, or leave the topic out".to_owned();
        if !request.adopt {
            advice.push_str("; if it holds the source's records, adopt it with 'mirror create --adopt'");
        }
        let next_step = fail_back::failback_hint(catalog, link, &plan).unwrap_or(advice);
        plan.set_existing(
            existing::inspect(destination, (&destination_name, &next_step), request, &plan).await?,
        );
        if let Some(adoption) = plan.adoption() {
            let own = values(&describe_configs(destination, &destination_name, &plan.mirror_topic).await?);
            let warnings = kept_configs::adoption_warnings(link, adoption, &own, &plan.topic_configs);
            plan.warnings.extend(warnings);
        }
        plan.layout =
            Some(replicas::existing_layout(destination, &destination_name, &plan.mirror_topic).await?);
        configs::left_out_of_existing_topic(
            destination,
            &destination_name,
            &plan.mirror_topic,
            &plan.topic_configs,
        )
        .await?
    };
    if at_destination.capabilities.marker_obstacle().is_some() {
        plan.sample_gaps(source, destination).await;
    }
    at_destination.check_plan(&plan, link::GapFill::from_configs(&link.configs).for_mirror(&draft(&plan)))?;
    plan.warnings.extend(replicas::warning(link, &plan));
    configs::accept(&mut plan, request, &destination_name, left_out)?;
    Ok(plan)
}

/// Runs `work` while `client` opens its connections. The client's next request reports a connection that fails.
async fn while_connecting<T>(client: &Client, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        biased;
        done = &mut work => done,
        _ = client.prepare_mutations() => work.await,
    }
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
    let metadata = source.metadata(Some(&[topic])).await.map_err(|e| unreachable(name, &e))?;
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

/// Returns the start offset spec of the request or, if it has none, the link's current spec.
fn start_offset_spec(link: &Link, request: &MirrorRequest) -> Result<StartOffsetSpec, PreflightError> {
    let Some(requested) = request.configs.get(START_OFFSET.name) else {
        return Ok(StartOffsetSpec::from_configs(&link.configs));
    };
    StartOffsetSpec::parse(requested).map_err(|problem| PreflightError::Invalid {
        field: "configs".into(),
        message: format!("{}={requested}: {problem}", START_OFFSET.name),
    })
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
    let synced = ALWAYS.into_iter().chain(include.iter().map(String::as_str));
    let synced = synced.filter_map(|key| Some((key.to_owned(), found.get(key)?.value.clone())));
    let mut configs: BTreeMap<String, String> = synced.collect();
    for (key, value) in request.configs.iter().filter(|(key, _)| *key != START_OFFSET.name) {
        let why = if HELD.iter().any(|(held, _)| held == key) {
            Some("an exact copy requires Lockstep's value")
        } else if ALWAYS.contains(&key.as_str()) {
            Some("it always follows the source")
        } else if key == overrides::KEY {
            Some("Lockstep manages this key")
        } else if retention::LIMITS.contains(&key.as_str()) {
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

/// Asks the destination whether it would create the topic. Returns the configs that the topic would not get, or `None` if a
/// topic of that name exists. It also sets the plan's layout.
async fn validate_creation(
    destination: &Client,
    name: &str,
    request: &MirrorRequest,
    plan: &mut MirrorPlan,
    factor: Option<i16>,
    include: &BTreeSet<String>,
) -> Result<Option<Vec<LeftOut>>, PreflightError> {
    let mirror = MirrorTopic { replication_factor: factor, ..draft(plan) };
    match create::configs::create(destination, &mirror, include, true).await {
        Ok((refused, created)) => {
            plan.layout = created.replication_factor.or(factor).map(|replicas| TopicLayout {
                partitions: plan.partitions,
                replicas: replicas as u32,
                min_in_sync: durability::min_in_sync(&created.configs),
            });
            Ok(Some(configs::left_out_of_new_topic(&plan.topic_configs, include, refused, &created.configs)))
        }
        Err(TopicAdminError::Refused { code: INVALID_REPLICATION_FACTOR, message })
            if factor != request.replication_factor =>
        {
            let message = format!("{name} refuses the link's factor, so set another number: {message}");
            Err(PreflightError::Invalid { field: REPLICATION_FACTOR.name.into(), message })
        }
        Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_ALREADY_EXISTS, .. }) => Ok(None),
        Err(TopicAdminError::Refused { code, message }) => {
            Err(on_create_refused(code, &configs::with_next_step(code, message, request), name))
        }
        Err(TopicAdminError::Failed(error)) => {
            Err(PreflightError::Unreachable { cluster: name.to_owned(), message: error.to_string() })
        }
    }
}

/// Maps a rejected CreateTopics request to the request field that caused it, or else to the cluster.
/// `cluster` names the destination.
fn on_create_refused(code: ErrorCode, message: &str, cluster: &str) -> PreflightError {
    let field = match code.0 {
        17 => "mirror_topic_name",
        38 => "replication_factor",
        40 | 44 => "configs",
        _ => return cluster_error(cluster, Some(code), format!("{code}: {message}")),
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
                29 | 31 => "cluster 'west' denied access: ",
                _ => "cluster 'west' cannot be used: ",
            };
            assert_eq!(text, format!("{begins}{code}: why"));
        }
    }
}
