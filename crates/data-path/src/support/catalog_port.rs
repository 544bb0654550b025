//! The interface through which actors read the catalog and submit commands to it.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use catalog::risks::{RISK_CHANGES_MAX, RiskChange};
use catalog::voters::{MembershipChange, RaftMembers};
use catalog::{Action, Capabilities, CommandError, Fill, LinkId, MirrorKey, MirrorTopic, NodeId, Outcome};
use consensus::{Applied, Consensus, MemberError, Status, SubmitError};
use tokio::sync::watch;

use crate::support::supervision::TaskLabel;

/// The delay before a command is submitted again while the catalog is unavailable.
const RETRY_WAIT: Duration = Duration::from_millis(500);

pub type SubmitFuture<'a> = Pin<Box<dyn Future<Output = Result<Outcome, SubmitError>> + Send + 'a>>;
pub type SubmitTogetherFuture<'a> =
    Pin<Box<dyn Future<Output = Vec<Result<Outcome, SubmitError>>> + Send + 'a>>;
pub type ReadFuture<'a> = Pin<Box<dyn Future<Output = Result<Arc<Applied>, SubmitError>> + Send + 'a>>;
pub type ChangeFuture<'a> = Pin<Box<dyn Future<Output = Result<(), MemberError>> + Send + 'a>>;
pub type TransferFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// The actors' interface to consensus. Tests inject their own implementation.
pub trait CatalogPort: Send + Sync {
    /// Returns the id of this node.
    fn node(&self) -> NodeId;
    fn submit(&self, action: Action) -> SubmitFuture<'_>;
    /// Submits each command once. Consensus packs them into few Raft entries.
    fn submit_together(&self, actions: Vec<Action>) -> SubmitTogetherFuture<'_> {
        Box::pin(futures_util::future::join_all(actions.into_iter().map(|action| self.submit(action))))
    }
    /// Subscribes to the catalog as applied on this node.
    fn watch(&self) -> watch::Receiver<Arc<Applied>>;
    /// Performs a linearizable read. Returns the catalog once this node has applied every command that was
    /// acknowledged on any node before the call.
    fn read(&self) -> ReadFuture<'_>;
    fn status(&self) -> Status;
    /// Returns the members of the Raft group, which the Raft leader uses to plan membership changes.
    fn members(&self) -> Option<RaftMembers>;
    fn change(&self, change: MembershipChange) -> ChangeFuture<'_>;
    /// Hands the Raft leadership to a voter, and returns true if this node leads no longer.
    fn transfer_leadership(&self, _successor: NodeId) -> TransferFuture<'_> {
        Box::pin(std::future::ready(false))
    }
}

impl CatalogPort for Consensus {
    fn node(&self) -> NodeId {
        self.node_id()
    }

    fn submit(&self, action: Action) -> SubmitFuture<'_> {
        Box::pin(Consensus::submit(self, action))
    }

    fn submit_together(&self, actions: Vec<Action>) -> SubmitTogetherFuture<'_> {
        Box::pin(Consensus::submit_together(self, actions))
    }

    fn watch(&self) -> watch::Receiver<Arc<Applied>> {
        Consensus::watch(self)
    }

    fn read(&self) -> ReadFuture<'_> {
        Box::pin(Consensus::read(self))
    }

    fn status(&self) -> Status {
        Consensus::status(self)
    }

    fn members(&self) -> Option<RaftMembers> {
        Some(Consensus::members(self))
    }

    fn change(&self, change: MembershipChange) -> ChangeFuture<'_> {
        Box::pin(async move {
            let changed = match change {
                MembershipChange::AddLearner(node) => self.add_learner(node).await,
                MembershipChange::SetVoters(voters) => self.set_voters(voters).await,
                MembershipChange::Remove(node) => self.remove(node).await,
            };
            if let Err(MemberError::IsLeader) = changed {
                // The leader cannot remove its own vote. The coordinator on the next Raft leader does that.
                let to = self.yield_leadership().await;
                tracing::info!(
                    to = to.map(|node| node.to_string()),
                    "transferring Raft leadership because this node is to stop voting"
                );
                return Ok(());
            }
            changed
        })
    }

    fn transfer_leadership(&self, successor: NodeId) -> TransferFuture<'_> {
        Box::pin(async move { self.yield_to_voter(successor).await.is_some() })
    }
}

