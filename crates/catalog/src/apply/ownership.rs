//! Applies the commands that assign partitions and hand them over. Assignment epochs only rise (CT-2).

use std::sync::Arc;

use super::{ApplyResult, replace};
use crate::command::{CommandError, LagSamples, Move, ObservedEnd, Outcome, ReleasedPartition};
use crate::fleet::PartitionKey;
use crate::model::{Assignment, Catalog, MirrorPartition, NodeId};

impl Catalog {
    pub(super) fn assign(&mut self, moves: &[Move]) -> ApplyResult {
        self.check_moves(moves)?;
        let first = self.fleet.deleted_epoch_max + 1;
        for m in moves {
            let partition = &mut self.mirror_mut(&m.mirror)?.partitions[m.partition as usize];
            let (epoch, unclean) = match &partition.assignment {
                // The previous owner has not confirmed that it stopped.
                Some(before) => (before.epoch + 1, true),
                None => (first, false),
            };
            let before = partition.assignment.replace(Assignment { node: m.node, epoch, unclean });
            self.add_writer(&m.mirror, m.node, before.map(|before| before.node));
            self.fleet.hand_overs.remove(&key(m));
        }
        Ok(if moves.is_empty() { Outcome::Unchanged } else { Outcome::Done })
    }

    pub(super) fn hand_over(&mut self, moves: &[Move]) -> ApplyResult {
        self.check_moves(moves)?;
        if let Some(m) = moves.iter().find(|m| m.expected_epoch.is_none()) {
            let message = format!("mirror topic '{}' partition {} has no owner", m.mirror.topic, m.partition);
            return Err(CommandError::Illegal(message));
        }
        let mut outcome = Outcome::Unchanged;
        for m in moves {
            let to_another = self.owner(&key(m)) != Some(m.node);
            let changes = if to_another {
                self.fleet.hand_overs.insert(key(m), m.node) != Some(m.node)
            } else {
                let cancelled = self.fleet.hand_overs.remove(&key(m)).is_some();
                if cancelled {
                    self.invalidate_release(&key(m));
                }
                cancelled
            };
            if changes {
                outcome = Outcome::Done;
            }
        }
        Ok(outcome)
    }

    /// Completes the handovers of the released partitions. Entries that another command has made obsolete are
    /// skipped.
    pub(super) fn release(&mut self, node: NodeId, released: &[ReleasedPartition]) -> ApplyResult {
        let mut outcome = Outcome::Unchanged;
        for ReleasedPartition { key, assignment_epoch, in_doubt } in released {
            let Some(&to) = self.fleet.hand_overs.get(key) else { continue };
            let is_member = self.nodes.contains_key(&to);
            let Ok(mirror) = self.mirror_mut(&key.mirror) else { continue };
            let assignment =
                mirror.partitions.get_mut(key.partition as usize).and_then(|p| p.assignment.as_mut());
            let Some(assignment) = assignment.filter(|a| a.node == node && a.epoch == *assignment_epoch)
            else {
                continue;
            };
            if is_member {
                // `in_doubt` also covers the requests of an earlier owner that have not expired yet.
                *assignment = Assignment { node: to, epoch: assignment.epoch + 1, unclean: *in_doubt };
                self.add_writer(&key.mirror, to, in_doubt.then_some(node));
            }
            self.fleet.hand_overs.remove(key);
            if !is_member {
                self.invalidate_release(key);
            }
            outcome = Outcome::Done;
        }
        Ok(outcome)
    }

    /// Stores the reported lags of the partitions that `node` still owns. Other partitions are skipped,
    /// because their current owners have newer data.
    pub(super) fn record_lags(&mut self, node: NodeId, lags: Vec<LagSamples>) -> Outcome {
        let mut outcome = Outcome::Unchanged;
        for LagSamples { key, assignment_epoch, samples: steps } in lags {
            let is_current = |a: &Assignment| a.node == node && a.epoch == assignment_epoch;
            if let Ok(partition) = self.owned_partition(&key.mirror, key.partition, assignment_epoch)
                && partition.assignment.as_ref().is_some_and(is_current)
                && replace(&mut partition.lag_history, Some(steps)) == Outcome::Done
            {
                outcome = Outcome::Done;
            }
        }
        outcome
    }

