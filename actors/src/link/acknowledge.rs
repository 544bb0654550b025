//! Acknowledges the stops of mirror topics once this node runs none of their partitions.
//!
//! The catalog skips the fence of a stop when all acknowledgements say that no request is in doubt
//! ([`catalog::writers`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::command::LAGS_MAX;
use catalog::stop::StopKind;
use catalog::writers::{ACKNOWLEDGEMENTS_MAX, StopAcknowledgement, WRITERS_FROM_LEVEL};
use catalog::{Action, MirrorTopic, NodeId, ProducerIdentity};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{LinkState, Surroundings};
use crate::doubts::Doubts;
use crate::partition::machine::TAKEOVER_WAIT;
use crate::plan::Start;

/// The acknowledgements that this supervisor has submitted and the catalog still waits for. If one is lost, the stop
/// times out and fences the topic.
#[derive(Default)]
pub(super) struct Acknowledgements {
    submitted: BTreeMap<Arc<str>, ProducerIdentity>,
    submissions: JoinSet<()>,
}

impl LinkState {
    pub(super) fn acknowledge_stops(&mut self) {
        let Surroundings { node, catalog, observatory, started_at, .. } = &self.surroundings;
        let Acknowledgements { submitted, submissions } = &mut self.acknowledgements;
        while submissions.try_join_next().is_some() {}
        let before = std::mem::take(submitted);
        let (mut stops, mut ends) = (Vec::new(), Vec::new());
        for mirror in self.link.mirrors.values().filter(|mirror| mirror.unacknowledged().contains(node)) {
            let (topic, Some(producer)) = (&mirror.name, mirror.producer) else { continue };
            let runs = self.partitions.range((topic.clone(), 0)..=(topic.clone(), u32::MAX)).next().is_some();
            if runs || catalog.applied().catalog.level() < WRITERS_FROM_LEVEL {
                continue;
            }
            submitted.insert(topic.clone(), producer);
            if before.get(topic) == Some(&producer) {
                continue;
            }
            let key = self.link.key(topic);
            if mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::FailOver) {
                ends.extend(observatory.source_ends(&key, mirror, *node));
            }
            let in_doubt = is_in_doubt(mirror, *node, &self.doubts, (*started_at, Instant::now()));
            stops.push(StopAcknowledgement { mirror: key, producer, in_doubt });
        }
        if stops.is_empty() {
            return;
        }
        let (node, catalog) = (*node, catalog.clone());
        submissions.spawn(async move {
            // The observations go first, because the stop may end with the last acknowledgement.
            let ends = ends.chunks(LAGS_MAX).map(|ends| Action::RecordSourceEnds { ends: ends.to_vec() });
            let stops = stops.chunks(ACKNOWLEDGEMENTS_MAX);
            let stops = stops.map(|stops| Action::AcknowledgeStops { node, stops: stops.to_vec() });
            for action in ends.chain(stops).collect::<Vec<_>>() {
                if let Err(refusal) = catalog.submit_until_taken(action).await {
                    tracing::warn!(%refusal, "the catalog refused the acknowledgement of a stop");
                }
            }
        });
    }
}

/// Returns whether a request to the mirror topic may still arrive that `node` is responsible for.
fn is_in_doubt(
    mirror: &MirrorTopic,
    node: NodeId,
    doubts: &Doubts,
    (started_at, now): (Instant, Instant),
) -> bool {
    let as_owner = (0..).zip(&mirror.partitions).any(|(index, partition)| {
        let assignment = partition.assignment.as_ref().filter(|assignment| assignment.node == node);
        assignment.is_some_and(|assignment| {
            let key = (mirror.name.clone(), index);
            doubts.owes(&Start { key, assignment_epoch: assignment.epoch, unclean: assignment.unclean })
        })
    });
    // The previous process of a replaced node may have written until its end, long after the new owner stopped waiting.
    let was_replaced = mirror.writers.nodes.get(&node).is_some_and(|writer| writer.was_replaced);
    let as_earlier_process = was_replaced && now < started_at + TAKEOVER_WAIT;
    as_owner || as_earlier_process || doubts.remain_as_former_owner(&mirror.name, now)
}

#[cfg(test)]
mod tests {
    use catalog::writers::Writer;

    use super::*;
    use crate::fixture::{self, HERE};

    const ELSEWHERE: NodeId = NodeId(99);

    fn mirror(owner: NodeId, unclean: bool) -> MirrorTopic {
        let link = fixture::link(&[("orders", vec![fixture::owned_by(owner, unclean)])]);
        MirrorTopic::clone(&link.mirrors["orders"])
    }

    #[test]
    fn an_owner_is_in_doubt_until_it_has_waited_for_the_previous_owner() {
        let (now, mut doubts) = (Instant::now(), Doubts::default());
        assert!(!is_in_doubt(&mirror(HERE, false), HERE, &doubts, (now, now)));
        let taken_over = mirror(HERE, true);
        assert!(is_in_doubt(&taken_over, HERE, &doubts, (now, now)));
        let assignment_epoch = taken_over.first_assignment().unwrap().epoch;
        doubts.take(&Start { key: ("orders".into(), 0), assignment_epoch, unclean: true });
        assert!(!is_in_doubt(&taken_over, HERE, &doubts, (now, now)));
        doubts.add(("orders".into(), 0));
        assert!(is_in_doubt(&taken_over, HERE, &doubts, (now, now)));
    }

    #[test]
    fn a_former_owner_is_in_doubt_until_its_own_requests_have_expired() {
        let (now, mut doubts, moved) = (Instant::now(), Doubts::default(), mirror(ELSEWHERE, true));
        doubts.add(("orders".into(), 0));
        doubts.forget_moved(now, |_, _| true);
        assert!(is_in_doubt(&moved, HERE, &doubts, (now, now + TAKEOVER_WAIT / 2)));
        assert!(!is_in_doubt(&moved, HERE, &doubts, (now, now + TAKEOVER_WAIT)));
    }

    #[test]
    fn a_replaced_node_is_in_doubt_right_after_a_restart() {
        let (started_at, doubts, mut moved) = (Instant::now(), Doubts::default(), mirror(ELSEWHERE, true));
        assert!(!is_in_doubt(&moved, HERE, &doubts, (started_at, started_at)));
        moved.writers.nodes.insert(HERE, Writer { was_replaced: true });
        assert!(is_in_doubt(&moved, HERE, &doubts, (started_at, started_at)));
        assert!(!is_in_doubt(&moved, HERE, &doubts, (started_at, started_at + TAKEOVER_WAIT)));
    }
}
