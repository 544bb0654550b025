//! Creates topics. Topics that are requested while a CreateTopics request is in flight are batched into the
//! next request. A controller creates 100 topics almost as fast as one, and a broker handles the requests of
//! a connection one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use runtime::batch::Batched;
use uuid::Uuid;

use crate::api::topics::{self, CONTROLLER_RECORDS_MAX, TopicAdminError, check_admin_result};
use crate::client::dedicated::{CREATE_DEADLINE, CREATE_TIMEOUT};
use crate::client::{Client, topic_name};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, Bool, I8, I16, I32, KnownTags, Since, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, SharedResult, shared_response};

pub(crate) static CREATE_TOPICS: Api = api!(
    CreateTopics,
    versions: [7, 6, 5, 4, 3, 2],
    flexible_from: 5,
    response: &[I32, Array(TOPIC), Tags]
);
const TOPIC: &[Field] = &[
    Str,
    Since(7, &[Field::Uuid]),
    I16,
    Str,
    Since(5, &[I32, I16, Array(&[Str, Str, Bool, I8, Bool, Tags])]),
    // The known tag is the error code that explains why the configs are omitted.
    KnownTags(&[(0, &[I16])]),
];

/// The response lists all configs of each topic, and must fit into a control frame.
const TOPICS_MAX: usize = 250;
/// The value that selects the broker's default replication factor (KIP-464).
const BROKER_DEFAULT: i16 = -1;
/// The first version that accepts [`BROKER_DEFAULT`].
const BROKER_DEFAULT_VERSION: i16 = 4;
/// The replication factor on brokers that neither apply nor report their default, if there are enough brokers.
const USUAL_REPLICATION_FACTOR: usize = 3;

/// A topic that was created, or that would be created without `validate_only`.
#[derive(Clone, Debug)]
pub struct CreatedTopic {
    /// The id is nil before version 7 of the request.
    pub topic_id: Uuid,
    /// The topic's effective configs as the controller computes them (KIP-525). The map is empty without the
    /// DESCRIBE_CONFIGS permission, before version 5, and for a validation while the mutation quota is used up.
    pub configs: BTreeMap<String, String>,
    /// The number of replicas. It is `None` in the cases in which `configs` is empty.
    pub replication_factor: Option<i16>,
}

/// Creates a topic and returns its id. With `validate_only`, it only checks that the topic could be created.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn create_topic(
    client: &Client,
    topic: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    configs: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<Uuid, TopicAdminError> {
    let created = create(client, topic, partitions, replication_factor, configs, validate_only).await;
    created.map(|created| created.topic_id)
}

/// Works like [`create_topic`], and also returns the topic's configs.
///
/// A validation that succeeds counts against the controller mutation quota like a creation. It therefore asks for
/// one partition, and for all of them only if a policy refuses that.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn create(
    client: &Client,
    topic: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    configs: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<CreatedTopic, TopicAdminError> {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let configs = configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor.unwrap_or(BROKER_DEFAULT))
        .with_configs(configs.collect());
    if validate_only && partitions > 1 {
        match submit(client, topic.clone().with_num_partitions(1), true).await {
            Err(TopicAdminError::Refused {
                code: ErrorCode::POLICY_VIOLATION | ErrorCode::INVALID_PARTITIONS,
                ..
            }) => {}
            result => return result,
        }
    }
    submit(client, topic, validate_only).await
}

