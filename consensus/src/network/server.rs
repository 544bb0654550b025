//! Serves the Raft requests of other members.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::{NodeId, codec};
use openraft::error::{InstallSnapshotError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest};
use openraft::{ServerState, Snapshot};
use tokio::time::{Instant, timeout};

use super::wire::{Append, Blob, RaftRequest, RaftResponse, RemoteFailure};
use crate::handle::Inner;
use crate::raft::{LogId, SnapshotMeta, Vote};

/// The maximum time to serve a request. The caller's own deadline is shorter, except for the last chunk of a
/// snapshot.
const SERVE_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum size of a reassembled append: the largest command plus the request overhead.
const PARTS_BYTES_MAX: u64 = crate::forward::COMMAND_BYTES_MAX as u64 + 4096;

/// The maximum size of a snapshot, which is the codec's decoding limit.
const SNAPSHOT_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Reassembles an append request that arrives in parts. One buffer is enough, because there is only one
/// leader.
#[derive(Default)]
pub(crate) struct AppendAssembler {
    from: Option<(NodeId, Vote, u64)>,
    data: Vec<u8>,
}

impl AppendAssembler {
    /// Adds a part. Returns the whole request once it is complete, and otherwise `Err` with the number of
    /// bytes received so far.
    fn add_part(&mut self, from: (NodeId, Vote, u64), offset: u64, part: &[u8]) -> Result<Vec<u8>, u64> {
        if offset == 0 {
            *self = Self { from: Some(from), data: Vec::new() };
        }
        if self.from != Some(from) {
            return Err(0);
        }
        let (_, _, total) = from;
        let received = self.data.len() as u64;
        if offset == received && received + part.len() as u64 <= total {
            self.data.extend_from_slice(part);
        }
        if self.data.len() as u64 == total {
            return Ok(std::mem::take(self).data);
        }
        Err(self.data.len() as u64)
    }
}

impl Inner {
    pub(crate) async fn serve(self: Arc<Self>, from: NodeId, request: Bytes) -> Bytes {
        let response = match self.check_and_decode(from, &request) {
            Ok(request) => {
                match timeout(SERVE_TIMEOUT, self.unless_closing(self.dispatch(from, request))).await {
                    Ok(reply) => reply.unwrap_or_else(|| self.stopped_response()),
                    Err(_) => RaftResponse::Failed(RemoteFailure::Deadline),
                }
            }
            Err(failure) => RaftResponse::Failed(failure),
        };
        codec::encode(&response).into()
    }

    fn check_and_decode(&self, from: NodeId, request: &[u8]) -> Result<RaftRequest, RemoteFailure> {
        if self.applied.borrow().catalog.fleet.removed.contains_key(&from) {
            return Err(RemoteFailure::Removed);
        }
        if let Some(why) = self.stopped() {
            return Err(RemoteFailure::Stopped(why));
        }
        let request = codec::decode(request).map_err(|e| RemoteFailure::Unreadable(e.to_string()))?;
        self.rpc.mark_seen(from.0);
        Ok(request)
    }

    async fn dispatch(&self, from: NodeId, request: RaftRequest) -> RaftResponse {
        match request {
            RaftRequest::Append(append) => self.append(append).await,
            RaftRequest::Part { vote, offset, total, data } => {
                self.part(from, vote, offset, total, data).await
            }
            RaftRequest::Vote { vote, last, transfer_from } => self.vote(vote, last, transfer_from).await,
            RaftRequest::Snapshot { vote, meta, offset, data, done } => {
                self.snapshot(vote, meta, offset, data, done).await
            }
            RaftRequest::PreVote { last } => self.would_vote(last).await,
            RaftRequest::TakeOver { vote } => self.take_over(vote).await,
            RaftRequest::Submit { action, within_ms } => {
                let within = Duration::from_millis(within_ms).min(SERVE_TIMEOUT);
                RaftResponse::Submitted(self.propose_locally(action, Instant::now() + within).await)
            }
            RaftRequest::ReadIndex => self.read_index().await,
            RaftRequest::Detour { to, request } => self.pass_on(to, &request.0).await,
        }
    }

