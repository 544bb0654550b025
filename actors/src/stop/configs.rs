//! What was held while mirroring, because exact bytes need it, is set as the source has it when the mirror
//! stops (SPEC section 5). The catalog keeps what that is, for the day on which the source doesn't answer.

use std::collections::BTreeMap;

use catalog::MirrorTopic;
use kafka::connection::Gate;
use kafka::topics::{self, ConfigSource, ConfigValue};
use kafka::{Client, Error, ErrorCode};

use crate::namesake;
use crate::setup::{HELD, held_keys};
use crate::start::borrowed;
use crate::topic_configs::alter::{self, Altered};
use crate::topic_configs::{self, Reason};

/// The held configs as the source has them. None when it doesn't answer, or is gone.
pub async fn held_at(source: &Client, mirror: &MirrorTopic) -> Option<BTreeMap<String, String>> {
    let found = topics::topic_configs(source, &mirror.source_topic).await.ok()?;
    namesake::unless_taken_over(source, &mirror.source_topic, mirror.source_topic_id, chosen(&found)).await
}

/// Of a source's configs those that are held at its mirror, and that somebody has set: for the topic, or for its brokers.
pub fn chosen(found: &BTreeMap<String, ConfigValue>) -> BTreeMap<String, String> {
    held(found, |source| source != ConfigSource::Default)
}

fn held(
    found: &BTreeMap<String, ConfigValue>,
    is_meant: fn(ConfigSource) -> bool,
) -> BTreeMap<String, String> {
    let held =
        held_keys().filter_map(|key| Some((key, found.get(key).filter(|found| is_meant(found.source))?)));
    held.map(|(key, found)| (key.to_owned(), found.value.clone())).collect()
}

/// What to change on a topic that has `ours`, so that it has the held configs as `source` has.
fn changes(
    ours: &BTreeMap<String, ConfigValue>,
    source: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let own = held(ours, |source| source == ConfigSource::Topic);
    let change = |key: &'static str| {
        (source.get(key) != own.get(key)).then(|| (key.to_owned(), source.get(key).cloned()))
    };
    // One that the destination doesn't know would have it refuse them all.
    held_keys().filter(|key| ours.contains_key(*key)).filter_map(change).collect()
}

/// Codes with which a change is refused as it is; others pass with time. 29: authorization, 40 and 42: what was
/// asked for, 44: a policy of the brokers.
pub const FOR_GOOD: [i16; 4] = [29, 40, 42, 44];

/// `source`: None when it didn't answer. What couldn't be set free is said in words: the topic is an ordinary one all the same.
///
/// # Errors
/// What it waits for, when the destination doesn't answer.
pub async fn set_free(
    destination: &Client,
    mirror: &MirrorTopic,
    source: Option<&BTreeMap<String, String>>,
    gate: &Gate,
) -> Result<Vec<String>, String> {
    let topic = &*mirror.name;
    let mut remarks = Vec::new();
    if source.is_none() {
        let have = match mirror.held_at_source.is_empty() {
            true => "have the destination's defaults",
            false => "are as it had them when it last did",
        };
        remarks
            .push(format!("the source didn't tell its configs: those that were held while mirroring {have}"));
    }
    let ours = match topics::topic_configs(destination, topic).await {
        Ok(ours) => ours,
        Err(Error::Broker { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, .. }) => return Ok(remarks),
        Err(Error::Broker { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
            remarks.push(
                "what was held while mirroring stays: grant DESCRIBE_CONFIGS and ALTER_CONFIGS on the topic, and \
                 set it by hand"
                    .into(),
            );
            return Ok(remarks);
        }
        Err(error) => return Err(error.to_string()),
    };
    let mut changes = changes(&ours, source.unwrap_or(&mirror.held_at_source));
    changes.extend(borrowed::own(mirror, &ours));
    if changes.is_empty() {
        return Ok(remarks);
    }
    let altered = alter::apply(destination, topic, topic_configs::values(&ours), changes, Some(gate)).await;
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
        wanted.zip(altered.before.get(key)).is_some_and(|(wanted, has)| topic_configs::same(key, wanted, has))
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
            "{} stay as they were held: {reason}. Set the source's values on the topic by hand.",
            keys.join(", ")
        )
    };
    keys_by_reason.into_iter().map(remark).collect()
}

#[cfg(test)]
mod tests {
    use super::ConfigSource::{Brokers, Default, Topic};
    use super::*;

    fn configs(of: &[(&str, &str, ConfigSource)]) -> BTreeMap<String, ConfigValue> {
        let value = |value: &str, source| ConfigValue { value: value.to_owned(), source };
        of.iter().map(|(key, text, source)| ((*key).to_owned(), value(text, *source))).collect()
    }

    #[test]
    fn what_was_held_becomes_what_the_source_has_and_nothing_else_changes() {
        let ours = configs(&[
            ("compression.type", "producer", Topic),
            ("message.timestamp.type", "CreateTime", Topic),
            ("unclean.leader.election.enable", "false", Topic),
            ("retention.ms", "1000", Topic),
            ("max.message.bytes", "1048588", Default),
        ]);
        let source = chosen(&configs(&[
            ("compression.type", "zstd", Topic),
            ("message.timestamp.type", "CreateTime", Default),
            ("unclean.leader.election.enable", "false", Topic),
            ("retention.ms", "5", Topic),
        ]));
        let changed = changes(&ours, &source);
        let expected = [("compression.type", Some("zstd")), ("message.timestamp.type", None)];
        let expected: BTreeMap<_, _> =
            expected.map(|(key, value)| (key.to_owned(), value.map(str::to_owned))).into();
        assert_eq!(changed, expected);
    }

    /// Found by reading: its records got their producers' times after a promotion, and nobody said so.
    #[test]
    fn what_the_source_has_from_its_brokers_is_set_on_the_topic() {
        let ours = configs(&[("message.timestamp.type", "CreateTime", Topic)]);
        let source = chosen(&configs(&[("message.timestamp.type", "LogAppendTime", Brokers)]));
        let expected = [("message.timestamp.type".to_owned(), Some("LogAppendTime".to_owned()))];
        assert_eq!(changes(&ours, &source), expected.into());
    }

    /// Found by reading: one of them had the others stay as they were held.
    #[test]
    fn a_config_that_the_destination_does_not_know_is_left_out() {
        let ours = configs(&[("compression.type", "producer", Topic)]);
        let source = chosen(&configs(&[
            ("compression.type", "zstd", Topic),
            ("message.timestamp.difference.max.ms", "5", Topic),
        ]));
        let changed = changes(&ours, &source);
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
    fn what_the_source_has_no_own_value_for_falls_back_to_the_defaults() {
        let ours = configs(&[("compression.type", "producer", Topic), ("retention.ms", "1000", Topic)]);
        let changed = changes(&ours, &BTreeMap::new());
        assert_eq!(changed, BTreeMap::from([("compression.type".to_owned(), None)]));
    }
}
