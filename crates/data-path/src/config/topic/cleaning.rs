//! Decides, without I/O, which configs a mirror topic has while it holds fillers of `gap.fill=cleaner`.
//!
//! Both configs are upper limits. A topic whose own value is lower keeps it.

use std::collections::BTreeMap;

use catalog::replaced_configs::{ReplacedConfig, ReplacedConfigs};
use catalog::{Link, MirrorTopic};
use kafka::api::topics::{ConfigSource, ConfigValue};
use settings::link_keys::GAP_FILL_CLEANER_SEGMENT_MS;

use super::{Changes, same};

pub const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
pub const SEGMENT_MS: &str = "segment.ms";
pub const KEYS: [&str; 2] = [DIRTY_RATIO, SEGMENT_MS];

/// Upper limits by config key.
pub type Limits = BTreeMap<&'static str, i64>;
type Configs = BTreeMap<String, ConfigValue>;

/// Returns the limits that the mirror's fillers call for. The sync ends the one on `segment.ms` after a roll.
pub fn limits(link: &Link, mirror: &MirrorTopic) -> Limits {
    let mut limits = Limits::new();
    if mirror.fillers().next().is_some() {
        limits.insert(DIRTY_RATIO, 0);
        // Brokers roll by record timestamps, so the limit would cut an old backlog into many small segments.
        if mirror.fillers().all(|(_, fillers)| fillers.to.is_some()) {
            limits.insert(SEGMENT_MS, GAP_FILL_CLEANER_SEGMENT_MS.number(&link.configs));
        }
    }
    limits
}

pub fn has_had_limits(replaced: &ReplacedConfigs) -> bool {
    KEYS.iter().any(|key| replaced.contains_key(*key))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct CleaningPlan {
    /// The entries that the catalog must have before the topic is changed.
    pub record: ReplacedConfigs,
    pub changes: Changes,
}

/// Plans the changes that apply `limits` to a topic with the `actual` configs, and that undo all other limits.
pub fn plan(limits: &Limits, replaced: &ReplacedConfigs, actual: &Configs) -> CleaningPlan {
    let mut plan = CleaningPlan::default();
    for key in KEYS {
        let Some(has) = actual.get(key) else { continue };
        let in_effect = in_effect(replaced, key, has);
        let mut entry = in_effect.cloned().unwrap_or_else(|| ReplacedConfig {
            original: has.value.clone(),
            is_set_on_topic: has.source == ConfigSource::Topic,
            temporary: replaced.get(key).map(|known| known.temporary.clone()).unwrap_or_default(),
        });
        let wanted = match limits.get(key).filter(|limit| exceeds(&entry.original, **limit)) {
            Some(limit) => {
                entry.temporary.insert(limit.to_string());
                if replaced.get(key) != Some(&entry) {
                    plan.record.insert(key.to_owned(), entry);
                }
                Some(limit.to_string())
            }
            None if in_effect.is_some() => entry.is_set_on_topic.then_some(entry.original),
            None => continue,
        };
        if wanted.as_ref().is_none_or(|wanted| !same(key, wanted, &has.value)) {
            plan.changes.insert(key.to_owned(), wanted);
        }
    }
    plan
}

/// Returns the changes that give a topic with the `actual` configs its original values back.
pub fn restore(replaced: &ReplacedConfigs, actual: &Configs) -> Changes {
    plan(&Limits::new(), replaced, actual).changes
}

/// Returns the changes that restore the keys which have their original values in `actual`. A broker learns of a change
/// after the controller, so its response can lack a limit that was just set. Without such a limit, these changes have no
/// effect.
pub fn restore_unseen(replaced: &ReplacedConfigs, actual: &Configs) -> Changes {
    let change = |key: &str| {
        let (entry, has) = (replaced.get(key)?, actual.get(key)?);
        let is_original = match has.source {
            ConfigSource::Topic => entry.is_set_on_topic && same(key, &entry.original, &has.value),
            _ => !entry.is_set_on_topic,
        };
        is_original.then(|| (key.to_owned(), entry.is_set_on_topic.then(|| entry.original.clone())))
    };
    KEYS.into_iter().filter_map(change).collect()
}

/// Replaces the temporary values in `found` with the original ones. A key that only has a temporary value counts as unset.
pub fn show_originals(replaced: &ReplacedConfigs, found: &mut Configs) {
    for (key, has) in found {
        if let Some(entry) = in_effect(replaced, key, has) {
            has.value.clone_from(&entry.original);
            if !entry.is_set_on_topic {
                has.source = ConfigSource::Brokers;
            }
        }
    }
}

/// Removes the `changes` that would lift a limit that is in effect.
pub fn keep_limits(limits: &Limits, replaced: &ReplacedConfigs, actual: &Configs, changes: &mut Changes) {
    changes.retain(|key, value| {
        let is_limited = actual.get(key).is_some_and(|has| in_effect(replaced, key, has).is_some());
        let lifts =
            value.as_ref().zip(limits.get(key.as_str())).is_some_and(|(value, limit)| exceeds(value, *limit));
        !(is_limited && lifts)
    });
}

/// Returns the entries of the `synced` keys whose original value no longer matches the source, with the source's value.
pub fn changed_at_source<'a>(
    replaced: &ReplacedConfigs,
    synced: impl Iterator<Item = &'a str>,
    source: &Configs,
) -> ReplacedConfigs {
    let changed = |key: &str| {
        let known = replaced.get(key)?;
        let value = &source.get(key)?.value;
        let entry = ReplacedConfig { original: value.clone(), is_set_on_topic: true, ..known.clone() };
        (!same(key, &known.original, value)).then(|| (key.to_owned(), entry))
    };
    synced.filter_map(changed).collect()
}

