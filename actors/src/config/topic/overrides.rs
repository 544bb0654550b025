//! Retention limits that a user has set for one mirror, although its link syncs them from the source.
//!
//! A mirror's configs in the catalog mix the source's values with the user's values. An extra entry, [`KEY`],
//! lists the keys that the user has set.

use std::collections::BTreeMap;

use kafka::api::topics::{ConfigSource, ConfigValue};

use super::Values;

/// The entry among a mirror's configs that lists the overridden keys, separated by commas.
pub const KEY: &str = "mirror.overridden.configs";

/// Records in a mirror's `configs` that a user has set the value of `key`.
pub fn add(configs: &mut Values, key: &str) {
    configs
        .entry(KEY.to_owned())
        .and_modify(|list| *list += &format!(",{key}"))
        .or_insert_with(|| key.to_owned());
}

/// Returns the overridden keys of a mirror with these `configs`.
pub fn keys(configs: &Values) -> impl Iterator<Item = &str> {
    configs.get(KEY).into_iter().flat_map(|list| list.split(','))
}

/// Returns the overrides of a mirror with these `configs`.
pub fn values(configs: &Values) -> Values {
    keys(configs).filter_map(|key| Some((key.to_owned(), configs.get(key)?.clone()))).collect()
}

/// Replaces the source's values with the overrides of a mirror with these `configs`.
pub fn apply(configs: &Values, source: &mut BTreeMap<String, ConfigValue>) {
    for (key, value) in values(configs) {
        source.insert(key, ConfigValue { value, source: ConfigSource::Topic });
    }
}
