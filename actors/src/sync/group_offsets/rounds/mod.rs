//! The periodic work of the offset sync.
//!
//! - `task` schedules the rounds, and `round` syncs all groups once.
//! - `cache` holds the state of groups between rounds.
//! - `removal` removes the obsolete positions of a group that goes on with other topics.
//! - `back` copies clients' commits on a mirror to its source topic.
//! - `opposite` finds positions on an opposite link's mirrors that do not reach the original.
//! - `unsynced` finds offsets of the selected groups that no link syncs.
//! - `maintenance` saves the ledger between rounds.
//! - `stop_record` records the offsets of stopping topics.
//! - `restored_offsets` puts back the offsets of a topic that a restore has deleted.

mod back;
mod cache;
mod maintenance;
pub(super) mod opposite;
mod removal;
pub mod restored_offsets;
mod round;
mod stop_record;
pub(crate) mod task;
mod unsynced;
