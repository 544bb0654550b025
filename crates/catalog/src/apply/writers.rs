//! Tracks the nodes that may write to a mirror topic, and decides whether its stop needs a fence.

use std::sync::Arc;

use super::ApplyResult;
use crate::Feature;
use crate::command::{CommandError, Outcome};
use crate::model::{Catalog, MirrorKey, MirrorTopic, NodeId, ProducerIdentity};
use crate::writers::{FenceDecision, FenceReason, StopAcknowledgement, Writers};

impl Catalog {
    /// Returns the writers of a mirror topic that is created now.
    pub(super) fn new_writers(&self) -> Writers {
        // Without members the level is that of this build, which the other builds would not agree on.
        match !self.nodes.is_empty() && self.supports(Feature::Writers) {
            true => Writers::tracked(),
            false => Writers::default(),
        }
    }

    /// Records that `owner` got a partition. `replaced` is the previous owner, if it may still have requests in flight.
    pub(super) fn add_writer(&mut self, key: &MirrorKey, owner: NodeId, replaced: Option<NodeId>) {
        let replaced = replaced.map(|node| (node, self.node_label(node)));
        let Ok(mirror) = self.mirror_mut(key) else { return };
        if !mirror.writers.is_undecided() {
            return;
        }
        mirror.writers.nodes.entry(owner).or_default();
        let Some((node, name)) = replaced else { return };
        mirror.writers.nodes.entry(node).or_default().was_replaced = true;
        // A stopping mirror starts no partition, so the new owner never waits for those requests to expire.
        if mirror.is_fenced() && !mirror.writers.acknowledged.contains(&node) {
            mirror.writers.decide(FenceDecision::Needed(FenceReason::NotAcknowledged { node: name }));
        }
    }

    /// Requires a fence of every mirror topic that a removed node may still write to.
    ///
    /// A node that is removed as lost counts for all mirror topics. Recovery after the loss of a majority removes nodes
    /// that way, and the recovered log may lack the entries that assigned partitions to them.
    pub(super) fn remove_writer(&mut self, node: NodeId, name: &Arc<str>, is_lost: bool) {
        let may_write = |mirror: &MirrorTopic| {
            let Writers { nodes, acknowledged, .. } = &mirror.writers;
            mirror.writers.is_undecided()
                && (is_lost || (nodes.contains_key(&node) && !acknowledged.contains(&node)))
        };
        for link in self.links.values_mut() {
            for mirror in Arc::make_mut(link).mirrors.values_mut().filter(|mirror| may_write(mirror)) {
                let reason = FenceReason::Removed { node: name.clone() };
                Arc::make_mut(mirror).writers.decide(FenceDecision::Needed(reason));
            }
        }
    }

    /// Takes the acknowledgements that the catalog waits for, and ignores the others.
    pub(super) fn acknowledge_stops(&mut self, node: NodeId, stops: &[StopAcknowledgement]) -> Outcome {
        let name = self.node_label(node);
        let mut outcome = Outcome::Unchanged;
        for StopAcknowledgement { mirror, producer, in_doubt } in stops {
            let Ok(mirror) = self.mirror_with_producer(mirror, *producer) else { continue };
            let mut awaited = mirror.unacknowledged();
            if !awaited.remove(&node) {
                continue;
            }
            mirror.writers.acknowledged.insert(node);
            if *in_doubt {
                mirror
                    .writers
                    .decide(FenceDecision::Needed(FenceReason::RequestInDoubt { node: name.clone() }));
            } else if awaited.is_empty() {
                mirror.writers.decide(FenceDecision::NotNeeded);
            }
            outcome = Outcome::Done;
        }
        outcome
    }

    /// Decides the fence without waiting for further acknowledgements.
    pub(super) fn decide_fence(&mut self, key: &MirrorKey, producer: ProducerIdentity) -> ApplyResult {
        let mirror = self.mirror_with_producer(key, producer)?;
        if !mirror.is_fenced() {
            return Err(CommandError::Stale(format!("mirror topic '{}'", key.topic)));
        }
        if !mirror.writers.is_undecided() {
            return Ok(Outcome::Unchanged);
        }
        let decision = match mirror.unacknowledged().first() {
            Some(node) => {
                FenceDecision::Needed(FenceReason::NotAcknowledged { node: self.node_label(*node) })
            }
            None => FenceDecision::NotNeeded,
        };
        self.mirror_mut(key)?.writers.decide(decision);
        Ok(Outcome::Done)
    }

    /// Returns the name of a member, or the id of a node that is no member.
    pub fn node_label(&self, node: NodeId) -> Arc<str> {
        self.nodes.get(&node).map_or_else(|| node.to_string().into(), |member| member.name.clone())
    }
}
