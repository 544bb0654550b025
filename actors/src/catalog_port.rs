//! How actors ask the catalog to change, and hear what it holds.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use catalog::voters::{Change, Members};
use catalog::{Action, Fill, MirrorKey, NodeId, Outcome, Refusal};
use consensus::{Applied, Consensus, MemberError, Status, SubmitError};
use tokio::sync::watch;

use crate::supervision::Label;

/// Between two tries while nobody can take a command.
const RETRY: Duration = Duration::from_millis(500);

pub type SubmitFuture<'a> = Pin<Box<dyn Future<Output = Result<Outcome, SubmitError>> + Send + 'a>>;
pub type ReadFuture<'a> = Pin<Box<dyn Future<Output = Result<Arc<Applied>, SubmitError>> + Send + 'a>>;
pub type ChangeFuture<'a> = Pin<Box<dyn Future<Output = Result<(), MemberError>> + Send + 'a>>;

/// The seam to consensus.
pub trait CatalogPort: Send + Sync {
    /// This node.
    fn node(&self) -> NodeId;
    fn submit(&self, action: Action) -> SubmitFuture<'_>;
    /// What is applied here.
    fn watch(&self) -> watch::Receiver<Arc<Applied>>;
    /// Everything that was acknowledged before, anywhere, once it is applied here.
    fn read(&self) -> ReadFuture<'_>;
    fn status(&self) -> Status;
    /// Who is in the Raft group, for the Raft leader to change.
    fn members(&self) -> Option<Members>;
    fn change(&self, change: Change) -> ChangeFuture<'_>;
}

impl CatalogPort for Consensus {
    fn node(&self) -> NodeId {
        self.node_id()
    }

    fn submit(&self, action: Action) -> SubmitFuture<'_> {
        Box::pin(Consensus::submit(self, action))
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

    fn members(&self) -> Option<Members> {
        Some(Consensus::members(self))
    }

    fn change(&self, change: Change) -> ChangeFuture<'_> {
        Box::pin(async move {
            let changed = match change {
                Change::AddLearner(node) => self.add_learner(node).await,
                Change::SetVoters(voters) => self.set_voters(voters).await,
                Change::Remove(node) => self.remove(node).await,
            };
            if let Err(MemberError::Leads) = changed {
                // The next Raft leader's coordinator takes the vote away.
                let to = self.yield_leadership().await;
                tracing::info!(to = to.map(|node| node.to_string()), "the Raft leader gives its vote up");
                return Ok(());
            }
            changed
        })
    }
}

impl dyn CatalogPort + '_ {
    pub fn applied(&self) -> Arc<Applied> {
        self.watch().borrow().clone()
    }

    /// Whether the partition is this node's under that epoch, by what is applied at this moment.
    pub fn owns(&self, mirror: &MirrorKey, partition: u32, assignment_epoch: u64) -> bool {
        let watch = self.watch();
        let applied = watch.borrow();
        let partition = applied.catalog.mirror(mirror).and_then(|m| m.partitions.get(partition as usize));
        let assignment = partition.and_then(|p| p.assignment.as_ref());
        assignment.is_some_and(|a| a.node == self.node() && a.epoch == assignment_epoch)
    }

    /// Under which identities the partition's gaps were filled, by what is applied at this moment.
    pub fn fill(&self, mirror: &MirrorKey, partition: u32) -> Option<Fill> {
        let watch = self.watch();
        let applied = watch.borrow();
        applied.catalog.mirror(mirror)?.partitions.get(partition as usize)?.fill.clone()
    }

    /// Whether nothing can bring back what was cut off below this offset any more, by what is applied at this moment.
    pub fn is_settled(&self, mirror: &MirrorKey, partition: u32, log_start: i64) -> bool {
        let watch = self.watch();
        let applied = watch.borrow();
        let partition = applied.catalog.mirror(mirror).and_then(|m| m.partitions.get(partition as usize));
        partition.and_then(|p| p.prefix).is_some_and(|prefix| prefix.settled && prefix.log_start == log_start)
    }

    /// Submits until the catalog has taken or refused it. Commands carry what they expect, so
    /// that one taken twice does nothing the second time. Never returns once consensus has stopped here: others may take
    /// what was proposed, this node doesn't hear of it, and ends. Whoever went on would do so by an old catalog.
    pub async fn submit_until_taken(&self, action: Action) -> Result<Outcome, Refusal> {
        loop {
            // A panic leaves the command in doubt, like a timeout. The caller must not go on without the outcome.
            let submit = || async { self.submit(action.clone()).await };
            match Label::of_node("CatalogCommand").retry_panics(submit).await {
                Ok(outcome) => return Ok(outcome),
                Err(SubmitError::Refused(refusal)) => return Err(refusal),
                Err(SubmitError::Stopped) => {
                    tracing::info!("consensus has stopped: what the catalog takes isn't known here any more");
                    std::future::pending().await
                }
                Err(error) => {
                    tracing::warn!(%error, "the catalog can't change now; trying again");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use catalog::Catalog;

    use super::*;
    use crate::fixture::{FakeCatalog, HERE};

    /// Its consensus stops when the command was proposed.
    struct Stops(FakeCatalog);

    impl CatalogPort for Stops {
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

        fn members(&self) -> Option<Members> {
            None
        }

        fn change(&self, change: Change) -> ChangeFuture<'_> {
            self.0.change(change)
        }

        fn submit(&self, _: Action) -> SubmitFuture<'_> {
            Box::pin(async { Err(SubmitError::Stopped) })
        }
    }

    /// Found by simulation (seed 935276485): that was taken for a refusal, so that a mirror which had stopped by then was
    /// fenced once more, behind the ends that the catalog had.
    #[tokio::test]
    async fn what_was_proposed_when_consensus_stopped_is_never_taken_for_refused() {
        let applied = Arc::new(Applied { index: 0, catalog: Catalog::default() });
        let port: Arc<dyn CatalogPort> = Arc::new(Stops(FakeCatalog(watch::Sender::new(applied))));
        let action = Action::DeleteCluster { name: "east".into() };
        let mut told = std::pin::pin!(port.submit_until_taken(action));
        for _ in 0..3 {
            let is_pending =
                std::future::poll_fn(|context| Poll::Ready(told.as_mut().poll(context).is_pending()));
            assert!(is_pending.await);
            tokio::task::yield_now().await;
        }
    }
}