/// Returns the key's entry if the topic has one of its temporary values.
fn in_effect<'a>(replaced: &'a ReplacedConfigs, key: &str, has: &ConfigValue) -> Option<&'a ReplacedConfig> {
    if has.source != ConfigSource::Topic {
        return None;
    }
    let entry = replaced.get(key)?;
    entry.temporary.iter().any(|value| same(key, value, &has.value)).then_some(entry)
}

fn exceeds(value: &str, limit: i64) -> bool {
    value.trim().parse::<f64>().is_ok_and(|value| value > limit as f64)
}

#[cfg(test)]
mod tests {
    use catalog::Fillers;
    use catalog::model::MirrorPartition;

    use super::*;
    use crate::support::fixture;

    fn topic(ratio: Option<&str>, segment_ms: &str) -> Configs {
        let source = if ratio.is_some() { ConfigSource::Topic } else { ConfigSource::Default };
        Configs::from([
            (DIRTY_RATIO.into(), ConfigValue { value: ratio.unwrap_or("0.5").into(), source }),
            (SEGMENT_MS.into(), ConfigValue { value: segment_ms.into(), source: ConfigSource::Topic }),
        ])
    }

    fn both(segment_ms: i64) -> Limits {
        [(DIRTY_RATIO, 0), (SEGMENT_MS, segment_ms)].into()
    }

    fn values(changes: &Changes) -> Vec<Option<&str>> {
        changes.values().map(Option::as_deref).collect()
    }

    #[test]
    fn segments_are_limited_only_when_no_partition_writes_fillers() {
        let of = |ends: &[Option<i64>]| {
            let fillers = ends.iter().map(|to| Some(Fillers { to: *to, ..Fillers::begin(None, 0, 1, 0) }));
            let partitions =
                fillers.chain([None]).map(|fillers| MirrorPartition { fillers, ..Default::default() });
            let link = fixture::link(&[("t", partitions.collect())]);
            limits(&link, &link.mirrors["t"])
        };
        assert_eq!(of(&[]), Limits::new());
        assert_eq!(of(&[Some(9), None]), Limits::from([(DIRTY_RATIO, 0)]));
        assert_eq!(of(&[Some(9)]), both(600_000));
    }

    #[test]
    fn a_default_and_a_users_value_are_restored_from_the_record() {
        for ratio in [None, Some("0.2")] {
            let (before, held) = (topic(ratio, "9000"), topic(Some("0.0"), "1000"));
            let CleaningPlan { record, changes } = plan(&both(1_000), &ReplacedConfigs::new(), &before);
            assert_eq!(values(&changes), [Some("0"), Some("1000")]);
            assert_eq!(plan(&both(1_000), &record, &before).changes, changes, "a crash before the change");
            assert_eq!(plan(&both(1_000), &record, &held), CleaningPlan::default());
            assert_eq!(values(&restore(&record, &held)), [ratio, Some("9000")]);
            assert!(restore(&record, &before).is_empty());
            assert_eq!(values(&restore_unseen(&record, &before)), [ratio, Some("9000")]);
            assert!(restore_unseen(&record, &held).is_empty());
            let changed_by_user = topic(Some("0.3"), "7000");
            assert!(restore(&record, &changed_by_user).is_empty());
            assert!(restore_unseen(&record, &changed_by_user).is_empty());
        }
    }

    #[test]
    fn a_value_within_the_limit_is_left_alone() {
        let planned = plan(&both(1_000), &ReplacedConfigs::new(), &topic(Some("0"), "500"));
        assert_eq!(planned, CleaningPlan::default());
    }

    #[test]
    fn an_earlier_limit_is_not_taken_for_the_original() {
        let held = topic(Some("0"), "1000");
        let first = plan(&both(1_000), &ReplacedConfigs::new(), &topic(Some("0"), "9000")).record;
        let second = plan(&both(2_000), &first, &held);
        assert_eq!(values(&second.changes), [Some("2000")]);
        assert_eq!(values(&restore(&second.record, &held)), [Some("9000")]);
    }

    #[test]
    fn the_sync_neither_lifts_nor_copies_a_limit() {
        let mut held = topic(Some("0"), "1000");
        let record = plan(&both(1_000), &ReplacedConfigs::new(), &topic(None, "9000")).record;
        for (limits, value, is_kept) in
            [(both(1_000), "9000", false), (both(1_000), "500", true), (Limits::new(), "9000", true)]
        {
            let mut changes = Changes::from([(SEGMENT_MS.into(), Some(value.into()))]);
            keep_limits(&limits, &record, &held, &mut changes);
            assert_eq!(!changes.is_empty(), is_kept, "{value} under {limits:?}");
        }
        let followed = changed_at_source(&record, [SEGMENT_MS].into_iter(), &held);
        assert_eq!(followed.len(), 1);
        assert!(restore(&followed, &held).is_empty(), "the source now has the limit as its own value");
        show_originals(&record, &mut held);
        assert_eq!(KEYS.map(|key| held[key].value.as_str()), ["0.5", "9000"]);
        assert_eq!(KEYS.map(|key| held[key].source == ConfigSource::Topic), [false, true]);
    }
}
