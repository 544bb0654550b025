//! Changes configs with IncrementalAlterConfigs (KIP-339), or else those of a topic with AlterConfigs.
//!
//! AlterConfigs replaces all overrides of a topic, so the current overrides are read and sent again. The read
//! and the write are not atomic. A change that another client makes between them is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    incremental_alter_configs_request,
};
use kafka_protocol::protocol::StrBytes;
use runtime::batch::Batched;

use super::topics::{
    BROKER_RESOURCE, CONTROLLER_RECORDS_MAX, TOPIC_RESOURCE, TopicAdminError, check_admin_result,
    describe_resource,
};
use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, I8, I16, I32, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate, SharedResult, all_open};

const RESPONSE: &[Field] = &[I32, Array(&[I16, Str, I8, Str, Tags]), Tags];
pub(crate) static INCREMENTAL_ALTER_CONFIGS: Api =
    api!(IncrementalAlterConfigs, versions: [0, 1], flexible_from: 1, response: RESPONSE);
pub(crate) static ALTER_CONFIGS: Api =
    api!(AlterConfigs, versions: [1, 2, 0], flexible_from: 2, response: RESPONSE);

/// How often and how far apart the overrides are read after AlterConfigs, until the broker shows a change.
const READ_BACKS_MAX: usize = 20;
const READ_BACK_EVERY: Duration = Duration::from_millis(100);

/// The response must fit into a control frame even if every topic is refused with a long message.
const TOPICS_MAX: usize = 500;

const INVALID_CONFIG: ErrorCode = ErrorCode(40);

/// New values by config name. `None` resets a config to the broker's default.
type Changes = BTreeMap<String, Option<String>>;

/// Sets the given configs of a topic atomically and leaves its other configs unchanged. `None` resets a config
/// to the broker's default. The request is sent only while the optional `gate` is open.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn alter_topic_configs(
    client: &Client,
    topic: &str,
    configs: &Changes,
    gate: Option<Gate>,
) -> Result<(), TopicAdminError> {
    Alteration { topic, changes: configs, gate, validate_only: false }.send(client).await
}

/// Checks whether [`alter_topic_configs`] would succeed, without changing anything.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the broker's reason.
pub async fn validate_topic_configs(
    client: &Client,
    topic: &str,
    configs: &Changes,
) -> Result<(), TopicAdminError> {
    Alteration { topic, changes: configs, gate: None, validate_only: true }.send(client).await
}

/// Sets one dynamic config of a broker, or removes it. Without a gate, the broker only validates the change.
///
/// # Errors
/// Returns [`Error::Broker`] with `CLUSTER_AUTHORIZATION_FAILED` without ALTER_CONFIGS on the cluster.
pub async fn alter_broker_config(
    client: &Client,
    broker: i32,
    key: &str,
    value: Option<String>,
    gate: Option<Gate>,
) -> Result<(), Error> {
    let connection = client.control(broker).await?;
    alter_resource(&connection, (BROKER_RESOURCE, &broker.to_string()), &[(key, value)].into(), gate).await
}

/// Changes the configs of the resource with this type and name. Without a gate, the broker only validates the changes.
pub(super) async fn alter_resource(
    connection: &Connection,
    resource: (i8, &str),
    changes: &BTreeMap<&str, Option<String>>,
    gate: Option<Gate>,
) -> Result<(), Error> {
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![incremental(resource, changes)])
        .with_validate_only(gate.is_none());
    let response = connection.call_gated(&INCREMENTAL_ALTER_CONFIGS, &request, gate).await?;
    let result =
        response.responses.first().ok_or_else(|| missing_resource(connection, &INCREMENTAL_ALTER_CONFIGS))?;
    ErrorCode::check(result.error_code, INCREMENTAL_ALTER_CONFIGS.name)
}

fn incremental(
    (kind, name): (i8, &str),
    changes: &BTreeMap<impl AsRef<str>, Option<String>>,
) -> incremental_alter_configs_request::AlterConfigsResource {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let configs = changes.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key.as_ref()))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.as_deref().map(text))
    });
    AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect())
}

struct Alteration<'a> {
    topic: &'a str,
    changes: &'a Changes,
    gate: Option<Gate>,
    validate_only: bool,
}

impl Alteration<'_> {
    async fn send(self, client: &Client) -> Result<(), TopicAdminError> {
        let connection = client.any_broker().await?;
        if connection.version(&INCREMENTAL_ALTER_CONFIGS).is_err()
            && connection.version(&ALTER_CONFIGS).is_ok()
        {
            let _only_writer = client.config_replacements().lock().await;
            return self.replace_all(&connection).await;
        }
        self.send_incremental(&connection).await
    }

    async fn send_incremental(self, connection: &Connection) -> Result<(), TopicAdminError> {
        let resource = incremental((TOPIC_RESOURCE, self.topic), self.changes);
        let change = IncrementalChange { resource, gate: self.gate, validate_only: self.validate_only };
        let response = connection.batched_write(change, send_batch).await?;
        let result = response
            .responses
            .iter()
            .find(|result| result.resource_name.as_str() == self.topic)
            .ok_or_else(|| missing_resource(connection, &INCREMENTAL_ALTER_CONFIGS))?;
        check_admin_result(result.error_code, result.error_message.as_ref())
    }

    async fn replace_all(self, connection: &Connection) -> Result<(), TopicAdminError> {
        use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let before = read_overrides(connection, self.topic).await?;
        let merged = merge(&before, self.changes)?;
        let configs = merged.iter().map(|(name, value)| {
            AlterableConfig::default().with_name(text(name)).with_value(value.as_deref().map(text))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(self.topic))
            .with_configs(configs.collect());
        let request = AlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(self.validate_only);
        let response = connection.call_gated(&ALTER_CONFIGS, &request, self.gate).await?;
        let result =
            response.responses.first().ok_or_else(|| missing_resource(connection, &ALTER_CONFIGS))?;
        check_admin_result(result.error_code, result.error_message.as_ref())?;
        if !self.validate_only && merged != before {
            wait_for_change(connection, self.topic, &before).await;
        }
        Ok(())
    }
}

