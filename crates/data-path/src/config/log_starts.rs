//! Decides which mirrors follow the log start of their source.

use std::collections::BTreeMap;

use catalog::{Link, MirrorTopic};
use settings::link_keys::{LOG_START_SYNC_ENABLE, OFFSET_SYNC_ENABLE, PURGE_SYNC_ENABLE};

use super::topic;

pub fn is_enabled(configs: &BTreeMap<String, String>) -> bool {
    follows_all(configs) || PURGE_SYNC_ENABLE.is_enabled(configs)
}

pub fn follows_all(configs: &BTreeMap<String, String>) -> bool {
    LOG_START_SYNC_ENABLE.is_enabled(configs)
}

/// Returns true if the mirror deletes what a purge has deleted at its source, once the delay is over. A mirror with its
/// own retention is meant to differ from its source.
pub fn follows_purges(link: &Link, mirror: &MirrorTopic) -> bool {
    let is_own = |key: &str| topic::overrides::has(&mirror.configs, key);
    let is_retention_synced = settings::topic::synced_topic_configs(&link.configs).contains("retention.ms")
        && !["retention.ms", "retention.bytes", topic::POLICY].into_iter().any(is_own);
    (follows_all(&link.configs) || (link.follows_early_deletions() && is_retention_synced))
        && !topic::overrides::keeps_log_start(&mirror.configs)
}

/// Returns true if the old copy of a recreated topic may give way to the new topic once the delay is over. The groups
/// must be synced, because they show whether the copy has unread records.
pub fn replaces_copies(link: &Link) -> bool {
    (link.follows_early_deletions() || (follows_all(&link.configs) && link.has_always_had_defaults()))
        && OFFSET_SYNC_ENABLE.is_enabled(&link.configs)
}

/// Returns true if the settings let the mirror follow the log start of its source.
pub fn follows(link: &Link, mirror: &MirrorTopic) -> bool {
    let follows_purges = mirror.is_repartition_topic() && PURGE_SYNC_ENABLE.is_enabled(&link.configs);
    (follows_purges || follows_all(&link.configs)) && !topic::overrides::keeps_log_start(&mirror.configs)
}
