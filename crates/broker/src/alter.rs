//! Validates and applies config changes. The checks run in Kafka's order: first those of the broker
//! (`ConfigAdminManager`), then those of the controller (`ConfigurationControlManager`).

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as Code;

use crate::api::ApiError;
use crate::api::describe_configs::{BROKER, TOPIC};
use crate::api::metadata::check_legal;
use crate::configs::{Kind, REPLICATION_RATE, TopicConfigs, topic_config};
use crate::state::State;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Set,
    Delete,
    /// Appends to a list-valued config.
    Append,
    Subtract,
}

impl Operation {
    pub fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }
}

/// A change to one config of one resource. `operation` is `None` if the request has an unknown operation id.
#[derive(Debug, Clone)]
pub(crate) struct ConfigChange {
    pub name: String,
    pub operation: Option<Operation>,
    pub value: Option<String>,
}

/// One resource's changes.
#[derive(Debug, Clone)]
pub(crate) struct Alteration {
    pub kind: i8,
    pub name: String,
    pub changes: Vec<ConfigChange>,
    /// True if omitted configs are reset to their defaults, as in `AlterConfigs`.
    pub replaces: bool,
}

impl State {
    /// Applies or validates the alterations of a request, and returns their results in request order.
    pub(crate) fn alter(
        &mut self,
        broker: i32,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Vec<(Alteration, Result<(), ApiError>)> {
        let mut times: BTreeMap<(i8, String), usize> = BTreeMap::new();
        for alteration in &alterations {
            *times.entry((alteration.kind, alteration.name.clone())).or_default() += 1;
        }
        let one = |alteration: Alteration| {
            let twice = times[&(alteration.kind, alteration.name.clone())] > 1;
            let result = match twice {
                true => refused("Each resource must appear at most once."),
                false => self.alter_one(broker, &alteration, validate_only),
            };
            (alteration, result)
        };
        alterations.into_iter().map(one).collect()
    }

    fn alter_one(&mut self, broker: i32, alteration: &Alteration, only: bool) -> Result<(), ApiError> {
        let changes = &alteration.changes;
        let mut names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
        names.sort_unstable();
        if names.windows(2).any(|pair| pair[0] == pair[1]) {
            return refused("Error due to duplicate config keys");
        }
        let is_null =
            |change: &&ConfigChange| change.value.is_none() && change.operation != Some(Operation::Delete);
        let nulls: Vec<&str> = changes.iter().filter(is_null).map(|change| change.name.as_str()).collect();
        if !nulls.is_empty() {
            return refused(format!("Null value not supported for : {}", nulls.join(", ")));
        }
        match alteration.kind {
            TOPIC => self.alter_topic(alteration, only),
            BROKER if alteration.name.parse() == Ok(broker) && names == [REPLICATION_RATE.name] => {
                match changes[0].value.clone().filter(|_| changes[0].operation == Some(Operation::Set)) {
                    _ if only => {}
                    Some(rate) => _ = self.replication_rates.insert(broker, rate),
                    None => _ = self.replication_rates.remove(&broker),
                }
                Ok(())
            }
            BROKER => reject_broker_config_change(broker, alteration),
            other => refused(format!("Unknown resource type {other}")),
        }
    }

    fn alter_topic(&mut self, alteration: &Alteration, only: bool) -> Result<(), ApiError> {
        let name = alteration.name.as_str();
        let invalid = |why: String| ApiError::new(Code::InvalidConfig, why);
        let current = self.topic(name).map(|topic| topic.configs.clone());
        let mut configs = match &current {
            Some(current) if !alteration.replaces => current.clone(),
            _ => TopicConfigs::default(),
        };
        let mut listed = Vec::new();
        for change in &alteration.changes {
            let operation = change.operation.ok_or(Code::UnknownServerError)?;
            listed.push((change, resulting_value(&configs, change, operation).map_err(invalid)?));
        }
        if name.is_empty() {
            return refused("Default topic resources are not allowed.");
        }
        check_legal(name)?;
        for (change, value) in listed {
            match value {
                Some(value) => self.profile.set_config(&mut configs, &change.name, &value)?,
                None => configs.unset(&change.name),
            }
        }
        configs.check_together().map_err(invalid)?;
        let Some(topic) = self.topics.get_mut(name) else {
            let message = format!("The topic '{name}' does not exist.");
            return Err(ApiError::new(Code::UnknownTopicOrPartition, message));
        };
        self.profile.check_config_change(&topic.configs, &configs)?;
        if !only {
            topic.configs = configs;
            self.changed();
        }
        Ok(())
    }
}

/// Returns the config's value after the change, or `None` for the default.
fn resulting_value(
    configs: &TopicConfigs,
    change: &ConfigChange,
    operation: Operation,
) -> Result<Option<String>, String> {
    let given = change.value.as_deref().unwrap_or_default();
    let is_list = || topic_config(&change.name).is_some_and(|known| known.kind == Kind::List);
    match operation {
        Operation::Set => return Ok(Some(given.to_owned())),
        Operation::Delete => return Ok(None),
        Operation::Append | Operation::Subtract if !is_list() => {
            let (verb, name) =
                (if operation == Operation::Append { "APPEND" } else { "SUBTRACT" }, &change.name);
            return Err(format!("Can't {verb} to key {name} because its type is not LIST."));
        }
        Operation::Append | Operation::Subtract => {}
    }
    let mut parts: Vec<&str> = configs.get(&change.name).split(',').filter(|part| !part.is_empty()).collect();
    for part in given.split(',') {
        match operation {
            Operation::Append if !parts.contains(&part) => parts.push(part),
            Operation::Subtract => parts.retain(|known| *known != part),
            _ => {}
        }
    }
    Ok(Some(parts.join(",")))
}

/// Rejects a change to a broker config as one that cannot be made dynamically.
fn reject_broker_config_change(broker: i32, alteration: &Alteration) -> Result<(), ApiError> {
    let name = alteration.name.as_str();
    if !name.is_empty() && name.parse() != Ok(broker) {
        return refused(format!("Unexpected broker id, expected {broker}, but received {name}"));
    }
    if alteration.changes.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = alteration.changes.iter().map(|change| change.name.as_str()).collect();
    refused(format!("Cannot update these configs dynamically: Set({})", names.join(", ")))
}

fn refused(why: impl Into<String>) -> Result<(), ApiError> {
    Err(ApiError::new(Code::InvalidRequest, why))
}
