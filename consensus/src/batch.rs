//! Joins the concurrent commands of a node into one Raft entry. An entry costs a durable write on every member, and a
//! pass over the link's topics on every node.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Feature, Outcome, codec};
use runtime::batch::Batched;
use tokio::time::Instant;

use crate::error::SubmitError;
use crate::handle::Inner;

/// The limit keeps the applying of one entry short, because readers of the catalog wait for it.
const ACTIONS_MAX: usize = 512;
/// An append must reach the followers within its timeout, also with an entry from each node.
const BYTES_MAX: usize = 64 * 1024;

struct Proposal {
    action: Action,
    bytes: usize,
}

impl Batched for Proposal {
    type Response = Result<Outcome, SubmitError>;
    const WEIGHT_MAX: usize = BYTES_MAX;
    /// Commands queue here and not in the log, where a backlog would delay heartbeats and placement.
    const WAIT_MAX: Duration = Duration::MAX;

    fn weight(&self) -> usize {
        self.bytes.max(BYTES_MAX / ACTIONS_MAX)
    }
}

impl Inner {
    pub(crate) async fn submit(self: &Arc<Self>, action: Action) -> Result<Outcome, SubmitError> {
        let deadline = Instant::now() + self.submit_timeout;
        if action.is_batchable() && self.applied.borrow().catalog.supports(Feature::Batches) {
            let (inner, bytes) = (self.clone(), codec::encode(&action).len());
            // The first caller's deadline is the earliest of its batch.
            let send = move |batch: Vec<Proposal>| async move {
                if deadline < Instant::now() + inner.submit_timeout / 5 {
                    // The entry would be in doubt, and would lengthen the log of a fleet that is already behind.
                    return Err(SubmitError::NoLeader { leader: None });
                }
                let actions = batch.into_iter().map(|proposal| proposal.action).collect();
                inner.submit_entry(Action::Batch { actions }, deadline).await
            };
            let reply = self.batcher.join(Proposal { action: action.clone(), bytes }, send).await;
            let (result, position) = reply.ok_or(SubmitError::Deadline)?;
            match &*result {
                Ok(outcome) => return Ok(outcome.of_action(position).ok_or(SubmitError::Deadline)??),
                // The batch was not proposed, and the reason may concern another action.
                Err(SubmitError::Refused(_)) => {}
                Err(error) => return Err(error.clone()),
            }
        }
        Box::pin(self.submit_entry(action, deadline)).await
    }
}
