//! Adds partitions to topics, deletes topics, and reads and alters configs.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, DescribeConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use runtime::batch::Batched;

pub use super::alter_configs::{alter_broker_config, alter_topic_configs, validate_topic_configs};
pub use super::delete_topics::{delete_topic, delete_topics, is_deletion_refused};
use crate::client::dedicated::{CREATE_DEADLINE, CREATE_TIMEOUT};
use crate::client::{Client, topic_name};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, Bool, I8, I16, I32, Since, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{
    Api, CONTROL_FRAME_BYTES_MAX, Connection, Gate, METADATA_FRAME_BYTES_MAX, SharedResult,
};

pub(crate) static DESCRIBE_CONFIGS: Api = api!(
    DescribeConfigs,
    versions: [2, 3, 4, 1],
    flexible_from: 4,
    response: &[I32, Array(&[I16, Str, I8, Str, Array(CONFIG), Tags]), Tags]
);
const CONFIG: &[Field] =
    &[Str, Str, Bool, I8, Bool, Array(&[Str, Str, I8, Tags]), Since(3, &[I8, Str]), Tags];

/// The limit for the metadata records of one request, which counts topics, partitions and configs. A
/// controller accepts 10,000 records and rejects all topics of a larger request (`MAX_RECORDS_PER_USER_OP`).
pub(super) const CONTROLLER_RECORDS_MAX: usize = 5_000;

pub(super) const TOPIC_RESOURCE: i8 = 2;
pub(crate) const BROKER_RESOURCE: i8 = 4;

/// The error of a request that creates, changes or deletes a topic. A rejection includes the broker's own
/// message.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TopicAdminError {
    #[error("{code}: {message}")]
    Refused { code: ErrorCode, message: String },
    #[error(transparent)]
    Failed(#[from] Error),
}

pub(crate) fn check_admin_result(code: i16, message: Option<&StrBytes>) -> Result<(), TopicAdminError> {
    ErrorCode::of(code).map_or(Ok(()), |code| {
        let message = message.map(|message| message.to_string()).unwrap_or_default();
        Err(TopicAdminError::Refused { code, message })
    })
}

pub(crate) static CREATE_PARTITIONS: Api = api!(
    CreatePartitions,
    versions: [1, 2, 3, 0],
    flexible_from: 2,
    response: &[I32, Array(&[Str, I16, Str, Tags]), Tags]
);

/// Raises a topic's partition count to `total`. The request is sent only while the optional `gate` is open.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason. The code is `INVALID_PARTITIONS` if the
/// topic already has at least `total` partitions.
pub async fn create_partitions(
    client: &Client,
    topic: &str,
    total: i32,
    gate: Option<Gate>,
) -> Result<(), TopicAdminError> {
    let wanted = CreatePartitionsTopic::default()
        .with_name(topic_name(topic))
        .with_count(total)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(CREATE_TIMEOUT.as_millis() as i32);
    let (request, gate) = (&request, &gate);
    let send = |connection: Connection| async move {
        connection.call_gated_within(&CREATE_PARTITIONS, request, CREATE_DEADLINE, gate.clone()).await
    };
    let code =
        |response: &CreatePartitionsResponse| response.results.first().map_or(0, |result| result.error_code);
    let response = client.send_to_controller(send, code).await?;
    let reply = response.results.first().ok_or_else(|| Error::Protocol {
        address: client.bootstrap(),
        reason: "CreatePartitions response without the topic".into(),
    })?;
    check_admin_result(reply.error_code, reply.error_message.as_ref())
}

/// One config value, and where it was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigValue {
    pub value: String,
    pub source: ConfigSource,
}

/// The origin of a config value (`DescribeConfigsResponse.ConfigSource`, KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    Topic,
    /// The value is a static or dynamic broker config, for one broker or for the whole cluster.
    Brokers,
    /// The value is the default of this Kafka version.
    Default,
}

/// Returns the effective configs of a topic, without sensitive values.
///
/// # Errors
/// Returns [`Error::Broker`] with `UNKNOWN_TOPIC_OR_PARTITION` if the topic does not exist, or with
/// `TOPIC_AUTHORIZATION_FAILED` without DESCRIBE_CONFIGS.
pub async fn topic_configs(client: &Client, topic: &str) -> Result<BTreeMap<String, ConfigValue>, Error> {
    describe_configs(client, TOPIC_RESOURCE, topic, None).await
}

pub type ConfigsByTopic = BTreeMap<String, Result<BTreeMap<String, ConfigValue>, ErrorCode>>;

/// Returns the named configs or an error code for each topic.
///
/// # Errors
/// Returns an error if the whole request fails.
pub async fn topics_configs(
    client: &Client,
    topics: &[&str],
    keys: &[&str],
) -> Result<ConfigsByTopic, Error> {
    describe_topics(client, topics, Some(keys)).await
}

/// Returns all configs or an error code for each topic. A topic takes about 2 KB of the response.
///
/// # Errors
/// Returns an error if the whole request fails.
pub async fn all_topics_configs(client: &Client, topics: &[&str]) -> Result<ConfigsByTopic, Error> {
    describe_topics(client, topics, None).await
}

async fn describe_topics(
    client: &Client,
    topics: &[&str],
    keys: Option<&[&str]>,
) -> Result<ConfigsByTopic, Error> {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let resource = |topic: &&str| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(topic))
            .with_configuration_keys(keys.map(|keys| keys.iter().map(|key| text(key)).collect()))
    };
    let connection = client.any_broker().await?;
    let results = match topics {
        [topic] => {
            let results = connection.batched(ConfigQuery(resource(topic)), describe_batch).await?;
            results.iter().filter(|result| result.resource_name.as_str() == *topic).cloned().collect()
        }
        _ => {
            let request =
                DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
            connection.call(&DESCRIBE_CONFIGS, &request).await?.0.results
        }
    };
    let results = results.into_iter().map(|result| {
        let configs = match ErrorCode::of(result.error_code) {
            None => Ok(result.configs.into_iter().filter_map(config_value).collect()),
            Some(code) => Err(code),
        };
        (result.resource_name.to_string(), configs)
    });
    Ok(results.collect())
}

