//! Temporarily adds `delete` to the `cleanup.policy` of a compacted mirror topic, so that its prefix can be
//! trimmed.
//!
//! DeleteRecords cannot trim a log that is only compacted, and markers fill only about ten thousand offsets
//! per second. If many offsets are missing before the first record, the topic therefore gets
//! `compact,delete`. Its prefix is filled with records and trimmed as for any other topic. The topic gets its
//! own policy back before the first source record is appended.
//!
//! The topic has unlimited retention in the meantime, so nothing else is deleted. One config change restores
//! both the policy and the retention, so no broker ever applies a retention limit that the topic should
//! ignore.
//!
//! A topic with an empty policy is treated alike, because brokers before Kafka 4.2 cannot trim it either.

use std::collections::BTreeMap;

use catalog::{Catalog, Link, LinkId, MirrorTopic};
use kafka::api::topics::ConfigValue;
use settings::link_keys::GAP_FILL_MARKERS_MAX;

use crate::config::topic::{cleaning, inherited};

const POLICY: &str = "cleanup.policy";
const RETENTIONS: [&str; 2] = ["retention.ms", "retention.bytes"];
const UNLIMITED: &str = "-1";

/// The temporary configs that replace the topic's own values.
pub const CONFIGS: [(&str, &str); 3] =
    [(POLICY, "compact,delete"), (RETENTIONS[0], UNLIMITED), (RETENTIONS[1], UNLIMITED)];

/// Returns the mirror's temporary configs. A topic with an empty policy gains only `delete`.
pub fn configs_of(mirror: &MirrorTopic) -> [(&'static str, &'static str); 3] {
    let mut configs = CONFIGS;
    if mirror.configs.get(POLICY).is_some_and(|policy| policy.trim().is_empty()) {
        configs[0].1 = "delete";
    }
    configs
}

/// Returns true if a new mirror of a topic that is only compacted should use the temporary policy, given the
/// first offset of each partition.
pub fn should_use(catalog: &Catalog, link: &LinkId, mut first_offsets: impl Iterator<Item = i64>) -> bool {
    let Some(link) = catalog.links.get(link) else { return false };
    let markers_max = markers_max(&link.configs);
    first_offsets.any(|first| first > markers_max)
}

/// Returns a copy of the mirror with the temporary configs, for creating its topic.
pub fn with_temporary_configs(mirror: &MirrorTopic) -> MirrorTopic {
    let mut temporary = mirror.clone();
    temporary.configs.extend(configs_of(mirror).map(|(key, value)| (key.to_owned(), value.to_owned())));
    temporary
}

/// Returns the marker limit in a link's configs, or the default. The value was validated when it was set.
pub fn markers_max(configs: &BTreeMap<String, String>) -> i64 {
    GAP_FILL_MARKERS_MAX.number(configs)
}

/// Returns true while the topic needs `delete`: a prefix has not been trimmed yet, or the trim is not durable
/// yet. Failed partitions are ignored, so that they do not block the others.
pub fn needs_delete(mirror: &MirrorTopic) -> bool {
    let healthy = mirror.partitions.iter().filter(|partition| partition.failure.is_none());
    healthy.filter_map(|partition| partition.prefix).any(|prefix| !prefix.settled)
}

/// Returns true if the mirror topic still has the temporary configs.
pub fn is_in_effect(mirror: &MirrorTopic, destination_configs: &BTreeMap<String, ConfigValue>) -> bool {
    let has = |(key, value): &(&str, &str)| {
        destination_configs.get(*key).is_some_and(|found| found.value == *value)
    };
    mirror.partitions.iter().any(|partition| partition.prefix.is_some()) && configs_of(mirror).iter().all(has)
}

/// Returns the retention to restore together with the policy: the values that the mirror was created with, or
/// `None` for the broker default.
pub fn original_retention(mirror: &MirrorTopic) -> BTreeMap<String, Option<String>> {
    let inherited = inherited::keys(&mirror.configs);
    let own_value = |key: &str| mirror.configs.get(key).filter(|_| !inherited.contains(key)).cloned();
    RETENTIONS.map(|key| (key.to_owned(), own_value(key))).into()
}

/// Returns the changes that restore the original policy and retention without reading the source. They are
/// empty if the topic does not have the temporary configs or its own policy includes `delete`.
pub fn original_configs(
    mirror: &MirrorTopic,
    destination_configs: &BTreeMap<String, ConfigValue>,
) -> BTreeMap<String, Option<String>> {
    if !mirror.is_compact_only() || !is_in_effect(mirror, destination_configs) {
        return BTreeMap::new();
    }
    let mut own = original_retention(mirror);
    own.insert(POLICY.to_owned(), mirror.configs.get(POLICY).cloned());
    own
}

