//! Limits the work that the supervisor of a large link repeats for all topics. This module does no I/O.

use catalog::{Link, MirrorStatus, MirrorTopic, NodeId};

use crate::clusters::link_clusters::LinkTopics;

/// Up to this many mirrors, every node has the metadata of all, so a partition that moves waits for no refresh.
const ALL_METADATA_MAX: usize = 1_000;

/// Returns the topics whose metadata `node` keeps.
pub(super) fn topics(link: &Link, node: NodeId) -> LinkTopics {
    let is_needed = |mirror: &MirrorTopic| {
        link.mirrors.len() <= ALL_METADATA_MAX
            || link.manager.named() == Some(node)
            || mirror.partitions.iter().any(|p| p.assignment.as_ref().is_some_and(|a| a.node == node))
    };
    let mirrors =
        Vec::from_iter(link.mirrors.values().filter(|m| m.status != MirrorStatus::Stopped && is_needed(m)));
    LinkTopics {
        source: mirrors.iter().map(|m| m.source_topic.clone()).collect(),
        destination: mirrors.iter().filter(|m| m.producer.is_some()).map(|m| m.name.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture::{self, HERE, owned_by};

    /// Returns a link of which this node owns only the second partition of topic `0`.
    fn link(mirrors: usize) -> Link {
        let names: Vec<String> = (0..mirrors).map(|number| number.to_string()).collect();
        let mut all: Vec<_> =
            names.iter().map(|name| (name.as_str(), vec![owned_by(NodeId(2), false)])).collect();
        all[0].1.push(owned_by(HERE, false));
        fixture::link(&all)
    }

    #[test]
    fn a_node_keeps_only_the_metadata_of_its_own_topics_of_a_large_link() {
        assert_eq!(topics(&link(ALL_METADATA_MAX), HERE).source.len(), ALL_METADATA_MAX);
        assert_eq!(topics(&link(ALL_METADATA_MAX + 1), HERE), topics(&link(1), HERE));
    }
}
