//! Plans and starts failbacks. A mirror's source topic becomes a mirror topic on a reverse link, which is a link in the
//! opposite direction.
//!
//! Every command first gets its `facts` from `read`. It then decides without I/O, and `consent` guards each deletion.
//!
//! - `whole_link` fails back every topic of a link, and `revert` does the same in the original direction. Both get each
//!   topic's outcome from `topics`.
//! - `reversal` and `restore` fail back single mirrors, with the steps of `mirrors`. `restore` also exports what it would
//!   delete.
//! - `rescue` restores source topics from mirrors that have not stopped, and from kept copies.
//! - `closing` decides how a topic is kept unchanged before its deletion. It gets a `block`, or must be `quiet`. `guard`
//!   takes those steps between the plans of a whole link.
//! - `way_back` says what the reverse link carries besides the mirrors, and what it leaves.
//! - `skips` completes the plans that skip history, and `history` states their price and their gain.
//! - `schema_conflicts` names the subjects whose versions differ between the registries.
//! - `needs` checks the grants and settings for the method of each topic.
//! - `reverse_link` chooses or creates the link in the opposite direction, and `reverse_syncs` derives its configs.

mod block;
mod closing;
mod consent;
pub mod facts;
mod guard;
mod history;
mod leftovers;
mod mirrors;
mod needs;
mod quiet;
pub(super) mod read;
pub mod rescue;
pub mod restore;
mod reversal;
pub mod reverse_link;
mod reverse_syncs;
pub mod revert;
mod schema_conflicts;
mod skips;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod topics;
mod way_back;
pub mod whole_link;

pub use self::reversal::{ReverseOptions, reverse};
