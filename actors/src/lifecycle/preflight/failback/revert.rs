//! The rules in which the revert of a mirror differs from its failback (ADR 15).

use catalog::{Link, MirrorTopic};
use data_path::config::topic::Values;
use settings::link_keys::START_OFFSET;
use settings::start_offset::StartOffsetSpec;

/// Returns the mirror with the names and ids of its two topics swapped.
pub fn inverted(mirror: &MirrorTopic) -> MirrorTopic {
    MirrorTopic {
        name: mirror.source_topic.clone(),
        source_topic: mirror.name.clone(),
        source_topic_id: mirror.destination_topic_id,
        destination_topic_id: mirror.source_topic_id,
        ..mirror.clone()
    }
}

/// Gives the new mirror the stopped mirror's own settings. Returns a warning if its start changes.
pub(super) fn keep_settings(stopped: &MirrorTopic, is_restore: bool, configs: &mut Values) -> Option<String> {
    let setting = |key: &str| Some((key.to_owned(), stopped.configs.get(key)?.clone()));
    configs.extend(setting(Link::GAP_FILL_KEY));
    if !is_restore {
        return None;
    }
    if StartOffsetSpec::from_configs(&stopped.configs) == StartOffsetSpec::Latest {
        return Some(format!(
            "the new copy starts at the source's first record, because {START_OFFSET}=latest would leave out what was \
             mirrored before"
        ));
    }
    configs.extend(setting(START_OFFSET.name));
    None
}
