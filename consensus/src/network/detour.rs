//! Asks for a vote through another voter, once a node has had no leader for seconds.
//!
//! Among five voters, the only one that reaches a majority can lack the last entries. It then gets no votes, and the
//! others reach too few. A detour lets one of them win, send its entries to that voter, and
//! [hand the leadership over](crate::handover). Raft's safety does not depend on the path that a message takes.

use std::time::Duration;

use catalog::codec;
use tokio::task::JoinSet;

use super::wire::{Blob, RaftRequest, RaftResponse, RemoteFailure};
use super::{Rpc, RpcError};
use crate::handle::Inner;

/// A voter that can win on its own paths has won within this time.
pub(crate) const DETOURS_AFTER: Duration = Duration::from_secs(3);

impl Rpc {
    /// Sets the voters through which the next requests for votes also travel.
    pub(crate) fn set_detours(&self, voters: Vec<u64>) {
        self.contacts.lock().detours = voters;
    }

    /// Sends a request for a vote or a pre-vote, and returns the first response that any path delivers.
    pub(crate) async fn ask_voter(
        &self,
        to: u64,
        request: &RaftRequest,
        within: Duration,
    ) -> Result<RaftResponse, RpcError> {
        let mut detours = JoinSet::new();
        let voters = self.contacts.lock().detours.clone();
        for via in voters.into_iter().filter(|via| *via != to) {
            let (rpc, detour) =
                (self.clone(), RaftRequest::Detour { to, request: Blob(codec::encode(request)) });
            detours.spawn(async move { rpc.call(via, &detour, within).await.ok() });
        }
        tokio::select! {
            biased;
            direct = self.call(to, request, within) => match direct {
                Ok(response) => Ok(response),
                Err(error) => first_response(&mut detours).await.ok_or(error),
            },
            Some(response) = first_response(&mut detours) => Ok(response),
        }
    }
}

async fn first_response(calls: &mut JoinSet<Option<RaftResponse>>) -> Option<RaftResponse> {
    loop {
        if let Ok(Some(response)) = calls.join_next().await? {
            return Some(response);
        }
    }
}

impl Inner {
    /// Passes a request on, if this node would vote for its sender. No detour therefore deposes this node's leader.
    pub(super) async fn pass_on(&self, to: u64, request: &[u8]) -> RaftResponse {
        let Ok(request @ (RaftRequest::PreVote { last } | RaftRequest::Vote { last, .. })) =
            codec::decode(request)
        else {
            return RaftResponse::Failed(RemoteFailure::Unreadable(
                "only a request for a vote may take a detour".to_owned(),
            ));
        };
        let response = match self.would_vote(last).await {
            RaftResponse::PreVote(true) => self.rpc.call(to, &request, self.vote_timeout).await.ok(),
            _ => None,
        };
        response.unwrap_or(RaftResponse::Failed(RemoteFailure::NotPassedOn))
    }
}
