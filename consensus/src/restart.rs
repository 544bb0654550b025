//! Keeps a node from resuming its leadership when it starts.
//!
//! openraft lets a former leader lead on in its term, because it trusts the log. The log of a restored or cloned node lacks
//! entries of that term, so the node would give their indexes to other entries, and the members' catalogs would differ. An
//! election compares the logs first.

use openraft::StorageHelper;
use openraft::storage::RaftLogStorage;

use crate::raft::{StorageError, Vote};
use crate::store::{CatalogStateMachine, Store};

/// Turns the vote that made this node the leader into that of a candidate. An only voter has no log to compare with.
pub(crate) async fn give_up_leadership(
    me: u64,
    store: &mut Store,
    machine: &mut CatalogStateMachine,
) -> Result<(), Box<StorageError>> {
    let has_led = |vote: &Vote| vote.is_committed() && vote.leader_id().voted_for() == Some(me);
    let Some(vote) = store.read_vote().await?.filter(has_led) else { return Ok(()) };
    let members = StorageHelper::new(store, machine).get_membership().await?;
    if members.effective().voter_ids().any(|voter| voter != me) {
        store.save_vote(&Vote::new(vote.leader_id().get_term(), me)).await?;
    }
    Ok(())
}
