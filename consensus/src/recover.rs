//! Makes one node the only voter of its fleet after the majority is permanently lost.
//!
//! Recovery works on a data directory that no process is using. It keeps all of the node's entries, including
//! those not known to be committed. Entries that only the lost nodes had are lost, so an acknowledged command
//! can be missing afterwards. Recovery therefore gives up CT-6.
//!
//! The same write removes all other nodes from the fleet. The recovered node rejects them, so they cannot
//! return, alone or together, and continue as members.

use std::collections::BTreeSet;

use catalog::{Action, Catalog, Command, NodeId};
use openraft::{BasicNode, CommittedLeaderId, EntryPayload};
use redb::StorageBackend;

use crate::data_dir::DataDir;
use crate::error::{OpenError, RecoverError};
use crate::options::Options;
use crate::raft::{Entry, LogId, Vote};
use crate::store::{self, Store, StoredState};

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub node_id: NodeId,
    pub node_name: String,
    /// False if the node was already the only member of its fleet and nothing was written.
    pub changed: bool,
    /// False if the node was a learner, which may have lagged further than a voter.
    pub was_voter: bool,
    /// The index of the node's last log entry.
    pub last_index: u64,
    /// An upper bound on the number of entries at the end of the log that were not committed. Recovery treats
    /// them as committed.
    pub not_known_committed: u64,
    /// The timestamp of the node's last command in milliseconds since the Unix epoch, or `None` if that
    /// command is only in a snapshot. Commands acknowledged after it are lost.
    pub last_command_ms: Option<i64>,
    /// The ids and names of the nodes that the recovery removes.
    pub removed: Vec<(NodeId, String)>,
}

/// The result of a dry run of a recovery.
#[derive(Clone, Debug)]
pub struct RecoveryPreview {
    pub recovered: Recovered,
    /// The catalog after applying all of the node's entries, before the other nodes are removed.
    pub catalog: Catalog,
}

/// Returns what [`recover`] would do, without writing anything.
///
/// # Errors
/// Fails in the same cases as [`recover`].
pub fn preview_recovery(options: &Options) -> Result<RecoveryPreview, RecoverError> {
    let dir = DataDir::open(&options.data_dir)?;
    let path = dir.store_path();
    let db = dir.database()?;
    let RecoveryPlan { stored, recovered, .. } = plan_recovery(db, Some(dir), &path, options)?;
    Ok(RecoveryPreview { recovered, catalog: stored.catalog })
}

/// Makes the node in the data directory the only voter of its fleet, and removes all other nodes. This
/// function is idempotent.
///
/// # Errors
/// Fails if the directory is in use, the store cannot be read, the node never received its fleet's catalog,
/// or the node was removed.
pub fn recover(options: &Options) -> Result<Recovered, RecoverError> {
    let dir = DataDir::open(&options.data_dir)?;
    let path = dir.store_path();
    let db = dir.database()?;
    recover_store(db, Some(dir), &path, options)
}

/// Works like [`recover`] on a storage backend that the simulation supplies.
///
/// # Errors
/// Fails in the same cases as [`recover`].
pub fn recover_on(backend: impl StorageBackend, options: &Options) -> Result<Recovered, RecoverError> {
    let path = &options.data_dir;
    let db = store::database(backend).map_err(|e| OpenError::store(path, e))?;
    recover_store(db, None, path, options)
}

struct RecoveryPlan {
    store: Store,
    stored: StoredState,
    recovered: Recovered,
    /// The entries to append to the log.
    entries: Vec<Entry>,
}

fn recover_store(
    db: redb::Database,
    dir: Option<DataDir>,
    path: &std::path::Path,
    options: &Options,
) -> Result<Recovered, RecoverError> {
    let RecoveryPlan { store, recovered, entries, .. } = plan_recovery(db, dir, path, options)?;
    if let Some(first) = entries.first() {
        // The vote is not committed. The node elects itself in a higher term when it starts.
        let vote = Vote::new(first.log_id.leader_id.term, recovered.node_id.0);
        store.recover(&vote, &entries).map_err(|e| OpenError::store(path, e))?;
    }
    Ok(recovered)
}

fn plan_recovery(
    db: redb::Database,
    dir: Option<DataDir>,
    path: &std::path::Path,
    options: &Options,
) -> Result<RecoveryPlan, RecoverError> {
    let failed = |e| OpenError::store(path, e);
    let identity = store::identity(&db)
        .map_err(failed)?
        .ok_or_else(|| OpenError::NotBootstrapped { data_dir: options.data_dir.clone() })?;
    let (store, _closed) = Store::new(db, dir, path, options.disk_delay.clone()).map_err(failed)?;
    let stored = store.stored_state().map_err(failed)?;
    let me = NodeId(identity.node_id);
    let last = check_recoverable(&stored, me)?;
    let others: Vec<(NodeId, String)> = stored
        .catalog
        .nodes
        .iter()
        .filter(|(id, _)| **id != me)
        .map(|(id, node)| (*id, node.name.to_string()))
        .collect();
    let entries = recovery_entries(&stored, me, last, &others, options.clock.now_ms());
    let recovered = Recovered {
        node_id: me,
        node_name: identity.node_name,
        changed: !entries.is_empty(),
        was_voter: stored.membership.voter_ids().any(|id| id == me.0),
        last_index: last.index,
        not_known_committed: last.index - stored.committed.map_or(0, |id| id.index.min(last.index)),
        last_command_ms: stored.last_command_ms,
        removed: others,
    };
    Ok(RecoveryPlan { store, stored, recovered, entries })
}

/// Checks that the node can be recovered, and returns the id of its last entry.
fn check_recoverable(stored: &StoredState, me: NodeId) -> Result<LogId, RecoverError> {
    let Catalog { nodes, fleet, .. } = &stored.catalog;
    if fleet.removed.contains_key(&me) {
        return Err(RecoverError::Removed(me));
    }
    stored.last.filter(|_| nodes.contains_key(&me)).ok_or(RecoverError::NoCatalog(me))
}

/// Returns the entries that make this node the only voter and remove the other nodes.
fn recovery_entries(
    stored: &StoredState,
    me: NodeId,
    last: LogId,
    others: &[(NodeId, String)],
    at_ms: i64,
) -> Vec<Entry> {
    let sole_membership = openraft::Membership::new(
        vec![BTreeSet::from([me.0])],
        [(me.0, BasicNode::default())].into_iter().collect::<std::collections::BTreeMap<_, _>>(),
    );
    let is_alone = stored.membership.membership().nodes().map(|(id, _)| *id).eq([me.0])
        && stored.membership.voter_ids().eq([me.0]);
    if is_alone && others.is_empty() {
        return Vec::new();
    }
    let term = stored.vote.map_or(0, |vote| vote.leader_id().term).max(last.leader_id.term) + 1;
    let removals = others.iter().map(|(id, _)| {
        EntryPayload::Normal(Command { at_ms, action: Action::RemoveNode { node: *id, lost: true } })
    });
    let payloads = std::iter::once(EntryPayload::Membership(sole_membership)).chain(removals);
    (last.index + 1..)
        .zip(payloads)
        .map(|(index, payload)| Entry {
            log_id: LogId::new(CommittedLeaderId::new(term, me.0), index),
            payload,
        })
        .collect()
}