impl dyn CatalogPort + '_ {
    pub fn applied(&self) -> Arc<Applied> {
        self.watch().borrow().clone()
    }

    /// Returns true if the applied catalog assigns the partition to this node under `assignment_epoch`.
    pub fn owns(&self, mirror: &MirrorKey, partition: u32, assignment_epoch: u64) -> bool {
        let watch = self.watch();
        let applied = watch.borrow();
        let partition = applied.catalog.mirror(mirror).and_then(|m| m.partitions.get(partition as usize));
        let assignment = partition.and_then(|p| p.assignment.as_ref());
        assignment.is_some_and(|a| a.node == self.node() && a.epoch == assignment_epoch)
    }

    /// Returns the stored capabilities of a mirror's destination.
    pub fn destination_capabilities(&self, mirror: &MirrorKey) -> Arc<Capabilities> {
        let catalog = &self.applied().catalog;
        let link = catalog.links.get(&mirror.link);
        link.and_then(|link| catalog.capabilities.get(&link.destination_cluster_id))
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the producer identities that were used to fill the partition's gaps, according to the applied
    /// catalog.
    pub fn fill(&self, mirror: &MirrorKey, partition: u32) -> Option<Fill> {
        let watch = self.watch();
        let applied = watch.borrow();
        applied.catalog.mirror(mirror)?.partitions.get(partition as usize)?.fill.clone()
    }

    /// Returns true if the applied catalog says that the deletion of the records below `log_start` is
    /// durable, so that they cannot reappear.
    pub fn is_settled(&self, mirror: &MirrorKey, partition: u32, log_start: i64) -> bool {
        let watch = self.watch();
        let applied = watch.borrow();
        let partition = applied.catalog.mirror(mirror).and_then(|m| m.partitions.get(partition as usize));
        partition.and_then(|p| p.prefix).is_some_and(|prefix| prefix.settled && prefix.log_start == log_start)
    }

    /// Returns the command that records the log starts of a mirror's source, if they change its loss. `unmirrored` has
    /// the offsets from each partition's end to its source's log start.
    pub fn source_starts_command(
        &self,
        key: MirrorKey,
        mirror: &MirrorTopic,
        unmirrored: impl Iterator<Item = (u32, Range<i64>)>,
    ) -> Option<Action> {
        // The application has processed the purged records of a repartition topic, and a failover can lose its results.
        if mirror.is_repartition_topic() {
            return None;
        }
        let mut starts = Vec::new();
        for (index, offsets) in unmirrored {
            if offsets.end > mirror.partitions.get(index as usize)?.lacks_from(offsets.start) {
                starts.push((index, offsets.end));
            }
        }
        let producer = mirror.producer?;
        (!starts.is_empty()).then_some(Action::RecordSourceStarts { mirror: key, producer, starts })
    }

    /// Returns the commands for those changes that the catalog lacks.
    pub fn risk_commands(&self, link: &LinkId, mut changes: Vec<RiskChange>) -> Vec<Action> {
        let applied = self.applied();
        let known = applied.catalog.links.get(link);
        changes.retain(|change| known.is_some_and(|link| change.changes(link)));
        let chunks = changes.chunks(RISK_CHANGES_MAX);
        chunks.map(|changes| Action::RecordRisks { link: link.clone(), changes: changes.to_vec() }).collect()
    }

    /// Records the changes that the catalog does not have yet, so a task can pass all its observations in each round.
    ///
    /// # Errors
    /// Fails if the catalog is unavailable or the link was deleted.
    pub async fn record_risks(&self, link: &LinkId, changes: Vec<RiskChange>) -> Result<(), SubmitError> {
        for action in self.risk_commands(link, changes) {
            self.submit(action).await?;
        }
        Ok(())
    }

    /// Submits the commands together, so that they share Raft entries, until the catalog has accepted or rejected each.
    /// The results have the order of the commands, but the catalog may apply them in any order.
    pub async fn submit_all(&self, actions: Vec<Action>) -> Vec<Result<Outcome, CommandError>> {
        let mut pending = Vec::from_iter(actions.into_iter().enumerate());
        let mut decided = BTreeMap::new();
        while !pending.is_empty() {
            // A panic leaves the commands in doubt, like a timeout. The caller must not go on without the outcomes.
            let submit = || {
                let actions = pending.iter().map(|(_, action)| action.clone()).collect();
                async move { self.submit_together(actions).await }
            };
            let results = TaskLabel::for_node("CatalogCommand").retry_panics(submit).await;
            let mut failure = None;
            for ((position, action), result) in std::mem::take(&mut pending).into_iter().zip(results) {
                let decision = match result {
                    Ok(outcome) => Ok(outcome),
                    Err(SubmitError::Refused(rejection)) => Err(rejection),
                    Err(SubmitError::Stopped) => {
                        tracing::info!(
                            "consensus has stopped on this node, so the outcome of a catalog command is unknown"
                        );
                        std::future::pending().await
                    }
                    Err(error) => {
                        failure = Some(error);
                        pending.push((position, action));
                        continue;
                    }
                };
                decided.insert(position, decision);
            }
            if let Some(error) = failure {
                tracing::warn!(%error, commands = pending.len(), "cannot submit a catalog command; retrying");
                tokio::time::sleep(RETRY_WAIT).await;
            }
        }
        decided.into_values().collect()
    }

    /// Submits a command repeatedly until the catalog accepts or rejects it. Each command carries its
    /// preconditions, so applying it twice has no further effect.
    ///
    /// This function never returns once consensus has stopped on this node. The other nodes may still commit
    /// the command without this node learning of it, so a caller that continued would act on a stale catalog.
    /// The node exits in that case.
    pub async fn submit_with_retry(&self, action: Action) -> Result<Outcome, CommandError> {
        self.submit_all(vec![action]).await.pop().expect("each action has a result")
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use catalog::Catalog;

    use super::*;
    use crate::support::fixture::{FakeCatalog, HERE};

    /// A catalog whose consensus stops right after a command is proposed.
    struct StoppingCatalog(FakeCatalog);

    impl CatalogPort for StoppingCatalog {
        fn node(&self) -> NodeId {
            HERE
        }

        fn watch(&self) -> watch::Receiver<Arc<Applied>> {
            self.0.watch()
        }

        fn read(&self) -> ReadFuture<'_> {
            self.0.read()
        }

        fn status(&self) -> Status {
            self.0.status()
        }

        fn members(&self) -> Option<RaftMembers> {
            None
        }

        fn change(&self, change: MembershipChange) -> ChangeFuture<'_> {
            self.0.change(change)
        }

        fn submit(&self, _: Action) -> SubmitFuture<'_> {
            Box::pin(async { Err(SubmitError::Stopped) })
        }
    }

    /// If the caller treated this case as a rejection, it could fence a mirror that has already stopped. That
    /// second fence would write past the end offsets stored in the catalog.
    #[tokio::test]
    async fn a_command_proposed_while_consensus_stops_is_not_treated_as_rejected() {
        let applied = Arc::new(Applied { index: 0, catalog: Catalog::default() });
        let port: Arc<dyn CatalogPort> = Arc::new(StoppingCatalog(FakeCatalog(watch::Sender::new(applied))));
        let action = Action::DeleteCluster { name: "east".into() };
        let mut submission = std::pin::pin!(port.submit_with_retry(action));
        for _ in 0..3 {
            let is_pending =
                std::future::poll_fn(|context| Poll::Ready(submission.as_mut().poll(context).is_pending()));
            assert!(is_pending.await);
            tokio::task::yield_now().await;
        }
    }
}
