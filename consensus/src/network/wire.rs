//! The messages that members exchange.
//!
//! [`catalog::codec`] encodes them by position, so new variants go at the end and the fields of a variant
//! never change. A node responds to an unknown variant with [`RemoteFailure::Unreadable`].

use std::fmt;

use catalog::{Action, CommandError, Outcome};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::raft::{Entry, LogId, Reply, SnapshotMeta, Vote};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    Append(Append),
    /// One part of an [`Append`] that is too large for one call. It starts at `offset` of `total` bytes. The
    /// response to the last part is the response to the whole append.
    Part {
        vote: Vote,
        offset: u64,
        total: u64,
        data: Blob,
    },
    Vote {
        vote: Vote,
        last: Option<LogId>,
        /// The vote of the leader that asked the candidate to take over, if this is a leadership transfer.
        transfer_from: Option<Vote>,
    },
    Snapshot {
        vote: Vote,
        meta: SnapshotMeta,
        offset: u64,
        data: Blob,
        done: bool,
    },
    /// A pre-vote: asks whether the receiver would vote for a node with this last log id. It changes no
    /// state.
    PreVote {
        last: Option<LogId>,
    },
    /// Sent by the leader with this vote, to ask the receiver to take over the leadership.
    TakeOver {
        vote: Vote,
    },
    /// Asks the leader to propose the action and to wait at most `within_ms` for the outcome.
    Submit {
        action: Action,
        within_ms: u64,
    },
    /// Asks the leader for the index that a linearizable read must wait for.
    ReadIndex,
    /// Asks the receiver to pass an encoded request for a vote or a pre-vote on, and to return the response.
    Detour {
        to: u64,
        request: Blob,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) vote: Vote,
    pub(crate) prev: Option<LogId>,
    pub(crate) commit: Option<LogId>,
    pub(crate) entries: Vec<Entry>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftResponse {
    Failed(RemoteFailure),
    Appended,
    AppendedUpTo(Option<LogId>),
    Conflict,
    HigherVote(Vote),
    /// The number of bytes of a multi-part append that have arrived.
    PartsUpTo(u64),
    Voted {
        vote: Vote,
        last: Option<LogId>,
        granted: bool,
    },
    SnapshotUpTo {
        vote: Vote,
    },
    /// The chunk does not follow the chunks received so far. The leader must restart the snapshot.
    RestartSnapshot,
    PreVote(bool),
    TakesOver(bool),
    Submitted(SubmitOutcome),
    ReadIndex(u64),
    /// The receiver is not the leader and did nothing. Contains the leader's id, if it is known.
    NotLeader(Option<u64>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SubmitOutcome {
    Applied {
        index: u64,
        reply: Result<Outcome, CommandError>,
    },
    /// The command was rejected before it was proposed.
    Refused(CommandError),
    /// The command was definitely not proposed.
    NotProposed(Option<u64>),
    InDoubt,
}

impl SubmitOutcome {
    pub(crate) fn applied(index: u64, reply: Reply) -> Self {
        Self::Applied { index, reply }
    }
}

/// The reason why a member did not complete a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum RemoteFailure {
    #[error("consensus has stopped on that node: {0}")]
    Stopped(String),
    #[error("this node was removed from the fleet")]
    Removed,
    #[error("that node cannot decode the request: {0}")]
    Unreadable(String),
    #[error("no quorum confirms that node as the Raft leader")]
    NoQuorum,
    #[error("the request timed out on that node")]
    Deadline,
    #[error("that node did not pass the request on, or got no response")]
    NotPassedOn,
}

/// A byte string that serde copies in one step instead of byte by byte.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Blob(pub(crate) Vec<u8>);

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl serde::de::Visitor<'_> for Bytes {
            type Value = Blob;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Blob, E> {
                Ok(Blob(bytes.to_vec()))
            }

            fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Blob, E> {
                Ok(Blob(bytes))
            }
        }
        deserializer.deserialize_byte_buf(Bytes)
    }
}

/// These tests pin the wire format. If the bytes change, nodes that run different builds cannot communicate.
#[cfg(test)]
mod tests {
    use catalog::codec;
    use openraft::CommittedLeaderId;

    use super::*;

    fn check(value: &(impl Serialize + fmt::Debug), bytes: &[u8]) {
        assert_eq!(codec::encode(value), bytes, "{value:?}");
    }

    fn log_id() -> LogId {
        LogId::new(CommittedLeaderId::new(3, 7), 9)
    }

