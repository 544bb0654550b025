//! Decides which mirrors follow the log start of their source.

use std::collections::BTreeMap;

use catalog::{Link, MirrorTopic};
use settings::link_keys::{LOG_START_SYNC_ENABLE, PURGE_SYNC_ENABLE};

use super::topic;

pub fn is_enabled(configs: &BTreeMap<String, String>) -> bool {
    follows_all(configs) || PURGE_SYNC_ENABLE.is_enabled(configs)
}

pub fn follows_all(configs: &BTreeMap<String, String>) -> bool {
    LOG_START_SYNC_ENABLE.is_enabled(configs)
}

/// Returns true if the settings let the mirror follow the log start of its source.
pub fn follows(link: &Link, mirror: &MirrorTopic) -> bool {
    let follows_purges = mirror.is_repartition_topic() && PURGE_SYNC_ENABLE.is_enabled(&link.configs);
    (follows_purges || follows_all(&link.configs)) && !topic::overrides::keeps_log_start(&mirror.configs)
}
