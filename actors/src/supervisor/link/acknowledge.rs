//! Acknowledges the stops of mirror topics once this node runs none of their partitions.
//!
//! The catalog skips the fence of a stop when all acknowledgements say that no request is in doubt
//! ([`catalog::writers`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::command::LAGS_MAX;
use catalog::stop::StopKind;
use catalog::writers::{ACKNOWLEDGEMENTS_MAX, StopAcknowledgement};
use catalog::{Action, MirrorTopic, NodeId, ProducerIdentity};
use data_path::config::timeouts::TAKEOVER_WAIT;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{LinkSupervisorState, NodeContext};
use crate::supervisor::in_doubt::InDoubtPartitions;
use crate::supervisor::plan::{AssignedPartition, keys_of};

/// The acknowledgements that this supervisor has submitted and the catalog still waits for. If one is lost, the stop
/// times out and fences the topic.
#[derive(Default)]
pub(super) struct Acknowledgements {
    submitted: BTreeMap<Arc<str>, ProducerIdentity>,
    submissions: JoinSet<()>,
}

impl LinkSupervisorState {
    pub(super) fn acknowledge_stops(&mut self) {
        let NodeContext { node, catalog, status_registry, started_at, .. } = &self.node_context;
        let Acknowledgements { submitted, submissions } = &mut self.acknowledgements;
        while submissions.try_join_next().is_some() {}
        let before = std::mem::take(submitted);
        let (mut stops, mut ends) = (Vec::new(), Vec::new());
        for mirror in self.worklist.pending().filter(|mirror| mirror.unacknowledged().contains(node)) {
            let (topic, Some(producer)) = (&mirror.name, mirror.producer) else { continue };
            let runs = self.partitions.range(keys_of(topic)).next().is_some();
            if runs {
                continue;
            }
            submitted.insert(topic.clone(), producer);
            if before.get(topic) == Some(&producer) {
                continue;
            }
            let key = self.link.key(topic);
            if mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::FailOver) {
                ends.extend(status_registry.source_ends(&key, mirror, *node));
            }
            let in_doubt = is_in_doubt(mirror, *node, &self.in_doubt, (*started_at, Instant::now()));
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
                if let Err(rejection) = catalog.submit_with_retry(action).await {
                    tracing::warn!(%rejection, "the catalog refused the acknowledgement of a stop");
                }
            }
        });
    }
}

/// Returns true if a request to the mirror topic for which `node` is responsible may still arrive.
fn is_in_doubt(
    mirror: &MirrorTopic,
    node: NodeId,
    in_doubt_partitions: &InDoubtPartitions,
    (started_at, now): (Instant, Instant),
) -> bool {
    let as_owner = (0..).zip(&mirror.partitions).any(|(index, partition)| {
        let assignment = partition.assignment.as_ref().filter(|assignment| assignment.node == node);
        assignment.is_some_and(|assignment| {
            let key = (mirror.name.clone(), index);
            in_doubt_partitions.must_wait(&AssignedPartition {
                key,
                assignment_epoch: assignment.epoch,
                unclean: assignment.unclean,
            })
        })
    });
    // The previous process of a replaced node may have written until its end, long after the new owner stopped waiting.
    let was_replaced = mirror.writers.nodes.get(&node).is_some_and(|writer| writer.was_replaced);
    let as_earlier_process = was_replaced && now < started_at + TAKEOVER_WAIT;
    as_owner || as_earlier_process || in_doubt_partitions.has_requests_as_former_owner(&mirror.name, now)
}

#[cfg(test)]
mod tests {
    use catalog::writers::Writer;
    use data_path::support::fixture::{self, HERE};

    use super::*;

    const ELSEWHERE: NodeId = NodeId(99);

    fn mirror(owner: NodeId, unclean: bool) -> MirrorTopic {
        let link = fixture::link(&[("orders", vec![fixture::owned_by(owner, unclean)])]);
        MirrorTopic::clone(&link.mirrors["orders"])
    }

    #[test]
    fn an_owner_is_in_doubt_until_it_has_waited_for_the_previous_owner() {
        let (now, mut in_doubt_partitions) = (Instant::now(), InDoubtPartitions::default());
        assert!(!is_in_doubt(&mirror(HERE, false), HERE, &in_doubt_partitions, (now, now)));
        let taken_over = mirror(HERE, true);
        assert!(is_in_doubt(&taken_over, HERE, &in_doubt_partitions, (now, now)));
        let assignment_epoch = taken_over.manager_assignment().unwrap().epoch;
        in_doubt_partitions.take(&AssignedPartition {
            key: ("orders".into(), 0),
            assignment_epoch,
            unclean: true,
        });
        assert!(!is_in_doubt(&taken_over, HERE, &in_doubt_partitions, (now, now)));
        in_doubt_partitions.add(("orders".into(), 0));
        assert!(is_in_doubt(&taken_over, HERE, &in_doubt_partitions, (now, now)));
    }

    #[test]
    fn a_former_owner_is_in_doubt_until_its_own_requests_have_expired() {
        let (now, mut in_doubt_partitions, moved) =
            (Instant::now(), InDoubtPartitions::default(), mirror(ELSEWHERE, true));
        in_doubt_partitions.add(("orders".into(), 0));
        in_doubt_partitions.forget_moved(now, |_, _| true);
        assert!(is_in_doubt(&moved, HERE, &in_doubt_partitions, (now, now + TAKEOVER_WAIT / 2)));
        assert!(!is_in_doubt(&moved, HERE, &in_doubt_partitions, (now, now + TAKEOVER_WAIT)));
    }

    #[test]
    fn a_replaced_node_is_in_doubt_right_after_a_restart() {
        let (started_at, in_doubt_partitions, mut moved) =
            (Instant::now(), InDoubtPartitions::default(), mirror(ELSEWHERE, true));
        assert!(!is_in_doubt(&moved, HERE, &in_doubt_partitions, (started_at, started_at)));
        moved.writers.nodes.insert(HERE, Writer { was_replaced: true });
        assert!(is_in_doubt(&moved, HERE, &in_doubt_partitions, (started_at, started_at)));
        assert!(!is_in_doubt(&moved, HERE, &in_doubt_partitions, (started_at, started_at + TAKEOVER_WAIT)));
    }
}
