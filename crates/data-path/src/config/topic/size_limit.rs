//! Decides, without I/O, when a mirror's brokers must not apply its source's `retention.bytes` (ADR 16).
//!
//! Markers, fillers and a later compaction make a mirror larger than its source, so that limit would delete records that
//! the source has. Such a mirror is *held* at an unlimited size. The catalog keeps the limit among its replaced configs,
//! and Lockstep applies it with DeleteRecords, never beyond the source's log start.

use catalog::replaced_configs::{ReplacedConfig, ReplacedConfigs};
use catalog::{Capability, Catalog, Link, MirrorTopic};

use super::{POLICY, Values, is_compacted, is_unlimited, overrides, retention};
use crate::config::link::GapFill;

pub const KEY: &str = "retention.bytes";
pub const UNLIMITED: &str = "-1";

/// Returns the bytes of a value, unless it is unlimited.
pub fn bytes(value: &str) -> Option<i64> {
    value.trim().parse().ok().filter(|bytes| (0..i64::MAX).contains(bytes))
}

/// Returns the limit that Lockstep applies in place of the brokers.
pub fn held(link: &Link, mirror: &MirrorTopic) -> Option<i64> {
    held_value(link, mirror, KEY)
}

pub(super) fn held_value(link: &Link, mirror: &MirrorTopic, key: &str) -> Option<i64> {
    let original = &mirror.replaced_configs.get(key)?.original;
    bytes(original).filter(|_| !is_unlimited(key, original) && follows_source(link, mirror, key))
}

/// Returns the limit to hold while the source has these configs.
pub fn to_hold(catalog: &Catalog, link: &Link, mirror: &MirrorTopic, source: &Values) -> Option<i64> {
    let limit = retention::limit(KEY, source).filter(|limit| *limit < i64::MAX)?;
    ((is_compacted(source) || may_have_more_bytes(link, mirror)) && can_hold(catalog, link, mirror, KEY))
        .then_some(limit)
}

pub(super) fn can_hold(catalog: &Catalog, link: &Link, mirror: &MirrorTopic, key: &str) -> bool {
    !catalog.capabilities_of(&link.destination_cluster_id).lacks(Capability::DeleteRecords)
        && follows_source(link, mirror, key)
}

/// Returns true if the last known configs call for a hold that the config sync has not begun.
pub fn is_awaited(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> bool {
    let known = |key: &str| mirror.facts.config_floors.get(key).or_else(|| mirror.configs.get(key));
    if known(KEY).and_then(|value| bytes(value)).is_none() || mirror.replaced_configs.contains_key(KEY) {
        return false;
    }
    let source = [KEY, POLICY].into_iter().filter_map(|key| Some((key.to_owned(), known(key)?.clone())));
    to_hold(catalog, link, mirror, &source.collect()).is_some()
}

/// Returns the entry that the catalog must have before the limit is lifted.
pub fn entry(limit: i64) -> ReplacedConfigs {
    entry_of(KEY, &limit.to_string())
}

pub(super) fn entry_of(key: &str, original: &str) -> ReplacedConfigs {
    let (original, temporary) = (original.to_owned(), [UNLIMITED.to_owned()].into());
    [(key.to_owned(), ReplacedConfig { original, is_set_on_topic: true, temporary })].into()
}

fn follows_source(link: &Link, mirror: &MirrorTopic, key: &str) -> bool {
    !overrides::has(&mirror.configs, key)
        && settings::topic::synced_topic_configs(&link.configs).contains(key)
}

/// An adopted topic may have the markers of an earlier mirror. Nothing records the fillers of `gap.fill=record`.
fn may_have_more_bytes(link: &Link, mirror: &MirrorTopic) -> bool {
    mirror.replaced_configs.contains_key(KEY)
        || mirror.adopted.is_some()
        || mirror.partitions.iter().any(|partition| partition.fill.is_some())
        || mirror.has_had_fillers()
        || GapFill::from_configs(&link.configs).for_mirror(mirror) == GapFill::Record
}

/// The value that a held topic gets when it becomes an ordinary one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub value: String,
    /// Set if the value is not the source's.
    pub remark: Option<String>,
}

/// Returns the source's `limit` if it deletes nothing now. `largest` is the size of the topic's largest partition.
pub fn release(limit: i64, largest: Option<i64>, is_compacted: bool) -> Release {
    let (value, cause) = match largest {
        Some(largest) if largest <= limit => return Release { value: limit.to_string(), remark: None },
        // The oldest records of a compacted log are live keys, which the first new segment must not displace.
        Some(largest) => (
            largest.saturating_add(if is_compacted { limit } else { 0 }).to_string(),
            format!("its largest partition takes {largest} bytes"),
        ),
        None => (UNLIMITED.to_owned(), "the size of its partitions is unknown".to_owned()),
    };
    let remark = format!(
        "{KEY} is {value} instead of the source's {limit}, because the mirror can be larger than its source and \
         {cause}; set the source's value with Kafka's tools when the oldest records may go"
    );
    Release { value, remark: Some(remark) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture;

    #[test]
    fn only_a_synced_limit_that_deletes_is_held() {
        let held = |policy: &str, limit: &str, change: fn(&mut Link, &mut MirrorTopic)| {
            let mut link = fixture::link(&[("t", vec![Default::default()])]);
            let mut mirror = MirrorTopic::clone(&link.mirrors["t"]);
            change(&mut link, &mut mirror);
            let source = [(POLICY.to_owned(), policy.to_owned()), (KEY.to_owned(), limit.to_owned())];
            to_hold(&Catalog::default(), &link, &mirror, &source.into())
        };
        assert_eq!(held("compact,delete", "9", |_, _| ()), Some(9));
        assert_eq!(held("compact,delete", "-1", |_, _| ()), None);
        assert_eq!(held("compact", "9", |_, _| ()), None);
        assert_eq!(held("delete", "9", |_, _| ()), None);
        assert_eq!(
            held("delete", "9", |link, _| drop(link.configs.insert("gap.fill".into(), "record".into()))),
            Some(9)
        );
        assert_eq!(held("delete", "9", |_, mirror| mirror.replaced_configs = entry(5)), Some(9));
        assert_eq!(held("compact,delete", "9", |_, mirror| overrides::add(&mut mirror.configs, KEY)), None);
        let unsynced = |link: &mut Link, _: &mut MirrorTopic| {
            link.configs.insert("topic.config.sync.include".into(), "retention.ms".into());
        };
        assert_eq!(held("compact,delete", "9", unsynced), None);
    }

    #[test]
    fn a_released_limit_deletes_nothing() {
        assert_eq!(release(100, Some(100), true), Release { value: "100".into(), remark: None });
        let values = [(Some(101), false), (Some(101), true), (None, false)]
            .map(|(largest, is_compacted)| release(100, largest, is_compacted).value);
        assert_eq!(values, ["101", "201", "-1"]);
    }
}