    async fn append(&self, append: Append) -> RaftResponse {
        let Append { vote, prev, commit, entries } = append;
        let request = AppendEntriesRequest { vote, prev_log_id: prev, leader_commit: commit, entries };
        match self.raft.append_entries(request).await {
            Ok(AppendEntriesResponse::Success) => RaftResponse::Appended,
            Ok(AppendEntriesResponse::PartialSuccess(log_id)) => RaftResponse::AppendedUpTo(log_id),
            Ok(AppendEntriesResponse::Conflict) => RaftResponse::Conflict,
            Ok(AppendEntriesResponse::HigherVote(vote)) => RaftResponse::HigherVote(vote),
            Err(RaftError::Fatal(_) | RaftError::APIError(_)) => self.stopped_response(),
        }
    }

    async fn part(&self, from: NodeId, vote: Vote, offset: u64, total: u64, data: Blob) -> RaftResponse {
        if total > PARTS_BYTES_MAX {
            return RaftResponse::Failed(RemoteFailure::Unreadable(format!(
                "an append of {total} bytes exceeds the size limit"
            )));
        }
        let assembled = {
            // No code panics while it holds the lock.
            let mut assembly = self.append_assembler.lock();
            assembly.add_part((from, vote, total), offset, &data.0)
        };
        match assembled {
            Ok(whole) => match codec::decode(&whole) {
                Ok(RaftRequest::Append(append)) => self.append(append).await,
                Ok(_) => RaftResponse::Failed(RemoteFailure::Unreadable(
                    "the reassembled request is not an append".to_owned(),
                )),
                Err(e) => RaftResponse::Failed(RemoteFailure::Unreadable(e.to_string())),
            },
            // Each part counts as a heartbeat, because the leader's other heartbeats can be late during the
            // transfer.
            Err(received) => {
                match self.append(Append { vote, prev: None, commit: None, entries: vec![] }).await {
                    RaftResponse::Appended => RaftResponse::PartsUpTo(received),
                    other => other,
                }
            }
        }
    }

    async fn vote(&self, vote: Vote, last: Option<LogId>, transfer_from: Option<Vote>) -> RaftResponse {
        if let Some(leader_vote) = transfer_from
            && self.forget_leader(leader_vote).await.is_err()
        {
            return self.stopped_response();
        }
        match self.raft.vote(VoteRequest::new(vote, last)).await {
            Ok(response) => RaftResponse::Voted {
                vote: response.vote,
                last: response.last_log_id,
                granted: response.vote_granted,
            },
            Err(_) => self.stopped_response(),
        }
    }

    /// Ends the lease of a leader that has requested a leadership transfer. Voters otherwise reject
    /// candidates until the lease expires.
    ///
    /// This method raises the term without voting for any node, which is always safe. The normal rules then
    /// decide whether the candidate gets the vote.
    async fn forget_leader(&self, leader_vote: Vote) -> Result<(), ()> {
        let followed = self.read_raft_state(move |state| *state.vote_ref() == leader_vote).await;
        if !followed.map_err(|_| ())? {
            return Ok(());
        }
        // No node has the id 0, so this vote is lower than that of every candidate in the term.
        let higher = Vote::new(leader_vote.leader_id().term + 1, 0);
        let empty_snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: Box::default() };
        self.raft.install_full_snapshot(higher, empty_snapshot).await.map(drop).map_err(|_| ())
    }

    async fn snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        offset: u64,
        data: Blob,
        done: bool,
    ) -> RaftResponse {
        if offset.saturating_add(data.0.len() as u64) > SNAPSHOT_BYTES_MAX {
            return RaftResponse::Failed(RemoteFailure::Unreadable(format!(
                "the snapshot exceeds the limit of {SNAPSHOT_BYTES_MAX} bytes"
            )));
        }
        // Check the version first. A decoding error during installation would count as a store failure and
        // stop consensus on this node.
        if offset == 0
            && let Err(error) = codec::check_catalog_version(&data.0)
        {
            self.newer_snapshot_logged.call_once(|| {
                tracing::error!(
                    "cannot read the Raft leader's snapshot, so this node cannot catch up: {error}"
                );
            });
            return RaftResponse::Failed(RemoteFailure::Unreadable(format!(
                "cannot read the snapshot: {error}"
            )));
        }
        let request = InstallSnapshotRequest { vote, meta, offset, data: data.0, done };
        match self.raft.install_snapshot(request).await {
            Ok(response) => RaftResponse::SnapshotUpTo { vote: response.vote },
            Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(_))) => {
                RaftResponse::RestartSnapshot
            }
            Err(RaftError::Fatal(_)) => self.stopped_response(),
        }
    }

    pub(super) async fn would_vote(&self, last: Option<LogId>) -> RaftResponse {
        let lease = self.lease;
        // A leader that has lost its quorum does not block an election.
        let quorum = self.quorum_ack_age().is_some_and(|age| age <= lease);
        let own_last = self.last_log();
        let would_grant = self.read_raft_state(move |state| {
            if state.server_state == ServerState::Leader {
                return !quorum;
            }
            let within_lease = state.vote_last_modified().is_some_and(|at| at.elapsed() <= lease);
            let follows = state.vote_ref().is_committed() && within_lease;
            !follows && last >= own_last
        });
        would_grant.await.map_or_else(|_| self.stopped_response(), RaftResponse::PreVote)
    }

    async fn take_over(&self, vote: Vote) -> RaftResponse {
        if !self.reaches_majority().await {
            return RaftResponse::TakesOver(false);
        }
        let me = self.identity.node_id;
        let allowed = self.read_raft_state(move |state| {
            let members = state.membership_state.effective().membership();
            *state.vote_ref() == vote && members.voter_ids().any(|id| id == me)
        });
        match allowed.await {
            Ok(true) => {
                self.rpc.set_transfer_from(Some(vote));
                match self.raft.trigger().elect().await {
                    Ok(()) => RaftResponse::TakesOver(true),
                    Err(_) => self.stopped_response(),
                }
            }
            Ok(false) => RaftResponse::TakesOver(false),
            Err(_) => self.stopped_response(),
        }
    }

    fn stopped_response(&self) -> RaftResponse {
        let why = self.stopped().unwrap_or_else(|| "no reason was given".to_owned());
        RaftResponse::Failed(RemoteFailure::Stopped(why))
    }
}

