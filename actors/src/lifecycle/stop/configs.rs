//! Sets the held configs to the source's values when a mirror stops.
//!
//! While a topic is mirrored, these configs are held at the values that an exact copy needs. The catalog
//! stores the source's values in case the source is unavailable at the stop.

use std::collections::BTreeMap;

use catalog::MirrorTopic;
use kafka::api::topics::{self, ConfigSource, ConfigValue};
use kafka::net::connection::Gate;
use kafka::{Client, Error, ErrorCode};

use crate::clusters::temporary_cleanup_policy;
use crate::clusters::topic_configs::alter::{self, Altered};
use crate::config::topic::left_out::Reason;
use crate::config::topic::{self, HELD, held_keys, held_values};

/// Returns the changes that give a topic with `destination_configs` the held configs of `source`.
fn changes(
    destination_configs: &BTreeMap<String, ConfigValue>,
    source: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let own = held_values(destination_configs, |source| source == ConfigSource::Topic);
    let change = |key: &'static str| {
        let (wanted, has) = (source.get(key), own.get(key));
        let is_same = wanted.zip(has).map_or(wanted == has, |(wanted, has)| topic::same(key, wanted, has));
        (!is_same).then(|| (key.to_owned(), wanted.cloned()))
    };
    // One key that the destination does not know would make it reject the whole request.
    held_keys().filter(|key| destination_configs.contains_key(*key)).filter_map(change).collect()
}

/// Sets the held configs to the source's values, and undoes a temporary cleanup policy and the configs for
/// removing fillers. `source` is `None` if the source did not respond.
///
/// Returns remarks about the configs that could not be restored. The topic becomes an ordinary topic
/// regardless.
///
/// # Errors
/// Returns what the stop waits for if the destination does not respond or returns a retriable error.
pub async fn release_held(
    destination: &Client,
    mirror: &MirrorTopic,
    source: Option<&BTreeMap<String, String>>,
    gate: &Gate,
) -> Result<Vec<String>, String> {
    let topic = &*mirror.name;
    let mut remarks = Vec::new();
    if source.is_none() {
        let have = match mirror.overridden_source_configs.is_empty() {
            true => "have the destination's defaults",
            false => "have the source's last known values",
        };
        remarks.push(format!(
            "the source's configs could not be read: the configs that were held while mirroring {have}"
        ));
    }
    let destination_configs = match topics::topic_configs(destination, topic).await {
        Ok(current) => current,
        Err(Error::Broker { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, .. }) => return Ok(remarks),
        Err(Error::Broker { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
            remarks.push(
                "the configs that were held while mirroring were not restored: grant DESCRIBE_CONFIGS and \
                 ALTER_CONFIGS on the topic, and set them manually"
                    .into(),
            );
            return Ok(remarks);
        }
        Err(error) => return Err(error.to_string()),
    };
    let mut changes = changes(&destination_configs, source.unwrap_or(&mirror.overridden_source_configs));
    changes.extend(temporary_cleanup_policy::original_configs(mirror, &destination_configs));
    changes.extend(topic::cleaning::restore(&mirror.replaced_configs, &destination_configs));
    if changes.is_empty() {
        return Ok(remarks);
    }
    let altered =
        alter::apply(destination, topic, topic::values(&destination_configs), changes, Some(gate)).await;
    let altered = altered.map_err(|error| error.to_string())?;
    if let Some(reason) = altered.reasons.values().find(|reason| reason.is_retriable()) {
        return Err(reason.to_string());
    }
    remarks.extend(still_held(&altered));
    Ok(remarks)
}

/// Returns a remark for each refusal that leaves the topic with other values than its source has.
fn still_held(altered: &Altered) -> Vec<String> {
    let is_right_anyway = |key: &str| {
        // The source has Kafka's default for a key that is reset. That default is the held value, except for the bound on
        // future timestamps, which Kafka 4 has lowered.
        let default = HELD.iter().find(|(held, _)| *held == key && key != "message.timestamp.after.max.ms");
        let wanted = altered.changes[key].as_deref().or(default.map(|(_, value)| *value));
        wanted.zip(altered.before.get(key)).is_some_and(|(wanted, has)| topic::same(key, wanted, has))
    };
    let mut keys_by_reason: Vec<(&Reason, Vec<&str>)> = Vec::new();
    for (key, reason) in altered.reasons.iter().filter(|(key, _)| !is_right_anyway(key)) {
        match keys_by_reason.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, keys)) => keys.push(key),
            None => keys_by_reason.push((reason, vec![key])),
        }
    }
    let remark = |(reason, keys): (&Reason, Vec<&str>)| {
        format!(
            "{} stay at the values held while mirroring: {reason}. Set the source's values on the topic \
             manually.",
            keys.join(", ")
        )
    };
    keys_by_reason.into_iter().map(remark).collect()
}

