//! The configs that a restored topic takes from its brokers, as the deleted topic did.
//!
//! The mirror's configs in the catalog still have their values, so the set-up and the sync set any that differs.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::topics::{ConfigSource, ConfigValue};

use super::{Values, is_held, same};

/// The entry among a mirror's configs that lists the inherited keys, separated by commas.
pub const KEY: &str = "mirror.inherited.configs";

/// Records the keys for which the `former` topic had the wanted value without setting it.
pub fn record(configs: &mut Values, former: &BTreeMap<String, ConfigValue>) {
    let mut inherited = Vec::new();
    for (key, had) in former {
        let is_wanted = configs.get(key).is_some_and(|wanted| same(key, wanted, &had.value));
        if is_wanted && had.source != ConfigSource::Topic && !is_held(key) {
            inherited.push(key.as_str());
        }
    }
    if !inherited.is_empty() {
        configs.insert(KEY.to_owned(), inherited.join(","));
    }
}

pub fn keys(configs: &Values) -> BTreeSet<String> {
    configs.get(KEY).into_iter().flat_map(|list| list.split(',')).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_equal_value_of_the_brokers_is_inherited() {
        let mut configs = Values::new();
        let mut former = BTreeMap::new();
        for (key, wanted, had, source) in [
            ("retention.ms", "7", "7", ConfigSource::Brokers),
            ("segment.ms", "7", "7", ConfigSource::Default),
            ("segment.bytes", "7", "7", ConfigSource::Topic),
            ("retention.bytes", "-1", "7", ConfigSource::Brokers),
            ("compression.type", "producer", "producer", ConfigSource::Default),
        ] {
            configs.insert(key.into(), wanted.into());
            former.insert(key.into(), ConfigValue { value: had.into(), source });
        }
        record(&mut configs, &former);
        assert_eq!(Vec::from_iter(keys(&configs)), ["retention.ms", "segment.ms"]);
    }
}