#[cfg(test)]
mod tests {
    use catalog::{Action, Catalog};

    use super::*;
    use crate::{Consensus, Options};

    const LEADER: NodeId = NodeId(9);

    /// During a rolling upgrade, a lagging node can receive a snapshot from a leader that runs a newer build.
    #[tokio::test]
    async fn a_snapshot_from_a_newer_build_is_rejected_without_stopping_consensus() {
        let directory = tempfile::tempdir().expect("a directory");
        let node =
            Consensus::bootstrap(Options::new(directory.path(), "a")).await.expect("bootstrap succeeds");
        let send_snapshot = async |first: u8| {
            let mut data = codec::encode_catalog(&Catalog::default());
            data[0] = first;
            let meta = SnapshotMeta {
                last_log_id: Some(LogId::new(openraft::CommittedLeaderId::new(5, LEADER.0), 1_000)),
                ..SnapshotMeta::default()
            };
            let vote = Vote::new_committed(5, LEADER.0);
            let request = RaftRequest::Snapshot { vote, meta, offset: 0, data: Blob(data), done: true };
            codec::decode(&node.serve(LEADER, codec::encode(&request).into()).await).expect("a response")
        };
        let RaftResponse::Failed(RemoteFailure::Unreadable(message)) =
            send_snapshot(codec::CATALOG_VERSION + 1).await
        else {
            panic!("the snapshot was not rejected")
        };
        assert!(message.ends_with("use a newer lockstep"), "{message}");
        assert_eq!(node.status().stopped, None);
        let create =
            Action::CreateCluster { name: "c".into(), cluster_id: "c".into(), configs: Default::default() };
        node.submit(create).await.expect("consensus still accepts commands");
        let written = codec::encode_catalog(&Catalog::default())[0];
        assert!(matches!(send_snapshot(written).await, RaftResponse::SnapshotUpTo { .. }));
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_request_that_is_abandoned_logs_no_error() {
        let (logged, errors) = std::sync::mpsc::channel();
        let log = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR).with_writer(move || {
            let _ = logged.send(());
            std::io::sink()
        });
        let _log = tracing::subscriber::set_default(log.finish());
        let dir = tempfile::tempdir().expect("a directory");
        let node = Consensus::bootstrap(Options::new(dir.path(), "node")).await.expect("bootstrap");

        abandon(node.inner.would_vote(None));
        node.has_group().await.expect("the core has handled the request");
        assert_eq!(errors.try_iter().count(), 0);

        abandon(node.inner.raft.with_raft_state(|_| ()));
        node.has_group().await.expect("the core has handled the request");
        assert_eq!(errors.try_iter().count(), 1, "openraft's own call logs an error");
        node.shutdown().await;
    }

    fn abandon(call: impl Future) {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(std::pin::pin!(call).poll(&mut context).is_pending());
    }
}