/// Replaces the temporary configs in `found` with the original values, if the source topic is a mirror that
/// still has a temporary cleanup policy or the configs for removing fillers.
pub fn show_original_configs(
    catalog: &Catalog,
    link: &Link,
    source_topic: &str,
    found: &mut BTreeMap<String, ConfigValue>,
) {
    let routes = catalog.routes();
    if let Some(holder) = routes.holder_of_configs(link, source_topic) {
        cleaning::show_originals(&holder.replaced_configs, found);
    }
    let mut upstream = routes.mirrors_at(&link.source_cluster_id, source_topic).map(|hop| hop.mirror);
    let temporary = upstream.find(|mirror| is_in_effect(mirror, found));
    let Some(mirror) = temporary.filter(|mirror| mirror.is_compact_only()) else { return };
    for (key, _) in CONFIGS {
        match (mirror.configs.get(key), found.get_mut(key)) {
            (Some(own), Some(found)) => found.value.clone_from(own),
            _ => drop(found.remove(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::Prefix;
    use catalog::model::MirrorPartition;

    use super::*;
    use crate::support::fixture;

    /// Returns a mirror of a topic that is only compacted. Its second partition has the given prefix.
    pub fn mirror_with_prefix(prefix: Option<Prefix>) -> MirrorTopic {
        let partitions = vec![MirrorPartition::default(), MirrorPartition { prefix, ..Default::default() }];
        let mut mirror = MirrorTopic::clone(&fixture::link(&[("state", partitions)]).mirrors["state"]);
        mirror.configs = [("cleanup.policy", "compact"), ("retention.ms", "7000")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into_iter()
            .collect();
        mirror
    }

    fn described(configs: &BTreeMap<String, String>) -> BTreeMap<String, ConfigValue> {
        let value = |value: &String| ConfigValue {
            value: value.clone(),
            source: kafka::api::topics::ConfigSource::Topic,
        };
        configs.iter().map(|(key, text)| (key.clone(), value(text))).collect()
    }

    #[test]
    fn the_temporary_policy_needs_a_long_prefix() {
        let mut catalog = Catalog::default();
        let mut link = fixture::link(&[]);
        let id = link.id.clone();
        catalog.links.insert(id.clone(), link.clone().into());
        let is_worth_it =
            |catalog: &Catalog, first_offset| should_use(catalog, &id, [0, first_offset].into_iter());
        assert_eq!([1_000_000, 1_000_001].map(|most| is_worth_it(&catalog, most)), [false, true]);
        link.configs.insert(GAP_FILL_MARKERS_MAX.name.into(), "5".into());
        catalog.links.insert(id.clone(), link.into());
        assert_eq!([5, 6].map(|most| is_worth_it(&catalog, most)), [false, true]);
    }

    #[test]
    fn a_mirror_gets_its_original_configs_back() {
        let mirror = mirror_with_prefix(Some(Prefix { log_start: 9, settled: true }));
        let temporary = described(&with_temporary_configs(&mirror).configs);
        let own = original_configs(&mirror, &temporary);
        let own = |key: &str| own.get(key).cloned();
        assert_eq!(own("cleanup.policy"), Some(Some("compact".into())));
        assert_eq!((own("retention.ms"), own("retention.bytes")), (Some(Some("7000".into())), Some(None)));
        assert!(
            super::original_configs(&mirror, &described(&mirror.configs)).is_empty(),
            "the topic already has its own configs"
        );
        assert!(
            super::original_configs(&mirror_with_prefix(None), &temporary).is_empty(),
            "a user set these configs"
        );
    }

    /// A chained mirror must not copy the temporary configs of its source.
    #[test]
    fn a_chained_mirror_gets_the_original_configs_of_its_source() {
        let mut link = fixture::link(&[]);
        let upstream = mirror_with_prefix(Some(Prefix { log_start: 9, settled: false }));
        let mut found = described(&with_temporary_configs(&upstream).configs);
        link.mirrors.insert(upstream.name.clone(), upstream.into());
        let onwards =
            catalog::Link { source_cluster_id: link.destination_cluster_id.clone(), ..link.clone() };
        let mut catalog = Catalog::default();
        catalog.links.insert(link.id.clone(), link.into());
        let value =
            |found: &BTreeMap<String, ConfigValue>, key: &str| found.get(key).map(|of| of.value.clone());
        let mut elsewhere = found.clone();
        show_original_configs(&catalog, &onwards, "other", &mut elsewhere);
        assert_eq!(value(&elsewhere, "cleanup.policy"), Some("compact,delete".into()));
        show_original_configs(&catalog, &onwards, "state", &mut found);
        let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
        assert_eq!(keys.map(|key| value(&found, key)), [Some("compact".into()), Some("7000".into()), None]);
    }

    #[test]
    fn a_failed_partition_does_not_keep_the_temporary_policy() {
        let mut mirror = mirror_with_prefix(Some(Prefix { log_start: 9, settled: false }));
        assert!(needs_delete(&mirror));
        let error = catalog::MirrorError::ForeignWrite;
        let failure = catalog::Failure { error, offset: 3, message: String::new(), at_ms: 1 };
        mirror.partitions[1].failure = Some(failure);
        assert!(!needs_delete(&mirror));
    }
}
