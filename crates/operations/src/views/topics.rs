//! Shows the layout of a topic, and the configs that a mirror topic did not get.

use api_model::{LeftOutConfig, TopicLayout};
use catalog::{Link, MirrorTopic};
use data_path::config::topic::left_out::{LeftOut, explain};

pub fn layout(layout: catalog::topic_checks::TopicLayout) -> TopicLayout {
    TopicLayout {
        partitions: layout.partitions,
        replicas: layout.replicas,
        min_insync_replicas: layout.min_in_sync,
    }
}

/// The catalog's layout is the one that a topic with a single replica will have again.
pub fn mirror_layout(link: &Link, mirror: &MirrorTopic) -> Option<TopicLayout> {
    let intended = layout(mirror.facts.destination?);
    let single = TopicLayout { replicas: 1, min_insync_replicas: Some(1), ..intended };
    Some(if link.single_replicas.contains_key(&mirror.name) { single } else { intended })
}

pub fn left_out(config: &LeftOut) -> LeftOutConfig {
    LeftOutConfig {
        name: config.key.clone(),
        wanted_value: config.wanted.clone(),
        value: config.actual.clone(),
        effect: config.effect.name().into(),
        message: explain([config]),
    }
}