    #[test]
    fn requests_keep_their_bytes() {
        let vote = Vote::new_committed(3, 7);
        let append = Append { vote, prev: Some(log_id()), commit: None, entries: vec![] };
        check(&RaftRequest::Append(append), &[1, 0, 3, 7, 1, 1, 3, 7, 9, 0, 0]);
        let data = || Blob(vec![5, 6]);
        check(
            &RaftRequest::Part { vote, offset: 1, total: 3, data: data() },
            &[1, 1, 3, 7, 1, 1, 3, 2, 5, 6],
        );
        let last = Some(log_id());
        check(&RaftRequest::Vote { vote, last, transfer_from: None }, &[1, 2, 3, 7, 1, 1, 3, 7, 9, 0]);
        let snapshot = RaftRequest::Snapshot {
            vote,
            meta: SnapshotMeta::default(),
            offset: 0,
            data: data(),
            done: true,
        };
        check(&snapshot, &[1, 3, 3, 7, 1, 0, 0, 0, 0, 0, 0, 2, 5, 6, 1]);
        check(&RaftRequest::PreVote { last }, &[1, 4, 1, 3, 7, 9]);
        check(&RaftRequest::TakeOver { vote }, &[1, 5, 3, 7, 1]);
        let action = Action::DeleteCluster { name: "c".into() };
        check(&RaftRequest::Submit { action, within_ms: 9 }, &[1, 6, 3, 1, b'c', 9]);
        check(&RaftRequest::ReadIndex, &[1, 7]);
        check(&RaftRequest::Detour { to: 7, request: data() }, &[1, 8, 7, 2, 5, 6]);
    }

    #[test]
    fn responses_keep_their_bytes() {
        let vote = Vote::new(3, 7);
        check(&RaftResponse::Failed(RemoteFailure::Stopped("s".into())), &[1, 0, 0, 1, b's']);
        check(&RaftResponse::Failed(RemoteFailure::Removed), &[1, 0, 1]);
        check(&RaftResponse::Failed(RemoteFailure::Unreadable("u".into())), &[1, 0, 2, 1, b'u']);
        check(&RaftResponse::Failed(RemoteFailure::NoQuorum), &[1, 0, 3]);
        check(&RaftResponse::Failed(RemoteFailure::Deadline), &[1, 0, 4]);
        check(&RaftResponse::Failed(RemoteFailure::NotPassedOn), &[1, 0, 5]);
        check(&RaftResponse::Appended, &[1, 1]);
        check(&RaftResponse::AppendedUpTo(Some(log_id())), &[1, 2, 1, 3, 7, 9]);
        check(&RaftResponse::Conflict, &[1, 3]);
        check(&RaftResponse::HigherVote(vote), &[1, 4, 3, 7, 0]);
        check(&RaftResponse::PartsUpTo(9), &[1, 5, 9]);
        check(&RaftResponse::Voted { vote, last: None, granted: true }, &[1, 6, 3, 7, 0, 0, 1]);
        check(&RaftResponse::SnapshotUpTo { vote }, &[1, 7, 3, 7, 0]);
        check(&RaftResponse::RestartSnapshot, &[1, 8]);
        check(&RaftResponse::PreVote(true), &[1, 9, 1]);
        check(&RaftResponse::TakesOver(false), &[1, 10, 0]);
        let done = SubmitOutcome::Applied { index: 9, reply: Ok(Outcome::Done) };
        check(&RaftResponse::Submitted(done), &[1, 11, 0, 9, 0, 0]);
        let refusal = || CommandError::Stale("s".into());
        check(&RaftResponse::Submitted(SubmitOutcome::Refused(refusal())), &[1, 11, 1, 3, 1, b's']);
        check(&RaftResponse::Submitted(SubmitOutcome::NotProposed(Some(7))), &[1, 11, 2, 1, 7]);
        check(&RaftResponse::Submitted(SubmitOutcome::InDoubt), &[1, 11, 3]);
        check(&RaftResponse::ReadIndex(9), &[1, 12, 9]);
        check(&RaftResponse::NotLeader(None), &[1, 13, 0]);
    }

    #[test]
    fn unknown_variants_and_codec_versions_fail_to_decode() {
        assert!(codec::decode::<RaftRequest>(&[1, 200]).is_err());
        assert!(codec::decode::<RaftRequest>(&[2, 7]).is_err(), "another version of the codec");
        let Ok(RaftRequest::Part { data, .. }) = codec::decode(&[1, 1, 3, 7, 1, 1, 3, 2, 5, 6]) else {
            panic!("expected a `Part` request")
        };
        assert_eq!(data, Blob(vec![5, 6]));
    }
}