/// Creates a topic with one partition on each of the brokers, and no further replica. Returns its id.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn create_on_each(
    client: &Client,
    topic: &str,
    brokers: &BTreeSet<i32>,
) -> Result<Uuid, TopicAdminError> {
    let assignments = (0..).zip(brokers).map(|(index, broker)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(vec![(*broker).into()])
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(-1)
        .with_replication_factor(BROKER_DEFAULT)
        .with_assignments(assignments.collect());
    Ok(submit(client, topic, false).await?.topic_id)
}

struct Creation {
    topic: CreatableTopic,
    validate_only: bool,
}

type CreationResults = BTreeMap<String, CreatableTopicResult>;

impl Batched for Creation {
    type Response = SharedResult<CreationResults>;
    const WEIGHT_MAX: usize = CONTROLLER_RECORDS_MAX;
    /// A client sends one mutation at a time, so an earlier start would gain nothing.
    const WAIT_MAX: Duration = Duration::MAX;

    fn weight(&self) -> usize {
        let records = 1 + self.topic.num_partitions.max(0) as usize + self.topic.configs.len();
        records.max(CONTROLLER_RECORDS_MAX / TOPICS_MAX)
    }

    fn queue(&self) -> i64 {
        self.validate_only.into()
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.topic.name == other.topic.name
    }
}

async fn submit(
    client: &Client,
    topic: CreatableTopic,
    validate_only: bool,
) -> Result<CreatedTopic, TopicAdminError> {
    // A dial can take a long time. It comes first, so that the topic is not sent if its caller cancels meanwhile.
    client.mutation_connection().await?;
    let (name, sender) = (topic.name.to_string(), client.clone());
    let reply =
        client.batcher().join(Creation { topic, validate_only }, move |batch| send(sender, batch)).await;
    let results = shared_response(reply, || client.bootstrap())?;
    let topic_result = results.get(&name).ok_or_else(|| Error::Protocol {
        address: client.bootstrap(),
        reason: format!("CreateTopics response without topic '{name}'"),
    })?;
    let code = effective_code(topic_result.error_code, validate_only);
    check_admin_result(code, topic_result.error_message.as_ref())?;
    let configs = topic_result.configs.iter().flatten();
    let configs =
        configs.filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())));
    let replication_factor = Some(topic_result.replication_factor).filter(|factor| *factor > 0);
    Ok(CreatedTopic { topic_id: topic_result.topic_id, configs: configs.collect(), replication_factor })
}

async fn send(client: Client, batch: Vec<Creation>) -> SharedResult<CreationResults> {
    let (default_factor, validate_only) =
        (default_replication_factor(&client).await?, batch[0].validate_only);
    let with_factor = |Creation { topic, .. }| match topic.replication_factor {
        BROKER_DEFAULT if topic.assignments.is_empty() => topic.with_replication_factor(default_factor),
        _ => topic,
    };
    let request = CreateTopicsRequest::default()
        .with_topics(batch.into_iter().map(with_factor).collect())
        .with_timeout_ms(CREATE_TIMEOUT.as_millis() as i32)
        .with_validate_only(validate_only);
    let request = &request;
    let create = |connection: Connection| async move {
        connection.call_within(&CREATE_TOPICS, request, CREATE_DEADLINE).await
    };
    // The request may be sent again only if all its topics were rejected for the same reason.
    let code = |response: &CreateTopicsResponse| {
        let codes = response.topics.iter().map(|result| effective_code(result.error_code, validate_only));
        codes.reduce(|one, other| if one == other { one } else { 0 }).unwrap_or(0)
    };
    let response = client.send_to_controller(create, code).await?;
    Ok(Arc::new(response.topics.into_iter().map(|result| (result.name.to_string(), result)).collect()))
}

/// A controller applies the mutation quota after all other checks (`ReplicationControlManager.createTopic`), so a
/// validation that fails only for the quota has passed.
fn effective_code(code: i16, validate_only: bool) -> i16 {
    if validate_only && code == ErrorCode::THROTTLING_QUOTA_EXCEEDED.0 { 0 } else { code }
}

/// Returns the replication factor to send for a topic that sets none.
async fn default_replication_factor(client: &Client) -> Result<i16, Error> {
    if client.mutation_connection().await?.version(&CREATE_TOPICS)?.0 >= BROKER_DEFAULT_VERSION {
        return Ok(BROKER_DEFAULT);
    }
    match described_default_factor(client).await? {
        Some(factor) => Ok(factor),
        None => Ok(client.metadata(Some(&[])).await?.brokers.len().min(USUAL_REPLICATION_FACTOR) as i16),
    }
}

/// Returns one broker's `default.replication.factor`, or `None` if the broker does not describe it.
///
/// # Errors
/// Returns an error if a request gets no response.
pub async fn described_default_factor(client: &Client) -> Result<Option<i16>, Error> {
    const KEY: &str = "default.replication.factor";
    let brokers = client.metadata(Some(&[])).await?.brokers;
    let broker = *brokers.keys().next().ok_or(Error::UnknownBroker(-1))?;
    match topics::broker_configs(client, broker, &[KEY]).await {
        Ok(configs) => Ok(configs.get(KEY).and_then(|config| config.value.parse().ok())),
        Err(Error::Broker { .. } | Error::Unsupported { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
