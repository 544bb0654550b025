//! The topic configs that a mirror follows or holds, and the comparison of their values.
//!
//! - [`cleaning`] decides which configs a topic has while its fillers wait for the log cleaner.
//! - [`lacking`] finds the source's overrides that a mirror will not have after its stop.
//! - [`left_out`] describes a config that a destination has refused or ignored.
//! - [`retention`] decides whether one set of configs deletes records that another set keeps.
//! - [`size_limit`] and [`age_limit`] decide when Lockstep applies a retention limit in place of the brokers.
//! - [`overrides`] holds the values that one mirror has in place of its source's.
//! - [`inherited`] lists the keys that a restored topic leaves to its brokers.
//! - [`reversal`] decides which values a former source keeps.
//! - [`foreign`], [`durability`] and [`unwritable`] find the values that put a mirror at risk.

pub mod age_limit;
pub mod cleaning;
pub mod delay;
pub mod durability;
pub mod foreign;
pub mod inherited;
pub mod lacking;
pub mod left_out;
pub mod overrides;
pub mod retention;
pub mod reversal;
pub mod size_limit;
pub mod unwritable;

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::topics::{ConfigSource, ConfigValue};
use settings::link_keys::{GAP_FILL, START_OFFSET};
use settings::topic::is_synced_if_set;

pub const POLICY: &str = "cleanup.policy";

const MAX_TIMESTAMP_BOUND: &str = "9223372036854775807";

/// Durations from 100 years on count as unlimited. People write them for "forever", and some brokers lower the longest
/// ones without an error.
const UNLIMITED_FROM_MS: i64 = 100 * 365 * 86_400_000;
/// The longest duration that Redpanda stores, about 292 years. Kafka's log cleaner can add it to the current time.
const PORTABLE_UNLIMITED_MS: &str = "9223372036854";

/// The held configs: the values that a mirror topic needs while it is mirrored, so that brokers store the
/// same bytes. These are the keys of Kafka 3.6 and later.
pub const HELD: [(&str, &str); 5] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", MAX_TIMESTAMP_BOUND),
    ("message.timestamp.after.max.ms", MAX_TIMESTAMP_BOUND),
    ("unclean.leader.election.enable", "false"),
];

/// The single timestamp bound that brokers before Kafka 3.6 have in place of the two bounds.
pub const BOUND_BEFORE_3_6: (&str, &str) = ("message.timestamp.difference.max.ms", MAX_TIMESTAMP_BOUND);

/// The limit of one decompressed record from Kafka 4.4 on, with its highest value.
pub const RECORD_LIMIT: (&str, &str) = ("max.decompressed.message.bytes", "2147483639");

/// The held configs that only some versions of Kafka have. A topic is created without them, and gets those that it reports.
pub const HELD_IF_KNOWN: [(&str, &str); 2] = [BOUND_BEFORE_3_6, RECORD_LIMIT];

/// The config that lets share groups write their dead letters to a topic. A mirror gets it only at its stop, because
/// such a write would fail the mirror.
pub const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// Config values by key.
pub type Values = BTreeMap<String, String>;
/// New values by key. `None` resets the key to the brokers' default.
pub type Changes = BTreeMap<String, Option<String>>;

/// Returns the changes that give `wanted` and the held configs to a topic that has `actual`.
pub fn difference(wanted: &Values, actual: &Values) -> Changes {
    let differs = |(key, value): &(&String, &String)| {
        is_topic_config(key) && !is_held(key) && !actual.get(*key).is_some_and(|has| same(key, has, value))
    };
    let others = wanted.iter().filter(differs).map(|(key, value)| (key.clone(), Some(value.clone())));
    others.chain(held_difference(actual)).collect()
}

/// Returns the changes that give the held configs to a topic that has `actual`. It skips keys that the brokers do not know.
pub fn held_difference(actual: &Values) -> Changes {
    let change = |(key, value): &(&str, &str)| {
        // Newer brokers still report the old timestamp bound next to the two bounds that replace it.
        let is_replaced = *key == BOUND_BEFORE_3_6.0 && actual.contains_key("message.timestamp.after.max.ms");
        if is_replaced {
            return None;
        }
        let has = actual.get(*key)?;
        (!same(key, has, value)).then(|| ((*key).to_owned(), Some((*value).to_owned())))
    };
    HELD.iter().chain(&HELD_IF_KNOWN).filter_map(change).collect()
}

/// Returns the changes that raise timestamp bounds of centuries to the maximum. Kafka needs that for records that
/// are dated in microseconds or nanoseconds. Other brokers lower the value again, so only the set-up tries it.
pub fn widen_bounds(actual: &Values) -> Changes {
    let is_narrower =
        |key: &str, value: &str| actual.get(key).is_some_and(|has| has != value && same(key, has, value));
    let narrower = HELD.into_iter().filter(|(key, value)| is_narrower(key, value));
    narrower.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect()
}

