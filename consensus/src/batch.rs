//! Joins the commands of a node into few Raft entries, because an entry costs a durable write on every member.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, CommandError, Outcome, codec};
use futures_util::future::join_all;
use runtime::batch::Batched;
use tokio::time::Instant;

use crate::error::SubmitError;
use crate::handle::Inner;

/// The limit keeps the applying of one entry short, because later entries wait for it.
const ACTIONS_MAX: usize = 512;
/// An append must reach the followers within its timeout, also with an entry from each node.
const BYTES_MAX: usize = 64 * 1024;

type Submitted = Result<Outcome, SubmitError>;

/// Consecutive actions of one caller that go into the same entry.
#[derive(Clone)]
struct Proposal {
    actions: Vec<Action>,
    weight: usize,
    is_batchable: bool,
}

impl Batched for Proposal {
    /// The results of each proposal's actions.
    type Response = Result<Vec<Vec<Result<Outcome, CommandError>>>, SubmitError>;
    const WEIGHT_MAX: usize = BYTES_MAX;
    /// Commands queue here and not in the log, where a backlog would delay heartbeats and placement.
    const WAIT_MAX: Duration = Duration::MAX;

    fn weight(&self) -> usize {
        self.weight
    }
}

fn pack(actions: Vec<Action>) -> Vec<Proposal> {
    let mut proposals: Vec<Proposal> = Vec::new();
    for action in actions {
        let is_batchable = action.is_batchable();
        let weight =
            if is_batchable { codec::encode(&action).len().max(BYTES_MAX / ACTIONS_MAX) } else { BYTES_MAX };
        match proposals.last_mut() {
            Some(last) if last.weight + weight <= BYTES_MAX => {
                last.weight += weight;
                last.actions.push(action);
            }
            _ => proposals.push(Proposal { actions: vec![action], weight, is_batchable }),
        }
    }
    proposals
}

impl Inner {
    pub(crate) async fn submit_together(self: &Arc<Self>, actions: Vec<Action>) -> Vec<Submitted> {
        let deadline = Instant::now() + self.submit_timeout;
        let proposals = pack(actions).into_iter();
        let results = join_all(proposals.map(|proposal| self.submit_proposal(proposal, deadline))).await;
        results.into_iter().flatten().collect()
    }

    async fn submit_proposal(self: &Arc<Self>, proposal: Proposal, deadline: Instant) -> Vec<Submitted> {
        if proposal.is_batchable {
            let inner = self.clone();
            // The first caller's deadline is the earliest of its batch.
            let send = move |batch| inner.submit_batch(batch, deadline);
            let Some((response, position)) = self.batcher.join(proposal.clone(), send).await else {
                return vec![Err(SubmitError::Deadline); proposal.actions.len()];
            };
            match &*response {
                Ok(results) => {
                    return results[position]
                        .iter()
                        .map(|result| result.clone().map_err(SubmitError::Refused))
                        .collect();
                }
                // The batch was not proposed, and the reason may concern another action. A fleet with an outdated
                // member, which may be unable to decode a batch, always takes this path.
                Err(SubmitError::Refused(_)) => {}
                Err(error) => return vec![Err(error.clone()); proposal.actions.len()],
            }
        }
        join_all(proposal.actions.into_iter().map(|action| self.submit_entry(action, deadline))).await
    }

    async fn submit_batch(
        self: Arc<Self>,
        batch: Vec<Proposal>,
        deadline: Instant,
    ) -> <Proposal as Batched>::Response {
        if deadline < Instant::now() + self.submit_timeout / 5 {
            // The entry would be in doubt, and would lengthen the log of a fleet that is already behind.
            return Err(self.queue_timeout());
        }
        let lengths = Vec::from_iter(batch.iter().map(|proposal| proposal.actions.len()));
        let actions = batch.into_iter().flat_map(|proposal| proposal.actions).collect();
        let outcome = self.submit_entry(Action::Batch { actions }, deadline).await?;
        let mut results = (0..).map(|position| outcome.of_action(position).ok_or(SubmitError::Deadline));
        lengths.into_iter().map(|length| results.by_ref().take(length).collect()).collect()
    }
}
