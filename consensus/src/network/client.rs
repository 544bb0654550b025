//! Sends openraft's requests to one member.

use std::iter;
use std::time::Duration;

use catalog::{NodeId, codec};
use openraft::error::{
    InstallSnapshotError, NetworkError, PayloadTooLarge, RPCError, RaftError, RemoteError, SnapshotMismatch,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, SnapshotSegmentId};

use super::wire::{Append, Blob, RaftRequest, RaftResponse};
use super::{CALL_BYTES_MAX, Rpc, RpcError};
use crate::raft::{Entry, LogId, Types, Vote};

/// The delay between calls to an unreachable member. A node restart takes about this long.
const UNREACHABLE_WAIT: Duration = Duration::from_millis(200);

/// The space reserved in a call for everything except the entries.
const CALL_HEAD_BYTES: usize = 1024;

type Failed<E> = RPCError<u64, BasicNode, E>;

pub(crate) struct RaftClientFactory(pub(crate) Rpc);

/// The Raft client for one member.
pub(crate) struct RaftClient {
    calls: Rpc,
    to: u64,
    /// The log id of an entry that is being sent in parts, and the number of bytes that the member has
    /// received. The transfer resumes here, because it can take longer than openraft allows for one attempt.
    parts: Option<(LogId, usize)>,
}

impl RaftNetworkFactory<Types> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, to: u64, _node: &BasicNode) -> RaftClient {
        RaftClient { calls: self.0.clone(), to, parts: None }
    }
}

impl RaftClient {
    /// Sends a request that is too large for one call in several parts.
    async fn send_in_parts(
        &mut self,
        vote: Vote,
        last: LogId,
        whole: &[u8],
        within: Duration,
    ) -> Result<RaftResponse, RpcError> {
        loop {
            let offset = match self.parts {
                Some((log_id, offset)) if log_id == last && offset < whole.len() => offset,
                _ => 0,
            };
            let end = whole.len().min(offset + CALL_BYTES_MAX);
            let part = RaftRequest::Part {
                vote,
                offset: offset as u64,
                total: whole.len() as u64,
                data: Blob(whole[offset..end].to_vec()),
            };
            match self.calls.call(self.to, &part, within).await? {
                RaftResponse::PartsUpTo(received) => {
                    self.parts = Some((last, usize::try_from(received).unwrap_or(0)));
                }
                response => {
                    self.parts = None;
                    return Ok(response);
                }
            }
        }
    }

    fn unexpected_response<E: std::error::Error>(&self) -> Failed<E> {
        to_unreachable(RpcError::Unreadable(NodeId(self.to), None))
    }
}

fn to_unreachable<E: std::error::Error>(error: RpcError) -> Failed<E> {
    match error {
        // `Unreachable` makes openraft back off before the next attempt.
        RpcError::Call(e) => RPCError::Unreachable(Unreachable::new(&e)),
        e @ (RpcError::Failed(..) | RpcError::Unreadable(..)) => RPCError::Unreachable(Unreachable::new(&e)),
    }
}

/// Returns how many of the entries fit in one call, which is 0 if the first entry is too large.
fn entries_that_fit(entries: &[Entry]) -> usize {
    let mut bytes = CALL_HEAD_BYTES;
    entries
        .iter()
        .take_while(|entry| {
            bytes = bytes.saturating_add(codec::encode(entry).len());
            bytes <= CALL_BYTES_MAX
        })
        .count()
}

impl RaftNetwork<Types> for RaftClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed<RaftError<u64>>> {
        let AppendEntriesRequest { vote, prev_log_id: prev, leader_commit: commit, entries } = request;
        let last = entries.last().map(|entry| entry.log_id);
        let request = RaftRequest::Append(Append { vote, prev, commit, entries });
        let bytes = codec::encode(&request);
        let response = match (request, last) {
            (RaftRequest::Append(Append { entries, .. }), Some(last)) if bytes.len() > CALL_BYTES_MAX => {
                if entries.len() > 1 {
                    let hint = entries_that_fit(&entries).max(1) as u64;
                    return Err(RPCError::PayloadTooLarge(PayloadTooLarge::new_entries_hint(hint)));
                }
                self.send_in_parts(vote, last, &bytes, option.hard_ttl()).await
            }
            _ => self.calls.send(self.to, bytes.into(), option.hard_ttl()).await,
        };
        match response.map_err(to_unreachable)? {
            RaftResponse::Appended => Ok(AppendEntriesResponse::Success),
            RaftResponse::AppendedUpTo(log_id) => Ok(AppendEntriesResponse::PartialSuccess(log_id)),
            RaftResponse::Conflict => Ok(AppendEntriesResponse::Conflict),
            RaftResponse::HigherVote(vote) => Ok(AppendEntriesResponse::HigherVote(vote)),
            _ => Err(self.unexpected_response()),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<RaftError<u64, InstallSnapshotError>>> {
        let InstallSnapshotRequest { vote, meta, offset, data, done } = request;
        let id = meta.snapshot_id.clone();
        let request = RaftRequest::Snapshot { vote, meta, offset, data: Blob(data), done };
        match self.calls.call(self.to, &request, option.hard_ttl()).await.map_err(to_unreachable)? {
            RaftResponse::SnapshotUpTo { vote } => Ok(InstallSnapshotResponse { vote }),
            RaftResponse::RestartSnapshot => {
                let segment = |offset| SnapshotSegmentId { id: id.clone(), offset };
                let mismatch = SnapshotMismatch { expect: segment(0), got: segment(offset) };
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.to, error)))
            }
            _ => Err(RPCError::Network(NetworkError::new(&RpcError::Unreadable(NodeId(self.to), None)))),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failed<RaftError<u64>>> {
        let VoteRequest { vote, last_log_id: last } = request;
        let transfer_from = self.calls.transfer_for(&vote);
        let request = RaftRequest::Vote { vote, last, transfer_from };
        match self.calls.ask_voter(self.to, &request, option.hard_ttl()).await.map_err(to_unreachable)? {
            RaftResponse::Voted { vote, last, granted } => Ok(VoteResponse::new(vote, last, granted)),
            _ => Err(self.unexpected_response()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(iter::repeat(UNREACHABLE_WAIT))
    }
}