/// Returns the values that the brokers' settings give a topic without its overrides, for those keys that they set.
/// Unlike [`broker_configs`], this needs no grant on the cluster. One of the topics must be readable.
///
/// # Errors
/// Returns an error if the whole request fails.
pub async fn broker_defaults(
    client: &Client,
    topics: &[&str],
    keys: &[&str],
) -> Result<BTreeMap<String, String>, Error> {
    // These are the dynamic config of one broker, that of all brokers, and the static one, in the order of their effect.
    const BROKER_SOURCES: [i8; 3] = [2, 3, 4];
    let text = |s: &&str| StrBytes::from_string((*s).to_owned());
    let resource = |topic: &&str| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(topic))
            .with_configuration_keys(Some(keys.iter().map(text).collect()))
    };
    let request = DescribeConfigsRequest::default()
        .with_resources(topics.iter().map(resource).collect())
        .with_include_synonyms(true);
    let connection = client.any_broker().await?;
    let results = connection.call(&DESCRIBE_CONFIGS, &request).await?.0.results;
    let mut defaults = BTreeMap::new();
    for config in results.iter().filter(|result| result.error_code == 0).flat_map(|result| &result.configs) {
        let of_brokers = config.synonyms.iter().find(|synonym| BROKER_SOURCES.contains(&synonym.source));
        if let Some(value) = of_brokers.and_then(|synonym| synonym.value.as_ref()) {
            defaults.insert(config.name.to_string(), value.to_string());
        }
    }
    Ok(defaults)
}

/// Returns the named configs of one broker, read from that broker.
///
/// # Errors
/// Returns [`Error::Broker`] with `CLUSTER_AUTHORIZATION_FAILED` without DESCRIBE_CONFIGS on the cluster.
pub async fn broker_configs(
    client: &Client,
    broker: i32,
    keys: &[&str],
) -> Result<BTreeMap<String, ConfigValue>, Error> {
    let keys = keys.iter().map(|k| StrBytes::from_string((*k).to_owned())).collect();
    describe_configs(client, BROKER_RESOURCE, &broker.to_string(), Some((broker, keys))).await
}

/// Returns the names of all topics except Kafka's internal ones.
///
/// # Errors
/// Returns the errors of [`Client::metadata`].
pub async fn all_names(client: &Client) -> Result<Vec<String>, Error> {
    // The list may be large, and must not delay other requests.
    let all = client.with_own_connections(client.request_timeout()).metadata(None).await?.topics;
    let ordinary = all.into_iter().filter(|(_, topic)| !topic.as_ref().is_ok_and(|topic| topic.is_internal));
    Ok(ordinary.map(|(name, _)| name).collect())
}

async fn describe_configs(
    client: &Client,
    resource_type: i8,
    name: &str,
    broker: Option<(i32, Vec<StrBytes>)>,
) -> Result<BTreeMap<String, ConfigValue>, Error> {
    let connection = match &broker {
        Some((broker, _)) => client.control(*broker).await?,
        None => client.any_broker().await?,
    };
    let result = describe_resource(&connection, resource_type, name, broker.map(|(_, keys)| keys)).await?;
    ErrorCode::check(result.error_code, format!("DescribeConfigs of {name}"))?;
    Ok(result.configs.into_iter().filter_map(config_value).collect())
}

pub(crate) async fn describe_resource(
    connection: &Connection,
    resource_type: i8,
    name: &str,
    keys: Option<Vec<StrBytes>>,
) -> Result<DescribeConfigsResult, Error> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(keys);
    let results = connection.batched(ConfigQuery(resource), describe_batch).await?;
    results.iter().find(|result| result.resource_name.as_str() == name).cloned().ok_or_else(|| {
        Error::Protocol {
            address: connection.address().to_owned(),
            reason: "DescribeConfigs response without the resource".into(),
        }
    })
}

struct ConfigQuery(DescribeConfigsResource);

impl Batched for ConfigQuery {
    type Response = SharedResult<Vec<DescribeConfigsResult>>;
    const WEIGHT_MAX: usize = 200;

    fn queue(&self) -> i64 {
        self.0.resource_type.into()
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.0.resource_name == other.0.resource_name
    }
}

async fn describe_batch(
    connection: Connection,
    batch: Vec<ConfigQuery>,
) -> SharedResult<Vec<DescribeConfigsResult>> {
    let bytes_max = METADATA_FRAME_BYTES_MAX.min(batch.len() * CONTROL_FRAME_BYTES_MAX);
    let request =
        DescribeConfigsRequest::default().with_resources(batch.into_iter().map(|query| query.0).collect());
    let response =
        connection.call_bounded(&DESCRIBE_CONFIGS, &request, connection.request_timeout(), bytes_max).await?;
    Ok(Arc::new(response.results))
}

/// Converts one config entry. Returns `None` if the entry has no value, as is the case for sensitive configs.
fn config_value(found: DescribeConfigsResourceResult) -> Option<(String, ConfigValue)> {
    let source = match found.config_source {
        1 => ConfigSource::Topic,
        2..=4 => ConfigSource::Brokers,
        _ => ConfigSource::Default,
    };
    Some((found.name.to_string(), ConfigValue { value: found.value?.to_string(), source }))
}
