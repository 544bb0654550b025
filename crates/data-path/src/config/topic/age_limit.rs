//! Decides, without I/O, when a mirror's brokers must not apply its source's `retention.ms` (ADR 3).
//!
//! A broker stamps a marker with its own clock, and ages the whole segment by it. It would thus delete later records without
//! a timestamp too early. A mirror that has both is held like one with a [size limit](super::size_limit), and follows its
//! source's log start.

use catalog::replaced_configs::ReplacedConfigs;
use catalog::{Catalog, Link, MirrorTopic};

use super::size_limit::{UNLIMITED, can_hold, entry_of, held_value};
use super::{Values, retention};

pub const KEY: &str = "retention.ms";

/// Returns the source's limit, if the mirror is held.
pub fn held(link: &Link, mirror: &MirrorTopic) -> Option<i64> {
    held_value(link, mirror, KEY)
}

/// Returns the entry that a mirror with undated records lacks. The source may have no limit yet, and set one later.
pub fn missing_entry(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<ReplacedConfigs> {
    let has_markers = mirror.partitions.iter().any(|partition| partition.fill.is_some());
    let known = mirror.facts.config_floors.get(KEY).or_else(|| mirror.configs.get(KEY));
    (has_markers && !mirror.replaced_configs.contains_key(KEY) && can_hold(catalog, link, mirror, KEY))
        .then(|| entry_of(KEY, known.map_or(UNLIMITED, String::as_str)))
}

/// Returns the limit to hold while the source has these configs.
pub fn to_hold(catalog: &Catalog, link: &Link, mirror: &MirrorTopic, source: &Values) -> Option<i64> {
    let is_held = mirror.replaced_configs.contains_key(KEY) && can_hold(catalog, link, mirror, KEY);
    retention::limit(KEY, source).filter(|limit| is_held && *limit < i64::MAX)
}

/// Returns what a stop says about a topic with the `current` configs. No limit is known to be safe, so it sets none.
pub fn remark(link: &Link, mirror: &MirrorTopic, current: &Values) -> Option<String> {
    let limit = held(link, mirror).filter(|_| current.get(KEY).is_some_and(|has| has == UNLIMITED))?;
    Some(format!(
        "{KEY} is {UNLIMITED} instead of the source's {limit}, because markers would make the brokers delete records \
         without a timestamp too early; set the source's value with Kafka's tools when the mirrored records may go"
    ))
}