#[derive(Clone)]
struct IncrementalChange {
    resource: incremental_alter_configs_request::AlterConfigsResource,
    gate: Option<Gate>,
    validate_only: bool,
}

impl Batched for IncrementalChange {
    type Response = SharedResult<IncrementalAlterConfigsResponse>;
    const WEIGHT_MAX: usize = CONTROLLER_RECORDS_MAX;

    fn weight(&self) -> usize {
        self.resource.configs.len().max(CONTROLLER_RECORDS_MAX / TOPICS_MAX)
    }

    fn queue(&self) -> i64 {
        self.validate_only.into()
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.resource.resource_name == other.resource.resource_name
    }
}

async fn send_batch(
    connection: Connection,
    batch: Vec<IncrementalChange>,
) -> SharedResult<IncrementalAlterConfigsResponse> {
    let gate = all_open(batch.iter().filter_map(|change| change.gate.clone()));
    let request = IncrementalAlterConfigsRequest::default()
        .with_validate_only(batch[0].validate_only)
        .with_resources(batch.into_iter().map(|change| change.resource).collect());
    connection.call_gated(&INCREMENTAL_ALTER_CONFIGS, &request, Some(gate)).await.map(Arc::new)
}

/// The configs that are set on a topic itself. `None` is a value that the broker hides.
type Overrides = BTreeMap<String, Option<String>>;

async fn read_overrides(connection: &Connection, topic: &str) -> Result<Overrides, TopicAdminError> {
    let result = describe_resource(connection, TOPIC_RESOURCE, topic, None).await?;
    check_admin_result(result.error_code, result.error_message.as_ref())?;
    Ok(overrides(&result.configs))
}

/// A broker can acknowledge a change before it describes it, and the next replacement would then undo it. The
/// wait is limited, because some brokers accept a config and ignore it.
async fn wait_for_change(connection: &Connection, topic: &str, before: &Overrides) {
    for _ in 0..READ_BACKS_MAX {
        if !read_overrides(connection, topic).await.is_ok_and(|now| now == *before) {
            return;
        }
        tokio::time::sleep(READ_BACK_EVERY).await;
    }
}

/// Picks the overrides. A writable config of unknown origin counts as one, so that it keeps its value.
fn overrides(described: &[DescribeConfigsResourceResult]) -> Overrides {
    const TOPIC: i8 = 1;
    described
        .iter()
        .filter(|config| config.config_source == TOPIC || (config.config_source < TOPIC && !config.read_only))
        .filter(|config| config.value.is_some() || config.is_sensitive)
        .map(|config| {
            let value = config.value.as_ref().filter(|_| !config.is_sensitive);
            (config.name.to_string(), value.map(ToString::to_string))
        })
        .collect()
}

/// Returns the overrides after the changes. Refuses if a hidden value would have to be sent again.
fn merge(overrides: &Overrides, changes: &Changes) -> Result<Overrides, TopicAdminError> {
    let mut merged = overrides.clone();
    for (name, value) in changes {
        match value {
            Some(_) => merged.insert(name.clone(), value.clone()),
            None => merged.remove(name),
        };
    }
    if let Some((name, _)) = merged.iter().find(|(_, value)| value.is_none()) {
        let message = format!(
            "the brokers do not offer IncrementalAlterConfigs, and AlterConfigs would erase the sensitive config {name}"
        );
        return Err(TopicAdminError::Refused { code: INVALID_CONFIG, message });
    }
    Ok(merged)
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn missing_resource(connection: &Connection, api: &Api) -> Error {
    let reason = format!("{} response without the resource", api.name);
    Error::Protocol { address: connection.address().to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(name: &str, source: i8) -> DescribeConfigsResourceResult {
        let config = DescribeConfigsResourceResult::default().with_name(text(name));
        config.with_value(Some(text("old"))).with_config_source(source)
    }

    fn map(entries: &[(&str, Option<&str>)]) -> Changes {
        entries.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect()
    }

    #[test]
    fn a_replacement_keeps_other_overrides_and_pins_no_default() {
        let before = overrides(&[
            described("kept", 1),
            described("changed", 1),
            described("reset", 1),
            described("of.the.broker", 4),
            described("default", 5),
            described("unknown", 0),
            described("unknown.and.fixed", 0).with_read_only(true),
        ]);
        let (old, new) = (Some("old"), Some("new"));
        let merged = merge(&before, &map(&[("changed", new), ("added", new), ("reset", None)]));
        assert_eq!(
            merged.unwrap(),
            map(&[("kept", old), ("unknown", old), ("changed", new), ("added", new)])
        );
    }

    #[test]
    fn a_replacement_that_would_erase_a_hidden_value_is_refused() {
        let before = overrides(&[described("secret", 1).with_value(None).with_is_sensitive(true)]);
        let refused = merge(&before, &map(&[("other", Some("1"))])).unwrap_err();
        assert!(refused.to_string().ends_with("sensitive config secret"), "{refused}");
        assert!(merge(&before, &map(&[("secret", None)])).is_ok());
    }
}