/// Returns true for a time limit that Redpanda describes as turned off. Kafka refuses a negative value for these keys.
fn is_disabled(key: &str, value: &str) -> bool {
    ["delete.retention.ms", "segment.ms"].contains(&key) && value.trim() == "-1"
}

/// Returns true for a duration of a century or more, and for a limit that Redpanda has turned off.
pub fn is_unlimited(key: &str, value: &str) -> bool {
    is_disabled(key, value)
        || (key.ends_with(".ms") && value.trim().parse::<i64>().is_ok_and(|ms| ms >= UNLIMITED_FROM_MS))
}

/// Returns a source's configs with values that have the same effect and that every destination accepts.
pub fn portable(mut configs: BTreeMap<String, ConfigValue>) -> BTreeMap<String, ConfigValue> {
    for (_, config) in configs.iter_mut().filter(|(key, config)| is_disabled(key, &config.value)) {
        PORTABLE_UNLIMITED_MS.clone_into(&mut config.value);
    }
    configs
}

/// Returns `values` with `changes` applied. A key that is reset is removed, because its default is not known.
pub fn changed(values: &Values, changes: &Changes) -> Values {
    let mut values = values.clone();
    for (key, value) in changes {
        match value {
            Some(value) => values.insert(key.clone(), value.clone()),
            None => values.remove(key),
        };
    }
    values
}

pub fn values(configs: &BTreeMap<String, ConfigValue>) -> Values {
    configs.iter().map(|(key, config)| (key.clone(), config.value.clone())).collect()
}

/// Removes the `source`'s values of the keys that follow it only where they are set, if neither topic sets them.
pub fn drop_unset(
    include: &BTreeSet<String>,
    source: &mut BTreeMap<String, ConfigValue>,
    mirror: &BTreeMap<String, ConfigValue>,
) {
    let is_set = |config: &ConfigValue| config.source == ConfigSource::Topic;
    source.retain(|key, config| {
        !is_synced_if_set(include, key) || is_set(config) || mirror.get(key).is_some_and(is_set)
    });
}

/// Returns false for the keys that Lockstep stores among a mirror's configs and never sends to a broker.
pub fn is_topic_config(key: &str) -> bool {
    ![START_OFFSET.name, GAP_FILL.name, overrides::KEY, inherited::KEY].contains(&key)
}

pub fn is_held(key: &str) -> bool {
    held_keys().any(|held| held == key)
}

/// Returns true if brokers read both values of `key` as the same value. A list of policies has no order.
pub fn same(key: &str, one: &str, other: &str) -> bool {
    let set = |list: &str| list.split(',').map(|item| item.trim().to_owned()).collect::<BTreeSet<_>>();
    let number = |value: &str| value.trim().parse::<i64>().ok();
    let ratio = |value: &str| value.trim().parse::<f64>().ok();
    one == other
        || (is_unlimited(key, one) && is_unlimited(key, other))
        || (key == cleaning::DIRTY_RATIO && ratio(one).is_some_and(|one| Some(one) == ratio(other)))
        || (key == POLICY && set(one) == set(other))
        || number(one).is_some_and(|one| Some(one) == number(other))
}

/// Returns the keys of all held configs, for brokers of any version.
pub fn held_keys() -> impl Iterator<Item = &'static str> {
    HELD.iter().chain(&HELD_IF_KNOWN).map(|(key, _)| *key)
}

/// Returns the source's values that a stop gives the mirror. They are the held configs that are set explicitly, on the
/// topic or on its brokers, and [`DEAD_LETTERS`] if it is on.
pub fn values_at_stop(found: &BTreeMap<String, ConfigValue>) -> BTreeMap<String, String> {
    let mut values = held_values(found, |source| source != ConfigSource::Default);
    if takes_dead_letters(found) {
        values.insert(DEAD_LETTERS.to_owned(), "true".to_owned());
    }
    values
}

pub fn takes_dead_letters(configs: &BTreeMap<String, ConfigValue>) -> bool {
    configs.get(DEAD_LETTERS).is_some_and(|config| config.value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the values of the held configs in `found` whose source satisfies `is_included`.
pub fn held_values(
    found: &BTreeMap<String, ConfigValue>,
    is_included: fn(ConfigSource) -> bool,
) -> BTreeMap<String, String> {
    let held =
        held_keys().filter_map(|key| Some((key, found.get(key).filter(|found| is_included(found.source))?)));
    held.map(|(key, found)| (key.to_owned(), found.value.clone())).collect()
}

/// Returns true if the cleanup policy allows DeleteRecords to trim the start of the log. A topic that is only
/// compacted cannot be trimmed, so its prefix is filled with markers.
pub fn can_trim(configs: &BTreeMap<String, String>) -> bool {
    configs.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"))
}

/// Returns true if the cleanup policy includes `compact`.
pub fn is_compacted(configs: &BTreeMap<String, String>) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// Returns true if a mirror with these configs, or its source, may be compacted.
pub fn may_be_compacted(configs: &Values) -> bool {
    is_compacted(configs) || overrides::has(configs, POLICY)
}
