//! Limits the work that the supervisor of a large link repeats for all topics. This module does no I/O.

use std::time::Duration;

use catalog::{Link, MirrorStatus, MirrorTopic, NodeId};
use tokio::time::Instant;

use crate::clusters::link_clusters::LinkTopics;

/// Up to this many mirrors, every node has the metadata of all, so a partition that moves waits for no refresh.
const ALL_METADATA_MAX: usize = 1_000;
/// Up to this many mirrors, a link that grows is reconciled without a further pause.
const UNPACED_MAX: usize = 200;
const PAUSE_PER_MIRROR: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(500);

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

/// Spaces the reconciliations while mirrors are being added. The set-ups that start together share their requests.
pub(super) struct Growth {
    steps: usize,
    next_at: Instant,
}

impl Growth {
    pub fn new(link: &Link, now: Instant) -> Self {
        Self { steps: steps(link), next_at: now }
    }

    /// Records a reconciliation. A link with a stopping mirror gets no pause.
    pub fn record(&mut self, link: &Link, now: Instant) {
        let before = std::mem::replace(self, Self::new(link, now));
        if self.steps > before.steps
            && link.mirrors.values().all(|m| m.status != MirrorStatus::PendingStopped)
        {
            self.next_at +=
                PAUSE_MAX.min(PAUSE_PER_MIRROR * link.mirrors.len().saturating_sub(UNPACED_MAX) as u32);
        }
    }

    pub fn pause(&self, now: Instant) -> Duration {
        self.next_at.saturating_duration_since(now)
    }
}

/// Counts the mirrors' creations and completed set-ups.
fn steps(link: &Link) -> usize {
    link.mirrors.len() + link.mirrors.values().filter(|m| m.producer.is_some()).count()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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

    #[test]
    fn only_a_large_link_that_grows_and_stops_nothing_pauses() {
        let now = Instant::now();
        let pause = |before: usize, after: &Link| {
            let mut growth = Growth::new(&link(before), now);
            growth.record(after, now);
            growth.pause(now)
        };
        let mut large = link(3_000);
        assert_eq!(pause(1, &link(UNPACED_MAX)), Duration::ZERO);
        assert_eq!(pause(2_999, &large), PAUSE_MAX);
        assert_eq!(pause(3_000, &large), Duration::ZERO);
        large.mirrors.get_mut("0").map(Arc::make_mut).expect("a mirror").status =
            MirrorStatus::PendingStopped;
        assert_eq!(pause(2_999, &large), Duration::ZERO);
    }
}
