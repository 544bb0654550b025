//! Adds partitions to topics, deletes topics, and reads and alters configs.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    ApiKey, CreatePartitionsRequest, CreatePartitionsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::client::{Client, topic_name};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check;
use crate::net::connection::{Api, Connection, Gate};

static DESCRIBE_CONFIGS: Api = Api {
    key: ApiKey::DescribeConfigs as i16,
    name: "DescribeConfigs",
    versions: &[(2, false, bounds_check::DESCRIBE_CONFIGS_V2)],
};

/// The timeout in a request to the controller. The broker responds when the controller has finished, or after
/// this time.
pub(crate) const CREATE_TIMEOUT: Duration = Duration::from_secs(20);
/// The client's deadline, which adds a margin for the broker's overhead to [`CREATE_TIMEOUT`].
pub(crate) const CREATE_DEADLINE: Duration = Duration::from_secs(25);

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

/// The error of a request that creates, changes or deletes a topic. A rejection includes the broker's own
/// message.
#[derive(Debug, thiserror::Error)]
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

static CREATE_PARTITIONS: Api = Api {
    key: ApiKey::CreatePartitions as i16,
    name: "CreatePartitions",
    versions: &[(1, false, bounds_check::CREATE_PARTITIONS_V1)],
};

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

static DELETE_TOPICS: Api = Api {
    key: ApiKey::DeleteTopics as i16,
    name: "DeleteTopics",
    versions: &[(6, true, bounds_check::DELETE_TOPICS_V6)],
};

/// Deletes a topic by its id, so that another topic with the same name is never affected. The request is sent
/// only while the optional `gate` is open.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason. The code is `UNKNOWN_TOPIC_ID` if the topic
/// no longer exists.
pub async fn delete_topic(
    client: &Client,
    topic_id: Uuid,
    gate: Option<Gate>,
) -> Result<(), TopicAdminError> {
    let wanted = DeleteTopicState::default().with_name(None).with_topic_id(topic_id);
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(CREATE_TIMEOUT.as_millis() as i32);
    let (request, gate) = (&request, &gate);
    let delete = |connection: Connection| async move {
        connection.call_gated_within(&DELETE_TOPICS, request, CREATE_DEADLINE, gate.clone()).await
    };
    let code =
        |response: &DeleteTopicsResponse| response.responses.first().map_or(0, |result| result.error_code);
    let response = client.send_to_controller(delete, code).await?;
    let reply = response.responses.first().ok_or_else(|| Error::Protocol {
        address: client.bootstrap(),
        reason: "DeleteTopics response without the topic".into(),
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

/// Returns the named configs or an error code for each topic.
///
/// # Errors
/// Returns an error if the whole request fails.
pub async fn topics_configs(
    client: &Client,
    topics: &[&str],
    keys: &[&str],
) -> Result<BTreeMap<String, Result<BTreeMap<String, ConfigValue>, ErrorCode>>, Error> {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let resource = |topic: &&str| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(topic))
            .with_configuration_keys(Some(keys.iter().map(|key| text(key)).collect()))
    };
    let request = DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
    let (response, _) = client.any_broker().await?.call(&DESCRIBE_CONFIGS, &request).await?;
    let results = response.results.into_iter().map(|result| {
        let configs = match ErrorCode::of(result.error_code) {
            None => Ok(result.configs.into_iter().filter_map(config_value).collect()),
            Some(code) => Err(code),
        };
        (result.resource_name.to_string(), configs)
    });
    Ok(results.collect())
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

static INCREMENTAL_ALTER_CONFIGS: Api = Api {
    key: ApiKey::IncrementalAlterConfigs as i16,
    name: "IncrementalAlterConfigs",
    versions: &[(0, false, bounds_check::INCREMENTAL_ALTER_CONFIGS_V0)],
};

/// Sets the given configs of a topic atomically and leaves its other configs unchanged (KIP-339). `None`
/// resets a config to the broker's default. The request is sent only while the optional `gate` is open.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn alter_topic_configs(
    client: &Client,
    topic: &str,
    configs: &BTreeMap<String, Option<String>>,
    gate: Option<Gate>,
) -> Result<(), TopicAdminError> {
    alter(client, topic, configs, gate, false).await
}

/// Checks whether [`alter_topic_configs`] would succeed, without changing anything.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn validate_topic_configs(
    client: &Client,
    topic: &str,
    configs: &BTreeMap<String, Option<String>>,
) -> Result<(), TopicAdminError> {
    alter(client, topic, configs, None, true).await
}

async fn alter(
    client: &Client,
    topic: &str,
    configs: &BTreeMap<String, Option<String>>,
    gate: Option<Gate>,
    validate_only: bool,
) -> Result<(), TopicAdminError> {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let configs = configs.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.as_deref().map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(topic))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(validate_only);
    let connection = client.any_broker().await?;
    let response = connection.call_gated(&INCREMENTAL_ALTER_CONFIGS, &request, gate).await?;
    let result = response.responses.first().ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: "IncrementalAlterConfigs response without the topic".into(),
    })?;
    check_admin_result(result.error_code, result.error_message.as_ref())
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
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(broker.map(|(_, keys)| keys));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let (response, _) = connection.call(&DESCRIBE_CONFIGS, &request).await?;
    let result = response.results.into_iter().next().ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: "DescribeConfigs response without the resource".into(),
    })?;
    ErrorCode::check(result.error_code, format!("DescribeConfigs of {name}"))?;
    Ok(result.configs.into_iter().filter_map(config_value).collect())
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