    /// Takes the observations of current owners. An observation never replaces a newer one.
    pub(super) fn record_source_ends(&mut self, ends: Vec<ObservedEnd>) -> Outcome {
        let mut outcome = Outcome::Unchanged;
        for ObservedEnd { key, assignment_epoch, seen } in ends {
            let is_stopping = self.mirror(&key.mirror).is_some_and(|mirror| mirror.is_fenced());
            let Ok(partition) = self.owned_partition(&key.mirror, key.partition, assignment_epoch) else {
                continue;
            };
            let is_update = match (seen, partition.last_seen) {
                (Some(seen), known) => known.is_none_or(|known| seen.supersedes(&known)),
                // A stop keeps the observation as its result.
                (None, known) => known.is_some() && !is_stopping,
            };
            if is_update {
                partition.last_seen = seen;
                outcome = Outcome::Done;
            }
        }
        outcome
    }

    /// Raises the assignment epoch after a cancelled handover. Otherwise a release that is still on its way
    /// to the Raft leader could give away a partition that is running again.
    fn invalidate_release(&mut self, key: &PartitionKey) {
        let Ok(mirror) = self.mirror_mut(&key.mirror) else { return };
        let partition = mirror.partitions.get_mut(key.partition as usize);
        if let Some(assignment) = partition.and_then(|p| p.assignment.as_mut()) {
            assignment.epoch += 1;
        }
    }

    /// Raises the epochs of a starting node's assignments and marks them unclean, because its previous
    /// process may still have requests in flight.
    pub(super) fn reassign_after_restart(&mut self, id: NodeId) {
        for link in self.links.values_mut() {
            for mirror in Arc::make_mut(link).mirrors.values_mut() {
                if !mirror.partitions.iter().any(|p| owner(p) == Some(id)) {
                    continue;
                }
                let assignments =
                    Arc::make_mut(mirror).partitions.iter_mut().filter_map(|p| p.assignment.as_mut());
                for assignment in assignments.filter(|a| a.node == id) {
                    assignment.epoch += 1;
                    assignment.unclean = true;
                }
            }
        }
        self.replace_restarted_manager(id);
    }

    /// Cancels each handover for which `which(owner, receiver)` returns true.
    pub(super) fn cancel_hand_overs(&mut self, which: impl Fn(Option<NodeId>, NodeId) -> bool) {
        let hand_overs = self.fleet.hand_overs.iter();
        let cancelled_keys: Vec<PartitionKey> =
            hand_overs.filter(|(key, to)| which(self.owner(key), **to)).map(|(key, _)| key.clone()).collect();
        for key in cancelled_keys {
            self.fleet.hand_overs.remove(&key);
            self.invalidate_release(&key);
        }
    }

    /// Returns the number of mirror partitions that the node owns.
    pub fn owned_by(&self, node: NodeId) -> usize {
        let mirrors = self.links.values().flat_map(|link| link.mirrors.values());
        mirrors.flat_map(|mirror| &mirror.partitions).filter(|p| owner(p) == Some(node)).count()
    }

    pub fn owner(&self, key: &PartitionKey) -> Option<NodeId> {
        owner(self.mirror(&key.mirror)?.partitions.get(key.partition as usize)?)
    }

    /// Validates all moves before any is applied, so that a plan is accepted or rejected as a whole.
    fn check_moves(&self, moves: &[Move]) -> Result<(), CommandError> {
        for m in moves {
            let stale = || {
                CommandError::Stale(format!("mirror topic '{}' partition {}", m.mirror.topic, m.partition))
            };
            let mirror = self.mirror(&m.mirror).ok_or_else(stale)?;
            let partition = mirror.partitions.get(m.partition as usize).ok_or_else(stale)?;
            if partition.assignment.as_ref().map(|a| a.epoch) != m.expected_epoch
                || !self.nodes.contains_key(&m.node)
            {
                return Err(stale());
            }
        }
        Ok(())
    }
}

fn owner(partition: &MirrorPartition) -> Option<NodeId> {
    partition.assignment.as_ref().map(|a| a.node)
}

fn key(m: &Move) -> PartitionKey {
    PartitionKey { mirror: m.mirror.clone(), partition: m.partition }
}
