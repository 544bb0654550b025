//! Shows the partitions and replicas of a mirror topic beside those of its source.

use api_model::{MirrorRow, TopicLayout};

/// Returns the number of mirrored partitions, and each cluster's number if it is higher.
pub fn partitions(row: &MirrorRow) -> String {
    let mut text = row.num_partitions.to_string();
    for (side, layout) in [("source", row.source_layout), ("destination", row.mirror_layout)] {
        if let Some(layout) = layout.filter(|layout| layout.partitions > row.num_partitions) {
            text += &format!(" ({side}: {})", layout.partitions);
        }
    }
    text
}

/// Returns the replicas of both topics. `unknown` stands in for those of a mirror without a layout.
pub fn replicas(mirror: Option<TopicLayout>, source: Option<TopicLayout>, unknown: &str) -> String {
    let show = |layout: TopicLayout| match layout.min_insync_replicas {
        Some(min) => format!("{} with min.insync.replicas={min}", layout.replicas),
        None => layout.replicas.to_string(),
    };
    let source = source.map(|source| format!(" (source: {})", show(source))).unwrap_or_default();
    mirror.map_or(unknown.to_owned(), show) + &source
}
