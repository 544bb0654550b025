//! The errors of this crate. `Display` gives the problem and the next step, and `source()` gives the cause.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use catalog::codec::CodecError;
use catalog::{CommandError, NodeId};

use crate::store::StoreError;

type Cause = Box<dyn Error + Send + Sync>;

/// An error from opening a data directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    #[error(
        "data directory {} holds no node yet: start once with --bootstrap to create a new fleet or with --join \
         to enter one (in a config file, set bootstrap or join), or check the directory path",
        data_dir.display()
    )]
    NotBootstrapped { data_dir: PathBuf },
    #[error(
        "data directory {} belongs to a node that is waiting to be added to a fleet: start it with --join, \
         or create the new fleet in another directory",
        data_dir.display()
    )]
    Waiting { data_dir: PathBuf },
    #[error(
        "data directory {} is in use by another lockstep process{}: stop that process, or use a different \
         directory",
        data_dir.display(),
        pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default()
    )]
    Locked { data_dir: PathBuf, pid: Option<u32> },
    #[error("{} is in format {found}, but this build reads only formats up to {reads}: use a newer lockstep", file.display())]
    NewerFormat { file: PathBuf, found: u32, reads: u32 },
    #[error(
        "{} is damaged ({what}): do not repair it by hand. Let the node join again as a new node. If it \
         is the only node of its fleet, start it with an empty data directory and run 'lockstep link recover' for each \
         link, or restore the data directory from a backup",
        file.display()
    )]
    Corrupt { file: PathBuf, what: String, source: Option<Cause> },
    /// A value could not be decoded. Damage cannot be distinguished from an entry type that a newer build
    /// wrote.
    #[error(
        "{} was written by a newer lockstep, or is damaged ({what}): start this node with the newest \
         version that it or its fleet has run. Only if that version reports the same error, let the node \
         join again as a new node",
        file.display()
    )]
    Unreadable { file: PathBuf, what: String, source: CodecError },
    #[error("no space left for {}: free disk space and restart the node", path.display())]
    DiskFull { path: PathBuf, source: io::Error },
    #[error("no permission to read and write {}: it must belong to the user that runs lockstep", path.display())]
    Permission { path: PathBuf, source: io::Error },
    #[error("cannot read or write {}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("invalid consensus options")]
    Options { source: Cause },
    /// The store opened, but Raft failed to start on it.
    #[error("consensus did not start on {}", path.display())]
    Start { path: PathBuf, source: Cause },
}

/// An error from submitting a command or from a linearizable read.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The command was rejected and changed nothing.
    #[error(transparent)]
    Refused(#[from] CommandError),
    /// The command was not proposed. Send it to the leader, if one is known, or retry.
    #[error(
        "{}",
        leader.map_or("the fleet has no Raft leader at the moment; try again".to_owned(), |id| format!("node {id} is the Raft leader; send the request to that node"))
    )]
    NoLeader { leader: Option<NodeId> },
    /// The command was not proposed, because its time ran out behind earlier commands. Retry.
    #[error("the fleet is busy with earlier commands, so this one was not proposed; try again")]
    Busy,
    /// The outcome is in doubt: the command may still be applied. Check the catalog before retrying.
    #[error("the request timed out; the command may still be applied")]
    Deadline,
    /// Consensus on this node was shut down or has failed ([`crate::Status::stopped`] gives the reason). The
    /// outcome is in doubt, as with `Deadline`.
    #[error("consensus on this node has stopped")]
    Stopped,
}

/// An error from changing the membership of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MemberError {
    #[error(
        "{}",
        leader.map_or("the fleet has no Raft leader at the moment; try again".to_owned(), |id| format!("node {id} is the Raft leader; send the request to that node"))
    )]
    NotLeader { leader: Option<NodeId> },
    #[error("another membership change of the Raft group is in progress; try again")]
    InProgress,
    #[error("node {0} does not have the Raft log yet; wait until it has caught up")]
    NotCaughtUp(NodeId),
    #[error("node {0} is not in the Raft group; add it as a learner first")]
    Unknown(NodeId),
    #[error("node {0} was removed from the fleet; it can only join again as a new node")]
    Removed(NodeId),
    #[error("a Raft group needs at least one voter")]
    NoVoters,
    /// The Raft leader cannot remove itself from the voters.
    #[error("this node is the Raft leader; transfer the leadership first")]
    IsLeader,
    /// The outcome is in doubt. Check the members before retrying.
    #[error("the request timed out; the membership of the Raft group may still change")]
    Deadline,
    #[error("consensus on this node has stopped")]
    Stopped,
}

/// An error from making a node the only member of its fleet.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(
        "node {0} does not have its fleet's catalog: recover on a node that was a member, preferably the \
         one with the most log entries"
    )]
    NoCatalog(NodeId),
    #[error("node {0} was removed from its fleet: recover on a node that is still a member")]
    Removed(NodeId),
}

impl OpenError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull { path, source },
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                Self::Permission { path, source }
            }
            _ => Self::Io { path, source },
        }
    }

    pub(crate) fn corrupt(file: &Path, what: impl Into<String>) -> Self {
        Self::Corrupt { file: file.to_owned(), what: what.into(), source: None }
    }

    /// Converts a store error into an error for the operator who starts the node.
    pub(crate) fn store(file: &Path, error: StoreError) -> Self {
        match error {
            StoreError::NewerFormat { found, reads } => {
                Self::NewerFormat { file: file.to_owned(), found, reads }
            }
            StoreError::Codec { source: CodecError::Version { found, reads }, .. } if found > reads => {
                Self::NewerFormat { file: file.to_owned(), found: found.into(), reads: reads.into() }
            }
            StoreError::Inconsistent(what) => Self::corrupt(file, what),
            StoreError::Codec { what, source } if source.may_be_a_newer_kind() => {
                Self::Unreadable { file: file.to_owned(), what: format!("{what} cannot be read"), source }
            }
            StoreError::Codec { what, source } => Self::Corrupt {
                file: file.to_owned(),
                what: format!("{what} cannot be read"),
                source: Some(Box::new(source)),
            },
            StoreError::Redb(error) => Self::redb(file, *error),
        }
    }

    fn redb(file: &Path, error: redb::Error) -> Self {
        match error {
            // redb reports a truncated file, or a file in another format, with these I/O error kinds.
            redb::Error::Io(e)
                if matches!(e.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Self::Corrupt {
                    file: file.to_owned(),
                    what: "not a complete redb database".to_owned(),
                    source: Some(Box::new(e)),
                }
            }
            redb::Error::Io(e) => Self::io(file, e),
            // This process already holds the directory lock, so another program has the redb file open.
            redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch => {
                let data_dir = file.parent().unwrap_or(file).to_owned();
                Self::Locked { data_dir, pid: None }
            }
            other => Self::Corrupt {
                file: file.to_owned(),
                what: "redb rejected the file".to_owned(),
                source: Some(Box::new(other)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_entry_type_suggests_a_newer_build_first() {
        let newer = catalog::codec::encode(&200_u32);
        let source = catalog::codec::decode::<catalog::Action>(&newer).expect_err("no such kind");
        let what = "log entry 7".to_owned();
        let message = OpenError::store(Path::new("store"), StoreError::Codec { what, source }).to_string();
        assert!(
            message.starts_with("store was written by a newer lockstep, or is damaged (log entry 7"),
            "{message}"
        );
    }
}
