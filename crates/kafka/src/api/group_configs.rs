//! Reads and sets the configs that Kafka 4 stores for a group. They can exist before the group does.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, ListConfigResourcesRequest};
use kafka_protocol::protocol::StrBytes;

use super::alter_configs::alter_resource;
use super::topics::DESCRIBE_CONFIGS;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{Array, I8, I16, I32, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate};

pub(crate) static LIST_CONFIG_RESOURCES: Api = api!(
    ListConfigResources,
    versions: [1],
    flexible_from: 0,
    response: &[I32, I16, Array(&[Str, I8, Tags]), Tags]
);

const GROUP_RESOURCE: i8 = 32;
/// The source of a value that is set on the group itself.
const DYNAMIC_GROUP_CONFIG: i8 = 8;
/// A group's configs take about 2 KiB of a response.
const GROUPS_PER_REQUEST: usize = 200;

/// The configs that are set on a group itself.
pub type GroupConfigs = BTreeMap<String, String>;

/// Returns true for Kafka 4. No request version announces group configs, but ConsumerGroupDescribe 1 came with them.
pub fn are_offered(connection: &Connection) -> bool {
    let versions =
        connection.offered().and_then(|offered| offered.get(&(ApiKey::ConsumerGroupDescribe as i16)));
    versions.is_some_and(|(_, max)| *max >= 1)
}

/// Returns true from Kafka 4.1, where [`list`] works.
pub fn can_be_listed(connection: &Connection) -> bool {
    connection.version(&LIST_CONFIG_RESOURCES).is_ok()
}

/// Returns the ids that have group configs (KIP-1142), whether or not their groups exist.
///
/// # Errors
/// Returns [`Error::Broker`] with `CLUSTER_AUTHORIZATION_FAILED` without DESCRIBE_CONFIGS on the cluster.
pub async fn list(connection: &Connection) -> Result<Vec<String>, Error> {
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP_RESOURCE]);
    let response = connection.call_for_list(&LIST_CONFIG_RESOURCES, &request).await?;
    ErrorCode::check(response.error_code, LIST_CONFIG_RESOURCES.name)?;
    Ok(response.config_resources.iter().map(|resource| resource.resource_name.to_string()).collect())
}

/// Returns the configs of each group, or `GROUP_AUTHORIZATION_FAILED` without DESCRIBE_CONFIGS on it.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn read(
    connection: &Connection,
    groups: &[&str],
) -> Result<BTreeMap<String, Result<GroupConfigs, ErrorCode>>, Error> {
    let resource = |group: &&str| {
        DescribeConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(group))
            .with_configuration_keys(None)
    };
    let mut found = BTreeMap::new();
    for some in groups.chunks(GROUPS_PER_REQUEST) {
        let request = DescribeConfigsRequest::default().with_resources(some.iter().map(resource).collect());
        for result in connection.call_for_list(&DESCRIBE_CONFIGS, &request).await?.results {
            let own =
                result.configs.into_iter().filter(|config| config.config_source == DYNAMIC_GROUP_CONFIG);
            let configs = own.filter_map(|config| Some((config.name.to_string(), config.value?.to_string())));
            let configs = ErrorCode::of(result.error_code).map_or_else(|| Ok(configs.collect()), Err);
            found.insert(result.resource_name.to_string(), configs);
        }
    }
    if groups.iter().any(|group| !found.contains_key(*group)) {
        return Err(missing_group(connection, DESCRIBE_CONFIGS.name));
    }
    Ok(found)
}

/// Sets these configs, and leaves the group's others unchanged. `None` resets a config to its default.
///
/// # Errors
/// Returns [`Error::Broker`] with `GROUP_AUTHORIZATION_FAILED` without ALTER_CONFIGS on the group.
pub async fn alter(
    connection: &Connection,
    group: &str,
    changes: &BTreeMap<&str, Option<String>>,
    gate: Gate,
) -> Result<(), Error> {
    alter_resource(connection, (GROUP_RESOURCE, group), changes, Some(gate)).await
}

fn missing_group(connection: &Connection, api: &str) -> Error {
    Error::Protocol {
        address: connection.address().to_owned(),
        reason: format!("{api} response without the group"),
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
