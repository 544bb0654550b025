//! Sends openraft's requests to one member.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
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
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::transfer::{Line, PART_BYTES_MIN, Route, Transfer};
use super::wire::{Append, Blob, RaftRequest, RaftResponse};
use super::{CALL_BYTES_MAX, Rpc, RpcError};
use crate::raft::{Entry, LogId, Types};

/// The delay between calls to an unreachable member. A node restart takes about this long.
const UNREACHABLE_WAIT: Duration = Duration::from_millis(200);

/// openraft repeats an attempt at once, so each one first waits this long for a running transfer.
const TRANSFER_WAIT: Duration = Duration::from_millis(10);

/// The space reserved in a call for everything except the entries.
const CALL_HEAD_BYTES: usize = 1024;

type Failed<E> = RPCError<u64, BasicNode, E>;

pub(crate) struct RaftClientFactory(pub(crate) Rpc);

/// The Raft client for one member.
pub(crate) struct RaftClient {
    calls: Rpc,
    to: u64,
    line: Arc<Mutex<Line>>,
    transfer: Option<Transfer>,
}

impl RaftNetworkFactory<Types> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, to: u64, _node: &BasicNode) -> RaftClient {
        RaftClient { calls: self.0.clone(), to, line: Arc::default(), transfer: None }
    }
}

impl RaftClient {
    async fn send_at_once(&self, request: Bytes, within: Duration) -> Result<RaftResponse, RpcError> {
        let began = Instant::now();
        let response = self.calls.send(self.to, request, within).await?;
        self.line.lock().record_round_trip(began.elapsed());
        Ok(response)
    }

    /// Answers an attempt while the transfer of an earlier one is running, or has ended since. openraft takes the start of
    /// an attempt as the time at which the member has confirmed the leader, so only a new call may answer it.
    async fn confirm_transfer(
        &mut self,
        commit: Option<LogId>,
        within: Duration,
    ) -> Result<RaftResponse, RpcError> {
        let Some(transfer) = &mut self.transfer else {
            return Err(RpcError::Unreadable(NodeId(self.to), None));
        };
        let mut has_failed = false;
        if !transfer.has_arrived
            && let Ok(ended) = timeout(TRANSFER_WAIT, transfer.response()).await
        {
            transfer.has_arrived = matches!(ended, Some(Ok(RaftResponse::Appended)));
            has_failed = !transfer.has_arrived;
        }
        let (vote, has_arrived) = (transfer.vote, transfer.has_arrived);
        let prev = if has_arrived { Some(transfer.last) } else { transfer.prev };
        let held_before = transfer.prev;
        // The next attempt sends the entries of a failed transfer again.
        self.transfer.take_if(|_| has_failed);
        let heartbeat = RaftRequest::Append(Append { vote, prev, commit, entries: Vec::new() });
        let response = self.send_at_once(codec::encode(&heartbeat).into(), within).await?;
        self.transfer.take_if(|_| has_arrived || !matches!(response, RaftResponse::Appended));
        match response {
            RaftResponse::Appended => Ok(RaftResponse::AppendedUpTo(prev)),
            // A conflict is about the attempt's own `prev`, so it cannot report that the member has lost later entries.
            RaftResponse::Conflict if prev != held_before => Err(RpcError::Unreadable(NodeId(self.to), None)),
            response => Ok(response),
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
        let (last, within) = (entries.last().map(|entry| entry.log_id), option.hard_ttl());
        if last.is_some() {
            self.transfer.take_if(|transfer| {
                (transfer.vote, transfer.prev) != (vote, prev) || last < Some(transfer.last)
            });
        }
        let response = if last.is_some() && self.transfer.is_some() {
            self.confirm_transfer(commit, within).await
        } else {
            let request = RaftRequest::Append(Append { vote, prev, commit, entries });
            let bytes = Bytes::from(codec::encode(&request));
            match (request, last) {
                (RaftRequest::Append(Append { entries, .. }), _)
                    if bytes.len() > CALL_BYTES_MAX && entries.len() > 1 =>
                {
                    let hint = entries_that_fit(&entries).max(1) as u64;
                    return Err(RPCError::PayloadTooLarge(PayloadTooLarge::new_entries_hint(hint)));
                }
                (_, Some(last)) if bytes.len() > PART_BYTES_MIN => {
                    let route = Route {
                        calls: self.calls.clone(),
                        to: self.to,
                        line: self.line.clone(),
                        attempt_time: within,
                    };
                    let response = self
                        .transfer
                        .insert(Transfer::start(route, vote, prev, last, bytes))
                        .response()
                        .await;
                    self.transfer = None;
                    response.unwrap_or(Err(RpcError::Unreadable(NodeId(self.to), None)))
                }
                _ => self.send_at_once(bytes, within).await,
            }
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