#[cfg(test)]
mod tests {
    use super::ConfigSource::{Brokers, Default, Topic};
    use super::*;
    use crate::config::topic::explicit_held_values;

    fn configs(of: &[(&str, &str, ConfigSource)]) -> BTreeMap<String, ConfigValue> {
        let value = |value: &str, source| ConfigValue { value: value.to_owned(), source };
        of.iter().map(|(key, text, source)| ((*key).to_owned(), value(text, *source))).collect()
    }

    #[test]
    fn only_held_configs_are_set_to_the_source_values() {
        let destination_configs = configs(&[
            ("compression.type", "producer", Topic),
            ("message.timestamp.type", "CreateTime", Topic),
            ("unclean.leader.election.enable", "false", Topic),
            ("retention.ms", "1000", Topic),
            ("max.message.bytes", "1048588", Default),
        ]);
        let source = explicit_held_values(&configs(&[
            ("compression.type", "zstd", Topic),
            ("message.timestamp.type", "CreateTime", Default),
            ("unclean.leader.election.enable", "false", Topic),
            ("retention.ms", "5", Topic),
        ]));
        let changed = changes(&destination_configs, &source);
        let expected = [("compression.type", Some("zstd")), ("message.timestamp.type", None)];
        let expected: BTreeMap<_, _> =
            expected.map(|(key, value)| (key.to_owned(), value.map(str::to_owned))).into();
        assert_eq!(changed, expected);
    }

    /// Otherwise a promoted topic would silently switch from the source brokers' `LogAppendTime` to producer
    /// timestamps.
    #[test]
    fn a_broker_level_source_value_is_set_on_the_topic() {
        let destination_configs = configs(&[("message.timestamp.type", "CreateTime", Topic)]);
        let source = explicit_held_values(&configs(&[("message.timestamp.type", "LogAppendTime", Brokers)]));
        let expected = [("message.timestamp.type".to_owned(), Some("LogAppendTime".to_owned()))];
        assert_eq!(changes(&destination_configs, &source), expected.into());
    }

    /// One unknown key must not keep the other configs at their held values.
    #[test]
    fn a_config_that_the_destination_does_not_know_is_left_out() {
        let destination_configs = configs(&[("compression.type", "producer", Topic)]);
        let source = explicit_held_values(&configs(&[
            ("compression.type", "zstd", Topic),
            ("message.timestamp.difference.max.ms", "5", Topic),
        ]));
        let changed = changes(&destination_configs, &source);
        assert_eq!(changed, BTreeMap::from([("compression.type".to_owned(), Some("zstd".to_owned()))]));
    }

    #[test]
    fn a_refused_config_gets_a_remark_only_if_its_value_is_wrong() {
        let keys = ["compression.type", "message.timestamp.type", "unclean.leader.election.enable"];
        let refusal = Reason::Refused { code: ErrorCode::POLICY_VIOLATION, message: "no".into() };
        let changes = [Some("zstd".to_owned()), None, Some("false".to_owned())];
        let altered = Altered {
            before: HELD.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            changes: keys.map(str::to_owned).into_iter().zip(changes).collect(),
            reasons: keys.map(|key| (key.to_owned(), refusal.clone())).into(),
        };
        let remarks = still_held(&altered);
        assert!(matches!(&remarks[..], [only] if only.starts_with("compression.type stay")), "{remarks:?}");
    }

    #[test]
    fn a_config_that_the_source_does_not_set_is_reset_to_the_default() {
        let destination_configs =
            configs(&[("compression.type", "producer", Topic), ("retention.ms", "1000", Topic)]);
        let changed = changes(&destination_configs, &BTreeMap::new());
        assert_eq!(changed, BTreeMap::from([("compression.type".to_owned(), None)]));
    }
}
